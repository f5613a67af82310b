//! Fields that ipfs-cluster may have copied from one pin to others.
//!
//! Its Raft mode decodes every log entry into the same object, and its encoding omits empty fields. So a pin
//! without an expiry inherits that of the previous pin, and passes it on. An export preserves the error, and
//! pins that should be permanent then expire.
//!
//! Fields are compared individually, because a pin may have its own name but another pin's expiry. The
//! symptom is the same expiry, to the second, on pins created at different times; likewise for origins and
//! updates. Identical metadata is common, so it is reported only together with another symptom. The original
//! pin cannot be identified, since it may be gone, and a leaked value looks the same as an intended one, so
//! the user has to decide.

use crate::Pin;
use sha2::{Digest as _, Sha256};
use std::collections::HashMap;

/// Most distinct values tracked per field, at about 40 bytes each. Further ones are not checked.
const MAX_COMPARED: usize = 250_000;

/// The pins that have one value of a field.
#[derive(Clone, Debug, PartialEq, Eq)]
struct SharedValue {
    /// When one of them was made, in seconds.
    made: i64,
    /// Whether all were created in that second, which suggests a single command.
    together: bool,
    pins: u64,
}

/// The values of one field.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct FieldValues(HashMap<u64, SharedValue>);

impl FieldValues {
    fn observe(&mut self, value: u64, made: i64) {
        if self.0.len() >= MAX_COMPARED && !self.0.contains_key(&value) {
            return;
        }
        let sharing = self.0.entry(value).or_insert(SharedValue { made, together: true, pins: 0 });
        sharing.together &= made == sharing.made;
        sharing.pins += 1;
    }

    /// Counts the pins that share their value with a pin created at another time.
    fn copies(&self) -> u64 {
        self.0.values().filter(|sharing| !sharing.together).map(|sharing| sharing.pins).sum()
    }
}

/// Examines pins one at a time, in any order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeakDetector {
    expiry: FieldValues,
    metadata: FieldValues,
    origins: FieldValues,
    update: FieldValues,
}

impl LeakDetector {
    pub(super) fn observe(&mut self, pin: &Pin) {
        let made = pin.timestamp.secs;
        if !pin.expire_at.is_zero() {
            self.expiry.observe(pin.expire_at.secs.unsigned_abs(), made);
        }
        if !pin.metadata.is_empty() {
            let pairs = pin.metadata.iter().flat_map(|(key, value)| [key.as_bytes(), value.as_bytes()]);
            self.metadata.observe(fingerprint(pairs), made);
        }
        if !pin.origins.is_empty() {
            self.origins.observe(fingerprint(pin.origins.iter().map(AsRef::as_ref)), made);
        }
        if let Some(source) = pin.pin_update {
            self.update.observe(fingerprint([&*source.to_bytes()]), made);
        }
    }

    /// Whether there is an expiry that may be a copy.
    pub fn has_expiries(&self) -> bool {
        self.expiry.copies() > 0
    }

    /// Whether the expiry of a pin may be a copy of another one's.
    pub fn is_copied_expiry(&self, pin: &Pin) -> bool {
        let sharing = self.expiry.0.get(&pin.expire_at.secs.unsigned_abs());
        !pin.expire_at.is_zero() && sharing.is_some_and(|sharing| !sharing.together)
    }

    /// The other fields that may have leaked, each with the number of affected pins.
    pub fn others(&self) -> Vec<(&'static str, u64)> {
        let rare = [("origins", self.origins.copies()), ("pin_update", self.update.copies())];
        let is_sure = self.has_expiries() || rare.iter().any(|(_, copies)| *copies > 0);
        let metadata = Some(("metadata", self.metadata.copies())).filter(|_| is_sure);
        rare.into_iter().chain(metadata).filter(|(_, copies)| *copies > 0).collect()
    }
}

fn fingerprint<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> u64 {
    let mut hash = Sha256::new();
    for part in parts {
        hash.update((part.len() as u64).to_be_bytes());
        hash.update(part);
    }
    u64::from_be_bytes(hash.finalize()[..8].try_into().expect("eight of 32 bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use cid::Cid;
    use pinfold_base::clock::Timestamp;

    fn pin(name: &str, made: i64, expires: i64) -> Pin {
        let mut pin = Pin::new(Cid::default(), Timestamp::from_secs(made));
        pin.name = name.into();
        if expires > 0 {
            pin.expire_at = Timestamp::from_secs(expires);
        }
        pin
    }

    #[test]
    fn an_expiry_is_compared_whatever_else_the_pins_have() {
        let pins =
            [pin("b", 20, 900), pin("a", 10, 900), pin("c", 30, 900), pin("own", 40, 901), pin("", 50, 0)];
        let mut leaks = LeakDetector::default();
        pins.iter().for_each(|pin| leaks.observe(pin));
        assert!(leaks.has_expiries());
        let copied: Vec<&str> =
            pins.iter().filter(|pin| leaks.is_copied_expiry(pin)).map(|pin| pin.name.as_str()).collect();
        assert_eq!(copied, ["b", "a", "c"]);
        assert!(leaks.others().is_empty());
    }

    #[test]
    fn what_one_command_pins_may_end_together() {
        let mut leaks = LeakDetector::default();
        [pin("a", 10, 900), pin("b", 10, 900)].iter().for_each(|pin| leaks.observe(pin));
        assert!(!leaks.has_expiries());
    }

    #[test]
    fn metadata_alone_gives_nothing_away() {
        let tagged = |made, expires| {
            let mut pin = pin("", made, expires);
            pin.metadata.insert("k".into(), "v".into());
            pin
        };
        let mut leaks = LeakDetector::default();
        [tagged(1, 0), tagged(2, 0)].iter().for_each(|pin| leaks.observe(pin));
        assert!(leaks.others().is_empty());
        [tagged(3, 900), tagged(4, 900)].iter().for_each(|pin| leaks.observe(pin));
        assert_eq!(leaks.others(), [("metadata", 4)]);
    }
}
