//! Deliberate bugs in the Ready loop that the tests must detect ([`pinfold_base::planted`]). Without the
//! Cargo feature, these are no-ops.

use super::{sorted, Driver, DriverOutput};
use crate::membership;
use pinfold_base::error::Result;
use pinfold_base::planted::{self, Bug};
use pinfold_state::store::LogBatch;
use raft::eraftpb::{Entry, EntryType};
use raft::Ready;

impl Driver {
    pub(super) fn planted_in_reads(&mut self, name: &[u8]) {
        if planted::is(Bug::ReadWithoutQuorum) && self.leads() {
            self.reads.confirm(name, self.node.raft.raft_log.committed);
        }
    }

    pub(super) fn planted_in_commits(&mut self) {
        if planted::is(Bug::LeaderCommitsAlone) && self.leads() {
            let ours = self.node.raft.raft_log.persisted;
            self.node.raft.raft_log.commit_to(ours);
        }
    }

    pub(super) fn planted_in_answers(&mut self, ready: &mut Ready, out: &mut dyn DriverOutput) {
        if planted::is(Bug::AnswersBeforeFlush) {
            self.send(ready.take_persisted_messages(), out);
        }
    }

    /// Returns the part of the batch that will be written too late.
    pub(super) fn planted_in_log(&mut self, batch: &mut LogBatch) -> Result<Option<LogBatch>> {
        if planted::is(Bug::VoteNotFlushed) {
            batch.hard_state.iter_mut().for_each(|hard| hard.vote = raft::INVALID_ID);
        }
        if planted::is(Bug::ConfChangeAtAppend) {
            self.count_changes(&batch.entries)?;
        }
        let late = planted::is(Bug::HardStateAfterAnswers);
        Ok(late.then(|| LogBatch { hard_state: batch.hard_state.take(), ..LogBatch::default() }))
    }

    pub(super) fn planted_after_log(
        &mut self,
        late: Option<LogBatch>,
        ready: &mut Ready,
        out: &mut dyn DriverOutput,
    ) -> Result<()> {
        let Some(late) = late else { return Ok(()) };
        self.send(ready.take_persisted_messages(), out);
        self.node.raft.mut_store().append(late)
    }

    fn count_changes(&mut self, appended: &[Entry]) -> Result<()> {
        for entry in appended.iter().filter(|e| e.get_entry_type() != EntryType::EntryNormal) {
            let (_, change) = membership::decode_change(&entry.context)?;
            if let Ok(conf) = self.node.apply_conf_change(&membership::conf_change(&change)) {
                self.node.raft.mut_store().set_conf(sorted(&conf));
            }
        }
        Ok(())
    }
}
