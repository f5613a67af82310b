//! Calls between peers, over one stream per call.
//!
//! A call ([`Method`]) is: its name, then request frames from the caller, then response frames from the
//! callee, then an end mark with success or an [`Error`]. Frames are length-prefixed with [`MAX_FRAME`];
//! bodies are postcard. The protocol name carries the version. Authorisation is decided before the first
//! frame is handed to a handler: [`MethodAccess::Members`] calls are refused to anyone who is not in the
//! member list. Dropping either end cancels the call.
//!
//! A call to ourselves runs through the same code, over an in-memory pipe.

mod call;
mod frame;
#[cfg(feature = "testing")]
#[path = "../../tests/fuzz/targets/rpc_frames.rs"]
pub mod fuzz;
mod method;
mod pipe;

pub use call::Call;
pub use method::{Bidirectional, HandlerRegistry, Method, ResponseSink, ResponseStream, StreamOf};

use super::lanes::Lane;
use super::{Host, Stream};
use async_trait::async_trait;
use call::CallSide;
use frame::{FrameChannel, FrameTransport};
use libp2p::PeerId;
use parking_lot::{Mutex, RwLock};
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::Timer;
use pinfold_base::runtime::{self, boxed};
use std::collections::HashMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

pub const PROTOCOL: &str = "/pinfold/rpc/1";
/// Largest frame, bytes (a block of 2 MiB plus its envelope fits).
pub const MAX_FRAME: usize = 4 << 20;
/// A call that makes no progress for this long fails, unless [`Call::set_idle`] changes the limit.
pub const IDLE_LIMIT: Duration = Duration::from_secs(30);
/// How long a caller may take to say which method it calls.
const METHOD_LIMIT: Duration = Duration::from_secs(10);
/// Maximum calls being refused with an error at one time. Further calls are dropped silently.
const REFUSALS: usize = 64;

/// Who may call a method.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MethodAccess {
    /// Any peer that knows the secret.
    Open,
    Members,
    /// Members other than witnesses.
    Holders,
}

/// Decides who is a member; given by the daemon, backed by the replicated membership.
pub trait Membership: Send + Sync + 'static {
    /// Whether this peer is a member now.
    fn is_member(&self, peer: &PeerId) -> bool;
    /// Whether this member only votes.
    fn is_witness(&self, _peer: &PeerId) -> bool {
        false
    }
    /// Whether this peer is still starting, so that an unknown method may yet be registered.
    fn is_starting(&self) -> bool {
        false
    }
}

#[async_trait]
trait Handler: Send + Sync + 'static {
    /// Reads from the call, writes to it; the result becomes the end mark.
    async fn handle(&self, call: &mut Call) -> Result<()>;
}

/// How many calls this peer serves at once.
#[derive(Clone, Copy, Debug)]
pub struct CallLimits {
    pub per_peer: usize,
    pub total: usize,
}

impl Default for CallLimits {
    fn default() -> Self {
        CallLimits { per_peer: 256, total: 2048 }
    }
}

struct RegisteredMethod {
    access: MethodAccess,
    handler: Arc<dyn Handler>,
}

/// Running calls, for the limits.
#[derive(Default)]
struct RunningCalls {
    total: usize,
    by_peer: HashMap<PeerId, usize>,
    refusals: usize,
}

struct Inner {
    host: Host,
    members: Arc<dyn Membership>,
    limits: CallLimits,
    methods: RwLock<HashMap<&'static str, RegisteredMethod>>,
    running: Mutex<RunningCalls>,
}

#[derive(Clone)]
pub struct Rpc {
    inner: Arc<Inner>,
}

/// The right to run one call; given back on drop.
struct CallPermit {
    inner: Arc<Inner>,
    peer: PeerId,
}

impl CallPermit {
    fn take(inner: &Arc<Inner>, peer: PeerId) -> Result<CallPermit> {
        let limits = inner.limits;
        let mut running = inner.running.lock();
        if running.total >= limits.total {
            return Err(Error::unavailable(format!(
                "peer {} is already serving {} calls, its limit; try again later",
                inner.host.peer_id(),
                limits.total
            )));
        }
        let of_peer = running.by_peer.entry(peer).or_default();
        if *of_peer >= limits.per_peer {
            return Err(Error::unavailable(format!(
                "peer {} is already serving {} calls of peer {peer}, the limit for one peer; try again later",
                inner.host.peer_id(),
                limits.per_peer
            )));
        }
        *of_peer += 1;
        running.total += 1;
        Ok(CallPermit { inner: inner.clone(), peer })
    }
}

impl Drop for CallPermit {
    fn drop(&mut self) {
        let mut running = self.inner.running.lock();
        running.total -= 1;
        if let Some(of_peer) = running.by_peer.get_mut(&self.peer) {
            *of_peer -= 1;
            if *of_peer == 0 {
                running.by_peer.remove(&self.peer);
            }
        }
    }
}

impl Rpc {
    /// Starts serving on the host, with [`CallLimits::default`].
    pub fn start(host: Host, members: Arc<dyn Membership>) -> Result<Rpc> {
        Rpc::start_with(host, members, CallLimits::default())
    }

    pub fn start_with(host: Host, members: Arc<dyn Membership>, limits: CallLimits) -> Result<Rpc> {
        host.accept_bulk()?;
        let incoming = host.accept(PROTOCOL)?;
        let inner = Inner { host, members, limits, methods: RwLock::default(), running: Mutex::default() };
        let inner = Arc::new(inner);
        let serving = inner.clone();
        runtime::spawn(async move {
            while let Ok((peer, stream)) = incoming.recv().await {
                Inner::admit(&serving, peer, stream);
            }
        })
        .detach();
        Ok(Rpc { inner })
    }

