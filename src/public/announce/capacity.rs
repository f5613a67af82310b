//! Estimates how many keys a board can keep announced among 10,000 live DHT servers and 5,000 dead ones.
//!
//! The counts per round come from the simulation in `survey/tests.rs`.

use super::journal::ROUND_SECS;
use super::survey::REPLICATION;
use pinfold_net::public::DIALS_PER_QUERY;

/// What a round takes when it has keys for every server, if each dead one has two addresses to try.
pub(super) const DIALS_PER_ROUND: u64 = 22_000;
pub(super) const REQUESTS_PER_ROUND: u64 = 30_000;
/// Bytes sent for a handshake with identify, for a request without records, and for a record with two
/// addresses.
const DIAL_BYTES: u64 = 1_000;
const REQUEST_BYTES: u64 = 200;
const RECORD_BYTES: u64 = 113;
/// Each announced key takes 8 bytes of memory.
pub(super) const MAX_KEYS: usize = 2_000_000;

/// The keys that can be kept announced with half of the allowed new connections.
pub(super) fn by_connections(per_minute: u32) -> usize {
    match u64::from(per_minute) * ROUND_SECS as u64 / 60 / 2 {
        DIALS_PER_ROUND.. => MAX_KEYS,
        dials => dials as usize / DIALS_PER_QUERY,
    }
}

/// The keys that can be kept announced with half of the daily upload.
pub(super) fn by_traffic(daily_upload: u64) -> usize {
    let budget = daily_upload / 2 / 24 * (ROUND_SECS as u64 / 3_600);
    let records = REPLICATION as u64 * RECORD_BYTES;
    let one_by_one = budget / (records + DIALS_PER_QUERY as u64 * (DIAL_BYTES + REQUEST_BYTES));
    let swept =
        budget.saturating_sub(DIALS_PER_ROUND * DIAL_BYTES + REQUESTS_PER_ROUND * REQUEST_BYTES) / records;
    swept.max(one_by_one).min(MAX_KEYS as u64) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_defaults_allow_about_a_million_keys() {
        assert_eq!([30, 240].map(by_connections), [396, MAX_KEYS]);
        assert!((950_000..1_050_000).contains(&by_traffic(5_000_000_000)));
        assert_eq!([0, 10_000_000, u64::MAX].map(by_traffic), [0, 73, MAX_KEYS]);
    }
}
