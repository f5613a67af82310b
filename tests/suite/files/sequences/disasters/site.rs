//! Three real peers, and what each step does to them. Commands may be refused; that is never a failure.

use super::{Action, BOARDS};
use crate::support::cluster::{Cluster, Peer};
use crate::support::dice::Dice;
use crate::support::files::becomes;
use crate::support::recovery::{board_config, noise, PHOTO_BYTES};
use crate::support::steady::quick_pings;
use serde_json::Value;
use std::path::Path;

const MIN_STORE: usize = 10_000_000;
const COPIES: [&[&str]; 3] = [&[], &["--rmin", "1", "--rmax", "1"], &["--rmin", "2", "--rmax", "2"]];

#[derive(Clone, Copy, PartialEq)]
enum State {
    Live,
    Dead,
    /// The board with this index has continued without it in the latest recovery.
    GivenUpBy(usize),
    /// It has to start over with `state cleanup`.
    Outside,
}

/// Which files a step is allowed to lose.
pub enum Effect {
    Harmless,
    Deleted(String),
    Fault,
}

pub struct Site {
    cluster: Cluster,
    states: [State; BOARDS],
    has_majority: bool,
    /// The board that was filled last.
    full: Option<usize>,
    /// A counter that gives each file different content.
    serial: u64,
    pub commands: Vec<String>,
    pub succeeded: usize,
}

impl Site {
    pub fn start() -> Site {
        let cluster = Cluster::with(BOARDS, |n, config| {
            board_config(n, config);
            quick_pings(config);
            config["cluster"]["repin_grace"] = "1s".into();
            config["ipfs_connector"]["embedded"]["pin_timeout"] = "2s".into();
        });
        for (folder, copies) in [("one", "1"), ("two", "2")] {
            cluster.peers[0].does(&["mkdir", folder]);
            cluster.peers[0].does(&["copies", folder, copies]);
        }
        // Fill the stores up to the smallest allowed limit, so that `Fill` can set one just above their size.
        let ballast = cluster.peers[0].add_bytes("ballast", noise(u64::MAX, MIN_STORE), &["--no-pin"]);
        cluster.peers[0].does(&["pin", "add", "--wait", &ballast]);
        let states = [State::Live; BOARDS];
        Site {
            cluster,
            states,
            has_majority: true,
            full: None,
            serial: 0,
            commands: Vec::new(),
            succeeded: 0,
        }
    }

    fn boards(&self, is_wanted: impl Fn(State) -> bool) -> Vec<usize> {
        (0..BOARDS).filter(|n| is_wanted(self.states[*n])).collect()
    }

    fn live(&self) -> Vec<usize> {
        self.boards(|state| state == State::Live)
    }

    pub fn live_peers(&self) -> impl Iterator<Item = &Peer> {
        self.live().into_iter().map(|n| &self.cluster.peers[n])
    }

    /// The board that the checks query.
    pub fn front(&self) -> &Peer {
        &self.cluster.peers[self.live()[0]]
    }

    /// Saves the peers' logs for the first failure only, so that shrinking does not overwrite them.
    pub fn save_logs(&self, folder: &Path) {
        for (n, peer) in self.cluster.peers.iter().enumerate().filter(|_| !folder.join("failure").exists()) {
            std::fs::write(folder.join(format!("p{n}.log")), peer.log()).expect("saved");
        }
    }

    fn note(&mut self, board: usize, what: &str) {
        self.note_outcome(board, what, true);
    }

    fn note_outcome(&mut self, board: usize, what: &str, has_succeeded: bool) {
        self.commands.push(format!("p{board}: {what}"));
        self.succeeded += usize::from(has_succeeded);
    }

    /// The output of a command, if it succeeds.
    fn run(&mut self, board: usize, args: &[&str]) -> Option<String> {
        let output = self.cluster.peers[board].ctl(args);
        let complaint = String::from_utf8_lossy(&output.stderr);
        let what =
            format!("{}  # {} {}", args.join(" "), output.status, complaint.lines().last().unwrap_or(""));
        self.note_outcome(board, &what, output.status.success());
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
    }

    fn serials(&mut self, count: u64) -> std::ops::Range<u64> {
        self.serial += count;
        self.serial - count..self.serial
    }

