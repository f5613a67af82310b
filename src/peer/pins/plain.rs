//! Caches which pins have a plain claim or a request, so that listing those few need not read the pins of all
//! files.

use super::PinService;
use crate::rpc::cid_of;
use pinfold_base::error::Result;
use pinfold_base::runtime::{self, boxed};
use pinfold_state::{Pin, PinReader};
use std::sync::Arc;

const MAX_REMEMBERED: usize = 5_000;

/// The journal's change count, and the pins' keys as of then. More than `MAX_REMEMBERED` keys means too many
/// to cache.
pub(super) type PlainPins = parking_lot::Mutex<Option<(u64, Vec<Vec<u8>>)>>;

impl PinService {
    /// The pins with a plain claim or a request; `None` if there are many.
    #[boxed]
    pub async fn plain_pins(self: &Arc<Self>) -> Result<Option<Vec<Pin>>> {
        let service = self.clone();
        runtime::unblock(move || {
            let (pins, mut known) = (PinReader::new(service.local.state.clone()), service.plain.lock());
            let changes = service.local.consensus.journal().plain_changes();
            let keys = match known.take().filter(|(at, _)| *at == changes) {
                Some((_, keys)) => keys,
                None => {
                    let plain = pins.iter().filter(|pin| !pin.as_ref().is_ok_and(Pin::is_only_filed));
                    plain
                        .map(|pin| Ok(cid::key(&pin?.cid)))
                        .take(MAX_REMEMBERED + 1)
                        .collect::<Result<_>>()?
                }
            };
            let (_, keys) = known.insert((changes, keys));
            let found = keys.iter().filter_map(|key| cid_of(key).and_then(|cid| pins.get(&cid)).transpose());
            (keys.len() <= MAX_REMEMBERED).then(|| found.collect()).transpose()
        })
        .await
    }
}
