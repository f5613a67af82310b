//! Streams a DAG out of Kubo as a CAR archive, without the parts that the cluster has already.
//!
//! The root comes first, because it tells the board the size. Other blocks come after their children, so that the
//! board can pin them without reading them back.

use super::cluster::Destination;
use crate::checked::CarEncoder;
use crate::list::fingerprint;
use bytes::Bytes;
use cid::Cid;
use pinfold_ipfs::unixfs::node::MAX_BLOCK;

use pinfold_base::runtime::{self, block_on};
use pinfold_base::spill::FingerprintSet;
use pinfold_base::{Error, Kind, Result};
use pinfold_client::failure::{Failure, Outcome};
use pinfold_cluster::backup::kubo::CopyCheck;
use pinfold_cluster::backup::MAX_BLOCKS;
use pinfold_ipfs::kubo::Kubo;
use pinfold_ipfs::unixfs::hash::inline_content;
use pinfold_ipfs::unixfs::{self, links_of};
use pinfold_ipfs::{Block, Ipfs as _};
use pinfold_state::tree::StoredCid;
use smol::Task;
use std::collections::{HashMap, VecDeque};
use std::io::{self, Read};
use std::rc::Rc;

pub(super) const READ_AHEAD: usize = 12;
/// Deeper blocks go out before their children and are not read ahead, so that a long chain takes no memory.
const MAX_HELD_DEPTH: usize = 16;
/// Levels above the current one keep at most about this many blocks that were read ahead.
const MAX_PARKED: usize = 12;
/// A smaller DAG is sent without asking which of its parts are stored.
const MIN_ASKED_BYTES: u64 = 4 << 20;

pub(super) fn start_reading(kubo: &Kubo, cid: Cid) -> Task<Result<Bytes>> {
    let kubo = kubo.clone();
    runtime::spawn(async move {
        let block = kubo.get_block(&cid, false).await?;
        (block.len() <= MAX_BLOCK).then_some(block).ok_or_else(|| Error::too_large(cid.to_string()))
    })
}

/// Whether the daemon has failed, and not just one of its blocks.
pub(super) fn is_outage(error: &Error) -> bool {
    matches!(error.kind(), Kind::Unavailable | Kind::Timeout)
}

fn dag_key(cid: &Cid) -> u64 {
    fingerprint((cid.codec(), cid.hash()))
}

/// What earlier archives have covered.
#[derive(Default)]
pub(super) struct WalkedDags {
    seen: FingerprintSet,
    /// Why these DAGs are not whole in Kubo.
    broken: HashMap<u64, Rc<str>>,
}

struct Level {
    key: u64,
    held: Option<Block>,
    /// Packed, because a [`Cid`] takes four times the space.
    links: VecDeque<Vec<u8>>,
    reads: VecDeque<(Cid, Task<Result<Bytes>>)>,
}

pub(super) struct DagArchive<'a> {
    kubo: &'a Kubo,
    /// `None` sends stored parts too.
    destination: Option<Destination<'a>>,
    walked: &'a mut WalkedDags,
    levels: Vec<Level>,
    encoder: CarEncoder,
    /// Why Kubo's copy is not whole.
    pub damage: Option<Rc<str>>,
    pub has_skipped_stored: bool,
    /// The cause of a failed read.
    pub failure: Option<Failure>,
}

impl<'a> DagArchive<'a> {
    pub fn open(
        kubo: &'a Kubo,
        destination: Option<Destination<'a>>,
        walked: &'a mut WalkedDags,
        root: Block,
        is_direct: bool,
    ) -> Outcome<Self> {
        let encoder = CarEncoder::of(root.cid);
        let mut archive = DagArchive {
            kubo,
            destination,
            walked,
            levels: Vec::new(),
            encoder,
            damage: None,
            has_skipped_stored: false,
            failure: None,
        };
        if !is_direct && archive.visit(&root.cid)? {
            archive.descend(&root, false)?;
        }
        if inline_content(&root.cid).is_none() {
            archive.encoder.push(root);
        }
        Ok(archive)
    }

    /// Returns whether the DAG is new.
    fn visit(&mut self, cid: &Cid) -> Result<bool> {
        if let Some(why) = self.walked.broken.get(&dag_key(cid)).cloned() {
            self.note_damage(cid, why);
        }
        block_on(self.walked.seen.insert(dag_key(cid)))
    }

