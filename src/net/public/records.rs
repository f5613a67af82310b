//! What this board stores for others as a DHT server: in memory, bounded, and the oldest is evicted first.
//!
//! kad's own store refuses everything once it is full, and accepts any value.

use libp2p::kad::store::{Error, RecordStore, Result};
use libp2p::kad::{ProviderRecord, Record, RecordKey};
use libp2p::PeerId;
use std::borrow::Cow;
use std::collections::VecDeque;
use std::iter::{empty, Empty};

const MAX_VALUES: usize = 128;
const MAX_PROVIDERS: usize = 4_096;
/// So that one busy provider does not push out all others.
const MAX_PER_PROVIDER: usize = 256;
const MAX_ADDRESSES: usize = 3;
/// Maximum length of a key or an address.
const MAX_BYTES: usize = 80;

/// Whether a value is valid under its key, and at least as recent as the stored one.
pub type RecordValidator = fn(key: &[u8], value: &[u8], stored: Option<&[u8]>) -> bool;

pub struct DhtRecords {
    own: PeerId,
    validator: RecordValidator,
    values: VecDeque<Record>,
    providers: VecDeque<ProviderRecord>,
}

impl DhtRecords {
    pub(super) fn new(own: PeerId, validator: RecordValidator) -> DhtRecords {
        DhtRecords { own, validator, values: VecDeque::new(), providers: VecDeque::new() }
    }
}

/// kad republishes what the two iterators yield. The announcer does that at its own pace, so they are empty.
impl RecordStore for DhtRecords {
    type RecordsIter<'a> = Empty<Cow<'a, Record>>;
    type ProvidedIter<'a> = Empty<Cow<'a, ProviderRecord>>;

    fn get(&self, key: &RecordKey) -> Option<Cow<'_, Record>> {
        self.values.iter().find(|record| record.key == *key).map(Cow::Borrowed)
    }

    fn put(&mut self, record: Record) -> Result<()> {
        let stored = self.get(&record.key);
        if !(self.validator)(record.key.as_ref(), &record.value, stored.as_ref().map(|old| &old.value[..])) {
            // kad has no error for an invalid value; any of them refuses it.
            return Err(Error::ValueTooLarge);
        }
        self.remove(&record.key);
        self.values.truncate(MAX_VALUES - 1);
        self.values.push_front(record);
        Ok(())
    }

    fn remove(&mut self, key: &RecordKey) {
        self.values.retain(|record| record.key != *key);
    }

    fn records(&self) -> Self::RecordsIter<'_> {
        empty()
    }

    fn add_provider(&mut self, mut record: ProviderRecord) -> Result<()> {
        if record.provider == self.own {
            return Ok(());
        }
        self.remove_provider(&record.key, &record.provider);
        let theirs = self.providers.iter().filter(|known| known.provider == record.provider).count();
        if theirs >= MAX_PER_PROVIDER || record.key.as_ref().len() > MAX_BYTES {
            return Err(Error::MaxProvidedKeys);
        }
        record.addresses.retain(|address| address.len() <= MAX_BYTES);
        record.addresses.truncate(MAX_ADDRESSES);
        record.addresses.shrink_to_fit();
        self.providers.truncate(MAX_PROVIDERS - 1);
        self.providers.push_front(record);
        Ok(())
    }

    fn providers(&self, key: &RecordKey) -> Vec<ProviderRecord> {
        self.providers.iter().filter(|record| record.key == *key).cloned().collect()
    }

    fn provided(&self) -> Self::ProvidedIter<'_> {
        empty()
    }

    fn remove_provider(&mut self, key: &RecordKey, provider: &PeerId) {
        self.providers.retain(|record| record.key != *key || record.provider != *provider);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn floods_and_invalid_values_are_not_stored() {
        let mut records = DhtRecords::new(PeerId::random(), |_, value, stored| Some(value) > stored);
        let key = |n: usize| RecordKey::new(&n.to_be_bytes());
        let greedy = PeerId::random();
        let accepted = (0..300)
            .filter(|n| records.add_provider(ProviderRecord::new(key(*n), greedy, Vec::new())).is_ok());
        assert_eq!(accepted.count(), MAX_PER_PROVIDER);
        for n in 0..MAX_PROVIDERS {
            records.add_provider(ProviderRecord::new(key(n), PeerId::random(), Vec::new())).expect("stored");
            records.put(Record::new(key(n), vec![2])).expect("stored");
        }
        assert_eq!((records.providers.len(), records.values.len()), (MAX_PROVIDERS, MAX_VALUES));
        assert!(records.put(Record::new(key(MAX_PROVIDERS - 1), vec![1])).is_err());
    }
}
