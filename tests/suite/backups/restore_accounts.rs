//! What a backup holds besides files and pins, who may save that, and when a restore brings it back.

use crate::support;
use crate::support::checks::stderr;

use serde_json::{json, Value};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use support::cluster::{Cluster, Peer};
use support::files::becomes;
use support::http::send;
use support::logins::{open_to_users, opened, Login};

const OTHER_SECRET: &str = "ffeeddccbbaa99887766554433221100ffeeddccbbaa99887766554433221100";

/// A cluster that shares nothing with the backed-up one, not even the secret.
fn strangers(boards: usize) -> Cluster {
    Cluster::with(boards, |_, config| {
        open_to_users(config);
        config["cluster"]["secret"] = OTHER_SECRET.into();
    })
}

fn parsed(text: &[u8]) -> Value {
    serde_json::from_slice(text).unwrap_or_else(|_| panic!("{}", String::from_utf8_lossy(text)))
}

fn ipfs(peer: &Peer, call: &str) -> Value {
    parsed(&send(peer.proxy(), "POST", &format!("/api/v0/{call}"), &[], Some(b"")).expect("an answer").body)
}

fn share(peer: &Peer, args: &[&str]) -> String {
    let link = parsed(peer.does(&[&["--enc", "json", "share"], args].concat()).as_bytes());
    link["path"].as_str().expect("a path").to_owned()
}

/// The body that an anonymous remote visitor gets at `path`, if the request succeeds.
fn visit(peer: &Peer, path: &str) -> Option<String> {
    let answer = send(peer.rest(), "GET", path, &Login::remote().0, None).expect("an answer");
    (answer.status == 200).then(|| answer.text())
}

fn left_out(report: &Value) -> Vec<&str> {
    report["left_out"]
        .as_array()
        .expect("a list")
        .iter()
        .map(|one| one["what"].as_str().expect("a word"))
        .collect()
}

#[test]
fn a_chosen_name_and_the_floating_address_come_back_unless_the_cluster_has_its_own() {
    let (source, target) = (Cluster::of(1), strangers(1));
    let backup = source.local("backup", &[]);
    source.peers[0].does(&["open", "--name", "family", "--floating", "192.168.1.200"]);
    source.peers[0].does(&["backup", "--content", &backup]);
    let peer = &target.peers[0];
    let address = || {
        let addresses = peer.json("GET", "/addresses");
        json!([addresses["name"], addresses["floating"]])
    };
    peer.does(&["restore", &backup]);
    assert_eq!(address(), json!(["family.local", "192.168.1.200"]));

    peer.does(&["open", "--name", "cellar", "--floating", "none"]);
    let (code, report) = peer.report(&["restore", &backup]);
    assert!(code == 0 && report.to_string().contains("the name family.local is not restored"), "{report}");
    assert_eq!(address(), json!(["cellar.local", "192.168.1.200"]));
}

