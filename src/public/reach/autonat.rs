//! A client of AutoNAT v2: another node dials one of our addresses, and proves it with our nonce.
//!
//! libp2p-autonat tests an address only once, so it would notice neither a newly forwarded port nor a lost
//! one.

use crate::routers::logged;
use crate::PublicNode;
use bytes::Bytes;
use futures::{AsyncWriteExt as _, StreamExt as _};
use libp2p::{Multiaddr, PeerId};
use pinfold_base::error::{Error, Result};
use pinfold_base::random;
use pinfold_base::runtime;
use pinfold_ipfs::embedded::bitswap::wire::{read_body, read_length};
use pinfold_ipfs::unixfs::proto::{field, put_bytes, put_varint, FieldValue};
use pinfold_net::public::ip_of;
use pinfold_net::Stream;
use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

const DIAL_REQUEST: &str = "/libp2p/autonat/2/dial-request";
pub(super) const DIAL_BACK: &str = "/libp2p/autonat/2/dial-back";
/// A server waits up to 3 s, and then tries for 10.
const TEST_TIMEOUT: Duration = Duration::from_secs(15);
const MAX_TESTERS: usize = 4;
/// A single node may lie, or have a bad route.
const REQUIRED_FAILURES: usize = 2;
const MAX_MESSAGE: usize = 4_096;
/// The most bytes that a server may demand before it dials an address other than the one it sees.
const MAX_DIAL_DATA: u64 = 100_000;

// The fields of `Message`.
const REQUEST: u64 = 1;
const RESPONSE: u64 = 2;
const DATA_REQUEST: u64 = 3;
const DATA_RESPONSE: u64 = 4;
/// Field 2 of a request, a fixed64.
const NONCE_TAG: u8 = 2 << 3 | 1;
const DIAL_ERROR: FieldValue<'_> = FieldValue::Varint(100);

impl PublicNode {
    /// The connected peers that offer AutoNAT, in random order.
    pub(super) fn testers(&self) -> HashSet<PeerId> {
        let offers_it = |peer: &PeerId| {
            self.host
                .peer_info(peer)
                .is_some_and(|info| info.protocols.iter().any(|name| name == DIAL_REQUEST))
        };
        self.host.connected().into_iter().filter(offers_it).collect()
    }

    /// Whether others can connect to this address; `None` if nobody tried.
    pub(super) async fn test(&self, address: &Multiaddr) -> Option<bool> {
        let mut failures = 0;
        for tester in self.testers().into_iter().take(MAX_TESTERS) {
            match logged(runtime::timeout(TEST_TIMEOUT, "AutoNAT", self.test_by(tester, address)).await) {
                Some(Some(true)) => return Some(true),
                Some(Some(false)) => failures += 1,
                Some(None) => {}
                // Most likely the connection has died with our previous address.
                None => self.host.disconnect(tester),
            }
            if failures == REQUIRED_FAILURES {
                break;
            }
        }
        (failures > 0).then_some(false)
    }

    async fn test_by(&self, tester: PeerId, address: &Multiaddr) -> Result<Option<bool>> {
        let (nonce, has_arrived) = (random::id()?, &AtomicBool::new(false));
        self.limiter.expect(self.host.peer_info(&tester).and_then(|info| ip_of(&info.address?)));
        let listen =
            self.reach.dial_backs.clone().for_each_concurrent(MAX_TESTERS, |(_, mut stream)| async move {
                if read(&mut stream)
                    .await
                    .is_ok_and(|message| field(&message, 1) == Ok(Some(FieldValue::Long(nonce))))
                {
                    has_arrived.store(true, Relaxed);
                    logged(write(&mut stream, &[]).await);
                    let _ = stream.close().await;
                }
            });
        let ask = async {
            request(self.host.open(tester, DIAL_REQUEST, TEST_TIMEOUT).await?, address, nonce).await
        };
        let has_failed = smol::future::or(ask, futures::FutureExt::map(listen, |()| Ok(false))).await?;
        Ok(if has_arrived.load(Relaxed) { Some(true) } else { has_failed.then_some(false) })
    }
}

/// Requests a dial-back. Returns true if the server reports that its dial failed.
async fn request(mut stream: Stream, address: &Multiaddr, nonce: u64) -> Result<bool> {
    let request = [&nested(1, address.as_ref())[..], &[NONCE_TAG], &nonce.to_le_bytes()].concat();
    write(&mut stream, &nested(REQUEST, &request)).await?;
    let mut answer = read(&mut stream).await?;
    if let Some(FieldValue::Bytes(demand)) = field(&answer, DATA_REQUEST)? {
        let Some(FieldValue::Varint(bytes @ ..=MAX_DIAL_DATA)) = field(demand, 2)? else { return Ok(false) };
        let dial_data = nested(DATA_RESPONSE, &nested(1, &vec![0; MAX_MESSAGE]));
        for _ in 0..bytes.div_ceil(MAX_MESSAGE as u64) {
            write(&mut stream, &dial_data).await?;
        }
        answer = read(&mut stream).await?;
    }
    Ok(
        matches!(field(&answer, RESPONSE)?, Some(FieldValue::Bytes(response)) if field(response, 3)? == Some(DIAL_ERROR)),
    )
}

fn nested(number: u64, content: &[u8]) -> Vec<u8> {
    let mut message = Vec::new();
    put_bytes(&mut message, number, content);
    message
}

async fn write(stream: &mut Stream, message: &[u8]) -> Result<()> {
    let mut frame = Vec::new();
    put_varint(&mut frame, message.len() as u64);
    frame.extend(message);
    stream.write_all(&frame).await?;
    Ok(stream.flush().await?)
}

async fn read(stream: &mut Stream) -> Result<Bytes> {
    match read_length(stream).await? {
        Some(length @ ..=MAX_MESSAGE) => read_body(stream, length).await,
        _ => Err(Error::corrupt("an AutoNAT message is missing or too long")),
    }
}
