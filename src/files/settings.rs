//! Changing the settings of files and folders, and what follows from that for tokens and public marks.

use super::rights::access::audited;
use super::{now, Files};
use pinfold_base::advice::here;
use pinfold_base::clock::format_duration;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::path::TreePath;
use pinfold_base::runtime::{self, boxed};
use pinfold_base::types::{AccessLevel, FolderAccess};
use pinfold_peer::principal::Principal;
use pinfold_state::tree::mirrors::MirrorLookup as _;
use pinfold_state::tree::{
    opens_wider, EntryId, EntrySetting, FolderForm, Lookup as _, NodePath, Op, ReplicationFactors, Viewer,
    DERIVED_IDS, ROOT,
};
use std::collections::BTreeMap;
use std::time::Duration;

/// A setting's name and value for the audit log, or `None` if it is not audited.
fn described(setting: &EntrySetting) -> Option<(&'static str, String)> {
    let or_inherit = |value: Option<String>| value.unwrap_or_else(|| "inherit".to_owned());
    Some(match setting {
        EntrySetting::Copies(copies) => {
            let count = copies.map(
                |ReplicationFactors(count, _)| if count < 0 { "all".to_owned() } else { count.to_string() },
            );
            ("number of copies", or_inherit(count))
        }
        EntrySetting::MinBoards(count) => {
            ("minimum of boards", or_inherit(count.map(|count| count.to_string())))
        }
        EntrySetting::Keep(keep) => {
            ("time in Removed", or_inherit(keep.map(|keep| format_duration(Duration::from_secs(keep)))))
        }
        EntrySetting::Quota(quota) => {
            ("quota", quota.map_or_else(|| "none".to_owned(), |bytes| format!("{bytes} bytes")))
        }
        EntrySetting::Access(access) => {
            ("permissions", if access.is_some() { "restricted" } else { "everyone" }.to_owned())
        }
        _ => return None,
    })
}

impl Files {
    /// Applies settings. Returns notes for the user about their side effects.
    #[boxed]
    pub async fn set(&self, what: &NodePath, settings: Vec<EntrySetting>) -> Result<Vec<String>> {
        self.check_permitted(what)?;
        let mut ops = Vec::new();
        let mut notes = Vec::new();
        let mut records = Vec::new();
        let mut copies = self.copies(what);
        let mut is_written = false;
        let mut is_hidden = false;
        let has_new_access = settings.iter().any(|setting| matches!(setting, EntrySetting::Access(_)));
        for mut setting in settings {
            match &mut setting {
                EntrySetting::Copies(wanted) => {
                    self.principal.check_admin("set the number of copies")?;
                    self.check_copies(*wanted)?;
                    copies = wanted.unwrap_or(copies);
                    ops.push(Op::Review);
                }
                EntrySetting::MinBoards(count) => {
                    self.principal.check_admin("set the number of copies")?;
                    self.check_min_boards(what, *count, copies)?;
                }
                EntrySetting::Quota(_) => {
                    self.principal.check_admin("set quotas")?;
                    self.check_owner(what)?;
                }
                EntrySetting::Keep(keep) => self.check_keep(what, *keep)?,
                EntrySetting::Access(access) => {
                    *access = self.checked_access(what, access.take())?;
                    notes.extend(self.keep_tokens(what, access)?);
                    ops.extend(self.noting_access(what, access.as_ref())?);
                    is_hidden = Viewer::Other.sees(what.access()) && !Viewer::Other.sees(access.as_ref());
                    // Its files may share a pin with common ones, or with a private link.
                    let is_switched =
                        Viewer::Other.sees(what.access()) != Viewer::Other.sees(access.as_ref());
                    ops.extend((is_switched && what.node.files() > 0).then_some(Op::Review));
                }
                _ => {}
            }
            is_written |= matches!(
                setting,
                EntrySetting::Modified(_) | EntrySetting::Mode(_) | EntrySetting::Property(..)
            );
            records.extend(described(&setting));
            notes.extend(Box::pin(self.reach_of(what, &setting)).await?);
            ops.push(Op::Set(what.node.id, setting));
        }
        if is_written {
            let folder = if what.node.is_folder() {
                Some(what.clone())
            } else {
                self.tree.path_to(what.node.folder)?
            };
            ops.extend(folder.as_ref().and_then(Files::making_ordinary));
        }
        let was_public = is_hidden && what.node.folder == ROOT && self.end_marks(&what.node).await?;
        notes.extend(
            was_public.then(|| "anything that was marked public in it is no longer public".to_owned()),
        );
        let offered = if has_new_access { self.offered_in(what.node.id)? } else { Vec::new() };
        self.commit(ops).await?;
        // The change is made, so a failed read costs only the note.
        let has_ended = |folder| self.tree.mirroring().is_ok_and(|now| !now.offers.contains_key(folder));
        notes.extend(offered.iter().any(has_ended).then(|| {
            here("it is no longer offered to mirrors: run `pinfold mirror offer` and assign its disks again")
        }));
        for (name, value) in records {
            // The name of a top-level folder with a quota is no secret from the admins, who set it.
            let path = format!("/{}", what.path());
            let subject = audited(&path, what.access().filter(|_| name != "quota"));
            Box::pin(self.audit(&format!("set the {name} of {subject} to {value}"))).await;
        }
        Ok(notes)
    }

