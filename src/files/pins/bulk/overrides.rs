//! How the options of an import, and the other claims on a CID, change the pin of a line.

use pinfold_base::clock::Timestamp;
use pinfold_peer::pins::amend::PROVISIONAL_KEY;
use pinfold_peer::pins::check_expiry;
use pinfold_peer::pins::options::PinOptions;
use pinfold_state::{mark_in, ClaimShare, Pin};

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

/// Gives the name, metadata, expiry and copies of a `saved` pin to a new plain pin that was made from the record of other claims.
/// It takes no public mark, which may have ended here, and no fewer copies than those claims have.
pub(super) fn describe_new_pin(pin: &mut Pin, saved: &Pin) {
    if !saved.name.is_empty() {
        pin.name.clone_from(&saved.name);
    }
    pin.metadata.clone_from(&saved.metadata);
    pin.metadata.remove(PROVISIONAL_KEY);
    pin.expire_at = saved.expire_at;
    let copies = pin.factors().highest(saved.factors());
    ClaimShare { copies, public: saved.private_mark() }.describe(pin);
}

/// Takes the expiry off a saved plain pin that is to stand for its requests too. Its public mark must not outlast that expiry,
/// and becomes a private one, because the line of a public pin does not say whether its files are private.
pub(super) fn stand_for_requests(pin: &mut Pin, options: &PinOptions) {
    let is_private = pin.requests.iter().any(|request| mark_in(&request.metadata) == Some(false));
    let mark = pin.mark().map(|public| public && (options.is_public() || pin.has_public_request()));
    if check_expiry(pin).is_err() {
        (pin.name, pin.metadata) = Default::default();
    }
    pin.expire_at = Timestamp::ZERO;
    pin.set_mark(mark.or(is_private.then_some(false)));
}
