//! Keeps the entries of an imported list from opening [hidden garbage](hidden_garbage). The check of the list's pins cannot
//! do that, because an entry needs only a pin that exists.

use super::linking::MAX_SUSPECTS;
use crate::Files;
use cid::Cid;
use pinfold_base::runtime::{self, boxed};
use pinfold_base::{Error, Result};
use pinfold_state::tree::{content_fingerprint, hidden_garbage, Entry};
use std::collections::HashSet;

#[derive(Default)]
pub(crate) struct DeletedGuard {
    /// `None` if nothing is hidden from the caller.
    files: Option<Files>,
    /// The fingerprints of the hidden garbage that the caller sees in a file or a plain pin. One search serves all entries.
    visible: Option<HashSet<u64>>,
}

impl Files {
    #[boxed]
    pub(crate) async fn deleted_guard(&self) -> Result<DeletedGuard> {
        if !self.guards_links().await? {
            return Ok(DeletedGuard::default());
        }
        if hidden_garbage::any_awaits_purge(&self.tree)? {
            self.purge().await?;
        }
        Ok(DeletedGuard { files: Some(self.for_import_claims()), visible: None })
    }

    #[boxed]
    async fn visible_garbage(&self) -> Result<HashSet<u64>> {
        let (mut visible, mut last) = (HashSet::new(), None);
        loop {
            let tree = self.tree.clone();
            let page =
                runtime::unblock(move || hidden_garbage::page(&tree, last.as_ref(), MAX_SUSPECTS)).await?;
            let Some(end) = page.last() else { return Ok(visible) };
            last = Some(*end);
            let (files, suspects) = (self.clone(), page.iter().map(|cid| *cid.hash()).collect());
            let mut hidden = runtime::unblock(move || files.not_in_visible_files(suspects)).await?;
            // Damage in any plain pin would stop every import.
            match self.not_in_plain_pins(hidden.clone()).await {
                Ok(rest) => hidden = rest,
                Err(error) => {
                    log::warn!(target: "cluster", "cannot search the pins for deleted private files: {error}")
                }
            }
            visible.extend(page.iter().filter(|cid| !hidden.contains(cid.hash())).map(content_fingerprint));
        }
    }
}

impl DeletedGuard {
    /// Refuses a file whose content the caller may not bring back, and takes such a preview off an entry.
    pub(crate) async fn admit(&mut self, entry: &mut Entry) -> Result<()> {
        if self.hides(entry.cid().filter(|_| !entry.is_folder())).await? {
            return Err(Error::forbidden(
                "its content belongs to a private folder that no longer has it: import the list on a board",
            ));
        }
        if self.hides(entry.preview.map(|preview| preview.0)).await? {
            entry.preview = None;
        }
        Ok(())
    }

    async fn hides(&mut self, cid: Option<Cid>) -> Result<bool> {
        let Some((files, cid)) = self.files.as_ref().zip(cid) else { return Ok(false) };
        if !files.is_hidden_garbage(&cid)? {
            return Ok(false);
        }
        let visible = match &mut self.visible {
            Some(visible) => visible,
            unknown => unknown.insert(files.visible_garbage().await?),
        };
        Ok(!visible.contains(&content_fingerprint(&cid)))
    }
}
