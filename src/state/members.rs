//! Member records, and the command that updates them.

use super::codec::{cut, damaged, to_address, to_peer, FORMAT, FORMAT_2, FORMAT_3, MAX_ADDRESS};
use super::family::{self, CommandFamily, CommandTag, EncodedCommand};
use super::pin::Pin;
use super::transaction::{ApplyError, ApplyResult, Transaction};
use super::types::{Event, Outcome};
use super::version;
use crate::store::record::{self, Blob};
use crate::store::{RaftId, Table};
use libp2p::{Multiaddr, PeerId};
use pinfold_base::error::{Error, Kind, Result};
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum RaftRole {
    /// Votes and stores the log.
    Voter,
    /// Stores the log, does all the work of a peer, does not vote (yet).
    Learner,
}

/// A member of the cluster. Its addresses are replicated so that surviving members can always dial each
/// other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub raft_id: RaftId,
    pub peer_id: PeerId,
    /// Its human name (`cluster.peername`).
    pub name: String,
    /// Where it listens for other peers, without the `/p2p/…` suffix; at most
    /// [`Member::MAX_ADDRESSES`].
    pub addresses: Vec<Multiaddr>,
    pub role: RaftRole,
    /// Its pinfold version, replicated so that it can be shown while the member is down. Empty if the record
    /// was last written at [cluster version](super::version) 1.
    pub version: String,
    /// A *witness* stores the log and the replicated state and votes like any other member, but holds no
    /// content, not even pins that are replicated everywhere. From [`version::WITNESS`] on.
    pub witness: bool,
}

impl Member {
    /// Whether this member has to hold the content of a pin.
    #[must_use]
    pub fn is_to_hold(&self, pin: &Pin) -> bool {
        !self.witness && pin.is_allocated_to(&self.peer_id)
    }

    /// The minimum cluster version for writing this record to the log.
    #[must_use]
    pub fn needs(&self) -> u16 {
        match (self.witness, self.version.is_empty()) {
            (true, _) => version::WITNESS,
            (false, false) => version::MEMBER_VERSIONS,
            (false, true) => version::FIRST,
        }
    }

    /// More addresses than this are not replicated.
    pub const MAX_ADDRESSES: usize = 16;
    /// Longest name that is replicated, in bytes.
    pub const MAX_NAME: usize = 255;
    /// Longest version that is replicated, in bytes.
    pub const MAX_VERSION: usize = 64;
}

/// Updates a member's name, addresses, version and witness flag, but never its role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpdateMember(pub Member);

#[derive(Serialize, Deserialize)]
struct MemberV1<'a> {
    raft_id: u64,
    #[serde(borrow)]
    peer_id: Blob<'a>,
    name: &'a str,
    addresses: Vec<Blob<'a>>,
    voter: bool,
}

#[derive(Serialize, Deserialize)]
struct MemberV2<'a> {
    #[serde(borrow)]
    base: MemberV1<'a>,
    version: &'a str,
}

/// A witness. Only witnesses use this format, so it needs no flag.
#[derive(Serialize, Deserialize)]
struct WitnessV3<'a> {
    #[serde(borrow)]
    base: MemberV1<'a>,
    /// May be empty, as in V1.
    version: &'a str,
}

impl<'a> MemberV1<'a> {
    fn of(member: &'a Member) -> Self {
        let addresses = member.addresses.iter().filter(|a| a.len() <= MAX_ADDRESS);
        MemberV1 {
            raft_id: member.raft_id,
            peer_id: member.peer_id.to_bytes().into(),
            name: cut(&member.name, Member::MAX_NAME),
            addresses: addresses.take(Member::MAX_ADDRESSES).map(|a| Blob::borrowed(a.as_ref())).collect(),
            voter: member.role == RaftRole::Voter,
        }
    }

    fn into_member(self) -> Result<Member> {
        if self.raft_id == 0 {
            return Err(Error::invalid("a member has the invalid Raft id 0"));
        }
        if self.name.len() > Member::MAX_NAME || self.addresses.len() > Member::MAX_ADDRESSES {
            return Err(Error::invalid(format!(
                "a member has a name of {} bytes and {} addresses; the limits are {} and {}",
                self.name.len(),
                self.addresses.len(),
                Member::MAX_NAME,
                Member::MAX_ADDRESSES
            )));
        }
        Ok(Member {
            raft_id: self.raft_id,
            peer_id: to_peer(&self.peer_id.0)?,
            name: self.name.to_owned(),
            addresses: self.addresses.iter().map(|b| to_address(&b.0)).collect::<Result<_>>()?,
            role: if self.voter { RaftRole::Voter } else { RaftRole::Learner },
            version: String::new(),
            witness: false,
        })
    }
}

impl<'a> MemberV2<'a> {
    fn of(member: &'a Member) -> Self {
        MemberV2 { base: MemberV1::of(member), version: cut(&member.version, Member::MAX_VERSION) }
    }

