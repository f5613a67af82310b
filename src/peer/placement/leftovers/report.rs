//! The leftovers that wait for an admin's decision, on all boards: listing and deleting them.

use super::list::FormerPin;
use super::Deletion;
use crate::audit::AuditLog;
use crate::local::LocalPeer;
use crate::placement::PlacementService;
use crate::principal::Principal;
use crate::rpc::{cid_of, Handlers};
use cid::Cid;
use futures::future::join_all;
use libp2p::PeerId;
use pinfold_base::advice::here;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::boxed;
use pinfold_net::rpc::Method;
use pinfold_state::tree::Viewer;
use serde::{Deserialize, Serialize};
use std::hash::BuildHasher as _;
use std::time::Duration;

/// Returns the number of undecided leftovers, and the first ones up to the given limit. Since 0.18.
const LIST: Method<u32, (u64, Vec<Leftover>)> =
    Method::of_holders("cluster.leftovers", Duration::from_secs(2));
/// Deletes one leftover, or all, and returns the count. Since 0.18.
const DELETE: Method<Option<Vec<u8>>, u64> =
    Method::of_holders("cluster.delete_leftovers", Duration::from_secs(600));
/// Deletes these leftovers, and returns the count. Since 0.19.
const DELETE_THESE: Method<Vec<Vec<u8>>, u64> =
    Method::of_holders("cluster.delete_these_leftovers", Duration::from_secs(600));
/// Most leftovers that a board lists.
const MAX_LISTED: u32 = 500;
/// A busy board can miss the short time limit of [`LIST`].
const LIST_RETRIES: u32 = 10;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leftover {
    pub cid: String,
    /// The pin's former path or name; empty if unknown.
    pub name: String,
    pub size: Option<u64>,
    /// Whether the pin may have been private. Its CID and name are then shown only on a board.
    pub private: bool,
}

/// An item of `GET /leftovers`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BoardLeftovers {
    pub peer: String,
    pub peername: String,
    pub count: u64,
    /// The first leftovers; there may be fewer than `count`.
    pub pins: Vec<Leftover>,
    /// One for each of `pins`, for `POST /leftovers/delete`. They are valid only at the board that issued
    /// them, until it restarts.
    #[serde(default)]
    pub handles: Vec<String>,
}

/// This board's undecided leftovers, as of the last round.
#[derive(Default)]
pub(super) struct Undecided {
    listed: Vec<(Cid, Leftover)>,
    unlisted: u64,
}

impl Undecided {
    pub(super) fn add(&mut self, FormerPin { cid, name, is_common, .. }: FormerPin) {
        if self.listed.len() >= MAX_LISTED as usize {
            self.unlisted += 1;
        } else if self.listed.iter().all(|(known, _)| *known != cid) {
            self.listed.push((cid, Leftover { cid: cid.to_string(), name, size: None, private: !is_common }));
        }
    }

    pub(super) async fn measure(&mut self, local: &LocalPeer) {
        let sizes = local.sizes_of(&Vec::from_iter(self.listed.iter().map(|(cid, _)| (*cid, false)))).await;
        self.listed.iter_mut().zip(sizes).for_each(|((_, leftover), size)| leftover.size = size);
    }
}

pub(super) fn answers(calls: &Handlers<'_, PlacementService>) {
    calls.one(&LIST, |service, _, limit| {
        let mut undecided = service.leftovers.undecided.lock();
        let Some(undecided) = undecided.as_mut() else {
            let unknown =
                || Error::unavailable("it has not checked its leftovers yet, which needs its block store");
            let answer = service.leftovers.list.exists().and_then(|exists| {
                if exists {
                    Err(unknown())
                } else {
                    Ok((0, Vec::new()))
                }
            });
            return Box::pin(std::future::ready(answer));
        };
        undecided.listed.retain(|(cid, _)| !matches!(service.local.find(cid), Ok(Some(_))));
        let first = undecided.listed.iter().take(limit as usize).map(|(_, leftover)| leftover.clone());
        Box::pin(std::future::ready(Ok((
            undecided.listed.len() as u64 + undecided.unlisted,
            first.collect(),
        ))))
    });
    calls.one(&DELETE, |service, _, key| {
        Box::pin(async move {
            let cid = key.as_deref().map(cid_of).transpose()?;
            let deletion = if cid.is_some() { Deletion::These(cid.as_slice()) } else { Deletion::All };
            Ok(service.settle_leftovers(deletion).await?.deleted)
        })
    });
    calls.one(&DELETE_THESE, |service, _, keys| {
        Box::pin(async move {
            let cids =
                keys.iter().take(MAX_LISTED as usize).map(|key| cid_of(key)).collect::<Result<Vec<_>>>()?;
            Ok(service.settle_leftovers(Deletion::These(&cids)).await?.deleted)
        })
    });
}

