//! The decoders. Of an animation, only the first frame is read.

use crate::scale::{Scaler, SHORT_SIDE};
use crate::Failure::{self, Damaged, TooLarge};
use std::io::Cursor;
use zune_jpeg::zune_core::bytestream::ZCursor;
use zune_jpeg::zune_core::options::DecoderOptions;
use zune_jpeg::{JpegDecoder, JpegScale};

/// The largest phone cameras have 200 million.
const MAX_PIXELS: u64 = 210_000_000;
/// Four megapixels fit into memory several times.
const SMALL_PIXELS: usize = 4_000_000;
const MAX_SIDE: usize = u16::MAX as usize;

type Decoder = fn(&[u8]) -> Result<Scaler, Failure>;

pub(crate) fn decoder_for(head: &[u8]) -> Option<Decoder> {
    match head {
        _ if infer::image::is_jpeg(head) => Some(jpeg),
        _ if infer::image::is_png(head) => Some(png),
        _ if infer::image::is_webp(head) => Some(webp),
        _ if infer::image::is_gif(head) => Some(gif),
        _ => None,
    }
}

fn checked_size(width: impl Into<u64>, height: impl Into<u64>) -> Result<(usize, usize), Failure> {
    let (width, height) = (width.into(), height.into());
    match width * height {
        0 => Err(Damaged),
        ..=MAX_PIXELS if width.max(height) <= MAX_SIDE as u64 => Ok((width as usize, height as usize)),
        _ => Err(TooLarge),
    }
}

fn buffer(length: Option<usize>) -> Result<Vec<u8>, Failure> {
    let (mut buffer, length) = (Vec::new(), length.ok_or(TooLarge)?);
    buffer.try_reserve_exact(length).or(Err(TooLarge))?;
    buffer.resize(length, 0);
    Ok(buffer)
}

pub(crate) fn jpeg(file: &[u8]) -> Result<Scaler, Failure> {
    let options =
        DecoderOptions::default().set_max_width(MAX_SIDE).set_max_height(MAX_SIDE).set_strict_mode(false);
    let mut decoder = JpegDecoder::new_with_options(ZCursor::new(file), options);
    decoder.decode_headers().or(Err(Damaged))?;
    let info = decoder.info().ok_or(Damaged)?;
    let (width, height) = checked_size(info.width, info.height)?;
    // Scaling while decoding saves most of the time and memory.
    let is_large_enough = |scale: &JpegScale| width.min(height) / scale.denominator() >= SHORT_SIDE;
    let scale = [JpegScale::Eighth, JpegScale::Quarter, JpegScale::Half].into_iter().find(is_large_enough);
    // Beside a larger result, the thumbnail itself might not fit.
    let fits = width * height / scale.map_or(1, |scale| scale.denominator().pow(2)) <= SMALL_PIXELS;
    let (profile, is_progressive) = (decoder.icc_profile(), decoder.buffers_all_coefficients() == Some(true));
    decoder.set_options(options.jpeg_set_scale(scale));
    let whole = if fits || is_progressive { whole_jpeg(decoder) } else { Err(TooLarge) };
    let mut scaler = match whole {
        Ok(scaler) => scaler,
        // The decoder has no error of its own for running out of memory, which large progressive pictures do.
        Err(_) if is_progressive && width * height > SMALL_PIXELS => return Err(TooLarge),
        Err(_) => jpeg_by_rows(JpegDecoder::new_with_options(ZCursor::new(file), options), width, height)?,
    };
    scaler.profile = profile;
    Ok(scaler)
}

fn whole_jpeg(mut decoder: JpegDecoder<ZCursor<&[u8]>>) -> Result<Scaler, Failure> {
    let (width, height) = decoder.output_dimensions().ok_or(Damaged)?;
    let mut pixels = buffer(decoder.output_buffer_size())?;
    decoder.decode_into(&mut pixels).or(Err(Damaged))?;
    drop(decoder);
    Ok(Scaler::from_pixels(width, height, &pixels))
}

/// Slower, since it cannot scale while decoding, but a panorama need not fit into memory.
fn jpeg_by_rows(
    mut decoder: JpegDecoder<ZCursor<&[u8]>>,
    width: usize,
    height: usize,
) -> Result<Scaler, Failure> {
    let mut rows = decoder.scanline_output();
    rows.start().or(Err(Damaged))?;
    let (mut row, mut scaler) = (buffer(rows.output_row_bytes())?, Scaler::new(width, height));
    let stride = row.len();
    for count in 1..=height {
        if rows.read_scanlines(&mut row, stride).is_err() || rows.output_scanline() != count {
            return Err(Damaged);
        }
        scaler.push_row(&row);
    }
    Ok(scaler)
}

fn png(file: &[u8]) -> Result<Scaler, Failure> {
    let mut decoder = png::Decoder::new(Cursor::new(file));
    decoder.set_transformations(png::Transformations::normalize_to_color8());
    decoder.set_ignore_text_chunk(true);
    let header = decoder.read_header_info().or(Err(Damaged))?;
    let (width, height) = checked_size(header.width, header.height)?;
    let mut reader = decoder.read_info().or(Err(Damaged))?;
    let mut scaler = if reader.info().interlaced {
        let mut pixels = buffer(reader.output_buffer_size())?;
        reader.next_frame(&mut pixels).or(Err(Damaged))?;
        Scaler::from_pixels(width, height, &pixels)
    } else {
        let mut scaler = Scaler::new(width, height);
        while let Some(row) = reader.next_row().or(Err(Damaged))? {
            scaler.push_row(row.data());
        }
        scaler
    };
    scaler.profile = reader.info().icc_profile.as_deref().map(<[u8]>::to_vec);
    Ok(scaler)
}

fn webp(file: &[u8]) -> Result<Scaler, Failure> {
    let mut decoder = image_webp::WebPDecoder::new(Cursor::new(file)).or(Err(Damaged))?;
    let (width, height) = decoder.dimensions();
    let (width, height) = checked_size(width, height)?;
    let mut pixels = buffer(decoder.output_buffer_size())?;
    decoder.read_image(&mut pixels).or(Err(Damaged))?;
    let mut scaler = Scaler::from_pixels(width, height, &pixels);
    scaler.profile = decoder.icc_profile().unwrap_or_default();
    Ok(scaler)
}

fn gif(file: &[u8]) -> Result<Scaler, Failure> {
    let mut options = gif::DecodeOptions::new();
    options.set_color_output(gif::ColorOutput::RGBA);
    let mut decoder = options.read_info(file).or(Err(Damaged))?;
    let frame = decoder.next_frame_info().ok().flatten().ok_or(Damaged)?;
    let (width, height) = checked_size(frame.width, frame.height)?;
    let mut pixels = buffer(Some(decoder.buffer_size()))?;
    decoder.read_into_buffer(&mut pixels).or(Err(Damaged))?;
    Ok(Scaler::from_pixels(width, height, &pixels))
}
