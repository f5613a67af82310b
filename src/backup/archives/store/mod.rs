//! The blocks of a backup folder: CAR archives that never change, and an index that can be rebuilt from them.
//!
//! | file | contents |
//! |---|---|
//! | `name` | the names of the archives |
//! | `page`, `index` | the format of the index, and finding a block in it |
//! | `walk` | following links in the index |
//! | `scan` | indexing and verifying archives |
//! | `writer` | adding and deleting archives |
//! | `expected` | noticing that an archive has vanished |

mod expected;
mod index;
mod name;
mod page;
mod scan;
mod walk;
mod writer;

pub use index::{BlockId, BlockIndex};
pub use name::ArchiveId;
pub use walk::{BlockSet, DagWalk};
pub use writer::MAX_ARCHIVE;

use super::ownership::make_subfolder;
use super::{each_name, ArchiveName, FOLDER};
use crate::compat::backup::INVENTORY;
use crate::pack::is_pack;
use crate::space::free_space;
use bytes::Bytes;
use cid::Cid;
use pinfold_base::durable::{sync_folder, write_private};
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_base::lookup::exists;
use pinfold_base::spill;
use pinfold_client::progress::{Progress, Unit};
use pinfold_ipfs::unixfs::{hash, links_of};
use pinfold_ipfs::{car, Block};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use writer::ArchiveWriter;

/// The folder with all that can be rebuilt from the archives.
pub const INDEX: &str = "index";
pub const INDEX_FILE: &str = "blocks.idx";
/// An empty file in [`INDEX`] with an archive's name and this suffix makes the next backup re-read that
/// archive.
const SUSPECT: &str = ".suspect";
/// Free space for temporary files, besides half the size of the index.
const TEMPORARY_SPACE: u64 = 32 << 20;

pub struct ArchiveStore {
    folder: PathBuf,
    is_writable: bool,
    pub index: BlockIndex,
    /// Blocks from this number on were indexed in this run.
    loaded_blocks: BlockId,
    /// Whether the store has adopted the blocks of an interrupted run.
    pub has_resumed: bool,
    /// Whether the folder has archives of a release before 0.21, which only a backup adopts.
    pub has_unindexed_archives: bool,
    /// Archives that have gone since the last run.
    pub vanished: Vec<ArchiveId>,
    /// Archives that an earlier run has found damaged, and has not relied on.
    pub known_damage: BTreeSet<ArchiveId>,
    /// Other archives in which reads have failed.
    pub newly_unreadable: BTreeSet<ArchiveId>,
    last: Option<ArchiveId>,
    writer: Option<ArchiveWriter>,
    replaced: Vec<ArchiveId>,
    reading: RefCell<Option<(ArchiveId, Option<File>)>>,
    /// Intact blocks that [`ArchiveStore::read_in_order`] has read ahead.
    ahead: RefCell<BTreeMap<BlockId, Block>>,
}

/// The stored blocks that a block links to. Links that cannot be followed are refused when the block is
/// pinned, with the reason.
pub fn links(block: &Block) -> Vec<Cid> {
    car::stored_links(links_of(&block.cid, &block.data).unwrap_or_default())
}

/// Removes a file if it exists.
pub fn remove(path: &Path) -> Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(Error::from_io(format!("removing {}", path.display()), &error))
        }
        _ => Ok(()),
    }
}

/// The archives that the names in a folder stand for, without `suffix`. Sorted.
fn archives_in(folder: &Path, suffix: &str) -> Result<Vec<ArchiveId>> {
    let mut archives = Vec::new();
    if exists(folder)? {
        each_name(folder, |name| {
            archives.extend(name.strip_suffix(suffix).and_then(ArchiveId::of));
            Ok(())
        })?;
    }
    archives.sort_unstable();
    Ok(archives)
}

fn is_older_archive(name: &str) -> bool {
    is_pack(name) || matches!(ArchiveName::of(name), Some(ArchiveName::Whole(_) | ArchiveName::Partial(_)))
}

/// Adopts the archives that an interrupted run and earlier releases have written. Those releases delete an
/// archive with the last list that names its pin, so the archive has to be renamed before another pin may
/// depend on it.
fn adopt(content: &Path) -> Result<()> {
    let mut last = archives_in(content, "")?.pop();
    each_name(content, |name| {
        let path = content.join(&name);
        let is_unfinished = name == writer::UNFINISHED
            || name.split_once(".tmp.").is_some_and(|(stem, _)| is_older_archive(stem));
        if is_older_archive(&name) || is_unfinished && writer::recover(&path)? {
            let id = last.insert(ArchiveId::after(last)?);
            fs::rename(&path, content.join(id.to_string()))
                .context(format!("renaming {}", path.display()))?;
        }
        Ok(())
    })?;
    sync_folder(content)
}

