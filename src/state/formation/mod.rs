//! Automatic cluster formation for peers with a `crdt` section (decision 56). From [`version::FORMATION`] on.
//!
//! [`Admission`] decides who may join automatically, and [`Phase`] whether the cluster may dissolve to join
//! another. Both go through the log, so if a write races with a dissolution, whichever comes second is
//! refused.

mod admission;
#[cfg(test)]
mod tests;

pub use admission::{Admission, Refusal, TrustProfile};

use super::codec::FORMAT_16;
use super::family::{self, CommandFamily, CommandTag, EncodedCommand};
use super::roster::RosterChange;
use super::timers::TimerChange;
use super::transaction::{ApplyError, ApplyResult, Transaction};
use super::{version, AddressChange, Command, Event, Member, Outcome, RaftId, TrustChange};
use crate::store::{record, StateStore, Table};
use admission::Profiles;
use pinfold_base::error::{Error, Kind, Result};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub(super) const PHASE_KEY: &[u8] = b"phase";
const CHANGE: CommandTag = (FORMAT_16, 0);
/// Longest peer id or address, in bytes.
pub const MAX_TEXT: usize = 512;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// The cluster holds data, or once did. This phase has no row, so it also covers older and imported
    /// clusters.
    #[default]
    Used,
    /// Nothing but housekeeping has been committed since it was founded.
    Empty,
    /// It takes no more writes, and its members join the cluster at these addresses.
    Dissolved(Vec<String>),
}

impl Phase {
    pub fn read(store: &dyn StateStore) -> Result<Phase> {
        decode(store.get(Table::Meta, PHASE_KEY)?)
    }

    pub fn is_dissolved(&self) -> bool {
        matches!(self, Phase::Dissolved(_))
    }

    fn write(&self, txn: &mut Transaction) -> Result<()> {
        txn.replace(PHASE_KEY.to_vec(), (*self != Phase::Used).then(|| record::encode(FORMAT_16, self)))
    }

    /// Applies a command of any family to a cluster in this phase.
    pub(super) fn apply(
        &self,
        command: Command,
        txn: &mut Transaction,
    ) -> ApplyResult<(Outcome, Vec<Event>)> {
        if *self == Phase::Used || is_housekeeping(&command) {
            return command.apply(txn);
        }
        if self.is_dissolved() {
            return Err(dissolved());
        }
        let applied = command.apply(txn)?;
        if !txn.batch.writes.is_empty() {
            Phase::Used.write(txn)?;
        }
        Ok(applied)
    }
}

/// Whether peers propose the command automatically, so that no user data is lost if the cluster dissolves.
fn is_housekeeping(command: &Command) -> bool {
    match command {
        Command::Member(_)
        | Command::Version(_)
        | Command::Formation(_)
        | Command::Handover(_)
        | Command::Kubo(_)
        | Command::Audit(_)
        | Command::Trust(TrustChange::MembershipKey(_))
        | Command::Timer(TimerChange::SaveUptimes(_))
        | Command::Roster(RosterChange::SetAuthority { replace: false, .. })
        | Command::Address(AddressChange::ReplaceCertificate { .. }) => true,
        Command::Name(name) => !name.is_chosen,
        _ => false,
    }
}

fn dissolved() -> ApplyError {
    ApplyError::Answer(Error::conflict(
        "nothing was changed, because this empty cluster is joining another one: try again in a few seconds",
    ))
}

fn decode<T: Default + DeserializeOwned>(row: Option<Vec<u8>>) -> Result<T> {
    let Some(row) = row else { return Ok(T::default()) };
    record::decode(FORMAT_16, &row).map_err(|fault| fault.into_error("a formation record", Kind::Corrupt))
}

pub(super) fn after_founding(txn: &mut Transaction, cluster_version: u16) -> Result<()> {
    if cluster_version >= version::FORMATION { Phase::Empty } else { Phase::Used }.write(txn)
}

pub(super) fn after_removal(txn: &mut Transaction, member: &Member) -> Result<()> {
    let mut profiles = Profiles::load(txn)?;
    profiles.remove(member);
    profiles.write(txn)
}

/// Drops the profiles: lost members no longer restrict admission, but may rejoin.
pub(super) fn after_recovery(txn: &mut Transaction) -> Result<()> {
    let mut profiles = Profiles::load(txn)?;
    profiles.peers.clear();
    profiles.write(txn)
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FormationChange {
    /// A member records its configuration; without a `crdt` section it has no profile.
    Declare { peer: String, raft_id: RaftId, profile: Option<TrustProfile> },
    /// Checks a newcomer before it is added. Its profile counts at once, so that two newcomers are checked
    /// against each other.
    Admit { peer: String, raft_id: RaftId, profile: TrustProfile },
    /// The member is leaving voluntarily, so its removal does not bar it from rejoining.
    Leave(String),
    /// Ends [`Phase::Empty`] for a reason that is not in the log: a board is configured as public.
    Keep,
    /// Gives up an empty cluster for the one at these addresses.
    Dissolve(Vec<String>),
}

impl CommandFamily for FormationChange {
    type Model = ();
    const FORMAT: u8 = FORMAT_16;

    fn encode(&self) -> Vec<u8> {
        family::encode(CHANGE, self)
    }

    fn decode(encoded: &EncodedCommand<'_>) -> Result<Option<Self>> {
        (encoded.form == CHANGE).then(|| encoded.fields()).transpose()
    }

    fn check(&self) -> Result<()> {
        let (texts, profile) = match self {
            Self::Declare { peer, profile, .. } => (std::slice::from_ref(peer), profile.as_ref()),
            Self::Admit { peer, profile, .. } => (std::slice::from_ref(peer), Some(profile)),
            Self::Leave(peer) => (std::slice::from_ref(peer), None),
            Self::Dissolve(through) => (through.as_slice(), None),
            Self::Keep => return Ok(()),
        };
        if texts.len() > Member::MAX_ADDRESSES || texts.iter().any(|text| text.len() > MAX_TEXT) {
            return Err(Error::invalid(format!(
                "a peer can have {} addresses, and an id or address {MAX_TEXT} bytes",
                Member::MAX_ADDRESSES
            )));
        }
        profile.map_or(Ok(()), TrustProfile::check)
    }

    fn needs(&self) -> u16 {
        version::FORMATION
    }

    fn apply(self, txn: &mut Transaction) -> ApplyResult<(Outcome, Vec<Event>)> {
        let phase: Phase = decode(txn.get(Table::Meta, PHASE_KEY)?)?;
        if phase.is_dissolved() {
            return Err(dissolved());
        }
        let refuse = |why: String| ApplyError::Answer(Error::conflict(why));
        let mut admission = Admission::load(txn)?;
        match self {
            // A declaration that arrives after its member's removal must not undo that.
            Self::Declare { peer, .. } if !admission.is_member(&peer) => {}
            Self::Declare { peer, raft_id, profile } => admission.profiles.set(peer, raft_id, profile)?,
            Self::Admit { peer, raft_id, profile } => {
                admission.admits(&peer, &profile).map_err(|refusal| refuse(refusal.to_string()))?;
                admission.profiles.set(peer, raft_id, Some(profile))?;
            }
            Self::Leave(peer) => admission.profiles.mark_leaving(&peer),
            Self::Keep => Phase::Used.write(txn)?,
            Self::Dissolve(through) if phase == Phase::Empty => Phase::Dissolved(through).write(txn)?,
            Self::Dissolve(_) => return Err(refuse("this cluster is no longer empty".into())),
        }
        admission.profiles.write(txn)?;
        Ok((Outcome::Done, Vec::new()))
    }
}
