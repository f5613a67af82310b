//! The three peers of the self-test: this executable, started with folders of their own.

use crate::cli::globals::Globals;
use crate::doctor::machine::field;
use hyper::Method;
use parking_lot::Mutex;
use pinfold_base::error::{Context as _, Error, Kind, Result};
use pinfold_client::failure::Failure;
use pinfold_client::job;
use pinfold_client::output::Encoding;
use pinfold_client::program_name::ProgramName;
use pinfold_client::Client;
use pinfold_config::init::{self, InitOptions};
use pinfold_config::{random_ports, Config, Credentials, Env, PeerFolder, Secret};
use rustix::process::{kill_process, Pid, Signal};
use serde::de::DeserializeOwned;
use std::ffi::OsString;
use std::fs::File;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

pub(super) const COUNT: usize = 3;
/// The longest wait for anything. It allows for the slowest board, and for an emulator.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The pause between two checks grows with the time waited, between these limits.
const SHORTEST_PAUSE: Duration = Duration::from_millis(20);
const LONGEST_PAUSE: Duration = Duration::from_millis(500);
/// How much of each peer's log a failure shows.
const LOG_LINES: usize = 10;

/// The processes, which the thread that watches for signals can end too.
#[derive(Default)]
pub(super) struct Processes(Mutex<ProcessTable>);

#[derive(Default)]
struct ProcessTable {
    children: [Option<Child>; COUNT],
    is_interrupted: bool,
}

impl Processes {
    pub fn interrupt(&self) {
        self.0.lock().is_interrupted = true;
        self.kill_all();
    }

    pub fn is_interrupted(&self) -> bool {
        self.0.lock().is_interrupted
    }

    pub fn kill_all(&self) {
        (0..COUNT).for_each(|peer| self.kill(peer));
    }

    /// Returns when the process is gone, so that it writes nothing afterwards.
    fn kill(&self, peer: usize) {
        if let Some(mut child) = self.0.lock().children[peer].take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    fn spawn(&self, peer: usize, command: &mut Command) -> Result<()> {
        let mut table = self.0.lock();
        table.check_not_interrupted()?;
        table.children[peer] = Some(command.spawn().context("starting this program again")?);
        Ok(())
    }

    /// How a process has ended, if it has. It is then forgotten.
    fn ended(&self, peer: usize) -> Result<Option<ExitStatus>> {
        let mut table = self.0.lock();
        table.check_not_interrupted()?;
        let Some(child) = &mut table.children[peer] else { return Ok(None) };
        Ok(child.try_wait()?.inspect(|_| table.children[peer] = None))
    }

    fn pid(&self, peer: usize) -> Option<Pid> {
        self.0.lock().children[peer].as_ref().map(Pid::from_child)
    }
}

impl ProcessTable {
    fn check_not_interrupted(&self) -> Result<()> {
        match self.is_interrupted {
            true => Err(Error::new(Kind::Cancelled, "interrupted")),
            false => Ok(()),
        }
    }
}

/// The most memory that one peer has had, in bytes.
#[derive(Clone, Copy, Default, serde::Serialize)]
pub(super) struct PeakMemory {
    /// Includes the executable and the mapped databases, which the kernel can drop and read again.
    pub resident_bytes: u64,
    /// The kernel keeps no peak of this, so it is sampled after every request.
    pub anonymous_bytes: u64,
}

pub(super) struct Peers {
    folder: PathBuf,
    processes: Arc<Processes>,
    memory: Mutex<PeakMemory>,
}

impl Peers {
    pub fn new(folder: &Path, processes: Arc<Processes>) -> Peers {
        Peers { folder: folder.to_owned(), processes, memory: Mutex::default() }
    }

    pub fn folder(&self) -> &Path {
        &self.folder
    }

    pub fn folder_of(&self, peer: usize) -> PeerFolder {
        PeerFolder::new(self.folder.join(format!("peer{}", peer + 1)))
    }

