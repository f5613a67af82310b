//! Helpers for losing boards, continuing without them and bringing them back, and for inspecting their
//! stores.

use super::cluster::{Cluster, Peer, PATIENCE};
use super::dice::Dice;
use super::files::becomes;
use super::logins::Login;
use super::steady::quick_elections;
use super::{http, wait_for};
use serde_json::{json, Value};
use std::collections::BTreeSet;

pub const PHOTO_BYTES: usize = 250_000;

/// Configures a board to count as a separate machine, and to notice a lost majority within seconds.
pub fn board_config(board: usize, config: &mut Value) {
    quick_elections(config);
    config["consensus"]["raft"]["wait_for_leader_timeout"] = "3s".into();
    config["informer"]["tags"]["tags"]["machine"] = board.to_string().into();
    config["cluster"]["disable_repinning"] = false.into();
}

/// Test data in which every block is different, within one seed and between seeds.
pub fn noise(seed: u64, size: usize) -> Vec<u8> {
    let mut dice = Dice::of(seed);
    let mut bytes = vec![0; size];
    bytes.chunks_exact_mut(1_000).for_each(|chunk| chunk[..8].copy_from_slice(&dice.number().to_le_bytes()));
    bytes
}

/// The multihash under which a store keeps a block.
pub fn hash_of(cid: &str) -> Vec<u8> {
    cid.parse::<cid::Cid>().expect(cid).hash().to_bytes()
}

impl Cluster {
    /// Writes a local folder of photos of one block each, and returns its path. They are nested so that a
    /// board fetches them one after the other, and one that runs out of room has some.
    pub fn photos(&self, name: &str, seeds: std::ops::Range<u64>) -> String {
        let mut folder = self.path(name);
        for seed in seeds {
            std::fs::create_dir_all(&folder).expect("a folder");
            std::fs::write(folder.join(seed.to_string()), noise(seed, PHOTO_BYTES)).expect("a photo");
            folder.push("more");
        }
        self.local(name, &[])
    }
}

impl Peer {
    /// The hashes of all blocks in its own store.
    pub fn stored(&self) -> BTreeSet<Vec<u8>> {
        let answer = http::send(self.proxy(), "POST", "/api/v0/refs/local", &[], None).expect("an answer");
        let hash = |line: &str| {
            hash_of(serde_json::from_str::<Value>(line).expect(line)["Ref"].as_str().expect(line))
        };
        answer.text().lines().map(hash).collect()
    }

    pub fn stores(&self, cid: &str) -> bool {
        self.stored().contains(&hash_of(cid))
    }

    /// The path and CID of every file below a folder, from this peer's local state.
    pub fn files_below(&self, folder: &str) -> Vec<(String, String)> {
        let listing = self.json("GET", &format!("/files/{folder}"));
        let files = |entry: &Value| {
            let path = format!("{folder}{}", entry["name"].as_str().expect("a name"));
            match entry["kind"].as_str().expect("a kind") {
                "file" => vec![(path, entry["cid"].as_str().expect("a CID").to_owned())],
                _ => self.files_below(&(path + "/")),
            }
        };
        listing["entries"].as_array().expect("entries").iter().flat_map(files).collect()
    }

    /// Requests a recovery action as the web page does, and waits for the restart that follows.
    fn restart_to(&self, action: &str, board: &str) {
        let starts = || self.log().matches(" is ready: ").count();
        let (before, path) = (starts(), format!("/peers/{}/{action}", self.id()));
        let answer = Login::default().send(self, "POST", &path, &json!({ "board": board }));
        assert_eq!(answer.status, 204, "{action}: {}", answer.text());
        becomes(before + 1, starts);
    }

    /// Performs the web page's *Continue without it* action.
    pub fn continue_alone(&self) {
        let missing = wait_for("the offer to continue", PATIENCE, || {
            let status = self.json("GET", "/recovery");
            let missing: Vec<String> = serde_json::from_value(status["missing"].clone()).expect("names");
            (!missing.is_empty()).then_some(missing).ok_or_else(|| status.to_string())
        });
        self.restart_to("continue", &missing.join(","));
    }

    /// Starts a board that `survivor` has continued without, and does what it asks for until it has joined.
    pub fn rejoin(&mut self, survivor: &Peer) {
        let cluster_id = survivor.consensus()["cluster_id"].take();
        wait_for("the board to join again", PATIENCE, || {
            if !self.is_running() {
                self.spawn(&["daemon"]);
            }
            if !self.log().contains(" is ready: ") {
                return Err(self.log());
            }
            let get = |path| {
                serde_json::from_str::<Value>(&self.request("GET", path)?.1)
                    .map_err(|error| error.to_string())
            };
            let status = get("/recovery")?;
            let mut separated = status["separated"].as_array().into_iter().flatten();
            if let Some(other) = separated.find(|other| other["peer"] == survivor.id()) {
                self.restart_to("rejoin", other["peername"].as_str().expect("a name"));
            }
            (get("/health/consensus")?["cluster_id"] == cluster_id)
                .then_some(())
                .ok_or_else(|| status.to_string())
        });
    }
}
