//! `daemon`, `up`, `join`: start, wait, stop.

#[cfg(any(test, feature = "testing"))]
#[path = "../../../tests/fuzz/targets/whole_peer.rs"]
pub(crate) mod fuzz;

use super::control::DaemonControl;
use super::enter::{self, StartContext, StartDecision};
use super::formation::{delete_dissolved, FormationWatch, MergeHistory, Surveyor};
use super::restart::{restart, RecoveryOrder};
use super::signals::StopSignals;
use super::{
    build, certificates, fresh, intents, keys, kubo_notes, leftovers, legacy, mounts, name, nearby, notify,
    opening, print_line, process, reconnect, scrub, watchdog, witness, witness_handover, DaemonOptions,
    RunMode, STOP_LIMIT,
};
use crate::compat::upgrade::{self, UpgradeOutcome};
use libp2p::multiaddr::Protocol;
use libp2p::{Multiaddr, PeerId};
use pinfold_api::Listeners;
use pinfold_backup::jobs::ChildRunner;
use pinfold_base::advice::here;
use pinfold_base::error::{Context, Error, Kind, Result};
use pinfold_base::types::{OpenListener, PublicScope};
use pinfold_base::worker::{next_event, Workers};
use pinfold_base::{humanize, runtime};
use pinfold_cluster::accounts::Accounts;
use pinfold_cluster::founding::BootstrapResponder;
use pinfold_cluster::{notices, Cluster, ClusterParts, CollectionHold, JoinHandler};
use pinfold_config::{self as config, init, Config, Env, FolderLock, Identity, IpfsSection, PeerFolder};
use pinfold_ipfs::removable::{check_mounted, mounts::in_memory};
use pinfold_ipfs::{Ipfs, NotYetKnown};
use pinfold_net::rpc::{Membership, Rpc};
use pinfold_net::{Host, HostKeys};
use pinfold_raft::wire_rpc::RpcTransport;
use pinfold_raft::{Consensus, StartMode};
use pinfold_state::formation::Phase;
use pinfold_state::store::{self, rotate, LogStore, StateStore, Table};
use pinfold_state::transfer;
use pinfold_tracker::{LogFeed, Tracker};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// Time limit for handing over leadership in a clean stop.
const HAND_OVER_LIMIT: Duration = Duration::from_millis(1_500);
/// Time limit for leaving the cluster at shutdown, including moving the content: a third of systemd's stop
/// timeout.
const LEAVE_LIMIT: Duration = Duration::from_secs(30);

/// How long an interactive start waits for the folder's lock: enough for a peer that is shutting down.
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a daemon under systemd waits for the lock before it exits to be restarted. The holder may be a
/// large `state export`, or a killed process stuck in disk I/O.
const UNATTENDED_LOCK_TIMEOUT: Duration = Duration::from_secs(600);
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long systemd's timeout is extended while the data is upgraded, which can take hours on a slow card.
const UPGRADE_LIMIT: Duration = Duration::from_secs(6 * 3_600);
/// Likewise while the stores are opened and their pages checked.
const OPEN_LIMIT: Duration = Duration::from_secs(3_600);
/// Likewise while the peer finds its cluster and catches up. Both steps have their own timeouts.
const ENTER_LIMIT: Duration = Duration::from_secs(600);
/// Likewise while the pins are exported at shutdown.
const EXPORT_LIMIT: Duration = Duration::from_secs(3_600);

/// Why a running daemon stops.
pub(super) enum StopReason {
    Signal(String),
    Removed,
    /// The cluster was recovered without this peer, under this id, and has all that this peer knows.
    Superseded(u64),
    Failed(Error),
    ContinueAlone(RecoveryOrder),
    /// To join through these addresses, with its own data set aside.
    Rejoin(Vec<Multiaddr>),
    /// The peer's empty cluster has dissolved in favour of the one at these addresses.
    Dissolved(Vec<String>),
    /// The other boards have verified their copies.
    BecomeWitness,
}

