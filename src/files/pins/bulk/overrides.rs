//! How the options of an import change an existing pin.

use pinfold_peer::pins::amend::PROVISIONAL_KEY;
use pinfold_peer::pins::options::PinOptions;
use pinfold_state::{ClaimShare, Pin};

/// `old`, with the values of `wanted` for the options that were given. Values that appear only in the list
/// are ignored, because lists know less about a pin than the cluster does.
pub(super) fn apply(old: &Pin, wanted: &Pin, options: &PinOptions) -> Pin {
    let mut pin = old.clone();
    if !options.keep.name {
        pin.name.clone_from(&wanted.name);
    }
    if !options.keep.replication_min {
        pin.replication_min = wanted.replication_min;
    }
    if !options.keep.replication_max {
        pin.replication_max = wanted.replication_max;
    }
    if !options.origins.is_empty() {
        pin.origins.clone_from(&wanted.origins);
    }
    if options.expire_at.is_some() {
        pin.expire_at = wanted.expire_at;
    }
    let given = wanted.metadata.iter().filter(|(key, _)| options.metadata.contains_key(*key));
    pin.metadata.extend(given.map(|(key, value)| (key.clone(), value.clone())));
    pin
}

/// Gives the name, metadata and copies of a `saved` pin to a new plain pin that was made from the record of other claims.
/// It takes no public mark, which may have ended here, and no fewer copies than those claims have.
pub(super) fn describe_new_pin(pin: &mut Pin, saved: &Pin, options: &PinOptions) {
    if !saved.name.is_empty() {
        pin.name.clone_from(&saved.name);
    }
    pin.metadata.clone_from(&saved.metadata);
    pin.metadata.remove(PROVISIONAL_KEY);
    let mut copies = pin.factors().highest(saved.factors());
    // The content is here, so too few boards are no reason to refuse the line.
    if !options.accepts_fewer && copies.0 > 0 {
        copies.0 = pin.replication_min;
    }
    ClaimShare { copies, public: saved.private_mark() }.describe(pin);
}