#[test]
#[ignore = "slow: CPU time"]
fn everything_comes_back_in_a_cluster_with_another_secret() {
    let source = opened();
    let peer = &source.peers[0];
    let ann = peer.add_user("ann", &[]);
    let token = Login::named(peer, &["script", "--user", "ann"]);
    let ended = Login::session(peer, "ann", support::logins::PASSWORD);
    assert_eq!(ended.send(peer, "DELETE", "/session", &Value::Null).status, 204);
    assert_eq!(ann.dav(peer, "PUT ann/diary", &[], "dear diary").status, 201);
    let site = peer.put("site", "for all");
    peer.does(&["public", "site"]);
    peer.put("draft", "first");
    let (fixed, following) = (share(peer, &["draft"]), share(peer, &["draft", "--follow"]));
    peer.put("draft", "second");
    peer.does(&["removed", "--empty"]);
    let local = source.local("local", &[("pinned", "only pinned"), ("asked", "only requested")]);
    let store = |name| peer.does(&["add", "-Q", "--no-pin", &format!("{local}/{name}")]);
    let (pinned, asked) = (store("pinned"), store("asked"));
    peer.does(&["pin", "add", "--wait", &pinned]);
    peer.does(&["public", &pinned]);
    let of_pin = share(peer, &[&pinned]);
    let body = json!({ "cid": asked, "name": "asked" }).to_string();
    let request = parsed(
        &send(peer.pinning(), "POST", "/pins", &ann.0, Some(body.as_bytes())).expect("an answer").body,
    );
    let request = format!("/pins/{}", request["requestid"].as_str().expect("an id"));
    let name = ipfs(peer, "key/gen?arg=blog")["Id"].as_str().expect("a name").to_owned();
    assert_eq!(ipfs(peer, &format!("name/publish?key=blog&allow-offline=true&arg={site}"))["Name"], *name);
    let authority = visit(peer, "/pinfold-ca.crt").expect("an authority");

    let backup = source.local("backup", &[]);
    let saved = parsed(peer.does(&["--enc", "json", "backup", "--content", &backup]).as_bytes());
    assert_eq!(left_out(&saved), ["boards"]);
    let secrets = Path::new(saved["secrets"].as_str().expect("a file"));
    assert_eq!(fs::metadata(secrets).expect("the file").permissions().mode() & 0o777, 0o600);
    assert!(token.gets_in(peer));
    assert!(
        peer.does(&["backup", "--content", &backup]).contains("nothing has changed"),
        "using a token is no change"
    );

    let target = strangers(2);
    for _ in 0..2 {
        target.peers[0].does(&["restore", &backup]);
    }
    for other in &target.peers {
        assert_eq!(ann.dav(other, "GET ann/diary?consistency=strong", &[], "").text(), "dear diary");
        assert!(token.gets_in(other) && !ended.gets_in(other));
        for (link, content) in [(&fixed, "first"), (&following, "second"), (&of_pin, "only pinned")] {
            assert_eq!(visit(other, link).as_deref(), Some(content));
        }
        assert_eq!(other.json("GET", "/files/site?format=stat")["public"], true);
        assert_eq!(
            other.json("GET", &format!("/allocations/{pinned}"))["metadata"]["pinfold.public"],
            "true"
        );
        assert_eq!(other.request("GET", &format!("/ipns/{name}")).expect("an answer").1, "for all");
        assert_eq!(visit(other, "/pinfold-ca.crt").as_ref(), Some(&authority));
    }
    let other = &target.peers[0];
    assert_eq!(other.pinned_cids(), peer.pinned_cids());

    // A backup of the restored cluster keeps the same URLs, and changing the secret still revokes them.
    let (again, third) = (target.local("again", &[]), opened());
    other.does(&["backup", "--content", &again]);
    third.peers[0].does(&["restore", &again]);
    assert_eq!(visit(&third.peers[0], &fixed).as_deref(), Some("first"));
    third.peers[0].does(&["change-secret"]);
    becomes(None, || visit(&third.peers[0], &fixed));

    // The restore has created no claims beyond those in the backup.
    assert_eq!(ann.status(other.pinning(), &format!("DELETE {request}")), 202);
    for link in other.json("GET", "/links").as_array().expect("links") {
        other.does(&["share", "rm", link["id"].as_str().expect("an id")]);
    }
    other.does(&["rm", "site", "draft", "ann/diary"]);
    other.does(&["removed", "--empty"]);
    becomes(vec![pinned], || other.pinned_cids());
}

#[test]
#[ignore = "slow: CPU time"]
fn a_cluster_with_users_gets_accounts_only_when_asked() {
    let (source, target) = (opened(), strangers(1));
    let (peer, other) = (&source.peers[0], &target.peers[0]);
    let ann = peer.add_user("ann", &[]);
    let cid = peer.put("site", "for all");
    peer.does(&["public", "site"]);
    peer.json("POST", &format!("/public/{cid}"));
    peer.put("gone", "only in a link");
    let link = share(peer, &["gone"]);
    peer.does(&["rm", "gone"]);
    peer.does(&["removed", "--empty"]);
    let backup = source.local("backup", &[]);
    peer.does(&["backup", "--content", &backup]);
    let bob = other.add_user("bob", &[]);

    let refused = other.ctl(&["restore", &backup]);
    assert_eq!(refused.status.code(), Some(1), "{refused:?}");
    for words in ["the user \"ann\"", "the link to \"gone\"", "the public mark of \"site\"", "--accounts"] {
        assert!(stderr(&refused).contains(words), "{words}: {refused:?}");
    }
    other.does(&["restore", "--no-accounts", &backup]);
    let remote = other.ctl(&["--host", &other.rest().to_string(), "restore", "--accounts", &backup]);
    assert!(!remote.status.success() && stderr(&remote).contains("on a board"), "{remote:?}");
    let is_public = || other.json("GET", "/files/site?format=stat")["public"] == true;
    assert_eq!(other.read("site"), "for all");
    assert_eq!(other.pinned_cids(), [cid]);
    assert!(!ann.gets_in(other) && !is_public() && visit(other, &link).is_none());

    other.does(&["restore", "--accounts", &backup]);
    assert!(ann.gets_in(other) && bob.gets_in(other) && is_public());
    assert_eq!(visit(other, &link).as_deref(), Some("only in a link"));
}

