//! Random versions of one site, of which some arrive late and some never, between kills, collections and restores.
//! The last complete version is always there, and versions do not pile up. A chain that returns to a dead CID
//! may keep earlier versions until its newest arrives. A second search has several requests that share missing
//! versions, and checks what the final unpin reports.
//!
//! `PINFOLD_SEQUENCES=N` tries N sequences.

use super::dead_pins::{impatient, provide};
use super::replacing::{arrive, kept, named_request, request, survives_a_collection, update, wait_kept};
use crate::support::cluster::{cid_of, Peer};
use crate::support::dice::Dice;
use crate::support::files::becomes;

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

/// A request, with its versions since the last one that arrived while it was the newest.
struct Site {
    name: String,
    id: String,
    versions: Vec<u64>,
}

impl Site {
    fn newest(&self) -> u64 {
        self.versions[self.versions.len() - 1]
    }
}

/// Waits for a whole review that ends no claim.
fn await_settled_claims(board: &Peer) {
    let ended = || board.log().matches("is no longer kept").count();
    loop {
        let before = ended();
        board.wait_rounds("replaced-pins", 2);
        if ended() == before {
            return;
        }
    }
}

fn try_shared_versions(mut dice: Dice) {
    let cluster = impatient(1);
    let board = &cluster.peers[0];
    let mut sites = Vec::from_iter((0..3).map(|first| {
        let name = format!("site {first}");
        provide(board, first);
        let id = named_request(board, &name, "", first);
        board.wait_status(&cid_of(first), "pinned", 1);
        Site { name, id, versions: vec![first] }
    }));
    let (mut missing, mut arrived) = (vec![3], vec![0, 1, 2]);
    for step in 4..4 + STEPS {
        let (chosen, action) = (dice.below(sites.len()), dice.below(6));
        let newest = sites[chosen].newest();
        if action < 4 {
            missing.extend((action == 0).then_some(step));
            let (site, next) = (&mut sites[chosen], *dice.pick(&missing));
            eprintln!("{} moves from {newest} to {next}, {}", site.name, cid_of(next));
            site.id = named_request(board, &site.name, &site.id, next);
            site.versions.push(next);
        } else if action == 4 && missing.contains(&newest) {
            eprintln!("{newest} arrives");
            arrive(board, newest);
            board.wait_status(&cid_of(newest), "pinned", 1);
            missing.retain(|version| *version != newest);
            missing.push(step);
            arrived.push(newest);
            sites
                .iter_mut()
                .filter(|site| site.newest() == newest)
                .for_each(|site| site.versions = vec![newest]);
        } else {
            // Long enough for the missing versions to fail, and to be passed over.
            board.wait_rounds("replaced-pins", 2);
        }
        let kept = kept(board);
        for Site { name, versions, .. } in &sites {
            let is_there = |version: &u64| arrived.contains(version) && kept.contains(&cid_of(*version));
            assert!(versions.iter().any(is_there), "{name} has none of {versions:?}");
        }
    }
    // An unpin does not name a version that another claim is keeping, even if that claim is about to end.
    await_settled_claims(board);
    let unpinned = dice.pick(&sites).newest();
    eprintln!("{unpinned} is unpinned");
    let answer = board.json("DELETE", &format!("/pins/{}", cid_of(unpinned)));
    let freed =
        Vec::from_iter(answer["frees"].as_array().into_iter().flatten().filter_map(|cid| cid.as_str()));
    becomes(None, || kept(board).into_iter().find(|cid| freed.contains(&cid.as_str())));
    await_settled_claims(board);
    let kept = kept(board);
    let is_accounted_for = |version: &u64| {
        let cid = cid_of(*version);
        arrived.contains(version) && (*version == unpinned || kept.contains(&cid) || freed.contains(&&*cid))
    };
    for Site { name, versions, .. } in &sites {
        assert!(versions.iter().any(is_accounted_for), "{name} has lost {versions:?} without a word");
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn requests_that_share_missing_versions_keep_their_last_complete_ones() {
    let mut dice = Dice::new("replacement_search");
    for _ in 0..testkit::number("PINFOLD_SEQUENCES").unwrap_or(4) {
        try_shared_versions(dice.fork());
    }
}
