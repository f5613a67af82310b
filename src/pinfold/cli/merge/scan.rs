//! Compares local folders with their manifests.

use super::spool::Spool;
use super::stored::StoredEntries;
use crate::cli::hashing::{cid_of, NullSink};
use crate::cli::preflight::{OpenedPath, Preflight};
use crate::cli::upload::{UploadRules, UploadSource};
use cid::Cid;
use serde::{Deserialize, Serialize};

use pinfold_base::clock::Timestamp;

use pinfold_base::input::path::Name;
use pinfold_base::input::raw;
use pinfold_base::lookup::hint;
use pinfold_base::runtime;
use pinfold_base::types::RenamedPath;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::progress::Counter;
use pinfold_files::ManifestEntry;
use pinfold_ipfs::unixfs::hash::{IDENTITY, RAW};
use pinfold_ipfs::unixfs::{build_symlink, ImportOptions};
use std::collections::{HashMap, HashSet};
use std::ffi::OsString;
use std::fs::{self, Metadata};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// A local file or folder.
#[derive(Serialize, Deserialize)]
pub(super) struct LocalEntry {
    pub(super) name: Vec<u8>,
    pub(super) content: LocalContent,
}

#[derive(Serialize, Deserialize)]
pub(super) enum LocalContent {
    /// An offset in [`Scan::stored`].
    Unchanged(u64),
    /// The same, with another modification time or mode.
    Touched(u64, i64, Option<u32>),
    /// An index into [`Scan::to_send`].
    Changed(usize),
    /// An offset in [`Scan::folders`].
    Folder(u64),
}

/// Paths are those of the upload.
pub(super) struct Scan {
    pub(super) rules: UploadRules,
    pub(super) import: ImportOptions,
    /// Whether equal size and time count as unchanged, without hashing.
    pub(super) is_quick: bool,
    /// Whether files are to be replaced if they lack the CID version, hash function or kind of leaves asked for.
    pub(super) chooses_cids: bool,
    pub(super) hashed: Counter,
    /// What the cluster has.
    pub(super) stored: StoredEntries,
    pub(super) folders: Spool<Vec<LocalEntry>>,
    /// What differs, and the folders above it.
    pub(super) to_send: Vec<UploadSource>,
    pub(super) renamed: Vec<RenamedPath>,
}

fn modified(meta: &Metadata) -> i64 {
    Timestamp { secs: meta.mtime(), nanos: meta.mtime_nsec() as u32 }.unix_nanos()
}

fn unchanged((offset, stored): &(u64, ManifestEntry), meta: &Metadata) -> LocalContent {
    let (modified, mode) = (modified(meta), Some(meta.mode() & 0o777));
    if (modified, mode) == (stored.modified, stored.mode) {
        LocalContent::Unchanged(*offset)
    } else {
        LocalContent::Touched(*offset, modified, mode)
    }
}

/// Whether these options could have given a file its CID. The CID does not show how the file was cut.
fn has_form(cid: &str, import: &ImportOptions) -> bool {
    cid.parse::<Cid>().is_ok_and(|cid| match (cid.hash().code(), cid.codec()) {
        (IDENTITY, _) => import.inline.is_some(),
        (hash, RAW) => hash == import.hash && import.raw_leaves,
        (hash, _) => hash == import.hash && u64::from(cid.version()) == u64::from(import.cid_version),
    })
}

