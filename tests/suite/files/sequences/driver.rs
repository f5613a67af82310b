//! Runs steps on real peers, and checks the promises by reading.

use super::backups::Backup;
use super::promises::{Effect, Promises};
use super::steps::{content_of_size, pick, Action, Step};
use crate::support::clock::Clock;
use crate::support::cluster::{pinfold, Cluster, Peer, PATIENCE, SECRET};
use crate::support::http::{send, send_over};
use crate::support::{crash, wait_for};
use pinfold_base::clock::Timestamp;
use serde_json::{json, Value};
use std::os::unix::net::UnixStream;

/// The leader's jobs that release content.
const JOBS: [&str; 4] = ["tree-update", "tree-split-pins", "tree-expiry", "pin-expiry"];
/// For how many rounds of those jobs a report may lag behind what can be read.
const REPORT_LAG: usize = 20;

pub struct Driver {
    pub cluster: Cluster,
    /// Only a one-peer cluster has a fake clock, because a jump would make a larger one lose its leader.
    clock: Option<Clock>,
    pub passed: i64,
    /// The peer that the current step is sent to.
    at: usize,
    pub promises: Promises,
    /// The CID that the last step was about.
    pub focus: Option<String>,
    pub backups: Vec<Backup>,
    pub commands: Vec<String>,
    pub succeeded: usize,
}

fn configure(config: &mut Value) {
    config["cluster"]["state_sync_interval"] = json!("1s");
    config["ipfs_connector"]["embedded"]["pin_timeout"] = json!("5s");
}

impl Driver {
    pub fn start(peers: usize) -> Option<Driver> {
        let (cluster, clock) = if peers == 1 {
            let folder = tempfile::tempdir().expect("a folder");
            let clock = Clock::new(folder.path())?;
            let mut peer = Peer::init(folder.path().join("p0"), "p0", SECRET);
            peer.edit(configure);
            clock.start(&mut peer);
            peer.wait_candidates(1);
            (Cluster { peers: vec![peer], folder }, Some(clock))
        } else {
            let cluster = Cluster::with(peers, |_, config| configure(config));
            cluster.peers[0].does(&["copies", "/", "1"]);
            (cluster, None)
        };
        let (promises, focus, backups, commands) = Default::default();
        Some(Driver { cluster, clock, passed: 0, at: 0, promises, focus, backups, commands, succeeded: 0 })
    }

    pub fn peer(&self) -> &Peer {
        &self.cluster.peers[self.at]
    }

    fn record(&mut self, command: String, has_succeeded: bool) {
        let board = if self.clock.is_some() { String::new() } else { format!("p{}: ", self.at) };
        self.commands.push(format!("{board}{command}{}", if has_succeeded { "" } else { " (refused)" }));
        self.succeeded += usize::from(has_succeeded);
    }

    pub fn prepare(&self, args: &[&str]) -> std::process::Command {
        let mut command = pinfold();
        command.args(["-c", self.peer().path()]).args(args).current_dir(self.cluster.folder.path());
        self.clock.iter().for_each(|clock| clock.of(&mut command));
        command
    }

