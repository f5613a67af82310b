//! Queries too long for an address: `ipfs pin rm` names thousands of CIDs in one, and Kubo takes a mebibyte.
//!
//! hyper takes addresses of 65,534 bytes. So the [I/O layer](super::deadline_io) gives it the beginning of a longer query and takes the
//! rest out of the request line, which comes with the request as a [`LongQuery`]. All connections of a server together get a
//! limited [`LineBudget`] for that, because nobody has said yet who is asking.

use hyper::http::request::Parts;
use pinfold_base::error::{Error, Result};
use std::borrow::Cow;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::Arc;

/// Bytes of a request line that hyper gets; what is over is taken out.
pub(super) const SHOWN: usize = 32 << 10;
/// Longest request line, bytes: what Go's servers take, and so Kubo.
const LONGEST: usize = 1 << 20;
/// Bytes that one server holds of long request lines.
const ROOM: usize = 8 * LONGEST;

/// What is left for long request lines.
#[derive(Debug)]
pub(super) struct LineBudget(AtomicUsize);

impl LineBudget {
    pub(super) fn new() -> Arc<LineBudget> {
        Arc::new(LineBudget(AtomicUsize::new(ROOM)))
    }

    fn take(&self, bytes: usize) -> bool {
        self.0.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(bytes)).is_ok()
    }
}

/// The rest of a request line.
#[derive(Debug)]
pub(super) struct LineTail {
    text: Vec<u8>,
    taken: usize,
    room: Arc<LineBudget>,
}

impl LineTail {
    pub(super) fn new(room: Arc<LineBudget>) -> LineTail {
        LineTail { text: Vec::new(), taken: 0, room }
    }

    /// Adds some of it; false when that is too much.
    pub(super) fn add(&mut self, bytes: &[u8]) -> bool {
        self.text.extend_from_slice(bytes);
        let fits = SHOWN + self.text.len() <= LONGEST && self.room.take(bytes.len());
        self.taken += if fits { bytes.len() } else { 0 };
        fits
    }

    /// The whole rest, for hyper to refuse.
    pub(super) fn give_up(mut self) -> Vec<u8> {
        std::mem::take(&mut self.text)
    }

    /// Cuts the query from what follows it in the line, which is returned, too.
    pub(super) fn end(mut self) -> (LongQuery, Vec<u8>) {
        let end = self.text.iter().position(|byte| !byte.is_ascii_graphic()).unwrap_or(self.text.len());
        let after = self.text.split_off(end);
        (LongQuery(Arc::new(self)), after)
    }
}

impl Drop for LineTail {
    fn drop(&mut self) {
        self.room.0.fetch_add(self.taken, Ordering::Relaxed);
    }
}

/// What the address of a request lacks of its query.
#[derive(Clone, Debug)]
pub(super) struct LongQuery(Arc<LineTail>);

/// The query of a request, however long it is.
pub fn query(parts: &Parts) -> Cow<'_, str> {
    let shown = parts.uri.query().unwrap_or("");
    match parts.extensions.get::<LongQuery>() {
        Some(LongQuery(rest)) => Cow::Owned(shown.to_owned() + &String::from_utf8_lossy(&rest.text)),
        None => Cow::Borrowed(shown),
    }
}

/// Whether the address has all of the query, for what goes on to others.
///
/// # Errors
/// [`pinfold_base::Kind::TooLarge`] when it has not.
pub fn must_be_whole(parts: &Parts) -> Result<()> {
    match parts.extensions.get::<LongQuery>() {
        Some(_) => Err(Error::too_large(format!(
            "this request has more than {SHOWN} bytes of arguments: pass fewer at a time, for example with xargs -n 100"
        ))),
        None => Ok(()),
    }
}
