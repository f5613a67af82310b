//! One file per picture, named `KEY-OWNER`, in 64 folders that each have their own size limit.
//!
//! A lookup or eviction lists one small folder, so there is no index to keep in memory or to repair. Nothing
//! is flushed: a file whose checksum is wrong is made again. All calls block.

use cid::Cid;
use parking_lot::Mutex;
use pinfold_base::lookup::hint;
use pinfold_base::space::VolumeSpace;
use pinfold_state::tree::EntryId;
use pinfold_thumbnail::{child, PictureInfo};
use sha2::{Digest as _, Sha256};
use std::collections::VecDeque;
use std::fs::{self, DirBuilder, DirEntry, File};
use std::io::{self, Read as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

const SHARDS: u64 = 64;
/// The cache takes at most this much, or a twentieth of a smaller disk, and leaves as much free.
const MAX_BYTES: u64 = 512 << 20;
/// Smaller files are counted at this size, which bounds the number of files.
const MIN_FILE_BYTES: u64 = 16 << 10;
/// A file's mtime records its last use, but only to this precision, to reduce SD card wear.
const USE_PRECISION: Duration = Duration::from_secs(7 * 24 * 3_600);
const MAX_UNSAVED_FAILURES: usize = 256;

/// What a thumbnail was made for. The thumbnail is deleted once its owner no longer exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::large_enum_variant)] // They are never collected.
pub enum PictureOwner {
    Entry(EntryId),
    /// The root of an IPFS path.
    Pin(Cid),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CacheKey(u128);

impl CacheKey {
    pub fn of(cid: &Cid) -> CacheKey {
        CacheKey(u128::from_be_bytes(
            *Sha256::digest(cid.to_bytes()).first_chunk().expect("a digest has 32 bytes"),
        ))
    }

    fn shard(self) -> u64 {
        self.0 as u64 % SHARDS
    }

    fn prefix(self) -> String {
        format!("{:032x}-", self.0)
    }
}

fn file_name(key: CacheKey, owner: PictureOwner) -> String {
    match owner {
        PictureOwner::Entry(id) => format!("{}{id}", key.prefix()),
        PictureOwner::Pin(cid) => format!("{}{cid}", key.prefix()),
    }
}

fn parse_file_name(name: &str) -> Option<(CacheKey, PictureOwner)> {
    let (key, owner) = name.split_once('-')?;
    let owner = owner.parse().map(PictureOwner::Entry).or_else(|_| owner.parse().map(PictureOwner::Pin));
    Some((CacheKey(u128::from_str_radix(key, 16).ok()?), owner.ok()?))
}

/// Covers the format and the key, so that a power cut cannot leave another file's picture here.
fn checksum(key: CacheKey, body: &[u8]) -> [u8; 32] {
    Sha256::new_with_prefix([child::READY])
        .chain_update(key.0.to_be_bytes())
        .chain_update(body)
        .finalize()
        .into()
}

pub(super) struct Cache {
    folder: PathBuf,
    max_bytes: u64,
    /// Failures that could not be written, so that bad pictures are not decoded repeatedly on a full disk.
    unsaved_failures: Mutex<VecDeque<(CacheKey, PictureInfo)>>,
}

impl Cache {
    pub fn new(folder: PathBuf) -> Cache {
        Cache { folder, max_bytes: MAX_BYTES, unsaved_failures: Mutex::default() }
    }

    pub fn get(&self, key: CacheKey) -> Option<PictureInfo> {
        let unsaved = || {
            self.unsaved_failures.lock().iter().find(|(other, _)| *other == key).map(|(_, info)| info.clone())
        };
        self.read(key).or_else(unsaved)
    }

    pub fn put(&self, key: CacheKey, owner: PictureOwner, info: &PictureInfo) {
        let Err(error) = self.write(key, owner, info) else { return };
        log::debug!(target: "cluster", "cannot keep a thumbnail in {}: {error}", self.folder.display());
        if info.thumbnail.is_err() {
            let mut failures = self.unsaved_failures.lock();
            failures.truncate(MAX_UNSAVED_FAILURES - 1);
            failures.push_front((key, info.clone()));
        }
    }

    /// Deletes what is no longer wanted, and returns how many files are left.
    pub fn retain(&self, is_wanted: impl Fn(CacheKey, PictureOwner) -> bool) -> usize {
        let stays = |file: &DirEntry| {
            let parsed = file.file_name().to_str().and_then(parse_file_name);
            parsed.is_some_and(|(key, owner)| is_wanted(key, owner)) || fs::remove_file(file.path()).is_err()
        };
        (0..SHARDS).flat_map(|shard| self.list(shard)).filter(stays).count()
    }

    fn shard_folder(&self, shard: u64) -> PathBuf {
        self.folder.join(format!("{shard:02}"))
    }

    fn list(&self, shard: u64) -> impl Iterator<Item = DirEntry> {
        fs::read_dir(self.shard_folder(shard)).into_iter().flatten().map_while(Result::ok)
    }

    fn find(&self, key: CacheKey) -> Option<PathBuf> {
        let prefix = key.prefix();
        let has_key = |file: &DirEntry| file.file_name().as_encoded_bytes().starts_with(prefix.as_bytes());
        self.list(key.shard()).find(has_key).map(|file| file.path())
    }

    fn read(&self, key: CacheKey) -> Option<PictureInfo> {
        let (file, mut bytes) = (File::open(self.find(key)?).ok()?, Vec::new());
        (&file).take(self.max_bytes / SHARDS).read_to_end(&mut bytes).ok()?;
        let (_, body) = bytes.split_first_chunk().filter(|(stored, body)| **stored == checksum(key, body))?;
        if !file.metadata().ok()?.modified().ok()?.elapsed().is_ok_and(|age| age < USE_PRECISION) {
            let _ = file.set_modified(SystemTime::now());
        }
        postcard::from_bytes(body).ok()
    }

    fn write(&self, key: CacheKey, owner: PictureOwner, info: &PictureInfo) -> io::Result<()> {
        let (folder, body) =
            (self.shard_folder(key.shard()), postcard::to_stdvec(info).map_err(io::Error::other)?);
        let bytes = [&checksum(key, &body)[..], &body].concat();
        // Not recursively: the peer's folder must not be created anew when its disk is missing.
        for folder in [&self.folder, &folder].into_iter().filter(|folder| !hint::is_dir(folder)) {
            DirBuilder::new().mode(0o700).create(folder)?;
        }
        self.find(key).map(fs::remove_file).transpose()?;
        let disk = VolumeSpace::at(&folder);
        let limit = disk.map_or(self.max_bytes, |disk| self.max_bytes.min(disk.total / 20));
        let has_space = disk.is_none_or(|disk| disk.free >= limit);
        let for_others = (limit / SHARDS).checked_sub(MIN_FILE_BYTES.max(bytes.len() as u64));
        self.evict(key.shard(), for_others.filter(|_| has_space).ok_or(io::ErrorKind::StorageFull)?)?;
        fs::write(folder.join(file_name(key, owner)), bytes)
    }

    /// Keeps the most recently used files that fit into `limit` bytes.
    fn evict(&self, shard: u64, limit: u64) -> io::Result<()> {
        let describe = |file: DirEntry| {
            let metadata = file.metadata().ok()?;
            Some((metadata.modified().ok()?, metadata.len().max(MIN_FILE_BYTES), file.path()))
        };
        let mut newest_first = std::collections::BinaryHeap::from_iter(self.list(shard).filter_map(describe));
        let mut total = 0;
        while let Some((_, size, path)) = newest_first.pop() {
            total += size;
            if total > limit {
                fs::remove_file(path)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinfold_thumbnail::{Failure, Thumbnail};

    const OWNER: PictureOwner = PictureOwner::Entry(7);
    /// All in one shard.
    const KEYS: [CacheKey; 3] = [CacheKey(0), CacheKey(64), CacheKey(128)];

    fn picture() -> PictureInfo {
        PictureInfo { thumbnail: Ok(Thumbnail { jpeg: vec![1; 20_000], is_embedded: false }), taken: None }
    }

    #[test]
    fn the_least_recently_used_thumbnail_makes_room() {
        let folder = tempfile::tempdir().unwrap();
        let cache = Cache { max_bytes: 50_000 * SHARDS, ..Cache::new(folder.path().join("cache")) };
        for (key, weeks) in [(KEYS[0], 3), (KEYS[1], 2)] {
            cache.put(key, OWNER, &picture());
            File::open(cache.find(key).unwrap())
                .unwrap()
                .set_modified(SystemTime::now() - weeks * USE_PRECISION)
                .unwrap();
        }
        assert_eq!(cache.get(KEYS[0]), Some(picture()));
        cache.put(KEYS[2], OWNER, &picture());
        assert_eq!(KEYS.map(|key| cache.get(key).is_some()), [true, false, true]);
    }

    #[test]
    fn a_damaged_or_misplaced_file_is_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let (cache, pin) =
            (Cache::new(folder.path().join("cache")), PictureOwner::Pin("bafkqaaa".parse().unwrap()));
        KEYS.iter().for_each(|key| cache.put(*key, OWNER, &picture()));
        let [first, second, third] = KEYS.map(|key| cache.find(key).unwrap());
        fs::copy(first, second).unwrap();
        fs::write(third, "").unwrap();
        assert_eq!(KEYS.map(|key| cache.get(key).is_some()), [true, false, false]);
        cache.put(KEYS[1], pin, &picture());
        assert_eq!([cache.retain(|_, _| true), cache.retain(|_, owner| owner == pin)], [3, 1]);
        assert_eq!(KEYS.map(|key| cache.get(key).is_some()), [false, true, false]);
    }

    #[test]
    fn failures_are_remembered_when_nothing_can_be_written() {
        let folder = tempfile::tempdir().unwrap();
        let cache = Cache::new(folder.path().join("unmounted/cache"));
        cache.put(KEYS[0], OWNER, &Failure::TooLarge.into());
        cache.put(KEYS[1], OWNER, &picture());
        assert_eq!(KEYS.map(|key| cache.get(key)), [Some(Failure::TooLarge.into()), None, None]);
    }
}
