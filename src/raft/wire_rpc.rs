//! The production transport: Raft frames and calls over the cluster's RPC.
//!
//! Each destination has one *link*: a bounded queue, and a task that writes its frames to a long-lived
//! stream. A full queue or a broken stream loses frames; Raft is told that the peer was unreachable, and
//! retransmits. An unreachable peer is retried with back-off. Its frames are dropped meanwhile, because stale
//! Raft messages are useless.
//!
//! Any peer with the cluster secret may send frames, and the driver decides which to accept: a joiner must
//! accept a leader that it does not know yet, and a removed peer must be able to learn of its removal. All
//! other methods are for members only.

use super::forward::{self, Forwarder};
use super::snapshot::{ChunkStream, SnapshotChunk, SnapshotRequest, IDLE_TIMEOUT, OPEN_TIMEOUT};
use super::wire::{MemberRequest, ProposeAnswer, ProposeRequest, ProposeSince, RaftTransport};
use super::{compat, Consensus, WeakConsensus};
use async_trait::async_trait;
use bytes::Bytes;
use libp2p::PeerId;
use parking_lot::Mutex;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::runtime::{self, Backoff};
use pinfold_net::rpc::{Bidirectional, Call, Method, ResponseSink, ResponseStream, Rpc, StreamOf};
use pinfold_net::{Host, HostEvent};
use pinfold_state::{Member, RaftId};
use std::collections::HashMap;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

/// Frames that wait for one peer; more are dropped.
const QUEUE_CAPACITY: usize = 256;
/// Maximum number of open links.
const MAX_LINKS: usize = 256;
/// A link that carried nothing for this long is closed.
pub(super) const LINK_IDLE: Duration = Duration::from_secs(60);
/// The longest that opening a stream may take.
const DIAL_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest that writing one frame may take.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// The initial back-off after a failure.
const MIN_PAUSE: Duration = Duration::from_millis(50);
/// The back-off doubles up to this limit, so a returning peer is reached within a second.
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// How often incoming frames update their sender's last-seen time.
const LAST_SEEN_INTERVAL: Duration = Duration::from_secs(1);

/// The long-lived streams of Raft frames.
const RAFT: Method<Bidirectional, Bidirectional> =
    Method::open("raft", DIAL_TIMEOUT).silent_for(WRITE_TIMEOUT);
/// Forwards commands together with their `since` index.
const PROPOSE_SINCE: Method<Vec<ProposeSince>, Vec<Result<ProposeAnswer>>> =
    Method::of_members("raft.propose.since", LINK_IDLE);
/// Forwards a membership change to the leader. The caller sets the time limit.
const MEMBER: Method<MemberRequest, u64> = Method::of_members("raft.member", LINK_IDLE);
/// A member fetches the whole state.
const SNAPSHOT: Method<SnapshotRequest, StreamOf<SnapshotChunk>> =
    Method::of_members("raft.snapshot", OPEN_TIMEOUT).silent_for(IDLE_TIMEOUT);

struct OutgoingFrame {
    raft_id: RaftId,
    frame: Vec<u8>,
}

type Links = Arc<Mutex<HashMap<PeerId, async_channel::Sender<OutgoingFrame>>>>;

pub struct RpcTransport {
    rpc: Rpc,
    links: Links,
    forward: Forwarder<ProposeRequest>,
    forward_since: Forwarder<ProposeSince>,
    consensus: Arc<OnceLock<WeakConsensus>>,
}

impl RpcTransport {
    /// Start consensus with this transport, then call [`RpcTransport::serve`] to receive frames.
    pub fn new(rpc: Rpc) -> Arc<RpcTransport> {
        Arc::new(RpcTransport {
            rpc,
            links: Links::default(),
            forward: Forwarder::new(compat::PROPOSE),
            forward_since: Forwarder::new(PROPOSE_SINCE),
            consensus: Arc::default(),
        })
    }

    /// Registers the methods that other peers call. Call it only once.
    pub fn serve(&self, consensus: &Consensus) {
        let weak = consensus.downgrade();
        let _ = self.consensus.set(weak.clone());
        self.rpc
            .answers((weak.clone(), self.rpc.host().clone()))
            .bidirectional(&RAFT, |(consensus, host), call| Box::pin(take_frames(consensus, host, call)));
        let calls = self.rpc.answers(weak.clone());
        compat::serve(&calls);
        calls.one(&PROPOSE_SINCE, |consensus, caller, requests| {
            let requests = requests.into_iter().map(|dated| (Some(dated.since), dated.request));
            Box::pin(propose_all(consensus, caller, requests))
        });
        calls.one(&MEMBER, |consensus, caller, request| {
            Box::pin(async move { running(consensus)?.handle_members(caller, request).await })
        });
        calls.each(&SNAPSHOT, |consensus, request, out| Box::pin(give_snapshot(consensus, request, out)));
        runtime::spawn(tell_connections(self.rpc.host().events(), weak)).detach();
    }

