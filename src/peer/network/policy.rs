//! What is public, and which board serves it. Whatever cannot be read counts as private. All calls block.

use super::PublicNetwork;
use cid::Cid;
use libp2p::PeerId;
use pinfold_base::error::Result;
use pinfold_base::sorting::SharedSort as _;
use pinfold_base::types::PublicScope;
use pinfold_ipfs::PinTask;
use pinfold_public::PublicRoot;
use pinfold_state::tree::mirrors::MirrorLookup as _;
use pinfold_state::tree::{
    deleted_files, publicity, unfinished_folders, Lookup as _, RestoreLookup as _, Tree, Viewer, DISCARDED,
    LINKED, REMOVED, ROOT,
};
use pinfold_state::{unchecked_pins, Pin, PinMode, PinType};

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
    publicity::is_public(pin, scope, tree) == Ok(true)
}

pub fn is_unchecked(pin: &Pin, tree: &Tree) -> bool {
    unchecked_pins::awaited_by(tree, pin) != Ok(None)
}

/// Whether a private mark on a new claim would hide what the cluster shares already. A direct pin shares only the
/// first block, and the new claim would make it recursive.
pub fn is_shared_already(pin: &Pin, tree: &Tree) -> bool {
    pin.mode == PinMode::Recursive && is_public(pin, PublicScope::All, tree)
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
            is_unchecked: is_unchecked(&pin, tree),
            content: PinTask { providers: pin.origins, ..PinTask::new(pin.cid, pin.mode) },
            since: pin.timestamp.secs,
            needs_copy,
            is_folder: false,
        })
    }
}
