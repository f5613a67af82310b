//! The copies on this board that the guard has released and that are not collected yet.
//!
//! Whoever consulted the guard tells the boards that give up a copy which holders have verified theirs. A
//! collection then need not have them read again. If that message is lost, it costs one more verification.

use super::pass::{PAGE, REPLY_TIMEOUT};
use super::verifier::VerifyRequest;
use crate::placement::PlacementService;
use crate::rpc::Handlers;
use cid::Cid;
use libp2p::PeerId;
use parking_lot::Mutex;
use pinfold_base::error::Result;
use pinfold_base::runtime;
use pinfold_net::rpc::Method;
use pinfold_tracker::fingerprints::{Fingerprint, FingerprintFile, SortedFingerprints};
use std::collections::BTreeSet;
use std::path::PathBuf;

/// Tells the callee that it may drop these copies, each given as a [`release_key`]. Since 0.18.
const RELEASED: Method<VerifyRequest<Vec<u8>>, ()> = Method::of_holders("cluster.released", REPLY_TIMEOUT);
/// Most releases in the file, and in memory.
const MAX_SAVED: u64 = 2_000_000;
const MAX_RECENT: usize = 16_384;

/// Says that `holder` has verified its copy of a pin.
pub(super) fn release_key(cid: &Cid, holder: &PeerId) -> Vec<u8> {
    [cid.to_bytes(), holder.to_bytes()].concat()
}

pub(super) struct ReleaseLog {
    file: smol::lock::Mutex<FingerprintFile>,
    /// For a collection that has already read the file, and for a disk that is too full to write it.
    recent: Mutex<BTreeSet<Fingerprint>>,
}

impl ReleaseLog {
    pub(super) fn new(file: PathBuf) -> Self {
        ReleaseLog { file: FingerprintFile(file).into(), recent: Mutex::default() }
    }

    async fn record(&self, keys: Vec<Fingerprint>) -> Result<()> {
        let locked = self.file.lock().await;
        {
            let mut recent = self.recent.lock();
            if recent.len() >= MAX_RECENT {
                recent.clear();
            }
            recent.extend(&keys);
        }
        let file = locked.clone();
        runtime::unblock(move || {
            if file.count()? >= MAX_SAVED {
                file.clear();
            }
            file.append(&keys).map(drop)
        })
        .await
    }

    pub(super) async fn load(&self) -> SortedFingerprints {
        let file = self.file.lock().await.clone();
        // A release that is not known only keeps a copy for longer.
        runtime::unblock(move || SortedFingerprints::from_iter(file.read().unwrap_or_default())).await
    }

    pub(super) fn contains(&self, loaded: &SortedFingerprints, cid: &Cid, holder: &PeerId) -> bool {
        let key = Fingerprint::of(&release_key(cid, holder));
        loaded.contains(&key) || self.recent.lock().contains(&key)
    }

    pub(super) async fn clear(&self) {
        let locked = self.file.lock().await;
        self.recent.lock().clear();
        let file = locked.clone();
        runtime::unblock(move || file.clear()).await;
    }
}

pub(super) fn answers(calls: &Handlers<'_, PlacementService>) {
    calls.one(&RELEASED, |service, _, request| {
        Box::pin(async move {
            let keys = request.into_items()?;
            service.repin.released.record(keys.iter().map(|key| Fingerprint::of(key)).collect()).await
        })
    });
}

impl PlacementService {
    pub(super) async fn announce_released(&self, board: PeerId, keys: Vec<Vec<u8>>) {
        for page in keys.chunks(PAGE) {
            if let Err(error) = self.local.rpc.ask(board, &RELEASED, &VerifyRequest::new(page.to_vec())).await
            {
                log::debug!(target: "cluster", "{} has not recorded its released copies: {error}", self.local.describe(&board));
                return;
            }
        }
    }
}