    /// The folders at or below `top` that are offered to mirrors.
    fn offered_in(&self, top: EntryId) -> Result<Vec<EntryId>> {
        let mut offered = Vec::new();
        for folder in self.tree.mirroring()?.offers.into_keys() {
            let is_inside = |path: NodePath| path.nodes().any(|above| above.id == top);
            offered.extend(self.tree.path_to(folder)?.is_some_and(is_inside).then_some(folder));
        }
        Ok(offered)
    }

    /// The operation that records the permissions replaced by `new`. The record lasts as long as any earlier
    /// move's.
    fn noting_access(&self, top: &NodePath, new: Option<&FolderAccess>) -> Result<Option<Op>> {
        let is_due = top.node.folder == ROOT && top.access() != new && self.service.local.checks_claims();
        let longest = self.tree.area(ROOT)?.terms.longest_keep;
        let keep = longest.filter(|_| self.or_default(longest) > self.or_default(None));
        Ok(is_due.then(|| Op::noting_access(&top.node, now(), keep)))
    }

    /// Finds or creates the folder for a new token, which appears in permissions as `name`. With
    /// `is_private`, only the token and the caller get access.
    #[boxed]
    pub async fn folder_for_token(&self, path: &TreePath, name: &str, is_private: bool) -> Result<EntryId> {
        let top = self.find(&TreePath(path.0[..1].to_vec()))?;
        let old = top.as_ref().and_then(NodePath::access);
        let maker = if let Viewer::User(user) = &self.principal.viewer { Some(user.clone()) } else { None };
        let mut users = BTreeMap::from([(name.to_owned(), AccessLevel::Write)]);
        users.retain(|user, _| maker.as_ref() != Some(user));
        let alone = FolderAccess { owner: maker, users, others: AccessLevel::None };
        let is_open = is_private && opens_wider(Some(&alone), old);
        if is_open && path.0.len() > 1 {
            return Err(Error::invalid(format!(
                "others can read {:?}, and only a top-level folder has permissions: name one of those, or a folder in your private one",
                path.0[0].text
            )));
        }
        if is_open && !self.principal.manages(old) {
            self.principal.check_admin("make a folder private, except in their own private folder")?;
        }
        self.make_folders(path, FolderForm::default()).await?;
        let folder = self.get(path)?;
        let is_let_in = Viewer::User(name.to_owned()).sees(old);
        let gets_rights = is_open || is_private && path.0.len() == 1;
        if !is_let_in && !gets_rights {
            return Err(Error::invalid(format!(
                "the token could not see {:?}: use --user to name a user who has access",
                folder.path()
            )));
        }
        if is_open || !is_let_in {
            let mut access = self.checked_access(&folder, Some(alone))?;
            self.keep_tokens(&folder, &mut access)?;
            if let Some(access) = &mut access.as_mut().filter(|_| name.starts_with(FolderAccess::TOKEN)) {
                access.users.insert(name.to_owned(), AccessLevel::Write);
            }
            self.end_marks(&folder.node).await?;
            let mut ops = Vec::from_iter(self.noting_access(&folder, access.as_ref())?);
            ops.push(Op::Set(folder.node.id, EntrySetting::Access(access)));
            self.commit(ops).await?;
            self.audit(&format!("made {} private for a token", audited(&folder.path(), old))).await;
        }
        Ok(folder.node.id)
    }

    /// Adds the folder's user-less tokens to new permissions, so that they keep working. Returns a note about
    /// any other tokens whose users lose access.
    fn keep_tokens(&self, folder: &NodePath, access: &mut Option<FolderAccess>) -> Result<Option<String>> {
        let Some(access) = access else { return Ok(None) };
        access.users.retain(|name, _| !name.starts_with(FolderAccess::TOKEN));
        let roster = self.service.local.accounts().roster()?;
        let mut ended = Vec::new();
        for (key, token) in &roster.tokens {
            let Some(token_as) = Principal::of_token(&roster, key) else { continue };
            let scope = token_as.scope.map(|scope| self.tree.path_to(scope.folder)).transpose()?.flatten();
            let is_inside =
                scope.is_some_and(|scope| scope.top().is_some_and(|top| top.id == folder.node.id));
            let had = token_as.right(folder.access());
            match token.user {
                _ if !is_inside || had == AccessLevel::None || token_as.right(Some(access)) >= had => {}
                None => drop(access.users.insert(token_as.author.name, had)),
                Some(_) => ended.push(format!("{:?}", token.name)),
            }
        }
        Ok((!ended.is_empty()).then(|| {
            format!(
                "this shuts out the tokens {}, because their users may no longer use the folder",
                ended.join(", ")
            )
        }))
    }

    /// A note on how many private folders inherit a setting of the top folder.
    async fn reach_of(&self, what: &NodePath, setting: &EntrySetting) -> Result<Option<String>> {
        let Some((name, _)) = described(setting).filter(|_| what.node.id == ROOT) else { return Ok(None) };
        let (tree, setting) = (self.tree.clone(), setting.clone());
        let count = runtime::unblock(move || -> Result<u64> {
            tree.list(ROOT).try_fold(0, |count, top| {
                let top = top?.1;
                let has_own = match setting {
                    EntrySetting::Copies(_) => top.copies.is_some(),
                    EntrySetting::MinBoards(_) => top.terms.min_boards.is_some(),
                    _ => top.terms.keep.is_some(),
                };
                Result::Ok(count + u64::from(top.id >= DERIVED_IDS && top.access().is_some() && !has_own))
            })
        });
        let count = count.await?;
        let folders = if count == 1 { "folder" } else { "folders" };
        Ok((count > 0).then(|| format!("this is also the {name} of {count} private {folders}")))
    }
}