/// Puts the lookup table into the first of these places that has room for it. TMPDIR is often in memory, and
/// a backup's disk may be full or failing.
fn choose_temporary_folder(backup: &Path, places: [&Path; 2]) {
    let index_size = backup.join(INDEX).join(INDEX_FILE).metadata().map_or(0, |index| index.len());
    let is_usable = |place: &&Path| {
        free_space(place) >= index_size / 2 + TEMPORARY_SPACE
            && rustix::fs::access(*place, rustix::fs::Access::WRITE_OK).is_ok()
    };
    spill::use_folder(places.into_iter().find(is_usable).unwrap_or(places[0]));
}

impl ArchiveStore {
    /// Changes nothing in the folder. What its index lacks is indexed in a temporary file.
    pub fn for_reading(folder: &Path) -> Result<ArchiveStore> {
        choose_temporary_folder(folder, [&std::env::temp_dir(), folder]);
        // A restore needs nothing of the index.
        let suspects = archives_in(&folder.join(INDEX), SUSPECT).unwrap_or_default();
        let (mut store, content) = (ArchiveStore::open(folder, false, &suspects)?, folder.join(FOLDER));
        if exists(&content)? {
            each_name(&content, |name| {
                store.has_unindexed_archives |= is_older_archive(&name);
                Ok(())
            })?;
        }
        Ok(store)
    }

    /// The caller must hold the folder's lock.
    pub fn for_writing(folder: &Path) -> Result<ArchiveStore> {
        let (content, index) = (folder.join(FOLDER), folder.join(INDEX));
        make_subfolder(&content)?;
        make_subfolder(&index)?;
        choose_temporary_folder(folder, [folder, &std::env::temp_dir()]);
        let has_resumed = exists(&content.join(writer::UNFINISHED))?;
        let mut vanished = expected::load(folder);
        adopt(&content)?;
        remove(&folder.join(INVENTORY))?;
        let suspects = archives_in(&index, SUSPECT)?;
        let store = ArchiveStore::open(folder, true, &suspects)?;
        store.index.sync()?;
        suspects.into_iter().try_for_each(|id| remove(&store.suspect_path(id)))?;
        vanished.retain(|id| !store.index.archives().contains_key(id));
        Ok(ArchiveStore { has_resumed, vanished, ..store })
    }

    fn open(folder: &Path, is_writable: bool, suspects: &[ArchiveId]) -> Result<ArchiveStore> {
        let archives = archives_in(&folder.join(FOLDER), "")?;
        let index = BlockIndex::open(folder.join(INDEX).join(INDEX_FILE), &archives, is_writable)?;
        let mut store = ArchiveStore {
            folder: folder.to_owned(),
            is_writable,
            loaded_blocks: index.next_block(),
            index,
            has_resumed: false,
            has_unindexed_archives: false,
            vanished: Vec::new(),
            known_damage: BTreeSet::new(),
            newly_unreadable: BTreeSet::new(),
            last: archives.last().copied(),
            writer: None,
            replaced: Vec::new(),
            reading: RefCell::default(),
            ahead: RefCell::default(),
        };
        store.known_damage = store.damaged().collect();
        let (mut unknown, mut bytes) = (Vec::new(), 0);
        for id in archives {
            let size = store.path(id).metadata().ok().map(|file| file.len());
            // A damaged archive may have been replaced by a good copy.
            let is_known = store
                .index
                .archives()
                .get(&id)
                .is_some_and(|known| Some(known.end.size) == size && !known.end.is_damaged);
            if !is_known || suspects.binary_search(&id).is_ok() {
                unknown.push(id);
                bytes += size.unwrap_or(0);
            }
        }
        if !unknown.is_empty() {
            let progress = Progress::start("indexing", Unit::Bytes, bytes);
            unknown.into_iter().try_for_each(|id| store.check(id, &progress.counter()))?;
        }
        Ok(store)
    }

    pub fn folder(&self) -> &Path {
        &self.folder
    }

    fn path(&self, id: ArchiveId) -> PathBuf {
        self.folder.join(FOLDER).join(id.to_string())
    }

    fn suspect_path(&self, id: ArchiveId) -> PathBuf {
        self.folder.join(INDEX).join(format!("{id}{SUSPECT}"))
    }

