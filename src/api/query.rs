//! Parses pin options from query strings.
//!
//! Messages are ipfs-cluster's where it has one, because scripts match them. One deliberate difference: an
//! invalid option is answered 400 and *nothing is pinned*; ipfs-cluster answers 400 and pins anyway.

pub use crate::http::query::{decode, Query};
use cid::Cid;
use libp2p::multiaddr::Protocol;
use libp2p::{Multiaddr, PeerId};
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::content::{cid, exact_cid, is_key};
use pinfold_base::input::value::duration;
use pinfold_cluster::{KeptOptions, PinOptions};
use pinfold_state::PinMode;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Prefix of options that become metadata.
const META: &str = "meta-";
/// A pin may not be made to expire sooner than this.
const MIN_EXPIRY: Duration = Duration::from_secs(1);

impl Query {
    /// The options of a pin.
    pub fn pin_options(&self) -> Result<PinOptions> {
        let mode = self.mode()?;
        let factor = |name: &str| Ok::<i32, Error>(self.number(name)?.unwrap_or_default());
        let (replication_min, replication_max) = match self.get("replication") {
            Some(_) => (factor("replication")?, factor("replication")?),
            None => (factor("replication-min")?, factor("replication-max")?),
        };
        let size =
            |text: &str| text.parse::<u64>().map_err(|_| Error::invalid("parameter shard_size is invalid"));
        let shard_size = self.get("shard-size").map_or(Ok(0), size)?;
        // Allocations are only hints, so invalid peer ids are ignored.
        let peers = self.get("user-allocations").into_iter().flat_map(|peers| peers.split(','));
        let user_allocations = peers.filter_map(|peer| parse_peer_id(peer).ok()).collect();
        let (expire_at, deadline) = self.expiry()?;
        let mut metadata = BTreeMap::new();
        for (name, value) in self.pairs() {
            if let Some(key) = name.strip_prefix(META).filter(|key| !key.is_empty()) {
                metadata.entry(key.to_owned()).or_insert_with(|| value.to_owned());
            }
        }
        let source = |text| cid(text).map_err(|e| e.context("error decoding update option parameter"));
        let pin_update = self.get("pin-update").map(source).transpose()?;
        let origins = self.get("origins").into_iter().flat_map(|origins| origins.split(','));
        Ok(PinOptions {
            name: self.get("name").or(self.get("name-if-none")).unwrap_or_default().to_owned(),
            mode,
            replication_min,
            replication_max,
            min_boards: 0,
            spares_entries: false,
            is_from_service: false,
            accepts_fewer: false,
            keeps_check: false,
            shard_size,
            user_allocations,
            expire_at,
            deadline,
            metadata,
            pin_update,
            origins: origins.map(parse_origin).collect::<Result<_>>()?,
            keep: if self.flag("keep", false)? { self.kept_options() } else { KeptOptions::default() },
        })
    }

    /// The options that `keep=true` (a pinfold extension) preserves on an existing pin: those absent from the
    /// query. An option with an empty value resets to its default. The expiry is never preserved, because an
    /// old one would delete what the user has just asked to keep.
    fn kept_options(&self) -> KeptOptions {
        let open = |names: &[&str]| !self.pairs().any(|(name, _)| names.contains(&name));
        KeptOptions {
            name: open(&["name"]),
            mode: open(&["mode"]),
            replication_min: open(&["replication", "replication-min"]),
            replication_max: open(&["replication", "replication-max"]),
            expiry: false,
            metadata: true,
            origins: open(&["origins"]),
            shard_size: open(&["shard-size"]),
        }
    }

    fn mode(&self) -> Result<PinMode> {
        match self.get("mode") {
            None | Some("recursive") => Ok(PinMode::Recursive),
            Some("direct") => Ok(PinMode::Direct),
            Some(other) => Err(Error::invalid(format!(
                "parameter mode invalid: \"{other}\" is neither \"recursive\" nor \"direct\""
            ))),
        }
    }

    /// The date, and for a duration also its end by the monotonic clock.
    fn expiry(&self) -> Result<(Option<Timestamp>, Option<Instant>)> {
        if let Some(text) = self.get("expire-at") {
            return Timestamp::parse(text).map(|date| (Some(date), None)).map_err(|e| {
                let layout = "2006-01-02T15:04:05Z07:00";
                let why = if text.chars().take(4).all(|c| c.is_ascii_digit()) {
                    e.message().to_owned()
                } else {
                    format!("cannot parse {text:?} as \"2006\"")
                };
                Error::invalid(format!(
                    "expire-at cannot be parsed: parsing time {text:?} as {layout:?}: {why}"
                ))
            });
        }
        let Some(text) = self.get("expire-in") else { return Ok((None, None)) };
        let wait = duration(text).map_err(|_| {
            Error::invalid(format!("expire-in cannot be parsed: time: invalid duration {text:?}"))
        })?;
        if wait < MIN_EXPIRY {
            return Err(Error::invalid("expire-in duration too short"));
        }
        Ok((Some(Timestamp::now().plus(wait)), Instant::now().checked_add(wait)))
    }
}

/// A CID in a path or an option of the REST API.
pub fn decode_cid(text: &str) -> Result<Cid> {
    cid(text).map_err(|e| e.context("error decoding Cid"))
}

/// A peer id, in base58 or as a CID.
pub fn parse_peer_id(text: &str) -> Result<PeerId> {
    if let Ok(peer) = text.parse() {
        return Ok(peer);
    }
    let doing = "failed to parse peer ID";
    let cid = exact_cid(text).map_err(|e| e.context(doing))?;
    if !is_key(&cid) {
        return Err(Error::invalid(format!(
            "{doing}: \"{text}\" is the CID of content, not of a peer's key"
        )));
    }
    PeerId::from_bytes(&cid.hash().to_bytes())
        .map_err(|e| Error::invalid(format!("{doing}: \"{text}\": {e}")))
}

