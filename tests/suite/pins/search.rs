//! `GET /pins/search` and `GET /pins/CID/details`.

use crate::support;

use serde_json::{json, Value};
use support::cluster::{cid_of, Cluster, Peer};
use support::files::becomes;
use support::logins::{opened, Login};

fn names(page: &Value) -> Vec<&str> {
    page["results"].as_array().expect("pins").iter().filter_map(|pin| pin["name"].as_str()).collect()
}

#[test]
fn pins_are_found_by_name_cid_status_and_mark() {
    let cluster = Cluster::of(1);
    let (board, missing) = (&cluster.peers[0], cid_of(1));
    let search = |query: &str| board.json("GET", &format!("/pins/search?{query}"));
    board.json("POST", "/pins/bafkqablimvwgy3y?name=Greeting&meta-pinfold.public=true");
    board.json("POST", &format!("/pins/{missing}?name=Missing&expire-in=1h"));
    let file = board.add_bytes("file", "a file", &[]);
    becomes(json!({ "pinned": 1, "pinning": 1, "queued": 0, "failed": 0 }), || search("")["totals"].take());

    for query in ["search=GREET", "status=pinned", "marked=true"] {
        let page = search(query);
        assert_eq!((names(&page), &page["count"]), (vec!["Greeting"], &json!(1)), "{query}");
        assert_eq!(page["results"][0]["public"], true);
    }
    for text in [&missing, &missing[..16], &missing[50..], &format!("https://gateway.test/ipfs/{missing}/a")]
    {
        assert_eq!(names(&search(&format!("search={text}"))), ["Missing"], "{text}");
        assert_eq!(search(&format!("search={text}&status=pinned"))["count"], 0);
    }
    assert_eq!(search("search=baf")["count"], 0);
    let as_version_1 = cid::Cid::new_v1(0x70, *file.parse::<cid::Cid>().expect("a CID").hash());
    assert_eq!(search(&format!("search={as_version_1}"))["results"][0]["claim"], "file");
    assert_eq!(Login::default().ask(board, "GET /pins/search?status=stuck", "").0, 400);

    let details = board.json("GET", &format!("/pins/{missing}/details"));
    assert_eq!(details["boards"][0]["status"], "pinning");
    assert!(details["pin"]["expires"].is_string() && details["pin"]["public"] == false, "{details}");

    let request = json!({ "cid": cid_of(2), "name": "Requested" }).to_string();
    support::http::send(board.pinning(), "POST", "/pins", &[], Some(request.as_bytes())).expect("an answer");
    board.does(&["public", &cid_of(2)]);
    let row = search("search=requested&marked=true")["results"][0].take();
    assert!(row["claim"] == "request" && row["public"] == true, "{row}");
}

#[test]
fn an_admin_finds_nothing_of_a_private_file() {
    let cluster = opened();
    let board = &cluster.peers[0];
    let (ann, bob) =
        (board.add_user("ann", &["--role", "admin"]), board.add_user("bob", &["--role", "member"]));
    bob.dav(board, "PUT bob/diary", &[], "dear diary");
    let stat = bob.json(board, "GET /files/bob/diary?format=stat", "");
    let cid = stat["cid"].as_str().expect("a CID");
    assert_eq!(ann.json(board, &format!("GET /pins/search?search={}", &cid[30..]), "")["count"], 0);
    for request in [format!("GET /pins/search?search={cid}"), format!("GET /pins/{cid}/details")] {
        assert_eq!(ann.ask(board, &request, "").0, 403, "{request}");
    }
}

#[test]
fn the_page_pins_and_unpins_without_touching_an_added_file() {
    let cluster = Cluster::of(1);
    let (board, local) = (&cluster.peers[0], Login::default());
    let cid = board.add_bytes("file", "a file", &[]);
    let (listed, unpin) = (board.json("GET", "/files/file?format=stat"), format!("DELETE /pins/{cid}/plain"));
    local.json(board, "POST /pins/plain?keep=true&expire-in=1h", &cid);
    assert_eq!(board.json("GET", &format!("/pins/{cid}/details"))["pin"]["claim"], "pin");
    assert_eq!(local.json(board, &unpin, "")["unpinned"]["still_kept"], true);
    assert_eq!(local.ask(board, &unpin, "").0, 404);
    assert_eq!(board.json("GET", "/files/file?format=stat"), listed);
}

/// The page can reach a board that runs an older release through the cluster's shared name.
#[test]
#[ignore = "slow: needs an older release"]
fn a_board_of_0_17_3_refuses_the_requests_of_the_page_instead_of_changing_a_file() {
    let Some(old) = support::older_build("0.17.3") else { return };
    let folder = tempfile::tempdir().expect("a folder");
    let mut board = Peer::init_by(&old, folder.path().join("old"), "old", &"ab".repeat(32));
    board.start(&["daemon"]);
    let cid = board.add_bytes("file", "a file", &[]);
    let pin = board.json("GET", &format!("/allocations/{cid}"));
    for request in ["POST /pins/plain?keep=true&expire-in=1h".to_owned(), format!("DELETE /pins/{cid}/plain")]
    {
        let (status, _) = Login::default().ask(&board, &request, &cid);
        assert!((400..500).contains(&status), "{request}: {status}");
    }
    assert_eq!(board.json("GET", &format!("/allocations/{cid}")), pin);
}

#[test]
fn a_failed_pin_stays_among_the_failed_ones_while_it_is_retried() {
    let cluster =
        Cluster::with(1, |_, config| config["ipfs_connector"]["embedded"]["pin_timeout"] = json!("2s"));
    let (board, missing) = (&cluster.peers[0], cid_of(1));
    let search = |query: &str| board.json("GET", &format!("/pins/search?{query}"));
    board.json("POST", &format!("/pins/{missing}?name=Missing"));
    board.wait_status(&missing, "pin_error", 1);
    board.json("POST", &format!("/pins/{missing}/recover"));
    for query in ["status=failed".to_owned(), format!("status=failed&search={missing}")] {
        let only_failed = json!({ "pinned": 0, "pinning": 0, "queued": 0, "failed": 1 });
        becomes(json!([true, only_failed]), || {
            let page = search(&query);
            json!([page["results"][0]["retrying"], page["totals"]])
        });
    }
}