    pub fn host(&self) -> &Host {
        &self.inner.host
    }

    /// Registering a name twice is a bug, and panics in debug builds.
    fn register(&self, method: &'static str, access: MethodAccess, handler: Arc<dyn Handler>) {
        let mut methods = self.inner.methods.write();
        let before = methods.insert(method, RegisteredMethod { access, handler });
        debug_assert!(before.is_none(), "the method {method} is registered twice");
    }

    /// Opens a call. `limit` is for opening; afterwards the idle limit applies.
    #[boxed]
    async fn begin(&self, peer: PeerId, method: &'static str, lane: Lane, limit: Duration) -> Result<Call> {
        let wire = if peer == self.inner.host.peer_id() {
            let (ours, theirs) = pipe::pipe();
            match CallPermit::take(&self.inner, peer) {
                Ok(permit) => runtime::spawn(serve(permit, FrameTransport::Local(theirs))).detach(),
                Err(error) => return Err(error),
            }
            FrameTransport::Local(ours)
        } else {
            let stream = Box::pin(self.inner.host.open_in(lane, peer, PROTOCOL, limit)).await;
            FrameTransport::Net(Box::new(stream.map_err(|error| {
                Error::new(error.kind(), format!("calling \"{method}\": {}", error.message()))
            })?))
        };
        let mut channel = FrameChannel::new(wire);
        let pushed = channel.push_method(method);
        debug_assert!(pushed.is_ok(), "the method name {method} is too long");
        Ok(Call::new(peer, method.to_owned(), CallSide::Caller, Arc::new(Mutex::new(channel))))
    }
}

impl Inner {
    /// Serves a stream, or refuses it if there are too many calls.
    fn admit(inner: &Arc<Inner>, peer: PeerId, stream: Stream) {
        let wire = FrameTransport::Net(Box::new(stream));
        match CallPermit::take(inner, peer) {
            Ok(permit) => runtime::spawn(serve(permit, wire)).detach(),
            Err(error) => {
                {
                    let mut running = inner.running.lock();
                    if running.refusals >= REFUSALS {
                        return;
                    }
                    running.refusals += 1;
                }
                let inner = inner.clone();
                runtime::spawn(async move {
                    let mut call = callee(peer, "", wire);
                    call.set_idle(METHOD_LIMIT);
                    let _ = call.end(&Err(error)).await;
                    inner.running.lock().refusals -= 1;
                })
                .detach();
            }
        }
    }

    fn find(&self, peer: PeerId, method: &str) -> Result<Arc<dyn Handler>> {
        let methods = self.methods.read();
        let ourselves = self.host.peer_id();
        let Some(found) = methods.get(method) else {
            if self.members.is_starting() {
                return Err(Error::unavailable(format!(
                    "peer {ourselves} is still starting and does not answer the call \"{method}\" yet; try again"
                )));
            }
            return Err(Error::version(format!(
                "peer {ourselves} does not know the call \"{method}\"; it runs another version of pinfold: update the older one"
            )));
        };
        // Calls to ourselves skip the membership check.
        if found.access != MethodAccess::Open && peer != ourselves && !self.members.is_member(&peer) {
            return Err(Error::forbidden(format!(
                "peer {peer} is not a member of the cluster, so peer {ourselves} refuses the call \"{method}\"; join first"
            )));
        }
        if found.access == MethodAccess::Holders && self.members.is_witness(&peer) {
            return Err(Error::forbidden(format!(
                "peer {peer} is a witness, which only votes, so peer {ourselves} refuses the call \"{method}\"; use \
                 another board"
            )));
        }
        Ok(found.handler.clone())
    }
}

fn callee(peer: PeerId, method: &str, wire: FrameTransport) -> Call {
    Call::new(peer, method.to_owned(), CallSide::Callee, Arc::new(Mutex::new(FrameChannel::new(wire))))
}

/// Serves one call from its first byte to its end mark.
async fn serve(permit: CallPermit, wire: FrameTransport) {
    let (inner, peer) = (&permit.inner, permit.peer);
    let channel = Arc::new(Mutex::new(FrameChannel::new(wire)));
    let method =
        smol::future::or(async { Some(poll_fn(|cx| channel.lock().poll_method(cx)).await) }, async {
            Timer::after(METHOD_LIMIT).await;
            None
        })
        .await;
    let method = match method {
        Some(Ok(method)) => method,
        // The caller hung up or sent garbage, so there is no point in replying.
        Some(Err(error)) => {
            return log::debug!("peer {peer} started a call without naming a method: {error:?}")
        }
        None => {
            return log::debug!("peer {peer} started a call without naming a method within {METHOD_LIMIT:?}")
        }
    };
    let mut call = Call::new(peer, method, CallSide::Callee, channel.clone());
    let result = match inner.find(peer, call.method()) {
        Err(error) => Err(error),
        Ok(handler) => {
            let gone = Error::cancelled(format!("peer {peer} cancelled the call \"{}\"", call.method()));
            // The handler is polled first, so the watcher only reads when the handler waits for something.
            let watcher = async {
                poll_fn(|cx| channel.lock().poll_watch(cx)).await;
                Err(gone)
            };
            smol::future::or(handler.handle(&mut call), watcher).await
        }
    };
    if let Err(error) = &result {
        log::debug!("the call \"{}\" of peer {peer} failed: {error}", call.method());
    }
    let _ = call.end(&result).await;
    // Dropping the stream without closing it sends a reset after the end mark. That unblocks a caller that is
    // still sending, and it can still read what we sent before.
}
