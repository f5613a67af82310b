//! Clients that record their requests and responses, for the linearizability check.
//!
//! Each client talks to one peer and has one request in flight: a pin under a new name, an unpin, a read with
//! `?consistency=strong`, or a local read. Only a few CIDs are in use at a time, so that clients contend for
//! them. Each CID is retired after some operations, so that its history stays short enough to check.
//! Responses are recorded as follows:
//!
//! | response | recorded as |
//! |---|---|
//! | no connection | nothing, since no request was sent |
//! | 200, or 404 with the message for an unpinned CID | the operation with its answer |
//! | 5xx, a broken connection, no response within [`PATIENCE`] | a write that may take effect at any later time; nothing for a read |
//! | anything else | an unexpected response, which fails the run |
//!
//! Every third CID is used as the name of a file instead, which is replaced, removed and read in the same
//! way.
//!
//! Other clients, the keepers, each use CIDs of their own, so the final state of those is known without a
//! checker.
//!
//! Local reads have a weaker guarantee and are recorded separately: the value that they return must come from
//! a write that had already started.
//!
//! One counter numbers calls and responses. It is read before a request is sent and after its response is
//! read, so the history never wrongly claims that one operation ended before another began.

use super::boards::NamespaceDialer;
use super::dice::Dice;
use super::http::{multipart, send_over, Answer};
use super::linear::{Name, Operation, OperationKind};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

/// CIDs in use at one time.
const IN_USE: usize = 4;
/// Operations on one CID before another takes its place.
const OPERATIONS: usize = 60;
/// How long a client waits for an answer; longer than a peer may take to give one (`CONSENSUS` in
/// `nemesis.rs`).
pub const PATIENCE: Duration = Duration::from_secs(6);
/// The pause before a client retries when its peer does not answer.
const PAUSE: Duration = Duration::from_millis(20);
/// The pause before a keeper moves on to its next CID.
const KEEPER: Duration = Duration::from_millis(5);

/// Where an API is served.
#[derive(Clone)]
pub struct ApiEndpoint {
    pub address: SocketAddr,
    /// Opens the connections if the API is in another network namespace.
    pub porter: Option<NamespaceDialer>,
}

/// Why there is no answer.
#[derive(Debug)]
pub enum Silence {
    /// The connection failed, so the request had no effect.
    Closed,
    /// The connection was accepted, so the request may have had an effect.
    Cut(String),
}

impl ApiEndpoint {
    /// One request over a connection of its own.
    pub fn ask(&self, method: &str, path: &str, limit: Duration) -> Result<Answer, Silence> {
        self.ask_with(method, path, limit, None)
    }

    /// Like [`ApiEndpoint::ask`], optionally with a form that has one file.
    fn ask_with(
        &self,
        method: &str,
        path: &str,
        limit: Duration,
        file: Option<String>,
    ) -> Result<Answer, Silence> {
        let stream = match &self.porter {
            Some(porter) => porter.connect(self.address),
            None => TcpStream::connect(self.address),
        };
        let stream = stream.and_then(|s| s.set_read_timeout(Some(limit)).map(|()| s));
        let stream = stream.map_err(|_| Silence::Closed)?;
        let part =
            vec![("Content-Disposition".to_owned(), "form-data; name=\"file\"; filename=\"f\"".to_owned())];
        let (kind, body) = file.map(|file| multipart(&[(part, file.into())])).unzip();
        let headers = Vec::from_iter(kind.map(|kind| ("Content-Type".to_owned(), kind)));
        send_over(stream, &self.address.to_string(), method, path, &headers, body.as_deref())
            .map_err(Silence::Cut)
    }
}

/// One CID and everything that was done to it.
pub struct Register {
    pub cid: String,
    is_file: bool,
    started: AtomicUsize,
    operations: Mutex<Vec<Operation>>,
    local: Mutex<Vec<Operation>>,
}

impl Register {
    /// Its history so far, sorted by call time.
    pub fn history(&self) -> Vec<Operation> {
        let mut history = lock(&self.operations).clone();
        history.sort_by_key(|o| o.call);
        history
    }

    /// What local reads saw.
    pub fn local(&self) -> Vec<Operation> {
        lock(&self.local).clone()
    }

    /// The value that the register must have now, if its history determines it: all writes were answered, and
    /// the last one began after all the others had ended.
    pub fn outcome(&self) -> Option<Option<Name>> {
        let history = self.history();
        let writes: Vec<&Operation> =
            history.iter().filter(|o| !matches!(o.what, OperationKind::Read(_))).collect();
        let (last, others) = writes.split_last()?;
        let clear = writes.iter().all(|w| w.what.is_sure()) && others.iter().all(|w| w.end < last.call);
        match last.what {
            OperationKind::Pin(name) if clear => Some(Some(name)),
            OperationKind::Unpin(_) if clear => Some(None),
            _ => None,
        }
    }
}

