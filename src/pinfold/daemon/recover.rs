//! `state recover`: a majority of the voters is lost for good, and a survivor goes on as a cluster of one.
//!
//! Runs offline, under the folder's lock. [`inspect_survivor`] describes a survivor, so that the user can
//! choose the best one; [`state_recover`] turns it into the new cluster. It refuses while any other member
//! answers, since that member may be part of a live majority, or a better survivor. `pinfold_raft::recover`
//! builds the new data, and `pinfold_state::store::recover` swaps it in.
//!
//! Nothing may change before the user has agreed, and the survivor's original data is never written to.

use super::legacy;
use crate::compat::upgrade;
use libp2p::multiaddr::Protocol;
use libp2p::{Multiaddr, PeerId};
use pinfold_base::advice::here;
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_base::text::counted;
use pinfold_cluster::{founding, record_inherited_pins, FormerMembers};
use pinfold_config::{Config, Env, FolderLock, Identity, PeerFolder};
use pinfold_raft::recover::{self, Recovered, Survivor};
use pinfold_state::store::recover::{settle, size, StagedData};
use pinfold_state::store::{self, StateStore, StoreOptions, Table};
use pinfold_state::{Member, RaftRole};
use std::net::{IpAddr, SocketAddr, TcpStream, ToSocketAddrs as _};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// How long an address of another member may take to answer. A board in the same house takes milliseconds.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of addresses to probe. All probes run concurrently.
const MAX_PROBES: usize = 128;

#[derive(Clone, Debug)]
pub struct SurvivorReport {
    pub folder: PathBuf,
    pub peer: PeerId,
    /// Cluster, Raft id, term, last entry, members.
    pub survivor: Survivor,
    /// Pins in the state on disk; the log may bring more, or take some away.
    pub pins: u64,
    /// When the log was last written, if known.
    pub written: Option<SystemTime>,
    /// The members of `survivor` may lag behind this setting.
    is_set_to_witness: bool,
}

impl SurvivorReport {
    /// Raft's order of freshness: the survivor with the highest one is the best.
    pub fn freshness(&self) -> (u64, u64) {
        (self.survivor.last.term, self.survivor.last.index)
    }

    pub fn is_witness(&self) -> bool {
        self.is_set_to_witness
            || self.survivor.members.iter().any(|member| member.peer_id == self.peer && member.witness)
    }

    pub fn others(&self) -> impl Iterator<Item = &Member> {
        self.survivor.members.iter().filter(|m| m.peer_id != self.peer)
    }
}

