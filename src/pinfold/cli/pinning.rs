//! Parses content references and pin options from the command line into requests.

use super::commands;
use cid::Cid;
use pinfold_base::clock::format_duration;
use pinfold_base::input::content::{self, ContentPath};
use pinfold_base::input::raw;
use pinfold_base::input::value::duration;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::Query;

/// A CID from the command line.
pub fn parse_cid(word: &str) -> Outcome<Cid> {
    content::cid(word).map_err(|error| {
        let why = error.message().trim_start_matches("invalid cid: ");
        Failure::argument("parsing cid", format!("invalid cid: \"{}\": {why}", raw::shown(word)))
    })
}

/// `/ipfs/<cid>/…`, `/ipns/…` or `/ipld/…`, escaped for a URL, from whatever names content.
pub fn pin_path(word: &str) -> Outcome<String> {
    ContentPath::parse(word).map(|path| path.escaped()).map_err(|odd| {
        let full =
            if word.starts_with('/') { raw::shown(word) } else { format!("/ipfs/{}", raw::shown(word)) };
        Failure::argument("", format!("invalid path \"{full}\": {odd}"))
    })
}

/// The options of a pin, as they were typed.
#[derive(Clone, Copy, Debug, Default)]
pub struct PinWords<'a> {
    pub mode: Option<&'a str>,
    pub name: Option<&'a str>,
    pub replication_min: Option<i32>,
    pub replication_max: Option<i32>,
    /// Comma-separated peer ids.
    pub allocations: Option<&'a str>,
    pub expire_in: Option<&'a str>,
    pub metadata: &'a [String],
    pub public: bool,
}

impl PinWords<'_> {
    /// Adds the options to a query, validating what can be checked locally.
    pub fn put(self, query: &mut Query) -> Outcome {
        let PinWords {
            mode,
            name,
            replication_min,
            replication_max,
            allocations,
            expire_in,
            metadata,
            public,
        } = self;
        if let Some(odd) = mode.filter(|mode| !["recursive", "direct"].contains(mode)) {
            return Err(Failure::argument("parsing mode", format!("\"{odd}\" is not recursive or direct")));
        }
        query.option("mode", mode);
        // A name in a legacy encoding is converted to text as far as possible.
        query.option("name", name.map(raw::shown));
        query.option("replication-min", replication_min.filter(|n| *n != 0));
        query.option("replication-max", replication_max.filter(|n| *n != 0));
        if let Some(peers) = allocations.filter(|p| !p.is_empty()) {
            for peer in peers.split(',').map(str::trim) {
                if let Err(e) = peer.parse::<libp2p::PeerId>() {
                    return Err(Failure::argument(
                        "parsing allocations",
                        format!("\"{peer}\" is not a peer ID: {e}"),
                    ));
                }
            }
            query.add("user-allocations", peers);
        }
        if let Some(text) = expire_in.filter(|e| !e.is_empty()) {
            let wait = duration(text).map_err(|e| Failure::argument("parsing expire-in", e))?;
            if !wait.is_zero() {
                // Use the format that every release can parse.
                query.add("expire-in", &format_duration(wait));
            }
        }
        query.switch(&format!("meta-{}", pinfold_base::types::PUBLIC_KEY), public);
        for pair in metadata {
            match pair.split_once('=') {
                Some((key, value)) if !key.is_empty() => query.add(&format!("meta-{key}"), value),
                _ => {
                    return Err(Failure::argument(
                        "parsing metadata",
                        format!("\"{pair}\" is not of the form key=value"),
                    ))
                }
            }
        }
        Ok(())
    }

    /// `--replication` sets both the minimum and the maximum.
    fn with_copies(self, both: Option<i32>) -> Self {
        let given = both.filter(|n| *n != 0);
        PinWords {
            replication_min: given.or(self.replication_min).or(both),
            replication_max: given.or(self.replication_max).or(both),
            ..self
        }
    }

    /// Makes an existing pin keep the options that the query omits. An option explicitly set to its default
    /// is sent with an empty value, which every release reads as the default. So is an omitted expiry,
    /// because pinning without one means keeping the content for good.
    pub fn keep_the_rest(self, query: &mut Query) {
        let factors = [("replication-min", self.replication_min), ("replication-max", self.replication_max)];
        for (name, factor) in factors {
            if factor == Some(0) {
                query.add(name, "");
            }
        }
        if self.expire_in.is_none_or(|text| duration(text).map_or(true, |wait| wait.is_zero())) {
            query.add("expire-in", "");
        }
        query.switch("keep", true);
    }
}

/// The flags that all commands for pins have.
macro_rules! shared {
    ($args:expr) => {
        PinWords {
            mode: None,
            name: $args.name.as_deref(),
            replication_min: $args.replication_min,
            replication_max: $args.replication_max,
            allocations: $args.allocations.as_deref(),
            expire_in: $args.expire_in.as_deref(),
            metadata: &$args.metadata,
            public: false,
        }
    };
}

impl<'a> From<&'a commands::Add> for PinWords<'a> {
    fn from(args: &'a commands::Add) -> Self {
        PinWords { public: args.public, ..shared!(args) }
    }
}

impl<'a> From<&'a commands::PinAdd> for PinWords<'a> {
    fn from(args: &'a commands::PinAdd) -> Self {
        PinWords { mode: args.mode.as_deref(), public: args.public, ..shared!(args) }
            .with_copies(args.replication)
    }
}

impl<'a> From<&'a commands::PinImport> for PinWords<'a> {
    fn from(args: &'a commands::PinImport) -> Self {
        PinWords { public: args.public, ..shared!(args) }.with_copies(args.replication)
    }
}
