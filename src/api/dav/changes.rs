//! PUT, MKCOL, DELETE, COPY and MOVE.

use super::checksums::ExpectedChecksums;
use super::conditions::WriteExtent;
use super::{refuse, response, DavCall, DavError, DavResult};
use crate::http::{Body, Response};
use crate::serving::entries::tag;
use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use hyper::StatusCode;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::input::path::TreePath;
use pinfold_base::types::Shortfall;
use pinfold_files::{LockRequest, Locks, OnConflict, PlacedEntry};
use pinfold_ipfs::unixfs::{Attributes, ImportSettings};
use pinfold_state::tree::{EntrySetting, Folder};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

/// Maps a failure to create an entry to its status: 409 if the parent folder is missing, 412 if the path does
/// not hold what the client expected.
pub(super) fn placement_error(error: Error) -> DavError {
    match error.kind() {
        Kind::NotFound => DavError(StatusCode::CONFLICT, error.to_string()),
        Kind::Conflict => DavError(StatusCode::PRECONDITION_FAILED, error.to_string()),
        _ => error.into(),
    }
}

/// A body that fails unless it is as long as announced. Finder ends a cancelled copy like a complete one.
fn with_exact_length(body: Body, length: Option<u64>) -> BoxStream<'static, Result<Bytes>> {
    let pieces = stream::try_unfold((body, 0), move |(mut body, seen)| async move {
        match (body.try_next().await?, length) {
            (Some(data), _) => Ok(Some((data.clone(), (body, seen + data.len() as u64)))),
            (None, Some(length)) if length != seen => {
                Err(Error::invalid(format!("{seen} bytes arrived instead of {length}: copy the file again")))
            }
            (None, _) => Ok(None),
        }
    });
    pieces.boxed()
}

impl DavCall {
    /// The modification time that rclone and GNOME send in `X-OC-Mtime`.
    fn client_mtime(&self) -> Attributes {
        let seconds = self.call.header("x-oc-mtime").and_then(|time| time.split('.').next()?.parse().ok());
        Attributes { mode: None, mtime: seconds.map(|seconds| (seconds, 0)) }
    }

    fn placed(&self, placed: &PlacedEntry) -> Response {
        let status = if placed.existed { StatusCode::NO_CONTENT } else { StatusCode::CREATED };
        let time = if self.client_mtime().is_empty() { "" } else { "accepted" };
        let copies = placed.shortfall.map(|shortfall| shortfall.to_string()).unwrap_or_default();
        response(
            status,
            &[
                ("etag", &tag(&placed.entry).unwrap_or_default()),
                ("x-oc-mtime", time),
                (Shortfall::HEADER, &copies),
                (
                    "x-pinfold-left-in-removed",
                    &placed.remnant.map(|id| format!("{id:016x}")).unwrap_or_default(),
                ),
            ],
            String::new(),
        )
    }

    pub(super) async fn put(mut self) -> DavResult {
        if self.call.headers.contains_key("content-range") {
            return refuse(StatusCode::BAD_REQUEST, "a part of a file cannot be replaced: send all of it");
        }
        let current = self.files.find(&self.path)?;
        if current.as_ref().is_some_and(|current| current.node.is_folder()) {
            return refuse(StatusCode::METHOD_NOT_ALLOWED, "a folder has this name: choose another one");
        }
        let seen = current.as_ref().map(|current| current.node.expected());
        let on_conflict = if self.is_conditional() { OnConflict::Expect(seen) } else { OnConflict::Replace };
        let target = self.files.target(&self.path, on_conflict).map_err(placement_error)?;
        self.check_preconditions(
            current.as_ref(),
            &[(&self.path, if seen.is_some() { WriteExtent::Content } else { WriteExtent::Name })],
        )
        .await?;
        let length = ["x-expected-entity-length", "content-length"]
            .iter()
            .find_map(|name| self.call.header(name)?.parse().ok());
        self.files.quota_budget(&target)?.take(length.unwrap_or(0))?;
        let expected = ExpectedChecksums::of(&self.call.headers)?;
        let (checksums, began) = (OnceLock::new(), Instant::now());
        let content =
            expected.verify(with_exact_length(std::mem::take(&mut self.call.body), length), &checksums);
        let placed = self
            .files
            .write(&target, ImportSettings::default(), self.client_mtime(), Some(&checksums), content)
            .await
            .map_err(placement_error)?;
        self.continue_deleted(&placed, began.elapsed()).await;
        Ok(self.placed(&placed))
    }

