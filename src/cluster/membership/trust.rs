//! Invitations, admitting the guests that present them, and changing the cluster secret.
//!
//! Invitations and their guests are replicated, so any board can admit a guest. An invitation's token is
//! derived from the cluster secret, which no API reveals: it is built by someone who can read service.json
//! (`pinfold/daemon/invite.rs`), or for the page (`api/rest/token.rs`).
//!
//! A guest learns the secret, and joins with that like any other board ([`super::joining::join`]).

use super::{version as versions, MembershipService};
use crate::{AuditLog, Principal};
use async_trait::async_trait;
use libp2p::PeerId;
use pinfold_base::advice::here;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::input::login::fold;
use pinfold_base::runtime::boxed;
use pinfold_base::text::counted;
use pinfold_base::{random, types};
use pinfold_net::{AdmissionPolicy, Key};
use pinfold_raft::{Consensus, WeakConsensus};
use pinfold_state::codec::cut;
use pinfold_state::roster::{Author, RosterChange};
use pinfold_state::store::StateStore;
use pinfold_state::topology::{BoardPlace, PlaceOf, Topology, TopologyChange};
use pinfold_state::{
    invitations, membership_key, version, AdmittedGuest, Command, Invitation, Member, TrustChange,
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// The longest that an invitation may be open.
pub const MAX_LIFE: Duration = Duration::from_secs(366 * 24 * 3_600);

/// A guest's description of itself.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct GuestRequest {
    pub release: String,
    pub name: String,
    pub witness: bool,
}

impl GuestRequest {
    /// A byte appended to the request of a guest that has the secret, and comes only for its zone and vote.
    /// Releases before 0.17.1 ignore it.
    pub const HAS_SECRET: u8 = 1;
}

/// What a guest learns.
#[derive(Clone, Serialize, Deserialize)]
pub struct GuestReply {
    pub cluster_id: u64,
    pub secret: Key,
}

/// Admits guests at the cluster's port, and recognises members that connect with a former secret.
pub struct JoinHandler {
    me: PeerId,
    consensus: WeakConsensus,
    state: Arc<dyn StateStore>,
}

impl JoinHandler {
    pub fn new(me: PeerId, consensus: &Consensus, state: Arc<dyn StateStore>) -> JoinHandler {
        JoinHandler { me, consensus: consensus.downgrade(), state }
    }

    async fn admit(&self, guest: PeerId, invitation: u64, secret: Key, payload: &[u8]) -> Result<GuestReply> {
        let consensus = self.consensus.upgrade();
        let consensus = consensus.ok_or_else(|| Error::unavailable("that peer is stopping"))?;
        if consensus.is_witness(&self.me) {
            return Err(super::witness::admits_nobody());
        }
        let (request, rest) = postcard::take_from_bytes::<GuestRequest>(payload).map_err(|error| {
            Error::invalid(format!("the guest's description of itself is invalid: {error}"))
        })?;
        versions::may_join(consensus.cluster_version(), &guest, &request.release)?;
        let known = invitations(&*self.state)?;
        if known.iter().any(|known| known.id == invitation && known.witness) && !request.witness {
            return Err(Error::forbidden("the invitation is for a witness: join with --witness"));
        }
        let reply = GuestReply { cluster_id: consensus.status().cluster_id, secret };
        if rest.first() == Some(&GuestRequest::HAS_SECRET) {
            consensus.read_index().await?;
            let topology = Topology::read(&*self.state)?;
            let has_place = |of| topology.places.contains_key(&of);
            // A former member may still have a place, which a plain invitation resets.
            let has_old_place = has_place(PlaceOf::Board(guest.to_bytes())) && !self.is_member(&guest);
            if !has_place(PlaceOf::Invitation(invitation)) && !has_old_place {
                // The guest has not proved that it has the secret, so do not reveal it without admitting the
                // guest.
                return Ok(GuestReply { secret: Key::default(), ..reply });
            }
        }
        let name = cut(&request.name, Member::MAX_NAME);
        let admitted = AdmittedGuest { peer: guest, name: name.to_owned(), at: Timestamp::now().trunc() };
        consensus.propose(Command::Trust(TrustChange::Admit(invitation, admitted))).await?;
        let topology = Topology::read(&*self.state)?;
        let place = topology.place(&PlaceOf::Invitation(invitation));
        // A member that returns only for a new secret keeps its zone and vote.
        if topology.of(&guest) != place && !self.is_member(&guest) {
            consensus
                .propose(Command::Topology(TopologyChange::place(
                    PlaceOf::Board(guest.to_bytes()),
                    place.clone(),
                )))
                .await?;
        }
        log::info!(target: "cluster", "{name} ({guest}) joins with invitation {invitation:016x}");
        Ok(reply)
    }
}

