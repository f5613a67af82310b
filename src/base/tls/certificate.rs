//! Reads a certificate's validity period from its DER, and describes any problem with it.
//!
//! rustls silently serves an expired certificate, since only clients check, so we check it here. Only the
//! validity period and the extended key usage are extracted:
//!
//! ```text
//! Certificate { tbsCertificate { [0] version?, serialNumber, signature, issuer,
//!     validity { notBefore, notAfter }, subject, subjectPublicKeyInfo, …, [3] extensions? } }
//! ```

use crate::clock::Timestamp;
use crate::error::{Error, Result};
use asn1_der::DerObject;
use std::time::Duration;
use time::{Date, Month, PrimitiveDateTime, Time};

/// A certificate that expires within this time is worth a warning: renewing takes a person a few days.
pub const EXPIRY_WARNING: Duration = Duration::from_secs(14 * 24 * 3600);

/// A certificate's validity period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    pub not_before: Timestamp,
    pub not_after: Timestamp,
}

/// A certificate's state at a given time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CertificateState {
    /// Valid for longer than [`EXPIRY_WARNING`].
    Good,
    EndsSoon,
    Expired,
    /// Not valid yet, or the clock is wrong.
    NotYet,
}

impl Validity {
    /// Reads a certificate in DER.
    pub fn read(der: &[u8]) -> Result<Validity> {
        parse(der).ok_or_else(|| Error::invalid("the certificate cannot be read; create a new one"))
    }

    pub fn at(&self, now: Timestamp) -> CertificateState {
        if now < self.not_before {
            CertificateState::NotYet
        } else if now > self.not_after {
            CertificateState::Expired
        } else if now.plus(EXPIRY_WARNING) > self.not_after {
            CertificateState::EndsSoon
        } else {
            CertificateState::Good
        }
    }

    /// Any problem at `now`, worded to complete a sentence that starts with "the certificate".
    pub fn complaint(&self, now: Timestamp) -> Option<String> {
        let (from, to) = (self.not_before.plain(), self.not_after.plain());
        let days = |secs: i64| match secs / 86_400 {
            0 => "less than a day".to_owned(),
            1 => "1 day".to_owned(),
            n => format!("{n} days"),
        };
        Some(match self.at(now) {
            CertificateState::Good => return None,
            CertificateState::EndsSoon => {
                format!("expires on {to} UTC, in {}; renew it", days(self.not_after.secs - now.secs))
            }
            CertificateState::Expired => format!(
                "expired on {to} UTC, {} ago, so clients reject it; renew it",
                days(now.secs - self.not_after.secs)
            ),
            CertificateState::NotYet => format!(
                "is not valid before {from} UTC, but this machine's clock says {} UTC, so clients reject it; set the \
                 clock, or create a new certificate",
                now.plain()
            ),
        })
    }
}

const SEQUENCE: u8 = 0x30;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;
/// Tag of the version, which version-1 certificates leave out.
const VERSION: u8 = 0xa0;

/// Tag of the extensions.
const EXTENSIONS: u8 = 0xa3;
const OBJECT_ID: u8 = 0x06;
const OCTETS: u8 = 0x04;
/// 2.5.29.37, extended key usage.
const USAGE: &[u8] = &[0x55, 0x1d, 0x25];
/// 1.3.6.1.5.5.7.3.1, authentication of a server.
const SERVER: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 1];

/// Whether a certificate's extended key usage allows server authentication. False if it cannot be parsed.
pub(super) fn is_for_servers(der: &[u8]) -> bool {
    usages(der).is_some_and(|usages| usages.is_none_or(|usages| usages.contains(&SERVER)))
}

/// A certificate's extended key usages. `Some(None)` means unrestricted, and `None` malformed.
#[allow(clippy::option_option)] // Malformed and unrestricted are different results.
fn usages(der: &[u8]) -> Option<Option<Vec<&[u8]>>> {
    let (certificate, _) = inside(der, SEQUENCE)?;
    let (mut at, _) = inside(certificate, SEQUENCE)?;
    while !at.is_empty() {
        let (tag, content, rest) = element(at)?;
        at = rest;
        if tag != EXTENSIONS {
            continue;
        }
        let (mut extensions, _) = inside(content, SEQUENCE)?;
        while !extensions.is_empty() {
            let (extension, rest) = inside(extensions, SEQUENCE)?;
            extensions = rest;
            let (id, mut value) = inside(extension, OBJECT_ID)?;
            if id != USAGE {
                continue;
            }
            // Skip the optional `critical` flag.
            if value.first() != Some(&OCTETS) {
                value = element(value)?.2;
            }
            let (mut list, _) = inside(inside(value, OCTETS)?.0, SEQUENCE)?;
            let mut usages = Vec::new();
            while !list.is_empty() {
                let (usage, rest) = inside(list, OBJECT_ID)?;
                usages.push(usage);
                list = rest;
            }
            return Some(Some(usages));
        }
    }
    Some(None)
}

