//! What a picture's Exif data says. Whatever is missing or damaged is ignored.

use exif::{DateTime, Exif, In, Tag, Value};
use std::io::Cursor;

#[derive(Default)]
pub(crate) struct Metadata {
    /// As in Exif, where 2 to 8 mean that the picture is stored mirrored or rotated.
    pub orientation: u32,
    pub taken: Option<String>,
    /// The small JPEG that cameras include.
    pub embedded: Option<Vec<u8>>,
}

impl Metadata {
    pub fn read(file: &[u8]) -> Metadata {
        let read = exif::Reader::new().continue_on_error(true).read_from_container(&mut Cursor::new(file));
        let Ok(exif) = read.or_else(|error| error.distill_partial_result(drop)) else {
            return Metadata::default();
        };
        Metadata {
            orientation: number(&exif, Tag::Orientation, In::PRIMARY).unwrap_or_default(),
            taken: date(&exif, Tag::DateTimeOriginal).or_else(|| date(&exif, Tag::DateTimeDigitized)),
            embedded: embedded(&exif).map(<[u8]>::to_vec),
        }
    }
}

fn number(exif: &Exif, tag: Tag, image: In) -> Option<u32> {
    exif.get_field(tag, image)?.value.get_uint(0)
}

fn date(exif: &Exif, tag: Tag) -> Option<String> {
    let Value::Ascii(texts) = &exif.get_field(tag, In::PRIMARY)?.value else { return None };
    let DateTime { year, month, day, hour, minute, second, .. } =
        DateTime::from_ascii(texts.first()?).ok()?;
    // A camera whose clock was never set writes zeros.
    matches!((month, day, hour, minute, second), (1..=12, 1..=31, ..24, ..60, ..60))
        .then(|| format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}"))
}

fn embedded(exif: &Exif) -> Option<&[u8]> {
    let offset = number(exif, Tag::JPEGInterchangeFormat, In::THUMBNAIL)?;
    let length = number(exif, Tag::JPEGInterchangeFormatLength, In::THUMBNAIL)?;
    exif.buf().get(offset as usize..)?.get(..length as usize)
}
