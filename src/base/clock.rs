//! Time as data: timestamps in pins and responses, durations in config files.
//!
//! Wall-clock time never decides anything that is replicated (a Pi's clock starts in 1970): it is read
//! here, put into a record as data, and only compared by the peer that proposes a command. Waiting is
//! done with monotonic timers (`crate::runtime`), never with a [`Timestamp`].

use crate::error::{Error, Result};
use serde::{de, Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use time::{format_description::well_known::Rfc3339, OffsetDateTime};

/// A point in time, to the nanosecond. Go's zero time (year 1) is [`Timestamp::ZERO`] and means "none".
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp {
    /// Seconds since 1970, UTC.
    pub secs: i64,
    /// Nanoseconds in the second, below 1,000,000,000.
    pub nanos: u32,
}

/// The program refuses to start this many seconds before 32-bit time overflows.
const MARGIN_SECS: i64 = 3_600;
/// Seconds from 1970 back to Go's zero time.
const ZERO_SECS: i64 = -62_135_596_800;
/// Seconds from 1970 to the end of the last year that RFC 3339 can write.
const LAST_SECS: i64 = 253_402_300_799;
/// Length of a formatted timestamp with nanoseconds.
const LONGEST: usize = 30;

impl Timestamp {
    /// `0001-01-01T00:00:00Z`: no time.
    pub const ZERO: Timestamp = Timestamp { secs: ZERO_SECS, nanos: 0 };
    /// A clock before this (2025-01-01) has not been set: boards without a battery start in 1970.
    pub const EARLIEST: Timestamp = Timestamp::from_secs(1_735_689_600);

    /// The day of this release.
    pub fn released() -> Self {
        Timestamp::parse(&format!("{}T00:00:00Z", crate::RELEASE.1)).unwrap_or(Timestamp::EARLIEST)
    }

    /// The wall clock, which may be wrong.
    pub fn now() -> Self {
        match SystemTime::now().duration_since(UNIX_EPOCH) {
            Ok(d) => Timestamp { secs: d.as_secs() as i64, nanos: d.subsec_nanos() },
            Err(_) => Timestamp { secs: 0, nanos: 0 },
        }
    }

    /// Checks that the current time is representable. With 32-bit seconds, std panics on dates after 2038.
    /// Called first at startup, so that a clock set far in the future gives a clear error instead.
    pub fn can_be_told() -> Result<()> {
        if usize::BITS >= 64 {
            return Ok(());
        }
        // Ask the kernel directly, since its clock does not overflow.
        let now = rustix::time::clock_gettime(rustix::time::ClockId::Realtime).tv_sec;
        within(now, i64::from(i32::MAX))
    }

    /// A time of whole seconds since 1970.
    pub const fn from_secs(secs: i64) -> Self {
        Timestamp { secs, nanos: 0 }
    }

    /// Whether this is "none".
    pub fn is_zero(self) -> bool {
        self == Self::ZERO
    }

    /// Truncates to whole seconds, as stored in the state.
    #[must_use]
    pub fn trunc(self) -> Self {
        Timestamp { secs: self.secs, nanos: 0 }
    }

    /// Nanoseconds since 1970, saturating.
    pub fn unix_nanos(self) -> i64 {
        self.secs.saturating_mul(1_000_000_000).saturating_add(i64::from(self.nanos))
    }

    pub fn from_unix_nanos(n: i64) -> Self {
        Timestamp { secs: n.div_euclid(1_000_000_000), nanos: n.rem_euclid(1_000_000_000) as u32 }
    }

    /// This time plus a duration, saturating.
    #[must_use]
    pub fn plus(self, d: Duration) -> Self {
        let nanos = self.nanos + d.subsec_nanos();
        let carry = i64::from(nanos / 1_000_000_000);
        let secs = i64::try_from(d.as_secs()).unwrap_or(i64::MAX / 4);
        Timestamp { secs: self.secs.saturating_add(secs).saturating_add(carry), nanos: nanos % 1_000_000_000 }
    }

    /// Parses RFC 3339.
    pub fn parse(text: &str) -> Result<Self> {
        let t = OffsetDateTime::parse(text, &Rfc3339).map_err(|e| {
            Error::invalid(format!("\"{text}\" is not a time like 2006-01-02T15:04:05Z: {e}"))
        })?;
        let secs = t.unix_timestamp();
        // The parser accepts the year 0, and a UTC offset can push a time into the year 10000.
        if !(ZERO_SECS..=LAST_SECS).contains(&secs) {
            return Err(Error::invalid(format!(
                "\"{text}\" is not a time between the years 1 and 9999, UTC"
            )));
        }
        Ok(Timestamp { secs, nanos: t.nanosecond() })
    }

    /// `2006-01-02 15:04:05`, UTC, for people.
    pub fn plain(self) -> String {
        let text = self.to_string();
        text.get(..19).map_or_else(|| text.clone(), |t| t.replace('T', " "))
    }
}

/// Checks that `now` is safely below `last`, the highest representable time.
fn within(now: i64, last: i64) -> Result<()> {
    // Leave a margin for the time that the program will run.
    if now <= last.saturating_sub(MARGIN_SECS) {
        return Ok(());
    }
    Err(Error::unavailable(format!(
        "this system's clock says {}, and a 32-bit pinfold cannot handle dates after 2038: set the clock \
         (`timedatectl set-ntp true`), or use a 64-bit system",
        Timestamp::from_secs(now)
    )))
}

impl Timestamp {
    /// Formats as RFC 3339 without allocating, because a listing has three timestamps per line.
    fn text(self, buffer: &mut [u8; LONGEST]) -> &str {
        // Clamp to the range that RFC 3339 can express.
        let secs = self.secs.clamp(ZERO_SECS, LAST_SECS);
        let t = OffsetDateTime::from_unix_timestamp(secs).unwrap_or(OffsetDateTime::UNIX_EPOCH);
        *buffer = *b"0000-00-00T00:00:00.000000000Z";
        let mut put = |at: std::ops::Range<usize>, mut value: u32| {
            for digit in buffer[at].iter_mut().rev() {
                *digit = b'0' + (value % 10) as u8;
                value /= 10;
            }
        };
        put(0..4, t.year().unsigned_abs());
        put(5..7, u8::from(t.month()).into());
        put(8..10, t.day().into());
        put(11..13, t.hour().into());
        put(14..16, t.minute().into());
        put(17..19, t.second().into());
        put(20..29, self.nanos);
        let mut end = if self.nanos == 0 { 19 } else { 29 };
        while end > 19 && buffer[end - 1] == b'0' {
            end -= 1;
        }
        buffer[end] = b'Z';
        std::str::from_utf8(&buffer[..=end]).unwrap_or_default()
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.text(&mut [0; LONGEST]))
    }
}

