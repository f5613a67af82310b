//! Makes thumbnails of JPEG, PNG, WebP and GIF pictures, and reads the date they were taken. See decision 58.
//!
//! Pictures are untrusted input and a panic aborts the process, so the peer never parses one. It runs
//! [`child::main`] in a separate process, and gets a [`PictureInfo`] back.
//!
//! | file | contents |
//! |---|---|
//! | `child` | that process: its limits, input and output |
//! | `decode`, `metadata` | the four formats; Exif |
//! | `scale` | shrinking, rotating and encoding |

pub mod child;
mod decode;
mod metadata;
mod scale;
#[cfg(test)]
mod tests;

use metadata::Metadata;
use serde::{Deserialize, Serialize};

/// The child holds the whole file in memory.
const MAX_FILE_BYTES: u64 = 48 << 20;

/// The result of examining a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PictureInfo {
    pub thumbnail: Result<Thumbnail, Failure>,
    /// By the camera's clock, without a time zone: `2024-07-14T09:30:00`.
    pub taken: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Thumbnail {
    pub jpeg: Vec<u8>,
    /// Whether it comes from the small copy in the Exif data, because the picture itself could not be
    /// decoded.
    pub is_embedded: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Failure {
    Unsupported,
    /// It exceeds the limit on bytes, pixels, memory or time.
    TooLarge,
    Damaged,
}

impl From<Failure> for PictureInfo {
    fn from(failure: Failure) -> PictureInfo {
        PictureInfo { thumbnail: Err(failure), taken: None }
    }
}

/// Whether a file that starts with these bytes is a picture of any kind, and so may have Exif data.
pub fn is_picture(head: &[u8]) -> bool {
    decode::decoder_for(head).is_some() || infer::is_image(head)
}

/// Whether it is worth giving the child more than the start of a file.
pub fn is_decodable(head: &[u8], size: u64) -> bool {
    decode::decoder_for(head).is_some() && size <= MAX_FILE_BYTES
}

/// Unless `decodes` is set, only the Exif data is used, and `file` may be just its start.
fn examine(file: &[u8], decodes: bool) -> PictureInfo {
    let Metadata { orientation, taken, embedded } = Metadata::read(file);
    let decoded = match decode::decoder_for(file) {
        None => Err(Failure::Unsupported),
        Some(_) if !decodes => Err(Failure::TooLarge),
        Some(decode) => decode(file),
    };
    let is_embedded = decoded.is_err();
    let picture =
        decoded.or_else(|failure| embedded.and_then(|jpeg| decode::jpeg(&jpeg).ok()).ok_or(failure));
    let jpeg = picture.and_then(|picture| picture.encode(orientation));
    PictureInfo { thumbnail: jpeg.map(|jpeg| Thumbnail { jpeg, is_embedded }), taken }
}
