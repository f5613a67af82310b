//! The claims of restores. They keep content until its entries are back, and show it to nobody. See decision
//! 42. From [`version::HIDDEN_CLAIMS`](crate::version::HIDDEN_CLAIMS) on.
//!
//! Such a claim counts towards the files' [share](crate::ClaimShares) of a pin. These types are serialized as
//! is, so their fields must not change.

use super::apply::{refuse, TreeEditor};
use super::{rows, EntryId, Lookup, Op, StoredCid};
use crate::claims::{ClaimShare, Claims};
use crate::codec::{check_cid, FORMAT_19};
use crate::store::record;
use crate::transaction::ApplyResult;
use crate::{Event, Pin, PinMode};
use cid::Cid;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Kind, Result};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

const MAX_RESTORES: usize = 64;
/// The fingerprints of hidden files are spread over this many rows.
const BUCKETS: u16 = 1 << 10;
/// Most fingerprints in one step, and in one row.
pub const MAX_HIDDEN: usize = 1 << 14;

/// The same for every run that restores the same things from the same backup.
pub type RestoreId = u64;

/// Ids from this one up belong to imports from Kubo, which bring back nothing that a backup has.
pub const FIRST_IMPORT_ID: RestoreId = u64::MAX << 40;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreStep {
    /// Starts a restore, or notes that it is still running.
    Renew(RestoreId),
    /// Keeps the pin of this record, in place of any other restore.
    Claim { claim: RestoreClaim, record: Vec<u8> },
    /// Ends a claim, if it is still this restore's.
    Release(RestoreId, StoredCid),
    /// Forgets a restore that has no claims left.
    End(RestoreId),
    /// Notes that a link, token or public mark has come back or was ended, so that no restore brings it back later.
    /// Links and entries go by their ids, and pins and tokens by a hash. So does a run that another has superseded.
    NoteShared(EntryId),
    /// Hides the content with these [fingerprints](content_fingerprint) until no restore is unfinished. Blocks
    /// arrive before their claim, and the files inside a claimed folder have no pins.
    Hide(RestoreId, Vec<u64>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreClaim {
    pub restore: RestoreId,
    pub bytes: u64,
    /// Whether the pin is to be marked public once its entries are back.
    pub was_public: bool,
    /// Whether the pin is to be named after its entries, because the plain pin that named it is left out.
    pub needs_label: bool,
}

impl RestoreClaim {
    pub fn without_content(restore: RestoreId) -> RestoreClaim {
        RestoreClaim { restore, bytes: 0, was_public: false, needs_label: false }
    }

    /// Whether another restore than that of `wanted` has taken it, and has brought no content.
    pub fn is_contentless_beside(&self, wanted: &RestoreClaim) -> bool {
        self.restore != wanted.restore && self.bytes == 0
    }
}

/// What a restore or an import will do with a saved pin.
#[derive(Clone, Copy)]
pub struct PlannedClaim {
    pub claim: RestoreClaim,
    /// Whether the run may lack some of the pin's entries, and would release their content.
    pub is_partial: bool,
    /// Whether a pin that exists here is to get the claim's public mark too.
    pub marks_existing: bool,
}

impl PlannedClaim {
    /// Whether the claim has to be taken, given the pin's record and its `known` claim.
    pub fn is_needed(
        &self,
        pin: Option<&Pin>,
        known: Option<RestoreClaim>,
        tree: &impl Lookup,
    ) -> Result<bool> {
        let wanted = &self.claim;
        Ok(match (known, pin) {
            (Some(known), _) if known.restore == wanted.restore => true,
            (Some(known), _) => known.bytes <= wanted.bytes && !(self.is_partial && known.bytes == 0),
            (None, None) => true,
            // The end of a restore gives marks only to the pins that have a claim.
            (None, Some(pin)) if self.marks_existing && wanted.was_public && pin.mark().is_none() => true,
            (None, Some(pin)) => {
                pin.mode != PinMode::Recursive
                    || !tree.needs(&pin.cid)?
                    || super::deleted_files::is_noted_as_missing(tree, &pin.cid)?
            }
        })
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnfinishedRestore {
    /// When it was last at work, in nanoseconds since 1970.
    pub renewed: i64,
    pub pins: u64,
    pub bytes: u64,
}

/// The start of a CID's hash.
pub fn content_fingerprint(cid: &Cid) -> u64 {
    cid.hash().digest().first_chunk().map_or(0, |start| u64::from_be_bytes(*start))
}

/// What a restore hides, beside its content, to say that a pin is a folder with private files in it.
pub fn folder_fingerprint(pin: &Cid) -> u64 {
    !content_fingerprint(pin)
}

/// What a run hides to say that private content is [hidden garbage](super::hidden_garbage) only because it was refused.
pub fn refusal_fingerprint(cid: &Cid) -> u64 {
    content_fingerprint(cid) ^ 1
}

fn bucket_of(fingerprint: u64) -> u16 {
    (fingerprint >> (u64::BITS - BUCKETS.ilog2())) as u16
}

fn hidden_key(bucket: u16) -> Vec<u8> {
    [rows::RESTORE_HIDDEN, &bucket.to_be_bytes()].concat()
}

fn hidden_in(state: &(impl Lookup + ?Sized), bucket: u16) -> Result<Vec<u64>> {
    state.row(&hidden_key(bucket))?.as_deref().map_or(Ok(Vec::new()), decode)
}

fn is_hidden(state: &(impl Lookup + ?Sized), fingerprint: u64) -> Result<bool> {
    Ok(hidden_in(state, bucket_of(fingerprint))?.binary_search(&fingerprint).is_ok())
}

fn restore_key(id: RestoreId) -> Vec<u8> {
    [rows::RESTORE, &id.to_be_bytes()].concat()
}

fn claim_key(cid: &Cid) -> Vec<u8> {
    [rows::RESTORE_CLAIM, &cid.to_bytes()].concat()
}

fn shared_key(id: EntryId) -> Vec<u8> {
    [rows::RESTORED_SHARING, &id.to_be_bytes()].concat()
}

fn decode<T: DeserializeOwned>(row: &[u8]) -> Result<T> {
    record::decode(FORMAT_19, row).map_err(|fault| fault.into_error("the record of a restore", Kind::Corrupt))
}

/// Reads what restores have recorded.
pub trait RestoreLookup: Lookup {
    fn restores(&self) -> Result<Vec<(RestoreId, UnfinishedRestore)>> {
        self.rows(rows::RESTORE, b"", MAX_RESTORES)?
            .iter()
            .map(|(key, row)| Ok((rows::split_id(key)?.0, decode(row)?)))
            .collect()
    }

    fn restore_claim(&self, cid: &Cid) -> Result<Option<RestoreClaim>> {
        self.row(&claim_key(cid))?.as_deref().map(decode).transpose()
    }

    /// The next claims of all restores, in key order.
    fn restore_claims(&self, after: Option<&Cid>, limit: usize) -> Result<Vec<(Cid, RestoreClaim)>> {
        let rows = self.rows(rows::RESTORE_CLAIM, &after.map(Cid::to_bytes).unwrap_or_default(), limit)?;
        rows.iter().map(|(key, row)| Ok((rows::split_cid(key)?, decode(row)?))).collect()
    }

    /// Whether nothing but a restore keeps a pin.
    fn is_only_restored(&self, pin: &Pin) -> Result<bool> {
        Ok(pin.is_only_filed() && self.restore_claim(&pin.cid)?.is_some() && !self.needs(&pin.cid)?)
    }

    /// Whether a pin has a private mark that does not come with a restore's claim.
    fn has_own_private_mark(&self, pin: &Pin) -> Result<bool> {
        Ok(pin.mark() == Some(false) && !self.is_only_restored(pin)?)
    }

    /// Whether unfinished restores hide any content.
    fn hides_restored(&self) -> Result<bool> {
        Ok(!self.rows(rows::RESTORE_HIDDEN, b"", 1)?.is_empty())
    }

    /// See [`RestoreStep::Hide`].
    fn is_hidden_by_restore(&self, cid: &Cid) -> Result<bool> {
        is_hidden(self, content_fingerprint(cid))
    }

    /// See [`folder_fingerprint`]. Commands before 0.41.1 do not say.
    fn has_restored_private_files(&self, pin: &Cid) -> Result<bool> {
        is_hidden(self, folder_fingerprint(pin))
    }

    /// Whether private content was [refused](refusal_fingerprint), and has not been deleted for good since. Boards before 0.42 do not say.
    fn is_only_refused(&self, cid: &Cid) -> Result<bool> {
        is_hidden(self, refusal_fingerprint(cid))
    }

    /// A [`RestoreStep::NoteShared`] for each id, if the cluster version has it.
    fn noting_shared(&self, ids: impl IntoIterator<Item = EntryId>) -> Result<Vec<Op>> {
        let can_note = self.speaks(crate::version::HIDDEN_CLAIMS)?;
        Ok(ids.into_iter().filter(|_| can_note).map(|id| Op::Restore(RestoreStep::NoteShared(id))).collect())
    }

    /// See [`RestoreStep::NoteShared`].
    fn was_shared_again(&self, id: EntryId) -> Result<bool> {
        Ok(self.row(&shared_key(id))?.is_some())
    }
}

impl<L: Lookup> RestoreLookup for L {}

impl RestoreStep {
    pub(super) fn check(&self) -> Result<()> {
        match self {
            RestoreStep::Claim { record, .. } => {
                Pin::decode(record).map(drop).map_err(|error| Error::invalid(error.message()))
            }
            RestoreStep::Release(_, cid) => check_cid(&cid.0),
            RestoreStep::Hide(_, files) if files.len() > MAX_HIDDEN => {
                Err(Error::invalid(format!("one step can hide at most {MAX_HIDDEN} files")))
            }
            RestoreStep::Hide(..)
            | RestoreStep::Renew(_)
            | RestoreStep::End(_)
            | RestoreStep::NoteShared(_) => Ok(()),
        }
    }
}

impl TreeEditor<'_> {
    pub(super) fn restore(&mut self, step: RestoreStep) -> ApplyResult<()> {
        match step {
            RestoreStep::Renew(id) => {
                let known = self.unfinished(id)?;
                if known.is_none() && self.txn.restores()?.len() >= MAX_RESTORES {
                    return refuse(Error::too_large(format!(
                        "{MAX_RESTORES} restores are unfinished: end them with `pinfold restore --discard`"
                    )));
                }
                // A board that shares everything has to go by its list from now on.
                self.events.extend(known.is_none().then_some(Event::TrustChanged));
                Ok(self.put_unfinished(
                    id,
                    UnfinishedRestore { renewed: self.at.unwrap_or_default(), ..known.unwrap_or_default() },
                )?)
            }
            RestoreStep::Claim { claim, record } => self.claim_for_restore(claim, Pin::decode(&record)?),
            RestoreStep::Release(id, StoredCid(cid)) => match self.txn.restore_claim(&cid)? {
                Some(claim) if claim.restore == id => {
                    self.recheck_direct_pin(cid)?;
                    self.relabelled.extend(claim.needs_label.then_some(cid));
                    if claim.needs_label || !self.txn.needs(&cid)? {
                        self.dirty_pins.entry(cid).or_default();
                    }
                    Ok(self.set_restore_claim(&cid, Some(claim), None)?)
                }
                _ => Ok(()),
            },
            RestoreStep::End(id) if self.unfinished(id)?.is_some_and(|restore| restore.pins == 0) => {
                // Blocks may have arrived that never got a claim.
                self.expect_private()?;
                self.txn.replace(restore_key(id), None)?;
                if self.txn.restores()?.is_empty() {
                    for key in (0..BUCKETS).map(hidden_key) {
                        if self.txn.row(&key)?.is_some() {
                            self.txn.replace(key, None)?;
                        }
                    }
                }
                Ok(())
            }
            RestoreStep::Hide(id, files) => self.hide(id, &files),
            RestoreStep::End(_) => Ok(()),
            RestoreStep::NoteShared(id) => Ok(self.txn.replace(shared_key(id), Some(vec![FORMAT_19]))?),
        }
    }

    fn check_unfinished(&self, id: RestoreId) -> ApplyResult<()> {
        match self.unfinished(id)? {
            Some(_) => Ok(()),
            None => refuse(Error::not_found("the restore was discarded meanwhile: run it again")),
        }
    }

    fn hide(&mut self, id: RestoreId, files: &[u64]) -> ApplyResult<()> {
        self.check_unfinished(id)?;
        for added in files.chunk_by(|one, next| bucket_of(*one) == bucket_of(*next)) {
            let mut all = [&hidden_in(&*self.txn, bucket_of(added[0]))?, added].concat();
            all.sort_unstable();
            all.dedup();
            if all.len() > MAX_HIDDEN {
                return refuse(Error::too_large(
                    "unfinished restores have too many private files: end them with `pinfold restore \
                     --discard`, and restore in parts with --only",
                ));
            }
            self.txn.replace(hidden_key(bucket_of(added[0])), Some(record::encode(FORMAT_19, &all)))?;
        }
        Ok(())
    }

    /// Call this for private content that is deleted for good.
    pub(super) fn end_refusal(&mut self, cid: &Cid) -> Result<()> {
        let refusal = refusal_fingerprint(cid);
        let mut all = hidden_in(&*self.txn, bucket_of(refusal))?;
        match all.binary_search(&refusal) {
            Ok(at) if self.txn.speaks(crate::version::ENDING_REFUSALS)? => {
                all.remove(at);
                self.txn.replace(hidden_key(bucket_of(refusal)), Some(record::encode(FORMAT_19, &all)))
            }
            _ => Ok(()),
        }
    }

    fn claim_for_restore(&mut self, claim: RestoreClaim, mut new: Pin) -> ApplyResult<()> {
        self.check_unfinished(claim.restore)?;
        let cid = new.cid;
        new.set_mark(new.private_mark());
        match Claims::load(self.txn, &cid)? {
            Some(claims) if !self.txn.is_only_restored(&claims.record)? => self.keep(new)?,
            known => {
                let mut pin =
                    Pin { requests: Vec::new(), only_requested: true, expire_at: Timestamp::ZERO, ..new };
                if let Some(mut claims) = known {
                    claims.add_holders(&pin.allocations);
                    claims.shares.files = Some(ClaimShare::of(&pin));
                    pin.allocations = std::mem::take(&mut claims.record.allocations);
                    claims.record = pin;
                    pin = claims.keep(self.txn)?;
                } else {
                    self.txn.put_pin(&pin)?;
                }
                self.events.push(Event::Pinned(pin.into()));
            }
        }
        Ok(self.set_restore_claim(&cid, self.txn.restore_claim(&cid)?, Some(claim))?)
    }

    fn set_restore_claim(
        &mut self,
        cid: &Cid,
        old: Option<RestoreClaim>,
        new: Option<RestoreClaim>,
    ) -> Result<()> {
        for (claim, apply) in [(old, u64::wrapping_sub as fn(u64, u64) -> u64), (new, u64::wrapping_add)] {
            let Some(claim) = claim else { continue };
            let known = self.unfinished(claim.restore)?.unwrap_or_default();
            self.put_unfinished(
                claim.restore,
                UnfinishedRestore {
                    pins: apply(known.pins, 1),
                    bytes: apply(known.bytes, claim.bytes),
                    ..known
                },
            )?;
        }

        self.txn.replace(claim_key(cid), new.map(|claim| record::encode(FORMAT_19, &claim)))
    }

    fn unfinished(&self, id: RestoreId) -> Result<Option<UnfinishedRestore>> {
        self.txn.row(&restore_key(id))?.as_deref().map(decode).transpose()
    }

    fn put_unfinished(&mut self, id: RestoreId, restore: UnfinishedRestore) -> Result<()> {
        self.txn.replace(restore_key(id), Some(record::encode(FORMAT_19, &restore)))
    }
}
