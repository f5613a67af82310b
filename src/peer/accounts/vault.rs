//! Secrets that must stay out of the log: password hashes, token hashes and the key of the certificate
//! authority.
//!
//! A secret is found by its fingerprint, so one that was damaged on disk or forged by a peer is simply
//! missing.

use parking_lot::{Mutex, RwLock};
use pinfold_base::error::{Context as _, Result};
use pinfold_base::json_file::{JsonFile, JsonLayout};
use pinfold_state::roster::Fingerprint;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

pub const FILE: &str = "vault.json";

pub fn fingerprint(secret: &str) -> Fingerprint {
    Sha256::digest(secret).into()
}

/// Changes apply in memory at once, and reach the disk with [`Vault::save`]: a board with a full disk still
/// learns a new password.
pub struct Vault {
    path: PathBuf,
    entries: RwLock<BTreeMap<Fingerprint, Entry>>,
    saved: Mutex<Vec<Entry>>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Entry {
    secret: String,
    /// For a user who had a plain password in service.json: that password, because it signed their earlier
    /// tokens. It never leaves this board.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    token_key: Option<String>,
}

impl Vault {
    pub(super) fn open(folder: &Path) -> Result<Vault> {
        let path = folder.join(FILE);
        let saved = read(&path)?;
        let entries = saved.iter().map(|entry| (fingerprint(&entry.secret), entry.clone())).collect();
        Ok(Vault { path, entries: RwLock::new(entries), saved: Mutex::new(saved) })
    }

    pub fn get(&self, wanted: &Fingerprint) -> Option<String> {
        self.entries.read().get(wanted).map(|entry| entry.secret.clone())
    }

    pub fn fingerprints(&self) -> BTreeSet<Fingerprint> {
        self.entries.read().keys().copied().collect()
    }

    pub fn insert(&self, secret: String) {
        self.entries.write().entry(fingerprint(&secret)).or_insert(Entry { secret, token_key: None });
    }

    pub fn retain(&self, wanted: &BTreeSet<Fingerprint>) {
        self.entries.write().retain(|known, _| wanted.contains(known));
    }

    /// The plain password that signed the user's tokens before it was hashed.
    pub fn token_key(&self, password: &Fingerprint) -> Option<String> {
        self.entries.read().get(password)?.token_key.clone()
    }

    pub fn set_token_key(&self, password: &Fingerprint, key: String) {
        if let Some(entry) = self.entries.write().get_mut(password) {
            entry.token_key = Some(key);
        }
    }

    /// Makes all changes durable. Blocks.
    pub fn save(&self) -> Result<()> {
        let mut saved = self.saved.lock();
        let entries: Vec<Entry> = self.entries.read().values().cloned().collect();
        if entries != *saved {
            JsonLayout::Indented.write(&self.path, &entries)?;
            *saved = entries;
        }
        Ok(())
    }
}

/// A damaged file is set aside, so that the board can still start and serve its content.
fn read(path: &Path) -> Result<Vec<Entry>> {
    let saved = JsonFile::read(path)?;
    if let JsonFile::Damaged(_) = saved {
        let aside = path.with_extension("damaged");
        std::fs::rename(path, &aside).context(format!("moving the damaged {} aside", path.display()))?;
        log::warn!(
            "{} is damaged and was moved to {}; this board will ask the others for the passwords",
            path.display(),
            aside.display()
        );
    }
    Ok(saved.intact().unwrap_or_default())
}
