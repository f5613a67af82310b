//! Decides what the pin of an upper cluster may show, from what this cluster withholds of its content.

use crate::rights::access::forms_of;
use crate::Files;
use cid::Cid;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::runtime;
use pinfold_peer::principal::Principal;
use pinfold_state::tree::publicity::is_shared_with_all;
use pinfold_state::tree::{split_folders, Lookup as _, RestoreLookup as _, Viewer};
use pinfold_state::upper_pins::UpperScope;
use pinfold_state::{Pin, PinMode};
use std::time::Duration;

/// How long the folders of a pin are searched while somebody waits.
pub(super) const SHORT_SEARCH: Duration = Duration::from_secs(10);

/// How the search through the folders of a pin has ended.
pub(super) enum Search {
    /// It has seen all that this cluster may withhold.
    Complete,
    /// It has missed folders that no board has, so the pin is [unchecked](pinfold_state::unchecked_pins).
    Unfetched,
    /// It has missed folders, which an absent board or a restore may bring.
    Missed,
    Failed(Error),
}

impl Search {
    /// Whether a later search could give the pin another scope.
    pub(super) fn is_unfinished(&self) -> bool {
        matches!(self, Search::Missed | Search::Failed(_))
    }
}

impl Files {
    /// Call this before an upper claim gets the scope that a search has found.
    pub(super) async fn note_upper_search(&self, cid: Cid, search: &Search) -> Result<()> {
        let reader = self.service.view(Principal::admin(Viewer::Other));
        reader.ask_for_checks(matches!(search, Search::Unfetched).then_some(cid).as_slice()).await
    }

    /// Whether an upper pin shows a CID that `--all` does not share. Blocks.
    pub(crate) fn has_withheld_upper_pin(&self, cid: &Cid) -> Result<bool> {
        for form in forms_of(cid) {
            let pin = self.deciding_record(&form)?.filter(Pin::is_unshared_upper_pin);
            if !pin.map_or(Ok(true), |pin| is_shared_with_all(&pin, &self.tree))? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The widest scope that agrees with what a search has found, and how that search has ended.
    pub(super) async fn judge_upper_pin(&self, cid: Cid, limit: Duration) -> Result<(UpperScope, Search)> {
        let [outsider, reader] =
            [self.service.outsider(), self.service.view(Principal::admin(Viewer::Other))]
                .map(|view| Files { searches_beside_kubo: self.searches_beside_kubo, ..view });
        let (files, other) = (outsider.clone(), reader.clone());
        let (is_withheld, is_restricted) = runtime::unblock(move || {
            Ok::<_, Error>((files.is_withheld_root(&cid)?, other.is_restricted_root(&cid)?))
        })
        .await?;
        // An outsider is refused all that a reader is, so most pins need only one search.
        if !is_withheld && !is_restricted {
            if let Some(search) = outsider.search_unless_refused(cid, limit).await? {
                return Ok((UpperScope::Open, search));
            }
        }
        let search = match reader.check_content(cid).await {
            Err(error) if error.kind() != Kind::Forbidden => return Err(error),
            Ok(()) if !is_restricted => reader.search_unless_refused(cid, limit).await?,
            _ => None,
        };
        Ok(search.map_or((UpperScope::Hidden, Search::Complete), |search| (UpperScope::Unshared, search)))
    }

    /// Whether files decide, or have decided, if this outsider gets a CID, or its other claims withhold it. Blocks.
    fn is_withheld_root(&self, cid: &Cid) -> Result<bool> {
        let tree = &self.tree;
        for form in forms_of(cid) {
            // The CID that a folder was added with also covers the files that have left it.
            let is_former_folder =
                tree.bundle(&form)?.pin.0 != form || !split_folders(tree, &form)?.is_empty();
            let record = self.deciding_record(&form)?.filter(|record| record.mode == PinMode::Recursive);
            if is_former_folder
                || tree.needs(&form)?
                || !record.map_or(Ok(true), |pin| is_shared_with_all(&pin, tree))?
            {
                return Ok(true);
            }
        }
        self.is_suspect(cid)
    }

    /// Whether a CID is or was that of a restricted file, even if a pin shows it to this reader for now. Blocks.
    pub(super) fn is_restricted_root(&self, cid: &Cid) -> Result<bool> {
        for form in forms_of(cid) {
            let pin = self.tree.bundle(&form)?.pin.0;
            if self.tree.needs(&pin)? && !self.tree.keeps_only_common_files(&pin)? {
                return Ok(true);
            }
        }
        let is_inner = self.sees_bundled(cid)? == Some(false) || self.is_hidden_garbage(cid)?;
        Ok(is_inner && !self.not_in_visible_files([*cid.hash()].into())?.is_empty())
    }

    /// Returns `None` if a CID links to what this viewer may not have, as far as the boards store its folders. That also counts
    /// for a direct pin, whose block lists names.
    async fn search_unless_refused(&self, cid: Cid, limit: Duration) -> Result<Option<Search>> {
        let could_miss = self.may_miss_blocks()?;
        let search = match runtime::timeout(limit, "the links", self.search_linked(cid, true)).await {
            Err(error) if error.kind() == Kind::Forbidden => return Ok(None),
            Err(error) => Search::Failed(error),
            Ok(false) if could_miss || self.may_miss_blocks()? => Search::Missed,
            Ok(false) => Search::Unfetched,
            Ok(true) => return Ok(Some(Search::Complete)),
        };
        Ok(Some(if self.withholds_anything().await? { search } else { Search::Complete }))
    }

    /// False if no upper pin can show too much.
    pub(super) async fn withholds_anything(&self) -> Result<bool> {
        let files = self.clone();
        runtime::unblock(move || Ok(files.may_hide_files()? || files.has_private_marks()?)).await
    }

    /// Whether a block that no board in reach has may yet come from a board, or from a backup.
    pub(super) fn may_miss_blocks(&self) -> Result<bool> {
        Ok(self.has_absent_holder() || !self.tree.restores()?.is_empty())
    }

    pub(super) fn has_absent_holder(&self) -> bool {
        let local = &self.service.local;
        local.consensus().answering_holders().len() < local.holder_ids().len()
    }
}
