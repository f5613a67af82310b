//! The pins that a recovered cluster began with. If it no longer has one of them, that pin was deleted,
//! rather than never known.

use super::PAGE;
use crate::placement::PlacementService;
use crate::rpc::Handlers;
use crate::PEER_TIMEOUT;
use cid::Cid;
use futures::future::join_all;
use pinfold_base::error::{Context as _, Result};
use pinfold_base::runtime;
use pinfold_net::rpc::Method;
use pinfold_state::store::{StateStore, Table};
use pinfold_tracker::fingerprints::{Fingerprint, FingerprintFile};
use pinfold_tracker::TableReader;
use std::collections::HashSet;
use std::path::Path;
use std::sync::Arc;

/// Stored with the Raft data of the recovered board.
const FILE: &str = "inherited-pins";
/// Returns which of these pins the callee's recoveries began with. Since 0.18.
const INHERITED: Method<Vec<Vec<u8>>, Vec<bool>> = Method::of_holders("cluster.inherited", PEER_TIMEOUT);

/// Writes the file for the recovered data, including what earlier recoveries inherited. Blocks.
pub fn record_inherited_pins(state: &Arc<dyn StateStore>, old_data: &Path, new_data: &Path) -> Result<()> {
    let mut keys = FingerprintFile(old_data.join(FILE)).read()?;
    let mut pins = TableReader::new(state.clone(), Table::Pins);
    while let Some((key, _)) = pins.next_row()? {
        keys.push(Fingerprint::of(&key));
    }
    keys.sort_unstable();
    keys.dedup();
    FingerprintFile(new_data.join(FILE)).append(&keys)?.sync_all().context(FILE)
}

pub(super) fn answers(calls: &Handlers<'_, PlacementService>) {
    calls.one(&INHERITED, |service, _, keys| {
        let file = FingerprintFile(service.local.settings.drained_file.with_file_name(FILE));
        Box::pin(runtime::unblock(move || {
            Ok(file.search_sorted(keys.iter().take(PAGE).map(|key| Fingerprint::of(key))))
        }))
    });
}

impl PlacementService {
    /// Those of at most [`PAGE`] pins that a member in reach knows to be inherited.
    pub(super) async fn inherited_among(&self, cids: Vec<Cid>) -> HashSet<Cid> {
        let (consensus, keys) = (&self.local.consensus, Vec::from_iter(cids.iter().map(Cid::to_bytes)));
        let members =
            consensus.members().into_iter().filter(|member| !keys.is_empty() && consensus.answers(member));
        let answers =
            join_all(members.map(|member| self.local.rpc.ask(member.peer_id, &INHERITED, &keys))).await;
        let pairs = answers.into_iter().flatten().flat_map(|answer| cids.iter().zip(answer));
        pairs.filter(|(_, is_inherited)| *is_inherited).map(|(cid, _)| *cid).collect()
    }
}
