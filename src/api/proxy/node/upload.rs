//! The parts of an uploaded form, one at a time: whole when they are small (a block), as a stream when they
//! are not (an archive).

use super::call::Form;
use crate::multipart::{boundary, is_form, parts};
use bytes::{Bytes, BytesMut};
use futures::stream::BoxStream;
use futures::{stream, Stream, StreamExt};
use pinfold_base::error::{Error, Result};
use pinfold_base::input::raw;
use pinfold_cluster::{AddPart, PartKind};

/// Most bytes of arguments in a body: those of some 17,000 CIDs.
const MAX_ARGUMENTS: usize = 1 << 20;

/// Reads arguments from the body, one per line. The `ipfs` command sends all piped arguments but the first
/// this way.
pub(in crate::proxy) async fn piped(
    body: impl Stream<Item = Result<Bytes>> + Send + Unpin + 'static,
    content_type: Option<&str>,
) -> Result<Vec<String>> {
    if !is_form(content_type) {
        return Ok(Vec::new());
    }
    let mut files = Files::read(body, content_type)?;
    if !files.next().await? {
        return Ok(Vec::new());
    }
    let Some(lines) = files.whole(MAX_ARGUMENTS).await? else {
        return Err(Error::too_large(format!(
            "more than {MAX_ARGUMENTS} bytes of arguments in one request: split them, for example with xargs"
        )));
    };
    let lines = lines.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
    Ok(lines.filter(|line| !line.is_empty()).map(raw::text).collect())
}

pub(in crate::proxy) struct Files {
    parts: BoxStream<'static, Result<AddPart>>,
    /// Whether the next part's header was already consumed while reading the previous part.
    begun: bool,
}

impl Files {
    pub(super) fn open(form: Form) -> Result<Files> {
        Files::read(form.body, form.content_type.as_deref())
    }

    /// Like `open`, for any byte stream.
    pub(in crate::proxy) fn read(
        body: impl Stream<Item = Result<Bytes>> + Send + Unpin + 'static,
        content_type: Option<&str>,
    ) -> Result<Files> {
        let boundary = boundary(content_type)?;
        // Fused, because `next` may poll the stream again after it has ended.
        Ok(Files { parts: parts(body, &boundary).fuse().boxed(), begun: false })
    }

    /// Goes to the next file; false at the end of the form.
    pub(in crate::proxy) async fn next(&mut self) -> Result<bool> {
        if std::mem::take(&mut self.begun) {
            return Ok(true);
        }
        loop {
            match self.parts.next().await.transpose()? {
                None => return Ok(false),
                Some(AddPart::Begin { kind: PartKind::File, .. }) => return Ok(true),
                Some(AddPart::Begin { path, .. }) => {
                    return Err(Error::invalid(format!("\"{path}\" is a folder or a link: send files")));
                }
                // Skip the unread rest of the previous file.
                Some(AddPart::Data(_)) => {}
            }
        }
    }

    /// The next chunk of the current file; `None` at its end.
    async fn data(&mut self) -> Result<Option<Bytes>> {
        if self.begun {
            return Ok(None);
        }
        match self.parts.next().await.transpose()? {
            Some(AddPart::Data(data)) => Ok(Some(data)),
            None => Ok(None),
            Some(AddPart::Begin { kind: PartKind::File, .. }) => {
                self.begun = true;
                Ok(None)
            }
            Some(AddPart::Begin { path, .. }) => {
                Err(Error::invalid(format!("\"{path}\" is a folder or a link: send files")))
            }
        }
    }

    /// Reads the whole current file; `None` if it is longer than `limit`.
    pub(super) async fn whole(&mut self, limit: usize) -> Result<Option<Bytes>> {
        let mut all = BytesMut::new();
        while let Some(data) = self.data().await? {
            if all.len() + data.len() > limit {
                return Ok(None);
            }
            all.extend_from_slice(&data);
        }
        Ok(Some(all.freeze()))
    }

    /// Streams the current file.
    pub(in crate::proxy) fn stream(&mut self) -> impl Stream<Item = Result<Bytes>> + Send + Unpin + '_ {
        stream::unfold(Some(self), |files| async move {
            let files = files?;
            match files.data().await {
                Ok(Some(data)) => Some((Ok(data), Some(files))),
                Ok(None) => None,
                Err(error) => Some((Err(error), None)),
            }
        })
        .boxed()
    }
}
