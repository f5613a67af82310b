//! A folder as a tar archive, made while it is sent.
//!
//! Depth first, in stored order, with one open listing per level of nesting and no file in memory. Names come out of
//! content that strangers made, so each is checked before it goes into an archive that somebody unpacks: it may lead to
//! another place in the folder, as `../b` does, but not out of it. So do sizes: what a folder says of a raw block in it is a hint, so such a
//! block, which is never large, is read before its header is written. What was kept without a time gets the one that was
//! given; with zero the same content gives the same archive.

use crate::query::Query;
use async_trait::async_trait;
use bstr::{BStr, BString, ByteSlice as _};
use bytes::{Bytes, BytesMut};
use cid::Cid;
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt};
use pinfold_base::error::{Error, Result};
use pinfold_base::input::upload::MAX_PATH;
use pinfold_ipfs::unixfs::hash::RAW;
use pinfold_ipfs::unixfs::node::MAX_BLOCK;
use pinfold_ipfs::unixfs::{self, Attributes, BlockGetter};
use pinfold_ipfs::{DirEntry, NodeKind};
use std::sync::Arc;
use tar::{EntryType, Header};

/// Deepest nesting that is followed.
const MAX_DEPTH: usize = 256;
/// Small pieces are gathered up to this many bytes before they are sent.
const GATHER: usize = 32 << 10;
/// Tar's unit.
const BLOCK: usize = 512;
/// Longest name that fits a header.
const SHORT: usize = 100;

/// Where the content comes from.
#[async_trait]
pub(crate) trait ArchiveSource: Send + Sync + 'static {
    /// What this is, and a folder's entries.
    async fn ls(&self, cid: &Cid) -> Result<(DirEntry, BoxStream<'static, Result<DirEntry>>)>;
    async fn cat(&self, cid: &Cid) -> Result<BoxStream<'static, Result<Bytes>>>;
}

pub(crate) struct GetterSource(pub(crate) Arc<dyn BlockGetter>);

#[async_trait]
impl ArchiveSource for GetterSource {
    async fn ls(&self, cid: &Cid) -> Result<(DirEntry, BoxStream<'static, Result<DirEntry>>)> {
        unixfs::ls(self.0.clone(), *cid).await
    }
    async fn cat(&self, cid: &Cid) -> Result<BoxStream<'static, Result<Bytes>>> {
        unixfs::cat(self.0.clone(), *cid, None).await
    }
}

/// What `pinfold get` asks for beyond a plain archive.
#[derive(Clone, Copy, Default)]
pub(crate) struct TarExtensions {
    /// Put PAX records before each entry: its exact `mtime`, `PINFOLD.mode` if it has one, and `PINFOLD.cid`.
    pax: bool,
    /// Send larger files as empty ones, with their size as `PINFOLD.omitted`.
    omit_above: Option<u64>,
}

impl TarExtensions {
    pub(crate) fn of(query: &Query) -> Result<TarExtensions> {
        let omit_above = query.number("omit-above")?;
        Ok(TarExtensions { pax: query.flag("pax", false)? || omit_above.is_some(), omit_above })
    }
}

/// A folder whose entries are being written.
struct OpenFolder {
    path: BString,
    entries: BoxStream<'static, Result<DirEntry>>,
}

/// A file whose content is being written.
struct OpenFile {
    path: BString,
    size: u64,
    left: u64,
    bytes: BoxStream<'static, Result<Bytes>>,
}

pub(crate) struct TarWriter {
    source: Arc<dyn ArchiveSource>,
    out: BytesMut,
    root: Option<(BString, DirEntry, BoxStream<'static, Result<DirEntry>>)>,
    levels: Vec<OpenFolder>,
    content: Option<OpenFile>,
    ended: bool,
    extensions: TarExtensions,
    /// Modification time of what has none, seconds since 1970.
    time: u64,
}

impl TarWriter {
    /// An archive of one thing, which is called `name` in it; what has no time was changed at `time`.
    pub(crate) fn new(
        source: Arc<dyn ArchiveSource>,
        name: BString,
        time: u64,
        entry: DirEntry,
        entries: BoxStream<'static, Result<DirEntry>>,
    ) -> Self {
        let root = Some((name, entry, entries));
        TarWriter {
            source,
            out: BytesMut::new(),
            root,
            levels: Vec::new(),
            content: None,
            ended: false,
            extensions: TarExtensions::default(),
            time,
        }
    }

