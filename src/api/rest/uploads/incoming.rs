//! The state of one resumable upload: the waiting import, the offset, and eventually the result.
//!
//! One request at a time feeds the import. A newer request preempts an older one, which may be stuck on a
//! dead connection that the server has not noticed yet.

use super::answer::BufferedResponse;
use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use parking_lot::Mutex;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::{self, Timer};
use smol::lock::OnceCell;
use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

/// How many chunks may be queued for the import.
const READS_AHEAD: usize = 4;
/// How often a busy upload is checked for having become idle.
const BUSY_POLL_INTERVAL: Duration = Duration::from_secs(10);

/// How a piece ended.
pub(super) enum ChunkOutcome {
    Whole,
    /// The piece does not start at the current offset.
    Elsewhere,
    /// Another request interrupted it.
    GaveWay,
    /// The request body failed.
    Broken(Error),
}

pub(super) struct Upload {
    length: u64,
    streamed: bool,
    /// A client of the tus protocol takes the full offset for success. One that sends a form asks for the result.
    pub(super) is_bare: bool,
    /// Bytes handed to the import so far.
    offset: AtomicU64,
    /// The import's input, locked by the request that feeds it; `None` once no more is needed.
    import: smol::lock::Mutex<Option<async_channel::Sender<Bytes>>>,
    /// Dropping this interrupts the piece in flight.
    turn: Mutex<Option<async_channel::Sender<Infallible>>>,
    pub(super) heard: Mutex<Instant>,
    answer: OnceCell<BufferedResponse>,
}

impl Upload {
    /// `streamed`: its answer is wanted line by line.
    pub(super) fn new(length: u64, streamed: bool, import: async_channel::Sender<Bytes>) -> Upload {
        Upload {
            length,
            streamed,
            is_bare: false,
            offset: AtomicU64::new(0),
            // An empty file has no pieces.
            import: smol::lock::Mutex::new((length > 0).then_some(import)),
            turn: Mutex::default(),
            heard: Mutex::new(Instant::now()),
            answer: OnceCell::new(),
        }
    }

    pub(super) fn length(&self) -> u64 {
        self.length
    }

    pub(super) fn is_streamed(&self) -> bool {
        self.streamed
    }

    pub(super) fn offset(&self) -> u64 {
        self.offset.load(Ordering::Acquire)
    }

    /// Interrupts the piece in flight.
    pub(super) fn interrupt(&self) {
        drop(self.turn.lock().take());
    }

    /// Interrupts the piece in flight, and waits until the offset is stable.
    pub(super) async fn settle(&self) {
        self.interrupt();
        drop(self.import.lock().await);
    }

    /// Streams a piece into the import. `announced` is its declared length, or 0 if that is unknown.
    ///
    /// # Errors
    /// It is longer than what is left, or the import has failed.
    pub(super) async fn take(
        &self,
        from: u64,
        announced: u64,
        mut piece: impl Stream<Item = Result<Bytes>> + Unpin,
    ) -> Result<ChunkOutcome> {
        // The offset only grows. A late request from a dropped connection must not interrupt its successor.
        if from < self.offset() {
            return Ok(ChunkOutcome::Elsewhere);
        }
        let (turn, interrupted) = async_channel::bounded(1);
        drop(self.turn.lock().replace(turn));
        let mut import = self.import.lock().await;
        if from != self.offset() {
            return Ok(ChunkOutcome::Elsewhere);
        }
        self.fits(announced)?;
        loop {
            let Some(data) = unless(&interrupted, piece.next()).await else {
                return Ok(ChunkOutcome::GaveWay);
            };
            let data = match data {
                None => return Ok(ChunkOutcome::Whole),
                Some(Err(error)) => return Ok(ChunkOutcome::Broken(error)),
                Some(Ok(data)) => data,
            };
            let count = data.len() as u64;
            self.fits(count)?;
            if let Some(channel) = &*import {
                let Some(sent) = unless(&interrupted, channel.send(data)).await else {
                    return Ok(ChunkOutcome::GaveWay);
                };
                if sent.is_err() {
                    *import = None;
                }
            }
            if import.is_none() {
                // The import has ended: either it failed, or this data comes after the end of the form.
                let Some(answer) = unless(&interrupted, self.answered()).await else {
                    return Ok(ChunkOutcome::GaveWay);
                };
                if let Some(error) = answer.error() {
                    return Err(error.clone());
                }
            }
            // There must be no await between a successful send and this update, or cancellation could lose
            // the count.
            if self.offset.fetch_add(count, Ordering::AcqRel) + count == self.length {
                *import = None;
            }
            self.heard();
        }
    }

