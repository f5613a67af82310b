//! Keeps the vault of every board with content in step with the roster.
//!
//! Secrets travel like the content key: the log has their fingerprints, and boards ask each other for those
//! they lack. A new secret is on its proposer's disk before the log refers to it, and a change is answered
//! only after the boards within reach have fetched it.

use async_channel::Receiver;
use async_trait::async_trait;
use futures::stream::{FuturesUnordered, StreamExt as _};
use libp2p::PeerId;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::{self, boxed, Backoff};
use pinfold_base::worker::{next_event, retry_or, Round, Worker};
use pinfold_net::rpc::Method;
use pinfold_peer::accounts::fingerprint;
use pinfold_peer::local::LocalPeer;
use pinfold_peer::rpc::Handlers;
use pinfold_state::roster::{Fingerprint, RosterChange};
use pinfold_state::tree::mirrors::MirrorLookup as _;
use pinfold_state::{AlertSecret, Command, Event, SharedAddress};
use smol::Task;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

const REPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// The initial and maximum delay between attempts to sync the vault.
const RETRY_DELAYS: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(15));

/// Returns those of the requested secrets that the callee has.
const FETCH: Method<BTreeSet<Fingerprint>, Vec<String>> =
    Method::of_holders("cluster.secrets", REPLY_TIMEOUT);
/// Returns once the callee has applied the current roster and synced its vault.
const REFRESH: Method<(), ()> = Method::of_holders("cluster.refresh_secrets", REPLY_TIMEOUT);

/// Secrets of proposals that may still commit. Its lock is held while the vault is pruned.
pub(crate) type ProposedSecrets = parking_lot::Mutex<Vec<Fingerprint>>;

pub(crate) fn answers(calls: &Handlers<'_, SecretService>) {
    calls.one(&FETCH, |service, caller, wanted| {
        Box::pin(async move {
            // The caller may have been stolen while this board was off.
            if !service.local.keys().is_confirmed() || !service.local.holds_content(&caller)? {
                return Err(Error::forbidden(format!(
                    "peer {caller} is not known to be a member that holds content"
                )));
            }
            Ok(wanted.iter().filter_map(|secret| service.local.accounts().vault.get(secret)).collect())
        })
    });
    calls.one(&REFRESH, |service, _, ()| {
        Box::pin(async move {
            service.local.catch_up().await?;
            service.sync_vault().await
        })
    });
}

/// Commits changes that refer to secrets, and carries the secrets to the other boards.
pub struct SecretService {
    local: Arc<LocalPeer>,
    proposed: ProposedSecrets,
}

impl SecretService {
    pub(crate) fn new(local: &Arc<LocalPeer>) -> Arc<Self> {
        Arc::new(SecretService { local: local.clone(), proposed: Default::default() })
    }

    /// Starts answering the other peers, and starts its workers.
    pub(crate) fn start(self: &Arc<Self>) -> Vec<Task<()>> {
        let calls = self.local.rpc.answers(self.clone());
        answers(&calls);
        let workers = &self.local.workers;
        let sync = VaultSync {
            service: self.clone(),
            events: self.local.consensus.member_events(),
            backoff: Backoff::new(RETRY_DELAYS.0, RETRY_DELAYS.1),
        };
        vec![workers.start(sync)]
    }

    /// Commits a change, and waits for the reachable boards to apply it.
    #[boxed]
    pub(crate) async fn change_roster(&self, change: RosterChange) -> Result<()> {
        self.commit_and_spread(Command::Roster(change)).await
    }

    pub(super) async fn commit_and_spread(&self, command: Command) -> Result<()> {
        self.local.consensus().propose(command).await?;
        let refreshes = self.other_holders().map(|peer| async move {
            if let Err(error) = self.local.rpc.ask(peer, &REFRESH, &()).await {
                log::warn!(target: "accounts", "{} will get this change later: {error}", self.local.peer_name(&peer));
            }
        });
        futures::future::join_all(refreshes).await;
        Ok(())
    }

    /// Like `change_roster`, for a change that refers to a new secret.
    pub(super) async fn add_secret(
        &self,
        secret: String,
        change: impl FnOnce(Fingerprint) -> RosterChange,
    ) -> Result<()> {
        let command = Command::Roster(change(fingerprint(&secret)));
        self.commit_secret(secret, command).await
    }