#[async_trait]
impl AdmissionPolicy for JoinHandler {
    fn is_member(&self, peer: &PeerId) -> bool {
        // Unlike `Consensus::is_member`, this accepts nobody while the member list is still empty.
        self.consensus.upgrade().is_some_and(|c| c.members().iter().any(|m| m.peer_id == *peer))
    }

    async fn receive(&self, guest: PeerId, invitation: u64, secret: Key, question: Vec<u8>) -> Vec<u8> {
        let answer = self.admit(guest, invitation, secret, &question).await;
        if let Err(error) = &answer {
            log::warn!(target: "cluster", "{guest} came with invitation {invitation:016x} but was refused: {error}");
        }
        postcard::to_stdvec(&answer).unwrap_or_default()
    }
}

impl MembershipService {
    /// On the leader, creates the key by which members recognise each other, if there is none yet.
    pub(super) async fn need_membership_key(&self) -> Result<()> {
        let can = self.local.cluster_version() >= version::OWN_KEYS && self.local.leads();
        if !can || membership_key(&*self.local.state)?.is_some() {
            return Ok(());
        }
        let key: Key = random::bytes()?;
        self.local.consensus.propose(Command::Trust(TrustChange::MembershipKey(key))).await.map(drop)
    }

    /// Creates an invitation for up to `boards` boards, valid for `life`.
    ///
    /// # Errors
    /// [`Kind::Unavailable`] until every member runs a pinfold that knows invitations, or without a majority.
    #[boxed]
    pub async fn invite(
        &self,
        by: &Principal,
        boards: u32,
        life: Duration,
        witness: bool,
        place: &BoardPlace,
    ) -> Result<types::InvitationInfo> {
        let secret = self.local.secret()?;
        by.check_admin("invite boards")?;
        if life.is_zero() || life > MAX_LIFE {
            return Err(Error::invalid("an invitation must be valid for between a second and a year"));
        }
        self.check_guests(place, witness)?;
        let made = Timestamp::now().trunc();
        let new = Invitation {
            id: random::id()?,
            made,
            until: made.plus(life),
            boards,
            witness,
            guests: Vec::new(),
        };
        self.local.consensus.propose(Command::Trust(TrustChange::Invite(new.clone()))).await?;
        self.place_guests(&new, place).await?;
        log::info!(target: "cluster", "invitation {:016x} is open for {}", new.id, counted(boards, "board"));
        if self.local.has_roles() {
            self.note_inviter(by, new.id).await?;
        }
        AuditLog::of(&self.local).record(by, &format!("created the invitation {:016x}", new.id)).await;
        let warning = self.majority_warning(place, boards as usize).map(String::from);
        Ok(types::InvitationInfo { warning, ..self.shown(&new, &secret) })
    }

    async fn note_inviter(&self, by: &Principal, invitation: u64) -> Result<()> {
        if by.author.name.is_empty() {
            return Ok(());
        }
        let mut forget: Vec<u64> = self.local.accounts().roster()?.rights.inviters.keys().copied().collect();
        let known = invitations(&*self.local.state)?;
        forget.retain(|id| known.iter().all(|known| known.id != *id));
        let change = RosterChange::SetInviter { invitation, author: by.author.clone(), forget };
        self.local.consensus.propose(Command::Roster(change)).await.map(drop)
    }

    fn inviter(&self, invitation: u64) -> Option<Author> {
        self.local.accounts().roster().ok()?.rights.inviters.get(&invitation).cloned()
    }

