//! The other peers: their addresses from the peerstore and the configuration, dialled as the daemon would.
//!
//! The full handshake (secret, Noise, peer id) runs under a fresh identity, to distinguish a wrong secret,
//! another peer at the address and a firewall. A member that the running daemon reaches counts as reachable,
//! even if a stored address is stale.

use super::daemon::DaemonReport;
use super::{quoted, Finding};
use futures::stream::{self, StreamExt};
use libp2p::{Multiaddr, PeerId};
use pinfold_base::advice::command;
use pinfold_base::error::Kind;
use pinfold_base::text::counted;
use pinfold_config::{Config, Env, Identity, PeerFolder};
use pinfold_net::{split_p2p, DialFailure, Host, HostConfig};
use std::collections::BTreeMap;
use std::time::Duration;

const MAX_PEERS: usize = 64;
const CONCURRENT_DIALS: usize = 8;
/// Bounds for the configured dial timeout.
const MIN_DIAL_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_DIAL_TIMEOUT: Duration = Duration::from_secs(10);

/// Dials every known peer that the daemon has not reported on.
pub(super) async fn check(
    folder: &PeerFolder,
    config: &Config,
    env: &Env,
    report: Option<&DaemonReport>,
) -> Vec<Finding> {
    let folder = &folder.clone().with_peerstore(&config.cluster.peerstore_file);
    let (stored, mut findings) = match folder.read_peerstore() {
        Ok((addresses, warnings)) => {
            let fix = format!("remove the line from {}", quoted(&folder.peerstore()));
            let bad = warnings.into_iter().map(|warning| Finding::warn("peers", warning, fix.clone()));
            (addresses, bad.collect())
        }
        Err(error) => {
            let fix = format!("rm {}    (it is recreated)", quoted(&folder.peerstore()));
            (Vec::new(), vec![Finding::warn("peers", error.to_string(), fix)])
        }
    };
    let me = Identity::load(folder, None, env).ok().map(|(identity, _)| identity.peer_id());
    let c = &config.cluster;
    let mut known: BTreeMap<PeerId, Vec<Multiaddr>> = BTreeMap::new();
    for address in stored.iter().chain(&c.peer_addresses).chain(&c.peers).chain(&c.bootstrap) {
        let Ok((peer, address)) = split_p2p(address) else { continue };
        let reached = report.and_then(|report| report.members.get(&peer.to_string()));
        // The daemon check has already reported on members, reachable or not.
        if Some(peer) != me && reached.is_none() {
            known.entry(peer).or_default().push(address);
        }
    }
    if known.is_empty() {
        let others = report.map_or(0, |report| report.members.len().saturating_sub(1));
        let unreached =
            report.map_or(0, |report| report.members.values().filter(|error| !error.is_empty()).count());
        if findings.is_empty() && unreached == 0 && !report.is_some_and(|report| report.is_split) {
            findings.push(Finding::ok(
                "peers",
                if others > 0 {
                    format!("the daemon reaches its {}", counted(others, "peer"))
                } else {
                    "no other peer is known".into()
                },
            ));
        }
        return findings;
    }
    let limit = c.dial_peer_timeout.clamp(MIN_DIAL_TIMEOUT, MAX_DIAL_TIMEOUT);
    let host = Host::start(HostConfig {
        listen_key: "cluster.listen_multiaddress",
        keypair: libp2p::identity::Keypair::generate_ed25519(),
        keys: c.secret.psk().into(),
        listen: Vec::new(),
        announce: Vec::new(),
        agent: format!("pinfold-doctor/{}", pinfold_base::VERSION),
        protocol_version: "/pinfold/1".into(),
        dial_timeout: limit,
        mdns: None,
        max_connections: MAX_PEERS,
    })
    .await;
    let host = match host {
        Ok(host) => host,
        Err(error) => {
            findings.push(Finding::fail("peers", format!("cannot test connections: {error}"), ""));
            return findings;
        }
    };
    let dials = known.into_iter().take(MAX_PEERS).map(|(peer, addresses)| {
        let host = host.clone();
        let id = peer.to_string();
        async move {
            judge(
                folder,
                report.map_or(&id, |report| report.name(&id)),
                host.try_connect(peer, addresses).await,
            )
        }
    });
    findings.extend(stream::iter(dials).buffered(CONCURRENT_DIALS).collect::<Vec<_>>().await);
    host.close().await;
    findings
}

fn judge(folder: &PeerFolder, peer: &str, dialled: Result<(), DialFailure>) -> Finding {
    let DialFailure { error, secrets_differ } = match dialled {
        Ok(()) => return Finding::ok("peers", format!("{peer} answers, with our secret")),
        Err(failure) => failure,
    };
    let fix = if secrets_differ {
        "use the same cluster.secret in service.json of every peer, and restart them".to_owned()
    } else if error.kind() == Kind::Conflict {
        let remove = command(folder.path(), &format!("peers rm {peer}"));
        format!("if that peer was set up again: {remove}    (here or on any other running member)")
    } else {
        "start the daemon there; is the board on, the cable plugged in, port 9096 open in its firewall?"
            .to_owned()
    };
    Finding::fail("peers", error.message(), fix)
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinfold_config::init::{init, InitOptions};

    #[test]
    fn the_configured_peerstore_is_checked() {
        let dir = tempfile::tempdir().expect("temp dir");
        let folder = PeerFolder::new(dir.path().join("peer"));
        let options = InitOptions { embedded: true, loopback: true, ..InitOptions::default() };
        let mut config = init(&folder, &options, &Env::empty()).expect("init").config;
        config.cluster.peerstore_file = "addresses".into();
        std::fs::write(folder.path().join("addresses"), "/nonsense\n").expect("write");
        let findings =
            pinfold_base::runtime::block_on(Box::pin(check(&folder, &config, &Env::empty(), None)));
        assert!(findings.iter().any(|finding| finding.what.contains("addresses, line 1")), "{findings:?}");
    }
}
