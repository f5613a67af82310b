//! The stored blocks that a walk has visited, at about a bit each.

use super::blocks::BlockId;
use crate::unixfs::LINKING;
use roaring::RoaringTreemap;

/// One visit of a block. The same bytes can have other links under each codec, so following them under one
/// says nothing about the others.
#[derive(Clone, Copy)]
pub(super) struct Visit {
    pub(super) id: BlockId,
    /// `None` if there were no links to follow.
    pub(super) followed_as: Option<u64>,
}

/// A set for each codec that can be followed, one for unknown codecs, and one for visits that follow nothing.
#[derive(Default)]
pub(super) struct Marks(Box<[RoaringTreemap; LINKING.len() + 2]>);

impl Visit {
    fn set(self) -> usize {
        let Some(codec) = self.followed_as else { return LINKING.len() + 1 };
        LINKING.iter().position(|known| *known == codec).unwrap_or(LINKING.len())
    }
}

impl Marks {
    /// Returns whether it is new.
    pub(super) fn insert(&mut self, visit: Visit) -> bool {
        self.0[visit.set()].insert(visit.id)
    }

    pub(super) fn contains(&self, visit: Visit) -> bool {
        self.0[visit.set()].contains(visit.id)
    }

    /// Whether a block was visited in any way.
    pub(super) fn has_block(&self, id: BlockId) -> bool {
        self.0.iter().rev().any(|set| set.contains(id))
    }

    pub(super) fn absorb(&mut self, other: Marks) {
        self.0.iter_mut().zip(*other.0).for_each(|(set, more)| set.extend(more));
    }
}
