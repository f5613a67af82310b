//! How a background job is doing.

use crate::clock::Timestamp;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum WorkerState {
    #[default]
    Idle,
    Busy,
    /// Its last round ended with an error.
    Failing,
}

/// A line of `GET /health/workers`. The counts are since the worker started.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkerStatus {
    pub name: String,
    pub status: WorkerState,
    pub rounds: u64,
    pub errors: u64,
    /// Empty if there has been none.
    pub last_error: String,
    pub last_error_at: Option<Timestamp>,
}

/// How far a backup or restore has come.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobProgress {
    pub phase: String,
    pub done: u64,
    /// 0 if it is not known.
    pub total: u64,
    pub in_bytes: bool,
}

impl JobProgress {
    /// The phase in which a restore sends content to the cluster.
    pub const RESTORING: &'static str = "restoring";
}
