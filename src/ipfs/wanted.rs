//! What a node asks its peer before it collects garbage.

use async_trait::async_trait;
use cid::Cid;
use futures::stream::BoxStream;
use pinfold_base::error::{Error, Result};
use pinfold_base::types::PinMode;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WantedWhere {
    /// This peer is to hold it.
    Here,
    /// Other peers are to hold it, which does not mean that they do.
    Elsewhere,
    /// This peer serves it to the public network. Other roots keep its files.
    Cache,
}

#[derive(Clone, Copy, Debug)]
pub struct WantedRoot {
    pub cid: Cid,
    pub mode: PinMode,
    pub place: WantedWhere,
}

/// Some of the files that a pin keeps.
#[derive(Default)]
pub struct FilePage {
    pub files: Vec<Cid>,
    /// Where the next page begins; `None` after the last.
    pub next: Option<u64>,
}

/// Decides, for one collection, which of this peer's copies may go.
#[async_trait]
pub trait ReleaseGuard: Send {
    /// Returns those of at most a thousand roots whose blocks must stay.
    async fn must_stay(&mut self, roots: Vec<WantedRoot>) -> Result<Vec<WantedRoot>>;

    /// The collection has removed the others.
    async fn collected(&mut self) {}
}

/// Tells a node what the cluster keeps. Such content is not garbage, even if the node has no pin for it.
#[async_trait]
pub trait WantedContent: Send + Sync + 'static {
    /// Everything that the cluster keeps at this moment, and the guard that may release this peer's copies of it.
    ///
    /// # Errors
    /// When the peer does not know: nothing may be collected then.
    async fn wanted(&self) -> Result<(BoxStream<'static, Result<WantedRoot>>, Box<dyn ReleaseGuard>)>;

    /// Whether the cluster is known to have had all of this content, as it has of every file.
    async fn was_whole(&self, _root: &Cid) -> Result<bool> {
        Ok(false)
    }

    /// The files below a root. They can be read by path even if the folder blocks above them are missing. Blocks.
    fn files(&self, _root: &Cid, _page: Option<u64>) -> Result<FilePage> {
        Ok(FilePage::default())
    }
}

/// Prevents collections while a peer is starting.
pub struct NotYetKnown;

#[async_trait]
impl WantedContent for NotYetKnown {
    async fn wanted(&self) -> Result<(BoxStream<'static, Result<WantedRoot>>, Box<dyn ReleaseGuard>)> {
        Err(Error::unavailable(
            "nothing was collected, because this peer is still starting: try again when it is ready",
        ))
    }
}