    /// Lets a new file inherit the versions of a just-deleted file of the same name. The file is already
    /// stored, so a failure must not reach the client: rclone would delete it.
    pub(super) async fn continue_deleted(&self, placed: &PlacedEntry, upload: Duration) {
        if placed.existed {
            return;
        }
        if let Err(error) = Box::pin(self.files.continue_deleted(placed.entry.id, upload)).await {
            log::warn!(target: "restapi", "cannot carry over the versions of a deleted file to its replacement: {error}");
        }
    }

    async fn set_client_mtime(&self, path: &TreePath, placed: &PlacedEntry) -> DavResult<()> {
        if let Some(time) = self.client_mtime().nanos().filter(|time| *time != placed.entry.modified) {
            self.files.set(&self.files.get(path)?, vec![EntrySetting::Modified(time)]).await?;
        }
        Ok(())
    }

    pub(super) async fn make_folder(mut self) -> DavResult {
        let exists = || refuse(StatusCode::METHOD_NOT_ALLOWED, "this name already exists");
        if self.call.body.try_next().await?.is_some() {
            return refuse(StatusCode::UNSUPPORTED_MEDIA_TYPE, "MKCOL takes no body");
        }
        if self.files.find(&self.path)?.is_some() {
            return exists();
        }
        let target = self.files.target(&self.path, OnConflict::Refuse).map_err(placement_error)?;
        self.check_preconditions(None, &[(&self.path, WriteExtent::Name)]).await?;
        let placed = match self.files.make_folder(&target, Folder::default()).await {
            Err(error) if error.kind() == Kind::Conflict => return exists(),
            made => made.map_err(placement_error)?,
        };
        self.set_client_mtime(&self.path, &placed).await?;
        Ok(self.placed(&placed))
    }

    pub(super) async fn delete(self) -> DavResult {
        let current = self.files.get(&self.path)?;
        let locks = self.check_preconditions(Some(&current), &[(&self.path, WriteExtent::Name)]).await?;
        self.files.remove(&current).await?;
        self.clear(&locks).await;
        Ok(response(StatusCode::NO_CONTENT, &[], String::new()))
    }

    pub(super) async fn transfer(self, moves: bool) -> DavResult {
        let from = self.files.get(&self.path)?;
        let destination = self
            .call
            .header("destination")
            .ok_or_else(|| Error::invalid("the Destination header is missing"))?;
        let to = self.path_of(destination)?;
        // A move may change only the Unicode form of the name.
        let respells = moves && to != self.path && self.path.is_within(&to);
        if to.is_within(&self.path) && !respells {
            return refuse(
                StatusCode::FORBIDDEN,
                "the destination is the source, or inside it: choose another one",
            );
        }
        let on_conflict = match self.call.header("overwrite") {
            None | Some("T" | "t") => OnConflict::Replace,
            Some("F" | "f") => OnConflict::Refuse,
            Some(_) => return refuse(StatusCode::BAD_REQUEST, "the Overwrite header must be T or F"),
        };
        // People mean "move into the folder", but RFC 4918 says to replace the folder. Replace it only if the
        // request has an `Overwrite` header and the folder contains no files.
        let is_requested = self.call.headers.contains_key("overwrite");
        let is_meant_into = moves
            && on_conflict == OnConflict::Replace
            && destination.ends_with('/')
            && !from.node.is_folder();
        if is_meant_into
            && self
                .files
                .find(&to)?
                .is_some_and(|there| there.node.is_folder() && (there.node.files() > 0 || !is_requested))
        {
            return refuse(StatusCode::CONFLICT, "the destination is a folder: add the file's name to it");
        }
        let target = self.files.target(&to, on_conflict).map_err(placement_error)?;
        let writes = [
            (&self.path, if moves { WriteExtent::Name } else { WriteExtent::Nothing }),
            (&to, WriteExtent::Name),
        ];
        let locks = self.check_preconditions(Some(&from), &writes).await?;
        let placed = match moves {
            true => self.files.rename(from, &target).await,
            false => self.files.copy(&from, &target, self.depth()? != Some(0)).await,
        };
        let placed = placed.map_err(placement_error)?;
        if moves {
            self.clear(&locks).await;
            self.continue_deleted(&placed, Duration::ZERO).await;
        }
        self.set_client_mtime(&to, &placed).await?;
        Ok(self.placed(&placed))
    }

    /// Releases the locks on a path that no longer exists. A failure is harmless: the locks were lost with
    /// the leader or will expire.
    async fn clear(&self, near: &Locks) {
        if !near.held.is_empty() {
            let _ = self.files.locks(&self.path, LockRequest::Clear).await;
        }
    }
}
