//! Aborts a response when the caller loses access to its content.

use super::{Response, ResponseBody};
use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt as _};
use http_body_util::BodyExt as _;
use hyper::body::{Body, Frame, SizeHint};
use pinfold_base::error::{Error, Result};
use pinfold_files::Files;
use pinfold_state::tree::Viewer;
use std::pin::Pin;
use std::task::{ready, Context, Poll};
use std::time::{Duration, Instant};

/// A check holds until the state changes, and at most this long, because links also expire.
const VALID_FOR: Duration = Duration::from_secs(1);
/// Tree searches may delay a download by this much, plus `1 / SEARCH_SHARE` of its elapsed time.
const SEARCH_ALLOWANCE: Duration = Duration::from_secs(2);
const SEARCH_SHARE: u32 = 10;

/// Sends the body of a successful response only for as long as `check` passes.
///
/// # Errors
/// If access ended while the response was being prepared. The client then gets an error status, whereas a
/// body that fails at once would close the connection without any response.
pub fn while_allowed(
    response: Response,
    files: Files,
    mut check: impl FnMut(&Files) -> Result<()> + Send + 'static,
) -> Result<Response> {
    if !response.status().is_success() {
        return Ok(response);
    }
    let index = files.applied_index();
    check(&files)?;
    let (check, checked) = (Box::new(check), (index, Instant::now()));
    Ok(response
        .map(|inner| RecheckedBody { inner, check, files, checked, is_first_poll: true }.boxed_unsync()))
}

/// Like [`while_allowed`], for as long as the caller may read the CIDs in these texts.
pub fn while_readable(response: Response, files: Files, texts: Vec<String>) -> Result<Response> {
    if !response.status().is_success() || *files.viewer() == Viewer::Board {
        return Ok(response);
    }
    let response = response.map(|inner| {
        let (files, texts, began) = (files.clone(), texts.clone(), Instant::now());
        SearchedBody { inner, files, texts, began, spent: Duration::ZERO, searched: None, search: None }
            .boxed_unsync()
    });
    while_allowed(response, files, move |files| texts.iter().try_for_each(|text| files.check_named(text)))
}

struct RecheckedBody {
    inner: ResponseBody,
    check: Box<dyn FnMut(&Files) -> Result<()> + Send>,
    files: Files,
    /// At which index of the log the last check passed, and when.
    checked: (u64, Instant),
    /// A frame that is ready at once goes out with the head, which [`while_allowed`] has just checked.
    is_first_poll: bool,
}

impl Body for RecheckedBody {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>>>> {
        let this = self.get_mut();
        let is_first_poll = std::mem::take(&mut this.is_first_poll);
        let next = ready!(Pin::new(&mut this.inner).poll_frame(cx));
        let (index, (checked_index, checked_at)) = (this.files.applied_index(), this.checked);
        let is_checked = is_first_poll || checked_index == index && checked_at.elapsed() < VALID_FOR;
        if next.is_some() && !is_checked {
            (this.check)(&this.files)?;
            this.checked = (index, Instant::now());
        }
        Poll::Ready(next)
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

/// Checks CIDs that have no pins of their own. Finding their entries takes too long to do it while polling.
struct SearchedBody {
    inner: ResponseBody,
    files: Files,
    texts: Vec<String>,
    began: Instant,
    spent: Duration,
    /// At which index of the log the last search began.
    searched: Option<u64>,
    /// Yields how long it took.
    search: Option<BoxFuture<'static, Result<Duration>>>,
}

impl Body for SearchedBody {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>>>> {
        let this = self.get_mut();
        let index = Some(this.files.applied_index());
        let is_due = this.search.is_none() && this.searched != index;
        if is_due && this.spent <= SEARCH_ALLOWANCE + this.began.elapsed() / SEARCH_SHARE {
            let (files, texts, start) = (this.files.clone(), this.texts.clone(), Instant::now());
            this.search =
                Some(async move { files.check_contents(&texts).await.map(|()| start.elapsed()) }.boxed());
            this.searched = index;
        }
        if let Some(search) = &mut this.search {
            let took = ready!(search.poll_unpin(cx));
            this.search = None;
            this.spent += took?;
        }
        Pin::new(&mut this.inner).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}
