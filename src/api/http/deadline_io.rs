//! The layer between a socket and hyper. It enforces deadlines that hyper lacks, and enables trailers for all
//! clients.
//!
//! *Deadlines.* A client that sends nothing, sends half a request head, or does not read the response must
//! not hold its connection forever. This layer scans the incoming bytes: the first byte of a head starts the
//! head deadline, silence between requests is bounded by the idle deadline, and a blocked write by the write
//! deadline. ([`Body`](super::Body) handles silence within a body.)
//!
//! *Trailers.* hyper sends a declared trailer only to clients whose request said `TE: trailers`. ipfs-cluster
//! sends `X-Stream-Error` to all, and its clients never ask. So this layer adds that header line after each
//! request line. To find the next request line it follows `Content-Length`; a chunked or otherwise unusual
//! request makes it stop looking ([`ConnectionState::is_opaque`]), and the server then closes the connection
//! after that answer. A client that confuses this layer affects only its own stream: hyper alone decides
//! where a request ends.
//!
//! *Long queries.* If the server accepts them, this layer diverts the part of a request line that is too long
//! for hyper; see [`long_query`](super::long_query).
//!
//! It must never: change, hold back or drop any other byte of what the client sent.

use super::long_query::{LineBudget, LineTail, LongQuery, SHOWN};
use super::memory::{must_give_way, must_visitor_leave};
use bytes::{Buf, Bytes};
use futures::io::{AsyncRead, AsyncWrite};
use parking_lot::Mutex;
use pinfold_base::runtime::Timer;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::Arc;
use std::task::{ready, Context, Poll};
use std::time::{Duration, Instant};

/// The line that makes hyper send trailers.
const TE_LINE: &[u8] = b"TE: trailers\r\n";
/// How many bytes of a header line are inspected: enough for `transfer-encoding` and for a 64-bit length.
const HEADER_PREFIX_LEN: usize = 48;
/// A client that reads nothing for this long is disconnected if other requests are waiting for memory.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Both directions of a connection, whatever is underneath (TCP, TLS, Unix).
pub(super) trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// How long a connection may keep us waiting.
#[derive(Clone, Copy, Debug)]
pub(super) struct Timeouts {
    /// For a whole request head, and for the first byte on a new connection.
    pub head: Duration,
    /// Between two requests.
    pub idle: Duration,
    /// For a blocked write to make progress.
    pub write: Duration,
}

/// What the server knows about a connection while it lives.
#[derive(Debug)]
pub(super) struct ConnectionState {
    in_flight: AtomicUsize,
    opaque: AtomicBool,
    /// Whether its last request came from somebody who has not logged in.
    pub(super) is_visitor: AtomicBool,
    idle_since: Mutex<Instant>,
    /// Since when the current request has been waiting for the client to send its body, and to read the
    /// response.
    waiting: [Mutex<Option<Instant>>; 2],
    /// The diverted query tail of the request whose head is being read.
    long_query: Mutex<Option<LongQuery>>,
}

/// What a request waits for: an index into `ConnectionState::waiting`.
const BODY: usize = 0;
const RESPONSE: usize = 1;

impl ConnectionState {
    pub(super) fn new() -> Self {
        ConnectionState {
            in_flight: AtomicUsize::new(0),
            opaque: AtomicBool::new(false),
            is_visitor: AtomicBool::new(false),
            idle_since: Mutex::new(Instant::now()),
            waiting: [Mutex::default(), Mutex::default()],
            long_query: Mutex::default(),
        }
    }

    /// Takes the diverted query tail of the request that was just read.
    pub(super) fn long_query(&self) -> Option<LongQuery> {
        self.long_query.lock().take()
    }

    /// Marks a request as in flight until [`ConnectionState::end`].
    pub(super) fn begin(&self) {
        self.in_flight.fetch_add(1, Ordering::Relaxed);
    }

    /// Marks a response as sent or abandoned.
    pub(super) fn end(&self) {
        *self.idle_since.lock() = Instant::now();
        self.in_flight.fetch_sub(1, Ordering::Relaxed);
    }

    /// When the connection became idle; `None` while a request is in flight.
    pub(super) fn idle_since(&self) -> Option<Instant> {
        (self.in_flight.load(Ordering::Relaxed) == 0).then(|| *self.idle_since.lock())
    }

    /// When the current request started waiting for the client; `None` if it is not waiting.
    pub(super) fn stalled_since(&self) -> Option<Instant> {
        let since = |waiting: &Mutex<Option<Instant>>| *waiting.lock();
        self.waiting.iter().filter_map(since).max()
    }

