//! Moves a peer that has been running alone into another cluster, for `join TOKEN`.
//!
//! Every packaged board starts as a cluster of one, so that it works at once. To join other boards it has to
//! give that cluster up. This is automatic if the cluster is empty, needs `--force` if it has pins, and is
//! refused if it has other members, which would silently lose a vote.
//!
//! Nothing is deleted: the data is rotated to `raft.old.0`, and the IPFS node keeps its content. Until the
//! peer is admitted, dropping [`SwitchedFolder`] rolls the change back. A power cut leaves either the old
//! configuration without data, or the new one with its bootstrap peers, so the peer never founds a second
//! cluster with the target's secret.

use super::{legacy, offline, FreshOptions};
use libp2p::Multiaddr;
use pinfold_base::advice::{elsewhere, here};
use pinfold_base::durable::{self, write_private};
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_base::lookup;
use pinfold_base::text::counted;
use pinfold_config::init::{self, SWARM_KEY};
use pinfold_config::{reach, Config, Env, IpfsSection, PeerFolder, Secret};
use pinfold_state::store::rotate;
use pinfold_state::{PinReader, StateMachine};
use std::path::{Path, PathBuf};

/// The cluster of a token.
pub(super) struct TargetCluster {
    pub(super) secret: Secret,
    pub(super) peers: Vec<Multiaddr>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ExistingData {
    /// No data, or data that belongs to no cluster yet.
    Nothing,
    /// A cluster of this many members with this many pins.
    Cluster { members: usize, pins: u64 },
}

/// What a switch has done to `swarm.key`.
enum SwarmKeyChange {
    Untouched,
    Created,
    /// Holds the file's previous contents.
    Replaced(Vec<u8>),
}

/// A folder that has been made ready for another cluster. What was there before comes back on drop, unless
/// the peer [has joined](SwitchedFolder::joined).
pub(super) struct SwitchedFolder {
    folder: PeerFolder,
    service: Vec<u8>,
    swarm_key: SwarmKeyChange,
    data: PathBuf,
    rotated: Option<PathBuf>,
    joined: bool,
}

/// Whether the peer of this folder may give up its cluster for another one. Changes nothing.
pub(super) fn check(folder: &PeerFolder, config: &Config, force: bool, env: &Env) -> Result<()> {
    check_can_leave(folder, own(folder, &config.resolve(folder, &config.consensus.data_folder))?, force)?;
    env.get("CLUSTER_SECRET").map_or(Ok(()), |_| Err(secret_is_overridden()))
}

pub(super) fn secret_is_overridden() -> Error {
    Error::conflict(
        "the variable CLUSTER_SECRET sets a different secret than the token and would override it: unset it, then join",
    )
}

/// Makes the folder of a peer with another secret ready to join the cluster of a token.
///
/// # Errors
/// [`pinfold_base::Kind::Conflict`] that says what the present cluster holds and how to give it up.
pub(super) fn switch(
    folder: &PeerFolder,
    to: &TargetCluster,
    fresh: &FreshOptions,
    force: bool,
    env: &Env,
) -> Result<SwitchedFolder> {
    let (config, _) = Config::load(folder, env)?;
    let data = config.resolve(folder, &config.consensus.data_folder);
    check(folder, &config, force, env)?;
    let service = std::fs::read(folder.service_json())
        .context(format!("reading {}", folder.service_json().display()))?;
    super::leftovers::record_offline(folder, &data)?;
    let rotated = rotate::rotate(&data, (config.consensus.backups_rotate as usize).max(1))?;
    let mut switched = SwitchedFolder {
        folder: folder.clone(),
        service,
        swarm_key: SwarmKeyChange::Untouched,
        data,
        rotated,
        joined: false,
    };
    // Reload without environment overrides, which must not be saved.
    let (mut config, _) = Config::load(folder, &Env::empty())?;
    config.cluster.secret = to.secret.clone();
    config.cluster.bootstrap.clone_from(&to.peers);
    config.consensus.witness = fresh.witness;
    if fresh.kubo {
        config.ipfs = IpfsSection::default();
    }
    if let (Some(key), IpfsSection::Embedded(node)) = (&fresh.swarm_key, &mut config.ipfs) {
        let path = folder.path().join(SWARM_KEY);
        switched.swarm_key = match std::fs::read(&path) {
            Ok(previous) => SwarmKeyChange::Replaced(previous),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => SwarmKeyChange::Created,
            Err(error) => return Err(Error::from_io(format!("reading {}", path.display()), &error)),
        };
        write_private(&path, key.to_text().as_bytes())?;
        node.swarm_key_file = SWARM_KEY.into();
    }
    open_for(&to.peers, &mut config)?;
    config.save(folder)?;
    if let Some(rotated) = &switched.rotated {
        log::info!(
            target: "service",
            "this peer leaves its own cluster for that of the token; its data is kept in {}",
            rotated.display()
        );
    }
    Ok(switched)
}

/// Makes a loopback-only peer reachable if any of `peers` is on another machine. Returns whether the
/// configuration changed.
fn open_for(peers: &[Multiaddr], config: &mut Config) -> Result<bool> {
    if peers.iter().all(reach::is_local) {
        return Ok(false);
    }
    let changes = reach::open(config)?;
    changes.iter().for_each(super::print_line);
    Ok(!changes.is_empty())
}

/// The same for a folder that has the token's secret already.
pub(super) fn open_folder(folder: &PeerFolder, peers: &[Multiaddr]) -> Result<()> {
    let (mut config, _) = Config::load(folder, &Env::empty())?;
    match reach::is_closed(&config) && open_for(peers, &mut config)? {
        true => config.save(folder),
        false => Ok(()),
    }
}

/// Summarises the peer's existing data, including all committed entries. The caller holds the folder's lock.
fn own(folder: &PeerFolder, data: &Path) -> Result<ExistingData> {
    legacy::refuse(folder, data)?;
    if !lookup::exists(data)? {
        return Ok(ExistingData::Nothing);
    }
    let state = offline::replayed(data).map_err(|error| error.context("checking this peer's own cluster"))?;
    let members = StateMachine::open(state.clone())?.members().len();
    Ok(match members {
        0 => ExistingData::Nothing,
        members => ExistingData::Cluster { members, pins: PinReader::new(state).count() },
    })
}

fn check_can_leave(folder: &PeerFolder, own: ExistingData, force: bool) -> Result<()> {
    let at = folder.path().display();
    let pins = match own {
        ExistingData::Nothing | ExistingData::Cluster { members: 1, pins: 0 } => return Ok(()),
        ExistingData::Cluster { members, .. } if members > 1 => {
            return Err(Error::conflict(elsewhere(format!(
                "{at} is a member of another cluster, with {}: remove it there first, with `pinfold peers \
                 rm` and its id, then join",
                counted(members - 1, "other peer")
            ))))
        }
        _ if force => return Ok(()),
        ExistingData::Cluster { pins, .. } => pins,
    };
    Err(Error::conflict(here(format!(
        "{at} belongs to another cluster: its own, which has {}. Join in a fresh folder (-c FOLDER), or give \
         that cluster up with `join TOKEN --force`: its data is moved aside, and you can save its pins first with \
         `pinfold state export`",
        counted(pins, "pin")
    ))))
}

impl SwitchedFolder {
    /// Makes the switch final, once the peer has been admitted.
    pub(super) fn joined(mut self) {
        self.joined = true;
    }