impl fmt::Debug for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl Serialize for Timestamp {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        if s.is_human_readable() {
            s.collect_str(self)
        } else {
            (self.secs, self.nanos).serialize(s)
        }
    }
}

impl<'de> Deserialize<'de> for Timestamp {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        if d.is_human_readable() {
            let text = String::deserialize(d)?;
            Timestamp::parse(&text).map_err(de::Error::custom)
        } else {
            let (secs, nanos) = <(i64, u32)>::deserialize(d)?;
            Ok(Timestamp { secs, nanos: nanos.min(999_999_999) })
        }
    }
}

/// Writes a duration in Go's canonical form: `5m0s`, `1h0m0s`, `200ms`, `0s`.
pub fn format_duration(d: Duration) -> String {
    let nanos = d.as_nanos();
    let trim = |value: u128, scale: u128| {
        let (whole, fraction) = (value / scale, value % scale);
        if fraction == 0 {
            whole.to_string()
        } else {
            let width = scale.ilog10() as usize;
            format!("{whole}.{}", format!("{fraction:0width$}").trim_end_matches('0'))
        }
    };
    if nanos == 0 {
        return "0s".into();
    }
    if nanos < 1_000 {
        return format!("{nanos}ns");
    }
    if nanos < 1_000_000 {
        return format!("{}µs", trim(nanos, 1_000));
    }
    if nanos < 1_000_000_000 {
        return format!("{}ms", trim(nanos, 1_000_000));
    }
    let secs = nanos / 1_000_000_000;
    let (h, m) = (secs / 3600, secs / 60 % 60);
    let s = trim(nanos - (secs / 60 * 60) * 1_000_000_000, 1_000_000_000);
    match (h, m) {
        (0, 0) => format!("{s}s"),
        (0, _) => format!("{m}m{s}s"),
        _ => format!("{h}h{m}m{s}s"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::input::value::duration;

    #[test]
    fn what_is_read_is_written_again_as_the_same_time() {
        for text in [
            "0001-01-01T00:00:00Z",
            "1969-12-31T23:59:59.5Z",
            "2026-12-21T09:08:07.000000009Z",
            "2026-10-20T10:20:30.120000001Z",
            "9999-12-31T23:59:59Z",
        ] {
            assert_eq!(Timestamp::parse(text).expect(text).to_string(), text);
        }
        // These are out of range, so they would not survive a round trip.
        for text in ["0000-01-01T00:00:00Z", "0001-01-01T00:00:00+01:00", "9999-12-31T23:59:59-01:00"] {
            assert_eq!(Timestamp::parse(text).expect_err(text).kind(), crate::Kind::Invalid, "{text}");
        }
    }

    #[test]
    fn a_clock_beyond_32_bits_is_refused_where_seconds_have_32_bits() {
        let last = i64::from(i32::MAX);
        for now in [0, 1_800_000_000, last - MARGIN_SECS] {
            within(now, last).expect("before the end");
        }
        for now in [last - MARGIN_SECS + 1, last, last + 1, 4_000_000_000] {
            let error = within(now, last).expect_err("at the end");
            assert_eq!(error.kind(), crate::Kind::Unavailable);
            assert!(error.message().contains(&Timestamp::from_secs(now).to_string()), "{error}");
        }
        within(4_000_000_000, i64::MAX).expect("64 bits");
        Timestamp::can_be_told().expect("now");
    }

    #[test]
    fn durations_are_go_s() {
        for (text, canonical) in [
            ("0", "0s"),
            ("5m", "5m0s"),
            ("1h", "1h0m0s"),
            ("200ms", "200ms"),
            ("90s", "1m30s"),
            ("1.5h", "1h30m0s"),
            ("1h2m3.5s", "1h2m3.5s"),
            ("0h2m0s", "2m0s"),
            ("1us", "1µs"),
            ("1500us", "1.5ms"),
            ("7ns", "7ns"),
        ] {
            let d = duration(text).expect(text);
            assert_eq!(format_duration(d), canonical, "{text}");
            assert_eq!(duration(canonical).expect(canonical), d);
        }
        for bad in ["", "5", "s", "1x", "-1s", ".s", "1..2s", "99999999999999999999h", "9999999h"] {
            assert!(duration(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn timestamps_print_as_go_prints_them() {
        assert_eq!(Timestamp::ZERO.to_string(), "0001-01-01T00:00:00Z");
        let t = Timestamp::parse("2026-11-21T03:02:04.884280450Z").expect("time");
        assert_eq!(t.to_string(), "2026-11-21T03:02:04.88428045Z");
        assert_eq!(t.trunc().plain(), "2026-11-21 03:02:04");
        assert_eq!(Timestamp::parse("2026-11-21T04:02:04+01:00").expect("time"), t.trunc());
        assert_eq!(Timestamp::from_unix_nanos(t.unix_nanos()), t);
        assert_eq!(Timestamp::parse("0001-01-01T00:00:00Z").expect("zero"), Timestamp::ZERO);
    }
}
