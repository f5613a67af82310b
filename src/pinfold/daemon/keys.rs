//! Keeps this peer's keys current when the cluster changes its secret.
//!
//! A peer starts with the secret in its configuration. A new secret is replicated, and every peer switches to
//! it while running and updates service.json. A secret in that file that the cluster has never used counts as
//! the owner's deliberate choice, and takes precedence.

use async_channel::Receiver;
use async_trait::async_trait;
use pinfold_base::error::Result;
use pinfold_base::runtime::{self, Backoff};
use pinfold_base::worker::{next_event, retry_or, Round, Worker};
use pinfold_cluster::{content_key as by_call, Cluster};
use pinfold_config::edit::{self, Assignments, ConfigEdit};
use pinfold_config::{Config, ContentKeys, Env, IpfsSection, Network, PeerFolder, Secret, SwarmKey};
use pinfold_net::rpc::Rpc;
use pinfold_net::{Host, HostKeys, Key, KeyScope, Keyring};
use pinfold_raft::Consensus;
use pinfold_state::store::StateStore;
use pinfold_state::{content_key, content_mark, invitations, secrets, Event, Invitation, Member};
use std::sync::Arc;
use std::time::Duration;

/// Initial and maximum delay between requests for a missing key.
const RETRY_DELAYS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));

/// Limit of one attempt to catch up with the cluster.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);

/// The keys of the cluster's network, for a peer whose configuration has this secret.
fn ring(own: Option<Key>, state: &dyn StateStore) -> Result<Keyring> {
    let Some(own) = own else { return Ok(Keyring::default()) };
    let known = secrets(state)?.filter(|known| known.present == own || known.former.contains(&own));
    let (present, former) = known.map_or((own, Vec::new()), |known| (known.present, known.former));
    let mut others: Vec<(Key, KeyScope)> = former.into_iter().map(|key| (key, KeyScope::Members)).collect();
    // Include ended invitations, so that a guest can be told why it is refused, or retry after a lost reply.
    let invited = invitations(state)?.into_iter();
    others.extend(invited.map(|known| (Invitation::key(known.id, &present), KeyScope::Guest(known.id))));
    Ok(Keyring { present: Some(present), others })
}

/// The keyring of the embedded nodes' private network, and the mark of the current key if this peer lacks it.
fn content_keyring(
    ring: &Keyring,
    own: &ContentKeys,
    state: &dyn StateStore,
) -> Result<(Keyring, Option<Key>)> {
    let derived = |key: &Key| SwarmKey::derived(key).psk();
    let former = ring.others.iter().filter(|(_, pass)| *pass == KeyScope::Members);
    let mut others: Vec<(Key, KeyScope)> = former.map(|(key, pass)| (derived(key), *pass)).collect();
    let (follows, known, mark) = (ring.present.as_ref().map(derived), own.read()?, content_key(state)?);
    let key = mark.and_then(|mark| known.find(|key| content_mark(key) == mark));
    if let Err(error) = own.go_by(key) {
        // The node uses the key anyway. The file only matters to `swarm-key --show` and to a start without
        // the other members.
        log::warn!(target: "cluster", "cannot record the content key: {error}");
    }
    let all = known.present.into_iter().chain(known.others).filter(|there| Some(*there) != key);
    others.extend(all.map(|key| (key, KeyScope::Members)));
    if key.is_some() {
        // Members that have not learned the key yet connect with the one derived from the secret.
        others.extend(follows.map(|key| (key, KeyScope::Members)));
    }
    Ok((Keyring { present: key.or(follows), others }, mark.filter(|_| key.is_none())))
}

/// Updates `config` with the cluster's current secret, and returns the keyring.
pub(super) fn at_start(config: &mut Config, state: &dyn StateStore) -> Result<Keyring> {
    let ring = ring(config.cluster.secret.psk(), state)?;
    if let Some(present) = ring.present {
        config.cluster.secret = Secret::new(present);
    }
    Ok(ring)
}

/// The keys of the embedded node at its start, and whether they follow the cluster's: a network with a key
/// file of its own, and the public one, do not.
pub(super) fn of_node(
    config: &Config,
    folder: &PeerFolder,
    ring: &Keyring,
    state: &dyn StateStore,
) -> Result<(HostKeys, bool)> {
    // A witness has no node, and may have no key for one.
    let (IpfsSection::Embedded(node), false) = (&config.ipfs, config.consensus.witness) else {
        return Ok((HostKeys::default(), false));
    };
    match node.network == Network::Private && node.swarm_key_file.is_empty() {
        true => Ok((HostKeys::unconfirmed(content_keyring(ring, &ContentKeys::of(folder), state)?.0), true)),
        false => {
            let keys = HostKeys::from(SwarmKey::of_node(config, folder)?.map(|key| key.psk()));
            keys.restrict(node.public != pinfold_base::types::PublicScope::Off);
            Ok((keys, false))
        }
    }
}

