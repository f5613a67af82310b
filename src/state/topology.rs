//! Which zone each board is in, whether it may vote, and how fast content may cross between zones.
//!
//! These settings are keyed by peer id, separately from the member records, so that a board can have them
//! before it joins and keeps them under a new Raft id.

use super::codec::FORMAT_13;
use super::family::{self, CommandFamily, CommandTag, EncodedCommand};
use super::transaction::{ApplyError, ApplyResult, Transaction};
use super::{version, Event, Outcome};
use crate::store::{record, StateStore, Table};
use libp2p::PeerId;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::types::{ZoneLimit, HOME_ZONE};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const KEY: &[u8] = b"topology";
const CHANGE: CommandTag = (FORMAT_13, 1);
/// Longest name of a zone, in bytes.
pub const MAX_ZONE: usize = 64;
/// Longest peer id, in bytes.
const MAX_PEER: usize = 80;
/// Most boards and invitations with a place other than the default.
const MAX_PLACES: usize = 512;

/// By default a board is in the home zone, and votes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BoardPlace {
    /// Empty for the home zone.
    pub zone: String,
    pub no_vote: bool,
}

/// Whom a [`BoardPlace`] applies to: a board, by peer id, or the boards that join with an invitation.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum PlaceOf {
    Board(Vec<u8>),
    Invitation(u64),
}

/// Serialized as is, so the fields must not change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Topology {
    /// Default places are omitted.
    pub places: BTreeMap<PlaceOf, BoardPlace>,
    pub limit: ZoneLimit,
}

/// From [`version::ZONES`] on. Variants are encoded by index, so new ones must go at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TopologyChange {
    /// Fields that are `None` keep their value.
    Place {
        of: PlaceOf,
        zone: Option<String>,
        no_vote: Option<bool>,
    },
    Limit(ZoneLimit),
}

impl BoardPlace {
    pub fn zone_name(&self) -> &str {
        if self.zone.is_empty() {
            HOME_ZONE
        } else {
            &self.zone
        }
    }
}

impl TopologyChange {
    pub fn place(of: PlaceOf, BoardPlace { zone, no_vote }: BoardPlace) -> TopologyChange {
        TopologyChange::Place { of, zone: Some(zone), no_vote: Some(no_vote) }
    }
}

impl Topology {
    pub fn read(store: &dyn StateStore) -> Result<Topology> {
        decode(store.get(Table::Meta, KEY)?)
    }

    pub fn place(&self, of: &PlaceOf) -> &BoardPlace {
        static DEFAULT: BoardPlace = BoardPlace { zone: String::new(), no_vote: false };
        self.places.get(of).unwrap_or(&DEFAULT)
    }

    pub fn of(&self, peer: &PeerId) -> &BoardPlace {
        self.place(&PlaceOf::Board(peer.to_bytes()))
    }
}

/// A recovered board is the only voter, and would otherwise hand its vote to the first board that joins.
pub(crate) fn let_vote(txn: &mut Transaction, peer: &PeerId) -> Result<()> {
    let mut topology = decode(txn.get(Table::Meta, KEY)?)?;
    let Some(place) = topology.places.get_mut(&PlaceOf::Board(peer.to_bytes())).filter(|place| place.no_vote)
    else {
        return Ok(());
    };
    place.no_vote = false;
    topology.places.retain(|_, place| *place != BoardPlace::default());
    txn.put(Table::Meta, KEY.to_vec(), Some(record::encode(FORMAT_13, &topology)))
}

fn decode(row: Option<Vec<u8>>) -> Result<Topology> {
    let Some(row) = row else { return Ok(Topology::default()) };
    record::decode(FORMAT_13, &row).map_err(|fault| fault.into_error("the zones", Kind::Corrupt))
}

impl CommandFamily for TopologyChange {
    type Model = ();
    const FORMAT: u8 = FORMAT_13;

    fn encode(&self) -> Vec<u8> {
        family::encode(CHANGE, self)
    }

    fn decode(encoded: &EncodedCommand<'_>) -> Result<Option<Self>> {
        (encoded.form == CHANGE).then(|| encoded.fields()).transpose()
    }

    fn check(&self) -> Result<()> {
        match self {
            TopologyChange::Place { zone: Some(zone), .. } if zone.len() > MAX_ZONE => Err(Error::invalid(
                format!("the zone's name is longer than {MAX_ZONE} bytes: choose a shorter one"),
            )),
            TopologyChange::Place { of: PlaceOf::Board(peer), .. } if peer.len() > MAX_PEER => {
                Err(Error::invalid("the board's peer id is invalid"))
            }
            TopologyChange::Place { .. } => Ok(()),
            TopologyChange::Limit(limit) => limit.check(),
        }
    }

    fn needs(&self) -> u16 {
        version::ZONES
    }

    fn apply(self, txn: &mut Transaction) -> ApplyResult<(Outcome, Vec<Event>)> {
        let mut topology = decode(txn.get(Table::Meta, KEY)?)?;
        match self {
            TopologyChange::Place { of, zone, no_vote } => {
                let old = topology.places.remove(&of).unwrap_or_default();
                let new =
                    BoardPlace { zone: zone.unwrap_or(old.zone), no_vote: no_vote.unwrap_or(old.no_vote) };
                topology.places.extend((new != BoardPlace::default()).then_some((of, new)));
            }
            TopologyChange::Limit(limit) => topology.limit = limit,
        }
        if topology.places.len() > MAX_PLACES {
            let full =
                format!("{MAX_PLACES} boards and invitations already have a zone or no vote: remove some");
            return Err(ApplyError::Answer(Error::conflict(full)));
        }
        txn.put(Table::Meta, KEY.to_vec(), Some(record::encode(FORMAT_13, &topology)))?;
        Ok((Outcome::Done, vec![Event::MembersChanged]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn its_bytes_never_change() {
        let place = BoardPlace { zone: "z".into(), no_vote: true };
        let limit = ZoneLimit { bytes_per_second: Some(5), except: Some((6, 7)) };
        assert_eq!(
            TopologyChange::place(PlaceOf::Board(vec![9]), place.clone()).encode(),
            [13, 1, 0, 0, 1, 9, 1, 1, b'z', 1, 1]
        );
        assert_eq!(TopologyChange::Limit(limit).encode(), [13, 1, 1, 1, 5, 1, 6, 7]);
        let places = [(PlaceOf::Invitation(4), place)].into();
        assert_eq!(
            decode(Some(vec![13, 1, 1, 4, 1, b'z', 1, 1, 5, 1, 6, 7])),
            Ok(Topology { places, limit })
        );
    }
}
