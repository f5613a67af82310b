//! A folder as a tar archive, made while it is sent.
//!
//! Depth first, in stored order, with one open listing per level and no file in memory. Names are untrusted
//! and are checked: `../b` may lead elsewhere within the archive's root, but not out of it. Sizes are
//! untrusted too: a folder's size for a raw block is only a hint, so the block, which is never large, is read
//! before its header is written. Entries without an mtime get a given default; with zero, archives are
//! reproducible.

use super::archive::{pieces, ArchiveWriter, GATHER};
use crate::query::Query;
use async_trait::async_trait;
use bstr::{BStr, BString, ByteSlice as _};
use bytes::{Bytes, BytesMut};
use cid::Cid;
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::input::upload::MAX_PATH;
use pinfold_ipfs::unixfs::hash::RAW;
use pinfold_ipfs::unixfs::node::MAX_BLOCK;
use pinfold_ipfs::unixfs::{self, Attributes, BlockGetter, Listing, UnreadEntry};
use pinfold_ipfs::{DirEntry, NodeKind};
use std::sync::Arc;
use tar::{EntryType, Header};

/// Deepest nesting that is followed.
const MAX_DEPTH: usize = 256;
/// The tar block size.
const BLOCK: usize = 512;
/// Longest name that fits a header.
const SHORT: usize = 100;
/// Longest reason for a lost entry, in characters.
const MAX_REASON: usize = 500;
/// The name of the truncated member that marks an aborted archive, unless it aborts within a file.
const INCOMPLETE: &[u8] = b"INCOMPLETE-ARCHIVE";

/// Where the content comes from.
#[async_trait]
pub(crate) trait ArchiveSource: Send + Sync + 'static {
    /// A folder's entries.
    async fn ls(&self, cid: &Cid) -> Result<Listing>;
    async fn cat(&self, cid: &Cid) -> Result<BoxStream<'static, Result<Bytes>>>;
}

pub(crate) struct GetterSource(pub(crate) Arc<dyn BlockGetter>);

#[async_trait]
impl ArchiveSource for GetterSource {
    async fn ls(&self, cid: &Cid) -> Result<Listing> {
        Ok(unixfs::ls_each(self.0.clone(), *cid).await?.1)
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
    /// Go on after an entry of a folder that cannot be read. What is missing of its content is sent as zeros,
    /// and an empty file of its name follows, with the reason as `PINFOLD.lost`.
    skip_lost: bool,
}

impl TarExtensions {
    pub(crate) fn of(query: &Query) -> Result<TarExtensions> {
        let (omit_above, skip_lost) = (query.number("omit-above")?, query.flag("skip-lost", false)?);
        Ok(TarExtensions { pax: query.flag("pax", false)? || omit_above.is_some(), omit_above, skip_lost })
    }
}

/// A folder whose entries are being written.
struct OpenFolder {
    path: BString,
    entries: Listing,
}

/// A file whose content is being written.
struct OpenFile {
    path: BString,
    size: u64,
    left: u64,
    bytes: BoxStream<'static, Result<Bytes>>,
    /// Why the rest is being filled with zeros.
    lost: Option<Error>,
}

impl OpenFile {
    /// The next piece. All together must be exactly as long as the header says.
    async fn read(&mut self) -> Result<Option<Bytes>> {
        let (path, size, left) = (&self.path, self.size, self.left);
        let piece = self.bytes.try_next().await?;
        match &piece {
            Some(piece) => {
                self.left = left.checked_sub(piece.len() as u64).ok_or_else(|| {
                    Error::corrupt(format!("\"{path}\" is longer than its declared size, {size}"))
                })?;
            }
            None if left > 0 => {
                return Err(Error::corrupt(format!(
                    "\"{path}\" ended {left} bytes short of its declared size, {size}"
                )));
            }
            None => {}
        }
        Ok(piece)
    }
}

pub(crate) struct TarWriter {
    source: Arc<dyn ArchiveSource>,
    out: BytesMut,
    root: Option<(BString, DirEntry, Option<Listing>)>,
    levels: Vec<OpenFolder>,
    content: Option<OpenFile>,
    ended: bool,
    extensions: TarExtensions,
    /// The mtime for entries that have none, in seconds since 1970.
    time: u64,
}

impl TarWriter {
    /// An archive of `entry` under `name`. `time` is the default mtime.
    pub(crate) fn new(source: Arc<dyn ArchiveSource>, name: BString, time: u64, entry: DirEntry) -> Self {
        let root = Some((name, entry, None));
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

    /// Takes the root's entries from here instead of from the source.
    pub(crate) fn with_entries(mut self, entries: BoxStream<'static, Result<DirEntry>>) -> Self {
        if let Some((_, _, listing)) = &mut self.root {
            *listing = Some(entries.err_into().boxed());
        }
        self
    }

    pub(crate) fn into_stream(self) -> BoxStream<'static, Result<Bytes>> {
        pieces(self)
    }

