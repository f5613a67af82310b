//! The commands that change the replicated state, grouped into families with one module each.
//!
//! A [`CommandFamily`] defines its commands' encoding, limits, required cluster version and effect.
//! [`Command`] and its dispatch methods are generated from the list at the end of this file, which is the
//! only list of families.
//!
//! An encoded command consists of its format, its index within that format ([`CommandTag`]), and its fields.
//! The encoding of a command never changes, so that peers of an older release can still read it. Anything
//! that an older release cannot read requires a new format, and [`Command::needs`] gives the minimum [cluster
//! version](super::version) for proposing it.

use super::alert_secret::AlertSecret;
use super::audit_log::AuditAppend;
use super::backup_schedule::ScheduleChange;
use super::cluster_name::ClusterName;
use super::compat::link_list::LinkChange;
use super::formation::FormationChange;
use super::handovers::HandoverNote;
use super::kubo_uses::KuboUse;
use super::members::UpdateMember;
use super::pins::PinChange;
use super::public::PublicChange;
use super::replacement::ReplacePin;
use super::requests::RequestChange;
use super::roster::RosterChange;
use super::shared_address::AddressChange;
use super::timers::TimerChange;
use super::topology::TopologyChange;
use super::transaction::{ApplyResult, Transaction};
use super::tree::TreeChange;
use super::trust::TrustChange;
use super::types::{Event, Outcome};
use super::unchecked_pins::UncheckedPinChange;
use super::upper_pins::UpperPinChange;
use super::version::RaiseVersion;
use crate::store::record::{self, DecodeError};
use crate::store::StateStore;
use pinfold_base::error::{Error, Kind, Result};
use serde::{Deserialize, Serialize};
use std::fmt::Debug;

/// Identifies an encoded command: its record format, and its index within that format.
pub(super) type CommandTag = (u8, u32);

pub(super) fn encode(form: CommandTag, fields: &impl Serialize) -> Vec<u8> {
    let (format, place) = form;
    record::encode(format, &(place, fields))
}

/// A command as stored in the log.
pub(super) struct EncodedCommand<'a> {
    pub(super) form: CommandTag,
    bytes: &'a [u8],
}

impl<'a> EncodedCommand<'a> {
    fn new(bytes: &'a [u8]) -> Result<Self> {
        let newest = Command::newest_format();
        let malformed = |why: &dyn ToString| fault(DecodeError::Malformed(why.to_string()));
        match bytes.split_first() {
            None => Err(malformed(&"it is empty")),
            Some((&found, _)) if found > newest => Err(fault(DecodeError::Newer { found, known: newest })),
            Some((&format, rest)) => {
                let (place, _) = postcard::take_from_bytes(rest).map_err(|error| malformed(&error))?;
                Ok(EncodedCommand { form: (format, place), bytes })
            }
        }
    }

    /// The fields of the command.
    pub(super) fn fields<T: Deserialize<'a>>(&self) -> Result<T> {
        self.whole().map(|(_, fields): (u32, T)| fields)
    }

    /// Decodes the index and the fields as one enum, for a family that has a format to itself.
    pub(super) fn whole<T: Deserialize<'a>>(&self) -> Result<T> {
        record::decode(self.form.0, self.bytes).map_err(fault)
    }
}

fn fault(fault: DecodeError) -> Error {
    fault.into_error("a command", Kind::Invalid)
}

/// A simple second implementation of a family's commands, on plain values instead of rows. The simulator
/// checks every peer against it (see `sim::model`).
pub trait ReferenceModel<C>: Clone + Debug + Default + PartialEq {
    /// Applies a command at a cluster version, or returns the kind of error with which every peer must refuse it.
    fn take(&mut self, command: &C, version: u16) -> std::result::Result<(), Kind>;

    /// Builds the model from a peer's actual state, for comparison.
    fn shown(state: &dyn StateStore) -> Result<Self>;
}

/// For families that the simulator models separately, or does not check.
impl<C> ReferenceModel<C> for () {
    fn take(&mut self, _command: &C, _version: u16) -> std::result::Result<(), Kind> {
        Ok(())
    }

    fn shown(_state: &dyn StateStore) -> Result<()> {
        Ok(())
    }
}

/// Commands that belong together, and the rows that they change.
pub(super) trait CommandFamily: Sized {
    type Model: ReferenceModel<Self>;

    /// The newest format that its commands are written in.
    const FORMAT: u8;

    /// Encodes a command that has passed `check`.
    fn encode(&self) -> Vec<u8>;

