//! Handles requests from other peers: frames, proposals, membership changes and snapshots.
//!
//! Every request carries the sender's cluster id, which is checked first. Other clusters are refused, except
//! that frames from a cluster that ours was recovered from reach the driver, which sends a recovery notice.

use super::{Consensus, Inner};
use crate::driver::Input;
use crate::inbox::{InboxError, InboxItem};
use crate::message;
use crate::snapshot::{self, SnapshotChunk, SnapshotRequest, SnapshotSender};
use crate::wire::{MemberRequest, MemberRequestKind, ProposeAnswer, ProposeRequest};
use libp2p::PeerId;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::runtime::{self, boxed};
use pinfold_state::{came_as_witness, invitations, recoveries, Command, Member, RaftId, UpdateMember};
use std::sync::atomic::Ordering;
use std::sync::Arc;

impl Consensus {
    /// Takes a Raft frame from a peer whose identity is proven. Dropped when the inbox is full.
    pub fn handle_frame(&self, from: PeerId, frame: &[u8]) -> Result<()> {
        let frame = message::decode(frame)?;
        if let Err(error) = self.same_cluster(frame.cluster_id, &from) {
            // The driver notifies members of a cluster that ours was recovered from.
            if !recoveries(&*self.inner.state)?.iter().any(|r| r.from == frame.cluster_id) {
                return Err(error);
            }
        }
        match self.inner.inbox.offer(Input::Frame(from, frame)) {
            Err(InboxError::Closed) => Err(self.ended()),
            // A full inbox is like packet loss: Raft retransmits.
            _ => Ok(()),
        }
    }

    /// A frame to this Raft id could not be delivered.
    pub fn handle_unreachable(&self, raft_id: RaftId) {
        self.inner.inbox.hint(InboxItem::Input(Input::Unreachable(raft_id)));
    }

    /// The last connection to this peer is gone.
    pub fn handle_lost(&self, peer: PeerId) {
        self.inner.inbox.hint(InboxItem::Input(Input::Lost(peer)));
    }

    /// A peer has connected.
    pub fn handle_connected(&self) {
        self.inner.inbox.hint(InboxItem::Connected);
    }

    /// Commits a command for another member, if we lead. If `since` is given, the command is in no log at or
    /// below that index.
    ///
    /// # Errors
    /// [`Kind::NotLeader`]: ask the leader; [`Kind::Conflict`] when it may have been committed before, beyond
    /// what this peer remembers; otherwise as [`Consensus::propose`].
    #[boxed]
    pub async fn handle_propose(
        &self,
        from: PeerId,
        since: Option<u64>,
        request: ProposeRequest,
    ) -> Result<ProposeAnswer> {
        self.same_cluster(request.cluster_id, &from)?;
        let command = Command::decode(&request.command).map_err(|e| {
            Error::new(if e.kind() == Kind::Version { Kind::Version } else { Kind::Invalid }, e.message())
        })?;
        command.check()?;
        if self.is_witness(&from) && !self.witness_may_propose(&from, &command)? {
            return Err(only_votes(&from));
        }
        self.check_spoken(&command)?;
        if let Some(why) = self.inner.state.full().filter(|_| command.needs_disk_space()) {
            return Err(Error::full(why).context("the leader"));
        }
        drop(command);
        let limit = self.inner.config.network_timeout;
        let committed = self.propose_here(request.id, since, request.command, limit).await?;
        // The proposer waits until it has applied the entry, so send the commit index now.
        self.inner.inbox.hint(InboxItem::Input(Input::TellCommits));
        Ok(ProposeAnswer::new(&committed))
    }

    /// A witness may update its own record, but not leave the role that it was invited for.
    fn witness_may_propose(&self, witness: &PeerId, command: &Command) -> Result<bool> {
        let Command::Member(UpdateMember(record)) = command else { return Ok(false) };
        let is_bound = came_as_witness(&invitations(&*self.inner.state)?, witness);
        Ok(record.peer_id == *witness && (record.witness || !is_bound))
    }

