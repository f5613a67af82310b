//! The cluster's users, tokens and certificate authority, as this board knows them.
//!
//! The replicated [`Roster`] says who exists, and the [`Vault`] has the secrets that it refers to.
//! [`Accounts`] joins the two for the APIs, which read it, and for the services, which change it. See
//! decision 30.
//!
//! | file | contents |
//! |---|---|
//! | `vault` | the secrets, in a file of the peer's folder |
//! | `tokens` | what a named token looks like, and when each was last used |
//! | `failures` | failed logins |
//! | `authority` | the certificate authority, and the certificates that it issues |
//!
//! It must never log a secret, or admit anyone whose secret is missing.

pub mod authority;
mod expiry_clock;
mod failures;
pub mod tokens;
mod vault;

pub use failures::LoginFailures;
pub use vault::{fingerprint, Vault, FILE as VAULT_FILE};

use authority::CertificateAuthority;
use parking_lot::Mutex;
use pinfold_base::advice::elsewhere;
use pinfold_base::error::{Error, Result};
use pinfold_base::password::Password;
use pinfold_state::roster::{Roster, User};
use pinfold_state::store::StateStore;
use std::path::Path;
use std::sync::Arc;

pub struct Accounts {
    pub vault: Vault,
    pub failures: LoginFailures,
    pub usage: tokens::TokenUsage,
    pub clock: expiry_clock::ExpiryClock,
    state: Arc<dyn StateStore>,
    /// The roster's row as last read, and its decoded form.
    decoded: Mutex<(Option<Vec<u8>>, Arc<Roster>)>,
}

impl Accounts {
    pub fn open(folder: &Path, state: Arc<dyn StateStore>) -> Result<Accounts> {
        let (failures, usage, clock, decoded) = Default::default();
        Ok(Accounts { vault: Vault::open(folder)?, failures, usage, clock, state, decoded })
    }

    #[cfg(any(test, feature = "testing"))]
    pub fn none() -> Accounts {
        let state = Arc::new(pinfold_state::store::memory::MemoryState::new());
        Accounts::open(Path::new("/nonexistent"), state).expect("an empty vault")
    }

    /// The roster, read from the state on every call so that a change counts as soon as it is applied.
    pub fn roster(&self) -> Result<Arc<Roster>> {
        let row = Roster::row(&*self.state)?;
        let mut decoded = self.decoded.lock();
        if decoded.0 != row {
            let roster = Arc::new(Roster::decode(row.as_deref())?);
            *decoded = (row, roster);
        }
        Ok(decoded.1.clone())
    }

    pub fn password(&self, user: &User) -> Result<Password> {
        let hash = self.vault.get(&user.password);
        Password::parse(&hash.ok_or_else(|| missing("this user's password", "`pinfold user password`"))?)
    }

    /// The hash of the password of a link that has one.
    pub fn link_password(&self, link: u64) -> Result<String> {
        let Some(password) = self.roster()?.rights.link_passwords.get(&link).copied() else {
            return Err(Error::not_found(
                "this link's password was not stored or restored: ask for a new link",
            ));
        };
        let hash = self.vault.get(&password);
        hash.ok_or_else(|| missing("this link's password", "`pinfold share`"))
    }

    /// `None` until a board needs one.
    pub fn authority(&self) -> Result<Option<CertificateAuthority>> {
        let Some(wanted) = self.roster()?.authority else { return Ok(None) };
        let secret = self.vault.get(&wanted);
        let secret = secret.ok_or_else(|| missing("the certificate authority", "`pinfold change-secret`"))?;
        CertificateAuthority::parse(&secret).map(Some)
    }
}

fn missing(what: &str, command: &str) -> Error {
    Error::unavailable(elsewhere(format!(
        "{what} has not reached this board yet: start the other boards, or replace it with {command}"
    )))
}
