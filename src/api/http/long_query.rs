//! Queries too long for hyper: `ipfs pin rm` can put thousands of CIDs in one, and Kubo accepts 1 MiB.
//!
//! hyper accepts URIs of up to 65,534 bytes. So the [I/O layer](super::deadline_io) passes it the start of a
//! long query and attaches the rest to the request as a [`LongQuery`]. This happens before authentication, so
//! all connections of a server share a limited [`LineBudget`].

use hyper::http::request::Parts;
use pinfold_base::error::{Error, Result};
use std::borrow::Cow;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::Arc;

/// How many bytes of a request line hyper gets; the rest is diverted.
pub(super) const SHOWN: usize = 32 << 10;
/// Maximum length of a request line in bytes, as in Go's servers and hence Kubo.
const MAX_LINE: usize = 1 << 20;
/// Total bytes of long request lines that one server may buffer.
const TOTAL_BUDGET: usize = 8 * MAX_LINE;

/// The bytes still available for long request lines.
#[derive(Debug)]
pub(super) struct LineBudget(AtomicUsize);

impl LineBudget {
    pub(super) fn new() -> Arc<LineBudget> {
        Arc::new(LineBudget(AtomicUsize::new(TOTAL_BUDGET)))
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
    budget: Arc<LineBudget>,
}

impl LineTail {
    pub(super) fn new(budget: Arc<LineBudget>) -> LineTail {
        LineTail { text: Vec::new(), taken: 0, budget }
    }

    /// Appends bytes; returns false if the line limit or the budget is exceeded.
    pub(super) fn add(&mut self, bytes: &[u8]) -> bool {
        self.text.extend_from_slice(bytes);
        let fits = SHOWN + self.text.len() <= MAX_LINE && self.budget.take(bytes.len());
        self.taken += if fits { bytes.len() } else { 0 };
        fits
    }

    /// Returns the buffered bytes, so that hyper can reject the line.
    pub(super) fn give_up(mut self) -> Vec<u8> {
        std::mem::take(&mut self.text)
    }

    /// Splits the tail into the query and the remainder of the line.
    pub(super) fn end(mut self) -> (LongQuery, Vec<u8>) {
        let end = self.text.iter().position(|byte| !byte.is_ascii_graphic()).unwrap_or(self.text.len());
        let after = self.text.split_off(end);
        (LongQuery(Arc::new(self)), after)
    }
}

impl Drop for LineTail {
    fn drop(&mut self) {
        self.budget.0.fetch_add(self.taken, Ordering::Relaxed);
    }
}

/// The part of a request's query that is missing from its URI.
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

/// Checks that the URI contains the whole query, as it must for a request that is forwarded.
///
/// # Errors
/// [`pinfold_base::Kind::TooLarge`] if it does not.
pub fn must_be_whole(parts: &Parts) -> Result<()> {
    match parts.extensions.get::<LongQuery>() {
        Some(_) => Err(Error::too_large(format!(
            "this request has more than {SHOWN} bytes of arguments: pass fewer at a time, for example with xargs -n 100"
        ))),
        None => Ok(()),
    }
}