impl PlacementService {
    fn leftover_handle(&self, board: PeerId, pin: &Leftover) -> String {
        format!("{:016x}", self.leftovers.handles.hash_one((board, &pin.cid)))
    }

    pub(crate) async fn has_leftovers(&self, board: PeerId) -> Result<bool> {
        let mut retries = 0..LIST_RETRIES;
        loop {
            match self.local.rpc.ask(board, &LIST, &0).await {
                Err(error) if LIST.is_unknown(&error) => return Ok(false),
                Err(_) if retries.next().is_some() => pinfold_base::runtime::sleep(super::MIN_PAUSE).await,
                answer => return Ok(answer?.0 > 0),
            }
        }
    }

    /// The boards in reach that have leftovers, each with at most `limit` of them.
    #[boxed]
    pub async fn boards_with_leftovers(&self, limit: u32) -> Vec<BoardLeftovers> {
        let asked = self.local.consensus.answering_holders().into_iter().map(|board| async move {
            let (count, pins) = self.local.rpc.ask(board.peer_id, &LIST, &limit).await.ok()?;
            (count > 0).then(|| BoardLeftovers {
                peer: board.peer_id.to_string(),
                peername: board.name,
                count,
                handles: pins.iter().map(|pin| self.leftover_handle(board.peer_id, pin)).collect(),
                pins,
            })
        });
        join_all(asked).await.into_iter().flatten().collect()
    }

    #[boxed]
    pub async fn leftovers(&self, by: &Principal) -> Result<Vec<BoardLeftovers>> {
        by.check_admin("list leftovers")?;
        let mut boards = self.boards_with_leftovers(MAX_LISTED).await;
        let pins = boards.iter_mut().flat_map(|board| &mut board.pins);
        for pin in pins.filter(|pin| pin.private && by.viewer != Viewer::Board) {
            (pin.cid, pin.name) = Default::default();
        }
        Ok(boards)
    }

    /// Deletes the leftovers that were listed with these handles, and no others.
    #[boxed]
    pub async fn delete_listed_leftovers(&self, by: &Principal, handles: &[String]) -> Result<()> {
        by.check_admin("delete leftovers")?;
        self.local.check_writable()?;
        let asked = self.local.consensus.answering_holders().into_iter().map(|board| async move {
            self.delete_listed_on(board.peer_id, handles).await.map_err(|error| error.context(&board.name))
        });
        if self.record_deletions(by, join_all(asked).await).await? == 0 && !handles.is_empty() {
            return Err(Error::not_found("the list of leftovers is out of date: review them again"));
        }
        Ok(())
    }

    async fn delete_listed_on(&self, board: PeerId, handles: &[String]) -> Result<u64> {
        let rpc = &self.local.rpc;
        let (_, mut pins) = rpc.ask(board, &LIST, &MAX_LISTED).await.unwrap_or_default();
        pins.retain(|pin| handles.contains(&self.leftover_handle(board, pin)));
        let keys = Vec::from_iter(pins.iter().flat_map(|pin| pin.cid.parse()).map(|cid: Cid| cid.to_bytes()));
        if keys.is_empty() {
            return Ok(0);
        }
        match rpc.ask(board, &DELETE_THESE, &keys).await {
            Err(error) if DELETE_THESE.is_unknown(&error) => {}
            answer => return answer,
        }
        let mut deleted = 0;
        for key in keys {
            deleted += rpc.ask(board, &DELETE, &Some(key)).await?;
        }
        Ok(deleted)
    }

    /// Audits what the boards have deleted. Returns the total, unless a board has failed.
    async fn record_deletions(&self, by: &Principal, answers: Vec<Result<u64>>) -> Result<u64> {
        let deleted: u64 = answers.iter().flatten().sum();
        if deleted > 0 {
            AuditLog::of(&self.local).record(by, &format!("deleted leftovers ({deleted})")).await;
        }
        answers.into_iter().sum()
    }

    /// Deletes one leftover, or all, on the boards in reach. The next collection frees their space.
    #[boxed]
    pub async fn delete_leftovers(&self, by: &Principal, only: Option<Cid>) -> Result<()> {
        by.check_admin("delete leftovers")?;
        self.local.check_writable()?;
        let key = &only.map(|cid| cid.to_bytes());
        let asked = self.local.consensus.answering_holders().into_iter().map(|board| async move {
            match self.local.rpc.ask(board.peer_id, &DELETE, key).await {
                Err(error) if DELETE.is_unknown(&error) => Ok(0),
                answer => answer.map_err(|error| error.context(&board.name)),
            }
        });
        let deleted = self.record_deletions(by, join_all(asked).await).await?;
        match only {
            Some(cid) if deleted == 0 => Err(Error::not_found(here(format!(
                "{cid} is not a leftover on any board in reach: `pinfold leftovers` lists them"
            )))),
            _ => Ok(()),
        }
    }
}
