//! `sync`: every peer compares with its IPFS node now and says what that changed.
//!
//! ipfs-cluster had this command up to 0.11. [`PinService::sync`] answers one CID, [`PinService::sync_all`]
//! what the comparison changed and what is in error. It repairs nothing (`recover` does). A peer that cannot
//! compare, because its IPFS does not answer, is a `cluster_error` with each pin that it should hold; when
//! none can, that is an error, since the caller asked what IPFS has *now*.

use super::{run, send_found, PinWalk};
use crate::pins::PinService;
use crate::rpc::{cid_of, Handlers};
use crate::PEER_TIMEOUT;
use cid::Cid;
use futures::stream::BoxStream;
use pinfold_base::error::Result;
use pinfold_base::runtime::boxed;
use pinfold_base::types::GlobalPinInfo;
use pinfold_net::rpc::{Method, StreamOf};
use pinfold_state::store::Table;
use pinfold_tracker::{StatusFilter, StatusRow, TableReader, TrackerStatus};
use std::collections::VecDeque;

/// Compares a CID with IPFS, and returns its row.
const SYNC_ONE: Method<Vec<u8>, StatusRow> = Method::of_holders("cluster.sync_one", PEER_TIMEOUT);
/// Compares everything with IPFS, and streams the rows that changed or are in error, in key order.
const SYNC: Method<(), StreamOf<Vec<StatusRow>>> = Method::of_holders("cluster.sync", PEER_TIMEOUT);

pub(super) fn answers(calls: &Handlers<'_, PinService>) {
    calls.one(&SYNC_ONE, |service, _, key| {
        Box::pin(async move { service.local.tracker().sync(&cid_of(&key)?).await })
    });
    calls.each(&SYNC, |service, (), out| {
        let tracker = service.local.tracker().clone();
        Box::pin(send_found(out, |found| async move { tracker.sync_all(found).await }))
    });
}

impl PinService {
    /// Compares one CID with IPFS on every peer that holds it (or here), and returns the fresh status. A peer
    /// whose IPFS cannot be asked is a `cluster_error` with the reason.
    #[boxed]
    pub async fn sync(&self, cid: &Cid, local: bool) -> Result<GlobalPinInfo> {
        self.ask_all(cid, local, &SYNC_ONE).await
    }

    /// Compares everything with IPFS on every peer (or here). Yields what changed or is in error, including
    /// all pins of a peer that could not compare. Fails if no peer could.
    #[boxed]
    pub async fn sync_all(&self, local: bool) -> BoxStream<'static, Result<GlobalPinInfo>> {
        let peers = self.rows(local, &SYNC, &()).await;
        // The state is needed only to list the pins of peers that do not answer.
        let reader = TableReader::new(self.local.state.clone(), Table::Pins);
        let pins = Some(PinWalk { reader: Some(reader), ahead: VecDeque::new() });
        let mut merge = self.merge(StatusFilter::only(TrackerStatus::ClusterError), peers, pins);
        merge.requires_answer = true;
        run(merge)
    }
}
