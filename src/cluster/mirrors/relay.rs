//! A mirror that is offered onwards must not pass off what it lacks as deleted.

use super::index::{IndexEntry, IndexKind};
use pinfold_base::error::{Error, Result};
use pinfold_base::input::path::{Name, TreePath};
use pinfold_state::tree::mirrors::{MirrorLookup as _, MirrorStage};
use pinfold_state::tree::{Lookup as _, NodePath, Tree, ROOT};

/// The paths below an offered folder that its own source could not provide, the last one first.
#[derive(Default)]
pub(super) struct MissingEntries(Vec<Vec<Name>>);

fn keys(path: &[Name]) -> impl Iterator<Item = &Vec<u8>> {
    path.iter().map(|name| &name.key)
}

impl MissingEntries {
    pub fn below(tree: &Tree, folder: &NodePath) -> Result<MissingEntries> {
        let top = folder.top().map_or(ROOT, |top| top.id);
        let Some(mirror) = tree.mirror(top)? else { return Ok(MissingEntries::default()) };
        if mirror.plan().is_some() {
            return Err(Error::unavailable(
                "the folder is a mirror that is being updated: try again in a moment",
            ));
        }
        if tree.is_empty(top)? && (mirror.stage != MirrorStage::Current || mirror.index.is_none()) {
            return Err(Error::conflict("the folder is a mirror that has no version yet: update it first"));
        }
        if mirror.skipped.count > mirror.skipped.first.len() as u64 {
            return Err(Error::conflict(
                "the folder is a mirror that lacks too many files to be passed on: mend them at its source",
            ));
        }
        let (offered, mut missing) = (TreePath::parse(&folder.path())?, Vec::new());
        for path in mirror.skipped.first.iter().filter_map(|(path, _)| TreePath::parse(path).ok()) {
            let has_folder =
                tree.descend(tree.root()?, &path.split()?.0)?.is_some_and(|above| above.node.is_folder());
            if path.is_within(&offered) && has_folder && tree.descend(tree.root()?, &path)?.is_none() {
                missing.push(path.0[offered.0.len()..].to_vec());
            }
        }
        missing.sort_by(|one, other| keys(other).cmp(keys(one)));
        Ok(MissingEntries(missing))
    }

    /// The next missing entry that comes before a path in the index, or at its end.
    pub fn next_before(&mut self, path: Option<&str>) -> Option<IndexEntry> {
        let is_due = |next: &mut Vec<Name>| {
            path.is_none_or(|path| TreePath::parse(path).is_ok_and(|path| keys(next).lt(keys(&path.0))))
        };
        let mut next = self.0.pop_if(is_due)?;
        Some(IndexEntry {
            depth: next.len(),
            name: next.pop()?.text,
            kind: IndexKind::Unreadable,
            content: None,
            size: 0,
            modified: None,
            mode: None,
        })
    }
}
