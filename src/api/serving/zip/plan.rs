//! The members of an archive. They are listed once, so that a folder may change while its archive is being
//! sent.

use super::{names, records};
use crate::http::memory::{times, RequestMemory, ARCHIVE};
use crate::http::middleware::Call;
use crate::serving::tar::{check_nesting, placed, ArchiveSource};
use bstr::{BStr, BString};
use bytes::BytesMut;
use cid::Cid;
use futures::TryStreamExt as _;
use pinfold_base::error::{Error, Result};
use pinfold_ipfs::{DirEntry, NodeKind};
use serde::{Deserialize, Serialize};
use std::future::Future;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::Arc;

/// Most bytes of one plan.
const MAX_PLAN: usize = 32 << 20;
/// The typical size of a member in a plan, in bytes.
const USUAL_MEMBER: usize = 70;
/// Plans grow by this many bytes, so that none is ever copied.
const CHUNK: usize = 32 << 10;

pub(super) struct ZipMember {
    pub(super) index: usize,
    /// Where its local header begins.
    pub(super) offset: u64,
    /// A folder's path ends with a slash.
    pub(super) path: BString,
    pub(super) kind: NodeKind,
    pub(super) size: u64,
    /// The CID of a file, or the target of a link.
    pub(super) content: Vec<u8>,
    pub(super) mode: Option<u32>,
    /// Seconds since 1970.
    pub(super) time: Option<i64>,
}

impl ZipMember {
    pub(super) fn cid(&self) -> Result<Cid> {
        Cid::try_from(&self.content[..]).map_err(internal)
    }

    /// Where the next member begins; `None` if no archive can be that long.
    fn end(&self) -> Option<u64> {
        let framing = written(|out| {
            records::local_header(out, self);
            records::descriptor(out, self, 0);
        });
        self.offset
            .checked_add(records::deflated_size(self.size))?
            .checked_add(framing)
            .filter(|end| i64::try_from(*end).is_ok())
    }
}

/// A member as a plan stores it.
#[derive(Serialize, Deserialize)]
struct PackedMember<'a> {
    /// How many bytes its path shares with the previous one.
    shared: usize,
    rest: &'a [u8],
    is_link: bool,
    size: u64,
    content: &'a [u8],
    mode: Option<u32>,
    time: Option<i64>,
}

/// A position in a plan.
#[derive(Default)]
pub(super) struct Cursor {
    chunk: usize,
    within: usize,
    index: usize,
    offset: u64,
    previous: BString,
}

#[derive(Default)]
pub(crate) struct ZipPlan {
    chunks: Vec<Vec<u8>>,
    count: usize,
    previous: BString,
    /// Bytes of the members with their headers, and of the central directory.
    members_length: u64,
    directory_length: u64,
    /// Bytes of the chunks, and how many of them the request's memory covers.
    size: usize,
    reserved: usize,
    memory: RequestMemory,
    /// Whether names must also be valid on Windows.
    is_portable: bool,
    /// Set to the size that the budget had no room for.
    denied: Arc<AtomicUsize>,
}

fn internal(error: impl std::fmt::Display) -> Error {
    Error::internal(format!("listing the members of an archive: {error}"))
}

/// Measures records by writing them, so that the announced length cannot differ from the output.
fn written(write: impl FnOnce(&mut BytesMut)) -> u64 {
    let mut out = BytesMut::with_capacity(256);
    write(&mut out);
    out.len() as u64
}

impl ZipPlan {
    /// Has `list` fill a plan of about `expected` members. If it outgrows the budget, drops it, waits for
    /// more memory, and starts over.
    pub(crate) async fn build<F>(call: &Call, expected: u64, list: impl Fn(ZipPlan) -> F) -> Result<ZipPlan>
    where
        F: Future<Output = Result<ZipPlan>>,
    {
        let is_portable = match call.query.get("names") {
            None => false,
            Some("portable") => true,
            Some(other) => {
                return Err(Error::invalid(format!("parameter names invalid: {other:?} is not \"portable\"")))
            }
        };
        ZipPlan::build_within(&call.memory, expected, |plan| list(ZipPlan { is_portable, ..plan })).await
    }

