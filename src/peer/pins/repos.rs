//! The repositories of all IPFS nodes as one: their size, and garbage collection as a stream.

use super::PinService;
use crate::rpc::Handlers;
use futures::stream::{self, BoxStream};
use futures::StreamExt;
use libp2p::PeerId;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::{self, boxed};
use pinfold_ipfs::{RepoFacts, RepoStat};
use pinfold_net::rpc::{Method, ResponseSink, StreamOf};
use pinfold_state::Member;
use serde::de::DeserializeOwned;
use std::sync::Arc;
use std::time::Duration;

/// How long one peer may take to tell the size of its repository; then it is left out of the sum.
const STAT_TIMEOUT: Duration = Duration::from_secs(15);
/// Removed CIDs in one frame between peers.
const KEYS_PER_FRAME: usize = 1_000;

/// Returns the size and limit of the callee's repository.
pub(crate) const STAT: Method<(), (u64, u64)> = Method::of_members("cluster.repo_stat", STAT_TIMEOUT);
/// Returns further details of the callee's repository.
const FACTS: Method<(), RepoFacts> = Method::of_members("cluster.repo_facts", STAT_TIMEOUT);
/// Collects garbage, and streams the removed CIDs in batches.
pub(crate) const GC: Method<(), StreamOf<Vec<String>>> =
    Method::of_holders("cluster.gc", crate::PEER_TIMEOUT).silent_for(GC_IDLE);
/// A collection may take long between two frames.
pub(super) const GC_IDLE: Duration = Duration::from_secs(24 * 3600);

pub(crate) fn answers(calls: &Handlers<'_, PinService>) {
    calls.one(&STAT, |service, _, ()| {
        Box::pin(async {
            let stat = service.local.ipfs.repo_stat().await?;
            Ok((stat.repo_size, stat.storage_max))
        })
    });
    calls.one(&FACTS, |service, _, ()| Box::pin(async { service.local.ipfs.repo_facts().await }));
    calls.each(&GC, |service, (), out| Box::pin(serve_gc(service, out)));
}

/// Sends all removed CIDs before reporting any error.
async fn serve_gc(service: &PinService, mut out: ResponseSink<'_, Vec<String>>) -> Result<()> {
    out.set_idle(GC_IDLE);
    let mut removed = service.collect_here().await?;
    let mut batch = Vec::new();
    let mut failed = GcFailures::default();
    while let Some(cid) = removed.next().await {
        match cid {
            Ok(cid) => batch.push(cid.to_string()),
            Err(error) => failed.add(error),
        }
        if batch.len() == KEYS_PER_FRAME {
            out.send(&batch).await?;
            batch.clear();
        }
    }
    if !batch.is_empty() {
        out.send(&batch).await?;
    }
    failed.end()
}

/// Merges the errors of one collection into one.
#[derive(Default)]
struct GcFailures {
    first: Option<Error>,
    more: u64,
}

impl GcFailures {
    fn add(&mut self, error: Error) {
        match self.first {
            None => self.first = Some(error),
            Some(_) => self.more += 1,
        }
    }

    fn end(self) -> Result<()> {
        match self.first {
            None => Ok(()),
            Some(error) if self.more == 0 => Err(error),
            Some(error) => {
                Err(Error::new(error.kind(), format!("{} (and {} more)", error.message(), self.more)))
            }
        }
    }
}

impl PinService {
    /// Sizes and limits of all repositories, added up. Peers that cannot be asked are left out, as in
    /// ipfs-cluster.
    #[boxed]
    pub async fn repo_stat(&self) -> RepoStat {
        let sizes: Vec<(PeerId, (u64, u64))> = self.ask_repos(&STAT).await;
        sizes.into_iter().fold(RepoStat::default(), |sum, (_, (size, limit))| RepoStat {
            repo_size: sum.repo_size.saturating_add(size),
            storage_max: sum.storage_max.saturating_add(limit),
            objects: None,
        })
    }

    /// The total number of blocks in all repositories, with the other details from this peer's own. A daemon
    /// has to count its blocks, and is left out if it times out.
    #[boxed]
    pub async fn repo_facts(&self) -> RepoFacts {
        let facts: Vec<(PeerId, RepoFacts)> = self.ask_repos(&FACTS).await;
        let objects = facts.iter().fold(0, |sum: u64, (_, facts)| sum.saturating_add(facts.objects));
        let own = facts.into_iter().find(|(peer, _)| *peer == self.local.me);
        RepoFacts { objects, ..own.map(|(_, facts)| facts).unwrap_or_default() }
    }

    /// The replies of the peers that answer in time.
    async fn ask_repos<T: DeserializeOwned>(&self, method: &Method<(), T>) -> Vec<(PeerId, T)> {
        let asked = self.metrics.alive().into_iter().map(|peer| async move {
            let reply = self.local.rpc.ask(peer, method, &()).await;
            let reply = reply.inspect_err(|e| log::debug!("{peer} is left out of {}: {e}", method.name()));
            let reply = reply.ok()?;
            Some((peer, reply))
        });
        futures::future::join_all(asked).await.into_iter().flatten().collect()
    }

    /// Garbage collection on all peers, one after the other; yields what was removed while it happens. A peer
    /// that fails is one error in the stream, the others follow.
    pub fn gc_stream(self: &Arc<Self>) -> BoxStream<'static, Result<String>> {
        let keys = self.collect(false).flat_map(|(member, removed)| {
            let keys: Vec<Result<String>> = match removed {
                Ok(keys) => keys.into_iter().map(Ok).collect(),
                Err(error) => vec![Err(error.context(&member.name))],
            };
            stream::iter(keys)
        });
        keys.boxed()
    }

    /// The members that have a repository, in the order of ipfs-cluster's answer.
    fn collectors(&self, local: bool) -> Vec<Member> {
        let members = self.local.consensus.members().into_iter();
        let mut members =
            Vec::from_iter(members.filter(|m| !m.witness && (!local || m.peer_id == self.local.me)));
        members.sort_by_cached_key(|member| member.peer_id.to_string());
        members
    }

    /// Collects on one peer after the other, so that content stays reachable. Yields the removed CIDs in
    /// batches, followed by any error.
    pub fn collect(self: &Arc<Self>, local: bool) -> BoxStream<'static, (Member, Result<Vec<String>>)> {
        let (sender, collected) = async_channel::bounded(1);
        let service = self.clone();
        // The task ends when the receiver is dropped, because sending then fails.
        runtime::spawn(async move {
            for member in service.collectors(local) {
                let removed = match service.local.rpc.each(member.peer_id, &GC, &()).await {
                    Ok(removed) => removed.stream(),
                    Err(error) => stream::iter([Err(error)]).boxed(),
                };
                let mut removed = stream::iter([Ok(Vec::new())]).chain(removed);
                while let Some(batch) = removed.next().await {
                    if sender.send((member.clone(), batch)).await.is_err() {
                        return;
                    }
                }
            }
        })
        .detach();
        collected.boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn several_errors_are_told_as_one() {
        GcFailures::default().end().expect("none");
        let mut failed = GcFailures::default();
        failed.add(Error::ipfs("a block is locked"));
        failed.add(Error::ipfs("another one"));
        assert_eq!(failed.end().expect_err("two").message(), "a block is locked (and 1 more)");
    }
}