/// Runs a peer until it is told to stop.
pub fn run(options: DaemonOptions) -> Result<()> {
    // Before anything else: a signal during a slow start must be a clean stop too.
    let mut stop = StopSignals::catch()?;
    process::raise_limit();
    process::keep_memory_private();
    runtime::block_on(async move {
        // Boxed because this future holds all of the peer's parts, and is too large for the stack.
        let started = Box::pin(start(&options));
        let peer = smol::future::or(async { Some(started.await) }, async {
            let signal = stop.wait().await;
            log::info!(target: "service", "stopped by {signal} while starting");
            None
        });
        let Some(peer) = peer.await else { return Ok(()) };
        let mut peer = peer?;
        let mut ending = match (peer.become_ready(&mut stop).await, &options.mode) {
            (Err(ending), _) => ending,
            // Leaving the cluster at this shutdown would undo the join.
            (Ok(()), RunMode::Join(join)) if join.once => {
                peer.config.cluster.leave_on_shutdown = false;
                StopReason::Signal("it has joined".into())
            }
            (Ok(()), _) => peer.wait(&mut stop).await,
        };
        if matches!(ending, StopReason::Superseded(_)) && peer.cluster.recovery().must_wait().await {
            ending = Box::pin(peer.stand_by(&mut stop)).await;
        }
        let restarts = matches!(
            ending,
            StopReason::ContinueAlone(_)
                | StopReason::Rejoin(_)
                | StopReason::Dissolved(_)
                | StopReason::BecomeWitness
        );
        notify::notify(if restarts { "WATCHDOG=1" } else { "STOPPING=1" });
        peer.tasks.clear();
        let is_signalled = Arc::new(AtomicBool::new(false));
        let insist = runtime::spawn(stop.escalate(is_signalled.clone()));
        let result = Box::pin(peer.stop(&ending, options.leave)).await;
        insist.cancel().await;
        match ending {
            // Restart even if the export has failed: a full disk must not leave the only board switched off.
            StopReason::ContinueAlone(order) => Err(restart(&options, Some(&order))),
            StopReason::Rejoin(_) => {
                result.unwrap_or_else(|error| log::error!(target: "service", "cannot join again: {error}"));
                Err(restart(&options, None))
            }
            // After a failure, a restart would only end here again.
            StopReason::Dissolved(_) | StopReason::BecomeWitness if !is_signalled.load(Ordering::Relaxed) => {
                result.and_then(|()| Err(restart(&options, None)))
            }
            _ => result,
        }
    })
}

struct RunningPeer {
    folder: PeerFolder,
    config: Config,
    host: Host,
    consensus: Consensus,
    state: Arc<dyn StateStore>,
    ipfs: Arc<dyn Ipfs>,
    tracker: Tracker,
    cluster: Cluster,
    listeners: Arc<Listeners>,
    damage: scrub::DamageSignal,
    mounted: mounts::MountIdentity,
    peerstore: reconnect::PeerstoreContent,
    /// A stop request that arrived before the peer was ready.
    early_stop: Option<StopReason>,
    /// Stop requests from admins on the page, and from the dissolution of an empty cluster.
    requests: async_channel::Receiver<StopReason>,
    _lock: FolderLock,
    /// Monitoring, notifications and backup jobs. These are stopped first.
    tasks: Vec<smol::Task<()>>,
    /// These keep the members within reach, so they run until the peer has left or handed over. Empty once
    /// the services have stopped.
    network_workers: Vec<smol::Task<()>>,
}

/// The membership as seen by the RPC layer. RPC starts before consensus, which depends on it, so `consensus`
/// is set later.
#[derive(Default)]
struct RpcMembership {
    consensus: OnceLock<Consensus>,
    /// Whether all RPC handlers are registered.
    complete: AtomicBool,
}

impl Membership for RpcMembership {
    fn is_member(&self, peer: &PeerId) -> bool {
        self.consensus.get().is_some_and(|c| c.is_member(peer))
    }

    fn is_witness(&self, peer: &PeerId) -> bool {
        self.consensus.get().is_some_and(|c| c.is_witness(peer))
    }

    fn is_starting(&self) -> bool {
        !self.complete.load(Ordering::Acquire)
    }
}

