//! How many copies files have.

use super::claim_check::needs_pin;
use super::folder_copies::PinCopies;
use crate::{FileService, Files};
use cid::Cid;
use libp2p::PeerId;
use pinfold_allocator::repin::CopyState;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::boxed;
use pinfold_base::types::TrackerStatus;
use pinfold_peer::pins::options::PinOptions;
use pinfold_peer::pins::summary::{ReplicaSummary, RequestStatus};
use pinfold_peer::placement::blocks::ROOT_LOOKUP_TIMEOUT;
use pinfold_peer::placement::copies::{CopyCounts, HolderStatus};
use pinfold_state::tree::{Entry, Lookup as _, Node, NodePath, ReplicationFactors};
use pinfold_state::Pin;
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// Entries sampled to estimate the copies of a modified folder.
const SAMPLE: usize = 200;

fn worst_of(summaries: impl Iterator<Item = ReplicaSummary>) -> Option<ReplicaSummary> {
    summaries.min_by_key(|summary| (summary.status == RequestStatus::Pinned, summary.copies))
}

impl Files {
    pub(crate) fn default_copies(&self) -> ReplicationFactors {
        let (min, max) = self.service.pins.factors_or_defaults(&PinOptions::default());
        ReplicationFactors(min, max)
    }

    /// How many copies something should have.
    pub fn copies(&self, path: &NodePath) -> ReplicationFactors {
        path.copies().unwrap_or(self.default_copies())
    }

    /// About how many bytes still fit into a folder, by its quota and the boards' free space.
    pub fn free_space(&self, folder: &NodePath) -> Option<u64> {
        let mut free: Vec<u64> = self
            .service
            .metrics
            .latest("freespace")
            .iter()
            .filter_map(|metric| metric.value.parse().ok())
            .collect();
        free.sort_unstable();
        let copies = usize::try_from(self.copies(folder).0).unwrap_or(free.len()).min(free.len());
        // No board takes two copies, so whatever the emptiest ones hold, the others must hold the rest.
        let without = |emptiest: usize| {
            free[..free.len() - emptiest].iter().fold(0, |sum: u64, one| sum.saturating_add(*one))
                / (copies - emptiest) as u64
        };
        (0..copies).map(without).chain(folder.remaining_quota()).min()
    }

    pub(crate) fn check_copies(&self, copies: Option<ReplicationFactors>) -> Result<()> {
        let boards = self.service.local.holder_ids().len();
        match copies.and_then(|ReplicationFactors(min, _)| usize::try_from(min).ok()).filter(|min| *min > boards) {
            Some(min) => Err(Error::invalid(format!("{min} copies need {min} boards that hold files, but the cluster has {boards}: add a board first"))),
            None => Ok(()),
        }
    }

    pub(crate) fn check_min_boards(
        &self,
        what: &NodePath,
        min: Option<u16>,
        copies: ReplicationFactors,
    ) -> Result<()> {
        let Some(min) = min.map(i32::from) else { return Ok(()) };
        if min == 0 || (0..min).contains(&copies.1) {
            return Err(Error::invalid(format!(
                "an upload to {:?} cannot wait for {min} boards: choose a number between 1 and its number of copies",
                what.path()
            )));
        }
        self.check_copies(Some(ReplicationFactors(min, min)))
    }

    /// Allocates a pin of content that the cluster has already. The pin starts out on every board that has
    /// the content, since the claim that keeps it there may end at any moment; the leader drops surplus
    /// copies once the others are verified.
    pub(crate) async fn placed_with_content(&self, pin: Pin) -> Result<Pin> {
        let FileService { local, pins, placement, .. } = &*self.service;
        let existing = local.find(&pin.cid)?;
        let mut boards = if pin.is_everywhere() {
            Vec::new()
        } else {
            placement.boards_with(&pin.cid, ROOT_LOOKUP_TIMEOUT).await
        };
        let preferred = [&boards[..], &[local.me()]].concat();
        let mut pin = pins.placed(pin, existing.as_ref(), &preferred).await?;
        boards.retain(|board| !pin.allocations.contains(board));
        pin.allocations.extend(boards);
        Ok(pin)
    }

    /// The pin that keeps an entry.
    pub(crate) fn keeper_of(&self, entry: &Entry) -> Result<Option<Pin>> {
        entry.keeper.map_or(Ok(None), |keeper| self.service.local.find(&self.tree.bundle(&keeper.0)?.pin.0))
    }

