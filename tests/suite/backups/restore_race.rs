//! A restore while the cluster gives up a pin that the backup needs.

use crate::support::cluster::{ok, Cluster};
use crate::support::files::becomes;
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::{channel, Receiver, Sender};
use std::thread;

/// A proxy for an API. For each request for the tree it emits a sender, and holds the request until that
/// sender is dropped.
fn relay(api: SocketAddr) -> (String, Receiver<Sender<()>>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    let (announce, held) = channel();
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let announce = announce.clone();
            thread::spawn(move || forward(client, api, &announce));
        }
    });
    (url, held)
}

fn forward(mut client: TcpStream, api: SocketAddr, announce: &Sender<Sender<()>>) -> io::Result<()> {
    let mut board = TcpStream::connect(api)?;
    let (mut answers, mut back) = (board.try_clone()?, client.try_clone()?);
    thread::spawn(move || io::copy(&mut answers, &mut back).and_then(|_| back.shutdown(Shutdown::Write)));
    let mut buffer = [0; 8192];
    while let length @ 1.. = client.read(&mut buffer)? {
        if buffer[..length].starts_with(b"POST /restore/tree") {
            let (hold, released) = channel();
            drop(announce.send(hold));
            let _ = released.recv();
        }
        board.write_all(&buffer[..length])?;
    }
    board.shutdown(Shutdown::Write)
}

#[test]
fn a_folder_that_is_pruned_between_the_pins_and_the_tree_comes_back() {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let whole = peer.does(&["add", "-Q", &cluster.local("Docs", &[("a", "first"), ("b", "second")])]);
    let backup = cluster.local("backup", &[]);
    peer.does(&["backup", "--content", &backup]);
    peer.does(&["rm", "Docs/a"]);
    let (url, held) = relay(peer.rest());
    thread::scope(|scope| {
        let restore = scope.spawn(|| peer.ctl(&["--host", &url, "restore", &backup]));
        let hold = held.recv_timeout(crate::support::cluster::PATIENCE).expect("the tree is sent");
        drop(held);
        peer.does(&["removed", "--empty"]);
        becomes(false, || peer.pinned_cids().contains(&whole));
        drop(hold);
        ok(restore.join().expect("it ends"));
    });
    peer.does(&["ipfs", "gc"]);
    assert_eq!(peer.does(&["cat", "Docs/a", "Docs/b"]), "firstsecond");

    peer.does(&["rm", "Docs"]);
    peer.does(&["removed", "--empty"]);
    becomes(0, || peer.pinned_cids().len());
}
