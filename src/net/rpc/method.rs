//! Typed RPC methods. Caller and callee share one declaration.
//!
//! ```text
//! const CLOCK: Method<(), i64> = Method::of_members("cluster.clock", Duration::from_secs(2));
//! rpc.answers(cluster).one(&CLOCK, |cluster, caller, ()| …);      // callee
//! let theirs = rpc.ask(peer, &CLOCK, &()).await?;                 // caller
//! ```

use super::call::{decode, FrameWriter};
use super::{Call, Handler, MethodAccess, Rpc, PROTOCOL};
use crate::lanes::Lane;
use async_trait::async_trait;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, StreamExt as _};
use libp2p::PeerId;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::runtime::{self, boxed};
use serde::{de::DeserializeOwned, Serialize};
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

/// How long a call that is kept for the next request may stay unused.
const KEPT_CALL_IDLE: Duration = Duration::from_secs(120);

/// An RPC method: its name, access rule, time limits and message types. `Q` is the request. `A` is a single
/// response, a [`StreamOf`] responses, or [`Bidirectional`].
pub struct Method<Q, A> {
    pub(super) name: &'static str,
    access: MethodAccess,
    lane: Lane,
    limit: Duration,
    idle: Duration,
    types: PhantomData<fn(Q) -> A>,
}

/// A stream of responses. A request of `()` is not sent.
pub struct StreamOf<I>(PhantomData<I>);

/// Both ends send any messages, in any order.
pub struct Bidirectional;

impl<Q, A> Clone for Method<Q, A> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<Q, A> Copy for Method<Q, A> {}

impl<Q, A> Method<Q, A> {
    /// A method for members. `limit` covers a whole unary call; for a streaming call, it applies to opening
    /// and to each pause.
    pub const fn of_members(name: &'static str, limit: Duration) -> Self {
        Method {
            name,
            access: MethodAccess::Members,
            lane: Lane::Control,
            limit,
            idle: limit,
            types: PhantomData,
        }
    }

    /// A call that changes something or reveals a secret, and is therefore refused to witnesses.
    pub const fn of_holders(name: &'static str, limit: Duration) -> Self {
        Method { access: MethodAccess::Holders, ..Self::of_members(name, limit) }
    }

    /// A method that any peer with the secret may call.
    pub const fn open(name: &'static str, limit: Duration) -> Self {
        Method { access: MethodAccess::Open, ..Self::of_members(name, limit) }
    }

    #[must_use]
    pub const fn within(self, limit: Duration) -> Self {
        Method { limit, idle: limit, ..self }
    }

    /// Sets a separate idle limit.
    #[must_use]
    pub const fn silent_for(self, idle: Duration) -> Self {
        Method { idle, ..self }
    }

    /// Uses the bulk connection, so that the call does not delay others.
    #[must_use]
    pub const fn bulk(self) -> Self {
        Method { lane: Lane::Bulk, ..self }
    }

    pub const fn name(&self) -> &'static str {
        self.name
    }
}

/// The responses of a streaming call.
pub struct ResponseStream<I> {
    call: Call,
    types: PhantomData<fn() -> I>,
}

impl<I: DeserializeOwned> ResponseStream<I> {
    /// The next response. Returns `None` if the callee finished successfully, or its error if it failed.
    pub async fn next(&mut self) -> Result<Option<I>> {
        self.call.recv().await
    }

    /// Converts to a stream that ends after the first error.
    pub fn stream(self) -> BoxStream<'static, Result<I>>
    where
        I: Send + 'static,
    {
        let items = stream::unfold(Some(self), |items| async move {
            let mut items = items?;
            match items.next().await.transpose()? {
                Ok(item) => Some((Ok(item), Some(items))),
                Err(error) => Some((Err(error), None)),
            }
        });
        items.boxed()
    }
}

/// Sends the responses of a streaming call.
pub struct ResponseSink<'a, I> {
    call: &'a mut Call,
    types: PhantomData<fn(I)>,
}

