//! Real pinfold processes on loopback, each in a temporary folder, on ports that were free.

use super::executable::executable;
pub use super::ports::free_port;
use super::{crash, deadline, steady, wait_for, waiting};
use serde_json::Value;
use std::fs::File;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::time::{Duration, Instant};

/// A generous deadline, because the machine may be compiling at the same time.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// The executable under test.
pub fn pinfold() -> Command {
    under_test(&executable())
}

/// Builds a command for `program` with the test environment.
pub fn under_test(program: &Path) -> Command {
    let mut command = Command::new(program);
    for (key, _) in
        std::env::vars().filter(|(k, _)| k.starts_with("CLUSTER_") || k.starts_with("IPFS_CLUSTER"))
    {
        command.env_remove(key);
    }
    command.env("CLUSTER_MDNSINTERVAL", "0s").env(steady::PING_VARIABLE, steady::PING_INTERVAL);
    command
}

/// Runs the executable and waits for it to exit.
pub fn run<const N: usize>(args: [&str; N]) -> Output {
    pinfold().args(args).stdin(Stdio::null()).output().expect("the executable starts")
}

/// Standard output of a command that must succeed.
pub fn ok(output: Output) -> String {
    let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    if !output.status.success()
        && [&out, &err].iter().any(|text| text.contains("Code: 503") || text.contains("(HTTP 503)"))
    {
        waiting::end_poll(format!("{out}{err}"));
    }
    assert!(output.status.success(), "{}\n{out}\n{err}", output.status);
    out.into_owned()
}

/// One peer: its folder, and its process while it runs.
pub struct Peer {
    pub folder: PathBuf,
    /// The executable that runs the peer and its client commands.
    program: PathBuf,
    child: Option<Child>,
}

impl Peer {
    /// A peer whose folder is not initialised yet.
    pub fn fresh(folder: PathBuf) -> Peer {
        Peer::fresh_by(&executable(), folder)
    }

    /// Like [`Peer::fresh`], with another executable.
    pub fn fresh_by(program: &Path, folder: PathBuf) -> Peer {
        Peer { folder, program: program.to_path_buf(), child: None }
    }

    /// Initialises with the embedded node on random ports.
    pub fn init(folder: PathBuf, name: &str, secret: &str) -> Peer {
        Peer::init_by(&executable(), folder, name, secret)
    }

    /// Like [`Peer::init`], with another executable.
    pub fn init_by(program: &Path, folder: PathBuf, name: &str, secret: &str) -> Peer {
        let peer = Peer::fresh_by(program, folder);
        let mut init = under_test(program);
        init.env("CLUSTER_SECRET", secret).env("CLUSTER_PEERNAME", name);
        init.args(["-c", peer.path(), "init", "--randomports"]);
        ok(init.output().expect("init starts"));
        peer.take_free_ports();
        peer.edit(steady::steady_timers);
        peer
    }

    /// Assigns ports that are reserved for this test. Another program could take the ports that pinfold picks
    /// while the peer is not running.
    pub fn take_free_ports(&self) {
        self.edit(|config| {
            if let Some(node) = config["ipfs_connector"].get_mut("embedded") {
                node["listen_multiaddress"] = Value::from("/ip4/127.0.0.1/tcp/0");
            }
            let at = |port: u16| Value::from(format!("/ip4/127.0.0.1/tcp/{port}"));
            config["cluster"]["listen_multiaddress"] = at(free_port());
            config["api"]["restapi"]["http_listen_multiaddress"] = at(free_port());
            config["api"]["ipfsproxy"]["listen_multiaddress"] = at(free_port());
            // Older releases lack some of these sections.
            for api in ["gateway", "pinsvcapi"] {
                if let Some(api) = config["api"].get_mut(api) {
                    api["http_listen_multiaddress"] = at(free_port());
                }
            }
            if let Some(figures) = config.pointer_mut("/observations/metrics") {
                figures["prometheus_endpoint"] = at(free_port());
            }
        });
    }

    pub fn path(&self) -> &str {
        self.folder.to_str().expect("UTF-8 path")
    }

