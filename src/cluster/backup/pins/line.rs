//! One line of a restored pin list, and how it relates to the pin that the cluster has.

use super::{PinRestore, PROVISIONAL_FOR};
use crate::backup::StoredPart;
use bytes::Bytes;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::pins::ListEntry;
use pinfold_base::types::{PinJson, PUBLIC_KEY};
use pinfold_files::mark_id;
use pinfold_peer::pins::amend::PROVISIONAL_KEY;
use pinfold_peer::pins::parts::PART_OF_KEY;
use pinfold_state::tree::transfer::{has_entry_marks, lacks_entries, was_unchecked, was_withheld, WITHHELD};
use pinfold_state::tree::{Lookup as _, RestoreLookup as _, StoredCid};
use pinfold_state::upper_pins::{UpperClaim, UpperScope};
use pinfold_state::{transfer, version, Pin, PinMode};
use serde::Deserialize;
use serde_json::Value;

/// A line that is not committed yet.
pub(super) struct PendingLine {
    pub index: usize,
    text: Bytes,
    pub pin: Pin,
    pub is_public: bool,
    /// Whether the line or one of its requests has a public mark, or its entries bring one that a mark here may keep off.
    pub brings_mark: bool,
    /// Whether it was public by any claim, and comes back without that mark.
    pub loses_marks: bool,
    /// The cluster's existing pin for this CID.
    pub existing: Option<Pin>,
    pub has_content: bool,
    /// Whether only requests have kept it, so that its plain pin is to last only until they are back.
    pub awaits_requests: bool,
    /// Whether the existing pin is provisional, or only a restore's.
    pub is_interim: bool,
    /// Whether only files kept it in the backup.
    pub is_for_files: bool,
    /// Whether it gets its public mark back.
    pub may_mark: bool,
    /// Whether it needs a private mark if the backup lacks its private files.
    pub was_withheld: bool,
    /// What the claim of an upper cluster on its CID showed.
    pub upper_scope: Option<UpperScope>,
    /// Whether `pin` has the holders that were chosen here.
    pub is_placed: bool,
    /// Whether too few boards have room for it.
    pub is_short: bool,
    pub stored: Option<StoredPart>,
    pub bytes: u64,
}

fn not_a_pin() -> Error {
    Error::invalid("the line is not a pin")
}

/// The fields of a line that are no part of its pin.
#[derive(Default, Deserialize)]
struct LineExtras {
    stored: Option<StoredPart>,
    /// Set on the plain pin that an export has made of a replaced one.
    replaced_by: Option<StoredCid>,
    /// Set on the recursive pin that an export has made of a direct one with requests.
    #[serde(default)]
    was_direct: bool,
}

/// Whether a replaced claim of `existing` lasts at least as long as the saved one.
fn still_waits(existing: &Pin, saved: &Pin, successor: StoredCid) -> bool {
    let is_late_enough = |end| !saved.expire_at.is_zero() && end >= saved.expire_at.secs;
    existing
        .replacements()
        .any(|claim| claim.successor == successor.0 && claim.expires.is_none_or(is_late_enough))
}

impl PendingLine {
    pub fn number(&self) -> u64 {
        self.index as u64 + 1
    }

    pub fn is_new(&self) -> bool {
        self.existing.is_none() || self.is_interim
    }

    /// The minimum of copies after the restore. Only a new plain pin or request raises that of an existing pin.
    pub fn min_copies(&self) -> i32 {
        match &self.existing {
            Some(old) if old.only_requested && !self.is_for_files => {
                old.factors().highest(self.pin.factors()).0
            }
            old => old.as_ref().unwrap_or(&self.pin).replication_min,
        }
    }

    /// Whether the existing pin must be replaced, because it is provisional or too shallow.
    pub fn replaces(&self) -> bool {
        let is_too_shallow =
            |old: &Pin| old.own_mode() == PinMode::Direct && self.pin.mode == PinMode::Recursive;
        self.existing.as_ref().is_some_and(|old| self.is_new() || is_too_shallow(old))
    }

