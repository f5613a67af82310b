//! [Upper claims](super::upper_pins) whose scope is *pending*, because their content could not be searched yet. See decision 35.
//!
//! The record of such a claim says that it is hidden, which is also the safe reading for exports and backups. A row in
//! [`Table::Meta`](crate::store::Table::Meta) has the scope that it gets if the leader finds nothing more.

use super::claims::Claims;
use super::codec::FORMAT_23;
use super::transaction::{ApplyResult, Transaction};
use super::tree::{Lookup, RestoreLookup};
use super::upper_pins::UpperScope;
use super::{Event, Pin};
use crate::store::record;
use cid::Cid;
use pinfold_base::error::{Error, Kind, Result};

/// Key prefix of the rows; the CID follows.
pub(super) const PREFIX: &[u8] = b"upper-pending/";

fn key(cid: &Cid) -> Vec<u8> {
    [PREFIX, &cid.to_bytes()].concat()
}

/// The widest scope that the upper claim of a record can still get, if that is pending.
pub fn widest(state: &impl Lookup, pin: &Pin) -> Result<Option<UpperScope>> {
    if pin.upper_claim().is_none_or(|claim| claim.scope != UpperScope::Hidden) {
        return Ok(None);
    }
    let scope = state.row(&key(&pin.cid))?.map(|row| record::decode(FORMAT_23, &row)).transpose();
    scope.map_err(|fault| fault.into_error("the pending scope of an upper pin", Kind::Corrupt))
}

/// Some of the CIDs with a pending scope, in order.
pub fn page(state: &impl Lookup, after: Option<&Cid>, limit: usize) -> Result<Vec<Cid>> {
    let rows = state.rows(PREFIX, &after.map(Cid::to_bytes).unwrap_or_default(), limit)?;
    let damaged = |_| Error::corrupt("the list of pending upper pins is damaged");
    rows.into_iter().map(|(key, _)| Cid::try_from(key).map_err(damaged)).collect()
}

/// A record as it would be without a pending upper pin; `None` if there would be no record.
pub fn without_pending_pin(state: &impl RestoreLookup, mut pin: Pin) -> Result<Option<Pin>> {
    if pin.upper_pin().is_none() || widest(state, &pin)?.is_none() {
        return Ok(Some(pin));
    }
    pin.set_upper_claim(None);
    pin.only_requested = true;
    let has_others =
        !pin.requests.is_empty() || state.needs(&pin.cid)? || state.restore_claim(&pin.cid)?.is_some();
    Ok(has_others.then_some(pin))
}

pub(super) fn set(txn: &mut Transaction, cid: &Cid, widest: Option<UpperScope>) -> Result<()> {
    txn.replace(key(cid), widest.map(|scope| record::encode(FORMAT_23, &scope)))
}

impl Claims {
    /// Has the upper claim show no more than `scope`, now and once it is settled.
    pub(super) fn narrow_upper_scope(&mut self, scope: UpperScope) {
        if scope == UpperScope::Hidden {
            self.settle_upper_scope(scope);
        }
        self.upper.iter_mut().for_each(|claim| claim.scope = claim.scope.max(scope));
        self.pending_scope = self.pending_scope.map(|widest| widest.max(scope));
    }

    /// Makes the scope pending, unless it is that already, or hidden.
    pub(super) fn defer_upper_scope(&mut self) {
        if let Some(claim) = self.upper.as_mut().filter(|claim| claim.scope != UpperScope::Hidden) {
            self.pending_scope = Some(std::mem::replace(&mut claim.scope, UpperScope::Hidden));
        }
    }

    /// Replaces a pending scope by the one that was `found`, or by the one from before if that shows less.
    pub(super) fn settle_upper_scope(&mut self, found: UpperScope) {
        if let Some((claim, widest)) = self.upper.as_mut().zip(self.pending_scope.take()) {
            claim.scope = widest.max(found);
            // Whoever has marked the pin could not know what it contains.
            if claim.scope == UpperScope::Hidden && claim.is_plain_pin() {
                self.shares.pin.iter_mut().for_each(|share| _ = share.public.take_if(|public| *public));
            }
        }
    }
}

/// Changes the scope of the upper claim on a CID, if there still is one.
pub(super) fn change(
    txn: &mut Transaction,
    cid: &Cid,
    edit: impl FnOnce(&mut Claims),
) -> ApplyResult<Option<Event>> {
    let Some(mut claims) = Claims::load(txn, cid)?.filter(|claims| claims.upper.is_some()) else {
        return Ok(None);
    };
    edit(&mut claims);
    claims.store(txn).map(Some)
}
