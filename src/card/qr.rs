//! Reading an invitation from a photo of its QR code. Browsers give the camera only to pages with TLS, but
//! any page may ask for a photo.
//!
//! A picture is its width (two bytes, big endian), then a byte of brightness for each pixel, row by row.

use crate::programs;
use pinfold_base::error::{Context as _, Error, Kind, Result};
use std::io::Read;
use std::process::Command;

const MAX_SIDE: usize = 1_600;
pub const MAX_PICTURE: usize = 2 + MAX_SIDE * MAX_SIDE;
/// The smallest QR code has this many modules on a side.
const MIN_SIDE: usize = 21;
const SECONDS: &str = "60";

fn not_found() -> Error {
    Error::invalid(
        "no QR code was found in the photo: take another one, straight on and closer, or paste the token",
    )
}

/// Decodes the picture in a child process, because a hostile one could crash or hang the decoder.
pub fn read_apart(picture: &[u8]) -> Result<String> {
    let own = std::env::current_exe().context("finding this program")?;
    // `current_exe` has followed the link, whose name selects the role.
    let link = own.with_file_name(super::NAME);
    programs::feed(Command::new("timeout").arg(SECONDS).arg(link).arg("read-qr"), picture).map_err(|error| {
        if error.kind() == Kind::Invalid {
            error
        } else {
            not_found()
        }
    })
}

pub fn read(picture: impl Read) -> Result<String> {
    let mut bytes = Vec::new();
    picture.take(MAX_PICTURE as u64).read_to_end(&mut bytes).context("reading the picture")?;
    let (width, pixels) = bytes.split_first_chunk().ok_or_else(not_found)?;
    let width = usize::from(u16::from_be_bytes(*width));
    let height = pixels.len().checked_div(width).unwrap_or(0);
    if ![width, height].iter().all(|side| (MIN_SIDE..=MAX_SIDE).contains(side)) {
        return Err(not_found());
    }
    let mut picture =
        rqrr::PreparedImage::prepare_from_greyscale(width, height, |x, y| pixels[y * width + x]);
    let found = picture.detect_grids().iter().find_map(|grid| grid.decode().ok());
    found.map(|(_, text)| text).ok_or_else(not_found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use qrcodegen::{QrCode, QrCodeEcc};

    #[test]
    fn a_tilted_and_unevenly_lit_code_is_read() {
        let text = format!("echo pinfold1:{} | sudo pinfold join", "AgC3-x_9".repeat(30));
        let code = QrCode::encode_text(&text, QrCodeEcc::Low).expect("a code");
        let (side, (sin, cos)) = (700_u16, 0.2_f32.sin_cos());
        let pixel = |x: u16, y: u16| {
            let (dx, dy) = (f32::from(x) - 350.0, f32::from(y) - 350.0);
            let module = |along: f32| (along / 8.0).floor() as i32 + code.size() / 2;
            let is_dark = code.get_module(module(dx * cos + dy * sin), module(dy * cos - dx * sin));
            (if is_dark { 40 } else { 150 } + x / 10) as u8
        };
        let pixels = (0..side).flat_map(|y| (0..side).map(move |x| (x, y))).map(|(x, y)| pixel(x, y));
        let picture: Vec<u8> = side.to_be_bytes().into_iter().chain(pixels).collect();
        assert_eq!(read(&picture[..]), Ok(text));
    }

    #[test]
    fn what_is_no_picture_of_one_is_refused() {
        let blank = [&[0, 100][..], &[255; 10_000]].concat();
        for picture in [&[][..], &[0, 0, 1], &[255, 255, 1], &[0, 1, 1, 1], &blank] {
            assert_eq!(read(picture), Err(not_found()));
        }
    }
}
