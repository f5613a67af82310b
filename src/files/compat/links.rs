//! Share links of releases before 0.12, which are stored in a list instead of the file tree. The leader
//! converts them to entries once the cluster has claims.

use pinfold_base::clock::Timestamp;
use pinfold_base::error::Result;
use pinfold_base::runtime::boxed;
use pinfold_peer::local::LocalPeer;
use pinfold_state::{links, Command, LinkChange, ShareLink};

#[boxed]
pub(crate) async fn create(local: &LocalPeer, link: ShareLink) -> Result<()> {
    local.consensus.propose(Command::Link(LinkChange::Give(link))).await.map(drop)
}

#[boxed]
pub(crate) async fn revoke(local: &LocalPeer, id: u64) -> Result<()> {
    local.consensus.propose(Command::Link(LinkChange::TakeBack(id))).await.map(drop)
}

/// The link with this id, even if it has expired.
pub(crate) fn find(local: &LocalPeer, id: u64) -> Result<Option<ShareLink>> {
    Ok(links(&*local.state)?.into_iter().find(|link| link.id == id))
}

/// The links that have not expired, oldest first.
pub(crate) fn unexpired(local: &LocalPeer) -> Result<Vec<ShareLink>> {
    let now = Timestamp::now();
    Ok(links(&*local.state)?.into_iter().filter(|link| now < link.until).collect())
}
