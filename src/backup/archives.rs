//! `backup --content`: what pins keep, as CAR archives beside the lists, or in a tar archive on standard
//! output.
//!
//! ```text
//! FOLDER/content/blocks-N-TAG.car   blocks of any pins, each once for all backups of the folder
//! FOLDER/content/pins-HASH.car      the roots of the newest backup, for Kubo
//! FOLDER/index/                     where each block is and what it links to; can be rebuilt
//! ```
//!
//! A stream is restored as it arrives, so it has an archive for each pin, as the folders of releases before
//! 0.21 do:
//!
//! ```text
//! content/CID.car                   what one pin keeps
//! content/pack-ID.car               many small pins
//! content/CID.partial.car           in such a folder, what there is of a pin that lacks blocks
//! ```
//!
//! | file | contents |
//! |---|---|
//! | `folder`, `lock`, `ownership` | a folder as the target |
//! | `store` | its archives and their index |
//! | `survey` | which pins they hold whole |
//! | `fetch`, `download` | getting what they lack from the peer |
//! | `lacking` | the pins that the peer could not supply |
//! | `prune` | freeing what no list needs |
//! | `pin_files` | the roots for Kubo |
//! | `stream` | standard output as the target |
//!
//! It must never drop a block that a list needs. See decision 37.

mod download;
mod fetch;
mod folder;
mod lacking;
pub(super) mod lock;
pub(super) mod ownership;
pub(super) mod pin_files;
mod prune;
pub(super) mod store;
mod stream;
pub(super) mod survey;
#[cfg(test)]
mod tests;

pub(super) use fetch::BlockSource;
pub(super) use folder::FolderContent;
pub(super) use stream::{into_stream, TarTarget};

use crate::cid_set::CidSet;
use crate::damage::AffectedFile;
use cid::Cid;
use pinfold_base::error::{Context as _, Result};
use pinfold_base::humanize;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::fs;
use std::path::Path;

/// Where the archives are, beside the lists.
pub(super) const FOLDER: &str = pinfold_state::transfer::BackupRotation::CONTENT_FOLDER;

/// The name of a file with blocks of one pin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ArchiveName {
    Whole(Cid),
    Partial(Cid),
    /// A tar header needs the file's length in advance, so a stream splits a large archive into numbered
    /// pieces.
    Piece(Cid, u32),
}

impl ArchiveName {
    pub(super) fn of(name: &str) -> Option<ArchiveName> {
        let (cid, ending) = name.split_once('.')?;
        let cid = cid.parse().ok()?;
        match ending {
            "car" => Some(ArchiveName::Whole(cid)),
            "partial.car" => Some(ArchiveName::Partial(cid)),
            _ => Some(ArchiveName::Piece(cid, ending.strip_prefix("car.")?.parse().ok()?)),
        }
    }

    pub(super) fn cid(self) -> Cid {
        let (ArchiveName::Whole(cid) | ArchiveName::Partial(cid) | ArchiveName::Piece(cid, _)) = self;
        cid
    }
}

impl fmt::Display for ArchiveName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ArchiveName::Whole(cid) => write!(f, "{cid}.car"),
            ArchiveName::Partial(cid) => write!(f, "{cid}.partial.car"),
            ArchiveName::Piece(cid, number) => write!(f, "{cid}.car.{number:06}"),
        }
    }
}

/// Visits the names in a folder, in any order.
pub(super) fn each_name(folder: &Path, mut visit: impl FnMut(String) -> Result<()>) -> Result<()> {
    let reading = || format!("reading {}", folder.display());
    for entry in fs::read_dir(folder).context(reading())? {
        entry.context(reading())?.file_name().into_string().map_or(Ok(()), &mut visit)?;
    }
    Ok(())
}

/// The names in a folder, sorted.
pub(super) fn names_in(folder: &Path) -> Result<Vec<String>> {
    let mut names = Vec::new();
    each_name(folder, |name| {
        names.push(name);
        Ok(())
    })?;
    names.sort_unstable();
    Ok(names)
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct CopySummary<Files = Vec<AffectedFile>> {
    /// Pins whose content the backup holds.
    pub(super) pins: u64,
    new: u64,
    /// The size of what was copied, as an archive for each new pin.
    pub(super) bytes: u64,
    /// Pins whose content is partly or entirely missing from the backup, although the cluster may have had
    /// it.
    pub(super) unavailable: u64,
    #[serde(serialize_with = "as_count", skip_deserializing)]
    pub(super) never_fetched: CidSet,
    pub(super) affected_files: Files,
    /// Bytes of older archives that were verified.
    pub(super) scrubbed: u64,
    /// Archives that were found damaged or missing.
    pub(super) damaged: u64,
}

fn as_count<S: serde::Serializer>(set: &CidSet, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_u64(set.count())
}

impl CopySummary {
    /// This summary, with the work of an earlier pass over the same list.
    pub(super) fn after(self, first: &CopySummary) -> CopySummary {
        CopySummary {
            new: (first.new + self.new).min(self.pins),
            bytes: first.bytes + self.bytes,
            scrubbed: first.scrubbed + self.scrubbed,
            damaged: first.damaged + self.damaged,
            ..self
        }
    }

    /// Describes the content saved in `place`.
    pub(super) fn text(&self, place: &str) -> String {
        let size = humanize::bytes(self.bytes);
        let told = format!("{place} now holds the content of {} pins ({} new, {size})", self.pins, self.new);
        match self.unavailable {
            0 => format!("{told}\n"),
            missing => {
                format!("{told}; the content of {missing} is currently unavailable, in whole or in part\n")
            }
        }
    }
}