    /// Begins the next entry of the innermost folder, or closes the folder at its end.
    async fn next_entry(&mut self) -> Result<()> {
        let Some(folder) = self.levels.last_mut() else { return Ok(()) };
        let (name, entry) = match folder.entries.next().await {
            Some(Ok(entry)) => (entry.name.clone(), Ok(entry)),
            Some(Err(UnreadEntry { name: Some(name), error })) => (name, Err(error)),
            ended => {
                let path = std::mem::take(&mut folder.path);
                self.levels.pop();
                return ended.and_then(Result::err).map_or(Ok(()), |unread| self.skip(&path, unread.error));
            }
        };
        let path = placed(folder.path.as_ref(), name.as_ref());
        // A name that cannot be in an archive is reported with its folder.
        let (path, entry) = match path.and_then(|path| check_nesting(path.as_ref(), 0).map(|()| path)) {
            Ok(path) => (path, entry),
            Err(error) => (folder.path.clone(), Err(error)),
        };
        let begun = async { self.begin(&path, entry?, None).await }.await;
        begun.or_else(|error| self.skip(&path, error))
    }

    /// Writes nothing if it fails.
    async fn begin(&mut self, path: &BString, entry: DirEntry, entries: Option<Listing>) -> Result<()> {
        check_nesting(path.as_ref(), self.levels.len())?;
        match entry.kind {
            NodeKind::File if self.extensions.omit_above.is_some_and(|most| entry.size > most) => {
                self.entry_header(path, &entry, None);
            }
            NodeKind::File if !self.levels.is_empty() && entry.cid.codec() == RAW => {
                let data = read_block(self.source.clone(), path.as_ref(), &entry.cid).await?;
                self.entry_header(path, &entry, Some(data.len() as u64));
                self.out.extend_from_slice(&data);
                self.pad(data.len() as u64);
            }
            NodeKind::File if entry.size > 0 => {
                let bytes = self.source.cat(&entry.cid).await?;
                let mut file =
                    OpenFile { path: path.clone(), size: entry.size, left: entry.size, bytes, lost: None };
                // Read before writing the header, so that a file that is lost altogether need not be filled
                // with zeros.
                let first = file.read().await?.unwrap_or_default();
                self.entry_header(path, &entry, Some(entry.size));
                self.out.extend_from_slice(&first);
                self.content = Some(file);
            }
            NodeKind::File | NodeKind::Symlink => self.entry_header(path, &entry, Some(0)),
            NodeKind::Directory => {
                let entries = match entries {
                    Some(entries) => entries,
                    None => self.source.ls(&entry.cid).await?,
                };
                // Without a slash at the end: the type says it, and the `ipfs` command refuses a root of two
                // components.
                self.entry_header(path, &entry, Some(0));
                self.levels.push(OpenFolder { path: path.clone(), entries });
            }
        }
        Ok(())
    }

    /// Copies one piece of the current file.
    async fn copy(&mut self) -> Result<()> {
        let may_skip = self.extensions.skip_lost && !self.levels.is_empty();
        let Some(file) = &mut self.content else { return Ok(()) };
        if file.lost.is_none() {
            match file.read().await {
                Ok(Some(piece)) => {
                    self.out.extend_from_slice(&piece);
                    return Ok(());
                }
                Ok(None) => {}
                Err(error) if may_skip && is_about_content(&error) => file.lost = Some(error),
                Err(error) => return Err(error),
            }
        }
        let zeros = file.left.min(GATHER as u64);
        file.left -= zeros;
        self.out.resize(self.out.len() + zeros as usize, 0);
        let Some(file) = self.content.take_if(|file| file.left == 0) else { return Ok(()) };
        self.pad(file.size);
        file.lost.map_or(Ok(()), |error| self.skip(&file.path, error))
    }

