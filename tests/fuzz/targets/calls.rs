//! Fuzzes the production handlers of peer-to-peer calls with raw stream bytes.

use super::Cluster;
use pinfold_base::runtime::block_on;
use pinfold_net::rpc;
use testkit::fuzz::Input;

/// Sends a call with arbitrary messages, or an arbitrary byte stream. The peer must either answer with a
/// valid end frame or drop the call.
pub fn call(cluster: &Cluster, data: &[u8]) {
    let mut input = Input(data);
    let methods = rpc::fuzz::methods(&cluster.0.local.rpc);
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
            // Most frames are data frames. An end frame follows the last one.
            bytes.push(if kind > 8 { 0 } else { kind });
            bytes.extend_from_slice(body);
        }
        bytes.extend([0, 0, 0, 0, 1]);
    }
    let message = block_on(rpc::fuzz::raw_call(&cluster.0.local.rpc, &bytes));
    if let Some(message) = message {
        assert!(message.iter().all(|frame| frame.len() <= rpc::MAX_FRAME));
    }
}
