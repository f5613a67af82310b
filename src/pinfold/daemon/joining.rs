//! A join by invitation that has started but not finished.
//!
//! A fresh peer does not have the cluster's secret until a board answers. The request is therefore saved in
//! its folder, so that after an interruption the next start resumes the join instead of founding a second
//! cluster.

use super::{FreshOptions, JoinOptions};
use pinfold_base::error::{Error, Result};
use pinfold_base::json_file::{JsonFile, JsonLayout};
use pinfold_config::{PeerFolder, SwarmKey};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

const FILE: &str = "joining.json";

#[derive(Serialize, Deserialize)]
pub(super) struct PendingJoin {
    token: String,
    force: bool,
    #[serde(default)]
    closed: bool,
    witness: bool,
    kubo: bool,
    swarm_key: Option<String>,
}

fn path(folder: &PeerFolder) -> PathBuf {
    folder.path().join(FILE)
}

impl PendingJoin {
    pub(super) fn of(join: &JoinOptions, fresh: &FreshOptions) -> PendingJoin {
        let swarm_key = fresh.swarm_key.as_ref().map(SwarmKey::to_text);
        let (token, force) = (join.token.clone(), join.force);
        PendingJoin { token, force, closed: join.closed, witness: fresh.witness, kubo: fresh.kubo, swarm_key }
    }

    /// Reads the join to resume, if there is one.
    pub(super) fn read(folder: &PeerFolder) -> Result<Option<(JoinOptions, FreshOptions)>> {
        let path = path(folder);
        let saved = JsonFile::<PendingJoin>::read(&path)?.or_refuse(&path, "remove it, and join again")?;
        let Some(joining) = saved else { return Ok(None) };
        let swarm_key = joining.swarm_key.and_then(|text| SwarmKey::parse(text.as_bytes()));
        let join =
            JoinOptions { token: joining.token, once: false, force: joining.force, closed: joining.closed };
        let (kubo, witness) = (joining.kubo, joining.witness);
        Ok(Some((join, FreshOptions { kubo, swarm_key, witness, ..FreshOptions::default() })))
    }

    pub(super) fn write(&self, folder: &PeerFolder) -> Result<()> {
        JsonLayout::Indented.write(&path(folder), self)
    }

    /// Removes the file, after the join has succeeded or failed permanently.
    pub(super) fn end(folder: &PeerFolder) -> Result<()> {
        match std::fs::remove_file(path(folder)) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(Error::from_io(format!("removing {}", path(folder).display()), &error))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_asked_for_comes_back_until_it_is_done() {
        let dir = tempfile::tempdir().expect("folder");
        let folder = PeerFolder::new(dir.path());
        assert!(PendingJoin::read(&folder).expect("nothing").is_none());
        let join = JoinOptions { token: "pinfold1:x".into(), once: true, force: true, closed: true };
        let key = SwarmKey::generate().expect("key");
        let fresh = FreshOptions { witness: true, swarm_key: Some(key.clone()), ..FreshOptions::default() };
        PendingJoin::of(&join, &fresh).write(&folder).expect("written");
        let (again, options) = PendingJoin::read(&folder).expect("read").expect("there");
        // `once` is not saved: a daemon that resumes the join keeps running.
        assert_eq!(again, JoinOptions { once: false, ..join });
        assert!(options.witness && !options.kubo && options.swarm_key.map(|k| k.psk()) == Some(key.psk()));
        std::fs::write(path(&folder), "{").expect("damaged");
        assert!(PendingJoin::read(&folder).expect_err("damaged").message().contains("joining.json"));
        PendingJoin::end(&folder).expect("removed");
        PendingJoin::end(&folder).expect("nothing to remove");
    }
}
