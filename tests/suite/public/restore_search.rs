//! Random sequences around restores that stop halfway. Two files of the saved folder have become private since the
//! backup, and no step takes them out of their private folder.

use super::gateway::get;
use super::restoring::{back_up, restore_up_to, status};
use crate::support::cluster::{Cluster, Peer};
use crate::support::dice::Dice;
use crate::support::files::becomes;
use crate::support::logins::{open_to_users, Login};
use crate::support::public::await_review;
use crate::support::public::{set, with_gateway};
use pinfold_base::clock::Timestamp;
use serde_json::json;

const STEPS: u64 = 16;
const COMMON: [&str; 4] = ["a", "b", "in/c", "in/d"];
const PRIVATE: [&str; 2] = ["in/y", "z"];
/// Wherever the folder or its subfolder can be.
const PLACES: [&str; 7] = ["trip", "trip/in", "moved", "moved/in", "copy", "copy/in", "part"];
const STOPPED: &str = "restore OLD, which stops";
const STOPPED_IMPORT: &str = "pin import OLD/pinset-000001.ndjson, which stops";
const REVIEW: &str = "the leader reviews the pins";
/// An admin on the network sends the requests.
const COMMANDS: [&str; 34] = [
    STOPPED_IMPORT,
    STOPPED_IMPORT,
    STOPPED,
    STOPPED,
    STOPPED,
    REVIEW,
    REVIEW,
    "restore OLD",
    "restore --only trip/in/c OLD",
    "restore --discard",
    "restore --discard",
    "backup --content NEW",
    "mv trip moved",
    "mv moved trip",
    "mv trip/in part",
    "mv trip ann/gone",
    "mkdir PLACE/new",
    "pin rm --no-status CID",
    "pin import OLD/pinset-000001.ndjson",
    "pin import --public OLD/pinset-000001.ndjson",
    "pin import --public OLD/pinset-000001.ndjson, which stops",
    "cp trip copy",
    "cp trip/in part",
    "rm PLACE",
    "rm trip",
    "removed --restore PLACE",
    "removed --empty",
    "public PLACE",
    "public trip",
    "share PLACE",
    "POST /pins/CID",
    "POST /public/CID",
    "POST /links?path=CID",
    "rewind trip START",
];

struct Sequence<'a> {
    cluster: &'a Cluster,
    board: &'a Peer,
    admin: Login,
    dice: Dice,
    /// The CID of the saved folder.
    folder: String,
    /// When the first restore had stopped.
    start: Timestamp,
    backups: Vec<String>,
    private_cids: [String; 2],
    /// The paths of the share links.
    links: Vec<String>,
}

