//! Feeds Raft messages from a broken peer to the production driver. raft-rs panics on invalid messages, and a
//! panic ends the process. So the driver must reject them first, or stop this peer's consensus with an error.
//!
//! Three peers found a cluster on virtual time. At each step, the input chooses to advance time and deliver
//! messages, to let a peer propose, or to inject a forged message: an in-flight one with a field changed, one
//! built from plausible numbers, or raw bytes. A non-member that knows the cluster secret sends such messages
//! too, and they must have no effect.

use libp2p::PeerId;
use pinfold_base::clock::Timestamp;
use pinfold_raft::driver::{Driver, DriverOutput, Input as Event};
use pinfold_raft::message::{self, Frame, FrameBody};
use pinfold_raft::presence::Presence;
use pinfold_raft::settings::RaftSettings;
use pinfold_raft::snapshot::{FetchedSnapshot, SnapshotChunk, SnapshotRequest};
use pinfold_raft::{bootstrap, ConsensusConfig, StartMode};
use pinfold_state::store::memory::{MemoryLog, MemoryState};
use pinfold_state::store::StateStore;
use pinfold_state::{
    membership_key, version, Applied, Command, Member, MemberChange, Pin, PinChange, RaftId, RaftRole,
    TrustChange,
};
use raft::eraftpb::{ConfState, Entry, EntryType, Message, MessageType};
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use testkit::fuzz::Input;

const PEERS: usize = 3;
const CLUSTER: u64 = 0xc1;
const STRANGER: RaftId = 99;
/// Maximum steps per input.
const MAX_STEPS: usize = 64;
/// Maximum frames delivered in one step. More than that means that the peers are in a message loop.
const MAX_CARRIED: usize = 2_000;

struct Peer {
    raft_id: RaftId,
    peer_id: PeerId,
    state: MemoryState,
    /// `None` once the peer's consensus has stopped.
    driver: Option<Driver>,
}

#[derive(Default)]
struct Mail {
    frames: Vec<(PeerId, Vec<u8>)>,
    fetch: Option<SnapshotRequest>,
    flush: bool,
}

impl DriverOutput for Mail {
    fn send(&mut self, to: &Member, _: RaftId, frame: Vec<u8>) {
        self.frames.push((to.peer_id, frame));
    }
    fn fetch_snapshot(&mut self, _: Member, request: SnapshotRequest) {
        self.fetch = Some(request);
    }
    fn flush(&mut self) {
        self.flush = true;
    }
    fn step(&mut self, _: Presence) {}
    fn show_members(&mut self, _: &BTreeMap<RaftId, Member>) {}
    fn emit(&mut self, _: Vec<pinfold_state::Event>) {}
}

/// The peers' ids, which are the same in every run.
fn identities() -> &'static [PeerId; PEERS] {
    static PEER_IDS: OnceLock<[PeerId; PEERS]> = OnceLock::new();
    PEER_IDS.get_or_init(|| {
        std::array::from_fn(|n| {
            let mut secret = [n as u8 + 1; 32];
            let pair = libp2p::identity::Keypair::ed25519_from_bytes(&mut secret).expect("any 32 bytes");
            pair.public().to_peer_id()
        })
    })
}

fn members() -> Vec<Member> {
    let member = |(n, peer_id): (usize, &PeerId)| Member {
        raft_id: n as u64 + 1,
        peer_id: *peer_id,
        name: format!("p{n}"),
        addresses: Vec::new(),
        role: RaftRole::Voter,
        version: String::new(),
        witness: false,
    };
    identities().iter().enumerate().map(member).collect()
}

struct Cluster {
    peers: Vec<Peer>,
    /// Frames in flight: sender, receiver and bytes.
    on_the_way: Vec<(usize, usize, Vec<u8>)>,
    /// Forged metadata that replaces that of the next snapshot.
    lie: Option<(Applied, ConfState)>,
}

