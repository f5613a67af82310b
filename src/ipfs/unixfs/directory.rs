//! Entries to a folder: one node while it is small, a tree of shards when it grows large.
//!
//! The form is decided exactly as Kubo decides it ([`Sharding`]), because the CID depends on it.

use super::entries::{Entries, Entry, Position};
use super::hamt;
use super::hash::cid_len;
use super::layout::{give, make_node};
use super::node::{Attributes, DataType, PbLink, PbNode, UnixFs};
use super::options::{ImportOptions, Sharding};
use super::{BlockSink, ImportedDag};
use crate::Block;
use pinfold_base::error::{Error, Result};

/// Builds a folder from its entries, emits its block(s).
pub async fn build_directory(
    options: &ImportOptions,
    entries: &Entries,
    attributes: Attributes,
    sink: &mut dyn BlockSink,
) -> Result<ImportedDag> {
    let Sharding { above, whole_block, links: most, .. } = options.sharding;
    let names: usize = entries.iter().map(|e| e.name.len() + cid_len(&e.cid)).sum();
    // As a whole a block is longer than the names and CIDs in it, which tells without building a large one.
    if most.is_some_and(|most| entries.len() > most) || above.is_some_and(|above| names > above) {
        return build_shards(options, entries, attributes, sink).await;
    }
    let link = |e: Entry<'_>| PbLink { cid: e.cid, name: e.name.into(), size: e.dag_size };
    let mut links: Vec<PbLink> = entries.iter().map(link).collect();
    links.sort_unstable_by(|a, b| a.name.cmp(&b.name));
    let below = links.iter().map(|link| link.size).sum();
    let data = UnixFs { attributes, ..UnixFs::new(DataType::Directory) }.encode();
    let node = PbNode { links, data: Some(data.into()) };
    if whole_block && above.is_some_and(|above| node.encoded_len() > above) {
        return build_shards(options, entries, attributes, sink).await;
    }
    let (block, dag_size) = make_node(options, &node, below)?;
    let cid = block.cid;
    give(sink, block).await?;
    Ok(ImportedDag { cid, dag_size, file_size: 0 })
}

/// An entry with the hash of its name.
struct HashedEntry {
    hash: u64,
    place: Position,
}

/// The sharded form. Shards of one place of the root are built and handed on before the next, so that what is held
/// beside the entries is a small part of the tree.
async fn build_shards(
    options: &ImportOptions,
    entries: &Entries,
    attributes: Attributes,
    sink: &mut dyn BlockSink,
) -> Result<ImportedDag> {
    let hashed = |place| HashedEntry { hash: hamt::name_hash(entries.at(place).name), place };
    let mut hashed: Vec<HashedEntry> = entries.places().map(hashed).collect();
    hashed.sort_unstable_by_key(|h| h.hash);
    let shards = ShardBuilder { options, entries, bits: options.sharding.bits };
    let mut links = Vec::new();
    let mut places = Vec::new();
    for (place, group) in shards.groups(&hashed, 0) {
        let mut blocks = Vec::new();
        links.push(shards.place(group, place, 0, &mut blocks)?);
        places.push(place);
        for block in blocks {
            give(sink, block).await?;
        }
    }
    let (block, dag_size) = shards.node(links, &places, attributes)?;
    let cid = block.cid;
    give(sink, block).await?;
    Ok(ImportedDag { cid, dag_size, file_size: 0 })
}

struct ShardBuilder<'a> {
    options: &'a ImportOptions,
    entries: &'a Entries,
    bits: u32,
}

impl ShardBuilder<'_> {
    /// Entries that meet at one place of a level, by place.
    fn groups<'h>(
        &self,
        hashed: &'h [HashedEntry],
        level: usize,
    ) -> impl Iterator<Item = (usize, &'h [HashedEntry])> {
        let bits = self.bits;
        let place = move |h: &HashedEntry| hamt::place(h.hash, level, bits);
        hashed
            .chunk_by(move |a, b| place(a) == place(b))
            .map(move |group| (place(&group[0]).unwrap_or_default(), group))
    }

    fn node(&self, links: Vec<PbLink>, places: &[usize], attributes: Attributes) -> Result<(Block, u64)> {
        let below = links.iter().map(|l| l.size).sum();
        let data = UnixFs { attributes, ..hamt::shard(places.iter().copied(), self.bits) }.encode();
        make_node(self.options, &PbNode { links, data: Some(data.into()) }, below)
    }

    /// The link of one place: to the entry itself, or to a shard of all entries that meet there.
    fn place(
        &self,
        group: &[HashedEntry],
        place: usize,
        level: usize,
        blocks: &mut Vec<Block>,
    ) -> Result<PbLink> {
        let prefix = hamt::prefix(place, self.bits);
        if let [only] = group {
            let entry = self.entries.at(only.place);
            let name = [prefix.as_bytes(), entry.name].concat().into();
            return Ok(PbLink { cid: entry.cid, name, size: entry.dag_size });
        }
        let level = level + 1;
        if hamt::place(0, level, self.bits).is_none() {
            return Err(Error::invalid(format!(
                "the names {:?} and {:?} have the same hash and cannot be in the same sharded folder: rename one",
                self.entries.at(group[0].place).name,
                self.entries.at(group[1].place).name
            )));
        }
        let mut links = Vec::new();
        let mut places = Vec::new();
        for (place, group) in self.groups(group, level) {
            links.push(self.place(group, place, level, blocks)?);
            places.push(place);
        }
        let (block, size) = self.node(links, &places, Attributes::default())?;
        let link = PbLink { cid: block.cid, name: prefix.into(), size };
        blocks.push(block);
        Ok(link)
    }
}
