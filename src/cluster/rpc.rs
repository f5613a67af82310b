//! What this peer answers the others, in one place; each file declares its own calls beside what they do.
//!
//! Only joining and founding are open to whoever got through the secret; everything else is for members.

use super::{
    add, amend, at_risk, clocks, content_key, files, holding, joining, peers, public, repin, repos, scrub,
    status, telling, vault, whereabouts, witness, Cluster,
};
use cid::Cid;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime;
use pinfold_net::rpc::Answers;
use std::time::Duration;

/// A peer that works on an answer, or has nothing to send yet, gives a sign of life this often: well
/// below the idle limit of the other end.
const SIGN_OF_LIFE: Duration = Duration::from_secs(10);

/// Where the files of this room say what they answer.
pub(super) type Calls<'r> = Answers<'r, Cluster>;

/// Lets the other peers ask.
pub(super) fn answer(cluster: &Cluster) {
    let calls = cluster.inner.rpc.answers(cluster.clone());
    for answers in [
        add::answers,
        amend::answers,
        at_risk::answers,
        clocks::answers,
        content_key::answers,
        files::answers,
        holding::answers,
        joining::answers,
        peers::answers,
        public::answers,
        repin::answers,
        repos::answers,
        scrub::answers,
        status::answers,
        telling::answers,
        vault::answers,
        whereabouts::answers,
        witness::answers,
    ] {
        answers(&calls);
    }
}

pub(super) fn cid_of(bytes: &[u8]) -> Result<Cid> {
    Cid::try_from(bytes).map_err(|e| Error::invalid(format!("a peer sent an invalid CID: {e}")))
}

pub(super) enum Next<T> {
    Item(T),
    /// Nothing for [`SIGN_OF_LIFE`].
    Beat,
    End,
}

/// The next item, but nothing for too long.
pub(super) async fn next_or_beat<T: Send>(items: &async_channel::Receiver<T>) -> Next<T> {
    let item = async { items.recv().await.map_or(Next::End, Next::Item) };
    smol::future::or(item, async {
        runtime::sleep(SIGN_OF_LIFE).await;
        Next::Beat
    })
    .await
}
