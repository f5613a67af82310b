//! Looking up content by name; a pinfold extension.
//!
//! | route | answer |
//! |---|---|
//! | `GET /names` | what is kept, newest first: `search` (part of a name), `limit`, `before` as in the pinning service API |
//! | `GET /names/WORD` | what the word may mean: a name, a path below one, the beginning of a CID |
//!
//! Names are not unique, so all equally good matches are returned and the client chooses.

use super::files::shown;
use super::{answer, switch, Rest, RestCall};
use crate::http::Response;
use crate::listing::{FoundPin, ListingQuery, NameMatching, RequestFilter};
use futures::{StreamExt, TryStreamExt as _};
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Context as _, Result};
use pinfold_base::input::{login::composed, path::TreePath, raw};
use pinfold_base::sorting::SharedSort as _;
use pinfold_base::types::{NameMatch, NamedContent, NamedPage};
use pinfold_cluster::{ReplicaSummary, RequestStatus};
use pinfold_state::tree::Node;
use pinfold_state::Pin;
use std::collections::BTreeMap;

/// The default and the maximum page size.
pub(super) const LIMITS: [usize; 2] = [100, 1_000];
/// Maximum number of matches returned for a word.
const MAX_MATCHES: usize = 20;
/// Minimum length of a CID prefix. The first characters are the same in nearly all CIDs.
const MIN_CID_PREFIX: usize = 10;
/// Pins that are looked at in one go.
const PAGE: usize = 5_000;
/// Maximum number of concurrent status queries.
const AT_ONCE: usize = 16;

/// How well a name fits a word; better ones are greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum MatchQuality {
    /// The word is a prefix of the CID, optionally followed by a path.
    Beginning,
    /// The word is a path below the name; the longer the name, the better.
    Inside(usize),
    /// It is the name, or the CID.
    Whole,
}

/// How well a word matches a pin with this name and CID, if at all.
fn fit(word: &str, name: &str, cid: &str) -> Option<MatchQuality> {
    if (!name.is_empty() && word == name) || word == cid {
        return Some(MatchQuality::Whole);
    }
    if !name.is_empty() && word.strip_prefix(name).is_some_and(|rest| rest.starts_with('/')) {
        return Some(MatchQuality::Inside(name.len()));
    }
    let beginning = word.split('/').next().unwrap_or_default();
    (beginning.len() >= MIN_CID_PREFIX && cid.starts_with(beginning)).then_some(MatchQuality::Beginning)
}

/// The best match for a word among a pin's names and its CID.
fn best_match(word: &str, pin: &Pin, is_named: bool) -> Option<(MatchQuality, NameMatch)> {
    let cid = pin.cid.to_string();
    // A pin that only the tree needs goes by its CID alone.
    let unnamed = String::new();
    let own = match pin.only_requested && !is_named {
        true => pin.requests.is_empty().then_some((&unnamed, pin.timestamp)),
        false => Some((&pin.name, pin.timestamp)),
    };
    let in_force = pin.requests.iter().filter(|request| !request.is_replaced());
    let names = own.into_iter().chain(in_force.map(|request| (&request.name, request.created)));
    let fits = names.filter_map(|(name, created)| Some((fit(word, name, &cid)?, name, created)));
    let (fit, name, created) = fits.max_by_key(|(fit, _, _)| *fit)?;
    Some((fit, NameMatch { name: name.clone(), cid, created }))
}

impl Rest {
    pub(super) async fn meant(&self, call: &RestCall) -> Result<Response> {
        let word = call.path.get(1..).unwrap_or_default().join("/");
        // Limited callers cannot use a CID, and it might belong to a folder above their token's scope.
        if call.principal.is_limited() {
            return answer::<[NameMatch]>(&[]);
        }
        let mut meant = Vec::from_iter(self.meant_file(call).await?);
        let (search_word, pins, is_free) = (word.clone(), self.pins(call)?, meant.is_empty());
        // A name that no entry has falls back to the added entry with this pin name.
        let fit = move |pin: &Pin| {
            best_match(&search_word, pin, is_free && pin.name == search_word && pins.names_whole_entry(pin))
        };
        let fits = fit.clone();
        let mut pages = self.pins(call)?.pages(
            PAGE,
            move |pin| fits(pin).is_some(),
            move |pins| pins.iter().filter_map(&fit).collect::<Vec<_>>(),
        );
        let mut best = if meant.is_empty() { MatchQuality::Beginning } else { MatchQuality::Whole };
        while let Some(page) = pages.next().await.transpose()? {
            for (fit, one) in page {
                if fit > best {
                    (best, meant) = (fit, Vec::new());
                }
                if fit == best && meant.len() < MAX_MATCHES && meant.iter().all(|known| known.cid != one.cid)
                {
                    meant.push(one);
                }
            }
        }
        answer(&meant)
    }

    /// The file or folder that a word names: as a path below the outermost folder that is pinned as a whole,
    /// if there is one.
    async fn meant_file(&self, call: &RestCall) -> Result<Option<NameMatch>> {
        let (files, path) = (self.files(call), call.tree_path().unwrap_or_default());
        if path.0.is_empty() || !self.cluster.local().has_tree() {
            return Ok(None);
        }
        let Some(node_path) = files.find(&path)? else { return Ok(None) };
        let is_exact = node_path.path() == path.to_string();
        let whole = node_path.nodes().enumerate().find(|(_, node)| is_exact && node.content.is_some());
        let (depth, node) = whole.unwrap_or((path.0.len(), &node_path.node));
        let (name, cid) =
            (TreePath(path.0[..depth].to_vec()).to_string(), files.content(node).await?.cid.to_string());
        Ok(Some(NameMatch { name, cid, created: Timestamp::from_unix_nanos(node.created) }))
    }