async fn start(options: &DaemonOptions) -> Result<RunningPeer> {
    let (folder, env) = (options.folder.clone(), Env::process());
    check_mounted(folder.path())?;
    if options.mode == RunMode::Daemon && init::is_fresh(&folder) {
        return Err(Error::invalid(here(format!(
            "error loading configurations: {} does not exist; run `pinfold init` (or `pinfold up`, which does it by itself) first",
            folder.service_json().display()
        ))));
    }
    folder.create()?;
    let what = match options.mode {
        RunMode::Daemon => "daemon",
        RunMode::Up => "up",
        RunMode::Join(_) => "join",
    };
    let recovered = RecoveryOrder::carry_out(&folder).await;
    let lock = lock(&folder, what).await?;
    let mounted = mounts::MountIdentity::of(&folder);
    let secret_is_new = options.mode == RunMode::Up && nearby::secret_is_new(&folder, &env);
    let prepared = fresh::prepare(&folder, &options.mode, &options.fresh, &env).await?;
    let (mut config, warnings) = Config::load(&folder, &env)?;
    for warning in warnings {
        log::warn!(target: "config", "{}", here(warning));
    }
    let folder = folder.with_peerstore(&config.cluster.peerstore_file);
    config.check_exposure(options.insecure_no_secret).context(folder.service_json().display())?;
    let (identity, notice) = Identity::load(&folder, Some(&config), &env)?;
    if let Some(notice) = notice {
        log::info!(target: "config", "{notice}");
    }

    let data = config.resolve(&folder, &config.consensus.data_folder);
    check_mounted(&data)?;
    mounts::check(&config, &folder)?;
    let joins =
        !options.bootstrap.is_empty() || !prepared.invited.is_empty() || !config.cluster.bootstrap.is_empty();
    if let Some(kind) = in_memory(&data).or_else(|| in_memory(folder.path())) {
        log::warn!(
            target: "service",
            "{} is in memory ({kind}): everything acknowledged here is lost when the power goes, including this peer",
            folder.path().display()
        );
    }
    delete_dissolved(&data)?;
    legacy::before_start(&folder, &data, config.consensus.backups_rotate as usize, joins)?;
    if options.upgrade {
        let data = data.clone();
        let _stage = notify::LongOperation::begin("upgrading the data", UPGRADE_LIMIT);
        let done = runtime::unblock(move || upgrade::upgrade(&data, &mut |_| Ok(true))).await?;
        if let UpgradeOutcome::Done(plan) = done {
            log::info!(target: "service", "{plan}");
        }
    }
    let stage = notify::LongOperation::begin("opening the data and checking it", OPEN_LIMIT);
    let opened = {
        let (data, me, is_witness) = (data.clone(), identity.peer_id(), config.consensus.witness);
        let leftovers = pinfold_cluster::LeftoverList::in_folder(folder.path());
        let folder = folder.clone();
        runtime::unblock(move || {
            leftovers::record_postponed(&folder, &data)?;
            super::rollback::check(&data)?;
            let (log, state) = store::open(&data)?;
            let state: Arc<dyn StateStore> = Arc::new(state);
            scrub::before_start(&state)?;
            let hands_over = witness_handover::is_due(&state, me, &data, &leftovers, is_witness)?;
            let log_end =
                if is_witness && !hands_over { state.applied() } else { intents::restore(&log, &state, me)? };
            Ok((log, state, log_end, hands_over))
        })
        .await
    };
    let (log, state, log_end, hands_over) = match opened {
        Ok(opened) => opened,
        Err(error) => {
            let folder = folder.clone();
            return Err(runtime::unblock(move || upgrade::explain(error, &folder, &data)).await);
        }
    };

    drop(stage);
    if hands_over {
        witness::check_can_become_witness(&state, identity.peer_id()).await?;
        config.consensus.witness = false;
        config.check_exposure(options.insecure_no_secret).context(folder.service_json().display())?;
    }
    let stage = notify::LongOperation::begin("looking for the cluster", ENTER_LIMIT);
    let ring = keys::at_start(&mut config, &*state)?;
    let (content, follows) = keys::of_node(&config, &folder, &ring, &*state)?;
    let host = Host::start(build::host(&config, &identity, HostKeys::unconfirmed(ring))).await?;
    let members = Arc::new(RpcMembership::default());
    let rpc = Rpc::start(host.clone(), members.clone())?;
    let responder = BootstrapResponder::open(&rpc, &data);
    let around = nearby::NearbyPeers::listen(&host, &responder);
    let mut bootstrap = options.bootstrap.clone();
    bootstrap.extend(prepared.invited.iter().cloned());
    if !prepared.invited.is_empty() {
        MergeHistory::end_merge(&folder, false);
    }
    let merges = MergeHistory::read(&folder);
    let hints = Vec::from_iter(bootstrap.iter().cloned().chain(merges.addresses()));
    let known = reconnect::known_addresses(&folder, &config, &hints);
    let surveyor = Surveyor::start(
        &rpc,
        &config,
        &state,
        merges,
        known.clone(),
        enter::bootstrap_peers(&bootstrap, &config),
        around.clone(),
    );
    known.iter().for_each(|(peer, addresses)| host.set_addresses(*peer, addresses.clone()));
    kubo_notes::note_kind_of_node(&config, &folder, &state).await;
    let ipfs = build::ipfs(&config, &folder, &content).await.context("ipfs_connector")?;
    ipfs.set_wanted_content(Arc::new(NotYetKnown));
    if state.applied().index == 0 && log_end.index == 0 {
        // A peer whose settings cannot work must not become a member.
        opening::wait(&*ipfs).await?;
        surveyor.hold_collections(&folder, &*ipfs).await?;
    }

    let entry = StartContext {
        folder: &folder,
        config: &config,
        identity: &identity,
        data: &data,
        incarnation: log.incarnation(),
        state: state.clone(),
        rpc: &rpc,
        responder: &responder,
        surveyor: &surveyor,
        told: &bootstrap,
        must_answer: options.must_answer && !notify::is_heard(),
        around: (!config.cluster.mdns_interval.is_zero() && !secret_is_new).then_some(&around),
    };
    let StartDecision { start: begin, chosen, name } = entry.decide().await?;
    name::settle(&mut config, &folder, name)?;
    prepared.entered(&folder)?;
    let joined = matches!(begin, StartMode::Join { .. });
    let rpc_transport = RpcTransport::new(rpc.clone());
    let consensus = Consensus::start(
        build::consensus(&config, &identity),
        begin,
        Box::new(log),
        state.clone(),
        rpc_transport.clone(),
    )?;
    rpc_transport.serve(&consensus);
    let _ = members.consensus.set(consensus.clone());
    responder.is_member(&consensus, chosen).await;
    surveyor.set_member(&consensus);
    MergeHistory::end_merge(&folder, !joined);
    host.keys().set_admission(Arc::new(JoinHandler::new(identity.peer_id(), &consensus, state.clone())));

    let me = identity.peer_id();
    let how = config.pin_tracker.clone();
    let intervals = config.cluster.clone();
    let workers = Workers::default();
    let tracker = if config.consensus.witness {
        Tracker::idle(me, how, intervals, ipfs.clone(), state.clone())
    } else {
        Tracker::start(
            me,
            how,
            intervals,
            ipfs.clone(),
            state.clone(),
            LogFeed {
                events: consensus.events(),
                log_end,
                folder: Some(config.resolve(&folder, &config.consensus.data_folder)),
            },
            &workers,
        )
    };
    let cluster = Cluster::start(ClusterParts {
        me: identity.peer_id(),
        name: config.cluster.peername.clone(),
        rpc: rpc.clone(),
        consensus: consensus.clone(),
        state: state.clone(),
        accounts: Arc::new(Accounts::open(folder.path(), state.clone())?),
        tracker: tracker.clone(),
        ipfs: ipfs.clone(),
        settings: build::settings(&config, &folder),
        workers,
    })?;
    members.complete.store(true, Ordering::Release);
    let keys = keys::KeyUpdater {
        folder: folder.clone(),
        host: host.clone(),
        content: follows.then(|| (content, cluster.local().content_keys())),
        state: state.clone(),
        rpc: rpc.clone(),
    };
    let workers = cluster.local().workers();
    let (stop, requests) = async_channel::bounded(1);
    let peerstore = reconnect::PeerstoreContent::new(&folder, me, &consensus, surveyor.forms_clusters());
    let network_workers = vec![
        workers.start(reconnect::DiscoveryDialer::new(&host, &consensus)),
        workers.start(FormationWatch::new(
            &surveyor,
            &cluster,
            CollectionHold::in_folder(folder.path()),
            stop.clone(),
        )),
        workers.start(reconnect::MemberSearch::new(&host, responder, &consensus, known)),
        workers.start(keys.worker(&cluster)),
        workers.start(reconnect::PeerstoreWriter::new(&folder, peerstore.clone())),
    ];
    let damage = scrub::DamageSignal::default();
    let state_check = workers.start(scrub::StateCheck { state: state.clone(), damage: damage.clone() });
    if let Some(Err(error)) = &recovered {
        cluster.recovery().report_failure(error);
    }
    let control = DaemonControl { folder: folder.clone(), cluster: cluster.clone(), stop: stop.clone() };
    let listeners = Listeners::open(&config, &folder, &cluster, Arc::new(control)).await?;
    // Without a majority, an existing member starts anyway and serves reads. Only a new member must catch up
    // first.
    let max_wait = config.consensus.wait_for_leader_timeout;
    // Many may join at once, and each is sent the whole state.
    let max_wait = if joined { max_wait.max(enter::JOIN_LIMIT) } else { max_wait };
    drop(stage);
    let stage = notify::LongOperation::begin("catching up with the cluster", max_wait + ENTER_LIMIT);
    // Watch for stop requests too: if the cluster dissolves meanwhile, the peer would never catch up.
    let mut early_stop = None;
    let waited = smol::future::or(consensus.wait_ready(max_wait), async {
        early_stop = Some(next_event(&requests).await);
        Ok(())
    })
    .await;
    drop(stage);
    match waited {
        Ok(()) => {}
        Err(error) if joined => return Err(error.context("joined, but could not catch up")),
        // The peer was removed while it was off. It will exit with that message instead of becoming ready.
        Err(_) if consensus.status().removed => {}
        Err(error) => {
            log::warn!(target: "cluster", "no leader yet, so reads work and writes will wait: {error}")
        }
    }
    if joined && state.applied().index > 0 && Phase::read(&*state)? == Phase::Used {
        CollectionHold::in_folder(folder.path())
            .end_if_rejoined(&Vec::from_iter(consensus.members().iter().map(|member| member.peer_id)))?;
    }
    if let Some(Ok(order)) = recovered {
        order.audit(&cluster).await;
    }
    let gone = damage.clone();
    let watch = mounted.clone().watch(move |error| gone.set(error));
    let gone = damage.clone();
    let disk = watchdog::DiskProbe::of(&data.join("log").join("data.mdb"))?;
    let watchdog = watchdog::feed(consensus.clone(), state.clone(), disk, move |error| gone.set(error));
    let how = config.notifications.clone().unwrap_or_default();
    let notifier = workers.start(notices::Notifier::new(cluster.clone(), how, folder.path().to_owned()));
    let certificates = certificates::watch(&cluster, &config, &folder);
    let runner = Arc::new(ChildRunner::new(&config, &folder, super::restart::own_program));
    let backup_jobs = (!config.consensus.witness).then(|| cluster.backup_jobs().run_with(runner));
    let handover = hands_over.then(|| runtime::spawn(witness_handover::run(cluster.clone(), me, data, stop)));
    Ok(RunningPeer {
        folder,
        config,
        host,
        consensus,
        state,
        ipfs,
        tracker,
        cluster,
        listeners,
        damage,
        mounted,
        peerstore,
        early_stop,
        requests,
        _lock: lock,
        network_workers,
        tasks: watchdog
            .into_iter()
            .chain([runtime::spawn(watch), notifier, state_check])
            .chain(certificates)
            .chain(backup_jobs)
            .chain(handover)
            .collect(),
    })
}

