//! The addresses of this machine, as they come and go.
//!
//! The kernel reports every change on a netlink socket (rtnetlink(7)). The messages are not parsed: any
//! message causes all addresses to be listed again (getifaddrs(3)) and compared with the previous list.
//! Messages lost to a full socket are therefore harmless, and there is no parser to attack.

use async_io::Async;
use if_addrs::get_if_addrs;
use rustix::net::netlink::SocketAddrNetlink;
use rustix::net::{bind, recv, socket_with, AddressFamily, RecvFlags, SocketFlags, SocketType};
use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::task::{Context, Poll};

/// Changes of IPv4 and of IPv6 addresses (`RTMGRP_IPV4_IFADDR`, `RTMGRP_IPV6_IFADDR` of linux/rtnetlink.h).
const GROUPS: u32 = 0x10 | 0x100;
/// Netlink messages drained before the addresses are listed, so that a burst of new containers causes only
/// one listing.
const MAX_DRAINED: usize = 256;

/// What has happened to an address of this machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum InterfaceChange {
    Came(IpAddr),
    /// No interface has it any more.
    Went(IpAddr),
}

/// Watches the addresses of all interfaces of the network namespace in which it was made.
pub(super) struct InterfaceWatcher {
    socket: Async<OwnedFd>,
    known: BTreeSet<IpAddr>,
    /// A netlink message has arrived since `known` was listed.
    stale: bool,
    changes: VecDeque<InterfaceChange>,
}

impl InterfaceWatcher {
    /// Starts watching. The existing addresses are reported as the first changes.
    ///
    /// # Errors
    /// Fails in a sandbox without netlink, or when out of file descriptors.
    pub(super) fn new() -> io::Result<InterfaceWatcher> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        // `None` means protocol 0, NETLINK_ROUTE.
        let socket = socket_with(AddressFamily::NETLINK, SocketType::RAW, flags, None)?;
        bind(&socket, &SocketAddrNetlink::new(0, GROUPS))?;
        let socket = Async::new_nonblocking(socket)?;
        let mut interfaces =
            InterfaceWatcher { socket, known: BTreeSet::new(), stale: true, changes: VecDeque::new() };
        // List only after subscribing, so that no change is missed.
        interfaces.rescan()?;
        Ok(interfaces)
    }

    /// The next change. Errors are transient: poll again after a pause.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<InterfaceChange>> {
        loop {
            if let Some(change) = self.changes.pop_front() {
                return Poll::Ready(Ok(change));
            }
            self.stale |= self.drain_messages()?;
            if self.stale {
                self.rescan()?;
            } else if let Poll::Ready(ready) = self.socket.poll_readable(cx) {
                ready?;
            } else {
                return Poll::Pending;
            }
        }
    }

    /// Drains the socket and returns whether it had any messages.
    fn drain_messages(&self) -> io::Result<bool> {
        for drained in 0..MAX_DRAINED {
            // A one-byte buffer is enough, since the kernel discards the rest of the message.
            match recv(self.socket.get_ref(), &mut [0u8; 1], RecvFlags::DONTWAIT) {
                // `NOBUFS` means that messages were lost, which also indicates a change.
                Ok(_) | Err(rustix::io::Errno::NOBUFS | rustix::io::Errno::INTR) => {}
                Err(rustix::io::Errno::WOULDBLOCK) => return Ok(drained > 0),
                Err(error) => return Err(error.into()),
            }
        }
        Ok(true)
    }

    fn rescan(&mut self) -> io::Result<()> {
        let now: BTreeSet<IpAddr> = get_if_addrs()?.iter().map(if_addrs::Interface::ip).collect();
        self.changes.extend(self.known.difference(&now).map(|ip| InterfaceChange::Went(*ip)));
        self.changes.extend(now.difference(&self.known).map(|ip| InterfaceChange::Came(*ip)));
        (self.known, self.stale) = (now, false);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::Ipv4Addr;

    #[test]
    fn loopback_is_there_from_the_beginning_and_then_it_is_quiet() {
        pinfold_base::runtime::block_on(async {
            let mut interfaces = InterfaceWatcher::new().expect("netlink");
            let mut all = Vec::new();
            futures::future::poll_fn(|cx| {
                while let Poll::Ready(change) = interfaces.poll(cx) {
                    all.push(change.expect("a change"));
                }
                Poll::Ready(())
            })
            .await;
            assert!(all.contains(&InterfaceChange::Came(Ipv4Addr::LOCALHOST.into())), "{all:?}");
            assert!(all.iter().all(|change| matches!(change, InterfaceChange::Came(_))), "{all:?}");
        });
    }

    #[test]
    fn what_goes_and_what_comes_is_the_difference() {
        let mut interfaces = InterfaceWatcher::new().expect("netlink");
        let first: Vec<InterfaceChange> = interfaces.changes.drain(..).collect();
        // Pretend that the last listing had different addresses.
        let other = IpAddr::from([192, 0, 2, 77]);
        interfaces.known = BTreeSet::from([other]);
        interfaces.rescan().expect("a look");
        assert_eq!(interfaces.changes[0], InterfaceChange::Went(other));
        assert_eq!(Vec::from(interfaces.changes.clone())[1..], first);
    }
}
