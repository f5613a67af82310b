//! From the roots that the cluster declares public to the blocks that are served and announced.
//!
//! A new root is walked once. When one is withdrawn, all are walked again, because they may share blocks.

use super::PublicNode;
use crate::unixfs::hash::{inline_content, DAG_PB};
use crate::unixfs::node::PbNode;
use crate::unixfs::{links_of, may_link};
use crate::PinTask;
use cid::Cid;
use parking_lot::Mutex;
use pinfold_base::error::{Error, Result};
use pinfold_base::types::PinMode;
use pinfold_config::Provide;
use std::collections::HashSet;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

/// Something public that this board should serve.
pub struct PublicRoot {
    pub content: PinTask,
    /// In seconds since 1970. What is new is announced first.
    pub since: i64,
    /// Whether the board must fetch it although it is not allocated here.
    pub needs_copy: bool,
    /// Each file of a public folder counts as a root.
    pub is_folder: bool,
}

type PublicRoots<'a> = &'a dyn Fn() -> Box<dyn Iterator<Item = Result<PublicRoot>> + 'a>;

#[derive(Default)]
pub(super) struct Catalogue {
    keys: RandomState,
    /// Fingerprints of the roots that have been walked; locked during a review.
    roots: Mutex<HashSet<u64>>,
    count: AtomicUsize,
    starts_over: AtomicBool,
}

impl Catalogue {
    pub fn len(&self) -> usize {
        self.count.load(Relaxed)
    }
}

impl PublicNode {
    /// Serves and announces these and nothing else, as far as they are here. Blocks.
    pub fn review(&self, offers: PublicRoots<'_>) -> Result<()> {
        let (catalogue, mut roots) = (&self.catalogue, self.catalogue.roots.lock());
        let known = std::mem::take(&mut *roots);
        let is_enough = !catalogue.starts_over.swap(false, Relaxed)
            && self.pass(offers, &known, &mut roots).is_ok()
            && known.is_subset(&roots);
        let mut done = Ok(());
        if !is_enough {
            roots.clear();
            self.announcements.clear();
            done = self.exposure.relist(|| self.pass(offers, &HashSet::new(), &mut roots));
        }
        catalogue.count.store(roots.len(), Relaxed);
        self.announcements.filled.notify();
        done
    }

    /// Asks for a review that walks every root.
    pub(super) fn start_over(&self) {
        self.catalogue.starts_over.store(true, Relaxed);
        self.stale.notify();
    }

    fn pass(&self, offers: PublicRoots<'_>, known: &HashSet<u64>, roots: &mut HashSet<u64>) -> Result<()> {
        let (mut visited, mut copied) = (HashSet::new(), HashSet::new());
        for offer in offers() {
            let offer = offer?;
            let PinTask { cid, mode, .. } = offer.content;
            let id = self.catalogue.keys.hash_one((cid, mode, offer.is_folder));
            copied.extend(offer.needs_copy.then_some(id));
            if known.contains(&id) {
                roots.insert(id);
            } else if self.node.holds(&cid, mode)?
                || offer.needs_copy && self.copies.ensure(id, &offer.content)
            {
                roots.insert(id);
                match self.walk(&offer, &mut visited) {
                    Err(error) if self.is_closed() => return Err(error),
                    Err(error) => log::warn!(target: "public", "only a part of {cid} can be served: {error}"),
                    Ok(()) => {}
                }
            }
        }
        self.copies.retain(&copied);
        Ok(())
    }

    fn walk(&self, offer: &PublicRoot, visited: &mut HashSet<u64>) -> Result<()> {
        let provide = match self.settings.provide {
            Provide::Roots if offer.is_folder => Provide::Files,
            other => other,
        };
        let (root, lists, store) = (offer.content.cid, !self.exposure.is_everything(), self.node.blocks());
        let expose = |cid: &Cid, announces: bool| {
            if lists {
                self.exposure.list(cid);
            }
            if announces && inline_content(cid).is_none() {
                self.queue_announcement(cid, offer.since, *cid == root);
            }
        };
        expose(&root, true);
        let descends = offer.content.mode == PinMode::Recursive && (lists || provide != Provide::Roots);
        let mut open = Vec::from_iter(descends.then_some(root));
        while let Some(cid) = open.pop() {
            if self.is_closed() {
                return Err(Error::cancelled("this board has left the public network"));
            }
            if !may_link(&cid) || !visited.insert(self.catalogue.keys.hash_one((cid, offer.is_folder))) {
                continue;
            }
            let Some(block) = store.get_as_written(&cid)? else { continue };
            if cid.codec() != DAG_PB {
                open.extend(
                    links_of(&cid, &block)?.into_iter().inspect(|link| expose(link, provide == Provide::All)),
                );
                continue;
            }
            for link in PbNode::decode(&block)?.links {
                expose(
                    &link.cid,
                    provide == Provide::All || provide == Provide::Files && !link.name.is_empty(),
                );
                // A link states the size of everything below it, so the leaves of a file need not be read.
                if !link.name.is_empty() || store.size(&link.cid)? != Some(link.size) {
                    open.push(link.cid);
                }
            }
        }
        Ok(())
    }
}
