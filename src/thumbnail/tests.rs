use super::*;
use exif::{Field, In, Tag, Value};
use std::io::Cursor;
use zune_jpeg::zune_core::bytestream::ZCursor;

const PALETTE: [[u8; 3]; 4] = [[255, 0, 0], [0, 255, 0], [0, 0, 255], [255, 255, 255]];

/// Indexes into the palette: red and green above, blue and white below.
fn quadrants(width: u16, height: u16) -> Vec<u8> {
    (0..height)
        .flat_map(|y| (0..width).map(move |x| u8::from(x >= width / 2) + 2 * u8::from(y >= height / 2)))
        .collect()
}

fn rgb(width: u16, height: u16) -> Vec<u8> {
    quadrants(width, height).into_iter().flat_map(|index| PALETTE[usize::from(index)]).collect()
}

fn jpeg(width: u16, height: u16, exif: &[u8]) -> Vec<u8> {
    let mut file = Vec::new();
    let mut encoder = jpeg_encoder::Encoder::new(&mut file, 85);
    encoder.add_exif_metadata(exif).unwrap();
    encoder.encode(&rgb(width, height), width, height, jpeg_encoder::ColorType::Rgb).unwrap();
    file
}

fn exif(orientation: u16, date: &str, embedded: &[u8]) -> Vec<u8> {
    let fields = [
        (Tag::Orientation, Value::Short(vec![orientation])),
        (Tag::DateTimeOriginal, Value::Ascii(vec![date.into()])),
    ]
    .map(|(tag, value)| Field { tag, ifd_num: In::PRIMARY, value });
    let (mut writer, mut tiff) = (exif::experimental::Writer::new(), Cursor::new(Vec::new()));
    fields.iter().for_each(|field| writer.push_field(field));
    writer.set_jpeg(embedded, In::THUMBNAIL);
    writer.write(&mut tiff, false).unwrap();
    tiff.into_inner()
}

/// Its white quadrant is transparent black.
fn png(width: u16, height: u16) -> Vec<u8> {
    let mut file = Vec::new();
    let mut encoder = png::Encoder::new(&mut file, width.into(), height.into());
    encoder.set_color(png::ColorType::Indexed);
    encoder.set_palette([&PALETTE[..3], &[[0; 3]]].concat().concat());
    encoder.set_trns(vec![255, 255, 255, 0]);
    encoder.write_header().unwrap().write_image_data(&quadrants(width, height)).unwrap();
    file
}

/// The size of the thumbnail, and the initials of the colours in its corners.
fn looks(info: PictureInfo) -> String {
    let jpeg = info.thumbnail.unwrap().jpeg;
    let mut decoder = zune_jpeg::JpegDecoder::new(ZCursor::new(&jpeg[..]));
    let (pixels, (width, height)) = (decoder.decode().unwrap(), decoder.output_dimensions().unwrap());
    assert_eq!(decoder.exif(), None);
    let initial = |pixel: usize| {
        let is_similar =
            |colour: &[u8; 3]| colour.iter().zip(&pixels[3 * pixel..]).all(|(a, b)| a.abs_diff(*b) < 12);
        PALETTE.iter().position(is_similar).map_or('?', |index| ['r', 'g', 'b', 'w'][index])
    };
    let corners = [0, width - 1, width * (height - 1), width * height - 1].map(initial);
    format!("{width}x{height} {}", String::from_iter(corners))
}

#[test]
fn a_panorama_is_read_row_by_row_and_keeps_a_large_profile() {
    let (mut file, mut profile) = (Vec::new(), vec![0; 61_000]);
    profile[16..20].copy_from_slice(b"RGB ");
    let mut encoder = jpeg_encoder::Encoder::new(&mut file, 85);
    encoder.add_icc_profile(&profile).unwrap();
    let half =
        |colours: &[[u8; 3]]| [colours[0].repeat(21_000), colours[1].repeat(21_000)].concat().repeat(48);
    encoder
        .encode(&[half(&PALETTE), half(&PALETTE[2..])].concat(), 42_000, 96, jpeg_encoder::ColorType::Rgb)
        .unwrap();
    let info = examine(&file, true);
    assert_eq!(decode::jpeg(&info.thumbnail.as_ref().unwrap().jpeg).unwrap().profile, Some(profile));
    assert_eq!(looks(info), "192x96 rgbw");
}

#[test]
fn every_format_is_shrunk() {
    let (mut webp, mut gif) = (Vec::new(), Vec::new());
    image_webp::WebPEncoder::new(&mut webp)
        .encode(&rgb(603, 402), 603, 402, image_webp::ColorType::Rgb8)
        .unwrap();
    let frame = gif::Frame::from_indexed_pixels(603, 402, quadrants(603, 402), None);
    gif::Encoder::new(&mut gif, 603, 402, PALETTE.as_flattened()).unwrap().write_frame(&frame).unwrap();
    for file in [jpeg(1_290, 860, b""), png(603, 402), webp, gif] {
        assert_eq!(looks(examine(&file, true)), "600x400 rgbw");
    }
}

#[test]
fn panoramas_are_cropped_and_nothing_is_enlarged() {
    for (width, height, expected) in
        [(3_000, 64, "128x64 rgbw"), (64, 3_000, "64x128 rgbw"), (1, 1, "1x1 wwww")]
    {
        assert_eq!(looks(examine(&png(width, height), true)), expected);
    }
}

#[test]
fn every_orientation_is_turned_upright() {
    for (orientation, corners) in (1..).zip(["rgbw", "grwb", "wbgr", "bwrg", "rbgw", "brwg", "wgbr", "gwrb"])
    {
        let size = if orientation < 5 { "96x64" } else { "64x96" };
        assert_eq!(
            looks(examine(&jpeg(96, 64, &exif(orientation, "", b"")), true)),
            format!("{size} {corners}")
        );
    }
}

#[test]
fn the_start_of_a_file_gives_its_date_and_its_embedded_thumbnail() {
    let exif_data = exif(6, "2024:07:14 09:30:05", &jpeg(64, 32, b""));
    let info = examine(&jpeg(96, 64, &exif_data)[..exif_data.len() + 100], false);
    assert_eq!(info.taken.as_deref(), Some("2024-07-14T09:30:05"));
    assert!(info.thumbnail.as_ref().unwrap().is_embedded);
    assert_eq!(looks(info), "32x64 brwg");
    assert_eq!(examine(&jpeg(8, 8, &exif(1, "0000:00:00 00:00:00", b"")), true).taken, None);
}

#[test]
fn a_failure_has_its_reason() {
    let mut huge = jpeg(8, 8, b"");
    let frame = huge.windows(2).position(|marker| marker == b"\xff\xc0").unwrap();
    huge[frame + 5..][..4].fill(0x40);
    assert_eq!(examine(&huge, true), Failure::TooLarge.into());
    assert_eq!(examine(&png(64, 64)[..90], true), Failure::Damaged.into());
    assert_eq!(examine(b"BM, a bitmap", true), Failure::Unsupported.into());
}
