//! The claim that keeps a replaced pin until its successor has its copies. See decision 60.
//!
//! The claim is stored as a [`PinRequest`] that is marked as replaced, which no client can do, and names the
//! successor in its metadata. An index lists the CIDs that have such claims. They end like any request.

use super::claims::{mark_in, ClaimShare, Claims};
use super::codec::{check_cid, FORMAT_18};
use super::family::{self, CommandFamily, CommandTag, EncodedCommand};
use super::requests::{self, PinV5, MAX_REQUEST_METADATA, MAX_REQUEST_NAME};
use super::transaction::{ApplyError, ApplyResult, Transaction};
use super::tree::{EntryId, Lookup, StoredCid, Viewer, REMOVED, ROOT};
use super::upper_pins::UpperScope;
use super::{codec, names, version, Event, Outcome, Pin, PinRequest, RequestId};
use cid::Cid;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_base::types::{PinMode, FOLLOW_KEY, PUBLIC_KEY, REPLACED_BY_KEY};
use serde::{Deserialize, Serialize};

/// The metadata key of the claim's expiry, in seconds since 1970.
const EXPIRES_KEY: &str = "pinfold.replaced-until";
/// The metadata key of the id of the added entry that the claim comes from.
const ENTRY_KEY: &str = "pinfold.replaced-entry";
/// Set if the claim comes from a restricted folder. It then shows its content to nobody.
const HIDDEN_KEY: &str = "pinfold.replaced-hidden";
/// Set if the plain pin is a direct one, which the record shows only once the claim has ended.
const DIRECT_KEY: &str = "pinfold.replaced-beside-direct";
/// Set if a program has replaced its own request, so that no `pin update` redirects the claim.
const REQUEST_KEY: &str = "pinfold.replaced-request";
/// Larger metadata is not passed on to the claim, which needs room for its own keys.
const MAX_INHERITED: usize = MAX_REQUEST_METADATA - 1_024;
const PREFIX: &[u8] = b"replaced/";
const REPLACE: CommandTag = (FORMAT_18, 0);

/// What is replaced. Serialized as is, so new variants must go at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplacedClaim {
    /// One request, or with 0 the plain pin. A claim that was replaced before gets the new successor.
    Request(u64),
    /// The plain pin and the requests. If all were replaced before, they get the new successor.
    Pin,
    /// An added entry, which the proposer ends afterwards.
    Entry(EntryId),
}

/// From [`version::REPLACEMENTS`] on.
#[derive(Clone, Debug, PartialEq)]
pub struct ReplacePin {
    pub old: Cid,
    pub claim: ReplacedClaim,
    pub successor: Cid,
    /// A request for the successor, as for [`RequestChange::Add`](super::RequestChange::Add). Without one,
    /// the successor must be pinned.
    pub request: Option<Box<Pin>>,
    /// The id of the new claim; never 0.
    pub id: u64,
    pub at: Timestamp,
}

/// A claim that waits for its successor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Replacement {
    pub id: RequestId,
    pub successor: Cid,
    /// When the pin or request was made that it stands for.
    pub created: Timestamp,
    /// In seconds since 1970.
    pub expires: Option<i64>,
    /// The added entry that was replaced, if it was one.
    pub entry: Option<EntryId>,
    /// The entry is restricted. It stays in Removed meanwhile, since its readers are recorded nowhere else.
    pub is_hidden: bool,
    /// It is known to come from a request of the pinning service.
    pub is_programs: bool,
}

impl Replacement {
    /// Whether its entry is restricted, even if only since it was replaced. The claim must then not outlast the
    /// entry, which alone records its readers.
    pub fn is_hidden_in(&self, tree: &impl Lookup) -> Result<bool> {
        let entry = self.entry.map_or(Ok(None), |id| tree.path_to(id))?;
        let access = entry.map_or(Ok(None), |path| tree.access(&path))?;
        Ok(self.is_hidden || !Viewer::Other.sees(access.as_ref()))
    }
}

impl PinRequest {
    fn has_flag(&self, key: &str) -> bool {
        self.metadata.contains_key(key) && self.successor().is_some()
    }

