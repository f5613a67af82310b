//! Resolves content names, CID prefixes and board names.
//!
//! A CID or an IPFS path needs no lookup. Anything else is resolved by the peer: a single match is used, and
//! several are listed in an error. Under ipfs-cluster's program names, nothing is resolved.

use super::commands;
use super::ctl::Ctl;
use hyper::Method;
use libp2p::PeerId;
use pinfold_base::advice::here;
use pinfold_base::clock::Timestamp;
use pinfold_base::humanize;
use pinfold_base::input::content::ContentPath;
use pinfold_base::input::{percent, raw};
use pinfold_base::log::plain;
use pinfold_base::types::{ConsensusHealth, NameMatch, NamedContent, NamedPage};
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::output::Encoding;
use pinfold_client::Query;
use std::borrow::Cow;
use std::io::Write;

impl Ctl<'_> {
    /// Resolves a name or CID prefix to a CID or path. If there is no lookup, `word` is returned unchanged
    /// for the caller to validate.
    pub fn content<'w>(&self, word: &'w str) -> Outcome<Cow<'w, str>> {
        if !self.own || word.is_empty() || word.starts_with('/') || ContentPath::parse(word).is_ok() {
            return Ok(word.into());
        }
        let word = word.trim_end_matches('/');
        let parts: Vec<String> = word.split('/').map(|part| percent::encode(&raw::bytes(part))).collect();
        let meant =
            match self.client.ask::<Vec<NameMatch>>(&Method::GET, &format!("/names/{}", parts.join("/"))) {
                Ok((meant, _)) => meant,
                Err(Failure::Api(refusal)) if matches!(refusal.code, 401 | 403) => {
                    return Err(Failure::Api(refusal))
                }
                // An older peer has no such route.
                Err(_) => return Ok(word.into()),
            };
        let shown = raw::shown(word);
        let shown = plain(&shown);
        match meant.as_slice() {
            [] => Err(Failure::argument(
                format!("finding \"{shown}\""),
                here(
                    "no content has this name, or a CID that starts with it; `pinfold ls` lists what exists",
                ),
            )),
            [one] => {
                let below_name = word.strip_prefix(one.name.as_str()).filter(|_| !one.name.is_empty());
                let below_beginning = || word.find('/').map_or("", |at| &word[at..]);
                let below = below_name.filter(|rest| rest.is_empty() || rest.starts_with('/'));
                Ok(format!("{}{}", one.cid, below.unwrap_or_else(below_beginning)).into())
            }
            several => {
                let line = |one: &NameMatch| {
                    format!("\n    {} {:?}, of {}", plain(&one.cid), plain(&one.name), one.created.plain())
                };
                let lines: String = several.iter().map(line).collect();
                Err(Failure::argument(
                    format!("finding \"{shown}\""),
                    format!("it is ambiguous; use one of these CIDs:{lines}"),
                ))
            }
        }
    }

    /// A board by its id or its name, whether it runs or not.
    pub fn board(&self, word: &str) -> Outcome<PeerId> {
        let odd = match word.parse::<PeerId>() {
            Ok(id) => return Ok(id),
            Err(odd) => Failure::argument("parsing peer ID", format!("\"{word}\" is not a peer ID: {odd}")),
        };
        if !self.own || word.is_empty() {
            return Err(odd);
        }
        let (health, _) = self.client.ask::<ConsensusHealth>(&Method::GET, "/health/consensus")?;
        let named: Vec<_> = health.members.iter().filter(|member| member.peername == word).collect();
        match named.as_slice() {
            [one] => one.peer.parse().map_err(|_| odd),
            [] => {
                let names: Vec<String> =
                    health.members.iter().map(|member| plain(&member.peername).into_owned()).collect();
                Err(Failure::argument(
                    format!("finding the board \"{}\"", plain(word)),
                    format!("no such board; the boards are {}", names.join(", ")),
                ))
            }
            several => {
                let ids: Vec<String> =
                    several.iter().map(|member| plain(&member.peer).into_owned()).collect();
                Err(Failure::argument(
                    format!("finding the board \"{}\"", plain(word)),
                    format!("several boards have this name; use the id of one of them: {}", ids.join(", ")),
                ))
            }
        }
    }

    /// Ids for a comma-separated list of boards.
    pub fn boards(&self, list: Option<&str>) -> Outcome<Option<String>> {
        let Some(list) = list.filter(|list| !list.is_empty()) else { return Ok(None) };
        if !self.own {
            return Ok(Some(list.to_owned()));
        }
        let ids = list.split(',').map(|word| self.board(word.trim()).map(|id| id.to_string()));
        Ok(Some(ids.collect::<Outcome<Vec<_>>>()?.join(",")))
    }
}

