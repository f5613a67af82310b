//! Content keys: keys of the private IPFS network that the cluster generated instead of deriving them from
//! `cluster.secret`.
//!
//! They are stored in a 0600 file in the peer's folder, and never in the log, which witnesses can read. The
//! replicated state determines which key is current.

use super::{PeerFolder, SECRET_BYTES};
use data_encoding::HEXLOWER;
use parking_lot::Mutex;
use pinfold_base::durable::write_private;
use pinfold_base::error::{Context, Error, Result};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

const FILE: &str = "content-keys.json";
/// How many former keys are kept, for members that were offline.
const MAX_FORMER: usize = 16;

type Key = [u8; SECRET_BYTES];

/// A handle to the key file. Clones share a write lock.
#[derive(Clone)]
pub struct ContentKeys {
    path: PathBuf,
    writing: Arc<Mutex<()>>,
}

#[derive(Clone, Default, PartialEq, Eq)]
pub struct KnownContentKeys {
    /// The key that the node uses; `None` while it is derived from the secret.
    pub present: Option<Key>,
    /// Former keys, and any that is not committed yet; newest last.
    pub others: Vec<Key>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct KeyFile {
    present: Option<String>,
    others: Vec<String>,
}

impl fmt::Debug for ContentKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ContentKeys").field(&self.path).finish()
    }
}

impl KnownContentKeys {
    pub fn find(&self, is_it: impl Fn(&Key) -> bool) -> Option<Key> {
        self.present.iter().chain(&self.others).find(|key| is_it(key)).copied()
    }
}

impl ContentKeys {
    #[must_use]
    pub fn of(folder: &PeerFolder) -> ContentKeys {
        ContentKeys { path: folder.path().join(FILE), writing: Arc::default() }
    }

    pub fn read(&self) -> Result<KnownContentKeys> {
        let text = match std::fs::read(&self.path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                return Ok(KnownContentKeys::default())
            }
            text => text.context(format!("reading {}", self.path.display()))?,
        };
        let damaged = || {
            Error::corrupt(format!(
                "{} is damaged: move it away, and this peer will ask the others for the content key",
                self.path.display()
            ))
        };
        let file: KeyFile = serde_json::from_slice(&text).map_err(|_| damaged())?;
        let key = |text: String| {
            let bytes = HEXLOWER.decode(text.as_bytes()).map_err(|_| damaged())?;
            Key::try_from(bytes).map_err(|_| damaged())
        };
        let present = file.present.map(key).transpose()?;
        Ok(KnownContentKeys { present, others: file.others.into_iter().map(key).collect::<Result<_>>()? })
    }

    /// Remembers a key.
    pub fn keep(&self, key: Key) -> Result<()> {
        self.change(|known| {
            if known.find(|there| *there == key).is_none() {
                known.others.push(key);
            }
        })
    }

    /// Makes `key` the current key, and keeps the previous one as a former key.
    pub fn go_by(&self, key: Option<Key>) -> Result<()> {
        self.change(|known| {
            if known.present != key {
                known.others.retain(|there| Some(*there) != key);
                known.others.extend(std::mem::replace(&mut known.present, key));
            }
        })
    }

    fn change(&self, change: impl FnOnce(&mut KnownContentKeys)) -> Result<()> {
        let _writing = self.writing.lock();
        let before = self.read()?;
        let mut known = before.clone();
        change(&mut known);
        if known == before {
            return Ok(());
        }
        let surplus = known.others.len().saturating_sub(MAX_FORMER);
        let text = |key: &Key| HEXLOWER.encode(key);
        let file = KeyFile {
            present: known.present.as_ref().map(text),
            others: known.others[surplus..].iter().map(text).collect(),
        };
        let bytes = serde_json::to_vec_pretty(&file).map_err(|e| Error::internal(e.to_string()))?;
        write_private(&self.path, &bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt as _;

    #[test]
    fn keys_are_kept_and_one_of_them_is_gone_by() {
        let dir = tempfile::tempdir().expect("folder");
        let keys = ContentKeys::of(&PeerFolder::new(dir.path()));
        assert!(keys.read().expect("none yet") == KnownContentKeys::default());
        keys.go_by(None).expect("nothing to write");
        assert!(!keys.path.exists());
        for n in 1..=30 {
            keys.keep([n; 32]).expect("kept");
            keys.go_by(Some([n; 32])).expect("in force");
        }
        keys.keep([30; 32]).expect("known already");
        let known = keys.read().expect("there");
        assert_eq!((known.present, known.others.len()), (Some([30; 32]), MAX_FORMER));
        assert_eq!(known.others.last(), Some(&[29; 32]));
        assert_eq!(std::fs::metadata(&keys.path).expect("file").permissions().mode() & 0o777, 0o600);
        keys.go_by(None).expect("another cluster");
        assert_eq!(keys.read().expect("there").others.last(), Some(&[30; 32]));
        for damaged in ["{", r#"{"present":"12"}"#, r#"{"others":["xy"]}"#] {
            std::fs::write(&keys.path, damaged).expect("written");
            let refused = keys.keep([1; 32]).expect_err("damaged");
            assert!(refused.message().contains("content-keys.json is damaged"), "{refused}");
        }
    }
}
