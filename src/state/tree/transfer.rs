//! The tree in an export, and back.
//!
//! ipfs-cluster and older releases read exports too, and refuse any line that is not a pin. So the tree's records travel in an
//! extra field, `tree`, of the first lines, folders before their contents. If the pins run out first, the last one is repeated.

use super::{
    is_area, Batch, Claim, Entry, Id, Lookup, Op, Setting, Stay, StoredCid, Terms, Tree, Viewer, REMOVED,
    ROOT,
};
use crate::{Pin, PinMode, Pins, Share};
use cid::Cid;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::path::Name;
use pinfold_base::types::{json, PinJson};
use serde::{Deserialize, Serialize};
use std::collections::{HashMap, HashSet};
use std::io::{self, BufRead, Read as _};

/// A line takes no further record once it has this many bytes.
const LINE: usize = 64 << 10;
const FIELD: &[u8] = b",\"tree\":[";
/// No line of an export is longer.
const MAX_LINE: u64 = 4 << 20;

#[derive(Serialize, Deserialize)]
pub struct Record {
    folder: Id,
    entry: Entry,
    /// Its pins that have no plain pin.
    owns: Vec<StoredCid>,
    /// When those were made, in seconds. A plain pin of another time is not the one that importing the list has made.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pinned: Vec<i64>,
    #[serde(default)]
    claim: Claim,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    min_boards: Option<u16>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    keep: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    stay: Option<Stay>,
}

impl Record {
    /// Removes the public mark that an added entry has as a pin.
    pub fn unmark(&mut self) {
        if let Claim::Added(added) = &mut self.claim {
            added.metadata.remove(pinfold_base::types::PUBLIC_KEY);
        }
    }
}

/// A pin as a line of an export. An added entry brings its own expiry.
fn exported(pin: &Pin) -> PinJson {
    let expire_at = if pin.only_requested { Timestamp::ZERO } else { pin.expire_at };
    PinJson { expire_at, only_requested: pin.only_requested, ..pin.to_json() }
}

impl Tree {
    /// Whether someone may know of a pin: it has another reason than the tree, or they may read one of its entries. The pin of
    /// a folder that was uploaded to a restricted one has no name, and one file that was taken out of it does not reveal the rest.
    pub fn shows(&self, pin: &Pin, viewer: &Viewer) -> Result<bool> {
        if *viewer == Viewer::Board || !pin.is_only_filed() {
            return Ok(true);
        }
        let (mut sees_some, mut sees_all) = (false, true);
        let is_shown = self.any_user(&pin.cid, |trail| {
            let sees = viewer.sees(self.access(&trail)?.as_ref());
            sees_some |= sees;
            sees_all &= sees || ![ROOT, REMOVED].contains(&trail.area());
            let is_whole = trail.nodes().any(|node| node.cid() == Some(pin.cid))
                || trail.node.preview == Some(StoredCid(pin.cid));
            Ok(sees && (is_whole || !pin.name.is_empty()))
        })?;
        Ok(is_shown || sees_some && sees_all)
    }

    pub fn records(&self, viewer: Viewer) -> impl Iterator<Item = Result<Record>> {
        let (tree, pins) = (self.clone(), Pins::new(self.0.clone()));
        let is_seen = move |node: &super::Node| match &node.origin {
            _ if node.terms.claim.is_unpinned() => false,
            Some(origin) => tree.access_at(origin).is_ok_and(|access| viewer.sees(access.as_ref())),
            None => viewer.sees(node.access()),
        };
        let below = self.walk(ROOT).only(is_seen.clone()).chain(self.walk(REMOVED).only(is_seen));
        let top = Some(self.area(ROOT)).filter(|top| {
            !top.as_ref().is_ok_and(|top| {
                top.copies.is_none() && top.terms.min_boards.is_none() && top.terms.keep.is_none()
            })
        });
        let tree = self.clone();
        top.into_iter().chain(below.map(|found| Ok(found?.1))).map(move |node| {
            let node = node?;
            let entry = tree.with_present_keeper(*node.entry)?;
            let mut owns = Vec::new();
            let mut pinned = Vec::new();
            for cid in entry.pins() {
                if let Some(pin) = pins.get(&cid)?.filter(|pin| pin.only_requested) {
                    owns.push(StoredCid(cid));
                    pinned.push(pin.timestamp.secs);
                }
            }
            let Terms { claim, min_boards, keep, stay, .. } = entry.terms.clone();
            let stay = Some(stay).filter(|stay| *stay != Stay::default());
            Ok(Record { folder: node.folder, entry, owns, pinned, claim, min_boards, keep, stay })
        })
    }

    /// An entry that names the pin which keeps it now, as it must where its bundle is not known.
    pub fn with_present_keeper(&self, entry: Entry) -> Result<Entry> {
        let keeper = entry.keeper.map(|keeper| self.bundle(&keeper.0)).transpose()?.map(|bundle| bundle.pin);
        Ok(Entry { keeper, ..entry })
    }

