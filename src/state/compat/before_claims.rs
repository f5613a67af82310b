//! How a pin is released in clusters before [`version::CLAIMS`](crate::version::CLAIMS).

use crate::store::Table;
use crate::transaction::{ApplyResult, Transaction};
use crate::tree::Lookup as _;
use crate::{Event, Pin};
use pinfold_base::clock::Timestamp;
use std::sync::Arc;

/// Stores the pin if anything still needs it, and removes it otherwise.
pub(crate) fn store_or_remove(txn: &mut Transaction, mut pin: Pin) -> ApplyResult<Event> {
    if pin.only_requested {
        // Do not keep the name, metadata and expiry of the claim that ended.
        if let Some(first) = pin.requests.first() {
            pin.name.clone_from(&first.name);
            pin.metadata.clone_from(&first.metadata);
        } else if !txn.needs(&pin.cid)? {
            txn.put(Table::Pins, pin.cid.to_bytes(), None)?;
            return Ok(Event::Unpinned(Arc::new(pin)));
        }
        pin.expire_at = Timestamp::ZERO;
    }
    txn.put_pin(&pin)?;
    Ok(Event::Moved(Arc::new(pin)))
}
