//! LOCK and UNLOCK.

use super::changes::placement_error;
use super::conditions::{covers, locked, WriteExtent};
use super::{refuse, response, xml, DavCall, DavResult};
use futures::stream::{self, StreamExt as _};
use hyper::header::HeaderValue;
use hyper::StatusCode;
use pinfold_base::error::Kind;
use pinfold_base::input::path::TreePath;
use pinfold_files::{Lock, LockRequest, Locks, OnConflict};
use pinfold_ipfs::unixfs::{Attributes, ImportSettings};
use std::time::Duration;

/// Maximum lifetime of a lock that is not refreshed, in seconds.
const MAX_LIFE: u64 = 3_600;
const MAX_OWNER: usize = 1 << 10;

pub(super) const SUPPORTED: &str = "<D:lockentry><D:lockscope><D:exclusive/></D:lockscope><D:locktype><D:write/></D:locktype>\
    </D:lockentry><D:lockentry><D:lockscope><D:shared/></D:lockscope><D:locktype><D:write/></D:locktype></D:lockentry>";

pub(super) fn active(root: &str, lock: &Lock) -> String {
    format!(
        "<D:activelock><D:locktype><D:write/></D:locktype><D:lockscope><D:{}/></D:lockscope><D:depth>{}</D:depth>{}\
         <D:timeout>Second-{}</D:timeout><D:locktoken><D:href>{}</D:href></D:locktoken>\
         <D:lockroot><D:href>{root}{}</D:href></D:lockroot></D:activelock>",
        if lock.shared { "shared" } else { "exclusive" },
        if lock.deep { "infinity" } else { "0" },
        lock.owner,
        lock.life.as_secs(),
        xml::escape(&lock.token),
        TreePath::parse(&lock.path).unwrap_or_default().escaped(),
    )
}

impl DavCall {
    pub(super) async fn lock(mut self) -> DavResult {
        let (body, current) = (self.body().await?, self.files.find(&self.path)?);
        // This also refuses the root folder: a lock on it would cover every user's private folder.
        let target = self.files.target(&self.path, OnConflict::Refuse).map_err(placement_error)?;
        current.as_ref().map_or(Ok(()), |current| self.files.check_write(current))?;
        let locks = self
            .check_preconditions(
                current.as_ref(),
                &[(&self.path, if current.is_some() { WriteExtent::Nothing } else { WriteExtent::Name })],
            )
            .await?;
        let lock = match &body {
            Some(body) => self.wanted(body, &locks)?,
            None => self.refreshed(&locks)?,
        };
        let mut status = StatusCode::OK;
        if current.is_none() {
            match self
                .files
                .write(
                    &target,
                    ImportSettings::default(),
                    Attributes::default(),
                    None,
                    stream::empty().boxed(),
                )
                .await
            {
                Ok(placed) => {
                    self.continue_deleted(&placed, Duration::ZERO).await;
                    status = StatusCode::CREATED
                }
                Err(error) if error.kind() == Kind::Conflict => {
                    self.files.check_write(&self.files.get(&self.path)?)?
                }
                Err(error) => return Err(placement_error(error)),
            }
        }
        if !self
            .files
            .locks(&self.path, LockRequest::Take(lock.clone()))
            .await?
            .held
            .iter()
            .any(|held| held.token == lock.token)
        {
            return locked();
        }
        let mut response = xml::document(
            status,
            "prop",
            &format!("<D:lockdiscovery>{}</D:lockdiscovery>", active(&self.root, &lock)),
        );
        if let (Some(_), Ok(token)) = (body, HeaderValue::try_from(format!("<{}>", lock.token))) {
            response.headers_mut().insert("lock-token", token);
        }
        Ok(response)
    }

    /// An exclusive depth-0 lock on the request's path, with the requested timeout.
    fn plain_lock(&self, token: String) -> Lock {
        let asked = self
            .call
            .header("timeout")
            .and_then(|all| all.split(',').next()?.strip_prefix("Second-")?.parse().ok());
        let life = Duration::from_secs(asked.unwrap_or(MAX_LIFE).clamp(1, MAX_LIFE));
        Lock {
            token,
            path: self.path.to_string(),
            deep: false,
            shared: false,
            owner: String::new(),
            viewer: self.files.viewer().clone(),
            life,
        }
    }

    fn wanted(&self, body: &str, locks: &Locks) -> DavResult<Lock> {
        let document = xml::parse(body, "lockinfo")?;
        let owner = xml::child(document.root_element(), "owner").map(xml::standalone).unwrap_or_default();
        let Some(scope) =
            xml::child(document.root_element(), "lockscope").filter(|_| owner.len() <= MAX_OWNER)
        else {
            return xml::malformed("it has no lockscope, or its owner is too long");
        };
        Ok(Lock {
            deep: self.depth()? != Some(0),
            shared: xml::child(scope, "shared").is_some(),
            owner,
            ..self.plain_lock(locks.new_token()?)
        })
    }

    fn refreshed(&self, locks: &Locks) -> DavResult<Lock> {
        for token in self.tokens()? {
            let plain = self.plain_lock(token.to_owned());
            match self.own(locks, token) {
                Some(held) => return Ok(Lock { life: plain.life, ..held.clone() }),
                None if locks.is_orphan(token) && locks.held.iter().all(|held| held.token != token) => {
                    return Ok(plain)
                }
                None => {}
            }
        }
        refuse(StatusCode::PRECONDITION_FAILED, "there is no such lock to refresh: take a new one")
    }

    fn own<'l>(&self, locks: &'l Locks, token: &str) -> Option<&'l Lock> {
        locks.held.iter().find(|lock| {
            lock.token == token && lock.viewer == *self.files.viewer() && covers(lock, &self.path)
        })
    }

    pub(super) async fn unlock(self) -> DavResult {
        // Explorer leaves out the brackets.
        let Some(token) = self.call.header("lock-token").map(|token| token.trim_matches(['<', '>'])) else {
            return refuse(StatusCode::BAD_REQUEST, "the Lock-Token header is missing");
        };
        let locks = self.files.locks(&self.path, LockRequest::Look).await?;
        if self.own(&locks, token).is_some() {
            self.files.locks(&self.path, LockRequest::Release(token.to_owned())).await?;
        } else if !locks.is_orphan(token) {
            return refuse(StatusCode::CONFLICT, "you hold no such lock on this path");
        }
        Ok(response(StatusCode::NO_CONTENT, &[], String::new()))
    }
}
