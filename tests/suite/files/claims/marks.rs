//! A public or private mark stays when its CID is pinned again.

use super::{add, kubo, record, service};
use crate::support::cluster::{cid_of, Cluster, Peer};
use crate::support::files::becomes;
use crate::support::logins::Login;
use serde_json::{json, Value};

fn mark(peer: &Peer, cid: &str) -> Option<bool> {
    record(peer, cid)["metadata"]["pinfold.public"].as_str().map(|word| word == "true")
}

fn pin_marked(peer: &Peer, cid: &str, public: bool) {
    peer.json("POST", &format!("/pins/{cid}?meta-pinfold.public={public}&meta-other=1"));
}

#[test]
fn pinning_or_adding_again_keeps_a_mark() {
    let cluster = Cluster::of(1);
    let (peer, board) = (&cluster.peers[0], Login::default());
    for (public, is_entry) in [(false, false), (true, false), (false, true), (true, true)] {
        let content = format!("{public}-{is_entry}");
        let upload = || {
            let answer: Value =
                serde_json::from_str(&board.add(peer, "expire-in=1h", "f", &content).1).expect("JSON");
            answer[0]["cid"].as_str().expect("a CID").to_owned()
        };
        let cid = if is_entry { add(&cluster, &content, &content, &[]) } else { upload() };
        pin_marked(peer, &cid, !public);
        pin_marked(peer, &cid, public);
        let kept = json!({ "pinfold.public": public.to_string() });
        assert_eq!(peer.json("POST", &format!("/pins/{cid}?expire-in=2h"))["metadata"], kept);
        assert_eq!(record(peer, &cid)["metadata"], kept);

        let other = cid_of(1);
        pin_marked(peer, &other, !public);
        let ways: [(&str, &dyn Fn()); 4] = [
            ("upload", &|| drop(upload())),
            ("proxy", &|| assert_eq!(kubo(peer, &format!("pin/add?arg={cid}")).0, 200)),
            ("import", &|| drop(board.json(peer, "POST /pins?name=listed", &cid))),
            ("update", &|| drop(peer.json("POST", &format!("/pins/{cid}?pin-update={other}")))),
        ];
        for (way, pin_again) in ways {
            pin_again();
            assert_eq!(mark(peer, &cid), Some(public), "{way}, {content}");
        }
    }
}

#[test]
fn replacing_a_request_keeps_its_mark_and_publishes_nothing_new() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let ask = |path: &str, body: Value| {
        let (_, answer) = service(&Login::default(), peer, &format!("POST {path}"), &body);
        format!("/pins/{}", answer["requestid"].as_str().expect("an id"))
    };
    for (public, cid, next) in [(false, cid_of(1), cid_of(2)), (true, cid_of(3), cid_of(4))] {
        let first = ask("/pins", json!({ "cid": cid, "meta": { "pinfold.public": public.to_string() } }));
        let second = ask(&first, json!({ "cid": cid }));
        assert_eq!(mark(peer, &cid), Some(public));
        ask(&second, json!({ "cid": next }));
        assert_eq!(mark(peer, &next), (!public).then_some(false));
    }
}

#[test]
fn a_private_mark_outlasts_its_claim() {
    let cluster = Cluster::of(1);
    let (peer, cid) = (&cluster.peers[0], cid_of(1));
    let private = json!({ "cid": cid, "meta": { "pinfold.public": "false" } });
    let (_, request) = service(&Login::default(), peer, "POST /pins", &private);
    peer.json("POST", &format!("/pins/{cid}"));
    let end = format!("DELETE /pins/{}", request["requestid"].as_str().expect("an id"));
    assert_eq!(service(&Login::default(), peer, &end, &Value::Null).0, 202);
    assert_eq!(mark(peer, &cid), Some(false));
}

#[test]
fn a_restore_brings_a_private_mark_back_to_what_was_pinned_since() {
    let cluster = Cluster::of(1);
    let (peer, cid) = (&cluster.peers[0], cid_of(1));
    let backup = cluster.path("backup").display().to_string();
    pin_marked(peer, &cid, false);
    peer.does(&["backup", &backup]);
    for method in ["DELETE", "POST"] {
        peer.json(method, &format!("/pins/{cid}"));
    }
    peer.does(&["restore", &backup]);
    assert_eq!(mark(peer, &cid), Some(false));
}

#[test]
fn undoing_an_unpin_revives_only_a_private_mark() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    for (name, public) in [("diary", false), ("poster", true)] {
        let cid = add(&cluster, name, name, &[]);
        pin_marked(peer, &cid, public);
        peer.does(&["pin", "rm", &cid]);
        peer.does(&["removed", "--restore", name]);
        assert_eq!(mark(peer, &cid), (!public).then_some(false));
    }
}

#[test]
fn the_pins_that_replace_that_of_a_private_folder_are_private() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let local = cluster.local("diary", &[("a", "first"), ("b", "second"), ("c", "third")]);
    let whole = peer.does(&["add", "-Q", &local]);
    peer.does(&["private", &whole]);
    let marks_after = |old: &String| {
        becomes(false, || peer.pinned_cids().contains(old));
        Vec::from_iter(peer.pinned_cids().iter().map(|cid| mark(peer, cid)))
    };

    peer.does(&["rm", "diary/a"]);
    peer.does(&["removed", "--empty"]);
    assert_eq!(marks_after(&whole), [Some(false)], "pruned");

    let pruned = peer.pinned_cids().remove(0);
    peer.does(&["copies", "diary/b", "1"]);
    assert_eq!(marks_after(&pruned), [Some(false); 2], "split");
}