/// Locks the folder, waiting if it is in use: briefly in an interactive start, and much longer under systemd,
/// where no user is there to retry.
async fn lock(folder: &PeerFolder, what: &str) -> Result<FolderLock> {
    match notify::is_heard() {
        true => {
            lock_within(folder, what, UNATTENDED_LOCK_TIMEOUT).await.map_err(|error| match error.kind() {
                // Exit with a code after which systemd restarts the peer.
                Kind::Conflict => Error::unavailable(error.message()),
                _ => error,
            })
        }
        false => lock_within(folder, what, LOCK_TIMEOUT).await,
    }
}

async fn lock_within(folder: &PeerFolder, what: &str, max_wait: Duration) -> Result<FolderLock> {
    let until = Instant::now() + max_wait;
    let mut stage = None;
    loop {
        match folder.lock(what) {
            Err(error) if error.kind() == Kind::Conflict && Instant::now() < until => {
                stage.get_or_insert_with(|| {
                    log::warn!(target: "service", "waiting, for {} s at most: {error}", max_wait.as_secs());
                    notify::LongOperation::begin(&format!("waiting: {error}"), max_wait)
                });
                runtime::sleep(LOCK_POLL_INTERVAL).await;
            }
            done => return done,
        }
    }
}

impl RunningPeer {
    /// Waits for the block store and announces the peer, unless it has to stop first.
    async fn become_ready(&mut self, stop: &mut StopSignals) -> Result<(), StopReason> {
        self.early_stop.take().map_or(Ok(()), Err)?;
        let opened = async { opening::wait(&*self.ipfs).await.map_err(StopReason::Failed) };
        smol::future::or(opened, async { Err(self.wait(stop).await) }).await?;
        if !self.consensus.status().removed {
            let holds =
                matches!(self.config.ipfs, IpfsSection::Embedded(_)) && !self.config.consensus.witness;
            let stat = if holds { self.ipfs.repo_stat().await.ok() } else { None };
            self.announce(stat.map(|stat| stat.storage_max.saturating_sub(stat.repo_size)));
            self.tasks.extend(watchdog::show(self.host.peer_id(), self.cluster.clone(), self.state.clone()));
        }
        Ok(())
    }

