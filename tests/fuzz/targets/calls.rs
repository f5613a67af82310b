//! Calls between peers, as bytes on the stream of a call, to the handlers that ship.

use super::Cluster;
use pinfold_base::runtime::block_on;
use pinfold_net::rpc;
use testkit::fuzz::Input;

/// A call with any messages, or any bytes as a stream: it is answered with an end mark that can be read, or dropped.
pub fn call(cluster: &Cluster, data: &[u8]) {
    let mut input = Input(data);
    let methods = rpc::fuzz::methods(&cluster.local().rpc);
    let method = methods[input.below(methods.len())];
    let mut bytes = Vec::new();
    if input.below(8) == 0 {
        bytes.extend_from_slice(input.rest());
    } else {
        bytes.push(method.len() as u8);
        bytes.extend_from_slice(method.as_bytes());
        while !input.is_empty() {
            let (kind, body) = (input.byte(), input.bytes());
            bytes.extend((body.len() as u32).to_be_bytes());
            // Mostly messages, and at the end one that says so.
            bytes.push(if kind > 8 { 0 } else { kind });
            bytes.extend_from_slice(body);
        }
        bytes.extend([0, 0, 0, 0, 1]);
    }
    let message = block_on(rpc::fuzz::raw_call(&cluster.local().rpc, &bytes));
    if let Some(message) = message {
        assert!(message.iter().all(|frame| frame.len() <= rpc::MAX_FRAME));
    }
}
