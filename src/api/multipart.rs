//! Uploads: `multipart/form-data` as IPFS clients send it, parsed as it arrives.
//!
//! Files, folders (`application/x-directory`) and symbolic links (`application/symlink`) come as parts whose
//! file name is a URL-encoded path. The parser yields [`AddPart`]s and holds at most one network chunk, one
//! part's headers and one link target. An upload that does not end with its closing boundary is an error: a
//! truncated upload must not pass for a complete one.
//!
//! Paths are sanitised once, here, for all consumers ([`file_name`]): relative, `/`-separated, no `.`, `..`
//! or empty component, no NUL, bounded in length.
//!
//! It must never: look at a byte of content, trust a length, or keep an upload in memory.

use bstr::{BString, ByteSlice, Finder};
use bytes::{Buf, Bytes, BytesMut};
use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use pinfold_base::error::{Error, Result};
use pinfold_base::input::upload::file_name;
use pinfold_cluster::{AddPart, PartKind};
use pinfold_ipfs::unixfs::Attributes;

/// Longest boundary that is accepted (RFC 2046 allows 70 characters), bytes.
const MAX_BOUNDARY: usize = 200;
/// Longest headers of one part, bytes.
const MAX_PART_HEADERS: usize = 16 << 10;
/// Maximum number of bytes before the first boundary.
const MAX_PREAMBLE: usize = 16 << 10;
/// Longest target of a symbolic link, bytes.
const MAX_TARGET: usize = 4096;
/// Most parts in one upload. Every one becomes an entry that the importer has to remember.
const MAX_PARTS: usize = 2_000_000;

/// The boundary of a `Content-Type: multipart/form-data; boundary=…`.
pub fn boundary(content_type: Option<&str>) -> Result<String> {
    let text = content_type.unwrap_or("");
    let (kind, parameters) = text.split_once(';').unwrap_or((text, ""));
    if !kind.trim().eq_ignore_ascii_case("multipart/form-data") {
        return Err(Error::invalid(format!(
            "request Content-Type isn't multipart/form-data but \"{}\"; send the files as a form",
            kind.trim()
        )));
    }
    match parameter(parameters.as_bytes(), "boundary") {
        Some(b) if !b.is_empty() && b.len() <= MAX_BOUNDARY && b.iter().all(|c| (0x20..0x7f).contains(c)) => {
            Ok(b.to_string())
        }
        Some(b) => Err(Error::invalid(format!(
            "the multipart boundary must be 1 to {MAX_BOUNDARY} printable characters, not {}",
            b.len()
        ))),
        None => Err(Error::invalid("no multipart boundary param in Content-Type")),
    }
}

/// Whether a body of this type is a form at all.
pub fn is_form(content_type: Option<&str>) -> bool {
    let kind = content_type.and_then(|text| text.split(';').next()).unwrap_or_default();
    kind.trim().eq_ignore_ascii_case("multipart/form-data")
}

pub fn parts<S>(body: S, boundary: &str) -> BoxStream<'static, Result<AddPart>>
where
    S: Stream<Item = Result<Bytes>> + Send + Unpin + 'static,
{
    let parser = Parser::new(body, boundary);
    futures::stream::unfold(Some(parser), |parser| async move {
        let mut parser = parser?;
        match parser.next().await {
            Ok(Some(part)) => Some((Ok(part), Some(parser))),
            Ok(None) => None,
            Err(error) => Some((Err(error), None)),
        }
    })
    .boxed()
}

/// What comes next in the stream.
#[derive(Debug, PartialEq, Eq)]
enum ParserState {
    Preamble,
    /// Just after a boundary.
    Boundary,
    File,
    End,
}

struct Parser<S> {
    body: S,
    buffer: Bytes,
    needle: BoundaryFinder,
    at: ParserState,
    parts: usize,
    /// The path of the latest part, for error messages.
    last: BString,
}