    /// Reports that the peer is ready, and prints its addresses.
    fn announce(&self, free_bytes: Option<u64>) {
        let members = self.consensus.members();
        let me = self.host.peer_id();
        log::info!(target: "cluster", "IPFS Cluster v{} listening on:", pinfold_base::VERSION);
        for address in self.host.addresses() {
            log::info!(target: "cluster", "        {}", address.with(Protocol::P2p(me)));
        }
        log::info!(target: "cluster", "Cluster Peers (without including ourselves):");
        let others: Vec<_> = members.iter().filter(|m| m.peer_id != me).collect();
        if others.is_empty() {
            log::info!(target: "cluster", "    - No other peers");
        }
        for member in &others {
            log::info!(target: "cluster", "    - {} ({})", member.peer_id, member.name);
        }
        log::info!(target: "cluster", "** IPFS Cluster is READY **");
        notify::notify(&format!("READY=1\nSTATUS={}", watchdog::line(me, &self.cluster, &self.state)));
        print_line(format_args!(
            "pinfold {} is ready: peer {} ({me}), {} member(s)",
            pinfold_base::VERSION,
            pinfold_base::log::plain(&self.config.cluster.peername),
            members.len()
        ));
        print_line(format_args!("  folder  {}", self.folder.path().display()));
        if self.config.consensus.witness {
            print_line("  role    witness: it votes and holds no content");
        }
        for http in self.config.http_listeners() {
            let scheme = http.scheme();
            let addresses = self.listeners.with_server(http.listener.section, |server| match http.api {
                // IPFS clients take the API's address as a multiaddress.
                config::Api::Proxy(_) => server.multiaddrs(),
                _ => server.client_addresses(scheme),
            });
            for address in addresses.into_iter().flatten() {
                let purpose = http.listener.purpose.replace("ADDRESS", &address);
                print_line(format_args!("  {:<7} {address} ({purpose})", http.listener.name));
            }
        }
        let page = self.listeners.reachable().into_iter().find(OpenListener::is_page);
        if let Some(url) = page.iter().flat_map(OpenListener::urls).next() {
            print_line(format_args!("  page    {url} (from other devices)"));
        } else if free_bytes.is_some() {
            print_line(here(
                "  page    closed to other devices; `pinfold open` lets your phone and laptop in",
            ));
        }
        for address in self.host.addresses() {
            print_line(format_args!("  cluster {}", address.with(Protocol::P2p(me))));
        }
        if let Some(free_bytes) = free_bytes {
            print_line(format_args!(
                "  content may use {} more of this board's disk",
                humanize::bytes(free_bytes)
            ));
        }
        if free_bytes.is_some() {
            match self.cluster.network().public_status().board.scope {
                PublicScope::Off => {
                    print_line(here("  network private; `pinfold public` joins the public IPFS network"))
                }
                _ => print_line(here(
                    "  network public; `pinfold public` shows whether others can reach this board",
                )),
            }
        }
        let next = match (members.len(), self.state.count(Table::Pins)) {
            (1, 0) => "`pinfold add FILE` keeps a file, `pinfold invite` adds another board",
(2, _) if self.cluster.health().consensus_health().members.iter().all(|member| !member.no_vote) => {
                "with two boards, nothing can be added while one is off; a third helps, even one that only votes: \
                 `pinfold invite --witness`"
            }
            _ => return,
        };
        print_line(format_args!("  next    {}", here(next)));
    }