    /// Whether a pin only waits beside the one that keeps its entries.
    fn is_spare(&self, pin: &Pin) -> Result<bool> {
        for keeper in self.keepers(&pin.cid)? {
            if self.bundle(&keeper)?.pin.0 == pin.cid && !self.naming(&keeper, None, 1)?.is_empty() {
                return Ok(false);
            }
        }
        Ok(pin.is_only_filed())
    }

    /// The lines of an export with what `viewer` may see, each with its newline. Blocks.
    pub fn export(&self, viewer: Viewer) -> impl Iterator<Item = Result<Vec<u8>>> + Send {
        let (tree, mut records) = (self.clone(), self.records(viewer.clone()).peekable());
        let shown = move |pin: Result<Pin>| {
            pin.and_then(|pin| Ok((tree.shows(&pin, &viewer)? && !tree.is_spare(&pin)?).then_some(pin)))
                .transpose()
        };
        let (mut pins, mut last) = (Pins::new(self.0.clone()).iter().filter_map(shown), None);
        let mut next = move || {
            last = pins.next().transpose()?.or(last.take().filter(|_| records.peek().is_some()));
            let Some(pin) = &last else { return Ok(None) };
            let mut line = json::to_vec(&exported(pin))?;
            if records.peek().is_some() {
                line.truncate(line.len() - "}\n".len());
                let (start, mut gap) = (line.len(), FIELD);
                while let Some(record) = records.next_if(|_| line.len() - start < LINE) {
                    line.extend_from_slice(std::mem::replace(&mut gap, b","));
                    line.extend_from_slice(json::to_vec(&record?)?.trim_ascii_end());
                }
                line.extend_from_slice(b"]}\n");
            }
            Ok(Some(line))
        };
        std::iter::from_fn(move || next().transpose())
    }
}

/// The length of an export without the lines that repeat its last pin; `None` if it has no tree.
pub fn end_of_pins(mut export: impl BufRead) -> io::Result<Option<u64>> {
    let (mut end, mut offset, mut last) = (None, 0, Vec::new());
    loop {
        let mut line = Vec::new();
        offset += export.by_ref().take(MAX_LINE).read_until(b'\n', &mut line)? as u64;
        let tree = memchr::memmem::find(&line, FIELD);
        if line.is_empty() || tree.is_none() && end.is_none() {
            return Ok(end);
        }
        line.truncate(tree.unwrap_or(line.len()));
        if line != last {
            (end, last) = (Some(offset), line);
        }
    }
}

/// The records in one pin of an export.
pub fn records_in(object: &[u8]) -> Result<Vec<Record>> {
    #[derive(Deserialize)]
    struct Line {
        #[serde(default)]
        tree: Vec<Record>,
    }
    if memchr::memmem::find(object, b"\"tree\"").is_none() {
        return Ok(Vec::new());
    }
    let line: Line = serde_json::from_slice(object).map_err(|error| {
        Error::invalid(format!("the file tree in the list is damaged ({error}): use another list"))
    })?;
    Ok(line.tree)
}

/// Turns records into operations that add what a tree lacks, so a restore can be repeated. The pins must exist already.
pub struct Restore {
    tree: Tree,
    batch: Batch,
    /// For each folder of the export, its id here and whether it is new.
    folders: HashMap<Id, (Id, bool)>,
    /// What the batch uses, which the tree does not show yet.
    ids: HashSet<Id>,
    names: HashSet<(Id, Vec<u8>)>,
    claimed: HashSet<Cid>,
    pub restored: u64,
    /// Entries whose pin or folder is missing.
    pub skipped: u64,
}

impl Restore {
    pub fn new(tree: Tree) -> Restore {
        let (batch, ids, names, claimed) = Default::default();
        let folders = [ROOT, REMOVED].map(|area| (area, (area, false))).into();
        Restore { tree, batch, folders, ids, names, claimed, restored: 0, skipped: 0 }
    }