/// Switches a running peer to new keys.
pub(super) struct KeyUpdater {
    pub folder: PeerFolder,
    pub host: Host,
    /// The embedded node's keys and their storage, if the cluster manages them.
    pub content: Option<(HostKeys, ContentKeys)>,
    pub state: Arc<dyn StateStore>,
    pub rpc: Rpc,
}

impl KeyUpdater {
    /// The worker that follows the replicated state.
    pub(super) fn worker(self, cluster: &Cluster) -> impl Worker {
        if let Some((content, _)) = &self.content {
            content.set_admission(cluster.metrics().content_admission());
        }
        let consensus = cluster.local().consensus().clone();
        let backoff = Backoff::new(RETRY_DELAYS.0, RETRY_DELAYS.1);
        KeySync { keys: self, events: consensus.member_events(), consensus, backoff, has_caught_up: false }
    }

    async fn confirm(&self) {
        if let Some((content, _)) = &self.content {
            content.confirm().await;
        }
        self.host.keys().confirm().await;
    }

    async fn learn(&self, members: &[Member], mark: Key) -> Result<()> {
        let Some((_, own)) = self.content.clone() else { return Ok(()) };
        let key = by_call::ask(&self.rpc, members, mark).await?;
        runtime::unblock(move || own.keep(key)).await
    }

    /// Switches to the current keys. Returns the mark of the content key if this peer lacks it.
    async fn renew(&self) -> Result<Option<Key>> {
        let before = self.host.keys().ring().present;
        let ring = ring(before, &*self.state)?;
        let present = ring.present;
        self.host.keys().change(ring.clone());
        if let Some(present) = present.filter(|_| present != before) {
            log::info!(target: "cluster", "cluster secret changed; now using the new one");
            self.save_secret(present).await;
        }
        let Some((content, own)) = self.content.clone() else { return Ok(None) };
        let state = self.state.clone();
        let (keys, missing) = runtime::unblock(move || content_keyring(&ring, &own, &*state)).await?;
        content.change(keys);
        Ok(missing)
    }

    /// Saves the new secret in service.json. A failure is only logged: the next start recognises the old
    /// secret and takes the new one from the state.
    async fn save_secret(&self, present: Key) {
        let (folder, state) = (self.folder.clone(), self.state.clone());
        // Flush the state first. After a power cut, a secret unknown to the state would be taken for the
        // owner's choice, and this peer would refuse members that still use the old one.
        let write = move || state.flush().and_then(|_| save(&folder, present));
        if let Err(error) = runtime::unblock(write).await {
            log::warn!(
                target: "cluster",
                "cannot write the cluster's new secret to {}: {error}",
                self.folder.service_json().display()
            );
        }
    }
}

struct KeySync {
    keys: KeyUpdater,
    consensus: Consensus,
    events: Receiver<Event>,
    backoff: Backoff,
    /// Whether a majority has brought this peer up to date since its start.
    has_caught_up: bool,
}

#[async_trait]
impl Worker for KeySync {
    fn name(&self) -> String {
        "key-sync".into()
    }

    async fn wait(&mut self, last: Option<Round>) {
        let changed = async {
            while !matches!(next_event(&self.events).await, Event::TrustChanged | Event::Replaced) {}
        };
        let caught_up = async {
            if self.has_caught_up {
                return std::future::pending().await;
            }
            while self.consensus.wait_ready(CATCH_UP_TIMEOUT).await.is_err() {
                runtime::sleep(RETRY_DELAYS.0).await;
            }
            self.has_caught_up = true;
        };
        // A change of the secret must not wait for the pause after a failure.
        let retry = retry_or(last, &mut self.backoff, std::future::pending::<()>());
        smol::future::or(changed, smol::future::or(caught_up, retry)).await;
    }

