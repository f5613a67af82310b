//! What the proxy passes on to the IPFS node, and for whom.
//!
//! Kubo's API gives full control: anyone who reaches it can read its keys, reconfigure it or stop it. The
//! proxy may be opened to other machines (a parent cluster, programs that add content), so those get only
//! what such work needs: content, pins and the daemon's identity. Everything else is for local clients only.

//!
//! Read-only users get only the calls that read. Anything unlisted is closed to both groups.

use crate::http::RemoteAddress;
use hyper::Method;

/// Commands of Kubo that only read.
const READING: [&str; 18] = [
    "block/get",
    "block/stat",
    "cat",
    "commands",
    "dag/export",
    "dag/get",
    "dag/resolve",
    "dag/stat",
    "get",
    "id",
    "ls",
    "refs",
    "refs/local",
    "repo/version",
    "resolve",
    "swarm/addrs",
    "swarm/peers",
    "version",
];
/// Kubo commands that other machines may call, including their subcommands.
const COMMANDS: [&str; 24] = [
    "add",
    "block",
    "cat",
    "cid",
    "commands",
    "dag",
    "dht/findprovs",
    "get",
    "id",
    "ls",
    "multibase",
    "name/resolve",
    "object",
    "pin",
    "ping",
    "refs",
    "repo",
    "resolve",
    "routing/findprovs",
    "stats",
    "swarm/addrs",
    "swarm/connect",
    "swarm/peers",
    "version",
];

/// Whether this client's request may be forwarded.
pub(super) fn may_ask(remote: Option<RemoteAddress>, path: &str) -> bool {
    let here = remote.and_then(|remote| remote.0).is_none_or(|at| at.ip().to_canonical().is_loopback());
    here || is_for_others(path)
}

/// Whether a read-only user's request may be forwarded. Commands must match the undecoded path exactly.
pub(super) fn may_read(method: &Method, path: &str) -> bool {
    match path.strip_prefix("/api/v0/") {
        // Kubo's clients use POST even for reads.
        Some(command) => READING.contains(&command),
        None => {
            [Method::GET, Method::HEAD].contains(method)
                && (path.starts_with("/ipfs/") || path.starts_with("/ipns/"))
        }
    }
}

/// Whether this only reads the file tree. A Kubo's MFS is its owner's, and stays closed to readers.
pub(super) fn reads_files(path: &str) -> bool {
    matches!(path.strip_prefix("/api/v0/files/"), Some("ls" | "read" | "stat"))
}

fn is_for_others(path: &str) -> bool {
    let below = |path: &str, name: &str| {
        path.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    match path.strip_prefix("/api/v0/") {
        Some(command) => COMMANDS.iter().any(|known| below(command, known)),
        // A parent cluster uses the metrics to detect that the daemon has restarted.
        None => path == "/debug/metrics/prometheus" || below(path, "/ipfs") || below(path, "/ipns"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readers_are_passed_on_with_what_reads() {
        for (path, open) in [
            ("/api/v0/cat", true),
            ("/api/v0/cat/../pin/rm", false),
            ("/api/v0/cat%2F..%2Fpin%2Frm", false),
            ("/api/v0/block/rm", false),
            ("/api/v0/config/show", false),
            ("/api/v0/key/list", false),
            ("/api/v0/swarm/connect", false),
            ("/ipfs/bafy/a", false),
            ("/webui", false),
        ] {
            assert_eq!(may_read(&Method::POST, path), open, "{path}");
        }
        assert!(may_read(&Method::GET, "/ipfs/bafy/a") && !may_read(&Method::GET, "/debug/pprof/heap"));
    }

    #[test]
    fn the_keys_of_the_daemon_are_for_this_machine() {
        let from = |ip: [u8; 4]| Some(RemoteAddress(Some((ip, 4711).into())));
        for path in ["add", "pin/ls", "pin/remote/ls", "block/get", "swarm/connect", "id", "refs/local"] {
            assert!(may_ask(from([10, 0, 0, 7]), &format!("/api/v0/{path}")), "{path}");
        }
        for path in ["/ipfs/bafy/a", "/debug/metrics/prometheus"] {
            assert!(may_ask(from([10, 0, 0, 7]), path), "{path}");
        }
        for path in [
            "config",
            "config/show",
            "key/export",
            "shutdown",
            "p2p/listen",
            "files/rm",
            "swarm/peering/add",
            "address",
        ] {
            let path = format!("/api/v0/{path}");
            assert!(!may_ask(from([10, 0, 0, 7]), &path), "{path}");
            assert!(may_ask(from([127, 0, 0, 1]), &path) && may_ask(None, &path), "{path}");
        }
        for path in ["/debug/pprof/heap", "/webui", "/logs", "/ipfsx", "/", "/api/v0", "/api/v1/add"] {
            assert!(!may_ask(from([10, 0, 0, 7]), path), "{path}");
        }
    }
}
