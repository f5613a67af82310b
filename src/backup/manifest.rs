//! The files of one backup, and the manifest that describes them.
//!
//! ```text
//! pinset-000042.ndjson              the pins and the file tree, as `state export` writes them
//! manifest-000042.json              when it was taken, checksums, links, public marks, and what was left out
//! manifest-000042.entries.ndjson    parts of the tree for which the list has no place, if there are any
//! manifest-000042.secrets.json      users, tokens, keys and the addresses of links, if they were saved
//! ```
//!
//! Releases before 0.12 wrote nothing but the list.

use super::cid_set::CidSet;
use data_encoding::HEXLOWER;
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_base::text::counted;
use pinfold_cluster::backup::{check_format, LeftOut, SnapshotInfo, FORMAT_WITH_SHARED_ARCHIVES};
use pinfold_state::transfer::BackupRotation;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read, Seek as _};
use std::path::Path;

const PREFIX: &str = BackupRotation::MANIFEST_PREFIX;
/// The list of a folder's first backup has this prefix and its cluster's id while its content is copied,
/// which can take a day.
pub const UNFINISHED: &str = "unfinished-";
/// Largest manifest, and largest file of secrets.
const MAX_JSON: u64 = 32 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum BackupPart {
    Manifest,
    Entries,
    Secrets,
    List,
}

impl BackupPart {
    pub const ALL: [BackupPart; 4] =
        [BackupPart::Manifest, BackupPart::Entries, BackupPart::Secrets, BackupPart::List];

    pub fn name(self, number: u64) -> String {
        match self {
            BackupPart::Manifest => format!("{PREFIX}{number:06}.json"),
            BackupPart::Entries => format!("{PREFIX}{number:06}.entries.ndjson"),
            BackupPart::Secrets => format!("{PREFIX}{number:06}.secrets.json"),
            BackupPart::List => BackupRotation::name_of(number),
        }
    }

    pub fn number_of_list(list: &Path) -> Option<u64> {
        BackupRotation::number_of(list.file_name()?.to_str()?)
    }

    /// The part and the number of the backup that a file's name stands for.
    pub fn of(name: &str) -> Option<(BackupPart, u64)> {
        if let Some(number) = BackupRotation::number_of(name) {
            return Some((BackupPart::List, number));
        }
        let number = name.strip_prefix(PREFIX)?.split_once('.')?.0.parse().ok()?;
        BackupPart::ALL.into_iter().find(|part| part.name(number) == name).map(|part| (part, number))
    }
}

/// The cluster's id, if a file is the list of an unfinished first backup.
pub fn unfinished_cluster(name: &str) -> Option<&str> {
    name.strip_prefix(UNFINISHED)?.strip_suffix(".ndjson")
}

/// Whether the content of the pins was saved too.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ContentCoverage {
    None,
    Unfinished,
    Saved,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Manifest {
    #[serde(flatten)]
    pub snapshot: SnapshotInfo,
    pub pins: u64,
    /// Checksums of the backup's other files.
    pub sha256: BTreeMap<BackupPart, String>,
    pub content: ContentCoverage,
    /// Pins whose content no board could supply, although the cluster may have had it.
    pub unavailable: u64,
    /// Pins whose content the cluster never had in full.
    #[serde(default, skip_serializing_if = "CidSet::is_empty")]
    pub never_fetched: CidSet,
    /// The blocks that were missing when the backup was saved; any other missing block has been lost since.
    /// Absent if there were too many, and in releases before 0.23.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gaps: Option<CidSet>,
    /// The backup was written as a stream, in which only its own files precede the archives.
    pub streamed: bool,
    /// The backup's content is in the archives that the folder's backups share.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shared: Option<SharedContent>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedContent {
    /// The snapshot's own format. On disk, the manifest's `format` is [`FORMAT_WITH_SHARED_ARCHIVES`]
    /// instead.
    snapshot_format: u32,
    /// The number of pins known never to have been complete in the folder. If more are incomplete, the folder
    /// may have blocks that no stored root leads to.
    never_saved: u64,
}

impl Manifest {
    pub fn read(file: &File) -> Result<Manifest> {
        #[derive(Deserialize)]
        struct Versioned {
            format: u32,
        }
        check_format(read_json::<Versioned>(file)?.format)?;
        let mut manifest: Manifest = read_json(file)?;
        if let Some(shared) = manifest.shared {
            manifest.snapshot.format = shared.snapshot_format;
        }
        Ok(manifest)
    }

