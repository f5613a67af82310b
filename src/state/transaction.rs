//! The pending writes of one log entry, visible only to that entry.

use super::digest;
use super::pin::Pin;
use crate::store::{Applied, StateStore, Table, WriteBatch};
use cid::Cid;
use pinfold_base::error::{Error, Result};
use pinfold_base::planted::{self, Bug};
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

pub(super) struct Transaction {
    store: Arc<dyn StateStore>,
    pub(super) batch: WriteBatch,
    /// Where in the batch each key is.
    written: BTreeMap<(Table, Vec<u8>), usize>,
    /// The row last read, cleared by any write. Saves `put` a second lookup in a read-modify-write.
    looked_up: Option<(Table, Vec<u8>, Option<Vec<u8>>)>,
    /// The state digest including these writes.
    pub(super) digest: u128,
}

impl Transaction {
    /// Starts an empty transaction on a state with this digest.
    pub(super) fn new(store: Arc<dyn StateStore>, at: Applied, digest: u128) -> Transaction {
        let batch = WriteBatch::new(Vec::new(), Some(at));
        Transaction { store, batch, written: BTreeMap::new(), looked_up: None, digest }
    }

    pub(super) fn get(&mut self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>> {
        match &self.looked_up {
            Some((known, of, value)) if *known == table && of == key => Ok(value.clone()),
            _ => {
                let value = self.peek(table, key)?;
                self.looked_up = Some((table, key.to_vec(), value.clone()));
                Ok(value)
            }
        }
    }

    /// Like [`Transaction::get`], but does not cache the row.
    pub(super) fn peek(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>> {
        match self.written.get(&(table, key.to_vec())) {
            Some(&at) => Ok(self.batch.writes[at].2.clone()),
            None => self.store.get(table, key),
        }
    }

    /// Like [`StateStore::scan_prefix`], but includes the pending writes.
    pub(super) fn scan(
        &self,
        table: Table,
        prefix: &[u8],
        after: &[u8],
        limit: usize,
    ) -> Result<Vec<(Vec<u8>, Vec<u8>)>> {
        let (mut rows, mut from, mut page) = (BTreeMap::new(), after.to_vec(), limit);
        while rows.len() < limit {
            let stored = self.store.scan_prefix(table, prefix, &from, page)?;
            let last = stored.get(page - 1).map(|(key, _)| key.clone());
            rows.extend(
                stored.into_iter().filter(|(key, _)| !self.written.contains_key(&(table, key.clone()))),
            );
            let Some(last) = last else { break };
            (from, page) = (last, page.saturating_mul(2));
        }
        let written = self.written.range((Bound::Excluded((table, after.to_vec())), Bound::Unbounded));
        let written = written
            .map(|(_, at)| &self.batch.writes[*at])
            .take_while(|(of, key, _)| *of == table && key.starts_with(prefix));
        rows.extend(
            written.filter_map(|(_, key, value)| value.clone().map(|value| (key.clone(), value))).take(limit),
        );
        Ok(rows.into_iter().take(limit).collect())
    }

    pub(super) fn pin(&mut self, cid: &Cid) -> Result<Option<Pin>> {
        self.get(Table::Pins, &cid::key(cid))?.map(|record| Pin::decode(&record)).transpose()
    }

    /// Writes a row and keeps the digest in step with it.
    pub(super) fn put(&mut self, table: Table, key: Vec<u8>, value: Option<Vec<u8>>) -> Result<()> {
        let kept = planted::is(Bug::DigestKeepsDeleted) && value.is_none();
        let old = match self.looked_up.take() {
            Some((known, of, value)) if known == table && of == key => value,
            _ => self.peek(table, &key)?,
        };
        if let Some(old) = old.as_ref().filter(|_| !kept) {
            self.digest = self.digest.wrapping_sub(digest::row(table, &key, old));
        }
        if let Some(new) = &value {
            self.digest = self.digest.wrapping_add(digest::row(table, &key, new));
        }
        let writes = &mut self.batch.writes;
        let at = *self.written.entry((table, key.clone())).or_insert(writes.len());
        match writes.get_mut(at) {
            Some(earlier) => earlier.2 = value,
            None => {
                writes.push((table, key, value));
                self.batch.existed.push(old.is_some());
            }
        }
        Ok(())
    }

    /// Writes a row of [`Table::Meta`] if that changes it.
    pub(super) fn replace(&mut self, key: Vec<u8>, value: Option<Vec<u8>>) -> Result<()> {
        if self.get(Table::Meta, &key)? == value {
            return Ok(());
        }
        self.put(Table::Meta, key, value)
    }

    pub(super) fn put_pin(&mut self, pin: &Pin) -> Result<()> {
        self.put(Table::Pins, cid::key(&pin.cid), Some(pin.encode()))
    }
}

/// Why applying a command failed.
pub(super) enum ApplyError {
    /// A deterministic refusal: the command's result on every peer.
    Answer(Error),
    /// A failure local to this peer.
    Peer(Error),
}

impl From<Error> for ApplyError {
    /// Errors from the store are always local failures, whatever their kind.
    fn from(error: Error) -> Self {
        ApplyError::Peer(error)
    }
}

pub(super) type ApplyResult<T> = std::result::Result<T, ApplyError>;
