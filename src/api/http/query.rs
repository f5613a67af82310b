//! Query strings and paths: percent-decoding and Go's booleans.

use pinfold_base::error::{Error, Result};
use pinfold_base::input::value::boolean;
use pinfold_base::input::{percent, raw};
use std::str::FromStr;

/// A decoded query string.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Query(Vec<(String, String)>);

impl Query {
    /// Decodes the part of a URL after `?`.
    pub fn parse(text: &str) -> Result<Self> {
        let bad = |what: &str| {
            Error::invalid(format!(
                "the query string contains \"{what}\", which is not valid percent-encoding"
            ))
        };
        escaped_pairs(text)
            .map(|(name, value)| {
                let text = |part: &str| decode(part, true).ok_or_else(|| bad(part));
                let (name, value) = (text(name)?, text(value)?);
                // Only options that hold paths may contain bytes that are not UTF-8.
                match raw::is_raw(&name)
                    || !["arg", "file", "into", "only"].contains(&name.as_str()) && raw::is_raw(&value)
                {
                    true => Err(bad(&raw::shown(&value))),
                    false => Ok((name, value)),
                }
            })
            .collect::<Result<_>>()
            .map(Query)
    }

    /// Like `parse`, for a query that is mostly meant for a site's scripts: a pair with a malformed escape is
    /// left out, as in Go, and bytes that are not UTF-8 are replaced.
    pub fn lenient(text: &str) -> Self {
        let decoded = |part: &str| Some(raw::shown(&decode(part, true)?));
        Query(escaped_pairs(text).filter_map(|(name, value)| decoded(name).zip(decoded(value))).collect())
    }

    /// The first value of an option; empty ones count as not given, as in ipfs-cluster.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(n, _)| n == name).map(|(_, v)| v.as_str()).filter(|v| !v.is_empty())
    }

    /// All values of an option, in order, empty ones too.
    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> + 'a {
        self.0.iter().filter(move |(n, _)| n == name).map(|(_, v)| v.as_str())
    }

    /// A Go boolean.
    pub fn flag(&self, name: &str, default: bool) -> Result<bool> {
        self.get(name).map_or(Ok(default), |v| boolean(v).ok_or_else(|| invalid(name)))
    }

    /// Whether a read must be as fresh as the moment of the request (pinfold's own `consistency=strong`, by
    /// ReadIndex). Reads are local and may be a moment old otherwise (`consistency=local`, the default).
    pub fn strong(&self) -> Result<bool> {
        match self.get("consistency") {
            None | Some("" | "local") => Ok(false),
            Some("strong") => Ok(true),
            Some(other) => Err(Error::invalid(format!("consistency={other} must be local or strong"))),
        }
    }

    /// Whether `local` is exactly `true`; other Go booleans do not count.
    pub fn local(&self) -> bool {
        self.get("local") == Some("true")
    }

    /// A number; `None` when it is not given.
    pub fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>> {
        self.get(name).map(|v| v.trim().parse().map_err(|_| invalid(name))).transpose()
    }

    /// Without some options, whose names mean something else to the caller.
    #[must_use]
    pub fn without(&self, names: &[&str]) -> Query {
        Query(self.0.iter().filter(|(name, _)| !names.contains(&name.as_str())).cloned().collect())
    }

    pub fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }
}

/// The names and values of a query string as they are written.
pub(crate) fn escaped_pairs(text: &str) -> impl Iterator<Item = (&str, &str)> {
    text.split('&').filter(|pair| !pair.is_empty()).map(|pair| pair.split_once('=').unwrap_or((pair, "")))
}

fn invalid(name: &str) -> Error {
    Error::invalid(format!("parameter {name} invalid"))
}

/// Undoes percent-encoding; `plus_is_space` in query strings. `None` when an escape is malformed. Bytes that
/// are not UTF-8 are represented as described in [`raw`].
pub fn decode(text: &str, plus_is_space: bool) -> Option<String> {
    percent::decode(text.as_bytes(), plus_is_space).map(|bytes| raw::text(&bytes))
}
