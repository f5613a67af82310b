//! Half a rewind shows nothing that the whole one would not.

use crate::support::cluster::Cluster;
use pinfold_base::clock::Timestamp;

#[test]
fn a_folder_returns_only_after_its_newer_files_have_left_it() {
    let mut cluster = Cluster::of(1);
    cluster.peers[0].split_batches();
    let peer = &cluster.peers[0];
    for top in ["live", "removed"] {
        let (trip, away) = (format!("{top}/shared/trip"), format!("{top}/away"));
        peer.does(&["mkdir", "-p", &trip, &format!("{top}/a"), &format!("{top}/z")]);
        for name in ["shared/trip/old", "a/first", "z/last"] {
            peer.put(&format!("{top}/{name}"), "then");
        }
        let rewind = format!("/rewind/{top}?to={}", Timestamp::now());
        peer.does(&["mv", &trip, &away]);
        for name in ["old", "new"] {
            peer.put(&format!("{away}/{name}"), "later");
        }
        for name in ["a/first", "z/last"] {
            peer.does(&["mv", &format!("{top}/{name}"), &away]);
        }
        if top == "removed" {
            peer.does(&["rm", &away]);
        }
        let stops = (0..30).take_while(|_| {
            let (status, _) = peer.stopping_after(1, || peer.request("POST", &rewind)).unwrap();
            let shown = peer.request("GET", &format!("/files/{top}/shared?format=tar")).unwrap().1;
            assert!(
                !["later", "first", "last"].iter().any(|word| shown.contains(word)),
                "{top}: {:?}",
                peer.names(&trip)
            );
            status != 200
        });
        assert!((5..30).contains(&stops.count()));
        for name in ["shared/trip/old", "a/first", "z/last"] {
            assert_eq!(peer.read(&format!("{top}/{name}")), "then");
        }
    }
}
