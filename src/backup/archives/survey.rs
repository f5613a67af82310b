//! Finds out from a folder's index which pins and files it has whole, and which blocks they need.

use super::store::{BlockIndex, BlockSet, DagWalk};
use crate::cid_set::CidSet;
use crate::damage::DamageReport;
use crate::list::{key, pins, ListedContent};
use crate::records::records;
use cid::Cid;
use pinfold_base::error::Result;
use pinfold_ipfs::car::stored_links;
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
/// these entries lead to its files.
#[derive(Default)]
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

/// The pins of a list that lack blocks.
#[derive(Default)]
pub struct IncompletePins {
    /// Packed CIDs, since they can be all pins of a list.
    recursive: Vec<u8>,
    direct: Vec<u8>,
    entries: BundledEntries,
}

impl IncompletePins {
    pub fn count(&self) -> u64 {
        (unpack(&self.recursive).count() + unpack(&self.direct).count()) as u64
    }
}

#[derive(Default)]
pub struct Survey {
    pub walk: DagWalk,
    /// The blocks of all that has been examined.
    pub needed: BlockSet,
    /// The total size of the `needed` blocks.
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

    /// Examines the entries of a pin that lacks blocks.
    pub fn examine_parts(&mut self, index: &BlockIndex, pin: &Cid, entries: &BundledEntries) -> Result<()> {
        let mut has_any = index.has_had(&pin.to_bytes())?;
        for entry in entries.below(pin) {
            if self.count_missing(index, &entry, PinMode::Recursive)? == 0 {
                self.findings.add_part(&entry);
                has_any = true;
            }
        }
        if has_any {
            self.findings.add_partial(pin);
        }
        Ok(())
    }

    /// Examines the pins of a list that are not known to be whole.
    pub fn examine_list(&mut self, index: &BlockIndex, list: &File) -> Result<IncompletePins> {
        let (mut listed, mut incomplete) = (pins(list), IncompletePins::default());
        let IncompletePins { recursive, direct, entries } = &mut incomplete;
        while let Some(batch) = next_batch(index, &mut listed, |pin| !self.findings.covers(pin))? {
            for pin in batch {
                if self.examine(index, &pin.cid(), pin.mode)? > 0 {
                    if pin.mode == PinMode::Direct { &mut *direct } else { &mut *recursive }
                        .extend(pin.bytes);
                }
            }
        }
        if !recursive.is_empty() {
            *entries = BundledEntries::of(list, |pin| !self.findings.is_whole(pin))?;
        }
        unpack(recursive)
            .chain(unpack(direct))
            .try_for_each(|pin| self.examine_parts(index, &pin, entries))?;
        Ok(incomplete)
    }

    /// The missing blocks of examined pins, except those at or below the `known` ones; `None` if there are
    /// too many. Skips complete subtrees.
    pub fn gaps(&self, index: &BlockIndex, pins: &IncompletePins, known: &CidSet) -> Result<Option<CidSet>> {
        let (mut gaps, mut seen, mut fits) = (CidSet::default(), BlockSet::default(), true);
        let mut enter = |cid: &[u8]| -> Result<_> {
            if known.contains(cid) {
                return Ok(None);
            }
            let block = index.find(cid)?;
            fits &= block.is_some() || gaps.try_insert(cid);
            Ok(block.filter(|block| !self.walk.whole.contains(*block) && seen.insert(*block)))
        };
        let roots = unpack(&pins.recursive).chain(unpack(&pins.direct)).chain(pins.entries.all());
        for root in roots.flat_map(|root| stored_links(vec![root])) {
            let mut open = Vec::from_iter(enter(&root.to_bytes())?);
            while let Some(block) = open.pop() {
                let (page, position) = index.locate(block)?;
                for link in (0..).map_while(|number| page.link(position, number)) {
                    open.extend(enter(link.cid)?);
                }
            }
        }
        Ok(fits.then_some(gaps))
    }
}
