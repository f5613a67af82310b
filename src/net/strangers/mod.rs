//! What a host needs on the public network, where no peer can be trusted: limits, and the DHT.

mod backlog;
mod dht;
mod gate;
mod records;

pub(super) use backlog::Metered;
pub use backlog::{Backlog, Charge};
pub(super) use dht::{kademlia, Dht, Kademlia};
pub use dht::{Finding, Order, Query};
pub use gate::{ip_of, is_global, Gate};
pub use records::Validator;

use std::sync::Arc;

/// Shared by a public host's transport and swarm, and by whoever started it.
#[derive(Clone)]
pub struct Strangers {
    pub gate: Arc<Gate>,
    pub backlog: Arc<Backlog>,
    pub validator: Validator,
}
