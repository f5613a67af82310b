//! The cluster's own IPNS names. Every board with content has the keys and the log has the values, so any
//! public board can keep a name alive. A record goes outside only while its target is public.

use super::PublishingService;
use crate::{AuditLog, Principal};
use async_trait::async_trait;
use cid::Cid;
use data_encoding::BASE64;
use libp2p::identity::Keypair;
use libp2p::PeerId;
use pinfold_base::advice::here;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Context as _, Error, Kind, Result};
use pinfold_base::input::content::ContentPath;
use pinfold_base::runtime::{self, boxed};
use pinfold_base::worker::{Round, Worker};
use pinfold_net::rpc::Method;
use pinfold_peer::accounts::fingerprint;
use pinfold_peer::network::keys::keypair;
use pinfold_peer::rpc::Handlers;
use pinfold_public::ipns::{self};
use pinfold_public::names::canonical;
use pinfold_state::public::{NameKey, PublicChange, PublishedName, OWN_KEY};
use pinfold_state::{version, Command};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

const REPUBLISH_INTERVAL: Duration = Duration::from_secs(4 * 3_600);
const POLL_INTERVAL: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_secs(60);
/// How long a folder that has just changed may take to be served.
const REVIEW_TIMEOUT: Duration = Duration::from_secs(3);
const REPLY_TIMEOUT: Duration = Duration::from_secs(150);
const LIFETIMES: std::ops::RangeInclusive<Duration> =
    Duration::from_secs(60)..=Duration::from_secs(200 * 365 * 86_400);

/// Fails unless this path may be published.
const CHECK: Method<String, ()> = Method::of_holders("public.check", REPLY_TIMEOUT);
/// Publishes the current value of this key.
const PUBLISH: Method<String, ()> = Method::of_holders("public.publish", REPLY_TIMEOUT);

pub(super) fn answers(calls: &Handlers<'_, PublishingService>) {
    calls.one(&CHECK, |service, _, path| {
        Box::pin(async move {
            service.local.catch_up().await?;
            let began = Instant::now();
            while service.check_public(&path).await.is_err() && began.elapsed() < REVIEW_TIMEOUT {
                runtime::sleep(REVIEW_TIMEOUT / 20).await;
            }
            service.check_public(&path).await
        })
    });
    calls.one(&PUBLISH, |service, _, name| {
        Box::pin(async move {
            service.local.catch_up().await?;
            service.send_record(service.local.publicity()?.key(&name)?.1).await
        })
    });
}

impl PublishingService {
    /// Kubo's defaults for a record.
    pub const NAME_LIFETIME: Duration = Duration::from_secs(48 * 3_600);
    pub const NAME_TTL: Duration = Duration::from_secs(300);

    /// Imports a private key, or creates one.
    #[boxed]
    pub async fn add_key(&self, name: &str, given: Option<Vec<u8>>) -> Result<PeerId> {
        self.local.check_writable()?;
        let new = || {
            Keypair::generate_ed25519()
                .to_protobuf_encoding()
                .map_err(|error| Error::internal(error.to_string()))
        };
        let encoded = given.map_or_else(new, Ok)?;
        let id = keypair(&encoded)?.public().to_peer_id();
        let secret = BASE64.encode(&encoded);
        let change =
            PublicChange::AddKey { name: name.to_owned(), id: ipns::text(&id), secret: fingerprint(&secret) };
        self.secrets.commit_secret(secret, Command::Public(change)).await.map(|()| id)
    }

    /// The IPNS name of a key, and its private key.
    #[boxed]
    pub async fn export_key(&self, name: &str) -> Result<(String, Vec<u8>)> {
        self.local.catch_up().await?;
        let publicity = self.local.publicity()?;
        let (_, key) = publicity.key(name)?;
        Ok((key.id.clone(), self.network.private_key(key)?))
    }

    /// Creates the key `self` on first use. It is not a node's identity, which must stay on its board.
    #[boxed]
    pub async fn need_own_key(&self) -> Result<()> {
        self.local.catch_up().await?;
        self.local.consensus().check_version(version::PUBLIC)?;
        if self.local.publicity()?.key(OWN_KEY).is_ok() {
            return Ok(());
        }
        match self.add_key(OWN_KEY, None).await {
            Err(error) if error.kind() == Kind::Conflict && self.local.publicity()?.key(OWN_KEY).is_ok() => {
                Ok(())
            }
            added => added.map(drop),
        }
    }