impl<S: Stream<Item = Result<Bytes>> + Unpin> Parser<S> {
    fn new(body: S, boundary: &str) -> Self {
        // The first boundary need not follow a line break. Prepending one makes all boundaries look alike.
        let buffer = Bytes::from_static(b"\r\n");
        let needle = BoundaryFinder::new(format!("\r\n--{boundary}").as_bytes());
        Parser { body, buffer, needle, at: ParserState::Preamble, parts: 0, last: BString::default() }
    }

    async fn next(&mut self) -> Result<Option<AddPart>> {
        loop {
            match self.at {
                ParserState::End => return Ok(None),
                ParserState::Preamble => {
                    if let Some(at) = self.needle.find(&self.buffer) {
                        self.buffer.advance(at + self.needle.len());
                        self.at = ParserState::Boundary;
                    } else if self.buffer.len() > MAX_PREAMBLE {
                        return Err(Error::invalid("multipart: no boundary at the beginning of the body"));
                    } else {
                        self.fill().await?;
                    }
                }
                ParserState::Boundary => {
                    if self.closing().await? {
                        self.at = ParserState::End;
                        if self.parts == 0 {
                            return Err(Error::invalid("the upload contains no file"));
                        }
                        // Nothing after the closing boundary counts.
                        continue;
                    }
                    let headers = PartHeaders::parse(&self.header_block().await?)?;
                    self.parts += 1;
                    if self.parts > MAX_PARTS {
                        return Err(Error::too_large(format!(
                            "the upload has more than {MAX_PARTS} files; split it into several requests"
                        )));
                    }
                    self.last.clone_from(&headers.path);
                    let kind = match headers.kind {
                        PartType::File => {
                            self.at = ParserState::File;
                            PartKind::File
                        }
                        PartType::Directory => {
                            self.small_content(0, "a folder").await?;
                            PartKind::Directory
                        }
                        PartType::Symlink => {
                            let target = self.small_content(MAX_TARGET, "a symbolic link").await?;
                            if target.is_empty() || target.contains(&0) {
                                return Err(Error::invalid(format!(
                                    "the target of the link \"{}\" is not a path",
                                    self.last
                                )));
                            }
                            PartKind::Symlink(target.to_vec().into())
                        }
                    };
                    let PartHeaders { path, attributes, .. } = headers;
                    return Ok(Some(AddPart::Begin { path, kind, attributes }));
                }
                ParserState::File => {
                    if let Some(data) = self.content().await? {
                        return Ok(Some(AddPart::Data(data)));
                    }
                }
            }
        }
    }

    /// Reads more bytes into the buffer; fails at the end of the body.
    async fn fill(&mut self) -> Result<()> {
        match self.body.next().await {
            Some(data) => {
                self.buffer = if self.buffer.is_empty() {
                    data?
                } else {
                    let mut joined = BytesMut::from(std::mem::take(&mut self.buffer));
                    joined.extend_from_slice(&data?);
                    joined.freeze()
                };
                Ok(())
            }
            None if self.parts == 0 => Err(Error::invalid(
                "multipart: NextPart: EOF: the body ended before the first part; was it sent completely?",
            )),
            None => Err(Error::invalid(format!(
                "multipart: NextPart: EOF: the upload ended in the middle of \"{}\"",
                self.last
            ))),
        }
    }

    /// Content of the current part; `None` at its end.
    async fn content(&mut self) -> Result<Option<Bytes>> {
        loop {
            if let Some(at) = self.needle.find(&self.buffer) {
                let data = self.buffer.split_to(at);
                if data.is_empty() {
                    self.buffer.advance(self.needle.len());
                    self.at = ParserState::Boundary;
                    return Ok(None);
                }
                return Ok(Some(data));
            }
            // Usually nothing is held back, so that the next piece need not be copied.
            let safe = self.needle.find_beginning(&self.buffer).unwrap_or(self.buffer.len());
            if safe > 0 {
                return Ok(Some(self.buffer.split_to(safe)));
            }
            self.fill().await?;
        }
    }

