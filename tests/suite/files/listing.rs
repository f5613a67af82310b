//! What a file manager needs of a listing: order, pages, search, free space, and what the caller may do.

use crate::support;

use serde_json::{json, Value};
use support::cluster::Cluster;
use support::logins::Login;

fn field(listing: &Value, name: &str) -> Value {
    listing["entries"].as_array().expect("entries").iter().map(|entry| entry[name].clone()).collect()
}

#[test]
fn a_folder_is_sorted_paged_and_searched() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    peer.does(&["mkdir", "-p", "Post/old"]);
    for (name, time, content) in
        [("Rechnung%20M%C3%A4rz.pdf", "300", "1"), ("a.jpg", "100", "333"), ("old/Brief.pdf", "200", "22")]
    {
        peer.dav(&format!("PUT Post/{name}"), &[("X-OC-Mtime", time)], content);
    }
    let first = peer.json("GET", "/files/Post?sort=date&reverse=true&limit=2");
    assert_eq!(field(&first, "name"), json!(["old", "Rechnung März.pdf"]));
    assert_eq!((field(&first, "size"), field(&first, "category")), (json!([2, 1]), json!([null, "pdf"])));
    assert_eq!(first["count"], 3);
    let after = first["next"].as_str().expect("more");
    let second = peer.json("GET", &format!("/files/Post?sort=date&reverse=true&limit=2&after={after}"));
    assert_eq!((field(&second, "name"), &second["next"]), (json!(["a.jpg"]), &Value::Null));

    let found =
        |search: &str| field(&peer.json("GET", &format!("/files/?sort=size&search={search}")), "name");
    assert_eq!(found("*.pdf"), json!(["Post/Rechnung März.pdf", "Post/old/Brief.pdf"]));
    assert_eq!(found("pdf+marz"), json!(["Post/Rechnung März.pdf"]));
    assert!(peer.does(&["ls", "--search", "pdf marz"]).contains("Rechnung März.pdf"));

    peer.does(&["quota", "Post", "100"]);
    assert_eq!(peer.json("GET", "/files/Post/old?format=stat")["free"], 94);
    peer.does(&["rm", "Post"]);
    assert!(peer.does(&["removed", "--search", "marz *.pdf"]).contains("Post/Rechnung März.pdf"));
}

#[test]
fn a_listing_says_what_the_caller_can_do() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let kim = peer.add_user("kim", &["--role", "member"]);
    let tv = peer.add_user("tv", &["--role", "guest"]);
    for folder in ["Common", "Read", "Write"] {
        peer.does(&["mkdir", "-p", &format!("{folder}/in")]);
    }
    peer.does(&["access", "Read", "--read", "kim"]);
    peer.does(&["access", "Write", "--write", "kim"]);
    let get = |login: &Login, path: &str| -> Value {
        serde_json::from_str(&login.ask(peer, &format!("GET {path}"), "").1).expect("JSON")
    };
    let top = get(&kim, "/files/?sort=name");
    assert_eq!(field(&top, "name"), json!(["Common", "kim", "Read", "Write"]));
    let can = json!([["write", "rename", "remove"], ["write", "rename", "manage"], [], ["write"]]);
    assert_eq!((field(&top, "can"), &top["can"]), (can, &json!(["write"])));
    assert_eq!(field(&get(&tv, "/files/?sort=name"), "can"), json!([[], []]));

    assert_eq!(kim.ask(peer, "POST /files/kim/in", "").0, 200);
    peer.does(&["rm", "Read/in"]);
    for path in ["Common/in", "kim/in"] {
        assert_eq!(kim.ask(peer, &format!("DELETE /files/{path}"), "").0, 200);
    }
    let removed = get(&kim, "/removed?can=true");
    let can: Value =
        removed["results"].as_array().expect("a list").iter().map(|item| item["can"].clone()).collect();
    assert_eq!(can, json!([["write", "manage"], ["write"], []]));
}
