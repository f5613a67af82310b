//! The leader makes pins match what their entries need: their numbers of copies, and no content that was
//! deleted for good.

use super::separation::Separation;
use crate::Files;
use cid::Cid;
use futures::TryStreamExt as _;
use pinfold_base::error::Result;
use pinfold_base::runtime;
use pinfold_base::types::FolderAccess;
use pinfold_state::tree::{
    deleted_files, has_private_mark, is_common, publicity, Claim, EntryId, LeaderNote, Lookup as _, Op,
    OpBatch, ReplicationFactors, StoredCid, Viewer, DISCARDED, LINKED, REMOVED, ROOT, STAGED,
};
use pinfold_state::{links, version, ClaimShares, Pin, PinReader, ShareLink};
use std::collections::HashMap;

/// What the entries of a pin need.
struct PinRequirement {
    pin: Box<Pin>,
    /// The required number of copies, if it differs from the current one.
    factors: Option<ReplicationFactors>,
    /// The pin is a folder's, and keeps files that want different numbers of copies, or that have left a
    /// restricted folder.
    is_mixed: bool,
    separation: Option<Separation>,
    /// The pin belongs to a folder that has changed, and may keep files that are gone.
    is_outdated: bool,
}

/// A summary of the entries that use a pin.
#[derive(Default)]
struct PinUsage {
    /// Some entry needs all of the pin's content.
    is_whole: bool,
    has_parts: bool,
    /// A number of copies is set for some entry.
    is_explicit: bool,
    /// Some entry has a recorded claim.
    is_recorded: bool,
    wanted_copies: Vec<ReplicationFactors>,
    /// The entries' distinct permissions.
    permissions: Vec<Option<FolderAccess>>,
    /// Some entry is in the tree, but not in a folder that has all of the content.
    has_strays: bool,
    /// One of the pin's files is in Removed.
    has_removed: bool,
    /// The highest number of copies that the folders of those files have.
    for_removed: Option<ReplicationFactors>,
    /// A share link that not everybody may read needs the pin.
    has_private_link: bool,
    /// A share link to a path below the pin's CID keeps it from being pruned.
    has_link_to_part: bool,
    /// A folder in the tree or in Removed has the pin's CID.
    has_folder: bool,
    /// Such a folder can be restored from Removed.
    has_removed_folder: bool,
    /// See [`Files::is_common_copy`].
    has_common_copies: bool,
    /// The folders that have all of the pin's content, each with its number of copies unless the number
    /// varies within the folder.
    whole_folders: HashMap<EntryId, Option<ReplicationFactors>>,
}

impl Files {
    /// Reviews all pins, if a change has requested that.
    pub(crate) async fn review(&self) -> Result<()> {
        let Some(asked) = self.tree.note(LeaderNote::Review)? else { return Ok(()) };
        let files = self.clone();
        let judge = move |pin: Result<Pin>| pin.and_then(|pin| files.judge(pin)).transpose();
        let mut findings = runtime::unblocked(PinReader::new(self.tree.0.clone()).iter().filter_map(judge));
        let mut batch = OpBatch::default();
        let mut unfit = Vec::new();
        while let Some(PinRequirement { pin, factors, is_mixed, separation, is_outdated }) =
            findings.try_next().await?
        {
            if let Some(factors) = factors {
                self.push(&mut batch, vec![self.recount(&pin, factors, Some(asked.clone()))]).await?;
            }
            if is_mixed || separation.is_some() || is_outdated {
                unfit.push((pin, is_mixed, separation, is_outdated));
            }
        }
        // Replacing a pin can ask for the next review, so it comes last.
        self.commit(batch.take()).await?;
        for (pin, is_mixed, separation, is_outdated) in unfit {
            // A separation asks for another review, which prunes the pin.
            if let Some(separation) = separation {
                if !self.is_being_replaced(&pin.cid)? && Box::pin(self.separate(&pin, separation)).await? {
                    continue;
                }
            }
            if self.is_being_replaced(&pin.cid)? || is_outdated && Box::pin(self.prune(&pin, &asked)).await? {
                continue;
            }
            if is_mixed {
                self.begin_split(&pin.cid).await?;
            }
        }
        self.commit(vec![Op::Note { note: LeaderNote::Review, from: Some(asked), to: None }]).await?;
        self.service.placement.request_pass();
        Ok(())
    }

    /// Requests a review when a board begins to share everything, because the pins that it withholds have to be split.
    /// `was_shared` is what the last call found.
    pub(crate) async fn review_once_shared(&self, was_shared: &mut bool) -> Result<()> {
        let is_shared = self.service.network.may_share_everything();
        if is_shared && !*was_shared && !self.tree.is_empty(ROOT)? {
            self.commit(vec![Op::Review]).await?;
        }
        *was_shared = is_shared;
        Ok(())
    }

