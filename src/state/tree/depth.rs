//! Whether the contents of a folder stay within [`MAX_DEPTH`] at another place.
//!
//! A folder's recorded height is only an upper bound, because keeping it exact would have every removal read
//! all its siblings. Folders are read only where that bound is too high.

use super::{Lookup, Node};
use crate::version;
use pinfold_base::error::Result;
use pinfold_base::input::path::MAX_DEPTH;

const PAGE: usize = 128;

/// Whether a node fits `depth` levels below its area, counting only the descendants that `stays` accepts.
/// Blocks.
pub fn fits_at(tree: &impl Lookup, node: &Node, depth: usize, stays: impl Fn(&Node) -> bool) -> Result<bool> {
    let surely_fits = |node: &Node, depth: usize| {
        depth + node.as_folder().map_or(0, |folder| usize::from(folder.height)) <= MAX_DEPTH
    };
    if surely_fits(node, depth) {
        return Ok(true);
    }
    if version::version_of(tree.row(version::VERSION_KEY)?)? < version::MEASURED_HEIGHTS {
        return Ok(false);
    }
    let mut open = vec![(node.id, depth, Vec::new())];
    while let Some((id, depth, after)) = open.pop() {
        if depth > MAX_DEPTH {
            return Ok(false);
        }
        let page = tree.children(id, &after, PAGE)?;
        open.extend(page.get(PAGE - 1).map(|last| (id, depth, last.key.clone())));
        let doubtful = page.iter().filter(|child| !surely_fits(child, depth + 1) && stays(child));
        open.extend(doubtful.map(|child| (child.id, depth + 1, Vec::new())));
    }
    Ok(true)
}
