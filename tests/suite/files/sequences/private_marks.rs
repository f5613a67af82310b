//! A file and a folder are marked private on a board that shares everything, and then get a random history. The public
//! gateway may serve none of their versions or previews.

use super::{try_seeds, Failure};
use crate::support::cluster::{Cluster, Peer};
use crate::support::dice::Dice;
use crate::support::files::becomes;
use crate::support::logins::Login;
use crate::support::public::{set, with_gateway};
use pinfold_base::clock::Timestamp;
use pinfold_ipfs::unixfs::hash;
use serde_json::json;
use std::collections::BTreeMap;

const FILES: [&str; 4] = ["note", "diary/a", "diary/b", "diary/sub/c"];
const FOLDERS: [&str; 2] = ["diary", "diary/sub"];
const STEPS: usize = 24;

#[derive(Clone, Copy, Debug)]
enum Step {
    Write(&'static str),
    /// As programs save: the old file is first deleted, or renamed and deleted afterwards.
    Resave(&'static str),
    SaveByRename(&'static str),
    Merge(&'static str),
    ReplaceFolder,
    Copy(&'static str),
    MoveOut(&'static str),
    /// Uploads the same bytes to a restricted folder, where they get a pin without a mark.
    SaveRestricted(&'static str),
    MoveToRestricted(&'static str),
    /// A file leaves its folder's pin while its content has a plain pin too, which then ends.
    SplitBesidePin(&'static str),
    /// Adds the same content elsewhere with a public mark, which ends in Removed.
    PublishAndRemove(&'static str),
    /// Adds the folder's first version to the restricted folder.
    AddAgain,
    AttachPreview(&'static str),
    /// The folder's pin is then pruned.
    DeleteForGood(&'static str),
    /// Removes a file, perhaps for good, and pins the CID that the folder had once its pin has been split or pruned.
    PinFormerCid(&'static str, bool),
    Remove(&'static str),
    Undelete(&'static str),
    EmptyRemoved,
    Rewind(usize),
    BackUp,
    Restore,
    RestoreOnly(&'static str),
    /// An export that comes from standard input makes plain pins of its files.
    ImportPins,
    Collect,
    Kill,
}

fn draw(dice: &mut Dice) -> Vec<Step> {
    use Step::*;
    let step = |_| {
        let (file, inner) = (*dice.pick(&FILES), *dice.pick(&FILES[1..]));
        let (entry, time) = (*dice.pick(&[&FILES[..], &FOLDERS].concat()), dice.below(1_000));
        *dice.pick(&[
            Write(file),
            Write(file),
            Resave(file),
            SaveByRename(file),
            Merge(inner),
            ReplaceFolder,
            Copy(entry),
            MoveOut(entry),
            SaveRestricted(file),
            MoveToRestricted(entry),
            SplitBesidePin(inner),
            PublishAndRemove(file),
            PublishAndRemove("diary"),
            AddAgain,
            AttachPreview(file),
            AttachPreview(file),
            DeleteForGood(inner),
            PinFormerCid(inner, time % 2 == 0),
            Remove(entry),
            Undelete(entry),
            EmptyRemoved,
            Rewind(time),
            BackUp,
            Restore,
            RestoreOnly(entry),
            ImportPins,
            Collect,
            Kill,
        ])
    };
    (0..STEPS).map(step).collect()
}

fn content_of(board: &Peer, path: &str) -> Option<String> {
    let (_, stat) = board.request("GET", &format!("/files/{path}?format=stat")).expect("an answer");
    Some(serde_json::from_str::<serde_json::Value>(&stat).expect("JSON")["cid"].as_str()?.to_owned())
}

fn newest_list(backup: &str) -> Vec<u8> {
    let files = std::fs::read_dir(backup).expect("a folder").map(|file| file.expect("listed").path());
    let lists = files.filter(|file| file.to_string_lossy().contains("/pinset-"));
    std::fs::read(lists.max().expect("a list")).expect("readable")
}

fn picture(number: usize) -> String {
    format!("GIF89a{number}")
}

/// Uploads a new version of these files of the folder.
fn upload(cluster: &Cluster, paths: &[&str], number: usize, flag: &str) -> bool {
    let texts = Vec::from_iter(paths.iter().map(|path| format!("{path} {number}")));
    let files =
        Vec::from_iter(paths.iter().zip(&texts).map(|(path, text)| (&path["diary/".len()..], &**text)));
    let local = cluster.local(&format!("{number}/diary"), &files);
    cluster.peers[0].ctl(&["add", flag, "--replace=diary", &local]).status.success()
}

/// The CIDs of the folder and of a file in it, if that file is sure to leave the folder's pin when it changes. For that, the
/// folder has to be as it was added, and neither a copy nor a plain pin may need all of it.
fn file_in_own_folder(board: &Peer, path: &str) -> Option<(String, String)> {
    let pins = board.pinned_cids();
    let (folder, file) = content_of(board, "diary").zip(content_of(board, path))?;
    let export = board.lines("/allocations?tree=true");
    let entries = export.iter().filter_map(|line| line["tree"].as_array()).flatten();
    let whole_folders = entries.filter(|row| row["entry"]["content"]["cid"] == *folder).count();
    let has_plain_pin = export.iter().any(|pin| pin["cid"] == *folder && pin["only_requested"] != true);
    (pins.contains(&folder) && !pins.contains(&file) && whole_folders <= 1 && !has_plain_pin)
        .then_some((folder, file))
}

fn delete_for_good(board: &Peer, path: &str) -> bool {
    [&["rm", path][..], &["removed", "--forget", path]].iter().all(|args| board.ctl(args).status.success())
}

fn pin_former_cid(board: &Peer, path: &str, for_good: bool) -> bool {
    let Some((folder, _)) = file_in_own_folder(board, path) else { return false };
    assert!(if for_good { delete_for_good(board, path) } else { board.ctl(&["rm", path]).status.success() });
    becomes(false, || board.pinned_cids().contains(&folder));
    board.ctl(&["pin", "add", "--no-status", &folder]).status.success()
}

fn split_beside_pin(board: &Peer, path: &str) -> bool {
    let Some((_, file)) = file_in_own_folder(board, path) else { return false };
    board.runs(&format!("pin add --mode=direct {file}; copies {path} 1"));
    becomes("recursive", || board.json("GET", &format!("/allocations/{file}"))["mode"].take());
    board.runs(&format!("pin rm --ns {file}; copies {path} inherit"));
    true
}

/// Of the folder, it adds the first version.
fn publish_and_remove(cluster: &Cluster, path: &str, number: usize) -> bool {
    let (board, shown) = (&cluster.peers[0], format!("shown{number}"));
    board.does(&["mkdir", &shown]);
    if path == "diary" {
        board.does(&["add", "--public", "--into", &shown, &cluster.local("0/diary", &[])]);
    } else {
        board.add_bytes("same", board.read(path), &["--public", "--into", &shown]);
    }
    board.ctl(&["rm", &shown]).status.success()
}

/// Returns whether the step has succeeded. A new file gets no mark, so only existing ones are written.
fn take(cluster: &mut Cluster, step: Step, times: &[Timestamp]) -> bool {
    let (board, number, backup) = (&cluster.peers[0], times.len(), cluster.local("backup", &[]));
    let (runs, exists) =
        (|args: &[&str]| board.ctl(args).status.success(), |path| content_of(board, path).is_some());
    let drive = |method: &str, path: &str, to: &str| {
        let body = if method == "PUT" { number.to_string() } else { String::new() };
        board.dav(&format!("{method} {path}"), &[("Destination", &format!("/dav/{to}"))], body).status < 300
    };
    match step {
        Step::Write(path) => exists(path) && drive("PUT", path, ""),
        Step::Resave(path) => exists(path) && drive("DELETE", path, "") && drive("PUT", path, ""),
        Step::SaveByRename(path) => {
            let old = format!("{path}~");
            exists(path) && drive("MOVE", path, &old) && drive("PUT", path, "") && drive("DELETE", &old, "")
        }
        Step::Merge(path) => exists(path) && upload(cluster, &[path], number, "--merge"),
        Step::ReplaceFolder => {
            FILES[1..].iter().copied().any(exists) && upload(cluster, &FILES[1..], number, "-Q")
        }
        Step::Copy(path) => drive("COPY", path, &format!("copy{number}")),
        Step::MoveOut(path) => runs(&["mv", path, &format!("moved{number}")]),
        Step::SaveRestricted(path) => {
            exists(path) && board.dav(&format!("PUT own/same{number}"), &[], board.read(path)).status < 300
        }
        Step::MoveToRestricted(path) => runs(&["mv", path, &format!("own/moved{number}")]),
        Step::SplitBesidePin(path) => split_beside_pin(board, path),
        Step::PublishAndRemove(path) => exists(path) && publish_and_remove(cluster, path, number),
        Step::AddAgain => {
            runs(&["add", "--into", &format!("own/again{number}"), &cluster.local("0/diary", &[])])
        }
        Step::DeleteForGood(path) => delete_for_good(board, path),
        Step::PinFormerCid(path, for_good) => pin_former_cid(board, path, for_good),
        Step::AttachPreview(path) => {
            exists(path)
                && Login::default().ask(board, &format!("PUT /previews/{path}"), &picture(number)).0 == 204
        }
        Step::Remove(path) => runs(&["rm", path]),
        Step::Undelete(path) => runs(&["removed", "--restore", path]),
        Step::EmptyRemoved => runs(&["removed", "--empty"]),
        Step::Rewind(time) => runs(&["rewind", "/", &times[time % number].to_string()]),
        Step::BackUp => runs(&["backup", "--content", &backup]),
        Step::Restore => runs(&["restore", &backup]),
        Step::RestoreOnly(path) => runs(&["restore", "--only", path, &backup]),
        Step::ImportPins => board.fed(&["pin", "import", "-"], &newest_list(&backup)).status.success(),
        Step::Collect => runs(&["ipfs", "gc"]),
        Step::Kill => {
            cluster.peers[0].kill();
            cluster.peers[0].start(&["daemon"]);
            cluster.peers[0].wait_candidates(1);
            true
        }
    }
}

fn run(_: u64, steps: &[Step]) -> Result<usize, Failure<Step>> {
    let mut cluster = Cluster::with(1, |_, config| {
        with_gateway(config);
        set(config, &json!({}));
    });
    cluster.peers[0].put("note", "first");
    assert!(upload(&cluster, &FILES[1..], 0, "-Q"));
    cluster.peers[0].runs("mkdir own; private note; private diary; public --all");
    Login::default().json(&cluster.peers[0], "PATCH /files/own", r#"{"access":{"others":"none"}}"#);
    assert!(take(&mut cluster, Step::BackUp, &[]));
    let (mut private, mut times, mut commands, mut succeeded) = (BTreeMap::new(), Vec::new(), Vec::new(), 0);
    for number in 0..=steps.len() {
        let board = &cluster.peers[0];
        private.extend(FILES.into_iter().filter_map(|path| Some((content_of(board, path)?, path))));
        let is_served = |cid: &str| {
            Login::default().status(board.public_gateway(), &format!("GET /ipfs/{cid}?format=raw")) == 200
        };
        crate::support::public::await_review(
            |round| board.put("news", format!("news {number}.{round}")),
            is_served,
        );
        if let Some((cid, path)) = private.iter().find(|(cid, _)| is_served(cid)) {
            let what = format!("strangers get {cid}, a version or preview of {path}");
            return Err(Failure { what, steps: steps[..number].to_vec(), commands });
        }
        let Some(step) = steps.get(number) else { break };
        times.push(Timestamp::now());
        let has_succeeded = take(&mut cluster, *step, &times);
        if let (Step::AttachPreview(path), true) = (step, has_succeeded) {
            let preview = hash::cid_of(1, hash::RAW, picture(times.len()).as_bytes()).to_string();
            assert!(cluster.peers[0].stores(&preview));
            private.insert(preview, path);
        }
        succeeded += usize::from(has_succeeded);
        commands.push(format!("{step:?} -> {has_succeeded}"));
    }
    Ok(succeeded)
}

#[test]
#[ignore = "slow: CPU time"]
fn no_version_of_what_is_marked_private_is_served() {
    try_seeds(4, draw, run);
}
