//! The CIDs of local files.

use async_trait::async_trait;
use cid::Cid;
use pinfold_base::error::Result;
use pinfold_base::runtime;
use pinfold_client::progress::Counter;
use pinfold_ipfs::unixfs::{Attributes, BlockSink, FileImporter, ImportOptions};
use pinfold_ipfs::Block;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader};

const BUFFER: usize = 256 << 10;

pub(super) struct NullSink;

#[async_trait]
impl BlockSink for NullSink {
    async fn put(&mut self, _: Block) -> Result<()> {
        Ok(())
    }
}

pub(super) fn cid_of(file: &File, options: &ImportOptions, counter: &Counter) -> io::Result<Cid> {
    let mut reader = BufReader::with_capacity(BUFFER, file);
    let mut importer = FileImporter::new(options.clone(), Attributes::default());
    runtime::block_on(async {
        while let piece @ [_, ..] = reader.fill_buf()? {
            let length = piece.len();
            importer.push(piece, &mut NullSink).await.map_err(io::Error::other)?;
            reader.consume(length);
            counter.add(length as u64);
        }
        importer.finish(&mut NullSink).await.map(|done| done.cid).map_err(io::Error::other)
    })
}