    async fn wait(&self, stop: &mut StopSignals) -> StopReason {
        let watch = async {
            loop {
                let changed = self.consensus.next_change();
                let status = self.consensus.status();
                if let Some(error) = status.failed {
                    return StopReason::Failed(error);
                }
                if let Some(news) = status.superseded.filter(|news| news.covered) {
                    return StopReason::Superseded(news.into);
                }
                if status.removed {
                    return StopReason::Removed;
                }
                changed.await;
            }
        };
        let unusable_store = async {
            let Err(error) = opening::outcome(&*self.ipfs).await else { return std::future::pending().await };
            error
        };
        let failure = smol::future::or(self.damage.found(), unusable_store);
        let watch = smol::future::or(watch, async { StopReason::Failed(failure.await) });
        smol::future::or(self.until_asked(stop), watch).await
    }

    async fn until_asked(&self, stop: &mut StopSignals) -> StopReason {
        smol::future::or(async { StopReason::Signal(stop.wait().await) }, next_event(&self.requests)).await
    }

    /// Stops all but the page, which offers to join the boards that have continued without this one.
    async fn stand_by(&mut self, stop: &mut StopSignals) -> StopReason {
        const WHY: &str = "the other boards have continued without this one, so it has stopped: its page offers to join again";
        log::warn!(target: "service", "{WHY}");
        self.tasks = watchdog::feed_while_stopped().into_iter().collect();
        notify::notify(&format!("READY=1\nSTATUS={WHY}"));
        self.cluster.recovery().mark_stopped();
        self.listeners.suspend();
        self.stop_services().await;
        self.until_asked(stop).await
    }

