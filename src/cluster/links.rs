//! Links to give away: made, listed, taken back, and opened by whoever has one.

use super::Cluster;
use crate::clock::Timestamp;
use crate::error::{Error, Result};
use crate::input::content::ContentPath;
use crate::input::raw;
use crate::net::Key;
use crate::random;
use crate::state::{links, Command, LinkChange, ShareLink};
use crate::types;
use data_encoding::BASE32_NOPAD_NOCASE as BASE32;
use std::time::Duration;

/// The longest that a link may show something.
const MAX_LIFE: Duration = Duration::from_secs(10 * 366 * 24 * 3_600);
/// Bytes of an id in a link, and of its key behind them.
const ID: usize = 8;
const PROOF: usize = 16;

pub(super) fn check_life(life: Duration) -> Result<()> {
    match life.is_zero() || life > MAX_LIFE {
        true => Err(Error::invalid("a link must be valid for between a second and ten years")),
        false => Ok(()),
    }
}

/// The path of a link.
pub(super) fn address(id: u64, secret: &Key) -> String {
    let proof = &ShareLink::key(id, secret)[..PROOF];
    format!("/shared/{}", BASE32.encode(&[&id.to_be_bytes(), proof].concat()).to_lowercase())
}

impl Cluster {
    fn shown_link(&self, link: &ShareLink, secret: &Key) -> types::Link {
        types::Link {
            id: format!("{:016x}", link.id),
            path: address(link.id, secret),
            url: None,
            cid: link.cid.to_string(),
            inside: link.path.clone(),
            name: link.name.clone(),
            made: link.made,
            until: link.until,
            follows: false,
        }
    }

    /// Shows something that is pinned, or a part of it, to whoever has the link.
    pub async fn give_link(&self, what: &ContentPath, name: String, life: Duration) -> Result<types::Link> {
        let secret = self.secret()?;
        check_life(life)?;
        let cid =
            what.root_cid().ok_or_else(|| Error::invalid(format!("{what} does not start with a CID")))?;
        if self.find(&cid)?.is_none() {
            return Err(Error::not_found(format!("{cid} is not pinned: pin it before sharing it")));
        }
        let names: Vec<String> = what.names.iter().map(|name| raw::text(name)).collect();
        let made = Timestamp::now().trunc();
        let link =
            ShareLink { id: random::id()?, cid, path: names.join("/"), name, made, until: made.plus(life) };
        self.inner.consensus.propose(Command::Link(LinkChange::Give(link.clone()))).await?;
        Ok(self.shown_link(&link, &secret))
    }

    /// The links that are open, oldest first.
    pub(super) fn given_links(&self) -> Result<Vec<types::Link>> {
        let (secret, now) = (self.secret()?, Timestamp::now());
        let open = links(&*self.inner.state)?.into_iter().filter(|link| now < link.until);
        Ok(open.map(|link| self.shown_link(&link, &secret)).collect())
    }

    /// Shows nothing by this link any more.
    pub(super) async fn take_back_link(&self, id: u64) -> Result<()> {
        self.inner.consensus.propose(Command::Link(LinkChange::TakeBack(id))).await.map(drop)
    }

    /// The id in the word of a link, if this cluster made that word.
    pub fn link_id(&self, said: &str) -> Result<Option<u64>> {
        let Some(id) = BASE32.decode(said.as_bytes()).ok().filter(|bytes| bytes.len() == ID + PROOF) else {
            return Ok(None);
        };
        let (id, proof) = id.split_at(ID);
        let id = u64::from_be_bytes(id.try_into().unwrap_or_default());
        // Compared in a time that tells nothing.
        let key = ShareLink::key(id, &self.secret()?);
        if key[..PROOF].iter().zip(proof).fold(0, |differs, (a, b)| differs | (a ^ b)) != 0 {
            return Ok(None);
        }
        Ok(Some(id))
    }

    /// The open link to a pin with this id.
    pub fn linked(&self, id: u64) -> Result<Option<ShareLink>> {
        let now = Timestamp::now();
        let link = links(&*self.inner.state)?.into_iter().find(|link| link.id == id && now < link.until);
        // What nobody keeps any more is shown to nobody.
        Ok(link.filter(|link| self.find(&link.cid).is_ok_and(|pin| pin.is_some())))
    }
}
