//! Random versions of one site, of which some arrive late and some never, between kills, collections and restores.
//! The last complete version is always there, and versions do not pile up. A chain that returns to a dead CID
//! may keep earlier versions until its newest arrives.
//!
//! `PINFOLD_SEQUENCES=N` tries N sequences.

use super::dead_pins::{impatient, provide};
use super::replacing::{arrive, kept, request, survives_a_collection, update, wait_kept};
use crate::support::cluster::{cid_of, Peer};
use crate::support::dice::Dice;

const STEPS: u64 = 25;

/// A dead version may be dropped while the backup runs. That alone may fail it, and the manual says to repeat it.
/// Each repetition takes a pin that has ended during the last, so they are few.
fn back_up(board: &Peer, folder: &str) {
    loop {
        let before = kept(board);
        let output = board.ctl(&["backup", "--content", folder]);
        if output.status.success() {
            return;
        }
        let (said, after) = (String::from_utf8_lossy(&output.stderr), kept(board));
        let lacking =
            said.lines().filter_map(|line| line.strip_prefix("not in the backup: ")?.split(' ').next());
        let lacking = Vec::from_iter(lacking.map(str::to_owned));
        let has_ended = |cid: &String| before.contains(cid) && !after.contains(cid);
        assert!(!lacking.is_empty() && lacking.iter().all(has_ended), "{said}");
    }
}

fn try_sequence(mut dice: Dice, boards: usize, by_request: bool) {
    let mut cluster = impatient(boards);
    cluster.peers[0].wait_voters(boards);
    provide(&cluster.peers[0], 0);
    let (mut id, mut complete, mut newest, mut dead) = (request(&cluster.peers[0], "", 0), 0, 0, vec![]);
    cluster.peers[0].wait_status(&cid_of(0), "pinned", boards);
    let mut has_loop = false;
    for step in 1..=STEPS {
        let backup = cluster.local("backup", &[]);
        let (board, action) = (&mut cluster.peers[dice.below(boards)], dice.below(10));
        eprintln!("step {step}: action {action}, with {complete} complete and {newest} the newest");
        board.lines("/allocations?consistency=strong");
        match action {
            0..=4 => {
                dead.push(step);
                let next = [step, step, step, *dice.pick(&dead), complete][action];
                if by_request {
                    id = request(board, &id, next);
                } else {
                    update(board, &cid_of(newest), next);
                }
                has_loop |= next != step && next != complete;
                newest = next;
            }
            5 | 6 => {
                arrive(board, newest);
                board.wait_status(&cid_of(newest), "pinned", boards);
                dead.retain(|version| *version != newest);
                complete = newest;
            }
            7 => {
                board.kill();
                board.start(&["daemon"]);
                cluster.wait_formed();
            }
            8 => {
                back_up(board, &backup);
                let fresh = impatient(1);
                fresh.peers[0].does(&["restore", &backup]);
                fresh.peers[0].wait_rounds("replaced-pins", 1);
                assert!(survives_a_collection(&fresh.peers[0], &cid_of(complete)));
            }
            _ if has_loop && complete != newest => {}
            _ => {
                wait_kept(board, &[complete, newest]);
                has_loop = false;
            }
        }
        assert!(survives_a_collection(dice.pick(&cluster.peers), &cid_of(complete)));
    }
    arrive(&cluster.peers[0], newest);
    wait_kept(&cluster.peers[0], &[newest]);
}

#[test]
#[ignore = "slow: CPU time"]
fn the_last_complete_version_stays_and_no_other() {
    let mut dice = Dice::new("replacement_search");
    for sequence in 0..testkit::number("PINFOLD_SEQUENCES").unwrap_or(4) {
        try_sequence(dice.fork(), if sequence % 4 < 2 { 1 } else { 3 }, sequence % 2 == 1);
    }
}