    /// The newest top-level files, or matches at any depth, and how many there are.
    async fn named_files(
        &self,
        call: &RestCall,
        before: Option<Timestamp>,
        limit: usize,
    ) -> Result<NamedPage> {
        let (files, mut page, mut newest) =
            (self.files(call), NamedPage { count: 0, results: Vec::new() }, BTreeMap::new());
        if !self.cluster.local().has_tree() || switch(call, "pins")? {
            return Ok(page);
        }
        let mut all = shown(&files, &files.get(&TreePath::default())?.node, call.query.get("search"));
        while let Some((path, node)) = all.next().await.transpose()? {
            if before.is_none_or(|before| node.created < before.unix_nanos()) {
                page.count += 1;
                newest.insert((node.created, path), node);
                if newest.len() > limit {
                    newest.pop_first();
                }
            }
        }
        let files = &files;
        let row = |((created, path), node): ((i64, String), Node)| async move {
            let (cid, created) = (
                node.cid().map(|cid| cid.to_string()).unwrap_or_default(),
                Timestamp::from_unix_nanos(created),
            );
            files.sampled_summary(&node).await.map(|summary| NamedContent {
                sampled: files.exceeds_sample(&node),
                ..named(raw::shown(&path), cid, Some(node.size), created, summary)
            })
        };
        page.results =
            futures::stream::iter(newest.into_iter().rev()).map(row).buffered(AT_ONCE).try_collect().await?;
        Ok(page)
    }

    pub(super) async fn names(&self, call: &RestCall) -> Result<Response> {
        let search = call.query.get("search").map(|search| composed(&search.to_lowercase()).into_owned());
        let [usual, most] = LIMITS;
        let limit = call.query.number("limit")?.unwrap_or(usual).clamp(1, most);
        let before = call.query.get("before").map(Timestamp::parse).transpose().context("before")?;
        if call.principal.is_limited() {
            return answer(&self.named_files(call, before, limit).await?);
        }
        let wanted = RequestFilter {
            name: search.map(|search| (search, NameMatching { partial: true, folded: true })),
            meta: BTreeMap::new(),
            statuses: RequestStatus::ALL.iter().map(|(request_status, _)| *request_status).collect(),
            after: None,
            files_of: None,
            beside_files: !switch(call, "pins")?,
            searches_cids: false,
            only_marked: false,
        };
        let view = self.pins(call)?;
        let (count, found) =
            self.listings.page(&view, ListingQuery { cids: Vec::new(), wanted, before, limit }).await?;
        let contents: Vec<_> = found.iter().map(|found| (found.pin.cid, found.summary.copies > 0)).collect();
        let sizes = view.sizes(&contents).await?;
        let row = |(FoundPin { pin, request, summary }, size)| {
            named(request.name, pin.cid.to_string(), size, request.created, summary)
        };
        let pins = NamedPage { count, results: found.into_iter().zip(sizes).map(row).collect() };
        answer(&merged([self.named_files(call, before, limit).await?, pins], limit))
    }
}

pub(super) fn named(
    name: String,
    cid: String,
    size: Option<u64>,
    created: Timestamp,
    summary: ReplicaSummary,
) -> NamedContent {
    let status =
        RequestStatus::ALL.iter().find(|(known, _)| *known == summary.status).map_or("", |(_, name)| *name);
    NamedContent {
        name,
        cid,
        size,
        created,
        copies: summary.copies,
        wanted: summary.wanted,
        status: status.to_owned(),
        sampled: false,
    }
}

/// Merges two pages. The result ends where the first truncated one does, so that the next page misses
/// nothing.
fn merged(pages: [NamedPage; 2], limit: usize) -> NamedPage {
    let cut = pages.iter().filter(|page| page.count > page.results.len());
    let end = cut.filter_map(|page| page.results.last()).map(|last| last.created).max();
    let count = pages.iter().map(|page| page.count).sum();
    let mut results: Vec<NamedContent> = pages.into_iter().flat_map(|page| page.results).collect();
    results.shared_sort_by_key(|one| std::cmp::Reverse(one.created));
    let end = end.max(results.get(limit - 1).map(|last| last.created));
    results.retain(|one| Some(one.created) >= end);
    NamedPage { count, results }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_word_means_a_name_before_a_path_and_a_path_before_a_beginning() {
        let cid = "bafybeigdyrzt5sfp7udm7hu76uh7y26nf3efuylqabf3oclgtqy55fbzdi";
        for (word, name, wanted) in [
            ("holiday", "holiday", Some(MatchQuality::Whole)),
            (cid, "", Some(MatchQuality::Whole)),
            ("holiday/2024/beach.jpg", "holiday", Some(MatchQuality::Inside(7))),
            ("holiday/2024/beach.jpg", "holiday/2024", Some(MatchQuality::Inside(12))),
            ("holidays", "holiday", None),
            ("Holiday", "holiday", None),
            (&cid[..12], "x", Some(MatchQuality::Beginning)),
            (&format!("{}/a", &cid[..12]), "x", Some(MatchQuality::Beginning)),
            (&cid[..7], "x", None),
            ("", "", None),
            ("/x", "", None),
        ] {
            assert_eq!(fit(word, name, cid), wanted, "{word:?} {name:?}");
        }
        assert!(
            MatchQuality::Whole > MatchQuality::Inside(12)
                && MatchQuality::Inside(12) > MatchQuality::Inside(7)
                && MatchQuality::Inside(1) > MatchQuality::Beginning
        );
    }
}
