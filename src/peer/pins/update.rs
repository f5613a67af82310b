//! The pin that `pin update` makes from the options of another.

use super::amend::{keep_alive, PROVISIONAL_KEY};
use super::options::PinOptions;
use super::parts::PART_OF_KEY;
use super::{check_expiry, PinService, NOT_PINNED};
use crate::timers::Timers;
use cid::Cid;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::boxed;
use pinfold_base::types::{PinType, FOLLOW_KEY, SUCCEEDS_KEY};
use pinfold_state::tree::publicity::has_public_claim;
use pinfold_state::tree::{computed_folders, direct_pins, live_mark, Lookup as _, Tree, Viewer, ROOT};
use pinfold_state::{mark_in, version, ClaimShares, Pin};

/// Whether `pin` was made from the plain pin of `source`, so that a repeated update must spare its added entries and
/// its upper pin.
pub fn succeeds_plain_pin(pin: &Pin, source: Cid) -> bool {
    pin.metadata.get(SUCCEEDS_KEY) == Some(&source.to_string())
}

/// The latest expiry among the claims that an update of this pin can end.
fn latest_expiry(source: &Pin, tree: &Tree) -> Result<Timestamp> {
    let is_requested = source.requests.iter().any(|request| !request.is_replaced());
    let mut latest = Some(source.expire_at).filter(|date| !date.is_zero() && !is_requested);
    if source.only_requested {
        tree.any_added(&source.cid, |path, added| {
            if path.area() == ROOT {
                latest = latest.zip(added.expires).map(|(known, own)| known.max(Timestamp::from_secs(own)));
            }
            Ok(latest.is_none())
        })?;
    }
    Ok(latest.unwrap_or(Timestamp::ZERO))
}

/// The mark that `pinfold public` or `private` has left on the requests and files, public before private.
fn shared_mark(shares: &ClaimShares) -> Option<bool> {
    [shares.requests, shares.files].into_iter().filter_map(|share| share?.public).max()
}

/// The mark of the added entries that are in common folders, public before private.
fn added_mark(tree: &Tree, pin: &Pin) -> Result<Option<bool>> {
    let mut mark = None;
    tree.any_added(&pin.cid, |path, added| {
        mark = mark.max(mark_in(&added.metadata).filter(|_| path.area() == ROOT && path.access().is_none()));
        Ok(mark == Some(true))
    })?;
    Ok(mark)
}

/// An update does not shorten the life of a claim that its target has already, unless it names an expiry.
pub fn keep_later_expiry(pin: &mut Pin, old: &Pin, options: &PinOptions) {
    let mode = pin.mode;
    if options.expire_at.is_none() {
        keep_alive(pin, old);
    }
    pin.mode = mode;
}

