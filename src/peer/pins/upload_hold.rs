//! The upload hold of a board in a lower cluster: it protects the blocks that an upper cluster has put here, until this
//! cluster has their pins.
//!
//! Each such put begins the hold or renews its token. The upper peer releases the hold by that token (`hold_release`), so a
//! release that a put has overtaken does nothing. There is no timeout, and the hold outlasts a restart.

use super::PinService;
use crate::rpc::{cid_of, Handlers};
use cid::Cid;
use libp2p::PeerId;
use parking_lot::Mutex;
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_base::runtime::{self, boxed};
use pinfold_base::{durable, lookup};
use pinfold_ipfs::kubo::is_denied;
use pinfold_ipfs::{HeldBlock, Lease, UploadHolds};
use pinfold_net::rpc::Method;
use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, RandomState};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// Ends the callee's hold if its token is among these. Returns the token of a hold that stays. Since 0.45.2.
const RELEASE: Method<Vec<u64>, Option<u64>> =
    Method::of_holders("cluster.release_upload_hold", Duration::from_secs(3));
/// Whether the callee has a hold, and stores this block. Since 0.45.2.
const FIND: Method<Vec<u8>, bool> = Method::of_holders("cluster.find_held_block", crate::PEER_TIMEOUT);

/// All methods block.
pub(super) struct UploadHold {
    /// An empty file that exists as long as the hold.
    file: PathBuf,
    state: Mutex<HoldState>,
}

struct HoldState {
    token: u64,
    /// With an embedded node, it covers all blocks that were put since the file was made.
    lease: Option<Lease>,
}

impl UploadHold {
    pub(super) fn of(peer_folder: &Path) -> Arc<Self> {
        // Random, so that no token of an earlier run or another board matches.
        let state = HoldState { token: RandomState::new().hash_one(()), lease: None };
        Arc::new(UploadHold { file: peer_folder.join("upload-hold"), state: Mutex::new(state) })
    }

    fn renew(&self, new_lease: impl FnOnce() -> Option<Lease>) -> Result<()> {
        let mut state = self.state.lock();
        state.token = state.token.wrapping_add(1);
        if lookup::exists(&self.file)? {
            return Ok(());
        }
        std::fs::File::create(&self.file).context(format_args!("creating {}", self.file.display()))?;
        state.lease = new_lease();
        durable::sync_folder(durable::folder_of(&self.file))
    }

    /// `None` without a hold.
    fn token(&self) -> Result<Option<u64>> {
        let mut state = self.state.lock();
        if lookup::exists(&self.file)? {
            return Ok(Some(state.token));
        }
        // The owner may have deleted the file.
        state.lease = None;
        Ok(None)
    }

    /// Changes with each put, and stays when the hold ends.
    pub(super) fn last_token(&self) -> u64 {
        self.state.lock().token
    }

    fn release(&self, tokens: &[u64]) -> Result<()> {
        let mut state = self.state.lock();
        if tokens.contains(&state.token) {
            durable::remove(&self.file)?;
            state.lease = None;
        }
        Ok(())
    }

    /// When the hold began, by this board's clock. `None` without a hold.
    pub(super) fn began(&self) -> Result<Option<SystemTime>> {
        lookup::metadata(&self.file)?.map(|file| file.modified().context(self.file.display())).transpose()
    }

    /// Refuses a collection that would not spare the held blocks.
    fn check(&self) -> Result<()> {
        if self.token()?.is_none() || self.state.lock().lease.as_ref().is_some_and(|lease| !lease.is_over()) {
            return Ok(());
        }
        Err(Error::conflict(format!(
            "nothing was collected, because an upper cluster has uploaded to this board, and has not pinned all of its \
             content here yet: try again between its uploads, see its peer's log if this lasts, or delete {} to give up \
             that content",
            self.file.display()
        )))
    }
}

pub(super) fn answers(calls: &Handlers<'_, PinService>) {
    calls.one(&RELEASE, |service, _, tokens| Box::pin(service.release_own_hold(tokens)));
    calls.one(&FIND, |service, _, key| Box::pin(async move { service.holds_block(cid_of(&key)?).await }));
}

fn answering<T>(boards: &[PeerId], answers: &[Result<T>]) -> BTreeSet<String> {
    boards
        .iter()
        .zip(answers)
        .filter(|(_, answer)| answer.is_ok())
        .map(|(board, _)| board.to_string())
        .collect()
}

impl PinService {
    /// Call it before storing blocks for an upper cluster.
    ///
    /// # Errors
    /// While this peer's IPFS daemon is collecting garbage, and if the peer's folder cannot be written.
    pub async fn renew_upload_hold(&self) -> Result<()> {
        // A collection must either see the hold, or keep this put out.
        let upload = self.uploads.hold_collections()?;
        let (hold, node) = (self.upload_hold.clone(), self.local.ipfs.embedded());
        runtime::unblock(move || {
            let _upload = upload;
            hold.renew(|| node.map(|node| node.lease_all_puts()))
        })
        .await
    }