/// The maximum width of the name column. Longer names overflow it.
const MAX_NAME_WIDTH: usize = 40;
/// Entries per request.
const PAGE: usize = 1_000;
const DEFAULT_LIMIT: usize = 50;

impl Ctl<'_> {
    /// `ls` without an argument: what is kept, newest first.
    pub fn names(&mut self, args: &commands::Ls) -> Outcome {
        let mut left = args.limit.unwrap_or(DEFAULT_LIMIT);
        if left == 0 {
            left = usize::MAX;
        }
        let mut before: Option<Timestamp> = None;
        loop {
            let mut query = Query::default();
            query.option("search", args.search.as_deref());
            query.add("limit", &left.min(PAGE).to_string());
            query.switch("pins", args.pins);
            query.option("before", before);
            let (page, value) = self.client.ask::<NamedPage>(&Method::GET, &query.on("/names"))?;
            match self.out.encoding {
                Encoding::Text => self.out.text(&lines(&page.results))?,
                Encoding::Json => {
                    value["results"]
                        .as_array()
                        .into_iter()
                        .flatten()
                        .try_for_each(|one| self.out.json(one))?;
                }
            }
            let more = page.count - page.results.len().min(page.count);
            left -= page.results.len().min(left);
            let Some(last) = page.results.last().filter(|_| more > 0 && left > 0) else {
                if more > 0 && self.out.encoding == Encoding::Text {
                    self.out.flush()?;
                    writeln!(std::io::stderr(), "{more} more; --limit 0 shows all, --search filters")?;
                }
                return Ok(());
            };
            before = Some(last.created);
        }
    }
}

/// One line per entry: name, size, date, and actual and wanted copies.
fn lines(named: &[NamedContent]) -> String {
    let name = |one: &NamedContent| match one.name.is_empty() {
        true => plain(&one.cid).into_owned(),
        false => plain(&one.name).into_owned(),
    };
    let rows: Vec<(String, &NamedContent)> = named.iter().map(|one| (name(one), one)).collect();
    let width = rows.iter().map(|(name, _)| name.chars().count()).max().unwrap_or(0).min(MAX_NAME_WIDTH);
    let mut lines = String::new();
    for (name, one) in rows {
        let size = one.size.map_or_else(|| "?".to_owned(), humanize::bytes);
        let date = one.created.plain();
        let date = date.get(..16).unwrap_or(&date);
        let state = match one.status.as_str() {
            "pinned" if one.sampled => "  in a sample".to_owned(),
            "pinned" => String::new(),
            other => format!("  {}", plain(other)),
        };
        lines.push_str(&format!("{name:<width$}  {size:>8}  {date}  {}/{}{state}\n", one.copies, one.wanted));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_says_what_it_is_and_how_safe() {
        let named = |name: &str, size, copies, status: &str| NamedContent {
            name: name.into(),
            cid: "bafkqaaa".into(),
            size,
            created: Timestamp::from_secs(1_700_000_000),
            copies,
            wanted: 2,
            status: status.into(),
            sampled: false,
        };
        let rows = [
            named("holiday", Some(1_234_567), 2, "pinned"),
            named("", None, 1, "pinning"),
            named("a\nb", Some(5), 2, "pinned"),
        ];
        assert_eq!(
            lines(&rows),
            "holiday     1.2 MB  2023-11-14 22:13  2/2\n\
             bafkqaaa         ?  2023-11-14 22:13  1/2  pinning\n\
             a\\nb           5 B  2023-11-14 22:13  2/2\n"
        );
    }
}