    /// Changes service.json.
    pub fn edit(&self, change: impl FnOnce(&mut Value)) {
        let file = self.folder.join("service.json");
        let mut config: Value =
            serde_json::from_slice(&std::fs::read(&file).expect("service.json")).expect("JSON");
        change(&mut config);
        std::fs::write(&file, serde_json::to_vec_pretty(&config).expect("JSON")).expect("written");
    }

    pub fn config(&self) -> Value {
        let file = self.folder.join("service.json");
        serde_json::from_slice(&std::fs::read(file).expect("service.json")).expect("JSON")
    }

    /// The peer's output so far.
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.log_path()).unwrap_or_default()
    }

    fn log_path(&self) -> PathBuf {
        self.folder.with_extension("log")
    }

    /// Starts `pinfold <args>`, and waits until it is ready.
    pub fn start(&mut self, args: &[&str]) {
        self.spawn(args);
        self.wait_ready();
    }

    /// Starts without waiting.
    pub fn spawn(&mut self, args: &[&str]) {
        self.spawn_with(args, |_| {});
    }

    /// Like [`Peer::spawn`], but `change` can adjust the command, such as its environment.
    pub fn spawn_with(&mut self, args: &[&str], change: impl FnOnce(&mut Command)) {
        self.spawn_by(under_test(&self.program), args, change);
    }

    /// Starts the peer with another executable, or under another name, and waits until it is ready.
    pub fn start_as(&mut self, program: &Path, args: &[&str]) {
        self.spawn_as(program, args);
        self.wait_ready();
    }

    /// Like [`Peer::start_as`], without waiting.
    pub fn spawn_as(&mut self, program: &Path, args: &[&str]) {
        self.spawn_by(under_test(program), args, |_| {});
    }

    fn spawn_by(&mut self, mut command: Command, args: &[&str], change: impl FnOnce(&mut Command)) {
        // The log of the previous process is about to be overwritten.
        crash::check(self.path(), None, &self.log());
        let log = File::create(self.log_path()).expect("log file");
        command.stdin(Stdio::null()).stdout(log.try_clone().expect("log")).stderr(log);
        let config = std::fs::read(self.folder.join("service.json")).unwrap_or_default();
        if serde_json::from_slice(&config).is_ok_and(|config| steady::sets_ping_interval(&config)) {
            command.env_remove(steady::PING_VARIABLE);
        }
        change(&mut command);
        command.args(["-c", self.path()]).args(args);
        self.child = Some(command.spawn().expect("the executable starts"));
    }

    /// Waits for the ready line.
    pub fn wait_ready(&mut self) {
        let log = self.log_path();
        let child = self.child.as_mut().expect("started");
        wait_for("a ready peer", PATIENCE, || {
            let text = std::fs::read_to_string(&log).unwrap_or_default();
            if let Some(status) = child.try_wait().expect("child") {
                panic!("ended instead of getting ready: {status}\n{text}");
            }
            if text.contains(" is ready: ") {
                Ok(())
            } else {
                Err(text)
            }
        });
    }

    /// Restarts the peer and waits for the comparison with IPFS that follows every start. That comparison
    /// retries failed pins and repairs missing ones, which would disturb a test that does either by itself.
    pub fn restart_past_first_comparison(&mut self) {
        self.stop();
        self.start(&["daemon", "--loglevel", "info,pintracker:debug"]);
        wait_for("the first comparison", PATIENCE, || match self.log() {
            log if log.contains("compared the pins with IPFS") => Ok(()),
            log => Err(log),
        });
    }

    pub fn rounds(&self, worker: &str) -> u64 {
        let (_, all) = self.report(&["health", "workers"]);
        let found = all.as_array().expect("workers").iter().find(|found| found["name"] == worker);
        found.and_then(|found| found["rounds"].as_u64()).unwrap_or_else(|| panic!("no {worker} in {all}"))
    }

    /// Waits until a worker has run `more` further rounds.
    pub fn wait_rounds(&self, worker: &str, more: u64) {
        let target = self.rounds(worker) + more;
        wait_for(worker, PATIENCE, || {
            Some(self.rounds(worker)).filter(|done| *done >= target).ok_or_else(|| self.log())
        });
    }

    pub fn pid(&self) -> u32 {
        self.child.as_ref().expect("running").id()
    }

    pub fn is_running(&mut self) -> bool {
        self.child.as_mut().is_some_and(|c| c.try_wait().expect("child").is_none())
    }

    pub fn signal(&self, signal: &str) {
        super::signal(self.pid(), signal);
    }

    /// Kills the process with SIGKILL.
    pub fn kill(&mut self) {
        let Some(mut child) = self.child.take() else { return };
        let ended = child.try_wait().expect("child");
        child.kill().expect("killed");
        child.wait().expect("reaped");
        crash::check(self.path(), ended, &self.log());
    }

    /// Sends SIGTERM. Returns the exit status and how long the shutdown took.
    pub fn stop(&mut self) -> (ExitStatus, Duration) {
        self.signal("TERM");
        self.wait_end()
    }

    /// Waits until the process ends by itself.
    pub fn wait_end(&mut self) -> (ExitStatus, Duration) {
        let started = Instant::now();
        let child = self.child.as_mut().expect("running");
        let status = wait_for("the end of the process", PATIENCE, || {
            child.try_wait().expect("child").ok_or_else(|| "still running".to_string())
        });
        let took = started.elapsed();
        self.child = None;
        crash::check(self.path(), Some(status), &self.log());
        (status, took)
    }

    /// Base URL of its REST API.
    pub fn url(&self) -> String {
        format!("http://{}", self.rest())
    }

    /// The address of its REST API.
    pub fn rest(&self) -> SocketAddr {
        self.api("restapi", "http_listen_multiaddress")
    }

    /// The address of its IPFS proxy.
    pub fn proxy(&self) -> SocketAddr {
        self.api("ipfsproxy", "listen_multiaddress")
    }

    /// The address of its gateway.
    pub fn gateway(&self) -> SocketAddr {
        self.api("gateway", "http_listen_multiaddress")
    }

    pub fn public_gateway(&self) -> SocketAddr {
        self.api("publicgateway", "http_listen_multiaddress")
    }

    /// The address of its pinning service API.
    pub fn pinning(&self) -> SocketAddr {
        self.api("pinsvcapi", "http_listen_multiaddress")
    }

    /// The address of its Prometheus metrics.
    pub fn figures(&self) -> SocketAddr {
        self.at("/observations/metrics/prometheus_endpoint")
    }

    fn api(&self, name: &str, key: &str) -> SocketAddr {
        self.at(&format!("/api/{name}/{key}"))
    }

    fn at(&self, key: &str) -> SocketAddr {
        let listen = self.config().pointer(key).expect(key).clone();
        let text = listen.as_str().or_else(|| listen[0].as_str()).expect("address").to_owned();
        let port: u16 = text.rsplit('/').next().expect("port").parse().expect("a number");
        ([127, 0, 0, 1], port).into()
    }

    pub fn id(&self) -> String {
        let file = std::fs::read(self.folder.join("identity.json")).expect("identity.json");
        let identity: Value = serde_json::from_slice(&file).expect("JSON");
        identity["id"].as_str().expect("id").to_string()
    }

    /// Its address for `--bootstrap`.
    pub fn address(&self) -> String {
        let listen = self.config()["cluster"]["listen_multiaddress"].clone();
        let text =
            listen.as_str().or_else(|| listen[0].as_str()).expect("address").replace("0.0.0.0", "127.0.0.1");
        format!("{text}/p2p/{}", self.id())
    }

    /// Sends one HTTP request, and returns the status and body.
    pub fn request(&self, method: &str, path: &str) -> Result<(u16, String), String> {
        let agent: ureq::Agent = ureq::Agent::config_builder()
            .timeout_global(Some(PATIENCE))
            .http_status_as_error(false)
            .build()
            .into();
        let url = format!("{}{path}", self.url());
        let answer = match method {
            "GET" => agent.get(&url).call(),
            "DELETE" => agent.delete(&url).call(),
            "POST" => agent.post(&url).send_empty(),
            "PUT" => agent.put(&url).send_empty(),
            other => panic!("no method {other}"),
        };
        let explain = |error| match error {
            ureq::Error::Timeout(_) => deadline::message(format!("{method} {path}: {error}")),
            _ => error.to_string(),
        };
        let mut answer = answer.map_err(explain)?;
        let body = answer.body_mut().with_config().limit(1 << 30).read_to_string().map_err(explain)?;
        Ok((answer.status().as_u16(), body))
    }

    /// The body of a request that must succeed.
    fn body(&self, method: &str, path: &str) -> String {
        let (status, body) = self.request(method, path).expect("an answer");
        if status == 503 {
            waiting::end_poll(format!("{method} {path}: {status} {body}"));
        }
        assert!((200..300).contains(&status), "{method} {path}: {status} {body}\n{}", self.log());
        body
    }

    /// The JSON response to a request that must succeed.
    pub fn json(&self, method: &str, path: &str) -> Value {
        serde_json::from_str(&self.body(method, path)).unwrap_or(Value::Null)
    }

    /// A streamed answer, line by line.
    pub fn lines(&self, path: &str) -> Vec<Value> {
        self.body("GET", path).lines().map(|l| serde_json::from_str(l).expect("JSON line")).collect()
    }

    /// Runs a client command against this peer.
    pub fn ctl(&self, args: &[&str]) -> Output {
        let mut command = under_test(&self.program);
        command.args(["-c", self.path()]).args(args).stdin(Stdio::null());
        let output = command.output().expect("the executable starts");
        crash::check(&args.join(" "), Some(output.status), &String::from_utf8_lossy(&output.stderr));
        output
    }

    /// The pin list of this peer: CIDs, sorted.
    pub fn pinned_cids(&self) -> Vec<String> {
        let mut cids: Vec<String> =
            self.lines("/allocations").iter().map(|p| p["cid"].as_str().expect("cid").to_string()).collect();
        cids.sort();
        cids
    }

    /// Waits until `how_many` peers report the status for a CID, and returns that report. A second request
    /// may get a different one, because failed pins can be retried at any time.
    pub fn wait_status(&self, cid: &str, wanted: &str, how_many: usize) -> Value {
        wait_for(&format!("{cid} {wanted} on {how_many}"), PATIENCE, || {
            let info = self.json("GET", &format!("/pins/{cid}"));
            let map = info["peer_map"].as_object().expect("peer_map").clone();
            let count = map.values().filter(|p| p["status"] == wanted).count();
            if count == how_many {
                Ok(info)
            } else {
                Err(info.to_string())
            }
        })
    }

    /// Waits until this peer knows of `n` members.
    pub fn wait_members(&self, n: usize) {
        wait_for(&format!("{n} members"), PATIENCE, || {
            let id = self.json("GET", "/id");
            let known = id["cluster_peers"].as_array().map_or(0, Vec::len);
            if known == n {
                Ok(())
            } else {
                Err(id.to_string())
            }
        });
    }

    /// The peer's view of the consensus.
    pub fn consensus(&self) -> Value {
        self.json("GET", "/health/consensus")
    }

    /// Waits until this peer knows of `n` voters, including witnesses. Until then, losing one peer may cost
    /// the majority.
    pub fn wait_voters(&self, n: usize) {
        wait_for(&format!("{n} voters"), PATIENCE, || {
            let health = self.consensus();
            let members = health["members"].as_array().expect("members");
            // Older releases report only the role.
            let votes = |m: &&Value| m["role"] == "voter" || m["votes"] == true;
            (members.iter().filter(votes).count() == n).then_some(()).ok_or_else(|| health.to_string())
        });
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        if std::thread::panicking() && self.child.is_some() {
            eprintln!("--- log of {} ---\n{}", self.path(), self.log());
        }
        self.kill();
    }
}

