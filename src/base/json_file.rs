//! Small private JSON files that are replaced as a whole. All calls block.
//!
//! A read tells three cases apart: a missing file, a damaged one, and a disk that fails. What damage costs
//! differs from file to file, so the caller decides that.

use crate::durable::write_private;
use crate::error::{Context as _, Error, Result};
use crate::lookup;
use serde::de::DeserializeOwned;
use serde::Serialize;
use std::fs::File;
use std::io::Read as _;
use std::path::Path;

/// A longer file counts as damaged.
const MAX_BYTES: u64 = 16 << 20;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum JsonLayout {
    Compact,
    Indented,
    /// Indented, with a newline at the end.
    Text,
}

#[derive(Debug, PartialEq, Eq)]
pub enum JsonFile<T> {
    Missing,
    /// With the reason, which may quote the file.
    Damaged(String),
    Intact(T),
}

impl<T: DeserializeOwned> JsonFile<T> {
    pub fn read(path: &Path) -> Result<Self> {
        Self::read_at_most(path, MAX_BYTES)
    }

    pub fn read_at_most(path: &Path, limit: u64) -> Result<Self> {
        Ok(match read_start(path, limit + 1)? {
            None => JsonFile::Missing,
            Some(text) if text.len() as u64 > limit => JsonFile::Damaged("it is too long".into()),
            Some(text) => serde_json::from_slice(&text)
                .map_or_else(|error| JsonFile::Damaged(error.to_string()), JsonFile::Intact),
        })
    }

    /// For a file that can be done without.
    pub fn intact(self) -> Option<T> {
        match self {
            JsonFile::Intact(value) => Some(value),
            JsonFile::Missing | JsonFile::Damaged(_) => None,
        }
    }

    /// For a file whose damage its owner must deal with.
    pub fn or_refuse(self, path: &Path, remedy: &str) -> Result<Option<T>> {
        match self {
            JsonFile::Damaged(why) => {
                Err(Error::corrupt(format!("{} is damaged ({why}): {remedy}", path.display())))
            }
            other => Ok(other.intact()),
        }
    }
}

fn read_start(path: &Path, bytes: u64) -> Result<Option<Vec<u8>>> {
    let mut text = Vec::new();
    let read = File::open(path).and_then(|file| file.take(bytes).read_to_end(&mut text));
    lookup::if_present(read.map(|_| text)).context(format_args!("reading {}", path.display()))
}

impl JsonLayout {
    pub fn write(self, path: &Path, value: &impl Serialize) -> Result<()> {
        let text = if self == JsonLayout::Compact {
            serde_json::to_vec(value)
        } else {
            serde_json::to_vec_pretty(value)
        };
        let mut text = text.map_err(|error| Error::internal(error.to_string()))?;
        text.extend((self == JsonLayout::Text).then_some(b'\n'));
        write_private(path, &text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_damaged_and_unreadable_files_are_told_apart() {
        let folder = tempfile::tempdir().unwrap();
        let path = &folder.path().join("file");
        let read = |limit| JsonFile::<Vec<u8>>::read_at_most(path, limit);
        assert_eq!(read(8), Ok(JsonFile::Missing));
        for (layout, text) in [
            (JsonLayout::Compact, "[1]"),
            (JsonLayout::Indented, "[\n  1\n]"),
            (JsonLayout::Text, "[\n  1\n]\n"),
        ] {
            layout.write(path, &[1]).unwrap();
            assert_eq!(
                (&*std::fs::read_to_string(path).unwrap(), read(8)),
                (text, Ok(JsonFile::Intact(vec![1])))
            );
        }
        assert!(matches!(
            (read(7), JsonFile::<bool>::read(path)),
            (Ok(JsonFile::Damaged(_)), Ok(JsonFile::Damaged(_)))
        ));
        testkit::unreadable::while_unreadable(path, || read(8).unwrap_err());
    }
}
