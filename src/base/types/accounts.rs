//! Users, tokens, and where people can reach a board.

use crate::clock::Timestamp;
use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct UserInfo {
    pub name: String,
    pub read_only: bool,
    pub created: Timestamp,
    /// The password has not reached the board that answers.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub password_missing: bool,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct TokenInfo {
    pub name: String,
    pub read_only: bool,
    /// The user it ends with.
    pub user: Option<String>,
    pub created: Timestamp,
    pub expires: Option<Timestamp>,
    pub last_used: Option<Timestamp>,
    /// The token itself; only in the answer that creates it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
}

/// Failed logins in a row at one board.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedLogins {
    pub count: u64,
    /// Whom the last one was for: `user "ann"` or `a token`.
    pub who: String,
    /// Where the last one came from.
    pub address: String,
}

impl fmt::Display for FailedLogins {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} failed logins in a row, the last for {} from {}", self.count, self.who, self.address)
    }
}

/// An HTTP API that other machines can reach.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct OpenListener {
    /// Its section of service.json.
    pub section: String,
    /// Its URL under the board's multicast DNS name, if that is announced.
    pub by_name: Option<String>,
    /// Its URL at each of the board's addresses, the most useful first.
    pub by_address: Vec<String>,
}

impl OpenListener {
    pub fn urls(&self) -> Vec<String> {
        self.by_name.iter().chain(&self.by_address).cloned().collect()
    }

    pub fn is_page(&self) -> bool {
        self.section == "api.restapi"
    }
}

/// SHA-256 fingerprints.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Certificates {
    pub board: String,
    pub authority: String,
}