    fn entry(&self) -> Option<EntryId> {
        self.successor().and(self.metadata.get(ENTRY_KEY))?.parse().ok()
    }

    /// `None` unless this is the claim of a replaced pin.
    pub fn successor(&self) -> Option<Cid> {
        self.metadata.get(REPLACED_BY_KEY).filter(|_| self.is_replaced())?.parse().ok()
    }

    /// In seconds since 1970. Only the claim of a replaced pin can expire.
    pub fn expires(&self) -> Option<i64> {
        self.successor().and(self.metadata.get(EXPIRES_KEY))?.parse().ok()
    }
}

impl Pin {
    pub fn replacements(&self) -> impl Iterator<Item = Replacement> + '_ {
        self.requests.iter().filter_map(|request| {
            let id = RequestId { cid: self.cid, id: request.id };
            Some(Replacement {
                id,
                successor: request.successor()?,
                created: request.created,
                expires: request.expires(),
                entry: request.entry(),
                is_hidden: request.has_flag(HIDDEN_KEY),
                is_programs: request.has_flag(REQUEST_KEY),
            })
        })
    }

    /// Whether it has a claim that every reader of the pin list may know of.
    pub fn has_open_claim(&self) -> bool {
        self.has_open_pin() || self.has_open_request()
    }

    fn has_open_pin(&self) -> bool {
        !self.only_requested && self.upper_pin() != Some(UpperScope::Hidden)
    }

    pub(crate) fn has_open_request(&self) -> bool {
        self.requests.iter().any(|request| !request.has_flag(HIDDEN_KEY))
    }

    /// As [`Pin::has_open_claim`], but the claim of a replaced entry goes by that entry's present readers.
    pub fn has_open_claim_in(&self, tree: &impl Lookup) -> Result<bool> {
        Ok(self.has_open_pin() || self.has_open_request_in(tree)?)
    }

    pub(crate) fn has_open_request_in(&self, tree: &impl Lookup) -> Result<bool> {
        for request in self.requests.iter().filter(|request| !request.has_flag(HIDDEN_KEY)) {
            let entry = request
                .entry()
                .map_or(Ok(None), |id| tree.path_to(id))?
                .filter(|path| [ROOT, REMOVED].contains(&path.area()));
            if Viewer::Other.sees(entry.map_or(Ok(None), |path| tree.access(&path))?.as_ref()) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether its plain pin is a direct one, although the record is recursive for a replaced claim.
    pub fn is_direct_later(&self) -> bool {
        !self.only_requested && self.requests.iter().any(|request| request.has_flag(DIRECT_KEY))
    }

    /// The mode that its plain pin has asked for.
    pub fn own_mode(&self) -> PinMode {
        if self.is_direct_later() {
            PinMode::Direct
        } else {
            self.mode
        }
    }

    /// Whether it is recursive for more than replaced claims, and so refuses a direct pin.
    pub fn is_recursive_for_good(&self) -> bool {
        self.mode == PinMode::Recursive && !self.is_only_replaced() && !self.is_direct_later()
    }

    pub(super) fn set_direct_later(&mut self, is_direct: bool) {
        for claim in self.requests.iter_mut().filter(|request| request.successor().is_some()) {
            claim.metadata.remove(DIRECT_KEY);
            claim.metadata.extend(is_direct.then(|| (DIRECT_KEY.to_owned(), true.to_string())));
        }
    }

    /// Whether it was replaced, and has no other plain pin or request.
    pub fn is_only_replaced(&self) -> bool {
        self.only_requested && !self.requests.is_empty() && self.replacements().count() == self.requests.len()
    }

    /// Removes the metadata that a replacement has added, before a new pin is made from this record.
    pub fn drop_replacement_keys(&mut self) {
        self.metadata.retain(|key, _| {
            ![REPLACED_BY_KEY, EXPIRES_KEY, ENTRY_KEY, HIDDEN_KEY, DIRECT_KEY, REQUEST_KEY]
                .contains(&key.as_str())
        });
    }

    /// Turns a replaced pin back into a plain one. Lists are imported line by line, and the claim would end
    /// if its successor came later.
    #[must_use]
    pub fn without_replacements(mut self) -> Pin {
        self.requests.retain(|request| !request.has_flag(HIDDEN_KEY));
        if let Some(claim) =
            self.requests.iter().find(|request| self.only_requested && request.successor().is_some())
        {
            let mark = self
                .mark()
                .filter(|is_public| !is_public || self.is_only_replaced())
                .or(self.replaced_mark());
            (self.name, self.metadata) = (claim.name.clone(), claim.metadata.clone());
            self.set_mark(mark);
            let expiries: Option<Vec<i64>> = self.replacements().map(|claim| claim.expires).collect();
            self.expire_at =
                expiries.into_iter().flatten().max().map_or(Timestamp::ZERO, Timestamp::from_secs);
            self.only_requested = false;
            self.drop_replacement_keys();
        } else if !self.expire_at.is_zero() {
            let latest = self.replacements().try_fold(self.expire_at, |latest, claim| {
                Some(latest.max(Timestamp::from_secs(claim.expires?)))
            });
            self.expire_at = latest.unwrap_or(Timestamp::ZERO);
        }
        self.requests.retain(|request| request.successor().is_none());
        self
    }

    /// The mark of its replaced claims.
    pub fn replaced_mark(&self) -> Option<bool> {
        self.requests
            .iter()
            .filter(|request| request.successor().is_some())
            .filter_map(|request| mark_in(&request.metadata))
            .max()
    }

    /// The name that this pin followed until it was replaced.
    pub fn formerly_followed(&self) -> Option<&String> {
        self.requests
            .iter()
            .filter(|request| !self.has_own_pin() && request.successor().is_some())
            .find_map(|request| request.metadata.get(FOLLOW_KEY).filter(|name| !name.is_empty()))
    }

    /// The name that one of its replaced claims has followed.
    pub fn followed_by(&self, claim: RequestId) -> Option<&str> {
        let request = self.requests.iter().find(|request| request.id == claim.id)?;
        request.metadata.get(FOLLOW_KEY).map(String::as_str).filter(|name| !name.is_empty())
    }

    /// Returns whether a replaced claim had the expiry `from`.
    pub(super) fn move_replaced_expiry(&mut self, from: i64, to: i64) -> bool {
        let mut has_moved = false;
        for request in self.requests.iter_mut().filter(|request| request.expires() == Some(from)) {
            request.metadata.insert(EXPIRES_KEY.to_owned(), to.to_string());
            self.metadata.entry(EXPIRES_KEY.to_owned()).and_modify(|date| *date = to.to_string());
            has_moved = true;
        }
        has_moved
    }
}

/// The next CIDs that have a replaced claim, in key order.
pub fn replaced_pins(state: &impl Lookup, after: Option<&Cid>, limit: usize) -> Result<Vec<Cid>> {
    let rows = state.rows(PREFIX, &after.map(Cid::to_bytes).unwrap_or_default(), limit)?;
    rows.iter().map(|(key, _)| codec::to_cid("the cid of a replaced pin", key)).collect()
}

pub(super) fn update_index(txn: &mut Transaction, pin: &Pin) -> Result<()> {
    txn.replace([PREFIX, &pin.cid.to_bytes()].concat(), pin.replacements().next().map(|_| vec![FORMAT_18]))
}

/// The options of a claim that is being replaced.
struct FormerClaim {
    label: PinRequest,
    share: ClaimShare,
    entry: Option<EntryId>,
    expires: Option<i64>,
}

impl FormerClaim {
    fn take_plain(claims: &mut Claims) -> Option<FormerClaim> {
        let (share, expiry) = (claims.shares.pin?, claims.record.expire_at);
        // The replacement is about the other claims, and its own claim would show what the upper pin does not.
        let has_others = claims.shares.files.or(claims.shares.requests).is_some();
        if claims.is_unshared_upper_pin() || claims.is_upper_pin() && has_others {
            return None;
        }
        claims.unpin();
        Some(FormerClaim {
            label: PinRequest::own(&claims.record),
            entry: None,
            share,
            expires: (!expiry.is_zero()).then_some(expiry.secs),
        })
    }

    fn take_request(
        txn: &mut Transaction,
        claims: &mut Claims,
        label: PinRequest,
    ) -> ApplyResult<FormerClaim> {
        names::ended(txn, &claims.record, &label)?;
        claims.end_request(&label);
        let copies = claims.shares.requests.map_or(claims.record.factors(), |all| all.copies);
        Ok(FormerClaim {
            share: ClaimShare { copies, public: mark_in(&label.metadata) },
            entry: label.entry(),
            expires: label.expires(),
            label,
        })
    }

    /// An entry in Removed is refused. So is a restricted one, as long as some boards would show its claim.
    fn of_entry(txn: &Transaction, claims: &Claims, id: EntryId) -> Result<Option<FormerClaim>> {
        let path = txn.path_to(id)?.filter(|path| path.node.own_pin() == Some(claims.record.cid));
        let Some((path, files)) = path.zip(claims.shares.files) else { return Ok(None) };
        let is_hidden = path.access().is_some();
        let is_allowed = path.area() == ROOT && (!is_hidden || txn.speaks(version::HIDDEN_CLAIMS)?);
        Ok(path.node.terms.claim.added().filter(|_| is_allowed).map(|added| FormerClaim {
            label: PinRequest {
                name: if is_hidden { String::new() } else { added.name.clone() },
                metadata: if is_hidden {
                    [(HIDDEN_KEY.to_owned(), true.to_string())].into()
                } else {
                    added.metadata.clone()
                },
                ..PinRequest::own(&claims.record)
            },
            // Nothing would end the mark if the folder were restricted later.
            share: ClaimShare {
                public: if is_hidden {
                    mark_in(&added.metadata).filter(|is_public| !is_public)
                } else if path.node.folder == ROOT {
                    mark_in(&added.metadata)
                } else {
                    Some(false)
                },
                ..files
            },
            entry: Some(id),
            expires: added.expires,
        }))
    }

    fn joined(self, other: FormerClaim) -> FormerClaim {
        let share = ClaimShare {
            copies: self.share.copies.highest(other.share.copies),
            public: self.share.public.max(other.share.public),
        };
        FormerClaim {
            share,
            expires: self.expires.zip(other.expires).map(|(one, other)| one.max(other)),
            ..self
        }
    }

    fn into_request(self, change: &ReplacePin) -> PinRequest {
        let PinRequest { name, mut metadata, created, .. } = self.label;
        if metadata.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>() > MAX_INHERITED {
            metadata.clear();
        }
        for (key, value) in [
            (REPLACED_BY_KEY, Some(change.successor.to_string())),
            (EXPIRES_KEY, self.expires.map(|date| date.to_string())),
            (ENTRY_KEY, self.entry.map(|id| id.to_string())),
            (PUBLIC_KEY, self.share.public.map(|mark| mark.to_string())),
        ] {
            metadata.remove(key);
            metadata.extend(value.map(|value| (key.to_owned(), value)));
        }
        // A time of 0 is stored for a request that is not replaced.
        let replaced = change.at.max(Timestamp::from_secs(1));
        PinRequest {
            id: change.id,
            name: codec::cut(&name, MAX_REQUEST_NAME).to_owned(),
            metadata,
            created,
            replaced,
        }
    }
}

impl ReplacePin {
    /// Ends what is replaced, and returns its options.
    fn take_former(&self, txn: &mut Transaction, claims: &mut Claims) -> ApplyResult<Option<FormerClaim>> {
        let mut ended = claims.record.requests.clone();
        match self.claim {
            ReplacedClaim::Entry(id) => return Ok(FormerClaim::of_entry(txn, claims, id)?),
            ReplacedClaim::Request(id) => ended.retain(|request| request.id == id),
            ReplacedClaim::Pin if claims.record.is_only_replaced() => {
                if txn.speaks(version::RESTORED_DELETIONS)? {
                    ended.retain(|claim| !claim.has_flag(REQUEST_KEY));
                }
            }
            ReplacedClaim::Pin => ended.retain(|request| request.successor().is_none()),
        }
        let mut former = Vec::new();
        // An update may be a repetition, and so is never about an upper pin.
        if self.claim == ReplacedClaim::Request(0)
            || self.claim == ReplacedClaim::Pin && !claims.is_upper_pin()
        {
            former.extend(FormerClaim::take_plain(claims));
        }
        for request in ended {
            former.push(FormerClaim::take_request(txn, claims, request)?);
        }
        Ok(former.into_iter().reduce(FormerClaim::joined))
    }
}

impl CommandFamily for Box<ReplacePin> {
    type Model = ();

    const FORMAT: u8 = FORMAT_18;

    fn encode(&self) -> Vec<u8> {
        let (cids, request) =
            ([self.old, self.successor].map(StoredCid), self.request.as_deref().map(PinV5::of));
        family::encode(REPLACE, &(cids, self.claim, request, self.id, self.at.unix_nanos()))
    }

    fn decode(encoded: &EncodedCommand<'_>) -> Result<Option<Self>> {
        if encoded.form != REPLACE {
            return Ok(None);
        }
        let ([StoredCid(old), StoredCid(successor)], claim, request, id, at): (
            [_; 2],
            _,
            Option<PinV5<'_>>,
            _,
            _,
        ) = encoded.fields()?;
        let request = request.map(PinV5::into_pin).transpose()?.map(Box::new);
        Ok(Some(ReplacePin { old, claim, successor, request, id, at: Timestamp::from_unix_nanos(at) }.into()))
    }

    fn check(&self) -> Result<()> {
        check_cid(&self.old).and(check_cid(&self.successor))?;
        let fits = |pin: &Pin| pin.cid == self.successor && pin.requests.len() == 1;
        if self.id == 0 || self.old == self.successor || !self.request.as_deref().is_none_or(fits) {
            return Err(Error::invalid(
                "a replacement needs an id, another CID, and at most one request for that CID",
            ));
        }
        self.request.as_deref().map_or(Ok(()), Pin::check)
    }

    fn needs(&self) -> u16 {
        version::REPLACEMENTS
    }

    fn needs_disk_space(&self) -> bool {
        self.request.is_some()
    }

    fn apply(mut self, txn: &mut Transaction) -> ApplyResult<(Outcome, Vec<Event>)> {
        let is_programs = self.request.is_some()
            && matches!(self.claim, ReplacedClaim::Request(1..))
            && txn.speaks(version::RESTORED_DELETIONS)?;
        let mut events = Vec::from_iter(self.request.take().map(|pin| requests::add(txn, *pin)).transpose()?);
        let ReplacePin { old, successor, .. } = *self;
        if txn.pin(&successor)?.is_none() {
            return Err(ApplyError::Answer(Error::conflict(format!(
                "{old} stays pinned, because {successor} was unpinned meanwhile"
            ))));
        }
        let unknown = || ApplyError::Answer(Error::not_found(format!("no such request or pin for {old}")));
        let mut claims = Claims::load(txn, &old)?.ok_or_else(unknown)?;
        let former = self.take_former(txn, &mut claims)?.ok_or_else(unknown)?;
        claims.shares.requests =
            Some(ClaimShare::joined(claims.shares.requests, ClaimShare { public: None, ..former.share }));
        let mut claim = former.into_request(&self);
        claim.metadata.extend(is_programs.then(|| (REQUEST_KEY.to_owned(), true.to_string())));
        claims.record.requests.retain(|known| !(known.is_replaced() && known.is_alike(&claim)));
        claims.record.requests.push(claim);
        (claims.needs_label, claims.is_indexed) = (true, true);
        events.push(claims.store(txn)?);
        Ok((Outcome::Done, events))
    }

    fn is_one_of_many(key: &[u8]) -> bool {
        key.starts_with(PREFIX)
    }
}