    /// Withdraws the open invitations of a user who was removed.
    #[boxed]
    pub async fn end_invitations_of(&self, name: &str) -> Result<()> {
        for known in invitations(&*self.local.state)? {
            if known.is_open(Timestamp::now())
                && self.inviter(known.id).is_some_and(|by| by.is_user(&fold(name)))
            {
                self.end_invitation(known.id).await?;
            }
        }
        Ok(())
    }

    fn shown(&self, known: &Invitation, secret: &Key) -> types::InvitationInfo {
        let BoardPlace { zone, no_vote } =
            self.local.topology().place(&PlaceOf::Invitation(known.id)).clone();
        types::InvitationInfo {
            zone,
            no_vote,
            warning: None,
            id: format!("{:016x}", known.id),
            cluster: format!("{:016x}", self.local.consensus.status().cluster_id),
            made: known.made,
            until: known.until,
            boards: known.boards,
            open: known.is_open(Timestamp::now()),
            witness: known.witness,
            guests: known
                .guests
                .iter()
                .map(|guest| types::InvitedPeer {
                    peer: guest.peer.to_string(),
                    peername: guest.name.clone(),
                    at: guest.at,
                })
                .collect(),
            check: Invitation::check(&Invitation::key(known.id, secret)),
            by: self.inviter(known.id).and_then(|author| author.shown()),
        }
    }

    /// All invitations that are remembered, oldest first.
    pub fn invitations(&self) -> Result<Vec<types::InvitationInfo>> {
        let secret = self.local.secret()?;
        Ok(invitations(&*self.local.state)?.iter().map(|known| self.shown(known, &secret)).collect())
    }

    /// Withdraws an invitation, so that nobody else can use it.
    #[boxed]
    pub async fn end_invitation(&self, id: u64) -> Result<()> {
        self.local.consensus.propose(Command::Trust(TrustChange::Withdraw(id))).await.map(drop)
    }

    /// Replaces the cluster secret, the content key and the certificate authority. Only members learn the new
    /// secret, from each other.
    ///
    /// # Errors
    /// [`Kind::Unavailable`] until every member runs a pinfold that supports this, or without a majority.
    #[boxed]
    pub async fn change_secret(&self) -> Result<()> {
        let from = self.local.secret()?;
        let to: Key = random::bytes()?;
        let renewed = self.renew_content_key().await;
        self.local.consensus.propose(Command::Trust(TrustChange::ChangeSecret { from, to })).await?;
        log::info!(target: "cluster", "the cluster secret was changed");
        // Whoever had the old secret from a board's folder has the authority's key too.
        let replaced = self.accounts.replace_authority().await;
        renewed.and(replaced).map_err(|error| {
            let left = "the secret was changed, but not all other keys: run `pinfold change-secret` again";
            Error::new(error.kind(), here(format!("{left} ({error})")))
        })
    }

    /// Removes a stolen member and changes the secret that it knows. It does not wait for a handover while a
    /// thief has the key: the other boards recreate the copies afterwards.
    ///
    /// # Errors
    /// As [`MembershipService::change_secret`]; [`Kind::NotFound`] for a non-member; [`Kind::Conflict`] for
    /// this peer itself.
    #[boxed]
    pub async fn peer_stolen(&self, peer: PeerId) -> Result<()> {
        if peer == self.local.me {
            return Err(Error::conflict("this is the peer to be removed: run the command on another board"));
        }
        self.local.secret()?;
        self.local.consensus.check_version(version::TRUST)?;
        self.local.consensus.majority().await?;
        self.remove(peer).await.map_err(|error| match error.kind() {
            Kind::NotFound => Error::not_found(here(format!(
                "{error}. If it was already removed, run `pinfold change-secret` to finish"
            ))),
            _ => error,
        })?;
        self.change_secret().await.map_err(|error| {
            let left = "it is no longer a member, but still knows the secret: run `pinfold change-secret`";
            Error::new(error.kind(), here(format!("peer {peer}: {left} ({error})")))
        })
    }
}