    pub(crate) fn with(self, extensions: TarExtensions) -> Self {
        TarWriter { extensions, ..self }
    }

    pub(crate) fn into_stream(self) -> impl Stream<Item = Result<Bytes>> + Send {
        stream::unfold(Some(self), |archive| async move {
            let mut archive = archive?;
            match archive.next().await {
                Ok(Some(bytes)) => Some((Ok(bytes), Some(archive))),
                Ok(None) => None,
                Err(error) => Some((Err(error), None)),
            }
        })
    }

    async fn next(&mut self) -> Result<Option<Bytes>> {
        while self.out.len() < GATHER {
            if self.content.is_some() {
                self.copy().await?;
            } else if let Some((name, entry, entries)) = self.root.take() {
                self.begin(name, entry, Some(entries)).await?;
            } else if let Some(level) = self.levels.last_mut() {
                match level.entries.next().await {
                    None => drop(self.levels.pop()),
                    Some(entry) => {
                        let entry = entry?;
                        let path = placed(level.path.as_ref(), entry.name.as_ref())?;
                        self.begin(path, entry, None).await?;
                    }
                }
            } else if self.ended {
                break;
            } else {
                // Two empty blocks end an archive.
                self.out.resize(self.out.len() + 2 * BLOCK, 0);
                self.ended = true;
            }
        }
        Ok((!self.out.is_empty()).then(|| std::mem::take(&mut self.out).freeze()))
    }

    async fn begin(
        &mut self,
        path: BString,
        entry: DirEntry,
        entries: Option<BoxStream<'static, Result<DirEntry>>>,
    ) -> Result<()> {
        check_nesting(path.as_ref(), self.levels.len())?;
        let cid = entry.cid;
        let about = entry.attributes;
        let is_omitted =
            entry.kind == NodeKind::File && self.extensions.omit_above.is_some_and(|most| entry.size > most);
        if self.extensions.pax {
            self.pax(&entry, is_omitted);
        }
        match entry.kind {
            _ if is_omitted => self.header(&path, EntryType::Regular, about, 0, None),
            NodeKind::File if entries.is_none() && entry.cid.codec() == RAW => {
                let data = read_block(self.source.clone(), path.as_ref(), &cid).await?;
                self.header(&path, EntryType::Regular, about, data.len() as u64, None);
                self.out.extend_from_slice(&data);
                let padding = data.len().next_multiple_of(BLOCK) - data.len();
                self.out.resize(self.out.len() + padding, 0);
            }
            NodeKind::File => {
                self.header(&path, EntryType::Regular, about, entry.size, None);
                if entry.size > 0 {
                    let bytes = self.source.cat(&cid).await?;
                    self.content = Some(OpenFile { path, size: entry.size, left: entry.size, bytes });
                }
            }
            NodeKind::Symlink => {
                self.header(
                    &path,
                    EntryType::Symlink,
                    about,
                    0,
                    Some(entry.target.as_deref().map_or(b"", Vec::as_slice)),
                );
            }
            NodeKind::Directory => {
                // Without a slash at the end: the type says it, and the `ipfs` command refuses a root of two components.
                self.header(&path, EntryType::Directory, about, 0, None);
                let entries = match entries {
                    Some(entries) => entries,
                    None => self.source.ls(&cid).await?.1,
                };
                self.levels.push(OpenFolder { path, entries });
            }
        }
        Ok(())
    }

