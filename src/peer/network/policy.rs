//! What is public, and which board serves it. Whatever cannot be read counts as private. All calls block.

use super::PublicNetwork;
use cid::Cid;
use libp2p::PeerId;
use pinfold_base::error::Result;
use pinfold_base::sorting::SharedSort as _;
use pinfold_base::types::PublicScope;
use pinfold_ipfs::PinTask;
use pinfold_public::PublicRoot;
use pinfold_state::roster::Roster;
use pinfold_state::tree::mirrors::{MirrorLookup as _, Mirroring};
use pinfold_state::tree::{
    deleted_files, direct_pins, unfinished_folders, Lookup as _, NodePath, RestoreLookup as _, StoredCid,
    Tree, Viewer, DISCARDED, LINKED, REMOVED, ROOT,
};
use pinfold_state::{mark_in, ClaimShare, ClaimShares, Command, Pin, PinMode, PinReader, PinType};

/// The rules as they are at one moment.
#[derive(Clone, PartialEq, Eq)]
pub struct PublishingPolicy {
    pub scope: PublicScope,
    me: PeerId,
    /// Links to a gateway must keep working wherever their pins are allocated.
    has_gateway: bool,
    /// The boards that strangers get content from: of those with this scope, the reachable ones if there are
    /// any.
    servers: Vec<PeerId>,
}

impl PublicNetwork {
    pub fn policy(&self) -> PublishingPolicy {
        let (me, scope) = (self.local.me(), self.scope());
        let mut boards = self.public_boards();
        boards.retain(|(_, board)| board.scope == scope);
        if boards.iter().any(|(_, board)| !board.addresses.is_empty()) {
            boards.retain(|(_, board)| !board.addresses.is_empty());
        }
        // A board with a gateway copies everything anyway.
        boards.shared_sort_by_key(|(_, board)| board.gateway.is_none());
        PublishingPolicy {
            scope,
            me,
            has_gateway: self.local.settings.public_options.gateway_url.is_some()
                && scope != PublicScope::Off,
            servers: boards.into_iter().map(|(peer, _)| peer).collect(),
        }
    }

    /// A board that has not caught up since it started may have missed that something was made private.
    pub fn is_public(&self, cid: &Cid) -> bool {
        let pin = self.local.find(cid).ok().flatten().filter(|_| self.local.keys().is_confirmed());
        pin.is_some_and(|pin| is_public(&pin, self.scope(), &self.local.tree()))
    }

    /// Whether any board shares this pin.
    pub fn is_public_anywhere(&self, pin: &Pin) -> bool {
        is_public(pin, self.widest_scope(), &self.local.tree())
    }
}

pub fn is_public(pin: &Pin, scope: PublicScope, tree: &Tree) -> bool {
    let is_in_use = || has_public_claim(pin, tree) == Ok(true);
    match (scope, pin.mark()) {
        (PublicScope::Off, _) | (_, Some(false)) => false,
        (_, Some(true)) if is_in_use() => true,
        (PublicScope::Marked, _) => false,
        (PublicScope::All, _) => is_shared_with_all(pin, tree) == Ok(true),
    }
}

/// Whether a private mark on a new claim would hide what the cluster shares already. A direct pin shares only the
/// first block, and the new claim would make it recursive.
pub fn is_shared_already(pin: &Pin, tree: &Tree) -> bool {
    pin.mode == PinMode::Recursive && is_public(pin, PublicScope::All, tree)
}

