//! Conditional and range requests (RFC 9110): `If-Match`, `If-None-Match`, their date counterparts,
//! `If-Range` and `Range`. Of several ranges, only the first satisfiable one is sent.

use crate::http::{empty, Response};
use hyper::header::{self as names, HeaderMap, HeaderName, HeaderValue};
use hyper::StatusCode;
use std::ops::Range;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Why the content is not sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConditionOutcome {
    /// The client has it.
    Unchanged,
    /// The client wants another version of it.
    Changed,
    /// The range starts past the end of the content, whose size is given.
    Beyond(u64),
    /// `Range` is not a valid byte range.
    Malformed,
}

impl ConditionOutcome {
    /// The corresponding response, without a body.
    pub(crate) fn response(self, tag: &str, cache_control: &str) -> Response {
        let mut response = Response::new(empty());
        *response.status_mut() = match self {
            ConditionOutcome::Unchanged => StatusCode::NOT_MODIFIED,
            ConditionOutcome::Changed => StatusCode::PRECONDITION_FAILED,
            ConditionOutcome::Beyond(_) => StatusCode::RANGE_NOT_SATISFIABLE,
            ConditionOutcome::Malformed => StatusCode::BAD_REQUEST,
        };
        let mut set_header = |name: HeaderName, text: &str| {
            response.headers_mut().extend(HeaderValue::from_str(text).ok().map(|value| (name, value)));
        };
        set_header(names::ETAG, tag);
        match self {
            ConditionOutcome::Unchanged if !cache_control.is_empty() => {
                set_header(names::CACHE_CONTROL, cache_control)
            }
            ConditionOutcome::Beyond(size) => set_header(names::CONTENT_RANGE, &format!("bytes */{size}")),
            _ => {}
        }
        response
    }
}

fn bare(tag: &str) -> &str {
    tag.trim_start_matches("W/").trim_matches('"')
}

/// Evaluates `If-Match` and `If-None-Match` against the content's ETags.
pub(crate) fn judge(headers: &HeaderMap, tags: &[&str]) -> Result<(), ConditionOutcome> {
    // `None` when the header is not there.
    let names_it = |header: HeaderName, same: fn(&str, &str) -> bool| {
        headers.contains_key(&header).then(|| {
            let known = headers.get_all(header).iter().filter_map(|value| value.to_str().ok());
            let mut known = known.flat_map(|value| value.split(',')).map(str::trim);
            known.any(|known| known == "*" || tags.iter().any(|tag| same(known, tag)))
        })
    };
    // A weak tag does not promise the same bytes, which is what `If-Match` is about.
    if names_it(names::IF_MATCH, |known, tag| known == tag && tag.starts_with('"')) == Some(false) {
        return Err(ConditionOutcome::Changed);
    }
    match names_it(names::IF_NONE_MATCH, |known, tag| bare(known) == bare(tag)) {
        Some(true) => Err(ConditionOutcome::Unchanged),
        _ => Ok(()),
    }
}

/// Evaluates the conditions and returns the byte range to send; `None` means everything.
pub(crate) fn wanted(
    headers: &HeaderMap,
    tag: &str,
    size: u64,
) -> Result<Option<Range<u64>>, ConditionOutcome> {
    judge(headers, &[tag])?;
    range(headers, size, headers.get(names::IF_RANGE).is_none_or(|known| known == tag))
}

/// Like [`wanted`], with a modification time in nanoseconds since 1970. ETags take precedence over dates.
pub(crate) fn wanted_at(
    headers: &HeaderMap,
    tag: &str,
    size: u64,
    modified: i64,
) -> Result<Option<Range<u64>>, ConditionOutcome> {
    if !is_unmodified(headers, modified) {
        return Err(ConditionOutcome::Changed);
    }
    judge(headers, &[tag])?;
    let modified = Some(last_modified(modified));
    if !headers.contains_key(names::IF_NONE_MATCH) && modified <= date(headers, names::IF_MODIFIED_SINCE) {
        return Err(ConditionOutcome::Unchanged);
    }
    let is_same = |known| known == tag || modified == date(headers, names::IF_RANGE);
    range(headers, size, headers.get(names::IF_RANGE).is_none_or(is_same))
}

/// Whether `If-Unmodified-Since` lets a request pass.
pub(crate) fn is_unmodified(headers: &HeaderMap, modified: i64) -> bool {
    headers.contains_key(names::IF_MATCH)
        || date(headers, names::IF_UNMODIFIED_SINCE).is_none_or(|since| last_modified(modified) <= since)
}

/// A time as HTTP has it: in whole seconds, and not before 1970.
pub(crate) fn last_modified(nanos: i64) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(nanos.max(0).unsigned_abs() / 1_000_000_000)
}

