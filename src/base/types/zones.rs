//! Zones: boards that can be lost together, such as those in one house.

use crate::clock::Timestamp;
use crate::error::{Error, Result};
use serde::{Deserialize, Serialize};

/// The zone of a board that was given none.
pub const HOME_ZONE: &str = "home";
const MINUTES_PER_DAY: u16 = 24 * 60;

/// `/zones/limit`. Part of the replicated state: this type is its own encoding.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ZoneLimit {
    /// The limit on content transferred into and out of a zone.
    pub bytes_per_second: Option<u64>,
    /// Start and end of the daily period without a limit, in minutes after midnight UTC.
    pub except: Option<(u16, u16)>,
}

impl ZoneLimit {
    /// Below it, the largest block would not arrive within Bitswap's time limits.
    pub const MIN_RATE: u64 = 50_000;

    pub fn check(&self) -> Result<()> {
        if self.bytes_per_second.is_some_and(|rate| rate < Self::MIN_RATE) {
            return Err(Error::invalid("the limit is too low to carry a block in time: give at least 50kB per second, which is 0.4Mbit"));
        }
        if self.except.is_some_and(|(from, until)| from == until || from.max(until) >= MINUTES_PER_DAY) {
            return Err(Error::invalid(
                "the hours without a limit are not a valid time range: give two different times",
            ));
        }
        Ok(())
    }

    pub fn rate_at(&self, now: Timestamp) -> Option<u64> {
        let since = |from: u16, minute: i64| (minute - i64::from(from)).rem_euclid(MINUTES_PER_DAY.into());
        let is_lifted =
            self.except.is_some_and(|(from, until)| since(from, now.secs / 60) < since(from, until.into()));
        self.bytes_per_second.filter(|_| !is_lifted)
    }
}

/// Whether one zone has more than half of the voters, given the zone of each.
pub fn has_local_majority(voters: &[&str]) -> bool {
    voters.is_empty()
        || voters.iter().any(|zone| 2 * voters.iter().filter(|other| *other == zone).count() > voters.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hours_without_a_limit_may_span_midnight() {
        let limit = ZoneLimit { bytes_per_second: Some(1), except: Some((22 * 60, 6 * 60)) };
        let rates = [21, 22, 24 + 5, 24 + 6].map(|hour| limit.rate_at(Timestamp::from_secs(hour * 3_600)));
        assert_eq!(rates, [Some(1), None, None, Some(1)]);
    }
}