    /// The manifest beside a list, if it can be read.
    pub fn of_list(list: &Path) -> Option<Manifest> {
        let name = BackupPart::Manifest.name(BackupPart::number_of_list(list)?);
        Manifest::read(&File::open(list.with_file_name(name)).ok()?).ok()
    }

    pub fn encode(&self) -> Result<Vec<u8>> {
        let mut stored = self.clone();
        if stored.shared.is_some() {
            stored.snapshot.format = FORMAT_WITH_SHARED_ARCHIVES;
        }
        to_json(&stored)
    }

    /// Records that the folder has all content but that of the unavailable and never fetched pins.
    pub fn note_shared_content(&mut self, may_have_orphans: bool) {
        let never_saved = match self.unavailable {
            1.. if !may_have_orphans => {
                self.shared.map_or(u64::MAX, |shared| shared.never_saved).min(self.incomplete())
            }
            _ => self.never_fetched.count(),
        };
        self.shared = Some(SharedContent { snapshot_format: self.snapshot.format, never_saved });
        self.content = ContentCoverage::Saved;
    }

    /// Whether the backup was saved with all content that the cluster has ever had.
    pub fn is_complete(&self) -> bool {
        self.content == ContentCoverage::Saved && self.unavailable == 0
    }

    /// How many pins lacked blocks when the backup was saved.
    pub fn incomplete(&self) -> u64 {
        self.unavailable.saturating_add(self.never_fetched.count())
    }

    /// Whether the backup's content belongs in the folder's index. The pieces of an unpacked stream do not.
    pub fn has_indexed_content(&self) -> bool {
        self.shared.is_some() || self.content == ContentCoverage::Saved && !self.streamed
    }

    /// Whether the folder may have blocks of the pins that are `incomplete` now, below a missing block.
    pub fn may_have_orphans(&self, incomplete: u64) -> bool {
        self.shared.is_some_and(|shared| incomplete > shared.never_saved)
    }

    pub fn left_out(&self) -> Vec<LeftOut> {
        let content = match (self.content, self.unavailable) {
            (ContentCoverage::None, _) => {
                Some("the content of files and pins, which --content saves".to_owned())
            }
            (ContentCoverage::Unfinished, _) => {
                Some("some of the content: the backup was interrupted".to_owned())
            }
            (ContentCoverage::Saved, 0) => None,
            (ContentCoverage::Saved, pins) => {
                Some(format!("the content of {}, which no board could provide", counted(pins, "pin")))
            }
        };
        let content = content.map(|text| LeftOut::new("content", text));
        let never_fetched = (!self.never_fetched.is_empty()).then(|| {
            let pins = counted(self.never_fetched.count(), "pin");
            LeftOut::new(
                "never_fetched",
                format!("the content of {pins}, which the cluster has never fetched"),
            )
        });
        content.into_iter().chain(never_fetched).chain(self.snapshot.left_out.iter().cloned()).collect()
    }
}

pub fn to_json(value: &impl Serialize) -> Result<Vec<u8>> {
    let mut text = serde_json::to_vec_pretty(value).map_err(|error| Error::internal(error.to_string()))?;
    text.push(b'\n');
    Ok(text)
}

pub fn read_json<T: DeserializeOwned>(mut file: &File) -> Result<T> {
    let mut text = Vec::new();
    file.rewind().and_then(|()| file.take(MAX_JSON).read_to_end(&mut text)).context("reading it")?;
    // The parser's own message might quote a secret.
    serde_json::from_slice(&text)
        .map_err(|error| Error::corrupt(format!("invalid JSON in line {}", error.line())))
}

/// Reads a file from its start, and rewinds it.
pub fn sha256(file: &File) -> io::Result<String> {
    copy_with_sha256(file, &mut io::sink())
}

/// As [`sha256`], and passes on the bytes that it hashes.
pub fn copy_with_sha256(mut file: &File, out: &mut dyn io::Write) -> io::Result<String> {
    file.rewind()?;
    let mut reader = BufReader::new(file);
    let mut hash = Sha256::new();
    while let piece @ [_, ..] = reader.fill_buf()? {
        hash.update(piece);
        out.write_all(piece)?;
        let length = piece.len();
        reader.consume(length);
    }
    file.rewind()?;
    Ok(HEXLOWER.encode(&hash.finalize()))
}
