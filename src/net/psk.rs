//! libp2p's private-network protocol (Private-Networks-PSK-V1): each direction is encrypted with XSalsa20,
//! under the pre-shared key and its sender's nonce. This layer does not authenticate; Noise on top of it
//! does.

use futures::{AsyncRead, AsyncWrite};
use salsa20::cipher::{KeyIvInit, StreamCipher};
use salsa20::XSalsa20;
use std::io;
use std::pin::Pin;
use std::task::{ready, Context, Poll};

/// Maximum bytes encrypted per write.
const CHUNK: usize = 16 << 10;

pub(super) struct PskStream<S> {
    socket: S,
    incoming: XSalsa20,
    outgoing: XSalsa20,
    /// Encrypted output. The bytes from `sent` on are still unsent.
    waiting: Vec<u8>,
    sent: usize,
}

impl<S: AsyncWrite + Unpin> PskStream<S> {
    pub(super) fn new(socket: S, key: &[u8; 32], ours: &[u8; 24], theirs: &[u8; 24]) -> Self {
        let cipher = |nonce: &[u8; 24]| XSalsa20::new(key.into(), nonce.into());
        PskStream { socket, incoming: cipher(theirs), outgoing: cipher(ours), waiting: Vec::new(), sent: 0 }
    }

    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.sent < self.waiting.len() {
            match ready!(Pin::new(&mut self.socket).poll_write(cx, &self.waiting[self.sent..]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                n => self.sent += n,
            }
        }
        self.waiting.clear();
        self.sent = 0;
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for PskStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let read = ready!(Pin::new(&mut self.socket).poll_read(cx, buffer))?;
        self.incoming.apply_keystream(&mut buffer[..read]);
        Poll::Ready(Ok(read))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for PskStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.poll_send(cx))?;
        let this = &mut *self;
        let taken = bytes.len().min(CHUNK);
        this.waiting.extend_from_slice(&bytes[..taken]);
        this.outgoing.apply_keystream(&mut this.waiting);
        // Anything left over is sent by the next write or flush.
        if let Poll::Ready(Err(error)) = this.poll_send(cx) {
            return Poll::Ready(Err(error));
        }
        Poll::Ready(Ok(taken))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(cx))?;
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(cx))?;
        Pin::new(&mut self.socket).poll_close(cx)
    }
}
