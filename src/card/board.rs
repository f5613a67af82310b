//! The running service: what it knows of the board, and the one job that it does at a time.

use crate::control::ControlApi;
use crate::disk_watch::{self, DiskWatch};
use crate::nearby::NearbyBoards;
use crate::paths::{self, CardPaths};
use crate::programs::systemctl;
use crate::settings::CardSettings;
use crate::welcome::SetupApi;
use crate::{network, setup, status_file};
use parking_lot::Mutex;
use pinfold_api::http::server::{Server, ServerConfig, ServerLimits};
use pinfold_api::http::Service;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_base::lookup::hint;
use pinfold_base::runtime;
use pinfold_net::lan;
use serde::{Deserialize, Serialize};
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;
use std::time::Duration;

const CONNECTIONS: usize = 64;
const PER_ADDRESS: usize = 16;
/// A clock that is off by less than this many seconds is left alone.
const CLOCK_TOLERANCE: u64 = 60;
/// Time for the response to reach the browser before a job makes the page unavailable.
const RESPONSE_GRACE: Duration = Duration::from_secs(1);

pub struct Board {
    pub places: CardPaths,
    pub name: String,
    pub settings: CardSettings,
    pub disks: DiskWatch,
    job: Mutex<Option<Job>>,
}

/// What the board is doing, or how the last job ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    pub text: String,
    pub state: JobState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobState {
    Running,
    Done,
    Failed,
}

impl Board {
    pub fn new(places: CardPaths) -> Arc<Board> {
        let settings = CardSettings::read(&places.boot());
        Arc::new(Board {
            places,
            name: lan::host_label(),
            settings,
            disks: DiskWatch::default(),
            job: Mutex::default(),
        })
    }

    pub fn job(&self) -> Option<Job> {
        self.job.lock().clone()
    }

    /// Runs `work` on a thread of its own, unless another job is running. `work` may return a message for the
    /// owner.
    pub fn begin(
        self: &Arc<Self>,
        text: &str,
        work: impl FnOnce(&Board) -> Result<Option<String>> + Send + 'static,
    ) -> Result<()> {
        let mut job = self.job.lock();
        if let Some(Job { text, state: JobState::Running }) = &*job {
            return Err(Error::conflict(format!(
                "this board is busy ({text}): try again when it has finished"
            )));
        }
        let board = self.clone();
        let thread = std::thread::Builder::new().spawn(move || {
            let ended = work(&board).inspect_err(|error| log::warn!(target: "service", "{error}"));
            *board.job.lock() = match ended {
                Ok(text) => text.map(|text| Job { text, state: JobState::Done }),
                Err(error) => Some(Job { text: error.message().into(), state: JobState::Failed }),
            };
        });
        thread.context("starting a thread")?;
        *job = Some(Job { text: text.into(), state: JobState::Running });
        Ok(())
    }

    /// Updates the progress text of the running job.
    pub fn set_progress(&self, text: &str) {
        *self.job.lock() = Some(Job { text: text.into(), state: JobState::Running });
    }

    /// Updates the progress text before a step that stops the peer, and pauses so that the peer's page gets
    /// any pending response.
    pub fn announce_downtime(&self, text: &str) {
        self.set_progress(text);
        std::thread::sleep(RESPONSE_GRACE);
    }

    /// The job stays running, so that no other one begins while the system shuts down.
    pub fn reboot(&self) -> Result<Option<String>> {
        self.announce_downtime("Restarting");
        systemctl(&["reboot"])?;
        loop {
            std::thread::park();
        }
    }

    /// Problems that the owner should fix. May block.
    pub fn problems(&self) -> Vec<String> {
        let at_boot = paths::note(&self.places.run("problems")).unwrap_or_default();
        let storage = self.places.storage_failure().into_iter().chain(at_boot.lines().map(String::from));
        storage
            .chain(self.settings.problems.clone())
            .chain(network::wifi_problems(&self.settings, &self.places))
            .collect()
    }

