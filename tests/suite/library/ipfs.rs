//! Acceptance tests for both implementations of [`Ipfs`], the Kubo connector and the embedded node, and tests
//! of their interoperability.
//!
//! Starting Kubo takes seconds, so each implementation is started once and runs all steps in order. A failure
//! names its step. No step leaves anything behind that would disturb another.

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

/// The timeout for a pin that makes no progress. It also applies to pins that must succeed, so it has to
/// outlast a stall on a busy machine.
pub const PIN_TIMEOUT: Duration = Duration::from_secs(5);

/// A running node, with the resources that keep it alive.
pub struct Node {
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

/// A Kubo behind the connector, or `None` if Kubo is not installed.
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
