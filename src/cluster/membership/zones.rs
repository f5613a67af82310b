//! Setting zones, votes and the limit between zones. See decision 48.

use super::MembershipService;
use crate::{AuditLog, Principal};
use libp2p::PeerId;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::login::fold;
use pinfold_base::runtime::boxed;
use pinfold_base::types::{has_local_majority, ZoneLimit, HOME_ZONE};
use pinfold_state::topology::{BoardPlace, PlaceOf, TopologyChange};
use pinfold_state::{invitations, Command, Invitation, Member};

const WITNESS_VOTES: &str = "a witness is there only to vote: use a board that keeps copies, or none";
const NO_LOCAL_MAJORITY: &str =
    "no zone will have more than half of the votes, so changes depend on the connection between zones \
    and stop while it is down: give the far board no vote, or add a board at home";
const NO_VOTE: &str =
    "without a vote it cannot stand in for a board that is off, and it gets changes a moment later: if the \
    voters are lost, so are the latest ones";

/// Normalises a zone's name for storage. Names are case-insensitive.
pub fn parse_zone(name: &str) -> Result<String> {
    let zone = fold(name.trim());
    if zone.is_empty() || !zone.chars().all(|c| c.is_alphanumeric() || " -_.'’".contains(c)) {
        return Err(Error::invalid(format!(
            "{name:?} is not a valid zone name: use letters, digits and spaces, like \"{HOME_ZONE}\""
        )));
    }
    Ok(if zone == HOME_ZONE { String::new() } else { zone })
}

impl MembershipService {
    async fn change_topology(&self, change: TopologyChange) -> Result<()> {
        self.local.consensus.propose(Command::Topology(change)).await.map(drop)
    }

    async fn member(&self, peer: &PeerId) -> Result<Member> {
        self.local.catch_up().await?;
        let member = self.local.consensus.members().into_iter().find(|member| member.peer_id == *peer);
        member.ok_or_else(|| Error::not_found(format!("peer {peer} is not a member of this cluster")))
    }

    /// Changes a board's zone, its vote or both. Returns a warning about the majority, if there is one.
    pub async fn place_board(
        &self,
        by: &Principal,
        peer: PeerId,
        zone: Option<&str>,
        votes: Option<bool>,
    ) -> Result<Option<&'static str>> {
        by.check_admin("change zones and votes")?;
        let zone = zone.map(parse_zone).transpose()?;
        let member = self.member(&peer).await?;
        if votes == Some(false) {
            if member.witness {
                return Err(Error::invalid(WITNESS_VOTES));
            }
            let topology = self.local.topology();
            if self.local.holder_ids().iter().all(|other| *other == peer || topology.of(other).no_vote) {
                return Err(Error::invalid(format!(
                    "{} is the last board with content that votes: give another one a vote first",
                    member.name
                )));
            }
        }
        self.change_topology(TopologyChange::Place {
            of: PlaceOf::Board(peer.to_bytes()),
            zone,
            no_vote: votes.map(|votes| !votes),
        })
        .await?;
        let place = self.local.topology().of(&peer).clone();
        let vote = if place.no_vote { "without" } else { "with" };
        AuditLog::of(&self.local)
            .record(
                by,
                &format!(
                    "put the board {:?} in the zone {:?}, {vote} a vote",
                    member.name,
                    place.zone_name()
                ),
            )
            .await;
        Ok(self.majority_warning(&place, 0))
    }

    /// A warning, if any, about the majority when a board has this place and `more` new boards join there.
    pub(super) fn majority_warning(&self, place: &BoardPlace, more: usize) -> Option<&'static str> {
        let (topology, members) = (self.local.topology(), self.local.member_ids());
        let places = members.iter().map(|peer| topology.of(peer)).chain(std::iter::repeat_n(place, more));
        if !has_local_majority(&Vec::from_iter(
            places.filter(|place| !place.no_vote).map(BoardPlace::zone_name),
        )) {
            return Some(NO_LOCAL_MAJORITY);
        }
        place.no_vote.then_some(NO_VOTE)
    }

    /// Records the zone and vote for an invitation's guests, before anybody has its token.
    pub(super) async fn place_guests(&self, invitation: &Invitation, place: &BoardPlace) -> Result<()> {
        if *place == BoardPlace::default() {
            return Ok(());
        }
        self.forget_unused_places().await?;
        self.change_topology(TopologyChange::place(PlaceOf::Invitation(invitation.id), place.clone())).await
    }

    pub(super) fn check_guests(&self, place: &BoardPlace, witness: bool) -> Result<()> {
        if witness && place.no_vote {
            return Err(Error::invalid(WITNESS_VOTES));
        }
        if *place == BoardPlace::default() {
            return Ok(());
        }
        let command = Command::Topology(TopologyChange::place(PlaceOf::Invitation(0), place.clone()));
        command.check().and(self.local.consensus.check_version(command.needs()))
    }

    async fn forget_unused_places(&self) -> Result<()> {
        // Read the places first: an invitation or guest is recorded before its place, so none is mistaken for
        // unused.
        let mut unused = self.local.topology().places;
        let known = invitations(&*self.local.state)?;
        let boards = known
            .iter()
            .flat_map(|known| &known.guests)
            .map(|guest| guest.peer)
            .chain(self.local.member_ids());
        for used in boards
            .map(|peer| PlaceOf::Board(peer.to_bytes()))
            .chain(known.iter().map(|known| PlaceOf::Invitation(known.id)))
        {
            unused.remove(&used);
        }
        for of in unused.into_keys() {
            self.change_topology(TopologyChange::place(of, BoardPlace::default())).await?;
        }
        Ok(())
    }

    pub fn zone_limit(&self) -> ZoneLimit {
        self.local.topology().limit
    }

    #[boxed]
    pub async fn set_zone_limit(&self, by: &Principal, limit: ZoneLimit) -> Result<()> {
        by.check_admin("limit the traffic between zones")?;
        limit.check()?;
        self.change_topology(TopologyChange::Limit(limit)).await?;
        AuditLog::of(&self.local).record(by, "changed the limit between zones").await;
        Ok(())
    }
}
