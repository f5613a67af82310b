//! ipfs-cluster's logins: the users of an API's `basic_auth_credentials`, and the tokens of `POST /token`.
//!
//! They yield a [`Caller`] like any other login, so no route needs to know about them.

use super::caller::LoginProof;
use super::{Account, Caller};
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_base::password::{Password, PasswordHash};
use std::collections::BTreeMap;
use std::time::Duration;

/// The `basic_auth_credentials` of one API.
pub(super) struct ConfiguredUsers(BTreeMap<String, Password>);

impl ConfiguredUsers {
    /// `users` maps names to plain or hashed passwords, as written in service.json.
    pub(super) fn parse(users: BTreeMap<String, String>) -> Result<Self> {
        let parsed = users.into_iter().map(|(user, text)| {
            let password =
                Password::parse(&text).context(format!("basic_auth_credentials: the user \"{user}\""))?;
            Ok((user, password))
        });
        parsed.collect::<Result<_>>().map(ConfiguredUsers)
    }

    pub(super) fn account(&self, name: &str) -> Option<Account> {
        self.0.get(name).map(|password| Account { name: name.into(), password: password.clone(), user: None })
    }

    pub(super) fn hashes(&self) -> impl Iterator<Item = PasswordHash> + '_ {
        self.0.values().filter_map(|password| match password {
            Password::Hashed(hashed) => Some(hashed.clone()),
            Password::Plain(_) => None,
        })
    }
}

impl Caller {
    /// Issues a token for `POST /token`. It expires after `life`, and no later than the caller's own token.
    pub fn token(&self, life: Option<Duration>) -> Result<String> {
        let (account, limit) = match &self.proof {
            LoginProof::Password(account) => (account, None),
            LoginProof::Signed(account, claims, _) if claims.session().is_none() => (account, claims.expires),
            _ => {
                return Err(Error::forbidden(
                    "a named token or a session cannot be exchanged for a token: use a password",
                ))
            }
        };
        let wanted = life.map(|life| self.logins.accounts.clock.now().plus(life).secs);
        self.issue(account, wanted.into_iter().chain(limit).min(), None)
    }
}