    /// Points the name of a key to a path, and returns the name. With `offline`, it need not reach the public
    /// network now.
    #[boxed]
    pub async fn publish(&self, key: &str, mut new: PublishedName, offline: bool) -> Result<String> {
        if !LIFETIMES.contains(&new.lifetime) {
            return Err(Error::invalid("the lifetime of a record must be between one minute and 200 years"));
        }
        let envoy = (!offline)
            .then(|| self.network.public_delegate())
            .transpose()
            .context("without --allow-offline, a name is published outside")?;
        if let Some(envoy) = envoy {
            self.local.rpc.ask(envoy, &CHECK, &new.value).await?;
        }
        self.need_own_key().await?;
        let row = self.local.publicity()?;
        let (name, key) = row.key(key).or_else(|unknown| row.key(&canonical(key).or(Err(unknown))?))?;
        // Far above any counter that an imported key has reached elsewhere.
        new.sequence = new.sequence.max(Timestamp::now().secs.max(0).unsigned_abs());
        self.network.change_publicity(PublicChange::Publish(name.clone(), new)).await?;
        if let Some(envoy) = envoy {
            self.local
                .rpc
                .ask(envoy, &PUBLISH, name)
                .await
                .context("the name is set, and publishing it will be retried")?;
        }
        Ok(key.id.clone())
    }

    /// Points the name of a key to public content, and creates the key if it is new. Returns the name.
    #[boxed]
    pub async fn publish_cid(&self, by: &Principal, key: &str, cid: Cid) -> Result<String> {
        by.check_admin("publish")?;
        self.files.view(by.clone()).check_cid(&cid)?;
        let value = format!("/ipfs/{cid}");
        // Check first, so that a refusal leaves no key behind.
        self.local.rpc.ask(self.network.public_delegate()?, &CHECK, &value).await?;
        self.local.catch_up().await?;
        if self.local.publicity()?.key(key).is_err() {
            self.add_key(key, None).await?;
        }
        // Before the record is sent: the name is set even if that fails.
        AuditLog::of(&self.local).record(by, &format!("published under the IPNS key {key:?}")).await;
        let record = PublishedName { value, sequence: 0, lifetime: Self::NAME_LIFETIME, ttl: Self::NAME_TTL };
        self.publish(key, record, false).await
    }

    /// Removes a key by name or id. Published records stay valid until they expire.
    #[boxed]
    pub async fn remove_key(&self, by: &Principal, key: &str) -> Result<()> {
        by.check_admin("remove a key")?;
        self.local.catch_up().await?;
        let name = self.local.publicity()?.key(key)?.0.clone();
        self.network.change_publicity(PublicChange::RemoveKey(name.clone())).await?;
        AuditLog::of(&self.local).record(by, &format!("removed the IPNS key {name:?}")).await;
        Ok(())
    }

    async fn check_public(self: &Arc<Self>, path: &str) -> Result<()> {
        let root = ContentPath::parse(path).map_err(|why| Error::invalid(why.to_string()))?.root_cid();
        let service = self.clone();
        let public_node = self.network.public_node()?;
        match runtime::unblock(move || {
            root.filter(|root| !public_node.serves(root) && !service.network.is_public(root))
        })
        .await
        {
            None => Ok(()),
            Some(root) => Err(Error::forbidden(here(format!(
                "{root} is not public, and a name would reveal it: mark it with `pinfold public {root}`"
            )))),
        }
    }

    async fn send_record(self: &Arc<Self>, key: &NameKey) -> Result<()> {
        let (Some(name), Some(pointer)) = (ipns::parse(&key.id), self.network.signed(key)?) else {
            return Ok(());
        };
        self.check_public(&pointer.value).await?;
        self.network.public_node()?.publish(&name, pointer.record).await
    }
}

/// Sends the records of the cluster's names again before they expire.
pub(super) struct Republisher {
    service: Arc<PublishingService>,
    interval: Duration,
    /// By id: the sequence number that was sent, and when to send it again.
    plan: BTreeMap<String, (u64, Instant)>,
}

impl Republisher {
    pub(super) fn new(service: &Arc<PublishingService>, interval: Duration) -> Self {
        Republisher { service: service.clone(), interval, plan: BTreeMap::new() }
    }
}

#[async_trait]
impl Worker for Republisher {
    fn name(&self) -> String {
        "ipns-republish".into()
    }

    async fn wait(&mut self, last: Option<Round>) {
        if last.is_none() {
            self.service.local.keys().until_confirmed().await;
        }
        runtime::sleep(POLL_INTERVAL.min(self.interval)).await;
    }

    async fn work(&mut self) -> Result<()> {
        let before = std::mem::take(&mut self.plan);
        let mut outcome = Ok(());
        for key in self.service.local.publicity().unwrap_or_default().keys.into_values() {
            let Some(PublishedName { sequence, lifetime, .. }) = key.published else { continue };
            let due = match before.get(&key.id) {
                Some(&(sent, due)) if sent == sequence && due > Instant::now() => due,
                _ => match self.service.send_record(&key).await {
                    Ok(()) => Instant::now() + REPUBLISH_INTERVAL.min(lifetime / 2),
                    Err(error) => {
                        let error = error.context(format!("cannot publish /ipns/{}", key.id));
                        log::debug!(target: "public", "{error}");
                        outcome = Err(error);
                        Instant::now() + RETRY_DELAY.min(self.interval)
                    }
                },
            };
            self.plan.insert(key.id, (sequence, due));
        }
        outcome
    }
}
