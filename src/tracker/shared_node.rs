//! The members that use the same IPFS daemon as this peer. A daemon has one pin for each CID, so an unpin here would
//! end their copies too. The list is a file, because such a member may be off when this peer starts.

use super::fingerprints::{Fingerprint, FingerprintFile};
use super::runner::Inner;
use super::Tracker;
use libp2p::PeerId;
use pinfold_base::error::Result;
use pinfold_base::runtime;
use pinfold_state::Pin;

/// In the folder of the log. It exists, even if empty, once the daemon has been shared.
pub const FILE: &str = "shared-node";

fn fingerprint(peer: &PeerId) -> Fingerprint {
    Fingerprint::of(&peer.to_bytes())
}

impl Tracker {
    /// Records whether a member uses our IPFS daemon.
    pub async fn note_shared_node(&self, peer: PeerId, is_shared: bool) -> Result<()> {
        let Some(file) = self.inner.sharing_peers() else { return Ok(()) };
        runtime::unblock(move || {
            let (mut peers, peer) = (file.read()?, fingerprint(&peer));
            if peers.contains(&peer) == is_shared {
                return Ok(());
            }
            peers.retain(|known| *known != peer);
            peers.extend(is_shared.then_some(peer));
            file.replace(&peers)
        })
        .await
    }
}

impl Inner {
    /// `None` for the embedded node, which no other peer can use.
    fn sharing_peers(&self) -> Option<FingerprintFile> {
        self.shared_node.clone().filter(|_| self.ipfs.embedded().is_none() && self.ipfs.away().is_none())
    }

    /// A holder of this pin that uses our IPFS daemon too.
    pub(super) async fn sharing_holder(&self, pin: Option<Pin>) -> Result<Option<PeerId>> {
        let Some((pin, file)) = pin.zip(self.sharing_peers()) else { return Ok(None) };
        let peers = runtime::unblock(move || file.read()).await?;
        Ok(pin.allocations.into_iter().find(|holder| peers.contains(&fingerprint(holder))))
    }
}
