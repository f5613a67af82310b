//! What an upload waits for, and what it says when it gets less.

use crate::support;

use serde_json::json;
use support::cluster::Cluster;
use support::files::becomes;

/// Boards on machines of their own; `full` of them, the last ones, have no room.
fn boards(count: usize, full: usize) -> Cluster {
    Cluster::with(count, |n, config| {
        config["informer"]["tags"]["tags"]["machine"] = json!(format!("m{n}"));
        if n >= count - full {
            config["ipfs_connector"]["embedded"]["storage_max"] = json!("10MB");
        }
    })
}

fn content(seed: u32, bytes: u32) -> Vec<u8> {
    (0..bytes / 4).flat_map(|n| (n + (seed << 24)).to_le_bytes()).collect()
}

#[test]
fn an_upload_that_full_boards_cannot_take_says_so_or_fails() {
    let cluster = boards(3, 2);
    let peer = &cluster.peers[0];
    peer.wait_status(&peer.put("filler", content(9, 9_700_000)), "pinned", 3);
    let answer = peer.dav("PUT a", &[], content(1, 600_000));
    assert_eq!((answer.status, answer.header("X-Pinfold-Copies")), (201, Some("1/3".into())));
    let file = cluster.path("b");
    std::fs::write(&file, content(2, 600_000)).expect("a file");
    let added = peer.ctl(&["add", file.to_str().expect("UTF-8")]);
    let warning = String::from_utf8_lossy(&added.stderr);
    assert!(added.status.success() && warning.contains("only 1 of 3 boards could take \"b\""), "{warning}");

    peer.does(&["mkdir", "-p", "safe/below"]);
    peer.refuses(&["copies", "safe", "2", "--min", "3"], "between 1 and its number of copies");
    assert_eq!(
        peer.does(&["copies", "safe", "all", "--min", "2"]),
        "/safe: a copy on every board; uploads wait for 2 boards"
    );
    assert_eq!(peer.dav("PUT safe/below/c", &[], content(3, 600_000)).status, 507);
    peer.refuses(&["add", "--into", "safe", file.to_str().expect("UTF-8")], "wait for 2 boards");
    assert!(peer.names("safe") == ["below"] && peer.names("safe/below").is_empty());
    peer.does(&["copies", "safe", "--min", "inherit"]);
    assert_eq!(peer.dav("PUT safe/below/c", &[], content(3, 600_000)).status, 201);
}

#[test]
fn an_upload_waits_for_two_boards_and_the_third_catches_up() {
    let mut cluster = boards(3, 0);
    let leader = cluster.leader();
    let (second, third) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.peers[leader].does(&["copies", "/", "all", "--min", "2"]);
    cluster.peers[third].signal("STOP");
    let bytes = content(1, 12_000_000);
    let cid = cluster.peers[leader].put("film", &bytes);
    // The board that took the upload dies at once.
    cluster.peers[leader].kill();
    cluster.peers[third].signal("CONT");
    becomes(true, || cluster.peers[second].dav("GET film", &[], "").body == bytes);
    cluster.peers[second].wait_status(&cid, "pinned", 2);
}