    /// Updates one pin's number of copies now, ahead of the pending review.
    pub(crate) async fn review_now(&self, cid: Cid) -> Result<()> {
        let Some(asked) = self.tree.note(LeaderNote::Review)? else { return Ok(()) };
        let Some(pin) = self.service.local.find(&cid)? else { return Ok(()) };
        let files = self.clone();
        match runtime::unblock(move || files.judge(pin)).await? {
            Some(PinRequirement { pin, factors: Some(factors), .. }) => {
                self.commit(vec![self.recount(&pin, factors, Some(asked))]).await
            }
            _ => Ok(()),
        }
    }

    /// Whether a folder's pin keeps more, or more copies, than its entries need.
    pub(crate) async fn is_unfit(&self, cid: &Cid) -> Result<bool> {
        let Some(pin) = self.service.local.find(cid)? else { return Ok(false) };
        let files = self.clone();
        let finding = runtime::unblock(move || files.judge(pin)).await?;
        Ok(finding.is_some_and(|finding| finding.is_mixed || finding.is_outdated))
    }

    fn users_of(&self, cid: Cid) -> Result<PinUsage> {
        let mut users = PinUsage::default();
        self.tree.any_user(&cid, |path| {
            let is_part = path.node.cid() != Some(cid) && path.node.preview != Some(StoredCid(cid));
            let is_in_flux =
                path.area() == STAGED || path.top().is_some_and(|top| top.terms.claim.is_unpinned());
            users.has_parts |= is_part;
            users.is_whole |= !is_part && path.area() != DISCARDED || is_in_flux;
            if [ROOT, REMOVED].contains(&path.area()) && path.remnant().is_none() {
                let access = self.tree.access(&path)?;
                users.permissions.extend((!users.permissions.contains(&access)).then_some(access));
            }
            users.has_common_copies = users.has_common_copies || self.is_common_copy(&path, &cid)?;
            if path.area() == LINKED {
                users.has_private_link |= !is_common(self.tree.access(&path)?.as_ref());
                users.has_link_to_part |= path.node.is_link_to_part();
            }
            let is_removed =
                is_part && path.area() == REMOVED && !path.node.is_folder() && path.remnant().is_none();
            users.has_removed |= is_removed || path.outlasts_moved_file(&self.tree)?;
            users.has_folder |= !is_part && [ROOT, REMOVED].contains(&path.area()) && path.node.is_folder();
            users.has_removed_folder |= !is_part
                && path.area() == REMOVED
                && path.node.is_folder()
                && path.remnant().is_none()
                && path.is_promised();
            if let Some(origin) =
                path.top().and_then(|top| top.origin.as_ref()).filter(|_| is_removed && path.is_promised())
            {
                let folder = self.tree.path_to(origin.folder)?;
                let had = path.copies().or(folder.map(|folder| self.copies(&folder)));
                users.for_removed =
                    users.for_removed.into_iter().chain(had).reduce(ReplicationFactors::highest);
            }
            if path.area() == ROOT {
                users.is_explicit |= path.copies().is_some();
                users.is_recorded |= path.node.terms.claim != Claim::Unrecorded;
                let requested = self.copies(&path);
                users.wanted_copies.extend((!users.wanted_copies.contains(&requested)).then_some(requested));
                if let Some(whole) = path.nodes().find(|node| node.cid() == Some(cid)) {
                    users
                        .whole_folders
                        .entry(whole.id)
                        .or_insert(Some(requested))
                        .take_if(|known| *known != requested);
                } else {
                    users.has_strays = true;
                }
            }
            Ok(false)
        })?;
        Ok(users)
    }

    /// Whether an unchanged folder keeps a pin public, so that a split would only take that folder's CID offline.
    fn is_shared_through_folder(&self, pin: &Pin, users: &PinUsage) -> Result<bool> {
        // In earlier versions, no review would follow when that folder changes.
        Ok(!users.whole_folders.is_empty()
            && self.tree.speaks(version::CHANGED_FOLDERS)?
            && publicity::is_shared_with_all(pin, &self.tree)?)
    }

