//! Pins that keep the parts of a DAG while the rest is still being uploaded.
//!
//! The pin of the root cannot keep blocks whose parents have not arrived, and Kubo keeps nothing for a pin
//! that it has not finished. Such a part gets an ordinary pin, which the leader ends once the root has its
//! copies or is unpinned.

use super::PinService;
use crate::placement::copies::CopyVerdict;
use cid::Cid;
use pinfold_base::error::{Kind, Result};
use pinfold_base::runtime::boxed;
use pinfold_state::Pin;
use std::collections::BTreeMap;

/// The key in a part's metadata that names its root.
pub const PART_OF_KEY: &str = "pinfold.part-of";
/// Most parts that the leader reviews in one round.
const MAX_REVIEWED: usize = 20_000;

/// The pin of a part's list of blocks, with the copies and holders of `like`.
pub fn part_pin(list: Cid, root: &Cid, like: &Pin) -> Pin {
    let mut pin = Pin {
        name: format!("part of {root}"),
        metadata: [(PART_OF_KEY.to_owned(), root.to_string())].into(),
        replication_min: like.replication_min,
        replication_max: like.replication_max,
        allocations: like.allocations.clone(),
        ..Pin::new(list, like.timestamp)
    };
    pin.set_mark(Some(false));
    pin
}

/// The parts that a pass over the pin list has found.
#[derive(Default)]
pub struct PinnedParts {
    by_root: BTreeMap<Cid, Vec<Cid>>,
    count: usize,
}

impl PinnedParts {
    pub fn note(&mut self, pin: &Pin) {
        let root = pin.metadata.get(PART_OF_KEY).and_then(|root| root.parse().ok());
        if let Some(root) = root.filter(|_| !pin.only_requested && self.count < MAX_REVIEWED) {
            self.by_root.entry(root).or_default().push(pin.cid);
            self.count += 1;
        }
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }
}

impl PinService {
    /// Unpins the parts that are no longer needed. A root is pinned before its parts, so a root without a pin
    /// has been unpinned.
    #[boxed]
    pub async fn release_parts(&self, parts: PinnedParts) -> Result<()> {
        for (root, parts) in parts.by_root {
            if let Some(pin) = self.local.find(&root)? {
                let status = self.status(&root, false).await?;
                if self.placement.copies(&pin, &status).judge() != CopyVerdict::Kept {
                    continue;
                }
            }
            for part in parts {
                match self.unpin(part).await {
                    Err(error) if error.kind() != Kind::NotFound => return Err(error),
                    _ => {}
                }
            }
        }
        Ok(())
    }
}
