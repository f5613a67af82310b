//! One upload between its pieces: an import that waits, how far it has come, and at last its answer.
//!
//! One request at a time feeds the import. A newer one takes its place at once: the older may hang on a connection that is
//! dead, which this side is the last to learn.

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

/// What a connection has read at once, so many times, may wait for the import.
const READS_AHEAD: usize = 4;
/// How often it is looked whether an import that is at work still is.
const AT_WORK: Duration = Duration::from_secs(10);

/// How a piece ended.
pub(super) enum ChunkOutcome {
    Whole,
    /// It does not begin where the upload goes on.
    Elsewhere,
    /// Another request goes on.
    GaveWay,
    /// The rest did not come.
    Broken(Error),
}

pub(super) struct Upload {
    length: u64,
    streamed: bool,
    /// What the import has been given.
    offset: AtomicU64,
    /// The way to the import, for one at a time; `None` when it needs no more.
    import: smol::lock::Mutex<Option<async_channel::Sender<Bytes>>>,
    /// Dropped, it ends the piece that is being taken.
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
            offset: AtomicU64::new(0),
            // Of an empty file there is nothing to come.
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

    /// Ends the piece that is being taken.
    pub(super) fn interrupt(&self) {
        drop(self.turn.lock().take());
    }

    /// The same, and waits until the offset stays what it is.
    pub(super) async fn settle(&self) {
        self.interrupt();
        drop(self.import.lock().await);
    }

    /// Gives a piece to the import, as far as it comes. `announced` is its length, as far as that is known.
    ///
    /// # Errors
    /// It is longer than what is left, or the import has failed.
    pub(super) async fn take(
        &self,
        from: u64,
        announced: u64,
        mut piece: impl Stream<Item = Result<Bytes>> + Unpin,
    ) -> Result<ChunkOutcome> {
        let (turn, over) = async_channel::bounded(1);
        drop(self.turn.lock().replace(turn));
        let mut import = self.import.lock().await;
        if from != self.offset() {
            return Ok(ChunkOutcome::Elsewhere);
        }
        self.fits(announced)?;
        loop {
            let Some(data) = unless(&over, piece.next()).await else { return Ok(ChunkOutcome::GaveWay) };
            let data = match data {
                None => return Ok(ChunkOutcome::Whole),
                Some(Err(error)) => return Ok(ChunkOutcome::Broken(error)),
                Some(Ok(data)) => data,
            };
            let count = data.len() as u64;
            self.fits(count)?;
            if let Some(way) = &*import {
                let Some(sent) = unless(&over, way.send(data)).await else {
                    return Ok(ChunkOutcome::GaveWay);
                };
                if sent.is_err() {
                    *import = None;
                }
            }
            if import.is_none() {
                // It is over: it has failed, or what still comes lies behind the end of the form.
                let Some(answer) = unless(&over, self.answered()).await else {
                    return Ok(ChunkOutcome::GaveWay);
                };
                if let Some(error) = answer.error() {
                    return Err(error.clone());
                }
            }
            // Nothing is waited for between the import's having it and this: a request may end at any wait.
            if self.offset.fetch_add(count, Ordering::AcqRel) + count == self.length {
                *import = None;
            }
            self.heard();
        }
    }

    /// Whether so many bytes more are not too many.
    fn fits(&self, count: u64) -> Result<()> {
        let left = self.length - self.offset();
        if count <= left {
            return Ok(());
        }
        Err(Error::too_large(format!(
            "{count} more bytes are too many: the upload was announced with {} bytes, of which {left} are missing",
            self.length
        )))
    }

    /// What the import has answered. When all content has come it is waited for, but not longer than `limit`.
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

    /// The same however long it takes.
    pub(super) async fn answered(&self) -> &BufferedResponse {
        self.answer.wait().await
    }

    pub(super) fn close(&self, answer: BufferedResponse) {
        // Who ends an upload may come before its import does.
        let _ = self.answer.set_blocking(answer);
        self.heard();
    }

    pub(super) fn heard(&self) {
        *self.heard.lock() = Instant::now();
    }

    /// Whether nobody has been at it for so long, although it waits for somebody.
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
            // At work it is not silent, however long that takes.
            Timer::after(left.max(AT_WORK.min(limit))).await;
        }
    }
}

/// What a future gives, or `None` as soon as it is over.
async fn unless<T>(over: &async_channel::Receiver<Infallible>, work: impl Future<Output = T>) -> Option<T> {
    let over = async {
        let _ = over.recv().await;
        None
    };
    smol::future::or(over, async { Some(work.await) }).await
}

/// The way into an import of so many bytes, and what it reads.
pub(super) fn way(length: u64) -> (async_channel::Sender<Bytes>, UploadBody) {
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
            // The end of a form is not the end of its upload: what came before must not pass for the whole.
            None if self.left > 0 => {
                let left = std::mem::take(&mut self.left);
                Some(Err(Error::cancelled(format!("the upload was ended {left} bytes early"))))
            }
            None => None,
        })
    }
}
