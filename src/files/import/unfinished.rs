//! Takes and ends the [claims of restores](pinfold_state::tree::RestoreClaim).

use crate::rights::access::derived_id;
use crate::rights::left_out::{KeptByPin, LeftOutFiles};
use crate::Files;
use cid::Cid;
use futures::stream::BoxStream;
use futures::TryStreamExt as _;
use pinfold_base::clock::Timestamp;
use pinfold_base::runtime::boxed;
use pinfold_base::{runtime, Error, Kind, Result};
use pinfold_state::roster::Token;
use pinfold_state::tree::{
    deleted_files, hidden_garbage, publicity, unfinished_folders, EntryId, Lookup as _, NodePath, Op,
    OpBatch, RestoreClaim, RestoreId, RestoreLookup as _, RestoreStep, StoredCid, Tree, UnfinishedRestore,
    MAX_HIDDEN, REMOVED, ROOT,
};
use pinfold_state::{version, Command, Pin};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, HashSet};
use std::time::Duration;

/// How long an abandoned restore keeps its claims.
pub const RESTORE_KEPT_FOR: Duration = Duration::from_secs(7 * 24 * 3_600);

/// Fingerprints are sorted in runs of this length, so that a commit rewrites few rows.
const SORTED_RUN: usize = 1 << 19;

/// The content of some of a backup's entries.
#[derive(Default, Serialize, Deserialize)]
pub struct SavedFingerprints {
    /// A folder that they were in, unless that was restricted.
    pub open_folder: Option<EntryId>,
    pub fingerprints: Vec<u64>,
    /// Sent once the entries are back. Boards before 0.41.2 ignore it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub left_out: Option<LeftOutFiles>,
    /// Private content that was deleted for good before the backup. Boards before 0.42 ignore it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub deleted: Vec<StoredCid>,
}

/// The result of [`Files::discard_restores`].
pub struct DiscardedRestores {
    /// All imports without claims count as one.
    pub count: usize,
    /// The pins that have got a private mark.
    pub withheld: Vec<Cid>,
    /// Whether they had private files, some of which can be read by their CIDs until a collection.
    pub had_private_files: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Ending {
    Discarded,
    /// The files get the public marks that have not ended here before.
    Complete,
    /// They get the others too.
    Publishing,
}

/// What [`RestoreStep::NoteShared`] calls the mark of a pin.
pub fn mark_id(cid: &Cid) -> u64 {
    derived_id("mark", &cid.to_string())
}

/// What [`RestoreStep::NoteShared`] calls a token.
pub fn token_id(token: &Token) -> u64 {
    derived_id("token", &format!("{}/{}", token.name, token.created))
}

/// What it calls a run that has lost its last claim to another restore. Running it again gives it a new time.
fn superseded_id(id: RestoreId, restore: &UnfinishedRestore) -> u64 {
    derived_id("superseded", &format!("{id}/{}", restore.renewed))
}

/// The next claims of restores, each with whether entries may need only parts of its pin. Blocks.
fn claims_after(
    tree: &Tree,
    after: Option<&Cid>,
    is_complete: bool,
) -> Result<Vec<(Cid, RestoreClaim, bool)>> {
    let can_note = tree.speaks(version::RESTORED_DELETIONS)?;
    let judged = |(cid, claim): (Cid, RestoreClaim)| {
        // A folder has its CID before its files are back.
        let is_whole = |path: NodePath| {
            let has_cid = path.node.cid() == Some(cid) || path.node.preview == Some(StoredCid(cid));
            Ok(has_cid && (is_complete || !path.node.is_folder()))
        };
        Ok((cid, claim, can_note && tree.needs(&cid)? && !tree.any_user(&cid, is_whole)?))
    };
    tree.restore_claims(after, Command::MAX_BATCH)?.into_iter().map(judged).collect()
}

impl Files {
    /// Keeps later restores from bringing back these links or public marks.
    pub async fn settle_sharing(&self, ids: impl IntoIterator<Item = u64>) -> Result<()> {
        self.commit(self.tree.noting_shared(ids)?).await
    }

    #[boxed]
    pub async fn renew_restore(&self, id: RestoreId) -> Result<()> {
        self.principal.check_admin("restore")?;
        self.commit(vec![Op::Restore(RestoreStep::Renew(id))]).await
    }