    fn roll_back(&self) -> Result<()> {
        write_private(&self.folder.service_json(), &self.service)?;
        // Each is restored even if the other fails.
        self.restore_data().and(self.restore_swarm_key())
    }

    fn restore_swarm_key(&self) -> Result<()> {
        let path = self.folder.path().join(SWARM_KEY);
        match &self.swarm_key {
            SwarmKeyChange::Replaced(previous) => write_private(&path, previous),
            SwarmKeyChange::Created if lookup::exists(&path)? => {
                std::fs::remove_file(&path).context(format!("removing {}", path.display()))
            }
            SwarmKeyChange::Created | SwarmKeyChange::Untouched => Ok(()),
        }
    }

    fn restore_data(&self) -> Result<()> {
        let Some(rotated) = &self.rotated else { return Ok(()) };
        let doing = || format!("putting {} back", self.data.display());
        if lookup::exists(&self.data)? {
            // Safe to delete: this attempt created the folder after moving the original away.
            std::fs::remove_dir_all(&self.data).context(doing())?;
        }
        std::fs::rename(rotated, &self.data).context(doing())?;
        durable::sync_folder(durable::folder_of(&self.data))
    }
}

impl Drop for SwitchedFolder {
    fn drop(&mut self) {
        if self.joined {
            return;
        }
        match self.roll_back() {
            Ok(()) => log::info!(target: "service", "this peer has not joined; its own cluster is unchanged"),
            Err(error) => log::error!(
                target: "service",
                "{error}: the data of this peer's own cluster is in {}",
                self.rotated.as_deref().unwrap_or(&self.data).display()
            ),
        }
    }
}

/// Removes the invitation's peers from `cluster.bootstrap` after joining, since the state now lists the
/// members.
pub(super) fn forget_bootstrap(folder: &PeerFolder, invited: &[Multiaddr]) -> Result<()> {
    if init::is_fresh(folder) {
        return Ok(());
    }
    let (mut config, _) = Config::load(folder, &Env::empty())?;
    let before = config.cluster.bootstrap.len();
    config.cluster.bootstrap.retain(|peer| !invited.contains(peer));
    match config.cluster.bootstrap.len() == before {
        true => Ok(()),
        false => config.save(folder),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinfold_config::init::InitOptions;
    use pinfold_config::SwarmKey;

    fn peer() -> (tempfile::TempDir, PeerFolder) {
        let dir = tempfile::tempdir().expect("temp dir");
        let folder = PeerFolder::new(dir.path().join("peer"));
        let options = InitOptions { embedded: true, loopback: true, ..InitOptions::default() };
        init::init(&folder, &options, &Env::empty()).expect("init");
        (dir, folder)
    }

    fn destination(address: &str) -> TargetCluster {
        let peer = libp2p::PeerId::random();
        TargetCluster {
            secret: Secret::random().expect("secret"),
            peers: vec![format!("{address}/p2p/{peer}").parse().expect("address")],
        }
    }

    fn config(folder: &PeerFolder) -> Config {
        Config::load(folder, &Env::empty()).expect("config").0
    }

    #[test]
    fn what_may_be_given_up() {
        let folder = PeerFolder::new("/peer");
        let refused =
            |own, force| check_can_leave(&folder, own, force).expect_err("refused").message().to_owned();
        check_can_leave(&folder, ExistingData::Cluster { members: 1, pins: 0 }, false).expect("an empty one");
        assert!(refused(ExistingData::Cluster { members: 1, pins: 3 }, false).contains("3 pins"));
        check_can_leave(&folder, ExistingData::Cluster { members: 1, pins: 3 }, true).expect("told so");
        check_can_leave(&folder, ExistingData::Nothing, false).expect("it never ran");
        for force in [false, true] {
            assert!(refused(ExistingData::Cluster { members: 2, pins: 0 }, force).contains("peers rm"));
        }
    }

    #[test]
    fn a_failed_attempt_changes_nothing_and_a_good_one_is_kept() {
        let (_dir, folder) = peer();
        let data = folder.path().join("raft");
        std::fs::create_dir(&data).expect("data");
        std::fs::write(data.join("mark"), "own").expect("data");
        let before = std::fs::read(folder.service_json()).expect("file");
        let service = before.clone();
        let attempt = |joined| {
            let rotated = rotate::rotate(&data, 1).expect("rotate");
            std::fs::create_dir(&data).expect("of the attempt");
            write_private(&folder.service_json(), b"{}").expect("write");
            SwitchedFolder {
                folder: folder.clone(),
                service: service.clone(),
                swarm_key: SwarmKeyChange::Untouched,
                data: data.clone(),
                rotated,
                joined,
            }
        };
        drop(attempt(false));
        assert_eq!(std::fs::read(folder.service_json()).expect("file"), before);
        assert_eq!(std::fs::read_to_string(data.join("mark")).expect("back"), "own");
        attempt(false).joined();
        assert!(!data.join("mark").exists() && folder.path().join("raft.old.0/mark").exists());
    }

    #[test]
    fn the_new_configuration_knows_whom_to_join_and_is_opened_only_for_others_elsewhere() {
        for (address, closed) in [("/ip4/127.0.0.1/tcp/1", true), ("/ip4/192.168.1.2/tcp/9096", false)] {
            let (_dir, folder) = peer();
            let to = destination(address);
            let fresh = FreshOptions { witness: true, ..FreshOptions::default() };
            let switched = switch(&folder, &to, &fresh, true, &Env::empty()).expect("switch");
            let config = config(&folder);
            assert_eq!(config.cluster.secret.psk(), to.secret.psk());
            assert_eq!(config.cluster.bootstrap, to.peers);
            assert!(config.consensus.witness);
            assert_eq!(reach::is_closed(&config), closed, "{address}");
            switched.joined();
            forget_bootstrap(&folder, &to.peers).expect("forget");
            assert!(self::config(&folder).cluster.bootstrap.is_empty());
        }
    }

    #[test]
    fn a_secret_in_a_variable_is_not_passed_over() {
        let (_dir, folder) = peer();
        let env = Env::from_pairs([("CLUSTER_SECRET", "ab".repeat(32))]);
        let fresh = FreshOptions::default();
        let refused = switch(&folder, &destination("/ip4/127.0.0.1/tcp/1"), &fresh, true, &env);
        assert!(refused.err().expect("refused").message().contains("CLUSTER_SECRET"));
    }

    #[test]
    fn a_failed_attempt_restores_the_swarm_key() {
        for before in [Some(SwarmKey::derived(&[1; 32]).to_text()), None] {
            let (_dir, folder) = peer();
            let path = folder.path().join(SWARM_KEY);
            if let Some(text) = &before {
                write_private(&path, text.as_bytes()).expect("write");
            }
            let fresh =
                FreshOptions { swarm_key: Some(SwarmKey::derived(&[2; 32])), ..FreshOptions::default() };
            let to = destination("/ip4/127.0.0.1/tcp/1");
            let switched = switch(&folder, &to, &fresh, true, &Env::empty()).expect("switch");
            assert_ne!(std::fs::read_to_string(&path).ok(), before);
            drop(switched);
            assert_eq!(std::fs::read_to_string(&path).ok(), before);
        }
    }
}
