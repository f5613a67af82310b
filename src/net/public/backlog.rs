//! Bounds what strangers can make this process buffer.
//!
//! yamux buffers 256 KiB for each stream that nobody reads, and a peer may open hundreds. So every byte from
//! a peer counts against it until Bitswap has processed it, and when the total is too high the peer with the
//! largest share is dropped. The bytes of other protocols are never credited, which costs a long-lived peer
//! an occasional reconnection.

use crate::swarm::Shared;
use futures::{AsyncRead, AsyncWrite};
use libp2p::PeerId;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, OnceLock, Weak};
use std::task::{ready, Context, Poll};

const LIMIT: usize = 48 << 20;

#[derive(Default)]
pub struct Backlog {
    pub(crate) host: OnceLock<Weak<Shared>>,
    bytes: Mutex<HashMap<PeerId, usize>>,
}

/// Memory that counts against a peer until this is dropped.
pub struct MemoryCharge(Arc<Backlog>, PeerId, usize);

impl Drop for MemoryCharge {
    fn drop(&mut self) {
        self.0.credit(&self.1, self.2);
    }
}

impl Backlog {
    pub fn charge(self: &Arc<Self>, peer: PeerId, bytes: usize) -> MemoryCharge {
        self.add(&peer, bytes);
        MemoryCharge(self.clone(), peer, bytes)
    }

    pub fn credit(&self, peer: &PeerId, bytes: usize) {
        if let Some(held) = self.bytes.lock().get_mut(peer) {
            *held = held.saturating_sub(bytes);
        }
    }

    pub(crate) fn connected(&self, peer: PeerId) {
        self.bytes.lock().entry(peer).or_default();
    }

    pub(crate) fn disconnected(&self, peer: &PeerId) {
        self.bytes.lock().remove(peer);
    }

    /// Returns false if this peer was dropped to enforce the limit.
    fn add(&self, peer: &PeerId, bytes: usize) -> bool {
        let mut all = self.bytes.lock();
        all.entry(*peer).and_modify(|held| *held += bytes);
        if all.values().sum::<usize>() <= LIMIT {
            return true;
        }
        let worst = all.iter().max_by_key(|(_, held)| **held).map_or(*peer, |(worst, _)| *worst);
        drop(all);
        if let Some(host) = self.host.get().and_then(Weak::upgrade) {
            host.drop_peer(worst);
        }
        worst != *peer
    }
}

/// A connection whose incoming bytes count against its peer, if there is a backlog.
pub(crate) struct MeteredStream<T> {
    pub io: T,
    pub peer: PeerId,
    pub backlog: Option<Arc<Backlog>>,
}

impl<T: AsyncRead + Unpin> AsyncRead for MeteredStream<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let read = ready!(Pin::new(&mut self.io).poll_read(cx, buffer))?;
        Poll::Ready(match self.backlog.as_ref().is_none_or(|backlog| backlog.add(&self.peer, read)) {
            true => Ok(read),
            false => Err(io::Error::other("it sent more than this board can buffer")),
        })
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for MeteredStream<T> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_close(cx)
    }
}
