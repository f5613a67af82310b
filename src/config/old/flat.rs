//! The flat file of ipfs-cluster 0.0.x: every key at the top level, times as numbers of seconds.
//!
//! The REST API and the proxy were always on in those versions, so they are enabled here. An old key that
//! corresponds to two current ones sets both: `monitoring_interval_seconds` was the interval for both sending
//! and checking pings.

use super::{dropped, follow_the_connector, put, KeyChange};
use crate::schema::{insert, lookup, remove};
use serde_json::{json, Value};

/// How an old value is written today.
#[derive(Clone, Copy)]
enum Conversion {
    Same,
    /// A number of seconds becomes a duration; a duration stays one.
    Seconds,
}

/// A key of the flat file, and what it became.
const FLAT: &[(&str, &[&str], Conversion)] = &[
    ("id", &["cluster.id"], Conversion::Same),
    ("private_key", &["cluster.private_key"], Conversion::Same),
    ("cluster_secret", &["cluster.secret"], Conversion::Same),
    ("secret", &["cluster.secret"], Conversion::Same),
    ("cluster_peers", &["cluster.peers"], Conversion::Same),
    ("peers", &["cluster.peers"], Conversion::Same),
    ("bootstrap", &["cluster.bootstrap"], Conversion::Same),
    ("leave_on_shutdown", &["cluster.leave_on_shutdown"], Conversion::Same),
    ("cluster_multiaddress", &["cluster.listen_multiaddress"], Conversion::Same),
    ("state_sync_seconds", &["cluster.state_sync_interval"], Conversion::Seconds),
    ("state_sync_interval", &["cluster.state_sync_interval"], Conversion::Seconds),
    ("ipfs_sync_seconds", &["cluster.ipfs_sync_interval"], Conversion::Seconds),
    ("ipfs_sync_interval", &["cluster.ipfs_sync_interval"], Conversion::Seconds),
    (
        "monitoring_interval_seconds",
        &["cluster.monitor_ping_interval", "monitor.pubsubmon.check_interval"],
        Conversion::Seconds,
    ),
    ("monitor_ping_interval", &["cluster.monitor_ping_interval"], Conversion::Seconds),
    ("api_listen_multiaddress", &["api.restapi.http_listen_multiaddress"], Conversion::Same),
    ("TLSCertFile", &["api.restapi.ssl_cert_file"], Conversion::Same),
    ("TLSKeyFile", &["api.restapi.ssl_key_file"], Conversion::Same),
    ("ipfs_proxy_listen_multiaddress", &["api.ipfsproxy.listen_multiaddress"], Conversion::Same),
    ("ipfs_node_multiaddress", &["ipfs_connector.ipfshttp.node_multiaddress"], Conversion::Same),
    ("consensus_data_folder", &["consensus.raft.data_folder"], Conversion::Same),
    ("raft_config.snapshot_interval_seconds", &["consensus.raft.snapshot_interval"], Conversion::Seconds),
];

/// The values of `allocation_strategy` in various versions, and the metric that each selects.
const STRATEGIES: &[(&[&str], &str)] = &[
    (&["", "reposize", "disk-reposize"], "reposize"),
    (&["freespace", "disk", "disk-freespace"], "freespace"),
    (&["pincount", "numpin"], "numpin"),
];

/// Moves the keys of a flat file into the current sections. Other files are left unchanged.
pub(super) fn unfold(tree: &mut Value, changes: &mut Vec<KeyChange>) {
    let listed = FLAT.iter().map(|(old, ..)| *old);
    let more = ["replication_factor", "allocation_strategy", "raft_config"];
    if !listed.chain(more).any(|key| lookup(tree, key).is_some()) {
        return;
    }
    for (old, targets, kind) in FLAT {
        let Some(value) = remove(tree, old) else { continue };
        let value = match kind {
            Conversion::Same => value,
            Conversion::Seconds => seconds(value),
        };
        for target in *targets {
            put(tree, old, target, value.clone(), changes);
        }
    }
    replication(tree, changes);
    strategy(tree, changes);
    raft(tree, changes);
    for section in ["api.restapi", "api.ipfsproxy"] {
        if lookup(tree, section).is_none() {
            insert(tree, section, json!({}));
        }
    }
    if lookup(tree, "informer").is_none() {
        // Flat files have no `informer` section, but every peer reported a metric for allocation.
        insert(tree, "informer.disk", json!({}));
    }
    follow_the_connector(tree);
}

/// A number of seconds as a duration. Zero and less stood for the default, which a zero does today as well.
fn seconds(value: Value) -> Value {
    match &value {
        Value::Number(number) => Value::String(format!("{number}s")),
        _ => value,
    }
}

/// The number of copies; 0 stood for everywhere.
fn replication(tree: &mut Value, changes: &mut Vec<KeyChange>) {
    const OLD: &str = "replication_factor";
    let Some(value) = remove(tree, OLD) else { return };
    let value = if value == 0 { json!(-1) } else { value };
    for target in ["cluster.replication_factor_min", "cluster.replication_factor_max"] {
        put(tree, OLD, target, value.clone(), changes);
    }
}

fn strategy(tree: &mut Value, changes: &mut Vec<KeyChange>) {
    const OLD: &str = "allocation_strategy";
    let Some(value) = remove(tree, OLD) else { return };
    let known = STRATEGIES.iter().find(|(names, _)| value.as_str().is_some_and(|v| names.contains(&v)));
    let Some((_, metric)) = known else {
        // Pass an unknown value on, so that validation of the new key lists the valid ones.
        put(tree, OLD, "allocator.balanced.allocate_by", json!([value]), changes);
        return;
    };
    if lookup(tree, "informer").is_none() {
        let disk = if *metric == "reposize" { "reposize" } else { "freespace" };
        insert(tree, "informer.disk.metric_type", json!(disk));
        if *metric == "numpin" {
            insert(tree, "informer.numpin", json!({}));
        }
    }
    put(tree, OLD, "allocator.balanced.allocate_by", json!([metric]), changes);
}

/// Removes what is left of the earliest versions' `raft_config`.
fn raft(tree: &mut Value, changes: &mut Vec<KeyChange>) {
    if remove(tree, "raft_config.enable_single_node").is_some() {
        dropped(changes, "raft_config.enable_single_node", "a single peer always elects itself");
    }
    if lookup(tree, "raft_config").and_then(Value::as_object).is_some_and(serde_json::Map::is_empty) {
        remove(tree, "raft_config");
    }
}