    /// Whole content of a part that must be small.
    async fn small_content(&mut self, limit: usize, what: &str) -> Result<BytesMut> {
        let mut all = BytesMut::new();
        while let Some(data) = self.content().await? {
            all.extend_from_slice(&data);
            if all.len() > limit {
                return Err(Error::invalid(format!(
                    "\"{}\" is {what} but carries more than {limit} bytes of content",
                    self.last
                )));
            }
        }
        Ok(all)
    }

    /// Reads what follows a boundary: `--` (true) or the end of the line (false).
    async fn closing(&mut self) -> Result<bool> {
        loop {
            if self.buffer.starts_with(b"--") {
                return Ok(true);
            }
            if let Some(at) = self.buffer.iter().position(|b| *b != b' ' && *b != b'\t') {
                let rest = &self.buffer[at..];
                if rest.starts_with(b"\r\n") {
                    self.buffer.advance(at + 2);
                    return Ok(false);
                }
                if !(rest == b"\r" || (at == 0 && rest == b"-")) {
                    return Err(Error::invalid("multipart: a boundary line does not end correctly"));
                }
            }
            if self.buffer.len() > MAX_PART_HEADERS {
                return Err(Error::invalid("multipart: a boundary line is too long"));
            }
            self.fill().await?;
        }
    }

