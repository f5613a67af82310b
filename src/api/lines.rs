//! Hand-written JSON serialisation for the two long listings, pins and statuses.
//!
//! Serde writes a line in a hundred small pieces, which dominates the cost of listing 100,000 pins. Nearly
//! all pins have no optional data but a name; their lines are built here, byte-identical to serde's. The rest
//! go through the types in [`pinfold_base::types`].

use libp2p::PeerId;
use pinfold_base::error::Result;
use pinfold_base::types::{json, type_name, GlobalPinInfo};
use pinfold_state::{Pin, PinMode};
use std::fmt::Display;
use std::io::Write as _;

/// Caches peer ids as text: the same few occur in every line, and encoding them is expensive.
#[derive(Default)]
pub struct PeerIdCache(Vec<(PeerId, String)>);

impl PeerIdCache {
    fn text(&mut self, peer: &PeerId) -> &str {
        let known = self.0.iter().position(|(id, _)| id == peer).unwrap_or_else(|| {
            self.0.push((*peer, peer.to_string()));
            self.0.len() - 1
        });
        &self.0[known].1
    }
}

/// A pin as `GET /allocations` lists it.
pub fn append_pin(out: &mut Vec<u8>, pin: &Pin, holders: &mut PeerIdCache) -> Result<()> {
    let Pin {
        cid,
        kind,
        mode,
        name,
        replication_min,
        replication_max,
        allocations,
        metadata,
        expire_at,
        origins,
        pin_update,
        shard_size,
        reference,
        timestamp,
        requests,
        // Only shown with requests.
        only_requested: _,
    } = pin;
    let is_plain = metadata.is_empty() && origins.is_empty() && requests.is_empty();
    if !is_plain || pin_update.is_some() || reference.is_some() {
        return json::append(out, &pin.to_json());
    }
    put(out, "{\"replication_factor_min\":", replication_min);
    put(out, ",\"replication_factor_max\":", replication_max);
    out.extend_from_slice(b",\"name\":");
    json::append_text(out, name)?;
    put(out, ",\"mode\":\"", if *mode == PinMode::Direct { "direct" } else { "recursive" });
    put(out, "\",\"shard_size\":", shard_size);
    put(out, ",\"user_allocations\":null,\"expire_at\":\"", expire_at);
    put(out, "\",\"metadata\":null,\"pin_update\":null,\"origins\":[],\"cid\":\"", cid);
    put(out, "\",\"type\":\"", type_name(*kind));
    out.extend_from_slice(b"\",\"allocations\":[");
    for (n, peer) in allocations.iter().enumerate() {
        put(out, if n == 0 { "\"" } else { ",\"" }, holders.text(peer));
        out.push(b'"');
    }
    put(out, "],\"max_depth\":", pin.max_depth());
    put(out, ",\"reference\":null,\"timestamp\":\"", timestamp);
    out.extend_from_slice(b"\"}\n");
    Ok(())
}

/// A status as `GET /pins` lists it.
pub fn append_status(out: &mut Vec<u8>, info: &GlobalPinInfo) -> Result<()> {
    let (Some([]), Some(holders), None) = (info.origins.as_deref(), &info.allocations, &info.metadata) else {
        return json::append(out, info);
    };
    put(out, "{\"cid\":\"", &info.cid);
    out.extend_from_slice(b"\",\"name\":");
    json::append_text(out, &info.name)?;
    out.extend_from_slice(b",\"allocations\":[");
    for (n, holder) in holders.iter().enumerate() {
        put(out, if n == 0 { "\"" } else { ",\"" }, holder);
        out.push(b'"');
    }
    put(out, "],\"origins\":[],\"created\":\"", info.created);
    out.extend_from_slice(b"\",\"metadata\":null,\"peer_map\":{");
    for (n, (peer, on)) in info.peer_map.iter().enumerate() {
        put(out, if n == 0 { "\"" } else { ",\"" }, peer);
        out.extend_from_slice(b"\":{\"peername\":");
        json::append_text(out, &on.peername)?;
        if !on.ipfs_peer_id.is_empty() {
            out.extend_from_slice(b",\"ipfs_peer_id\":");
            json::append_text(out, &on.ipfs_peer_id)?;
        }
        for (n, address) in on.ipfs_peer_addresses.iter().enumerate() {
            out.extend_from_slice(if n == 0 { b",\"ipfs_peer_addresses\":[" } else { b"," });
            json::append_text(out, address)?;
        }
        if !on.ipfs_peer_addresses.is_empty() {
            out.push(b']');
        }
        put(out, ",\"status\":\"", on.status.name());
        put(out, "\",\"timestamp\":\"", on.timestamp);
        out.extend_from_slice(b"\",\"error\":");
        json::append_text(out, &on.error)?;
        put(out, ",\"attempt_count\":", on.attempt_count);
        put(out, ",\"priority_pin\":", on.priority_pin);
        out.push(b'}');
    }
    out.extend_from_slice(b"}}\n");
    Ok(())
}

