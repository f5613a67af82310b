//! Versions that no honest source makes. They are encoded here as the manual describes them.

use crate::support::cluster::Cluster;
use crate::support::recovery::noise;
use cid::Cid;
use libp2p::identity::Keypair;
use pinfold_base::clock::Timestamp;
use pinfold_ipfs::car;
use pinfold_ipfs::unixfs::hash::{cid_of, DAG_PB, RAW};
use pinfold_ipfs::unixfs::node::{DataType, PbLink, PbNode, UnixFs};
use pinfold_public::ipns::{self, IpnsRecord};
use serde_json::{json, Value};

type Block = (Cid, Vec<u8>);

fn raw(data: impl Into<Vec<u8>>) -> Block {
    let data = data.into();
    (cid_of(1, RAW, &data), data)
}

fn node(kind: DataType, name: &str, links: &[Cid]) -> Block {
    let data = PbNode {
        links: links.iter().map(|cid| PbLink { cid: *cid, name: name.into(), size: 1 }).collect(),
        data: Some(UnixFs::new(kind).encode().into()),
    }
    .encode();
    (cid_of(1, DAG_PB, &data), data)
}

fn folder(depth: usize) -> Vec<u8> {
    postcard::to_stdvec(&(depth, "d", 2_u8, [0_u8; 7])).expect("well-formed")
}

/// It claims to have one byte.
fn file(name: &str, cid: Cid) -> Vec<u8> {
    postcard::to_stdvec(&(1_u8, name, 0_u8, Some((cid.to_bytes(), 1_u8)), [1_u8, 0, 0])).expect("well-formed")
}

struct Forger {
    cluster: Cluster,
    key: Keypair,
}

impl Forger {
    fn new() -> Forger {
        let (cluster, key) = (Cluster::of(1), Keypair::generate_ed25519());
        cluster.peers[0].does(&[
            "mirror",
            "add",
            "M",
            "--limit=100kB",
            "--name",
            &ipns::text(&key.public().to_peer_id()),
        ]);
        Forger { cluster, key }
    }

    fn send(&self, sequence: u64, entries: &[Vec<u8>], blocks: &[Block]) -> String {
        let page = raw([folder(0), entries.concat()].concat());
        let index = node(DataType::File, "", &[page.0]);
        let root = node(DataType::Directory, "pinfold-index-1", &[index.0]);
        let record = IpnsRecord {
            sequence,
            expires: Timestamp::from_secs(1),
            value: format!("/ipfs/{}/files", root.0),
            ttl: Default::default(),
        };
        let mut archive = car::header(&[root.0]);
        for (cid, data) in
            [raw(record.sign(&self.key).expect("well-formed")), root, index, page].iter().chain(blocks)
        {
            archive.extend([&car::section_head(cid, data.len())[..], data].concat());
        }
        let answer: Value = serde_json::from_slice(
            &crate::support::http::send(
                self.cluster.peers[0].rest(),
                "POST",
                "/mirror-imports/M",
                &[],
                Some(&archive),
            )
            .expect("well-formed")
            .body,
        )
        .expect("well-formed");
        answer["outcome"].as_str().or(answer["message"].as_str()).expect("well-formed").to_owned()
    }
}

#[test]
fn a_source_gets_nothing_by_naming_a_cid() {
    let forger = Forger::new();
    let board = &forger.cluster.peers[0];
    let diary: Cid = board.put("diary", "dear diary").parse().unwrap();
    let (wrapper, stray) = (node(DataType::File, "", &[diary]), raw("no part of the version"));
    let disguised = raw(wrapper.1.clone());
    let entries = [file("a", disguised.0), file("b", diary), file("c", wrapper.0)];
    assert_eq!(forger.send(1, &entries, &[disguised, stray.clone()]), "incomplete");
    assert_eq!(board.json("GET", "/mirror-receipts/M")["lacking"], json!([[3, 4]]));
    assert!(board.names("M").is_empty() && !board.stores(&stray.0.to_string()));
}

#[test]
fn a_bad_entry_costs_itself_and_a_bad_version_changes_nothing() {
    let mut forger = Forger::new();
    let (good, large, directory) = (raw("1"), raw(noise(1, 200_000)), node(DataType::Directory, "", &[]));
    let entries = [file("../up", good.0), file("a", good.0), file("a", good.0), file("b", directory.0)];
    assert_eq!(forger.send(5, &entries, &[good, directory]), "updated");
    for (answer, expected) in [
        (forger.send(4, &[], &[]), "older"),
        (forger.send(5, &[], &[]), "two different versions"),
        (forger.send(6, &[folder(2)], &[]), "malformed"),
        (forger.send(6, &[vec![0xff; 9]], &[]), "malformed"),
        (forger.send(6, &Vec::from_iter((1..200).map(folder)), &[]), "levels of folders"),
        (forger.send(6, &vec![folder(1); 1_000], &[]), "its limit"),
        (forger.send(6, &[file("large", large.0)], &[large]), "its limit"),
    ] {
        assert!(answer.contains(expected), "{expected}: {answer}");
    }
    forger.key = Keypair::generate_ed25519();
    assert!(forger.send(9, &[], &[]).contains("not signed by"));
    let board = &forger.cluster.peers[0];
    assert_eq!(
        [board.names("").concat(), board.names("M").concat(), board.mirror()["skipped"]["count"].to_string()],
        ["M", "a", "3"]
    );
}