impl Cluster {
    fn new() -> Cluster {
        let peers = members().into_iter().map(|member| {
            let config = ConsensusConfig {
                peer_id: member.peer_id,
                name: member.name.clone(),
                heartbeat: Duration::from_millis(20),
                election: Duration::from_millis(40),
                wait_for_leader: Duration::from_secs(5),
                network_timeout: Duration::from_secs(1),
                commit_retries: 1,
                commit_retry_delay: Duration::from_millis(200),
                commit_timeout: Duration::from_millis(50),
                lease: Duration::from_millis(80),
                max_append_entries: 3,
                trailing_logs: 4,
                snapshot_threshold: 4,
                snapshot_interval: Duration::from_millis(25),
                max_voters: 7,
            };
            let (mut log, state) = (Box::new(MemoryLog::new(member.raft_id)), MemoryState::new());
            let store: Arc<dyn StateStore> = Arc::new(state.clone());
            let start = StartMode::FoundTogether {
                cluster_id: CLUSTER,
                members: members(),
                version: version::SPOKEN,
            };
            let cluster =
                bootstrap::prepare(&start, member.peer_id, &member.name, CLUSTER, &mut *log, &store)
                    .expect("a cluster is founded");
            let settings = RaftSettings::new(&config, member.raft_id, cluster, member.raft_id);
            let driver = Driver::open(settings, log, store, Arc::default()).expect("a driver");
            Peer { raft_id: member.raft_id, peer_id: member.peer_id, state, driver: Some(driver) }
        });
        Cluster { peers: peers.collect(), on_the_way: Vec::new(), lie: None }
    }

    /// Passes an event to a peer and queues the frames that it sends.
    fn drive(&mut self, n: usize, event: Event) {
        let Some(driver) = &mut self.peers[n].driver else { return };
        let mut mail = Mail::default();
        let done = driver.input(event, &mut mail).and_then(|()| driver.turn(&mut mail));
        if let Err(error) = done {
            assert!(!error.message().is_empty(), "a peer ends with a sentence");
            driver.abandon(&error);
            self.peers[n].driver = None;
        }
        for (to, bytes) in mail.frames {
            if let Some(to) = self.peers.iter().position(|p| p.peer_id == to) {
                self.on_the_way.push((n, to, bytes));
            }
        }
        if mail.flush {
            let flushed = self.peers[n].state.flush();
            self.drive(n, Event::Flushed(flushed));
        }
        if let Some(request) = mail.fetch {
            let fetched = self.fetch(n, &request);
            self.drive(n, fetched);
        }
    }

    /// Fetches a snapshot from the first other peer that has a recent enough one.
    fn fetch(&mut self, to: usize, request: &SnapshotRequest) -> Event {
        let lie = self.lie.take();
        let snapshot_senders = (0..PEERS).filter(|n| *n != to).filter_map(|n| {
            let snapshot_sender = &self.peers[n];
            let source = snapshot_sender.state.snapshot().ok()?;
            let history = snapshot_sender.driver.as_ref()?.history();
            let conf = history.lock().at(source.applied().index)?;
            let mut chunks = pinfold_raft::snapshot::SnapshotSender::new(source, conf);
            let mut receiver =
                pinfold_raft::snapshot::SnapshotReceiver::new(&self.peers[to].state, request.at_least)
                    .ok()?;
            while let Some(mut chunk) = chunks.next_chunk().ok()? {
                if let (SnapshotChunk::Header { applied, conf_state }, Some((mark, conf))) =
                    (&mut chunk, &lie)
                {
                    (*applied, *conf_state) = (*mark, message::encode_conf_state(conf));
                }
                receiver.take(chunk).ok()?;
            }
            receiver.finish().ok()
        });
        match { snapshot_senders }.next() {
            Some(fetched) => Event::SnapshotFetched(Box::<FetchedSnapshot>::new(fetched)),
            None => Event::SnapshotFailed(pinfold_base::Error::unavailable("nobody has it")),
        }
    }

    /// Delivers all frames in flight, and the frames that those trigger.
    fn carry(&mut self) {
        for _ in 0..MAX_CARRIED {
            if self.on_the_way.is_empty() {
                return;
            }
            let (from, to, bytes) = self.on_the_way.remove(0);
            self.arrive(from, to, &bytes);
        }
        self.on_the_way.clear();
    }

    fn arrive(&mut self, from: usize, to: usize, bytes: &[u8]) {
        if let Ok(frame) = message::decode(bytes) {
            let sender = self.peers[from].peer_id;
            self.drive(to, Event::Frame(sender, frame));
        }
    }

    /// Advances time on all peers.
    fn tick(&mut self, ticks: usize) {
        for _ in 0..ticks {
            for n in 0..PEERS {
                self.drive(n, Event::Tick);
            }
            self.carry();
        }
    }

    /// Commits a membership key, by which the members can tell each other from strangers.
    fn know_each_other(&mut self) {
        let data = Command::Trust(TrustChange::MembershipKey([5; 32])).encode();
        for n in 0..PEERS {
            let (reply, _) = async_channel::bounded(1);
            self.drive(n, Event::Propose { id: 1, since: None, data: data.clone(), reply });
        }
        self.tick(2);
    }