    pub fn take(&mut self, action: Action, dice: &mut Dice) -> Effect {
        let had_majority = self.has_majority;
        let effect = self.act(action, dice);
        self.settle();
        assert!(
            self.has_majority || !had_majority || matches!(effect, Effect::Fault),
            "{action:?} has cost the majority"
        );
        effect
    }

    fn act(&mut self, action: Action, dice: &mut Dice) -> Effect {
        let at = *dice.pick(&self.live());
        let member = *dice.pick(&self.boards(|state| matches!(state, State::Live | State::Dead)));
        let name = format!("p{member}");
        match action {
            Action::Kill if self.live().len() > 1 => {
                self.kill(at);
                return Effect::Fault;
            }
            Action::Continue => {
                // Prefer the full board, which is the worst possible survivor.
                self.continue_on(self.full.filter(|full| self.live().contains(full)).unwrap_or(at));
                return Effect::Fault;
            }
            Action::Return | Action::Kill => return self.bring_back(dice),
            Action::Collect => drop(self.run(at, &["ipfs", "gc"])),
            Action::Enlarge => self.limit(at, 1 << 30),
            _ if !self.has_majority => return self.bring_back(dice),
            Action::Fill => self.fill(at, 50_000),
            Action::FillWithPart => self.fill_with_part(at),
            Action::Write => self.write(at, dice.pick::<&str>(&["", "", "one/", "two/"])),
            Action::AddFolder => drop(self.add_folder(at, 3, dice.pick::<&[&str]>(&COPIES))),
            Action::Merge => self.merge(at, dice),
            Action::Delete => return self.delete(at, dice),
            Action::Zone => {
                drop(self.run(at, &["peers", "zone", &name, dice.pick::<&str>(&["cottage", "home"])]))
            }
            Action::Vote => {
                drop(self.run(at, &["peers", "vote", &name, dice.pick::<&str>(&["off", "off", "on"])]))
            }
            Action::RemovePeer => self.remove(member),
        }
        Effect::Harmless
    }

    /// Determines whether the live boards have a majority. If so, waits until they agree and the voters are
    /// stable.
    fn settle(&mut self) {
        let ids = Vec::from_iter(self.live_peers().map(|peer| Value::from(peer.id())));
        let mut has_majority = false;
        becomes(true, || {
            let newest =
                self.live_peers().map(Peer::consensus).max_by_key(|health| health["applied"].as_u64());
            let members = newest.expect("a live board")["members"].as_array().cloned().expect("members");
            let voters = members.iter().filter(|member| member["votes"] == true);
            let (live, dead): (Vec<_>, Vec<_>) = voters.partition(|voter| ids.contains(&voter["peer"]));
            has_majority = live.len() > dead.len();
            let is_due = |member: &Value| {
                ids.contains(&member["peer"]) && member["votes"] != true && member["no_vote"] != true
            };
            let is_current =
                |peer: &Peer| matches!(peer.request("GET", "/id?consistency=strong"), Ok((200, _)));
            !has_majority || !members.iter().any(is_due) && self.live_peers().all(is_current)
        });
        self.has_majority = has_majority;
    }

    fn kill(&mut self, board: usize) {
        self.note(board, "kill -9");
        self.cluster.peers[board].kill();
        self.states[board] = State::Dead;
    }

    fn continue_on(&mut self, survivor: usize) {
        self.live().into_iter().filter(|board| *board != survivor).for_each(|board| self.kill(board));
        self.settle();
        if self.has_majority {
            return;
        }
        self.note(survivor, "continue without the others");
        self.cluster.peers[survivor].continue_alone();
        self.states = self.states.map(|state| match state {
            State::Live => State::Live,
            State::Dead => State::GivenUpBy(survivor),
            State::GivenUpBy(_) | State::Outside => State::Outside,
        });
        // A running fetch protects its blocks, which would hide what garbage collection does to them.
        let peer = &self.cluster.peers[survivor];
        becomes(0, || peer.lines("/pins?local=true&filter=pinning,pin_queued").len());
    }