    /// Changes the membership for another member, if we lead.
    ///
    /// # Errors
    /// [`Kind::NotLeader`]: ask the leader; otherwise as [`Consensus::add_member`] and
    /// [`Consensus::remove_member`].
    #[boxed]
    pub async fn handle_members(&self, from: PeerId, request: MemberRequest) -> Result<u64> {
        self.same_cluster(request.cluster_id, &from)?;
        let limit = self.inner.config.network_timeout;
        let leaves = matches!(&request.change, MemberRequestKind::Remove(peer) if *peer == from.to_bytes());
        if self.is_witness(&from) && !leaves {
            return Err(only_votes(&from));
        }
        match request.change {
            MemberRequestKind::Add(record) => {
                let member = Member::decode(&record)
                    .map_err(|e| Error::invalid(format!("the member record from peer {from}: {e}")))?;
                self.ask(limit, "adding the member", |r| Input::AddMember(Box::new(member), r)).await
            }
            MemberRequestKind::Remove(peer) => {
                let peer = PeerId::from_bytes(&peer).map_err(|e| {
                    Error::invalid(format!("peer {from} asks to remove an invalid peer id: {e}"))
                })?;
                self.ask(limit, "removing the member", |r| Input::RemoveMember(peer, r)).await
            }
        }
    }

    /// Starts a snapshot transfer to a member.
    ///
    /// # Errors
    /// [`Kind::Unavailable`] if too many transfers are running, or a disk error.
    #[boxed]
    pub async fn handle_snapshot(&self, from: PeerId, request: SnapshotRequest) -> Result<SnapshotTransfer> {
        self.same_cluster(request.cluster_id, &from)?;
        let known =
            self.inner.shared.members().iter().any(|m| m.raft_id == request.raft_id && m.peer_id == from);
        if !known {
            return Err(Error::forbidden(format!("peer {from} asks for a snapshot but is not a member")));
        }
        let slot = TransferSlot::take(&self.inner)?;
        self.inner.deliver(Input::SnapshotStarted(request.raft_id));
        let mut transfer = SnapshotTransfer {
            snapshot_sender: None,
            to: request.raft_id,
            succeeded: false,
            handle: self.clone(),
            _slot: slot,
        };
        let (state, history) = (self.inner.state.clone(), self.inner.shared.history.clone());
        let snapshot_sender = runtime::unblock(move || {
            let source = state.snapshot()?;
            let at = source.applied();
            let conf = history.lock().at(at.index).ok_or_else(|| {
                Error::internal(format!("the configuration at entry {} is no longer known", at.index))
            })?;
            Ok::<_, Error>(SnapshotSender::new(source, conf))
        });
        transfer.snapshot_sender = Some(snapshot_sender.await?);
        Ok(transfer)
    }

    fn same_cluster(&self, cluster_id: u64, peer: &PeerId) -> Result<()> {
        if cluster_id == self.inner.cluster_id {
            return Ok(());
        }
        Err(Error::conflict(format!(
            "peer {peer} belongs to the cluster {cluster_id:016x} and this peer to {:016x}: they share a secret but \
             were founded separately",
            self.inner.cluster_id
        )))
    }
}

fn only_votes(witness: &PeerId) -> Error {
    Error::forbidden(format!(
        "peer {witness} is a witness, which only votes: make this change on another board"
    ))
}

/// A permit for one concurrent snapshot transfer.
struct TransferSlot {
    inner: Arc<Inner>,
}

impl TransferSlot {
    fn take(inner: &Arc<Inner>) -> Result<TransferSlot> {
        if inner.streams.fetch_add(1, Ordering::SeqCst) >= snapshot::MAX_STREAMS {
            inner.streams.fetch_sub(1, Ordering::SeqCst);
            return Err(Error::unavailable(format!(
                "{} peers are already receiving the whole state: try again later",
                snapshot::MAX_STREAMS
            )));
        }
        Ok(TransferSlot { inner: inner.clone() })
    }
}

impl Drop for TransferSlot {
    fn drop(&mut self) {
        self.inner.streams.fetch_sub(1, Ordering::SeqCst);
    }
}

/// A snapshot on its way to a member. Dropping it early tells Raft that the transfer failed.
pub struct SnapshotTransfer {
    snapshot_sender: Option<SnapshotSender>,
    to: RaftId,
    succeeded: bool,
    handle: Consensus,
    _slot: TransferSlot,
}

impl SnapshotTransfer {
    /// The next chunk; `None` after the end.
    #[boxed]
    pub async fn next(&mut self) -> Result<Option<SnapshotChunk>> {
        let Some(mut snapshot_sender) = self.snapshot_sender.take() else { return Ok(None) };
        let (snapshot_sender, chunk) = runtime::unblock(move || {
            let chunk = snapshot_sender.next_chunk();
            (snapshot_sender, chunk)
        })
        .await;
        self.snapshot_sender = Some(snapshot_sender);
        let chunk = chunk?;
        self.succeeded = chunk.is_none();
        Ok(chunk)
    }
}

impl Drop for SnapshotTransfer {
    fn drop(&mut self) {
        // Raft sends that peer no entries until it gets this.
        self.handle.inner.deliver(Input::SnapshotEnded(self.to, self.succeeded));
    }
}