    fn log_of(&self, peer: usize) -> PathBuf {
        self.folder_of(peer).path().with_extension("log")
    }

    pub fn is_interrupted(&self) -> bool {
        self.processes.is_interrupted()
    }

    /// Makes the folders, and returns the peers' ids.
    pub fn init(&self) -> Result<Vec<String>> {
        let secret = Some(Secret::random()?);
        // Other users of this machine can reach a port on loopback.
        let password = data_encoding::HEXLOWER.encode(&pinfold_base::random::bytes::<16>()?);
        let init_one = |peer| {
            let (folder, peername) = (self.folder_of(peer), Some(name(peer)));
            let options = InitOptions {
                secret: secret.clone(),
                peername,
                embedded: true,
                loopback: true,
                ..Default::default()
            };
            let init::InitReport { mut config, peer_id, .. } = init::init(&folder, &options, &Env::empty())?;
            (config.gateway, config.ipfsproxy, config.pinsvcapi) = (None, None, None);
            config.observations.metrics.enable_stats = false;
            if let Some(api) = &mut config.restapi {
                api.basic_auth_credentials =
                    Credentials(Some([("selftest".into(), password.clone())].into()));
            }
            config.save(&folder)?;
            Ok(peer_id.to_string())
        };
        (0..COUNT).map(init_one).collect()
    }

    /// Starts a peer, and waits until it can take uploads. Returns the address at which others can join it.
    pub fn start(&self, peer: usize, join: Option<&str>) -> Result<String> {
        // Choose the ports just before each start, since another program may take an unused one.
        let folder = self.folder_of(peer);
        let (mut config, _) = Config::load(&folder, &Env::empty())?;
        random_ports(&mut config)?;
        config.save(&folder)?;
        let mut command = self.command(peer)?;
        command.arg("daemon").args(join.into_iter().flat_map(|address| ["--bootstrap", address]));
        self.processes.spawn(peer, &mut command)?;
        self.wait_until(&format!("{} to be ready", name(peer)), || {
            self.client(peer)?.call(&Method::GET, "/health/ready").map_err(into_error)
        })?;
        let id: serde_json::Value = self.ask(peer, &Method::GET, "/id")?;
        let address = id["addresses"][0].as_str().map(str::to_owned);
        address.ok_or_else(|| Error::internal(format!("{} has no address", name(peer))))
    }

    fn command(&self, peer: usize) -> Result<Command> {
        let log =
            File::options().create(true).append(true).open(self.log_of(peer)).context("opening a log")?;
        let mut command = Command::new(std::env::current_exe().context("finding this program")?);
        command.arg0("pinfold").arg("-c").arg(self.folder_of(peer).path());
        command.env_clear().envs(std::env::vars_os().filter(|(name, _)| is_inherited(name)));
        // The child exits when its input closes, which happens even if this process is killed. A separate
        // process group shields it from Ctrl-C.
        command.env(job::ENDS_WITH_INPUT, "1").stdin(Stdio::piped()).process_group(0);
        command.stdout(log.try_clone()?).stderr(log);
        Ok(command)
    }

    /// With SIGKILL, so that it saves nothing.
    pub fn kill(&self, peer: usize) {
        self.sample_memory();
        self.processes.kill(peer);
    }

    pub fn stop(&self, peer: usize) -> Result<()> {
        self.sample_memory();
        if let Some(pid) = self.processes.pid(peer) {
            kill_process(pid, Signal::TERM).map_err(std::io::Error::from)?;
        }
        self.wait_for_success(peer).context(format!("stopping {}", name(peer)))
    }

    /// Has a stopped peer verify its log and its state.
    pub fn check_state(&self, peer: usize) -> Result<()> {
        self.processes.spawn(peer, self.command(peer)?.args(["state", "check"]))?;
        self.wait_for_success(peer).context(format!("checking the data of {}", name(peer)))
    }

