//! Peers that find each other, in any order of starts, crashes, lost disks, partitions and writes.
//!
//! The rules ([`Survey`]) and the state machines are those that ship. Raft is reduced to its contract: an
//! entry commits if its proposer reaches a majority, and the other members apply it later, or never. Peers
//! act on the survey of their previous turn.

mod tests;

use super::cluster::peer_id;
use super::Rng;
use pinfold_base::clock::Timestamp;
use pinfold_raft::formation::{FreshStep, PeerReport, PeerStage, Survey};
use pinfold_state::formation::{Admission, FormationChange, TrustProfile};
use pinfold_state::store::memory::MemoryState;
use pinfold_state::{
    version, Applied, Command, Member, MemberChange, Pin, PinChange, RaftId, RaftRole, StateMachine,
};
use raft::eraftpb::ConfState;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const ROUND: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(5);

enum Entry {
    Found(Member),
    Members(MemberChange),
    Command(Command),
}

struct Replica {
    store: Arc<MemoryState>,
    machine: StateMachine,
}

impl Replica {
    fn new() -> Replica {
        let store = Arc::new(MemoryState::new());
        Replica { machine: StateMachine::open(store.clone()).unwrap(), store }
    }

    /// Returns whether all new entries were accepted.
    fn catch_up(&mut self, log: &[Entry]) -> bool {
        let (mut accepted, conf) = (true, ConfState::default());
        for (index, entry) in (1..).zip(log).skip(self.machine.applied().index as usize) {
            let at = Applied { index, term: 1 };
            match entry {
                Entry::Found(founder) => {
                    self.machine.found(at, std::slice::from_ref(founder), &conf, version::SPOKEN).unwrap()
                }
                Entry::Members(change) => {
                    drop(self.machine.apply_members(at, std::slice::from_ref(change), &conf).unwrap())
                }
                Entry::Command(command) => {
                    accepted &= self.machine.apply_entry(at, &command.encode()).unwrap().0.is_ok()
                }
            }
        }
        accepted
    }
}

struct SimCluster {
    log: Vec<Entry>,
    committed: Replica,
    acknowledged_writes: u64,
}

struct SimPeer {
    id: String,
    profile: TrustProfile,
    /// The peers that its configuration lists.
    listed: Vec<usize>,
    /// The listed peers, and those that it has met since.
    known: BTreeSet<usize>,
    /// Its network partition. Only peers on the same side reach each other.
    side: u64,
    started: Option<Duration>,
    raft_id: RaftId,
    /// 0 while it is fresh.
    cluster: u64,
    replica: Replica,
    dissolved: Vec<u64>,
    survey: Survey,
}

struct FormationSim {
    rng: Rng,
    now: Duration,
    peers: Vec<SimPeer>,
    clusters: BTreeMap<u64, SimCluster>,
    /// Writes that a dissolved cluster has refused.
    refused_writes: u64,
}

impl FormationSim {
    fn new(seed: u64, count: usize, lists: impl Fn(usize, usize) -> bool) -> FormationSim {
        let mut rng = Rng::new(seed);
        let first_id = rng.below(32);
        let peers = Vec::from_iter((0..count).map(|n| {
            let listed = Vec::from_iter((0..count).filter(|other| *other != n && lists(n, *other)));
            SimPeer {
                id: peer_id(first_id + n as u64).to_string(),
                profile: TrustProfile { cluster_name: "c".into(), trusted: None },
                known: listed.iter().copied().collect(),
                listed,
                side: 0,
                started: None,
                raft_id: rng.draw(),
                cluster: 0,
                replica: Replica::new(),
                dissolved: Vec::new(),
                survey: Survey::default(),
            }
        }));
        FormationSim { rng, now: Duration::ZERO, peers, clusters: BTreeMap::new(), refused_writes: 0 }
    }

    fn start(&mut self, n: usize) {
        (self.peers[n].started, self.peers[n].survey) = (Some(self.now), Survey::default());
    }

