//! A key to the content that witnesses do not have.
//!
//! The private network of the IPFS nodes has a key that follows from the cluster's secret, which a witness knows, too. So a
//! cluster that a witness joins, or that changes its secret, makes a random one. The log has only its mark; the key itself
//! goes from member to member by a call, to those that hold content.

use super::MembershipService;
use crate::rpc::Handlers;
use libp2p::PeerId;
use pinfold_base::advice::here;
use pinfold_base::error::{Error, Result};
use pinfold_base::{random, runtime};
use pinfold_net::rpc::{Method, Rpc};
use pinfold_net::Key;
use pinfold_state::{content_key, content_mark, version, Command, Member, TrustChange};
use std::time::Duration;

/// A member has the key at hand or not.
const ANSWER: Duration = Duration::from_secs(5);
/// What is the key with this mark? `None` where it is not known.
const ASK: Method<Key, Option<Key>> = Method::of_members("cluster.content_key", ANSWER);

pub(crate) fn answers(calls: &Handlers<'_, MembershipService>) {
    calls.one(&ASK, |service, caller, mark| Box::pin(tell(service, caller, mark)));
}

async fn tell(service: &MembershipService, caller: PeerId, mark: Key) -> Result<Option<Key>> {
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
    /// Before a witness comes: content has a key that is not the witness's.
    pub(super) async fn need_content_key(&self) -> Result<()> {
        match content_key(&*self.local.state)? {
            Some(_) => Ok(()),
            None => self.renew_content_key().await,
        }
    }

    /// Gives the content another key. While a member runs a pinfold that knows none, the key follows the secret.
    pub(super) async fn renew_content_key(&self) -> Result<()> {
        if self.local.cluster_version() < version::OWN_KEYS {
            return Ok(());
        }
        let key: Key = random::bytes()?;
        // Kept before anybody counts on it.
        let keys = self.local.content_keys();
        runtime::unblock(move || keys.keep(key)).await?;
        self.local.consensus.propose(Command::Trust(TrustChange::ContentKey(content_mark(&key)))).await?;
        log::info!(target: "cluster", "the cluster's content now has its own key");
        Ok(())
    }
}
