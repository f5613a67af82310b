//! Times in the user's time zone.

use pinfold_base::clock::Timestamp;
use time::{OffsetDateTime, UtcOffset};

const DAY: i64 = 86_400;
const MINUTES_PER_DAY: i64 = 24 * 60;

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

/// Minutes after midnight UTC, for `22:30` in a time zone that is `offset` minutes ahead.
pub(super) fn utc_minute(time: &str, offset: i64) -> Option<u16> {
    let (hour, minute) = time.trim().split_once(':').unwrap_or((time.trim(), "0"));
    let (hour, minute) = (i64::from(hour.parse::<u8>().ok()?), i64::from(minute.parse::<u8>().ok()?));
    let local = Some(hour * 60 + minute).filter(|local| minute < 60 && *local <= MINUTES_PER_DAY)?;
    Some((local - offset).rem_euclid(MINUTES_PER_DAY) as u16)
}

/// The reverse of [`utc_minute`].
pub(super) fn time_of_day(minute: u16, offset: i64) -> String {
    let local = (i64::from(minute) + offset).rem_euclid(MINUTES_PER_DAY);
    format!("{:02}:{:02}", local / 60, local % 60)
}
