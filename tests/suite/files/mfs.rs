//! `ipfs files` through the proxy, compared with the same commands on a real Kubo.

use crate::support;

use std::process::Output;
use support::cluster::Cluster;
use support::kubo::KuboDaemon;
use support::proxied::{ipfs, ipfs_fails, ipfs_ok};

/// `@` is the folder of local files, and `MANY` a folder that is large enough to be sharded.
const COMMANDS: &str = "
    ls; stat /; mkdir /a; mkdir /a; mkdir /x/y; mkdir -p /a/b/c; mkdir -p /a; stat /a
    write /a/f @/small; write -e /a/f @/small; stat /a/f; write -e /a/empty @/empty; write -e -p /p/q/large @/large; stat /p/q/large
    write -e --raw-leaves /a/raw @/small; write -e --cid-version 1 /a/v1 @/small; write -e --cid-version 1 /a/v1large @/large
    write -e -n 3 /a/three @/small; ls -l /a; ls /a/f; ls /nothing; write -e /a @/small
    read /a/f; read -o 2 -n 3 /a/f; read -o 99 /a/f; read /a; read /a/empty
    write -e /w @/small; write /w @/short; read /w; stat /w; write -t /w @/short; read /w; rm /w
    mkdir --cid-version 1 /v1; mkdir /v1/sub; write -e /v1/f @/small; ls -l /v1
    cp /a/f /a/g; cp /a/f /a/g; cp --force /a/three /a/g; cp /a /copy; cp /a/f /p/; cp -p /a/f /n/e/w; cp /nothing /z
    mv /a/g /a/h; mv /a/h /a/b; mv /a/three /a/f; mv /copy /p/; mv /nothing /z; flush /a
    chmod 0700 /a/f; touch --mtime 1600000000 /a/f; stat /a/f; chmod 0750 /p; touch --mtime 1600000001 --mtime-nsecs 5 /p; stat /p
    cp /ipfs/MANY /many; cp /a/f /many/one-more; stat /many
    rm /a; rm /nothing; rm --force /nothing; rm -r /a/b; rm /a/f /a/empty; rm -r /; ls -l /; flush";

#[test]
#[ignore = "slow: CPU time"]
fn the_commands_give_kubos_output_and_cids() {
    let Some(kubo) = KuboDaemon::start(None) else { return };
    let cluster = Cluster::of(2);
    let peer = &cluster.peers[0];
    let large: String = (0..300_000).map(|n| n.to_string()).collect();
    let local =
        cluster.local("in", &[("small", "hello world\n"), ("short", "HE"), ("empty", ""), ("large", &large)]);
    let names: Vec<String> = (0..1_000).map(|n| format!("{n:0240}")).collect();
    let many = cluster.local("many", &names.iter().map(|name| (name.as_str(), "x")).collect::<Vec<_>>());
    let add = ["add", "-rQ", "--pin=false", &many];
    let many = ipfs_ok(peer, &add);
    assert_eq!(kubo.ok(&add).trim(), many.trim());

    let message =
        |output: Output| (output.status.success(), String::from_utf8_lossy(&output.stdout).into_owned());
    let mut differences = Vec::new();
    for command in COMMANDS.trim().replace('@', &local).replace("MANY", many.trim()).split([';', '\n']) {
        let args: Vec<&str> = ["files"].into_iter().chain(command.split_whitespace()).collect();
        let (ours, theirs) =
            (message(ipfs(peer, &args).output().expect("ipfs")), message(kubo.output(&args)));
        if ours != theirs && (ours.0 || theirs.0) {
            differences.push(format!("{command}\n  ours {ours:?}\n  Kubo {theirs:?}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
    peer.does(&["ipfs", "gc"]);
    assert_eq!(cluster.peers[1].read(&format!("many/{}", names[7])), "x");
    assert!(ipfs_fails(peer, &["files", "stat", "/nothing"]).contains("file does not exist"));
    for later in [
        &["files", "write", "-o", "1", "/p/f", &format!("{local}/small")][..],
        &["files", "chcid", "--cid-version", "1", "/p"],
    ] {
        assert!(ipfs_fails(peer, later).contains("not supported yet"));
    }
}
