//! The part of the roster that needs [`version::ROLES`](crate::version::ROLES): roles, token scopes, authors,
//! and link passwords.

use super::{unknown, Fingerprint, Roster};
use crate::tree::EntryId;
use pinfold_base::error::{Error, Result};
use pinfold_base::types::Role;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rights {
    /// Lists only members and guests. Every other user is an admin, or read-only.
    pub roles: BTreeMap<String, Role>,
    /// By the key of their token.
    pub grants: BTreeMap<String, Grant>,
    /// By the id of their invitation.
    pub inviters: BTreeMap<u64, Author>,
    /// Fingerprints of salted hashes, by link id.
    pub link_passwords: BTreeMap<EntryId, Fingerprint>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    pub scope: Option<TokenScope>,
    pub author: Author,
}

/// The folder that a token is limited to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenScope {
    pub folder: EntryId,
    pub is_append_only: bool,
}

/// Who has created something.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Author {
    /// A user, or `token:NAME`; empty where nobody had to log in.
    pub name: String,
    /// The key of the user that they are, or act for.
    pub user: Option<String>,
    pub token: Option<Fingerprint>,
}

impl Author {
    pub fn shown(&self) -> Option<String> {
        (!self.name.is_empty()).then(|| self.name.clone())
    }

    pub fn is_user(&self, key: &str) -> bool {
        self.user.as_deref() == Some(key)
    }
}

impl Roster {
    /// `None` if there is no such user.
    pub fn role(&self, key: &str) -> Option<Role> {
        let user = self.users.get(key)?;
        Some(self.rights.roles.get(key).copied().unwrap_or(Role::of(user.read_only)))
    }

    /// The role of a token, which is never more than that of its user, and its scope. `None` if there is no
    /// such token.
    pub fn token_rights(&self, key: &str) -> Option<(Role, Option<TokenScope>)> {
        let token = self.tokens.get(key)?;
        let role = token.user.as_ref().map_or(Some(Role::Admin), |(user, _)| self.role(user))?;
        Some((role.lowered(token.read_only), self.rights.grants.get(key).and_then(|grant| grant.scope)))
    }

    /// Refuses to remove or demote the only admin.
    pub fn check_other_admin(&self, key: &str) -> Result<()> {
        let mut admins = self.users.keys().filter(|user| self.role(user) == Some(Role::Admin));
        if admins.next().is_some_and(|first| first == key) && admins.next().is_none() {
            return Err(Error::forbidden(format!(
                "{key:?} is the last admin: make another user an admin first, or run this on a board"
            )));
        }
        Ok(())
    }

    /// Returns whether the role changed.
    pub(super) fn set_role(&mut self, key: &str, role: Role) -> Result<bool> {
        let is_new = self.role(key) != Some(role);
        self.users.get_mut(key).ok_or_else(|| unknown("user", key))?.read_only = !role.writes();
        self.rights.roles.remove(key);
        self.rights.roles.extend(role.is_limited().then(|| (key.to_owned(), role)));
        Ok(is_new)
    }

    pub(super) fn drop_unused_rights(&mut self) {
        self.rights.roles.retain(|key, _| self.users.contains_key(key));
        self.rights.grants.retain(|key, _| self.tokens.contains_key(key));
    }
}
