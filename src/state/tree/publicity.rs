//! Whether a pin is public, by its marks and by the entries that need it. All calls block.

use super::mirrors::{MirrorLookup as _, Mirroring};
use super::{
    deleted_files, direct_pins, has_private_mark, is_common, unfinished_folders, EntryId, Lookup, NodePath,
    RestoreLookup as _, StoredCid, Tree, Viewer, LINKED, ROOT,
};
use crate::roster::Roster;
use crate::{mark_in, ClaimShare, ClaimShares, Command, Pin, PinReader};
use cid::Cid;
use pinfold_base::error::Result;
use pinfold_base::types::PublicScope;

/// Whether a board with this scope shares a pin.
pub fn is_public(pin: &Pin, scope: PublicScope, tree: &Tree) -> Result<bool> {
    if scope == PublicScope::Off {
        return Ok(false);
    }
    match mark_in_force(pin, tree)? {
        Some(is_public) => Ok(is_public),
        None => Ok(scope == PublicScope::All && is_shared_with_all(pin, tree)?),
    }
}

/// A record goes on showing a public mark that has ended in Removed or in a restricted folder, also in place of the private mark
/// of another claim.
pub(super) fn mark_in_force(pin: &Pin, tree: &Tree) -> Result<Option<bool>> {
    if pin.mark() != Some(true) || has_public_claim(pin, tree)? {
        return Ok(pin.mark());
    }
    private_mark_of_claims(pin, &ClaimShares::of(tree, pin)?, tree)
}

/// The private mark of any claim. The record does not show it while another claim is public.
pub(super) fn private_mark_of_claims(pin: &Pin, shares: &ClaimShares, tree: &Tree) -> Result<Option<bool>> {
    let shared = [shares.pin, shares.requests, shares.files].into_iter().flatten().map(|share| share.public);
    let requested = pin.requests.iter().map(|request| mark_in(&request.metadata));
    let added = tree.added_index(&pin.cid)?.into_iter().map(|(_, row)| row.public);
    let mut marks = shared.chain(requested).chain(added);
    Ok(marks.any(|mark| mark == Some(false)).then_some(false))
}

/// Whether a pin would be shared if no restore hid its content as that of a private file.
pub fn depends_on_hiding(pin: &Pin, tree: &Tree) -> Result<bool> {
    // One file of a folder says nothing of the folder's other files.
    let decides = |path: NodePath| {
        let is_whole = path.node.cid() == Some(pin.cid) || path.node.preview == Some(StoredCid(pin.cid));
        Ok(path.area() == ROOT && is_whole)
    };
    Ok(pin.has_open_claim()
        && tree.is_hidden_by_restore(&pin.cid)?
        && mark_in_force(pin, tree)?.is_none()
        && !tree.any_user(&pin.cid, decides)?)
}

/// Whether a private file in one of these areas needs a pin, and withholds it for as long as it stays there.
pub fn has_private_file(cid: &Cid, areas: &[EntryId], tree: &Tree) -> Result<bool> {
    tree.any_user(cid, |path| is_private_in(areas, &path, tree))
}

/// Runs while the log is applied, so its results must not change within a cluster version.
pub(super) fn is_private_in(areas: &[EntryId], path: &NodePath, state: &impl Lookup) -> Result<bool> {
    Ok(areas.contains(&path.area()) && path.remnant().is_none() && !is_common(state.access(path)?.as_ref()))
}

/// Whether `--all` would not share a line of an export, although it has no mark. Empty files and folders are never private.
pub(super) fn is_withheld_by_entries(pin: &Pin, tree: &Tree) -> Result<bool> {
    let is_empty = |path: NodePath| Ok(path.node.cid() == Some(pin.cid) && path.node.size == 0);
    Ok(pin.mark().is_none() && !is_shared_with_all(pin, tree)? && !tree.any_user(&pin.cid, is_empty)?)
}