    /// The header lines of a part, up to and without the blank line.
    async fn header_block(&mut self) -> Result<Bytes> {
        loop {
            if self.buffer.starts_with(b"\r\n") {
                self.buffer.advance(2);
                return Ok(Bytes::new());
            }
            if let Some(at) = self.buffer.find(b"\r\n\r\n") {
                if at <= MAX_PART_HEADERS {
                    let block = self.buffer.split_to(at);
                    self.buffer.advance(4);
                    return Ok(block);
                }
            }
            if self.buffer.len() > MAX_PART_HEADERS {
                return Err(Error::too_large(format!(
                    "multipart: the headers of a part are longer than {MAX_PART_HEADERS} bytes"
                )));
            }
            self.fill().await?;
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PartType {
    File,
    Directory,
    Symlink,
}

#[derive(Debug, PartialEq, Eq)]
struct PartHeaders {
    path: BString,
    kind: PartType,
    attributes: Attributes,
}

impl PartHeaders {
    fn parse(block: &[u8]) -> Result<Self> {
        let mut headers =
            PartHeaders { path: BString::default(), kind: PartType::File, attributes: Attributes::default() };
        for line in block.split_str("\r\n").filter(|line| !line.is_empty()) {
            let (name, value) = line.split_once_str(":").ok_or_else(|| {
                Error::invalid(format!("multipart: \"{}\" is not a header line", line.as_bstr()))
            })?;
            let value = value.trim_ascii();
            match name.to_ascii_lowercase().as_slice() {
                b"content-disposition" => {
                    let parameters = value.split_once_str(";").map_or(&b""[..], |(_, p)| p);
                    let exact = parameter(parameters, "filename*").and_then(|name| extended(&name));
                    if let Some(name) = exact.or_else(|| parameter(parameters, "filename")) {
                        headers.path = file_name(&name)?;
                    }
                    headers.attributes =
                        parameter(parameters, "name").map_or_else(Attributes::default, attributes);
                }
                b"content-type" => {
                    let kind = value.split(|b| *b == b';').next().unwrap_or_default().trim_ascii();
                    if kind.eq_ignore_ascii_case(b"application/x-directory") {
                        headers.kind = PartType::Directory;
                    } else if kind.eq_ignore_ascii_case(b"application/symlink") {
                        headers.kind = PartType::Symlink;
                    } else if kind.to_ascii_lowercase().starts_with(b"multipart/") {
                        return Err(Error::invalid("multipart: nested parts are not supported"));
                    }
                }
                b"content-transfer-encoding"
                    if ![&b"binary"[..], b"8bit", b"7bit"].iter().any(|e| e.eq_ignore_ascii_case(value)) =>
                {
                    return Err(Error::invalid(format!(
                        "multipart: Content-Transfer-Encoding \"{}\" is not supported; use \"binary\"",
                        value.as_bstr()
                    )));
                }
                _ => {}
            }
        }
        Ok(headers)
    }
}

/// Parses the mode and mtime that Kubo's clients append to the field name: `file?mode=0644&mtime=1700000000`.
/// Invalid values are ignored, as in Kubo.
fn attributes(field: BString) -> Attributes {
    let text = field.to_string();
    let Some((_, query)) = text.split_once('?') else { return Attributes::default() };
    let value = |wanted: &str| {
        query
            .split('&')
            .filter_map(|pair| pair.split_once('='))
            .find(|(name, _)| *name == wanted)
            .map(|(_, v)| v)
    };
    // For folders, the client also sets a file type bit.
    let mode = value("mode").and_then(|mode| u32::from_str_radix(mode, 8).ok()).map(|mode| mode & 0o7777);
    let seconds = value("mtime").and_then(|seconds| seconds.parse().ok());
    let nanos = value("mtime-nsecs").and_then(|nanos| nanos.parse().ok()).unwrap_or(0);
    Attributes { mode, mtime: seconds.map(|seconds| (seconds, nanos)) }
}

/// Extracts the name from `UTF-8'de'K%C3%A4se.txt`. A `+` is literal here, so it is escaped for the form
/// decoding that follows.
fn extended(value: &[u8]) -> Option<BString> {
    Some(value.splitn_str(3, "'").nth(2)?.replace("+", "%2B").into())
}

/// The value of a parameter in `; name="va\"lue"; other=x`.
fn parameter(text: &[u8], wanted: &str) -> Option<BString> {
    let mut rest = text;
    loop {
        let start = rest.iter().position(|b| !b" \t;".contains(b))?;
        rest = &rest[start..];
        let end = rest.iter().position(|b| b"=;".contains(b)).unwrap_or(rest.len());
        let (name, after) = rest.split_at(end);
        let mut value = Vec::new();
        rest = match after.strip_prefix(b"=") {
            None => after,
            Some(after) => match after.trim_ascii_start().strip_prefix(b"\"") {
                None => {
                    let end = after.iter().position(|b| *b == b';').unwrap_or(after.len());
                    value.extend_from_slice(after[..end].trim_ascii());
                    &after[end..]
                }
                Some(quoted) => {
                    let mut at = 0;
                    while let Some(byte) = quoted.get(at) {
                        at += 1;
                        match (byte, quoted.get(at)) {
                            (b'"', _) => break,
                            // Only quotes and backslashes are escaped: Windows browsers send unescaped
                            // backslashes.
                            (b'\\', Some(next @ (b'"' | b'\\'))) => {
                                at += 1;
                                value.push(*next);
                            }
                            _ => value.push(*byte),
                        }
                    }
                    &quoted[at..]
                }
            },
        };
        if name.trim_ascii().eq_ignore_ascii_case(wanted.as_bytes()) {
            return Some(value.into());
        }
    }
}

struct BoundaryFinder(Finder<'static>);

impl BoundaryFinder {
    fn new(boundary: &[u8]) -> Self {
        BoundaryFinder(Finder::new(boundary).into_owned())
    }

    fn len(&self) -> usize {
        self.0.needle().len()
    }

    fn find(&self, bytes: &[u8]) -> Option<usize> {
        self.0.find(bytes)
    }

    /// The offset of a possible partial boundary at the end of `bytes`.
    fn find_beginning(&self, bytes: &[u8]) -> Option<usize> {
        (bytes.len().saturating_sub(self.len())..bytes.len())
            .find(|at| self.0.needle().starts_with(&bytes[*at..]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::stream;
    use pinfold_base::runtime::block_on;

    /// Parses a body that arrives in chunks of `step` bytes. Returns each part's path, kind and content.
    fn play_in(body: &[u8], step: usize) -> Result<Vec<(BString, PartKind, Vec<u8>)>> {
        let chunks: Vec<_> = body.chunks(step.max(1)).map(|c| Ok(Bytes::copy_from_slice(c))).collect();
        let mut parts = parts(stream::iter(chunks), "b");
        let mut out: Vec<(BString, PartKind, Vec<u8>)> = Vec::new();
        block_on(async {
            while let Some(part) = parts.next().await {
                match part? {
                    AddPart::Begin { path, kind, .. } => out.push((path, kind, Vec::new())),
                    AddPart::Data(data) => {
                        assert!(!data.is_empty());
                        out.last_mut().expect("a part began").2.extend_from_slice(&data);
                    }
                }
            }
            Ok(out)
        })
    }

    fn part(disposition: &str, kind: &str, content: &str) -> String {
        let disposition = format!("Content-Disposition: form-data; name=\"file\"; {disposition}");
        format!("--b\r\n{disposition}\r\nContent-Type: {kind}\r\n\r\n{content}\r\n")
    }

    fn upload() -> String {
        [
            part("filename=\"d\"", "application/x-directory", ""),
            part("filename=\"d%2Fa+b.txt\"", "application/octet-stream", "one\r\n--bogus\r\n-"),
            part("filename=\"d%2Fempty\"", "application/octet-stream", ""),
            part("filename=\"d%2Flink\"", "application/symlink", "a b.txt"),
            "--b--\r\nepilogue".to_owned(),
        ]
        .concat()
        .replace("--bogus", "--xogus")
    }

    #[test]
    fn an_upload_is_taken_apart_however_it_arrives() {
        let want = vec![
            ("d".into(), PartKind::Directory, vec![]),
            ("d/a b.txt".into(), PartKind::File, b"one\r\n--xogus\r\n-".to_vec()),
            ("d/empty".into(), PartKind::File, vec![]),
            ("d/link".into(), PartKind::Symlink("a b.txt".into()), vec![]),
        ];
        let body = upload();
        for step in 1..=body.len() {
            assert_eq!(play_in(body.as_bytes(), step).expect("upload"), want, "in steps of {step}");
        }
    }

    #[test]
    fn a_truncated_upload_is_an_error_wherever_it_ends() {
        let body = upload();
        let closing = body.find("--b--").expect("closing") + "--b--".len();
        for end in 0..closing {
            for step in [1, 7, body.len()] {
                let error = play_in(&body.as_bytes()[..end], step).expect_err("truncated");
                assert_eq!(error.kind(), pinfold_base::Kind::Invalid, "{end}: {error}");
            }
        }
        play_in(&body.as_bytes()[..closing], 5).expect("whole");
    }

    #[test]
    fn garbage_and_mutations_never_panic() {
        let body = upload().into_bytes();
        // A small linear congruential generator: the same mutations on every run.
        let mut seed = 0x5eed_u64;
        let mut random = |below: usize| {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (seed >> 33) as usize % below.max(1)
        };
        for round in 0..3_000 {
            let mut mutant = body.clone();
            for _ in 0..=random(4) {
                if mutant.is_empty() {
                    break;
                }
                let at = random(mutant.len());
                match random(4) {
                    0 => mutant[at] = random(256) as u8,
                    1 => drop(mutant.drain(at..(at + random(9)).min(mutant.len()))),
                    2 => mutant.insert(at, b"\r\n-b\"\0"[random(6)]),
                    _ => mutant.truncate(at + 1),
                }
            }
            let step = 1 + random(40);
            let together = play_in(&mutant, mutant.len());
            let apart = play_in(&mutant, step);
            match (together, apart) {
                (Ok(a), Ok(b)) => assert_eq!(a, b, "round {round}"),
                (Err(_), Err(_)) => {}
                (a, b) => panic!("round {round}: how it arrives must not matter: {a:?} {b:?}"),
            }
        }
    }

    #[test]
    fn no_name_leads_out_of_the_upload() {
        for (name, inside) in
            [("%2Fetc%2Fpasswd", "etc/passwd"), ("a%2F..%2F..%2Fb", "b"), ("..", ""), ("%2F", "")]
        {
            let body = part(&format!("filename=\"{name}\""), "text/plain", "x") + "--b--";
            assert_eq!(play_in(body.as_bytes(), 1000).expect(name)[0].0, inside, "{name}");
        }
        for bad in ["a%00b".to_owned(), "x".repeat(256), "x/".repeat(3000) + "x"] {
            let body = part(&format!("filename=\"{bad}\""), "text/plain", "x") + "--b--";
            play_in(body.as_bytes(), 1000).expect_err(&bad);
        }
    }

    #[test]
    fn folders_and_links_need_no_name_and_names_may_come_in_two_forms() {
        for (kind, content, want) in [
            ("application/x-directory", "", PartKind::Directory),
            ("application/symlink", "a", PartKind::Symlink("a".into())),
        ] {
            let body = part("x=y", kind, content) + "--b--";
            assert_eq!(play_in(body.as_bytes(), 1000).expect(kind), [(BString::default(), want, vec![])]);
        }
        let net = "filename=\"=?utf-8?B?S8Okc2UrMS50eHQ=?=\"; filename*=utf-8''K%C3%A4se+1.txt";
        let body = part(net, "text/plain", "x") + "--b--";
        assert_eq!(play_in(body.as_bytes(), 1000).expect("as .NET sends it")[0].0, "K\u{e4}se+1.txt");
    }

    #[test]
    fn names_are_bytes_and_files_have_a_mode_and_a_time() {
        let body = b"--b\r\nContent-Disposition: form-data; name=\"file?mode=0640&mtime=17&mtime-nsecs=5\"; \
                     filename=\"Caf\xe9.jpg\"\r\n\r\nx\r\n--b--";
        let mut parts = parts(stream::iter([Ok(Bytes::from_static(body))]), "b");
        let first = block_on(parts.next()).expect("a part").expect("good");
        let attributes = Attributes { mode: Some(0o640), mtime: Some((17, 5)) };
        assert_eq!(first, AddPart::Begin { path: b"Caf\xe9.jpg".into(), kind: PartKind::File, attributes });
    }

    #[test]
    fn limits_hold() {
        let long = format!("--b\r\nX: {}", "x".repeat(MAX_PART_HEADERS + 1));
        assert_eq!(play_in(long.as_bytes(), 999).expect_err("headers").kind(), pinfold_base::Kind::TooLarge);
        play_in(&vec![b'x'; MAX_PREAMBLE + 10], 999).expect_err("preamble");
        let target = part("filename=\"l\"", "application/symlink", &"t".repeat(MAX_TARGET + 1)) + "--b--";
        play_in(target.as_bytes(), 999).expect_err("link target");
        let folder = part("filename=\"f\"", "application/x-directory", "content") + "--b--";
        play_in(folder.as_bytes(), 999).expect_err("folder with content");
        play_in(b"--b--\r\n", 3).expect_err("no part");
        let quoted = "--b\r\nContent-Transfer-Encoding: quoted-printable\r\n\r\nx\r\n--b--";
        play_in(quoted.as_bytes(), 3).expect_err("encoding");
    }

    #[test]
    fn a_part_without_headers_or_name_is_a_nameless_file() {
        let want = vec![(BString::default(), PartKind::File, b"x".to_vec())];
        assert_eq!(play_in(b"--b\r\n\r\nx\r\n--b--", 2).expect("no headers"), want);
        let body = b"--b  \r\nContent-Disposition: form-data; name=\"f\"\r\n\r\nx\r\n--b--";
        assert_eq!(play_in(body, 2).expect("no name"), want);
    }

    #[test]
    fn boundaries() {
        let of = |text| boundary(Some(text));
        assert_eq!(of("multipart/form-data; boundary=abc").expect("plain"), "abc");
        assert_eq!(of("Multipart/Form-Data; charset=x; Boundary=\"a b\\\"c\"").expect("quoted"), "a b\"c");
        for bad in ["text/plain", "multipart/form-data", "multipart/form-data; boundary=", "multipart/mixed"]
        {
            of(bad).expect_err(bad);
        }
        boundary(None).expect_err("none");
    }
}