impl PinService {
    /// A new pin copied from `source`, except for a name or expiry given in `options`.
    #[boxed]
    pub async fn updated(&self, cid: Cid, source: Cid, options: &PinOptions) -> Result<Pin> {
        self.local.catch_up().await?;
        let (tree, target) = (self.local.tree(), self.local.find(&cid)?);
        let record = self.local.find(&source)?.ok_or_else(|| Error::not_found(NOT_PINNED))?;
        if record.kind != PinType::Data {
            return Err(Error::invalid(format!("cannot update from {source}: it is not an ordinary pin")));
        }
        let is_shown = tree.shows(&record, &Viewer::Other)?;
        let mark = match &target {
            None if !is_shown => Some(false),
            target => self.updated_mark(&record, target.as_ref())?.filter(|is_public| is_shown || !is_public),
        };
        // The target has no pin that would show this mark.
        let inherits_mark = target.is_none() && tree.was_private_folder(&cid)?
            || self.local.cluster_version() >= version::PINS_OF_PRIVATE_FOLDERS
                && computed_folders::passes_on_mark(&tree, &cid, target.as_ref())?;
        let mark = if inherits_mark { Some(false) } else { mark };
        let is_successor = |target: Pin| {
            let is_only_upper = record.upper_pin().is_some()
                && record.requests.is_empty()
                && tree.needs(&source) == Ok(false);
            succeeds_plain_pin(&target, source) || is_only_upper && target.pin_update == Some(source)
        };
        let is_repeated = !record.has_own_pin() && target.is_some_and(is_successor);
        if is_repeated && options.name.is_empty() && options.expire_at.is_none() {
            // What is left of the source belongs to other claims.
            if let Some(pin) = self.local.find_plain(&cid)?.filter(|pin| !pin.only_requested) {
                return Ok(Pin { requests: Vec::new(), ..pin });
            }
        }
        let has_more = record.upper_claim().is_some() || tree.any_added(&source, |_, _| Ok(true))?;
        let spares_entries = is_repeated || record.has_own_pin() && has_more;
        let record = tree.without_upper_pin(record)?;
        let record = if record.is_only_replaced() { record.without_replacements() } else { record };
        let mut pin = Pin {
            cid,
            // Everybody sees the new pin, and must not learn a private CID from it.
            pin_update: is_shown.then_some(source),
            timestamp: Timestamp::now(),
            requests: Vec::new(),
            only_requested: false,
            expire_at: latest_expiry(&record, &tree)?,
            ..record
        };
        pin.drop_replacement_keys();
        pin.set_upper_claim(None);
        // The leader or a restore would end a pin with these keys for the sake of another.
        let is_passed_on = |key: &str| {
            ![FOLLOW_KEY, PART_OF_KEY, PROVISIONAL_KEY, SUCCEEDS_KEY].contains(&key)
                || options.metadata.contains_key(key)
        };
        pin.metadata.retain(|key, _| is_shown && is_passed_on(key));
        pin.metadata.extend(spares_entries.then(|| (SUCCEEDS_KEY.to_owned(), source.to_string())));
        pin.set_mark(mark);
        if !options.name.is_empty() || !is_shown {
            pin.name.clone_from(&options.name);
        }
        pin.expire_at = options.expire_at.unwrap_or(pin.expire_at);
        if let Some(old) = self.local.find_plain(&cid)?.filter(|old| !old.only_requested) {
            keep_later_expiry(&mut pin, &old, options);
        }
        check_expiry(&pin)?;
        Timers(&self.local).copy(source, cid, pin.expire_at.secs).await?;
        Ok(pin)
    }

    /// A public mark passes on only from the claim that is updated, and only while it is in force.
    fn updated_mark(&self, source: &Pin, target: Option<&Pin>) -> Result<Option<bool>> {
        let tree = self.local.tree();
        let shares = ClaimShares::of(&tree, source)?;
        let (is_public, is_private) = match shares.pin.map(|plain| plain.public) {
            Some(Some(is_public)) => (is_public, !is_public),
            // A plain pin without a mark shows that of the other claims.
            Some(None) => (false, shared_mark(&shares).max(added_mark(&tree, source)?) == Some(false)),
            None => self.marks_without_plain_pin(source, &shares)?,
        };
        // The successor is recursive too, although one block was asked for.
        let is_private = is_private || direct_pins::is_deepened(&tree, &source.cid)?;
        // The record does not show a private mark beside the public one of another claim.
        let mark =
            live_mark(&tree, source)?.filter(|mark| is_public || !mark).or(is_private.then_some(false));
        let Some(target) = target.filter(|_| mark.is_some()) else { return Ok(mark) };
        let own = live_mark(&tree, target)?;
        let has_own = own.is_some() || mark == Some(true) && !tree.shows(target, &Viewer::Other)?;
        Ok(if has_own && own != mark { own.filter(|is_public| !is_public) } else { mark })
    }

    /// Whether the other claims that an update is about are public, and whether they are private.
    fn marks_without_plain_pin(&self, source: &Pin, shares: &ClaimShares) -> Result<(bool, bool)> {
        let tree = self.local.tree();
        // An earlier update has joined the marks of all requests in its claim. Only its target shows which one passed on.
        let mut passed = Vec::new();
        for claim in source.replacements().filter(|claim| !claim.is_programs) {
            if let Some(target) = self.local.find(&claim.successor)? {
                passed.push(live_mark(&tree, &target)?);
            }
        }
        let is_added_in_private =
            added_mark(&tree, source)? == Some(false) && shared_mark(shares) != Some(true);
        let is_public = has_public_claim(source, &tree)?
            && !is_added_in_private
            && passed.iter().all(|mark| *mark == Some(true));
        let own = [shares.requests, shares.files].map(|share| share.and_then(|share| share.public));
        let is_private = is_added_in_private || passed.contains(&Some(false)) || own.contains(&Some(false));
        Ok((is_public, is_private && !is_public))
    }
}