/// Whether a pin is in use, and keeps nothing that is only in private folders or in Removed, or that a restore hides.
/// Mirrors have no say.
pub fn is_shared_with_all(pin: &Pin, tree: &Tree) -> Result<bool> {
    let (mut is_used, mut is_used_whole, mut has_removed) = (false, false, false);
    let mirroring = tree.mirroring()?;
    let has_private = tree.any_user(&pin.cid, |node_path| {
        if mirroring.covers(&node_path) {
            return Ok(false);
        }
        let is_in_use = node_path.area() == ROOT
            || !node_path.node.is_link_to_part() && is_in_open_link(&node_path, tree)?;
        is_used |= is_in_use;
        is_used_whole |= is_in_use
            && node_path.node.cid() == Some(pin.cid)
            && !unfinished_folders::contains(tree, &node_path.node)?;
        if node_path.remnant().is_some() {
            has_removed |= node_path.outlasts_moved_file(tree)?;
            return Ok(false);
        }
        has_removed |= !is_in_use && node_path.node.is_bundled() && !node_path.node.is_folder();
        Ok(!Viewer::Other.sees(tree.access(&node_path)?.as_ref())
            || is_private_preview(pin, &node_path, tree)?)
    })? || tree.is_hidden_by_restore(&pin.cid)?;
    let has_shared_pin = !pin.only_requested && !pin.is_unshared_upper_pin();
    let has_shared_claim = has_shared_pin || pin.has_open_request_in(tree)?;
    if !has_private && has_shared_claim && !direct_pins::depends_on_files(tree, &pin.cid)? {
        return Ok(true);
    }
    let is_shared = if has_private {
        is_whole_in_common_folder(pin, tree, &mirroring)?
    } else {
        is_used_whole || is_used && !has_removed && !deleted_files::may_be_in(tree, &pin.cid)?
    };
    // A folder that is being restored has its CID before it is known which of its files come back.
    Ok(is_shared && !deleted_files::may_be_missing_anywhere(tree, &pin.cid)?)
}

/// A link that has ended with its user is discarded only later, and a restore can bring one back without its token.
fn is_in_open_link(path: &NodePath, tree: &Tree) -> Result<bool> {
    let Some(link) = path.top().filter(|link| path.area() == LINKED && link.expires != Some(0)) else {
        return Ok(false);
    };
    let Some(secret) = link.terms.link.as_ref().and_then(|terms| terms.author.token) else { return Ok(true) };
    Ok(Roster::decode(Roster::row(&*tree.0)?.as_deref())?.has_token(&secret))
}

/// Whether a pin is the preview of a file that has a private mark.
fn is_private_preview(pin: &Pin, file: &NodePath, tree: &Tree) -> Result<bool> {
    let Some(keeper) = file.node.keeper.filter(|_| file.node.preview == Some(StoredCid(pin.cid))) else {
        return Ok(false);
    };
    let own = PinReader::new(tree.0.clone()).get(&tree.bundle(&keeper.0)?.pin.0)?;
    has_private_mark(tree, own.as_ref())
}

/// Whether everybody may read all of a pin, whoever keeps a private copy of it. Only its added entries and its
/// first others are looked at, since a private folder's pin may have a million.
fn is_whole_in_common_folder(pin: &Pin, tree: &Tree, mirroring: &Mirroring) -> Result<bool> {
    let added = tree.added_index(&pin.cid)?.into_iter().map(|(id, _)| id);
    for id in added.chain(tree.users(&pin.cid, None, Command::MAX_BATCH)?) {
        if tree
            .path_to(id)?
            .map_or(Ok(false), |path| is_whole_and_common(&path, &pin.cid, tree, mirroring))?
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether an entry has all of this content, in a common folder that is no mirror.
pub fn is_whole_and_common(path: &NodePath, cid: &Cid, tree: &Tree, mirroring: &Mirroring) -> Result<bool> {
    Ok(path.shows_to_everybody(cid)
        && !mirroring.covers(path)
        && !unfinished_folders::contains(tree, &path.node)?)
}

/// The mark of a file ends with its removal, and that of an added entry also when it becomes an ordinary
/// file.
pub fn has_public_claim(pin: &Pin, tree: &Tree) -> Result<bool> {
    let shares = ClaimShares::of(tree, pin)?;
    Ok(shares.pin.is_some_and(ClaimShare::is_public)
        || shares.requests.is_some_and(ClaimShare::is_public)
        || pin.has_public_request()
        || has_public_entry(pin, &shares, tree)?)
}

pub(super) fn has_public_entry(pin: &Pin, shares: &ClaimShares, tree: &Tree) -> Result<bool> {
    // An unfinished folder's CID may list files that are private by now.
    if unfinished_folders::any_in(tree, &pin.cid)?
        && !is_whole_in_common_folder(pin, tree, &tree.mirroring()?)?
    {
        return Ok(false);
    }
    if shares.files.is_some_and(ClaimShare::is_public)
        && tree.any_user(&pin.cid, |node_path| {
            Ok(node_path.area() == ROOT && node_path.node.cid() == Some(pin.cid))
        })?
    {
        return Ok(true);
    }
    tree.any_added(&pin.cid, |node_path, added| {
        Ok(node_path.area() == ROOT && node_path.access().is_none() && mark_in(&added.metadata) == Some(true))
    })
}