/// What is about to be done.
#[derive(Clone, Debug)]
pub struct RecoveryPlan {
    pub report: SurvivorReport,
    /// Members that answered at one of their addresses. Empty unless `force` is set.
    pub alive: Vec<(PeerId, SocketAddr)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoveryOutcome {
    /// Entries, pins, members.
    pub recovered: Recovered,
    /// Where the previous data was moved.
    pub backup: PathBuf,
}

struct LockedFolder {
    folder: PeerFolder,
    config: Config,
    identity: Identity,
    data: PathBuf,
    _lock: FolderLock,
}

fn hold(folder: &PeerFolder) -> Result<LockedFolder> {
    let lock = folder.lock("state recover")?;
    let (config, _) = Config::load(folder, &Env::process())?;
    let (identity, _) = Identity::load(folder, Some(&config), &Env::process())?;
    let data = config.resolve(folder, &config.consensus.data_folder);
    legacy::refuse(folder, &data)?;
    Ok(LockedFolder { folder: folder.clone(), config, identity, data, _lock: lock })
}

/// Looks at a survivor, changing nothing.
///
/// # Errors
/// The folder is in use, never belonged to a member, was removed from its cluster, or is damaged.
pub fn inspect_survivor(folder: &PeerFolder) -> Result<SurvivorReport> {
    inspect_locked(&hold(folder)?)
}

fn inspect_locked(held: &LockedFolder) -> Result<SurvivorReport> {
    let data = &held.data;
    settle(data)?;
    let explain = |error| upgrade::explain(error, &held.folder, data);
    if size(data, &StoreOptions::default()).map_err(explain)?.is_none() {
        return Err(Error::not_found(format!(
            "{} contains no data of a cluster: nothing to recover",
            data.display()
        )));
    }
    let written = data.join("log/data.mdb").metadata().and_then(|meta| meta.modified()).ok();
    let (log, state) = store::open(data).map_err(explain)?;
    let state: Arc<dyn StateStore> = Arc::new(state);
    let mut survivor = recover::survey(&log, &state).context(held.folder.path().display())?;
    survivor.is_rolled_back = super::rollback::is_noted(data)?;
    if survivor.removed {
        return Err(Error::conflict(here(format!(
            "{}: this peer was removed from its cluster, so it is not a survivor: recover another peer, or start \
             over with `pinfold state cleanup`",
            held.folder.path().display()
        ))));
    }
    Ok(SurvivorReport {
        folder: held.folder.path().to_path_buf(),
        peer: held.identity.peer_id(),
        pins: state.count(Table::Pins),
        survivor,
        written,
        is_set_to_witness: held.config.consensus.witness,
    })
}

/// Turns this survivor into a cluster of one. Calls `agree` before changing anything, and returns `None` if
/// it declines. Without `force`, fails while another member answers.
///
/// # Errors
/// As for [`inspect_survivor`]; another member answers; the disk fails or is full. The data is then
/// unchanged.
pub fn state_recover(
    folder: &PeerFolder,
    force: bool,
    agree: &mut dyn FnMut(&RecoveryPlan) -> Result<bool>,
) -> Result<Option<RecoveryOutcome>> {
    let held = hold(folder)?;
    let report = inspect_locked(&held)?;
    if report.is_witness() {
        return Err(Error::conflict(here(
            "a witness has no keys and can admit no board: recover a board with content, or take the pin list \
             from here with `pinfold state export`")));
    }
    let alive = reachable_members(report.peer, &report.survivor.members);
    if !alive.is_empty() && !force {
        let all: Vec<String> = alive.iter().map(|(peer, at)| format!("{peer} at {at}")).collect();
        return Err(Error::conflict(format!(
            "something answers at the addresses of {}: {}. If a majority of the voters is alive, the \
             cluster needs no recovery; and every survivor must be stopped before you choose one. --force gives \
             them up anyway",
            counted(alive.len(), "other member"),
            all.join(", ")
        )));
    }
    let plan = RecoveryPlan { report, alive };
    if !agree(&plan)? {
        return Ok(None);
    }
    run(&held, &plan.report, false).map(Some)
}

/// Like [`state_recover`], for an admin who has already confirmed on the page.
pub(super) fn continue_alone(folder: &PeerFolder, cluster_id: u64) -> Result<()> {
    let held = hold(folder)?;
    let report = inspect_locked(&held)?;
    if report.survivor.cluster_id != cluster_id {
        return Err(Error::conflict(
            "this board has moved to another cluster meanwhile: load the page again",
        ));
    }
    check_silent(report.peer, &report.survivor.members)?;
    let RecoveryOutcome { recovered, backup } = run(&held, &report, true)?;
    log::warn!(target: "service", "continuing alone as the cluster {:016x}; the previous data is in {}", recovered.into, backup.display());
    Ok(())
}

/// Fails if anything answers at the address of another member. Blocks.
pub(super) fn check_silent(me: PeerId, members: &[Member]) -> Result<()> {
    reachable_members(me, members).first().map_or(Ok(()), |(_, at)| {
        Err(Error::conflict(format!(
            "a board answers at {at}, the address of the missing one: wait a moment, or switch it off first"
        )))
    })
}

fn run(held: &LockedFolder, report: &SurvivorReport, must_wait: bool) -> Result<RecoveryOutcome> {
    let (data, us) = (&held.data, held.identity.peer_id());
    let mut random = [0; 8];
    getrandom::fill(&mut random)
        .map_err(|e| Error::io(format!("cannot get random bytes for a cluster id: {e}")))?;
    let into = u64::from_le_bytes(random).max(1);
    let given_up = || format!("the recovery was cancelled, and {} is unchanged", data.display());
    let (staged, mut fresh, state) = StagedData::begin(data, &StoreOptions::default()).context(given_up())?;
    let state: Arc<dyn StateStore> = Arc::new(state);
    let name = &held.config.cluster.peername;
    let log = store::open_log(&data.join("log"), &StoreOptions::default()).context(given_up())?;
    if !held.config.consensus.witness {
        super::intents::restore(&log, &state, us).context(given_up())?;
    }
    let recovered = recover::recover(&report.survivor, &log, &state, &mut fresh, us, name, into)
        .and_then(|recovered| {
            founding::renew_record(staged.path(), store::LogStore::incarnation(&fresh).raft_id)?;
            FormerMembers::new(data, &recovered.given_up, must_wait)?.save(staged.path())?;
            super::rollback::forget(staged.path())?;
            record_inherited_pins(&state, data, staged.path())?;
            Ok(recovered)
        })
        .context(given_up())?;
    // Close the stores before their folders are renamed.
    drop((log, fresh, state));
    let backup = staged.finish(recovered.from, recovered.into)?;
    Ok(RecoveryOutcome { recovered, backup })
}

/// The other members at whose addresses something answers. Only voters matter for a majority, but a learner
/// may be the better survivor, so all are probed.
fn reachable_members(me: PeerId, members: &[Member]) -> Vec<(PeerId, SocketAddr)> {
    let own: Vec<&Multiaddr> =
        members.iter().filter(|m| m.peer_id == me).flat_map(|m| &m.addresses).collect();
    let mut listeners: Vec<(PeerId, Vec<SocketAddr>)> = Vec::new();
    for member in members.iter().filter(|m| m.peer_id != me) {
        let mut sockets: Vec<SocketAddr> =
            member.addresses.iter().filter(|a| !own.contains(a)).flat_map(sockets).collect();
        // Loopback leads to this machine, so probe it only if the member has no other address.
        if sockets.iter().any(|s| !s.ip().is_loopback()) {
            sockets.retain(|s| !s.ip().is_loopback());
        }
        listeners.push((member.peer_id, sockets));
    }
    let probes: Vec<(PeerId, SocketAddr)> = listeners
        .into_iter()
        .flat_map(|(peer, sockets)| sockets.into_iter().map(move |socket| (peer, socket)))
        .take(MAX_PROBES)
        .collect();
    let mut alive: Vec<(PeerId, SocketAddr)> = std::thread::scope(|scope| {
        let probe = |at: SocketAddr| move || TcpStream::connect_timeout(&at, PROBE_TIMEOUT).is_ok();
        let running: Vec<_> = probes.iter().map(|(peer, at)| (*peer, *at, scope.spawn(probe(*at)))).collect();
        let answered = running.into_iter().filter_map(|(peer, at, thread)| {
            // A probe that panicked counts as no answer.
            thread.join().unwrap_or(false).then_some((peer, at))
        });
        answered.collect()
    });
    alive.dedup_by_key(|(peer, _)| *peer);
    alive
}

/// Resolves a TCP multiaddress, looking up DNS names.
fn sockets(address: &Multiaddr) -> Vec<SocketAddr> {
    let (mut ip, mut name): (Option<IpAddr>, Option<String>) = (None, None);
    for part in address {
        match part {
            Protocol::Ip4(found) => ip = Some(found.into()),
            Protocol::Ip6(found) => ip = Some(found.into()),
            Protocol::Dns(found) | Protocol::Dns4(found) | Protocol::Dns6(found) => {
                name = Some(found.to_string())
            }
            Protocol::Tcp(port) => {
                return match (ip, name) {
                    (Some(ip), _) => vec![SocketAddr::new(ip, port)],
                    (None, Some(name)) => {
                        (name.as_str(), port).to_socket_addrs().map(Iterator::collect).unwrap_or_default()
                    }
                    (None, None) => Vec::new(),
                }
            }
            _ => {}
        }
    }
    Vec::new()
}

/// The quorum size and the number of voters of a survivor's cluster.
pub fn majority_of(survivor: &Survivor) -> (usize, usize) {
    let voters = survivor.members.iter().filter(|m| m.role == RaftRole::Voter).count();
    (voters / 2 + 1, voters)
}