    /// Gives the host a member's addresses, unless it already has some.
    fn introduce(&self, member: &Member) {
        let host = self.rpc.host();
        if !member.addresses.is_empty() && host.addresses_of(&member.peer_id).is_empty() {
            host.set_addresses(member.peer_id, member.addresses.clone());
        }
    }

    /// The queue to a peer, with its task running.
    fn link(&self, to: &Member) -> Option<async_channel::Sender<OutgoingFrame>> {
        let mut links = self.links.lock();
        if let Some(link) = links.get(&to.peer_id) {
            return Some(link.clone());
        }
        if links.len() >= MAX_LINKS {
            return None;
        }
        self.introduce(to);
        let (sender, queue) = async_channel::bounded(QUEUE_CAPACITY);
        links.insert(to.peer_id, sender.clone());
        let link = Outbox {
            peer: to.peer_id,
            queue,
            rpc: self.rpc.clone(),
            links: Arc::downgrade(&self.links),
            consensus: self.consensus.clone(),
        };
        runtime::spawn(link.run()).detach();
        Some(sender)
    }
}

#[async_trait]
impl RaftTransport for RpcTransport {
    fn send(&self, to: &Member, raft_id: RaftId, frame: Vec<u8>) {
        let sent = self.link(to).is_some_and(|link| link.try_send(OutgoingFrame { raft_id, frame }).is_ok());
        if !sent {
            unreachable(&self.consensus, raft_id);
        }
    }

    async fn propose(
        &self,
        leader: &Member,
        since: Option<u64>,
        request: ProposeRequest,
        limit: Duration,
    ) -> Result<ProposeAnswer> {
        self.introduce(leader);
        let (rpc, peer) = (&self.rpc, leader.peer_id);
        match since {
            Some(since) => {
                self.forward_since.propose(rpc, peer, ProposeSince { since, request }, limit).await
            }
            None => self.forward.propose(rpc, peer, request, limit).await,
        }
    }

    async fn change_members(&self, leader: &Member, request: MemberRequest, limit: Duration) -> Result<u64> {
        self.introduce(leader);
        self.rpc.ask(leader.peer_id, &MEMBER.within(limit), &request).await
    }

    async fn fetch_snapshot(&self, from: &Member, request: SnapshotRequest) -> Result<Box<dyn ChunkStream>> {
        self.introduce(from);
        Ok(Box::new(self.rpc.each(from.peer_id, &SNAPSHOT, &request).await?))
    }

    fn is_connected(&self, peer: &PeerId) -> bool {
        self.rpc.host().answers(peer)
    }

    fn last_heard(&self, peer: &PeerId) -> Option<Instant> {
        self.rpc.host().last_heard(peer)
    }
}

/// Reports connections and disconnections to consensus, until it or the host stops.
async fn tell_connections(events: async_channel::Receiver<HostEvent>, consensus: WeakConsensus) {
    while let Ok(event) = events.recv().await {
        let Some(consensus) = consensus.upgrade() else { return };
        match event {
            HostEvent::Connected(_) => consensus.handle_connected(),
            HostEvent::Disconnected(peer) => consensus.handle_lost(peer),
            _ => (),
        }
    }
}

fn unreachable(consensus: &OnceLock<WeakConsensus>, raft_id: RaftId) {
    if let Some(consensus) = consensus.get().and_then(WeakConsensus::upgrade) {
        consensus.handle_unreachable(raft_id);
    }
}

/// The task behind one queue.
struct Outbox {
    peer: PeerId,
    queue: async_channel::Receiver<OutgoingFrame>,
    rpc: Rpc,
    links: Weak<Mutex<HashMap<PeerId, async_channel::Sender<OutgoingFrame>>>>,
    consensus: Arc<OnceLock<WeakConsensus>>,
}