    async fn build_within<F>(
        memory: &RequestMemory,
        expected: u64,
        list: impl Fn(ZipPlan) -> F,
    ) -> Result<ZipPlan>
    where
        F: Future<Output = Result<ZipPlan>>,
    {
        let mut wanted = times(expected, USUAL_MEMBER);
        loop {
            let reserved = wanted.clamp(CHUNK, MAX_PLAN);
            memory.reserve(ARCHIVE + reserved).await?;
            let plan = ZipPlan { reserved, memory: memory.clone(), ..ZipPlan::default() };
            let denied = plan.denied.clone();
            let listed = list(plan).await;
            wanted = 2 * denied.load(Ordering::Relaxed);
            if wanted == 0 {
                return listed.inspect(|plan| _ = memory.try_reserve(ARCHIVE + plan.size));
            }
        }
    }

    /// Adds UnixFS content, which is called `name` in the archive.
    pub(crate) async fn with_dag(
        self,
        source: &dyn ArchiveSource,
        name: BString,
        top: DirEntry,
    ) -> Result<ZipPlan> {
        let (mut plan, mut levels) = (self, Vec::new());
        let mut next = Some((name, top));
        loop {
            if let Some((path, entry)) = next.take() {
                check_nesting(path.as_ref(), levels.len())?;
                plan.add(path.as_ref(), &entry)?;
                if entry.kind == NodeKind::Directory {
                    levels.push((path, source.ls(&entry.cid).await?));
                }
            }
            let Some((folder, entries)) = levels.last_mut() else { return Ok(plan) };
            match entries.try_next().await.map_err(|unread| unread.error)? {
                Some(entry) => next = Some((placed(folder.as_ref(), entry.name.as_ref())?, entry)),
                None => drop(levels.pop()),
            }
        }
    }

    pub(crate) fn add(&mut self, path: &BStr, entry: &DirEntry) -> Result<()> {
        check_nesting(path, 0)?;
        let mut path = names::escaped(path, self.is_portable);
        let target = entry.target.clone().unwrap_or_default();
        let (size, content) = match entry.kind {
            NodeKind::File => (entry.size, entry.cid.to_bytes()),
            NodeKind::Symlink => (target.len() as u64, target.into()),
            NodeKind::Directory => {
                path.push(b'/');
                (0, Vec::new())
            }
        };
        let (mode, time) = (entry.attributes.mode, entry.attributes.mtime.map(|(seconds, _)| seconds));
        let shared = path.iter().zip(self.previous.iter()).take_while(|(own, other)| own == other).count();
        let is_link = entry.kind == NodeKind::Symlink;
        self.store(&PackedMember {
            shared,
            rest: &path[shared..],
            is_link,
            size,
            content: &content,
            mode,
            time,
        })?;

        let (index, offset) = (self.count, self.members_length);
        let member = ZipMember { index, offset, path, kind: entry.kind, size, content, mode, time };
        self.members_length = member
            .end()
            .ok_or_else(|| Error::corrupt(format!("\"{}\" declares an impossible size", member.path)))?;
        self.directory_length += written(|out| records::central_header(out, &member, 0));
        (self.count, self.previous) = (index + 1, member.path);
        Ok(())
    }

    fn store(&mut self, member: &PackedMember<'_>) -> Result<()> {
        let packed = postcard::to_stdvec(member).map_err(internal)?;
        match self.chunks.last_mut().filter(|chunk| chunk.len() + packed.len() <= CHUNK) {
            Some(chunk) => chunk.extend(packed),
            None => {
                let capacity = CHUNK.max(packed.len());
                self.reserve(capacity)?;
                let mut chunk = Vec::with_capacity(capacity);
                chunk.extend(packed);
                self.chunks.push(chunk);
            }
        }
        Ok(())
    }

