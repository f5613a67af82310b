//! First start: `up` and `join` create what is missing, choose free ports, and print what they did.

use super::enter::waiting_is_in_vain;
use super::joining::PendingJoin;
use super::switch::{self, SwitchedFolder, TargetCluster};
use super::{
    check_files, invite, invited_page, keys, print_line, witness, FreshOptions, JoinOptions, RunMode,
};
use libp2p::Multiaddr;
use pinfold_base::error::{Error, Result};
use pinfold_config::init::{self, ConsensusChoice, InitOptions, PortChoice};
use pinfold_config::{check_ports, Config, Env, InviteToken, JoinCredential, PeerFolder};
use pinfold_state::store::recover::cluster_of;
use pinfold_state::Invitation;
use std::time::Duration;

/// How long a peer that already has the secret tries to present its invitation.
const PRESENT_TIMEOUT: Duration = Duration::from_secs(10);

/// A folder that is ready to run.
#[derive(Default)]
pub(super) struct PreparedFolder {
    /// The peers of a token.
    pub(super) invited: Vec<Multiaddr>,
    /// The peer's previous single-member cluster, which it is about to give up.
    pub(super) switched: Option<SwitchedFolder>,
}

impl PreparedFolder {
    /// Completes the preparation once the peer is a member.
    pub(super) fn entered(self, folder: &PeerFolder) -> Result<()> {
        if let Some(switched) = self.switched {
            switched.joined();
        }
        match self.invited.is_empty() {
            true => Ok(()),
            false => switch::forget_bootstrap(folder, &self.invited),
        }
    }
}

/// Prepares the folder for the mode.
pub(super) async fn prepare(
    folder: &PeerFolder,
    mode: &RunMode,
    fresh: &FreshOptions,
    env: &Env,
) -> Result<PreparedFolder> {
    if let RunMode::Join(asked) = mode {
        return join(folder, asked, fresh, env).await;
    }
    if let Some((asked, options)) = PendingJoin::read(folder)? {
        log::info!(target: "cluster", "this peer was stopped while joining a cluster: continuing");
        return join(folder, &asked, &FreshOptions { loopback: fresh.loopback, ..options }, env).await;
    }
    if *mode == RunMode::Up {
        if init::is_fresh(folder) || init::is_unfinished(folder) {
            create(
                folder,
                InitOptions { consensus: wanted_consensus(), ..InitOptions::default() },
                fresh,
                env,
            )?;
        } else if fresh.witness {
            witness::agrees(folder, &Config::load(folder, env)?.0)?;
        } else if let Some(scope) = fresh.public {
            pinfold_config::public::save(folder, scope)?;
        }
    }
    Ok(PreparedFolder::default())
}

/// The variable is that of ipfs-cluster's container image, which also initialises an empty volume by itself.
fn wanted_consensus() -> ConsensusChoice {
    std::env::var("IPFS_CLUSTER_CONSENSUS").ok().and_then(|name| name.parse().ok()).unwrap_or_default()
}

/// Prepares the folder for joining a cluster.
async fn join(
    folder: &PeerFolder,
    asked: &JoinOptions,
    fresh: &FreshOptions,
    env: &Env,
) -> Result<PreparedFolder> {
    let done = make_ready(folder, asked, fresh, env).await;
    // After a temporary failure, a fresh peer keeps the pending join so that the next start retries it.
    let later = |error: &Error| init::is_unfinished(folder) && !waiting_is_in_vain(error.kind());
    if !done.as_ref().is_err_and(later) {
        PendingJoin::end(folder)?;
    }
    done
}

async fn make_ready(
    folder: &PeerFolder,
    asked: &JoinOptions,
    fresh: &FreshOptions,
    env: &Env,
) -> Result<PreparedFolder> {
    let invite = InviteToken::parse(&asked.token)?;
    // Not for a peer that is a member already: a service may be started with its token again after
    // `pinfold close`.
    let open_page = |is_new| match invite.opens_page && !asked.closed {
        true => invited_page::open(folder, env, is_new),
        false => Ok(()),
    };
    if init::is_fresh(folder) || init::is_unfinished(folder) {
        let to = destination(folder, &invite, None, (asked, fresh), env).await?;
        let (secret, bootstrap) = (Some(to.secret), to.peers.clone());
        let options = InitOptions { secret, bootstrap, ..InitOptions::default() };
        create(folder, options, fresh, env)?;
        open_page(true)?;
        return Ok(PreparedFolder { invited: to.peers, switched: None });
    }
    let (config, _) = Config::load(folder, env)?;
    let to = destination(folder, &invite, Some(&config), (asked, fresh), env).await?;
    let same = config.cluster.secret.psk() == to.secret.psk();
    if !same && !is_of(folder, &config, &invite)? {
        let switched = Some(switch::switch(folder, &to, fresh, asked.force, env)?);
        open_page(false)?;
        return Ok(PreparedFolder { invited: to.peers, switched });
    }
    if fresh.witness {
        witness::agrees(folder, &config)?;
    }
    if let (false, Some(secret)) = (same, to.secret.psk()) {
        // The cluster changed its secret while this peer was off.
        keys::save(folder, secret)?;
    }
    switch::open_folder(folder, &to.peers)?;
    Ok(PreparedFolder { invited: to.peers, switched: None })
}