impl Scan {
    /// `None` if it cannot be added.
    pub(super) fn entry(
        &mut self,
        preflight: &mut Preflight,
        path: &Path,
        name: &str,
        depth: usize,
    ) -> Outcome<Option<LocalContent>> {
        let (stored, bytes) = (self.stored.find(name)?, raw::bytes(name));
        let stat =
            || if self.rules.follows(&bytes) { fs::metadata(path) } else { fs::symlink_metadata(path) };
        let is_alike = |meta: &Metadata| {
            meta.is_file()
                && stored.as_ref().is_some_and(|(_, stored)| {
                    (stored.size, stored.modified) == (Some(meta.len()), modified(meta))
                        && (!self.chooses_cids || has_form(&stored.cid, &self.import))
                })
        };
        if let Some(meta) = self.is_quick.then(stat).and_then(Result::ok).filter(is_alike) {
            return Ok(stored.map(|stored| unchanged(&stored, &meta)));
        }
        let Some(item) = preflight.open(path, &bytes, depth, self.rules)? else { return Ok(None) };
        let meta = stat().ok();
        let size = meta.as_ref().map(Metadata::len);
        let position = self.to_send.len();
        self.to_send.push(UploadSource::Path(path.to_owned(), bytes.into()));
        // What cannot be hashed is left to the upload, which reports it.
        let cid = match item {
            OpenedPath::Folder(names) => {
                let entries = self.folder(preflight, path, name, &names, depth)?;
                if stored.is_some_and(|(_, stored)| stored.cid.is_empty())
                    && self.to_send.len() == position + 1
                {
                    self.to_send.pop();
                }
                return Ok(Some(LocalContent::Folder(self.folders.push(&entries))));
            }
            OpenedPath::File(file) if stored.as_ref().is_some_and(|(_, stored)| stored.size == size) => {
                cid_of(&file, &self.import, &self.hashed).ok()
            }
            OpenedPath::File(_) => None,
            OpenedPath::Link(target) => {
                runtime::block_on(build_symlink(&self.import, &target, None, &mut NullSink))
                    .ok()
                    .map(|link| link.cid)
            }
        };
        if let Some((stored, meta)) =
            stored.filter(|(_, stored)| cid.is_some_and(|cid| cid.to_string() == stored.cid)).zip(meta)
        {
            self.to_send.pop();
            return Ok(Some(unchanged(&stored, &meta)));
        }
        preflight.bytes += size.unwrap_or(0);
        Ok(Some(LocalContent::Changed(position)))
    }

    fn folder(
        &mut self,
        preflight: &mut Preflight,
        path: &Path,
        name: &str,
        names: &[OsString],
        depth: usize,
    ) -> Outcome<Vec<LocalEntry>> {
        let mut entries = Vec::with_capacity(names.len());
        let numbered = self.numbered(path, names).map_err(|error| Failure::argument("adding", error))?;
        for own in names {
            let mut inner = format!("{name}/{}", raw::text(own.as_bytes()));
            if let Some(numbered) = numbered.get(own) {
                let from = std::mem::replace(&mut inner, format!("{name}/{numbered}"));
                self.renamed.push(RenamedPath { from, to: inner.clone() });
            }
            let content = self.entry(preflight, &path.join(own), &inner, depth + 1)?;
            entries.extend(content.map(|content| LocalEntry { name: own.as_bytes().into(), content }));
        }
        Ok(entries)
    }

    /// Numbers the names that differ only in their Unicode form, as a board does in a whole upload: files
    /// first. Otherwise the second, if it were sent alone, would replace the first.
    fn numbered<'n>(
        &self,
        path: &Path,
        names: &'n [OsString],
    ) -> pinfold_base::Result<HashMap<&'n OsString, String>> {
        let mut numbered = HashMap::new();
        if names.iter().all(|name| name.is_ascii()) {
            return Ok(numbered);
        }
        let is_folder = |path: &Path| hint::is_dir(path) && (self.rules.dereference || !path.is_symlink());
        let mut ordered = Vec::from_iter(names.iter().map(|name| (is_folder(&path.join(name)), name)));
        ordered.sort_unstable();
        let mut taken = HashSet::new();
        for (is_folder, own) in ordered {
            let wanted = Name::new(&raw::text(own.as_bytes()))?;
            let name = wanted.or_numbered(is_folder, |name| Ok(taken.insert(name.key.clone())))?;
            numbered.extend((name != wanted).then_some((own, name.text)));
        }
        Ok(numbered)
    }
}
