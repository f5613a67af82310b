//! Random sequences on a board that shares everything. An added folder and its files are copied, moved, removed and
//! linked, by path and by CID, while the leader prunes, splits and separates their pins.

use super::restoring::{catch_up, status};
use crate::support::cluster::{Cluster, Peer};
use crate::support::dice::Dice;
use crate::support::files::becomes;
use crate::support::logins::{open_to_users, Login};
use crate::support::public::with_gateway;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

const STEPS: u64 = 14;
/// Each file's content is `[its path]`, so that it can be found in an archive.
const FILES: [&str; 3] = ["letter", "note", "sub/will"];
/// `ann` is private, and `own` is private at times.
const TOPS: [&str; 4] = ["zoo", "yard", "own", "ann"];
const REVIEW: &str = "the leader reviews the pins";
const COMMANDS: [&str; 25] = [
    REVIEW,
    REVIEW,
    REVIEW,
    "cp ENTRY TOP",
    "cp ENTRY TOP",
    "cp FOLDER TOP",
    "mv ENTRY TOP",
    "mv ENTRY TOP",
    "mv FOLDER TOP",
    "rm ENTRY",
    "rm FOLDER",
    "mkdir FOLDER/new",
    "PUT FOLDER/letter",
    "add -r --into TOP LOCAL",
    "access own --owner ann",
    "access own --everyone",
    "share ENTRY",
    "share FOLDER",
    "share CID",
    "share CID",
    "share CID/letter",
    "share rm LINK",
    "POST /removed/ITEM",
    "DELETE /removed/ITEM",
    "ipfs gc",
];

type Files = BTreeSet<&'static str>;

struct Link {
    address: String,
    files: Files,
    /// The other admin has seen its address when it was made.
    is_common: bool,
}

struct Sequence<'a> {
    board: &'a Peer,
    /// An admin who may read no private file.
    other: Login,
    dice: Dice,
    local: String,
    /// The CID that the folder has when it is added.
    folder: String,
    cids: BTreeMap<&'static str, String>,
    links: BTreeMap<String, Link>,
}

fn text_of(value: &Value) -> String {
    value.as_str().expect("a text").to_owned()
}