/// Several peers of one cluster.
pub struct Cluster {
    pub peers: Vec<Peer>,
    pub folder: tempfile::TempDir,
}

/// A secret for tests.
pub const SECRET: &str = "00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff";

/// The default maximum number of voters in a cluster.
const MOST_VOTERS: usize = 7;

impl Cluster {
    /// Starts `n` peers. The first founds the cluster and the others join one by one. Returns once all peers
    /// that should vote are voters.
    pub fn of(n: usize) -> Cluster {
        Cluster::with(n, |_, _| {})
    }

    /// Like [`Cluster::of`], with changes to each service.json.
    pub fn with(n: usize, change: impl Fn(usize, &mut Value)) -> Cluster {
        let cluster = Cluster::members(n, change);
        for peer in &cluster.peers {
            peer.wait_candidates(n);
        }
        cluster
    }

    /// Like [`Cluster::with`], for clusters in which some peers do not report free space.
    pub fn members(n: usize, change: impl Fn(usize, &mut Value)) -> Cluster {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let mut cluster = Cluster { peers: Vec::new(), folder };
        for i in 0..n {
            let peer = Peer::init(cluster.path(&format!("p{i}")), &format!("p{i}"), SECRET);
            peer.edit(|config| change(i, config));
            cluster.peers.push(peer);
        }
        cluster.peers[0].start(&["daemon"]);
        let bootstrap = cluster.peers[0].address();
        for peer in &mut cluster.peers[1..] {
            peer.start(&["daemon", "--bootstrap", &bootstrap]);
        }
        let most = cluster.peers[0].config()["consensus"]["raft"]["max_voters"].as_u64();
        let voters = n.min(most.map_or(MOST_VOTERS, |most| most as usize));
        for peer in &cluster.peers {
            peer.wait_members(n);
            peer.wait_voters(voters);
        }
        cluster
    }

