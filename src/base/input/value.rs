//! Values as people and their programs spell them: booleans, durations, sizes, dates, lists and maps.
//!
//! An ambiguous value is rejected with both readings. If earlier releases accept it, it keeps their reading,
//! and the user is asked about it (`config set`) or warned (an existing file).

use super::json;
use crate::clock::Timestamp;
use crate::error::{Error, Result};
use serde_json::{Map, Value};
use std::time::Duration;

/// A boolean, as Go, Python, JavaScript, YAML and people write it.
pub fn boolean(text: &str) -> Option<bool> {
    let word = text.trim().to_ascii_lowercase();
    match word.as_str() {
        "true" | "t" | "1" | "yes" | "y" | "on" => Some(true),
        "false" | "f" | "0" | "no" | "n" | "off" => Some(false),
        _ => None,
    }
}

/// An exact decimal number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Decimal {
    whole: u128,
    /// The digits after the point as an integer, and their count.
    fraction: (u128, u32),
}

impl Decimal {
    /// Returns `None` if there are no digits, or too many.
    fn new(whole: &str, fraction: &str) -> Option<Decimal> {
        let number = |digits: &str| match digits.len() {
            0 => Some(0),
            // `u64::MAX` has 20 digits.
            1..=20 => digits.parse().ok(),
            _ => None,
        };
        if whole.is_empty() && fraction.is_empty() {
            return None;
        }
        Some(Decimal { whole: number(whole)?, fraction: (number(fraction)?, fraction.len() as u32) })
    }

    fn times(self, scale: u128) -> u128 {
        self.whole * scale + self.fraction.0 * scale / 10_u128.pow(self.fraction.1)
    }
}

/// Parses a number and its alternative reading, if any: `1.500` is 1.5 or 1500, depending on the locale.
fn number(text: &str) -> Option<(Decimal, Option<Decimal>)> {
    let separators: Vec<char> = text.chars().filter(|c| !c.is_ascii_digit()).collect();
    let groups: Vec<&str> = text.split(['.', ',']).collect();
    let thousands = || {
        let whole = (1..=3).contains(&groups[0].len()) && groups[1..].iter().all(|group| group.len() == 3);
        whole.then(|| Decimal::new(&groups.concat(), "")).flatten()
    };
    match separators.as_slice() {
        [] => Some((Decimal::new(text, "")?, None)),
        ['.' | ','] => Some((Decimal::new(groups[0], groups[1])?, thousands().filter(|_| groups[0] != "0"))),
        // Several separators can only be thousands separators, and must all be the same.
        [first @ ('.' | ','), rest @ ..] if rest.iter().all(|c| c == first) => Some((thousands()?, None)),
        _ => None,
    }
}

/// Splits `1.5 GB …` into the number, the unit and the rest. A unit ends where the next number begins.
fn part(text: &str) -> (&str, &str, &str) {
    let text = text.trim_start();
    let digits = text.find(|c: char| !c.is_ascii_digit() && c != '.' && c != ',').unwrap_or(text.len());
    let (number, rest) = text.split_at(digits);
    let rest = rest.trim_start();
    let end = rest.find(|c: char| !c.is_alphabetic()).unwrap_or(rest.len());
    let (unit, rest) = rest.split_at(end);
    (number, unit, rest.trim_start())
}

/// Units of time in nanoseconds, by what people call them.
const TIMES: [(&[&str], u128); 8] = [
    (&["ns", "nanosecond"], 1),
    (&["us", "µs", "μs", "microsecond"], 1_000),
    (&["ms", "msec", "millisecond"], 1_000_000),
    (&["s", "sec", "second"], 1_000_000_000),
    (&["m", "min", "minute"], 60_000_000_000),
    (&["h", "hr", "hrs", "hour"], 3_600_000_000_000),
    (&["d", "day"], 86_400_000_000_000),
    (&["w", "week"], 604_800_000_000_000),
];

