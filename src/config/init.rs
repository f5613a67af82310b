//! Making a new peer: its folder, service.json, identity.json and peerstore.
//!
//! [`init`] never prompts. The command line asks before overwriting a configuration ([`would_overwrite`]). An
//! existing identity is always kept.

use super::{
    ports, Config, CrdtSection, EmbeddedSection, Env, GatewayConfig, Identity, IpfsSection, PeerFolder,
    PortChange, RaftSection, Secret, StorageLimit, SwarmKey, SAME_ORIGIN,
};
use libp2p::multiaddr::Protocol;
use libp2p::{Multiaddr, PeerId};
use pinfold_base::durable::write_private;
use pinfold_base::error::{Context, Error, Result};
use pinfold_base::lookup;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Which section `consensus` gets. Raft runs in either case.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ConsensusChoice {
    #[default]
    Raft,
    /// `crdt`, for scripts that ask for it.
    Crdt,
}

impl std::str::FromStr for ConsensusChoice {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        match text {
            "raft" => Ok(ConsensusChoice::Raft),
            "crdt" => Ok(ConsensusChoice::Crdt),
            _ => Err(Error::invalid("error choosing consensus: flag value must be set to 'raft' or 'crdt'")),
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PortChoice {
    /// The default ones, taken or not.
    #[default]
    Default,
    /// The default ones where they are free.
    Free,
    Random,
}

#[derive(Clone, Debug, Default)]
pub struct InitOptions {
    pub consensus: ConsensusChoice,
    /// The cluster's secret; a random one when `None`.
    pub secret: Option<Secret>,
    /// Addresses of peers that are known, each with `/p2p/<peer id>`.
    pub peers: Vec<Multiaddr>,
    /// Overwrite an existing configuration.
    pub force: bool,
    pub ports: PortChoice,
    /// Use the embedded IPFS node and pinfold's own timeouts. Otherwise write ipfs-cluster's defaults, with
    /// Kubo.
    pub embedded: bool,
    /// Re-replicate a dead peer's content even with Kubo.
    pub repins: bool,
    /// Name of the peer; the host's when `None`.
    pub peername: Option<String>,
    /// Key of the embedded node's private network, instead of the one derived from the secret; kept in the
    /// folder.
    pub swarm_key: Option<SwarmKey>,
    /// A witness: it votes and holds no content.
    pub witness: bool,
    /// Listen on loopback only, until the peer is opened ([`super::reach`]).
    pub loopback: bool,
    pub public: Option<pinfold_base::types::PublicScope>,
    /// `cluster.bootstrap`: the peers to join through. It is written with the initial file, so that a peer
    /// interrupted while joining never founds a second cluster with the same secret.
    pub bootstrap: Vec<Multiaddr>,
}

/// Where [`InitOptions::swarm_key`] is kept in the folder.
pub const SWARM_KEY: &str = "swarm.key";

#[derive(Clone, Debug)]
pub struct InitReport {
    /// The new configuration, variables applied.
    pub config: Config,
    pub peer_id: PeerId,
    pub new_identity: bool,
    pub ports: Vec<PortChange>,
    /// Lines to print, worded as in ipfs-cluster.
    pub messages: Vec<String>,
    pub warnings: Vec<String>,
}

/// The configuration that [`init`] would replace, if there is one.
pub fn would_overwrite(folder: &PeerFolder) -> Result<Option<PathBuf>> {
    let path = folder.service_json();
    Ok(lookup::is_taken(&path)?.then_some(path))
}

/// A failed lookup counts as no, so that the caller goes on to load the peer instead of making a new one.
fn is_surely_missing(path: &Path) -> bool {
    lookup::is_taken(path) == Ok(false)
}

/// Whether the folder has neither a configuration nor an identity.
pub fn is_fresh(folder: &PeerFolder) -> bool {
    is_surely_missing(&folder.service_json()) && is_surely_missing(&folder.identity_json())
}

/// Whether [`init`] was interrupted, leaving an identity but no configuration or data. Running it again is
/// then safe. If there is data, the configuration was lost, and a new one would have the wrong secret.
pub fn is_unfinished(folder: &PeerFolder) -> bool {
    let data = folder.path().join(&Config::default().consensus.data_folder);
    is_surely_missing(&folder.service_json()) && is_surely_missing(&data) && !is_fresh(folder)
}

/// The configuration of a new peer, without the variables.
pub fn new_config(options: &InitOptions) -> Result<Config> {
    let mut config = Config::default();
    config.cluster.secret = match &options.secret {
        Some(secret) => secret.clone(),
        None => Secret::random()?,
    };
    if let Some(name) = &options.peername {
        config.cluster.peername.clone_from(name);
    }
    // ipfs-cluster does not repin by default. Users expect it, though, and pinfold's grace period keeps a
    // reboot from triggering any copying.
    config.cluster.disable_repinning = !(options.embedded || options.repins);
    if options.embedded {
        let swarm_key_file = options.swarm_key.as_ref().map_or("", |_| SWARM_KEY).to_owned();
        config.ipfs = IpfsSection::Embedded(EmbeddedSection {
            swarm_key_file,
            storage_max: StorageLimit::Disk,
            ..EmbeddedSection::default()
        });
        config.cluster.listen_multiaddress.truncate(1);
        // The gateway is only for the embedded node: Kubo has its own on the same port.
        config.gateway = (!options.witness).then(GatewayConfig::default);
        config.observations.metrics.enable_stats = true;
        // ipfs-cluster's default would let any web page read from the API.
        if let Some(api) = &mut config.restapi {
            api.cors_allowed_origins = vec![SAME_ORIGIN.to_owned()];
        }
        // Ten heartbeats. A crashed leader is noticed at once by its closed connections; other failures are
        // less urgent, and voting takes time on a slow disk.
        let (heartbeat, election) = (Duration::from_millis(100), Duration::from_secs(1));
        config.consensus = RaftSection {
            heartbeat_timeout: heartbeat,
            election_timeout: election,
            // Keep the file valid for ipfs-cluster, which refuses a lease longer than the heartbeat.
            leader_lease_timeout: heartbeat,
            ..RaftSection::default()
        };
    }
    config.consensus.witness = options.witness;
    config.cluster.bootstrap.clone_from(&options.bootstrap);
    if let Some(scope) = options.public {
        super::public::section(&mut config)?.public = scope;
    }
    if options.loopback {
        super::reach::close(&mut config);
    }
    let mut ids: Vec<String> = options.peers.iter().filter_map(peer_of).map(|id| id.to_string()).collect();
    ids.dedup();
    match options.consensus {
        ConsensusChoice::Raft => config.consensus.init_peerset = ids,
        ConsensusChoice::Crdt => {
            let mut crdt = CrdtSection::default();
            if !ids.is_empty() {
                crdt.trusted_peers = ids;
            }
            config.crdt = Some(crdt);
        }
    }
    Ok(config)
}

fn peer_of(address: &Multiaddr) -> Option<PeerId> {
    match address.iter().last() {
        Some(Protocol::P2p(peer)) => Some(peer),
        _ => None,
    }
}

pub struct OwnIdentity {
    pub identity: Identity,
    /// Whether it was made just now.
    pub is_new: bool,
    pub notice: Option<String>,
}

/// Loads a folder's identity, creating it if there is none.
pub fn identity(folder: &PeerFolder, env: &Env) -> Result<OwnIdentity> {
    folder.create()?;
    // An empty file, left by a power cut or a failed copy, is safe to replace.
    let empty = std::fs::read(folder.identity_json()).is_ok_and(|file| file.trim_ascii().is_empty());
    if empty {
        std::fs::remove_file(folder.identity_json()).context("removing the empty identity.json")?;
    }
    let is_new = !lookup::is_taken(&folder.identity_json())?;
    let (identity, notice) = match is_new && env.get("CLUSTER_PRIVATEKEY").is_none() {
        true => (Identity::generate()?, None),
        false => Identity::load(folder, None, env)?,
    };
    if is_new {
        identity.save_new(folder)?;
    }
    Ok(OwnIdentity { identity, is_new, notice })
}

/// Makes a peer in a folder. Nothing is written when anything is wrong with the options or variables. The
/// caller holds the folder's lock when the folder is not fresh.
pub fn init(folder: &PeerFolder, options: &InitOptions, env: &Env) -> Result<InitReport> {
    if let (Some(path), false) = (would_overwrite(folder)?, options.force) {
        return Err(Error::conflict(format!(
            "{} already exists; use --force to overwrite it (the identity is kept)",
            path.display()
        )));
    }
    if let Some(bad) = options.peers.iter().find(|a| peer_of(a).is_none()) {
        return Err(Error::invalid(format!(
            "the peer address {bad} does not end in /p2p/<peer id>; write it like /ip4/192.168.1.2/tcp/9096/p2p/<peer id>"
        )));
    }
    if options.swarm_key.is_some() && !options.embedded {
        return Err(Error::invalid(
            "a swarm key was given for a peer that uses Kubo: put it into Kubo's own repository, as \
             $IPFS_PATH/swarm.key",
        ));
    }
    let mut config = new_config(options)?;
    let changed = match options.ports {
        PortChoice::Default => Vec::new(),
        PortChoice::Free => ports::settle_ports(&mut config)?,
        PortChoice::Random => ports::random_ports(&mut config)?,
    };
    // Apply the variables last, as on every load, so that a port set by one is never changed.
    let (config, mut warnings) = config.with_env(env)?;

    folder.create()?;
    let mut messages = Vec::new();
    // Write the configuration last, so that its presence implies the other files even after a power cut.
    let OwnIdentity { identity, is_new, notice } = self::identity(folder, env)?;
    warnings.extend(notice);
    if let Some(key) = &options.swarm_key {
        write_private(&folder.path().join(SWARM_KEY), key.to_text().as_bytes())?;
    }
    let folder = &folder.clone().with_peerstore(&config.cluster.peerstore_file);
    folder.write_peerstore(&options.peers)?;
    config.save(folder)?;
    messages.push(format!("configuration written to {}.", folder.service_json().display()));
    if is_new {
        messages.push(format!("new identity written to {}", folder.identity_json().display()));
    }
    let path = folder.peerstore();
    messages.push(match options.peers.len() {
        0 => format!("new empty peerstore written to {}.", path.display()),
        n => format!("peerstore written to {} with {n} entries.", path.display()),
    });
    Ok(InitReport {
        config,
        peer_id: identity.peer_id(),
        new_identity: is_new,
        ports: changed,
        messages,
        warnings,
    })
}