impl<I: Serialize + Sync> ResponseSink<'_, I> {
    pub fn peer(&self) -> PeerId {
        self.call.peer()
    }

    /// Sets how long the caller may take to accept a response.
    pub fn set_idle(&mut self, limit: Duration) {
        self.call.set_idle(limit);
    }

    /// Buffers a response, to be sent with those that follow.
    pub async fn send(&mut self, item: &I) -> Result<()> {
        self.call.send(item).await
    }

    /// Sends a response immediately.
    pub async fn send_now(&mut self, item: &I) -> Result<()> {
        self.call.send(item).await?;
        self.call.flush().await
    }
}

impl Rpc {
    /// One request, one answer. A call to ourselves works too, without the network. If the callee fails after
    /// sending its answer, the call returns that error.
    pub async fn ask<Q, A>(&self, peer: PeerId, method: &Method<Q, A>, request: &Q) -> Result<A>
    where
        Q: Serialize + Sync,
        A: DeserializeOwned,
    {
        let Method { name, access, lane, limit, idle, .. } = *method;
        let untyped = Method { name, access, lane, limit, idle, types: PhantomData };
        decode(&self.ask_untyped(peer, &untyped, &|channel| channel.push_value(request)).await?, peer, name)
    }

    #[boxed]
    async fn ask_untyped(
        &self,
        peer: PeerId,
        method: &Method<(), ()>,
        request: &FrameWriter<'_>,
    ) -> Result<Bytes> {
        let Method { name, limit, .. } = *method;
        runtime::timeout(limit, &format!("the call \"{name}\" to peer {peer}"), async {
            let mut call = self.open(peer, method).await?;
            call.send_with(request).await?;
            call.finish().await?;
            let answer = call.need_bytes().await?;
            while call.recv_bytes().await?.is_some() {}
            Ok(answer)
        })
        .await
        // Identify may have revealed the peer's version during the call, which gives a better message.
        .map_err(|error| match error.kind() {
            Kind::Version => self.host().inner.shared.mismatch(peer, PROTOCOL).unwrap_or(error),
            _ => error,
        })
    }

    /// Like [`Rpc::ask`], but reuses the call in `kept`, which saves opening a stream. Only for idempotent
    /// requests: one that fails on a kept call is sent again on a new one.
    pub async fn ask_again<Q, A>(
        &self,
        peer: PeerId,
        method: &Method<Q, A>,
        request: &Q,
        kept: &mut Option<Call>,
    ) -> Result<A>
    where
        Q: Serialize + Sync,
        A: DeserializeOwned,
    {
        let exchange = |mut call: Call| async move {
            call.send(request).await?;
            Ok((call.need().await?, call))
        };
        let Method { name, limit, .. } = *method;
        let before = kept.take();
        let (answer, call) = runtime::timeout(limit, &format!("the call \"{name}\" to peer {peer}"), async {
            if let Some(call) = before {
                if let Ok(done) = exchange(call).await {
                    return Ok(done);
                }
            }
            exchange(self.open(peer, method).await?).await
        })
        .await?;
        *kept = Some(call);
        Ok(answer)
    }

    /// One request, many answers.
    pub async fn each<Q, I>(
        &self,
        peer: PeerId,
        method: &Method<Q, StreamOf<I>>,
        request: &Q,
    ) -> Result<ResponseStream<I>>
    where
        Q: Serialize + Sync,
    {
        let mut call = self.open(peer, method).await?;
        if size_of::<Q>() > 0 {
            call.send(request).await?;
        }
        call.finish().await?;
        Ok(ResponseStream { call, types: PhantomData })
    }

    /// Opens a bidirectional call. The callee learns of it at the first flush.
    pub async fn open<Q, A>(&self, peer: PeerId, method: &Method<Q, A>) -> Result<Call> {
        let mut call = self.begin(peer, method.name, method.lane, method.limit).await?;
        call.set_idle(method.idle);
        Ok(call)
    }

    /// Returns a registry whose handlers all receive `with` as their context.
    pub fn answers<C: Clone + Send + Sync + 'static>(&self, with: C) -> HandlerRegistry<'_, C> {
        HandlerRegistry { rpc: self, with }
    }
}

/// Registers this peer's handlers.
pub struct HandlerRegistry<'r, C> {
    rpc: &'r Rpc,
    with: C,
}

