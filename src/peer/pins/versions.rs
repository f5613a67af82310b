//! Versioned names: a name refers to one CID at a time, and keeps its earlier versions.
//!
//! Pin names are not unique: ipfs-cluster's clients give the same name to many pins. *Replacing* a name is a
//! compare-and-set, so one of two concurrent replacements fails (`state/names.rs`). Older versions stay
//! pinned. The leader drops them when they are too many or too old, provided that the current one has its
//! copies.

use super::PinService;
use crate::pins::summary::RequestStatus;
use cid::Cid;
use futures::StreamExt;
use pinfold_base::advice::here;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::random;
use pinfold_base::runtime::boxed;
use pinfold_base::sorting::SharedSort as _;
use pinfold_base::types::ContentVersion;
use pinfold_state::{holder, version, Command, Pin, PinRequest, RequestChange, RequestId};
use std::collections::BTreeMap;
use std::time::Duration;

/// Pins that are looked at in one go.
const PAGE: usize = 5_000;
/// The delay before rechecking versions that could not be dropped yet.
const RETRY_DELAY: Duration = Duration::from_secs(300);
/// The maximum number of CIDs in an error message.
const MAX_NAMED: usize = 5;

/// A version that another one has replaced.
pub struct OlderVersion {
    name: String,
    replaced: Timestamp,
    id: RequestId,
}

impl OlderVersion {
    pub fn of(pin: &Pin) -> impl Iterator<Item = OlderVersion> + '_ {
        pin.requests.iter().filter(|request| request.is_replaced() && request.successor().is_none()).map(
            |request| OlderVersion {
                name: request.name.clone(),
                replaced: request.replaced,
                id: RequestId { cid: pin.cid, id: request.id },
            },
        )
    }
}

/// The requests through which a pin has or had this name. The plain pin counts as request 0.
fn requests(pin: &Pin, name: &str) -> Vec<PinRequest> {
    let own = (!pin.only_requested && pin.name == name).then(|| PinRequest::own(pin));
    own.into_iter()
        .chain(pin.requests.iter().filter(|known| known.name == name && known.successor().is_none()).cloned())
        .collect()
}

impl PinService {
    /// Whether every member knows versions.
    pub fn can_replace(&self) -> bool {
        self.local.cluster_version() >= version::REQUESTS
    }

    /// The request that currently has this name, if any: the expected value for `replace`.
    ///
    /// # Errors
    /// [`Kind::Conflict`] when several pins have it; [`Kind::Unavailable`] without a majority, or until every
    /// member knows versions.
    #[boxed]
    pub async fn holder_of(&self, name: &str) -> Result<Option<RequestId>> {
        if name.is_empty() {
            return Err(Error::invalid("replacing needs a name"));
        }
        self.local.consensus.check_version(version::REQUESTS)?;
        self.local.catch_up().await?;
        if let Some(id) = holder(&*self.local.state, name)? {
            return Ok(Some(id));
        }
        let named = self.all_of(name).await?.into_iter().filter(|(_, request)| !request.is_replaced());
        let named: Vec<_> = named.map(|(cid, request)| RequestId { cid, id: request.id }).collect();
        match named.as_slice() {
            [] => Ok(None),
            [one] => Ok(Some(*one)),
            several => {
                let cids: Vec<_> = several.iter().take(MAX_NAMED).map(|id| id.cid.to_string()).collect();
                Err(Error::conflict(format!(
                    "{} pins are called {name:?} ({}), but only one can be replaced: unpin or rename the others",
                    several.len(),
                    cids.join(", ")
                )))
            }
        }
    }

    #[boxed]
    pub async fn all_of(&self, name: &str) -> Result<Vec<(Cid, PinRequest)>> {
        let wanted = name.to_owned();
        let mut pages = self.local.pages_of_pins(PAGE, move |pins| {
            let of = |pin: &Pin| requests(pin, &wanted).into_iter().map(|known| (pin.cid, known)).collect();
            pins.iter().flat_map(|pin| -> Vec<_> { of(pin) }).collect::<Vec<_>>()
        });
        let mut all = Vec::new();
        while let Some(page) = pages.next().await.transpose()? {
            all.extend(page);
        }
        Ok(all)
    }

    /// Moves the name to the already allocated `pin`, if `expected` still has it.
    ///
    /// # Errors
    /// [`Kind::Conflict`] after a concurrent replacement.
    #[boxed]
    pub async fn replace(&self, mut pin: Pin, expected: Option<RequestId>) -> Result<()> {
        pin.requests = vec![PinRequest {
            id: random::id()?,
            name: pin.name.clone(),
            metadata: pin.metadata.clone(),
            created: Timestamp::now(),
            replaced: Timestamp::ZERO,
        }];
        let change = RequestChange::Replace { pin: Box::new(pin), expected, adopted: random::id()? };
        self.local.consensus.propose(Command::Request(change)).await.map(drop)
    }

