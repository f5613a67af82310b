//! Keeps the vault of every board with content in step with the roster.
//!
//! Secrets travel like the content key: the log has their fingerprints, and boards ask each other for those they lack. A new
//! secret is on its proposer's disk before the log refers to it, and a change is answered only after the boards within reach
//! have fetched it.

use super::rpc::Calls;
use super::Cluster;
use crate::accounts::fingerprint;
use futures::stream::{FuturesUnordered, StreamExt as _};
use libp2p::PeerId;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::{self, Backoff};
use pinfold_net::rpc::Method;
use pinfold_state::roster::{Fingerprint, RosterChange};
use pinfold_state::Command;
use std::collections::BTreeSet;
use std::time::Duration;

const ANSWER: Duration = Duration::from_secs(5);
/// Between two attempts to complete the vault, at first and at most.
const RETRY: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(15));

/// Those of these secrets that the callee has.
const FETCH: Method<BTreeSet<Fingerprint>, Vec<String>> = Method::of_holders("cluster.secrets", ANSWER);
/// Returns once the callee goes by the current roster.
const REFRESH: Method<(), ()> = Method::of_holders("cluster.refresh_secrets", ANSWER);

/// Secrets of proposals that may still commit. Its lock is held while the vault is pruned.
pub(super) type Proposed = parking_lot::Mutex<Vec<Fingerprint>>;

pub(super) fn answers(calls: &Calls<'_>) {
    calls.one(&FETCH, |cluster, caller, wanted| {
        Box::pin(async move {
            // The caller may have been stolen while this board was off.
            if !cluster.keys().is_confirmed() || !cluster.holds_content(&caller)? {
                return Err(Error::forbidden(format!(
                    "peer {caller} is not known to be a member that holds content"
                )));
            }
            Ok(wanted.iter().filter_map(|secret| cluster.accounts().vault.get(secret)).collect())
        })
    });
    calls.one(&REFRESH, |cluster, _, ()| {
        Box::pin(async move {
            cluster.catch_up().await?;
            cluster.sync_vault().await
        })
    });
}

pub(super) async fn follow(cluster: Cluster) {
    let events = cluster.consensus().member_events();
    let mut backoff = Backoff::new(RETRY.0, RETRY.1);
    loop {
        if let Err(error) = cluster.sync_vault().await {
            log::debug!(target: "accounts", "the vault is not up to date yet: {error}");
            runtime::sleep(backoff.pause()).await;
            backoff.failed();
            continue;
        }
        backoff.reset();
        if events.recv().await.is_err() {
            return;
        }
    }
}

impl Cluster {
    /// Commits a change, and waits for the boards within reach to go by it.
    pub(super) async fn change_roster(&self, change: RosterChange) -> Result<()> {
        self.commit_and_spread(Command::Roster(change)).await
    }

    async fn commit_and_spread(&self, command: Command) -> Result<()> {
        self.consensus().propose(command).await?;
        let told = self.other_holders().map(|peer| async move {
            if let Err(error) = self.inner.rpc.ask(peer, &REFRESH, &()).await {
                log::warn!(target: "accounts", "{} will get this change later: {error}", self.peer_name(&peer));
            }
        });
        futures::future::join_all(told).await;
        Ok(())
    }

    /// The same for a change that refers to a new secret.
    pub(super) async fn add_secret(
        &self,
        secret: String,
        change: impl FnOnce(Fingerprint) -> RosterChange,
    ) -> Result<()> {
        let command = Command::Roster(change(fingerprint(&secret)));
        self.commit_secret(secret, command).await
    }

    /// Commits a command that has the fingerprint of a new secret.
    pub(super) async fn commit_secret(&self, secret: String, command: Command) -> Result<()> {
        self.commit_secrets(vec![secret], command).await
    }

    /// The same for several secrets.
    pub(super) async fn commit_secrets(&self, secrets: Vec<String>, command: Command) -> Result<()> {
        self.consensus().majority().await?;
        self.consensus().check_version(command.needs())?;
        let new: Vec<Fingerprint> = secrets.iter().map(|secret| fingerprint(secret)).collect();
        self.inner.proposed.lock().extend(&new);
        secrets.into_iter().for_each(|secret| self.accounts().vault.insert(secret));
        let saved = self.save_vault().await;
        let done = match &saved {
            Ok(()) => self.commit_and_spread(command).await,
            Err(error) => Err(error.clone()),
        };
        let may_still_commit =
            saved.is_ok() && done.as_ref().is_err_and(|error| !error.kind().is_deterministic());
        if !may_still_commit {
            self.inner.proposed.lock().retain(|secret| !new.contains(secret));
        }
        done
    }

    pub(super) async fn save_vault(&self) -> Result<()> {
        let accounts = self.accounts().clone();
        runtime::unblock(move || accounts.vault.save()).await
    }

    fn other_holders(&self) -> impl Iterator<Item = PeerId> + '_ {
        let host = self.inner.rpc.host();
        self.holder_ids().into_iter().filter(move |peer| *peer != self.inner.me && host.is_connected(peer))
    }

    fn wanted_secrets(&self) -> Result<BTreeSet<Fingerprint>> {
        let keys = self.publicity()?.keys.into_values().map(|key| key.secret);
        Ok(self.accounts().roster()?.secrets().chain(keys).filter(|_| !self.is_witness()).collect())
    }

    /// Fetches the secrets that are missing here, and forgets those that nothing refers to.
    async fn sync_vault(&self) -> Result<()> {
        let vault = &self.accounts().vault;
        let (wanted, known) = (self.wanted_secrets()?, vault.fingerprints());
        let fetched = self.fetch_secrets(&wanted - &known).await;
        self.save_vault().await?;
        if !known.is_subset(&wanted) {
            // After a crash the state lags behind the log, which may well refer to them.
            self.catch_up().await?;
            self.prune_vault()?;
            self.save_vault().await?;
        }
        fetched
    }

    async fn fetch_secrets(&self, wanted: BTreeSet<Fingerprint>) -> Result<()> {
        let mut answers: FuturesUnordered<_> =
            self.other_holders().map(|peer| self.inner.rpc.ask(peer, &FETCH, &wanted)).collect();
        let mut missing = wanted.clone();
        while !missing.is_empty() {
            let Some(answer) = answers.next().await else {
                return Err(Error::unavailable(format!(
                    "no board within reach has {} of the secrets",
                    missing.len()
                )));
            };
            // A pruning that has read an older roster must not drop what arrives now.
            let _no_pruning = self.inner.proposed.lock();
            for secret in answer.into_iter().flatten().filter(|secret| missing.remove(&fingerprint(secret))) {
                self.accounts().vault.insert(secret);
            }
        }
        Ok(())
    }

    fn prune_vault(&self) -> Result<()> {
        let proposed = self.inner.proposed.lock();
        let mut wanted = self.wanted_secrets()?;
        wanted.extend(proposed.iter());
        self.accounts().vault.retain(&wanted);
        Ok(())
    }
}
