//! Previews count towards the quota of their folder, from [`version::HIDDEN_CLAIMS`] on.

use super::apply::TreeEditor;
use super::{Entry, Lookup as _, NodePath};
use crate::version;
use pinfold_base::Result;
use serde::{Deserialize, Serialize};

/// Serialized as is, so the fields must not change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreviewTerms {
    /// For a folder, the total of all previews below it.
    pub bytes: u64,
    /// When an append-only token attached the preview. A rewind to an earlier time takes it off.
    pub attached: Option<i64>,
}

impl TreeEditor<'_> {
    /// A copy's preview counts like that of its original.
    pub(super) fn copied_preview(&self, copy: &Entry) -> Result<PreviewTerms> {
        let Some(preview) = copy.preview.filter(|_| !copy.is_folder()) else {
            return Ok(PreviewTerms::default());
        };
        let original =
            self.txn.naming(&preview.0, None, 1)?.pop().map(|id| self.txn.node(id)).transpose()?.flatten();
        Ok(match original {
            _ if !self.txn.speaks(version::HIDDEN_CLAIMS)? => PreviewTerms::default(),
            Some(original) if original.preview == copy.preview => original.terms.preview,
            file => PreviewTerms { bytes: file.map_or(0, |file| file.size), attached: None },
        })
    }

    /// Updates the folders above a file whose preview had `old` bytes.
    pub(super) fn count_preview(&mut self, path: &mut NodePath, old: u64) -> Result<()> {
        let new = path.node.terms.preview.bytes;
        for folder in path.above.iter_mut().filter(|_| new != old) {
            self.sizes.entry(folder.id).or_insert(folder.used());
            folder.entry.terms.preview.bytes = folder.terms.preview.bytes.wrapping_sub(old).wrapping_add(new);
            self.write(folder)?;
        }
        Ok(())
    }
}