    async fn stop_services(&mut self) {
        if std::mem::take(&mut self.network_workers).is_empty() {
            return;
        }
        self.tracker.stop().await;
        self.cluster.stop().await;
        self.cluster.placement().save_scrub().await;
        self.consensus.stop().await;
        self.ipfs.close().await;
    }

    async fn stop(mut self, ending: &StopReason, leave: bool) -> Result<()> {
        match ending {
            StopReason::Signal(signal) => log::info!(target: "service", "stopping: {signal}"),
            StopReason::Removed => {
                log::warn!(target: "service", "this peer was removed from the cluster: stopping")
            }
            StopReason::Superseded(into) => {
                log::warn!(target: "service", "the cluster was recovered without this peer, as {into:016x}: stopping")
            }
            StopReason::BecomeWitness => log::info!(target: "service", "restarting as a witness"),
            StopReason::Failed(reason) => log::error!(target: "service", "stopping: {reason}"),
            StopReason::ContinueAlone(_) => {
                log::warn!(target: "service", "restarting, to continue without the other boards")
            }
            StopReason::Rejoin(_) => {
                log::warn!(target: "service", "restarting, to join the other boards again")
            }
            StopReason::Dissolved(_) => {
                log::info!(target: "service", "restarting, because this empty cluster joins another with the same secret")
            }
        }
        let alive = matches!(ending, StopReason::Signal(_)) && !self.cluster.recovery().is_stopped();
        let mut left =
            matches!(ending, StopReason::Removed | StopReason::Superseded(_) | StopReason::Rejoin(_));
        let stage =
            notify::LongOperation::begin("stopping: leaving or handing over", LEAVE_LIMIT + STOP_LIMIT * 2);
        if alive && (leave || self.config.cluster.leave_on_shutdown) {
            match Box::pin(runtime::timeout(
                LEAVE_LIMIT,
                "leaving the cluster",
                self.cluster.membership().leave(),
            ))
            .await
            {
                Ok(gone) => left = gone,
                Err(error) => log::warn!(target: "service", "could not leave the cluster: {error}"),
            }
        }
        // Event subscribers would otherwise keep their connections open for ever.
        self.cluster.events().end_subscriptions();
        let addresses = self.peerstore.addresses();
        let steps = async {
            self.listeners.close().await;
            if alive && !left {
                if let Err(error) = self.consensus.hand_over(HAND_OVER_LIMIT).await {
                    log::debug!(target: "service", "could not hand over leadership: {error}");
                }
            }
            self.stop_services().await;
            self.host.close().await;
            Ok(())
        };
        if let Err(error) = runtime::timeout(STOP_LIMIT, "a clean stop", steps).await {
            log::warn!(target: "service", "{error}; committed changes are safe");
        }
        if matches!(ending, StopReason::Removed) {
            enter::note_removal(&self.folder, self.consensus.status().cluster_id);
        } else if let StopReason::Rejoin(through) = ending {
            // Without a peerstore, the peer would found an empty cluster.
            self.folder.write_peerstore(through)?;
        } else if !self.consensus.members().is_empty() && self.mounted.is_there() {
            if let Err(error) = self.folder.write_peerstore(&addresses) {
                log::warn!(target: "service", "{error}");
            }
        }
        drop(stage);
        let _stage = notify::LongOperation::begin("stopping: exporting the pin list", EXPORT_LIMIT);
        self.finish_shutdown(ending, left).await
    }

