//! One call, seen from either end.

use super::frame::{Frame, FrameChannel, WireError};
use super::{IDLE_LIMIT, PROTOCOL};
use crate::errors;
use bytes::Bytes;
use libp2p::PeerId;
use parking_lot::Mutex;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::{boxed, Timer};
use serde::{de::DeserializeOwned, Serialize};
use std::future::{poll_fn, Future};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

/// Buffered output is flushed automatically at this size.
const FLUSH_AT: usize = 64 << 10;
/// After a failed send, how long to wait for an error that the remote end may have sent.
const REMOTE_ERROR_WAIT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CallSide {
    Caller,
    Callee,
}

/// Only one task uses the channel, so the lock is never contended. It lets the handler and the cancellation
/// watcher share the channel.
pub(super) type SharedChannel = Arc<Mutex<FrameChannel>>;

/// Hides the type of a message, so that the code that sends it is compiled once.
pub(super) type FrameWriter<'a> = dyn Fn(&mut FrameChannel) -> Result<(), WireError> + Sync + 'a;

pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8], peer: PeerId, method: &str) -> Result<T> {
    postcard::from_bytes(bytes).map_err(|_| invalid_message(peer, method))
}

fn invalid_message(peer: PeerId, method: &str) -> Error {
    Error::corrupt(format!(
        "peer {peer} sent an invalid message in the call \"{method}\"; it may run another version of pinfold"
    ))
}

/// One call, seen from either end.
///
/// Sent values are buffered, and flushed at 64 KiB, when this end receives or finishes, when the handler
/// returns, or on [`Call::flush`]. A caller that drops its call cancels it: it must receive until the end
/// (`None`) if it cares about the outcome. A handler's future is dropped at its next await when the caller
/// gives up.
pub struct Call {
    peer: PeerId,
    method: String,
    end: CallSide,
    channel: SharedChannel,
    idle: Duration,
    /// This end has sent its end mark.
    finished: bool,
    /// How the far end finished.
    outcome: Option<Result<()>>,
}

impl Call {
    pub(super) fn new(peer: PeerId, method: String, end: CallSide, channel: SharedChannel) -> Call {
        Call { peer, method, end, channel, idle: IDLE_LIMIT, finished: false, outcome: None }
    }

    pub fn peer(&self) -> PeerId {
        self.peer
    }

    pub fn method(&self) -> &str {
        &self.method
    }

    /// Changes the idle limit of this call: no frame for this long ends it.
    pub fn set_idle(&mut self, limit: Duration) {
        self.idle = limit;
    }

    /// Sends a value as one frame, waiting for the other end to keep up (bounded by the idle timeout).
    pub async fn send<T: Serialize + Sync>(&mut self, value: &T) -> Result<()> {
        self.send_with(&|channel| channel.push_value(value)).await
    }

    pub(super) async fn send_with(&mut self, write: &FrameWriter<'_>) -> Result<()> {
        self.may_send()?;
        if self.must_flush() {
            self.flush().await?;
        }
        self.push(write)?;
        self.flush_if_full().await
    }

    /// Sends raw bytes as one frame; a large body is not copied.
    pub async fn send_bytes(&mut self, bytes: Bytes) -> Result<()> {
        self.may_send()?;
        if self.must_flush() {
            self.flush().await?;
        }
        self.push(|channel| channel.push_bytes(bytes))?;
        self.flush_if_full().await
    }

    pub async fn flush(&mut self) -> Result<()> {
        let channel = self.channel.clone();
        let flushed = self.within_idle("sending to", |cx| channel.lock().poll_flush(cx)).await?;
        match flushed {
            Ok(()) => Ok(()),
            Err(error) => Err(self.reason(error).await),
        }
    }

    /// Receives the next value. Returns `None` if the other end finished successfully, or its error if it
    /// failed.
    pub async fn recv<T: DeserializeOwned>(&mut self) -> Result<Option<T>> {
        let Some(bytes) = self.recv_bytes().await? else { return Ok(None) };
        decode(&bytes, self.peer, &self.method).map(Some)
    }

    /// Receives the next frame as raw bytes, without copying a large body.
    pub async fn recv_bytes(&mut self) -> Result<Option<Bytes>> {
        if !self.finished && self.channel.lock().pending() > 0 {
            self.flush().await?;
        }
        if let Some(outcome) = &self.outcome {
            return outcome.clone().map(|()| None);
        }
        let channel = self.channel.clone();
        let frame = self.within_idle("waiting for", |cx| channel.lock().poll_frame(cx)).await?;
        match frame {
            Ok(Frame::Data(bytes)) => Ok(Some(bytes)),
            Ok(Frame::End(outcome)) => {
                self.outcome = Some(outcome.clone());
                outcome.map(|()| None)
            }
            Err(error) => Err(self.describe(error)),
        }
    }