    async fn work(&mut self) -> Result<()> {
        loop {
            let missing = self.keys.renew().await.inspect_err(|error| {
                log::error!(target: "cluster", "this peer does not know the cluster's keys: {error}");
            })?;
            if self.has_caught_up {
                self.keys.confirm().await;
            }
            let Some(mark) = missing else { break };
            self.keys.learn(&self.consensus.members(), mark).await.inspect_err(|error| {
                log::warn!(
                    target: "cluster",
                    "this peer does not have the content key yet and will ask again in {} s: {error}",
                    self.backoff.pause().as_secs()
                );
            })?;
        }
        self.backoff.reset();
        Ok(())
    }
}

/// Writes the secret into service.json and leaves all else there as it is.
pub(super) fn save(folder: &PeerFolder, present: Key) -> Result<()> {
    let mut given = Assignments::default();
    given.read(&format!("cluster.secret={}", Secret::new(present).expose_hex()))?;
    let _lock = edit::lock(folder)?;
    ConfigEdit::plan(folder, &given, None, &Env::empty())?.apply(folder, None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinfold_config::init::{self, InitOptions};
    use pinfold_state::store::memory::MemoryState;
    use pinfold_state::{Applied, Command, StateMachine, TrustChange};

    fn state_after(changes: Vec<TrustChange>) -> Arc<dyn StateStore> {
        let state: Arc<dyn StateStore> = Arc::new(MemoryState::new());
        let mut machine = StateMachine::open(state.clone()).expect("machine");
        for (n, change) in changes.into_iter().enumerate() {
            let at = Applied { index: n as u64 + 1, term: 1 };
            machine.apply(at, Some(Command::Trust(change))).expect("the disk works").0.expect("applied");
        }
        state
    }

    #[test]
    fn the_cluster_s_secret_replaces_the_one_that_it_was_and_no_other() {
        let change = |from: u8, to: u8| TrustChange::ChangeSecret { from: [from; 32], to: [to; 32] };
        let state = state_after(vec![change(1, 2), change(2, 3)]);
        let dir = tempfile::tempdir().expect("folder");
        let own_keys = ContentKeys::of(&PeerFolder::new(dir.path()));
        for (own, present, former) in [(1, 3, 2), (2, 3, 2), (3, 3, 2), (9, 9, 0)] {
            let ring = ring(Some([own; 32]), &*state).expect("keys");
            assert_eq!((ring.present, ring.others.len()), (Some([present; 32]), former), "{own}");
            let (content, missing) = content_keyring(&ring, &own_keys, &*state).expect("keys");
            assert_eq!(content.present, Some(SwarmKey::derived(&[present; 32]).psk()));
            assert_eq!((content.others.len(), missing), (former, None));
        }
        assert_eq!(ring(None, &*state).expect("open"), Keyring::default());
    }

    #[test]
    fn content_goes_by_the_key_that_the_cluster_agreed_on_once_it_is_here() {
        let state = state_after(vec![TrustChange::ContentKey(content_mark(&[5; 32]))]);
        let dir = tempfile::tempdir().expect("folder");
        let own = ContentKeys::of(&PeerFolder::new(dir.path()));
        let (secret, follows) =
            (Keyring { present: Some([1; 32]), others: Vec::new() }, SwarmKey::derived(&[1; 32]));
        own.keep([4; 32]).expect("one that nobody agreed on");
        let (before, missing) = content_keyring(&secret, &own, &*state).expect("keys");
        assert_eq!((before.present, missing), (Some(follows.psk()), Some(content_mark(&[5; 32]))));
        own.keep([5; 32]).expect("learned");
        let (after, missing) = content_keyring(&secret, &own, &*state).expect("keys");
        assert_eq!((after.present, missing), (Some([5; 32]), None));
        assert_eq!(after.others, [([4; 32], KeyScope::Members), (follows.psk(), KeyScope::Members)]);
        assert_eq!(own.read().expect("there").present, Some([5; 32]), "for whoever reads the file");
    }

    #[test]
    fn the_file_keeps_everything_but_the_secret() {
        let dir = tempfile::tempdir().expect("folder");
        let folder = PeerFolder::new(dir.path().join("peer"));
        init::init(&folder, &InitOptions::default(), &Env::empty()).expect("init");
        let before = Config::load(&folder, &Env::empty()).expect("config").0;
        save(&folder, [7; 32]).expect("written");
        let mut after = Config::load(&folder, &Env::empty()).expect("config").0;
        assert_eq!(after.cluster.secret.psk(), Some([7; 32]));
        after.cluster.secret = before.cluster.secret.clone();
        assert_eq!((after.cluster, after.restapi, after.ipfs), (before.cluster, before.restapi, before.ipfs));
    }
}
