//! sd_notify: tells systemd what the daemon is doing. Without `$NOTIFY_SOCKET` everything here does nothing.
//!
//! The protocol is `sd_notify(3)`: datagrams of `KEY=value` lines to a Unix socket.
//!
//! Starting or stopping can legitimately be slow: a large log on a slow card, a data upgrade, peers that are
//! not up yet. Such a stage holds a [`LongOperation`], which keeps extending systemd's timeout. Each stage
//! has its own limit, so that a dead card cannot leave the unit "starting" for ever.

use pinfold_base::runtime;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::{Duration, Instant};

/// The extension to request, counted from the time of the request.
const TIMEOUT_EXTENSION: Duration = Duration::from_secs(30);
/// Short enough to tolerate a lost message or a busy board.
const EXTEND_INTERVAL: Duration = Duration::from_secs(10);

/// Whether a service manager is listening for notifications.
pub(super) fn is_heard() -> bool {
    std::env::var_os("NOTIFY_SOCKET").is_some()
}

/// Sends one message; a failure is only logged, since the daemon works without systemd.
pub(super) fn notify(message: &str) {
    let Some(path) = std::env::var_os("NOTIFY_SOCKET") else { return };
    let path = path.to_string_lossy().into_owned();
    let address = match path.strip_prefix('@') {
        Some(name) => SocketAddr::from_abstract_name(name),
        None => SocketAddr::from_pathname(&path),
    };
    let sent =
        address.and_then(|address| UnixDatagram::unbound()?.send_to_addr(message.as_bytes(), &address));
    if let Err(error) = sent {
        log::debug!(target: "service", "cannot tell systemd \"{message}\": {error}");
    }
}

/// How often the watchdog must be fed: half of what `$WATCHDOG_USEC` says, for this process.
pub(super) fn watchdog_interval() -> Option<Duration> {
    let for_us = std::env::var("WATCHDOG_PID").map_or(true, |pid| pid == std::process::id().to_string());
    let micros: u64 = std::env::var("WATCHDOG_USEC").ok()?.parse().ok()?;
    (for_us && micros > 0).then(|| Duration::from_micros(micros / 2))
}

/// Something that may take long before the peer is ready, or after it was told to stop. Drop it when it is
/// done.
pub(super) struct LongOperation(#[allow(dead_code)] Option<smol::Task<()>>);

impl LongOperation {
    /// Shows `what` as the unit's status, and asks for time for as long as this is held, `limit` at most.
    pub(super) fn begin(what: &str, limit: Duration) -> LongOperation {
        if !is_heard() {
            return LongOperation(None);
        }
        still_working(what);
        let until = Instant::now() + limit;
        LongOperation(Some(runtime::spawn(async move {
            while Instant::now() + EXTEND_INTERVAL < until {
                runtime::sleep(EXTEND_INTERVAL).await;
                notify(&more_time());
            }
        })))
    }
}

/// Shows `what` as the unit's status, and asks for more time once.
pub(super) fn still_working(what: &str) {
    notify(&format!("STATUS={what}\n{}", more_time()));
}

fn more_time() -> String {
    format!("EXTEND_TIMEOUT_USEC={}", TIMEOUT_EXTENSION.as_micros())
}