    pub fn has_time_server(&self) -> bool {
        hint::exists(&self.places.at("/run/systemd/timesync/synchronized"))
    }

    /// Takes the time from a browser or another board, in seconds since 1970, unless a time server has set
    /// the clock.
    pub fn set_clock(&self, seconds: i64) -> Result<()> {
        let now = Timestamp::now().secs;
        if self.has_time_server() || now.abs_diff(seconds) < CLOCK_TOLERANCE {
            return Ok(());
        }
        if !is_plausible(seconds) {
            return Err(Error::invalid("the clock of your device is wrong: set it, and try again"));
        }
        let time = rustix::time::Timespec { tv_sec: seconds, tv_nsec: 0 };
        let set = rustix::time::clock_settime(rustix::time::ClockId::Realtime, time);
        set.map_err(std::io::Error::from).context("setting the clock")?;
        // systemd starts the next boot's clock at this file's time.
        std::fs::File::create(self.places.at("/var/lib/systemd/timesync/clock"))
            .and_then(|file| file.set_modified(std::time::SystemTime::now()).and(file.sync_all()))
            .context("saving the time")
    }
}

/// From the year before this release, for devices that lag, to 50 years after it.
fn is_plausible(seconds: i64) -> bool {
    const YEAR: i64 = 365 * 24 * 3_600;
    let released = Timestamp::released().secs;
    (released - YEAR..released + 50 * YEAR).contains(&seconds)
}

pub fn listen(address: String, service: impl Service) -> Result<Server> {
    let limits =
        ServerLimits { connections: CONNECTIONS, per_address: PER_ADDRESS, ..ServerLimits::default() };
    runtime::block_on(Server::bind(
        ServerConfig { listen: vec![address], tls: None, limits },
        Arc::new(service),
    ))
}

pub fn serve(places: CardPaths) -> Result<()> {
    let board = Board::new(places);
    // Resume before listening, so that no request can start another job first.
    setup::resume(&board)?;
    disk_watch::start(board.clone())?;
    let socket = board.places.socket();
    let control = ControlApi { board: board.clone(), nearby: NearbyBoards::start(&board.name) };
    let _control = listen(format!("/unix{}", socket.display()), control)?;
    let peer = std::fs::metadata(board.places.peer().path());
    let given = peer.and_then(|peer| std::os::unix::fs::chown(&socket, Some(peer.uid()), Some(peer.gid())));
    given.context("giving the socket to the peer")?;
    // Not on IPv6, where a home network's addresses are reachable from the Internet.
    let _welcome =
        listen(format!("/ip4/0.0.0.0/tcp/{}", crate::welcome::PORT), SetupApi::new(board.clone()))?;
    status_file::keep_current(&board)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::channel;
    use std::time::Instant;

    #[test]
    fn one_job_runs_at_a_time_and_its_failure_is_kept() {
        let (_dir, places) = CardPaths::temporary();
        let (board, (go, wait)) = (Board::new(places), channel::<Error>());
        board.begin("Waiting", move |_| Err(wait.recv().expect("an error"))).expect("begun");
        assert!(board.begin("Another", |_| Ok(None)).expect_err("busy").message().contains("(Waiting)"));
        go.send(Error::io("it broke")).expect("sent");
        let until = Instant::now() + Duration::from_secs(60);
        while board.job() != Some(Job { text: "it broke".into(), state: JobState::Failed }) {
            assert!(Instant::now() < until, "{:?}", board.job());
            std::thread::yield_now();
        }
        board.begin("Another", |_| Ok(None)).expect("free again");
    }

    #[test]
    fn a_clock_is_not_set_to_nonsense() {
        assert!(is_plausible(Timestamp::released().secs));
        assert!(![0, -1, i64::MAX, 1 << 40].into_iter().any(is_plausible));
    }
}
