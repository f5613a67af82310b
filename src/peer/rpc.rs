//! Helpers for the RPCs between peers. Each file declares its calls beside their handlers, and each service
//! registers its own when it starts.
//!
//! Only the joining, founding and lineage calls are open to anyone with the cluster secret; all others are
//! for members.

use cid::Cid;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime;
use pinfold_net::rpc::HandlerRegistry;
use std::sync::Arc;
use std::time::Duration;

/// A peer with nothing to send yet sends a keep-alive this often, well within the other end's idle timeout.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);

/// Where a service registers its RPC handlers.
pub type Handlers<'r, Service> = HandlerRegistry<'r, Arc<Service>>;

pub fn cid_of(bytes: &[u8]) -> Result<Cid> {
    Cid::try_from(bytes).map_err(|e| Error::invalid(format!("a peer sent an invalid CID: {e}")))
}

pub enum NextItem<T> {
    Item(T),
    /// Nothing for [`KEEP_ALIVE_INTERVAL`].
    Beat,
    End,
}

/// The next item, or a keep-alive if none arrives in time.
pub async fn next_or_beat<T: Send>(items: &async_channel::Receiver<T>) -> NextItem<T> {
    let item = async { items.recv().await.map_or(NextItem::End, NextItem::Item) };
    smol::future::or(item, async {
        runtime::sleep(KEEP_ALIVE_INTERVAL).await;
        NextItem::Beat
    })
    .await
}
