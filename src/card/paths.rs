//! Where things are on a card. `packaging/image/system` uses the same paths.

use pinfold_base::error::{Context as _, Result};
use pinfold_base::lookup;
use pinfold_config::{PeerFolder, SERVICE_FOLDER};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

#[derive(Clone, Debug)]
pub struct CardPaths {
    root: PathBuf,
}

impl CardPaths {
    pub fn of_card() -> CardPaths {
        CardPaths { root: "/".into() }
    }

    /// A card's folders below a temporary one.
    #[cfg(test)]
    pub fn temporary() -> (tempfile::TempDir, CardPaths) {
        let dir = tempfile::tempdir().expect("a folder");
        let places = CardPaths { root: dir.path().into() };
        for folder in [places.boot(), places.state(""), places.run(""), places.peer().path().into()] {
            std::fs::create_dir_all(folder).expect("a folder");
        }
        (dir, places)
    }

    pub fn at(&self, path: &str) -> PathBuf {
        self.root.join(path.trim_start_matches('/'))
    }

    /// The boot partition, mounted read-only.
    pub fn boot(&self) -> PathBuf {
        self.at("/media/boot")
    }

    /// A file on the data partition.
    pub fn state(&self, name: &str) -> PathBuf {
        self.at("/data/card").join(name)
    }

    /// A file that lasts until the next boot.
    pub fn run(&self, name: &str) -> PathBuf {
        self.at("/run/pinfold-card").join(name)
    }

    pub fn socket(&self) -> PathBuf {
        self.run("socket")
    }

    pub fn script(&self, name: &str) -> PathBuf {
        self.at("/usr/lib/pinfold-card").join(name)
    }

    pub fn peer(&self) -> PeerFolder {
        PeerFolder::new(self.at(SERVICE_FOLDER))
    }

    /// Why there is no data partition, if there is none.
    pub fn storage_failure(&self) -> Option<String> {
        note(&self.run("no-storage"))
    }
}

/// The text of a small file; `None` if there is none.
pub fn read_note(path: &Path) -> Result<Option<String>> {
    let text = lookup::read_if_present(path)?.and_then(|bytes| String::from_utf8(bytes).ok());
    Ok(text.map(|text| text.trim().to_owned()).filter(|text| !text.is_empty()))
}

/// Like [`read_note`], but a failed read gives `None`. Only for callers that overwrite nothing based on the
/// result.
pub fn note(path: &Path) -> Option<String> {
    read_note(path).ok().flatten()
}

/// Removes a file or a whole folder, if it exists.
pub fn remove(path: &Path) -> Result<()> {
    let removed = std::fs::symlink_metadata(path).and_then(|found| match found.is_dir() {
        true => std::fs::remove_dir_all(path),
        false => std::fs::remove_file(path),
    });
    match removed {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.context(format!("removing {}", path.display())),
    }
}