    fn wait_for_success(&self, peer: usize) -> Result<()> {
        let began = Instant::now();
        loop {
            match self.processes.ended(peer)? {
                Some(status) if status.success() => return Ok(()),
                Some(status) => return Err(Error::internal(format!("it ended with {status}"))),
                None if began.elapsed() > TIMEOUT => {
                    return Err(Error::timeout(format!("it did not end within {} s", TIMEOUT.as_secs())));
                }
                None => pause(began),
            }
        }
    }

    /// Repeats `check` until it succeeds. Gives up at once if a peer has died.
    pub fn wait_until<T>(&self, what: &str, mut check: impl FnMut() -> Result<T>) -> Result<T> {
        let began = Instant::now();
        loop {
            let checked = check();
            self.sample_memory();
            for peer in 0..COUNT {
                if let Some(status) = self.processes.ended(peer)? {
                    return Err(Error::internal(format!("{} ended with {status}", name(peer))));
                }
            }
            match checked {
                Ok(value) => return Ok(value),
                Err(error) if began.elapsed() > TIMEOUT => {
                    return Err(Error::timeout(format!(
                        "waited {} s for {what}: {error}",
                        TIMEOUT.as_secs()
                    )));
                }
                Err(_) => pause(began),
            }
        }
    }

    pub fn client(&self, peer: usize) -> Result<Client> {
        let config = Some(self.folder_of(peer).path().to_string_lossy().into_owned());
        let globals = Globals { config, timeout: Some(TIMEOUT.as_secs()), ..Globals::default() };
        Client::new(ProgramName::Pinfold, &globals.client_options(), &Env::empty()).map_err(into_error)
    }

    pub fn ask<T: DeserializeOwned>(&self, peer: usize, method: &Method, path: &str) -> Result<T> {
        Ok(self.client(peer)?.ask(method, path).map_err(into_error)?.0)
    }

    pub fn sample_memory(&self) {
        let mut peak = self.memory.lock();
        for pid in (0..COUNT).filter_map(|peer| self.processes.pid(peer)) {
            let status =
                std::fs::read_to_string(format!("/proc/{}/status", pid.as_raw_nonzero())).unwrap_or_default();
            let bytes = |name| field(&status, name).unwrap_or(0) << 10;
            peak.resident_bytes = peak.resident_bytes.max(bytes("VmHWM:"));
            peak.anonymous_bytes = peak.anonymous_bytes.max(bytes("RssAnon:"));
        }
    }

    pub fn peak_memory(&self) -> PeakMemory {
        *self.memory.lock()
    }

    /// The end of each peer's log.
    pub fn last_log_lines(&self) -> Vec<String> {
        let lines_of = |peer| {
            let log = std::fs::read(self.log_of(peer)).unwrap_or_default();
            let log = self.without_folder(&String::from_utf8_lossy(&log)).replace('\t', " ");
            let first = log.lines().count().saturating_sub(LOG_LINES);
            Vec::from_iter(log.lines().skip(first).map(|line| format!("{}: {line}", name(peer))))
        };
        (0..COUNT).flat_map(lines_of).collect()
    }

    /// The folder's path often has the user's name in it, and the report is meant to be published.
    pub fn without_folder(&self, text: &str) -> String {
        text.replace(&*self.folder.to_string_lossy(), "FOLDER")
    }
}

fn pause(waiting_since: Instant) {
    std::thread::sleep((waiting_since.elapsed() / 20).clamp(SHORTEST_PAUSE, LONGEST_PAUSE));
}

pub(super) fn name(peer: usize) -> String {
    format!("peer {}", peer + 1)
}

/// The peers get none of the variables that could tie them to a real peer, to systemd or to a card. They keep
/// those that an emulator or a dynamic linker needs to start them.
fn is_inherited(name: &OsString) -> bool {
    ["QEMU_", "LD_"].iter().any(|prefix| name.as_encoded_bytes().starts_with(prefix.as_bytes()))
}

pub(super) fn into_error(failure: Failure) -> Error {
    Error::internal(failure.sentence(Encoding::Text).unwrap_or_default())
}