    /// Checks that a stranger's frames have no effect on a peer that has the membership key.
    fn hear_stranger(&mut self, to: usize, body: &FrameBody) {
        let peer = &self.peers[to];
        let known = membership_key(&peer.state).expect("memory works").is_some();
        let Some(before) = peer.driver.as_ref().map(Driver::status).filter(|_| known) else { return };
        let frames = match body {
            FrameBody::Messages(messages) => {
                message::encode_messages(CLUSTER, STRANGER, peer.raft_id, messages)
            }
            notice => vec![message::encode_notice(CLUSTER, STRANGER, peer.raft_id, notice)],
        };
        let sender = PeerId::from_multihash(multihash::Multihash::wrap(0, b"stranger").expect("short"))
            .expect("an identity");
        for frame in frames.iter().filter_map(|bytes| message::decode(bytes).ok()) {
            self.drive(to, Event::Frame(sender, frame));
        }
        let after = self.peers[to].driver.as_ref().map(Driver::status);
        assert_eq!(after, Some(before), "a stranger was heard");
    }

    fn forge(&mut self, from: usize, to: usize, message: Message) {
        let (from_id, to_id) = (self.peers[from].raft_id, self.peers[to].raft_id);
        // Go through the codec, which is the first layer to reject bad messages.
        for bytes in message::encode_messages(CLUSTER, from_id, to_id, &[message]) {
            self.arrive(from, to, &bytes);
        }
    }
}

fn near(input: &mut Input<'_>, matters: [u64; 4]) -> u64 {
    match input.byte() {
        n @ 0..=159 => {
            let base = matters[usize::from(n) % matters.len()];
            base.saturating_add(u64::from(n) / 4 % 8).saturating_sub(3)
        }
        _ => input.number(),
    }
}

const KINDS: [MessageType; 12] = [
    MessageType::MsgAppend,
    MessageType::MsgAppendResponse,
    MessageType::MsgRequestVote,
    MessageType::MsgRequestVoteResponse,
    MessageType::MsgSnapshot,
    MessageType::MsgHeartbeat,
    MessageType::MsgHeartbeatResponse,
    MessageType::MsgTimeoutNow,
    MessageType::MsgReadIndex,
    MessageType::MsgReadIndexResp,
    MessageType::MsgRequestPreVote,
    MessageType::MsgRequestPreVoteResponse,
];

fn entry(input: &mut Input<'_>, index: u64, term: u64) -> Entry {
    let mut entry = Entry { index, term, ..Entry::default() };
    match input.below(5) {
        0 => entry.data = command(input).into(),
        1 => {
            entry.set_entry_type(EntryType::EntryConfChangeV2);
            let id = 1 + input.below(4) as u64;
            let change = match input.below(3) {
                0 => MemberChange::Remove(id),
                1 => {
                    MemberChange::SetRole(id, if input.flag() { RaftRole::Voter } else { RaftRole::Learner })
                }
                _ => MemberChange::Put(Member {
                    raft_id: id,
                    role: RaftRole::Learner,
                    ..members().swap_remove(input.below(PEERS))
                }),
            };
            entry.context = pinfold_raft::membership::encode_change(input.number(), &change).into();
        }
        2 => entry.data = input.bytes().to_vec().into(),
        3 => {
            entry.set_entry_type(EntryType::EntryConfChange);
            entry.context = input.bytes().to_vec().into();
        }
        _ => {}
    }
    entry
}

fn command(input: &mut Input<'_>) -> Vec<u8> {
    let digest = multihash::Multihash::wrap(0x12, &[input.byte(); 32]).expect("32 bytes");
    Command::Pin(PinChange::Put(Box::new(Pin::new(cid::Cid::new_v1(0x55, digest), Timestamp::from_secs(1)))))
        .encode()
}

