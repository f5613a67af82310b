//! Changes of the users, tokens and certificates that [`Accounts`] reads. See decision 30.
//!
//! | file | contents |
//! |---|---|
//! | `users`, `secrets` | the services that change accounts, and that carry secrets between boards |
//! | `named_tokens` | creating, listing and revoking tokens |
//! | `alert_settings` | where the cluster's alerts go |
//! | `shared_certificate` | the one certificate for the cluster's name |

pub mod alert_settings;
pub(crate) mod named_tokens;
pub(crate) mod secrets;
mod shared_certificate;
pub(crate) mod users;

pub use pinfold_peer::accounts::{
    authority, fingerprint, tokens, Accounts, LoginFailures, Vault, VAULT_FILE,
};
