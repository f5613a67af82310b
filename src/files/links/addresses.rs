//! Encodes and verifies the addresses of share links.

use crate::{compat, link_to_pin, FileService};
use data_encoding::BASE32_NOPAD_NOCASE as BASE32;
use pinfold_base::error::{Error, Result};
use pinfold_base::types;
use pinfold_net::Key;
use pinfold_state::roster::addresses::{masks, xor, LinkProof};
use pinfold_state::store::StateStore;
use pinfold_state::tree::{Lookup as _, LINKED};
use pinfold_state::ShareLink;
use std::collections::BTreeMap;
use std::time::Duration;
use subtle::ConstantTimeEq as _;

/// Maximum lifetime of a link.
const MAX_LIFE: Duration = Duration::from_secs(100 * 366 * 24 * 3_600);
/// Lengths in bytes of the id in a link's address, and of the proof that follows it.
const ID: usize = 8;
const PROOF: usize = 16;

pub(crate) fn check_life(life: Duration) -> Result<()> {
    if life.is_zero() || life > MAX_LIFE {
        Err(Error::invalid("a link must be valid for between a second and 100 years"))
    } else {
        Ok(())
    }
}

impl FileService {
    /// The path of a link.
    pub(crate) fn link_address(&self, id: u64) -> Result<String> {
        let word = [&id.to_be_bytes()[..], &self.link_proof(id)?].concat();
        Ok(format!("/shared/{}", BASE32.encode(&word).to_lowercase()))
    }

    pub(crate) fn shown_link(&self, link: &ShareLink) -> Result<types::LinkInfo> {
        Ok(types::LinkInfo {
            id: format!("{:016x}", link.id),
            path: self.link_address(link.id)?,
            url: None,
            cid: link.cid.to_string(),
            inside: link.path.clone(),
            name: link.name.clone(),
            made: link.made,
            until: link.until,
            follows: false,
            by: None,
            password: false,
            upload: None,
        })
    }

    /// The id in a link's address, if this cluster issued that address.
    pub fn link_id(&self, encoded: &str) -> Result<Option<u64>> {
        let Some(id) = BASE32.decode(encoded.as_bytes()).ok().filter(|bytes| bytes.len() == ID + PROOF)
        else {
            return Ok(None);
        };
        let (id, proof) = id.split_at(ID);
        let id = u64::from_be_bytes(id.try_into().unwrap_or_default());
        Ok(bool::from(self.link_proof(id)?[..].ct_eq(proof)).then_some(id))
    }

    /// The open link to a pin with this id.
    pub(crate) fn linked(&self, id: u64) -> Result<Option<ShareLink>> {
        let now = self.local.accounts().clock.now();
        // Check the list first, so that a link that is converted concurrently is then found in the tree.
        let listed = compat::links::find(&self.local, id)?;
        let entry = self
            .local
            .tree()
            .node(id)?
            .filter(|node| node.folder == LINKED && self.is_open(node) == Ok(true));
        let link = listed.or(entry.and_then(|node| link_to_pin(&node))).filter(|link| now < link.until);
        // A link stops working when its pin is gone.
        Ok(link.filter(|link| self.local.find(&link.cid).is_ok_and(|pin| pin.is_some())))
    }
}

impl FileService {
    /// The secret part of a link's address.
    fn link_proof(&self, id: u64) -> Result<LinkProof> {
        let mask = masks(&*self.local.state)?.remove(&id).unwrap_or_default();
        Ok(xor(&derived_proof(id, &self.local.secret()?), &mask))
    }

    /// The proofs of many links. Empty if the cluster has no secret.
    pub fn link_proofs(
        &self,
        state: &dyn StateStore,
        ids: impl Iterator<Item = u64>,
    ) -> Result<BTreeMap<u64, LinkProof>> {
        let Ok(secret) = self.local.secret() else { return Ok(BTreeMap::new()) };
        let masks = masks(state)?;
        let proof = |id| xor(&derived_proof(id, &secret), &masks.get(&id).copied().unwrap_or_default());
        Ok(ids.map(|id| (id, proof(id))).collect())
    }
}

pub fn derived_proof(id: u64, secret: &Key) -> LinkProof {
    let key = ShareLink::key(id, secret);
    std::array::from_fn(|at| key[at])
}