/// One element: tag, content, rest.
fn element(der: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let object = DerObject::decode(der).ok()?;
    Some((object.tag(), object.value(), der.get(object.raw().len()..)?))
}

fn inside(der: &[u8], wanted: u8) -> Option<(&[u8], &[u8])> {
    let (tag, content, rest) = element(der)?;
    (tag == wanted).then_some((content, rest))
}

fn parse(der: &[u8]) -> Option<Validity> {
    let (certificate, _) = inside(der, SEQUENCE)?;
    let (mut at, _) = inside(certificate, SEQUENCE)?;
    if at.first() == Some(&VERSION) {
        at = element(at)?.2;
    }
    // serialNumber, signature, issuer
    for _ in 0..3 {
        at = element(at)?.2;
    }
    let (validity, _) = inside(at, SEQUENCE)?;
    let (tag, text, rest) = element(validity)?;
    let not_before = moment(tag, text)?;
    let (tag, text, _) = element(rest)?;
    Some(Validity { not_before, not_after: moment(tag, text)? })
}

/// `YYMMDDHHMMSSZ` or `YYYYMMDDHHMMSSZ`, the only forms that certificates may have.
fn moment(tag: u8, text: &[u8]) -> Option<Timestamp> {
    let text = std::str::from_utf8(text).ok()?.strip_suffix('Z')?;
    let (year, rest) = match tag {
        UTC_TIME => {
            let two: i32 = number(text.get(..2)?)?;
            (if two < 50 { 2000 + two } else { 1900 + two }, text.get(2..)?)
        }
        GENERALIZED_TIME => (number(text.get(..4)?)?, text.get(4..)?),
        _ => return None,
    };
    if rest.len() != 10 {
        return None;
    }
    let part = |at: usize| rest.get(at..at + 2).and_then(number).and_then(|n| u8::try_from(n).ok());
    let date = Date::from_calendar_date(year, Month::try_from(part(0)?).ok()?, part(2)?).ok()?;
    let time = Time::from_hms(part(4)?, part(6)?, part(8)?).ok()?;
    Some(Timestamp::from_secs(PrimitiveDateTime::new(date, time).assume_utc().unix_timestamp()))
}

fn number(text: &str) -> Option<i32> {
    text.bytes().all(|b| b.is_ascii_digit()).then(|| text.parse().ok()).flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str) -> Timestamp {
        Timestamp::parse(text).expect(text)
    }

    #[test]
    fn the_times_of_both_kinds_are_read() {
        assert_eq!(moment(UTC_TIME, b"260102030405Z"), Some(at("2026-01-02T03:04:05Z")));
        assert_eq!(moment(UTC_TIME, b"500102030405Z"), Some(at("1950-01-02T03:04:05Z")));
        assert_eq!(moment(GENERALIZED_TIME, b"20500102030405Z"), Some(at("2050-01-02T03:04:05Z")));
        for bad in
            ["", "Z", "2601020304Z", "261302030405Z", "260102030405+0100", "+60102030405Z", "26é102030405Z"]
        {
            assert_eq!(moment(UTC_TIME, bad.as_bytes()), None, "{bad}");
        }
    }

    #[test]
    fn a_cut_or_damaged_certificate_is_an_error_and_no_panic() {
        let good = [0x30, 3, 0x30, 1, 0];
        for end in 0..good.len() {
            assert!(Validity::read(&good[..end]).is_err());
        }
        assert!(Validity::read(&[0x30, 0x84, 0xff, 0xff, 0xff, 0xff]).is_err());
        assert!(Validity::read(&[0x30, 0x89]).is_err());
    }

    #[test]
    fn complaints_name_the_time_and_the_way_out() {
        let validity =
            Validity { not_before: at("2026-01-01T00:00:00Z"), not_after: at("2026-03-01T00:00:00Z") };
        assert_eq!(validity.complaint(at("2026-01-02T00:00:00Z")), None);
        let soon = validity.complaint(at("2026-02-20T00:00:00Z")).expect("soon");
        assert_eq!(soon, "expires on 2026-03-01 00:00:00 UTC, in 9 days; renew it");
        let over = validity.complaint(at("2026-03-02T01:00:00Z")).expect("over");
        assert_eq!(over, "expired on 2026-03-01 00:00:00 UTC, 1 day ago, so clients reject it; renew it");
        let early = validity.complaint(at("1970-01-01T00:00:10Z")).expect("early");
        assert!(early.contains("clock says 1970-01-01 00:00:10 UTC"), "{early}");
    }
}