    /// The current and earlier versions of a name, newest first.
    #[boxed]
    pub async fn versions(&self, name: &str) -> Result<Vec<ContentVersion>> {
        let mut all = self.all_of(name).await?;
        all.shared_sort_by_key(|(_, request)| {
            (request.is_replaced(), std::cmp::Reverse((request.replaced, request.created)))
        });
        let mut versions = Vec::new();
        let mut contents = Vec::new();
        for (cid, request) in all {
            let Some(pin) = self.local.find(&cid)? else { continue };
            let summary = self.replica_summary(&pin, &self.status(&cid, false).await?);
            contents.push((cid, summary.copies > 0));
            versions.push(ContentVersion {
                cid: cid.to_string(),
                created: request.created,
                replaced: request.is_replaced().then_some(request.replaced),
                size: None,
                copies: summary.copies,
                wanted: summary.wanted,
            });
        }
        for (version, size) in versions.iter_mut().zip(self.local.sizes_of(&contents).await) {
            version.size = size;
        }
        Ok(versions)
    }

    /// Gives a name back to one of its older versions.
    #[boxed]
    pub async fn bring_back(&self, name: &str, cid: Cid) -> Result<()> {
        self.local.check_writable()?;
        let expected = self.holder_of(name).await?;
        let old = self.local.find(&cid)?.filter(|pin| !requests(pin, name).is_empty());
        let old = old.ok_or_else(|| no_version(name, &cid))?;
        let metadata = requests(&old, name).pop().map(|request| request.metadata).unwrap_or_default();
        self.replace(Pin { name: name.to_owned(), metadata, ..old }, expected).await
    }

    /// Deletes an older version.
    #[boxed]
    pub async fn forget_version(&self, name: &str, cid: Cid) -> Result<()> {
        self.local.check_writable()?;
        self.local.catch_up().await?;
        let pin = self.local.find(&cid)?;
        let older = pin.iter().flat_map(OlderVersion::of).find(|older| older.name == name);
        self.end_request(older.ok_or_else(|| no_version(name, &cid))?.id).await
    }

    /// Drops versions that are too old or too many, once the current version has its copies. Returns when to
    /// run again.
    #[boxed]
    pub async fn thin_out(&self, now: Timestamp, older: Vec<OlderVersion>) -> Result<Option<Timestamp>> {
        let default = self.metrics.default_retention();
        let kept = usize::try_from(default.versions).unwrap_or(usize::MAX);
        let mut names: BTreeMap<String, Vec<OlderVersion>> = BTreeMap::new();
        for one in older {
            names.entry(one.name.clone()).or_default().push(one);
        }
        let mut next: Option<Timestamp> = None;
        let mut at = |time: Timestamp| next = Some(next.map_or(time, |known| known.min(time)));
        for (name, mut versions) in names {
            versions.shared_sort_by_key(|one| std::cmp::Reverse(one.replaced));
            let end = |one: &OlderVersion| one.replaced.plus(default.time);
            let is_over = |place: usize, one: &OlderVersion| place >= kept || end(one) <= now;
            let (over, left): (Vec<_>, Vec<_>) =
                versions.into_iter().enumerate().partition(|(place, one)| is_over(*place, one));
            left.iter().for_each(|(_, one)| at(end(one)));
            if over.is_empty() {
                continue;
            }
            if !default.is_certain || !self.is_safe(&name).await? {
                at(now.plus(RETRY_DELAY));
                continue;
            }
            for (_, one) in over {
                let change = Command::Request(RequestChange::End(one.id));
                match self.local.consensus.propose(change).await {
                    Ok(_) => {
                        let cid = one.id.cid;
                        log::info!(target: "cluster", "deleted {cid}, an older version of {name:?}");
                    }
                    Err(error) if error.kind() == Kind::NotFound => {}
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(next)
    }

    /// Whether the current version of this name has its copies.
    async fn is_safe(&self, name: &str) -> Result<bool> {
        let Some(id) = holder(&*self.local.state, name)? else { return Ok(true) };
        let Some(pin) = self.local.find(&id.cid)? else { return Ok(true) };
        let summary = self.replica_summary(&pin, &self.status(&id.cid, false).await?);
        Ok(summary.status == RequestStatus::Pinned)
    }
}

fn no_version(name: &str, cid: &Cid) -> Error {
    Error::not_found(here(format!("{cid} is not a version of {name:?}: `pinfold versions` lists them")))
}
