//! What happens after a pin or unpin: show its status soon, or wait until it is reached.
//!
//! `--wait` polls the status every second until enough peers have reached it. A peer in an error state ends
//! the wait with its error; peers without an allocation do not count. An unreachable board is reported once
//! and then ignored, except by `ipfs-cluster-ctl`, which fails.

use super::files::{address, shown};
use hyper::Method;
use pinfold_base::advice::here;
use pinfold_base::clock::format_duration;
use pinfold_base::input::path::TreePath;
use pinfold_base::input::value::duration;
use pinfold_base::log::plain;
use pinfold_base::types::{FileStat, GlobalPinInfo, PinJson};
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::progress::{Progress, Unit};
use pinfold_client::Client;
use pinfold_tracker::TrackerStatus;
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// How to wait, and whether to show the status: common to `pin add`, `pin rm`, `pin update`, `add`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct WaitOptions {
    /// Print the pin only.
    pub no_status: bool,
    pub wait: bool,
    /// How many peers are enough; 0 uses the pin's own requirement.
    pub limit: usize,
    /// How long; `None` for ever.
    pub timeout: Option<String>,
    /// Whether an unreachable peer is ignored instead of failing the wait.
    pub patient: bool,
}

/// The pause between two polls grows with the time waited, between these limits.
const FIRST_POLL: Duration = Duration::from_millis(10);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Without `--wait`, the status is shown as it is after this long, or as soon as it is reached.
const BRIEF_WAIT: Duration = Duration::from_secs(1);
/// The poll interval within [`BRIEF_WAIT`].
const SOON_INTERVAL: Duration = Duration::from_millis(100);

/// The time limit of `--wait-timeout`; `None` waits for ever.
pub fn timeout(waiting: &WaitOptions) -> Outcome<Option<Duration>> {
    let Some(text) = &waiting.timeout else { return Ok(None) };
    let limit = duration(text).map_err(|e| Failure::argument("parsing wait-timeout", e))?;
    Ok((!limit.is_zero()).then_some(limit))
}

fn ask(client: &Client, pin: &PinJson) -> Outcome<(GlobalPinInfo, Value)> {
    client.ask::<GlobalPinInfo>(&Method::GET, &format!("/pins/{}", pin.cid))
}

/// What a status says about the search on the public network.
pub fn search(status: &Value) -> Option<String> {
    Some(plain(status["progress"].as_str()?).into_owned())
}

/// Polls until `target` is reached or [`BRIEF_WAIT`] has passed, and returns the status.
pub fn soon(client: &Client, pin: &PinJson, target: TrackerStatus) -> Outcome<(GlobalPinInfo, Value)> {
    let started = Instant::now();
    loop {
        std::thread::sleep(SOON_INTERVAL);
        let answer = ask(client, pin)?;
        if started.elapsed() >= BRIEF_WAIT || matches!(reached(&answer.0, target, 0, true), Ok((_, _, true)))
        {
            return Ok(answer);
        }
    }
}

/// Waits until `target` is reached on as many peers as needed: the limit if it is not 0, else (for pinning)
/// the pin's minimum replication factor, else all that answer.
///
/// # Errors
/// When a peer is in an error state, the time is over, or the status cannot be asked for.
pub fn until(
    client: &Client,
    pin: &PinJson,
    target: TrackerStatus,
    waiting: &WaitOptions,
    timeout: Option<Duration>,
) -> Outcome<(GlobalPinInfo, Value)> {
    let limit = match waiting.limit {
        0 if target == TrackerStatus::Pinned => usize::try_from(pin.replication_factor_min).unwrap_or(0),
        limit => limit,
    };
    let started = Instant::now();
    let doing = if target == TrackerStatus::Pinned { "pinning" } else { "unpinning" };
    let progress = Progress::start(doing, Unit::Peers, 0);
    let mut reported = BTreeSet::new();
    loop {
        let answer = ask(client, pin)?;
        let (there, of, enough) = reached(&answer.0, target, limit, waiting.patient)?;
        for (peer, on) in answer.0.peer_map.iter().filter(|(_, on)| on.status == TrackerStatus::ClusterError)
        {
            if reported.insert(peer.clone()) {
                let name = plain(if on.peername.is_empty() { peer } else { &on.peername });
                progress.print(|| {
                    eprintln!("not waiting for {name}, which does not answer: {}", plain(&on.error))
                });
            }
        }
        progress.set_label(search(&answer.1).map_or_else(|| doing.to_owned(), |search| format!("{search};")));
        progress.set_total(of as u64);
        progress.counter().set(there as u64);
        if enough {
            return Ok(answer);
        }
        pause(started, timeout, || format!("{} is {target} on {there} of {of} peers", pin.cid))?;
    }
}

