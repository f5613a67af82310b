//! The body of an upload: a form whose parts are files, written in pieces of bounded size as the connection
//! takes them.

use super::failure::{Failure, Outcome};
use super::progress::Counter;
use crate::stream::{UploadBody, UPLOAD_PIECES};
use bytes::{Bytes, BytesMut};
use pinfold_base::input::percent;
use std::io::{self, Read};

/// Bytes in one piece of the body.
const PIECE: usize = 128 << 10;

pub struct MultipartWriter {
    sender: async_channel::Sender<io::Result<Bytes>>,
    boundary: String,
    counter: Counter,
    piece: BytesMut,
    first: bool,
    /// The mode and time of the next part, as Kubo appends them to its field name.
    pub attributes: String,
}

impl MultipartWriter {
    /// Creates a writer and the upload body that it feeds.
    pub fn start(counter: Counter) -> Outcome<(MultipartWriter, UploadBody)> {
        let mut random = [0u8; 16];
        getrandom::fill(&mut random)
            .map_err(|e| Failure::argument("adding", format!("no randomness: {e}")))?;
        let boundary = format!("pinfold-{}", data_encoding::HEXLOWER.encode(&random));
        let (sender, pieces) = async_channel::bounded(UPLOAD_PIECES);
        let content_type = format!("multipart/form-data; boundary={boundary}");
        let form = MultipartWriter {
            sender,
            boundary,
            counter,
            piece: BytesMut::new(),
            first: true,
            attributes: String::new(),
        };
        Ok((form, UploadBody { content_type, pieces }))
    }

    /// Begins a part.
    ///
    /// # Errors
    /// Like all writing methods, fails once the upload body has been dropped.
    pub fn part(&mut self, name: &[u8], kind: &str, abspath: Option<&str>) -> io::Result<()> {
        let gap = if std::mem::take(&mut self.first) { "" } else { "\r\n" };
        let mut head = format!(
            "{gap}--{}\r\nContent-Disposition: form-data; name=\"file{}\"; filename=\"{}\"\r\nContent-Type: {kind}\r\n",
            self.boundary,
std::mem::take(&mut self.attributes),
            percent::encode(name)
        );
        if let Some(abspath) = abspath.filter(|a| !a.contains(['\r', '\n'])) {
            head.push_str(&format!("Abspath: {abspath}\r\n"));
        }
        head.push_str("\r\n");
        self.write(head.as_bytes())
    }

    /// Copies all of `reader` into the current part.
    pub fn content(&mut self, mut reader: impl Read) -> io::Result<()> {
        loop {
            let start = self.piece.len();
            self.piece.resize(PIECE.max(start), 0);
            if start == self.piece.len() {
                self.flush()?;
                continue;
            }
            let read = loop {
                match reader.read(&mut self.piece[start..]) {
                    Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                    read => break read,
                }
            };
            self.piece.truncate(start + *read.as_ref().unwrap_or(&0));
            match read? {
                0 => return Ok(()),
                n => self.counter.add(n as u64),
            }
            if self.piece.len() >= PIECE {
                self.flush()?;
            }
        }
    }

    /// Appends bytes to the current part.
    pub fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.piece.extend_from_slice(bytes);
        if self.piece.len() >= PIECE {
            self.flush()?;
        }
        Ok(())
    }

    /// Finishes the form, or aborts the upload if `written` is an error.
    pub fn end(mut self, written: io::Result<()>) {
        let end = format!("{}--{}--\r\n", if self.first { "" } else { "\r\n" }, self.boundary);
        let written = written.and_then(|()| self.write(end.as_bytes())).and_then(|()| self.flush());
        if let Err(error) = written {
            // If the receiver is gone, the request has already ended and reports its own result.
            let _ = self.sender.send_blocking(Err(error));
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.piece.is_empty() {
            return Ok(());
        }
        let piece = self.piece.split().freeze();
        self.sender.send_blocking(Ok(piece)).map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe))
    }
}

/// Starts a thread that reads `source` into the returned upload body.
pub fn body_from(mut source: Box<dyn Read + Send>, name: &str, counter: Counter) -> Outcome<UploadBody> {
    let (sender, pieces) = async_channel::bounded(UPLOAD_PIECES);
    let name = name.to_owned();
    let work = move || loop {
        let mut piece = vec![0; PIECE];
        let next = match source.read(&mut piece) {
            Ok(0) => return,
            Ok(read) => {
                counter.add(read as u64);
                piece.truncate(read);
                Ok(Bytes::from(piece))
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => Err(io::Error::other(format!("{name}: {error}"))),
        };
        let over = next.is_err();
        // A closed channel means that the request has already ended.
        if sender.send_blocking(next).is_err() || over {
            return;
        }
    };
    std::thread::Builder::new()
        .name("import".into())
        .spawn(work)
        .map_err(|e| Failure::argument("importing", format!("no thread: {e}")))?;
    Ok(UploadBody { content_type: "application/x-ndjson".to_owned(), pieces })
}
