//! Aborts a response when the caller loses access to its content.

use super::guarded_body::{guarded, BodyGuard};
use super::Response;
use futures::future::{BoxFuture, FutureExt as _};
use pinfold_base::error::Result;
use pinfold_files::Files;
use pinfold_state::tree::Viewer;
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
    Ok(guarded(response, RightsCheck { check, files, checked }))
}

/// Like [`while_allowed`], for as long as the caller may read the CIDs in these texts.
pub fn while_readable(response: Response, files: Files, texts: Vec<String>) -> Result<Response> {
    if !response.status().is_success() || *files.viewer() == Viewer::Board {
        return Ok(response);
    }
    let search = ContentSearch {
        files: files.clone(),
        texts: texts.clone(),
        began: Instant::now(),
        spent: Duration::ZERO,
        searched: None,
        search: None,
    };
    let response = guarded(response, search);
    while_allowed(response, files, move |files| texts.iter().try_for_each(|text| files.check_named(text)))
}

struct RightsCheck {
    check: Box<dyn FnMut(&Files) -> Result<()> + Send>,
    files: Files,
    /// At which index of the log the last check passed, and when.
    checked: (u64, Instant),
}

impl BodyGuard for RightsCheck {
    fn check(&mut self, _: &mut Context<'_>, is_waiting: bool) -> Result<()> {
        let (index, (checked_index, checked_at)) = (self.files.applied_index(), self.checked);
        if !is_waiting && (checked_index != index || checked_at.elapsed() >= VALID_FOR) {
            (self.check)(&self.files)?;
            self.checked = (index, Instant::now());
        }
        Ok(())
    }
}

/// Checks CIDs that have no pins of their own. Finding their entries takes too long to do it while polling.
struct ContentSearch {
    files: Files,
    texts: Vec<String>,
    began: Instant,
    spent: Duration,
    /// At which index of the log the last search began.
    searched: Option<u64>,
    /// Yields how long it took.
    search: Option<BoxFuture<'static, Result<Duration>>>,
}

impl BodyGuard for ContentSearch {
    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<()>> {
        let index = Some(self.files.applied_index());
        let is_due = self.search.is_none() && self.searched != index;
        if is_due && self.spent <= SEARCH_ALLOWANCE + self.began.elapsed() / SEARCH_SHARE {
            let (files, texts, start) = (self.files.clone(), self.texts.clone(), Instant::now());
            self.search =
                Some(async move { files.check_contents(&texts).await.map(|()| start.elapsed()) }.boxed());
            self.searched = index;
        }
        if let Some(search) = &mut self.search {
            let took = ready!(search.poll_unpin(cx));
            self.search = None;
            self.spent += took?;
        }
        Poll::Ready(Ok(()))
    }
}