    fn restart_empty(&mut self, n: usize) {
        let peer = &mut self.peers[n];
        (peer.cluster, peer.raft_id, peer.replica) = (0, self.rng.draw(), Replica::new());
        self.start(n);
    }

    fn index_of(&self, id: &str) -> usize {
        self.peers.iter().position(|peer| peer.id == id).unwrap()
    }

    fn reaches(&self, a: usize, b: usize) -> bool {
        let (a, b) = (&self.peers[a], &self.peers[b]);
        a.started.is_some() && b.started.is_some() && a.side == b.side
    }

    /// The voters of a peer's cluster; `None` for one whose data is gone.
    fn voters(&self, n: usize) -> Vec<Option<usize>> {
        let id = self.peers[n].cluster;
        let members =
            self.clusters.get(&id).into_iter().flat_map(|cluster| cluster.committed.machine.members());
        let find = |voter: Member| {
            self.peers.iter().position(|peer| peer.raft_id == voter.raft_id && peer.cluster == id)
        };
        members.filter(|member| member.role == RaftRole::Voter).map(find).collect()
    }

    fn has_majority(&self, n: usize) -> bool {
        let voters = self.voters(n);
        2 * voters.iter().flatten().filter(|voter| self.reaches(n, **voter)).count() > voters.len()
    }

    /// Whether the entry was accepted; `None` without a majority.
    fn propose(&mut self, n: usize, entry: Entry) -> Option<bool> {
        self.has_majority(n).then(|| {
            let cluster = self.clusters.get_mut(&self.peers[n].cluster).unwrap();
            cluster.log.push(entry);
            self.peers[n].replica.catch_up(&cluster.log);
            cluster.committed.catch_up(&cluster.log)
        })
    }

    fn change(&mut self, n: usize, change: FormationChange) -> bool {
        self.propose(n, Entry::Command(Command::Formation(change))) == Some(true)
    }

    fn write(&mut self, n: usize) {
        let hash = multihash::Multihash::wrap(0, &self.rng.draw().to_be_bytes()).unwrap();
        let pin = Pin::new(cid::Cid::new_v1(0x55, hash), Timestamp::EARLIEST);
        match self.propose(n, Entry::Command(Command::Pin(PinChange::Claim(vec![pin])))) {
            Some(true) => self.clusters.get_mut(&self.peers[n].cluster).unwrap().acknowledged_writes += 1,
            Some(false) => self.refused_writes += 1,
            None => {}
        }
    }

    fn report(&self, n: usize) -> PeerReport {
        let peer = &self.peers[n];
        let stage = match peer.cluster {
            0 => PeerStage::Searching,
            id => {
                PeerStage::of_member(id, version::SPOKEN, self.has_majority(n), &*peer.replica.store).unwrap()
            }
        };
        PeerReport {
            name: n.to_string(),
            profile: Some(peer.profile.clone()),
            dissolved: peer.dissolved.clone(),
            stage,
        }
    }

    fn member(&self, n: usize, role: RaftRole) -> Member {
        let (peer, (name, addresses, version)) = (&self.peers[n], Default::default());
        Member {
            raft_id: peer.raft_id,
            peer_id: peer.id.parse().unwrap(),
            name,
            addresses,
            role,
            version,
            witness: false,
        }
    }

    fn run(&mut self, rounds: u64) {
        for _ in 0..rounds {
            self.now += ROUND;
            let reports = Vec::from_iter((0..self.peers.len()).map(|n| self.report(n)));
            let mut order = Vec::from_iter(0..self.peers.len());
            order.sort_by_cached_key(|_| self.rng.draw());
            for n in order {
                let Some(started) = self.peers[n].started else { continue };
                let knows = |a: usize, b| self.peers[a].known.contains(&b);
                let connected = (0..reports.len())
                    .filter(|&m| m != n && self.reaches(n, m) && (knows(n, m) || knows(m, n)));
                let next =
                    Survey(connected.map(|m| (self.peers[m].id.clone(), reports[m].clone())).collect());
                let survey = std::mem::replace(&mut self.peers[n].survey, next);
                match self.peers[n].cluster {
                    0 => self.search(n, &reports[n], &survey, self.now - started),
                    _ => self.watch(n, &reports[n], &survey),
                }
            }
        }
    }