fn parse_origin(text: &str) -> Result<Multiaddr> {
    let address: Multiaddr = text
        .parse()
        .map_err(|e| Error::invalid(format!("error decoding origin multiaddress: \"{text}\": {e}")))?;
    if address.iter().any(|p| matches!(p, Protocol::P2p(_))) {
        Ok(address)
    } else {
        Err(Error::invalid("multiaddress does not contain peer ID: protocol not found in multiaddr"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIBP2P_KEY: u64 = 0x72;
    const CID: &str = "QmT78zSuBmuS4z925WZfrqQ1qHaJ56DQaTfyMUF7F8ff5o";

    fn options(text: &str) -> Result<PinOptions> {
        Query::parse(text)?.pin_options()
    }

    #[test]
    fn every_option_arrives() {
        let peer = "12D3KooWKW2yNzgYoQQRyWTrENKgYYmBc2CmPEBS5BDTFUiEV9Mu";
        let text = format!(
            "name=a+b%26&mode=direct&replication-min=2&replication-max=3&shard-size=7&meta-k=v&meta-=x&meta-k=w\
             &user-allocations=nosuch,{peer}&expire-at=2030-01-02T03:04:05Z&expire-in=1h&pin-update={CID}\
             &origins=/ip4/1.2.3.4/tcp/1/p2p/{peer}&unknown=1"
        );
        let got = options(&text).expect("options");
        assert_eq!(got.name, "a b&");
        assert_eq!(got.mode, PinMode::Direct);
        assert_eq!((got.replication_min, got.replication_max, got.shard_size), (2, 3, 7));
        assert_eq!(got.metadata.into_iter().collect::<Vec<_>>(), [("k".to_owned(), "v".to_owned())]);
        assert_eq!(got.user_allocations, [peer.parse::<PeerId>().expect("peer")]);
        assert_eq!(got.expire_at, Some(Timestamp::parse("2030-01-02T03:04:05Z").expect("time")));
        assert_eq!(got.pin_update.map(|c| c.to_string()), Some(CID.to_owned()));
        assert_eq!(got.origins.len(), 1);
        let both = options("replication=-1&replication-min=5").expect("options");
        assert_eq!((both.replication_min, both.replication_max), (-1, -1));
        assert_eq!(options("name=&mode=&expire-in=").expect("options"), PinOptions::default());
    }

    #[test]
    fn a_pin_keeps_what_is_not_named_when_it_is_asked_to() {
        assert_eq!(options("name=x").expect("options").keep, KeptOptions::default());
        let keep = options("keep=true&name=&replication=2&expire-in=").expect("options").keep;
        assert!(keep.mode && keep.metadata && keep.origins && keep.shard_size);
        assert!(!options("keep=true").expect("options").keep.expiry);
        assert!(!(keep.name || keep.replication_min || keep.replication_max || keep.expiry));
        assert!(
            options("keep=true&expire-at=2030-01-02T03:04:05Z&replication-min=1").expect("options").keep.name
        );
    }

    #[test]
    fn a_wrong_option_is_said_in_ipfs_cluster_s_words() {
        for (text, message) in [
            ("replication-min=x", "parameter replication-min invalid"),
            ("replication-max=99999999999", "parameter replication-max invalid"),
            ("shard-size=x", "parameter shard_size is invalid"),
            ("expire-in=nosuch", "expire-in cannot be parsed: time: invalid duration \"nosuch\""),
            ("expire-in=10ms", "expire-in duration too short"),
            (
                "expire-at=nosuch",
                "expire-at cannot be parsed: parsing time \"nosuch\" as \"2006-01-02T15:04:05Z07:00\": \
                 cannot parse \"nosuch\" as \"2006\"",
            ),
            (
                "origins=/ip4/1.2.3.4/tcp/1",
                "multiaddress does not contain peer ID: protocol not found in multiaddr",
            ),
            (
                "pin-update=nosuch",
                "error decoding update option parameter: invalid cid: selected encoding not supported",
            ),
        ] {
            assert_eq!(options(text).expect_err(text).message(), message);
        }
        for bad in ["name=%zz", "%=1", "name=%ff", "mode=nosuch", "origins=x"] {
            options(bad).expect_err(bad);
        }
    }

    #[test]
    fn cids_and_peers() {
        for (text, message) in [
            ("nosuch", "error decoding Cid: invalid cid: selected encoding not supported"),
            ("", "error decoding Cid: invalid cid: cid too short"),
        ] {
            assert_eq!(decode_cid(text).expect_err(text).message(), message);
        }
        for bad in ["Qm", "bafy", "QmT78zSuBmuS4z925WZfrqQ1qHaJ56DQaTfyMUF7F8ff5", "zzzz", "\u{1F680}x"] {
            decode_cid(bad).expect_err(bad);
        }
        let peer: PeerId = "12D3KooWKW2yNzgYoQQRyWTrENKgYYmBc2CmPEBS5BDTFUiEV9Mu".parse().expect("peer");
        let hash =
            *Cid::new_v1(LIBP2P_KEY, cid::multihash::Multihash::from_bytes(&peer.to_bytes()).expect("hash"))
                .hash();
        assert_eq!(parse_peer_id(&Cid::new_v1(LIBP2P_KEY, hash).to_string()).expect("as a CID"), peer);
        parse_peer_id(CID).expect("an RSA peer id looks like this CID");
        parse_peer_id("bafkreifzjut3te7nhyekklss27nh3k72ysco7y32koao5eei66wof36n5e").expect_err("content");
    }
}