    /// The last step of shutdown: exports the pins, and rotates the data away if the peer has left the
    /// cluster.
    async fn finish_shutdown(self, ending: &StopReason, left: bool) -> Result<()> {
        let data = self.config.resolve(&self.folder, &self.config.consensus.data_folder);
        if let StopReason::Failed(error) = ending {
            super::rollback::note(&data, error);
            // Keep the error's kind: the exit code tells systemd whether a restart can help.
            return Err(error.clone());
        }
        let backups = self.folder.path().join("backups");
        if let StopReason::Dissolved(through) = ending {
            return MergeHistory::begin_merge(
                &self.folder,
                &data,
                self.consensus.status().cluster_id,
                through.clone(),
            );
        }
        let keep = self.config.consensus.backups_rotate as usize;
        // Nobody asked for the removal of this data: at least one copy of it is kept.
        let keep = if matches!(ending, StopReason::Superseded(_) | StopReason::Rejoin(_)) {
            keep.max(1)
        } else {
            keep
        };
        let (state, status) = (self.state.clone(), self.consensus.status());
        // RPC handlers still hold the LMDB environments. That is harmless: nothing writes any more, and
        // renaming a folder does not affect open files.
        let RunningPeer { _lock: lock, folder, .. } = self;
        let result: Result<()> = runtime::unblock(move || {
            let exported = transfer::backup_if_changed(state.clone(), status.cluster_id, &backups, &data.join("last-export"));
            if !left {
                return exported;
            }
            if let Err(error) = &exported {
                log::warn!(target: "service", "the pin list is kept only in the data that is moved aside: {error}");
            }
            leftovers::record(&folder, &data, &state, &status)?;
            rotate::rotate(&data, keep.max(exported.is_err().into())).map(drop)
        })
        .await;
        drop(lock);
        result.context("could not store the pin list")?;
        match ending {
            StopReason::Removed => Err(Error::conflict(
                here("this peer was removed from the cluster; its data was moved aside, and `pinfold join TOKEN` or \
                    `daemon --bootstrap ADDRESS` lets it back in"),
            )),
            // The peerstore stays: it is the way into the recovered cluster. Not a conflict: systemd starts
            // it again.
            StopReason::Superseded(into) => Err(Error::unavailable(format!(
                "the cluster lost its majority and was recovered without this peer, as {into:016x}, which includes \
                 everything this peer knew. Its data was moved aside (raft.old.0): start it again, and it joins as \
                 a new member with its content"
            ))),
            _ => Ok(()),
        }
    }
}
