//! What the calls between peers share. Each file declares its own calls beside what they do, and each service registers its own
//! when it starts.
//!
//! Only joining and founding are open to whoever got through the secret; everything else is for members.

use cid::Cid;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime;
use pinfold_net::rpc::HandlerRegistry;
use std::sync::Arc;
use std::time::Duration;

/// A peer that works on an answer, or has nothing to send yet, gives a sign of life this often: well
/// below the idle limit of the other end.
const SIGN_OF_LIFE: Duration = Duration::from_secs(10);

/// Where a service registers its answers.
pub(super) type Handlers<'r, Service> = HandlerRegistry<'r, Arc<Service>>;

pub(super) fn cid_of(bytes: &[u8]) -> Result<Cid> {
    Cid::try_from(bytes).map_err(|e| Error::invalid(format!("a peer sent an invalid CID: {e}")))
}

pub(super) enum NextItem<T> {
    Item(T),
    /// Nothing for [`SIGN_OF_LIFE`].
    Beat,
    End,
}

/// The next item, but nothing for too long.
pub(super) async fn next_or_beat<T: Send>(items: &async_channel::Receiver<T>) -> NextItem<T> {
    let item = async { items.recv().await.map_or(NextItem::End, NextItem::Item) };
    smol::future::or(item, async {
        runtime::sleep(SIGN_OF_LIFE).await;
        NextItem::Beat
    })
    .await
}
