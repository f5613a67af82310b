//! What crates tell each other and the world, as JSON: pins, statuses, peers, errors.
//!
//! Server, command line, calls between peers and files of pins share these shapes. Field order is the order on the wire; `null`
//! and `[]` are as ipfs-cluster writes them. Nothing here knows where the values come from.

mod accounts;
mod content;
mod files;
pub mod json;
mod names;
mod peer;
mod pin;
mod public;
mod status;
mod worker;

pub use accounts::{
    Addresses, AuditRecord, BoardPage, Certificates, FailedLogins, OpenListener, Role, TokenInfo, UserInfo,
};
pub use content::{AddedOutput, Renamed, Shortfall};
pub use files::{
    Access, Action, FileInfo, FileStat, RemovedFile, RemovedPage, RewindStep, Rewound, Right, Skipped,
    Unpinned,
};
pub use names::{ContentVersion, Link, NameMatch, Named, NamedPage};
pub use peer::{
    Alert, Bandwidth, ConnectGraph, ConsensusHealth, Id, Invitation, InvitedPeer, IpfsIdJson, MemberHealth,
    Metric, Version,
};
pub use pin::{type_name, PinJson, PinMode, PinRequestJson, PinType, PIN_TYPES};
pub use public::{PublicBoard, PublicStatus, Scope, FOLLOW_KEY, PUBLIC_KEY};
pub use status::{GlobalPinInfo, PinInfo, Status, StatusFilter};
pub use worker::{WorkerState, WorkerStatus};

use serde::{Deserialize, Serialize};

/// Every error of the REST API.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ErrorBody {
    /// HTTP status (0: an error of the client itself).
    pub code: u16,
    pub message: String,
}