    fn note_damage(&mut self, cid: &Cid, why: Rc<str>) {
        let first = self.damage.get_or_insert(why);
        let keys = self.levels.iter().take(MAX_HELD_DEPTH).map(|level| level.key).chain([dag_key(cid)]);
        self.walked.broken.extend(keys.map(|key| (key, first.clone())));
    }

    fn descend(&mut self, block: &Block, holds: bool) -> Outcome {
        let mut links = links_of(&block.cid, &block.data).unwrap_or_else(|error| {
            self.note_damage(&block.cid, format!("its links cannot be read: {error}").into());
            Vec::new()
        });
        let is_large = || {
            !links.is_empty()
                && unixfs::size(&block.cid, &block.data).is_ok_and(|size| size >= MIN_ASKED_BYTES)
        };
        if let Some(destination) = self.destination.filter(|_| is_large()) {
            for asked in std::mem::take(&mut links).chunks(MAX_BLOCKS) {
                let findings = destination.survey_cids(
                    Some(CopyCheck::Stored),
                    asked.iter().map(|cid| (StoredCid(*cid), false)).collect(),
                )?;
                for (cid, finding) in asked.iter().zip(findings) {
                    let is_stored = finding.copies.whole
                        && inline_content(cid).is_none()
                        && !self.walked.seen.contains(dag_key(cid))?;
                    self.has_skipped_stored |= is_stored;
                    links.extend((!is_stored).then_some(*cid));
                }
            }
        }
        let links = links.iter().map(Cid::to_bytes).collect();
        self.levels.push(Level {
            key: dag_key(&block.cid),
            held: holds.then(|| block.clone()),
            links,
            reads: VecDeque::new(),
        });
        Ok(())
    }

    fn read_ahead(&mut self) -> Result<()> {
        let top = self.levels.len() - 1;
        let has_room = top < MAX_HELD_DEPTH
            && self.levels[..top].iter().map(|level| level.reads.len()).sum::<usize>() < MAX_PARKED;
        while self.levels[top].reads.len() < if has_room { READ_AHEAD } else { 1 } {
            let Some(packed) = self.levels[top].links.pop_front() else { break };
            let cid = Cid::try_from(packed).map_err(|error| Error::internal(error.to_string()))?;
            if self.walked.seen.contains(dag_key(&cid))? {
                self.visit(&cid)?;
            } else if self.levels[top].reads.iter().all(|(other, _)| *other != cid) {
                self.levels[top].reads.push_back((cid, start_reading(self.kubo, cid)));
            }
        }
        Ok(())
    }

    fn next_block(&mut self) -> Outcome<Option<Block>> {
        while let Some(top) = self.levels.len().checked_sub(1) {
            self.read_ahead()?;
            let Some((cid, read)) = self.levels[top].reads.pop_front() else {
                match self.levels.pop().and_then(|level| level.held) {
                    None => continue,
                    held => return Ok(held),
                }
            };
            if !self.visit(&cid)? {
                continue;
            }
            match block_on(read).map(|data| Block::hashed(cid, data)) {
                Err(error) if is_outage(&error) => return Err(error.into()),
                Err(error) => self.note_damage(&cid, unreadable(&cid, &error).into()),
                Ok(block) => {
                    let (is_deep, is_sent) = (top + 1 >= MAX_HELD_DEPTH, inline_content(&cid).is_none());
                    self.levels.pop_if(|level| top >= MAX_HELD_DEPTH && level.links.is_empty());
                    self.descend(&block, is_sent && !is_deep)?;
                    if is_sent && is_deep {
                        return Ok(Some(block));
                    }
                }
            }
        }
        Ok(None)
    }
}

pub(super) fn unreadable(cid: &Cid, error: &Error) -> String {
    match error.kind() {
        Kind::NotFound => format!("Kubo lacks the block {cid}"),
        Kind::TooLarge => {
            format!("the block {cid} has more than {MAX_BLOCK} bytes, which IPFS nodes cannot exchange")
        }
        Kind::Corrupt => format!("the block {cid} is damaged in Kubo"),
        _ => format!("Kubo cannot read a block: {error}"),
    }
}

impl Read for DagArchive<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.encoder.is_empty() {
            match self.next_block() {
                Ok(Some(block)) => self.encoder.push(block),
                Ok(None) => return Ok(0),
                Err(failure) => {
                    self.failure = Some(failure);
                    return Err(io::ErrorKind::ConnectionAborted.into());
                }
            }
        }
        self.encoder.read(buffer)
    }
}
