//! One set of acceptance tests for everything that implements [`Ipfs`], and both implementations against each
//! other: the real Kubo through the connector, and the embedded node.
//!
//! Each implementation is started once (a Kubo costs seconds) and taken through all steps one after the other; a failure
//! names the step. Steps leave nothing behind that another one would stumble over.

use crate::support;

mod interop;
mod steps;

use libp2p::{identity::Keypair, Multiaddr};
use pinfold_config::IpfsHttpConfig;
use pinfold_ipfs::embedded::{EmbeddedConfig, EmbeddedNode};
use pinfold_ipfs::kubo::Kubo;
use pinfold_ipfs::Ipfs;
use std::any::Any;
use std::sync::Arc;
use std::time::Duration;
use support::kubo::KuboDaemon;

/// A pin without progress is given up after this in the tests that wait for it. It also holds for the pins that must
/// succeed, so it has to outlast a stall of a busy machine.
pub const PIN_TIMEOUT: Duration = Duration::from_secs(5);

/// A running node, and what keeps it so.
pub struct Node {
    /// The node.
    pub ipfs: Arc<dyn Ipfs>,
    _keep: Box<dyn Any>,
}

impl Node {
    /// Its first address, with its peer id.
    pub async fn address(&self) -> Multiaddr {
        let id = self.ipfs.id().await.expect("id");
        id.addresses.into_iter().next().expect("an address")
    }
}

/// A Kubo behind the connector; `None` where there is no Kubo.
pub fn kubo(psk: Option<[u8; 32]>, pin_timeout: Duration) -> Option<Node> {
    let daemon = KuboDaemon::start(psk)?;
    let config = IpfsHttpConfig {
        node_multiaddress: vec![daemon.api.clone()],
        ipfs_request_timeout: Duration::from_secs(20),
        pin_timeout,
        ..IpfsHttpConfig::default()
    };
    let ipfs = Arc::new(Kubo::new(&config).expect("connector"));
    Some(Node { ipfs, _keep: Box::new(daemon) })
}

/// An embedded node.
pub async fn embedded(psk: Option<[u8; 32]>, pin_timeout: Duration) -> Node {
    let folder = tempfile::tempdir().expect("folder");
    let mut config = EmbeddedConfig::new(folder.path().join("ipfs"), Keypair::generate_ed25519());
    config.listen = vec!["/ip4/127.0.0.1/tcp/0".parse().expect("address")];
    config.keys = psk.into();
    config.pin_timeout = pin_timeout;
    let ipfs = Arc::new(EmbeddedNode::open(config).await.expect("embedded node"));
    Node { ipfs, _keep: Box::new(folder) }
}

#[test]
#[ignore = "slow: long waits"]
fn kubo_passes_the_acceptance_tests() {
    let (Some(node), Some(neighbour)) = (kubo(None, PIN_TIMEOUT), kubo(None, PIN_TIMEOUT)) else { return };
    pinfold_base::runtime::block_on(steps::all(&node, &neighbour));
}

#[test]
fn the_embedded_node_passes_the_acceptance_tests() {
    pinfold_base::runtime::block_on(async {
        let (node, neighbour) = (embedded(None, PIN_TIMEOUT).await, embedded(None, PIN_TIMEOUT).await);
        steps::all(&node, &neighbour).await;
        node.ipfs.close().await;
        neighbour.ipfs.close().await;
    });
}
