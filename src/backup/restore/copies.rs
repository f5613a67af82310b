//! Waits for the further copies of what was restored.

use super::RestoreReport;
use crate::list::key;
use hyper::Method;
use pinfold_base::advice::here;
use pinfold_base::log::plain;
use pinfold_base::text::counted;
use pinfold_base::types::GlobalPinInfo;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::Client;
use pinfold_tracker::TrackerStatus;
use std::collections::HashSet;
use std::io::{self, Write as _};
use std::time::{Duration, Instant};

/// How long to wait without any copy finishing.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The minimum pause between status requests.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Waits while the holders pin what was restored, and names the pins on which one has failed. Returns whether
/// all have finished. If the restore has warned that the cluster `lacks_room`, one copy is enough.
pub fn wait(
    client: &Client,
    restored: &HashSet<u64>,
    lacks_room: bool,
    report: &mut RestoreReport,
) -> Outcome<bool> {
    let mut fewest = u64::MAX;
    let mut deadline = Instant::now() + STALL_TIMEOUT;
    loop {
        let began = Instant::now();
        let mut waiting = 0;
        each_with_status(client, restored, "unpinned,pin_queued,pinning", |_| {
            waiting += 1;
            Ok(())
        })?;
        if waiting < fewest {
            fewest = waiting;
            deadline = Instant::now() + STALL_TIMEOUT;
        }
        if waiting == 0 {
            break;
        }
        if Instant::now() >= deadline {
            report.notes.push(here(format!(
                "boards are still copying {}: see `pinfold status`",
                counted(waiting, "pin")
            )));
            break;
        }
        std::thread::sleep(POLL_INTERVAL.max(began.elapsed()));
    }
    each_with_status(client, restored, "pin_error", |pin| {
        // The filter leaves out the boards that have not failed.
        let has_copy = || -> Outcome<bool> {
            let (all, _) = client.ask::<GlobalPinInfo>(&Method::GET, &format!("/pins/{}", pin.cid))?;
            Ok(all.peer_map.values().any(|board| board.status == TrackerStatus::Pinned))
        };
        report.short_of_copies += u64::from(!(lacks_room && has_copy()?));
        for board in pin.peer_map.values().filter(|board| board.status == TrackerStatus::PinError) {
            let line = format!("{} {}: {} has no copy: {}", pin.cid, pin.name, board.peername, board.error);
            writeln!(io::stderr(), "{}", plain(&line))?;
        }
        Ok(())
    })?;
    Ok(fewest == 0)
}

fn each_with_status(
    client: &Client,
    restored: &HashSet<u64>,
    statuses: &str,
    mut visit: impl FnMut(GlobalPinInfo) -> Outcome,
) -> Outcome {
    let mut answer = client.open(&Method::GET, &format!("/pins?filter={statuses}"))?;
    while let Some(line) = answer.next_line()? {
        let pin: GlobalPinInfo = serde_json::from_slice(&line)
            .map_err(|e| Failure::Transport(format!("unexpected answer to GET /pins: {e}")))?;
        if pin.cid.parse().is_ok_and(|cid| restored.contains(&key(&cid))) {
            visit(pin)?;
        }
    }
    Ok(())
}
