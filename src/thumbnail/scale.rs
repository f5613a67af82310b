//! Shrinks a picture row by row, so that a large one need not be in memory, then turns it upright and encodes
//! it.

use crate::Failure;
use jpeg_encoder::{Encoder, ImageBuffer, JpegColorType};

/// In pixels: a third of the width of a phone's screen.
pub(crate) const SHORT_SIDE: usize = 400;
/// Only the middle of a panorama is kept, since tiles are square.
const MAX_ASPECT_RATIO: usize = 2;
const QUALITY: u8 = 80;
/// Enough for those with lookup tables, such as sRGB v4. A thumbnail itself has about 40 KB.
const MAX_PROFILE_BYTES: usize = 64 << 10;

type Colour = [f32; 3];

/// Maps the rows or the columns of a picture to those of its thumbnail.
struct Axis {
    /// Source pixels that are cropped at the start.
    skipped: usize,
    /// For each source pixel that is kept, the first target pixel that it overlaps, and its weight there and
    /// in the next.
    weights: Vec<(usize, [f32; 2])>,
    length: usize,
}

impl Axis {
    fn new(source: usize, short_side: usize) -> Axis {
        let kept = source.min(short_side * MAX_ASPECT_RATIO);
        let length = kept * short_side.min(SHORT_SIDE) / short_side;
        // Here a source pixel is `length` units long, and a target pixel `kept`.
        let weights = (0..kept).map(|pixel| {
            let first = length.min(kept - pixel * length % kept);
            (pixel * length / kept, [first, length - first].map(|overlap| overlap as f32 / kept as f32))
        });
        Axis { skipped: (source - kept) / 2, weights: weights.collect(), length }
    }
}

/// Each pixel of the thumbnail is the average of the area that it covers.
pub(crate) struct Scaler {
    columns: Axis,
    rows: Axis,
    source_width: usize,
    rows_seen: usize,
    pixels: Vec<Colour>,
    /// The picture's ICC profile, which the thumbnail needs to show the same colours.
    pub profile: Option<Vec<u8>>,
}

impl Scaler {
    /// Neither side may be 0.
    pub fn new(width: usize, height: usize) -> Scaler {
        let [columns, rows] = [width, height].map(|side| Axis::new(side, width.min(height)));
        let pixels = vec![Colour::default(); columns.length * rows.length];
        Scaler { columns, rows, source_width: width, rows_seen: 0, pixels, profile: None }
    }

    pub fn from_pixels(width: usize, height: usize, pixels: &[u8]) -> Scaler {
        let mut scaler = Scaler::new(width, height);
        pixels.chunks_exact(pixels.len() / height).for_each(|row| scaler.push_row(row));
        scaler
    }

    /// Takes grey or RGB pixels, with or without alpha.
    pub fn push_row(&mut self, row: &[u8]) {
        let index = self.rows_seen.checked_sub(self.rows.skipped);
        self.rows_seen += 1;
        let Some(&(y, row_weights)) = index.and_then(|index| self.rows.weights.get(index)) else { return };
        let mut narrow = vec![Colour::default(); self.columns.length + 1];
        let pixels = row.chunks_exact(row.len() / self.source_width).skip(self.columns.skipped);
        for (pixel, &(x, [first, second])) in pixels.zip(&self.columns.weights) {
            let colour = on_white(pixel);
            add(&mut narrow[x], colour, first);
            add(&mut narrow[x + 1], colour, second);
        }
        for (target, weight) in self.pixels.chunks_exact_mut(self.columns.length).skip(y).zip(row_weights) {
            target.iter_mut().zip(&narrow).for_each(|(sum, colour)| add(sum, *colour, weight));
        }
    }

    /// Encodes it as a JPEG without Exif data, which may say where the picture was taken.
    pub fn encode(&self, orientation: u32) -> Result<Vec<u8>, Failure> {
        let mut jpeg = Vec::new();
        let mut encoder = Encoder::new(&mut jpeg, QUALITY);
        let is_usable =
            |profile: &&[u8]| profile.len() <= MAX_PROFILE_BYTES && profile.get(16..20) == Some(b"RGB ");
        if let Some(profile) = self.profile.as_deref().filter(is_usable) {
            encoder.add_icc_profile(profile).or(Err(Failure::Damaged))?;
        }
        encoder.encode_image(Upright { picture: self, orientation }).or(Err(Failure::Damaged))?;
        Ok(jpeg)
    }
}

fn add(sum: &mut Colour, [red, green, blue]: Colour, weight: f32) {
    *sum = [sum[0] + red * weight, sum[1] + green * weight, sum[2] + blue * weight];
}

fn on_white(pixel: &[u8]) -> Colour {
    let blend = |value: u8, alpha: u8| 255.0 - f32::from(255 - value) * f32::from(alpha) / 255.0;
    match *pixel {
        [red, green, blue] => [red.into(), green.into(), blue.into()],
        [red, green, blue, alpha] => [blend(red, alpha), blend(green, alpha), blend(blue, alpha)],
        [grey, alpha] => [blend(grey, alpha); 3],
        _ => [pixel[0].into(); 3],
    }
}

/// A thumbnail as seen through its Exif orientation.
struct Upright<'a> {
    picture: &'a Scaler,
    orientation: u32,
}

impl Upright<'_> {
    fn transposed(&self, x: usize, y: usize) -> (usize, usize) {
        if matches!(self.orientation, 5..=8) {
            (y, x)
        } else {
            (x, y)
        }
    }
}

impl ImageBuffer for Upright<'_> {
    fn get_jpeg_color_type(&self) -> JpegColorType {
        JpegColorType::Ycbcr
    }

    fn width(&self) -> u16 {
        self.transposed(self.picture.columns.length, self.picture.rows.length).0 as u16
    }

    fn height(&self) -> u16 {
        self.transposed(self.picture.columns.length, self.picture.rows.length).1 as u16
    }

    fn fill_buffers(&self, row: u16, planes: &mut [Vec<u8>; 4]) {
        let Scaler { columns, rows, pixels, .. } = self.picture;
        for column in 0..self.width() {
            let (x, y) = self.transposed(column.into(), row.into());
            let x = if matches!(self.orientation, 2 | 3 | 7 | 8) { columns.length - 1 - x } else { x };
            let y = if matches!(self.orientation, 3 | 4 | 6 | 7) { rows.length - 1 - y } else { y };
            let [red, green, blue] = pixels[y * columns.length + x].map(|value| (value + 0.5) as u8);
            let samples: [u8; 3] = jpeg_encoder::rgb_to_ycbcr(red, green, blue).into();
            planes.iter_mut().zip(samples).for_each(|(plane, sample)| plane.push(sample));
        }
    }
}