/// Whether a pin is in use, and keeps nothing that is only in private folders or in Removed, or that a restore hides.
/// Mirrors have no say.
fn is_shared_with_all(pin: &Pin, tree: &Tree) -> Result<bool> {
    let (mut is_used, mut is_used_whole, mut has_removed) = (false, false, false);
    let mirroring = tree.mirroring()?;
    let has_private = tree.any_user(&pin.cid, |node_path| {
        if mirroring.covers(&node_path) {
            return Ok(false);
        }
        let is_in_use = node_path.area() == ROOT || is_in_open_link(&node_path, tree)?;
        is_used |= is_in_use;
        is_used_whole |= is_in_use
            && node_path.node.cid() == Some(pin.cid)
            && !unfinished_folders::contains(tree, &node_path.node)?;
        if node_path.remnant().is_some() {
            return Ok(false);
        }
        has_removed |= !is_in_use && node_path.node.is_bundled() && !node_path.node.is_folder();
        Ok(!Viewer::Other.sees(tree.access(&node_path)?.as_ref())
            || is_private_preview(pin, &node_path, tree)?)
    })? || tree.is_hidden_by_restore(&pin.cid)?;
    if !has_private && pin.has_open_claim_in(tree)? && !direct_pins::depends_on_files(tree, &pin.cid)? {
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
    Ok(own.is_some_and(|own| own.mark() == Some(false)))
}

/// Whether everybody may read all of a pin, whoever keeps a private copy of it. Only its added entries and its
/// first others are looked at, since a private folder's pin may have a million.
fn is_whole_in_common_folder(pin: &Pin, tree: &Tree, mirroring: &Mirroring) -> Result<bool> {
    let is_common = |path: &NodePath| path.shows_to_everybody(&pin.cid) && !mirroring.covers(path);
    let added = tree.added_index(&pin.cid)?.into_iter().map(|(id, _)| id);
    for id in added.chain(tree.users(&pin.cid, None, Command::MAX_BATCH)?) {
        let Some(path) = tree.path_to(id)?.filter(is_common) else { continue };
        if !unfinished_folders::contains(tree, &path.node)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The mark of a file ends with its removal, and that of an added entry also when it becomes an ordinary
/// file.
pub(crate) fn has_public_claim(pin: &Pin, tree: &Tree) -> Result<bool> {
    let shares = ClaimShares::of(tree, pin)?;
    let is_marked = |share: Option<ClaimShare>| share.is_some_and(|share| share.public == Some(true));
    let is_requested = pin.requests.iter().any(|request| mark_in(&request.metadata) == Some(true));
    if is_marked(shares.pin) || is_marked(shares.requests) || is_requested {
        return Ok(true);
    }
    // An unfinished folder's CID may list files that are private by now.
    if unfinished_folders::any_in(tree, &pin.cid)?
        && !is_whole_in_common_folder(pin, tree, &tree.mirroring()?)?
    {
        return Ok(false);
    }
    if is_marked(shares.files)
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

/// Whether any file is in Removed or in a restricted folder, came from one, is being restored, or may be mirrored.
pub fn has_private_files(tree: &Tree) -> Result<bool> {
    if tree.area(REMOVED)?.files() > 0
        || deleted_files::are_in_any_pin(tree)?
        || !tree.restores()?.is_empty()
        || !unfinished_folders::pins(tree)?.is_empty()
        || !tree.mirroring()?.mirrors.is_empty()
    {
        return Ok(true);
    }
    for top in [ROOT, LINKED, DISCARDED].into_iter().flat_map(|area| tree.list(area)) {
        let (_, top) = top?;
        let access =
            top.origin.as_ref().map_or(Ok(top.access().cloned()), |origin| tree.access_at(origin))?;
        if top.files() > 0 && !Viewer::Other.sees(access.as_ref()) {
            return Ok(true);
        }
    }
    Ok(false)
}

impl PublishingPolicy {
    /// Whether this board has to keep a copy of a pin that is not allocated here, provided that the pin is
    /// public.
    pub fn stands_in_for(&self, pin: &Pin) -> bool {
        let may_be_public = pin.mark().unwrap_or(self.scope == PublicScope::All);
        let is_needed = if self.has_gateway {
            !pin.is_allocated_to(&self.me)
        } else {
            self.servers.first() == Some(&self.me)
                && !self.servers.iter().any(|board| pin.is_allocated_to(board))
        };
        may_be_public && is_needed
    }

    pub fn offer(&self, pin: Pin, tree: &Tree) -> Option<PublicRoot> {
        let needs_copy = self.stands_in_for(&pin);
        let is_ours = pin.kind != PinType::Meta && (needs_copy || pin.is_allocated_to(&self.me));
        (is_ours && is_public(&pin, self.scope, tree)).then(|| PublicRoot {
            content: PinTask { providers: pin.origins, ..PinTask::new(pin.cid, pin.mode) },
            since: pin.timestamp.secs,
            needs_copy,
            is_folder: false,
        })
    }
}
