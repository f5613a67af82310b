//! `format=preview` and `format=taken`: a small picture of a file, and when a photo was taken.

use super::blocks::BlockReader;
use super::gathered;
use crate::http::{full, Response};
use bytes::Bytes;
use cid::Cid;
use hyper::header::{HeaderValue, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use pinfold_base::error::{Error, Result};
use pinfold_files::{Files, PictureOwner, PictureSource, SMALL_PICTURE};
use pinfold_ipfs::unixfs;
use pinfold_thumbnail::{Failure, PictureInfo};
use std::sync::Arc;

/// The media type of a picture that every browser shows, and that runs nothing.
pub(crate) fn picture_type(data: &[u8]) -> Option<&'static str> {
    let known = ["image/jpeg", "image/png", "image/gif", "image/webp", "image/avif", "image/bmp"];
    infer::get(data).map(|kind| kind.mime_type()).filter(|media| known.contains(media))
}

pub(crate) struct Picture<'a> {
    pub files: &'a Files,
    pub blocks: Arc<BlockReader>,
    pub cid: Cid,
    pub size: u64,
    pub owner: PictureOwner,
}

impl Picture<'_> {
    pub(crate) async fn preview(&self) -> Result<Response> {
        if self.size <= SMALL_PICTURE as u64 {
            return send_unchanged(self.blocks.clone(), self.cid).await;
        }
        let thumbnail = self.info().await?.thumbnail.map_err(no_preview)?;
        let mut response = typed(thumbnail.jpeg.into(), "image/jpeg");
        if thumbnail.is_embedded {
            // Tells the page that a browser could supply a sharper one.
            response.headers_mut().insert("x-pinfold-preview", HeaderValue::from_static("embedded"));
        }
        Ok(response)
    }

    pub(crate) async fn taken(&self) -> Result<Response> {
        let taken = self.info().await?.taken;
        Ok(typed(format!("{}\n", serde_json::json!({ "taken": taken })).into(), "application/json"))
    }

    async fn info(&self) -> Result<PictureInfo> {
        let source =
            PictureSource { blocks: self.blocks.clone(), cid: self.cid, size: self.size, owner: self.owner };
        let memory = self.blocks.memory();
        self.files.picture_info(&source, memory.is_visitor()).await?.ok_or_else(|| memory.refuse())
    }
}

/// Sends a small picture, or a preview that a browser has supplied.
pub(crate) async fn send_unchanged(blocks: Arc<BlockReader>, cid: Cid) -> Result<Response> {
    let picture = gathered(unixfs::cat_ahead(blocks, cid, Some(0..SMALL_PICTURE as u64), 1).await?).await?;
    let media = picture_type(&picture).ok_or_else(|| no_preview(Failure::Unsupported))?;
    Ok(typed(picture, media))
}

fn no_preview(failure: Failure) -> Error {
    Error::not_found(match failure {
        Failure::Unsupported => "this file has no preview",
        Failure::TooLarge => "this picture is too large for a preview",
        Failure::Damaged => "this picture could not be decoded",
    })
}

fn typed(body: Bytes, media: &'static str) -> Response {
    let mut response = Response::new(full(body));
    let headers = [(CONTENT_TYPE, media), (X_CONTENT_TYPE_OPTIONS, "nosniff")];
    response.headers_mut().extend(headers.map(|(name, value)| (name, HeaderValue::from_static(value))));
    response
}
