//! A pool of connections to an IPFS daemon, used by both the connector and the proxy.
//!
//! A connection serves one exchange at a time, and is put back once the response has been read in full.
//! Dropping it instead closes the socket, which tells the daemon that the request was abandoned. The pool is
//! bounded, and never hands out a connection that is stale or not ready for a request.

use super::dial::{DialTarget, Socket};
use hyper::body::Body;
use hyper::client::conn::http1;
use parking_lot::Mutex;
use pinfold_base::runtime;
use smol::Task;
use std::time::{Duration, Instant};

/// An idle connection older than this is not used again: the daemon may be closing it.
pub const IDLE_TIME: Duration = Duration::from_secs(20);
/// How long to wait for a pooled connection to finish its previous response.
const SETTLE_TIME: Duration = Duration::from_millis(100);

/// One connection and the task that drives it; dropping it closes the socket.
pub struct Connection<B> {
    pub sender: http1::SendRequest<B>,
    pub target: DialTarget,
    driver: Task<()>,
}

impl<B> Connection<B>
where
    B: Body + Send + 'static,
    B::Data: Send,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    /// Starts HTTP/1 on a socket.
    pub async fn open(
        builder: &http1::Builder,
        socket: Box<dyn Socket>,
        target: &DialTarget,
    ) -> hyper::Result<Connection<B>> {
        let (sender, connection) = builder.handshake(runtime::HyperIo(socket)).await?;
        let driver = runtime::spawn(async move {
            // Connection errors also reach the pending request.
            let _ = connection.await;
        });
        Ok(Connection { sender, target: target.clone(), driver })
    }
}

impl<B> Connection<B> {
    /// Returns when the daemon has closed it.
    pub async fn closed(&mut self) {
        (&mut self.driver).await;
    }
}

/// Idle connections to one daemon.
pub struct ConnectionPool<B> {
    idle: Mutex<Vec<(Instant, Connection<B>)>>,
    max_idle: usize,
}

impl<B> ConnectionPool<B> {
    pub fn new(max_idle: usize) -> Self {
        ConnectionPool { idle: Mutex::default(), max_idle }
    }

    /// Takes a ready connection from the pool. One that was just returned may still be finishing its last
    /// response; waiting for that is cheaper than reconnecting. Connections to other addresses are closed: they
    /// date from before a failover, and lead to a board with other blocks.
    pub async fn checkout(&self, target: &DialTarget) -> Option<Connection<B>> {
        loop {
            let (since, mut connection) = self.idle.lock().pop()?;
            if connection.target != *target || since.elapsed() >= IDLE_TIME || connection.sender.is_closed() {
                continue;
            }
            let ready = smol::future::or(async { connection.sender.ready().await.is_ok() }, async {
                runtime::sleep(SETTLE_TIME).await;
                false
            });
            if ready.await {
                return Some(connection);
            }
        }
    }

    /// Keeps a connection whose answer was read to its end, if there is room.
    pub fn put_back(&self, connection: Connection<B>) {
        let mut idle = self.idle.lock();
        idle.retain(|(since, c)| since.elapsed() < IDLE_TIME && !c.sender.is_closed());
        if idle.len() < self.max_idle {
            idle.push((Instant::now(), connection));
        }
    }

    pub fn clear(&self) {
        let idle = std::mem::take(&mut *self.idle.lock());
        drop(idle);
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.idle.lock().len()
    }
}
