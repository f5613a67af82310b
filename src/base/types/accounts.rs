//! Users, tokens, and where people can reach a board.

use crate::clock::Timestamp;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::ops::Not;

/// What a user may do. Part of the replicated state: new variants go to the end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    /// Manages the cluster.
    #[default]
    #[serde(alias = "read-write")]
    Admin,
    /// Reads and writes files.
    Member,
    /// Reads files.
    Guest,
    /// Reads files, the pin list and the status of the cluster.
    ReadOnly,
}

impl Role {
    pub fn of(read_only: bool) -> Role {
        Role::Admin.lowered(read_only)
    }

    pub fn name(self) -> &'static str {
        match self {
            Role::Admin => "admin",
            Role::Member => "member",
            Role::Guest => "guest",
            Role::ReadOnly => "read-only",
        }
    }

    pub fn writes(self) -> bool {
        matches!(self, Role::Admin | Role::Member)
    }

    /// Whether it reaches content only by its path, and sees nothing of pins and boards.
    pub fn is_limited(self) -> bool {
        matches!(self, Role::Member | Role::Guest)
    }

    /// The read-only counterpart of this role, if `read_only` is set.
    #[must_use]
    pub fn lowered(self, read_only: bool) -> Role {
        match self {
            Role::Admin if read_only => Role::ReadOnly,
            Role::Member if read_only => Role::Guest,
            role => role,
        }
    }
}

/// A line of `GET /audit`. Part of the replicated state: a new field means a new format.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AuditRecord {
    /// Seconds since 1970.
    pub time: i64,
    /// A user, or `token:NAME`; empty where nobody had to log in.
    pub user: String,
    /// Empty for a command that came through a board's socket.
    pub address: String,
    pub action: String,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct UserInfo {
    pub name: String,
    pub read_only: bool,
    /// Releases before 0.13 send none.
    #[serde(default)]
    pub role: Role,
    pub created: Timestamp,
    /// The password has not reached the board that answers.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub password_missing: bool,
    /// Bytes that count towards the quota of their private folder, and that quota.
    #[serde(default)]
    pub used: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota: Option<u64>,
    /// The number of open share links that they created.
    #[serde(default)]
    pub links: u64,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct TokenInfo {
    pub name: String,
    pub read_only: bool,
    /// The user that the token belongs to. Removing the user revokes it.
    pub user: Option<String>,
    pub created: Timestamp,
    pub expires: Option<Timestamp>,
    pub last_used: Option<Timestamp>,
    /// What it may do within its folder, or everywhere. Releases before 0.13 send none.
    #[serde(default)]
    pub role: Role,
    /// The folder that it is limited to; empty if that is gone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub folder: Option<String>,
    #[serde(default, skip_serializing_if = "Not::not")]
    pub append_only: bool,
    /// Whether the permissions of its folder keep it from doing what it was made for.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub locked_out: bool,
    /// Who created it, if they had logged in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// The token itself; only in the response that creates it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
}

/// Consecutive failed logins on one board.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedLogins {
    pub count: u64,
    /// The account of the last attempt: `user "ann"` or `a token`.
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
    /// Its URL under the cluster's name, which keeps working when this board fails. Only the page has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by_cluster_name: Option<String>,
    /// Its URL at the cluster's floating address. Only the page has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by_floating_address: Option<String>,
    /// Its URL under the board's multicast DNS name, if that is announced.
    pub by_name: Option<String>,
    /// Its URL at each of the board's addresses, the most useful first.
    pub by_address: Vec<String>,
}

impl OpenListener {
    pub fn urls(&self) -> Vec<String> {
        self.by_name.iter().chain(&self.by_address).cloned().collect()
    }

    /// The URLs that keep working when this board fails.
    pub fn shared_urls(&self) -> Vec<String> {
        self.by_cluster_name.iter().chain(&self.by_floating_address).cloned().collect()
    }

    /// All URLs, the shared ones first.
    pub fn urls_for_people(&self) -> Vec<String> {
        [self.shared_urls(), self.urls()].concat()
    }

    pub fn is_page(&self) -> bool {
        self.section == "api.restapi"
    }
}

/// `GET /addresses`: where the page is.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PageAddresses {
    /// Its URL under the cluster's name, if this board helps serve that name.
    pub cluster: Option<String>,
    /// Its URL at this board's address, while it is open.
    pub own: Option<String>,
    /// The open pages of the other boards.
    pub others: Vec<BoardPage>,
    /// How many members the cluster has.
    pub boards: usize,
    /// The cluster's name, with `.local`. Releases before 0.15 send none.
    #[serde(default)]
    pub name: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub floating: Option<std::net::IpAddr>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct BoardPage {
    pub peer: String,
    pub peername: String,
    pub url: String,
    /// Whether it answers this board.
    pub connected: bool,
}

/// SHA-256 fingerprints.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CertificateFingerprints {
    pub board: String,
    /// The certificate that all boards present at the cluster's name and floating address. If absent, each
    /// presents its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    pub authority: String,
    /// The authority's SHA-1, for Windows. Earlier releases do not send it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authority_sha1: Option<String>,
    /// The authority lacks an intermediate certificate, although every board supports one.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub outdated: bool,
}
