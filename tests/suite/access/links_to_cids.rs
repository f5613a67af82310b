//! A link to a CID opens all of its pin, so only those who may read all of that see its address.

use super::deleted_in_backups::{with_unpruned_folder, FILES};
use crate::support::cluster::{cid_of, Cluster, Peer};
use crate::support::logins::{opened, Login};
use serde_json::{json, Value};

/// A cluster with the admins `boss` and `ann`, who have private folders of those names.
struct Household {
    cluster: Cluster,
    admins: [Login; 2],
}

impl Household {
    fn of(cluster: Cluster) -> Household {
        let admins = ["boss", "ann"].map(|name| cluster.peers[0].add_user(name, &[]));
        Household { cluster, admins }
    }

    fn peer(&self) -> &Peer {
        &self.cluster.peers[0]
    }

    /// Adds the folder `papers` to a new common folder, and returns its CID.
    fn add_papers(&self) -> String {
        self.peer().runs(&format!("mkdir zoo; add -r --into zoo {}", self.cluster.local("papers", &FILES)));
        self.peer().does(&["ls", "--cid", "zoo/papers"])
    }

    /// Makes a link as `author`, and says whether `boss` and `ann` see its address.
    fn share_as(&self, author: &Login, cid: &str) -> [bool; 2] {
        let link = author.json(self.peer(), "POST /links", &json!({ "path": cid }).to_string());
        let Value::String(address) = &link["path"] else { panic!("{link}") };
        self.admins.each_ref().map(|admin| admin.ask(self.peer(), "GET /links", "").1.contains(address))
    }