    /// The view for the restore `id`. It may link to hidden files only if no other restore can have hidden them.
    pub fn restoring(self, id: Option<RestoreId>) -> Result<Files> {
        Ok(Files { is_restoring: self.tree.restores()?.iter().all(|(other, _)| Some(*other) == id), ..self })
    }

    /// The same for the import of a list.
    pub(crate) fn importing(self, id: RestoreId) -> Result<Files> {
        Files { has_only_list: true, ..self }.restoring(Some(id))
    }

    /// The view for the claims and entries of an import. It does not matter which restore hides their content, since
    /// claims show nothing, and entries have readers of their own.
    pub(crate) fn for_import_claims(&self) -> Files {
        Files { is_restoring: true, has_only_list: true, ..self.clone() }
    }

    /// Ends a failed import that has no claim. It expires otherwise, so a failure is only logged.
    #[boxed]
    pub async fn forget_empty_restore(&self, id: RestoreId) {
        if let Err(error) = self.end_if_empty(id, &[ROOT]).await {
            log::debug!(target: "cluster", "a failed import stays listed as unfinished: {error}");
        }
    }

    /// Ends a restore if it has no claim, and each hidden pin has a private file in these `areas` that withholds it.
    async fn end_if_empty(&self, id: RestoreId, areas: &'static [EntryId]) -> Result<()> {
        self.principal.check_admin("end a restore")?;
        let is_empty = self.tree.restores()?.iter().any(|(known, restore)| *known == id && restore.pins == 0);
        if !is_empty {
            return Ok(());
        }
        for cid in self.hidden_pins().await? {
            let tree = self.tree.clone();
            if !runtime::unblock(move || publicity::has_private_file(&cid, areas, &tree)).await? {
                return Ok(());
            }
        }
        self.commit(vec![Op::Restore(RestoreStep::End(id))]).await
    }

    /// Hides the content that was private in the backup, or whose folder is private by now.
    #[boxed]
    pub async fn hide_restored(
        &self,
        id: RestoreId,
        mut lists: BoxStream<'static, Result<SavedFingerprints>>,
    ) -> Result<()> {
        self.principal.check_admin("restore")?;
        let (mut run, mut kept) = (Vec::new(), KeptByPin::default());
        while let Some(SavedFingerprints { open_folder, fingerprints, left_out, deleted }) =
            lists.try_next().await?
        {
            self.service.placement.hide_garbage(deleted.into_iter().map(|cid| cid.0).collect()).await?;
            if let Some(named) = left_out {
                self.hide_named_files(named, &mut kept).await?;
            }
            let is_private = match open_folder.map(|folder| self.tree.path_to(folder)).transpose()? {
                Some(Some(folder)) => self.tree.access(&folder)?.is_some(),
                Some(None) => false,
                None => true,
            };
            if is_private && self.tree.speaks(version::HIDDEN_FILES)? {
                run.extend(fingerprints);
            }
            if run.len() >= SORTED_RUN {
                self.hide_run(id, std::mem::take(&mut run)).await?;
            }
        }
        self.hide_run(id, run).await
    }

    async fn hide_run(&self, id: RestoreId, mut run: Vec<u64>) -> Result<()> {
        run.sort_unstable();
        for files in run.chunks(MAX_HIDDEN) {
            self.commit(vec![Op::Restore(RestoreStep::Hide(id, files.to_vec()))]).await?;
        }
        Ok(())
    }

    /// Keeps content that the holders of these pins have stored. Returns each pin's refusal, if any.
    #[boxed]
    pub async fn claim_restored(&self, pins: Vec<(Pin, RestoreClaim)>) -> Result<Vec<Option<Error>>> {
        self.principal.check_admin("restore")?;
        // A restore without content has nothing else to continue once its last claim has passed to this one.
        let mut superseded = BTreeSet::new();
        for (pin, claim) in &pins {
            let known = self.tree.restore_claim(&pin.cid)?;
            superseded
                .extend(known.filter(|known| known.is_contentless_beside(claim)).map(|known| known.restore));
        }
        let (mut pins, mut refusals) = (pins.into_iter().peekable(), Vec::new());
        while pins.peek().is_some() {
            let (mut batch, mut sizes) = (OpBatch::default(), Vec::new());
            while let Some((pin, claim)) = pins.next_if(|_| !batch.is_full()) {
                batch.push([Op::Restore(RestoreStep::Claim { claim, record: pin.encode() })]);
                sizes.push(1);
            }
            refusals.extend(self.commit_each(batch.take(), sizes).await?);
        }
        for id in superseded {
            self.end_if_empty(id, &[ROOT]).await?;
            // It still withholds pins, whose files this run may bring back.
            let left =
                self.tree.restores()?.into_iter().find(|(known, restore)| *known == id && restore.pins == 0);
            self.settle_sharing(left.map(|(id, restore)| superseded_id(id, &restore))).await?;
        }
        Ok(refusals)
    }

