//! Refuses a witness while a member runs a release before 0.3, and names the peers to upgrade.

use crate::{LocalPeer, MetricsService};
use pinfold_base::error::{Error, Result};
use pinfold_peer::monitor::PING;
use pinfold_state::{version, Member};

/// Checks that every member of the cluster supports witnesses.
///
/// # Errors
/// [`Kind::Version`](pinfold_base::Kind::Version) naming the peers that must be upgraded;
/// [`Kind::Unavailable`](pinfold_base::Kind::Unavailable) when all are upgraded but the cluster version
/// has not been raised yet.
pub(crate) fn check_supported(local: &LocalPeer, metrics: &MetricsService) -> Result<()> {
    let speaks = local.cluster_version();
    let needed = version::WITNESS;
    if speaks >= needed {
        return Ok(());
    }
    let outdated = outdated_members(local, metrics, needed);
    if outdated.is_empty() {
        return Err(Error::unavailable(format!(
            "a witness needs cluster version {needed}, but this cluster speaks version {speaks}: all peers \
             support it, and it will be raised in a moment"
        )));
    }
    Err(Error::version(format!(
        "a witness needs cluster version {needed}, but this cluster speaks version {speaks}: install pinfold {} \
         on {}, then join again",
        version::first_release(needed),
        outdated.join(" and on ")
    )))
}

/// The members that do not speak this version, as far as is known, with what they run.
fn outdated_members(local: &LocalPeer, metrics: &MetricsService, needed: u16) -> Vec<String> {
    let readings = &metrics.readings;
    let monitor = readings.lock();
    let now = readings.now_ms();
    let version_of = |m: &Member| {
        // Prefer a live ping to the replicated record, which may be outdated.
        let ping = monitor.reading(PING, &m.peer_id, now).and(monitor.last_ping(&m.peer_id));
        ping.map_or((version::spoken_by(&m.version), m.version.clone()), |p| (p.speaks, p.version))
    };
    let members = local.consensus.members().into_iter();
    let outdated = members.filter_map(|m| {
        let (speaks, release) = version_of(&m);
        let runs = if release.is_empty() { "0.1".into() } else { release };
        (speaks < needed).then(|| format!("{} ({}, which runs {runs})", m.name, m.peer_id))
    });
    outdated.collect()
}
