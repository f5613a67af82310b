//! The audit log: who changed users, tokens, boards or publishing, or deleted something permanently. It keeps
//! the last [`MAX_RECORDS`] records.

use super::codec::FORMAT_10;
use super::family::{self, CommandFamily, CommandTag, EncodedCommand};
use super::transaction::{ApplyResult, Transaction};
use super::{version, Event, Outcome};
use crate::store::{record, StateStore, Table};
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::types::AuditRecord;

pub const MAX_RECORDS: u64 = 10_000;
/// Longest text in a record, bytes.
pub const MAX_TEXT: usize = 512;
/// How many records there have ever been.
const COUNT: &[u8] = b"audit_count";
/// Followed by the record's number.
const RECORD: &[u8] = b"a/";
const APPEND: CommandTag = (FORMAT_10, 0);

/// Adds a record, and drops the oldest one if the log is full. From [`version::ROLES`] on.
#[derive(Clone, Debug, PartialEq)]
pub struct AuditAppend(pub AuditRecord);

fn key(number: u64) -> Vec<u8> {
    [RECORD, &number.to_be_bytes()].concat()
}

fn decode<T: serde::de::DeserializeOwned>(row: &[u8]) -> Result<T> {
    record::decode(FORMAT_10, row).map_err(|fault| fault.into_error("the audit log", Kind::Corrupt))
}

/// The newest records, newest first.
pub fn newest(store: &dyn StateStore, limit: usize) -> Result<Vec<AuditRecord>> {
    let count: u64 = store.get(Table::Meta, COUNT)?.map_or(Ok(0), |row| decode(&row))?;
    let rows =
        (0..count).rev().take(limit).map_while(|number| store.get(Table::Meta, &key(number)).transpose());
    rows.map(|row| decode(&row?)).collect()
}

impl CommandFamily for AuditAppend {
    type Model = ();
    const FORMAT: u8 = FORMAT_10;

    fn encode(&self) -> Vec<u8> {
        family::encode(APPEND, &self.0)
    }

    fn decode(encoded: &EncodedCommand<'_>) -> Result<Option<Self>> {
        (encoded.form == APPEND).then(|| encoded.fields().map(AuditAppend)).transpose()
    }

    fn check(&self) -> Result<()> {
        let AuditRecord { user, address, action, .. } = &self.0;
        if [user, address, action].iter().any(|text| text.len() > MAX_TEXT) {
            return Err(Error::invalid(format!("a text in the audit log can have at most {MAX_TEXT} bytes")));
        }
        Ok(())
    }

    fn needs(&self) -> u16 {
        version::ROLES
    }

    fn apply(self, txn: &mut Transaction) -> ApplyResult<(Outcome, Vec<Event>)> {
        let count: u64 = txn.get(Table::Meta, COUNT)?.map_or(Ok(0), |row| decode(&row))?;
        txn.put(Table::Meta, COUNT.to_vec(), Some(record::encode(FORMAT_10, &(count + 1))))?;
        txn.put(Table::Meta, key(count), Some(record::encode(FORMAT_10, &self.0)))?;
        if let Some(oldest) = count.checked_sub(MAX_RECORDS) {
            txn.put(Table::Meta, key(oldest), None)?;
        }
        Ok((Outcome::Done, Vec::new()))
    }

    fn is_one_of_many(key: &[u8]) -> bool {
        key.starts_with(RECORD)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::memory::MemoryState;
    use crate::{Applied, Command, StateMachine};
    use std::sync::Arc;

    #[test]
    fn the_oldest_record_makes_room() {
        let store = Arc::new(MemoryState::new());
        let mut machine = StateMachine::open(store.clone()).expect("open");
        for index in 1..=MAX_RECORDS + 2 {
            let (user, address, action) = Default::default();
            let command =
                Command::Audit(AuditAppend(AuditRecord { time: index as i64, user, address, action }));
            machine.apply_entry(Applied { index, term: 1 }, &command.encode()).unwrap().0.unwrap();
        }
        let times: Vec<i64> = newest(&*store, usize::MAX).unwrap().iter().map(|record| record.time).collect();
        assert_eq!(times, Vec::from_iter((3..=MAX_RECORDS as i64 + 2).rev()));
    }
}
