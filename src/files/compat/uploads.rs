//! The upload protocol of pinfold 0.4 and older: the importer sends batches of blocks and closes its end, and
//! the holder replies with the number of blocks stored.

use crate::uploads::add::{BlockBatch, GcGuard};
use crate::FileService;
use pinfold_base::error::Result;
use pinfold_base::runtime::{self, boxed};
use pinfold_ipfs::Ipfs;
use pinfold_net::rpc::{Bidirectional, Call, Method};
use pinfold_peer::PEER_TIMEOUT;
use std::time::Duration;

pub(crate) const BLOCKS: Method<Bidirectional, Bidirectional> =
    Method::of_holders("cluster.blocks", PEER_TIMEOUT);
/// How long the blocks are protected from garbage collection. The importer does not report when it has pinned
/// them.
const HOLD_TIME: Duration = Duration::from_secs(600);

/// The holder's side of [`BLOCKS`].
#[boxed]
pub(crate) async fn serve(service: &FileService, ipfs: &dyn Ipfs, call: &mut Call) -> Result<()> {
    let hold = GcGuard::begin(service).await?;
    let mut writer = hold.writer(ipfs);
    while let Some(batch) = call.recv::<BlockBatch>().await? {
        if !batch.0.is_empty() {
            writer.write(batch.into_blocks()?).await?;
        }
    }
    let stored = writer.finish().await?;
    runtime::spawn(async move {
        runtime::sleep(HOLD_TIME).await;
        drop(hold);
    })
    .detach();
    call.send(&stored).await
}
