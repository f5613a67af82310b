//! The same requests to the embedded node and to a real Kubo.

use crate::support;

use serde_json::Value;
use std::net::SocketAddr;
use support::cluster::Cluster;
use support::http::{multipart, send};
use support::kubo::KuboDaemon;

struct BothNodes {
    kubo: KuboDaemon,
    cluster: Cluster,
}

impl BothNodes {
    fn start() -> Option<BothNodes> {
        Some(BothNodes { kubo: KuboDaemon::start(None)?, cluster: Cluster::of(1) })
    }

    /// Sends the files to both nodes, asserts that the responses match, and returns the last hash.
    fn same(&self, call: &str, files: &[(&str, &str)]) -> String {
        let part = |(name, content): &(&str, &str)| {
            let disposition = format!("form-data; name=\"file\"; filename=\"{name}\"");
            (vec![("Content-Disposition".to_owned(), disposition)], content.as_bytes().to_vec())
        };
        let (kind, body) = multipart(&Vec::from_iter(files.iter().map(part)));
        let body = (!files.is_empty()).then_some(&body[..]);
        let headers = Vec::from_iter(body.map(|_| ("Content-Type".to_owned(), kind)));
        let port =
            self.kubo.api.to_string().rsplit('/').next().and_then(|port| port.parse().ok()).expect("a port");
        let [ours, kubo] =
            [self.cluster.peers[0].proxy(), SocketAddr::from(([127, 0, 0, 1], port))].map(|to| {
                let answer = send(to, "POST", &format!("/api/v0/{call}"), &headers, body).expect("an answer");
                let parse = |line: &str| serde_json::from_str::<Value>(line).unwrap_or_else(|_| line.into());
                (answer.status, Vec::from_iter(answer.text().lines().map(parse)))
            });
        assert_eq!(ours, kubo, "{call}");
        ours.1.last().and_then(|line| line["Hash"].as_str()).unwrap_or_default().to_owned()
    }
}

#[test]
fn a_wrapped_file_without_a_name_is_called_by_its_cid() {
    let Some(nodes) = BothNodes::start() else { return };
    for options in ["", "&cid-version=1", "&progress=true", "&only-hash=true"] {
        let call = format!("add?wrap-with-directory=true{options}");
        nodes.same(&call, &[("", "x")]);
        nodes.same(&call, &[("", "x"), ("named", "y"), ("", "z")]);
    }
}

#[test]
fn objects_are_patched_and_compared() {
    let Some(nodes) = BothNodes::start() else { return };
    let ask = |call: String| nodes.same(&format!("object/{call}"), &[]);
    let files = [("b", "one"), ("m", "two")];
    for options in ["", "cid-version=1", "hash=blake2b-256"] {
        let root = nodes.same(&format!("add?wrap-with-directory=true&{options}"), &files);
        let file = nodes.same(&format!("add?chunker=size-4&{options}"), &[("f", "several blocks")]);
        let deep = ask(format!("patch/add-link?arg={root}&arg=c/d/e&arg={root}/m&create=true"));
        for name in ["a", "m", "c/d/e", "c/n%C3%A9", "x/y", "b/x", "c/", ""] {
            let added = ask(format!("patch/add-link?arg={deep}&arg={name}&arg=/ipfs/{file}"));
            let removed = ask(format!("patch/rm-link?arg={deep}&arg={name}"));
            for new in [added, removed].iter().filter(|new| !new.is_empty()) {
                for form in ["", "&encoding=text", "&encoding=text&verbose=true"] {
                    ask(format!("diff?arg={deep}&arg={new}{form}"));
                }
            }
        }
        ask(format!("patch/rm-link?arg={root}&arg=b&encoding=text"));
        ask(format!("diff?arg={root}&arg={root}"));
        ask(format!("diff?arg={root}&arg={deep}/c"));
        nodes.same(&format!("cat?arg={deep}/c/d/e"), &[]);
        let sharded = nodes.same("add?wrap-with-directory=true&max-directory-links=1", &files);
        for base in [&file, &sharded, &format!("{root}/b")] {
            for option in ["", "&allow-non-unixfs=true&cid-base=base36"] {
                ask(format!("patch/add-link?arg={base}&arg=x&arg={root}{option}"));
                ask(format!("patch/rm-link?arg={base}&arg=x{option}"));
            }
        }
        ask(format!("patch/add-link?arg={root}&arg=x"));
        let path = format!("/api/v0/object/patch/add-link?arg={root}&arg={}x&arg={root}&p", "d/".repeat(128));
        let refused =
            send(nodes.cluster.peers[0].proxy(), "POST", &path, &[], None).expect("an answer").text();
        assert!(refused.contains("more than 128 names"), "{refused}");
    }
}

#[test]
fn no_command_of_kubo_is_answered_with_a_bare_404() {
    let Some(nodes) = BothNodes::start() else { return };
    for call in
        "object object/patch object/patch/set-data object/patch/append-data object/nosuch dht/get dht/put \
                 dht/findpeer dht/findprovs dht/provide"
            .split(' ')
    {
        nodes.same(call, &[]);
    }
    let only_local = ["daemon", "init", "update", "commands completion"];
    for command in nodes.kubo.ok(&["commands"]).lines().filter_map(|line| line.strip_prefix("ipfs ")) {
        if !only_local.iter().any(|local| command.starts_with(local)) {
            let path = format!("/api/v0/{}?timeout=1s", command.replace(' ', "/"));
            let answer = send(nodes.cluster.peers[0].proxy(), "POST", &path, &[], None).expect("an answer");
            assert_ne!(answer.status, 404, "{command}");
        }
    }
}
