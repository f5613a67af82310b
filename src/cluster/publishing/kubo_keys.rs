//! Takes over the IPNS names of a Kubo. No key is replaced, and no name goes back to an earlier record.

use super::PublishingService;
use crate::{AuditLog, Principal};
use data_encoding::BASE64;
use pinfold_base::clock::Timestamp;
use pinfold_base::runtime::boxed;
use pinfold_base::{Error, Result};
use pinfold_peer::network::keys::keypair;
use pinfold_public::ipns::{self, IpnsRecord};
use pinfold_state::public::{PublicChange, PublishedName, OWN_KEY};
use serde::{Deserialize, Serialize};

/// The peer id that a Kubo has while this key is its identity.
pub fn peer_id_of(key_id: &str) -> Option<String> {
    ipns::parse(key_id).map(|id| id.to_string())
}

/// The body of `POST /kubo/keys`. With only a name and an id, it changes nothing.
#[derive(Default, Serialize, Deserialize)]
pub struct KuboName {
    pub name: String,
    pub id: String,
    /// The private key, in base64.
    pub key: Option<String>,
    /// The signed record, in base64.
    pub record: Option<String>,
    /// What the name points to, if Kubo does not hand out its record.
    pub value: Option<String>,
}

/// A name as the cluster has it.
#[derive(Serialize, Deserialize)]
pub struct KeptName {
    pub name: String,
    pub value: Option<String>,
}

fn decoded(text: &str) -> Result<Vec<u8>> {
    BASE64.decode(text.as_bytes()).map_err(|_| Error::invalid("a key or record is not base64"))
}

impl PublishingService {
    /// Returns `None` if the cluster does not have the key.
    #[boxed]
    pub async fn adopt_name(&self, by: &Principal, given: KuboName) -> Result<Option<KeptName>> {
        by.check_admin("import keys")?;
        let id = ipns::parse(&given.id).ok_or_else(|| Error::invalid("that id is not an IPNS name"))?;
        let known = || {
            self.local.publicity().map(|row| row.keys.into_iter().find(|(_, key)| key.id == ipns::text(&id)))
        };
        if let (None, Some(key)) = (known()?, &given.key) {
            let key = decoded(key)?;
            if keypair(&key)?.public().to_peer_id() != id {
                return Err(Error::invalid(
                    "the repository has another key under this name: give the folder of the running Kubo",
                ));
            }
            let (taken, mut name) = (self.local.publicity()?.keys, given.name);
            while name == OWN_KEY || taken.contains_key(&name) {
                name.insert_str(0, "kubo-");
            }
            self.add_key(&name, Some(key)).await?;
            AuditLog::of(&self.local).record(by, &format!("imported the IPNS key {name:?}")).await;
        }
        let Some((name, key)) = known()? else { return Ok(None) };
        // The log has only the key's fingerprint.
        self.network.private_key(&key)?;
        let record = given
            .record
            .map(|record| IpnsRecord::verify(&id, &decoded(&record)?, Timestamp::ZERO))
            .transpose()?;
        let next = match (record, &key.published) {
            (Some(theirs), Some(ours)) if ours.sequence > theirs.sequence => None,
            (Some(theirs), _) => Some((theirs.value, theirs.sequence.saturating_add(1), theirs.ttl)),
            // As for every publication here, the time stands in for an unknown sequence number.
            (None, None) => {
                given.value.map(|value| (value, Timestamp::now().secs.unsigned_abs(), Self::NAME_TTL))
            }
            (None, Some(_)) => None,
        };
        if let Some((value, sequence, ttl)) = next {
            let published = PublishedName { value, sequence, lifetime: Self::NAME_LIFETIME, ttl };
            self.network.change_publicity(PublicChange::Publish(name, published)).await?;
        }
        Ok(known()?
            .map(|(name, key)| KeptName { name, value: key.published.map(|published| published.value) }))
    }
}
