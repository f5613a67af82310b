//! The two messages of the DHT protocol that announcing needs.

use super::survey::{Server, REPLICATION};
use libp2p::{Multiaddr, PeerId};
use pinfold_base::error::Result;
use pinfold_ipfs::unixfs::proto::{put_bytes, put_number, put_varint, FieldReader, FieldValue};

const ADD_PROVIDER: u64 = 2;
const FIND_NODE: u64 = 4;

// The fields of a message.
const TYPE: u64 = 1;
const KEY: u64 = 2;
const CLOSER_PEERS: u64 = 8;
const PROVIDER_PEERS: u64 = 9;
// The fields of a peer.
const ID: u64 = 1;
const ADDRESSES: u64 = 2;

pub(super) fn encode_peer(id: PeerId, addresses: &[Multiaddr]) -> Vec<u8> {
    let mut peer = Vec::new();
    put_bytes(&mut peer, ID, &id.to_bytes());
    addresses.iter().for_each(|address| put_bytes(&mut peer, ADDRESSES, address.as_ref()));
    peer
}

/// `provider` comes from [`encode_peer`].
pub(super) fn put_add_provider(request: &mut Vec<u8>, key: &[u8], provider: &[u8]) {
    put_message(request, ADD_PROVIDER, &[(KEY, key), (PROVIDER_PEERS, provider)]);
}

pub(super) fn put_find_node(request: &mut Vec<u8>, key: &[u8]) {
    put_message(request, FIND_NODE, &[(KEY, key)]);
}

fn put_message(request: &mut Vec<u8>, kind: u64, fields: &[(u64, &[u8])]) {
    let mut message = Vec::new();
    put_number(&mut message, TYPE, kind);
    fields.iter().for_each(|(field, value)| put_bytes(&mut message, *field, value));
    put_varint(request, message.len() as u64);
    request.extend(message);
}

/// The servers in an answer to `FIND_NODE`, or `None` for another message. Skips invalid ids and addresses.
pub(crate) fn closer_servers(message: &[u8]) -> Result<Option<Vec<Server>>> {
    let (mut fields, mut servers, mut is_answer) = (FieldReader::new(message), Vec::new(), false);
    while let Some(field) = fields.next()? {
        match field {
            (TYPE, FieldValue::Varint(kind)) => is_answer = kind == FIND_NODE,
            (CLOSER_PEERS, FieldValue::Bytes(peer)) if servers.len() < REPLICATION => {
                servers.extend(decode_peer(peer)?)
            }
            _ => {}
        }
    }
    Ok(is_answer.then_some(servers))
}

fn decode_peer(peer: &[u8]) -> Result<Option<Server>> {
    let (mut fields, mut id, mut addresses) = (FieldReader::new(peer), None, Vec::new());
    while let Some(field) = fields.next()? {
        match field {
            (ID, FieldValue::Bytes(bytes)) => id = PeerId::from_bytes(bytes).ok(),
            (ADDRESSES, FieldValue::Bytes(bytes)) => addresses.extend(Multiaddr::try_from(bytes.to_vec())),
            _ => {}
        }
    }
    Ok(id.map(|id| Server { id, addresses }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_yields_at_most_twenty_valid_servers() {
        let server =
            Server { id: PeerId::random(), addresses: vec!["/ip4/192.0.2.1/tcp/1".parse().unwrap()] };
        let (mut peer, mut answer) = (encode_peer(server.id, &server.addresses), Vec::new());
        put_bytes(&mut peer, ADDRESSES, b"\xff");
        put_bytes(&mut answer, CLOSER_PEERS, b"");
        (0..30).for_each(|_| put_bytes(&mut answer, CLOSER_PEERS, &peer));
        assert_eq!(closer_servers(&answer), Ok(None));
        put_number(&mut answer, TYPE, FIND_NODE);
        assert_eq!(closer_servers(&answer), Ok(Some(vec![server; 20])));
        assert!(closer_servers(&answer[..10]).is_err());
    }
}