    /// Plans one record. What is returned must be applied before the next.
    pub fn take(&mut self, record: Record) -> Result<Option<Vec<Op>>> {
        let Record { folder, entry, owns, pinned, claim, min_boards, keep, stay } = record;
        let id = entry.id;
        let mut ops = Vec::from_iter(self.place(folder, entry)?);
        self.restored += ops.len() as u64;
        if let Some(placed) = ops.first().filter(|_| self.tree.has_claims() == Ok(true)) {
            let claim = match (placed, claim) {
                (Op::Put { entry, .. }, claim @ Claim::Added(_)) if entry.own_pin().is_some() => Some(claim),
                (Op::Put { entry, .. }, Claim::Unrecorded) if entry.own_pin().is_some() => {
                    Some(Claim::Unrecorded)
                }
                _ => None,
            };
            ops.extend(min_boards.map(|count| Op::Set(id, Setting::MinBoards(Some(count)))));
            if self.tree.has_roles()? {
                ops.extend(keep.map(|keep| Op::Set(id, Setting::Keep(Some(keep)))));
                ops.extend(stay.filter(|_| folder == REMOVED).map(|stay| Op::Set(id, Setting::Stay(stay))));
            }
            ops.extend(claim.map(|claim| Op::Claim(id, claim)));
            if let Some(Op::Put { entry, .. }) = ops.first() {
                let claims = self.claims_for(entry)?;
                ops.splice(..0, claims);
            }
        }
        let pins = Pins::new(self.tree.0.clone());
        for (at, cid) in owns.into_iter().take(2).enumerate() {
            let made = pins.get(&cid.0)?.map(|pin| pin.timestamp.secs);
            if pinned.get(at).is_none_or(|then| Some(*then) == made) {
                ops.push(Op::TakeOver(cid, 0));
            }
        }
        self.batch.push(ops);
        Ok(self.batch.is_full().then(|| self.rest()))
    }

    /// The operations that make the pins of a new entry keep it. A plain pin does that by itself, unless a pruned pin has
    /// taken over from it, it keeps only one block, or requests share it.
    fn claims_for(&mut self, entry: &Entry) -> Result<Vec<Op>> {
        let mut ops = Vec::new();
        for cid in entry.pins() {
            let Some(mut pin) = Pins::new(self.tree.0.clone()).get(&cid)? else { continue };
            let is_replaced = self.tree.bundle(&cid)?.pin.0 != cid;
            let is_unclaimed = !pin.requests.is_empty() && !self.tree.needs(&cid)?;
            if (is_replaced || is_unclaimed || pin.mode == PinMode::Direct) && self.claimed.insert(cid) {
                Share { copies: pin.factors(), public: None }.describe(&mut pin);
                ops.push(Op::Keep(Pin { requests: Vec::new(), only_requested: false, ..pin }.encode()));
            }
        }
        Ok(ops)
    }

    pub fn rest(&mut self) -> Vec<Op> {
        self.ids.clear();
        self.names.clear();
        self.claimed.clear();
        self.batch.take()
    }

    fn place(&mut self, folder: Id, mut entry: Entry) -> Result<Option<Op>> {
        if is_area(entry.id) {
            let is_unset = self.tree.area(ROOT)?.copies.is_none();
            return Ok(is_unset.then_some(Op::Set(ROOT, Setting::Copies(entry.copies))));
        }
        let pins = Pins::new(self.tree.0.clone());
        for cid in [&mut entry.preview, &mut entry.keeper] {
            if cid.map_or(Ok(false), |cid| pins.get(&cid.0).map(|pin| pin.is_none()))? {
                *cid = None;
            }
        }
        let is_inline = entry.cid().is_some_and(|cid| crate::codec::check_cid(&cid).is_err());
        entry.content = entry.content.filter(|_| entry.keeper.is_some() || is_inline);
        let Some(&(folder, is_new)) =
            self.folders.get(&folder).filter(|_| entry.is_folder() || entry.content.is_some())
        else {
            self.skipped += 1;
            return Ok(None);
        };
        let (name, known) = (Name::new(&entry.name)?, self.tree.trail(entry.id)?);
        let is_same = |there: &super::Node| match entry.is_folder() {
            true => there.is_folder() && there.access() == entry.access(),
            false => there.content == entry.content,
        };
        let twin = self.tree.child(folder, &name.key)?.filter(is_same);
        let comes_back =
            known.as_ref().is_some_and(|known| known.node.folder == REMOVED) && folder != REMOVED;
        let twin = twin.filter(|_| known.is_none() || comes_back).map(|twin| twin.id);
        if entry.is_folder() {
            self.folders.insert(entry.id, (twin.unwrap_or(entry.id), twin.is_none() && known.is_none()));
        }
        // Nothing can be added to a folder that stays in Removed.
        let is_open = is_new
            || is_area(folder)
            || self.ids.contains(&folder)
            || self
                .tree
                .trail(folder)?
                .is_some_and(|to| to.area() == ROOT || to.nodes().any(|node| self.ids.contains(&node.id)));
        if !is_open && known.is_none() {
            self.folders.remove(&entry.id);
        }
        if twin.is_some() || known.is_some() && !comes_back || !is_open || !self.ids.insert(entry.id) {
            return Ok(None);
        }
        let name = name.or_numbered(entry.is_folder(), |name| {
            Ok(folder == REMOVED
                || self.tree.child(folder, &name.key)?.is_none()
                    && self.names.insert((folder, name.key.clone())))
        })?;
        match known {
            Some(known) => Ok(Some(Op::moving(&known.node, folder, name))),
            None => Op::put(folder, Entry { name: name.text, ..entry }, is_new).map(Some),
        }
    }
}
