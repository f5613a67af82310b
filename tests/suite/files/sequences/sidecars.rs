//! A Mac saves, moves and deletes files with their `._` files, in either order, and its user restores them. Every file
//! keeps its own attributes, and none is missing in the end.

use super::{try_seeds, Failure};
use crate::support::cluster::{Cluster, Peer};
use crate::support::dice::Dice;
use std::collections::BTreeSet;

const FILES: usize = 4;
const FOLDERS: [&str; 2] = ["x", "y"];
const STEPS: usize = 24;

#[derive(Clone, Copy, Debug)]
enum Step {
    /// Into the other folder.
    Move(usize),
    Delete {
        file: usize,
        is_sidecar_first: bool,
    },
    DeleteFolder(&'static str),
    Restore(usize),
    RestoreFolder(&'static str),
}

fn draw(dice: &mut Dice) -> Vec<Step> {
    use Step::*;
    let step = |_| {
        let (file, folder) = (dice.below(FILES), *dice.pick(&FOLDERS));
        let delete = Delete { file, is_sidecar_first: dice.one_in(2) };
        *dice.pick(&[
            Move(file),
            delete,
            delete,
            Restore(file),
            Restore(file),
            DeleteFolder(folder),
            RestoreFolder(folder),
        ])
    };
    (0..STEPS).map(step).collect()
}

/// Returns whether the step has succeeded.
fn take(board: &Peer, step: Step) -> bool {
    let delete = |path: &str| board.dav(&format!("DELETE {path}"), &[], "").status < 300;
    let restore = |path: &str| board.ctl(&["removed", "--restore", path]).status.success();
    let folder_of = |file| {
        FOLDERS.iter().position(|folder| board.dav(&format!("HEAD {folder}/{file}"), &[], "").status == 200)
    };
    match step {
        Step::Move(file) => folder_of(file).is_some_and(|n| {
            let (from, to) = (FOLDERS[n], FOLDERS[1 - n]);
            board.dav(&format!("MKCOL {to}"), &[], "");
            [format!("{file}"), format!("._{file}")].iter().all(|name| {
                let headers = [("Destination", &*format!("/dav/{to}/{name}"))];
                board.dav(&format!("MOVE {from}/{name}"), &headers, "").status < 300
            })
        }),
        Step::Delete { file, is_sidecar_first } => folder_of(file).is_some_and(|n| {
            let prefixes = if is_sidecar_first { ["._", ""] } else { ["", "._"] };
            prefixes.iter().all(|prefix| delete(&format!("{}/{prefix}{file}", FOLDERS[n])))
        }),
        Step::DeleteFolder(folder) => delete(folder),
        Step::Restore(file) => FOLDERS.iter().any(|folder| restore(&format!("{folder}/{file}"))),
        Step::RestoreFolder(folder) => restore(folder),
    }
}

/// The contents of the files in the tree. Fails if one lacks its attributes.
fn files_with_attributes(board: &Peer) -> Result<BTreeSet<String>, String> {
    let check = |(path, _): (String, String)| {
        let content = board.read(&path);
        let sidecar = board.dav(&format!("GET {}", path.replace('/', "/._")), &[], "").text();
        (sidecar == format!("attributes of {content}"))
            .then_some(content)
            .ok_or(format!("{path} has {sidecar:?}"))
    };
    board.files_below("").into_iter().filter(|(path, _)| !path.contains("/._")).map(check).collect()
}

fn run(_: u64, steps: &[Step]) -> Result<usize, Failure<Step>> {
    let cluster = Cluster::of(1);
    let board = &cluster.peers[0];
    board.runs("mkdir x y");
    for file in 0..FILES {
        board.put(&format!("x/{file}"), format!("file {file}"));
        board.put(&format!("x/._{file}"), format!("attributes of file {file}"));
    }
    // The last steps bring back what is still in Removed.
    let all = steps.iter().copied().chain((0..FILES).map(Step::Restore));
    let (mut commands, mut succeeded, mut files) = (Vec::new(), 0, BTreeSet::new());
    let failure = |what, commands| Failure { what, steps: steps.to_vec(), commands };
    for step in all {
        let has_succeeded = take(board, step);
        succeeded += usize::from(has_succeeded);
        commands.push(format!("{step:?} -> {has_succeeded}"));
        files = files_with_attributes(board).map_err(|what| failure(what, commands.clone()))?;
    }
    if files.len() < FILES {
        return Err(failure(format!("only {files:?} came back"), commands));
    }
    Ok(succeeded)
}

#[test]
#[ignore = "slow: CPU time"]
fn no_sequence_parts_a_file_from_its_attributes() {
    try_seeds(4, draw, run);
}
