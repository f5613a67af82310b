//! What a token for one folder sees: that folder, and the folders above it as if nothing else were in them.

use crate::Files;
use pinfold_base::error::Result;
use pinfold_base::input::path::{TreePath, MAX_DEPTH};
use pinfold_state::tree::{EntryId, EntryKind, FileEvent, Lookup as _, Node, NodePath, RemovalOrigin, ROOT};

/// The path from the top folder to a token's folder. The default hides nothing.
#[derive(Clone, Default)]
pub(crate) struct ScopePath {
    above: Vec<EntryId>,
    folder: Option<EntryId>,
    size: u64,
    files: u64,
}

impl ScopePath {
    /// Whether a node is visible, given that its folder is.
    pub(crate) fn shows(&self, node: &Node) -> bool {
        !self.above.contains(&node.folder) || self.folder == Some(node.id) || self.above.contains(&node.id)
    }

    /// Strips from an ancestor of the token's folder everything that would reveal its other contents.
    pub(crate) fn masked(&self, mut node: Node) -> Node {
        if self.above.contains(&node.id) {
            let entry = &mut *node.entry;
            (entry.content, entry.keeper, entry.size) = (None, None, self.size);
            entry.properties.clear();
            if let EntryKind::Folder(folder) = &mut entry.body {
                folder.files = self.files;
            }
        }
        node
    }
}

impl Files {
    /// The folder of a token, unless it is removed or cannot be read.
    fn scope_folder(&self) -> Option<NodePath> {
        self.tree.path_to(self.principal.scope?.folder).ok()?.filter(|path| path.area() == ROOT)
    }

    pub(crate) fn window(&self) -> ScopePath {
        match self.scope_folder() {
            Some(NodePath { above, node }) => ScopePath {
                above: above.iter().map(|folder| folder.id).collect(),
                folder: Some(node.id),
                size: node.size,
                files: node.files(),
            },
            None if self.principal.scope.is_some() => ScopePath { above: vec![ROOT], ..ScopePath::default() },
            None => ScopePath::default(),
        }
    }

    /// Whether an entry is the token's folder, is in it, or was removed from it.
    pub(crate) fn is_in_scope(&self, mut id: EntryId) -> Result<bool> {
        let Some(scope) = self.principal.scope else { return Ok(true) };
        for _ in 0..MAX_DEPTH {
            let Some(path) = self.tree.path_to(id)? else { break };
            if path.area() == ROOT {
                return Ok(path.nodes().any(|node| node.id == scope.folder));
            }
            let Some(origin) = path.top().and_then(|top| top.origin.as_ref()) else { break };
            id = origin.folder;
        }
        Ok(false)
    }

    /// Whether an entry's origin was inside the token's folder when it was removed, and still is.
    pub(crate) fn was_in_scope(&self, origin: &RemovalOrigin) -> Result<bool> {
        let Some(scope) = self.principal.scope else { return Ok(true) };
        Ok(self.is_in_scope(origin.folder)?
            && self.ancestors_at(origin.folder, origin.at)?.iter().any(|folder| folder.id == scope.folder))
    }

    /// Whether the caller may receive an event.
    pub fn may_receive(&self, event: &FileEvent) -> bool {
        let is_within = |folder: NodePath| {
            Some(TreePath::parse(&event.path).ok()?.is_within(&TreePath::parse(&folder.path()).ok()?))
        };
        self.principal.sees(event.access.as_ref())
            && (self.principal.scope.is_none()
                || !event.is_transient && self.scope_folder().and_then(is_within) == Some(true))
    }
}
