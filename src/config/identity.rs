//! identity.json: the peer's permanent id and private key.
//!
//! `{"id": "12D3…", "private_key": "<base64 of libp2p's protobuf>"}`, as ipfs-cluster writes it. New keys are
//! Ed25519; RSA keys, from ipfs-cluster before 0.10, are read and kept as they are. The id must match the
//! key, or a file mixed from two peers would appear to the cluster as a different peer.
//!
//! An identity is never overwritten: losing it means losing membership of the cluster.

use super::env::Env;
use super::file::read_text;
use super::folder::PeerFolder;
use data_encoding::BASE64;
use libp2p::identity::Keypair;
use libp2p::PeerId;
use pinfold_base::durable::write_new_private;
use pinfold_base::error::{Context, Error, Result};
use pinfold_base::{lookup, Kind};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The longest private key that is read, in base64: RSA with 8192 bits has some 6,500.
const MAX_KEY_TEXT: usize = 16 * 1024;

/// The contents of identity.json.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdentityFile {
    pub(crate) id: String,
    pub(crate) private_key: String,
}

impl fmt::Debug for IdentityFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Stored({})", self.id)
    }
}

/// A peer's key pair and the id that follows from it.
#[derive(Clone)]
pub struct Identity {
    keypair: Keypair,
    /// The original text, kept because RSA keys can be decoded but not re-encoded.
    private_key: String,
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Identity({})", self.peer_id())
    }
}

impl Identity {
    /// A new Ed25519 identity.
    pub fn generate() -> Result<Self> {
        let keypair = Keypair::generate_ed25519();
        let bytes = keypair
            .to_protobuf_encoding()
            .map_err(|e| Error::internal(format!("encoding a new Ed25519 key: {e}")))?;
        Ok(Identity { keypair, private_key: BASE64.encode(&bytes) })
    }

    pub fn keypair(&self) -> &Keypair {
        &self.keypair
    }

    pub fn peer_id(&self) -> PeerId {
        self.keypair.public().to_peer_id()
    }

    /// Loads the identity of a folder. `CLUSTER_ID` and `CLUSTER_PRIVATEKEY` override the file. If the file
    /// is missing and an old service.json contains the identity, it is copied to identity.json and a notice
    /// is returned.
    pub fn load(
        folder: &PeerFolder,
        config: Option<&super::Config>,
        env: &Env,
    ) -> Result<(Self, Option<String>)> {
        let path = folder.identity_json();
        let name = path.display().to_string();
        let mut notice = None;
        let mut stored = if lookup::exists(&path)? {
            Some(Self::parse_file(&name, &read_text(&path)?)?)
        } else if let Some(old) = config.and_then(|config| config.old_identity.clone()) {
            let identity = Self::from_stored("service.json (cluster.id, cluster.private_key)", &old)?;
            identity.save_new(folder)?;
            notice = Some(format!(
                "NOTICE: cluster.id and cluster.private_key of service.json were copied to {name}, where they now \
                 belong; remove them from service.json"
            ));
            Some(old)
        } else {
            None
        };
        let mut source = name.clone();
        match (env.get("CLUSTER_ID"), env.get("CLUSTER_PRIVATEKEY")) {
            (None, None) => {}
            (Some(id), Some(key)) => {
                stored = Some(IdentityFile { id: id.into(), private_key: key.into() });
                source = "the environment (CLUSTER_ID, CLUSTER_PRIVATEKEY)".into();
            }
            _ => {
                return Err(Error::invalid(
                    "CLUSTER_ID and CLUSTER_PRIVATEKEY belong together, but only one of them is set; set both or \
                     neither",
                ))
            }
        }
        let stored = stored.ok_or_else(|| {
            Error::not_found(format!("open {name}: no such file or directory; create an identity with init"))
        })?;
        Ok((Self::from_stored(&source, &stored)?, notice))
    }

    /// The key of an IPFS node, from a folder of its own; both are created on first use.
    pub fn of_node(folder: &std::path::Path) -> Result<Keypair> {
        let folder = PeerFolder::new(folder);
        folder.create()?;
        let path = folder.identity_json();
        if !lookup::exists(&path)? {
            Identity::generate()?.save_new(&folder)?;
        }
        match Identity::load(&folder, None, &Env::empty()) {
            // Unlike a peer's key, this one proves no membership. The file stays in case the disk recovers.
            Err(error) if error.kind() == Kind::Invalid => {
                log::error!(
                    "{} is damaged, so the node has a new id at each start: restore or delete that file",
                    path.display()
                );
                Ok(Identity::generate()?.keypair)
            }
            loaded => Ok(loaded?.0.keypair),
        }
    }

    /// Writes identity.json, which must not exist.
    pub fn save_new(&self, folder: &PeerFolder) -> Result<()> {
        let stored = IdentityFile { id: self.peer_id().to_string(), private_key: self.private_key.clone() };
        let mut text = serde_json::to_string_pretty(&stored)
            .map_err(|e| Error::internal(format!("writing the identity as JSON: {e}")))?;
        text.push('\n');
        write_new_private(&folder.identity_json(), text.as_bytes())
    }

    fn parse_file(name: &str, text: &str) -> Result<IdentityFile> {
        let damaged = |what: &str| {
            Error::invalid(format!(
                "{what}; restore {name} from a backup, or move it away and make a new identity with init"
            ))
        };
        // A power cut during a write can leave an empty or zero-filled file.
        if text.trim_matches(|c: char| c == '\0' || c.is_whitespace()).is_empty() {
            return Err(damaged(&format!("{name} is empty")));
        }
        // Avoid serde's error messages, which could quote part of the key.
        let value = super::file::parse_json(name, text).map_err(|error| damaged(error.message()))?;
        let get = |key: &str| {
            let found = value.get(key).and_then(serde_json::Value::as_str).map(str::to_owned);
            found.ok_or_else(|| damaged(&format!("{name} has no string \"{key}\"")))
        };
        Ok(IdentityFile { id: get("id")?, private_key: get("private_key")? })
    }

    pub(super) fn from_stored(source: &str, stored: &IdentityFile) -> Result<Self> {
        let doing = format!("the identity in {source}");
        let key = stored.private_key.trim();
        if key.len() > MAX_KEY_TEXT {
            return Err(Error::invalid(format!(
                "private_key is too long for a key, {} characters; restore the file from a backup",
                key.len()
            )))
            .context(doing);
        }
        let keypair = BASE64
            .decode(key.as_bytes())
            .ok()
            .and_then(|bytes| Keypair::from_protobuf_encoding(&bytes).ok())
            .ok_or_else(|| {
                Error::invalid(
                    "private_key is not a libp2p private key (RSA or Ed25519) in base64; restore the file from a backup",
                )
            })
            .context(&doing)?;
        let identity = Identity { keypair, private_key: key.to_owned() };
        let named: PeerId = stored.id.trim().parse().map_err(|_| {
            Error::invalid(format!(
                "{doing}: id is not a peer id; the id of its private_key is {}",
                identity.peer_id()
            ))
        })?;
        if named != identity.peer_id() {
            return Err(Error::invalid(format!(
                "{doing}: id is {named}, but its private_key belongs to {}; restore the file from a backup, or use \
                 that id if the key is the right one",
                identity.peer_id()
            )));
        }
        Ok(identity)
    }
}
