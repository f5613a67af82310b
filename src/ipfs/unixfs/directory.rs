//! Builds a folder from its entries: a single node if it is small, otherwise a tree of shards.
//!
//! The form is decided exactly as Kubo decides it ([`Sharding`]), because the CID depends on it.

use super::entries::{check_name, Entries};
use super::hamt;
use super::hash::cid_len;
use super::layout::{give, make_node};
use super::node::{Attributes, DataType, PbLink, PbNode, UnixFs};
use super::options::{ImportOptions, Sharding};
use super::{BlockSink, ImportedDag};
use bstr::BStr;
use cid::Cid;
use futures::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::boxed;
use pinfold_base::spill::Sorter;

/// The links to a folder's entries, sorted by the hashes of their names.
type SortedLinks<'a> = BoxStream<'a, Result<PbLink>>;

/// Builds a folder of any size in bounded memory. The caller makes sure that no name comes twice.
#[derive(Default)]
pub struct DirectoryBuilder(Sorter);

impl DirectoryBuilder {
    #[boxed]
    pub async fn add(&mut self, name: &BStr, target: &ImportedDag) -> Result<()> {
        check_name(name)?;
        let link = [&target.dag_size.to_le_bytes()[..], &target.cid.to_bytes(), name].concat();
        self.0.push(&hamt::name_hash(name).to_be_bytes(), &link).await
    }

    /// Emits the folder's block(s).
    #[boxed]
    pub async fn finish(
        self,
        options: &ImportOptions,
        attributes: Attributes,
        sink: &mut dyn BlockSink,
    ) -> Result<ImportedDag> {
        let damaged = || Error::corrupt("the temporary list of a folder's entries is damaged");
        let links = self.0.sorted().await?.map(move |record| unpack(&record?.1).ok_or_else(damaged));
        build(options, links.boxed(), attributes, sink).await
    }
}

fn unpack(link: &[u8]) -> Option<PbLink> {
    let (size, mut rest) = link.split_first_chunk()?;
    let cid = Cid::read_bytes(&mut rest).ok()?;
    Some(PbLink { cid, name: rest.into(), size: u64::from_le_bytes(*size) })
}

/// Builds a folder from entries in memory, emits its block(s).
#[boxed]
pub async fn build_directory(
    options: &ImportOptions,
    entries: &Entries,
    attributes: Attributes,
    sink: &mut dyn BlockSink,
) -> Result<ImportedDag> {
    let mut places = Vec::from_iter(entries.places());
    places.sort_by_cached_key(|place| hamt::name_hash(entries.at(*place).name));
    let links = stream::iter(places).map(|place| {
        let entry = entries.at(place);
        Ok(PbLink { cid: entry.cid, name: entry.name.into(), size: entry.dag_size })
    });
    build(options, links.boxed(), attributes, sink).await
}

async fn build(
    options: &ImportOptions,
    mut rest: SortedLinks<'_>,
    attributes: Attributes,
    sink: &mut dyn BlockSink,
) -> Result<ImportedDag> {
    let Sharding { above, whole_block, links: most, .. } = options.sharding;
    let is_above = |bytes: usize| above.is_some_and(|above| bytes > above);
    let data = UnixFs { attributes, ..UnixFs::new(DataType::Directory) }.encode();
    let mut node = PbNode { links: Vec::new(), data: Some(data.into()) };
    let mut names = 0;
    // Names and CIDs are a lower bound on the block size, so a large folder is detected without building it.
    while most.is_none_or(|most| node.links.len() <= most) && !is_above(names) {
        let Some(link) = rest.try_next().await? else {
            if whole_block && is_above(node.encoded_len()) {
                rest = stream::empty().boxed();
                break;
            }
            node.links.sort_unstable_by(|a, b| a.name.cmp(&b.name));
            return emit(options, node, sink).await;
        };
        names += link.name.len() + cid_len(&link.cid);
        node.links.push(link);
    }
    let links = stream::iter(node.links).map(Ok).chain(rest).boxed();
    Box::pin(build_shards(options, links, attributes, sink)).await
}

async fn emit(options: &ImportOptions, node: PbNode, sink: &mut dyn BlockSink) -> Result<ImportedDag> {
    let (block, dag_size) = make_node(options, &node, node.links.iter().map(|link| link.size).sum())?;
    drop(node);
    let cid = block.cid;
    give(sink, block).await?;
    Ok(ImportedDag { cid, dag_size, file_size: 0 })
}

/// The sharded form. Only the shards on the way from the root to the current entry are held.
async fn build_shards(
    options: &ImportOptions,
    mut links: SortedLinks<'_>,
    attributes: Attributes,
    sink: &mut dyn BlockSink,
) -> Result<ImportedDag> {
    let bits = options.sharding.bits;
    let mut open = vec![Shard::default()];
    let mut next = links.try_next().await?;
    while let Some(mut link) = next {
        next = links.try_next().await?;
        let hash = hamt::name_hash(&link.name);
        let shared = next.as_ref().map_or(Ok(0), |next| parting_level(&link, next, bits))?;
        open.resize_with(open.len().max(shared + 1), Shard::default);
        // No later entry belongs in the shards below the one that this entry shares with the next.
        for level in (shared + 1..open.len()).rev() {
            let mut shard = open.remove(level);
            shard.add(link, hash, level, bits);
            let done = emit(options, shard.into_node(bits, Attributes::default()), sink).await?;
            link = PbLink { cid: done.cid, name: "".into(), size: done.dag_size };
        }
        open[shared].add(link, hash, shared, bits);
    }
    emit(options, open.remove(0).into_node(bits, attributes), sink).await
}

/// The first level at which two entries fall into different slots.
fn parting_level(one: &PbLink, other: &PbLink, bits: u32) -> Result<usize> {
    let level = ((hamt::name_hash(&one.name) ^ hamt::name_hash(&other.name)).leading_zeros() / bits) as usize;
    if hamt::place(0, level, bits).is_none() {
        return Err(Error::invalid(format!(
            "the names {:?} and {:?} have the same hash and cannot be in the same sharded folder: rename one",
            one.name, other.name
        )));
    }
    Ok(level)
}

#[derive(Default)]
struct Shard {
    links: Vec<PbLink>,
    places: Vec<usize>,
}

impl Shard {
    /// Adds the link to an entry, or one without a name to a deeper shard.
    fn add(&mut self, link: PbLink, hash: u64, level: usize, bits: u32) {
        let place = hamt::place(hash, level, bits).unwrap_or_default();
        let name = [hamt::prefix(place, bits).as_bytes(), &link.name].concat().into();
        self.links.push(PbLink { name, ..link });
        self.places.push(place);
    }

    fn into_node(self, bits: u32, attributes: Attributes) -> PbNode {
        let data = UnixFs { attributes, ..hamt::shard(self.places.into_iter(), bits) }.encode();
        PbNode { links: self.links, data: Some(data.into()) }
    }
}
