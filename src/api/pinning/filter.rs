//! Parses the options of `GET /pins`.
//!
//! ipfs-cluster's harmless quirks are kept: unknown statuses are ignored as long as one is known, and an
//! excessive `limit` is clamped.

use super::MAX_NAME;
use crate::listing::{ListingQuery, NameMatching, RequestFilter};
use crate::query::Query;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::login::composed;
use pinfold_cluster::RequestStatus;

/// The default page size.
const DEFAULT_LIMIT: usize = 10;
/// The maximum page size.
const MAX_LIMIT: usize = 1_000;
/// Maximum number of CIDs in one query; each costs a status request to its holders.
const MAX_CIDS: usize = 100;

fn bad(option: &str, why: impl std::fmt::Display) -> Error {
    Error::invalid(format!("error decoding '{option}' query param: {why}"))
}

pub(super) fn parse(query: &Query) -> Result<ListingQuery> {
    let time = |option: &str| {
        query.get(option).map(|text| Timestamp::parse(text).map_err(|e| bad(option, e))).transpose()
    };
    let cids = query.get("cid").unwrap_or_default().split(',').filter(|text| !text.is_empty());
    let cids = cids.map(|text| {
        pinfold_base::input::content::exact_cid(text).map_err(|e| bad("cid", format!("{text}: {e}")))
    });
    let cids = cids.collect::<Result<Vec<_>>>()?;
    if cids.len() > MAX_CIDS {
        return Err(bad("cid", format!("{} CIDs; at most {MAX_CIDS} are allowed at once", cids.len())));
    }
    let limit = match query.get("limit").map(str::parse::<u64>) {
        None => DEFAULT_LIMIT,
        Some(Ok(0)) => return Err(bad("limit", "it must be at least 1")),
        Some(Ok(limit)) => usize::try_from(limit).unwrap_or(MAX_LIMIT).min(MAX_LIMIT),
        Some(Err(e)) => return Err(bad("limit", e)),
    };
    let meta = query.get("meta").map(serde_json::from_str).transpose();
    Ok(ListingQuery {
        cids,
        wanted: RequestFilter {
            files_of: None,
            beside_files: false,
            searches_cids: false,
            only_marked: false,
            name: name(query)?,
            meta: meta.map_err(|e| bad("meta", e))?.unwrap_or_default(),
            statuses: statuses(query)?,
            after: time("after")?,
        },
        before: time("before")?,
        limit,
    })
}

fn name(query: &Query) -> Result<Option<(String, NameMatching)>> {
    let Some(name) = query.get("name") else { return Ok(None) };
    if name.chars().count() > MAX_NAME {
        return Err(bad("name", format!("it is longer than {MAX_NAME} characters")));
    }
    let comparison = match query.get("match") {
        Some("iexact") => NameMatching { partial: false, folded: true },
        Some("partial") => NameMatching { partial: true, folded: false },
        Some("ipartial") => NameMatching { partial: true, folded: true },
        _ => NameMatching { partial: false, folded: false },
    };
    let name = if comparison.folded { composed(&name.to_lowercase()).into_owned() } else { name.to_owned() };
    Ok(Some((name, comparison)))
}

/// Parses the comma-separated `status` option, which defaults to `pinned`.
fn statuses(query: &Query) -> Result<Vec<RequestStatus>> {
    let Some(text) = query.get("status") else { return Ok(vec![RequestStatus::Pinned]) };
    let names: Vec<&str> = text.split(',').map(str::trim).collect();
    let known = RequestStatus::ALL.into_iter().filter(|(_, name)| names.contains(name));
    let known: Vec<RequestStatus> = known.map(|(request_status, _)| request_status).collect();
    match known.is_empty() {
        true => Err(bad("status", format!("\"{text}\" contains none of queued, pinning, pinned, failed"))),
        false => Ok(known),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(query: &str) -> Result<ListingQuery> {
        super::parse(&Query::parse(query).expect("a query"))
    }

    #[test]
    fn options_are_read_or_named() {
        let usual = parsed("").expect("nothing");
        assert_eq!((usual.limit, usual.wanted.statuses), (10, vec![RequestStatus::Pinned]));
        assert_eq!(
            parsed("limit=99999999999999999999").map(|f| f.limit).map_err(|e| e.kind()),
            Err(pinfold_base::Kind::Invalid)
        );
        for looks in ["name=x", "cid=bafkqaaa", "meta={}"] {
            assert_eq!(parsed(looks).expect(looks).wanted.statuses, [RequestStatus::Pinned], "{looks}");
        }
        assert_eq!(parsed("limit=5000").expect("many").limit, MAX_LIMIT);
        assert_eq!(
            parsed("status=xx,failed").expect("one is known").wanted.statuses,
            [RequestStatus::Failed]
        );
        let many = vec!["bafkqaaa"; MAX_CIDS + 1].join(",");
        for (bad, option) in [
            ("limit=x", "limit"),
            ("limit=0", "limit"),
            ("status=nosuch", "status"),
            ("before=yesterday", "before"),
            ("after=1", "after"),
            ("meta=[1]", "meta"),
            ("cid=nosuch", "cid"),
            (&format!("cid={many}"), "cid"),
            (&format!("name={}", "x".repeat(256)), "name"),
        ] {
            let error = parsed(bad).expect_err(bad);
            assert!(
                error.message().starts_with(&format!("error decoding '{option}' query param: ")),
                "{error}"
            );
        }
    }

    #[test]
    fn names_are_compared_as_the_client_wants() {
        let metadata = [("a".to_owned(), "b".to_owned())].into();
        let made = Timestamp::from_secs(100);
        for (query, takes) in [
            ("name=Photos", true),
            ("name=photos", false),
            ("name=photos&match=iexact", true),
            ("name=hot&match=partial", true),
            ("name=HOT&match=partial", false),
            ("name=HOT&match=ipartial", true),
            ("name=HOT&match=nosuch", false),
            ("meta={\"a\":\"b\"}", true),
            ("meta={\"a\":\"c\"}", false),
            ("after=1970-01-01T00:01:39Z", true),
            ("after=1970-01-01T00:01:40Z", false),
        ] {
            let wanted = parsed(query).expect(query).wanted;
            assert_eq!(wanted.takes("Photos", &metadata, made), takes, "{query}");
        }
    }
}
