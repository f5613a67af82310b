//! WebDAV locks. They are in the leader's memory, because Explorer and Finder take one for every file they
//! write.
//!
//! A new leader starts without any. Tokens name their term, so that a client whose lock went with the old
//! leader can still save.

use super::{FileService, Files};
use parking_lot::Mutex;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::path::TreePath;
use pinfold_base::random;
use pinfold_base::runtime::boxed;
use pinfold_net::rpc::Method;
use pinfold_peer::rpc::Handlers;
use pinfold_state::tree::Viewer;
use serde::{Deserialize, Serialize};
use std::time::{Duration, Instant};

/// Applies a lock request to a path.
const LOCKS: Method<(String, LockRequest), Locks> =
    Method::of_holders("cluster.locks", Duration::from_secs(5));
/// Total size limit of the lock table: enough for a thousand locks, and small enough for one reply.
const MAX_BYTES: usize = 512 << 10;
const SCHEME: &str = "opaquelocktoken:";

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Lock {
    pub token: String,
    pub path: String,
    /// Whether the lock covers everything below the path.
    pub deep: bool,
    pub shared: bool,
    /// The client's description of the lock owner, as XML.
    pub owner: String,
    pub viewer: Viewer,
    /// Remaining lifetime.
    pub life: Duration,
}

#[derive(Serialize, Deserialize)]
pub enum LockRequest {
    Look,
    /// Takes or renews this lock, unless another one conflicts.
    Take(Lock),
    Release(String),
    /// The path is gone, and so are the locks on it and below it.
    Clear,
}

/// The locks above, on and below a path.
#[derive(Default, Serialize, Deserialize)]
pub struct Locks {
    term: u64,
    pub held: Vec<Lock>,
}

impl Locks {
    pub fn new_token(&self) -> Result<String> {
        let id =
            format!("{:08x}{}", self.term as u32, data_encoding::HEXLOWER.encode(&random::bytes::<12>()?));
        Ok(format!("{SCHEME}{}-{}-{}-{}-{}", &id[..8], &id[8..12], &id[12..16], &id[16..20], &id[20..]))
    }

    /// Whether an earlier leader gave out this token.
    pub fn is_orphan(&self, token: &str) -> bool {
        let id = token.strip_prefix(SCHEME).filter(|id| id.len() == 36);
        id.and_then(|id| u32::from_str_radix(id.get(..8)?, 16).ok())
            .is_some_and(|term| term < self.term as u32)
    }
}

#[derive(Default)]
pub(crate) struct LockTable(Mutex<Vec<HeldLock>>);

struct HeldLock {
    lock: Lock,
    path: TreePath,
    term: u64,
    since: Instant,
}

impl LockTable {
    fn answer(&self, term: u64, path: &TreePath, request: LockRequest) -> Result<Locks> {
        let mut all = self.0.lock();
        all.retain(|held| held.term == term && held.since.elapsed() < held.lock.life);
        match request {
            LockRequest::Look => {}
            LockRequest::Release(token) => all.retain(|held| held.lock.token != token),
            LockRequest::Clear => all.retain(|held| !held.path.is_within(path)),
            LockRequest::Take(lock) => {
                all.retain(|held| held.lock.token != lock.token);
                let bytes = |lock: &Lock| size_of::<HeldLock>() + lock.path.len() + lock.owner.len();
                if all.iter().map(|held| bytes(&held.lock)).sum::<usize>() + bytes(&lock) > MAX_BYTES {
                    return Err(Error::unavailable(
                        "too many files are locked: close some, or try again later",
                    ));
                }
                let own = TreePath::parse(&lock.path)?;
                let conflicts = |held: &HeldLock| {
                    let below = own.is_within(&held.path);
                    let above = held.path.is_within(&own);
                    (below && (above || held.lock.deep) || above && lock.deep)
                        && !(lock.shared && held.lock.shared)
                };
                if !all.iter().any(conflicts) {
                    all.push(HeldLock { lock, path: own, term, since: Instant::now() });
                }
            }
        }
        let near = all.iter().filter(|held| held.path.is_within(path) || path.is_within(&held.path));
        let left = |held: &HeldLock| Lock {
            life: held.lock.life.saturating_sub(held.since.elapsed()),
            ..held.lock.clone()
        };
        Ok(Locks { term, held: near.map(left).collect() })
    }
}

pub(crate) fn answers(calls: &Handlers<'_, FileService>) {
    calls.one(&LOCKS, |service, _, (path, request)| {
        Box::pin(async move { here(service, &TreePath::parse(&path)?, request) })
    });
}

fn here(service: &FileService, path: &TreePath, request: LockRequest) -> Result<Locks> {
    if !service.local.leads() {
        return Err(Error::unavailable("the boards are electing a leader: try again in a moment"));
    }
    service.locks.answer(service.local.consensus().status().term, path, request)
}

impl Files {
    /// Sends a request to the leader and returns the resulting locks.
    #[boxed]
    pub async fn locks(&self, path: &TreePath, request: LockRequest) -> Result<Locks> {
        match self
            .service
            .local
            .consensus()
            .leader()
            .filter(|leader| leader.peer_id != self.service.local.me())
        {
            Some(leader) => {
                self.service.local.rpc.ask(leader.peer_id, &LOCKS, &(path.to_string(), request)).await
            }
            None => here(&self.service, path, request),
        }
    }
}
