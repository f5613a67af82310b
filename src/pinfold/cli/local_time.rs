//! Times in the user's time zone.

use pinfold_base::clock::Timestamp;
use time::{OffsetDateTime, UtcOffset};

const DAY: i64 = 86_400;

/// Seconds ahead of UTC at a Unix time.
pub(super) fn offset(at: i64) -> i64 {
    let offset =
        OffsetDateTime::from_unix_timestamp(at).ok().and_then(|at| UtcOffset::local_offset_at(at).ok());
    offset.map_or(0, |offset| offset.whole_seconds().into())
}

/// The last second of a day, which is given by its start in UTC.
pub(super) fn end_of_day(day: Timestamp) -> Timestamp {
    let wall = day.secs + DAY - 1;
    // The offset may change on that day.
    Timestamp::from_secs(wall - offset(wall - offset(wall)))
}

/// `2027-08-01 23:59:59`
pub(super) fn plain(time: Timestamp) -> String {
    Timestamp::from_secs(time.secs + offset(time.secs)).plain()
}

/// `2027-08-01 23:59:59 UTC-07:00`
pub(super) fn with_zone(time: Timestamp) -> String {
    match offset(time.secs) / 60 {
        0 => format!("{} UTC", plain(time)),
        minutes => format!("{} UTC{:+03}:{:02}", plain(time), minutes / 60, minutes.abs() % 60),
    }
}
