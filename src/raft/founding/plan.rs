//! The initial configuration that founders agree on, and the Paxos state that each of them persists.
//!
//! Both are written as text into `founding.json` and travel between peers; peer ids and addresses are text
//! here and become [`Member`]s when Raft starts. Whatever comes from the wire or the disk goes through
//! [`FoundingPlan::check`] before it is used.

use libp2p::PeerId;
use pinfold_base::error::{Error, Result};
use pinfold_state::{version, Member, RaftRole};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Maximum size of a founding set, in which every peer probes every other. Far above the number of voters.
pub const MAX_LISTED: usize = 64;
/// The format of [`FoundingRecord`].
pub const FORMAT: u32 = 1;

/// A proposal number: higher rounds win, the peer breaks the tie. No two proposals share one.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Ballot {
    pub round: u64,
    pub peer: String,
}

/// A fresh peer, as it would become a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Founder {
    /// Its libp2p identity.
    pub peer: String,
    pub raft_id: u64,
    pub name: String,
    /// Where it listens, without `/p2p/…`.
    pub addresses: Vec<String>,
    pub voter: bool,
    pub release: String,
}

impl Founder {
    /// This founder's member record at cluster version `version`.
    fn member(&self, version: u16) -> Result<Member> {
        let peer_id: PeerId = self.peer.parse().map_err(|e| {
            Error::invalid(format!("\"{}\" in a founding set is not a peer id: {e}", self.peer))
        })?;
        if self.raft_id == 0 {
            return Err(Error::invalid(format!("peer {peer_id} announces the invalid Raft id 0")));
        }
        let addresses = self.addresses.iter().filter_map(|a| a.parse().ok()).take(Member::MAX_ADDRESSES);
        let role = if self.voter { RaftRole::Voter } else { RaftRole::Learner };
        let member = Member {
            raft_id: self.raft_id,
            peer_id,
            name: self.name.clone(),
            addresses: addresses.collect(),
            role,
            version: match version < version::MEMBER_VERSIONS {
                true => String::new(),
                false => self.release.chars().take(Member::MAX_VERSION / char::MAX.len_utf8()).collect(),
            },
            // A witness sets this itself once it is a member (`Consensus::update_self`).
            witness: false,
        };
        // Normalise to the stored form: every founder must start with identical bytes.
        Member::decode(&member.encode())
    }
}

/// The initial configuration: the value that the listed peers agree on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundingPlan {
    /// The id of the cluster, random.
    pub cluster_id: u64,
    /// The cluster version that it begins with: the highest that all founders speak.
    pub version: u16,
    /// Its first members, sorted by peer id; a majority of the list or more.
    pub founders: Vec<Founder>,
}

impl FoundingPlan {
    /// A plan of these founders, sorted by peer id; the first `max_voters` of them vote.
    pub fn new<'a>(
        cluster_id: u64,
        founders: impl IntoIterator<Item = &'a Founder>,
        max_voters: usize,
    ) -> FoundingPlan {
        let founders: Vec<Founder> = founders
            .into_iter()
            .enumerate()
            .map(|(n, f)| Founder { voter: n < max_voters, ..f.clone() })
            .collect();
        let spoken = founders.iter().map(|f| version::spoken_by(&f.release)).min();
        FoundingPlan { cluster_id, version: spoken.unwrap_or(version::FIRST), founders }
    }

    /// The first members, as Raft and the state know them.
    ///
    /// # Errors
    /// [`pinfold_base::Kind::Invalid`] for an invalid id. Invalid addresses are skipped.
    pub fn members(&self) -> Result<Vec<Member>> {
        self.founders.iter().map(|f| f.member(self.version)).collect()
    }

    /// Whether a founder has this identity and Raft id.
    pub fn has(&self, peer: &str, raft_id: u64) -> bool {
        self.founders.iter().any(|f| f.peer == peer && f.raft_id == raft_id)
    }

    /// Checks that this plan is valid for the founding set `list`.
    pub fn check(&self, list: &[String]) -> Result<()> {
        let fail = |why: String| Err(Error::invalid(format!("an initial configuration was proposed {why}")));
        if self.cluster_id == 0 {
            return fail("with the invalid cluster id 0".into());
        }
        if !(version::FIRST..=version::SPOKEN).contains(&self.version) {
            return fail(format!(
                "for the cluster version {}, which this program does not speak",
                self.version
            ));
        }
        if self.founders.len() < majority(list.len()) {
            return fail(format!(
                "with {} of {} peers, which is not a majority",
                self.founders.len(),
                list.len()
            ));
        }
        if !self.founders.is_sorted_by(|a, b| a.peer < b.peer) {
            return fail("with a peer twice, or out of order".into());
        }
        if let Some(stranger) = self.founders.iter().find(|f| !list.contains(&f.peer)) {
            return fail(format!("with peer {}, which is not in the list", stranger.peer));
        }
        let members = self.members()?;
        let ids: BTreeSet<u64> = members.iter().map(|m| m.raft_id).collect();
        if ids.len() < members.len() {
            return fail("with one Raft id for two peers: a data folder was copied".into());
        }
        if !members.iter().any(|m| m.role == RaftRole::Voter) {
            return fail("without a voter".into());
        }
        Ok(())
    }
}

/// A peer's founding state, which is persisted before any message that depends on it is sent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundingRecord {
    pub format: u32,
    /// The Raft id of the data folder that this belongs to.
    pub raft_id: u64,
    /// The founding set, sorted. After founding, the last list that passed validation.
    pub list: Vec<String>,
    /// Lower ballots are rejected.
    pub promised: Ballot,
    pub accepted: Option<(Ballot, FoundingPlan)>,
    /// What was chosen, once known. It never changes.
    pub chosen: Option<FoundingPlan>,
    /// The peers of `--bootstrap` and `cluster.bootstrap` that this peer last started with, sorted.
    #[serde(default)]
    pub bootstrap: Vec<String>,
}

impl FoundingRecord {
    pub fn new(raft_id: u64, list: Vec<String>) -> Self {
        FoundingRecord { format: FORMAT, raft_id, list, ..FoundingRecord::default() }
    }
}

/// The smallest majority of `n`.
pub fn majority(n: usize) -> usize {
    n / 2 + 1
}
