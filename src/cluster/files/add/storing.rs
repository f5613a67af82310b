//! Blocks on their way to the holders of a pin, for callers that run the importer themselves.

use super::holder::Committing;
use super::Spread;
use crate::files::FileService;
use crate::PinOptions;
use cid::Cid;
use libp2p::PeerId;
use pinfold_base::error::Result;
use pinfold_ipfs::unixfs::BlockSink;
use pinfold_state::Pin;
use std::sync::Arc;

pub(crate) struct Storing {
    service: Arc<FileService>,
    options: Box<PinOptions>,
    allocations: Vec<PeerId>,
    spread: Box<Spread>,
}

impl Storing {
    pub(crate) async fn begin(service: &Arc<FileService>, options: PinOptions) -> Result<Storing> {
        let (holders, allocations) = service.holders(&options, false).await?;
        let spread = Box::new(service.spread(&holders, &allocations, service.needs(&options))?);
        Ok(Storing { service: service.clone(), options: Box::new(options), allocations, spread })
    }

    /// For blocks that belong with those of a pin: they go to its holders, and to nobody else.
    pub(crate) fn beside(service: &Arc<FileService>, pin: &Pin) -> Result<Storing> {
        let mut holders = service.metrics.alive();
        holders.retain(|peer| pin.is_allocated_to(peer));
        let options = Box::new(PinOptions::of(pin.clone()));
        let spread = Box::new(service.spread(&holders, &[], service.needs(&options))?);
        Ok(Storing { service: service.clone(), options, allocations: pin.allocations.clone(), spread })
    }

    pub(crate) fn sink(&mut self) -> &mut dyn BlockSink {
        &mut *self.spread
    }

    /// Waits until the blocks are durable; the pin for them, and what keeps them until it is committed.
    pub(crate) async fn finish(self, root: Cid) -> Result<(Pin, Committing)> {
        let stored = Box::pin(self.spread.finish()).await?;
        let mut pin =
            Pin { allocations: self.allocations, ..self.service.pins.described(root, &self.options)? };
        stored.correct(&mut pin.allocations);
        Ok((pin, Committing::new(&self.service, stored)))
    }
}
