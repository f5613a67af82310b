//! Positions in the DHT, and the two ways in which they are grouped: regions for the schedule, cells for
//! lookups.

use sha2::{Digest as _, Sha256};
use std::ops::RangeInclusive;

/// The first 64 bits of a key's or a server's place in the DHT. The distance between two positions is their
/// XOR.
pub(crate) type Position = u64;

/// The first byte of a position. On a network of 10,000 servers, a region has about 40.
pub(super) type Region = u8;
pub(super) const REGIONS: usize = 1 << Region::BITS;

/// Lookups aim at cells, so a cell must have far fewer servers than the 20 that fit in an answer.
const CELL_BITS: u32 = 13;
pub(super) const CELLS: usize = 1 << CELL_BITS;

pub(crate) fn position_of(key: &[u8]) -> Position {
    Position::from_be_bytes(*Sha256::digest(key).first_chunk().expect("a digest has 32 bytes"))
}

pub(super) fn region_of(position: Position) -> Region {
    position.to_be_bytes()[0]
}

pub(super) fn positions_in(region: Region) -> RangeInclusive<Position> {
    let first = Position::from(region) << (Position::BITS - Region::BITS);
    first..=first | Position::MAX >> Region::BITS
}

/// Also converts a distance between positions to the distance between their cells.
pub(super) fn cell_of(position: Position) -> usize {
    (position >> (Position::BITS - CELL_BITS)) as usize
}

pub(super) fn start_of(cell: usize) -> Position {
    (cell as Position) << (Position::BITS - CELL_BITS)
}

/// A key in every cell. Servers hash the key of a request themselves, so a position cannot be asked for
/// directly.
pub(super) struct CellKeys(Vec<u32>);

impl CellKeys {
    /// Blocking: computes about 80,000 hashes.
    pub fn search() -> CellKeys {
        let (mut numbers, mut missing, mut number) = (vec![0; CELLS], CELLS, 0);
        while missing > 0 {
            number += 1;
            let slot = &mut numbers[cell_of(position_of(&Self::numbered(number)))];
            missing -= usize::from(std::mem::replace(slot, number) == 0);
        }
        CellKeys(numbers)
    }

    pub fn get(&self, cell: usize) -> [u8; 34] {
        Self::numbered(self.0[cell])
    }

    /// Has the form of a SHA-256 multihash, in case a server insists on a valid peer id.
    fn numbered(number: u32) -> [u8; 34] {
        let mut key = [0; 34];
        key[..2].copy_from_slice(&[0x12, 32]);
        key[2..6].copy_from_slice(&number.to_le_bytes());
        key
    }
}

/// Yields the items closest to `target` first. They must be sorted by position, without duplicates.
pub(super) fn by_distance<T>(
    sorted: &[(Position, T)],
    target: Position,
) -> impl Iterator<Item = &(Position, T)> {
    let mut subtrees = vec![sorted];
    std::iter::from_fn(move || {
        let mut subtree = subtrees.pop()?;
        while let [(first, _), .., (last, _)] = subtree {
            let bit = 1 << (first ^ last).ilog2();
            let (low, high) = subtree.split_at(subtree.partition_point(|(position, _)| position & bit == 0));
            let (near, far) = if target & bit == 0 { (low, high) } else { (high, low) };
            subtrees.push(far);
            subtree = near;
        }
        subtree.first()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use libp2p::kad::KBucketKey;

    #[test]
    fn the_order_by_distance_is_that_of_kademlia() {
        let mut keys = Vec::from_iter((0..200u8).map(|n| (position_of(&[n]), vec![n])));
        keys.sort();
        let ours = Vec::from_iter(by_distance(&keys, position_of(b"target")).cloned());
        let target = KBucketKey::new(b"target".to_vec());
        keys.sort_by_cached_key(|(_, key)| KBucketKey::new(key.clone()).distance(&target));
        assert_eq!(ours, keys);
    }

    #[test]
    fn every_cell_has_a_key() {
        let keys = CellKeys::search();
        assert!((0..CELLS).all(|cell| cell_of(position_of(&keys.get(cell))) == cell));
    }
}