    /// Runs `pinfold`, and returns its output if it succeeds.
    pub fn command(&mut self, args: &[&str]) -> Option<String> {
        let output = self.prepare(args).output().expect("the executable starts");
        crash::check(&args.join(" "), Some(output.status), &String::from_utf8_lossy(&output.stderr));
        self.record(format!("pinfold {}", args.join(" ")), output.status.success());
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Sends `METHOD path` to the API that serves the path, and returns the response if it succeeds.
    pub fn request(&mut self, request: &str, body: &str) -> Option<Value> {
        let (method, path) = request.split_once(' ').expect("a method");
        let (api, path) = match path.strip_prefix("/service") {
            Some(path) => (self.peer().pinning(), path),
            None if path.starts_with("/api/") => (self.peer().proxy(), path),
            None => (self.peer().rest(), path),
        };
        let is_json = body.starts_with('{');
        let headers =
            Vec::from_iter(is_json.then(|| ("Content-Type".to_owned(), "application/json".to_owned())));
        let body = if is_json { body.replace("%20", " ") } else { body.to_owned() };
        let answer = send(api, method, path, &headers, Some(body.as_bytes())).expect("an answer");
        let shown = if is_json || body.is_empty() { body } else { format!("({} bytes)", body.len()) };
        self.record(format!("{request} {shown}"), answer.status < 300);
        (answer.status < 300).then(|| serde_json::from_slice(&answer.body).unwrap_or_default())
    }

    pub fn removed(&self) -> Vec<Value> {
        let page = self.peer().json("GET", "/removed?limit=1000&consistency=strong");
        page["results"].as_array().expect("a list").clone()
    }

    pub fn listed_requests(&self) -> Vec<String> {
        let path = "/pins?status=queued,pinning,pinned,failed&limit=1000";
        let answer = send(self.peer().pinning(), "GET", path, &[], None).expect("an answer");
        let page: Value = serde_json::from_slice(&answer.body).expect("JSON");
        let id = |request: &Value| request["requestid"].as_str().expect("an id").to_owned();
        page["results"].as_array().expect("a list").iter().map(id).collect()
    }

    fn export(&self) -> Vec<Value> {
        self.peer().lines("/allocations?tree=true&consistency=strong")
    }

    /// The number of rounds that each of the leader's jobs has completed, or `None` while one is busy.
    fn rounds(leader: &Peer) -> Option<Vec<u64>> {
        let socket = UnixStream::connect(leader.folder.join("api.sock")).expect("the socket");
        let answer = send_over(socket, "localhost", "GET", "/health/workers", &[], None).expect("an answer");
        let workers: Vec<Value> = serde_json::from_slice(&answer.body).expect("JSON");
        let rounds = |job: &&str| {
            let worker = workers.iter().find(|worker| worker["name"] == *job).expect(job);
            worker["rounds"].as_u64().filter(|_| worker["status"] != "busy")
        };
        JOBS.iter().map(rounds).collect()
    }

    pub fn jump(&mut self, seconds: i64) {
        if let Some(clock) = &self.clock {
            clock.pass(seconds);
            self.passed += seconds;
        }
    }

    /// Waits until a whole round of the leader's jobs has changed nothing.
    fn settle(&mut self) {
        let leader = self.cluster.leader();
        let applied = |driver: &Driver| driver.cluster.peers[leader].consensus()["applied"].clone();
        let mut last: Option<(Vec<u64>, Value)> = None;
        wait_for("the leader's jobs to end", PATIENCE, || {
            let rounds = Driver::rounds(&self.cluster.peers[leader]).ok_or("a job is at work")?;
            let now = applied(self);
            match &last {
                Some((before, then))
                    if *then == now && before.iter().zip(&rounds).all(|(old, new)| new > old) =>
                {
                    return Ok(())
                }
                Some((_, then)) if *then == now => {}
                _ => last = Some((rounds, now)),
            }
            self.jump(2);
            // The request wakes the peer, so that it notices its expired timers.
            Err(format!("at entry {}", applied(self)))
        });
    }

    pub fn pass(&mut self, seconds: i64) {
        self.settle();
        self.record(format!("wait {seconds} s"), true);
        if seconds > 0 && self.clock.is_some() {
            self.jump(seconds);
            self.peer().wait_candidates(1);
            self.settle();
        }
    }

    pub fn observe(&mut self, effect: Option<Effect>) -> Result<(), String> {
        // An export is not a snapshot, so it is valid only if nothing was applied meanwhile.
        let (export, removed) = wait_for("a quiet moment", PATIENCE, || {
            let applied = || self.peer().consensus()["applied"].clone();
            let (before, state) = (applied(), (self.export(), self.removed()));
            (applied() == before).then_some(state).ok_or_else(String::new)
        });
        self.promises.observe(
            &effect.unwrap_or(Effect::Adds),
            &export,
            &removed,
            Timestamp::now().secs + self.passed,
        )
    }

    pub fn take(&mut self, step: Step) -> Result<(), String> {
        self.at = step.choices.iter().sum::<usize>() % self.cluster.peers.len();
        if step.action == Action::Restore {
            return pick(&self.backups, step.choices[0]).map_or(Ok(()), |backup| self.restore(&backup));
        }
        if step.action == Action::Backup {
            return self.back_up(step.choices).and_then(|()| self.observe(Some(Effect::Adds)));
        }
        let effect = self.perform(step);
        self.observe(effect)?;
        if step.action == Action::Collect {
            self.check()?;
        }
        Ok(())
    }

    fn collect(&mut self) -> Result<(), String> {
        self.take(Step { action: Action::Collect, choices: [0; 3] })
    }

    pub fn read(&self, path: &str, size: Option<u64>) -> Result<(), String> {
        let (status, body) = match size {
            Some(_) => {
                self.peer().request("GET", path).map_err(|error| format!("{path} cannot be read: {error}"))?
            }
            None => {
                let answer = send(self.peer().rest(), "GET", path, &[], None)
                    .map_err(|error| format!("{path}: {error}"))?;
                (answer.status, answer.trailers.into_iter().map(|(_, error)| error).collect())
            }
        };
        if status == 200 && body == size.and_then(content_of_size).unwrap_or_default() {
            return Ok(());
        }
        Err(format!("{path} cannot be read: {status} {body:.200}"))
    }

    /// Reads all files under a folder by their paths, as a user would.
    fn read_folder(&self, folder: &str) -> Result<(), String> {
        let (200, listing) = self.peer().request("GET", &format!("/files/{folder}"))? else {
            // The folder has just expired.
            return Ok(());
        };
        for entry in
            serde_json::from_str::<Value>(&listing).expect("JSON")["entries"].as_array().expect("entries")
        {
            let path = format!("{folder}{}", entry["name"].as_str().expect("a name").replace(' ', "%20"));
            match entry["kind"] == "directory" {
                true => self.read_folder(&format!("{path}/"))?,
                false => self.read(&format!("/dav/{path}"), entry["size"].as_u64())?,
            }
        }
        Ok(())
    }

    /// Checks that everything promised is readable, and that the reports agree.
    fn check(&mut self) -> Result<(), String> {
        self.settle();
        self.observe(None)?;
        self.read_folder("")?;
        let removed: Vec<_> =
            self.promises.entries().filter(|entry| entry.is_removed && !entry.is_folder).collect();
        for file in &removed {
            let cid = file.cid.as_ref().ok_or(format!("{file:?} has no content"))?;
            self.read(&format!("/ipfs/{cid}"), Some(file.size))
                .map_err(|error| format!("{file:?}: {error}"))?;
        }
        let promised = self.peer().json("GET", "/removed")["size"].as_u64();
        if promised > Some(removed.iter().map(|file| file.size).sum()) {
            return Err(format!("Removed promises {promised:?} bytes, but has only {removed:?}"));
        }
        for cid in self.promises.pinned() {
            self.read(&format!("/ipfs/{cid}?format=car"), None)?;
        }
        for link in self.promises.links() {
            self.read(&link.address, Some(link.size))?;
        }
        self.eventually(Driver::check_reports)
    }

    fn check_reports(&mut self) -> Result<(), String> {
        let peer = self.peer();
        let lost = peer.lines("/health/files?lost=true");
        let listed = peer.json("GET", "/names?limit=1000")["results"].take();
        let content = peer.json("GET", "/overview")["content"].take();
        let is_whole =
            |item: &Value| item["status"] == "pinned" && item["copies"].as_u64() >= item["wanted"].as_u64();
        if lost.is_empty()
            && content["lost"]["count"] == 0
            && listed.as_array().expect("a list").iter().all(is_whole)
        {
            return Ok(());
        }
        Err(format!("everything can be read, but the reports say: {lost:?} {listed} {}", content["lost"]))
    }

    /// Retries `check`. Unlike `wait_for`, returns the failure instead of panicking, so that it can be
    /// shrunk.
    fn eventually(&mut self, check: impl Fn(&mut Driver) -> Result<(), String>) -> Result<(), String> {
        for _ in 0..REPORT_LAG {
            if check(self).is_ok() {
                return Ok(());
            }
            self.settle();
        }
        check(self)
    }

    /// Ends the claims one kind at a time, and checks what is left after each.
    pub fn wind_down(&mut self) -> Result<(), String> {
        self.collect()?;
        for pin in self.export() {
            let has_requests = pin["requests"].as_array().is_some_and(|requests| !requests.is_empty());
            if pin["only_requested"] != true || has_requests {
                let effect = self.unpin(pin["cid"].as_str().expect("a CID"));
                self.observe(effect)?;
            }
        }
        self.collect()?;
        for name in self.peer().names("") {
            self.request(&format!("DELETE /files/{}", name.replace(' ', "%20")), "");
        }
        self.observe(Some(Effect::Rearranges))?;
        self.request("POST /removed/empty", "");
        self.observe(Some(Effect::Empties))?;
        self.settle();
        self.collect()?;
        let links = self.peer().json("GET", "/links");
        for link in links.as_array().expect("a list") {
            self.request(&format!("DELETE /links/{}", link["id"].as_str().expect("an id")), "");
        }
        self.eventually(|driver| {
            let peer = driver.peer();
            peer.json("POST", "/ipfs/gc");
            let blocks = |peer: &Peer| {
                send(peer.proxy(), "POST", "/api/v0/refs/local", &[], Some(b"")).expect("an answer").text()
            };
            let (pins, blocks): (_, String) =
                (peer.pinned_cids(), driver.cluster.peers.iter().map(blocks).collect());
            (pins.is_empty() && blocks.is_empty())
                .then_some(())
                .ok_or(format!("no claim is left, but the pins {pins:?} and the blocks {blocks} are"))
        })
    }
}