    fn bring_back(&mut self, dice: &mut Dice) -> Effect {
        let absent = self.boards(|state| state == State::Dead || state != State::Live && self.has_majority);
        if absent.is_empty() {
            return Effect::Harmless;
        }
        let board = *dice.pick(&absent);
        match self.states[board] {
            State::Dead => {
                self.note(board, "start");
                self.cluster.peers[board].start(&["daemon"]);
            }
            State::GivenUpBy(survivor) if self.states[survivor] == State::Live => {
                self.note(board, "start, and join again");
                let [peer, survivor] =
                    self.cluster.peers.get_disjoint_mut([board, survivor]).expect("two boards");
                peer.rejoin(survivor);
            }
            _ => {
                self.run(board, &["state", "cleanup", "-f"]);
                let address = self.front().address();
                self.cluster.peers[board].start(&["daemon", "--bootstrap", &address]);
            }
        }
        self.states[board] = State::Live;
        // Without a majority, each board's listing may be stale.
        if self.has_majority {
            Effect::Harmless
        } else {
            Effect::Fault
        }
    }

    fn remove(&mut self, board: usize) {
        let Some(at) = self.live().into_iter().find(|other| *other != board) else { return };
        if self.run(at, &["peers", "rm", &format!("p{board}")]).is_some() {
            self.cluster.peers[board].kill();
            self.states[board] = State::Outside;
        }
    }

    fn limit(&mut self, board: usize, bytes: u64) {
        self.note(board, &format!("restart with storage_max {bytes}"));
        let peer = &mut self.cluster.peers[board];
        peer.stop();
        peer.edit(|config| config["ipfs_connector"]["embedded"]["storage_max"] = bytes.to_string().into());
        peer.start(&["daemon"]);
    }

    fn fill(&mut self, board: usize, room: u64) {
        let peer = &self.cluster.peers[board];
        let health = peer.json("GET", "/health/content");
        let own =
            health["stores"].as_array().expect("stores").iter().find(|store| store["peer"] == peer.id());
        self.limit(board, own.and_then(|store| store["used"].as_u64()).expect("its size") + room);
        self.full = Some(board);
    }

    fn fill_with_part(&mut self, board: usize) {
        let Some(at) = self.live().into_iter().find(|other| *other != board) else { return };
        self.fill(board, 900_000);
        self.settle();
        if let Some(cid) = self.add_folder(at, 6, &["--local"]) {
            let peer = &self.cluster.peers[board];
            let status = || {
                peer.json("GET", &format!("/pins/{cid}?local=true"))["peer_map"][peer.id()]["status"].take()
            };
            becomes(true, || matches!(status().as_str(), Some("pinned" | "pin_error")));
        }
    }

    fn write(&mut self, board: usize, folder: &str) {
        let serial = self.serials(1).start;
        let request = format!("PUT {folder}{serial}");
        let status = self.cluster.peers[board].dav(&request, &[], noise(serial, PHOTO_BYTES)).status;
        self.note_outcome(board, &format!("{request}  # {status}"), status == 201);
    }

    fn add_folder(&mut self, board: usize, photos: u64, flags: &[&str]) -> Option<String> {
        let seeds = self.serials(photos);
        let folder = self.cluster.photos(&format!("album{}", seeds.start), seeds);
        self.run(board, &[&["add", "-Q"], flags, &[&folder]].concat())
    }

    fn merge(&mut self, board: usize, dice: &mut Dice) {
        let mut albums = self.cluster.peers[board].names("");
        albums.retain(|name| name.starts_with("album"));
        let Some(album) = albums.get(dice.below(albums.len().max(1))) else { return };
        let seeds = self.serials(dice.below(2) as u64);
        let folder = self.cluster.photos(album, seeds);
        let options = *dice.pick::<&[&str]>(&[&[], &["--quick"], &["--expire-in", "1h"]]);
        self.run(
            board,
            &[&["add", "-Q", "--merge", "--replace", album], options, *dice.pick(&COPIES), &[&folder]]
                .concat(),
        );
    }

    fn delete(&mut self, board: usize, dice: &mut Dice) -> Effect {
        let files = self.cluster.peers[board].files_below("");
        let Some((path, _)) = files.get(dice.below(files.len().max(1))) else { return Effect::Harmless };
        self.run(board, &["rm", path]);
        self.run(board, &["removed", "--empty"]);
        Effect::Deleted(path.clone())
    }
}
