//! The upload holds of a lower cluster (see `docs/guides/composite.md`).

use super::Kubo;
use cid::Cid;
use pinfold_base::error::Result;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Asks a pinfold proxy to keep the blocks of a request until its hold is released. Kubo ignores this header.
pub const HOLD: &str = "x-pinfold-hold";
/// In the answer to such a request: the peer id of the board at the bottom, which has stored the blocks.
pub const HELD_BY: &str = "x-pinfold-held-by";

/// The answer to `repo/release`.
#[derive(Default, Serialize, Deserialize)]
pub struct UploadHolds {
    /// One for each board that still has a hold.
    #[serde(rename = "Tokens")]
    pub tokens: Vec<u64>,
    /// Whether all boards that run have this feature.
    #[serde(rename = "IsOnAllBoards")]
    pub is_on_all_boards: bool,
    /// The peer ids of the boards that have answered, with or without a hold.
    #[serde(rename = "Boards")]
    pub boards: BTreeSet<String>,
}

/// The answer to `repo/held`.
#[derive(Serialize, Deserialize)]
pub struct HeldBlock {
    /// Whether one of `boards` has an upload hold, and may store the block.
    #[serde(rename = "IsHeld")]
    pub is_held: bool,
    /// The peer ids of the boards that have answered.
    #[serde(rename = "Boards")]
    pub boards: BTreeSet<String>,
    /// Whether any other board may have a hold.
    #[serde(rename = "HasSilentBoards")]
    pub has_silent_boards: bool,
}

impl Kubo {
    /// See [`crate::Ipfs::find_held_block`].
    pub(super) async fn ask_about_held(&self, cid: &Cid) -> Result<Option<HeldBlock>> {
        let (path, limit) = (format!("repo/held?arg={cid}"), self.config.ipfs_request_timeout);
        let Some(reply) = self.client.call_if_known(&path, limit).await? else { return Ok(None) };
        reply.json(limit).await.map(Some)
    }

    /// See [`crate::Ipfs::release_upload_holds`].
    pub(super) async fn release_holds(&self, tokens: &[u64]) -> Result<UploadHolds> {
        let args = Vec::from_iter(tokens.iter().map(|token| format!("arg={token}"))).join("&");
        let limit = self.config.ipfs_request_timeout;
        let Some(reply) = self.client.call_if_known(&format!("repo/release?{args}"), limit).await? else {
            return Ok(UploadHolds::default());
        };
        // An older proxy passes the call on to a cluster below it, and has no hold of its own.
        let is_own_answer = self.client.is_from_pinning_cluster(&reply);
        let holds: UploadHolds = reply.json(limit).await?;
        Ok(UploadHolds { is_on_all_boards: holds.is_on_all_boards && is_own_answer, ..holds })
    }
}
