//! Looking up one IPNS or DNSLink name on the public network, and publishing a record there.

use super::ipns::{self, IpnsRecord};
use super::PublicNode;
use futures::stream::{self, StreamExt as _};
use libp2p::PeerId;
use parking_lot::Mutex;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::content::ContentPath;
use pinfold_base::runtime::{self, boxed};
use pinfold_net::public::{DhtQuery, DhtResult};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::time::{Duration, Instant};

const MAX_CACHED: usize = 256;
const MAX_TTL: Duration = Duration::from_secs(3_600);
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);
/// How long slow routers get once the DHT has finished and there is a valid record.
const ROUTER_GRACE: Duration = Duration::from_secs(2);
/// How long to wait for the DHT after the first valid record. A `fresh` lookup waits the whole
/// [`LOOKUP_TIMEOUT`].
const DHT_GRACE: Duration = Duration::from_secs(5);
/// A lookup takes at most this many records from the DHT, as in Kubo.
const DHT_QUORUM: usize = 16;

/// What a name points to: content, or another name.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NameTarget {
    pub value: String,
    pub ttl: Duration,
    /// The signed record; empty for DNSLink.
    pub record: Vec<u8>,
}

impl NameTarget {
    /// Verifies a record.
    pub fn of(name: &PeerId, record: Vec<u8>) -> Result<NameTarget> {
        let now = Timestamp::now();
        let IpnsRecord { value, ttl, expires, .. } = IpnsRecord::verify(name, &record, now)?;
        Ok(NameTarget { value, ttl: ttl.min(Duration::from_secs(expires.secs.abs_diff(now.secs))), record })
    }
}

/// The most recently stored names, each with the time it was stored.
#[derive(Default)]
pub struct NameCache(Mutex<VecDeque<(String, NameTarget, Instant)>>);

impl NameCache {
    /// Returns the cached target and its age.
    pub fn get(&self, name: &str) -> Option<(NameTarget, Duration)> {
        self.0
            .lock()
            .iter()
            .find(|(known, ..)| known == name)
            .map(|(_, pointer, at)| (pointer.clone(), at.elapsed()))
    }

    /// The cached target, if its TTL has not run out.
    pub(super) fn get_fresh(&self, name: &str) -> Option<NameTarget> {
        self.get(name).filter(|(pointer, age)| *age < pointer.ttl.min(MAX_TTL)).map(|(pointer, _)| pointer)
    }

    pub(super) fn remove(&self, name: &str) {
        self.0.lock().retain(|(known, ..)| known != name);
    }

    pub fn put(&self, name: &str, pointer: NameTarget) {
        let mut all = self.0.lock();
        all.retain(|(known, ..)| known != name);
        all.truncate(MAX_CACHED - 1);
        all.push_front((name.to_owned(), pointer, Instant::now()));
    }
}

pub fn is_domain(name: &str) -> bool {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b))
    };
    let has_top = name.rsplit_once('.').is_some_and(|(_, top)| !top.bytes().all(|b| b.is_ascii_digit()));
    has_top && name.len() <= 253 && name.split('.').all(is_label)
}

/// Normalises a name to a base36 key or a lower-case domain.
pub fn canonical(name: &str) -> Result<String> {
    let domain = || Some(name.trim_end_matches('.').to_ascii_lowercase()).filter(|domain| is_domain(domain));
    let known = ipns::parse(name).map(|key| ipns::text(&key)).or_else(domain);
    known.ok_or_else(|| {
        Error::invalid(format!("/ipns/{name} is not a name: use a key (k51…) or a domain with a DNSLink"))
    })
}

impl PublicNode {
    /// `name` is [`canonical`].
    #[boxed]
    pub async fn look_up(&self, name: &str, fresh: bool) -> Result<NameTarget> {
        if let Some(pointer) = self.names.get_fresh(name).filter(|_| !fresh) {
            return Ok(pointer);
        }
        let known = self.names.get(name).map(|(pointer, _)| pointer.record);
        let pointer = match ipns::parse(name) {
            Some(key) => self.newest_record(&key, known, fresh).await?,
            None => self.dnslink(name).await?,
        };
        self.names.put(name, pointer.clone());
        Ok(pointer)
    }

    /// Fails unless somebody answers now. The caller must refuse records that are older than those it has seen.
    #[boxed]
    pub async fn look_up_uncached(&self, name: &str) -> Result<NameTarget> {
        match ipns::parse(name) {
            Some(key) => self.newest_record(&key, None, true).await,
            None => self.dnslink(name).await,
        }
    }

    pub(super) async fn dnslink(&self, domain: &str) -> Result<NameTarget> {
        let (values, ttl) = self.txt(&format!("_dnslink.{domain}"), "dnslink=").await?;
        let value = values.into_iter().filter(|value| ContentPath::parse(value).is_ok()).min();
        let missing = || {
            Error::not_found(format!(
                "{domain} has no DNSLink: check the name, and the TXT record of _dnslink.{domain}"
            ))
        };
        Ok(NameTarget { value: value.ok_or_else(missing)?, ttl, record: Vec::new() })
    }

    /// The `known` record competes with the answers, so that replaying an older one cannot roll a name back.
    /// Routers answer first but from their caches, so the lookup also waits for the DHT.
    async fn newest_record(&self, name: &PeerId, known: Option<Vec<u8>>, fresh: bool) -> Result<NameTarget> {
        let verify =
            |bytes: Vec<u8>| IpnsRecord::verify(name, &bytes, Timestamp::now()).map(|record| (record, bytes));
        let mut best = known.and_then(|bytes| verify(bytes).ok());
        let mut failure = Error::unavailable(format!(
            "could not resolve name {}: no record was found; is it still being published?",
            ipns::text(name)
        ));
        // `None` marks the end of the DHT's answers.
        let dht = self
            .ask_dht(DhtQuery::Get(ipns::key(name)))
            .take(DHT_QUORUM)
            .map(Some)
            .chain(stream::iter([None]));
        let mut answers = stream::select(self.records_at_routers(name).map(Some), dht);
        let mut until = Instant::now() + LOOKUP_TIMEOUT;
        let mut grace = if fresh { LOOKUP_TIMEOUT } else { DHT_GRACE };
        let mut has_record = false;
        loop {
            let next = runtime::timeout(until.saturating_duration_since(Instant::now()), "", async {
                Ok(answers.next().await)
            });
            let Ok(Some(answer)) = next.await else { break };
            match answer {
                Some(DhtResult::Value(bytes)) => match verify(bytes) {
                    Ok(found) => {
                        best = best.max(Some(found));
                        has_record = true;
                    }
                    Err(error) => failure = error,
                },
                Some(_) => {}
                None => grace = ROUTER_GRACE,
            }
            if has_record {
                until = until.min(Instant::now() + grace);
            }
        }
        NameTarget::of(name, best.ok_or(failure)?.1)
    }

    #[boxed]
    pub async fn publish(&self, name: &PeerId, record: Vec<u8>) -> Result<()> {
        match self.store(name, record).count().await {
            0 => Err(Error::unavailable(
                "no node of the public network accepted the record: check the Internet connection and the clock",
            )),
            _ => Ok(()),
        }
    }
}