impl Outbox {
    async fn run(self) {
        let (mut call, mut retry_at) = (None, Instant::now());
        let mut backoff = Backoff::new(MIN_PAUSE, MAX_PAUSE);
        // Whether there was a connection when the last frame was lost.
        let mut connected = false;
        while let Some(outgoing) = self.next().await {
            // Skip the back-off if the peer has reconnected since.
            let back = || !connected && self.rpc.host().is_connected(&self.peer);
            if Instant::now() < retry_at && !back() {
                continue;
            }
            let raft_id = outgoing.raft_id;
            match self.deliver(&mut call, outgoing).await {
                Ok(()) => backoff.reset(),
                Err(error) => {
                    log::debug!(target: super::LOG, "Raft messages to peer {} are lost: {error}", self.peer);
                    call = None;
                    connected = self.rpc.host().is_connected(&self.peer);
                    retry_at = Instant::now() + backoff.pause();
                    backoff.failed();
                    unreachable(&self.consensus, raft_id);
                }
            }
        }
    }

    /// The next frame; `None` once the link is closed, which happens when it has been idle for too long.
    async fn next(&self) -> Option<OutgoingFrame> {
        loop {
            let outgoing =
                async { self.queue.recv().await.map_err(|_| Error::cancelled("the link was closed")) };
            match runtime::timeout(LINK_IDLE, "the next Raft message", outgoing).await {
                Ok(outgoing) => return Some(outgoing),
                Err(error) if error.kind() == Kind::Cancelled => return None,
                Err(_) => {
                    let links = self.links.upgrade()?;
                    let mut links = links.lock();
                    // The lock keeps new senders from getting this queue. Queued frames are sent before it
                    // closes.
                    if self.queue.is_empty() {
                        links.remove(&self.peer);
                        return None;
                    }
                }
            }
        }
    }

    /// Writes a frame, on a new stream if the cached one died with an earlier connection. Followers write to
    /// each other only in an election, so such a frame is often a vote request.
    async fn deliver(&self, call: &mut Option<Call>, outgoing: OutgoingFrame) -> Result<()> {
        let (was_kept, frame) = (call.is_some(), Bytes::from(outgoing.frame));
        match self.write(call, frame.clone()).await {
            Err(error)
                if was_kept && error.kind() != Kind::Timeout && self.rpc.host().is_connected(&self.peer) =>
            {
                *call = None;
                // The frames queued after it may have been lost.
                unreachable(&self.consensus, outgoing.raft_id);
                self.write(call, frame).await
            }
            result => result,
        }
    }

    /// Writes a frame and all that wait behind it, then flushes once.
    async fn write(&self, call: &mut Option<Call>, first: Bytes) -> Result<()> {
        let open = match call {
            Some(open) => open,
            None => call.insert(self.rpc.open(self.peer, &RAFT).await?),
        };
        open.send_bytes(first).await?;
        while let Ok(outgoing) = self.queue.try_recv() {
            open.send_bytes(Bytes::from(outgoing.frame)).await?;
        }
        open.flush().await
    }
}

#[async_trait]
impl ChunkStream for ResponseStream<SnapshotChunk> {
    async fn next(&mut self) -> Result<Option<SnapshotChunk>> {
        ResponseStream::next(self).await
    }
}

fn running(consensus: &WeakConsensus) -> Result<Consensus> {
    consensus.upgrade().ok_or_else(|| Error::unavailable("this peer is shutting down"))
}

async fn take_frames(consensus: &WeakConsensus, host: &Host, call: &mut Call) -> Result<()> {
    call.set_idle(LINK_IDLE * 2);
    let (peer, mut noted) = (call.peer(), Instant::now());
    while let Some(frame) = call.recv_bytes().await? {
        if noted.elapsed() >= LAST_SEEN_INTERVAL {
            noted = Instant::now();
            host.hear(&peer);
        }
        running(consensus)?.handle_frame(peer, &frame)?;
    }
    Ok(())
}

/// Commits the commands of one call concurrently, and returns the results in request order.
pub(super) async fn propose_all(
    consensus: &WeakConsensus,
    caller: PeerId,
    requests: impl ExactSizeIterator<Item = (Option<u64>, ProposeRequest)>,
) -> Result<Vec<Result<ProposeAnswer>>> {
    if requests.len() > forward::MAX_BATCH {
        return Err(Error::too_large(format!(
            "peer {caller} sends {} changes in one call, more than the limit of {}",
            requests.len(),
            forward::MAX_BATCH
        )));
    }
    let consensus = running(consensus)?;
    let all = requests.map(|(since, request)| consensus.handle_propose(caller, since, request));
    Ok(futures::future::join_all(all).await)
}

