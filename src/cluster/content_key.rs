//! A key to the content that witnesses do not have.
//!
//! The private network of the IPFS nodes has a key that follows from the cluster's secret, which a witness knows, too. So a
//! cluster that a witness joins, or that changes its secret, makes a random one. The log has only its mark; the key itself
//! goes from member to member by a call, to those that hold content.

use super::rpc::Calls;
use super::Cluster;
use libp2p::PeerId;
use pinfold_base::advice::here;
use pinfold_base::error::{Error, Result};
use pinfold_base::random;
use pinfold_base::runtime;
use pinfold_config::ContentKeys;
use pinfold_net::rpc::{Method, Rpc};
use pinfold_net::Key;
use pinfold_state::{
    came_as_witness, content_key, content_mark, invitations, version, Command, Member, Trust,
};
use std::time::Duration;

/// A member has the key at hand or not.
const ANSWER: Duration = Duration::from_secs(5);
/// What is the key with this mark? `None` where it is not known.
const ASK: Method<Key, Option<Key>> = Method::of_members("cluster.content_key", ANSWER);

pub(super) fn answers(calls: &Calls<'_>) {
    calls.one(&ASK, |cluster, caller, mark| Box::pin(tell(cluster, caller, mark)));
}

async fn tell(cluster: &Cluster, caller: PeerId, mark: Key) -> Result<Option<Key>> {
    if !cluster.holds_content(&caller)? {
        return Err(Error::forbidden(here(
            "this board was invited as a witness, which gets no key for the content: to let it hold content, remove \
             it (`pinfold peers rm`) and invite it again",
        )));
    }
    let keys = cluster.content_keys();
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

impl Cluster {
    /// The keys to the content that this peer knows.
    pub fn content_keys(&self) -> ContentKeys {
        self.inner.settings.content_keys.clone()
    }

    /// Whether a peer is a member that may hold content.
    pub(super) fn holds_content(&self, peer: &PeerId) -> Result<bool> {
        Ok(self.holder_ids().contains(peer) && !came_as_witness(&invitations(&*self.inner.state)?, peer))
    }

    /// Before a witness comes: content has a key that is not the witness's.
    pub(super) async fn need_content_key(&self) -> Result<()> {
        match content_key(&*self.inner.state)? {
            Some(_) => Ok(()),
            None => self.renew_content_key().await,
        }
    }

    /// Gives the content another key. While a member runs a pinfold that knows none, the key follows the secret.
    pub(super) async fn renew_content_key(&self) -> Result<()> {
        if self.cluster_version() < version::OWN_KEYS {
            return Ok(());
        }
        let key: Key = random::bytes()?;
        // Kept before anybody counts on it.
        let keys = self.content_keys();
        runtime::unblock(move || keys.keep(key)).await?;
        self.inner.consensus.propose(Command::Trust(Trust::ContentKey(content_mark(&key)))).await?;
        log::info!(target: "cluster", "the cluster's content now has its own key");
        Ok(())
    }
}
