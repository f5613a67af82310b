//! Pins whose content could not be searched for private files when they were made, because blocks were missing. Such a
//! pin keeps its content, but opens and publishes nothing until a board has searched it. See decision 61.
//!
//! A row belongs to a CID, not to a claim, so no way of turning one claim into another can lose it. It is written before
//! the claim, and therefore has to outlast a moment without one.

use super::codec::{check_cid, FORMAT_24};
use super::family::{self, CommandFamily, CommandTag, EncodedCommand};
use super::transaction::{ApplyResult, Transaction};
use super::tree::{EntryKind, Lookup, StoredCid, Tree, Viewer};
use super::{version, Command, Event, Outcome, Pin, PinMode};
use crate::store::{record, Table};
use cid::Cid;
use pinfold_base::error::{Error, Kind, Result};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Key prefix in [`Table::Meta`]; the CID follows.
const PREFIX: &[u8] = b"unchecked/";
const CHANGE: CommandTag = (FORMAT_24, 0);

/// The search that a CID is waiting for. Serialized as is, so the fields must not change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingCheck {
    /// Whose rights apply.
    pub by: Viewer,
    /// The index of the log entry that has last asked for it.
    pub index: u64,
}

fn key(cid: &Cid) -> Vec<u8> {
    [PREFIX, &cid.to_bytes()].concat()
}

fn decode(row: &[u8]) -> Result<PendingCheck> {
    record::decode(FORMAT_24, row).map_err(|fault| fault.into_error("an unchecked pin", Kind::Corrupt))
}

/// The row of a CID, whatever claims it has.
pub fn find(state: &impl Lookup, cid: &Cid) -> Result<Option<PendingCheck>> {
    state.row(&key(cid))?.as_deref().map(decode).transpose()
}

/// Some of the rows, in the order of their CIDs.
pub fn page(state: &impl Lookup, after: Option<&Cid>, limit: usize) -> Result<Vec<(Cid, PendingCheck)>> {
    let rows = state.rows(PREFIX, &after.map(Cid::to_bytes).unwrap_or_default(), limit)?;
    let damaged = |_| Error::corrupt("the list of unchecked pins is damaged");
    rows.into_iter().map(|(key, row)| Ok((Cid::try_from(key).map_err(damaged)?, decode(&row)?))).collect()
}

/// Whether a record would open all of its content, to users or to the visitors of a link.
pub fn opens_content(state: &Tree, pin: &Pin) -> Result<bool> {
    Ok(pin.mode == PinMode::Recursive && (pin.has_open_claim() || has_link(state, &pin.cid)?))
}

/// Whether a share link was made to this CID, rather than to a path.
pub fn has_link(state: &Tree, cid: &Cid) -> Result<bool> {
    state.any_user(cid, |path| Ok(matches!(path.node.body, EntryKind::Pinned { .. })))
}

/// The search that a record is waiting for, if any.
pub fn awaited_by(state: &Tree, pin: &Pin) -> Result<Option<PendingCheck>> {
    let Some(check) = find(state, &pin.cid)? else { return Ok(None) };
    Ok(opens_content(state, pin)?.then_some(check))
}

/// Serialized as is, so new variants must go at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UncheckedPinChange {
    /// Asks for a search of these CIDs. If somebody else has asked too, only the rights of all users apply.
    Add(Viewer, Vec<StoredCid>),
    /// Removes the rows that still have these indexes.
    Remove(Vec<(StoredCid, u64)>),
}

impl CommandFamily for UncheckedPinChange {
    type Model = ();
    const FORMAT: u8 = FORMAT_24;

    fn encode(&self) -> Vec<u8> {
        family::encode(CHANGE, self)
    }

    fn decode(encoded: &EncodedCommand<'_>) -> Result<Option<Self>> {
        (encoded.form == CHANGE).then(|| encoded.fields()).transpose()
    }

    fn check(&self) -> Result<()> {
        let cids = match self {
            UncheckedPinChange::Add(_, cids) => Vec::from_iter(cids),
            UncheckedPinChange::Remove(rows) => Vec::from_iter(rows.iter().map(|(cid, _)| cid)),
        };
        if cids.len() > Command::MAX_BATCH {
            return Err(Error::invalid(format!(
                "one command can change at most {} unchecked pins",
                Command::MAX_BATCH
            )));
        }
        cids.into_iter().try_for_each(|cid| check_cid(&cid.0))
    }

    fn needs(&self) -> u16 {
        version::UNCHECKED_PINS
    }

    fn needs_disk_space(&self) -> bool {
        matches!(self, UncheckedPinChange::Add(..))
    }

    fn is_one_of_many(key: &[u8]) -> bool {
        key.starts_with(PREFIX)
    }

    fn apply(self, txn: &mut Transaction) -> ApplyResult<(Outcome, Vec<Event>)> {
        let mut events = Vec::new();
        match self {
            UncheckedPinChange::Add(by, cids) => {
                let index = txn.batch.applied.unwrap_or_default().index;
                for StoredCid(cid) in cids {
                    let has_other_maker = find(&*txn, &cid)?.is_some_and(|known| known.by != by);
                    let check =
                        PendingCheck { by: if has_other_maker { Viewer::Other } else { by.clone() }, index };
                    txn.put(Table::Meta, key(&cid), Some(record::encode(FORMAT_24, &check)))?;
                }
            }
            UncheckedPinChange::Remove(rows) => {
                for (StoredCid(cid), index) in rows {
                    if find(&*txn, &cid)?.is_some_and(|check| check.index == index) {
                        txn.put(Table::Meta, key(&cid), None)?;
                        events.extend(txn.pin(&cid)?.map(|pin| Event::Moved(Arc::new(pin))));
                    }
                }
            }
        }
        Ok((Outcome::Done, events))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::memory::MemoryState;
    use crate::store::StateStore as _;
    use crate::{Applied, StateMachine};

    #[test]
    fn a_result_counts_only_for_the_request_that_it_answers_and_the_bytes_never_change() {
        let store = Arc::new(MemoryState::new());
        let (mut machine, mut index) = (StateMachine::open(store.clone()).unwrap(), 0);
        let cid: Cid = "bafkqaalb".parse().unwrap();
        let mut after = |change: UncheckedPinChange| {
            index += 1;
            let command = Command::UncheckedPin(change).encode();
            machine.apply_entry(Applied { index, term: 1 }, &command).unwrap().0.unwrap();
            find(&Tree(store.clone()), &cid).unwrap().map(|check| (check.by, check.index))
        };
        let user = |name: &str| Viewer::User(name.into());
        let add = |name: &str| UncheckedPinChange::Add(user(name), vec![StoredCid(cid)]);
        let remove = |index| UncheckedPinChange::Remove(vec![(StoredCid(cid), index)]);
        assert_eq!(after(add("a")), Some((user("a"), 1)));
        assert_eq!(after(add("a")), Some((user("a"), 2)));
        assert_eq!(
            store.get(Table::Meta, b"unchecked/\x01\x55\0\x01a").unwrap().unwrap(),
            [24, 1, 1, b'a', 2]
        );
        assert_eq!(after(add("b")), Some((Viewer::Other, 3)));
        assert_eq!(after(remove(2)), Some((Viewer::Other, 3)));
        assert_eq!(after(remove(3)), None);
        assert_eq!(add("a").encode(), [24, 0, 0, 1, 1, b'a', 1, 5, 1, 0x55, 0, 1, b'a']);
        assert_eq!(remove(3).encode(), [24, 0, 1, 1, 5, 1, 0x55, 0, 1, b'a', 3]);
    }
}