    fn waits(&self, what: usize, waits: bool) {
        let mut since = self.waiting[what].lock();
        match (waits, since.is_some()) {
            (true, false) => *since = Some(Instant::now()),
            (false, true) => *since = None,
            _ => {}
        }
    }

    /// Closes the connection after the current response.
    pub(super) fn give_up(&self) {
        self.opaque.store(true, Ordering::Relaxed);
    }

    /// Whether this layer has lost track of where the next request begins.
    pub(super) fn is_opaque(&self) -> bool {
        self.opaque.load(Ordering::Relaxed)
    }
}

/// Where in the stream of requests the next byte belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ScanPhase {
    /// Between requests; blank lines are skipped, as hyper does.
    Start,
    RequestLine,
    /// In the tail of a long request line, which is diverted from hyper.
    Rest,
    Headers,
    /// In a body with this many bytes left.
    Body(u64),
    /// Request boundaries are no longer known.
    Opaque,
}

/// Why this layer stops at a byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StopReason {
    /// A request line has ended.
    Ended,
    /// Its query is too long for hyper from here on.
    TooLong,
}

/// Follows the requests on a connection, byte by byte, to find the ends of request lines.
#[derive(Debug)]
struct RequestScanner {
    phase: ScanPhase,
    /// How many bytes of a request line with a query are passed to hyper.
    shown: usize,
    asks: bool,
    line: Vec<u8>,
    line_length: usize,
    content_length: Option<u64>,
    unusual: bool,
}

impl RequestScanner {
    fn new(shown: usize) -> Self {
        RequestScanner {
            phase: ScanPhase::Start,
            shown,
            asks: false,
            line: Vec::with_capacity(HEADER_PREFIX_LEN),
            line_length: 0,
            content_length: None,
            unusual: false,
        }
    }

    /// Scans `bytes`, and returns the first offset at which this layer must intervene, if any.
    fn scan(&mut self, bytes: &[u8]) -> Option<(usize, StopReason)> {
        let mut at = 0;
        while let Some(&byte) = bytes.get(at) {
            match self.phase {
                // The tail of a long line is consumed by `poll_rest`.
                ScanPhase::Opaque | ScanPhase::Rest => return None,
                ScanPhase::Body(left) => {
                    let here = (bytes.len() - at) as u64;
                    self.phase = if left > here { ScanPhase::Body(left - here) } else { ScanPhase::Start };
                    at += left.min(here) as usize;
                    continue;
                }
                ScanPhase::Start => {
                    if byte != b'\r' && byte != b'\n' {
                        (self.phase, self.line_length, self.asks) = (ScanPhase::RequestLine, 1, false);
                    }
                }
                ScanPhase::RequestLine => {
                    if byte == b'\n' {
                        (self.phase, self.line_length) = (ScanPhase::Headers, 0);
                        return Some((at + 1, StopReason::Ended));
                    }
                    self.line_length += 1;
                    self.asks |= byte == b'?';
                    if self.line_length == self.shown && self.asks {
                        (self.phase, self.line_length) = (ScanPhase::Rest, 0);
                        return Some((at + 1, StopReason::TooLong));
                    }
                }
                ScanPhase::Headers => {
                    if byte == b'\n' {
                        self.end_of_line();
                    } else {
                        if self.line.len() < HEADER_PREFIX_LEN {
                            self.line.push(byte);
                        }
                        self.line_length += 1;
                    }
                }
            }
            at += 1;
        }
        None
    }

    fn end_of_line(&mut self) {
        let line = self.line.strip_suffix(b"\r").unwrap_or(&self.line);
        if line.is_empty() && self.line_length <= 1 {
            let length = self.content_length.take().unwrap_or(0);
            self.phase = match (self.unusual, length) {
                (true, _) => ScanPhase::Opaque,
                (false, 0) => ScanPhase::Start,
                (false, n) => ScanPhase::Body(n),
            };
        } else if let Some(colon) = line.iter().position(|b| *b == b':') {
            let (name, value) = (&line[..colon], &line[colon + 1..]);
            if name.eq_ignore_ascii_case(b"transfer-encoding") || name.eq_ignore_ascii_case(b"upgrade") {
                self.unusual = true;
            } else if name.eq_ignore_ascii_case(b"content-length") {
                let length = std::str::from_utf8(value).ok().and_then(|v| v.trim().parse().ok());
                self.unusual |= length.is_none() || self.content_length.is_some();
                self.content_length = length;
            }
        }
        self.line.clear();
        self.line_length = 0;
    }
}

/// One direction's deadline. The timer is armed lazily and left alone while the deadline only moves later, so
/// that a busy connection costs no timer work.
#[derive(Debug, Default)]
struct Deadline {
    at: Option<Instant>,
    timer: Option<(Instant, Timer)>,
}