    fn search(&mut self, n: usize, own: &PeerReport, survey: &Survey, waited: Duration) {
        let listed = Vec::from_iter(self.peers[n].listed.iter().map(|other| self.peers[*other].id.clone()));
        match survey.fresh_step(&self.peers[n].id, own, &listed, waited, TIMEOUT) {
            FreshStep::Wait => {}
            FreshStep::Join(through) | FreshStep::Rejoin(through) => self.join(n, self.index_of(&through)),
            FreshStep::Found | FreshStep::Ambiguous | FreshStep::Removed => {
                let (log, mut committed) =
                    (vec![Entry::Found(self.member(n, RaftRole::Voter))], Replica::new());
                committed.catch_up(&log);
                self.peers[n].replica.catch_up(&log);
                self.peers[n].cluster = self.rng.draw();
                self.clusters
                    .insert(self.peers[n].cluster, SimCluster { log, committed, acknowledged_writes: 0 });
            }
        }
    }

    fn join(&mut self, n: usize, through: usize) {
        let (peer, new) = (&self.peers[n], self.member(n, RaftRole::Learner));
        let admit = FormationChange::Admit {
            peer: peer.id.clone(),
            raft_id: peer.raft_id,
            profile: peer.profile.clone(),
        };
        if !self.reaches(n, through) || !self.change(through, admit) {
            return;
        }
        let members = self.peers[through].replica.machine.members();
        for change in
            pinfold_raft::membership::plan_add(&members, false, self.peers[through].raft_id, new).unwrap()
        {
            self.propose(through, Entry::Members(change)).unwrap();
        }
        self.peers[n].cluster = self.peers[through].cluster;
        for member in members {
            let member = self.index_of(&member.peer_id.to_string());
            self.peers[n].known.insert(member);
        }
    }

    fn watch(&mut self, n: usize, own: &PeerReport, survey: &Survey) {
        let SimPeer { cluster, raft_id, .. } = self.peers[n];
        let (me, store) = (self.peers[n].id.clone(), self.peers[n].replica.store.clone());
        if survey.must_leave(own, cluster, &*store).unwrap() {
            assert_eq!(
                self.clusters[&cluster].acknowledged_writes, 0,
                "peer {n} deletes acknowledged writes"
            );
            self.peers[n].dissolved.push(cluster);
            return self.restart_empty(n);
        }
        if self.rng.chance(50) && self.has_majority(n) {
            self.peers[n].replica.catch_up(&self.clusters[&cluster].log);
            if !self.voters(n).contains(&Some(n)) {
                self.propose(n, Entry::Members(MemberChange::SetRole(raft_id, RaftRole::Voter)));
            }
        }
        let admission = Admission::read(&*store).unwrap();
        if admission.is_member(&me) && !admission.is_declared(&me, raft_id, own.profile.as_ref()) {
            self.change(n, FormationChange::Declare { peer: me, raft_id, profile: own.profile.clone() });
        } else if let Some(target) = survey.merge_target(&me, own) {
            self.change(n, FormationChange::Dissolve(vec![target.peer.to_owned()]));
        }
    }

    /// The peers of each cluster that has any.
    fn groups(&self) -> Vec<Vec<usize>> {
        let group =
            |id: &u64| Vec::from_iter((0..self.peers.len()).filter(|n| self.peers[*n].cluster == *id));
        Vec::from_iter(BTreeSet::from_iter(self.clusters.keys().map(group).filter(|group| !group.is_empty())))
    }
}