    fn reserve(&mut self, bytes: usize) -> Result<()> {
        self.size += bytes;
        if self.size > MAX_PLAN {
            return Err(Error::too_large(
                "this folder has too many files for one ZIP archive: download it in parts, or with format=tar",
            ));
        }
        if self.size > self.reserved && !self.memory.try_reserve(ARCHIVE + self.size) {
            self.denied.store(self.size, Ordering::Relaxed);
            return Err(Error::unavailable("the archive has to wait for memory"));
        }
        Ok(())
    }

    /// The member at the cursor, which moves past it.
    pub(super) fn next(&self, cursor: &mut Cursor) -> Result<Option<ZipMember>> {
        let Some(chunk) = self.chunks.get(cursor.chunk) else { return Ok(None) };
        let (packed, after) = postcard::take_from_bytes(&chunk[cursor.within..]).map_err(internal)?;
        let PackedMember { shared, rest, is_link, size, content, mode, time } = packed;
        cursor.previous.truncate(shared);
        cursor.previous.extend_from_slice(rest);
        let kind = match is_link {
            true => NodeKind::Symlink,
            false if cursor.previous.ends_with(b"/") => NodeKind::Directory,
            false => NodeKind::File,
        };
        let (index, offset, path) = (cursor.index, cursor.offset, cursor.previous.clone());
        let member = ZipMember { index, offset, path, kind, size, content: content.to_vec(), mode, time };
        (cursor.index, cursor.offset) = (index + 1, member.end().unwrap_or(u64::MAX));
        (cursor.chunk, cursor.within) =
            if after.is_empty() { (cursor.chunk + 1, 0) } else { (cursor.chunk, chunk.len() - after.len()) };
        Ok(Some(member))
    }

    pub(super) fn count(&self) -> usize {
        self.count
    }

    pub(super) fn write_end(&self, out: &mut BytesMut) {
        records::end(out, self.count as u64, self.members_length, self.directory_length);
    }

    /// Bytes of the archive.
    pub(crate) fn length(&self) -> u64 {
        self.members_length + self.directory_length + written(|out| self.write_end(out))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinfold_base::Kind;
    use pinfold_ipfs::unixfs::Attributes;

    fn file(size: u64) -> DirEntry {
        let (cid, attributes) = (Cid::default(), Attributes::default());
        DirEntry { name: BString::default(), cid, size, kind: NodeKind::File, target: None, attributes }
    }

    #[test]
    fn members_come_back_from_all_chunks() {
        let paths: Vec<String> =
            (0..3_000).map(|n| format!("top/{}/{n}\\{}", n / 7, "x".repeat(n % 50))).collect();
        let mut plan = ZipPlan::default();
        paths.iter().for_each(|path| plan.add(path.as_str().into(), &file(3)).expect("added"));
        assert!(plan.chunks.len() > 2);
        let mut cursor = Cursor::default();
        let read = std::iter::from_fn(|| plan.next(&mut cursor).expect("a member")).map(|member| member.path);
        assert!(read.eq(paths.iter().map(|path| path.replace('\\', "%5C"))));
        assert_eq!(cursor.offset, plan.members_length);
    }

    #[test]
    fn a_plan_has_a_largest_size() {
        let mut plan = ZipPlan { size: MAX_PLAN, ..ZipPlan::default() };
        assert_eq!(plan.add("a".into(), &file(1)).map_err(|error| error.kind()), Err(Kind::TooLarge));
    }

    #[test]
    fn a_plan_without_room_starts_over_with_more() {
        let list = |plan: ZipPlan| async move {
            if plan.reserved >= 3 * CHUNK {
                return Ok(plan);
            }
            plan.denied.store(plan.reserved + CHUNK, Ordering::Relaxed);
            Err(Error::unavailable("no room"))
        };
        assert!(pinfold_base::runtime::block_on(ZipPlan::build_within(&RequestMemory::default(), 0, list))
            .is_ok());
    }

    #[test]
    fn sizes_cannot_overflow_the_length() {
        let mut plan = ZipPlan::default();
        plan.add("a".into(), &file(1 << 62)).expect("added");
        assert!(plan.add("b".into(), &file(1 << 62)).is_err());
        assert!(ZipPlan::default().add("c".into(), &file(u64::MAX)).is_err());
    }
}