/// Whether the data of a peer belongs to the cluster of this token.
fn is_of(folder: &PeerFolder, config: &Config, invite: &InviteToken) -> Result<bool> {
    let data = config.resolve(folder, &config.consensus.data_folder);
    Ok(invite.cluster_id != 0 && cluster_of(&data)? == invite.cluster_id)
}

/// Resolves a token to its cluster's secret and peers, redeeming the invitation if necessary. `known` is the
/// folder's existing configuration, if any.
async fn destination(
    folder: &PeerFolder,
    invite: &InviteToken,
    known: Option<&Config>,
    (asked, fresh): (&JoinOptions, &FreshOptions),
    env: &Env,
) -> Result<TargetCluster> {
    let to = |secret| TargetCluster { secret, peers: invite.peers.clone() };
    let (id, key) = match &invite.credential {
        JoinCredential::Secret(secret) => return Ok(to(secret.clone())),
        JoinCredential::Invitation { id, key } => (*id, key),
    };
    let own = known.map(|config| &config.cluster.secret);
    let new = Config::default();
    let name = &known.unwrap_or(&new).cluster.peername;
    let member = match known {
        Some(config) if is_of(folder, config, invite)? => Some(config),
        _ => None,
    };
    let witness = fresh.witness || member.is_some_and(|config| config.consensus.witness);
    // A service may be restarted with the token that it originally joined with.
    if let Some(own) = own.filter(|own| own.psk().is_some_and(|own| Invitation::key(id, &own) == *key)) {
        if member.is_none() {
            // The secret lets it in, but only the invitation gives it a zone and a vote.
            let identity = init::identity(folder, env)?.identity;
            let witness = witness || known.is_some_and(|config| config.consensus.witness);
            let presented = invite::claim_place(invite, &identity, name, witness);
            if let Err(error) =
                pinfold_base::runtime::timeout(PRESENT_TIMEOUT, "an answer to the invitation", presented)
                    .await
            {
                log::info!(target: "cluster", "{error}; joining with this peer's own secret, so the invitation's zone and vote do not apply");
            }
        }
        return Ok(to(own.clone()));
    }
    // Asking uses up the invitation, so whatever can fail on this machine must fail first.
    match known {
        Some(_) if member.is_some() => {}
        Some(config) => {
            switch::check(folder, config, asked.force, env)?;
            check_files(config, folder)?;
            config.check_exposure(true)?;
            check_ports(config)?;
        }
        None => {
            let given = init::new_config(&InitOptions { embedded: !fresh.kubo, ..InitOptions::default() })?
                .with_env(env)?
                .0;
            given.check_exposure(true)?;
            let given =
                env.get("CLUSTER_SECRET").filter(|text| !text.is_empty()).and(given.cluster.secret.psk());
            if given.is_some_and(|secret| Invitation::key(id, &secret) != *key) {
                return Err(switch::secret_is_overridden());
            }
        }
    }
    let identity = init::identity(folder, env)?.identity;
    PendingJoin::of(asked, fresh).write(folder)?;
    match (invite::redeem(invite, &identity, name, witness).await, member) {
        (Err(error), Some(config)) => {
            log::info!(target: "cluster", "{error}; this peer already belongs to that cluster and continues in it");
            Ok(to(config.cluster.secret.clone()))
        }
        (secret, _) => secret.map(to),
    }
}

/// Initialises a fresh folder with free ports and the IPFS node that was asked for.
fn create(folder: &PeerFolder, options: InitOptions, fresh: &FreshOptions, env: &Env) -> Result<()> {
    let swarm_key = fresh.swarm_key.clone();
    let (witness, loopback) = (fresh.witness, fresh.loopback);
    let options = InitOptions {
        embedded: !fresh.kubo,
        repins: true,
        swarm_key,
        ports: PortChoice::Free,
        witness,
        loopback,
        public: fresh.public,
        ..options
    };
    let report = init::init(folder, &options, env)?;
    for message in &report.messages {
        print_line(message);
    }
    for change in &report.ports {
        print_line(format_args!(
            "{}: port {} is taken ({}), using {}",
            change.key, change.from, change.why, change.to
        ));
    }
    for warning in &report.warnings {
        log::warn!(target: "config", "{warning}");
    }
    Ok(())
}
