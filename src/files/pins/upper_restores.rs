//! An upper cluster may pin its content again before a restore has told this cluster what is private. Such pins must not
//! show what the restore brings.

use super::pending_scopes::{deferral, shows_anything};
use super::upper_scope::{Search, SHORT_SEARCH};
use crate::rights::access::forms_of;
use crate::Files;
use cid::Cid;
use futures::TryStreamExt as _;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::{self, boxed};
use pinfold_base::text::counted;
use pinfold_peer::principal::Principal;
use pinfold_state::tree::{hides_anything, Lookup as _, RestoreId, RestoreLookup as _, Viewer};
use pinfold_state::upper_pins::UpperScope;
use pinfold_state::{Command, Pin};
use std::collections::HashSet;

impl Files {
    /// Makes the scopes of all upper claims pending whose content has not arrived. Call it before a restore sends any.
    #[boxed]
    pub async fn defer_scopes_for_restore(&self) -> Result<()> {
        self.principal.check_admin("restore")?;
        if !self.has_pending_scopes() {
            return Ok(());
        }
        let upper =
            |pins: Vec<Pin>| Vec::from_iter(pins.into_iter().filter(shows_anything).map(|pin| pin.cid));
        let mut pages = self.service.local.pages_of_pins(Command::MAX_BATCH, upper);
        while let Some(cids) = pages.try_next().await? {
            let (absent, _) = self.on_no_known_board(cids).await;
            if !absent.is_empty() {
                self.change_upper_claims(deferral(&absent)).await?;
            }
        }
        Ok(())
    }

    /// Call this before a restore ends its claims, and so forgets which files are private.
    #[boxed]
    pub(crate) async fn narrow_restored_scopes(&self, restore: RestoreId, is_complete: bool) -> Result<()> {
        self.hide_restored_upper_claims(restore).await?;
        let (mut pages, mut narrowed) = (self.pending_pages(), 0);
        while let Some(cids) = pages.try_next().await? {
            let (absent, have_all_answered) = self.on_no_known_board(cids.clone()).await;
            let absent = HashSet::<Cid>::from_iter(absent);
            // A board that is off may have any of the blocks that a discarded restore has sent.
            let is_unknown = !is_complete && !have_all_answered;
            for cid in &cids {
                // After a whole restore, the leader learns the rest from the files.
                let may_lack_files = is_unknown || !is_complete && !absent.contains(cid);
                if !may_lack_files && !self.tree.is_hidden_by_restore(cid)? {
                    continue;
                }
                let scope = match self.judge_pending_pin(*cid, SHORT_SEARCH).await? {
                    (_, Search::Failed(_)) => UpperScope::Hidden,
                    (_, Search::Missed) if is_unknown || !is_complete && self.has_absent_holder() => {
                        UpperScope::Hidden
                    }
                    _ if is_unknown && absent.contains(cid) => UpperScope::Hidden,
                    // Nothing says which of the files that have not come back were removed or marked private.
                    (scope, _) if may_lack_files => scope.max(UpperScope::Unshared),
                    (scope, _) => scope,
                };
                self.narrow_upper_claim(*cid, scope).await?;
                narrowed += u64::from(may_lack_files);
            }
        }
        if narrowed > 0 {
            log::warn!(
                target: "cluster",
                "{} may have had content of the discarded restore or import, and will not count as public for `--all`: see \
                 \"Content that both levels keep\" in the guide to clusters of clusters",
                counted(narrowed, "upper pin")
            );
        }
        Ok(())
    }

    /// Hides the upper claims on what a restore has brought back into restricted folders.
    async fn hide_restored_upper_claims(&self, restore: RestoreId) -> Result<()> {
        let tree = self.tree.clone();
        if !self.records_upper_claims()
            || !runtime::unblock(move || hides_anything(&tree, &Viewer::Other)).await?
        {
            return Ok(());
        }
        let reader = self.service.view(Principal::admin(Viewer::Other));
        let restricted = move |pins: Vec<Pin>| {
            let mut cids = Vec::new();
            for pin in pins {
                if shows_anything(&pin)
                    && reader.is_restored_by(restore, &pin.cid)?
                    && reader.is_restricted_root(&pin.cid)?
                {
                    cids.push(pin.cid);
                }
            }
            Ok::<_, Error>(cids)
        };
        let mut pages = self.service.local.pages_of_pins(Command::MAX_BATCH, restricted);
        while let Some(cids) = pages.try_next().await? {
            for cid in cids? {
                self.narrow_upper_claim(cid, UpperScope::Hidden).await?;
            }
        }
        Ok(())
    }

    /// Whether a restore has a claim on a CID, or on a restricted folder that contains it. Blocks.
    fn is_restored_by(&self, restore: RestoreId, cid: &Cid) -> Result<bool> {
        let mut pins = Vec::from_iter(forms_of(cid));
        for id in self.bundled_with(cid)? {
            pins.extend(self.tree.node(id)?.and_then(|node| node.keeper).map(|keeper| keeper.0));
        }
        for pin in pins {
            if self.tree.restore_claim(&pin)?.is_some_and(|claim| claim.restore == restore) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
