//! A block from outside must not lead to content here that its author knows only by CID. So a block that links
//! to unpublished content counts as fetched only when the public network has delivered the linked blocks too.
//! Any node without that content would ask for the same blocks. See decision 61.

use crate::proven_files::ProvenFiles;
use crate::PublicNode;
use bytes::Bytes;
use cid::Cid;
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use pinfold_base::generations::GenerationalSet;
use pinfold_base::runtime::{self, boxed};
use pinfold_base::Result;
use pinfold_ipfs::car::stored_links;
use pinfold_ipfs::embedded::{FetchPurpose, PublicSource as _};
use pinfold_ipfs::unixfs::{links_in_any_codec, Node};
use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

const FETCHES_AT_ONCE: usize = 8;
const REMEMBERED: usize = 1 << 16;

/// Picks the CIDs of private files and folders, which other boards may store. Blocking.
pub type PrivateLinks = Box<dyn Fn(Vec<Cid>) -> Result<Vec<Cid>> + Send + Sync>;

type Fetch<'f> = dyn Fn(Cid) -> BoxFuture<'f, Result<Bytes>> + Sync + 'f;

pub(crate) struct LinkProofs {
    private: PrivateLinks,
    hasher: RandomState,
    /// Blocks that have lately come from outside, and need no further proof.
    delivered: Mutex<GenerationalSet>,
    proven: ProvenFiles,
}

impl LinkProofs {
    pub fn new(private: PrivateLinks, proven: ProvenFiles) -> LinkProofs {
        LinkProofs { private, hasher: RandomState::new(), delivered: Mutex::default(), proven }
    }

    fn fingerprint(&self, cid: &Cid) -> u64 {
        self.hasher.hash_one(cid.hash())
    }

    fn note_delivered(&self, cid: &Cid) {
        self.delivered.lock().insert(self.fingerprint(cid), REMEMBERED);
    }

    /// Blocking.
    fn note_proven(&self, cid: Cid) -> Result<()> {
        (self.private)(vec![cid])?.iter().try_for_each(|cid| self.proven.insert(cid))
    }
}

impl PublicNode {
    /// Whether a block has lately come from outside, with any proof that its links needed.
    pub fn has_delivered(&self, cid: &Cid) -> bool {
        self.link_proofs.delivered.lock().contains(self.link_proofs.fingerprint(cid))
    }

    /// Whether a private file's content is known to be on the public network anyway. Blocking.
    pub fn is_known_outside(&self, cid: &Cid) -> bool {
        self.has_delivered(cid) || self.link_proofs.proven.contains(cid) || self.catalogue.contains(cid)
    }

    /// The links that need a proof. Blocking.
    pub(crate) fn unproven(&self, links: Vec<Cid>) -> Result<Vec<Cid>> {
        let (proofs, mut stored, mut others) = (&self.link_proofs, Vec::new(), Vec::new());
        for cid in stored_links(links) {
            if !self.has_delivered(&cid) && !self.serves(&cid) {
                if self.node.blocks().size(&cid)?.is_some() { &mut stored } else { &mut others }.push(cid);
            }
        }
        Ok([stored, (proofs.private)(others)?].concat())
    }

    async fn find_unproven(self: &Arc<Self>, links: Vec<Cid>) -> Result<Vec<Cid>> {
        if links.is_empty() {
            return Ok(links);
        }
        let node = self.clone();
        runtime::unblock(move || node.unproven(links)).await
    }

    /// Returns once the unpublished blocks that a fetched one leads to have been fetched too.
    pub(crate) async fn prove_links(
        self: &Arc<Self>,
        cid: &Cid,
        block: &Bytes,
        fetch: &Fetch<'_>,
    ) -> Result<()> {
        let mut waiting = self.find_unproven(links_in_any_codec(cid, block)).await?;
        let (mut seen, mut fetches) = (HashSet::new(), FuturesUnordered::new());
        loop {
            while let Some(link) = waiting.pop_if(|_| fetches.len() < FETCHES_AT_ONCE) {
                fetches.extend(
                    seen.insert(self.link_proofs.fingerprint(&link)).then(|| self.fetch_proof(link, fetch)),
                );
            }
            let Some(below) = fetches.next().await else { break };
            waiting.extend(below?);
        }
        self.link_proofs.note_delivered(cid);
        Ok(())
    }

    /// Returns what else has to be fetched. The first block of a file stands for its chunks.
    async fn fetch_proof(self: &Arc<Self>, cid: Cid, fetch: &Fetch<'_>) -> Result<Vec<Cid>> {
        let block = fetch(cid).await?;
        let is_chunked =
            matches!(Node::read(&cid, block.clone()), Ok(Node::File(file, _)) if file.links.len() > 1);
        let below = self
            .find_unproven(if is_chunked { Vec::new() } else { links_in_any_codec(&cid, &block) })
            .await?;
        // Once the folder above is stored, nothing asks for this proof again, so a failed write fails the fetch.
        let node = self.clone();
        runtime::unblock(move || node.link_proofs.note_proven(cid)).await
            .inspect_err(|error| log::warn!(target: "public", "cannot fetch content that has a copy of a private file: {error}"))?;
        if below.is_empty() {
            self.link_proofs.note_delivered(&cid);
        }
        Ok(below)
    }

    /// The same proof for the target of a foreign name, which a pin would not fetch if it is here.
    #[boxed]
    pub async fn prove_root(self: &Arc<Self>, root: Cid) -> Result<()> {
        for cid in self.find_unproven(vec![root]).await? {
            self.reveal(&cid);
            self.clone().search(FetchPurpose::Read).fetch(cid).await?;
        }
        Ok(())
    }
}