    /// Whether the command has left out the name, which is not the same as an empty one.
    pub fn lacks_name(&self) -> bool {
        #[derive(Deserialize)]
        struct Named {
            name: Option<String>,
        }
        self.pin.name.is_empty()
            && serde_json::from_slice(&self.text).is_ok_and(|Named { name }| name.is_none())
    }

    /// Whether the pin's entries may still need their public mark.
    pub fn is_marked_later(&self) -> bool {
        self.is_for_files && (self.is_new() || self.existing.as_ref().is_some_and(|old| old.mark().is_none()))
    }

    pub fn lacks_entries(&self) -> bool {
        lacks_entries(&self.text)
    }

    pub fn was_unchecked(&self) -> bool {
        was_unchecked(&self.text)
    }

    /// The line as `POST /pins` takes it. What it omits stays omitted, so that an existing pin keeps those options.
    pub fn to_entry(&self, is_provisional: bool) -> Result<ListEntry> {
        let json = if is_provisional {
            serde_json::to_value(self.pin.to_json())
        } else {
            serde_json::from_slice(&self.text)
        };
        let mut json = json.ok().filter(Value::is_object).ok_or_else(not_a_pin)?;
        json[WITHHELD] = (self.was_withheld && !is_provisional).into();
        if let Some(Value::Object(metadata)) = json.get_mut("metadata") {
            metadata.remove(PART_OF_KEY);
        }
        // The requests come back by themselves, so the plain pin does not stand for them, and keeps its expiry.
        if !self.pin.only_requested {
            json["requests"] = Value::Array(Vec::new());
        }
        // The record gets the metadata of a request when its plain pin ends.
        if self.awaits_requests && self.is_new() {
            json["metadata"][PROVISIONAL_KEY] = true.to_string().into();
        }
        if !self.may_mark {
            remove_public_marks(&mut json);
        }
        if self.replaces() {
            // Leave the pin on the boards that already have the content.
            json["allocations"] = Value::Null;
        } else if self.is_placed {
            json["allocations"] = self.pin.allocations.iter().map(ToString::to_string).collect();
        }
        Ok(ListEntry::Object { line: self.number(), key: None, bytes: json.to_string().into() })
    }
}

impl PinRestore {
    /// A line without the mode and the private mark that the export has given to a direct pin. It keeps both if other
    /// claims have made the record recursive here, since no request could deepen that.
    fn as_direct(&self, text: &Bytes) -> Result<Bytes> {
        let json: PinJson = serde_json::from_slice(text).map_err(|_| not_a_pin())?;
        let existing = self.service.local.find(&Pin::from_json(&json)?.cid)?;
        if !json.only_requested
            && (json.requests.is_empty() || existing.is_some_and(|old| old.only_requested))
        {
            return Ok(text.clone());
        }
        let mut line: Value = serde_json::from_slice(text).map_err(|_| not_a_pin())?;
        if let Some(Value::Object(metadata)) = line.get_mut("metadata") {
            metadata.retain(|key, value| key != PUBLIC_KEY || value != "false");
        }
        if let Some(fields) = line.as_object_mut().filter(|_| !json.only_requested) {
            fields.extend([("mode".to_owned(), "direct".into()), ("max_depth".to_owned(), 0.into())]);
        }
        Ok(line.to_string().into())
    }