    /// Waits until all peers are voters and have each other's pings.
    pub fn wait_formed(&self) {
        let n = self.peers.len();
        for peer in &self.peers {
            peer.wait_members(n);
            peer.wait_voters(n);
            super::files::becomes(Some(n), || {
                peer.json("GET", "/monitor/metrics/ping").as_array().map(Vec::len)
            });
        }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// The index of the leader, once a peer names it and the leader itself agrees.
    pub fn leader(&self) -> usize {
        let named_by = |peer: &Peer| -> Option<usize> {
            let (200, body) = peer.request("GET", "/health/consensus").ok()? else { return None };
            let health: Value = serde_json::from_str(&body).ok()?;
            self.peers.iter().position(|p| health["leader"] == p.id().as_str())
        };
        wait_for("a leader", PATIENCE, || {
            for peer in self.peers.iter().filter(|p| p.child.is_some()) {
                // A peer may still name a leader that has just stopped.
                let Some(i) = named_by(peer).filter(|i| self.peers[*i].child.is_some()) else { continue };
                if named_by(&self.peers[i]) == Some(i) {
                    return Ok(i);
                }
            }
            Err("nobody knows a leader".into())
        })
    }
}

impl Peer {
    /// Waits until this peer has fresh metrics of `n` peers, so that it can allocate to them.
    pub fn wait_candidates(&self, n: usize) {
        wait_for(&format!("metrics of {n} peers"), PATIENCE, || {
            let space = self.json("GET", "/monitor/metrics/freespace");
            let known = space.as_array().map_or(0, Vec::len);
            if known == n {
                Ok(())
            } else {
                Err(space.to_string())
            }
        });
    }
}

/// A CID that nobody has, different for each number.
pub fn cid_of(n: u64) -> String {
    use sha2::Digest;
    let digest = sha2::Sha256::digest(n.to_be_bytes());
    let hash = multihash::Multihash::wrap(0x12, &digest).expect("32 bytes");
    cid::Cid::new_v1(0x55, hash).to_string()
}

/// Whether this process may mount and make namespaces.
pub fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// One of the recordings in `tests/golden`.
pub fn golden(file: &str) -> Vec<u8> {
    std::fs::read(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(file)).expect(file)
}