/// A duration: `1h2m3s` and `200ms` as Go writes them, `30 s`, `1d`, `2 weeks`.
///
/// # Errors
/// [`crate::Kind::Invalid`] naming the text; negative durations are refused.
pub fn duration(text: &str) -> Result<Duration> {
    let refuse = |why: &str| Err(Error::invalid(format!("\"{text}\" {why}")));
    let bad = || refuse("is not a duration like \"1h2m3s\" or \"200ms\"");
    let bare = text.trim();
    if bare.starts_with('-') {
        return refuse("is a negative duration; use \"0s\" or more");
    }
    let mut rest = bare.strip_prefix('+').unwrap_or(bare);
    if rest == "0" {
        return Ok(Duration::ZERO);
    }
    let mut total: u128 = 0;
    if rest.is_empty() {
        return bad();
    }
    while !rest.is_empty() {
        let (digits, unit, tail) = part(rest);
        let Some((value, other)) = number(digits) else { return bad() };
        // Only a comma is ambiguous: Go and ipfs-cluster's files always read a point as a decimal point.
        if other.is_some() && digits.contains(',') {
            return refuse(&format!(
                "is ambiguous: write {} or {}",
                digits.replace(',', ".") + unit,
                digits.replace(',', "") + unit
            ));
        }
        let word = unit.strip_suffix('s').filter(|singular| singular.len() > 2).unwrap_or(unit);
        let known = |(names, _): &&(&[&str], u128)| {
            names.contains(&unit)
                || names.iter().any(|name| name.len() > 2 && name.eq_ignore_ascii_case(word))
        };
        match TIMES.iter().find(known) {
            Some((_, scale)) => total = total.saturating_add(value.times(*scale)),
            None if unit.is_empty() && digits == bare => {
                return refuse(&format!(
                    "needs a unit: write {digits}s for seconds or {digits}m for minutes"
                ));
            }
            None if ["M", "month", "year", "y"].contains(&word) => {
                return refuse("has no fixed length: use days, like \"30d\"");
            }
            None => return bad(),
        }
        rest = tail;
    }
    match i64::try_from(total) {
        Ok(nanos) => Ok(Duration::from_nanos(nanos.unsigned_abs())),
        Err(_) => refuse("exceeds the longest duration, 2562047h"),
    }
}

/// Units of sizes, largest first, so that writing finds the shortest exact form.
pub const SIZES: [(&str, u64); 11] = [
    ("PiB", 1 << 50),
    ("PB", 1_000_000_000_000_000),
    ("TiB", 1 << 40),
    ("TB", 1_000_000_000_000),
    ("GiB", 1 << 30),
    ("GB", 1_000_000_000),
    ("MiB", 1 << 20),
    ("MB", 1_000_000),
    ("KiB", 1 << 10),
    ("KB", 1_000),
    ("B", 1),
];

/// A size in bytes: `10GB` (decimal), `512 MiB` (binary), `10g`, or a number.
///
/// # Errors
/// A sentence fragment that describes the expected form.
pub fn size(text: &str) -> std::result::Result<u64, String> {
    let bad = || "it must be a size like \"10GB\", \"512MiB\" or a number of bytes".to_owned();
    let (digits, unit, rest) = part(text.trim());
    // "10G" and "10g" mean what "10GB" means, as in Kubo.
    let named = |(name, _): &&(&str, u64)| {
        name.eq_ignore_ascii_case(unit)
            || name.len() == 2 && name.get(..1).is_some_and(|short| short.eq_ignore_ascii_case(unit))
    };
    let scale = match SIZES.iter().find(named) {
        Some((_, scale)) => u128::from(*scale),
        None if unit.is_empty() => 1,
        None => return Err(bad()),
    };
    let Some((value, other)) = number(digits).filter(|_| rest.is_empty() && !digits.starts_with(['.', ',']))
    else {
        return Err(bad());
    };
    if other.is_some() && digits.contains(',') {
        return Err(two_sizes(digits, unit));
    }
    u64::try_from(value.times(scale)).map_err(|_| bad())
}

/// A size on a command line, where one that could mean two things is refused.
pub fn unambiguous_size(text: &str) -> std::result::Result<u64, String> {
    let bytes = size(text)?;
    size_doubt(text).map_or(Ok(bytes), Err)
}

/// What [`date`] has read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParsedDate {
    /// A whole day, by its start in UTC.
    Day(Timestamp),
    Moment(Timestamp),
}

impl ParsedDate {
    pub fn start(self) -> Timestamp {
        let (ParsedDate::Day(start) | ParsedDate::Moment(start)) = self;
        start
    }
}

/// `2027-08-01`, the same with a time in UTC, or RFC 3339. The year comes first, because other orders are
/// ambiguous.
pub fn date(text: &str) -> Option<ParsedDate> {
    let text = text.trim().replacen(' ', "T", 1);
    let completed = |rest: &str| Timestamp::parse(&format!("{text}{rest}")).ok();
    ["", "Z", ":00Z"]
        .into_iter()
        .find_map(completed)
        .map(ParsedDate::Moment)
        .or_else(|| completed("T00:00:00Z").map(ParsedDate::Day))
}

/// A warning if a size that [`size`] accepts is ambiguous: in many locales, `1.000 GB` is a thousand
/// gigabytes.
pub fn size_doubt(text: &str) -> Option<String> {
    let (digits, unit, _) = part(text.trim());
    let (_, other) = number(digits)?;
    other.map(|_| two_sizes(digits, unit))
}