    /// Reads a command; `None` when it is another family's.
    fn decode(encoded: &EncodedCommand<'_>) -> Result<Option<Self>>;

    /// Checks the limits. A command that exceeds them could not be decoded again.
    fn check(&self) -> Result<()>;

    /// The minimum cluster version for proposing the command.
    fn needs(&self) -> u16;

    /// Whether the command grows the state, and is therefore refused while the disk is nearly full.
    fn needs_disk_space(&self) -> bool {
        false
    }

    /// Whether the command succeeds in every state, so that its outcome is known in advance.
    fn is_never_refused(&self) -> bool {
        false
    }

    /// Must have the same effect on every peer, whatever its clock, settings and build.
    fn apply(self, txn: &mut Transaction) -> ApplyResult<(Outcome, Vec<Event>)>;

    /// Whether this [`Table::Meta`](crate::store::Table::Meta) key belongs to a kind of row that can be as
    /// numerous as pins.
    fn is_one_of_many(_key: &[u8]) -> bool {
        false
    }
}

macro_rules! families {
    ($( $(#[$about:meta])* $name:ident($change:ty), )+) => {
        /// A change of the replicated state. Membership *roles* change by Raft configuration entries whose
        /// context carries the [`Member`](super::Member); everything else is one of these.
        #[derive(Clone, Debug, PartialEq)]
        pub enum Command {
            $( $(#[$about])* $name($change), )+
        }

        /// The reference models of all families.
        #[derive(Clone, Debug, Default, PartialEq)]
        #[allow(non_snake_case, reason = "families are called as their commands are")]
        pub struct Models {
            $( $name: <$change as CommandFamily>::Model, )+
        }

        impl ReferenceModel<Command> for Models {
            fn take(&mut self, command: &Command, version: u16) -> std::result::Result<(), Kind> {
                match command {
                    $( Command::$name(change) => self.$name.take(change, version), )+
                }
            }

            fn shown(state: &dyn StateStore) -> Result<Self> {
                Ok(Models { $( $name: ReferenceModel::<$change>::shown(state)?, )+ })
            }
        }

        impl Command {
            /// Whether the command may be proposed: within the limits, so that [`Command::decode`] takes it.
            ///
            /// # Errors
            /// [`Kind::Invalid`] naming what is wrong; [`Kind::TooLarge`] when only its size is.
            pub fn check(&self) -> Result<()> {
                match self {
                    $( Command::$name(change) => CommandFamily::check(change), )+
                }
            }

            /// The minimum cluster version for proposing this command.
            #[must_use]
            pub fn needs(&self) -> u16 {
                match self {
                    $( Command::$name(change) => CommandFamily::needs(change), )+
                }
            }

            /// Whether the command grows the state, and is therefore refused while the disk is nearly full.
            #[must_use]
            pub fn needs_disk_space(&self) -> bool {
                match self {
                    $( Command::$name(change) => change.needs_disk_space(), )+
                }
            }

            /// Whether the command succeeds in every state, so that its outcome is known in advance.
            #[must_use]
            pub fn is_never_refused(&self) -> bool {
                match self {
                    $( Command::$name(change) => change.is_never_refused(), )+
                }
            }

            /// Encodes the command for the log. Call [`Command::check`] first.
            pub fn encode(&self) -> Vec<u8> {
                match self {
                    $( Command::$name(change) => CommandFamily::encode(change), )+
                }
            }

            fn read(encoded: &EncodedCommand<'_>) -> Result<Option<Command>> {
                $(
                    if let Some(change) = <$change>::decode(encoded)? {
                        return Ok(Some(Command::$name(change)));
                    }
                )+
                Ok(None)
            }

            fn newest_format() -> u8 {
                [$( <$change>::FORMAT ),+].into_iter().fold(0, u8::max)
            }

            pub(super) fn apply(self, txn: &mut Transaction) -> ApplyResult<(Outcome, Vec<Event>)> {
                match self {
                    $( Command::$name(change) => change.apply(txn), )+
                }
            }

            /// Whether this [`Table::Meta`](crate::store::Table::Meta) key belongs to a kind of row that can
            /// be as numerous as pins.
            pub fn is_one_of_many(key: &[u8]) -> bool {
                false $( || <$change>::is_one_of_many(key) )+
            }
        }
    };
}

impl Command {
    /// Most pins in one [`PinChange::PutMany`], most moves in one [`PinChange::Move`].
    pub const MAX_BATCH: usize = 1_000;
    /// Largest encoded command, bytes.
    pub const MAX_BYTES: usize = 1 << 20;

    /// Decodes a command and checks its limits.
    ///
    /// # Errors
    /// [`Kind::Version`] for a command of a newer pinfold, [`Kind::TooLarge`] beyond
    /// [`Command::MAX_BYTES`], [`Kind::Invalid`] for anything else that is not a command within the limits.
    pub fn decode(bytes: &[u8]) -> Result<Command> {
        if bytes.len() > Command::MAX_BYTES {
            return Err(Error::too_large(format!(
                "a command has {} bytes, but the limit is {}",
                bytes.len(),
                Command::MAX_BYTES
            )));
        }
        let encoded = EncodedCommand::new(bytes)?;
        let command = Command::read(&encoded)?.ok_or_else(|| {
            let (format, place) = encoded.form;
            fault(DecodeError::Malformed(format!("record format {format} has no command {place}")))
        })?;
        command.check()?;
        Ok(command)
    }
}

families! {
    /// Change what is pinned.
    Pin(PinChange),
    /// Update a member's record.
    Member(UpdateMember),
    /// Raise the cluster version.
    Version(RaiseVersion),
    /// Change invitations, secrets or keys.
    Trust(TrustChange),
    /// Change pinning-service requests, or which pin has a name.
    Request(RequestChange),
    /// Change share links.
    Link(LinkChange),
    /// Change who may use the APIs.
    Roster(RosterChange),
    /// Change files and folders.
    Tree(TreeChange),
    /// Change what is public.
    Public(PublicChange),
    /// Append to the audit log.
    Audit(AuditAppend),
    /// Change the name at which the cluster answers.
    Name(ClusterName),
    /// Change the floating address, or the certificate that all boards show.
    Address(AddressChange),
    /// Change where alerts go.
    Alerts(AlertSecret),
    /// Change zones, votes, or the limit between zones.
    Topology(TopologyChange),
    /// Measure durations, and correct the dates at which they end.
    Timer(TimerChange),
    /// Change the backup schedule, or note how a backup ended.
    Schedule(ScheduleChange),
    /// Change who may join automatically, or dissolve an empty cluster.
    Formation(FormationChange),
    /// Keep a pin only until another has its copies.
    Replace(Box<ReplacePin>),
    /// Note that a member leaves in order.
    Handover(HandoverNote),
    /// Note that a member pins in a Kubo.
    Kubo(KuboUse),
    /// End the claim of an upper cluster.
    UpperPin(UpperPinChange),
    /// Note that a pin has yet to be searched for private files.
    UncheckedPin(UncheckedPinChange),
}