    /// Commits a command that has the fingerprint of a new secret.
    #[boxed]
    pub(crate) async fn commit_secret(&self, secret: String, command: Command) -> Result<()> {
        self.commit_secrets(vec![secret], command).await
    }

    /// The same for several secrets.
    #[boxed]
    pub(crate) async fn commit_secrets(&self, secrets: Vec<String>, command: Command) -> Result<()> {
        self.local.consensus().majority().await?;
        self.local.consensus().check_version(command.needs())?;
        let new: Vec<Fingerprint> = secrets.iter().map(|secret| fingerprint(secret)).collect();
        self.proposed.lock().extend(&new);
        secrets.into_iter().for_each(|secret| self.local.accounts().vault.insert(secret));
        let saved = self.save_vault().await;
        let done = match &saved {
            Ok(()) => self.commit_and_spread(command).await,
            Err(error) => Err(error.clone()),
        };
        let may_still_commit =
            saved.is_ok() && done.as_ref().is_err_and(|error| !error.kind().is_deterministic());
        if !may_still_commit {
            self.proposed.lock().retain(|secret| !new.contains(secret));
        }
        done
    }

    pub(super) async fn save_vault(&self) -> Result<()> {
        let accounts = self.local.accounts().clone();
        runtime::unblock(move || accounts.vault.save()).await
    }

    fn other_holders(&self) -> impl Iterator<Item = PeerId> + '_ {
        let host = self.local.rpc.host();
        self.local
            .holder_ids()
            .into_iter()
            .filter(move |peer| *peer != self.local.me && host.is_connected(peer))
    }

    fn wanted_secrets(&self) -> Result<BTreeSet<Fingerprint>> {
        let keys = self.local.publicity()?.keys.into_values().map(|key| key.secret);
        let roster = self.local.accounts().roster()?;
        let certificate = SharedAddress::read(&*self.local.state)?.certificate_by(roster.authority);
        let alerts = AlertSecret::read(&*self.local.state)?;
        Ok(roster
            .secrets()
            .chain(keys)
            .chain(certificate)
            .chain(alerts)
            .chain(self.local.tree().mirror_secrets()?)
            .filter(|_| !self.local.is_witness())
            .collect())
    }

    /// Fetches the secrets that are missing here, and forgets those that nothing refers to.
    pub(super) async fn sync_vault(&self) -> Result<()> {
        let vault = &self.local.accounts().vault;
        let wanted = self.wanted_secrets()?;
        let known = vault.fingerprints();
        let fetched = self.fetch_secrets(&wanted - &known).await;
        self.save_vault().await?;
        if !known.is_subset(&wanted) {
            // After a crash the state lags behind the log, which may well refer to them.
            self.local.catch_up().await?;
            self.prune_vault()?;
            self.save_vault().await?;
        }
        fetched
    }

    async fn fetch_secrets(&self, wanted: BTreeSet<Fingerprint>) -> Result<()> {
        let mut answers: FuturesUnordered<_> =
            self.other_holders().map(|peer| self.local.rpc.ask(peer, &FETCH, &wanted)).collect();
        let mut missing = wanted.clone();
        while !missing.is_empty() {
            let Some(answer) = answers.next().await else {
                return Err(Error::unavailable(format!(
                    "no board within reach has {} of the secrets",
                    missing.len()
                )));
            };
            // A concurrent `prune_vault` that has read an older roster must not drop these secrets.
            let _no_pruning = self.proposed.lock();
            for secret in answer.into_iter().flatten().filter(|secret| missing.remove(&fingerprint(secret))) {
                self.local.accounts().vault.insert(secret);
            }
        }
        Ok(())
    }

    fn prune_vault(&self) -> Result<()> {
        let proposed = self.proposed.lock();
        let mut wanted = self.wanted_secrets()?;
        wanted.extend(proposed.iter());
        self.local.accounts().vault.retain(&wanted);
        Ok(())
    }
}

struct VaultSync {
    service: Arc<SecretService>,
    events: Receiver<Event>,
    backoff: Backoff,
}

#[async_trait]
impl Worker for VaultSync {
    fn name(&self) -> String {
        "vault-sync".into()
    }

    async fn wait(&mut self, last: Option<Round>) {
        retry_or(last, &mut self.backoff, next_event(&self.events)).await;
    }

    async fn work(&mut self) -> Result<()> {
        self.service.sync_vault().await.inspect_err(|error| {
            log::debug!(target: "accounts", "the vault is not up to date yet: {error}");
        })
    }
}
