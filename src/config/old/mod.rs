//! Support for older service.json formats, whose keys have since been moved or removed.
//!
//! ipfs-cluster ignores unknown keys, so upgrading from its 0.3 silently turned repinning on and the proxy
//! off. Here an old key takes effect under its current name, and one without a successor is reported with the
//! reason. Three formats are recognized by their shape: the flat file of 0.0.x ([`flat`]), the sections of
//! 0.1 to 0.14, and the current one.
//!
//! Only the parsed tree is changed, never the file. The changes are returned as [`KeyChange`]s, which the
//! daemon turns into warnings and `config upgrade` into a new file. Modernising is idempotent.

mod flat;
#[cfg(test)]
mod tests;

use super::identity::IdentityFile;
use super::schema::{insert, lookup, mentions, remove};
use pinfold_base::advice::here;
use pinfold_base::error::Error;
use serde_json::Value;

/// The most moved keys that one warning names; the others are counted.
const MAX_NAMED: usize = 3;

/// What became of a key when an older file was read or rewritten.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyChange {
    /// Its value is used under another name (or in another file).
    Moved { from: String, to: String },
    Dropped {
        key: String,
        /// What replaces it, or which key overrides it.
        why: String,
    },
    /// It was missing, and is now written out with its implicit value.
    Added {
        key: String,
        /// Its value as JSON; never a secret.
        value: String,
    },
}

/// Old key, new key: the value goes there, when the new one is not set.
const MOVED: &[(&str, &str)] = &[
    ("api.restapi.listen_multiaddress", "api.restapi.http_listen_multiaddress"),
    ("monitor.monbasic.check_interval", "monitor.pubsubmon.check_interval"),
    ("pin_tracker.maptracker.concurrent_pins", "pin_tracker.stateless.concurrent_pins"),
    ("pin_tracker.maptracker.max_pin_queue_size", "pin_tracker.stateless.max_pin_queue_size"),
    // The old timeout ran from the start of a pin and the new one from its last progress, so it is never
    // stricter.
    ("pin_tracker.maptracker.pinning_timeout", "ipfs_connector.ipfshttp.pin_timeout"),
    ("pin_tracker.maptracker.unpinning_timeout", "ipfs_connector.ipfshttp.unpin_timeout"),
];

/// Keys of the proxy when it was part of the connector, and where they went.
const PROXY: &[(&str, &str)] = &[
    ("proxy_listen_multiaddress", "listen_multiaddress"),
    ("proxy_read_timeout", "read_timeout"),
    ("proxy_read_header_timeout", "read_header_timeout"),
    ("proxy_write_timeout", "write_timeout"),
    ("proxy_idle_timeout", "idle_timeout"),
];

/// Obsolete keys, and why they are no longer needed.
const GONE: &[(&str, &str)] = &[
    ("consensus.raft.start_as_leader", "a single peer elects itself immediately"),
    ("ipfs_connector.ipfshttp.pin_method", "content is always pinned, never only fetched"),
    ("monitor.pubsubmon.failure_threshold", "a peer counts as dead when its last ping expires"),
];

/// Lists of addresses in which old files write a peer as `/ipfs/<peer id>`.
const ADDRESS_LISTS: &[&str] = &["cluster.peers", "cluster.bootstrap", "cluster.peer_addresses"];

/// The result of modernising a file.
#[derive(Debug, Default)]
pub(super) struct LegacyFindings {
    pub(super) changes: Vec<KeyChange>,
    /// Peer id and private key that it carries.
    pub(super) identity: Option<IdentityFile>,
}

/// Brings old keys to their present names, in the tree that is read (not in the file).
pub(super) fn modernise(tree: &mut Value, warnings: &mut Vec<String>) -> LegacyFindings {
    let mut changes = Vec::new();
    flat::unfold(tree, &mut changes);
    replication_factor(tree, &mut changes);
    peer_addresses(tree);
    for (from, to) in MOVED {
        moved(tree, from, to, &mut changes);
    }
    proxy(tree, &mut changes);
    for (path, instead) in GONE {
        if remove(tree, path).is_some() {
            dropped(&mut changes, path, instead);
        }
    }
    for emptied in ["monitor.monbasic", "pin_tracker.maptracker"] {
        if lookup(tree, emptied).and_then(Value::as_object).is_some_and(serde_json::Map::is_empty) {
            remove(tree, emptied);
        }
    }
    if lookup(tree, "ipfs_connector").is_none() {
        // Older files may do without the section. An empty one makes its variables work, too.
        insert(tree, "ipfs_connector.ipfshttp", Value::Object(serde_json::Map::new()));
    }
    match (lookup(tree, "consensus.raft").is_some(), lookup(tree, "consensus.crdt").is_some()) {
        (false, true) => warnings.push(
            "consensus.crdt asks for a consensus that this program does not have: it runs Raft, with the defaults of \
             consensus.raft, and every member may change the pins"
                .into(),
        ),
        (true, true) => {
            warnings.push("consensus has both raft and crdt: raft is used; remove consensus.crdt unless peers should form a cluster by themselves".into());
        }
        _ => {}
    }
    let identity = identity(tree, &mut changes);
    LegacyFindings { changes, identity }
}

fn dropped(changes: &mut Vec<KeyChange>, key: &str, why: &str) {
    changes.push(KeyChange::Dropped { key: key.to_owned(), why: why.to_owned() });
}

/// Takes a value from its old place to its present one, unless that has one already.
fn moved(tree: &mut Value, from: &str, to: &str, changes: &mut Vec<KeyChange>) {
    let Some(value) = remove(tree, from) else { return };
    put(tree, from, to, value, changes);
}