    /// Receives a value that must be there.
    pub async fn need<T: DeserializeOwned>(&mut self) -> Result<T> {
        decode(&self.need_bytes().await?, self.peer, &self.method)
    }

    pub(super) async fn need_bytes(&mut self) -> Result<Bytes> {
        self.recv_bytes().await?.ok_or_else(|| {
            Error::corrupt(format!(
                "peer {} ended the call \"{}\" too early; it may run another version of pinfold",
                self.peer, self.method
            ))
        })
    }

    /// Says that no more frames come from this end (caller side).
    #[boxed]
    pub async fn finish(&mut self) -> Result<()> {
        if self.finished {
            return Ok(());
        }
        if self.must_flush() {
            self.flush().await?;
        }
        self.finished = true;
        self.channel.lock().push_end(&Ok(()));
        let channel = self.channel.clone();
        match self.within_idle("sending to", |cx| channel.lock().poll_flush(cx)).await? {
            // A callee may answer and hang up without waiting for the end mark. Receiving tells how the call
            // has ended.
            Ok(()) | Err(WireError::Gone) => Ok(()),
            Err(error) => Err(self.describe(error)),
        }
    }

    /// Ends the callee's side with the handler's result.
    pub(super) async fn end(&mut self, result: &Result<()>) -> Result<()> {
        if self.must_flush() {
            self.flush().await?;
        }
        self.finished = true;
        self.channel.lock().push_end(result);
        self.flush().await
    }

    fn must_flush(&self) -> bool {
        self.channel.lock().must_flush()
    }

    fn may_send(&self) -> Result<()> {
        if self.finished {
            return Err(Error::internal(format!(
                "the call \"{}\" was finished; nothing can be sent after that",
                self.method
            )));
        }
        Ok(())
    }

    fn push(&self, push: impl FnOnce(&mut FrameChannel) -> Result<(), WireError>) -> Result<()> {
        push(&mut self.channel.lock()).map_err(|error| self.describe(error))
    }

    async fn flush_if_full(&mut self) -> Result<()> {
        if self.channel.lock().pending() >= FLUSH_AT {
            self.flush().await?;
        }
        Ok(())
    }

    /// Polls until ready, but not longer than the idle limit. A timer is only made when there is a wait.
    async fn within_idle<T>(
        &self,
        doing: &str,
        mut poll: impl FnMut(&mut Context<'_>) -> Poll<T>,
    ) -> Result<T> {
        let mut timer: Option<Timer> = None;
        poll_fn(|cx| {
            if let Poll::Ready(value) = poll(cx) {
                return Poll::Ready(Some(value));
            }
            let timer = timer.get_or_insert_with(|| Timer::after(self.idle));
            Pin::new(timer).poll(cx).map(|_| None)
        })
        .await
        .ok_or_else(|| {
            Error::timeout(format!(
                "{doing} peer {} in the call \"{}\": no progress for {:?}",
                self.peer, self.method, self.idle
            ))
        })
    }

    /// Explains a failed send, using the error that the remote end sent before it hung up, if any.
    #[boxed]
    async fn reason(&mut self, error: WireError) -> Error {
        if self.end == CallSide::Callee || self.outcome.is_some() || !matches!(error, WireError::Gone) {
            return self.describe(error);
        }
        let channel = self.channel.clone();
        let end_mark = poll_fn(|cx| loop {
            match channel.lock().poll_frame(cx) {
                Poll::Ready(Ok(Frame::Data(_))) => {}
                Poll::Ready(Ok(Frame::End(outcome))) => return Poll::Ready(Ok(outcome)),
                Poll::Ready(Err(better)) => return Poll::Ready(Err(better)),
                Poll::Pending => return Poll::Pending,
            }
        });
        let heard = smol::future::or(end_mark, async {
            Timer::after(REMOTE_ERROR_WAIT).await;
            Err(error)
        })
        .await;
        match heard {
            Ok(outcome) => {
                self.outcome = Some(outcome.clone());
                outcome.err().unwrap_or_else(|| {
                    Error::cancelled(format!(
                        "peer {} ended the call \"{}\" before everything was sent",
                        self.peer, self.method
                    ))
                })
            }
            Err(error) => self.describe(error),
        }
    }

    fn describe(&self, error: WireError) -> Error {
        let (peer, method) = (self.peer, &self.method);
        match error {
            WireError::Gone if self.end == CallSide::Callee => {
                Error::cancelled(format!("peer {peer} cancelled the call \"{method}\""))
            }
            WireError::Gone => Error::unavailable(format!(
                "the connection to peer {peer} was closed during the call \"{method}\"; try again"
            )),
            WireError::Io(error) => {
                errors::stream(peer, PROTOCOL, &format!("in the call \"{method}\" with"), &error)
            }
            WireError::Format(reason) => Error::corrupt(format!(
                "peer {peer} does not follow the protocol in the call \"{method}\": {reason}"
            )),
            WireError::Value(error) => error,
        }
    }
}
