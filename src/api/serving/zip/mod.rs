//! Streams a folder as an uncompressed ZIP archive whose length is known in advance.
//!
//! | file | what |
//! |---|---|
//! | `names` | what the members are called |
//! | `plan` | the list of members, fixed before the first byte |
//! | `records` | the format's headers |
//!
//! It must never: send a different length than announced, or hold a file in memory. See decision 44.

mod names;
mod plan;
mod records;

pub(crate) use plan::ZipPlan;

use super::archive::{pieces, ArchiveWriter, GATHER};
use super::blocks::BlockReader;
use super::tar::{ArchiveSource, GetterSource};
use crate::http::{streamed, Response};
use bytes::{Bytes, BytesMut};
use futures::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use pinfold_base::error::{Error, Result};
use pinfold_ipfs::NodeKind;
use plan::{Cursor, ZipMember};
use std::sync::Arc;

pub(crate) const MEDIA: &str = "application/zip";

/// A member whose content is being written.
struct OpenMember {
    member: ZipMember,
    content: BoxStream<'static, Result<Bytes>>,
    written: u64,
    checksum: crc32fast::Hasher,
}

enum ZipStage {
    Members,
    Directory,
    Done,
}

struct ZipWriter {
    source: Arc<dyn ArchiveSource>,
    plan: ZipPlan,
    stage: ZipStage,
    cursor: Cursor,
    open: Option<OpenMember>,
    /// Checksums of the members written so far, for the central directory.
    checksums: Vec<u32>,
    out: BytesMut,
}

/// The response with an archive; for a `head`, only its length.
pub(crate) async fn send(blocks: Arc<BlockReader>, plan: ZipPlan, head: bool) -> Result<Response> {
    let length = Some(plan.length());
    let body = match head {
        true => stream::pending().boxed(),
        false => blocks.begin(archive(Arc::new(GetterSource(blocks.clone())), plan)).await?,
    };
    Ok(Response::new(streamed(body, length)))
}

fn archive(source: Arc<dyn ArchiveSource>, plan: ZipPlan) -> BoxStream<'static, Result<Bytes>> {
    let writer = ZipWriter {
        source,
        checksums: Vec::with_capacity(plan.count()),
        plan,
        stage: ZipStage::Members,
        cursor: Cursor::default(),
        open: None,
        out: BytesMut::new(),
    };
    pieces(writer)
}

impl ArchiveWriter for ZipWriter {
    fn output(&mut self) -> &mut BytesMut {
        &mut self.out
    }

    /// Nothing to do: content is read only after a member's header, so the output already ends inside a
    /// member.
    fn break_off(&mut self) {}

    async fn fill(&mut self) -> Result<()> {
        while self.out.len() < GATHER {
            match self.stage {
                ZipStage::Members if self.open.is_some() => self.copy().await?,
                ZipStage::Members => match self.plan.next(&mut self.cursor)? {
                    Some(member) => self.begin(member).await?,
                    None => (self.stage, self.cursor) = (ZipStage::Directory, Cursor::default()),
                },
                ZipStage::Directory => match self.plan.next(&mut self.cursor)? {
                    Some(member) => {
                        records::central_header(&mut self.out, &member, self.checksums[member.index])
                    }
                    None => {
                        self.plan.write_end(&mut self.out);
                        self.stage = ZipStage::Done;
                    }
                },
                ZipStage::Done => break,
            }
        }
        Ok(())
    }
}

impl ZipWriter {
    async fn begin(&mut self, member: ZipMember) -> Result<()> {
        records::local_header(&mut self.out, &member);
        let content = match member.kind {
            _ if member.size == 0 => stream::empty().boxed(),
            NodeKind::File => self.source.cat(&member.cid()?).await?,
            _ => stream::iter([Ok(member.content.clone().into())]).boxed(),
        };
        self.open = Some(OpenMember { member, content, written: 0, checksum: crc32fast::Hasher::new() });
        Ok(())
    }

    async fn copy(&mut self) -> Result<()> {
        let Some(mut open) = self.open.take() else { return Ok(()) };
        let (piece, size) = (open.content.try_next().await?, open.member.size);
        match piece {
            Some(piece) if piece.len() as u64 <= size - open.written => {
                open.checksum.update(&piece);
                records::content(&mut self.out, size, open.written, &piece);
                open.written += piece.len() as u64;
                self.open = Some(open);
            }
            None if open.written == size => {
                let checksum = open.checksum.finalize();
                records::descriptor(&mut self.out, &open.member, checksum);
                self.checksums.push(checksum);
            }
            _ => {
                let path = &open.member.path;
                return Err(Error::corrupt(format!("\"{path}\" does not have its declared size, {size}")));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use async_trait::async_trait;
    use cid::Cid;
    use pinfold_base::runtime::block_on;
    use pinfold_base::Kind;
    use pinfold_ipfs::unixfs::{Attributes, Listing};
    use pinfold_ipfs::DirEntry;

    /// Every file has ten bytes, and every folder contains itself.
    struct Endless;

    fn entry(kind: NodeKind, size: u64) -> DirEntry {
        let attributes = Attributes::default();
        DirEntry { name: "name".into(), cid: Cid::default(), size, kind, target: None, attributes }
    }

    #[async_trait]
    impl ArchiveSource for Endless {
        async fn ls(&self, _: &Cid) -> Result<Listing> {
            Ok(stream::iter([Ok(entry(NodeKind::Directory, 0))]).boxed())
        }

        async fn cat(&self, _: &Cid) -> Result<BoxStream<'static, Result<Bytes>>> {
            Ok(stream::iter([Ok(Bytes::from_static(b"01234")), Ok(Bytes::from_static(b"56789"))]).boxed())
        }
    }

    #[test]
    fn a_file_of_another_size_than_declared_ends_the_archive() {
        let sent = |size| {
            let mut plan = ZipPlan::default();
            plan.add("a".into(), &entry(NodeKind::File, size))?;
            let announced = plan.length();
            let bytes = block_on(archive(Arc::new(Endless), plan).map_ok(Vec::from).try_concat())?;
            Ok::<_, Error>(bytes.len() as u64 == announced)
        };
        assert_eq!(sent(10), Ok(true));
        for size in [9, 11] {
            assert_eq!(sent(size).expect_err("a wrong size").kind(), Kind::Corrupt);
        }
    }

    #[test]
    fn endless_nesting_is_refused() {
        let plan =
            block_on(ZipPlan::default().with_dag(&Endless, "top".into(), entry(NodeKind::Directory, 0)));
        assert_eq!(plan.err().map(|error| error.kind()), Some(Kind::Invalid));
    }
}
