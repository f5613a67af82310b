//! Replacing the pin of an added folder without touching its entries.
//!
//! The entries of an added folder refer to the CID that it was added with. When some of its files are deleted
//! permanently, a pin of the remaining content takes over, and one row maps the old CID to it.

use super::apply::{changed, refuse, TreeEditor};
use super::{has_private_mark, rows, EntryId, LeaderNote, Lookup, StoredCid};
use crate::claims::Claims;
use crate::codec::{check_cid, FORMAT_9};
use crate::store::record;
use crate::transaction::{ApplyResult, Transaction};
use crate::{version, ClaimShares, Event, Pin};
use cid::Cid;
use pinfold_base::error::{Kind, Result};
use serde::{Deserialize, Serialize};

/// The pins behind a keeper. Serialized as is, so the fields must not change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bundle {
    /// The pin that currently keeps the entries.
    pub pin: StoredCid,
    /// Replaces `pin` once its holders have verified it. If equal to `pin`, per-file pins take over instead.
    pub next: Option<StoredCid>,
    /// The replaced pin, kept until the holders have verified `pin`.
    pub previous: Option<StoredCid>,
}

/// The keepers whose pin is being replaced.
pub fn unsettled(state: &impl Lookup) -> Result<Vec<(Cid, Bundle)>> {
    let mut found = Vec::new();
    for (key, row) in state.rows(rows::BUNDLE, b"", usize::MAX)? {
        let bundle = Bundle::decode(&row)?;
        if !bundle.is_settled() {
            found.push((rows::split_cid(&key)?, bundle));
        }
    }
    Ok(found)
}

/// The folders that were added with a CID, and whose files have since got pins of their own.
pub fn split_folders(state: &impl Lookup, cid: &Cid) -> Result<Vec<EntryId>> {
    let rows = state.rows(rows::SPLIT, b"", usize::MAX)?;
    let wanted = cid.to_bytes();
    rows.iter().filter(|(_, row)| *row == wanted).map(|(key, _)| Ok(rows::split_id(key)?.0)).collect()
}

/// Whether the files of a pin have a private mark, even if the public mark of another claim outweighs it for now.
pub(super) fn is_private(record: Option<&Pin>, state: &impl Lookup) -> Result<bool> {
    let Some(record) = record else { return Ok(false) };
    let files = ClaimShares::of(state, record)?.files;
    Ok(files.is_some_and(|files| files.public == Some(false)) || has_private_mark(state, Some(record))?)
}

/// Passes the private mark of a pin on to the pruned pins that are about to replace it.
pub(crate) fn mark_next_pins(txn: &mut Transaction, pin: &Cid) -> ApplyResult<Vec<Event>> {
    let mut events = Vec::new();
    if !txn.speaks(version::PRUNED_MARKS)? || !is_private(txn.pin(pin)?.as_ref(), &*txn)? {
        return Ok(events);
    }
    for keeper in txn.keepers(pin)? {
        let Some(next) = txn.bundle(&keeper)?.next.filter(|next| next.0 != *pin) else { continue };
        let Some(mut claims) = Claims::load(txn, &next.0)? else { continue };
        if let Some(files) = claims.shares.files.as_mut().filter(|files| files.public.is_none()) {
            files.public = Some(false);
            events.push(claims.store(txn)?);
        }
    }
    Ok(events)
}

impl Bundle {
    pub fn only(pin: Cid) -> Bundle {
        Bundle { pin: StoredCid(pin), next: None, previous: None }
    }

    pub fn splitting(pin: Cid) -> Bundle {
        Bundle { next: Some(StoredCid(pin)), ..Bundle::only(pin) }
    }

    pub fn is_splitting(&self) -> bool {
        self.next == Some(self.pin)
    }

    pub fn is_settled(&self) -> bool {
        self.next.is_none() && self.previous.is_none()
    }

    pub fn pins(&self) -> impl Iterator<Item = Cid> {
        let next = self.next.filter(|_| !self.is_splitting());
        [Some(self.pin), next, self.previous].into_iter().flatten().map(|cid| cid.0)
    }

    pub(super) fn decode(row: &[u8]) -> Result<Bundle> {
        record::decode(FORMAT_9, row).map_err(|fault| fault.into_error("a folder's pins", Kind::Corrupt))
    }

    pub(super) fn check(&self) -> Result<()> {
        self.pins().try_for_each(|cid| check_cid(&cid))
    }
}

impl TreeEditor<'_> {
    pub(super) fn rebundle(
        &mut self,
        keeper: &Cid,
        from: &Bundle,
        to: &Bundle,
        review: Option<Vec<u8>>,
    ) -> ApplyResult<()> {
        let is_outdated = review.is_some() && self.txn.note(LeaderNote::Review)? != review;
        if is_outdated || self.txn.bundle(keeper)? != *from || self.txn.pin(&to.pin.0)?.is_none() {
            return refuse(changed());
        }
        // The mark may be newer than the next pin.
        let events = mark_next_pins(self.txn, &from.pin.0)?;
        self.events.extend(events.into_iter().flat_map(|event| [event, Event::TrustChanged]));
        Ok(self.set_bundle(keeper, to)?)
    }

    /// Cancels a pending replacement, because a new entry may need content that the next pin lacks.
    pub(super) fn keep_bundle(&mut self, keeper: &Cid) -> Result<()> {
        let old = self.txn.bundle(keeper)?;
        if old.next.is_none() || old.is_splitting() {
            return Ok(());
        }
        self.set_bundle(keeper, &Bundle { next: None, ..old })?;
        self.ask_for_review()
    }

    /// Lets a keeper's own pin keep its entries again, because all of its content has just been stored.
    pub(super) fn unbundle(&mut self, keeper: &Cid) -> Result<()> {
        let old = self.txn.bundle(keeper)?;
        if old.pin.0 == *keeper {
            return self.keep_bundle(keeper);
        }
        self.set_bundle(keeper, &Bundle { previous: Some(old.pin), ..Bundle::only(*keeper) })
    }

    pub(super) fn set_bundle(&mut self, keeper: &Cid, to: &Bundle) -> Result<()> {
        let old = self.txn.bundle(keeper)?;
        for (bundle, value) in [(&old, None), (to, Some(Vec::new()))] {
            for pin in bundle.pins() {
                self.dirty_pins.entry(pin).or_default();
                if pin != *keeper {
                    self.txn.replace(rows::keeper(&pin, keeper), value.clone())?;
                }
            }
        }
        let row = (*to != Bundle::only(*keeper)).then(|| record::encode(FORMAT_9, to));
        self.txn.replace(rows::bundle(keeper), row)
    }
}
