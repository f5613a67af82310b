//! The replicated state machine: what must stay pinned, and who the members are.
//!
//! [`Command`]s come out of the Raft log in the same order on every peer; [`StateMachine::apply`] turns each
//! into writes on a [`StateStore`](crate::store::StateStore). Commands are grouped into families, which
//! `family.rs` lists. Applying is pure: no clock, no randomness, and no I/O except to the given store. Two
//! peers with the same applied index have the same state, which the rolling [`digest`](StateMachine::digest)
//! verifies.
//!
//! [`store`] keeps the state and the Raft log, in two LMDB environments.
//!
//! # Invariants
//! Every command and row has a frozen encoding and a format version. Applying must never read a clock or the
//! local configuration, depend on the iteration order of a hash map, or let a peer-local error become a
//! command's result.
//!
//! # Tasks
//! None: applying and reading run on the caller's thread.

#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod alert_secret;
pub mod audit_log;
pub mod backup_schedule;
mod claims;
mod cluster_name;
pub mod codec;
mod compat;
pub mod digest;
mod family;
pub mod formation;
pub mod handovers;
pub mod kubo_uses;
mod links;
mod machine;
mod members;
mod moves;
mod names;
pub mod pending_scopes;
pub mod pin;
mod pins;
pub mod private_garbage;
pub mod public;
mod query;
pub mod replacement;
mod requests;
pub mod roster;
#[cfg(test)]
mod scripts;
mod seed;
mod shared_address;
pub mod store;
#[cfg(test)]
mod tests;
pub mod timers;
pub mod topology;
mod transaction;
pub mod transfer;
pub mod tree;
mod trust;
mod types;
pub mod unchecked_pins;
pub mod upper_pins;
pub mod version;

pub use crate::store::{Applied, RaftId};
pub use alert_secret::AlertSecret;
pub use claims::{mark_in, ClaimShare, ClaimShares};
pub use cluster_name::ClusterName;
pub use compat::link_list::{links, LinkChange};
pub use family::{Command, Models, ReferenceModel};
pub use links::{ShareLink, MAX_LINKS};
#[cfg(any(test, feature = "testing"))]
pub use machine::DIGEST_KEY;
pub use machine::{recoveries, MemberChange, Recovery, StateMachine, MAX_REMOVED};
pub use members::{Member, RaftRole, UpdateMember};
pub use moves::{Reallocation, MAX_MENTIONS};
pub use names::holder;
pub use pin::{Pin, PinMode, PinType};
pub use pins::PinChange;
pub use query::{PinIter, PinReader, PAGE};
pub use requests::{PinRequest, RequestChange, RequestId, MAX_REQUESTS, MAX_REQUEST_METADATA};
pub use seed::seed;
pub use shared_address::{AddressChange, CertificateSecret, SharedAddress};
pub use trust::{
    came_as_witness, content_key, content_mark, invitations, is_membership_proof, membership_key,
    membership_proof, secrets, AdmittedGuest, ClusterSecrets, Invitation, TrustChange,
};
pub use types::{Event, Outcome};
pub use version::RaiseVersion;
