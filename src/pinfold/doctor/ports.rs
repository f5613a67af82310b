//! The ports and Unix sockets that the configuration names: free, held by our own daemon, or by whom.
//!
//! A port is tried by binding it for a moment, as a fresh start does. Who holds a taken one is read from
//! `/proc`: the kernel lists listening sockets by inode, and each process its open sockets (those of other
//! users only to root). A sandbox may hide both; the holder is then unknown.

use super::daemon::RunningDaemon;
use super::{quoted, Finding};
use pinfold_api::http::socket_file;
use pinfold_config::address::socket_path;
use pinfold_config::{host_port, Config, HostPort};
use rustix::fs::{access, Access};
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::{TcpListener, ToSocketAddrs};
use std::path::Path;

/// Maximum number of processes to search for the owner of a port; more than any board runs.
const MAX_PROCESSES: usize = 20_000;
/// A listening socket in `/proc/net/tcp`.
const LISTENING: &str = "0A";

pub(super) fn check(config: &Config, running: Option<&RunningDaemon>, findings: &mut Vec<Finding>) {
    for (listener, addresses) in config.listeners() {
        for target in addresses.iter().filter_map(host_port).filter(|target| target.port != 0) {
            findings.push(one(&listener.path(), &target, running));
        }
        for path in addresses.iter().filter_map(socket_path) {
            findings.push(socket(&listener.path(), &path, running));
        }
    }
}

/// Checks one TCP address of a configuration key.
fn one(key: &str, target: &HostPort, running: Option<&RunningDaemon>) -> Finding {
    let at = target.authority();
    let free = match bind(target) {
        Ok(free) => free,
        Err(error) => {
            let what = format!("{key}: cannot listen on {at}: {error}");
            let fix = match error.kind() {
                ErrorKind::PermissionDenied => format!("choose a port above 1023 in {key}"),
                ErrorKind::AddrNotAvailable => {
                    format!("this machine does not have that address: correct {key} (see: ip address)")
                }
                _ => format!("correct the address in {key}"),
            };
            return Finding::fail("ports", what, fix);
        }
    };
    let holders = if free { None } else { listening_on(target.port) };
    let lookup = format!("sudo ss -ltnp 'sport = :{}'", target.port);
    judge(key, AddressUse { at, kind: "port", free, holders, lookup }, running)
}

/// The same for a Unix socket. A stale one counts as free, since the start replaces it.
fn socket(key: &str, path: &Path, running: Option<&RunningDaemon>) -> Finding {
    let (at, folder) = (quoted(path), path.parent().unwrap_or(path));
    let free = match socket_file::is_stale(path).and_then(|_| Ok(access(folder, Access::WRITE_OK)?)) {
        Ok(()) => true,
        Err(error) if error.kind() == ErrorKind::AddrInUse => false,
        Err(error) => {
            let what = format!("{key}: cannot listen on {at}: {error}");
            return Finding::fail("ports", what, socket_file::advice(&error));
        }
    };
    let lookup = format!("sudo ss -lxp src {at}");
    judge(key, AddressUse { at, kind: "path", free, holders: bound_to(path), lookup }, running)
}

/// What was found at an address.
struct AddressUse {
    at: String,
    /// "port" or "path".
    kind: &'static str,
    free: bool,
    /// Inodes of the sockets there; `None` if the kernel's list cannot be read.
    holders: Option<BTreeSet<u64>>,
    /// A command that shows whose they are.
    lookup: String,
}

fn judge(key: &str, found: AddressUse, running: Option<&RunningDaemon>) -> Finding {
    let AddressUse { at, kind, free, holders, lookup } = found;
    let ours =
        running.filter(|_| holders.is_some()).map(|running| sockets_of(running.pid)).unwrap_or_default();
    let held_by_us = holders.iter().flatten().any(|inode| ours.contains(inode));
    match (free, running) {
        (true, Some(running)) => Finding::warn(
            "ports",
            format!("{key}: nothing listens on {at}, although the daemon is running: it was started with another \
                address"),
            format!("stop the daemon (kill {}) and start it again", running.pid),
        ),
        (true, None) => Finding::ok("ports", format!("{key}: {at} is free")),
        (false, Some(_)) if held_by_us => Finding::ok("ports", format!("{key}: {at} is used by the running daemon")),
        // Another user's daemon, or a sandbox: its sockets cannot be seen, and it would not run without its port.
        (false, Some(_)) if ours.is_empty() => {
            Finding::ok("ports", format!("{key}: {at} is in use, as it should be while the daemon runs"))
        }
        (false, _) => {
            // The other program may be needed, especially if it is another peer, so suggest no `kill`
            // command.
            let (who, hint) = match holders.as_ref().and_then(holder) {
                Some((pid, name)) => (format!("process {pid} ({name})"), String::new()),
                None => ("another program".to_owned(), format!("    (which one it is: {lookup})")),
            };
            Finding::fail(
                "ports",
                format!("{key}: {at} is used by {who}"),
                format!("choose another {kind} in {key}, or stop that program if you do not need it{hint}"),
            )
        }
    }
}

