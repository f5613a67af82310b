//! Damage to the blocks of a peer, and to the archives of a backup.

use super::dice::Dice;
use bytes::Bytes;
use cid::Cid;
use pinfold_ipfs::unixfs::links_of;
use pinfold_ipfs::unixfs::proto::read_varint;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

pub fn files_below(folder: &Path) -> Vec<PathBuf> {
    let paths = std::fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an entry").path());
    paths.flat_map(|path| if path.is_dir() { files_below(&path) } else { vec![path] }).collect()
}

/// The files with the blocks of a backup folder, oldest first.
pub fn archives_of(backup: impl AsRef<Path>) -> Vec<PathBuf> {
    let mut files = files_below(&backup.as_ref().join("content"));
    files.retain(|path| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("blocks-")));
    files.sort();
    files
}

pub fn only_archive(backup: impl AsRef<Path>) -> PathBuf {
    let [archive] = archives_of(backup).try_into().expect("one archive");
    archive
}

/// The file in which a Kubo keeps the block with these bytes.
pub fn block_file(kubo: &super::kubo::KuboDaemon, part: &[u8]) -> PathBuf {
    let has_it = |file: &PathBuf| {
        // Some tests replace a block with a pipe.
        file.metadata().is_ok_and(|found| found.is_file())
            && std::fs::read(file).is_ok_and(|bytes| bytes.windows(part.len()).any(|some| some == part))
    };
    files_below(&kubo.folder().join("blocks")).into_iter().find(has_it).expect("a block")
}

/// Overwrites the end of every copy of these bytes in the block files below a folder.
pub fn overwrite(folder: &Path, bytes: &[u8]) {
    let mut hits = 0;
    for path in files_below(folder) {
        let is_block_file = path.extension().is_some_and(|end| end == "blocks" || end == "data");
        let content = if is_block_file { std::fs::read(&path).expect("a block file") } else { Vec::new() };
        for (at, _) in content.windows(bytes.len()).enumerate().filter(|(_, window)| *window == bytes) {
            let file = std::fs::File::options().write(true).open(&path).expect("a block file");
            file.write_all_at(b"####", (at + bytes.len() - 4) as u64).expect("written");
            hits += 1;
        }
    }
    assert!(hits > 0, "nothing to damage in {}", folder.display());
}

/// What was done to the archives of a backup.
#[derive(Default)]
pub struct Damage {
    pub description: String,
    links: BTreeMap<Cid, Vec<Cid>>,
    /// Blocks with at least one damaged copy. `spared` holds those with at least one intact copy.
    touched: BTreeSet<Cid>,
    spared: BTreeSet<Cid>,
}

impl Damage {
    /// Inverts a range of bytes in one archive, or truncates it.
    pub fn at_random(backup: &Path, dice: &mut Dice) -> Damage {
        let mut archives = files_below(&backup.join("content"));
        // Sort by size for a reproducible order, because the names derive from random ids.
        archives.sort_by_key(|path| path.metadata().expect("an archive").len());
        // Favour the largest archive, which has most of the blocks.
        let victim = dice.below(archives.len() + 2).min(archives.len().saturating_sub(1));
        let mut damage = Damage::default();
        for (n, path) in archives.iter().enumerate() {
            let mut bytes = std::fs::read(path).expect("an archive");
            // Favour the start of the archive, whose headers and folders would otherwise rarely be hit.
            let reach = bytes.len().min(*dice.pick(&[200, 2_000, usize::MAX]));
            let start = dice.below(reach);
            let length = *dice.pick(&[1, 16, 512, 4_096, usize::MAX]);
            let hit = if n == victim { start..bytes.len().min(start.saturating_add(length)) } else { 0..0 };
            damage.note(&bytes, &hit);
            if n == victim {
                damage.description = format!("{hit:?} of {} bytes in {}", bytes.len(), path.display());
                bytes[hit].iter_mut().for_each(|byte| *byte = !*byte);
                bytes.truncate(if length == usize::MAX { start } else { usize::MAX });
                std::fs::write(path, bytes).expect("written");
            }
        }
        damage
    }

    fn note(&mut self, archive: &[u8], hit: &std::ops::Range<usize>) {
        let mut start = 0;
        while let Some((length, rest)) = read_varint(&archive[start..]) {
            let mut data = &rest[..length as usize];
            let end = archive.len() - rest.len() + data.len();
            if start > 0 {
                let cid = Cid::read_bytes(&mut data).expect("a CID");
                self.links.insert(cid, links_of(&cid, &Bytes::copy_from_slice(data)).expect("links"));
                let is_hit = hit.start < end && start < hit.end;
                if is_hit { &mut self.touched } else { &mut self.spared }.insert(cid);
            }
            start = end;
        }
    }

    fn any_below(&self, cid: &Cid, test: &dyn Fn(&Cid) -> bool) -> bool {
        test(cid) || self.links.get(cid).into_iter().flatten().any(|link| self.any_below(link, test))
    }

    pub fn touches(&self, file: &str) -> bool {
        self.any_below(&file.parse().expect("a CID"), &|block| self.touched.contains(block))
    }

    /// Checks the `affected_files` of a report against the paths and CIDs of a backup's files. A file that
    /// the backup stores twice may be listed if one copy was hit, and must be listed if both were.
    pub fn check_named(&self, named: &Value, files: &[(String, String)]) -> Result<(), String> {
        let named: BTreeSet<&str> = named
            .as_array()
            .expect("files")
            .iter()
            .map(|file| file["path"].as_str().expect("a path"))
            .collect();
        let is_lost =
            |cid: &str| self.any_below(&cid.parse().expect("a CID"), &|block| !self.spared.contains(block));
        let paths = |test: &dyn Fn(&str) -> bool| -> BTreeSet<&str> {
            files.iter().filter(|(_, cid)| test(cid)).map(|(path, _)| path.as_str()).collect()
        };
        let (lost, touched) = (paths(&is_lost), paths(&|cid| self.touches(cid)));
        if lost.is_subset(&named) && named.is_subset(&touched) {
            return Ok(());
        }
        Err(format!("{} touches {touched:?} and loses {lost:?}, but {named:?} are named", self.description))
    }
}
