//! Reads the form of `POST /restore/pins`.

use crate::AddPart;
use bstr::BString;
use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt as _};
use pinfold_base::error::{Error, Result};
use pinfold_base::input::pins::MAX_ENTRY;

/// The parts of a form, one after the other.
pub(super) struct FormParts {
    pub(super) stream: BoxStream<'static, Result<AddPart>>,
    /// The name of the next part, once the current one has been read to its end.
    pub(super) next: Option<BString>,
}

impl FormParts {
    /// The next chunk of the current part.
    async fn piece(&mut self) -> Result<Option<Bytes>> {
        if self.next.is_none() {
            match self.stream.next().await.transpose()? {
                Some(AddPart::Data(data)) => return Ok(Some(data)),
                Some(AddPart::Begin { path, .. }) => self.next = Some(path),
                None => {}
            }
        }
        Ok(None)
    }

    /// Skips the rest of the current part.
    pub(super) async fn next_part(&mut self) -> Result<Option<BString>> {
        while self.piece().await?.is_some() {}
        Ok(self.next.take())
    }

    /// Begins the next part if it has this name.
    pub(super) fn take_if(&mut self, name: &str) -> bool {
        self.next.take_if(|next| *next == name).is_some()
    }

    pub(super) async fn line(&mut self) -> Result<Bytes> {
        let mut line = Vec::new();
        while let Some(piece) = self.piece().await? {
            line.extend_from_slice(&piece);
            if line.len() > MAX_ENTRY {
                return Err(Error::too_large(format!("a pin has more than {MAX_ENTRY} bytes")));
            }
        }
        Ok(line.into())
    }

    pub(super) fn content(&mut self) -> BoxStream<'_, Result<Bytes>> {
        stream::try_unfold(self, |parts| async move { Ok(parts.piece().await?.map(|piece| (piece, parts))) })
            .boxed()
    }
}
