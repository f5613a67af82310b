//! The newest entries, which stay in memory until there are enough for a table.

use super::entry::{self, BlockId, Entry};
use super::file::Key;
use super::filter::mix;
use crate::embedded::blocks::segment::Record;
use hashbrown::HashTable;
use std::ops::Range;

#[derive(Clone, Default)]
pub struct RecentEntries {
    first_id: BlockId,
    /// Encoded, because a decoded entry takes three times the memory.
    bytes: Vec<u8>,
    /// Each entry's key, and where it starts in `bytes`.
    slots: Vec<(Key, u32)>,
    by_key: HashTable<u32>,
}

impl RecentEntries {
    pub fn starting_at(first_id: BlockId) -> RecentEntries {
        RecentEntries { first_id, ..RecentEntries::default() }
    }

    pub fn len(&self) -> usize {
        self.slots.len()
    }

    pub fn ids(&self) -> Range<BlockId> {
        self.first_id..self.first_id + self.len() as u64
    }

    pub fn push(&mut self, key: Key, record: &Record) -> BlockId {
        let slot = self.len() as u32;
        self.slots.push((key, self.bytes.len() as u32));
        entry::encode(record, &mut self.bytes);
        self.by_key.insert_unique(mix(key), slot, |slot| mix(self.slots[*slot as usize].0));
        self.first_id + u64::from(slot)
    }

    pub fn key(&self, id: BlockId) -> Key {
        self.slots[(id - self.first_id) as usize].0
    }

    pub fn encoded(&self, id: BlockId) -> &[u8] {
        let start = self.slots[(id - self.first_id) as usize].1;
        entry::first_in(&self.bytes[start as usize..]).unwrap_or_default()
    }

    pub fn entry(&self, id: BlockId) -> Option<Entry> {
        entry::decode(self.encoded(id)).map(|record| Entry { id, record })
    }

    pub fn with_key(&self, key: Key) -> impl Iterator<Item = Entry> + '_ {
        let ids = self.by_key.iter_hash(mix(key)).map(|slot| self.first_id + u64::from(*slot));
        ids.filter(move |id| self.key(*id) == key).filter_map(|id| self.entry(id))
    }
}
