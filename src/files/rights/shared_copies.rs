//! Finds content of a private mirror that strangers can still fetch, because the cluster shares the same bytes.

use super::access::forms_of;
use crate::Files;
use cid::Cid;
use futures::{StreamExt as _, TryStreamExt as _};
use pinfold_base::advice::here;
use pinfold_base::error::Result;
use pinfold_base::runtime::{self, boxed};
use pinfold_base::spill::FingerprintSet;
use pinfold_base::types::PublicScope;
use pinfold_state::tree::{Lookup as _, Node, NodePath, LINKED, ROOT};
use pinfold_state::{Pin, PinMode};

const NEXT_STEP: &str = "this command then names any other";

impl Files {
    /// Names the first content at or below `top` that is still shared.
    #[boxed]
    pub(super) async fn note_if_still_shared(&self, top: &Node) -> Result<Option<String>> {
        if self.service.network.widest_scope() == PublicScope::Off {
            return Ok(None);
        }
        // Blocks are served by their hashes, whatever the form of the CID.
        let (mut hashes, mut judged) = (FingerprintSet::default(), FingerprintSet::default());
        let mut nodes = self.with_descendants(top);
        while let Some(node) = nodes.try_next().await? {
            let Some(cid) = node.cid() else { continue };
            // A mirrored file has no mark if the cluster was sharing its content when it came.
            if let Some(pin) = self.shared_pin(cid, |_| true, &mut judged).await? {
                return Ok(Some(here(format!(
                    "the content of {:?} is still shared outside the mirror: `pinfold private {}` ends that, and \
                     {NEXT_STEP}",
                    node.name, pin.cid
                ))));
            }
            if !node.is_folder() && node.size > 0 {
                hashes.insert(cid.hash()).await?;
            }
        }
        // No index leads from content to the files inside added folders.
        let mut nodes = self.visible(self.tree.walk(ROOT)).chain(self.visible(self.tree.walk(LINKED)));
        while let Some((_, node)) = nodes.try_next().await? {
            let is_copy = node.cid().map_or(Ok(false), |cid| hashes.contains(cid.hash()))?;
            let Some(copy) = (if is_copy { self.tree.path_to(node.id)? } else { None }) else { continue };
            if let Some(remedy) = self.remedy_if_shared(&copy, &mut judged).await? {
                let place = if copy.area() == ROOT {
                    format!("as {:?}", copy.path())
                } else {
                    "by a link".to_owned()
                };
                return Ok(Some(here(format!(
                    "the same content is still shared {place}: {remedy}, and {NEXT_STEP}"
                ))));
            }
        }
        Ok(None)
    }

    async fn remedy_if_shared(&self, file: &NodePath, judged: &mut FingerprintSet) -> Result<Option<String>> {
        if self.service.network.is_marked(file.node.id)? {
            return Ok(Some("end the public mark there".to_owned()));
        }
        let keeper = self.keeper_of(&file.node)?.map(|pin| pin.cid);
        for cid in Vec::from_iter(file.nodes().filter_map(|node| node.cid()).chain(keeper)) {
            if let Some(pin) = self.shared_pin(cid, |pin| pin.mode == PinMode::Recursive, judged).await? {
                return Ok(Some(format!("`pinfold private {}` withholds all of that pin", pin.cid)));
            }
        }
        Ok(None)
    }

    /// Answers only once for each CID. Judging an unmarked pin visits all of its entries, so identical files must not
    /// repeat it.
    async fn shared_pin(
        &self,
        cid: Cid,
        counts: fn(&Pin) -> bool,
        judged: &mut FingerprintSet,
    ) -> Result<Option<Pin>> {
        for form in Vec::from_iter(forms_of(&cid)) {
            let pin = self.service.local.find(&form)?.filter(|pin| pin.mark() != Some(false) && counts(pin));
            let Some(pin) = pin else { continue };
            let network = self.service.network.clone();
            let judge = move || network.is_public_anywhere(&pin).then_some(pin);
            let shared = if judged.insert(form).await? { runtime::unblock(judge).await } else { None };
            if shared.is_some() {
                return Ok(shared);
            }
        }
        Ok(None)
    }
}
