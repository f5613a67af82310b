//! The tree as a reason to keep a pin.
//!
//! A pin that only the tree needs is an ordinary record with `only_requested` set and no requests, so allocation, failover and
//! status treat it like any other.

use super::apply::{refuse, Editor};
use super::{Factors, Lookup, Node, StoredCid, Trail, DISCARDED};
use crate::clock::Timestamp;
use crate::error::Error;
use crate::input::raw;
use crate::state::codec::{check_cid, to_peer};
use crate::state::draft::{Draft, Failure, Step};
use crate::state::{requests, Command, Event, Pin, PinMode, RequestId};
use crate::store::Table;
use cid::Cid;
use std::sync::Arc;

/// Deletes the entries of a pin that is being removed.
pub(in crate::state) fn erase(draft: &mut Draft, cid: &Cid) -> Step<Vec<Event>> {
    let mut editor = Editor::new(draft, None);
    while editor.draft.needs(cid)? {
        editor.erase(cid)?;
    }
    editor.finish()
}

impl Editor<'_> {
    pub(super) fn check_pins(&mut self, node: &Node) -> Step<()> {
        for cid in node.pins() {
            if self.draft.get(Table::Pins, &cid.to_bytes())?.is_none() {
                return refuse(Error::not_found(format!(
                    "the content of {:?} was unpinned: add it again",
                    node.name
                )));
            }
        }
        Ok(())
    }

    pub(super) fn keep(&mut self, new: Pin) -> Step<()> {
        self.loosened.entry(new.cid).or_default();
        let pin = match self.draft.pin(&new.cid)? {
            None => Pin { requests: Vec::new(), only_requested: true, expire_at: Timestamp::ZERO, ..new },
            Some(old) => old,
        };
        let pin = Pin { mode: PinMode::Recursive, ..pin };
        self.draft.put_pin(&pin)?;
        // For an existing pin too: holders that had lost the content try again.
        self.events.push(Event::Pinned(Arc::new(pin)));
        Ok(())
    }

    pub(super) fn purge(&mut self) -> Step<()> {
        // Each folder with the key up to which it is done: reading from its start would pass all deleted rows again.
        let mut open = vec![(DISCARDED, Vec::new())];
        for _ in 0..Command::MAX_BATCH {
            let Some((folder, after)) = open.last_mut() else { break };
            let done = match self.draft.children(*folder, after, 1)?.pop() {
                Some(node) => {
                    after.clone_from(&node.key);
                    open.extend(node.is_folder().then(|| (node.id, Vec::new())));
                    Some(node.id).filter(|_| !node.is_folder())
                }
                None => open.pop().map(|(id, _)| id).filter(|id| *id != DISCARDED),
            };
            if let Some(id) = done {
                let trail = self.indexed(id)?;
                self.delete(trail)?;
            }
        }
        Ok(())
    }

    pub(super) fn erase(&mut self, cid: &Cid) -> Step<()> {
        for id in self.draft.users(cid, None, Command::MAX_BATCH)? {
            let trail = self.indexed(id)?;
            let is_kept = trail.node.keeper == Some(StoredCid(*cid));
            if is_kept && (!trail.node.is_folder() || self.draft.is_empty(id)?) {
                self.delete(trail)?;
                continue;
            }
            let mut new = trail.node.clone();
            new.entry.preview = None;
            if is_kept {
                (new.entry.keeper, new.entry.content) = (None, None);
            }
            self.rewrite(&trail.node, &new)?;
        }
        self.loosened.remove(cid);
        Ok(())
    }

    pub(super) fn split(&mut self, cid: &Cid) -> Step<()> {
        let Some(whole) = self.draft.pin(cid)? else { return Ok(()) };
        for id in self.draft.users(cid, None, Command::MAX_BATCH)? {
            let old = self.indexed(id)?.node;
            if old.keeper != Some(StoredCid(*cid)) {
                continue;
            }
            let mut new = old.clone();
            new.entry.content = old.content.filter(|_| !old.is_folder());
            // A CID too long to be pinned contains its content.
            new.entry.keeper = new.cid().filter(|own| check_cid(own).is_ok()).map(StoredCid);
            if let Some(StoredCid(own)) = new.keeper {
                self.keep(Pin {
                    // The pins of private files have no names.
                    name: if whole.name.is_empty() { String::new() } else { raw::shown(&old.name) },
                    replication_min: whole.replication_min,
                    replication_max: whole.replication_max,
                    allocations: whole.allocations.clone(),
                    ..Pin::new(own, whole.timestamp)
                })?;
            }
            self.rewrite(&old, &new)?;
        }
        self.loosened.entry(*cid).or_default();
        Ok(self.ask_for_review()?)
    }

    pub(super) fn copies(&mut self, cid: &Cid, factors: Factors, holders: &[Vec<u8>]) -> Step<()> {
        let Some(mut pin) = self.draft.pin(cid)? else { return Ok(()) };
        let factors = match pin.is_only_filed() {
            true => factors,
            false => factors.highest(pin.factors()),
        };
        Factors(pin.replication_min, pin.replication_max) = factors;
        for holder in holders {
            let holder = to_peer(holder)?;
            if !pin.allocations.contains(&holder) {
                pin.allocations.push(holder);
            }
        }
        if pin.is_everywhere() {
            pin.allocations.clear();
        } else if pin.allocations.is_empty() {
            return Ok(());
        }
        pin.check().map_err(Failure::Answer)?;
        self.draft.put_pin(&pin)?;
        self.events.push(Event::Moved(Arc::new(pin)));
        Ok(())
    }

    pub(super) fn take_over(&mut self, cid: &Cid, id: u64) -> Step<()> {
        let has_it =
            |pin: Pin| id == 0 && !pin.only_requested || pin.requests.iter().any(|known| known.id == id);
        if self.draft.pin(cid)?.is_some_and(has_it) && self.draft.needs(cid)? {
            self.events.push(requests::end(self.draft, &RequestId { cid: *cid, id })?);
        }
        Ok(())
    }

    /// Removes the pins whose last reason has gone.
    pub(super) fn release(&mut self) -> Step<()> {
        for (cid, was_part) in std::mem::take(&mut self.loosened) {
            if self.draft.needs(&cid)? {
                if was_part {
                    self.ask_for_review()?;
                }
                continue;
            }
            if let Some(pin) = self.draft.pin(&cid)?.filter(Pin::is_only_filed) {
                self.events.push(requests::leave(self.draft, pin)?);
            }
        }
        Ok(())
    }

    fn indexed(&self, id: super::Id) -> Step<Trail> {
        Ok(self
            .draft
            .trail(id)?
            .ok_or_else(|| Error::corrupt(format!("entry {id} of the file tree is missing")))?)
    }

    fn delete(&mut self, trail: Trail) -> Step<()> {
        let node = self.detach(trail)?;
        for cid in node.pins() {
            *self.loosened.entry(cid).or_default() |= node.is_bundled() && !node.is_folder();
        }
        Ok(())
    }
}