/// What a client wants to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlannedCall {
    Pin,
    Unpin,
    /// A strongly consistent read.
    Read,
    /// A read of the peer's local state.
    Local,
}

/// Request counters.
#[derive(Default)]
pub struct Tally {
    /// Writes and strong reads with an answer.
    pub answered: AtomicUsize,
    /// Writes without an answer.
    pub unanswered: AtomicUsize,
    /// Requests whose connection broke while they were in flight.
    pub cut: AtomicUsize,
    /// Refusals (5xx).
    pub refused: AtomicUsize,
    /// Local reads.
    pub local: AtomicUsize,
}

/// What the clients share.
pub struct Load {
    endpoints: Vec<ApiEndpoint>,
    clock: AtomicU64,
    names: AtomicU32,
    in_use: Mutex<Vec<Arc<Register>>>,
    all: Mutex<Vec<Arc<Register>>>,
    stop: AtomicBool,
    /// The start and end time of each acknowledged write.
    served: Mutex<Vec<(Instant, Instant)>>,
    odd: Mutex<Vec<String>>,
    pub tally: Tally,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("nobody panics with it")
}

/// An inline CID. It contains its own content, so a holder never has to fetch anything.
fn inline(n: usize) -> String {
    let hash = multihash::Multihash::wrap(0, format!("nemesis {n}").as_bytes()).expect("a short text");
    cid::Cid::new_v1(0x55, hash).to_string()
}

/// The content of a file that has an inline CID.
pub fn content_of(file: &serde_json::Value) -> Option<String> {
    String::from_utf8(file["cid"].as_str()?.parse::<cid::Cid>().ok()?.hash().digest().to_vec()).ok()
}

impl Load {
    /// Creates the shared state. No client is running yet.
    pub fn new(listeners: Vec<ApiEndpoint>) -> Load {
        let load = Load {
            endpoints: listeners,
            clock: AtomicU64::new(1),
            names: AtomicU32::new(1),
            in_use: Mutex::default(),
            all: Mutex::default(),
            stop: AtomicBool::new(false),
            served: Mutex::default(),
            odd: Mutex::default(),
            tally: Tally::default(),
        };
        let first = (0..IN_USE).map(|_| load.another()).collect();
        *lock(&load.in_use) = first;
        load
    }

    fn another(&self) -> Arc<Register> {
        let mut all = lock(&self.all);
        let register = Arc::new(Register {
            cid: inline(all.len()),
            is_file: all.len() % 3 == 2,
            started: AtomicUsize::new(0),
            operations: Mutex::default(),
            local: Mutex::default(),
        });
        all.push(register.clone());
        register
    }

    /// Picks one of the registers in use, and replaces it with a new one once it has had enough operations.
    pub fn register(&self, dice: &mut Dice) -> Arc<Register> {
        let place = dice.below(IN_USE);
        let register = lock(&self.in_use)[place].clone();
        if register.started.fetch_add(1, Ordering::Relaxed) == OPERATIONS {
            let new = self.another();
            lock(&self.in_use)[place] = new;
        }
        register
    }

    /// Runs a client of one peer until [`Load::stop`].
    pub fn client(&self, number: u32, peer: usize, mut dice: Dice) {
        while !self.stop.load(Ordering::Relaxed) {
            let register = self.register(&mut dice);
            let planned = match dice.below(20) {
                0..=6 => PlannedCall::Pin,
                7..=10 => PlannedCall::Unpin,
                11..=17 => PlannedCall::Read,
                _ => PlannedCall::Local,
            };
            if !self.perform(number, peer, &register, planned) {
                std::thread::sleep(PAUSE);
            }
        }
    }

    /// Runs a client that has its CIDs to itself. It pins each one and unpins every second one. No checker is
    /// needed: whatever was acknowledged must hold at the end.
    pub fn keeper(&self, number: u32, peer: usize) {
        for turn in 0_u64.. {
            if self.stop.load(Ordering::Relaxed) {
                return;
            }
            let register = self.another();
            let pinned = self.perform(number, peer, &register, PlannedCall::Pin);
            let done = pinned && (turn % 2 == 0 || self.perform(number, peer, &register, PlannedCall::Unpin));
            std::thread::sleep(if done { KEEPER } else { PAUSE });
        }
    }

