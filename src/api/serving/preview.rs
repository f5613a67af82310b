//! A small picture of a photo, without decoding it: the thumbnail that cameras store in its first kilobytes.

use super::blocks::BlockReader;
use super::gathered;
use crate::http::{full, Response};
use bytes::Bytes;
use cid::Cid;
use exif::{In, Tag};
use hyper::header::{HeaderValue, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use pinfold_base::error::{Error, Result};
use pinfold_ipfs::unixfs;
use std::sync::Arc;

/// A picture up to this size is its own preview; of a larger one, this much is searched.
pub(crate) const SMALL: usize = 128 << 10;
const JPEG_START: &[u8] = b"\xff\xd8";

/// The media type of a picture that every browser shows, and that runs nothing.
pub(crate) fn picture_type(data: &[u8]) -> Option<&'static str> {
    let known = ["image/jpeg", "image/png", "image/gif", "image/webp", "image/avif", "image/bmp"];
    infer::get(data).map(|kind| kind.mime_type()).filter(|media| known.contains(media))
}

pub(crate) async fn send(blocks: Arc<BlockReader>, file: Cid) -> Result<Response> {
    let size = unixfs::Node::load(&*blocks, &file).await?.size();
    let start = gathered(unixfs::cat_ahead(blocks, file, Some(0..size.min(SMALL as u64)), 1).await?).await?;
    let picture = if size <= SMALL as u64 { Some(start) } else { thumbnail(&start) };
    let typed = picture.and_then(|picture| Some((picture_type(&picture)?, picture)));
    let (media, picture) = typed.ok_or_else(|| Error::not_found("this file has no preview"))?;
    let mut response = Response::new(full(picture));
    let headers = [(CONTENT_TYPE, media), (X_CONTENT_TYPE_OPTIONS, "nosniff")];
    response.headers_mut().extend(headers.map(|(name, value)| (name, HeaderValue::from_static(value))));
    Ok(response)
}

/// The Exif thumbnail of a JPEG, turned like the photo.
fn thumbnail(start: &[u8]) -> Option<Bytes> {
    let tiff = exif::get_exif_attr_from_jpeg(&mut &start[..]).ok()?;
    let read = exif::Reader::new().continue_on_error(true).read_raw(tiff);
    let exif = read.or_else(|error| error.distill_partial_result(drop)).ok()?;
    let number = |tag, of| exif.get_field(tag, of)?.value.get_uint(0).map(|number| number as usize);
    let picture = exif.buf().get(number(Tag::JPEGInterchangeFormat, In::THUMBNAIL)?..)?;
    let picture =
        picture.get(..number(Tag::JPEGInterchangeFormatLength, In::THUMBNAIL)?)?.strip_prefix(JPEG_START)?;
    // An Exif segment with one field, the orientation.
    let segment = b"\xff\xe1\0\x22Exif\0\0MM\0\x2a\0\0\0\x08\0\x01\x01\x12\0\x03\0\0\0\x01\0";
    let orientation = number(Tag::Orientation, In::PRIMARY).unwrap_or(1) as u8;
    Some([JPEG_START, segment, &[orientation, 0, 0, 0, 0, 0, 0], picture].concat().into())
}