    /// Records that an entry is lost, if the client has asked for that; otherwise returns the error.
    fn skip(&mut self, path: &[u8], error: Error) -> Result<()> {
        if !self.extensions.skip_lost || !is_about_content(&error) {
            return Err(error);
        }
        let reason = String::from_iter(error.message().chars().filter(|c| !c.is_control()).take(MAX_REASON));
        self.pax_header([format!("PINFOLD.lost={reason}")]);
        self.header(path, EntryType::Regular, Attributes::default(), 0, None);
        Ok(())
    }

    /// Fills the last block of content that has this size.
    fn pad(&mut self, size: u64) {
        let over = (size % BLOCK as u64) as usize;
        self.out.resize(self.out.len() + over.next_multiple_of(BLOCK) - over, 0);
    }

    /// `size` is the length of the content that follows; `None` for a file whose content is omitted.
    fn entry_header(&mut self, path: &[u8], entry: &DirEntry, size: Option<u64>) {
        if self.extensions.pax {
            self.pax(entry, size.is_none());
        }
        let (kind, target) = match entry.kind {
            NodeKind::File => (EntryType::Regular, None),
            NodeKind::Directory => (EntryType::Directory, None),
            NodeKind::Symlink => (EntryType::Symlink, entry.target.as_deref().map(Vec::as_slice)),
        };
        self.header(path, kind, entry.attributes, size.unwrap_or(0), target);
    }

    fn header(
        &mut self,
        path: &[u8],
        kind: EntryType,
        attributes: Attributes,
        size: u64,
        target: Option<&[u8]>,
    ) {
        if path.len() > SHORT {
            self.long(EntryType::GNULongName, path);
        }
        if let Some(target) = target.filter(|t| t.len() > SHORT) {
            self.long(EntryType::GNULongLink, target);
        }
        self.block(path, kind, attributes, size, target.unwrap_or_default());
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
        self.pax_header(records.into_iter().flatten());
    }

    fn pax_header(&mut self, records: impl IntoIterator<Item = String>) {
        let mut text = String::new();
        for record in records {
            // A record's length counts its own digits.
            let with_digits_of = |length: usize| record.len() + 2 + length.to_string().len();
            text += &format!("{} {record}\n", with_digits_of(with_digits_of(record.len())));
        }
        self.block(b"././@PaxHeader", EntryType::XHeader, Attributes::default(), text.len() as u64, b"");
        self.out.extend_from_slice(text.as_bytes());
        self.pad(text.len() as u64);
    }

    /// Writes GNU's long-name extension: a preceding entry whose content is the name.
    fn long(&mut self, kind: EntryType, name: &[u8]) {
        self.block(b"././@LongLink", kind, Attributes::default(), name.len() as u64 + 1, b"");
        self.out.extend_from_slice(name);
        // At least one NUL, then up to the next block.
        let length = name.len() + BLOCK - name.len() % BLOCK;
        self.out.resize(self.out.len() + length - name.len(), 0);
    }

    fn block(&mut self, path: &[u8], kind: EntryType, attributes: Attributes, size: u64, target: &[u8]) {
        let mut header = Header::new_gnu();
        header.set_entry_type(kind);
        header.set_size(size);
        header.set_mode(match (attributes.mode, kind) {
            (Some(mode), _) => mode & 0o7777,
            (None, EntryType::Directory) => 0o755,
            (None, EntryType::Symlink) => 0o777,
            (None, _) => 0o644,
        });
        header.set_uid(0);
        header.set_gid(0);
        // Tar cannot represent times before 1970.
        header.set_mtime(
            attributes.mtime.and_then(|(seconds, _)| seconds.try_into().ok()).unwrap_or(self.time),
        );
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

impl ArchiveWriter for TarWriter {
    async fn fill(&mut self) -> Result<()> {
        while self.out.len() < GATHER && !self.ended {
            if self.content.is_some() {
                self.copy().await?;
            } else if let Some((name, entry, entries)) = self.root.take() {
                self.begin(&name, entry, entries).await?;
            } else if !self.levels.is_empty() {
                self.next_entry().await?;
            } else {
                // Two empty blocks end an archive.
                self.out.resize(self.out.len() + 2 * BLOCK, 0);
                self.ended = true;
            }
        }
        Ok(())
    }

    fn output(&mut self) -> &mut BytesMut {
        &mut self.out
    }

    fn break_off(&mut self) {
        if let Some(file) = self.content.take_if(|file| file.left == 0) {
            self.pad(file.size);
        }
        if self.content.is_none() {
            self.header(INCOMPLETE, EntryType::Regular, Attributes::default(), BLOCK as u64, None);
        }
    }
}

/// Whether an error affects only one entry, as opposed to a node that is down or revoked access.
fn is_about_content(error: &Error) -> bool {
    matches!(error.kind(), Kind::Timeout | Kind::NotFound | Kind::Corrupt | Kind::Invalid)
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

/// An entry's path in the archive. Names like `../b` are resolved, as in Kubo's archives.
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
                // Kubo's message.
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
    use futures::stream;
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
        async fn ls(&self, cid: &Cid) -> Result<Listing> {
            let entries = self.folders.get(cid).cloned().ok_or_else(|| Error::not_found(cid.to_string()))?;
            Ok(stream::iter(entries.into_iter().map(Ok)).boxed())
        }
        async fn cat(&self, cid: &Cid) -> Result<BoxStream<'static, Result<Bytes>>> {
            let bytes = self.files.get(cid).ok_or_else(|| Error::not_found(cid.to_string()))?;
            let chunks: Vec<_> = bytes.chunks(1000).map(|c| Ok(Bytes::copy_from_slice(c))).collect();
            Ok(stream::iter(chunks).boxed())
        }
    }

