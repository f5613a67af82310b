//! `config upgrade`: rewrites any older service.json in the current format.
//!
//! The new file means exactly what the old one did. It has every key of a fresh file, in the same order, and
//! keeps unknown keys. Environment variables are ignored, or a temporary override would become permanent.
//!
//! [`PlannedUpgrade::plan`] only reads. [`PlannedUpgrade::apply`] writes the backup, identity.json and
//! service.json, each atomically and in that order, so the peer can start after a power cut at any point. It
//! never overwrites a backup or an identity. Upgrading is idempotent.

use super::file;
use super::identity::{Identity, IdentityFile};
use super::old::KeyChange;
use super::schema::insert;
use super::{keys, Config, Env, ParsedConfig, PeerFolder, RawConfig};
use pinfold_base::durable::{write_new_private, write_private};
use pinfold_base::error::{Context, Error, Kind, Result};
use pinfold_base::lookup;
use serde_json::{Map, Value};
use std::path::PathBuf;

/// The most backups of service.json in one folder.
const MAX_BACKUPS: usize = 1000;

/// A planned upgrade, which may be empty.
#[derive(Debug)]
pub struct PlannedUpgrade {
    /// The keys that are moved, dropped or added.
    pub changes: Vec<KeyChange>,
    pub warnings: Vec<String>,
    before: SecretText,
    after: SecretText,
    identity: Option<Identity>,
}

/// A text with secrets in it.
struct SecretText(String);

impl std::fmt::Debug for SecretText {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Hidden")
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpgradedFiles {
    pub backup: PathBuf,
    /// identity.json, when it was made from what service.json carried.
    pub identity: Option<PathBuf>,
}

impl PlannedUpgrade {
    /// Reads service.json of a folder and says what an upgrade would do.
    ///
    /// # Errors
    /// As [`Config::load`]: a file with a mistake is not upgraded.
    pub fn plan(folder: &PeerFolder) -> Result<PlannedUpgrade> {
        let path = folder.service_json();
        let before = file::read_text(&path)?;
        let name = path.display().to_string();
        let ParsedConfig { mut config, mut warnings, mut changes, modern } =
            Config::read(&name, &before, &Env::empty())?;
        warnings.extend(folder.readable_by_others());
        let identity = config.old_identity.take();
        let present = lookup::is_taken(&folder.identity_json())?;
        let identity = match identity {
            Some(old) if present => {
                another_identity(folder, &old, &mut changes)?;
                None
            }
            Some(old) => Some(Identity::from_stored("service.json (cluster.id, cluster.private_key)", &old)?),
            None => None,
        };
        config.raw = RawConfig(modern.clone());
        let written = file::parse_json("the upgraded configuration", &config.to_text()?)?;
        changes.extend(added(&modern, &written));
        let after = file::to_text(&in_order(written))?;
        // What is written must load, and mean the same.
        let again = Config::read("the upgraded configuration", &after, &Env::empty())?;
        if !again.changes.is_empty() || !again.config.means(&config) {
            return Err(Error::internal(format!(
                "upgrading {name} would change its meaning; it was left unchanged"
            )));
        }
        Ok(PlannedUpgrade {
            changes,
            warnings,
            before: SecretText(before),
            after: SecretText(after),
            identity,
        })
    }

    /// Whether there is anything to do.
    pub fn is_needed(&self) -> bool {
        !self.changes.is_empty()
    }

    /// The new text. It holds secrets.
    pub fn text(&self) -> &str {
        &self.after.0
    }

    /// Writes the backup, identity.json and service.json. The caller holds the folder's lock.
    ///
    /// # Errors
    /// An I/O error that names the file; service.json is then unchanged.
    pub fn apply(&self, folder: &PeerFolder) -> Result<UpgradedFiles> {
        let backup = back_up(folder, self.before.0.as_bytes())?;
        if let Some(identity) = &self.identity {
            identity.save_new(folder)?;
        }
        write_private(&folder.service_json(), self.after.0.as_bytes())?;
        Ok(UpgradedFiles { backup, identity: self.identity.as_ref().map(|_| folder.identity_json()) })
    }
}

/// An existing identity.json takes precedence. If it differs, reports the identity in service.json as
/// dropped.
fn another_identity(folder: &PeerFolder, old: &IdentityFile, changes: &mut [KeyChange]) -> Result<()> {
    let (kept, _) = Identity::load(folder, None, &Env::empty())?;
    if kept.peer_id().to_string() == old.id.trim() {
        return Ok(());
    }
    for change in changes {
        if let KeyChange::Moved { from, to } = change {
            if to == "identity.json" {
                let why = format!("identity.json already exists and says {}", kept.peer_id());
                *change = KeyChange::Dropped { key: from.clone(), why };
            }
        }
    }
    Ok(())
}

/// Copies the old text to the first free `service.json.bak.N`.
fn back_up(folder: &PeerFolder, bytes: &[u8]) -> Result<PathBuf> {
    for n in 0..MAX_BACKUPS {
        let path = folder.path().join(format!("service.json.bak.{n}"));
        match write_new_private(&path, bytes) {
            Ok(()) => return Ok(path),
            Err(error) if error.kind() == Kind::Conflict => {}
            Err(error) => return Err(error).context("backing up service.json"),
        }
    }
    Err(Error::conflict(format!(
        "there are already {MAX_BACKUPS} backups of service.json in {}; move some of them away",
        folder.path().display()
    )))
}

/// The keys that are in the new file and were not in the old one, not even under another name.
fn added(before: &Value, after: &Value) -> Vec<KeyChange> {
    let new = keys().iter().filter(|key| get(before, &key.path).is_none());
    new.filter_map(|key| {
        let value = get(after, &key.path)?;
        let value = if key.secret && !value.is_null() { "(not shown)".to_owned() } else { value.to_string() };
        Some(KeyChange::Added { key: key.path.clone(), value })
    })
    .collect()
}

/// The value at a dotted path, `null` included.
fn get<'v>(tree: &'v Value, path: &str) -> Option<&'v Value> {
    path.split('.').try_fold(tree, |at, name| at.get(name))
}

/// The same tree in the order of a fresh file; what is not in the table comes last in its section.
fn in_order(tree: Value) -> Value {
    let mut ordered = Value::Object(Map::new());
    for key in keys() {
        if let Some(value) = get(&tree, &key.path) {
            insert(&mut ordered, &key.path, value.clone());
        }
    }
    add_missing(&mut ordered, tree);
    ordered
}

/// Adds what is in `from` and not in `to`.
fn add_missing(to: &mut Value, from: Value) {
    let (Value::Object(to), Value::Object(from)) = (to, from) else { return };
    for (name, value) in from {
        match to.get_mut(&name) {
            Some(there) => add_missing(there, value),
            None => drop(to.insert(name, value)),
        }
    }
}
