//! Responses that break off when the right to them ends.

use super::{Response, ResponseBody};
use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::{Body, Frame, SizeHint};
use pinfold_base::error::{Error, Result};
use pinfold_cluster::files::Files;
use std::pin::Pin;
use std::task::{ready, Context, Poll};
use std::time::{Duration, Instant};

/// A check holds until the state changes, and at most this long, because links also expire.
const VALID_FOR: Duration = Duration::from_secs(1);

/// Sends the body of a successful response only for as long as `check` passes.
pub fn while_allowed(
    response: Response,
    files: Files,
    check: impl Fn(&Files) -> Result<()> + Send + 'static,
) -> Response {
    if !response.status().is_success() {
        return response;
    }
    response.map(|inner| RecheckedBody { inner, check: Box::new(check), files, checked: None }.boxed_unsync())
}

struct RecheckedBody {
    inner: ResponseBody,
    check: Box<dyn Fn(&Files) -> Result<()> + Send>,
    files: Files,
    /// At which index of the log the last check passed, and when.
    checked: Option<(u64, Instant)>,
}

impl Body for RecheckedBody {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>>>> {
        let this = self.get_mut();
        let next = ready!(Pin::new(&mut this.inner).poll_frame(cx));
        let index = this.files.applied_index();
        let is_checked = this.checked.is_some_and(|(known, at)| known == index && at.elapsed() < VALID_FOR);
        if next.is_some() && !is_checked {
            (this.check)(&this.files)?;
            this.checked = Some((index, Instant::now()));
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
