//! An archive with nothing but its intact blocks, each once. Backups are written, verified and restored through it.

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
    head: Bytes,
    data: Bytes,
}

impl<'a> VerifiedSource<'a> {
    pub fn of(root: Cid, source: &'a mut dyn BackupBlocks) -> VerifiedSource<'a> {
        VerifiedSource {
            head: car::header(&[root]).into(),
            ..VerifiedSource::after(CompletenessCheck::of(&[root]), root, source)
        }
    }

    /// Only the sections that another archive lacks, to be appended to it.
    pub fn after(dag: CompletenessCheck, root: Cid, source: &'a mut dyn BackupBlocks) -> VerifiedSource<'a> {
        VerifiedSource {
            root,
            source,
            blocks: SalvageReader::of(&root),
            dag,
            pass: None,
            head: Bytes::new(),
            data: Bytes::new(),
        }
    }

    /// Only the blocks of some files. That can take several passes, since an archive has a shared block only where it first
    /// occurs; so a source that cannot restart gives everything.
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

    /// Reads the rest for nothing but what it has.
    pub fn skip(&mut self) -> io::Result<()> {
        while self.next_block()?.is_some() {}
        Ok(())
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
        if self.head.is_empty() && self.data.is_empty() {
            let Some(block) = self.next_block()? else { return Ok(0) };
            (self.head, self.data) = (car::section_head(&block.cid, block.data.len()).into(), block.data);
        }
        let next = if self.head.is_empty() { &mut self.data } else { &mut self.head };
        let length = buffer.len().min(next.len());
        next.copy_to_slice(&mut buffer[..length]);
        Ok(length)
    }
}
