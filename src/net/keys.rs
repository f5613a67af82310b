//! The keys that a host accepts, and whom each one admits.
//!
//! The network's current secret admits anyone who knows it. A former secret admits only members: a board that
//! was off while the secret changed connects with the old one, proves its identity and learns the new one,
//! while a board that was removed meanwhile is rejected. An invitation's key allows a single request
//! ([`guest`](super::guest)).
//!
//! A board that was off may have missed a change. Its keys are *unconfirmed* until a majority has brought it
//! up to date, and until then it serves content only to the members that it knows.
//!
//! Keys must never appear in messages or `Debug` output.

use super::swarm::Shared;
use async_trait::async_trait;
use event_listener::Event;
use libp2p::PeerId;
use parking_lot::RwLock;
use pinfold_base::runtime::{self, boxed};
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// How long to wait for a dropped peer's connections to close, and between two checks.
const CLOSING: (Duration, Duration) = (Duration::from_secs(5), Duration::from_millis(10));

/// A pre-shared key.
pub type Key = [u8; 32];

/// Whom a key admits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyScope {
    /// Anyone who knows it.
    Anyone,
    /// Members only. Used for former secrets.
    Members,
    /// A guest of the invitation with this id, for one request.
    Guest(u64),
}

/// The keys of a network, as one of its hosts knows them.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Keyring {
    /// The current key, used for dialling. It admits anyone who knows it. `None` means an open network.
    pub present: Option<Key>,
    /// Further keys accepted from dialers.
    pub others: Vec<(Key, KeyScope)>,
}

impl fmt::Debug for Keyring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let others: Vec<KeyScope> = self.others.iter().map(|(_, pass)| *pass).collect();
        f.debug_struct("Keyring").field("others", &others).finish_non_exhaustive()
    }
}

/// Knows the members, and answers guests.
#[async_trait]
pub trait AdmissionPolicy: Send + Sync + 'static {
    /// Whether this authenticated peer is a member.
    fn is_member(&self, peer: &PeerId) -> bool;
    /// Responds to a guest's request. `secret` is the current secret, which the response may disclose.
    async fn receive(&self, guest: PeerId, invitation: u64, secret: Key, question: Vec<u8>) -> Vec<u8>;
}

/// The keys of a host, which may change while it runs. Clones share them.
#[derive(Clone, Default)]
pub struct HostKeys {
    inner: Arc<Inner>,
}

#[derive(Default)]
struct Inner {
    ring: RwLock<Arc<Keyring>>,
    admission: RwLock<Option<Arc<dyn AdmissionPolicy>>>,
    hosts: RwLock<Vec<Weak<Shared>>>,
    /// While the keys are unconfirmed: the peers that a change of key has dropped.
    unconfirmed: RwLock<Option<Vec<PeerId>>>,
    confirmation: Event,
    /// Restricts a network that has no key to the members.
    is_restricted: AtomicBool,
}

impl From<Option<Key>> for HostKeys {
    fn from(present: Option<Key>) -> HostKeys {
        HostKeys::from(Keyring { present, others: Vec::new() })
    }
}

impl From<Keyring> for HostKeys {
    fn from(ring: Keyring) -> HostKeys {
        let keys = HostKeys::default();
        *keys.inner.ring.write() = Arc::new(ring);
        keys
    }
}

impl fmt::Debug for HostKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.ring().fmt(f)
    }
}

impl HostKeys {
    /// The current keys.
    pub fn ring(&self) -> Arc<Keyring> {
        self.inner.ring.read().clone()
    }

    /// Replaces the keys. If the current key changes, all non-members are disconnected.
    pub fn change(&self, ring: Keyring) {
        let present = ring.present;
        let before = std::mem::replace(&mut *self.inner.ring.write(), Arc::new(ring));
        if before.present == present {
            return;
        }
        let admission = self.admission();
        for host in self.inner.hosts.read().iter().filter_map(Weak::upgrade) {
            host.renew_discovery();
            for peer in host.connected() {
                if !admission.as_ref().is_some_and(|admission| admission.is_member(&peer)) {
                    host.drop_peer(peer);
                    if let Some(dropped) = &mut *self.inner.unconfirmed.write() {
                        dropped.push(peer);
                    }
                }
            }
        }
    }

    /// Keys as a board remembers them from its last run.
    pub fn unconfirmed(ring: Keyring) -> HostKeys {
        let keys = HostKeys::from(ring);
        *keys.inner.unconfirmed.write() = Some(Vec::new());
        keys
    }

    /// Declares the keys current, once the peers that came with outdated ones are gone.
    #[boxed]
    pub async fn confirm(&self) {
        let mut dropped = self.inner.unconfirmed.read().clone().unwrap_or_default();
        let until = Instant::now() + CLOSING.0;
        while !dropped.is_empty() && Instant::now() < until {
            runtime::sleep(CLOSING.1).await;
            let hosts = self.inner.hosts.read();
            let connected: Vec<PeerId> =
                hosts.iter().filter_map(Weak::upgrade).flat_map(|host| host.connected()).collect();
            dropped.retain(|peer| connected.contains(peer));
        }
        *self.inner.unconfirmed.write() = None;
        self.inner.confirmation.notify(usize::MAX);
    }

    pub fn is_confirmed(&self) -> bool {
        self.inner.unconfirmed.read().is_none()
    }

    /// Whether a connected peer may be given content. An unconfirmed key may have been replaced because it
    /// leaked, so knowing it is not enough.
    pub fn may_serve(&self, peer: &PeerId) -> bool {
        self.is_confirmed() || self.lets_in(peer, KeyScope::Members)
    }

    #[boxed]
    pub async fn until_confirmed(&self) {
        let confirmation = self.inner.confirmation.listen();
        if !self.is_confirmed() {
            confirmation.await;
        }
    }

    /// Registers a host to be notified of key changes.
    pub(super) fn subscribe(&self, host: &Arc<Shared>) {
        let mut hosts = self.inner.hosts.write();
        hosts.retain(|known| known.strong_count() > 0);
        hosts.push(Arc::downgrade(host));
    }

    /// Sets the policy for members and guests. Until then, no peer counts as either.
    pub fn set_admission(&self, admission: Arc<dyn AdmissionPolicy>) {
        *self.inner.admission.write() = Some(admission);
    }

    pub(super) fn admission(&self) -> Option<Arc<dyn AdmissionPolicy>> {
        self.inner.admission.read().clone()
    }

    /// Closes a network that has no key to all but the members, or opens it again.
    pub fn restrict(&self, on: bool) {
        self.inner.is_restricted.store(on && self.ring().present.is_none(), Ordering::Relaxed);
        for host in self.inner.hosts.read().iter().filter_map(Weak::upgrade) {
            host.connected()
                .into_iter()
                .filter(|peer| !self.lets_in_without_key(peer))
                .for_each(|peer| host.drop_peer(peer));
        }
    }

    pub(super) fn lets_in_without_key(&self, peer: &PeerId) -> bool {
        !self.inner.is_restricted.load(Ordering::Relaxed) || self.lets_in(peer, KeyScope::Members)
    }

    /// Whether a key with this scope admits the peer.
    pub(super) fn lets_in(&self, peer: &PeerId, pass: KeyScope) -> bool {
        match pass {
            KeyScope::Anyone => true,
            KeyScope::Members => self.admission().is_some_and(|admission| admission.is_member(peer)),
            KeyScope::Guest(_) => false,
        }
    }
}