/// Puts a value taken from `from` under its present name, unless that has one already.
fn put(tree: &mut Value, from: &str, to: &str, value: Value, changes: &mut Vec<KeyChange>) {
    if value.is_null() {
        return;
    }
    if lookup(tree, to).is_some() {
        dropped(changes, from, &format!("{to} is set; remove it"));
    } else {
        insert(tree, to, value);
        changes.push(KeyChange::Moved { from: from.to_owned(), to: to.to_owned() });
    }
}

/// One number for both bounds, before 0.3.2.
fn replication_factor(tree: &mut Value, changes: &mut Vec<KeyChange>) {
    const OLD: &str = "cluster.replication_factor";
    let (min, max) = ("cluster.replication_factor_min", "cluster.replication_factor_max");
    let Some(value) = remove(tree, OLD) else { return };
    if value.is_null() || value == 0 {
        return;
    }
    if lookup(tree, min).is_some() || lookup(tree, max).is_some() {
        dropped(changes, OLD, &format!("{min} is set; remove it"));
        return;
    }
    put(tree, OLD, min, value.clone(), changes);
    put(tree, OLD, max, value, changes);
}

/// Before 1.0 a peer was written `/ipfs/<peer id>` in the addresses of others.
fn peer_addresses(tree: &mut Value) {
    let modern = |text: &str| Value::String(text.replace("/ipfs/", "/p2p/"));
    for key in ADDRESS_LISTS {
        let value = match lookup(tree, key) {
            Some(Value::String(one)) => modern(one),
            Some(Value::Array(list)) => list.iter().map(|v| v.as_str().map_or(v.clone(), modern)).collect(),
            _ => continue,
        };
        insert(tree, key, value);
    }
}

/// The proxy was part of the connector up to 0.7, and always on.
fn proxy(tree: &mut Value, changes: &mut Vec<KeyChange>) {
    const CONNECTOR: &str = "ipfs_connector.ipfshttp";
    const API: &str = "api.ipfsproxy";
    let wanted = lookup(tree, &format!("{CONNECTOR}.proxy_listen_multiaddress")).is_some();
    let taken = lookup(tree, API).is_some();
    for (old, new) in PROXY {
        let from = format!("{CONNECTOR}.{old}");
        let Some(value) = remove(tree, &from) else { continue };
        match (wanted, taken) {
            (true, false) => put(tree, &from, &format!("{API}.{new}"), value, changes),
            (true, true) => dropped(changes, &from, &format!("{API} is there; remove it")),
            (false, _) => dropped(changes, &from, "without proxy_listen_multiaddress there is no proxy"),
        }
    }
    if wanted && !taken {
        follow_the_connector(tree);
    }
}

/// Points a proxy enabled by an old file at the connector's IPFS daemon.
fn follow_the_connector(tree: &mut Value) {
    if lookup(tree, "api.ipfsproxy.node_multiaddress").is_none() {
        if let Some(node) = lookup(tree, "ipfs_connector.ipfshttp.node_multiaddress").cloned() {
            insert(tree, "api.ipfsproxy.node_multiaddress", node);
        }
    }
}

/// Peer id and key were part of service.json up to 0.10.
fn identity(tree: &mut Value, changes: &mut Vec<KeyChange>) -> Option<IdentityFile> {
    const KEYS: [&str; 2] = ["cluster.id", "cluster.private_key"];
    let [id, key] = KEYS.map(|path| remove(tree, path).filter(|v| !v.is_null() && v != ""));
    if id.is_none() && key.is_none() {
        return None;
    }
    let stored = match (&id, &key) {
        (Some(Value::String(id)), Some(Value::String(key))) => {
            Some(IdentityFile { id: id.clone(), private_key: key.clone() })
        }
        _ => None,
    };
    for (path, _) in KEYS.iter().zip([id, key]).filter(|(_, value)| value.is_some()) {
        match stored {
            Some(_) => {
                changes.push(KeyChange::Moved { from: (*path).to_owned(), to: "identity.json".to_owned() });
            }
            None => dropped(changes, path, "cluster.id and cluster.private_key must both be strings"),
        }
    }
    stored
}

/// Adds the warnings about legacy keys that are shown at every start.
pub(super) fn warn(changes: &[KeyChange], warnings: &mut Vec<String>) {
    let mut moves: Vec<(&String, String)> = Vec::new();
    for change in changes {
        match change {
            KeyChange::Moved { from, to } => match moves.iter_mut().find(|(earlier, _)| *earlier == from) {
                Some((_, now)) => *now = format!("{now} and {to}"),
                None => moves.push((from, to.clone())),
            },
            KeyChange::Dropped { key, why } => {
                warnings.push(format!("{key} is a key of older versions and has no effect: {why}"));
            }
            KeyChange::Added { .. } => {}
        }
    }
    if moves.is_empty() {
        return;
    }
    let more = moves.len().saturating_sub(MAX_NAMED);
    let rest = if more > 0 { format!(", and {more} more") } else { String::new() };
    let named: Vec<String> =
        moves.iter().take(MAX_NAMED).map(|(from, now)| format!("{from} is now {now}")).collect();
    warnings.push(here(format!(
        "service.json has keys of older versions, which are used under their present names ({}{rest}): `pinfold \
         config check` lists them, `pinfold config upgrade` updates the file",
        named.join(", ")
    )));
}

/// If an error mentions a migrated key, appends the old name that the file uses.
pub(super) fn explain(error: Error, changes: &[KeyChange]) -> Error {
    let from = changes.iter().find_map(|change| match change {
        KeyChange::Moved { from, to } if mentions(error.message(), to).next().is_some() => {
            Some(from.as_str())
        }
        _ => None,
    });
    match from {
        Some(from) => Error::new(error.kind(), format!("{} (the file says {from})", error.message())),
        None => error,
    }
}
