//! Handles the notice that this peer's cluster was recovered without it.
//!
//! A member of the recovered cluster answers frames with the old cluster id with [`FrameBody::Recovered`].
//! The receiver compares that with its own log. If the new cluster has every user change that it knows of, it
//! stops, has its data set aside, and rejoins as a new learner. Otherwise the wrong survivor was recovered,
//! or a majority was alive after all. The peer then keeps running and reports the conflict: only the operator
//! can choose between the clusters, and acknowledged changes must never be discarded automatically.

use super::unknown_peers::unknown_member;
use super::{Driver, DriverOutput};
use crate::message::{self, FrameBody};
use crate::LOG;
use libp2p::PeerId;
use pinfold_base::error::Result;
use pinfold_state::{recoveries, Applied, Command, PinChange, RaftId};
use raft::eraftpb::EntryType;

/// Entries after the recovery point that are searched for user changes. A longer tail is assumed to have one.
const MAX_SCANNED_ENTRIES: u64 = 10_000;

/// What a member has learned about a recovery of its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecoveryNotice {
    /// The new cluster.
    pub into: u64,
    /// Whether the new cluster has every user change that this peer knows of.
    pub covered: bool,
    /// If not `covered`, the last local entry that the new cluster lacks.
    pub beyond: u64,
}

impl Driver {
    /// Notifies the sender if this cluster was recovered from `cluster_id`, and returns whether it was.
    pub(super) fn notify_recovered(
        &mut self,
        sender: PeerId,
        cluster_id: u64,
        (from, to): (RaftId, RaftId),
        out: &mut dyn DriverOutput,
    ) -> Result<bool> {
        let past = recoveries(&*self.state)?;
        let Some(recovery) = past.iter().find(|r| r.from == cluster_id) else { return Ok(false) };
        let body = if self.machine.was_removed_from(cluster_id, from)? {
            FrameBody::Removed
        } else {
            FrameBody::Recovered { into: self.settings.cluster_id, upto: recovery.upto }
        };
        out.send(&unknown_member(from, sender), from, message::encode_notice(cluster_id, to, from, &body));
        Ok(true)
    }

    /// Handles a recovery notice from a member of this peer's own cluster.
    pub(super) fn handle_recovered(&mut self, from: PeerId, into: u64, upto: Applied) -> Result<()> {
        let notice = self.compare(into, upto)?;
        if self.superseded == Some(notice) {
            return Ok(());
        }
        let ours = self.settings.cluster_id;
        if notice.covered {
            log::warn!(target: LOG, "peer {from} says that the cluster {ours:016x} lost its majority and was \
                recovered as {into:016x}, which includes everything this peer knows");
        } else {
            log::error!(
                target: LOG,
                "peer {from} says that the cluster {ours:016x} lost its majority and was recovered as {into:016x} \
                 from entry {}, but this peer has entries up to {}: you must decide which of the two clusters to \
                 give up; see docs/operations/lost-majority.md",
                upto.index,
                notice.beyond
            );
        }
        self.superseded = Some(notice);
        Ok(())
    }

    /// Compares the local log with that of a recovery into the cluster `into`, which ended at `upto`.
    ///
    /// The peer is covered if its last user change is not more up to date than `upto`, in Raft's sense: the
    /// new cluster then has all of its committed changes (see [`crate::recover`]). Empty election entries and
    /// bookkeeping do not count, so two old members that have just held an election are still covered.
    fn compare(&self, into: u64, upto: Applied) -> Result<RecoveryNotice> {
        let log = self.node.raft.store().log();
        let covered = RecoveryNotice { into, covered: true, beyond: 0 };
        let (mark, last) = (log.first_index() - 1, log.last_index());
        // A sole voter has every entry of its learners, unless its data is an older copy.
        if self.is_sole_voter() && upto.index >= mark && log.term(upto.index)? != Some(upto.term) {
            return Ok(RecoveryNotice { into, covered: false, beyond: last });
        }
        // The terms of such a copy prove nothing.
        let committed = self.node.raft.raft_log.committed;
        let fresher = |at: Applied| {
            (at.term, at.index) > (upto.term, upto.index) || at.index > upto.index && at.index <= committed
        };
        let mut index = last;
        while index > mark && last - index < MAX_SCANNED_ENTRIES {
            let Some(entry) = log.entries(index, index + 1, 0)?.pop() else { break };
            if !fresher(Applied { index, term: entry.term }) {
                return Ok(covered);
            }
            if entry.get_entry_type() == EntryType::EntryNormal && is_user_change(&entry.data) {
                return Ok(RecoveryNotice { into, covered: false, beyond: index });
            }
            index -= 1;
        }
        let term = log.term(index)?.unwrap_or(0);
        if index == mark && !fresher(Applied { index, term }) {
            return Ok(covered);
        }
        Ok(RecoveryNotice { into, covered: false, beyond: last })
    }
}

/// Whether an entry changes user data, as opposed to the cluster's own bookkeeping.
fn is_user_change(data: &[u8]) -> bool {
    !data.is_empty()
        && !matches!(
            Command::decode(data),
            Ok(Command::Member(_)
                | Command::Version(_)
                | Command::Trust(_)
                | Command::Formation(_)
                | Command::Pin(PinChange::Move(_))
                | Command::Timer(_)
                | Command::Handover(_)
                | Command::Kubo(_))
        )
}
