//! The HTTP server of a fake IPFS daemon. The test supplies the responses.
//!
//! `tiny_http` never closes a connection by itself, so a relay in front of it does. That lets a test truncate
//! a response, and lets clients see the fake stop as they would see a real daemon stop.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;
use tiny_http::{Request, Server};

/// A running server. Dropping it frees its port.
pub struct FakeServer {
    server: Arc<Server>,
    address: SocketAddr,
    relay: Arc<Relay>,
    threads: Vec<JoinHandle<()>>,
}

#[derive(Default)]
pub struct Relay {
    /// Client connections, keyed by the local port of the relay's connection to `tiny_http`.
    clients: Mutex<HashMap<u16, TcpStream>>,
    is_over: AtomicBool,
}

impl FakeServer {
    /// Answers up to `threads` requests at once.
    pub fn start(
        listener: TcpListener,
        threads: usize,
        answer: impl Fn(Request, &Relay) + Send + Sync + 'static,
    ) -> FakeServer {
        let server = Arc::new(Server::http("127.0.0.1:0").expect("a free port"));
        let relay = Arc::new(Relay::default());
        let answer = Arc::new(answer);
        let serve = |_| {
            let server = server.clone();
            let relay = relay.clone();
            let answer = answer.clone();
            std::thread::spawn(move || {
                while let Ok(request) = server.recv() {
                    answer(request, &relay);
                }
            })
        };
        let mut threads: Vec<_> = (0..threads).map(serve).collect();
        let address = listener.local_addr().expect("bound");
        let back = server.server_addr().to_ip().expect("TCP");
        let front = relay.clone();
        threads.push(std::thread::spawn(move || front.run(&listener, back)));
        FakeServer { server, address, relay, threads }
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Closes all connections.
    pub fn hang_up(&self) {
        for (_, client) in self.relay.clients.lock().drain() {
            let _ = client.shutdown(Shutdown::Both);
        }
    }
}

impl Drop for FakeServer {
    fn drop(&mut self) {
        self.relay.is_over.store(true, Ordering::SeqCst);
        self.hang_up();
        for _ in &self.threads {
            self.server.unblock();
        }
        let _ = TcpStream::connect(self.address);
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}

impl Relay {
    /// Whether the server is being dropped. The drop waits for all handlers to return.
    pub fn is_over(&self) -> bool {
        self.is_over.load(Ordering::SeqCst)
    }

    /// Lets `answer` write, and then closes the request's connection.
    pub fn cut_after<T>(&self, request: Request, answer: impl FnOnce(Request) -> T) -> T {
        let port = request.remote_addr().map_or(0, SocketAddr::port);
        let outcome = answer(request);
        // Give the relay time to forward what was written. It flushes as it reads.
        std::thread::sleep(Duration::from_millis(50));
        if let Some(client) = self.clients.lock().remove(&port) {
            let _ = client.shutdown(Shutdown::Both);
        }
        outcome
    }

    fn run(&self, listener: &TcpListener, back: SocketAddr) {
        for client in listener.incoming() {
            if self.is_over() {
                return;
            }
            let (Ok(client), Ok(server)) = (client, TcpStream::connect(back)) else { continue };
            // Responses are small and clients block on them, so disable Nagle's algorithm.
            client.set_nodelay(true).and_then(|()| server.set_nodelay(true)).expect("TCP");
            let port = server.local_addr().expect("connected").port();
            self.clients.lock().insert(port, client.try_clone().expect("a descriptor"));
            copy(&client, &server);
            copy(&server, &client);
        }
    }
}

fn copy(from: &TcpStream, to: &TcpStream) {
    let mut from = from.try_clone().expect("a descriptor");
    let mut to = to.try_clone().expect("a descriptor");
    std::thread::spawn(move || {
        let _ = std::io::copy(&mut from, &mut to);
        let _ = from.shutdown(Shutdown::Both);
        let _ = to.shutdown(Shutdown::Both);
    });
}
