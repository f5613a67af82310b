//! A sole voter needs nobody's vote, so nothing keeps it from leading when its data was put back from an older copy.
//! Only its learners can show that it has lost entries.

use super::Driver;
use crate::SOLE_VOTER_ROLLED_BACK;
use pinfold_base::advice::here;
use pinfold_base::error::{Error, Result};
use pinfold_state::RaftRole;
use raft::eraftpb::{EntryType, Message};

/// Lock tokens have 32 bits for the term, which is enough for half a million starts.
const MAX_SKIPPED_TERMS: u64 = 1 << 14;

impl Driver {
    pub(super) fn is_sole_voter(&self) -> bool {
        let voters = self.members.values().filter(|member| member.role == RaftRole::Voter);
        voters.map(|voter| voter.raft_id).eq([self.settings.raft_id])
    }

    /// Takes the lead without waiting for the election timeout. Raft takes entries of one index and term for equal,
    /// so a random term keeps two starts from the same data apart.
    pub(super) fn lead_alone(&mut self) -> Result<()> {
        if self.members.len() > 1 && !self.has_unapplied_member_change()? {
            let term = self.node.raft.term + self.settings.mix(3) % MAX_SKIPPED_TERMS;
            self.node.raft.become_follower(term, raft::INVALID_ID);
        }
        self.node
            .campaign()
            .map_err(|error| Error::internal(format!("Raft refuses to start an election: {error}")))
    }

    /// After a crash, the state may not know of other voters yet. A higher term would unseat their leader.
    fn has_unapplied_member_change(&self) -> Result<bool> {
        let log = self.node.raft.store().log();
        for index in self.applied.index + 1..=log.last_index() {
            if log
                .entries(index, index + 1, 0)?
                .iter()
                .any(|entry| entry.get_entry_type() != EntryType::EntryNormal)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Call this with the response of a peer that has committed an entry which this peer lacks.
    pub(super) fn check_not_rolled_back(&self, response: &Message) -> Result<()> {
        let learner = self.members.get(&response.from).filter(|_| self.leads() && self.is_sole_voter());
        learner.map_or(Ok(()), |learner| {
            Err(Error::corrupt(here(format!(
                "{:?} has an entry {} in its log that this peer lacks: {SOLE_VOTER_ROLLED_BACK}; run \
                 `pinfold state recover` on the board whose files you want, and on the other `pinfold state cleanup` \
                 before it joins again",
                learner.name, response.index
            ))))
        })
    }
}
