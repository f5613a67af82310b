//! Asks the public boards for their status, and for what they have announced.

use super::{policy, PublicNetwork};
use crate::rpc::{cid_of, Handlers};
use cid::Cid;
use futures::future::join_all;
use pinfold_base::runtime::{self, boxed};
use pinfold_base::types::{PublicScope, PublicStatus};
use pinfold_net::rpc::Method;
use pinfold_state::Member;
use serde::Serialize;
use std::collections::HashSet;
use std::time::Duration;

const REPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns those of these CIDs that the callee has announced.
const ANNOUNCED: Method<Vec<Vec<u8>>, Vec<Vec<u8>>> = Method::of_holders("public.announced", REPLY_TIMEOUT);

/// Returns the callee's [`PublicStatus`], as JSON so that it can gain fields.
const STATUS: Method<(), String> = Method::of_holders("public.status", REPLY_TIMEOUT);

pub(super) fn answers(calls: &Handlers<'_, PublicNetwork>) {
    calls.one(&STATUS, |network, _, ()| {
        Box::pin(async move { Ok(serde_json::json!(network.public_status()).to_string()) })
    });
    calls.one(&ANNOUNCED, |network, _, mut keys| {
        Box::pin(async move {
            let public_node = network.public_node()?;
            keys.retain(|key| cid_of(key).is_ok_and(|cid| public_node.has_announced(&cid)));
            Ok(keys)
        })
    });
}

pub struct PinVisibility {
    /// Whether public boards share the pin, or would if there were any.
    pub public: bool,
    pub announced: bool,
}

#[derive(Serialize)]
pub struct BoardReport {
    peer: String,
    peername: String,
    own: bool,
    connected: bool,
    /// As last heard.
    scope: PublicScope,
    /// `None` if the board is private, does not answer, or runs an earlier release.
    status: Option<PublicStatus>,
}

impl PublicNetwork {
    pub async fn report(&self, Member { peer_id, name, .. }: Member) -> BoardReport {
        let own = peer_id == self.local.me();
        let connected = own || self.local.rpc.host().is_connected(&peer_id);
        let scope = self.public_board(&peer_id).map_or(PublicScope::Off, |board| board.scope);
        let answer = if connected && scope != PublicScope::Off {
            self.local.rpc.ask(peer_id, &STATUS, &()).await.ok()
        } else {
            None
        };
        let status = answer.and_then(|text| serde_json::from_str(&text).ok());
        BoardReport { peer: peer_id.to_string(), peername: name, own, connected, scope, status }
    }

    /// The most that any board shares, running or not.
    pub fn widest_scope(&self) -> PublicScope {
        let holders = self.local.holder_ids();
        let scopes = holders.iter().filter_map(|peer| self.public_board(peer)).map(|board| board.scope);
        scopes.max_by_key(|scope| *scope == PublicScope::All).unwrap_or(PublicScope::Off)
    }

    #[boxed]
    pub async fn visibilities(&self, cids: Vec<Cid>) -> Vec<PinVisibility> {
        let scope = if self.may_share_everything() { PublicScope::All } else { PublicScope::Marked };
        let local = self.local.clone();
        let key_if_public = move |cid: Cid| {
            let pin = local.find(&cid).ok()??;
            policy::is_public(&pin, scope, &local.tree()).then(|| cid.to_bytes())
        };
        let keys = runtime::unblock(move || Vec::from_iter(cids.into_iter().map(key_if_public))).await;
        let public = Vec::from_iter(keys.iter().flatten().cloned());
        let boards = if public.is_empty() { Vec::new() } else { self.public_boards() };
        let answers =
            join_all(boards.into_iter().map(|(peer, _)| self.local.rpc.ask(peer, &ANNOUNCED, &public))).await;
        let announced: HashSet<Vec<u8>> = answers.into_iter().flatten().flatten().collect();
        keys.into_iter()
            .map(|key| PinVisibility {
                public: key.is_some(),
                announced: key.is_some_and(|key| announced.contains(&key)),
            })
            .collect()
    }
}