/// A malformed date counts as none.
fn date(headers: &HeaderMap, name: HeaderName) -> Option<SystemTime> {
    httpdate::parse_http_date(headers.get(name)?.to_str().ok()?).ok()
}

fn range(
    headers: &HeaderMap,
    size: u64,
    is_same_version: bool,
) -> Result<Option<Range<u64>>, ConditionOutcome> {
    let Some(value) = headers.get(names::RANGE) else { return Ok(None) };
    // Some clients always send `Range`, so ignore it for an empty file.
    if size == 0 || !is_same_version {
        return Ok(None);
    }
    let text = value.to_str().ok().and_then(|text| text.trim().strip_prefix("bytes="));
    let mut refusal = ConditionOutcome::Malformed;
    for text in text.unwrap_or_default().split(',').filter(|text| !text.trim().is_empty()) {
        let range = one_range(text, size)?;
        if !range.is_empty() {
            return Ok(Some(range));
        }
        refusal = ConditionOutcome::Beyond(size);
    }
    Err(refusal)
}

/// Parses one range. The result is empty if it starts past the end.
fn one_range(text: &str, size: u64) -> Result<Range<u64>, ConditionOutcome> {
    let (first, last) = text.split_once('-').ok_or(ConditionOutcome::Malformed)?;
    let number = |text: &str| {
        let digits = text.bytes().all(|byte| byte.is_ascii_digit()).then(|| text.parse::<u64>().ok());
        digits.flatten().ok_or(ConditionOutcome::Malformed)
    };
    let range = match (first.trim(), last.trim()) {
        ("", last) => size.saturating_sub(number(last)?)..size,
        (first, "") => number(first)?..size,
        (first, last) => {
            let (first, last) = (number(first)?, number(last)?);
            if first > last {
                return Err(ConditionOutcome::Malformed);
            }
            first..last.saturating_add(1).min(size)
        }
    };
    Ok(range)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TAG: &str = "\"a\"";

    fn of(header: HeaderName, text: &str, size: u64) -> Result<Option<Range<u64>>, ConditionOutcome> {
        wanted(&HeaderMap::from_iter([(header, HeaderValue::from_str(text).expect("value"))]), TAG, size)
    }

    #[test]
    fn a_range_is_the_first_that_is_asked_for() {
        for (text, range) in [
            ("bytes=0-0", 0..1),
            ("bytes=0-0,5-6", 0..1),
            ("bytes=5-", 5..10),
            ("bytes=-3", 7..10),
            ("bytes=-30", 0..10),
            ("bytes=8-99", 8..10),
            ("bytes=0-18446744073709551615", 0..10),
        ] {
            assert_eq!(of(names::RANGE, text, 10), Ok(Some(range)), "{text}");
        }
        for text in ["bytes=10-", "bytes=10-12", "bytes=-0"] {
            assert_eq!(of(names::RANGE, text, 10), Err(ConditionOutcome::Beyond(10)), "{text}");
        }
        for text in ["bytes=5-1", "lines=1-2", "bytes=a-b", "bytes=-", "bytes=+1-2", "bytes="] {
            assert_eq!(of(names::RANGE, text, 10), Err(ConditionOutcome::Malformed), "{text}");
        }
        assert_eq!(of(names::RANGE, "bytes=0-99", 0), Ok(None));
    }

    #[test]
    fn what_a_client_has_is_not_sent_again() {
        for same in ["\"a\"", "W/\"a\"", "\"x\", \"a\"", "*"] {
            assert_eq!(of(names::IF_NONE_MATCH, same, 10), Err(ConditionOutcome::Unchanged), "{same}");
        }
        assert_eq!(of(names::IF_NONE_MATCH, "\"b\"", 10), Ok(None));
    }

    #[test]
    fn another_version_is_not_taken_for_the_one_that_is_wanted() {
        for same in ["\"a\"", "\"x\", \"a\"", "*"] {
            assert_eq!(of(names::IF_MATCH, same, 10), Ok(None), "{same}");
        }
        for other in ["\"b\"", "W/\"a\""] {
            assert_eq!(of(names::IF_MATCH, other, 10), Err(ConditionOutcome::Changed), "{other}");
        }
        let part = |known: &'static str| {
            let part = [(names::RANGE, "bytes=1-2"), (names::IF_RANGE, known)];
            let headers = part.map(|(name, text)| (name, HeaderValue::from_static(text)));
            wanted(&HeaderMap::from_iter(headers), TAG, 10)
        };
        assert_eq!((part("\"a\""), part("\"b\"")), (Ok(Some(1..3)), Ok(None)));
    }
}