    fn into_member(self) -> Result<Member> {
        if self.version.is_empty() || self.version.len() > Member::MAX_VERSION {
            return Err(Error::invalid(format!(
                "a member's version has {} bytes; it must have 1 to {}",
                self.version.len(),
                Member::MAX_VERSION
            )));
        }
        Ok(Member { version: self.version.to_owned(), ..self.base.into_member()? })
    }
}

impl<'a> WitnessV3<'a> {
    fn of(member: &'a Member) -> Self {
        WitnessV3 { base: MemberV1::of(member), version: cut(&member.version, Member::MAX_VERSION) }
    }

    fn into_member(self) -> Result<Member> {
        if self.version.len() > Member::MAX_VERSION {
            return Err(Error::invalid(format!(
                "a witness's version has {} bytes, but the limit is {}",
                self.version.len(),
                Member::MAX_VERSION
            )));
        }
        Ok(Member { version: self.version.to_owned(), witness: true, ..self.base.into_member()? })
    }
}

impl Member {
    /// Truncates a name or address list that exceeds the limits: they are only hints, and must not cause a
    /// member whose admission is already committed to be refused.
    pub fn encode(&self) -> Vec<u8> {
        if self.witness {
            return record::encode(FORMAT_3, &WitnessV3::of(self));
        }
        if self.version.is_empty() {
            return record::encode(FORMAT, &MemberV1::of(self));
        }
        record::encode(FORMAT_2, &MemberV2::of(self))
    }

    /// Decodes a member record.
    ///
    /// # Errors
    /// [`Kind::Version`] for a record of a newer pinfold, [`Kind::Corrupt`] for anything else.
    pub fn decode(bytes: &[u8]) -> Result<Member> {
        let fault = |f: record::DecodeError| f.into_error("a member's record", Kind::Corrupt);
        let member = match bytes.first() {
            Some(&FORMAT) => record::decode::<MemberV1<'_>>(FORMAT, bytes).map_err(fault)?.into_member(),
            Some(&FORMAT_2) => record::decode::<MemberV2<'_>>(FORMAT_2, bytes).map_err(fault)?.into_member(),
            _ => record::decode::<WitnessV3<'_>>(FORMAT_3, bytes).map_err(fault)?.into_member(),
        };
        member.map_err(|e| damaged("a member's record", &e))
    }
}

/// A member without a software version, as the first releases write it.
const UPDATE: CommandTag = (FORMAT, 3);
/// A member with its software version.
const UPDATE_VERSION: CommandTag = (FORMAT_2, 1);
const UPDATE_WITNESS: CommandTag = (FORMAT_3, 0);

impl CommandFamily for UpdateMember {
    type Model = ();

    const FORMAT: u8 = FORMAT_3;

    fn encode(&self) -> Vec<u8> {
        let UpdateMember(member) = self;
        match (member.witness, member.version.is_empty()) {
            (true, _) => family::encode(UPDATE_WITNESS, &WitnessV3::of(member)),
            (false, false) => family::encode(UPDATE_VERSION, &MemberV2::of(member)),
            (false, true) => family::encode(UPDATE, &MemberV1::of(member)),
        }
    }

    fn decode(encoded: &EncodedCommand<'_>) -> Result<Option<Self>> {
        let member = match encoded.form {
            UPDATE => encoded.fields::<MemberV1<'_>>()?.into_member(),
            UPDATE_VERSION => encoded.fields::<MemberV2<'_>>()?.into_member(),
            UPDATE_WITNESS => encoded.fields::<WitnessV3<'_>>()?.into_member(),
            _ => return Ok(None),
        };
        member.map(|member| Some(UpdateMember(member)))
    }

    /// Never fails: encoding truncates values that are too long.
    fn check(&self) -> Result<()> {
        Ok(())
    }

    fn needs(&self) -> u16 {
        self.0.needs()
    }

    fn apply(self, txn: &mut Transaction) -> ApplyResult<(Outcome, Vec<Event>)> {
        let UpdateMember(update) = self;
        let key = member_key(update.raft_id);
        let known = txn.get(Table::Members, &key)?.map(|record| Member::decode(&record)).transpose()?;
        let Some(known) = known.filter(|known| known.peer_id == update.peer_id) else {
            return Err(ApplyError::Answer(Error::not_found(format!(
                "peer {} with Raft id {} is not a member of this cluster",
                update.peer_id, update.raft_id
            ))));
        };
        // Only Raft configuration changes may alter the role.
        let record = Member { role: known.role, ..update }.encode();
        if Member::decode(&record)? == known {
            return Ok((Outcome::Done, Vec::new()));
        }
        txn.put(Table::Members, key, Some(record))?;
        Ok((Outcome::Done, vec![Event::MembersChanged]))
    }
}

pub(super) fn member_key(id: RaftId) -> Vec<u8> {
    id.to_be_bytes().to_vec()
}