impl Sequence<'_> {
    /// Returns whether the command succeeded.
    fn step(&mut self, number: u64) -> bool {
        let command = *self.dice.pick(&COMMANDS);
        let (old, place) = (self.dice.pick(&self.backups).clone(), *self.dice.pick(&PLACES));
        let new = self.cluster.local(&format!("backup{number}"), &[]);
        let line = command.replace("OLD", &old).replace("NEW", &new).replace("PLACE", place);
        let line = line.replace("CID", &self.folder).replace("START", &self.start.to_string());
        let is_done = if let Some(line) = line.strip_suffix(", which stops") {
            let (commits, args) = (1 + self.dice.below(6), Vec::from_iter(line.split(' ')));
            self.board.stopping_after(commits, || self.board.ctl(&args)).status.success()
        } else if command == REVIEW {
            self.board.wait_rounds("tree-update", 2);
            false
        } else if command.starts_with("POST") {
            self.admin.ask(self.board, &line, "").0 < 300
        } else {
            self.board.ctl(&Vec::from_iter(line.split(' '))).status.success()
        };
        eprintln!("step {number}: {line} ({is_done})");
        self.backups.extend((is_done && command.ends_with("NEW")).then_some(new));
        if is_done && (command.starts_with("share") || command.contains("/links")) {
            let links = self.board.json("GET", "/links");
            let paths = links.as_array().expect("links").iter().map(|link| link["path"].as_str());
            self.links = paths.map(|path| path.expect("a path").trim_end_matches('/').to_owned()).collect();
        }
        is_done
    }

    fn assert_private_files_are_withheld(&self, number: u64) {
        let board = self.board;
        let add = |round| board.add_bytes("later", format!("{round} after step {number}"), &["--public"]);
        await_review(add, |later| status(board, later) == 200);
        assert_eq!(self.private_cids.each_ref().map(|cid| status(board, cid)), [404; 2], "step {number}");
        for name in PRIVATE {
            let request = format!("GET /ipfs/{}/{name}", self.folder);
            assert_ne!(self.admin.status(board.rest(), &request), 200, "step {number}: {request}");
        }
        let folders = PLACES.iter().filter_map(|place| {
            let listed = board.ctl(&["ls", "--cid", place]);
            listed
                .status
                .success()
                .then(|| format!("/ipfs/{}", String::from_utf8_lossy(&listed.stdout).trim()))
        });
        for folder in folders.chain(self.links.iter().cloned()) {
            for name in ["in/y", "y", "z"] {
                let path = format!("{folder}/{name}");
                let statuses = [board.request("GET", &path).expect("an answer").0, get(board, &path).status];
                assert!(!statuses.contains(&200), "step {number}: {path} gives {statuses:?}");
            }
        }
    }

    /// Whatever has happened, the first backup brings back every common file.
    fn assert_nothing_is_lost(&self) {
        let board = self.board;
        board.runs("restore --discard");
        board.wait_rounds("tree-update", 2);
        self.assert_private_files_are_withheld(STEPS);
        for top in board.names("").iter().filter(|name| !["ann", "bea"].contains(&name.trim_end_matches('/')))
        {
            board.does(&["rm", top]);
        }
        board.ctl(&["rm", "ann/gone"]);
        board.runs(&format!("removed --empty; restore {}", self.backups[0]));
        for name in COMMON {
            assert_eq!(board.does(&["cat", &format!("trip/{name}")]), name);
        }
        self.assert_private_files_are_withheld(STEPS + 1);
    }
}

/// Returns how many commands succeeded.
fn try_sequence(mut dice: Dice) -> u64 {
    let mut cluster = Cluster::with(1, |_, config| {
        open_to_users(config);
        with_gateway(config);
        set(config, &json!({}));
    });
    cluster.peers[0].split_batches();
    let board = &cluster.peers[0];
    board.add_user("ann", &[]);
    let admin = board.add_user("bea", &[]);
    let files = Vec::from_iter(COMMON.into_iter().chain(PRIVATE).map(|name| (name, name)));
    let (folder, backup) = (board.does(&["add", "-Qr", &cluster.local("trip", &files)]), back_up(&cluster));
    let private_cids = PRIVATE.map(|name| board.does(&["ls", "--cid", &format!("trip/{name}")]));
    board.does(&["public", *dice.pick(&["--all", "--all", "--marked"])]);
    // A private copy keeps the pin, so that the restore takes no claim on it.
    let has_copy = dice.one_in(3);
    board.runs(if has_copy { "cp trip ann" } else { "" });
    board.runs("mv trip/z ann; mv trip/in/y ann; rm trip; removed --empty");
    let is_pinned = || board.request("GET", &format!("/allocations/{folder}")).expect("an answer").0 == 200;
    becomes(true, || has_copy || !is_pinned());
    let first = *dice.pick(&["trip", "trip/a", "trip/in", "trip/in/c"]);
    restore_up_to(board, &backup, first);
    eprintln!("the first restore has stopped after {first}; private copy: {has_copy}");
    let mut sequence = Sequence {
        cluster: &cluster,
        board,
        admin,
        dice,
        folder,
        start: Timestamp::now(),
        backups: vec![backup],
        private_cids,
        links: Vec::new(),
    };
    let mut succeeded = 0;
    for number in 0..STEPS {
        succeeded += u64::from(sequence.step(number));
        sequence.assert_private_files_are_withheld(number);
    }
    sequence.assert_nothing_is_lost();
    succeeded
}

#[test]
#[ignore = "slow: CPU time"]
fn no_half_restored_folder_leads_to_a_file_that_has_become_private() {
    let (mut dice, sequences) =
        (Dice::new("restore_search"), testkit::number("PINFOLD_SEQUENCES").unwrap_or(5));
    let succeeded: u64 = (0..sequences).map(|_| try_sequence(dice.fork())).sum();
    assert!(succeeded > sequences * STEPS / 4, "only {succeeded} commands succeeded");
}
