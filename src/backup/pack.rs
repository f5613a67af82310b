//! Packs: CAR archives with many small pins, so that each does not cost a file and a flush.
//!
//! A pack's roots are its pins. Its first block is an index in JSON, which `ipfs dag import` takes for one
//! more block that nothing pins. Then come the blocks of each pin, in the order of the index. Pins share no
//! blocks, so damage to one spares the others. Without the index, the pin list tells which blocks belong
//! together.

use super::list::{key, PinList};
use super::records::records;
use bytes::Bytes;
use cid::Cid;
use data_encoding::HEXLOWER;
use futures::{stream, Stream};
use pinfold_base::error::{Context as _, Error, Kind, Result};
use pinfold_base::runtime;
use pinfold_cluster::backup::{check_format, FORMAT, MAX_PINS};
use pinfold_ipfs::car::{self, SalvageReader};
use pinfold_ipfs::unixfs::hash::{cid_of, RAW};
use pinfold_ipfs::unixfs::links_of;
use pinfold_state::tree::StoredCid;
use pinfold_state::PinMode;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashSet};
use std::io::Read;

const PREFIX: &str = "pack-";
const SUFFIX: &str = ".car";
/// Largest archive that goes into a pack.
pub const SMALL: usize = 1 << 20;
/// A pack takes no further pin once it has this many bytes.
const FULL: usize = 8 << 20;
/// Maximum number of bytes to read from a pack.
const MAX_BYTES: u64 = 2 * FULL as u64;
/// Bytes of an archive that are read at once.
const PIECE: u64 = 64 << 10;

#[derive(Serialize, Deserialize)]
struct PackIndex {
    format: u32,
    pins: Vec<IndexEntry>,
}

#[derive(Serialize, Deserialize)]
struct IndexEntry {
    cid: StoredCid,
    direct: bool,
    bytes: usize,
}

impl IndexEntry {
    fn mode(&self) -> PinMode {
        if self.direct {
            PinMode::Direct
        } else {
            PinMode::Recursive
        }
    }
}

pub struct PackedPin {
    pub cid: Cid,
    pub mode: PinMode,
    /// The pin's archive without the header.
    pub blocks: Bytes,
}

impl PackedPin {
    /// The pin as a standalone archive.
    pub fn archive(&self) -> Vec<u8> {
        [&car::header(&[self.cid])[..], &self.blocks].concat()
    }
}

#[derive(Default)]
pub struct Pack {
    pub pins: Vec<PackedPin>,
    /// The pack's index could not be read.
    pub is_rescued: bool,
}

pub fn is_pack(name: &str) -> bool {
    let id = name.strip_prefix(PREFIX).and_then(|rest| rest.strip_suffix(SUFFIX));
    id.is_some_and(|id| HEXLOWER.decode(id.as_bytes()).is_ok_and(|id| id.len() == 16))
}

/// Adapts a reader to a stream for [`car::CarReader`]. Polling it blocks.
pub fn pieces(mut from: impl Read) -> impl Stream<Item = Result<Bytes>> + Unpin {
    stream::iter(std::iter::from_fn(move || {
        let mut piece = Vec::new();
        let read = from.by_ref().take(PIECE).read_to_end(&mut piece).context("reading it");
        read.map(|length| (length > 0).then(|| piece.into())).transpose()
    }))
}

/// The index, and where the blocks of the first pin begin.
fn read_index(from: impl Read) -> Result<(PackIndex, usize)> {
    runtime::block_on(async {
        let mut reader = car::CarReader::open(pieces(from)).await?;
        let block = reader.next().await?.ok_or_else(|| Error::corrupt("it has no index"))?;
        let index: PackIndex =
            serde_json::from_slice(&block.data).map_err(|_| Error::corrupt("it has no index"))?;
        check_format(index.format)?;
        if !index.pins.iter().map(|pin| &pin.cid.0).eq(reader.roots()) {
            return Err(Error::corrupt("its header does not match its index"));
        }
        let heads = car::header(reader.roots()).len() + car::section_head(&block.cid, block.data.len()).len();
        Ok((index, heads + block.data.len()))
    })
}

/// The pins of a pack, without reading their blocks.
pub fn contents(from: impl Read) -> Result<Vec<(Cid, PinMode)>> {
    Ok(read_index(from)?.0.pins.iter().map(|pin| (pin.cid.0, pin.mode())).collect())
}

