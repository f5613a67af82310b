//! The Bloom filter at the start of a map's file, which lets a new block be stored without a seek.
//!
//! All bits of a key lie in one bucket, and the buckets are in key order. So a test reads one piece, and the
//! filter is written in one pass over sorted keys.

use super::file::{IndexFile, Key, PieceWriter, CHECKSUM};
use parking_lot::Mutex;
use pinfold_base::error::Result;
use std::time::{Duration, Instant};

const PIECE: usize = 128;
const BUCKET: usize = PIECE - CHECKSUM;
/// About twelve bits per key, for a false positive rate of 1 in 250.
const KEYS_PER_BUCKET: u64 = 80;
const BITS_SET: u32 = 6;
/// How long a filter is assumed to stay in the page cache.
const CACHED_FOR: Duration = Duration::from_secs(60);
/// Bytes that a hard disk reads in the time of a seek and the seek back.
const SEEK_BYTES: u64 = 2 << 20;

/// Spreads a key over 64 bits. This is part of the format.
pub fn mix(key: Key) -> u64 {
    const ODD: u64 = 0x9e37_79b9_7f4a_7c15;
    let round = |value: u64| value.wrapping_mul(ODD) ^ (value.wrapping_mul(ODD) >> 32);
    round(round(key.into()))
}

/// The bits of a key, each as a byte's position and a mask.
fn bits_of(key: Key) -> impl Iterator<Item = (usize, u8)> {
    let mixed = mix(key);
    (0..BITS_SET).map(move |n| {
        let bit = (mixed >> (10 * n)) as usize % 1_024 % (8 * BUCKET);
        (bit / 8, 1 << (bit % 8))
    })
}

/// Recent lookups that the filter would have saved.
struct Demand {
    since: Instant,
    misses: u64,
}

pub struct Filter {
    buckets: u64,
    demand: Mutex<Demand>,
}

impl Filter {
    pub fn for_keys(count: u64) -> Filter {
        let demand = Mutex::new(Demand { since: Instant::now(), misses: 0 });
        Filter { buckets: count.div_ceil(KEYS_PER_BUCKET).max(1), demand }
    }

    pub fn size(&self) -> u64 {
        self.buckets * PIECE as u64
    }

    fn bucket_of(&self, key: Key) -> u64 {
        (u64::from(key) * self.buckets) >> Key::BITS
    }

    /// The number of misses that take as long as reading the whole filter.
    fn break_even(&self) -> u64 {
        2 + self.size() / SEEK_BYTES
    }

    /// Whether the key is certainly absent. A filter that is not cached is not consulted, since that would
    /// cost a seek too.
    pub fn excludes(&self, file: &IndexFile, key: Key) -> Result<bool> {
        let demand = self.demand.lock();
        if demand.misses < self.break_even() || demand.since.elapsed() >= CACHED_FOR {
            return Ok(false);
        }
        drop(demand);
        let bucket = file.read_piece(self.bucket_of(key) * PIECE as u64, PIECE)?;
        Ok(bits_of(key).any(|(byte, mask)| bucket[byte] & mask == 0))
    }

    /// Counts a lookup that found nothing in the map, and loads the filter at the break-even point.
    pub fn note_miss(&self, file: &IndexFile) {
        let mut demand = self.demand.lock();
        if demand.since.elapsed() >= CACHED_FOR {
            *demand = Demand { since: Instant::now(), misses: 0 };
        }
        demand.misses += 1;
        if demand.misses == self.break_even() {
            // Read twice: Linux first evicts pages that were read only once, and an upload streams many pages
            // through the cache.
            file.prefetch(self.size());
            file.prefetch(self.size());
            demand.since = Instant::now();
        }
    }

    pub fn verify(&self, file: &IndexFile) -> Result<()> {
        file.scan(0..self.size(), PIECE).try_for_each(|buckets| buckets.map(drop))
    }

    pub fn writer<'a>(&'a self, file: &'a IndexFile) -> FilterWriter<'a> {
        FilterWriter { filter: self, out: file.writer(0), written: 0, bucket: [0; BUCKET] }
    }
}

pub struct FilterWriter<'a> {
    filter: &'a Filter,
    out: PieceWriter<'a>,
    written: u64,
    bucket: [u8; BUCKET],
}

impl FilterWriter<'_> {
    /// Keys must come in ascending order.
    pub fn add(&mut self, key: Key) -> Result<()> {
        self.advance_to(self.filter.bucket_of(key))?;
        bits_of(key).for_each(|(byte, mask)| self.bucket[byte] |= mask);
        Ok(())
    }

    fn advance_to(&mut self, bucket: u64) -> Result<()> {
        while self.written < bucket {
            self.out.push(&std::mem::replace(&mut self.bucket, [0; BUCKET]))?;
            self.written += 1;
        }
        Ok(())
    }

    pub fn finish(mut self) -> Result<()> {
        self.advance_to(self.filter.buckets)?;
        self.out.flush()
    }
}
