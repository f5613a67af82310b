//! What a Kubo keeps at one moment.

use crate::list::fingerprint;
use cid::Cid;
use futures::TryStreamExt as _;
use pinfold_base::error::Context as _;
use pinfold_base::runtime::block_on;
use pinfold_base::types::PinMode;
use pinfold_base::{Error, Result};
use pinfold_cluster::backup::MAX_BLOCKS;
use pinfold_ipfs::kubo::inventory::{is_empty_folder, KuboKey};
use pinfold_ipfs::kubo::Kubo;
use pinfold_state::tree::StoredCid;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{BufRead as _, BufReader, BufWriter, Seek as _, Write as _};

const SPOOLING: &str = "keeping the list of pins in a temporary file";

#[derive(Clone, Serialize, Deserialize)]
pub struct KuboPin {
    pub cid: StoredCid,
    pub is_direct: bool,
    pub name: String,
}

pub struct KuboContents {
    pub pins: u64,
    pub files: Option<Cid>,
    pub keys: Vec<KuboKey>,
    /// Changes with the pins, files and keys, but not with their order.
    pub(super) digest: u64,
    /// Kubo takes no new pins while its list is being read, so the list is read at once.
    list: File,
}

impl KuboContents {
    pub fn read(kubo: &Kubo) -> Result<KuboContents> {
        let (files, keys) = (block_on(kubo.files_root())?, block_on(kubo.keys())?);
        let mut digest =
            keys.iter().map(|key| fingerprint(&key.id)).fold(fingerprint(files), u64::wrapping_add);
        let (mut list, mut pins) = (BufWriter::new(tempfile::tempfile().context(SPOOLING)?), 0);
        for mode in [PinMode::Recursive, PinMode::Direct] {
            let mut listed = block_on(kubo.named_pins(mode))?;
            while let Some((cid, name)) = block_on(listed.try_next())? {
                if name.is_empty() && is_empty_folder(&cid) {
                    continue;
                }
                let line = serde_json::json!(KuboPin {
                    cid: StoredCid(cid),
                    is_direct: mode == PinMode::Direct,
                    name
                })
                .to_string();
                (pins, digest) = (pins + 1, digest.wrapping_add(fingerprint(&line)));
                writeln!(list, "{line}").context(SPOOLING)?;
            }
        }
        let list = list.into_inner().map_err(std::io::Error::from).context(SPOOLING)?;
        Ok(KuboContents { pins, files, keys, digest, list })
    }

    /// The pins, as many at a time as one request may name. Only one such iterator can be in use.
    pub fn pages(&self) -> Result<impl Iterator<Item = Result<Vec<KuboPin>>> + '_> {
        (&self.list).rewind().context(SPOOLING)?;
        let parse = |line: std::io::Result<String>| {
            serde_json::from_str(&line.context(SPOOLING)?)
                .map_err(|error| Error::io(format!("{SPOOLING}: {error}")))
        };
        let mut pins = BufReader::new(&self.list).lines().map(parse).peekable();
        Ok(std::iter::from_fn(move || {
            pins.peek().is_some().then(|| pins.by_ref().take(MAX_BLOCKS).collect())
        }))
    }
}
