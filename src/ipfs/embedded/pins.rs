//! Which CIDs are pinned, and how: a table beside the block index.
//!
//! A pin reaches the disk after its last block, never before, so a recorded pin is complete. Pins are kept by
//! CID as it was given, so that version 0 and 1 of the same content are two pins of one set of blocks, as in
//! Kubo.

use super::blocks::{BlockStore, PendingWrite};
use crate::IpfsPin;
use cid::Cid;
use pinfold_base::error::{Error, Result};
use pinfold_base::types::PinMode;
use pinfold_state::store::crc32c;

/// The record format of releases up to 0.2: version, mode.
const FORMAT_PLAIN: u8 = 1;
/// The current record format: version, mode, and a checksum over the key and both fields. Garbage collection
/// trusts this table, so a flipped bit in a mode or a CID would lose content.
const FORMAT_CHECKSUMMED: u8 = 2;

/// The pin table. Reads are blocking.
#[derive(Clone)]
pub(super) struct PinTable {
    store: BlockStore,
}

impl PinTable {
    pub(super) fn new(store: BlockStore) -> Self {
        PinTable { store }
    }

    pub(super) fn get(&self, cid: &Cid) -> Result<IpfsPin> {
        let key = cid::key(cid);
        Ok(match self.store.pin_row(&key)?.map(|value| mode_of(&key, &value)).transpose()? {
            None => IpfsPin::Unpinned,
            Some(PinMode::Recursive) => IpfsPin::Recursive,
            Some(PinMode::Direct) => IpfsPin::Direct,
        })
    }

    /// Whether the CID is pinned in this mode, or in one that keeps more.
    pub(super) fn covers(&self, cid: &Cid, mode: PinMode) -> Result<bool> {
        Ok(matches!((self.get(cid)?, mode), (IpfsPin::Recursive, _) | (IpfsPin::Direct, PinMode::Direct)))
    }

    /// Pins, or with `None` unpins.
    pub(super) async fn set(&self, cid: &Cid, mode: Option<PinMode>) -> Result<()> {
        let key = cid::key(cid);
        let row = mode.map(|mode| record(&key, mode).to_vec());
        self.store.set_pin_row(key, row).await
    }

    pub(super) fn receipt(&self, cid: &Cid) -> Option<PendingWrite> {
        self.store.pin_receipt(&cid::key(cid))
    }

    /// At most `limit` pins after `after`, in key order.
    pub(super) fn page(&self, after: Option<&Cid>, limit: usize) -> Result<Vec<(Cid, PinMode)>> {
        let read = |(key, value): (Vec<u8>, Vec<u8>)| {
            let cid =
                Cid::try_from(&key[..]).map_err(|_| Error::corrupt("a damaged key in the table of pins"))?;
            Ok((cid, mode_of(&key, &value)?))
        };
        self.store.pin_rows(after.map(cid::key).as_deref(), limit)?.into_iter().map(read).collect()
    }
}

fn record(key: &[u8], mode: PinMode) -> [u8; 6] {
    let direct = u8::from(mode == PinMode::Direct);
    let [a, b, c, d] = crc32c(&[key, &[FORMAT_CHECKSUMMED, direct]].concat()).to_be_bytes();
    [FORMAT_CHECKSUMMED, direct, a, b, c, d]
}

/// Decodes and verifies the record stored under `key`.
pub(super) fn mode_of(key: &[u8], value: &[u8]) -> Result<PinMode> {
    match value {
        [FORMAT_PLAIN, 0] => Ok(PinMode::Recursive),
        [FORMAT_PLAIN, 1] => Ok(PinMode::Direct),
        [FORMAT_CHECKSUMMED, ..] => [PinMode::Recursive, PinMode::Direct]
            .into_iter()
            .find(|mode| record(key, *mode) == value)
            .ok_or_else(|| Error::corrupt("a record in the table of pins is damaged: its checksum is wrong")),
        [version, ..] if *version > FORMAT_CHECKSUMMED => {
            Err(Error::version("the table of pins is newer than this program: use the newer pinfold"))
        }
        _ => Err(Error::corrupt("a damaged record in the table of pins")),
    }
}
