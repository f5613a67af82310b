//! A key to the content that witnesses do not have.
//!
//! By default, the key of the IPFS nodes' private network is derived from the cluster secret, which a witness
//! knows too. So a cluster generates a random key when a witness joins or the secret changes. The log holds
//! only the key's mark; the key itself is passed by RPC, and only to members that hold content.

use super::MembershipService;
use libp2p::PeerId;
use pinfold_base::advice::here;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::boxed;
use pinfold_base::{random, runtime};
use pinfold_net::rpc::{Method, Rpc};
use pinfold_net::Key;
use pinfold_peer::rpc::Handlers;
use pinfold_state::{content_key, content_mark, version, Command, Member, TrustChange};
use std::time::Duration;

/// Short, because the callee only has to look the key up.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// Returns the key with this mark, or `None` if the callee does not have it.
const ASK: Method<Key, Option<Key>> = Method::of_members("cluster.content_key", REPLY_TIMEOUT);

pub(crate) fn answers(calls: &Handlers<'_, MembershipService>) {
    calls.one(&ASK, |service, caller, mark| Box::pin(key_for(service, caller, mark)));
}

async fn key_for(service: &MembershipService, caller: PeerId, mark: Key) -> Result<Option<Key>> {
    if !service.local.holds_content(&caller)? {
        return Err(Error::forbidden(here(
            "this board was invited as a witness, which gets no key for the content: to let it hold content, remove \
             it (`pinfold peers rm`) and invite it again",
        )));
    }
    let keys = service.local.content_keys();
    let known = runtime::unblock(move || keys.read()).await?;
    Ok(known.find(|key| content_mark(key) == mark))
}

/// Asks these members for the key with this mark, one after the other.
#[boxed]
pub async fn ask(rpc: &Rpc, members: &[Member], mark: Key) -> Result<Key> {
    let mut last = Error::unavailable("no other board has it");
    for member in members.iter().filter(|member| !member.witness && member.peer_id != rpc.host().peer_id()) {
        match rpc.ask(member.peer_id, &ASK, &mark).await {
            Ok(Some(key)) if content_mark(&key) == mark => return Ok(key),
            Ok(_) => (),
            Err(error) => last = error,
        }
    }
    Err(last)
}

impl MembershipService {
    /// Ensures that the content has its own key. Called before a witness joins.
    pub(super) async fn need_content_key(&self) -> Result<()> {
        match content_key(&*self.local.state)? {
            Some(_) => Ok(()),
            None => self.renew_content_key().await,
        }
    }

    /// Replaces the content key. While any member is too old to support that, the key is derived from the
    /// secret.
    pub(super) async fn renew_content_key(&self) -> Result<()> {
        if self.local.cluster_version() < version::OWN_KEYS {
            return Ok(());
        }
        let key: Key = random::bytes()?;
        // Store the key before the log refers to it.
        let keys = self.local.content_keys();
        runtime::unblock(move || keys.keep(key)).await?;
        self.local.consensus.propose(Command::Trust(TrustChange::ContentKey(content_mark(&key)))).await?;
        log::info!(target: "cluster", "the cluster's content now has its own key");
        Ok(())
    }
}