    /// Makes the next backup re-read an archive, whatever the index says about it.
    pub fn distrust(&self, id: ArchiveId) -> Result<()> {
        match exists(&self.folder.join(INDEX))? {
            true => write_private(&self.suspect_path(id), &[]),
            false => Ok(()),
        }
    }

    /// Bytes of all archives.
    pub fn size(&self) -> u64 {
        self.index.archives().values().map(|archive| archive.end.size).sum()
    }

    pub fn damaged(&self) -> impl Iterator<Item = ArchiveId> + '_ {
        self.index.archives().iter().filter(|(_, archive)| archive.end.is_damaged).map(|(id, _)| *id)
    }

    /// Reads a block, from another copy if this one is damaged; `None` if none is intact.
    pub fn read(&self, block: BlockId) -> Result<Option<Block>> {
        let (page, position) = self.index.locate(block)?;
        let (mut copy, mut tried) = (Some(block), BlockSet::default());
        while let Some(next) = copy {
            if let Some(intact) = self.read_copy(next)? {
                return Ok(Some(intact));
            }
            tried.insert(next);
            copy = self.index.find_where(page.cid(position), |other| !tried.contains(other))?;
        }
        Ok(None)
    }

    /// The same by its CID.
    pub fn get(&self, cid: &Cid) -> Result<Option<Block>> {
        self.index.find(&cid.to_bytes())?.map_or(Ok(None), |block| self.read(block))
    }

    /// As [`ArchiveStore::read`], for a caller that is likely to want the following blocks too. Large ones are
    /// hashed together.
    pub fn read_in_order(&self, block: BlockId) -> Result<Option<Block>> {
        let mut ahead = self.ahead.borrow_mut();
        if !ahead.contains_key(&block) {
            let (page, position) = self.index.locate(block)?;
            let (mut batch, mut bytes) = (Vec::new(), 0);
            for (id, entry) in (block..).zip(&page.entries[position..]) {
                bytes += entry.length as usize;
                batch.extend(self.read_unchecked(id)?.map(|(cid, data)| (id, cid, data)));
                if bytes >= hash::BATCH_BYTES || (entry.length as usize) < hash::MIN_THREAD_BYTES {
                    break;
                }
            }
            let verdicts = hash::which_match(&Vec::from_iter(
                batch.iter().map(|(_, cid, data)| (cid.hash(), &data[..])),
            ));
            let intact = batch.into_iter().zip(verdicts).filter(|(_, is_intact)| *is_intact);
            *ahead = intact.map(|((id, cid, data), _)| (id, Block::hashed(cid, data))).collect();
        }
        ahead.remove(&block).map_or_else(|| self.read(block), |intact| Ok(Some(intact)))
    }

    /// Reads this very copy of a block; `None` unless it is intact.
    pub fn read_copy(&self, block: BlockId) -> Result<Option<Block>> {
        let intact =
            self.read_unchecked(block)?.filter(|(cid, data)| hash::matches(cid.hash(), data) == Ok(true));
        Ok(intact.map(|(cid, data)| Block::hashed(cid, data)))
    }

    fn read_unchecked(&self, block: BlockId) -> Result<Option<(Cid, Bytes)>> {
        let (page, position) = self.index.locate(block)?;
        let mut reading = self.reading.borrow_mut();
        if reading.as_ref().is_none_or(|(open, _)| *open != page.archive) {
            let path = self.path(page.archive);
            let file = File::open(&path).context(format!("reading {}", path.display()));
            *reading =
                Some((page.archive, file.inspect_err(|error| _ = writeln!(io::stderr(), "{error}")).ok()));
        }
        let (Some((_, Some(file))), Ok(cid)) = (&*reading, Cid::try_from(page.cid(position))) else {
            return Ok(None);
        };
        let entry = &page.entries[position];
        let head = car::section_head(&cid, entry.length as usize);
        let mut section = vec![0; head.len() + entry.length as usize];
        let is_there = file.read_exact_at(&mut section, entry.offset).is_ok() && section.starts_with(&head);
        Ok(is_there.then(|| (cid, Bytes::from(section).slice(head.len()..))))
    }

    /// Commits, and drops deleted archives from the index once that is worth rewriting it.
    pub fn close(mut self) -> Result<()> {
        self.commit()?;
        let archives = Vec::from_iter(self.index.archives().keys().copied());
        self.index.compact(free_space(&self.folder) / 2)?;
        expected::save(&self.folder, &archives)
    }
}