    /// Performs and records one operation. Returns whether it was answered.
    pub fn perform(&self, client: u32, peer: usize, register: &Register, planned: PlannedCall) -> bool {
        let name = if planned == PlannedCall::Pin { self.names.fetch_add(1, Ordering::Relaxed) } else { 0 };
        let cid = &register.cid;
        let is_file = register.is_file;
        let (method, path) = match planned {
            PlannedCall::Pin if is_file => (
                "POST",
                format!("/add?into=/&name={cid}&taken=replace&inline=true&raw-leaves=true&local=true"),
            ),
            PlannedCall::Unpin if is_file => ("DELETE", format!("/files/{cid}")),
            PlannedCall::Read if is_file => ("GET", format!("/files/{cid}?format=stat&consistency=strong")),
            PlannedCall::Local if is_file => ("GET", format!("/files/{cid}?format=stat")),
            PlannedCall::Pin => ("POST", format!("/pins/{cid}?name=v{name}")),
            PlannedCall::Unpin => ("DELETE", format!("/pins/{cid}")),
            PlannedCall::Read => ("GET", format!("/allocations/{cid}?consistency=strong")),
            PlannedCall::Local => ("GET", format!("/allocations/{cid}")),
        };
        let (call, asked) = (self.clock.fetch_add(1, Ordering::SeqCst), Instant::now());
        let answer = self.endpoints[peer].ask_with(
            method,
            &path,
            PATIENCE,
            (is_file && planned == PlannedCall::Pin).then(|| format!("v{name}")),
        );
        let (end, now) = (self.clock.fetch_add(1, Ordering::SeqCst), Instant::now());
        let operation = |what| Operation { client, call, end, what };
        let count = |counter: &AtomicUsize| counter.fetch_add(1, Ordering::Relaxed);
        let body = |answer: &Answer| serde_json::from_slice::<serde_json::Value>(&answer.body).ok();
        let seen = match answer {
            Ok(answer) if answer.status == 200 => {
                let value = body(&answer).and_then(|b| {
                    if is_file {
                        content_of(&b)
                    } else {
                        b["name"].as_str().map(str::to_owned)
                    }
                });
                let shown = value.and_then(|value| value.strip_prefix('v')?.parse().ok());
                if shown.is_none() || planned == PlannedCall::Pin && shown != Some(name) {
                    lock(&self.odd).push(format!("{method} {path}: {}", answer.text()));
                    return false;
                }
                shown
            }
            Ok(answer)
                if answer.status == 404
                    && planned != PlannedCall::Pin
                    && answer.text().contains(if is_file {
                        "no file or folder"
                    } else {
                        "not part of the pinset"
                    }) =>
            {
                None
            }
            Ok(answer) if answer.status < 500 && !(is_file && answer.status == 409) => {
                let message = format!("{method} {path}: {} {}", answer.status, answer.text());
                lock(&self.odd).push(message);
                return false;
            }
            Err(Silence::Closed) => return false,
            unanswered => {
                count(if unanswered.is_ok() { &self.tally.refused } else { &self.tally.cut });
                let what = match planned {
                    PlannedCall::Pin => OperationKind::MaybePin(name),
                    PlannedCall::Unpin => OperationKind::MaybeUnpin,
                    PlannedCall::Read | PlannedCall::Local => return false,
                };
                count(&self.tally.unanswered);
                lock(&register.operations).push(operation(what));
                return false;
            }
        };
        let what = match planned {
            PlannedCall::Pin => OperationKind::Pin(name),
            PlannedCall::Unpin => OperationKind::Unpin(seen),
            PlannedCall::Read => OperationKind::Read(seen),
            PlannedCall::Local => {
                count(&self.tally.local);
                lock(&register.local).push(operation(OperationKind::Read(seen)));
                return true;
            }
        };
        count(&self.tally.answered);
        lock(&register.operations).push(operation(what));
        if planned != PlannedCall::Read {
            lock(&self.served).push((asked, now));
        }
        true
    }

    /// The time from `since` to the first acknowledgement of a write that was sent after `since`.
    pub fn next_write(&self, since: Instant) -> Option<Duration> {
        let served = lock(&self.served);
        let lately = served.iter().rev().take_while(|(_, end)| *end >= since);
        lately.filter(|(asked, _)| *asked >= since).map(|(_, end)| *end - since).min()
    }

    /// The longest time without an acknowledged write, and the number of acknowledged writes.
    pub fn longest_gap(&self) -> (Duration, usize) {
        let mut ends: Vec<Instant> = lock(&self.served).iter().map(|(_, end)| *end).collect();
        ends.sort_unstable();
        (ends.windows(2).map(|w| w[1] - w[0]).max().unwrap_or_default(), ends.len())
    }

    /// Tells the clients to stop after their current request.
    pub fn stop(&self) {
        self.stop.store(true, Ordering::Relaxed);
    }

    /// All registers, including the retired ones.
    pub fn registers(&self) -> Vec<Arc<Register>> {
        lock(&self.all).clone()
    }

    /// Answers that no peer should have given.
    pub fn odd(&self) -> Vec<String> {
        lock(&self.odd).clone()
    }
}

/// The local reads that saw a name whose write had not begun by the time the read ended.
pub fn from_nowhere(history: &[Operation], local: &[Operation]) -> Vec<Operation> {
    let written = |read: &Operation, name| {
        let by = |o: &&Operation| matches!(o.what, OperationKind::Pin(n) | OperationKind::MaybePin(n) if n == name);
        history.iter().find(by).is_some_and(|write| write.call < read.end)
    };
    let bad =
        |read: &&Operation| matches!(read.what, OperationKind::Read(Some(name)) if !written(read, name));
    local.iter().filter(bad).copied().collect()
}
