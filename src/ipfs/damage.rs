//! How a node reports damage to its peer, whether a read, a collection, a verification or the scrub found it.

use cid::Cid;
use parking_lot::RwLock;
use std::sync::Arc;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    /// The copy of this pin lacks a block, until [`super::Ipfs::repair`] succeeds.
    Pin(Cid),
    /// Blocks that were found damaged, and blocks that were stored again, since the last report.
    Blocks { found: u64, repaired: u64 },
}

pub type DamageSender = async_channel::Sender<Damage>;

/// Forwards reports to the listener, or drops them if there is none. Clones share the listener.
#[derive(Clone, Default)]
pub(super) struct DamageReporter(Arc<RwLock<Option<DamageSender>>>);

impl DamageReporter {
    pub(super) fn connect(&self, listener: DamageSender) {
        *self.0.write() = Some(listener);
    }

    pub(super) fn is_connected(&self) -> bool {
        self.0.read().is_some()
    }

    pub(super) async fn report(&self, damage: Damage) {
        let listener = self.0.read().clone();
        if let Some(listener) = listener {
            // A closed channel means that the peer is stopping.
            let _ = listener.send(damage).await;
        }
    }
}
