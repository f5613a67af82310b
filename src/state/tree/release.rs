//! Two operations that the leader proposes: giving an entry its own pin, and dropping one board's copy. Each
//! rechecks what the leader saw, and does nothing if that has changed.

use super::apply::TreeEditor;
use super::{Claim, EntryId, Lookup, Node, NodePath, ReplicationFactors, StoredCid, LINKED, REMOVED, ROOT};
use crate::claims::Claims;
use crate::transaction::ApplyResult;
use crate::{Pin, PinMode};
use cid::Cid;
use libp2p::PeerId;

impl NodePath {
    /// Whether its content must be kept: it is in the tree, in a link, or in Removed without having been
    /// unpinned.
    pub fn is_promised(&self) -> bool {
        [ROOT, REMOVED, LINKED].contains(&self.area())
            && !self.nodes().any(|node| node.terms.claim.is_unpinned())
    }
}

impl TreeEditor<'_> {
    /// The pin that keeps an entry, if that exists and keeps more than its root block.
    fn kept_by(&mut self, node: &Node) -> ApplyResult<Option<StoredCid>> {
        let Some(keeper) = node.keeper else { return Ok(None) };
        let pin = self.txn.bundle(&keeper.0)?.pin;
        Ok(self.txn.pin(&pin.0)?.filter(|record| record.mode == PinMode::Recursive).map(|_| pin))
    }

    pub(super) fn pin_own(
        &mut self,
        id: EntryId,
        kept_by: Option<StoredCid>,
        pin: Option<Pin>,
    ) -> ApplyResult<()> {
        let Some(mut path) = self.txn.path_to(id)?.filter(NodePath::is_promised) else { return Ok(()) };
        let fits = match &pin {
            Some(pin) => !path.node.is_folder() && path.node.cid() == Some(pin.cid),
            None => path.node.is_folder() && !path.above.is_empty(),
        };
        if !fits || self.kept_by(&path.node)? != kept_by {
            return Ok(());
        }
        let keeper = pin.as_ref().map(|pin| StoredCid(pin.cid));
        if let Some(pin) = pin {
            self.keep(pin)?;
        }
        self.unmark_added(&mut path.node)?;
        if keeper.is_some() && keeper == path.node.keeper {
            return Ok(());
        }
        // The folders that it was added with no longer have all their content in that pin.
        self.demote_above(&mut path)?;
        for folder in path.above.iter_mut().filter(|folder| folder.content.is_some()) {
            folder.entry.content = None;
            self.write(folder)?;
        }
        self.demote(&mut path)?;
        let mut new = path.node.clone();
        new.entry.keeper = keeper;
        new.entry.content = new.content.filter(|_| keeper.is_some());
        new.entry.terms.claim = Claim::Ordinary;
        self.mark_pins_dirty(&path.node, true);
        self.ask_for_review()?;
        Ok(self.rewrite(&path.node, &new)?)
    }

    pub(super) fn drop_copy(&mut self, cid: &Cid, board: PeerId, verified: &[PeerId]) -> ApplyResult<()> {
        let Some(mut claims) = Claims::load(self.txn, cid)? else { return Ok(()) };
        let pin = &mut claims.record;
        let mut holders = if pin.is_everywhere() { self.txn.holders()? } else { pin.allocations.clone() };
        let is_held = holders.contains(&board);
        holders.retain(|holder| *holder != board);
        let is_safe = !verified.is_empty() && verified.iter().all(|peer| holders.contains(peer));
        let Some(files) = claims.shares.files.as_mut().filter(|_| pin.is_only_filed() && is_held && is_safe)
        else {
            return Ok(());
        };
        let copies = i32::try_from(holders.len()).unwrap_or(i32::MAX);
        files.copies = ReplicationFactors(copies, copies);
        (pin.replication_min, pin.replication_max, pin.allocations) = (copies, copies, holders);
        self.events.push(claims.store(self.txn)?);
        // A file may have been restored meanwhile.
        Ok(self.ask_for_review()?)
    }
}