/// Waits until a file or folder has its copies on the holders that answer, or as many as the limit asks for.
pub fn until_stored(
    client: &Client,
    path: &TreePath,
    skips_lost: bool,
    waiting: &WaitOptions,
    timeout: Option<Duration>,
) -> Outcome {
    let started = Instant::now();
    let (progress, mut has_warned) = (Progress::start("pinning", Unit::Peers, 0), false);
    loop {
        let asked = Instant::now();
        let (stat, _): (FileStat, _) = client.ask(
            &Method::GET,
            &format!("{}?format=stat&copies=true&in-reach=true&skip-lost={skips_lost}", address(path)),
        )?;
        // An older board does not report copies, so its acknowledgement of the upload has to do.
        let Some((there, of)) = stat.stored else { return Ok(()) };
        progress.set_total(of.into());
        progress.counter().set(there.into());
        if stat.has_lost && !std::mem::replace(&mut has_warned, true) {
            let list = here("`pinfold ls --lost` lists them");
            progress
                .print(|| eprintln!("no board in reach has some files of \"{}\": {list}", shown(&stat.path)));
        }
        if (1..=there.into()).contains(&waiting.limit) {
            return Ok(());
        }
        if there >= of {
            drop(progress);
            let wanted = of.saturating_add(stat.out_of_reach.unwrap_or(0));
            if there < wanted {
                eprintln!(
                    "not waiting for boards that do not answer: \"{}\" is on {there} of {wanted}",
                    shown(&stat.path)
                );
            }
            return Ok(());
        }
        // A large folder takes long to check, and the board needs time for the copies too.
        std::thread::sleep(
            asked.elapsed().min(timeout.unwrap_or(Duration::MAX).saturating_sub(started.elapsed())),
        );
        pause(started, timeout, || format!("\"{}\" is on {there} of {of} boards", shown(&stat.path)))?;
    }
}

/// Sleeps until the next poll. On timeout, fails with the progress that `reached` describes.
pub(super) fn pause(started: Instant, timeout: Option<Duration>, reached: impl Fn() -> String) -> Outcome {
    let rest = timeout.map(|t| t.saturating_sub(started.elapsed()));
    if rest.is_some_and(|r| r.is_zero()) {
        return Err(Failure::Deadline(format!(
            "{} after {}",
            reached(),
            format_duration(timeout.unwrap_or_default())
        )));
    }
    let interval = (started.elapsed() / 2).clamp(FIRST_POLL, POLL_INTERVAL);
    std::thread::sleep(rest.map_or(interval, |rest| rest.min(interval)));
    Ok(())
}

/// How many peers have reached `target`, out of how many, and whether that is enough.
fn reached(
    info: &GlobalPinInfo,
    target: TrackerStatus,
    limit: usize,
    patient: bool,
) -> Outcome<(usize, usize, bool)> {
    let (mut there, mut counted, mut away) = (0, 0, 0);
    for (peer, on) in &info.peer_map {
        match on.status {
            status if status == target => there += 1,
            // That peer is no holder.
            TrackerStatus::UnpinError if target == TrackerStatus::Pinned => continue,
            TrackerStatus::ClusterError if patient => {
                away += 1;
                continue;
            }
            TrackerStatus::Undefined
            | TrackerStatus::ClusterError
            | TrackerStatus::PinError
            | TrackerStatus::UnpinError => {
                let name = plain(if on.peername.is_empty() { peer } else { &on.peername });
                return Err(Failure::argument(
                    "waiting for pin status",
                    format!(
                        "error has occurred while attempting to reach status: {target} ({name}: {}{}{})",
                        on.status,
                        if on.error.is_empty() { "" } else { ": " },
                        plain(&on.error)
                    ),
                ));
            }
            TrackerStatus::Remote if target == TrackerStatus::Pinned => continue,
            _ => {}
        }
        counted += 1;
    }
    let enough = match limit.min(info.peer_map.len()) {
        // If all relevant peers are unreachable, the target does not count as reached.
        0 => there == counted && (counted > 0 || away == 0),
        limit => there >= limit,
    };
    Ok((there, counted, enough))
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinfold_base::clock::Timestamp;
    use pinfold_base::types::PinInfo;

    fn info(states: &[TrackerStatus]) -> GlobalPinInfo {
        let on = |status| PinInfo {
            peername: "".into(),
            ipfs_peer_id: "".into(),
            ipfs_peer_addresses: [].into(),
            status,
            timestamp: Timestamp::ZERO,
            error: String::new(),
            attempt_count: 0,
            priority_pin: false,
        };
        GlobalPinInfo {
            cid: String::new(),
            name: String::new(),
            allocations: None,
            origins: None,
            created: Timestamp::ZERO,
            metadata: None,
            peer_map: states.iter().enumerate().map(|(i, s)| (i.to_string().into(), on(*s))).collect(),
        }
    }

    #[test]
    fn waiting_ends_when_enough_peers_are_there() {
        use TrackerStatus::{ClusterError, PinError, Pinned, Pinning, Remote, Unpinned, Unpinning};
        for (states, target, limit, enough) in [
            (&[Pinned, Pinned][..], Pinned, 0, true),
            (&[Pinned, Pinning], Pinned, 0, false),
            (&[Pinned, Pinning], Pinned, 1, true),
            (&[Pinned, Remote], Pinned, 0, true),
            (&[Pinned, Remote], Pinned, 2, false),
            (&[Pinned, Pinned], Pinned, 9, true),
            (&[Unpinned, Unpinning], Unpinned, 0, false),
            (&[Unpinned, Unpinned], Unpinned, 0, true),
            (&[Unpinned, Remote], Unpinned, 0, false),
            (&[Pinned, ClusterError, Pinned], Pinned, 0, true),
            (&[Pinned, ClusterError, Pinning], Pinned, 0, false),
            (&[Pinned, ClusterError, Remote], Pinned, 2, false),
            (&[Unpinned, ClusterError], Unpinned, 0, true),
            (&[ClusterError, ClusterError], Unpinned, 0, false),
            (&[ClusterError, Remote], Pinned, 0, false),
        ] {
            let (_, _, is) = reached(&info(states), target, limit, true).expect("no error");
            assert_eq!(is, enough, "{states:?} {target} {limit}");
        }
        assert!(reached(&info(&[Pinned, PinError]), Pinned, 1, true).is_err());
        assert!(
            reached(&info(&[Pinned, ClusterError]), Pinned, 1, false).is_err(),
            "as ipfs-cluster-ctl has it"
        );
    }
}
