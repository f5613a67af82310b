//! Follows a name on the public network. The board makes the delta itself, from blocks that it fetches there.

use super::delta::{DeltaSender, FileOrigin};
use super::folders::{index_in, FILES};
use super::index::{check_extent, Index};
use super::storage::WorkingUpload;
use super::update::{OfferedVersion, Update};
use super::{foreign, MirrorService, UpdateOutcome};
use crate::PublicNetwork;
use async_trait::async_trait;
use bytes::Bytes;
use cid::Cid;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::content::{ContentPath, ContentRoot};
use pinfold_base::runtime;
use pinfold_base::runtime::boxed;
use pinfold_ipfs::unixfs::hash::inline_content;
use pinfold_ipfs::unixfs::{BlockGetter, BlockSink as _};
use pinfold_ipfs::{unixfs, Block};
use pinfold_net::rpc::Method;
use pinfold_peer::rpc::Handlers;
use pinfold_public::names::canonical;
use pinfold_public::{ipns, MirrorSearch};
use pinfold_state::tree::mirrors::{MirrorStage, ResolvedName};
use pinfold_state::tree::EntryId;
use std::sync::Arc;
use std::time::Duration;

const MAX_NAMES: usize = 8;
const MAX_FETCH_TIME: Duration = Duration::from_secs(60);

/// Updates this mirror on the callee.
pub(super) const UPDATE: Method<EntryId, UpdateOutcome> =
    Method::of_holders("mirrors.update", Duration::from_secs(24 * 3_600));

pub(super) fn answers(calls: &Handlers<'_, MirrorService>) {
    calls.one(&UPDATE, |service, _, id| Box::pin(service.poll(id)));
}

fn check_marked(network: &PublicNetwork, mirror: EntryId) -> Result<()> {
    network.is_marked(mirror)?.then_some(()).ok_or_else(|| Error::conflict("the mirror is private, and the public network would learn what it asks for: mark it public, or take it offline"))
}

/// Never reads the store.
struct PublicBlocks {
    search: MirrorSearch,
    network: Arc<PublicNetwork>,
    mirror: EntryId,
    timeout: Duration,
}

#[async_trait]
impl BlockGetter for PublicBlocks {
    async fn get(&self, cid: &Cid) -> Result<Bytes> {
        if let Some(content) = inline_content(cid) {
            return Ok(Bytes::copy_from_slice(content));
        }
        check_marked(&self.network, self.mirror)?;
        let overdue = async {
            runtime::sleep(self.timeout).await;
            Err(Error::unavailable(format!(
                "nobody on the public network has provided {cid}: check that the source is online"
            )))
        };
        smol::future::or(self.search.fetch(*cid), overdue).await
    }
}

impl Update<'_> {
    /// Also returns the CID that the names lead to, and the path below it.
    #[boxed]
    async fn resolve(&self) -> Result<(OfferedVersion, Cid, ContentPath)> {
        let mut offered =
            OfferedVersion { resolution: Vec::new(), record: Vec::new(), is_news: true, is_polled: true };
        let mut path =
            ContentPath { root: ContentRoot::Ipns(self.mirror.settings.name.clone()), names: Vec::new() };
        while offered.resolution.len() <= MAX_NAMES {
            let name = match path.root {
                ContentRoot::Ipns(name) => canonical(&name)?,
                ContentRoot::Ipfs(root) | ContentRoot::Ipld(root) => return Ok((offered, root, path)),
            };
            // The cluster's own names may point to private content, so only the network is asked.
            let target = self.service.network.public_node()?.look_up_uncached(&name).await?;
            let sequence = ipns::parse(&name).map(|key| ipns::sequence(&key, &target.record)).transpose()?;
            let next = ContentPath::parse(&target.value)
                .map_err(|why| Error::invalid(format!("/ipns/{name} points to an invalid path: {why}")))?;
            path = ContentPath { root: next.root, names: [next.names, path.names].concat() };
            if offered.resolution.is_empty() {
                offered.record = target.record;
            }
            offered.resolution.push(ResolvedName { name, sequence, value: target.value });
        }
        Err(Error::invalid(format!(
            "more than {MAX_NAMES} names point to each other: mirror the last of them"
        )))
    }

    #[boxed]
    pub(super) async fn fetch_in_public(&mut self) -> Result<UpdateOutcome> {
        let (service, public_node) = (self.service, self.service.network.public_node()?);
        check_marked(&service.network, self.id)?;
        let (mut offered, root, path) = self.resolve().await?;
        // Without a connection, the record can only be the one that we keep as a DHT server.
        offered.is_news = offered.record.is_empty()
            || offered.record != self.mirror.record
            || !public_node.host().connected().is_empty();
        if let Some(outcome) = self.judge(&offered).await? {
            return Ok(outcome);
        }
        let blocks = Arc::new(PublicBlocks {
            timeout: public_node.settings.pin_timeout.min(MAX_FETCH_TIME),
            search: MirrorSearch::new(public_node, root),
            network: service.network.clone(),
            mirror: self.id,
        });
        let (origin, stored): (Arc<dyn BlockGetter>, _) =
            (Arc::new(FileOrigin { blocks: blocks.clone(), probe: root }), service.blocks()?);
        let mut upload = service.index_upload(self.id, self.index.as_ref())?;
        let index = match index_in(&blocks.get(&root).await?).filter(|_| path.names == [FILES]) {
            Some(index) => self.fetch_index(&*blocks, index, &mut upload).await?,
            None => {
                let old = self.index.as_ref().map(|old| old.entries(&stored));
                let is_old_whole =
                    self.mirror.stage == MirrorStage::Current && self.mirror.skipped.count == 0;
                foreign::write_index(
                    origin.clone(),
                    unixfs::resolve(&*blocks, &path).await?,
                    old,
                    is_old_whole,
                    &mut upload,
                )
                .await?
            }
        };
        let survey = self.accept(&offered, &index, upload).await?;
        let (receipt, own) = (survey.receipt.clone(), index.clone());
        let delta = DeltaSender::start(stored, origin, |mut sender| {
            Box::pin(async move { sender.send_files(&own, &receipt, Some(&own)).await })
        });
        self.complete(&offered, &index, survey, delta).await
    }

    #[boxed]
    async fn fetch_index(
        &self,
        blocks: &dyn BlockGetter,
        cid: Cid,
        upload: &mut WorkingUpload,
    ) -> Result<Index> {
        let (index, mut bytes) = (Index::parse(Block::hashed(cid, blocks.get(&cid).await?))?, 0);
        for cid in &index.cids() - &upload.known {
            let data = blocks.get(&cid).await?;
            bytes += data.len() as u64;
            check_extent(0, 0, bytes).and(self.check_limit(bytes))?;
            upload.put(Block::hashed(cid, data)).await?;
        }
        Ok(index)
    }
}
