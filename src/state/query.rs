//! Reading the pins: one, a page, all of them.
//!
//! [`PinReader`] is a cheap handle to the store. Lists are read in pages of [`PAGE`] rows, each in its own
//! read transaction, so a slow client never holds one open. If pins change meanwhile, the list shows each pin
//! at most once, in key order, as it was at some point during the read. The reader must never hold all pins
//! in memory or block the executor (`stream` uses `runtime::unblock`).

use super::pin::Pin;
use super::tree::Tree;
use crate::store::{StateStore, Table};
use cid::Cid;
use futures::stream::{self, BoxStream, StreamExt as _};
use pinfold_base::advice::here;
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_base::runtime;
use std::collections::VecDeque;
use std::sync::Arc;

/// Rows per read transaction.
pub const PAGE: usize = 1_000;

/// Checks that the pin matches its key, because database pages have no checksums.
fn check_key(pin: Pin, key: &[u8]) -> Result<Pin> {
    if cid::key(&pin.cid) == key {
        return Ok(pin);
    }
    Err(Error::corrupt(here(format!(
        "the record of pin {} is stored under another pin's name: the state on this disk is damaged; `pinfold state \
         check` says what to do",
        pin.cid
    ))))
}

#[derive(Clone)]
pub struct PinReader {
    store: Arc<dyn StateStore>,
}

impl PinReader {
    pub fn new(store: Arc<dyn StateStore>) -> Self {
        PinReader { store }
    }

    pub fn tree(&self) -> Tree {
        Tree(self.store.clone())
    }

    /// One pin, `None` when it is not part of the pinset.
    pub fn get(&self, cid: &Cid) -> Result<Option<Pin>> {
        let key = cid::key(cid);
        let record = self.store.get(Table::Pins, &key)?;
        record.map(|bytes| Pin::decode(&bytes).and_then(|pin| check_key(pin, &key)).context(cid)).transpose()
    }

    /// At most `limit` pins after `after` (`None`: from the start), in key order.
    pub fn page(&self, after: Option<&Cid>, limit: usize) -> Result<Vec<Pin>> {
        let after = after.map(Cid::to_bytes);
        let rows = self.store.scan(Table::Pins, after.as_deref(), limit)?;
        rows.iter().map(|(key, record)| check_key(Pin::decode(record)?, key)).collect()
    }

    /// How many there are, without touching the disk.
    pub fn count(&self) -> u64 {
        self.store.count(Table::Pins)
    }

    /// All pins, read page by page as the iterator advances. Blocks: not for the executor.
    pub fn iter(&self) -> PinIter {
        PinIter { pins: self.clone(), page: VecDeque::new(), after: None, done: false }
    }

    /// All pins for asynchronous code; each page is read on the blocking pool, while the one before is used.
    pub fn stream(&self) -> BoxStream<'static, Result<Pin>> {
        // The last item of the stream may be an error.
        let pages = self.pages(PAGE / 2, |page| page).map(|page| match page {
            Ok(page) => page.into_iter().map(Ok).collect(),
            Err(error) => vec![Err(error)],
        });
        pages.flat_map(stream::iter).boxed()
    }

    /// Streams the result of `make` for each page of `rows` pins. Runs on the blocking pool, one page ahead
    /// of the consumer.
    pub fn pages<T: Send + 'static>(
        &self,
        rows: usize,
        make: impl Fn(Vec<Pin>) -> T + Clone + Send + 'static,
    ) -> BoxStream<'static, Result<T>> {
        let pins = self.clone();
        let read = move |after: Option<Cid>| {
            let (pins, make) = (pins.clone(), make.clone());
            let work = move || {
                let page = pins.page(after.as_ref(), rows)?;
                let last = page.last().filter(|_| page.len() == rows).map(|last| last.cid);
                Ok::<_, Error>((make(page), last))
            };
            runtime::spawn(runtime::unblock(work))
        };
        let first = read(None);
        let pages = stream::unfold((Some(first), read), |(page, read)| async move {
            match page?.await {
                Ok((made, last)) => {
                    let next = last.map(|last| read(Some(last)));
                    Some((Ok(made), (next, read)))
                }
                Err(error) => Some((Err(error), (None, read))),
            }
        });
        pages.boxed()
    }
}

impl IntoIterator for &PinReader {
    type Item = Result<Pin>;
    type IntoIter = PinIter;
    fn into_iter(self) -> PinIter {
        self.iter()
    }
}

/// All pins, in key order. Ends after the first error.
pub struct PinIter {
    pins: PinReader,
    page: VecDeque<Pin>,
    after: Option<Cid>,
    done: bool,
}

impl Iterator for PinIter {
    type Item = Result<Pin>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.page.is_empty() && !self.done {
            match self.pins.page(self.after.as_ref(), PAGE) {
                Ok(page) => {
                    self.done = page.len() < PAGE;
                    self.after = page.last().map(|pin| pin.cid).or(self.after);
                    self.page = page.into();
                }
                Err(error) => {
                    self.done = true;
                    return Some(Err(error));
                }
            }
        }
        self.page.pop_front().map(Ok)
    }
}
