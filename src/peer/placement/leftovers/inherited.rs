//! The pins that a recovered cluster began with. If it no longer has one of them, that pin was deleted,
//! rather than never known.

use super::list::FormerPin;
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
use pinfold_state::tree::{Lookup as _, Tree};
use pinfold_state::Pin;
use pinfold_tracker::fingerprints::{Fingerprint, FingerprintFile};
use pinfold_tracker::TableReader;
use std::collections::HashSet;
use std::path::Path;
use std::sync::Arc;

/// Stored with the Raft data of the recovered board.
const FILE: &str = "inherited-pins";
/// Returns which of these pins the callee's recoveries began with. Since 0.18.
const INHERITED: Method<Vec<Vec<u8>>, Vec<bool>> = Method::of_holders("cluster.inherited", PEER_TIMEOUT);

/// Differs if a pin has got another claim or a longer life. The recovered cluster has then not deleted what the
/// returning board knows.
pub(super) fn claims_of(pin: &Pin, tree: &Tree) -> Result<u64> {
    let plain = if pin.only_requested { 0 } else { pin.timestamp.secs };
    let mut sum = pin
        .requests
        .iter()
        .fold((plain ^ pin.expire_at.secs) as u64, |sum, request| sum.wrapping_add(request.id));
    tree.any_user(&pin.cid, |entry| {
        let expires = entry.node.terms.claim.added().and_then(|added| added.expires).unwrap_or(0) as u64;
        let origin = entry.top().and_then(|top| top.origin.as_ref());
        let folder = origin.map_or(Ok(None), |origin| tree.path_to(origin.folder))?;
        let keep = folder.and_then(|folder| folder.keep()).unwrap_or(0);
        let removed = origin.map_or(0, |origin| origin.at as u64);
        sum = [entry.node.id, expires, keep, removed].into_iter().fold(sum, u64::wrapping_add);
        Ok(false)
    })?;
    Ok(sum)
}

fn key_of(cid: &Cid, claims: Option<u64>) -> Vec<u8> {
    cid.to_bytes().into_iter().chain(claims.into_iter().flat_map(u64::to_be_bytes)).collect()
}

/// Writes the file for the recovered data, including what earlier recoveries inherited. Blocks.
pub fn record_inherited_pins(state: &Arc<dyn StateStore>, old_data: &Path, new_data: &Path) -> Result<()> {
    let mut keys = FingerprintFile(old_data.join(FILE)).read()?;
    let mut pins = TableReader::new(state.clone(), Table::Pins);
    while let Some((key, value)) = pins.next_row()? {
        let pin = Pin::decode(&value)?;
        keys.push(Fingerprint::of(&key_of(&pin.cid, Some(claims_of(&pin, &Tree(state.clone()))?))));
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
            file.search_sorted(keys.iter().take(PAGE).map(|key| Fingerprint::of(key)))
        }))
    });
}

impl PlacementService {
    /// Those of at most [`PAGE`] pins that a member in reach knows to be inherited.
    pub(super) async fn inherited_among(&self, pins: Vec<&FormerPin>) -> HashSet<Cid> {
        let (consensus, keys) =
            (&self.local.consensus, Vec::from_iter(pins.iter().map(|pin| key_of(&pin.cid, pin.claims))));
        let members =
            consensus.members().into_iter().filter(|member| !keys.is_empty() && consensus.answers(member));
        let answers =
            join_all(members.map(|member| self.local.rpc.ask(member.peer_id, &INHERITED, &keys))).await;
        let pairs = answers.into_iter().flatten().flat_map(|answer| pins.iter().zip(answer));
        pairs.filter(|(_, is_inherited)| *is_inherited).map(|(pin, _)| pin.cid).collect()
    }
}