    /// Copies one piece of the current file, which must be exactly as long as its header says.
    async fn copy(&mut self) -> Result<()> {
        let Some(content) = &mut self.content else { return Ok(()) };
        match content.bytes.next().await {
            Some(data) => {
                let data = data?;
                content.left = content.left.checked_sub(data.len() as u64).ok_or_else(|| {
                    Error::corrupt(format!(
                        "\"{}\" is longer than its declared size, {}",
                        content.path, content.size
                    ))
                })?;
                self.out.extend_from_slice(&data);
            }
            None if content.left > 0 => {
                return Err(Error::corrupt(format!(
                    "\"{}\" ended {} bytes short of its declared size, {}",
                    content.path, content.left, content.size
                )));
            }
            None => {
                let over = (content.size % BLOCK as u64) as usize;
                self.content = None;
                if over > 0 {
                    self.out.resize(self.out.len() + BLOCK - over, 0);
                }
            }
        }
        Ok(())
    }

    fn header(&mut self, path: &[u8], kind: EntryType, about: Attributes, size: u64, target: Option<&[u8]>) {
        if path.len() > SHORT {
            self.long(EntryType::GNULongName, path);
        }
        if let Some(target) = target.filter(|t| t.len() > SHORT) {
            self.long(EntryType::GNULongLink, target);
        }
        self.block(path, kind, about, size, target.unwrap_or_default());
    }

    fn pax(&mut self, entry: &DirEntry, is_omitted: bool) {
        let decimal = |(seconds, nanos): (i64, u32)| match nanos {
            1..=999_999_999 if seconds < 0 => format!("-{}.{:09}", -(seconds + 1), 1_000_000_000 - nanos),
            _ => format!("{seconds}.{nanos:09}"),
        };
        let records = [
            entry.attributes.mtime.map(|time| format!("mtime={}", decimal(time))),
            entry.attributes.mode.map(|mode| format!("PINFOLD.mode={mode:o}")),
            (entry.kind == NodeKind::File).then(|| format!("PINFOLD.cid={}", entry.cid)),
            is_omitted.then(|| format!("PINFOLD.omitted={}", entry.size)),
        ];
        let mut text = String::new();
        for record in records.into_iter().flatten() {
            // A record's length counts its own digits.
            let with_digits_of = |length: usize| record.len() + 2 + length.to_string().len();
            text += &format!("{} {record}\n", with_digits_of(with_digits_of(record.len())));
        }
        self.block(b"././@PaxHeader", EntryType::XHeader, Attributes::default(), text.len() as u64, b"");
        let end = self.out.len() + text.len().next_multiple_of(BLOCK);
        self.out.extend_from_slice(text.as_bytes());
        self.out.resize(end, 0);
    }

    /// GNU's way to say a name that does not fit: as the content of an entry in front.
    fn long(&mut self, kind: EntryType, name: &[u8]) {
        self.block(b"././@LongLink", kind, Attributes::default(), name.len() as u64 + 1, b"");
        self.out.extend_from_slice(name);
        // At least one NUL, then up to the next block.
        let length = name.len() + BLOCK - name.len() % BLOCK;
        self.out.resize(self.out.len() + length - name.len(), 0);
    }

