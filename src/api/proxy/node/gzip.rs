//! What `get --compress` sends, compressed while it is read.

use super::reply::ByteStream;
use bytes::Bytes;
use flate2::write::GzEncoder;
use flate2::Compression;
use futures::{stream, StreamExt};
use pinfold_base::error::{Context, Error};
use pinfold_base::runtime;
use std::io::Write;

/// Kubo's default compression level.
pub(super) const DEFAULT_LEVEL: i64 = 6;

/// Compresses a stream with gzip, off the executor: a small board needs milliseconds for each piece.
pub(super) fn compressed(pieces: ByteStream, level: u32) -> ByteStream {
    let encoder = GzEncoder::new(Vec::new(), Compression::new(level));
    let compressed = stream::try_unfold(Some((pieces, encoder)), |state| async move {
        let Some((mut pieces, mut encoder)) = state else { return Ok(None) };
        let piece = pieces.next().await.transpose()?;
        let done = runtime::unblock(move || match piece {
            Some(piece) => {
                encoder.write_all(&piece)?;
                Ok((std::mem::take(encoder.get_mut()), Some(encoder)))
            }
            None => encoder.finish().map(|end| (end, None)),
        });
        let (ready, encoder) = done.await.context("compressing")?;
        Ok::<_, Error>(Some((Bytes::from(ready), encoder.map(|encoder| (pieces, encoder)))))
    });
    compressed.boxed()
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::TryStreamExt;
    use pinfold_base::error::Result;
    use pinfold_base::runtime::block_on;
    use std::io::Read;

    #[test]
    fn what_is_compressed_comes_back_and_errors_go_through() {
        let pieces = || (0..50_u8).map(|n| Ok(Bytes::from(vec![n; 10_000])));
        let all: Vec<u8> = pieces().flat_map(|piece: Result<Bytes>| piece.expect("bytes")).collect();
        let read =
            |pieces, level| block_on(compressed(pieces, level).map_ok(|piece| piece.to_vec()).try_concat());
        for level in [1, 9] {
            let file = read(stream::iter(pieces()).boxed(), level).expect("compressed");
            assert!(file.len() < all.len() / 50, "{} bytes", file.len());
            let mut back = Vec::new();
            flate2::read::GzDecoder::new(&file[..]).read_to_end(&mut back).expect("a gzip file");
            assert_eq!(back, all);
        }
        let broken = stream::iter([Ok(Bytes::from_static(b"half")), Err(Error::io("gone"))]).boxed();
        assert_eq!(read(broken, 6).expect_err("half").message(), "gone");
    }
}