    /// Releases the holds with these tokens on all boards that answer, and returns the other holds.
    ///
    /// # Errors
    /// If there are other holds, but no majority.
    #[boxed]
    pub async fn release_upload_holds(&self, tokens: Vec<u64>) -> Result<UploadHolds> {
        let boards = self.metrics.alive();
        let answers = futures::future::join_all(
            boards.iter().map(|board| self.local.rpc.ask(*board, &RELEASE, &tokens)),
        )
        .await;
        let is_outdated = |answer: &Result<_>| answer.as_ref().is_err_and(|error| RELEASE.is_unknown(error));
        let holds = UploadHolds {
            is_on_all_boards: !answers.iter().any(is_outdated),
            boards: answering(&boards, &answers),
            tokens: answers.into_iter().filter_map(|answer| answer.ok().flatten()).collect(),
        };
        // The caller asks about pins next, and must not see one whose unpin waits for a majority.
        if !holds.tokens.is_empty() {
            self.local.catch_up().await?;
        }
        Ok(holds)
    }

    /// Whether any board of this cluster, or of one below it, may have got this block under a hold that still lasts.
    #[boxed]
    pub async fn find_held_block(&self, cid: Cid) -> HeldBlock {
        let (boards, key) = (self.metrics.alive(), cid.to_bytes());
        let answers =
            futures::future::join_all(boards.iter().map(|board| self.local.rpc.ask(*board, &FIND, &key)))
                .await;
        let is_silent = |answer: &Result<bool>| answer.as_ref().is_err_and(|error| !FIND.is_unknown(error));
        HeldBlock {
            is_held: answers.contains(&Ok(true)),
            boards: answering(&boards, &answers),
            has_silent_boards: boards.len() < self.local.holder_ids().len() || answers.iter().any(is_silent),
        }
    }

    async fn holds_block(&self, cid: Cid) -> Result<bool> {
        if !self.has_upload_hold().await? {
            return Ok(false);
        }
        if self.local.ipfs.is_cluster().await? {
            if let Some(below) = self.local.ipfs.find_held_block(&cid).await? {
                // Only this board's hold keeps the one of a silent board below it.
                return Ok(below.is_held || below.has_silent_boards);
            }
        }
        match self.placement.are_stored(vec![cid]).await {
            // Kubo takes no upload of a block on its denylist.
            Err(error) if is_denied(&error) => Ok(false),
            stored => Ok(stored? == [true]),
        }
    }

    async fn release_own_hold(&self, tokens: Vec<u64>) -> Result<Option<u64>> {
        if self.upload_hold_token().await?.is_some_and(|token| tokens.contains(&token)) {
            // Another board may have taken the pins.
            self.local.catch_up().await?;
            let hold = self.upload_hold.clone();
            runtime::unblock(move || hold.release(&tokens)).await?;
            // This cluster may have a lower one too.
            self.uploads.ended.notify();
        }
        self.upload_hold_token().await
    }

    /// Whether blocks of an upper cluster take up space here that no collection can free yet.
    ///
    /// # Errors
    /// If the peer's folder cannot be read.
    pub async fn has_upload_hold(&self) -> Result<bool> {
        Ok(self.upload_hold_token().await?.is_some())
    }

    async fn upload_hold_token(&self) -> Result<Option<u64>> {
        let hold = self.upload_hold.clone();
        runtime::unblock(move || hold.token()).await
    }

    pub(super) async fn check_upload_hold(&self) -> Result<()> {
        let hold = self.upload_hold.clone();
        runtime::unblock(move || hold.check()).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn renewed(hold: &UploadHold) -> u64 {
        hold.renew(|| None).expect("renewed");
        hold.token().expect("read").expect("a hold")
    }

    #[test]
    fn a_release_that_a_put_or_a_restart_has_overtaken_does_nothing() {
        let folder = tempfile::tempdir().expect("a folder");
        let hold = UploadHold::of(folder.path());
        assert_eq!(hold.check(), Ok(()));
        let (first, second) = (renewed(&hold), renewed(&hold));
        hold.release(&[first]).expect("answered");
        hold.check().expect_err("held after another put");

        let restarted = UploadHold::of(folder.path());
        restarted.release(&[first, second]).expect("answered");
        restarted.check().expect_err("held after a restart");
        restarted.release(&[first, restarted.token().expect("read").expect("a hold")]).expect("answered");
        assert_eq!(restarted.check(), Ok(()));
    }
}