type UnaryHandler<C, Q, A> = for<'c> fn(&'c C, PeerId, Q) -> BoxFuture<'c, Result<A>>;
type StreamingHandler<C, Q, I> = for<'c> fn(&'c C, Q, ResponseSink<'c, I>) -> BoxFuture<'c, Result<()>>;
type BidirectionalHandler<C> = for<'c> fn(&'c C, &'c mut Call) -> BoxFuture<'c, Result<()>>;

impl<C: Clone + Send + Sync + 'static> HandlerRegistry<'_, C> {
    /// Registers a unary handler, which receives the context, the caller and the request.
    pub fn one<Q, A>(&self, method: &Method<Q, A>, answer: UnaryHandler<C, Q, A>)
    where
        Q: DeserializeOwned + Send + 'static,
        A: Serialize + Send + Sync + 'static,
    {
        self.serve(method, AnswerOne(self.with.clone(), answer));
    }

    /// Like `one`, for any number of requests on one call: see [`Rpc::ask_again`].
    pub fn repeatedly<Q, A>(&self, method: &Method<Q, A>, answer: UnaryHandler<C, Q, A>)
    where
        Q: DeserializeOwned + Send + 'static,
        A: Serialize + Send + Sync + 'static,
    {
        self.serve(method, AnswerRepeatedly(self.with.clone(), answer));
    }

    pub fn each<Q, I>(&self, method: &Method<Q, StreamOf<I>>, answer: StreamingHandler<C, Q, I>)
    where
        Q: DeserializeOwned + Send + 'static,
        I: Serialize + Sync + 'static,
    {
        self.serve(method, AnswerMany(self.with.clone(), answer));
    }

    pub fn bidirectional(
        &self,
        method: &Method<Bidirectional, Bidirectional>,
        answer: BidirectionalHandler<C>,
    ) {
        self.serve(method, AnswerFreely(self.with.clone(), answer));
    }

    fn serve<Q, A>(&self, method: &Method<Q, A>, handler: impl Handler) {
        self.rpc.register(method.name, method.access, Arc::new(handler));
    }
}

struct AnswerOne<C, Q, A>(C, UnaryHandler<C, Q, A>);

#[async_trait]
impl<C, Q, A> Handler for AnswerOne<C, Q, A>
where
    C: Send + Sync + 'static,
    Q: DeserializeOwned + Send + 'static,
    A: Serialize + Send + Sync + 'static,
{
    async fn handle(&self, call: &mut Call) -> Result<()> {
        let request = call.need().await?;
        let answer = (self.1)(&self.0, call.peer(), request).await?;
        call.send(&answer).await
    }
}

struct AnswerRepeatedly<C, Q, A>(C, UnaryHandler<C, Q, A>);

#[async_trait]
impl<C, Q, A> Handler for AnswerRepeatedly<C, Q, A>
where
    C: Send + Sync + 'static,
    Q: DeserializeOwned + Send + 'static,
    A: Serialize + Send + Sync + 'static,
{
    async fn handle(&self, call: &mut Call) -> Result<()> {
        while let Some(request) = call.recv().await? {
            let answer = (self.1)(&self.0, call.peer(), request).await?;
            call.send(&answer).await?;
            call.set_idle(KEPT_CALL_IDLE);
        }
        Ok(())
    }
}

struct AnswerMany<C, Q, I>(C, StreamingHandler<C, Q, I>);

#[async_trait]
impl<C, Q, I> Handler for AnswerMany<C, Q, I>
where
    C: Send + Sync + 'static,
    Q: DeserializeOwned + Send + 'static,
    I: Serialize + Sync + 'static,
{
    async fn handle(&self, call: &mut Call) -> Result<()> {
        let request = match size_of::<Q>() {
            0 => postcard::from_bytes(&[])
                .map_err(|e| Error::internal(format!("cannot decode an empty request: {e}")))?,
            _ => call.need().await?,
        };
        (self.1)(&self.0, request, ResponseSink { call, types: PhantomData }).await
    }
}

struct AnswerFreely<C>(C, BidirectionalHandler<C>);

#[async_trait]
impl<C: Send + Sync + 'static> Handler for AnswerFreely<C> {
    async fn handle(&self, call: &mut Call) -> Result<()> {
        (self.1)(&self.0, call).await
    }
}
