//! What must hold after every step, judged by the blocks that the live boards really store.

use super::site::{Effect, Site};
use crate::support::recovery::hash_of;
use std::collections::BTreeMap;

/// The number of live boards that have each listed file, by path and CID. Every file is one block.
pub type Copies = BTreeMap<(String, String), usize>;

fn count_copies(site: &Site) -> Copies {
    let files = site.front().files_below("");
    let mut stores = Vec::from_iter(site.live_peers().map(|peer| peer.stored()));
    // Read all stores twice, because a block may move to a board that has already been read.
    stores.iter_mut().zip(site.live_peers()).for_each(|(store, peer)| store.extend(peer.stored()));
    let count = |cid: &str| stores.iter().filter(|store| store.contains(&hash_of(cid))).count();
    files
        .into_iter()
        .map(|(path, cid)| (count(&cid), (path, cid)))
        .map(|(count, file)| (file, count))
        .collect()
}

pub fn after_step(site: &Site, before: &Copies, effect: &Effect) -> Copies {
    let overview = site.front().does(&["overview"]);
    let copies = count_copies(site);
    for (file @ (path, _), _) in before.iter().filter(|(_, count)| **count > 0) {
        let is_excused = match effect {
            Effect::Harmless => false,
            Effect::Deleted(deleted) => path == deleted,
            Effect::Fault => true,
        };
        assert!(is_excused || copies.get(file) > Some(&0), "a live board had {path}, and now it is gone");
    }
    // The files with the fewest copies are the most likely to be out of reach.
    if let Some(((path, _), _)) =
        copies.iter().filter(|(_, count)| **count > 0).min_by_key(|(_, count)| **count)
    {
        let answer = site.front().dav(&format!("GET {path}"), &[], "");
        assert_eq!(answer.status, 200, "{path} cannot be read: {}", answer.text());
    }
    if [", each with ", "1 pin, with "].iter().any(|claim| overview.contains(claim)) {
        // The overview may predate the newest files, so check only those that existed before the step.
        for ((path, _), count) in copies.iter().filter(|(file, _)| before.contains_key(file)) {
            let wanted = if path.starts_with("two/") { 2 } else { 1 };
            assert!(*count >= wanted, "{path} has {count} copies, but the overview says:\n{overview}");
        }
    }
    copies
}
