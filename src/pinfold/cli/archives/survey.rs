//! Finds out from a folder's index which pins and files it has whole, and which blocks they need.

use super::store::{BlockIndex, BlockSet, DagWalk};
use crate::cli::backup::damage::DamageReport;
use crate::cli::backup::list::{key, pins, ListedContent};
use crate::cli::backup::records::records;
use cid::Cid;
use pinfold_base::error::Result;
use pinfold_ipfs::unixfs::hash::inline_content;
use pinfold_state::PinMode;
use std::collections::HashMap;
use std::fs::File;

/// Pins that are sorted at once. Each batch costs at most one pass over the index.
const BATCH: usize = 100_000;

/// A compact representation of a pin.
#[derive(Clone)]
pub struct PinRoot {
    /// The binary form of its CID.
    pub bytes: Box<[u8]>,
    pub mode: PinMode,
}

impl PinRoot {
    pub fn new(cid: &Cid, mode: PinMode) -> PinRoot {
        PinRoot { bytes: cid.to_bytes()[..].into(), mode }
    }

    pub fn cid(&self) -> Cid {
        Cid::try_from(&self.bytes[..]).expect("a CID as it was packed")
    }
}

/// The next of a list's pins that are `wanted`, in the order in which they are stored; `None` at the end. The
/// list's own order would cost a seek for each.
pub fn next_batch(
    index: &BlockIndex,
    pins: &mut impl Iterator<Item = Result<ListedContent>>,
    wanted: impl Fn(&ListedContent) -> bool,
) -> Result<Option<Vec<PinRoot>>> {
    let mut batch = Vec::new();
    for pin in pins.filter(|pin| pin.as_ref().map_or(true, &wanted)).take(BATCH) {
        let root = pin.map(|pin| PinRoot::new(&pin.cid, pin.mode))?;
        batch.push((index.candidates(&root.bytes)?.next(), root));
    }
    batch.sort_unstable_by(|(a, first), (b, second)| (a, &first.bytes).cmp(&(b, &second.bytes)));
    Ok((!batch.is_empty()).then(|| batch.into_iter().map(|(_, root)| root).collect()))
}

/// The entries inside added folders, by the [`key`] of the folder's pin. Where a folder's block is lost, only
/// they lead to its files.
pub struct BundledEntries(HashMap<u64, Vec<u8>>);

impl BundledEntries {
    pub fn of(list: &File, is_wanted: impl Fn(&Cid) -> bool) -> Result<BundledEntries> {
        let mut packed = HashMap::<_, Vec<u8>>::new();
        for located in records(list) {
            let entry = located?.record.entry;
            let bundled =
                entry.keeper.zip(entry.cid()).filter(|(pin, cid)| pin.0 != *cid && is_wanted(&pin.0));
            if let Some((pin, cid)) = bundled {
                packed.entry(key(&pin.0)).or_default().extend(cid.to_bytes());
            }
        }
        Ok(BundledEntries(packed))
    }

    pub fn below<'a>(&'a self, pin: &Cid) -> impl Iterator<Item = Cid> + use<'a> {
        unpack(self.0.get(&key(pin)).map_or(&[], Vec::as_slice))
    }

    pub fn all(&self) -> impl Iterator<Item = Cid> + '_ {
        self.0.values().flat_map(|packed| unpack(packed))
    }
}

fn unpack(mut cids: &[u8]) -> impl Iterator<Item = Cid> + '_ {
    std::iter::from_fn(move || Cid::read_bytes(&mut cids).ok())
}

#[derive(Default)]
pub struct Survey {
    pub walk: DagWalk,
    /// The blocks of all that has been examined.
    pub needed: BlockSet,
    /// Their size.
    pub bytes: u64,
    pub findings: DamageReport,
}

impl Survey {
    /// Returns a lower bound on the number of blocks that a DAG lacks.
    fn count_missing(&mut self, index: &BlockIndex, root: &Cid, mode: PinMode) -> Result<usize> {
        let mut keep = |block| {
            if self.needed.insert(block) {
                let (page, position) = index.locate(block)?;
                self.bytes += u64::from(page.entries[position].length);
            }
            Ok(true)
        };
        if mode == PinMode::Direct {
            let is_there =
                inline_content(root).is_some() || index.find(&root.to_bytes())?.map_or(Ok(false), keep)?;
            return Ok(usize::from(!is_there));
        }
        self.walk.start(root);
        while self.walk.step(index, &mut keep)? {}
        Ok(self.walk.missing)
    }

    /// Returns a lower bound on the number of blocks that a pin lacks.
    pub fn examine(&mut self, index: &BlockIndex, pin: &Cid, mode: PinMode) -> Result<usize> {
        let missing = self.count_missing(index, pin, mode)?;
        if missing == 0 {
            self.findings.add_covered(pin, mode);
        }
        Ok(missing)
    }

    /// The same for a pin that is known to lack blocks. It also examines its entries.
    pub fn examine_parts(
        &mut self,
        index: &BlockIndex,
        pin: &ListedContent,
        entries: &BundledEntries,
    ) -> Result<usize> {
        let missing = self.examine(index, &pin.cid, pin.mode)?;
        let mut has_any = index.has_had(&pin.cid.to_bytes())?;
        for entry in entries.below(&pin.cid) {
            if self.count_missing(index, &entry, PinMode::Recursive)? == 0 {
                self.findings.add_part(&entry);
                has_any = true;
            }
        }
        if has_any {
            self.findings.add_partial(&pin.cid);
        }
        Ok(missing)
    }

    /// Examines the pins of a list that are not known to be whole. Returns how many lack blocks.
    pub fn examine_list(&mut self, index: &BlockIndex, list: &File) -> Result<u64> {
        let (mut listed, mut incomplete) = (pins(list), 0);
        while let Some(batch) = next_batch(index, &mut listed, |pin| !self.findings.covers(pin))? {
            for pin in batch {
                incomplete += u64::from(self.examine(index, &pin.cid(), pin.mode)? > 0);
            }
        }
        if incomplete > 0 {
            let entries = BundledEntries::of(list, |pin| !self.findings.is_whole(pin))?;
            for pin in pins(list) {
                if let Some(pin) = Some(pin?).filter(|pin| !self.findings.covers(pin)) {
                    self.examine_parts(index, &pin, &entries)?;
                }
            }
        }
        Ok(incomplete)
    }
}
