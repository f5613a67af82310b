//! CAR files with nothing but roots, which make `ipfs dag import content/*.car` pin what the newest backup
//! has whole.
//!
//! The archives cannot list these roots, because a pin's blocks may be spread over many archives and outlive
//! the pin. Each file is named after its hash.

use super::each_name;
use super::store::remove;
use super::survey::PinRoot;
use data_encoding::HEXLOWER;
use pinfold_base::durable::write_private;
use pinfold_base::error::Result;
use pinfold_ipfs::car;
use sha2::{Digest as _, Sha256};
use std::collections::HashSet;
use std::fs::File;
use std::io::Read;
use std::path::PathBuf;

/// Maximum number of roots per file, since readers limit the header's size. `MAX_BYTES` is ample for that
/// many.
const MAX_ROOTS: usize = 5_000;
const MAX_BYTES: u64 = 1 << 20;
const HASH_BYTES: usize = 8;

fn name_of(bytes: &[u8]) -> String {
    format!("pins-{}.car", HEXLOWER.encode(&Sha256::digest(bytes)[..HASH_BYTES]))
}

pub fn is_pin_file(name: &str) -> bool {
    let hash = name.strip_prefix("pins-").and_then(|rest| rest.strip_suffix(".car"));
    hash.is_some_and(|hash| HEXLOWER.decode(hash.as_bytes()).is_ok_and(|hash| hash.len() == HASH_BYTES))
}

pub fn is_intact(name: &str, file: impl Read) -> bool {
    let mut bytes = Vec::new();
    file.take(MAX_BYTES).read_to_end(&mut bytes).is_ok() && name_of(&bytes) == name
}

pub(super) struct PinFiles {
    content: PathBuf,
    current: HashSet<String>,
}

impl PinFiles {
    pub fn in_folder(content: PathBuf) -> PinFiles {
        PinFiles { content, current: HashSet::new() }
    }

    pub fn add(&mut self, mut pins: Vec<PinRoot>) -> Result<()> {
        pins.sort_unstable_by(|a, b| a.bytes.cmp(&b.bytes));
        for pins in pins.chunks(MAX_ROOTS) {
            let bytes = car::header(&Vec::from_iter(pins.iter().map(PinRoot::cid)));
            let name = name_of(&bytes);
            let path = self.content.join(&name);
            if !File::open(&path).is_ok_and(|file| is_intact(&name, file)) {
                write_private(&path, &bytes)?;
            }
            self.current.insert(name);
        }
        Ok(())
    }

    /// Removes the files of earlier runs, and the temporary files that interrupted ones have left.
    pub fn remove_others(&self) -> Result<()> {
        each_name(&self.content, |name| match name.split(".tmp.").next() {
            Some(stem) if is_pin_file(stem) && !self.current.contains(&name) => {
                remove(&self.content.join(&name))
            }
            _ => Ok(()),
        })
    }
}
