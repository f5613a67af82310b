//! Share links: each gives its bearer access to one piece of content until it expires.
//!
//! A link is stored as an entry of the tree or, before cluster version 10, in [`crate::compat::link_list`].
//!
//! The stored link contains no secret. Its key is derived from the cluster secret and its id
//! ([`ShareLink::key`]), so every member can compute it and nobody else can. Changing the secret invalidates
//! all links.

use super::codec::check_cid;
use super::trust::{signed, Key};
use cid::Cid;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};

/// How many links there may be at one time.
pub const MAX_LINKS: usize = 1_000;
/// Longest path inside of the content, in bytes, and longest name.
const MAX_TEXT: usize = 4 << 10;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareLink {
    /// Never 0.
    pub id: u64,
    pub cid: Cid,
    /// The shared path below `cid`; empty to share all of it.
    pub path: String,
    pub name: String,
    pub made: Timestamp,
    /// When the link expires.
    pub until: Timestamp,
}

impl ShareLink {
    #[must_use]
    pub fn key(id: u64, secret: &Key) -> Key {
        signed(secret, &[b"pinfold: a link\0", &id.to_be_bytes()[..]].concat())
    }

    pub fn check(&self) -> Result<()> {
        check_cid(&self.cid)?;
        for (what, text) in [("the path", &self.path), ("the name", &self.name)] {
            if text.len() > MAX_TEXT {
                let size = text.len();
                return Err(Error::invalid(format!(
                    "{what} of a link has {size} bytes, but the limit is {MAX_TEXT}"
                )));
            }
        }
        if self.id == 0 || self.until <= self.made {
            return Err(Error::invalid("a link needs an id, and must end after it starts"));
        }
        Ok(())
    }
}