/// Whether every address of the target can be bound now.
fn bind(target: &HostPort) -> std::io::Result<bool> {
    let no_family = rustix::io::Errno::AFNOSUPPORT.raw_os_error();
    for socket in (target.host.as_str(), target.port).to_socket_addrs()? {
        match TcpListener::bind(socket) {
            Ok(_) => {}
            Err(e) if e.kind() == ErrorKind::AddrInUse => return Ok(false),
            // A machine without IPv6 says nothing about the port.
            Err(e) if e.raw_os_error() == Some(no_family) => {}
            Err(e) => return Err(e),
        }
    }
    Ok(true)
}

/// Inodes of the sockets that listen on a port, whatever the address.
fn listening_on(port: u16) -> Option<BTreeSet<u64>> {
    let ipv4 = std::fs::read_to_string("/proc/net/tcp").ok()?;
    // A kernel without IPv6 has no such list.
    let ipv6 = std::fs::read_to_string("/proc/net/tcp6").unwrap_or_default();
    Some(ipv4.lines().chain(ipv6.lines()).filter_map(|line| inode_of(line, port)).collect())
}

/// Inodes of the Unix sockets with this path. Their lines are
/// `Num RefCount Protocol Flags Type St Inode Path`.
fn bound_to(path: &Path) -> Option<BTreeSet<u64>> {
    let (table, end) = (std::fs::read("/proc/net/unix").ok()?, format!(" {}", path.display()));
    let inode = |line: &str| line.strip_suffix(&end)?.split_whitespace().nth(6)?.parse().ok();
    Some(String::from_utf8_lossy(&table).lines().filter_map(inode).collect())
}

/// `sl local_address rem_address st tx:rx tr:tm retrnsmt uid timeout inode …`
fn inode_of(line: &str, port: u16) -> Option<u64> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let (_, local_port) = fields.get(1)?.rsplit_once(':')?;
    let matches = *fields.get(3)? == LISTENING && u16::from_str_radix(local_port, 16).ok()? == port;
    if matches {
        fields.get(9)?.parse().ok()
    } else {
        None
    }
}

/// Inodes of the sockets that a process has open; none when we may not look.
fn sockets_of(pid: u32) -> BTreeSet<u64> {
    let entries = std::fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    let target = |path: &Path| std::fs::read_link(path).ok()?.to_str().map(str::to_owned);
    entries
        .filter_map(|entry| target(&entry.path())?.strip_prefix("socket:[")?.strip_suffix(']')?.parse().ok())
        .collect()
}

/// When a process started, in clock ticks since boot.
fn start_of(pid: u32) -> Option<u64> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // Field 22; the second is the name, which may contain anything.
    stat.rsplit_once(')')?.1.split_whitespace().nth(19)?.parse().ok()
}

/// The oldest process that has one of these sockets, and its name. Children inherit sockets, and process ids
/// wrap around.
fn holder(inodes: &BTreeSet<u64>) -> Option<(u32, String)> {
    let pids = std::fs::read_dir("/proc")
        .ok()?
        .flatten()
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let holders = pids.take(MAX_PROCESSES).filter(|pid| !sockets_of(*pid).is_disjoint(inodes));
    let pid = holders.min_by_key(|pid| start_of(*pid).unwrap_or(u64::MAX))?;
    let name = std::fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
    let name: String = name.trim().chars().filter(|c| !c.is_control()).collect();
    Some((pid, quoted(Path::new(&name))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_whose_holder_is_unknown_is_not_blamed_on_another_program() {
        let _socket = TcpListener::bind("127.0.0.1:0").expect("bind");
        let daemon = RunningDaemon { pid: std::process::id(), what: "up".into() };
        let fails = |holders, running| {
            let found =
                AddressUse { at: "here".into(), kind: "port", free: false, holders, lookup: "ss".into() };
            judge("key", found, running).level == super::super::Severity::Fail
        };
        assert!(!fails(None, Some(&daemon)));
        assert!(fails(Some(BTreeSet::from([1])), Some(&daemon)), "not one of the daemon's sockets");
        assert!(fails(None, None), "no daemon runs");
    }

    #[test]
    fn the_holder_of_a_port_is_found() {
        let socket = TcpListener::bind("127.0.0.1:0").expect("bind");
        let port = socket.local_addr().expect("address").port();
        let inodes = listening_on(port).expect("the list");
        assert_eq!(inodes.len(), 1, "{inodes:?}");
        assert!(sockets_of(std::process::id()).is_superset(&inodes));
        assert_eq!(holder(&inodes).expect("holder").0, std::process::id());
        assert!(!bind(&HostPort { host: "127.0.0.1".into(), port }).expect("bind"));
        drop(socket);
        assert_eq!(listening_on(port), Some(BTreeSet::new()));
        assert!(bind(&HostPort { host: "127.0.0.1".into(), port }).expect("bind"));
    }
}
