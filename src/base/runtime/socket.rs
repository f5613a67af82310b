//! Connected stream sockets on the event loop.
//!
//! A socket is registered once and remembers whether it is ready. Layers above it poll it many times for each
//! message, and none of these polls reaches the kernel unless something has arrived.

use super::poller::{NO_SOCKET, POLLER};
use futures::{AsyncRead, AsyncWrite};
use parking_lot::Mutex;
use rustix::event::epoll::{Event, EventFlags};
use rustix::io::Errno;
use rustix::net::{self, RecvFlags, SendAncillaryBuffer, SendFlags};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::os::fd::OwnedFd;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{ready, Context, Poll, Waker};

/// Keys are never used twice, so a late event cannot reach the wrong socket.
struct SocketRegistry {
    sockets: BTreeMap<u64, Arc<Directions>>,
    last_key: u64,
}

static REGISTRY: Mutex<SocketRegistry> =
    Mutex::new(SocketRegistry { sockets: BTreeMap::new(), last_key: NO_SOCKET });

#[derive(Debug, Default)]
struct Directions {
    reading: Direction,
    writing: Direction,
}

/// One direction of a socket.
#[derive(Debug, Default)]
struct Direction(Mutex<Readiness>);

#[derive(Debug, Default)]
struct Readiness {
    /// Events that the kernel has reported.
    events: u64,
    /// The value of `events` when an attempt last found that the socket would block.
    exhausted_at: Option<u64>,
    /// A short read no longer proves that another would have to wait: the stream has ended or failed, or has
    /// urgent data, at which the kernel cuts reads short. No further event will say so.
    must_drain: bool,
    waker: Option<Waker>,
}

impl Direction {
    fn report(&self, must_drain: bool) {
        let mut state = self.0.lock();
        state.events += 1;
        state.must_drain |= must_drain;
        let waker = state.waker.take();
        drop(state);
        waker.into_iter().for_each(Waker::wake);
    }

    /// Ready when an attempt is worthwhile, with the number of events so far.
    fn poll_ready(&self, cx: &mut Context<'_>) -> Poll<u64> {
        let mut state = self.0.lock();
        if state.exhausted_at != Some(state.events) {
            return Poll::Ready(state.events);
        }
        match &mut state.waker {
            Some(waker) => waker.clone_from(cx.waker()),
            none => *none = Some(cx.waker().clone()),
        }
        Poll::Pending
    }

    /// Calls `attempt` if the socket may be ready. A transfer of fewer than `wanted` bytes marks it as not
    /// ready, since the next call would block.
    fn poll(
        &self,
        cx: &mut Context<'_>,
        wanted: usize,
        mut attempt: impl FnMut() -> rustix::io::Result<usize>,
    ) -> Poll<io::Result<usize>> {
        loop {
            let events = ready!(self.poll_ready(cx));
            match attempt() {
                Err(Errno::AGAIN) => self.0.lock().exhausted_at = Some(events),
                Err(Errno::INTR) => (),
                Ok(moved) if 0 < moved && moved < wanted => {
                    let mut state = self.0.lock();
                    state.exhausted_at = Some(events).filter(|_| !state.must_drain);
                    return Poll::Ready(Ok(moved));
                }
                result => return Poll::Ready(Ok(result?)),
            }
        }
    }
}

/// Wakes the tasks that wait for these events.
pub(super) fn dispatch(events: &mut Vec<Event>) {
    for Event { flags, data, .. } in events.drain(..) {
        let Some(directions) = REGISTRY.lock().sockets.get(&data.u64()).cloned() else { continue };
        let broken = flags.intersects(EventFlags::HUP | EventFlags::ERR);
        let ended = broken || flags.contains(EventFlags::RDHUP);
        let must_drain = ended || flags.contains(EventFlags::PRI);
        if must_drain || flags.contains(EventFlags::IN) {
            directions.reading.report(must_drain);
        }
        if broken || flags.contains(EventFlags::OUT) {
            directions.writing.report(broken);
        }
    }
}

/// A TCP or Unix stream. Dropping it closes it.
#[derive(Debug)]
pub struct Socket {
    descriptor: OwnedFd,
    key: u64,
    directions: Arc<Directions>,
}

impl Socket {
    pub fn new(stream: impl Into<OwnedFd>) -> io::Result<Socket> {
        super::executor::start();
        let directions = Arc::new(Directions::default());
        let key = {
            let mut registry = REGISTRY.lock();
            registry.last_key += 1;
            let key = registry.last_key;
            registry.sockets.insert(key, directions.clone());
            key
        };
        let socket = Socket { descriptor: stream.into(), key, directions };
        let events = EventFlags::IN | EventFlags::OUT | EventFlags::RDHUP | EventFlags::PRI;
        POLLER.register(&socket.descriptor, key, events)?;
        Ok(socket)
    }

    /// The address that the other side has connected to; `None` for a Unix socket.
    pub fn local_address(&self) -> Option<std::net::SocketAddr> {
        net::getsockname(&self.descriptor).ok()?.try_into().ok()
    }

    /// The next byte, which stays in the socket; `None` at the end of the stream.
    pub async fn peek(&self) -> io::Result<Option<u8>> {
        let mut byte = [0];
        let read = poll_fn(|cx| self.poll_receive(cx, &mut byte, RecvFlags::PEEK)).await?;
        Ok((read > 0).then_some(byte[0]))
    }

