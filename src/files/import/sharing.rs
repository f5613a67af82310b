//! A folder that has got a public mark or a following link since the backup has more readers than it had.

use crate::Files;
use pinfold_base::error::Result;
use pinfold_state::tree::{Entry, EntryId, LINKED};
use std::collections::BTreeSet;

#[derive(Default)]
pub(super) struct LaterSharing {
    /// The backup's marked entries and links.
    saved: BTreeSet<EntryId>,
    marked: BTreeSet<EntryId>,
    /// The targets of the links that the backup lacks.
    linked: BTreeSet<EntryId>,
}

impl LaterSharing {
    pub fn find(files: &Files, saved: Option<&[EntryId]>) -> Result<LaterSharing> {
        let Some(saved) = saved else { return Ok(LaterSharing::default()) };
        let (saved, mut linked) = (BTreeSet::from_iter(saved.iter().copied()), BTreeSet::new());
        for found in files.tree.list(LINKED) {
            let (_, link) = found?;
            if !saved.contains(&link.id) && files.service.is_open(&link)? {
                let terms = link.terms.link.as_ref().filter(|terms| terms.upload.is_none());
                linked.extend(terms.and_then(|terms| terms.follows).map(|target| target.id));
            }
        }
        Ok(LaterSharing { saved, marked: files.service.local.publicity()?.entries, linked })
    }

    /// Whether strangers would get what a restore puts into `present`.
    pub fn exposes(&self, saved: &Entry, present: &Entry) -> bool {
        let is_marked = self.marked.contains(&present.id) && !self.saved.contains(&saved.id);
        let has_it_all =
            saved.content.is_some() && saved.content == present.content && saved.size == present.size;
        saved.is_folder() && !has_it_all && (is_marked || self.linked.contains(&present.id))
    }
}
