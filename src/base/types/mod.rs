//! Shared JSON types: pins, statuses, peers, errors.
//!
//! Server, command line, calls between peers and files of pins share these shapes. Field order is the order
//! on the wire; `null` and `[]` are as ipfs-cluster writes them. Nothing here knows where the values come
//! from.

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
mod zones;

pub use accounts::{
    AuditRecord, BoardPage, CertificateFingerprints, FailedLogins, OpenListener, PageAddresses, Role,
    TokenInfo, UserInfo,
};
pub use content::{AddedOutput, RenamedPath, Shortfall};
pub use files::{
    AccessLevel, FileAction, FileInfo, FileStat, FolderAccess, RemovedFile, RemovedPage, RewindReport,
    RewindStep, SkippedPath, UnpinOutcome,
};
pub use names::{ContentVersion, LinkInfo, NameMatch, NamedContent, NamedPage};
pub use peer::{
    Alert, Bandwidth, ClusterSplit, ConnectGraph, ConsensusHealth, IdResponse, InvitationInfo, InvitedPeer,
    IpfsIdJson, MemberHealth, Metric, VersionInfo,
};
pub use pin::{type_name, PinJson, PinMode, PinRequestJson, PinType, PIN_TYPES};
pub use public::{
    PublicBoard, PublicScope, PublicStatus, FOLLOW_KEY, PUBLIC_KEY, REPLACED_BY_KEY, SUCCEEDS_KEY,
};
pub use status::{GlobalPinInfo, PinInfo, StatusFilter, TrackerStatus};
pub use worker::{JobProgress, WorkerState, WorkerStatus};
pub use zones::{has_local_majority, ZoneLimit, HOME_ZONE};

use serde::{Deserialize, Serialize};

/// Every error of the REST API.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ErrorBody {
    /// HTTP status (0: an error of the client itself).
    pub code: u16,
    pub message: String,
}
