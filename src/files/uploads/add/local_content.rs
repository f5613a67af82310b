//! Pins what a client has put into the IPFS node of this peer, once as many boards have it as after any upload.

use super::BlockUpload;
use crate::dag::TimeoutGetter;
use crate::FileService;
use async_trait::async_trait;
use bytes::Bytes;
use cid::Cid;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::types::{PinMode, Shortfall};
use pinfold_ipfs::unixfs::{links_of, BlockGetter};
use pinfold_ipfs::{copy_dag, is_unsupported, IpfsPin, LocalPinOutcome, OnMissingBlock};
use pinfold_peer::pins::options::PinOptions;
use pinfold_state::Pin;
use std::sync::Arc;

impl FileService {
    /// This peer keeps a copy if it may hold any. A pin that is there already keeps its options.
    pub(crate) async fn pin_local_content(
        self: &Arc<Self>,
        cid: Cid,
        uploaded: PinMode,
    ) -> Result<Option<Shortfall>> {
        self.local.check_writable()?;
        self.pins.note_uploaded([&cid]);
        let mut options = PinOptions { user_allocations: vec![self.local.me], ..PinOptions::default() };
        let mode = self.check_kubo_has(&cid, uploaded).await?;
        if self.local.holder_ids().len() < 2 {
            let pin = self.pins.pin(cid, self.pins.options_of(&cid, options)?).await?;
            return self.pin_in_kubo(&pin, mode).await.map(|()| None);
        }
        if let Some(pin) = self.local.find(&cid)?.filter(|pin| !pin.allocations.is_empty()) {
            options.user_allocations = pin.allocations;
        }
        let planned = PinOptions {
            user_allocations: options.user_allocations.clone(),
            ..self.pins.options_of(&cid, options.clone())?
        };
        let mut upload = BlockUpload::from_here(self, planned).await?;
        match copy_dag(&*self.uploaded_blocks().await?, cid, uploaded, upload.sink()).await {
            // The other holders fetch such content.
            Err(error) if self.local.ipfs.embedded().is_none() && is_unsupported(&error) => {}
            copied => copied?,
        }
        let (placed, pending) = upload.finish(cid).await?;
        options.user_allocations = placed.allocations;
        let pin = self.pins.pin(cid, self.pins.options_of(&cid, options)?).await?;
        let shortfall = pending.shortfall;
        pending.done();
        self.pin_in_kubo(&pin, mode).await.map(|()| shortfall)
    }

    /// Has Kubo pin what was uploaded now, since a collection on Kubo itself could come before the tracker's turn.
    async fn pin_in_kubo(&self, pin: &Pin, mode: PinMode) -> Result<()> {
        let (ipfs, cid) = (&self.local.ipfs, &pin.cid);
        if ipfs.embedded().is_some()
            || ipfs.is_cluster().await?
            || ipfs.pin_state(cid).await? == IpfsPin::Recursive
        {
            return Ok(());
        }
        if pin.is_allocated_to(&self.local.me) {
            self.pin_as_holder(cid, mode).await?;
        }
        if mode == PinMode::Direct {
            self.pins.note_uploaded_root(*cid).await?;
        }
        Ok(())
    }

    async fn pin_as_holder(&self, cid: &Cid, mode: PinMode) -> Result<()> {
        let is_whole = match self.local.tracker().pin_if_here(cid, mode, OnMissingBlock::Wait).await? {
            LocalPinOutcome::Pinned | LocalPinOutcome::Recorded => true,
            // A collection may still be on its way to these blocks.
            LocalPinOutcome::TimedOut => false,
            LocalPinOutcome::DiskError => {
                return Err(Error::ipfs(format!(
                    "the cluster has pinned {cid}, but Kubo has not, because its disk is or was full or failing: check that \
                     disk, restart Kubo, and upload it again"
                )));
            }
            // If Kubo has had another reason, the pin's status shows it.
            LocalPinOutcome::Refused => match self.local.ipfs.verify(cid, mode).await {
                Err(error) if is_unsupported(&error) => true,
                verified => verified?,
            },
        };
        if is_whole {
            return Ok(());
        }
        Err(Error::ipfs(format!(
            "the cluster has pinned {cid}, but Kubo has not, perhaps because of a garbage collection there: upload it again \
             after that"
        )))
    }

    async fn uploaded_blocks(&self) -> Result<Arc<dyn BlockGetter>> {
        // The proxy may have sent the blocks to another board of a lower cluster than the one that answers here.
        let blocks = if self.local.ipfs.is_cluster().await? {
            Arc::new(TimeoutGetter(self.local.ipfs.block_reader(true)?))
        } else {
            self.local.ipfs.block_reader(false)?
        };
        Ok(if self.local.ipfs.embedded().is_some() { blocks } else { Arc::new(KuboBlocks(blocks)) })
    }

    /// Refuses a root that Kubo has damaged or collected. Returns the mode in which Kubo can pin the upload at once: what
    /// a single block links to need not be here, so the tracker makes that pin recursive later.
    async fn check_kubo_has(&self, cid: &Cid, uploaded: PinMode) -> Result<PinMode> {
        if self.local.ipfs.embedded().is_some() {
            return Ok(uploaded);
        }
        let is_leaf = match self.uploaded_blocks().await?.get(cid).await {
            Err(error) if is_unsupported(&error) => false,
            block => links_of(cid, &block?).is_ok_and(|links| links.is_empty()),
        };
        Ok(if is_leaf { PinMode::Recursive } else { uploaded })
    }
}

/// Kubo keeps a damaged block when it gets that block again. Such damage must not pass for [`is_unsupported`] content.
struct KuboBlocks(Arc<dyn BlockGetter>);

#[async_trait]
impl BlockGetter for KuboBlocks {
    async fn get(&self, cid: &Cid) -> Result<Bytes> {
        match self.0.get(cid).await {
            Err(error) if error.kind() == Kind::Corrupt => Err(Error::ipfs(format!(
                "Kubo has a damaged copy of {cid}: run `pinfold scrub --wait`; if that finds nothing, remove any pin of \
                 it with `pinfold pin rm`, delete it in Kubo with `ipfs block rm`, and upload it again"
            ))),
            read => read,
        }
    }
}