fn two_sizes(digits: &str, unit: &str) -> String {
    let (whole, fraction) = digits.split_once(['.', ',']).unwrap_or((digits, ""));
    let small = match fraction.trim_end_matches('0') {
        "" => whole.to_owned(),
        // Pad three digits, or the suggestion would be ambiguous too.
        rest if rest.len() == 3 => format!("{whole}.{rest}0"),
        rest => format!("{whole}.{rest}"),
    };
    format!("it is ambiguous: write \"{small}{unit}\" or \"{whole}{fraction}{unit}\"")
}

/// Rejects a value with quotes around it. A shell removes them, but `docker run --env-file` passes them on.
///
/// # Errors
/// A sentence fragment that omits the value, which may be a secret.
pub fn unquoted(text: &str) -> std::result::Result<&str, String> {
    let bare = text.trim();
    let is_within = |quote: char| bare.len() > 1 && bare.starts_with(quote) && bare.ends_with(quote);
    match is_within('"') || is_within('\'') {
        true => Err("its quotes would become part of the value; remove the quotes".into()),
        false => Ok(text),
    }
}

/// A list in one text: its elements separated by commas or lines, or a JSON array.
///
/// # Errors
/// A sentence fragment that describes the expected form.
pub fn list(text: &str) -> std::result::Result<Vec<String>, String> {
    if text.trim_start().starts_with('[') {
        let form = "it looks like a JSON array but is not one: write [\"a\", \"b\"], or a,b";
        return match json::parse(text) {
            Ok(Value::Array(all)) if all.iter().all(Value::is_string) => {
                Ok(all.iter().filter_map(Value::as_str).map(str::to_owned).collect())
            }
            _ => Err(form.into()),
        };
    }
    let elements = text.split([',', '\n']).map(str::trim).filter(|s| !s.is_empty());
    elements.map(|element| unquoted(element).map(str::to_owned)).collect()
}