impl Deadline {
    fn clear(&mut self) {
        self.at = None;
    }

    /// Whether the deadline has passed; otherwise the task is woken when it does.
    fn poll(&mut self, cx: &mut Context<'_>, new: impl FnOnce() -> Instant) -> bool {
        let at = *self.at.get_or_insert_with(new);
        loop {
            let now = Instant::now();
            if now >= at {
                return true;
            }
            let (armed, timer) = match &mut self.timer {
                Some(timer) if timer.0 <= at => timer,
                slot => slot.insert((at, Timer::at(at))),
            };
            if *armed <= now || Pin::new(timer).poll(cx).is_ready() {
                self.timer = None;
                continue;
            }
            return false;
        }
    }
}

pub(super) struct DeadlineIo {
    inner: Box<dyn Duplex>,
    connection: Arc<ConnectionState>,
    timeouts: Timeouts,
    scanner: RequestScanner,
    /// `None` if the server does not accept long queries.
    line_budget: Option<Arc<LineBudget>>,
    /// The tail being diverted from a long request line.
    rest: Option<LineTail>,
    /// Bytes to hand to hyper before reading on.
    injected: Bytes,
    /// Bytes read from the socket but not looked at yet, from `raw_at` on.
    raw: Vec<u8>,
    raw_at: usize,
    first: bool,
    head_began: Option<Instant>,
    reading: Deadline,
    writing: Deadline,
    giving_way: Deadline,
}

impl DeadlineIo {
    pub(super) fn new(
        inner: Box<dyn Duplex>,
        connection: Arc<ConnectionState>,
        timeouts: Timeouts,
        line_budget: Option<Arc<LineBudget>>,
    ) -> Self {
        let shown = if line_budget.is_some() { SHOWN } else { usize::MAX };
        DeadlineIo {
            inner,
            connection,
            timeouts,
            scanner: RequestScanner::new(shown),
            line_budget,
            rest: None,
            injected: Bytes::new(),
            raw: Vec::new(),
            raw_at: 0,
            first: true,
            head_began: None,
            reading: Deadline::default(),
            writing: Deadline::default(),
            giving_way: Deadline::default(),
        }
    }

    /// Scans `buf` and returns how many of its bytes hyper gets now: all, or those before an insertion or a
    /// diverted tail.
    fn pass(&mut self, buf: &[u8]) -> usize {
        let before = self.scanner.phase;
        let found = self.scanner.scan(buf);
        match self.scanner.phase {
            ScanPhase::RequestLine | ScanPhase::Rest | ScanPhase::Headers => {
                if before == ScanPhase::Start || self.head_began.is_none() {
                    self.head_began = Some(Instant::now());
                }
            }
            phase => {
                self.head_began = None;
                self.first = false;
                if phase == ScanPhase::Opaque {
                    self.connection.opaque.store(true, Ordering::Relaxed);
                }
            }
        }
        match found {
            Some((end, StopReason::Ended)) => {
                self.injected = Bytes::from_static(TE_LINE);
                end
            }
            Some((end, StopReason::TooLong)) => {
                self.rest = self.line_budget.clone().map(LineTail::new);
                end
            }
            None => buf.len(),
        }
    }

    /// Reads unscanned bytes: first those that were put back, then from the socket.
    fn poll_raw(&mut self, cx: &mut Context<'_>, buf: &mut [u8]) -> Poll<io::Result<usize>> {
        if self.raw_at < self.raw.len() {
            let n = (self.raw.len() - self.raw_at).min(buf.len());
            buf[..n].copy_from_slice(&self.raw[self.raw_at..self.raw_at + n]);
            self.raw_at += n;
            return Poll::Ready(Ok(n));
        }
        // Free the buffer to keep idle connections cheap.
        (self.raw, self.raw_at) = (Vec::new(), 0);
        match Pin::new(&mut self.inner).poll_read(cx, buf) {
            Poll::Ready(read) => {
                if read.is_ok() {
                    self.reading.clear();
                    self.connection.waits(BODY, false);
                }
                Poll::Ready(read)
            }
            Poll::Pending => {
                // This layer cannot tell where a chunked body ends; `Body` has its own timeout.
                self.connection.waits(BODY, matches!(self.scanner.phase, ScanPhase::Body(_)));
                if !self.read_deadline(cx) {
                    return Poll::Pending;
                }
                if self.scanner.phase == ScanPhase::Start {
                    // No request has started, so report a clean EOF.
                    return Poll::Ready(Ok(0));
                }
                Poll::Ready(Err(timed_out("the request head did not arrive in time")))
            }
        }
    }