/// Appends a prefix and a value, which must not need escaping.
fn put(out: &mut Vec<u8>, before: &str, value: impl Display) {
    out.extend_from_slice(before.as_bytes());
    // Writing to a `Vec` cannot fail.
    let _ = write!(out, "{value}");
}

#[cfg(test)]
mod tests {
    use super::*;
    use cid::Cid;
    use pinfold_base::clock::Timestamp;
    use pinfold_base::types::PinInfo;
    use pinfold_state::PinType;
    use pinfold_tracker::TrackerStatus;

    fn pin() -> Pin {
        let hash = multihash::Multihash::wrap(0x12, &[7; 32]).expect("a hash");
        Pin::new(Cid::new_v1(0x55, hash), Timestamp::from_secs(1_700_000_000))
    }

    #[test]
    fn a_pin_is_written_as_its_shape_is() {
        let (one, two) = (PeerId::random(), PeerId::random());
        let held = Pin {
            replication_min: 2,
            replication_max: 3,
            allocations: vec![one, two],
            mode: PinMode::Direct,
            expire_at: Timestamp::from_secs(1_800_000_000),
            ..pin()
        };
        let old =
            Cid::new_v0(multihash::Multihash::wrap(0x12, &[8; 32]).expect("a hash")).expect("version 0");
        let pins = [
            pin(),
            Pin { name: "two words".into(), ..held.clone() },
            Pin { name: "a \"name\" with <all>\n & … \u{2028}\\".into(), ..pin() },
            Pin { cid: old, shard_size: 1 << 40, kind: PinType::Shard, ..pin() },
            Pin { metadata: [("k".to_owned(), "v".to_owned())].into(), ..pin() },
            Pin { origins: vec!["/ip4/127.0.0.1/tcp/1".parse().expect("an address")], ..pin() },
            Pin { pin_update: Some(old), ..pin() },
            Pin { reference: Some(old), ..held },
        ];
        let (mut written, mut wanted, mut holders) = (Vec::new(), Vec::new(), PeerIdCache::default());
        for pin in &pins {
            append_pin(&mut written, pin, &mut holders).expect("a line");
            json::append(&mut wanted, &pin.to_json()).expect("a line");
        }
        assert_eq!(String::from_utf8(written), String::from_utf8(wanted));
    }

    #[test]
    fn a_status_is_written_as_its_shape_is() {
        let on = |name: &str, addresses: &[&str], status| PinInfo {
            peername: name.into(),
            ipfs_peer_id: if addresses.is_empty() { "".into() } else { "12D3KooW".into() },
            ipfs_peer_addresses: addresses.iter().map(ToString::to_string).collect(),
            status,
            timestamp: Timestamp { secs: 1_700_000_000, nanos: 120_000_000 },
            error: if status == TrackerStatus::Pinned { String::new() } else { "no <answer>".into() },
            attempt_count: 3,
            priority_pin: status == TrackerStatus::Pinned,
        };
        let info = GlobalPinInfo {
            cid: pin().cid.to_string(),
            name: "n".into(),
            allocations: Some(vec!["p1".into(), "p2".into()]),
            origins: Some(Vec::new()),
            created: Timestamp::from_secs(1_600_000_000),
            metadata: None,
            peer_map: [
                (
                    "p1".into(),
                    on("cellar", &["/ip4/10.0.0.1/tcp/1", "/ip4/10.0.0.2/tcp/1"], TrackerStatus::Pinned),
                ),
                ("p2".into(), on("\"attic\"", &[], TrackerStatus::ClusterError)),
            ]
            .into(),
        };
        let infos = [
            info.clone(),
            GlobalPinInfo { peer_map: Default::default(), allocations: Some(Vec::new()), ..info.clone() },
            GlobalPinInfo { allocations: None, ..info.clone() },
            GlobalPinInfo { origins: None, ..info.clone() },
            GlobalPinInfo { origins: Some(vec!["/ip4/10.0.0.1/tcp/1".into()]), ..info.clone() },
            GlobalPinInfo { metadata: Some([("k".to_owned(), "v".to_owned())].into()), ..info },
        ];
        let (mut written, mut wanted) = (Vec::new(), Vec::new());
        for info in &infos {
            append_status(&mut written, info).expect("a line");
            json::append(&mut wanted, info).expect("a line");
        }
        assert_eq!(String::from_utf8(written), String::from_utf8(wanted));
    }
}