/// A map in one text: `name:value,name2:value2`, the same with a pair on each line, or a JSON object. Its
/// values may be secrets, so errors never quote them.
///
/// # Errors
/// A sentence fragment that describes the expected form.
pub fn map(text: &str) -> std::result::Result<Map<String, Value>, String> {
    let text = text.trim_start_matches('\u{feff}').trim_end_matches(['\n', '\r']);
    if text.trim_start().starts_with('{') {
        return match json::parse(text) {
            Ok(Value::Object(map)) => Ok(map),
            _ => Err(
                "it looks like a JSON object but is not one: write {\"name\": \"value\"} with double quotes, or \
                 name:value,name2:value2"
                    .into(),
            ),
        };
    }
    let lines = text.lines().filter(|line| !line.trim().is_empty()).count() > 1;
    let mut map = Map::new();
    for pair in text.split(if lines { '\n' } else { ',' }).filter(|pair| !pair.trim().is_empty()) {
        // Only the first colon separates: a password may contain more of them.
        let Some((name, value)) = unquoted(pair.trim_end_matches('\r'))?.split_once(':') else {
            return Err("it must be pairs separated by commas, like \"name:value,name2:value2\"".into());
        };
        // Only the name is checked for quotes. A value may need them, as some HTTP headers do.
        let name = unquoted(name)?;
        if map.insert(name.trim().to_owned(), Value::String(value.to_owned())).is_some() {
            return Err(format!("the name \"{}\" appears twice", name.trim()));
        }
    }
    Ok(map)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn booleans() {
        for text in ["1", "t", "T", "true", "True", "TRUE", "yes", "on", " true\n"] {
            assert_eq!(boolean(text), Some(true), "{text}");
        }
        for text in ["0", "f", "F", "false", "False", "FALSE", "no", "Off"] {
            assert_eq!(boolean(text), Some(false), "{text}");
        }
        assert!(["", "2", "maybe", "truee"].iter().all(|text| boolean(text).is_none()));
    }

    #[test]
    fn durations_are_read_as_people_write_them() {
        let hour = 3_600;
        for (text, seconds) in [
            ("1h2m3s", hour + 123),
            ("1h 30m", hour * 3 / 2),
            ("30 s", 30),
            ("30 seconds", 30),
            ("5 min", 300),
            ("1d", 24 * hour),
            ("2 weeks", 14 * 24 * hour),
            ("1,5h", hour * 3 / 2),
            ("1.500h", hour * 3 / 2),
            ("1 Hour", hour),
            ("+90m", hour * 3 / 2),
        ] {
            assert_eq!(duration(text).expect(text), Duration::from_secs(seconds), "{text}");
        }
        assert_eq!(duration("1.5ms").expect("go"), Duration::from_micros(1_500));
        for (text, words) in [
            ("1,500h", "write 1.500h or 1500h"),
            ("30", "write 30s for seconds or 30m for minutes"),
            ("1 month", "use days"),
            ("5M", "use days"),
            ("-1s", "negative"),
            ("h", "is not a duration like \"1h2m3s\" or \"200ms\""),
            ("1h2", "is not a duration"),
            ("1..5h", "is not a duration"),
            ("", "is not a duration"),
            ("99999999999h", "longest"),
        ] {
            let error = duration(text).expect_err(text);
            assert!(error.message().contains(words), "{error}");
        }
    }

    #[test]
    fn sizes_are_read_as_people_write_them() {
        for (text, bytes) in [
            ("10GB", 10_000_000_000),
            ("10 GB", 10_000_000_000),
            ("10g", 10_000_000_000),
            ("1.5TiB", 1_649_267_441_664),
            ("1,5 TiB", 1_649_267_441_664),
            ("512MiB", 536_870_912),
            ("1.000.000.000", 1_000_000_000),
            ("0", 0),
            ("0.500GB", 500_000_000),
            ("7", 7),
            ("7B", 7),
            ("18446744073709551615", u64::MAX),
        ] {
            assert_eq!(size(text), Ok(bytes), "{text}");
            assert_eq!(size_doubt(text), None, "{text}");
        }
        size("18446744073709551616").expect_err("too large");
        duration(&"99999999999999999999w".repeat(6_000)).expect_err("too long");
        for bad in ["", "GB", "10XB", "-1GB", "1..2GB", "99999999999999999999PB", "1GB2", ".5GB", "1.5,5GB"] {
            assert!(size(bad).is_err(), "{bad}");
        }
        assert_eq!(size("1.000 GB"), Ok(1_000_000_000), "as it has always been read");
        let doubt = "it is ambiguous: write \"1GB\" or \"1000GB\"";
        assert_eq!(size_doubt("1.000 GB").as_deref(), Some(doubt));
        assert_eq!(unambiguous_size("1.000 GB"), Err(doubt.into()));
        assert_eq!(size("1,000 GB"), Err(doubt.into()));
        assert!(size_doubt("1.024 GB").is_some_and(|doubt| doubt.contains("\"1.0240GB\" or \"1024GB\"")));
        assert_eq!((size("1.0240GB"), size_doubt("1.0240GB")), (Ok(1_024_000_000), None));
    }

    #[test]
    fn lists_and_maps() {
        assert_eq!(list("a, b,,c").expect("commas"), ["a", "b", "c"]);
        assert_eq!(list("a\r\nb\n").expect("lines"), ["a", "b"]);
        assert_eq!(list(" [\"a\", \"b,c\"]").expect("JSON"), ["a", "b,c"]);
        list("[a, b]").expect_err("no JSON");
        let users = json!({"ann": "pass:word", "bob": ""});
        for text in [
            "ann:pass:word,bob:",
            "ann:pass:word\r\nbob:\r\n",
            "\u{feff}ann:pass:word\nbob:",
            "{\"ann\": \"pass:word\", \"bob\": \"\"}",
        ] {
            assert_eq!(map(text).map(Value::Object), Ok(users.clone()), "{text}");
        }
        assert_eq!(map("ann:a,b:c\nbob:d").expect("a comma in a line")["ann"], "a,b:c");
        assert_eq!(map("Clear-Site-Data:\"cache\"").expect("a header")["Clear-Site-Data"], "\"cache\"");
        for bad in ["\"a\",b", "a,'b'"] {
            assert!(list(bad).expect_err(bad).contains("remove the quotes"), "{bad}");
        }
        for bad in ["bob:x,\"ann:secret\"", "'ann':secret"] {
            assert!(map(bad).expect_err(bad).contains("remove the quotes"), "{bad}");
        }
        for bad in ["ann", "{'ann': 'secret'}", "ann:secret,ann:secret2", "ann:secret,secret"] {
            let why = map(bad).expect_err(bad);
            assert!(!why.contains("secret"), "{why}");
        }
    }

    #[test]
    fn dates_begin_with_the_year() {
        assert_eq!(date("1970-01-02"), Some(ParsedDate::Day(Timestamp::from_secs(86_400))));
        for text in
            ["1970-01-01 01:00", "1970-01-01 01:00:00", "1970-01-01T01:00:00Z", "1970-01-01T03:00:00+02:00"]
        {
            assert_eq!(date(text), Some(ParsedDate::Moment(Timestamp::from_secs(3_600))), "{text}");
        }
        assert_eq!(["01/02/2027", "1.2.2027", "2027-02-30", ""].map(date), [None; 4]);
    }
}