    /// Puts back the end of what [`DeadlineIo::poll_raw`] gave last.
    fn put_back(&mut self, bytes: &[u8]) {
        if self.raw.is_empty() {
            self.raw = bytes.to_vec();
        } else {
            self.raw_at -= bytes.len();
        }
    }

    /// Diverts the tail of a long request line, and queues what follows the query for hyper. Returns false on
    /// EOF before the end of the line.
    fn poll_rest(&mut self, cx: &mut Context<'_>, buf: &mut [u8]) -> Poll<io::Result<bool>> {
        while let Some(mut rest) = self.rest.take() {
            let read = match self.poll_raw(cx, buf) {
                Poll::Ready(Ok(read)) if read > 0 => read,
                other => {
                    self.rest = Some(rest);
                    return other.map_ok(|_| false);
                }
            };
            let end = buf[..read].iter().position(|byte| *byte == b'\n').map(|end| end + 1);
            self.put_back(&buf[end.unwrap_or(read)..read]);
            if !rest.add(&buf[..end.unwrap_or(read)]) {
                // hyper refuses it as too long.
                (self.scanner.phase, self.injected) = (ScanPhase::Opaque, rest.give_up().into());
            } else if end.is_some() {
                let (query, mut after) = rest.end();
                after.extend_from_slice(TE_LINE);
                *self.connection.long_query.lock() = Some(query);
                (self.scanner.phase, self.injected) = (ScanPhase::Headers, after.into());
            } else {
                self.rest = Some(rest);
            }
        }
        Poll::Ready(Ok(true))
    }

    fn read_deadline(&mut self, cx: &mut Context<'_>) -> bool {
        let timeouts = self.timeouts;
        let (first, began) = (self.first, self.head_began);
        match self.scanner.phase {
            ScanPhase::RequestLine | ScanPhase::Rest | ScanPhase::Headers => {
                // The deadline covers the whole head, not just this read.
                self.reading.at = began.map(|b| b + timeouts.head);
                self.reading.poll(cx, || Instant::now() + timeouts.head)
            }
            ScanPhase::Start => {
                let limit = if first { timeouts.head } else { timeouts.idle };
                // hyper may poll for the next request while it is still sending a response, and not poll
                // again afterwards. So always arm a timer; if it fires too early, it is re-armed for the
                // remaining time.
                let since = self.connection.idle_since().unwrap_or_else(Instant::now);
                self.reading.at = Some(since + limit);
                self.reading.poll(cx, Instant::now)
            }
            _ => {
                self.reading.clear();
                false
            }
        }
    }

    fn written(&mut self, cx: &mut Context<'_>, result: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        self.connection.waits(RESPONSE, result.is_pending());
        if result.is_ready() {
            self.writing.clear();
            self.giving_way.clear();
            return result;
        }
        let is_visitor = self.connection.is_visitor.load(Ordering::Relaxed);
        if is_visitor && must_visitor_leave() {
            return Poll::Ready(Err(timed_out("the visitor is slow, and a user needs its memory")));
        }
        while self.giving_way.poll(cx, || Instant::now() + STALL_TIMEOUT) {
            if must_give_way(is_visitor) {
                return Poll::Ready(Err(timed_out(
                    "the client is not reading the answer, and others need its memory",
                )));
            }
            self.giving_way.clear();
        }
        let limit = self.timeouts.write;
        if self.writing.poll(cx, || Instant::now() + limit) {
            return Poll::Ready(Err(timed_out("the client is not reading the answer")));
        }
        Poll::Pending
    }
}

fn timed_out(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, what.to_owned())
}

impl AsyncRead for DeadlineIo {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut [u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if buf.is_empty() {
            return Poll::Ready(Ok(0));
        }
        if !ready!(this.poll_rest(cx, buf))? {
            return Poll::Ready(Ok(0));
        }
        if !this.injected.is_empty() {
            let n = this.injected.len().min(buf.len());
            this.injected.copy_to_slice(&mut buf[..n]);
            return Poll::Ready(Ok(n));
        }
        let read = ready!(this.poll_raw(cx, buf))?;
        let passed = this.pass(&buf[..read]);
        this.put_back(&buf[passed..read]);
        Poll::Ready(Ok(passed))
    }
}

