//! Fuzzes responses from the public network: DNS, delegated routers, DHT servers, IPNS records, and blocks in
//! rare codecs.

use super::ipns::IpnsRecord;
use libp2p::identity::Keypair;
use pinfold_base::clock::Timestamp;
use pinfold_ipfs::unixfs::hash::{cid_of, DAG_JOSE, GIT_RAW};
use pinfold_ipfs::unixfs::links_of;
use pinfold_ipfs::unixfs::proto::put_bytes;
use std::time::Duration;
use testkit::fuzz::Input;

/// Checks that nothing panics, and that tampering with a signed record cannot change its verified value.
pub fn answers(data: &[u8]) {
    let mut input = Input(data);
    let (kind, bytes) = (input.below(6), input.rest());
    let key = Keypair::ed25519_from_bytes([7; 32]).expect("a key");
    let verify =
        |record: &[u8]| IpnsRecord::verify(&key.public().to_peer_id(), record, Timestamp::from_secs(0));
    match kind {
        0 => drop(super::dns::texts(bytes, "dnslink=")),
        1 => {
            super::routers::peers(bytes).for_each(drop);
            drop(super::announce::wire::closer_servers(bytes));
        }
        2 => {
            let real = IpnsRecord {
                sequence: 1,
                expires: Timestamp::from_secs(9),
                value: "/ipfs/bafkqaaa".into(),
                ttl: Duration::ZERO,
            };
            let (mut changed, mut edits) = (real.sign(&key).expect("signed"), Input(bytes));
            for _ in 0..edits.below(4) {
                let at = edits.below(changed.len());
                changed[at] ^= edits.byte();
            }
            changed.extend_from_slice(edits.rest());
            assert!(verify(&changed).into_iter().all(|read| read == real));
        }
        3 => {
            let mut record = Vec::new();
            put_bytes(&mut record, 8, &key.sign(&[b"ipns-signature:", bytes].concat()).expect("signed"));
            put_bytes(&mut record, 9, bytes);
            drop(verify(&record));
        }
        _ => drop(links_of(&cid_of(1, [DAG_JOSE, GIT_RAW][kind % 2], bytes), &bytes.to_vec().into())),
    }
}
