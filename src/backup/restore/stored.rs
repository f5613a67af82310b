//! Restores pins from the archives that a folder's backups share, reading only the blocks that they need.

use super::{hidden, unlisted, Restorer};
use crate::archives::store::{ArchiveStore, DagWalk};
use crate::archives::survey::{next_batch, BundledEntries};
use crate::checked::CarEncoder;
use crate::damage::DamageReport;
use crate::list::{pins, PinList};
use crate::reading::BackupVisitor as _;
use cid::Cid;
use pinfold_base::error::Result;
use pinfold_client::failure::Outcome;
use pinfold_ipfs::unixfs::hash::inline_content;
use pinfold_ipfs::Block;
use pinfold_state::PinMode;
use std::cell::LazyCell;
use std::io::{self, Read};

type Parts<'a> = Box<dyn Iterator<Item = Cid> + 'a>;

/// The archive of one pin. Its root comes first, because that tells the board the size. The other blocks come
/// children first.
struct PinArchive<'a> {
    store: &'a ArchiveStore,
    findings: &'a mut DamageReport,
    pin: Cid,
    walk: DagWalk,
    /// The pin, or the part of it, that is being walked.
    current: Option<Cid>,
    parts: Parts<'a>,
    /// Gives the parts to go on with if the pin turns out to lack blocks.
    entries: &'a dyn Fn() -> Result<Parts<'a>>,
    /// The CID of the block that has been read ahead of the walk.
    first: Option<Vec<u8>>,
    missing: usize,
    /// How many more blocks of the walk the cluster has already.
    skipped: usize,
    encoder: CarEncoder,
}

impl PinArchive<'_> {
    fn read_first(&mut self, cid: &Cid) -> Result<Option<Block>> {
        let block = self.store.get(cid)?;
        self.first = block.as_ref().map(|block| block.cid.to_bytes());
        Ok(block)
    }

    /// Starts on the whole pin, and returns its root block.
    fn begin(&mut self, mode: PinMode) -> Result<Option<Block>> {
        let pin = self.pin;
        let root = self.read_first(&pin)?;
        if mode == PinMode::Recursive {
            self.walk.start(self.current.insert(self.pin));
        } else if root.is_some() || inline_content(&self.pin).is_some() {
            self.findings.add_covered(&self.pin, mode);
        }
        Ok(root)
    }

    fn next_block(&mut self) -> Result<Option<Block>> {
        loop {
            let mut block = None;
            let goes_on = self.walk.step(&self.store.index, |id| {
                let (page, position) = self.store.index.locate(id)?;
                let is_skipped = self.skipped > 0;
                self.skipped -= usize::from(is_skipped);
                if is_skipped || self.first.as_deref() == Some(page.cid(position)) {
                    return Ok(true);
                }
                block = self.store.read_in_order(id)?;
                Ok(block.is_some())
            })?;
            if block.is_some() || !goes_on && !self.next_part()? {
                return Ok(block);
            }
        }
    }

    /// Records how a walk has ended, and starts the next one if there is any.
    fn next_part(&mut self) -> Result<bool> {
        match (self.current, self.walk.missing) {
            (Some(done), 0) if done == self.pin => self.findings.add_whole(&done),
            (Some(done), 0) => self.findings.add_part(&done),
            (Some(done), _) if done == self.pin => self.parts = (self.entries)()?,
            _ => {}
        }
        self.missing = self.missing.max(self.walk.missing);
        self.current = self.parts.next();
        Ok(self.current.inspect(|part| self.walk.start(part)).is_some())
    }
}

impl Read for PinArchive<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.encoder.is_empty() {
            let Some(block) = self.next_block().map_err(io::Error::other)? else { return Ok(0) };
            self.encoder.push(block);
        }
        self.encoder.read(buffer)
    }
}

impl Restorer<'_> {
    /// Reads the sizes that the file tree does not have, and of what an earlier run has left.
    pub(super) fn measure_stored(&mut self, list: &PinList, store: &ArchiveStore) -> Outcome {
        for pin in pins(&list.file) {
            let pin = pin?;
            self.find_stored(store, &pin.cid, pin.mode)?;
            if pin.mode != PinMode::Recursive || self.scope.is_for_files(&pin.cid) {
                continue;
            }
            let root = store.get(&pin.cid)?;
            self.scope.root_sizes.extend(
                root.and_then(|root| pinfold_ipfs::unixfs::size(&root.cid, &root.data).ok())
                    .map(|size| (super::key(&pin.cid), size)),
            );
        }
        Ok(())
    }

    pub(super) fn send_stored(&mut self, list: &PinList, store: &ArchiveStore) -> Outcome {
        if let Some(id) = self.rules.restore {
            hidden::name_deleted(
                self.client,
                id,
                &unlisted::find(list, store, self.scope.unpruned_private())?,
            )?;
        }
        let entries = LazyCell::new(|| BundledEntries::of(&list.file, |_| true));
        let mut listed = pins(&list.file);
        while let Some(batch) =
            next_batch(&store.index, &mut listed, |pin| self.wants(&pin.cid) && !self.findings.covers(pin))?
        {
            for root in batch {
                let pin = root.cid();
                let entries =
                    || Ok(Box::new(entries.as_ref().map_err(Clone::clone)?.below(&pin)) as Parts<'_>);
                let skipped = self.find_stored(store, &pin, root.mode)?;
                self.send_pin((list, store), (pin, root.mode), &entries, skipped)?;
                if skipped > 0 && !self.is_still_stored(store, &pin, skipped)? {
                    self.findings.forget_whole(&pin);
                    let counted = self.sender.withdraw(&pin);
                    self.send_pin((list, store), (pin, root.mode), &entries, 0)?;
                    self.sender.flush()?;
                    self.sender.sent.total = counted;
                }
            }
        }
        Ok(())
    }

    fn send_pin<'e>(
        &mut self,
        (list, store): (&PinList, &ArchiveStore),
        (pin, mode): (Cid, PinMode),
        entries: &dyn Fn() -> Result<Parts<'e>>,
        skipped: usize,
    ) -> Outcome {
        let (only, entries) = (self.scope.parts(&pin), || entries().map(|parts| parts as Parts<'_>));
        let mut archive = PinArchive {
            store,
            findings: &mut self.findings,
            pin,
            walk: DagWalk::default(),
            current: None,
            parts: Box::new(only.unwrap_or_default().iter().copied()),
            entries: &entries,
            first: None,
            missing: 0,
            skipped,
            encoder: CarEncoder::of(pin),
        };
        let first = match only {
            None => archive.begin(mode)?,
            Some(files) => files.first().map_or(Ok(None), |file| archive.read_first(file))?,
        };
        let first = first.map_or_else(|| archive.next_block(), |block| Ok(Some(block)))?;
        let has_any = first.is_some() || only.is_some() && archive.missing == 0;
        if let Some(first) = first {
            archive.encoder.push(first);
            self.sender.push(self.rules, pin, self.scope.line(list, &pin)?, Some(&mut archive))?;
            self.sender.tell_missing(&pin, archive.missing)?;
        }
        drop(archive);
        if !self.findings.is_whole(&pin) && (has_any || store.index.has_had(&pin.to_bytes())?) {
            self.findings.add_partial(&pin);
        }
        Ok(())
    }
}
