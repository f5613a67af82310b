//! Who may read all of a pin. A share link to its CID opens that much, so it takes these permissions.

use super::unlisted::hides_anything;
use super::{
    deleted_files, hidden_garbage, is_common, narrowed, opens_wider, Lookup as _, NodePath, Tree, Viewer,
    REMOVED, ROOT,
};
use crate::Pin;
use cid::Cid;
use pinfold_base::error::Result;
use pinfold_base::types::{AccessLevel, FolderAccess};

/// The prefix of the keys in [`FolderAccess::users`] that record an owner. They admit nobody, since no user name has a colon.
const OWNER_OF_PART: &str = "owner:";

/// The permissions of a pin, or `None` if everybody may read it. The caller must have checked that `reader` may read
/// all of its content. Blocks.
pub fn access_to_pin(tree: &Tree, pin: &Pin, reader: &Viewer) -> Result<Option<FolderAccess>> {
    if pin.has_open_claim_in(tree)? {
        return Ok(None);
    }
    let access = match widest_whole(tree, pin, reader)? {
        Some(whole) => tree.access(&whole)?,
        None => access_to_parts(tree, &pin.cid, reader)?,
    };
    Ok(access.filter(|access| !is_common(Some(access))))
}

/// The entry with all of a pin's content that has the most readers. Links do not count, since they outlast a move into
/// a private folder.
fn widest_whole(tree: &Tree, pin: &Pin, reader: &Viewer) -> Result<Option<NodePath>> {
    let may_lack_files = deleted_files::may_be_missing(tree, &pin.cid)?;
    let mut widest = tree.waiting_entry(pin, reader)?;
    tree.any_user(&pin.cid, |path| {
        let is_whole = path.has_all_of(&pin.cid) && !(may_lack_files && is_part_or_folder(&path, &pin.cid));
        if !is_whole || ![ROOT, REMOVED].contains(&path.area()) || path.remnant().is_some() {
            return Ok(false);
        }
        let access = tree.access(&path)?;
        let known = widest.as_ref().map(|widest| tree.access(widest)).transpose()?;
        let is_wider = known.is_none_or(|known| !opens_wider(access.as_ref(), known.as_ref()));
        if is_wider && reader.sees(access.as_ref()) {
            widest = Some(path);
        }
        Ok(is_common(access.as_ref()))
    })?;
    Ok(widest)
}

/// False only if the pin is that of a single file or preview.
fn is_part_or_folder(path: &NodePath, pin: &Cid) -> bool {
    path.node.is_folder() || path.node.content_and_preview().all(|own| own != *pin)
}

/// What the permissions of all entries of a pin have in common. Only `reader` is known to have a right to the files
/// that have no entry.
fn access_to_parts(tree: &Tree, pin: &Cid, reader: &Viewer) -> Result<Option<FolderAccess>> {
    let mut shared: Option<Option<FolderAccess>> = None;
    let mut has_lost_files = deleted_files::are_in(tree, pin)?;
    tree.any_user(pin, |path| {
        if path.remnant().is_some() {
            has_lost_files |= path.outlasts_moved_file(tree)?;
            return Ok(false);
        }
        if let Some(cid) = path.node.cid().filter(|_| ![ROOT, REMOVED].contains(&path.area())) {
            has_lost_files |= hidden_garbage::contains(tree, &cid)?;
        }
        let access = tree.access(&path)?;
        shared = Some(match shared.take() {
            Some(shared) => intersection(shared, access.as_ref()),
            None => access,
        });
        Ok(false)
    })?;
    let Some(shared) = shared else { return Ok(only(&Viewer::Board)) };
    let may_have_private_files =
        deleted_files::may_be_missing(tree, pin)? || has_lost_files && hides_anything(tree, &Viewer::Other)?;
    Ok(if may_have_private_files { intersection(shared, only(reader).as_ref()) } else { shared })
}

/// The permissions that give nobody a right that one of two others denies. They record the [owners](owners_of_parts) of both.
fn intersection(one: Option<FolderAccess>, other: Option<&FolderAccess>) -> Option<FolderAccess> {
    let owners = [one.as_ref(), other].map(|access| access?.owner.clone());
    let mut both = narrowed(one, other)?;
    both.owner.take_if(|owner| Viewer::User(owner.clone()).right(other) < AccessLevel::Write);
    for owner in owners.into_iter().flatten().filter(|owner| Some(owner) != both.owner.as_ref()) {
        both.users.insert(format!("{OWNER_OF_PART}{owner}"), both.others);
    }
    Some(both)
}

/// The users whose folders had files of a link's pin, and who do not own the link's permissions.
pub fn owners_of_parts(link: &FolderAccess) -> impl Iterator<Item = &str> {
    let recorded = link.users.keys().filter_map(|key| key.strip_prefix(OWNER_OF_PART));
    // The removal of a user takes out only the plain name.
    recorded.filter(|owner| link.users.contains_key(*owner))
}

/// The permissions that admit a viewer, and as few others as possible.
fn only(viewer: &Viewer) -> Option<FolderAccess> {
    match viewer {
        Viewer::Board => Some(FolderAccess::default()),
        Viewer::User(name) => Some(FolderAccess {
            users: [(name.clone(), AccessLevel::Write)].into(),
            ..FolderAccess::default()
        }),
        Viewer::Other => None,
    }
}

#[cfg(test)]
mod tests {
    use super::super::readers::tests::all;
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn an_intersection_gives_everybody_the_lower_right() {
        let users = ["ann", "tim", "kim"].map(|name| Viewer::User(name.into()));
        for (one, other) in all().iter().flat_map(|one| all().into_iter().map(move |other| (one, other))) {
            let both = intersection(one.clone(), other.as_ref());
            for viewer in users.iter().chain([&Viewer::Other]) {
                let lower = viewer.right(one.as_ref()).min(viewer.right(other.as_ref()));
                assert_eq!(viewer.right(both.as_ref()), lower, "{viewer:?} {one:?} {other:?}");
            }
            assert_eq!(is_common(both.as_ref()), is_common(one.as_ref()) && is_common(other.as_ref()));
            let kept = both.iter().flat_map(|both| owners_of_parts(both).chain(both.owner.as_deref()));
            let owners = [one, &other].into_iter().filter_map(|access| access.as_ref()?.owner.as_deref());
            assert_eq!(BTreeSet::from_iter(kept), BTreeSet::from_iter(owners), "{one:?} {other:?}");
        }
    }
}
