//! Reserves ports for a test's peers, so that no other test on this machine gets them.

use std::cell::RefCell;
use std::net::TcpListener;
use std::ops::Range;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::atomic::{AtomicU16, Ordering};

/// The first port. All ports are below the ephemeral range, where an outgoing connection could take one while
/// its peer restarts.
const FIRST: u16 = 12_000;
/// Ports are reserved in groups of this size, which is enough for a cluster of three.
const GROUP: u16 = 20;
const GROUPS: u16 = 1000;

/// The ports that a test's thread has reserved. They are released when the thread ends.
#[derive(Default)]
struct Reserved {
    left: Range<u16>,
    groups: Vec<UnixDatagram>,
}

thread_local!(static RESERVED: RefCell<Reserved> = RefCell::default());

impl Reserved {
    /// Reserves a group by binding an abstract Unix socket named after it. Such names are bound atomically,
    /// are per network namespace as ports are, and are released however the process ends.
    fn another_group(&mut self) {
        static NEXT: AtomicU16 = AtomicU16::new(0);
        let start = (std::process::id() % u32::from(GROUPS)) as u16;
        for _ in 0..GROUPS {
            let group = (start + NEXT.fetch_add(1, Ordering::Relaxed) % GROUPS) % GROUPS;
            let name =
                SocketAddr::from_abstract_name(format!("pinfold-test-ports-{group}")).expect("a short name");
            if let Ok(socket) = UnixDatagram::bind_addr(&name) {
                self.groups.push(socket);
                self.left = FIRST + group * GROUP..FIRST + (group + 1) * GROUP;
                return;
            }
        }
        panic!("other tests have reserved all {GROUPS} groups of ports");
    }
}

/// A free port, reserved until the calling thread ends. Call this on the test's own thread.
pub fn free_port() -> u16 {
    RESERVED.with_borrow_mut(|reserved| loop {
        match reserved.left.next() {
            Some(port) if TcpListener::bind(("127.0.0.1", port)).is_ok() => return port,
            Some(_) => {}
            None => reserved.another_group(),
        }
    })
}
