//! The entries of a folder that is being built, packed.
//!
//! All entries are held until the last is known, and there may be a million. Each takes its name, its CID and
//! a few bytes, in buffers that are freed whole. A peer cannot spare that memory, and uses a
//! [`DirectoryBuilder`](super::DirectoryBuilder) instead.

use super::ImportedDag;
use bstr::{BStr, ByteSlice};
use cid::Cid;
use hashbrown::HashTable;
use pinfold_base::error::{Error, Result};
use std::hash::{BuildHasher, RandomState};

/// Longest entry name in bytes. Linux allows 255; names from other systems can be four times that in UTF-8.
const MAX_NAME: usize = 1_024;
/// Bytes in one piece.
const PIECE: usize = 64 << 10;
/// Each entry's header: its DAG size, and the lengths of its CID and its name.
const HEAD: usize = 8 + 1 + 2;

/// A folder's entries, by name.
#[derive(Default)]
pub struct Entries {
    pieces: Vec<Vec<u8>>,
    by_name: HashTable<Position>,
    hasher: RandomState,
}

/// Where an entry begins.
#[derive(Clone, Copy)]
pub(super) struct Position {
    piece: u32,
    start: u32,
}

pub(super) struct Entry<'a> {
    pub(super) name: &'a BStr,
    pub(super) cid: Cid,
    /// Cumulative size of the entry's DAG.
    pub(super) dag_size: u64,
}

impl Entries {
    /// Adds an imported file, folder or link.
    ///
    /// # Errors
    /// [`pinfold_base::Kind::Invalid`] for an invalid or duplicate name.
    pub fn add(&mut self, name: &BStr, target: &ImportedDag) -> Result<()> {
        check_name(name)?;
        if self.contains(name) {
            return Err(Error::invalid(format!("the name {name:?} appears twice in one folder")));
        }
        let cid = target.cid.to_bytes();
        let len = HEAD + cid.len() + name.len();
        match self.pieces.last() {
            Some(piece) if piece.len() + len <= PIECE => {}
            // Most folders are small, so only later pieces are allocated at full size.
            Some(_) => self.pieces.push(Vec::with_capacity(PIECE)),
            None => self.pieces.push(Vec::with_capacity(len)),
        }
        let index = self.pieces.len() - 1;
        let piece = &mut self.pieces[index];
        let place = Position { piece: index as u32, start: piece.len() as u32 };
        piece.extend_from_slice(&target.dag_size.to_le_bytes());
        piece.push(cid.len() as u8);
        piece.extend_from_slice(&(name.len() as u16).to_le_bytes());
        piece.extend_from_slice(&cid);
        piece.extend_from_slice(name);
        let (pieces, hasher) = (&self.pieces, &self.hasher);
        let hash = |name: &BStr| hasher.hash_one(name.as_bytes());
        self.by_name.insert_unique(hash(name), place, |place| hash(unpack(pieces, *place).0));
        Ok(())
    }

    pub fn contains(&self, name: &BStr) -> bool {
        let hash = self.hasher.hash_one(name.as_bytes());
        self.by_name.find(hash, |place| unpack(&self.pieces, *place).0 == name).is_some()
    }

    pub fn len(&self) -> usize {
        self.by_name.len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    pub(super) fn places(&self) -> impl Iterator<Item = Position> + '_ {
        self.by_name.iter().copied()
    }

    pub(super) fn at(&self, place: Position) -> Entry<'_> {
        let (name, cid, dag_size) = unpack(&self.pieces, place);
        Entry { name, cid: Cid::try_from(cid).expect("a CID as it was packed"), dag_size }
    }
}

/// Name, CID and size of an entry.
fn unpack(pieces: &[Vec<u8>], place: Position) -> (&BStr, &[u8], u64) {
    let entry = &pieces[place.piece as usize][place.start as usize..];
    let (head, rest) = entry.split_at(HEAD);
    let dag_size = head[..8].iter().rev().fold(0, |size, byte| size << 8 | u64::from(*byte));
    let (cid, rest) = rest.split_at(usize::from(head[8]));
    let name = &rest[..usize::from(u16::from_le_bytes([head[9], head[10]]))];
    (name.into(), cid, dag_size)
}

/// Refuses a name that no entry of a folder can have.
pub fn check_name(name: &BStr) -> Result<()> {
    let problem = match &**name {
        b"" => "is empty",
        b"." | b".." => "means another folder",
        n if n.contains(&b'/') => "contains a slash",
        n if n.contains(&0) => "contains a zero byte",
        n if n.len() > MAX_NAME => "is longer than 1024 bytes",
        _ => return Ok(()),
    };
    let shown = BStr::new(&name[..name.len().min(64)]);
    Err(Error::invalid(format!("the name {shown:?} is not allowed in a folder: it {problem}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::unixfs::hash::{cid_of, RAW};

    #[test]
    fn what_goes_in_comes_out_whole_and_once() {
        let target = |n: u64| {
            let cid = cid_of(1, RAW, &n.to_be_bytes());
            ImportedDag { cid, dag_size: n << 40 | n, file_size: 8 }
        };
        let mut entries = Entries::default();
        // Several pieces, and names of many lengths.
        let name = |n: u64| "x".repeat(n as usize % 1_000) + &n.to_string();
        for n in 0..3_000 {
            entries.add(name(n).as_str().into(), &target(n)).unwrap();
        }
        assert!(entries.pieces.len() > 10 && entries.pieces.iter().all(|piece| piece.len() <= PIECE));
        assert_eq!(entries.len(), 3_000);
        assert!(!entries.contains("x".into()));
        let found: std::collections::HashMap<String, (Cid, u64)> = entries
            .places()
            .map(|place| entries.at(place))
            .map(|e| (e.name.to_string(), (e.cid, e.dag_size)))
            .collect();
        for n in 0..3_000 {
            assert_eq!(found[&name(n)], (target(n).cid, target(n).dag_size));
            assert!(entries.add(name(n).as_str().into(), &target(n)).is_err());
        }
    }
}
