//! Delivering one provider record to the DHT servers closest to its key.
//!
//! kad's own `start_providing` reports success once its messages are queued, and sends none after a slow lookup.

use super::routers::logged;
use super::PublicNode;
use crate::unixfs::proto::{put_bytes, put_number, put_varint};
use futures::future::join_all;
use futures::{AsyncReadExt as _, AsyncWriteExt as _};
use libp2p::{Multiaddr, PeerId};
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime;
use pinfold_net::public::{DhtQuery, DhtResult};
use std::time::Duration;

const PROTOCOL: &str = "/ipfs/kad/1.0.0";
const ADD_PROVIDER: u64 = 2;
const FIND_NODE: u64 = 4;
const DELIVERY: Duration = Duration::from_secs(10);

impl PublicNode {
    /// Succeeds if the closest servers were found, and three quarters of them have received the record.
    pub(super) async fn provide(&self, key: &[u8], addresses: &[Multiaddr]) -> Result<()> {
        let refused = self.limiter.refused_dials();
        let findings = self.host.query(DhtQuery::Closest(key.to_vec())).await;
        let (mut servers, mut is_complete) = (Vec::new(), true);
        while let Ok(finding) = findings.recv().await {
            match finding {
                DhtResult::Peer(peer, addresses) => servers.push((peer, addresses)),
                _ => is_complete = false,
            }
        }
        is_complete &= self.limiter.refused_dials() == refused;

        let (request, found) = (request(key, self.host.peer_id(), addresses), servers.len());
        let deliveries = servers.into_iter().map(|(peer, addresses)| {
            runtime::timeout(DELIVERY, "sending a provider record", self.deliver(peer, addresses, &request))
        });
        let received = join_all(deliveries).await.into_iter().filter_map(logged).count();
        if !is_complete {
            return Err(Error::unavailable("a lookup ended before it had found the closest DHT servers"));
        }
        if received == 0 || received * 4 < found * 3 {
            return Err(Error::unavailable(format!(
                "{received} of {found} DHT servers received a provider record"
            )));
        }
        Ok(())
    }

    async fn deliver(&self, server: PeerId, addresses: Vec<Multiaddr>, request: &[u8]) -> Result<()> {
        self.host.connect(server, addresses).await?;
        let mut stream = self.host.open(server, PROTOCOL, DELIVERY).await?;
        stream.write_all(request).await?;
        stream.close().await?;
        Ok(stream.read_exact(&mut [0]).await?)
    }
}

/// ADD_PROVIDER has no answer. Servers read a stream in order, so the answer to a FIND_NODE behind it is the receipt.
fn request(key: &[u8], own: PeerId, addresses: &[Multiaddr]) -> Vec<u8> {
    let (mut provider, mut request) = (Vec::new(), Vec::new());
    put_bytes(&mut provider, 1, &own.to_bytes());
    addresses.iter().for_each(|address| put_bytes(&mut provider, 2, address.as_ref()));
    for kind in [ADD_PROVIDER, FIND_NODE] {
        let mut message = Vec::new();
        put_number(&mut message, 1, kind);
        put_bytes(&mut message, 2, key);
        if kind == ADD_PROVIDER {
            put_bytes(&mut message, 9, &provider);
        }
        put_varint(&mut request, message.len() as u64);
        request.extend(message);
    }
    request
}