    /// Ends the runs that have lost their last claim, if the files of the pins that they withheld are back.
    async fn end_superseded(&self) -> Result<()> {
        for (id, restore) in self.tree.restores()? {
            if self.tree.was_shared_again(superseded_id(id, &restore))? {
                self.end_if_empty(id, &[ROOT, REMOVED]).await?;
            }
        }
        Ok(())
    }

    /// Ends a restore, and calls `freed` with each pin that goes with it. If it `is_complete`, the other pins
    /// get their public marks back.
    pub async fn end_restore(
        &self,
        id: RestoreId,
        is_complete: bool,
        freed: &mut (dyn FnMut(StoredCid) + Send),
    ) -> Result<()> {
        let ending = if is_complete { Ending::Complete } else { Ending::Discarded };
        self.release_claims(id, ending, &HashSet::new(), freed).await
    }

    /// Ends the import `id`, unless some pins are `awaited` by entries that have not come back.
    #[boxed]
    pub(super) async fn end_import(
        &self,
        id: RestoreId,
        publishes: bool,
        awaited: &HashSet<Cid>,
    ) -> Result<()> {
        let (claim, mut unclaimed) = (RestoreClaim::without_content(id), Vec::new());
        // The entries that keep such a pin can go at any time.
        for cid in awaited {
            if self.tree.restore_claim(cid)?.is_none() && self.tree.needs(cid)? {
                unclaimed.extend(self.service.local.find_plain(cid)?.map(|pin| (pin, claim)));
            }
        }
        self.claim_restored(unclaimed).await?.into_iter().flatten().next().map_or(Ok(()), Err)?;
        let ending = if publishes { Ending::Publishing } else { Ending::Complete };
        self.release_claims(id, ending, awaited, &mut drop).await
    }

    /// The restore goes on if it has a claim on one of the `spared` pins.
    #[boxed]
    async fn release_claims(
        &self,
        id: RestoreId,
        ending: Ending,
        spared: &HashSet<Cid>,
        freed: &mut (dyn FnMut(StoredCid) + Send),
    ) -> Result<()> {
        self.principal.check_admin("end a restore")?;
        let is_complete = ending != Ending::Discarded;
        match self.narrow_restored_scopes(id, is_complete).await {
            // Discarding is a way to make room.
            Err(error) if error.kind() == Kind::Full && !is_complete => {
                log::warn!(target: "cluster", "an upper pin still shows a restored private file: {error}");
            }
            hidden => hidden?,
        }
        let (mut after, mut batch, mut needs_review) = (None, OpBatch::default(), false);
        loop {
            let tree = self.tree.clone();
            let mut page = runtime::unblock(move || claims_after(&tree, after.as_ref(), is_complete)).await?;
            let Some((last, ..)) = page.last() else { break };
            after = Some(*last);
            page.retain(|(cid, ..)| !spared.contains(cid));
            let mut marked = Vec::new();
            // This run may also have brought back files whose claim it has left to another restore.
            for (cid, claim, _) in page.iter().filter(|(_, claim, _)| is_complete && claim.was_public) {
                let is_asked_for = claim.restore == id && ending == Ending::Publishing;
                marked.extend((is_asked_for || !self.tree.was_shared_again(mark_id(cid))?).then_some(*cid));
            }
            self.mark_restored(marked).await?;
            for (cid, claim, is_partial) in page.into_iter().filter(|(_, claim, _)| claim.restore == id) {
                let is_needed = self.tree.needs(&cid)?;
                // A run without content that ends by itself has hidden what it refused, and has stored nothing.
                if (claim.bytes > 0 || !is_complete) && (is_partial || !is_needed) {
                    self.hide_left_out_files(cid, &mut batch).await?;
                }
                if !is_needed {
                    let pin = self.service.local.find(&cid)?;
                    if pin.is_some_and(|pin| pin.is_only_filed()) {
                        freed(StoredCid(cid));
                        let hiding =
                            hidden_garbage::hiding_left_out(&self.tree, cid)?.filter(|_| claim.bytes > 0);
                        self.push(&mut batch, Vec::from_iter(hiding)).await?;
                    }
                } else if is_complete && claim.was_public && !self.tree.was_shared_again(mark_id(&cid))? {
                    self.push(&mut batch, vec![Op::Restore(RestoreStep::NoteShared(mark_id(&cid)))]).await?;
                }
                needs_review = true;
                // What has not come back may be private by now, so the pin is not shared before its review.
                let noting = match (is_partial, is_complete) {
                    (false, _) => None,
                    (true, true) => Some(Op::DeletedFiles(StoredCid(cid))),
                    (true, false) => deleted_files::noting_missing(&self.tree, StoredCid(cid))?,
                };
                let release = Op::Restore(RestoreStep::Release(id, StoredCid(cid)));
                self.push(&mut batch, noting.into_iter().chain([release]).collect()).await?;
            }
        }
        batch.push([Op::Restore(RestoreStep::End(id))].into_iter().chain(needs_review.then_some(Op::Review)));
        self.commit(batch.take()).await?;
        // This run has ended. The other stays listed as unfinished, until a later run ends it or it expires.
        if let Err(error) = self.end_superseded().await {
            log::warn!(target: "cluster", "an earlier import stays listed as unfinished: {error}");
        }
        Ok(())
    }