    /// The pins behind a node and its first entries; `None` if a file among those has no pin.
    fn pins_of(&self, node: &Node) -> Result<Option<Vec<Pin>>> {
        let mut keepers = BTreeSet::new();
        let below = self.tree.walk(node.id).take(if node.content.is_some() { 0 } else { SAMPLE });
        for found in [Ok(node.clone())].into_iter().chain(below.map(|found| found.map(|(_, node)| node))) {
            let node = found?;
            match node.keeper {
                Some(keeper) => drop(keepers.insert(keeper.0)),
                None if !node.is_folder() && needs_pin(&node) => return Ok(None),
                None => {}
            }
        }
        keepers.iter().map(|keeper| self.service.local.find(&self.tree.bundle(keeper)?.pin.0)).collect()
    }

    /// Whether [`Files::sampled_summary`] leaves out some of a folder's entries.
    pub fn exceeds_sample(&self, node: &Node) -> bool {
        node.content.is_none() && self.tree.walk(node.id).nth(SAMPLE).is_some()
    }

    /// A summary that no holder has reported: of content without a pin, or of an empty folder.
    fn assumed_summary(&self, status: RequestStatus) -> ReplicaSummary {
        let wanted = u16::try_from(self.service.local.holder_ids().len()).unwrap_or(u16::MAX);
        let copies = if status == RequestStatus::Pinned { wanted } else { 0 };
        ReplicaSummary { status, copies, wanted, silent: 0, retrying: false }
    }

    /// A node's copies. For a folder, reports the pin with the fewest.
    #[boxed]
    pub async fn replica_summary(&self, node: &Node) -> Result<ReplicaSummary> {
        if !self.exceeds_sample(node) {
            return self.sampled_summary(node).await;
        }
        let (mut worst, mut is_settled) = (None, true);
        self.visit_copies(node, &mut |copies| {
            let summary = match copies {
                PinCopies::Counted(summary) => summary,
                PinCopies::Unpinned => self.assumed_summary(RequestStatus::Failed),
                PinCopies::Unsettled => {
                    is_settled = false;
                    return;
                }
            };
            worst = worst_of(worst.into_iter().chain([summary]));
        })
        .await?;
        let best_status = if is_settled { RequestStatus::Pinned } else { RequestStatus::Queued };
        let mut worst = worst.unwrap_or_else(|| self.assumed_summary(best_status));
        if worst.status == RequestStatus::Pinned {
            worst.status = best_status;
        }
        Ok(worst)
    }

    /// Like [`Files::replica_summary`], but quick enough for a listing, because it goes by a folder's first entries.
    #[boxed]
    pub async fn sampled_summary(&self, node: &Node) -> Result<ReplicaSummary> {
        let mut pins = self.pins_of(node)?;
        if let Some(now) = self.tree.node(node.id)?.filter(|_| pins.is_none()) {
            // Another pin may have taken over since the node was read.
            pins = self.pins_of(&now)?;
        }
        let Some(pins) = pins else { return Ok(self.assumed_summary(RequestStatus::Failed)) };
        let worst = worst_of(self.summaries_of(&pins).await.into_iter());
        Ok(worst.unwrap_or_else(|| self.assumed_summary(RequestStatus::Pinned)))
    }

    /// Whether any board has a complete copy of a pin. `known` caches the results.
    pub(crate) async fn has_copy(&self, pin: &Pin, known: &mut HashMap<Cid, bool>) -> bool {
        if let Some(has_copy) = known.get(&pin.cid) {
            return *has_copy;
        }
        let has_copy =
            self.summaries_of(std::slice::from_ref(pin)).await.iter().all(|summary| summary.copies > 0);
        known.insert(pin.cid, has_copy);
        has_copy
    }

    /// The copies of up to [`MAX_BATCH`](pinfold_state::Command::MAX_BATCH) pins, with one call to each
    /// board.
    pub(crate) async fn summaries_of(&self, pins: &[Pin]) -> Vec<ReplicaSummary> {
        let (consensus, mut asked) = (self.service.local.consensus(), BTreeMap::<PeerId, Vec<Cid>>::new());
        let members = consensus.members();
        for member in members.iter().filter(|member| consensus.answers(member)) {
            for pin in pins.iter().filter(|pin| member.is_to_hold(pin)) {
                asked.entry(member.peer_id).or_default().push(pin.cid);
            }
        }
        let held = self.service.placement.held_by(asked).await;
        let summary = |pin: &Pin| {
            let reported = members.iter().filter(|member| member.is_to_hold(pin)).map(|member| {
                match held.get(&(member.peer_id, pin.cid)) {
                    Some(CopyState::Pinned) => TrackerStatus::Pinned,
                    Some(CopyState::Coming) => TrackerStatus::Pinning,
                    Some(CopyState::Failed) => TrackerStatus::PinError,
                    Some(CopyState::Unknown) | None => TrackerStatus::ClusterError,
                }
            });
            ReplicaSummary::of(CopyCounts::of(
                pin.replication_min,
                reported.map(|status| HolderStatus { status, attempts: 0 }),
            ))
        };
        pins.iter().map(summary).collect()
    }
}
