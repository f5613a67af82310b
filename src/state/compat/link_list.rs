//! The list in which clusters before version 10 store their share links.
//!
//! From that version on a link is an entry of the tree, and the leader empties the list.

use crate::codec::{to_cid, FORMAT, FORMAT_5};
use crate::family::{self, CommandFamily, CommandTag, EncodedCommand, ReferenceModel};
use crate::links::{ShareLink, MAX_LINKS};
use crate::store::record::{self, Blob};
use crate::store::{StateStore, Table};
use crate::transaction::{ApplyError, ApplyResult, Transaction};
use crate::types::{Event, Outcome};
use crate::version;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Kind, Result};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Key of the list of [`ShareLink`]s in [`Table::Meta`]: one row has all of them, as there are few.
const LINKS_KEY: &[u8] = b"links";
/// Size limit of the row, which is rewritten on every change.
const MAX_BYTES: usize = 512 << 10;

/// A change of the links. From [`version::REQUESTS`] on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LinkChange {
    Give(ShareLink),
    /// Revokes the link with this id.
    TakeBack(u64),
}

/// The bytes of a [`ShareLink`], in the log and in its row.
#[derive(Serialize, Deserialize)]
struct LinkV5<'a> {
    id: u64,
    #[serde(borrow)]
    cid: Blob<'a>,
    path: &'a str,
    name: &'a str,
    /// Seconds since 1970.
    made: i64,
    until: i64,
}

/// The encoding of a [`LinkChange`]. Variants are encoded by index, so new ones must go at the end.
#[derive(Serialize, Deserialize)]
enum LinkChangeV5<'a> {
    Give(#[serde(borrow)] LinkV5<'a>),
    TakeBack(u64),
}

impl<'a> LinkV5<'a> {
    fn of(link: &'a ShareLink) -> Self {
        LinkV5 {
            id: link.id,
            cid: link.cid.to_bytes().into(),
            path: &link.path,
            name: &link.name,
            made: link.made.secs,
            until: link.until.secs,
        }
    }

    fn into_link(self) -> Result<ShareLink> {
        Ok(ShareLink {
            id: self.id,
            cid: to_cid("the cid of a link", &self.cid.0)?,
            path: self.path.to_owned(),
            name: self.name.to_owned(),
            made: Timestamp::from_secs(self.made),
            until: Timestamp::from_secs(self.until),
        })
    }
}

impl<'a> LinkChangeV5<'a> {
    fn of(change: &'a LinkChange) -> Self {
        match change {
            LinkChange::Give(link) => LinkChangeV5::Give(LinkV5::of(link)),
            LinkChange::TakeBack(id) => LinkChangeV5::TakeBack(*id),
        }
    }

    fn into_change(self) -> Result<LinkChange> {
        Ok(match self {
            LinkChangeV5::Give(link) => LinkChange::Give(link.into_link()?),
            LinkChangeV5::TakeBack(id) => LinkChange::TakeBack(id),
        })
    }
}

/// The links of this cluster, oldest first; some may have ended.
pub fn links(store: &dyn StateStore) -> Result<Vec<ShareLink>> {
    decode(store.get(Table::Meta, LINKS_KEY)?)
}

fn decode(row: Option<Vec<u8>>) -> Result<Vec<ShareLink>> {
    let Some(bytes) = row else { return Ok(Vec::new()) };
    let known: Vec<LinkV5<'_>> = record::decode(FORMAT, &bytes)
        .map_err(|fault| fault.into_error("the list of links", Kind::Corrupt))?;
    known.into_iter().map(LinkV5::into_link).collect()
}

const CHANGE: CommandTag = (FORMAT_5, 1);

/// The links by their ids.
impl ReferenceModel<LinkChange> for BTreeMap<u64, ShareLink> {
    fn take(&mut self, command: &LinkChange, _version: u16) -> std::result::Result<(), Kind> {
        match command {
            LinkChange::Give(new) => {
                self.retain(|_, known| known.until > new.made);
                self.insert(new.id, new.clone());
                Ok(())
            }
            LinkChange::TakeBack(id) => self.remove(id).map(drop).ok_or(Kind::NotFound),
        }
    }

    fn shown(state: &dyn StateStore) -> Result<Self> {
        Ok(links(state)?.into_iter().map(|link| (link.id, link)).collect())
    }
}

impl CommandFamily for LinkChange {
    type Model = BTreeMap<u64, ShareLink>;

    const FORMAT: u8 = FORMAT_5;

    fn encode(&self) -> Vec<u8> {
        family::encode(CHANGE, &LinkChangeV5::of(self))
    }

    fn decode(encoded: &EncodedCommand<'_>) -> Result<Option<Self>> {
        let read = || encoded.fields::<LinkChangeV5<'_>>()?.into_change();
        (encoded.form == CHANGE).then(read).transpose()
    }

    fn check(&self) -> Result<()> {
        match self {
            LinkChange::Give(link) => link.check(),
            LinkChange::TakeBack(_) => Ok(()),
        }
    }

    fn needs(&self) -> u16 {
        version::REQUESTS
    }

    fn needs_disk_space(&self) -> bool {
        matches!(self, LinkChange::Give(_))
    }

    fn apply(self, txn: &mut Transaction) -> ApplyResult<(Outcome, Vec<Event>)> {
        let mut all = decode(txn.get(Table::Meta, LINKS_KEY)?)?;
        match self {
            LinkChange::Give(new) => {
                // Prune expired links by the command's time, which is the same on every peer.
                all.retain(|known| known.id != new.id && known.until > new.made);
                all.push(new);
            }
            LinkChange::TakeBack(id) => {
                let before = all.len();
                all.retain(|known| known.id != id);
                if all.len() == before {
                    let unknown = format!("no such link: {id:016x}");
                    return Err(ApplyError::Answer(Error::not_found(unknown)));
                }
            }
        }
        let rows: Vec<LinkV5<'_>> = all.iter().map(LinkV5::of).collect();
        let row = record::encode(FORMAT, &rows);
        if all.len() > MAX_LINKS || row.len() > MAX_BYTES {
            return Err(ApplyError::Answer(Error::conflict(
                "there are too many links: revoke some before creating another",
            )));
        }
        txn.put(Table::Meta, LINKS_KEY.to_vec(), Some(row))?;
        Ok((Outcome::Done, Vec::new()))
    }
}