impl Sequence<'_> {
    /// The files in a download, which must succeed.
    fn files_in(&self, reader: &Login, request: &str) -> Files {
        let (status, body) = reader.ask(self.board, &format!("GET {request}"), "");
        assert_eq!(status, 200, "{request}: {body}");
        FILES.into_iter().filter(|name| body.contains(&format!("[{name}]"))).collect()
    }

    fn files_in_tree(&self, reader: &Login) -> Files {
        self.files_in(reader, "/files/?format=tar")
    }

    fn files_behind(&self, address: &str) -> Files {
        self.files_in(&Login::remote(), &format!("{address}?format=tar"))
    }

    fn public_files(&self) -> Files {
        FILES.into_iter().filter(|name| status(self.board, &self.cids[name]) == 200).collect()
    }

    /// The paths below a folder, and whether each is a folder.
    fn entries(&self, folder: &str) -> Vec<(String, bool)> {
        let listing = self.board.json("GET", &format!("/files/{}", folder.replace(' ', "%20")));
        let mut found = Vec::new();
        for entry in listing["entries"].as_array().expect("entries") {
            let (path, is_folder) =
                (format!("{folder}/{}", text_of(&entry["name"])), entry["files"].is_u64());
            found.extend(if is_folder { self.entries(&path) } else { Vec::new() });
            found.push((path, is_folder));
        }
        found
    }

    fn removed_items(&self) -> Vec<String> {
        let items = self.board.json("GET", "/removed");
        items["results"].as_array().expect("items").iter().map(|item| text_of(&item["id"])).collect()
    }

    /// The words of a random command, unless nothing fits one of its placeholders.
    fn pick_command(&mut self) -> Option<Vec<String>> {
        let entries = Vec::from_iter(TOPS.iter().flat_map(|top| self.entries(top)));
        let paths = |only_folders: bool| {
            let fitting = entries.iter().filter(|(_, is_folder)| *is_folder || !only_folders);
            Vec::from_iter(fitting.map(|(path, _)| path.clone()))
        };
        let placeholders = [
            ("ENTRY", paths(false)),
            ("FOLDER", paths(true)),
            ("TOP", TOPS.map(String::from).to_vec()),
            ("LINK", self.links.keys().cloned().collect()),
            ("ITEM", self.removed_items()),
            ("CID", vec![self.folder.clone()]),
            ("LOCAL", vec![self.local.clone()]),
        ];
        let command = *self.dice.pick(&COMMANDS);
        let fill = |word: &str| match placeholders.iter().find(|(name, _)| word.contains(name)) {
            Some((_, values)) if values.is_empty() => None,
            Some((name, values)) => Some(word.replace(name, self.dice.pick::<String>(values))),
            None => Some(word.to_owned()),
        };
        command.split(' ').map(fill).collect()
    }

    /// Returns whether the command succeeded.
    fn step(&mut self, number: u64) -> bool {
        let words = std::iter::repeat_with(|| self.pick_command()).flatten().next().expect("a command");
        let line = words.join(" ");
        let closed = self.closed_files();
        let is_done = if line == REVIEW {
            self.settle();
            false
        } else if words[0] == "PUT" {
            self.board.dav(&format!("PUT {}", words[1].replace(' ', "%20")), &[], "other").status < 300
        } else if line.contains(" /removed/") {
            Login::default().ask(self.board, &line, "").0 < 300
        } else {
            self.board.ctl(&Vec::from_iter(words.iter().map(String::as_str))).status.success()
        };
        eprintln!("step {number}: {line} ({is_done})");
        self.check_links(&closed);
        self.check_public(number);
        is_done
    }

    /// The files in the tree that the other admin can read neither there nor by their CIDs.
    fn closed_files(&self) -> Files {
        let private = &self.files_in_tree(&Login::default()) - &self.files_in_tree(&self.other);
        let status = |name| self.other.status(self.board.rest(), &format!("GET /ipfs/{}", self.cids[name]));
        private.into_iter().filter(|name| status(*name) != 200).collect()
    }

    /// Every link still opens its files, and a new one shows the other admin none of the `closed` ones.
    fn check_links(&mut self, closed: &Files) {
        let (listed, seen) =
            (self.board.json("GET", "/links"), self.other.ask(self.board, "GET /links", "").1);
        let mut known = std::mem::take(&mut self.links);
        for link in listed.as_array().expect("links") {
            let (id, address) = (text_of(&link["id"]), text_of(&link["path"]));
            let files = self.files_behind(&address);
            let link = known.remove(&id).unwrap_or_else(|| {
                let is_common = seen.contains(&address);
                assert!(!is_common || files.is_disjoint(closed), "the new link opens {files:?}");
                Link { address, files: files.clone(), is_common }
            });
            assert_eq!(link.files, files, "{}", link.address);
            self.links.insert(id, link);
        }
    }

    /// Strangers get only common files, and what a common link opens.
    fn check_public(&self, number: u64) {
        let common = self.files_in_tree(&self.other);
        let linked = self.links.values().filter(|link| link.is_common).flat_map(|link| &link.files);
        let allowed = Files::from_iter(common.iter().chain(linked).copied());
        catch_up(self.board, &format!("later{number}-"));
        assert_eq!(&self.public_files() - &allowed, Files::new(), "public after step {number}");
    }

    /// Strangers get every common file once the leader has reviewed the pins.
    fn settle(&self) {
        self.board.wait_rounds("tree-update", 2);
        let common = self.files_in_tree(&self.other);
        becomes(Files::new(), || &common - &self.public_files());
    }

    /// Whatever is in Removed comes back whole after a collection.
    fn check_removed(&self) {
        self.board.does(&["ipfs", "gc"]);
        for item in self.removed_items() {
            Login::default().json(self.board, &format!("POST /removed/{item}"), "");
        }
        self.settle();
        self.files_in_tree(&Login::default());
    }
}

/// Returns how many commands succeeded.
fn try_sequence(mut dice: Dice) -> u64 {
    let cluster = Cluster::with(1, |_, config| {
        open_to_users(config);
        with_gateway(config);
    });
    let board = &cluster.peers[0];
    board.add_user("ann", &[]);
    let other = board.add_user("bea", &[]);
    let contents = FILES.map(|name| format!("[{name}]"));
    let files = Vec::from_iter(FILES.into_iter().zip(contents.iter().map(String::as_str)));
    let (local, top) = (cluster.local("papers", &files), *dice.pick(&TOPS));
    board.runs(&format!("mkdir zoo; mkdir yard; mkdir own; public --all; add -r --into {top} {local}"));
    eprintln!("the folder is in {top}");
    let cid_of = |path: &str| board.does(&["ls", "--cid", &format!("{top}/papers/{path}")]);
    let (folder, cids) = (cid_of(""), FILES.map(|name| (name, cid_of(name))).into());
    let mut sequence = Sequence { board, other, dice, local, folder, cids, links: BTreeMap::new() };
    let succeeded = (0..STEPS).map(|number| u64::from(sequence.step(number))).sum();
    sequence.settle();
    sequence.check_links(&Files::new());
    sequence.check_public(STEPS);
    sequence.check_removed();
    succeeded
}

#[test]
#[ignore = "slow: CPU time"]
fn links_and_copies_keep_common_files_public_and_private_ones_closed() {
    let (mut dice, sequences) = (Dice::new("link_search"), testkit::number("PINFOLD_SEQUENCES").unwrap_or(4));
    let succeeded: u64 = (0..sequences).map(|_| try_sequence(dice.fork())).sum();
    assert!(succeeded > sequences * STEPS / 4, "only {succeeded} commands succeeded");
}