#[test]
fn secrets_are_saved_only_on_a_board_and_only_where_they_are_wanted() {
    let cluster = opened();
    let peer = &cluster.peers[0];
    peer.add_user("ann", &[]);
    peer.put("note", "milk");
    let vault = parsed(&fs::read(peer.folder.join("vault.json")).expect("a vault"));
    let hash = vault[0]["secret"].as_str().expect("a hash");
    let has_hash = |bytes: &[u8]| String::from_utf8_lossy(bytes).contains(hash);
    let host = peer.rest().to_string();
    let backups: [(&str, &[&str], usize); 3] = [
        ("board", &["backup"], 1),
        ("declined", &["backup", "--no-secrets"], 0),
        ("network", &["--host", &host, "backup"], 0),
    ];
    for (name, words, with_hash) in backups {
        let folder = cluster.local(name, &[]);
        let told = stderr(&peer.ctl(&[words, &[&folder]].concat()));
        let files =
            fs::read_dir(&folder).expect("a backup").map(|file| fs::read(file.unwrap().path()).unwrap());
        assert_eq!(files.filter(|bytes| has_hash(bytes)).count(), with_hash, "{name}");
        let message = if with_hash == 1 { ".secrets.json (mode 0600)" } else { "left out: users, tokens" };
        assert!(told.contains(message) && told.contains("left out: the content"), "{name}: {told}");
    }
    peer.refuses(
        &["--host", &host, "backup", "--secrets", &cluster.local("refused", &[])],
        "only on a board",
    );
    for (words, with_hash) in [(&["backup", "-"][..], false), (&["backup", "--secrets", "-"], true)] {
        let stream = peer.ctl(words);
        assert!(
            stream.status.success() && has_hash(&stream.stdout) == with_hash,
            "{words:?}: {}",
            stderr(&stream)
        );
    }

    // Without the secrets file, the restore reports the loss but still brings the files back.
    let (backup, target) = (cluster.local("whole", &[]), opened());
    peer.does(&["backup", "--content", &backup]);
    fs::remove_file(format!("{backup}/manifest-000001.secrets.json")).expect("the secrets");
    peer.refuses(&["backup", "--verify", &backup], "secrets.json is missing");
    target.peers[0].refuses(&["restore", &backup], "secrets.json is missing");
    assert_eq!(target.peers[0].read("note"), "milk");
}

#[test]
fn a_tree_of_empty_folders_comes_back() {
    let (source, target) = (Cluster::of(1), Cluster::of(1));
    let backup = source.local("backup", &[]);
    for folder in ["a", "a/b"] {
        source.peers[0].does(&["mkdir", folder]);
        assert!(source.peers[0].does(&["backup", &backup]).starts_with("saved 0 pins"));
    }
    target.peers[0].does(&["restore", &backup]);
    assert_eq!(target.peers[0].names("a"), ["b"]);
}

#[test]
fn followed_names_keep_their_sequence_numbers_and_a_newer_format_is_refused() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let backup = cluster.local("backup", &[]);
    let manifest = |number: u32| format!("{backup}/manifest-{number:06}.json");
    let read = |number| parsed(&fs::read(manifest(number)).expect("a manifest"));
    let edit = |pointer: &str, value: Value| {
        let mut edited = read(1);
        *edited.pointer_mut(pointer).expect("a field") = value;
        fs::write(manifest(1), edited.to_string()).expect("written");
    };
    peer.does(&["backup", &backup]);
    edit("/sharing/followed", json!([["k51name", 7]]));
    peer.does(&["restore", &backup]);
    peer.does(&["mkdir", "new"]);
    peer.does(&["backup", &backup]);
    assert_eq!(read(2)["sharing"]["followed"], json!([["k51name", 7]]));

    edit("/format", (pinfold_cluster::backup::FORMAT_WITH_SHARED_ARCHIVES + 1).into());
    assert_eq!(peer.ctl(&["restore", &format!("{backup}/pinset-000001.ndjson")]).status.code(), Some(13));
}