    fn block(&mut self, path: &[u8], kind: EntryType, about: Attributes, size: u64, target: &[u8]) {
        let mut header = Header::new_gnu();
        header.set_entry_type(kind);
        header.set_size(size);
        header.set_mode(match (about.mode, kind) {
            (Some(mode), _) => mode & 0o7777,
            (None, EntryType::Directory) => 0o755,
            (None, EntryType::Symlink) => 0o777,
            (None, _) => 0o644,
        });
        header.set_uid(0);
        header.set_gid(0);
        // Tar knows no time before 1970.
        header.set_mtime(about.mtime.and_then(|(seconds, _)| seconds.try_into().ok()).unwrap_or(self.time));
        let put = |field: &mut [u8; SHORT], text: &[u8]| {
            let n = text.len().min(SHORT);
            field[..n].copy_from_slice(&text[..n]);
        };
        // The fields are written directly: the crate's setters refuse and rewrite paths by the rules of this
        // machine's file system, which is not where the archive is unpacked.
        if let Some(gnu) = header.as_gnu_mut() {
            put(&mut gnu.name, path);
            put(&mut gnu.linkname, target);
        }
        header.set_cksum();
        self.out.extend_from_slice(header.as_bytes());
    }
}

async fn read_block(source: Arc<dyn ArchiveSource>, path: &BStr, cid: &Cid) -> Result<BytesMut> {
    let (mut bytes, mut data) = (source.cat(cid).await?, BytesMut::new());
    while let Some(piece) = bytes.next().await {
        data.extend_from_slice(&piece?);
        if data.len() > MAX_BLOCK {
            return Err(Error::corrupt(format!("\"{path}\" is too long for a block")));
        }
    }
    Ok(data)
}

pub(super) fn check_nesting(path: &BStr, depth: usize) -> Result<()> {
    if path.len() > MAX_PATH || depth >= MAX_DEPTH {
        return Err(Error::invalid(format!("\"{path}\" is nested too deeply for an archive")));
    }
    Ok(())
}

/// Where an entry comes in the archive. A name like `../b` leads where it says, as in Kubo's archives.
pub(super) fn placed(folder: &BStr, name: &BStr) -> Result<BString> {
    let mut path: Vec<&[u8]> = folder.split_str("/").collect();
    let last = name.rsplit_str("/").next().unwrap_or_default();
    if [&b""[..], b".", b".."].contains(&last) || name.contains(&0) {
        return Err(Error::invalid(format!(
            "the folder \"{folder}\" has an entry named \"{}\", which is not safe to unpack",
            name.escape_ascii()
        )));
    }
    for part in name.split_str("/") {
        match part {
            b"" | b"." => {}
            b".." if path.len() > 1 => {
                path.pop();
            }
            b".." => {
                // Kubo's words.
                return Err(Error::invalid(
                    "relative UnixFS paths outside the root are not allowed, use CAR instead",
                ));
            }
            part => path.push(part),
        }
    }
    Ok(bstr::join("/", path).into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashMap;
    use std::io::Read;

    /// A tree by CID: a file's content or a folder's entries.
    #[derive(Default)]
    struct Fake {
        files: HashMap<Cid, Vec<u8>>,
        folders: HashMap<Cid, Vec<DirEntry>>,
    }

    impl Fake {
        fn cid(text: &str) -> Cid {
            use sha2::Digest;
            let hash = cid::multihash::Multihash::wrap(0x12, &sha2::Sha256::digest(text)).expect("hash");
            Cid::new_v1(0x55, hash)
        }
        fn file(&mut self, name: &str, content: Vec<u8>, claimed: usize) -> DirEntry {
            let cid = Self::cid(&format!("{name}{}", content.len()));
            self.files.insert(cid, content);
            DirEntry {
                name: name.into(),
                cid,
                size: claimed as u64,
                kind: NodeKind::File,
                target: None,
                attributes: Attributes::default(),
            }
        }
        fn folder(&mut self, name: &str, entries: Vec<DirEntry>) -> DirEntry {
            let cid = Self::cid(name);
            self.folders.insert(cid, entries);
            DirEntry {
                name: name.into(),
                cid,
                size: 0,
                kind: NodeKind::Directory,
                target: None,
                attributes: Attributes::default(),
            }
        }
    }

    #[async_trait]
    impl ArchiveSource for Fake {
        async fn ls(&self, cid: &Cid) -> Result<(DirEntry, BoxStream<'static, Result<DirEntry>>)> {
            let entries = self.folders.get(cid).cloned().ok_or_else(|| Error::not_found(cid.to_string()))?;
            let this = DirEntry {
                name: BString::default(),
                cid: *cid,
                size: 0,
                kind: NodeKind::Directory,
                target: None,
                attributes: Attributes::default(),
            };
            Ok((this, stream::iter(entries.into_iter().map(Ok)).boxed()))
        }
        async fn cat(&self, cid: &Cid) -> Result<BoxStream<'static, Result<Bytes>>> {
            let bytes = self.files.get(cid).ok_or_else(|| Error::not_found(cid.to_string()))?;
            let chunks: Vec<_> = bytes.chunks(1000).map(|c| Ok(Bytes::copy_from_slice(c))).collect();
            Ok(stream::iter(chunks).boxed())
        }
    }

    fn archive(fake: Fake, root: DirEntry) -> Result<Vec<u8>> {
        pinfold_base::runtime::block_on(async {
            let fake = Arc::new(fake);
            let entries = match root.kind {
                NodeKind::Directory => fake.ls(&root.cid).await?.1,
                _ => stream::empty().boxed(),
            };
            let name = root.name.clone();
            let mut chunks = std::pin::pin!(TarWriter::new(fake, name, 0, root, entries).into_stream());
            let mut all = Vec::new();
            while let Some(chunk) = chunks.next().await {
                all.extend_from_slice(&chunk?);
            }
            Ok(all)
        })
    }

    #[test]
    fn an_archive_unpacks_to_what_went_in() {
        let mut fake = Fake::default();
        let long = "n".repeat(150);
        let target = "t".repeat(120);
        let link = DirEntry {
            name: "link".into(),
            cid: Fake::cid("link"),
            size: 0,
            kind: NodeKind::Symlink,
            target: Some(target.as_str().into()),
            attributes: Attributes::default(),
        };
        let big = fake.file(&long, vec![7; 100_000], 100_000);
        let inner = fake.folder("inner", vec![big, link]);
        let empty = fake.file("empty", vec![], 0);
        let exact = fake.file("exact", vec![1; 512], 512);
        let root = fake.folder("root", vec![empty, inner, exact]);
        let bytes = archive(fake, root).expect("archive");
        assert_eq!(bytes.len() % BLOCK, 0);
        let mut seen = Vec::new();
        for entry in tar::Archive::new(&bytes[..]).entries().expect("entries") {
            let mut entry = entry.expect("entry");
            let mut content = Vec::new();
            entry.read_to_end(&mut content).expect("content");
            let link = entry.link_name_bytes().map(|l| String::from_utf8_lossy(&l).into_owned());
            seen.push((String::from_utf8_lossy(&entry.path_bytes()).into_owned(), content.len(), link));
        }
        let want = [
            ("root".to_owned(), 0, None),
            ("root/empty".to_owned(), 0, None),
            ("root/inner".to_owned(), 0, None),
            (format!("root/inner/{long}"), 100_000, None),
            ("root/inner/link".to_owned(), 0, Some(target)),
            ("root/exact".to_owned(), 512, None),
        ];
        assert_eq!(seen, want);
    }

    #[test]
    fn what_a_folder_says_of_a_raw_block_decides_nothing() {
        let mut fake = Fake::default();
        let files = [0, 3, 10, 700, 1 << 40]
            .map(|message| fake.file(&format!("says {message}"), vec![5; 600], message));
        let root = fake.folder("root", files.to_vec());
        let bytes = archive(fake, root).expect("archive");
        let mut archive = tar::Archive::new(&bytes[..]);
        let sizes = archive.entries().expect("entries").map(|entry| {
            let (mut entry, mut content) = (entry.expect("entry"), Vec::new());
            entry.read_to_end(&mut content).expect("content");
            assert!(content.iter().all(|byte| *byte == 5));
            content.len()
        });
        assert_eq!(sizes.collect::<Vec<_>>(), [0, 600, 600, 600, 600, 600]);
    }

    #[test]
    fn a_name_leads_to_its_place_inside_of_the_root() {
        let folder = BStr::new("root/folder");
        for (name, place) in [
            ("a", "root/folder/a"),
            ("../a", "root/a"),
            ("./b//../a", "root/folder/a"),
            ("/etc/passwd", "root/folder/etc/passwd"),
        ] {
            assert_eq!(placed(folder, name.into()).expect(name), place);
        }
    }

    #[test]
    fn unsafe_names_and_wrong_sizes_end_it() {
        for name in ["..", ".", "", "a/", "a/..", "../../a", "../root/../../a", "a\0b"] {
            let mut fake = Fake::default();
            let file = fake.file(name, vec![1], 1);
            let folder = fake.folder("folder", vec![file]);
            let root = fake.folder("root", vec![folder]);
            assert_eq!(archive(fake, root).expect_err(name).kind(), pinfold_base::Kind::Invalid);
        }
        for claimed in [9, 11] {
            let mut fake = Fake::default();
            let file = fake.file("f", vec![1; 10], claimed);
            assert_eq!(
                archive(fake, file).expect_err("size").kind(),
                pinfold_base::Kind::Corrupt,
                "{claimed}"
            );
        }
    }
}
