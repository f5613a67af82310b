//! The files of an added folder move into and out of a private one, and are deleted, restored and collected. An admin
//! who knows every CID gets the common files, and none that was last in the private folder.

use super::{try_seeds, Failure};
use crate::support::cluster::{Cluster, Peer};
use crate::support::dice::Dice;
use crate::support::http::send;
use crate::support::logins::{opened, Login};
use std::collections::BTreeMap;

const FILES: [&str; 6] = ["a", "b", "c", "d", "sub/e", "sub/f"];
const STEPS: usize = 24;

#[derive(Clone, Copy, Debug)]
enum Step {
    /// Into the other top-level folder.
    Move(&'static str),
    Remove(&'static str),
    Undelete(&'static str),
    EmptyRemoved,
    Collect,
    Kill,
}

fn draw(dice: &mut Dice) -> Vec<Step> {
    use Step::*;
    let step = |_| {
        let entry = *dice.pick(&[&FILES[..], &["sub"]].concat());
        let changes = [Move(entry), Move(entry), Move(entry), Remove(entry), Undelete(entry), EmptyRemoved];
        *dice.pick(&[&changes[..], &changes, &[Collect, Kill]].concat())
    };
    (0..STEPS).map(step).collect()
}

fn content(file: &str) -> String {
    format!("<the content of {file}>")
}

/// Returns whether the step has succeeded.
fn take(cluster: &mut Cluster, step: Step) -> bool {
    let board = &mut cluster.peers[0];
    if matches!(step, Step::Kill) {
        board.kill();
        board.start(&["daemon"]);
        board.wait_candidates(1);
    }
    let runs = |args: &[&str]| board.ctl(args).status.success();
    let places = |entry| [format!("papers/{entry}"), format!("own/{entry}")];
    match step {
        Step::Move(entry) => {
            let [common, private] = places(entry);
            let moves = |from, to| {
                let headers = [("Destination", &*format!("/dav/{to}")), ("Overwrite", "F")];
                board.dav(&format!("MOVE {from}"), &headers, "").status < 300
            };
            moves(&common, &private) || moves(&private, &common)
        }
        Step::Remove(entry) => places(entry).iter().any(|path| runs(&["rm", path])),
        Step::Undelete(entry) => runs(&["removed", "--restore", &places(entry)[1]]),
        Step::EmptyRemoved => runs(&["removed", "--empty"]),
        Step::Collect => runs(&["ipfs", "gc"]),
        Step::Kill => true,
    }
}

/// All that the admin gets for a CID and a path below it, in every format.
fn obtained(board: &Peer, admin: &Login, path: &str) -> String {
    let headers = admin.clone().with("Cache-Control", "only-if-cached").0;
    let requests = [
        (board.gateway(), "GET", format!("/ipfs/{path}")),
        (board.gateway(), "GET", format!("/ipfs/{path}?format=car")),
        (board.gateway(), "GET", format!("/ipfs/{path}?format=tar")),
        (board.proxy(), "POST", format!("/api/v0/get?offline=true&arg={path}")),
    ];
    // An archive of collected content breaks off.
    let answers =
        requests.iter().filter_map(|(api, method, url)| send(*api, method, url, &headers, None).ok());
    answers.map(|answer| String::from_utf8_lossy(&answer.body).into_owned()).collect()
}

/// What a share link to a path below a CID shows, if the admin can make one.
fn shared(board: &Peer, admin: &Login, path: &str) -> String {
    let (200..=299, link) = admin.ask(board, &format!("POST /links?path=/ipfs/{path}"), "") else {
        return String::new();
    };
    let link: serde_json::Value = serde_json::from_str(&link).expect("JSON");
    let [address, id] = ["path", "id"].map(|field| link[field].as_str().expect(field));
    let shown = admin.ask(board, &format!("GET {address}"), "").1;
    board.does(&["share", "rm", id]);
    shown
}

fn run(_: u64, steps: &[Step]) -> Result<usize, Failure<Step>> {
    let mut cluster = opened();
    let texts = FILES.map(content);
    let local =
        cluster.local("papers", &Vec::from_iter(FILES.into_iter().zip(texts.iter().map(|text| &**text))));
    let board = &cluster.peers[0];
    let (admin, root) = (board.add_user("boss", &[]), board.does(&["add", "-Q", &local]));
    board.runs("mkdir own");
    Login::default().json(board, "PATCH /files/own", r#"{"access":{"others":"none"}}"#);
    let cid_of = |path| board.does(&["ls", "--cid", &format!("papers/{path}")]);
    let (files, folder) = (BTreeMap::from_iter(FILES.map(|file| (cid_of(file), file))), cid_of("sub"));
    let (mut is_private, mut commands, mut succeeded) = (BTreeMap::new(), Vec::new(), 0);
    for (number, step) in steps.iter().enumerate() {
        let has_succeeded = take(&mut cluster, *step);
        succeeded += usize::from(has_succeeded);
        commands.push(format!("{step:?} -> {has_succeeded}"));
        let board = &cluster.peers[0];
        let fail = |what| Err(Failure { what, steps: steps[..=number].to_vec(), commands: commands.clone() });
        for (path, cid) in board.files_below("") {
            let is_common = path.starts_with("papers/");
            if is_common && !obtained(board, &admin, &cid).contains(&content(files[&cid])) {
                return fail(format!("the admin does not get {path} by its CID"));
            }
            is_private.insert(cid, !is_common);
        }
        let archives = [&root, &folder].map(|cid| obtained(board, &admin, cid)).concat();
        for (cid, file) in files.iter().filter(|(cid, _)| is_private.get(*cid) == Some(&true)) {
            let paths = [cid, &format!("{root}/{file}")];
            let direct =
                paths.map(|path| obtained(board, &admin, path) + &shared(board, &admin, path)).concat();
            if archives.contains(&content(file)) || direct.contains(&content(file)) {
                return fail(format!("the admin gets {file}"));
            }
        }
    }
    Ok(succeeded)
}

#[test]
#[ignore = "slow: CPU time"]
fn no_cid_opens_a_private_file() {
    try_seeds(4, draw, run);
}