async fn give_snapshot(
    consensus: &WeakConsensus,
    request: SnapshotRequest,
    mut out: ResponseSink<'_, SnapshotChunk>,
) -> Result<()> {
    out.set_idle(IDLE_TIMEOUT);
    let mut transfer = running(consensus)?.handle_snapshot(out.peer(), request).await?;
    while let Some(chunk) = transfer.next().await? {
        out.send(&chunk).await?;
    }
    Ok(())
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::tests::config;
    use crate::StartMode;
    use pinfold_base::clock::Timestamp;
    use pinfold_base::runtime::block_on;
    use pinfold_net::rpc::Membership;
    use pinfold_net::{Host, HostConfig};
    use pinfold_state::store::memory::{MemoryLog, MemoryState};
    use pinfold_state::store::{StateStore, Table};
    use pinfold_state::{Command, Pin, PinChange, RaftRole};

    const LIMIT: Duration = Duration::from_secs(30);

    #[derive(Default)]
    pub(crate) struct Gate(OnceLock<WeakConsensus>);

    impl Membership for Gate {
        fn is_member(&self, peer: &PeerId) -> bool {
            self.0.get().and_then(WeakConsensus::upgrade).is_some_and(|c| c.is_member(peer))
        }
    }

    struct Peer {
        host: Host,
        consensus: Consensus,
        state: MemoryState,
        member: Member,
    }

    pub(crate) async fn host() -> Host {
        Host::start(HostConfig {
            listen_key: "cluster.listen_multiaddress",
            keypair: libp2p::identity::Keypair::generate_ed25519(),
            keys: Some([7; 32]).into(),
            listen: vec!["/ip4/127.0.0.1/tcp/0".parse().unwrap()],
            announce: Vec::new(),
            agent: "pinfold/test".to_owned(),
            protocol_version: "pinfold/test".to_owned(),
            dial_timeout: Duration::from_secs(5),
            mdns: None,
            max_connections: 50,
        })
        .await
        .unwrap()
    }

    async fn peer(raft_id: RaftId, start: StartMode) -> Peer {
        let host = host().await;
        let gate = Arc::new(Gate::default());
        let wire = RpcTransport::new(Rpc::start(host.clone(), gate.clone()).unwrap());
        let state = MemoryState::new();
        let (log, store) = (Box::new(MemoryLog::new(raft_id)), Arc::new(state.clone()));
        let consensus = Consensus::start(config(host.peer_id()), start, log, store, wire.clone()).unwrap();
        let _ = gate.0.set(consensus.downgrade());
        wire.serve(&consensus);
        Peer { member: member(&host, raft_id), host, consensus, state }
    }

    fn member(host: &Host, raft_id: RaftId) -> Member {
        Member {
            raft_id,
            peer_id: host.peer_id(),
            name: format!("m{raft_id}"),
            addresses: host.addresses(),
            role: RaftRole::Learner,
            version: String::new(),
            witness: false,
        }
    }

    fn pin(n: u64) -> Command {
        let digest = multihash::Multihash::wrap(0x12, &[n.to_be_bytes(); 4].concat()).unwrap();
        Command::Pin(PinChange::Put(Box::new(Pin::new(
            cid::Cid::new_v1(0x55, digest),
            Timestamp::from_secs(1),
        ))))
    }

    #[test]
    fn the_leader_accepts_no_change_from_a_witness() {
        use pinfold_state::{AdmittedGuest, Invitation, TrustChange, UpdateMember};
        block_on(async {
            let board = peer(1, StartMode::Found).await;
            board.consensus.wait_ready(LIMIT).await.unwrap();
            board.consensus.update_self(board.host.addresses(), false).await.unwrap();
            let witness = peer(2, StartMode::Join { cluster_id: board.consensus.status().cluster_id }).await;
            let (made, until) = (Timestamp::from_secs(1), Timestamp::from_secs(9));
            let invitation = Invitation { id: 1, made, until, boards: 1, witness: true, guests: Vec::new() };
            let guest = AdmittedGuest { peer: witness.member.peer_id, name: "w".into(), at: made };
            for change in [TrustChange::Invite(invitation), TrustChange::Admit(1, guest)] {
                board.consensus.propose(Command::Trust(change)).await.unwrap();
            }
            board.consensus.add_member(Member { witness: true, ..witness.member.clone() }).await.unwrap();
            let asks = &witness.consensus;
            asks.wait_ready(LIMIT).await.unwrap();

            let demoted = Member { witness: true, ..board.member.clone() };
            let accomplice = Member { raft_id: 3, peer_id: PeerId::random(), ..board.member.clone() };
            for refused in [
                asks.propose(pin(1)).await.map(drop),
                asks.propose(Command::Member(UpdateMember(demoted))).await.map(drop),
                asks.update_self(witness.host.addresses(), false).await,
                asks.add_member(accomplice).await.map(drop),
                asks.remove_member(board.member.peer_id).await,
            ] {
                assert_eq!(refused.unwrap_err().kind(), Kind::Forbidden);
            }
            asks.update_self(witness.host.addresses(), true).await.unwrap();
            asks.remove_member(witness.member.peer_id).await.unwrap();
        });
    }

    /// A handler whose stream ends may be cancelled instead of reading that end.
    struct ReportEnd<'a>(&'a async_channel::Sender<Option<u8>>);

    impl Drop for ReportEnd<'_> {
        fn drop(&mut self) {
            let _ = self.0.try_send(None);
        }
    }

    #[test]
    fn the_first_frame_after_a_reconnection_arrives() {
        block_on(async {
            let (ours, theirs) = (host().await, host().await);
            let rpc = |host: &Host| Rpc::start(host.clone(), Arc::new(Gate::default())).unwrap();
            let (wire, receiver, to) = (RpcTransport::new(rpc(&ours)), rpc(&theirs), member(&theirs, 2));
            let (frames, arrived) = async_channel::unbounded::<Option<u8>>();
            receiver.answers(frames).bidirectional(&RAFT, |frames, call| {
                Box::pin(async move {
                    let _end = ReportEnd(frames);
                    while let Ok(Some(frame)) = call.recv_bytes().await {
                        frames.try_send(Some(frame[0])).unwrap();
                    }
                    Ok(())
                })
            });
            let next =
                || runtime::timeout(LIMIT, "the receiver", async { Ok(arrived.recv().await.unwrap()) });
            for n in 0..3 {
                ours.connect(to.peer_id, to.addresses.clone()).await.unwrap();
                wire.send(&to, to.raft_id, vec![n]);
                assert_eq!(next().await.unwrap(), Some(n));
                ours.disconnect(to.peer_id);
                assert_eq!(next().await.unwrap(), None, "the stream has ended");
                let deadline = Instant::now() + LIMIT;
                while ours.is_connected(&to.peer_id) {
                    testkit::assert_in_time!(Instant::now() < deadline, "the connection closes");
                    runtime::sleep(Duration::from_millis(10)).await;
                }
            }
        });
    }

    #[test]
    fn three_peers_agree_over_the_network() {
        block_on(async {
            let first = peer(1, StartMode::Found).await;
            first.consensus.wait_ready(LIMIT).await.unwrap();
            first.consensus.update_self(first.host.addresses(), false).await.unwrap();
            for n in 0..300 {
                first.consensus.propose(pin(n)).await.unwrap();
            }
            let cluster_id = first.consensus.status().cluster_id;
            let (second, third) = (
                peer(2, StartMode::Join { cluster_id }).await,
                peer(3, StartMode::Join { cluster_id }).await,
            );
            for joiner in [&second, &third] {
                assert_eq!(first.consensus.add_member(joiner.member.clone()).await.unwrap(), cluster_id);
                joiner.consensus.wait_ready(LIMIT).await.unwrap();
                assert_eq!(joiner.state.count(Table::Pins), 300);
            }
            // Concurrent proposals on a follower are forwarded in batches.
            let many = (0..200).map(|n| third.consensus.propose(pin(1_000 + n)));
            for result in futures::future::join_all(many).await {
                result.unwrap();
            }
            assert_eq!(third.state.count(Table::Pins), 500);
            let voters =
                |p: &Peer| p.consensus.members().iter().filter(|m| m.role == RaftRole::Voter).count();
            let deadline = Instant::now() + LIMIT;
            while voters(&second) < 3 {
                testkit::assert_in_time!(Instant::now() < deadline, "all become voters");
                runtime::sleep(Duration::from_millis(10)).await;
            }
            // The peer that both joined through dies. They know each other from the replicated membership.
            first.consensus.stop().await;
            first.host.close().await;
            second.consensus.propose(pin(5_000)).await.unwrap();
            third.consensus.read_index().await.unwrap();
            assert_eq!(third.state.count(Table::Pins), 501);
        });
    }
}