/// The blocks reachable from the roots in `open`, each once.
fn below(blocks: &BTreeMap<Cid, Bytes>, mut open: Vec<Cid>) -> Vec<(Cid, &Bytes)> {
    let mut seen = HashSet::new();
    let mut found = Vec::new();
    while let Some(cid) = open.pop() {
        if let Some(data) = blocks.get(&cid).filter(|_| seen.insert(key(&cid))) {
            open.extend(links_of(&cid, data).unwrap_or_default().into_iter().rev());
            found.push((cid, data));
        }
    }
    found
}

impl Pack {
    /// Reads a pack, verifying only its index. If the pack is truncated, its last pins lack blocks. If the
    /// index is damaged, the pins are reconstructed from `lists`.
    pub fn read(from: impl Read, lists: &[&PinList]) -> Result<Pack> {
        let mut bytes = Vec::new();
        from.take(MAX_BYTES).read_to_end(&mut bytes).context("reading it")?;
        let (index, start) = match read_index(&bytes[..]) {
            Err(error) if error.kind() != Kind::Version => return Pack::rescue(&bytes, lists),
            index => index?,
        };
        let mut rest = Bytes::from(bytes);
        let mut take = |length: usize| rest.split_to(length.min(rest.len()));
        take(start);
        let pins = index.pins.iter().map(|pin| PackedPin {
            cid: pin.cid.0,
            mode: pin.mode(),
            blocks: take(pin.bytes),
        });
        Ok(Pack { pins: pins.collect(), is_rescued: false })
    }

    fn rescue(mut bytes: &[u8], lists: &[&PinList]) -> Result<Pack> {
        let mut blocks = BTreeMap::new();
        let mut salvage = SalvageReader::of(&Cid::default());
        while let Some(block) = salvage.next(&mut bytes)? {
            blocks.insert(block.cid, block.data);
        }
        // The blocks that each pin is read from: its root, or else any of its files that nothing else
        // accounts for.
        let mut roots: BTreeMap<Cid, Vec<Cid>> = BTreeMap::new();
        let mut reached = HashSet::new();
        for cid in blocks.keys().filter(|cid| lists.iter().any(|list| list.mode(cid).is_some())) {
            roots.insert(*cid, vec![*cid]);
            reached.extend(below(&blocks, vec![*cid]).into_iter().map(|(cid, _)| key(&cid)));
        }
        for file in lists.iter().flat_map(|list| records(&list.file)) {
            let entry = file?.record.entry;
            let stray = entry.cid().filter(|cid| blocks.contains_key(cid) && !reached.contains(&key(cid)));
            if let Some((pin, stray)) = entry.keeper.zip(stray) {
                roots.entry(pin.0).or_default().push(stray);
            }
        }
        let packed = |(cid, roots)| {
            let sections = below(&blocks, roots)
                .into_iter()
                .map(|(cid, data)| [&car::section_head(&cid, data.len())[..], data].concat());
            let is_recursive = lists.iter().any(|list| list.mode(&cid) == Some(PinMode::Recursive));
            let mode = if is_recursive { PinMode::Recursive } else { PinMode::Direct };
            PackedPin { cid, mode, blocks: sections.collect::<Vec<_>>().concat().into() }
        };
        Ok(Pack { pins: roots.into_iter().map(packed).collect(), is_rescued: true })
    }

    pub fn is_full(&self) -> bool {
        self.pins.len() >= MAX_PINS || self.pins.iter().map(|pin| pin.blocks.len()).sum::<usize>() >= FULL
    }

    /// The pack's file name, which is derived from its pins, and the encoded pack.
    pub fn encode(&self) -> Result<(String, Vec<u8>)> {
        let indexed = |pin: &PackedPin| IndexEntry {
            cid: StoredCid(pin.cid),
            direct: pin.mode == PinMode::Direct,
            bytes: pin.blocks.len(),
        };
        let index = PackIndex { format: FORMAT, pins: self.pins.iter().map(indexed).collect() };
        let index = serde_json::to_vec(&index).map_err(|error| Error::internal(error.to_string()))?;
        let id = cid_of(1, RAW, &index);
        let roots: Vec<Cid> = self.pins.iter().map(|pin| pin.cid).collect();
        let mut bytes = [car::header(&roots), car::section_head(&id, index.len()), index].concat();
        self.pins.iter().for_each(|pin| bytes.extend_from_slice(&pin.blocks));
        Ok((format!("{PREFIX}{}{SUFFIX}", HEXLOWER.encode(&id.hash().digest()[..16])), bytes))
    }
}