    fn judge(&self, mut pin: Pin) -> Result<Option<PinRequirement>> {
        let Some(files) = ClaimShares::of(&self.tree, &pin)?.files else { return Ok(None) };
        let users = self.users_of(pin.cid)?;
        // Beside such an upper pin, only pruning lets the rest of a folder stay public when a file is removed.
        let is_own = pin.is_only_filed() || pin.requests.is_empty() && pin.is_unshared_upper_pin();
        let is_open = |link: &ShareLink| link.cid == pin.cid && link.until.unix_nanos() > crate::now();
        // Such a folder has the CID of all its files, even if none of them has come back.
        let may_be_half_restored = users.has_folder && deleted_files::may_be_missing(&self.tree, &pin.cid)?;
        let may_change = (users.has_parts || may_be_half_restored)
            && is_own
            && !deleted_files::awaits_entries(&self.tree, &pin.cid)?
            && !links(&*self.tree.0)?.iter().any(is_open);
        let requested =
            users.wanted_copies.iter().copied().reduce(ReplicationFactors::highest).unwrap_or(files.copies);
        // Splitting frees nothing while one folder needs all of the content with the highest number.
        let is_all_needed = users.whole_folders.values().any(|own| *own == Some(requested));
        let has_common = users.permissions.iter().any(|access| is_common(access.as_ref()));
        // Users who see only the files that were moved out cannot see the folder's pin, so their backups
        // would miss those files.
        let is_scattered =
            (pin.name.is_empty() || !has_common) && users.has_strays && users.permissions.len() > 1;
        // The public network gets all of a pin or none of it, so a removed or private file would hold back the
        // others.
        let has_private = users.permissions.len() > 1
            && users.permissions.iter().any(|access| !Viewer::Other.sees(access.as_ref()));
        // So would a link that is private, or that keeps deleted files without sharing them.
        let is_withheld_by_link = users.has_private_link && has_common
            || users.has_link_to_part && deleted_files::are_in(&self.tree, &pin.cid)?;
        let is_all_common = has_common && !has_private;
        let is_withheld = may_change
            && (users.has_removed || has_private || is_withheld_by_link)
            && (users.has_strays || is_all_common && users.has_removed && users.has_common_copies)
            && self.service.network.may_share_everything()
            && !self.is_shared_through_folder(&pin, &users)?;
        let is_mixed = may_change
            && (users.wanted_copies.len() > 1 && !is_all_needed
                || is_scattered
                || is_withheld && users.has_strays && !(is_all_common && users.has_removed_folder));
        let is_revealing = may_change
            && !is_mixed
            && users.has_strays
            && users.permissions.len() > 1
            && self.service.local.checks_claims()
            && !self.private_content_of(&pin.cid)?.is_empty();
        // Copies would inherit a private mark, and only withhold other claims with it.
        let frees_copies =
            is_withheld && users.has_common_copies && !has_private_mark(&self.tree, Some(&pin))?;
        let separation = if frees_copies && !is_mixed {
            Some(Separation::CommonCopies)
        } else {
            is_revealing.then_some(Separation::PrivateFiles)
        };
        let is_outdated = may_change
            && (!users.is_whole
                || may_be_half_restored
                || !users.whole_folders.is_empty() && deleted_files::are_in(&self.tree, &pin.cid)?);
        // The default is a setting of whichever board leads, so it never lowers a number. Nor does it
        // overrule a `pin add` that an earlier release applied to the file.
        let factors = if users.is_explicit && (is_own || self.service.local.has_claims()) {
            requested
        } else if users.is_explicit || is_own || users.is_recorded {
            requested.highest(files.copies)
        } else {
            files.copies
        };
        // Removed files keep the copies that they have, but get no more.
        let kept =
            users.for_removed.map(|had| if had.highest(files.copies) == had { files.copies } else { had });
        let factors = kept.map_or(factors, |kept| kept.highest(factors));
        let factors = (factors != files.copies).then_some(factors);
        // The pins that replace it are made from it.
        pin.set_upper_claim(None);
        Ok((is_mixed || separation.is_some() || is_outdated || factors.is_some()).then(|| PinRequirement {
            pin: Box::new(pin),
            factors,
            is_mixed,
            separation,
            is_outdated,
        }))
    }

    /// Changes a pin's number of copies. All holders stay for now: a copy is dropped only once the others are
    /// verified. The number is lowered only if the review note still equals `review`.
    pub(crate) fn recount(&self, pin: &Pin, factors: ReplicationFactors, review: Option<Vec<u8>>) -> Op {
        let wanted = Pin { replication_min: factors.0, replication_max: factors.1, ..pin.clone() };
        let holders = if pin.is_everywhere() {
            self.service.local.holder_ids()
        } else {
            self.service.metrics.allocate(&wanted, &pin.allocations, &[]).unwrap_or_default()
        };
        let cid = StoredCid(pin.cid);
        let holders = holders.iter().map(|holder| holder.to_bytes()).collect();
        if self.service.local.has_claims() {
            return Op::Recount { cid, factors, holders, review };
        }
        Op::Copies { cid, factors, holders }
    }
}