    fn share(&self, cid: &str) -> [bool; 2] {
        self.share_as(&Login::default(), cid)
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_link_to_a_pin_with_the_files_of_two_owners_is_shown_to_neither() {
    let home = Household::of(with_unpruned_folder("own").0);
    let papers = home.peer().does(&["ls", "--cid", "own/papers"]);
    home.peer().runs("access own --owner boss; mv own/papers/sub/will ann");
    assert_eq!(home.share(&papers), [false, false]);
}

#[test]
#[ignore = "slow: CPU time"]
fn one_common_file_does_not_make_a_link_to_a_private_folder_common() {
    let home = Household::of(opened());
    let papers = home.add_papers();
    home.peer().runs("mv zoo/papers boss; removed --empty");
    assert_eq!(home.share(&papers), [true, false]);
    home.peer().runs("mv boss/papers/sub/will zoo");
    // The leader gives the private file a pin of its own, so the folder's pin has a file without an entry.
    home.peer().wait_rounds("tree-update", 3);
    assert_eq!(home.share(&papers), [false, false]);
    assert_eq!(home.share_as(&home.admins[0], &papers), [true, false]);
}

#[test]
#[ignore = "slow: CPU time"]
fn the_last_file_of_a_pin_does_not_open_its_deleted_ones() {
    let home = Household::of(with_unpruned_folder("own").0);
    let papers = home.peer().does(&["ls", "--cid", "own/papers"]);
    home.peer().runs("access own --owner boss; mv own/papers/sub/will ann; rm own/papers; removed --empty");
    home.peer().wait_rounds("tree-update", 3);
    assert_eq!(home.share(&papers), [false, false]);
}

#[test]
#[ignore = "slow: CPU time"]
fn a_link_takes_no_readers_from_an_earlier_one() {
    for by_path in [false, true] {
        let home = Household::of(opened());
        let papers = home.add_papers();
        home.peer().does(&["share", if by_path { "zoo/papers" } else { &papers }]);
        home.peer().runs("mv zoo/papers/sub/will boss");
        home.peer().wait_rounds("tree-update", 3);
        assert_eq!(home.share(&papers), [false, false], "{by_path}");
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_private_file_that_only_an_earlier_link_keeps_is_opened_to_no_admin() {
    for (is_folder, by_path) in [(true, false), (true, true), (false, false)] {
        let home = Household::of(opened());
        let mut cid = home.add_papers();
        let file = if is_folder { "zoo/papers/sub/will" } else { "zoo/will" };
        if !is_folder {
            cid = home.peer().add_bytes("will", "nothing for the cat", &["--into", "zoo"]);
        }
        home.peer().does(&["share", if by_path { "zoo/papers" } else { &cid }]);
        home.peer().runs(&format!("mv {file} boss; rm boss/will; removed --empty"));
        home.peer().wait_rounds("tree-update", 3);
        assert_eq!(home.share(&cid), [false, false], "{is_folder} {by_path}");
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_link_to_common_content_is_shown_to_every_admin() {
    let home = Household::of(opened());
    let (peer, papers) = (home.peer(), home.add_papers());
    let note = peer.add_bytes("note", "common", &["--into", "zoo"]);
    peer.runs("cp zoo/note boss; cp zoo/papers ann");
    assert_eq!([&note, &papers].map(|cid| home.share(cid)), [[true, true]; 2]);
    peer.runs("mv ann/papers zoo/copy; cp zoo/note zoo/papers; cp zoo/note zoo/copy");
    peer.wait_rounds("tree-update", 3);
    assert_eq!(home.share(&papers), [true, true]);
}

#[test]
#[ignore = "slow: CPU time"]
fn a_deleted_common_file_restricts_a_link_only_if_something_is_private() {
    let home = Household::of(opened());
    let (peer, papers) = (home.peer(), home.add_papers());
    peer.runs(&format!("share {papers}; rm zoo/papers/sub/will; removed --empty"));
    peer.wait_rounds("tree-update", 3);
    assert_eq!(home.share(&papers), [true, true]);
    peer.add_bytes("diary", "private", &["--into", "ann"]);
    assert_eq!(home.share_as(&home.admins[0], &papers), [true, false]);
    assert_eq!(home.share_as(&home.admins[1], &papers), [false, true]);
}

#[test]
#[ignore = "slow: CPU time"]
fn an_admin_cannot_share_a_replaced_file_that_was_restricted_later() {
    let home = Household::of(opened());
    let peer = home.peer();
    peer.does(&["mkdir", "own"]);
    let old = peer.add_bytes("diary", "private", &["--cid-version=1", "--into", "own"]);
    let update = format!("POST /api/v0/pin/update?arg={old}&arg={}", cid_of(1));
    assert_eq!(Login::default().status(peer.proxy(), &update), 200);
    peer.runs("access own --owner boss --others none");
    let body = json!({ "path": old }).to_string();
    assert_eq!(home.admins[1].ask(peer, "POST /links", &body).0, 403);
    assert_eq!(home.share_as(&home.admins[0], &old), [true, false]);
    assert_eq!(home.admins[1].ask(peer, "POST /links", &body).0, 403);
}

#[test]
#[ignore = "slow: CPU time"]
fn a_link_does_not_open_private_files_through_a_direct_pin() {
    let home = Household::of(opened());
    let peer = home.peer();
    peer.does(&["add", "-r", "--into", "boss", &home.cluster.local("papers", &FILES)]);
    peer.does(&["add", "-r", &home.cluster.local("letters", &[("sub/note", "common")])]);
    let [private, common] = ["boss/papers/sub", "letters/sub"].map(|path| peer.does(&["ls", "--cid", path]));
    peer.runs(&format!("pin add --mode direct {private}; pin add --mode direct {common}"));
    peer.refuses(&["share", &private], "direct pin");
    assert_eq!(home.admins[1].status(peer.rest(), &format!("GET /ipfs/{private}/will")), 403);
    assert_eq!(home.share(&common), [true, true]);
}

#[test]
#[ignore = "slow: CPU time"]
fn an_admin_can_share_by_cid_what_a_removed_user_has_left() {
    let home = Household::of(opened());
    let peer = home.peer();
    peer.add_user("tim", &["--role", "member"]);
    let diary = peer.add_bytes("diary", "private", &["--into", "tim"]);
    peer.runs("user rm tim");
    assert_eq!(home.share_as(&home.admins[1], &diary), [true, true]);
}

#[test]
#[ignore = "slow: CPU time"]
fn a_former_reader_cannot_renew_a_link_to_a_deleted_file() {
    let home = Household::of(opened());
    let peer = home.peer();
    peer.runs("mkdir own; access own --owner boss --read ann");
    let diary = peer.add_bytes("diary", "private", &["--cid-version=1", "--into", "own"]);
    home.share_as(&home.admins[0], &diary);
    peer.runs("access own --remove ann; rm own/diary; removed --empty");
    peer.wait_rounds("tree-update", 3);
    assert_eq!(home.admins[1].ask(peer, "POST /links", &json!({ "path": diary }).to_string()).0, 403);
}

#[test]
#[ignore = "slow: CPU time"]
fn a_link_that_is_hidden_as_a_precaution_keeps_no_admin_from_marking_a_common_folder() {
    let home = Household::of(with_unpruned_folder("zoo").0);
    let peer = home.peer();
    let papers = peer.does(&["ls", "--cid", "zoo/papers"]);
    assert_eq!(home.share(&papers), [false, false]);
    let marking = format!("POST /pins/{papers}?meta-pinfold.public=false");
    assert_eq!(home.admins[1].ask(peer, &marking, "").0, 200);
}

#[test]
#[ignore = "slow: CPU time"]
fn a_hidden_link_keeps_no_admin_from_the_former_cid_of_a_common_folder_or_from_a_plain_pin() {
    let home = Household::of(opened());
    let (peer, papers) = (home.peer(), home.add_papers());
    peer.runs(&format!("share {papers}; mv zoo/papers/sub/will boss"));
    peer.wait_rounds("tree-update", 3);
    assert_eq!(home.share(&papers), [false, false]);
    let unpublish = || home.admins[1].ask(peer, &format!("DELETE /public/{papers}"), "").0;
    assert_eq!(unpublish(), 204);
    assert_eq!(home.admins[1].ask(peer, &format!("POST /public/{papers}"), "").0, 403);
    peer.runs("rm zoo/papers; removed --empty");
    peer.wait_rounds("tree-update", 3);
    assert_eq!(unpublish(), 403);
    peer.does(&["pin", "add", &papers]);
    assert_eq!(unpublish(), 204);
    assert_eq!(home.share_as(&home.admins[1], &papers), [true, true]);
}

#[test]
#[ignore = "slow: CPU time"]
fn a_member_can_revoke_a_hidden_link_to_their_files_but_not_read_it() {
    let home = Household::of(opened());
    let (peer, papers) = (home.peer(), home.add_papers());
    let add_member = |name| peer.add_user(name, &["--role", "member"]);
    let [tim, kim, reader] = ["tim", "kim", "sam"].map(add_member);
    peer.runs(&format!(
        "access tim --read sam; mv zoo/papers tim; share {papers}; mv tim/papers/sub/will kim"
    ));
    let earlier = tim.json(peer, "GET /links", "");
    assert_ne!(earlier[0]["path"], "");
    peer.wait_rounds("tree-update", 3);
    let link = Login::default().json(peer, "POST /links", &json!({ "path": papers }).to_string());
    let id = link["id"].as_str().expect("an id");
    let listed = |member: &Login| {
        let links = member.json(peer, "GET /links", "");
        links.as_array().expect("a list").iter().find(|link| link["id"] == id).cloned()
    };
    let revoke = |member: &Login| member.ask(peer, &format!("DELETE /links/{id}"), "").0;
    let shown = listed(&tim).expect("listed");
    assert!(["path", "cid", "name", "url"]
        .iter()
        .all(|field| shown[field].as_str().is_none_or(str::is_empty)));
    assert_eq!((listed(&reader), revoke(&reader)), (None, 404));
    assert_eq!(revoke(&tim), 204);
    assert_eq!([&tim, &kim].map(listed), [None, None]);
}

#[test]
#[ignore = "slow: CPU time"]
fn a_link_from_a_private_folder_keeps_no_admin_from_a_folder_that_has_become_common() {
    let home = Household::of(opened());
    let (peer, papers) = (home.peer(), home.add_papers());
    peer.runs("mv zoo/papers boss; share boss/papers; mv boss/papers zoo");
    assert_eq!(home.share_as(&home.admins[1], &papers), [true, true]);
}

#[test]
#[ignore = "slow: CPU time"]
fn a_direct_pin_lets_no_admin_publish_what_a_private_link_keeps() {
    let home = Household::of(opened());
    let (peer, folder) = (home.peer(), home.cluster.local("papers", &FILES));
    let papers = peer.does(&["add", "-rQ", &folder]);
    peer.runs(&format!("pin rm {papers}; removed --empty"));
    peer.wait_rounds("tree-update", 3);
    peer.runs(&format!("pin add --mode direct {papers}; add -r --into boss {folder}; share boss/papers"));
    peer.runs("rm boss/papers; removed --empty");
    peer.wait_rounds("tree-update", 3);
    assert_eq!(home.admins[1].ask(peer, &format!("POST /public/{papers}"), "").0, 403);
}
