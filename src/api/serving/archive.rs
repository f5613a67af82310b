//! What tar and ZIP archives share: they are sent in pieces, and one that breaks off must not look complete.

use bytes::{Bytes, BytesMut};
use futures::stream::{self, BoxStream, StreamExt as _};
use pinfold_base::error::Result;
use std::future::Future;

/// Small pieces are gathered up to this many bytes before they are sent.
pub(super) const GATHER: usize = 32 << 10;

pub(super) trait ArchiveWriter: Send + 'static {
    /// Writes until the output has [`GATHER`] bytes, or the archive has ended.
    fn fill(&mut self) -> impl Future<Output = Result<()>> + Send;
    fn output(&mut self) -> &mut BytesMut;
    /// After an error, makes the output end inside a member. Programs that unpack from a pipe take an archive
    /// that ends between two members for a whole one.
    fn break_off(&mut self);
}

/// An error before the first piece is the only item, so that it can become the response's status.
pub(super) fn pieces(writer: impl ArchiveWriter) -> BoxStream<'static, Result<Bytes>> {
    let steps = stream::unfold(Some((writer, false)), |state| async move {
        let (mut writer, has_begun) = state?;
        let error = match writer.fill().await {
            Ok(()) if writer.output().is_empty() => return None,
            Ok(()) => {
                let piece = std::mem::take(writer.output()).freeze();
                return Some((stream::iter([Ok(piece)]).left_stream(), Some((writer, true))));
            }
            Err(error) => error,
        };
        writer.break_off();
        let last = has_begun.then(|| Ok(std::mem::take(writer.output()).freeze()));
        // Yield first: the server flushes its buffer while the body is pending, but not after an error.
        let error = stream::once(async {
            smol::future::yield_now().await;
            Err(error)
        });
        Some((stream::iter(last).chain(error).right_stream(), None))
    });
    steps.flatten().boxed()
}