    pub(super) fn read_line(&self, index: usize, text: &Bytes) -> Result<PendingLine> {
        let LineExtras { stored, replaced_by, was_direct } = serde_json::from_slice(text).unwrap_or_default();
        let text = &if was_direct && self.rules.requests { self.as_direct(text)? } else { text.clone() };
        // Only pinfold writes that field, so the line needs none of the slow conversions of other formats.
        let json = match serde_json::from_slice::<PinJson>(text) {
            Ok(json) if json.only_requested => json,
            _ => transfer::read_object(None, text)?.ok_or_else(not_a_pin)?,
        };
        let (mut pin, now, tree) = (Pin::from_json(&json)?, Timestamp::now(), self.service.local.tree());
        let upper_scope = UpperClaim::in_metadata(&pin.metadata).map(|claim| claim.scope);
        if json.only_requested {
            pin.set_upper_claim(None);
        }
        let is_upper_pin = pin.upper_pin().is_some();
        if self.rules.provisional {
            pin = Pin { replication_min: 1, replication_max: 1, ..Pin::new(pin.cid, now) };
            pin.expire_at = now.plus(PROVISIONAL_FOR);
            pin.metadata
                .extend(self.rules.restore.is_none().then(|| (PROVISIONAL_KEY.to_owned(), true.to_string())));
        }
        // The leader would unpin a part whose root has not been restored yet, so it becomes an ordinary pin.
        pin.metadata.remove(PART_OF_KEY);
        pinfold_peer::pins::check_expiry(&pin)?;
        let existing = self.service.local.find(&pin.cid)?.filter(|old| !old.is_over(now));
        let is_restored = existing.as_ref().map_or(Ok(false), |old| tree.is_only_restored(old))?;
        // A plain pin would add nothing to the claim that it stands for, and open what was restricted since.
        let is_superseded = match existing.as_ref().filter(|_| !is_restored).zip(replaced_by) {
            Some((old, successor)) if still_waits(old, &pin, successor) => true,
            Some((old, _)) => tree.check_saved_replacement(old).map(|()| false)?,
            None => false,
        };
        pin.only_requested |= is_superseded;
        let is_for_files = json.only_requested && !self.rules.provisional && pin.requests.is_empty();
        let entry_marks = has_entry_marks(text);
        // The end of the restore would give the mark of an added entry to its copies.
        let is_left_to_entries = entry_marks && is_for_files && self.rules.restore.is_some();
        if is_left_to_entries {
            pin.set_mark(pin.private_mark());
        }
        let is_public = pin.mark() == Some(true) && !is_superseded;
        let is_private_here = existing.as_ref().map_or(Ok(false), |old| tree.has_own_private_mark(old))?;
        let brings_mark = is_public
            || pin.has_public_request()
            || entry_marks && is_private_here
            || is_left_to_entries && tree.needs(&pin.cid)?;
        let has_marks = brings_mark || entry_marks;
        let may_mark = self.rules.public && !(has_marks && tree.was_shared_again(mark_id(&pin.cid))?);
        let is_marked_here = existing.as_ref().is_some_and(|old| old.mark().is_some());
        for request in pin.requests.iter_mut().filter(|_| !may_mark) {
            request.metadata.retain(|key, value| key != PUBLIC_KEY || value != "true");
        }
        // A claim shows nothing, so any admin may continue it.
        let is_hidden_above =
            existing.as_ref().is_some_and(|old| old.upper_pin() == Some(UpperScope::Hidden))
                && !tree.needs(&pin.cid)?;
        let is_continued = (is_restored || is_hidden_above)
            && self.rules.restore.is_some()
            && (is_for_files || self.rules.provisional);
        let is_there = is_upper_pin && existing.as_ref().is_some_and(|old| old.upper_claim().is_some());
        if !is_continued && !is_there {
            self.files.check_cid(&pin.cid)?;
        }
        let awaits_requests = json.only_requested && self.rules.requests && !pin.requests.is_empty();
        let is_interim =
            is_restored || existing.as_ref().is_some_and(|old| old.metadata.contains_key(PROVISIONAL_KEY));
        // Only a restore that hides its private files can tell which ones it lacks. The mark of a replaced pin could pass to its
        // successor.
        let was_withheld = was_withheld(text)
            && replaced_by.is_none()
            && !pin.is_unshared_upper_pin()
            && self.rules.restore.is_some()
            && tree.speaks(version::HIDDEN_FILES)?;
        Ok(PendingLine {
            index,
            text: Bytes::copy_from_slice(text),
            pin,
            is_public,
            brings_mark,
            loses_marks: has_marks && !may_mark && !is_marked_here,
            existing,
            has_content: false,
            awaits_requests,
            is_interim,
            is_for_files,
            may_mark,
            was_withheld,
            upper_scope,
            is_placed: false,
            is_short: false,
            stored,
            bytes: stored.map_or(0, |part| part.bytes),
        })
    }
}

/// Removes public marks at any depth of the line.
fn remove_public_marks(json: &mut Value) {
    match json {
        Value::Object(fields) => {
            fields.retain(|key, value| key != PUBLIC_KEY || value != "true");
            fields.values_mut().for_each(remove_public_marks);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_public_marks),
        _ => {}
    }
}
