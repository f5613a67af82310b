//! Content over HTTP: what every listener that shows files has in common.
//!
//! | file | what |
//! |---|---|
//! | `blocks` | the blocks of an answer, within a limit of time |
//! | `conditions` | ETags, `If-…` and `Range` |
//! | `file` | a file's bytes, all or some |
//! | `entries`, `preview` | entries of the file tree; small pictures of photos |
//! | `media`, `category`, `name` | what a file is, and what a download is called |
//! | `form` | format negotiation |
//! | `car`, `tar`, `zip`, `archive`, `walk` | archives, and the walk through a DAG that makes them |
//! | `page`, `markup` | pages made here: folders and messages |
//!
//! The REST API and the gateway differ in paths, error messages and access rules. What they share is here,
//! and depends on neither. Content is untrusted, and clients may be slow. This code must never write, wait
//! minutes for content that nobody has, or hold a whole file or folder in memory.

mod archive;
pub(super) mod blocks;
pub(super) mod car;
pub(super) mod category;
pub(super) mod conditions;
pub(super) mod entries;
pub(super) mod file;
pub(super) mod form;
pub(super) mod markup;
pub(super) mod media;
pub(super) mod name;
pub(super) mod page;
pub(super) mod preview;
pub(super) mod tar;
pub(super) mod walk;
pub(super) mod zip;

use bytes::{Bytes, BytesMut};
use futures::stream::{BoxStream, Stream, StreamExt};
use pinfold_base::error::{Error, Result};

/// Pieces that are ready together are sent together, up to this many.
const TOGETHER: usize = 128;

/// Small pieces, such as the lines of a listing, as a body: one write for all that are ready.
pub(super) fn together<P: AsRef<[u8]> + Send + 'static>(
    pieces: impl Stream<Item = Result<P>> + Send + 'static,
) -> BoxStream<'static, Result<Bytes>> {
    let joined = |pieces: Vec<Result<P>>| {
        let mut all = BytesMut::new();
        for piece in pieces {
            all.extend_from_slice(piece?.as_ref());
        }
        Ok::<_, Error>(all.freeze())
    };
    pieces.ready_chunks(TOGETHER).map(joined).boxed()
}

/// Collects a short stream into one buffer.
pub(super) async fn gathered(mut pieces: BoxStream<'static, Result<Bytes>>) -> Result<Bytes> {
    let mut all = BytesMut::new();
    while let Some(piece) = pieces.next().await {
        all.extend_from_slice(&piece?);
    }
    Ok(all.freeze())
}
