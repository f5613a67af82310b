//! `/manifest/PATH`: what `pinfold add --merge` compares a local folder with.

use super::add::add_options;
use super::{as_json, no_content, switch, Rest, RestCall};
use crate::http::{streamed, Response};
use crate::query::decode_cid;
use bytes::Bytes;
use futures::stream::{self, StreamExt as _};
use pinfold_base::error::{Error, Result};
use serde::Serialize;

pub(super) const MAX_BODY: usize = 4 << 20;

fn lines(items: &[impl Serialize]) -> Result<Bytes> {
    let mut text = Vec::new();
    for item in items {
        serde_json::to_writer(&mut text, item).map_err(|error| Error::internal(error.to_string()))?;
        text.push(b'\n');
    }
    Ok(text.into())
}

impl Rest {
    pub(super) async fn manifest(&self, call: &RestCall) -> Result<Response> {
        let files = self.editing(call).await?;
        let (head, entries) = files.manifest(&files.get(&call.tree_path()?)?).await?;
        let body = stream::iter([lines(&[head])]).chain(entries.map(|batch| lines(&batch?)));
        Ok(as_json(Response::new(streamed(body, None))))
    }

    pub(super) async fn touch_files(&self, mut call: RestCall) -> Result<Response> {
        let body = std::mem::take(&mut call.body).collect(MAX_BODY).await?;
        let entries = serde_json::from_slice(&body).map_err(|_| {
            Error::invalid("the request body must be a JSON array of entries from the manifest")
        })?;
        let (files, path) = (self.editing(&call).await?, call.tree_path()?);
        if let Some(cid) = call.query.get("cid").map(decode_cid).transpose()? {
            let count = call.query.number("files")?.unwrap_or(0);
            let folder = files.get(&path)?;
            if call.query.number("folder-id")?.is_some_and(|id: u64| id != folder.node.id) {
                return Err(Error::conflict(format!(
                    "{:?} was moved, removed or replaced during the merge, so it lacks the files that were not sent: \
                     repeat the command",
                    folder.path()
                )));
            }
            files.finish_merge(&folder, cid, count, &add_options(&call.query)?).await?;
            if !switch(&call, "uploaded")? {
                files.check_boards_answer(&folder)?;
            }
        }
        files.touch(&path, entries).await.map(|()| no_content())
    }
}
