//! Comparing and intersecting folder permissions.

use super::{Lookup, Node, RemovalOrigin, Viewer, ROOT};
use crate::version::PRIVATE_SUCCESSORS;
use pinfold_base::error::Result;
use pinfold_base::input::path::Name;
use pinfold_base::types::{AccessLevel, FolderAccess};
use std::collections::BTreeMap;

/// The users and tokens that either permission names.
fn named(both: [Option<&FolderAccess>; 2]) -> impl Iterator<Item = &String> {
    both.into_iter().flatten().flat_map(|access| access.owner.iter().chain(access.users.keys()))
}

/// Whether anybody may read under `to` who may not under `from`.
pub fn opens_wider(from: Option<&FolderAccess>, to: Option<&FolderAccess>) -> bool {
    let users = named([from, to]).filter(|name| !name.starts_with(FolderAccess::TOKEN));
    let mut viewers = users.map(|user| Viewer::User(user.clone())).chain([Viewer::Other]);
    viewers.any(|viewer| viewer.sees(to) && !viewer.sees(from))
}

/// Whether everybody may read what has these permissions.
pub fn is_common(access: Option<&FolderAccess>) -> bool {
    !opens_wider(access, None)
}

/// Most removed folders that are followed to the live one that they came from.
const MAX_ORIGINS: usize = 256;

/// See [`Lookup::folder_access`]. A removed folder goes by the folder that it came from, and an earlier version
/// of a top-level folder by the folder that has its name. So does whatever came from a folder that is gone.
pub(super) fn folder_access(
    tree: &(impl Lookup + ?Sized),
    origin: &RemovalOrigin,
) -> Result<Option<FolderAccess>> {
    let (mut origin, mut access, mut is_first) = (origin.clone(), origin.access.clone(), true);
    for _ in 0..MAX_ORIGINS {
        let folder = tree.path_to(origin.folder)?;
        if origin.folder == ROOT && origin.replaced || folder.is_none() && tree.speaks(PRIVATE_SUCCESSORS)? {
            return Ok(narrowed(access, access_by_name(tree, &origin)?.as_ref()));
        }
        let Some(folder) = folder else { break };
        let later = folder.top().and_then(|top| top.origin.as_deref());
        let now = match later {
            Some(later) => later.access.as_ref(),
            None if folder.area() == ROOT && !folder.above.is_empty() => folder.access(),
            None => break,
        };
        access = if std::mem::take(&mut is_first) { now.cloned() } else { narrowed(access, now) };
        let Some(later) = later else { break };
        origin = later.clone();
    }
    Ok(access)
}

/// The permissions of the top-level folder that has the first name of an origin's path now.
fn access_by_name(tree: &(impl Lookup + ?Sized), origin: &RemovalOrigin) -> Result<Option<FolderAccess>> {
    let name = Name::new(origin.path.split('/').next().unwrap_or_default());
    Ok(name.map_or(Ok(None), |name| tree.child(ROOT, &name.key))?.and_then(|top| top.access().cloned()))
}

/// The permissions that a folder has when it is put at the top level. An earlier version of a top-level folder gets
/// any restriction that was added since.
pub fn returning_access(tree: &impl Lookup, folder: &Node) -> Result<Option<FolderAccess>> {
    let own = folder.own_access().cloned();
    let origin = folder.origin.as_ref().filter(|origin| origin.folder == ROOT && origin.replaced);
    let Some(origin) = origin.filter(|_| folder.is_folder()) else { return Ok(own) };
    let (own, now) = (narrowed(own, origin.access.as_ref()), access_by_name(tree, origin)?);
    let keeps_owner =
        |own: &FolderAccess| own.owner.is_none() || Some(&own.owner) == now.as_ref().map(|now| &now.owner);
    if now.is_some() && !opens_wider(own.as_ref(), now.as_ref()) && own.as_ref().is_none_or(keeps_owner) {
        return Ok(now);
    }
    Ok(narrowed(own, now.as_ref()))
}

/// The intersection of two permissions, with the owner of `then`.
pub fn narrowed(then: Option<FolderAccess>, now: Option<&FolderAccess>) -> Option<FolderAccess> {
    if now.is_none() || then.as_ref() == now {
        return then;
    }
    let least = |viewer: Viewer| viewer.right(then.as_ref()).min(viewer.right(now));
    let users: BTreeMap<String, AccessLevel> =
        named([then.as_ref(), now]).map(|name| (name.clone(), least(Viewer::User(name.clone())))).collect();
    Some(FolderAccess {
        owner: then.as_ref().and_then(|then| then.owner.clone()),
        users,
        others: least(Viewer::Other),
    })
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Every permission over two users.
    pub(in crate::tree) fn all() -> Vec<Option<FolderAccess>> {
        let rights = [AccessLevel::None, AccessLevel::Read, AccessLevel::Write];
        let mut all = vec![None];
        for owner in [None, Some("ann"), Some("tim")] {
            for (tim, others) in
                rights.map(Some).into_iter().chain([None]).flat_map(|tim| rights.map(|others| (tim, others)))
            {
                let users = tim.map(|right| ("tim".to_owned(), right)).into_iter().collect();
                all.push(Some(FolderAccess { owner: owner.map(str::to_owned), users, others }));
            }
        }
        all
    }

    #[test]
    fn what_was_removed_never_opens_wider_and_stays_with_its_owner() {
        let viewers = [
            Viewer::User("ann".into()),
            Viewer::User("tim".into()),
            Viewer::User("kim".into()),
            Viewer::Other,
        ];
        for (then, now) in
            all().into_iter().flat_map(|then| all().into_iter().map(move |now| (then.clone(), now)))
        {
            let (result, then, now) = (narrowed(then.clone(), now.as_ref()), then.as_ref(), now.as_ref());
            for viewer in &viewers {
                let is_owner = then.is_some() && viewer.owns(then);
                let expected =
                    if is_owner { AccessLevel::Write } else { viewer.right(then).min(viewer.right(now)) };
                assert_eq!(viewer.right(result.as_ref()), expected, "{viewer:?} {then:?} {now:?}");
            }
            assert_eq!(
                opens_wider(then, now),
                viewers.iter().any(|viewer| viewer.sees(now) && !viewer.sees(then))
            );
        }
    }
}