impl AsyncWrite for DeadlineIo {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let result = Pin::new(&mut this.inner).poll_write(cx, buf);
        this.written(cx, result)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let result = Pin::new(&mut this.inner).poll_write_vectored(cx, bufs);
        this.written(cx, result)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let result = Pin::new(&mut this.inner).poll_flush(cx).map(|r| r.map(|()| 0));
        this.written(cx, result).map(|r| r.map(|_| ()))
    }

    fn poll_close(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let result = Pin::new(&mut this.inner).poll_close(cx).map(|r| r.map(|()| 0));
        this.written(cx, result).map(|r| r.map(|_| ()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::AsyncReadExt;

    /// What hyper would get when the stream arrives in pieces of `step` bytes.
    fn through(stream: &[u8], step: usize) -> (Vec<u8>, ScanPhase) {
        let (mut scanner, mut out) = (RequestScanner::new(usize::MAX), Vec::new());
        for piece in stream.chunks(step) {
            let mut rest = piece;
            while let Some((n, StopReason::Ended)) = scanner.scan(rest) {
                out.extend_from_slice(&rest[..n]);
                out.extend_from_slice(TE_LINE);
                rest = &rest[n..];
            }
            out.extend_from_slice(rest);
        }
        (out, scanner.phase)
    }

    #[test]
    fn every_request_line_is_followed_by_te_however_the_bytes_arrive() {
        let sent = b"\r\nGET /a HTTP/1.1\r\nHost: x\r\n\r\n\
            POST /b HTTP/1.1\r\ncontent-LENGTH: 21\r\n\r\nGET /no HTTP/1.1\r\n\r\nx\
            GET /c HTTP/1.1\r\n\r\n";
        let want = b"\r\nGET /a HTTP/1.1\r\nTE: trailers\r\nHost: x\r\n\r\n\
            POST /b HTTP/1.1\r\nTE: trailers\r\ncontent-LENGTH: 21\r\n\r\nGET /no HTTP/1.1\r\n\r\nx\
            GET /c HTTP/1.1\r\nTE: trailers\r\n\r\n";
        for step in 1..=sent.len() {
            let (got, phase) = through(sent, step);
            assert_eq!(String::from_utf8_lossy(&got), String::from_utf8_lossy(want), "step {step}");
            assert_eq!(phase, ScanPhase::Start);
        }
    }

    #[test]
    fn what_it_cannot_follow_goes_through_untouched() {
        for head in [
            "Transfer-Encoding: chunked",
            "Upgrade: h2c",
            "Content-Length: abc",
            "Content-Length: 5\r\nContent-Length: 5",
            "Content-Length: 99999999999999999999999999999999999999999999999999999999999",
        ] {
            let rest = "0\r\n\r\nGET /next HTTP/1.1\r\n\r\n";
            let sent = format!("POST / HTTP/1.1\r\n{head}\r\n\r\n{rest}");
            let (got, phase) = through(sent.as_bytes(), 7);
            let want = format!("POST / HTTP/1.1\r\nTE: trailers\r\n{head}\r\n\r\n{rest}");
            assert_eq!(String::from_utf8_lossy(&got), want);
            assert_eq!(phase, ScanPhase::Opaque, "{head}");
        }
    }

    #[test]
    fn a_query_too_long_for_hyper_comes_beside_the_request() {
        let (long, after) =
            ("x".repeat(SHOWN * 2), " HTTP/1.1\r\nContent-Length: 1\r\n\r\n.GET /b?c HTTP/1.1\r\n\r\n");
        let start = "POST /a?";
        let sent = [start, &long, after].concat();
        let want = [start, &long[..SHOWN - start.len()], after]
            .concat()
            .replace("1.1\r\n", "1.1\r\nTE: trailers\r\n");
        for size in [1, 100, SHOWN, 1 << 20] {
            let connection = Arc::new(ConnectionState::new());
            let minute = Duration::from_secs(60);
            let timeouts = Timeouts { head: minute, idle: minute, write: minute };
            let client = Box::new(futures::io::Cursor::new(sent.clone().into_bytes()));
            let mut deadline_io =
                DeadlineIo::new(client, connection.clone(), timeouts, Some(LineBudget::new()));
            let (mut got, mut queries, mut piece) = (Vec::new(), Vec::new(), vec![0; size]);
            loop {
                let read = pinfold_base::runtime::block_on(deadline_io.read(&mut piece)).expect("bytes");
                got.extend_from_slice(&piece[..read]);
                queries.extend(connection.long_query());
                if read == 0 {
                    break;
                }
            }
            assert!(got == want.as_bytes(), "read {size} bytes at a time");
            let mut request = hyper::Request::new(());
            *request.uri_mut() = want[5..SHOWN].parse().expect("an address");
            request.extensions_mut().insert(queries.pop().expect("the rest of the query"));
            assert_eq!(
                (super::super::long_query::query(&request.into_parts().0), queries.len()),
                (long.as_str().into(), 0)
            );
        }
    }
}
