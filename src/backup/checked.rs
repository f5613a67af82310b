//! Filters an archive down to its intact blocks, without duplicates. All single-pin archives are written and
//! read through this.

use super::source::BackupBlocks;
use bytes::{Buf as _, Bytes};
use cid::Cid;
use pinfold_ipfs::car::{self, CompletenessCheck, SalvageReader};
use pinfold_ipfs::Block;
use std::io::{self, Read};

pub struct VerifiedSource<'a> {
    root: Cid,
    source: &'a mut dyn BackupBlocks,
    blocks: SalvageReader,
    pub dag: CompletenessCheck,
    /// If only some files are wanted, how many blocks had arrived when this pass over the source began.
    pass: Option<usize>,
    encoder: CarEncoder,
}

impl<'a> VerifiedSource<'a> {
    pub fn of(root: Cid, source: &'a mut dyn BackupBlocks) -> VerifiedSource<'a> {
        let (blocks, dag) = (SalvageReader::of(&root), CompletenessCheck::of(&[root]));
        VerifiedSource { root, source, blocks, dag, pass: None, encoder: CarEncoder::of(root) }
    }

    /// Yields only the blocks of `files`. That can take several passes, since an archive has a shared block
    /// only where it first occurs; so a source that cannot restart gives everything.
    pub fn only(files: &[Cid], root: Cid, source: &'a mut dyn BackupBlocks) -> VerifiedSource<'a> {
        if !source.restart() {
            return VerifiedSource::of(root, source);
        }
        VerifiedSource {
            dag: CompletenessCheck::of(files),
            pass: Some(0),
            ..VerifiedSource::of(root, source)
        }
    }

    /// Whether the source had anything but its header and intact blocks.
    pub fn has_garbage(&self) -> bool {
        self.blocks.has_skipped()
    }

    pub fn next_block(&mut self) -> io::Result<Option<Block>> {
        while self.pass.is_none() || self.dag.awaits_any() {
            let Some(block) = self.blocks.next(self.source)? else {
                if self.pass.is_none_or(|before| before == self.dag.blocks()) || !self.source.restart() {
                    break;
                }
                (self.pass, self.blocks) = (Some(self.dag.blocks()), SalvageReader::of(&self.root));
                continue;
            };
            let is_wanted = self.pass.is_none() || self.dag.awaits(&block.cid);
            if is_wanted && self.dag.add(&block).map_err(io::Error::other)? {
                return Ok(Some(block));
            }
        }
        Ok(None)
    }
}

impl Read for VerifiedSource<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.encoder.is_empty() {
            let Some(block) = self.next_block()? else { return Ok(0) };
            self.encoder.push(block);
        }
        self.encoder.read(buffer)
    }
}

/// Turns blocks into the bytes of an archive, one at a time.
pub struct CarEncoder {
    head: Bytes,
    data: Bytes,
}

impl CarEncoder {
    pub fn of(root: Cid) -> CarEncoder {
        CarEncoder { head: car::header(&[root]).into(), data: Bytes::new() }
    }

    pub fn is_empty(&self) -> bool {
        self.head.is_empty() && self.data.is_empty()
    }

    /// The previous block must have been read.
    pub fn push(&mut self, block: Block) {
        self.head = [&self.head[..], &car::section_head(&block.cid, block.data.len())].concat().into();
        self.data = block.data;
    }
}

impl Read for CarEncoder {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let next = if self.head.is_empty() { &mut self.data } else { &mut self.head };
        let length = buffer.len().min(next.len());
        next.copy_to_slice(&mut buffer[..length]);
        Ok(length)
    }
}