    /// What is sent, and how it ends.
    fn sent(fake: Fake, root: DirEntry, extensions: TarExtensions) -> (Vec<u8>, Result<()>) {
        let (writer, mut all) = (TarWriter::new(Arc::new(fake), root.name.clone(), 0, root), Vec::new());
        let ended =
            pinfold_base::runtime::block_on(writer.with(extensions).into_stream().try_for_each(|piece| {
                all.extend_from_slice(&piece);
                std::future::ready(Ok(()))
            }));
        (all, ended)
    }

    fn archive(fake: Fake, root: DirEntry) -> Result<Vec<u8>> {
        let (all, ended) = sent(fake, root, TarExtensions::default());
        ended.map(|()| all)
    }

    /// A folder with a large file, a lost one, one that ends early, a lost folder, a bad name, and a small
    /// file.
    fn damaged() -> (Fake, DirEntry) {
        let mut fake = Fake::default();
        let (first, last) = (fake.file("first", vec![1; GATHER], GATHER), fake.file("last", vec![2], 1));
        let (lost, folder) = (fake.file("lost", vec![3], 1), fake.folder("folder", Vec::new()));
        let mut cut = fake.file("cut", vec![4; 1_500], 70_000);
        cut.cid = Cid::new_v1(0x70, *cut.cid.hash());
        fake.files.insert(cut.cid, vec![4; 1_500]);
        fake.files.remove(&lost.cid);
        fake.folders.remove(&folder.cid);
        let bad = fake.file("..", Vec::new(), 0);
        let root = fake.folder("top", vec![first, lost, cut, folder, bad, last]);
        (fake, root)
    }

    #[test]
    fn an_archive_that_breaks_off_ends_inside_a_member() {
        let (fake, root) = damaged();
        let (bytes, ended) = sent(fake, root, TarExtensions::default());
        let mut archive = tar::Archive::new(&bytes[..]);
        let read = Vec::from_iter(archive.entries().expect("entries").map(|entry| entry.is_ok()));
        assert_eq!((ended.is_err(), read), (true, vec![true, true, true, false]));
    }

    #[test]
    fn lost_entries_are_named_and_skipped_on_request() {
        let (fake, root) = damaged();
        let (bytes, ended) = sent(fake, root, TarExtensions { skip_lost: true, ..TarExtensions::default() });
        let mut archive = tar::Archive::new(&bytes[..]);
        let describe = |entry: std::io::Result<tar::Entry<'_, _>>| {
            let mut entry = entry.expect("an entry");
            let mark = if entry.pax_extensions().expect("records").is_some() { "lost " } else { "" };
            format!("{mark}{} {}", entry.path_bytes().as_bstr(), entry.size())
        };
        let members = Vec::from_iter(archive.entries().expect("entries").map(describe)).join(", ");
        let expected =
            "top 0, top/first 32768, lost top/lost 0, top/cut 70000, lost top/cut 0, lost top/folder 0, \
            lost top 0, top/last 1";
        assert_eq!((ended, members.as_str()), (Ok(()), expected));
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