fn likely(input: &mut Input<'_>, to: &Peer) -> Message {
    let status = to.driver.as_ref().map(Driver::status).unwrap_or_default();
    let last = to.driver.as_ref().map_or(0, |d| d.log_bounds().1);
    let indices = [status.committed, status.applied, last, last + 1];
    let terms = [status.term, status.term, status.term + 1, status.term];
    let mut message = Message::default();
    message.set_msg_type(KINDS[input.below(KINDS.len())]);
    message.term = near(input, terms);
    message.log_term = near(input, terms);
    message.index = near(input, indices);
    message.commit = near(input, indices);
    message.reject = input.flag();
    let fields = input.byte();
    if fields & 1 != 0 {
        message.commit_term = near(input, terms);
    }
    if fields & 2 != 0 {
        message.request_snapshot = near(input, indices);
    }
    if fields & 4 != 0 {
        message.reject_hint = near(input, indices);
    }
    if fields & 8 != 0 {
        message.context = input.bytes().to_vec().into();
    }
    if message.get_msg_type() == MessageType::MsgAppend {
        let (first, term) = (message.index.saturating_add(1), near(input, terms));
        let entries: Vec<Entry> =
            (0..input.below(4) as u64).map(|n| entry(input, first.saturating_add(n), term)).collect();
        message.set_entries(entries.into());
    }
    if matches!(message.get_msg_type(), MessageType::MsgReadIndex | MessageType::MsgReadIndexResp) {
        let entry = Entry { data: input.bytes().to_vec().into(), ..Entry::default() };
        message.set_entries(vec![entry].into());
    }
    if message.get_msg_type() == MessageType::MsgSnapshot {
        let meta = message.mut_snapshot().mut_metadata();
        (meta.index, meta.term) = (near(input, indices), near(input, terms));
        meta.mut_conf_state().voters = input.bytes().iter().map(|id| u64::from(*id)).collect();
    }
    message
}

/// Changes one field of an in-flight message.
fn changed(input: &mut Input<'_>, mut message: Message) -> Message {
    let amount = input.number();
    let field = match input.below(8) {
        0 => &mut message.term,
        1 => &mut message.log_term,
        2 => &mut message.index,
        3 => &mut message.commit,
        4 => &mut message.commit_term,
        5 => &mut message.request_snapshot,
        6 => &mut message.reject_hint,
        _ => {
            message.reject = !message.reject;
            return message;
        }
    };
    *field = if input.flag() { amount } else { field.wrapping_add(amount) };
    message
}

pub(super) fn driver(data: &[u8]) {
    let mut input = Input(data);
    let mut cluster = Cluster::new();
    // The seed in the Raft settings determines which peer becomes the leader.
    cluster.tick(10 + input.below(16));
    cluster.know_each_other();
    for _ in 0..MAX_STEPS {
        if input.is_empty() {
            break;
        }
        let (from, to) = (input.below(PEERS), input.below(PEERS));
        match input.below(8) {
            0 => cluster.tick(1 + input.below(12)),
            1 => {
                let (reply, _) = async_channel::bounded(1);
                let (id, data) = (input.number(), command(&mut input));
                let since = input.flag().then(|| input.number());
                cluster.drive(to, Event::Propose { id, since, data, reply });
            }
            2 => {
                let bytes = input.bytes().to_vec();
                cluster.arrive(from, to, &bytes);
            }
            3 if !cluster.on_the_way.is_empty() => {
                let at = input.below(cluster.on_the_way.len());
                let (from, to, bytes) = cluster.on_the_way.remove(at);
                if let Ok(Frame { body: FrameBody::Messages(messages), .. }) = message::decode(&bytes) {
                    for message in messages {
                        let message = changed(&mut input, message);
                        cluster.forge(from, to, message);
                    }
                }
            }
            // Tick without delivering, so that frames stay in flight for the next steps.
            4 if input.flag() => (0..PEERS).for_each(|n| cluster.drive(n, Event::Tick)),
            4 => {
                let matters = [1, 2, cluster.peers[to].state.applied().index, 9];
                let mark = Applied { index: near(&mut input, matters), term: near(&mut input, matters) };
                let mut ids = || input.bytes().iter().take(8).map(|id| u64::from(id % 6)).collect();
                let (voters, learners, voters_outgoing) = (ids(), ids(), ids());
                let conf = ConfState { voters, learners, voters_outgoing, ..ConfState::default() };
                cluster.lie = Some((mark, conf));
            }
            5 => cluster.carry(),
            _ if from != to => {
                let message = likely(&mut input, &cluster.peers[to]);
                cluster.forge(from, to, message);
            }
            _ if input.flag() => {
                let body = match input.below(8) {
                    0 => FrameBody::Proof([input.byte(); 32]),
                    1 => FrameBody::Removed,
                    2 => FrameBody::Recovered {
                        into: input.number(),
                        upto: Applied { index: input.number(), term: 1 },
                    },
                    _ => FrameBody::Messages(vec![likely(&mut input, &cluster.peers[to])]),
                };
                cluster.hear_stranger(to, &body);
            }
            _ => cluster.drive(to, Event::Unreachable(from as u64 + 1)),
        }
    }
    cluster.tick(4);
    for peer in &cluster.peers {
        if let Some(driver) = &peer.driver {
            let status = driver.status();
            assert!(status.applied <= status.committed, "applied before it was committed");
            assert_eq!(Applied { index: status.applied, ..peer.state.applied() }, peer.state.applied());
        }
    }
}
