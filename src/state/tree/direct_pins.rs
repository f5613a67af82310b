//! Direct pins that files or requests have made recursive, because a CID has one record with one mode.
//!
//! Such a pin was asked for one block, so it must never publish the rest. It usually gets a private mark. That would hide
//! common files too, so while there are any, or while the place of the files is still open, the pin is only *deepened*: it
//! has no mark, and its content is public only if the files are. That ends when somebody asks for a recursive pin.
//!
//! A request asks for all of the content too, but it can end. So the pin stays deepened, and is *requested* until then.

use super::apply::TreeEditor;
use super::content::has_common_user;
use super::{
    deleted_files, rows, EntryKind, Lookup, NodePath, Op, RestoreLookup as _, StoredCid, Tree, ROOT, STAGED,
};
use crate::claims::Claims;
use crate::transaction::Transaction;
use crate::{version, Event, Pin};
use cid::Cid;
use pinfold_base::error::Result;

/// A link adds at least this many bytes to a block.
const SHORTEST_LINK: u64 = 36;

const REQUESTED: &[u8] = &[1];

fn key(pin: &Cid) -> Vec<u8> {
    [rows::DEEPENED, &pin.to_bytes()].concat()
}

/// What decides whether the content of a deepened pin is shared.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Deepening {
    /// It shares only what its files do.
    Files,
    /// It has requests, which share all of it.
    Requests,
}

/// `None` if a pin is not deepened.
pub fn deepening(state: &impl Lookup, pin: &Cid) -> Result<Option<Deepening>> {
    Ok(state.row(&key(pin))?.map(|row| if row == REQUESTED { Deepening::Requests } else { Deepening::Files }))
}

pub fn is_deepened(state: &impl Lookup, pin: &Cid) -> Result<bool> {
    Ok(deepening(state, pin)?.is_some())
}

pub fn depends_on_files(state: &impl Lookup, pin: &Cid) -> Result<bool> {
    Ok(deepening(state, pin)? == Some(Deepening::Files))
}

pub(crate) fn set_deepened(txn: &mut Transaction, pin: &Cid, on: bool) -> Result<()> {
    txn.replace(key(pin), on.then(Vec::new))
}

pub(crate) fn set_requested(txn: &mut Transaction, pin: &Cid) -> Result<()> {
    txn.replace(key(pin), Some(REQUESTED.to_vec()))
}

/// Whether a pin is deepened and shares nothing, although it has no private mark: its requests have ended.
pub fn is_withheld(state: &impl Lookup, pin: &Cid) -> Result<bool> {
    Ok(depends_on_files(state, pin)? && !state.needs(pin)?)
}

/// An export has no deepened pins. It marks one as private, unless a common folder has all of its content. Also returns
/// whether a restore can undo that, because the pin's requests deepen it again.
pub(super) fn for_export(tree: &Tree, mut pin: Pin) -> Result<(Pin, bool)> {
    let cid = pin.cid;
    if pin.only_requested || pin.mark() == Some(false) {
        return Ok((pin, false));
    }
    let Some(deepening) = deepening(tree, &cid)? else { return Ok((pin, false)) };
    let is_whole = |path: NodePath| Ok(path.shows_to_everybody(&cid));
    if pin.mark().is_none()
        && (deleted_files::may_be_missing(tree, &cid)? || !tree.any_user(&cid, is_whole)?)
    {
        pin.set_mark(Some(false));
    }
    Ok((pin, deepening == Deepening::Requests))
}

/// The kind of claim that asks for all of a pin's content.
#[derive(Clone, Copy)]
pub enum DeepClaim {
    Pin,
    Request,
}

/// The operation that follows such a claim, if the pin is deepened. There is none for content that may be private: only the
/// direct pin has let the claim pass. Blocks.
pub fn confirming_depth(tree: &Tree, pin: Cid, claim: DeepClaim) -> Result<Option<Op>> {
    let (op, needs) = match claim {
        DeepClaim::Pin => (Op::ConfirmDepth(StoredCid(pin)), version::UNFINISHED_FOLDERS),
        DeepClaim::Request => (Op::RequestDepth(StoredCid(pin)), version::REQUESTED_DEPTH),
    };
    let can_confirm =
        is_deepened(tree, &pin)? && tree.speaks(needs)? && tree.keeps_only_common_files(&pin)?;
    Ok(can_confirm.then_some(op))
}

fn is_single_block(path: &NodePath, pin: &Cid) -> bool {
    let file = &path.node;
    file.body == EntryKind::File
        && file.content.is_some_and(|content| {
            content.cid.0 == *pin && content.dag_size < file.size.saturating_add(SHORTEST_LINK)
        })
}

impl TreeEditor<'_> {
    /// Call this when the files of a pin have got their place.
    pub(super) fn recheck_direct_pin(&mut self, pin: Cid) -> Result<()> {
        if is_deepened(&*self.txn, &pin)? {
            self.dirty_pins.entry(pin).or_default();
        }
        Ok(())
    }

    pub(super) fn confirm_depth(&mut self, pin: &Cid) -> Result<()> {
        if is_deepened(&*self.txn, pin)? {
            self.events.extend(self.txn.pin(pin)?.map(|record| Event::Moved(record.into())));
            set_deepened(self.txn, pin, false)?;
        }
        Ok(())
    }

    pub(super) fn request_depth(&mut self, pin: &Cid) -> Result<()> {
        let Some(record) = self.txn.pin(pin)?.filter(Pin::has_open_request) else { return Ok(()) };
        if depends_on_files(&*self.txn, pin)? {
            self.events.push(Event::Moved(record.into()));
            set_requested(self.txn, pin)?;
        }
        Ok(())
    }

    pub(super) fn settle_direct_pin(&self, claims: &mut Claims) -> Result<()> {
        let (state, cid) = (&*self.txn, claims.record.cid);
        let was_direct = self.deepened.contains(&cid);
        if !was_direct && !claims.is_deepened || claims.is_requested {
            return Ok(());
        }
        let may_share = claims.shares.files.is_some_and(|files| files.public != Some(false));
        let is_for_everybody = may_share && has_common_user(state, &cid, &[ROOT])?;
        let newest = state.users(&cid, None, 1)?.pop().map_or(Ok(None), |id| state.path_to(id))?;
        let can_deepen = state.speaks(version::DEEPENED_PINS)?;
        let is_whole_pin = newest.as_ref().is_some_and(|path| is_single_block(path, &cid));
        if was_direct && is_for_everybody && (!can_deepen || is_whole_pin) {
            return Ok(());
        }
        let is_waiting =
            newest.is_some_and(|path| path.area() == STAGED) || state.restore_claim(&cid)?.is_some();
        let stays_unmarked = can_deepen && may_share && (is_for_everybody || is_waiting);
        match claims.shares.pin.as_mut() {
            Some(pin) if !was_direct => pin.public = (!stays_unmarked).then_some(false),
            Some(pin) if stays_unmarked && claims.shares.requests.is_none() && pin.public != Some(false) => {
                (pin.public, claims.is_deepened) = (None, true);
            }
            _ => claims.mark_pins_private(),
        }
        Ok(())
    }
}