    fn poll_receive(
        &self,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
        how: RecvFlags,
    ) -> Poll<io::Result<usize>> {
        self.directions.reading.poll(cx, buffer.len(), || {
            net::recv(&self.descriptor, &mut *buffer, how | RecvFlags::DONTWAIT).map(|(read, _)| read)
        })
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        REGISTRY.lock().sockets.remove(&self.key);
    }
}

impl AsyncRead for Socket {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        self.poll_receive(cx, buffer, RecvFlags::empty())
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let send = || net::send(&self.descriptor, bytes, SendFlags::DONTWAIT | SendFlags::NOSIGNAL);
        // A short write must not mark the socket as not ready: the kernel guarantees an event only after
        // `EAGAIN`.
        self.directions.writing.poll(cx, 0, send)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if let [bytes] = parts {
            return self.poll_write(cx, bytes);
        }
        let flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
        let send = || net::sendmsg(&self.descriptor, parts, &mut SendAncillaryBuffer::default(), flags);
        self.directions.writing.poll(cx, 0, send)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_close(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::{block_on, spawn, timeout};
    use futures::{AsyncReadExt as _, AsyncWriteExt as _};
    use std::io::Write as _;
    use std::net::{Shutdown, TcpListener, TcpStream};
    use std::os::unix::net::UnixStream;
    use std::time::{Duration, Instant};

    const LIMIT: Duration = Duration::from_secs(60);

    fn tcp() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let dialled = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        (dialled, listener.accept().unwrap().0)
    }

    fn read_all(socket: &mut Socket) -> Vec<u8> {
        let mut all = Vec::new();
        block_on(timeout(LIMIT, "reading", async { Ok(socket.read_to_end(&mut all).await.unwrap()) }))
            .unwrap();
        all
    }

    #[test]
    #[ignore = "slow: CPU time"]
    fn more_than_the_kernel_buffers_arrives_whole() {
        let (tcp, unix) = (tcp(), UnixStream::pair().unwrap());
        for (from, to) in [(tcp.0.into(), tcp.1.into()), (OwnedFd::from(unix.0), OwnedFd::from(unix.1))] {
            let (mut from, mut to) = (Socket::new(from).unwrap(), Socket::new(to).unwrap());
            let sent = (0..=250).collect::<Vec<u8>>().repeat(100_000);
            let copy = sent.clone();
            spawn(async move { from.write_all(&copy).await.unwrap() }).detach();
            assert!(read_all(&mut to) == sent);
        }
    }

    #[test]
    fn an_end_that_came_with_the_last_bytes_is_seen() {
        let (mut from, to) = tcp();
        from.write_all(b"last words").unwrap();
        from.shutdown(Shutdown::Write).unwrap();
        let mut to = Socket::new(to).unwrap();
        let deadline = Instant::now() + LIMIT;
        while !to.directions.reading.0.lock().must_drain {
            testkit::assert_in_time!(Instant::now() < deadline, "the end is reported");
            std::thread::yield_now();
        }
        assert_eq!(block_on(to.peek()).unwrap(), Some(b'l'));
        assert_eq!(read_all(&mut to), b"last words");
    }

    #[test]
    fn bytes_behind_an_urgent_one_are_read() {
        let (mut from, to) = tcp();
        from.set_nodelay(true).unwrap();
        from.write_all(b"before").unwrap();
        net::send(&from, b"!", SendFlags::OOB).unwrap();
        from.write_all(b", after").unwrap();
        let mut to = Socket::new(to).unwrap();
        // Wait for the single event that covers all the data, so that none follows the short read.
        let deadline = Instant::now() + LIMIT;
        while to.directions.reading.0.lock().events == 0 {
            testkit::assert_in_time!(Instant::now() < deadline, "the bytes are reported");
            std::thread::yield_now();
        }
        let mut text = Vec::<u8>::new();
        while text != b"before, after" {
            let mut buffer = [0; 64];
            let read = async { Ok(futures::AsyncReadExt::read(&mut to, &mut buffer).await?) };
            let read = block_on(crate::runtime::timeout(LIMIT, "the socket", read)).unwrap();
            text.extend(&buffer[..read]);
        }
    }

    #[test]
    fn the_kernel_is_not_asked_again_until_it_reports_an_event() {
        let (direction, mut attempts) = (Direction::default(), 0);
        let mut read = |result: rustix::io::Result<usize>| {
            let polled = direction.poll(&mut Context::from_waker(Waker::noop()), 10, || {
                attempts += 1;
                result
            });
            (polled.is_ready(), attempts)
        };
        assert_eq!([read(Ok(10)), read(Ok(3)), read(Ok(3))], [(true, 1), (true, 2), (false, 2)]);
        direction.report(false);
        assert_eq!([read(Err(Errno::AGAIN)), read(Ok(3))], [(false, 3), (false, 3)]);
    }

    #[test]
    fn an_event_during_an_attempt_is_not_lost() {
        let (direction, mut results) = (Direction::default(), vec![Ok(1), Err(Errno::AGAIN)]);
        let polled = direction.poll(&mut Context::from_waker(Waker::noop()), 10, || {
            direction.report(false);
            results.pop().unwrap()
        });
        assert!(matches!(polled, Poll::Ready(Ok(1))));
    }
}
