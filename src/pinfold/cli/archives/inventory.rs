//! The archives of a backup folder that are known to be whole: a line with the size and the name of each.
//!
//! A backup reads every archive that is not listed with its present size. So losing lines costs only time, and they need no flush.

use pinfold_base::durable::write_private;
use pinfold_base::error::{Context as _, Result};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::path::{Path, PathBuf};

const NAME: &str = "inventory.txt";

pub struct Inventory {
    path: PathBuf,
    sizes: BTreeMap<String, u64>,
}

fn line(name: &str, size: u64) -> String {
    format!("{size} {name}\n")
}

impl Inventory {
    pub(super) fn of(folder: &Path) -> Inventory {
        let path = folder.join(NAME);
        let text = fs::read(&path).unwrap_or_default();
        let parse = |line: &str| {
            line.split_once(' ').and_then(|(size, name)| Some((name.to_owned(), size.parse().ok()?)))
        };
        Inventory { path, sizes: String::from_utf8_lossy(&text).lines().filter_map(parse).collect() }
    }

    /// Has the next backup read these files.
    pub fn distrust(folder: &Path, names: &BTreeSet<String>) -> Result<()> {
        let mut inventory = Inventory::of(folder);
        if names.iter().any(|name| inventory.has(name)) {
            inventory.retain(|name, _| !names.contains(name))?;
        }
        Ok(())
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.sizes.contains_key(name)
    }

    pub(super) fn retain(&mut self, stays: impl Fn(&str, u64) -> bool) -> Result<()> {
        self.sizes.retain(|name, size| stays(name, *size));
        write_private(
            &self.path,
            self.sizes.iter().map(|(name, size)| line(name, *size)).collect::<String>().as_bytes(),
        )
    }

    /// Call [`Inventory::retain`] first, which creates the file.
    pub(super) fn add(&mut self, name: &str, size: u64) -> Result<()> {
        self.sizes.insert(name.to_owned(), size);
        let file = OpenOptions::new().append(true).open(&self.path);
        file.and_then(|mut file| file.write_all(line(name, size).as_bytes()))
            .context(format!("writing {}", self.path.display()))
    }
}
