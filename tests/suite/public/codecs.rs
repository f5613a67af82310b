//! Compares the codecs that can be pinned, and the way files are added, with a real Kubo.

use crate::support;

use serde_json::json;
use support::kubo::KuboDaemon;
use support::public::boards;

#[test]
fn git_jose_and_tagged_cbor_are_pinned_whole_and_survive_a_collection() {
    let Some(kubo) = KuboDaemon::start(None) else { return };
    let home = boards(1, &json!({}));
    let (board, file) = (&home.peers[0], home.path("block").display().to_string());
    let put = |codec: &str, parts: &[&[u8]]| -> cid::Cid {
        std::fs::write(&file, parts.concat()).expect("written");
        let hash = if codec == "git-raw" { "sha1" } else { "sha2-256" };
        kubo.ok(&["block", "put", "--cid-codec", codec, "--mhtype", hash, &file])
            .trim()
            .parse()
            .expect("a CID")
    };
    let git =
        |kind: &str, body: &[u8]| put("git-raw", &[format!("{kind} {}\0", body.len()).as_bytes(), body]);
    let blob = git("blob", b"hello");
    let tree = git("tree", &[b"100644 file\0", blob.hash().digest()].concat());
    let (digits, who) = (data_encoding::HEXLOWER.encode(tree.hash().digest()), "a <a@example.org> 1 +0000");
    let commit = git(
        "commit",
        format!("tree {digits}\nauthor {who}\ncommitter {who}\n\nparent of nothing\n").as_bytes(),
    );
    let signed = put(
        "dag-jose",
        &[b"\xa2\x67payload\x58\x18", &commit.to_bytes(), b"\x6asignatures\x81\xa1\x69signature\x41s"],
    );
    let root = put("dag-cbor", &[b"\x82\xc1\x01\xd8\x2a\x58\x26\0", &signed.to_bytes()]).to_string();
    assert_eq!(kubo.ok(&["refs", "-r", &root]).lines().count(), 4);

    board.go_public("--marked");
    let origin = kubo
        .ok(&["id", "-f", "<addrs>"])
        .lines()
        .find(|address| address.contains("/tcp/"))
        .expect("an address")
        .to_owned();
    board.json("POST", &format!("/pins/{root}?meta-pinfold.public=true&origins={origin}"));
    board.wait_status(&root, "pinned", 1);
    board.does(&["private"]);
    board.does(&["ipfs", "gc"]);
    let api = format!("/ip4/127.0.0.1/tcp/{}", board.proxy().port());
    assert_eq!(kubo.ok(&["--api", &api, "refs", "-r", "--offline", &root]), kubo.ok(&["refs", "-r", &root]));
}

#[test]
fn the_profile_of_2025_gives_kubos_cids() {
    let Some(mut kubo) = KuboDaemon::start(None) else { return };
    kubo.kill();
    kubo.ok(&["config", "profile", "apply", "unixfs-v1-2025"]);
    let home = boards(1, &json!({ "import_profile": "unixfs-v1-2025" }));
    // Names and CIDs alone stay below the sharding threshold; the whole block does not.
    let names: Vec<String> = (0..900).map(|n| format!("{n:0>250}")).collect();
    let (large, mut files) =
        ("12345".repeat(300_000), Vec::from_iter(names.iter().map(|name| (name.as_str(), ""))));
    files.push(("large", &large));
    let folder = home.local("folder", &files);
    for flags in
        [&["add", "-Q", "-r", &folder][..], &["add", "-Q", "--chunker=size-1000", &format!("{folder}/large")]]
    {
        assert_eq!(home.peers[0].does(flags).trim(), kubo.ok(&[flags, &["--only-hash"]].concat()).trim());
    }
}