    /// The pins that wait for entries without a restore's claim, and since when. A restore takes none on a pin that other
    /// entries keep, and the import of a list may take none at all.
    async fn unclaimed_pins(&self) -> Result<Vec<(Cid, Option<Timestamp>)>> {
        let tree = self.tree.clone();
        runtime::unblock(move || {
            let mut waiting = Vec::new();
            for (pin, since) in unfinished_folders::pins(&tree)? {
                if tree.restore_claim(&pin)?.is_none() && deleted_files::awaits_entries(&tree, &pin)? {
                    waiting.push((pin, since));
                }
            }
            Ok(waiting)
        })
        .await
    }

    /// Lets the leader prune these pins.
    async fn give_up(&self, pins: Vec<Cid>) -> Result<()> {
        for some in pins.chunks(Command::MAX_BATCH - 1) {
            let missing = some.iter().map(|pin| Op::MissingFiles(StoredCid(*pin)));
            self.commit(missing.chain([Op::Review]).collect()).await?;
        }
        Ok(())
    }

    /// Gives up what unfinished restores have not put in place.
    #[boxed]
    pub async fn discard_restores(&self) -> Result<DiscardedRestores> {
        self.principal.check_admin("end a restore")?;
        let (restores, unclaimed) = (self.tree.restores()?, self.unclaimed_pins().await?);
        let count = restores.len().max(usize::from(!unclaimed.is_empty()));
        // The record comes first, because a failure halfway has already given up content.
        for _ in 0..count {
            self.audit("discarded an unfinished restore").await;
        }
        let (withheld, had_private_files) = (self.hidden_pins().await?, self.tree.hides_restored()?);
        self.withhold(withheld.clone()).await?;
        self.give_up(unclaimed.into_iter().map(|(pin, _)| pin).collect()).await?;
        for (id, _) in &restores {
            self.end_restore(*id, false, &mut drop).await?;
        }
        Ok(DiscardedRestores { count, withheld, had_private_files })
    }

    async fn is_abandoned(&self, last_run: Timestamp) -> Result<bool> {
        let end = last_run.plus(RESTORE_KEPT_FOR);
        Ok(end <= Timestamp::now() && end <= self.service.local.confirmed_time().await?)
    }

    #[boxed]
    pub(crate) async fn expire_restores(&self) -> Result<()> {
        for (id, restore) in self.tree.restores()? {
            if self.is_abandoned(Timestamp::from_unix_nanos(restore.renewed)).await? {
                self.withhold(self.hidden_pins().await?).await?;
                self.end_restore(id, false, &mut drop).await?;
                log::info!(target: "cluster", "discarded a restore that was abandoned a week ago");
            }
        }
        // A restore that is left may still reach these folders.
        if !self.tree.restores()?.is_empty() {
            return Ok(());
        }
        let mut abandoned = Vec::new();
        for (pin, since) in self.unclaimed_pins().await? {
            let Some(since) = since else { continue };
            abandoned.extend(self.is_abandoned(since).await?.then_some(pin));
        }
        if !abandoned.is_empty() {
            self.give_up(abandoned).await?;
            log::info!(target: "cluster", "gave up the rest of the folders whose restore was abandoned a week ago");
        }
        Ok(())
    }
}