    /// Checks that `count` more bytes fit within the declared length.
    fn fits(&self, count: u64) -> Result<()> {
        let left = self.length - self.offset();
        if count <= left {
            return Ok(());
        }
        Err(Error::too_large(format!(
            "this part has too many bytes ({count}): the upload has a declared length of {}, with {left} left to send",
            self.length
        )))
    }

    /// The import's result. If all content has arrived, waits up to `limit` for it.
    pub(super) async fn answer(&self, limit: Duration) -> Option<&BufferedResponse> {
        if self.offset() < self.length {
            return self.answer.get();
        }
        let late = async {
            runtime::sleep(limit).await;
            None
        };
        smol::future::or(async { Some(self.answered().await) }, late).await
    }

    /// Once all of a bare file has arrived, waits until it is stored.
    pub(super) async fn confirm(&self) -> Result<()> {
        if !self.is_bare || self.offset() < self.length {
            return Ok(());
        }
        self.answered().await.error().cloned().map_or(Ok(()), Err)
    }

    /// Waits for the import's result without a time limit.
    pub(super) async fn answered(&self) -> &BufferedResponse {
        self.answer.wait().await
    }

    pub(super) fn close(&self, answer: BufferedResponse) {
        // Cancellation may race with the import's result; the first one wins.
        let _ = self.answer.set_blocking(answer);
        self.heard();
    }

    pub(super) fn heard(&self) {
        *self.heard.lock() = Instant::now();
    }

    /// Whether the upload is waiting for its client, and has not heard from it for `limit`.
    pub(super) fn is_silent(&self, limit: Duration) -> bool {
        let waits = || {
            let import = self.import.try_lock();
            import.is_some_and(|import| import.is_some() || self.answer.is_initialized())
        };
        self.heard.lock().elapsed() >= limit && waits()
    }

    pub(super) async fn until_silent(&self, limit: Duration) {
        while !self.is_silent(limit) {
            let left = limit.saturating_sub(self.heard.lock().elapsed());
            // A busy upload never counts as silent, so keep polling.
            Timer::after(left.max(BUSY_POLL_INTERVAL.min(limit))).await;
        }
    }
}

/// Runs `work`, or returns `None` as soon as `interrupted` is closed.
async fn unless<T>(
    interrupted: &async_channel::Receiver<Infallible>,
    work: impl Future<Output = T>,
) -> Option<T> {
    let interrupted = async {
        let _ = interrupted.recv().await;
        None
    };
    smol::future::or(interrupted, async { Some(work.await) }).await
}

/// Creates the channel that feeds an import of `length` bytes.
pub(super) fn channel(length: u64) -> (async_channel::Sender<Bytes>, UploadBody) {
    let (import, pieces) = async_channel::bounded(READS_AHEAD);
    (import, UploadBody { pieces: Box::pin(pieces), left: length })
}

/// All pieces of an upload as one body.
pub(super) struct UploadBody {
    pieces: Pin<Box<async_channel::Receiver<Bytes>>>,
    left: u64,
}

impl Stream for UploadBody {
    type Item = Result<Bytes>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes>>> {
        let next = futures::ready!(self.pieces.poll_next_unpin(cx));
        Poll::Ready(match next {
            Some(data) => {
                self.left = self.left.saturating_sub(data.len() as u64);
                Some(Ok(data))
            }
            // Closed before the declared length: a truncated upload must not pass for a complete one.
            None if self.left > 0 => {
                let left = std::mem::take(&mut self.left);
                Some(Err(Error::cancelled(format!("the upload was ended {left} bytes early"))))
            }
            None => None,
        })
    }
}
