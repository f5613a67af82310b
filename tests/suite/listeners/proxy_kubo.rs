//! The IPFS proxy in front of real Kubo daemons, driven by the real `ipfs` command, and its handling of
//! misbehaving clients, daemons and web pages.

use crate::support::{self, http, proxied};

use pinfold_ipfs::car;
use serde_json::{json, Value};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::Stdio;
use std::time::{Duration, Instant};
use support::cluster::{cid_of, Peer, PATIENCE};
use support::kubo::KuboDaemon;
use support::proxied::{ipfs, ipfs_fails, ipfs_fed, ipfs_ok, proxy_of, Proxied};
use support::wait_for;

/// The last word of a line.
fn last(text: &str) -> String {
    text.split_whitespace().last().expect("a word").to_string()
}

/// A folder with a small file and one of several blocks.
fn holiday(fold: &Proxied) -> PathBuf {
    let dir = fold.cluster.folder.path().join("holiday");
    std::fs::create_dir_all(dir.join("beach")).expect("folder");
    std::fs::write(dir.join("readme.txt"), "hello world\n").expect("file");
    let photo: Vec<u8> = (0..300_000u32).flat_map(|n| n.to_le_bytes()).collect();
    std::fs::write(dir.join("beach/photo.raw"), photo).expect("file");
    dir
}

fn post(to: SocketAddr, path: &str) -> http::Answer {
    http::send(to, "POST", &format!("/api/v0/{path}"), &[], Some(b"")).expect("an answer")
}

/// The number of file descriptors that a peer has open.
fn descriptors(peer: &Peer) -> usize {
    std::fs::read_dir(format!("/proc/{}/fd", peer.pid())).expect("descriptors").count()
}

/// A value from `/proc/PID/status`, in kB.
fn memory(peer: &Peer, line: &str) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", peer.pid())).expect("status");
    let value = status.lines().find_map(|l| l.strip_prefix(line)).expect("the line");
    value.trim_start_matches(':').trim().trim_end_matches(" kB").parse().expect("a number")
}

#[test]
#[ignore = "slow: CPU time"]
fn values_are_pinned_only_after_kubo_has_stored_their_batch() {
    let Some(fold) = Proxied::of(1) else { return };
    let peer = fold.peer(0);
    let write = |text: &str| {
        let path = fold.cluster.folder.path().join(text);
        std::fs::write(&path, text).expect("file");
        path.to_str().expect("UTF-8").to_owned()
    };
    let values: Vec<String> = (0..40).map(|number| write(&number.to_string())).collect();
    let put: Vec<&str> =
        ["dag", "put", "--pin"].into_iter().chain(values.iter().map(String::as_str)).collect();

    // Kubo names the values before the one that it refuses, but does not store them.
    let garbage = write("garbage");
    let words = ipfs_fails(peer, &[&put[..], &[&garbage]].concat());
    assert!(!words.contains("block/get"), "{words}");
    assert_eq!(peer.pinned_cids().len(), 0);

    let named = ipfs_ok(peer, &put);
    let pinned = peer.pinned_cids();
    assert_eq!(named.lines().filter(|cid| pinned.contains(&(*cid).to_string())).count(), values.len());
}

#[test]
#[ignore = "slow: CPU time"]
fn values_that_kubo_has_collected_during_their_upload_are_not_reported_as_pinned() {
    let Some(fold) = Proxied::of(1) else { return };
    let (peer, kubo) = (fold.peer(0), &fold.kubos[0]);
    let part =
        |number: u32| format!("--b\r\nContent-Disposition: form-data; name=\"file\"\r\n\r\n{number}\r\n");
    let (first, rest) = ((0..300).map(part).collect::<String>(), part(300) + "--b--\r\n");
    let mut upload = TcpStream::connect(peer.proxy()).expect("a connection");
    write!(
        upload,
        "POST /api/v0/dag/put?pin=true HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n\
         Content-Type: multipart/form-data; boundary=b\r\nContent-Length: {}\r\n\r\n{first}",
        first.len() + rest.len()
    )
    .expect("sent");
    support::files::becomes(true, || kubo.ok(&["refs", "local"]).lines().count() > 100);
    kubo.ok(&["repo", "gc"]);
    upload.write_all(rest.as_bytes()).expect("sent");
    let mut answer = String::new();
    upload.read_to_string(&mut answer).expect("an answer");
    assert!(answer.contains("not found locally"), "{answer}");
    for cid in peer.pinned_cids() {
        kubo.ok(&["block", "stat", "--offline", &cid]);
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn kubo_pins_a_value_before_the_answer_names_it_and_only_as_long_as_the_cluster_does() {
    for boards in [1, 2] {
        let Some(fold) = Proxied::with(boards, |_, config| {
            config["ipfs_connector"]["ipfshttp"]["pin_timeout"] = "2s".into();
        }) else {
            return;
        };
        let (peer, kubo) = (fold.peer(0), &fold.kubos[0]);
        let leaf = ipfs_fed(peer, &["add", "-Q", "--only-hash", "--cid-version=1"], b"late");
        // The tracker cannot pin these values, since nobody has what they link to.
        let [completed, abandoned] = [leaf.trim(), &cid_of(77)].map(|missing| {
            let value = json!({ "more": { "/": missing } }).to_string();
            ipfs_fed(peer, &["dag", "put", "--pin"], value.as_bytes()).trim().to_owned()
        });
        assert!(kubo.has_pinned(&completed, "direct") && kubo.has_pinned(&abandoned, "direct"), "{boards}");
        peer.wait_status(&abandoned, "pin_error", boards);
        peer.does(&["ipfs", "gc"]);
        for holder in &fold.kubos {
            holder.ok(&["--offline", "block", "stat", &abandoned]);
        }

        peer.does(&["pin", "rm", &abandoned]);
        support::files::becomes(false, || {
            fold.kubos.iter().any(|kubo| kubo.has_pinned(&abandoned, "direct"))
        });
        ipfs_fed(peer, &["block", "put", "--pin"], b"late");
        assert!(kubo.has_pinned(leaf.trim(), "recursive"));
        peer.ctl(&["recover", &completed]);
        peer.wait_status(&completed, "pinned", boards);
        assert!(kubo.has_pinned(&completed, "recursive") && !kubo.has_pinned(&completed, "direct"));
    }
}

#[test]
#[ignore = "slow: waits for the pin's timeout"]
fn a_value_that_waits_for_its_link_does_not_hold_up_a_collection() {
    let Some(fold) = Proxied::with(1, |_, config| {
        config["ipfs_connector"]["ipfshttp"]["pin_timeout"] = "20s".into();
    }) else {
        return;
    };
    let put = |link: &str| {
        let value = json!({ "more": { "/": link.trim() } }).to_string();
        ipfs_fed(fold.peer(0), &["dag", "put", "--pin"], value.as_bytes())
    };
    let inner = put(&cid_of(77));
    let cid = put(&inner);
    for waiting in [&inner, &cid] {
        fold.peer(0).wait_status(waiting.trim(), "pin_error", 1);
    }
    let began = Instant::now();
    fold.peer(0).does(&["ipfs", "gc"]);
    let took = began.elapsed();
    assert!(fold.kubos[0].has_pinned(cid.trim(), "direct"));
    testkit::assert_in_time!(took < Duration::from_secs(20), "the collection took {took:?}");
}

#[test]
#[ignore = "slow: CPU time"]
fn a_damaged_block_below_a_value_does_not_cost_the_others_in_a_collection() {
    let Some(fold) = Proxied::with(1, |_, config| {
        config["ipfs_connector"]["ipfshttp"]["pin_timeout"] = "2s".into();
    }) else {
        return;
    };
    let (peer, kubo, contents) = (fold.peer(0), &fold.kubos[0], [b"rotten block", b"intact block"]);
    let hashes = contents.map(|content| ipfs_fed(peer, &["add", "-Qn", "--cid-version=1"], content));
    let list = json!(hashes.each_ref().map(|cid| json!({ "/": cid.trim() }))).to_string();
    peer.wait_status(ipfs_fed(peer, &["dag", "put", "--pin"], list.as_bytes()).trim(), "pin_error", 1);
    for content in contents {
        ipfs_fed(peer, &["block", "put"], content);
    }
    std::fs::write(support::damage::block_file(kubo, contents[0]), "broken").expect("written");
    peer.ctl(&["ipfs", "gc"]);
    kubo.ok(&["--offline", "block", "stat", hashes[1].trim()]);
}

#[test]
#[ignore = "slow: CPU time"]
fn a_block_that_is_unpinned_while_it_is_queued_leaves_no_pin_in_kubo() {
    let Some(fold) = Proxied::of(1) else { return };
    let (peer, kubo) = (fold.peer(0), &fold.kubos[0]);
    for dead in 1_000..1_400 {
        peer.json("POST", &format!("/pins/{}", cid_of(dead)));
    }
    for content in ["1", "2", "3"] {
        let cid = ipfs_fed(peer, &["dag", "put", "--pin"], content.as_bytes()).trim().to_owned();
        let is_pinned = || ["direct", "recursive"].iter().any(|kind| kubo.has_pinned(&cid, kind));
        assert!(is_pinned());
        peer.json("DELETE", &format!("/pins/{cid}"));
        support::files::becomes(false, is_pinned);
    }
    // Only the pin's status reports what Kubo cannot decode.
    let odd = ipfs_fed(peer, &["block", "put", "--pin", "--cid-codec=eth-block"], b"hello");
    assert!(peer.pinned_cids().contains(&odd.trim().to_owned()));
}

#[test]
#[ignore = "slow: waits for the pin's timeout"]
fn a_put_fails_if_a_collection_on_kubo_outlasts_its_timeout() {
    let Some(fold) = Proxied::with(1, |_, config| {
        config["ipfs_connector"]["ipfshttp"]["pin_timeout"] = "2s".into();
    }) else {
        return;
    };
    let (peer, kubo) = (fold.peer(0), &fold.kubos[0]);
    let port: u16 =
        kubo.api.to_string().rsplit('/').next().and_then(|port| port.parse().ok()).expect("a port");
    let start = |call: &str, rest: &str| {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("a connection");
        write!(stream, "POST /api/v0/{call} HTTP/1.1\r\nHost: 127.0.0.1\r\n{rest}").expect("sent");
        stream
    };
    // The collection waits for this unfinished upload, and every pin for the collection.
    let blocks = || kubo.ok(&["refs", "local"]).lines().count();
    let before = blocks();
    let form = "Content-Type: multipart/form-data; boundary=b\r\nContent-Length: 9000000\r\n\r\n\
                --b\r\nContent-Disposition: form-data; name=\"file\"\r\n\r\n";
    let _upload = start("add?chunker=size-1024", &(form.to_owned() + &"x".repeat(1 << 20)));
    support::files::becomes(true, || blocks() > before);
    let _collection = start("repo/gc", "Content-Length: 0\r\n\r\n");
    let (path, mut number) = (fold.cluster.path("block"), 0);
    wait_for("a put that fails", PATIENCE, || {
        number += 1;
        std::fs::write(&path, number.to_string()).expect("file");
        let output =
            ipfs(peer, &["block", "put", "--pin", path.to_str().expect("UTF-8")]).output().expect("ipfs");
        let words = String::from_utf8_lossy(&output.stderr).into_owned();
        words.contains("but Kubo has not").then_some(()).ok_or(words)
    });
}

#[test]
#[ignore = "slow: CPU time"]
fn the_ipfs_command_works_through_the_proxy() {
    let Some(fold) = Proxied::of(2) else { return };
    let (peer, kubos) = (fold.peer(0), &fold.kubos);
    let dir = holiday(&fold);
    let file = dir.join("readme.txt");
    let (dir, file) = (dir.to_str().expect("UTF-8"), file.to_str().expect("UTF-8"));

    // Content added through the proxy is pinned on both peers, with the same CIDs as in Kubo.
    let added = ipfs_ok(peer, &["add", "-Q", file]).trim().to_string();
    assert_eq!(added, kubos[1].ok(&["add", "-Q", "--only-hash", file]));
    peer.wait_status(&added, "pinned", 2);
    assert!(kubos.iter().all(|k| k.has_pinned(&added, "recursive")));
    let folder = ipfs_ok(peer, &["add", "-r", "-Q", "--progress", dir]).trim().to_string();
    assert_eq!(folder, kubos[1].ok(&["add", "-r", "-Q", "--only-hash", dir]));
    let wrapped = ipfs_ok(peer, &["add", "-w", "-Q", "--cid-version=1", file]).trim().to_string();
    assert_eq!(wrapped, kubos[1].ok(&["add", "-w", "-Q", "--only-hash", "--cid-version=1", file]));
    let listed = ipfs_ok(peer, &["add", "-r", dir]);
    let lines: Vec<&str> = listed.lines().collect();
    assert_eq!(lines.len(), 4, "{listed}");
    assert_eq!(lines[3], format!("added {folder} holiday"));
    let fed = ipfs_fed(peer, &["add", "-q"], b"from standard input");
    peer.wait_status(fed.trim(), "pinned", 2);
    // `--pin=false` and `--only-hash` create no pin.
    let unpinned = ipfs_fed(peer, &["add", "-q", "--pin=false"], b"not pinned");
    let hashed = ipfs_fed(peer, &["add", "-q", "-n"], b"only hashed");
    let before = peer.pinned_cids();
    assert!(![unpinned.trim(), hashed.trim()].iter().any(|c| before.contains(&(*c).to_string())));
    assert_eq!(ipfs_ok(peer, &["cat", unpinned.trim()]), "not pinned");
    for layout in ["--trickle", "--inline"] {
        let hash = ["add", "-Q", "--only-hash", layout, file];
        assert_eq!(ipfs_ok(peer, &hash).trim(), kubos[1].ok(&hash), "{layout}");
    }
    for refused in ["--to-files=/", "--nocopy"] {
        let words = ipfs_fails(peer, &["add", refused, file]);
        assert!(words.contains("omit it"), "{refused}: {words}");
    }

    // Reads are forwarded to Kubo.
    assert_eq!(ipfs_ok(peer, &["cat", &format!("{folder}/readme.txt")]), "hello world\n");
    assert!(ipfs_ok(peer, &["ls", &folder]).contains("beach/"));
    let out = fold.cluster.folder.path().join("out");
    ipfs_ok(peer, &["get", "-o", out.to_str().expect("UTF-8"), &folder]);
    let (photo, copy) =
        (std::fs::read(format!("{dir}/beach/photo.raw")), std::fs::read(out.join("beach/photo.raw")));
    assert!(photo.expect("photo") == copy.expect("copy"), "the photo came back");

    // Pins. Kubo reports indirect pins only after it has pinned the folder.
    peer.wait_status(&folder, "pinned", 2);
    let listed = ipfs_ok(peer, &["pin", "ls", "--stream"]);
    assert_eq!(listed.lines().count(), before.len(), "{listed}");
    assert_eq!(ipfs_ok(peer, &["pin", "ls", "-q", "--type=direct"]), "");
    assert_eq!(last(&ipfs_ok(peer, &["pin", "ls", &format!("/ipfs/{folder}/readme.txt")])), "recursive");
    let beach = last(&ipfs_ok(peer, &["resolve", &format!("/ipfs/{folder}/beach")]));
    let beach = beach.trim_start_matches("/ipfs/");
    assert!(ipfs_ok(peer, &["pin", "ls", beach]).contains(&format!("indirect through {folder}")));
    let pinned =
        ipfs_ok(peer, &["pin", "add", "--progress", "--name=sand", &format!("/ipfs/{folder}/beach")]);
    assert_eq!(pinned, format!("pinned {beach} recursively\n"));
    assert!(
        kubos.iter().all(|k| k.has_pinned(beach, "recursive")),
        "with progress it is there when it says so"
    );
    assert!(ipfs_ok(peer, &["pin", "ls", "--names", beach]).contains("sand"));
    ipfs_ok(peer, &["pin", "add", beach]);
    assert!(
        ipfs_ok(peer, &["pin", "ls", "--names", beach]).contains("sand"),
        "pinning again forgets nothing"
    );
    assert!(
        ipfs_fails(peer, &["pin", "add", "--recursive=false", beach]).contains("already pinned recursively")
    );
    ipfs_ok(peer, &["pin", "add", "--recursive=false", unpinned.trim()]);
    assert_eq!(last(&ipfs_ok(peer, &["pin", "ls", "--type=direct"])), "direct");
    peer.wait_status(unpinned.trim(), "pinned", 2);
    assert!(kubos[0].has_pinned(unpinned.trim(), "direct"));
    ipfs_ok(peer, &["pin", "update", &folder, &wrapped]);
    let now = peer.pinned_cids();
    assert!(now.contains(&wrapped) && !now.contains(&folder), "{now:?}");
    ipfs_ok(peer, &["pin", "update", "--unpin=false", &wrapped, &folder]);
    ipfs_ok(peer, &["pin", "update", &folder, &folder]);
    assert!(peer.pinned_cids().contains(&folder) && peer.pinned_cids().contains(&wrapped));
    ipfs_ok(peer, &["pin", "rm", beach, &wrapped]);
    assert!(ipfs_fails(peer, &["pin", "rm", beach]).contains("pin is not part of the pinset"));

    // DAG nodes and blocks are pinned only with `--pin`.
    let node = ipfs_fed(peer, &["dag", "put", "--pin"], b"{\"a\":[1,2]}").trim().to_string();
    assert_eq!(ipfs_ok(peer, &["dag", "get", &node]).trim(), "{\"a\":[1,2]}");
    let block = last(&ipfs_fed(peer, &["block", "put", "--pin"], b"a block"));
    let loose = last(&ipfs_fed(peer, &["block", "put"], b"a loose block"));
    for cid in [&node, &block] {
        peer.wait_status(cid, "pinned", 2);
    }
    assert!(!peer.pinned_cids().contains(&loose));
    assert_eq!(ipfs_ok(peer, &["block", "get", &loose]), "a loose block");
    assert!(ipfs_ok(peer, &["block", "stat", &block]).contains("Size: 7"));

    // `repo stat` adds up all daemons.
    let sizes: u64 = kubos
        .iter()
        .map(|k| {
            last(k.ok(&["repo", "stat", "--size-only"]).lines().next().expect("RepoSize"))
                .parse::<u64>()
                .expect("a size")
        })
        .sum();
    let told = ipfs_ok(peer, &["repo", "stat", "--size-only"]);
    let told: u64 = last(told.lines().next().expect("RepoSize")).parse().expect("a size");
    assert!(told.abs_diff(sizes) < sizes / 2, "{told} is not about {sizes}");
    let stat: Value = serde_json::from_str(&post(peer.proxy(), "repo/stat").text()).expect("JSON");
    let counted = kubos.iter().map(|k| {
        let stat: Value = serde_json::from_str(&k.ok(&["repo", "stat", "--enc", "json"])).expect("JSON");
        stat["NumObjects"].as_u64().expect("a number")
    });
    assert_eq!(stat["NumObjects"], counted.sum::<u64>(), "{stat}");
    assert_eq!(stat["RepoPath"], kubos[0].folder().to_str().expect("UTF-8"));
    assert!(stat["Version"].as_str().is_some_and(|v| v.starts_with("fs-repo@")), "{stat}");
    assert_eq!(ipfs_ok(peer, &["id", "-f", "<id>"]), kubos[0].id());
    assert_eq!(ipfs_ok(peer, &["version"]), kubos[0].ok(&["version"]) + "\n");
    wait_for("connected daemons", PATIENCE, || {
        let peers = ipfs_ok(peer, &["swarm", "peers"]);
        if peers.contains(&kubos[1].id()) {
            Ok(())
        } else {
            Err(peers)
        }
    });
    assert!(ipfs_ok(peer, &["repo", "gc", "-q"]).contains(&loose), "what nothing pins goes");
    assert_eq!(ipfs_ok(peer, &["cat", &added]), "hello world\n");
}

#[test]
fn an_imported_archive_is_pinned_by_the_cluster() {
    let Some(fold) = Proxied::of(2) else { return };
    let (peer, kubos) = (fold.peer(0), &fold.kubos);
    let dir = holiday(&fold);
    // Build a CAR whose content no daemon has any more.
    let root = kubos[1].ok(&["add", "-r", "-Q", "--pin=false", dir.to_str().expect("UTF-8")]);
    let archive = kubos[1].output(&["dag", "export", "--progress=false", &root]).stdout;
    kubos[1].ok(&["repo", "gc"]);
    let file = fold.cluster.path("holiday.car");
    std::fs::write(&file, &archive).expect("archive");
    let file = file.to_str().expect("UTF-8");
    assert_eq!(ipfs_ok(peer, &["dag", "import", "--pin-roots=false", file]), "");
    assert!(peer.pinned_cids().is_empty(), "who asks for no pin gets none");
    let message = ipfs_ok(peer, &["dag", "import", "--stats", file]);
    let lines: Vec<&str> = message.lines().collect();
    assert_eq!(lines[0], format!("Pinned root\t{root}\tsuccess"), "{message}");
    assert!(lines.len() == 2 && lines[1].starts_with("Imported "), "{message}");
    peer.wait_status(&root, "pinned", 2);
    assert!(kubos.iter().all(|kubo| kubo.has_pinned(&root, "recursive")));
    // Importing it again leaves the existing pin unchanged.
    peer.json("POST", &format!("/pins/{root}?name=summer"));
    ipfs_ok(peer, &["dag", "import", file]);
    assert_eq!(peer.json("GET", &format!("/allocations/{root}"))["name"], "summer");

    // An incomplete DAG is not pinned, because the cluster would search for the rest forever.
    let node = format!("{{\"more\":{{\"/\":\"{}\"}}}}", cid_of(77));
    let half = fold.cluster.path("node.json");
    std::fs::write(&half, node).expect("a file");
    let half = kubos[1].ok(&["dag", "put", half.to_str().expect("UTF-8")]);
    let block = kubos[1].output(&["block", "get", &half]).stdout;
    let cid = half.parse().expect("a CID");
    let archive = [car::header(&[cid]), car::section_head(&cid, block.len()), block].concat();
    let file = fold.cluster.path("half.car");
    std::fs::write(&file, archive).expect("archive");
    let output = ipfs(peer, &["dag", "import", file.to_str().expect("UTF-8")]).output().expect("ipfs");
    let message = [output.stdout, output.stderr].concat();
    let message = String::from_utf8_lossy(&message);
    assert!(message.contains(&half) && message.contains("FAILED"), "{message}");
    assert_eq!(peer.pinned_cids(), [root]);
    // The daemon itself rejects a file that is not a CAR.
    let words = ipfs_fails(peer, &["dag", "import", dir.join("readme.txt").to_str().expect("UTF-8")]);
    assert!(words.contains("EOF"), "{words}");
}

#[test]
#[ignore = "slow: CPU time"]
fn the_archive_of_an_empty_file_is_pinned_but_a_missing_raw_root_is_not() {
    let Some(fold) = Proxied::of(1) else { return };
    let peer = fold.peer(0);
    let import = |root: &str, has_block: bool| {
        let (cid, file) = (root.parse().expect("a CID"), fold.cluster.path("raw.car"));
        let section = if has_block { car::section_head(&cid, 0) } else { Vec::new() };
        std::fs::write(&file, [car::header(&[cid]), section].concat()).expect("archive");
        let output = ipfs(peer, &["dag", "import", file.to_str().expect("UTF-8")]).output().expect("ipfs");
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    };
    let empty = "bafkreihdwdcefgh4dqkjv67uzcmw7ojee6xedzdetojuzjevtenxquvyku";
    assert_eq!(import(empty, true), format!("Pinned root\t{empty}\tsuccess\n"));
    let refusal = import("bafkreifzjut3te2nhyekklss27nh3k72ysco7y32koao5eei66wof36n5e", false);
    assert!(refusal.contains("FAILED") && refusal.contains("not found locally"), "{refusal}");
    assert_eq!(peer.pinned_cids(), [empty]);
    let as_node = "bafybeihdwdcefgh4dqkjv67uzcmw7ojee6xedzdetojuzjevtenxquvyku";
    assert_eq!(import(as_node, true), format!("Pinned root\t{as_node}\tsuccess\n"));
}

#[test]
#[ignore = "slow: CPU time"]
fn a_block_that_kubo_keeps_damaged_is_not_reported_as_pinned() {
    for boards in [1, 2] {
        let Some(fold) = Proxied::of(boards) else { return };
        let (peer, kubo, path) = (fold.peer(0), &fold.kubos[0], fold.cluster.path("block"));
        std::fs::write(&path, "intact").expect("file");
        let put = ["block", "put", "--pin", path.to_str().expect("UTF-8")];
        let cid = kubo.ok(&["block", "put", put[3]]);
        let shards = std::fs::read_dir(kubo.folder().join("blocks")).expect("Kubo's blocks");
        let files = shards.flat_map(|shard| std::fs::read_dir(shard.expect("a shard").path())).flatten();
        let mut paths = files.map(|file| file.expect("a block").path());
        let stored = paths.find(|path| std::fs::read(path).is_ok_and(|data| data == b"intact"));
        std::fs::write(stored.expect("the block"), "broken").expect("damaged");

        let words = ipfs_fails(peer, &put);
        assert!(words.contains("damaged copy") && peer.pinned_cids().is_empty(), "{boards}: {words}");
        kubo.ok(&["block", "rm", &cid]);
        assert_eq!(ipfs_ok(peer, &put).trim(), cid);

        // A hash that pinfold cannot compute is no sign of damage.
        let long = ipfs_ok(peer, &[&put[..], &["--mhtype=blake3", "--mhlen=64"]].concat());
        assert!(peer.pinned_cids().contains(&long.trim().to_owned()), "{boards}");
    }
}

#[test]
fn errors_travel_with_their_text() {
    let Some(fold) = Proxied::with(1, |_, config| {
        config["ipfs_connector"]["ipfshttp"]["pin_timeout"] = "2s".into();
    }) else {
        return;
    };
    let peer = fold.peer(0);
    // With `--progress`, the client learns that the content is unavailable, and why.
    let nobodys = cid_of(4711);
    let words = ipfs_fails(peer, &["pin", "add", "--progress", &nobodys]);
    assert!(words.contains("p0: ") && words.contains("no progress"), "{words}");
    assert!(ipfs_fails(peer, &["cat", "/ipfs/nosuch"]).contains("invalid path"));
    assert!(ipfs_fails(peer, &["pin", "add", "nosuch"]).contains("path does not have enough components"));
    // An upper cluster sees only completed pins, while other clients see the whole pinset.
    let proxy = peer.proxy();
    assert!(post(proxy, "pin/ls").text().contains(&nobodys));
    let above = [("X-Pinfold-Composite".to_string(), "1".to_string())];
    let seen = http::send(proxy, "POST", "/api/v0/pin/ls?stream=true", &above, Some(b"")).expect("an answer");
    assert!(!seen.text().contains(&nobodys), "{}", seen.text());
    let path = format!("/api/v0/pin/ls?arg={nobodys}&stream=true");
    let seen = http::send(proxy, "POST", &path, &above, Some(b"")).expect("an answer");
    assert!(seen.status == 500 && seen.text().contains("is not pinned"), "{seen:?}");
}

#[test]
fn a_daemon_that_is_down_is_said_and_the_proxy_lives() {
    let Some(mut fold) = Proxied::of(1) else { return };
    let cid = ipfs_fed(fold.peer(0), &["add", "-q"], b"before").trim().to_string();
    fold.kubos[0].kill();
    let (peer, proxy) = (fold.peer(0), fold.peer(0).proxy());
    for path in ["id", "version", "cat?arg=x"] {
        let answer = post(proxy, path);
        assert_eq!(answer.status, 502, "{}", answer.text());
        let error: Value = serde_json::from_slice(&answer.body).expect("JSON");
        let words = error["Message"].as_str().expect("a message");
        assert!(words.contains("does not answer") && words.contains("is it running?"), "{words}");
    }
    // Scripts poll this to see whether the proxy is up. Any status will do, but there must be a response.
    let ready = http::send(proxy, "GET", "/api/v0/version", &[], None).expect("an answer");
    assert_eq!(ready.status, 502);
    // Calls that the cluster can answer by itself still work.
    let listed = post(proxy, "pin/ls");
    assert!(listed.status == 200 && listed.text().contains(&cid), "{}", listed.text());
    // Web pages are refused, because the daemon cannot be asked which origins it allows.
    let page = [("Origin".to_string(), "http://127.0.0.1:9095".to_string())];
    assert_eq!(http::send(proxy, "POST", "/api/v0/pin/ls", &page, Some(b"")).expect("answer").status, 403);
    let words = ipfs_fails(peer, &["id"]);
    assert!(words.contains("is it running?"), "{words}");
    fold.kubos[0].run();
    assert_eq!(ipfs_ok(fold.peer(0), &["cat", &cid]), "before");
}

#[test]
fn a_daemon_that_dies_in_the_middle_cuts_the_answer() {
    let Some(mut fold) = Proxied::of(1) else { return };
    let proxy = fold.peer(0).proxy();
    let content = vec![7u8; 64 << 20];
    let cid = fold.kubos[0].add(&content, &["--pin=false"]);
    let mut stream = TcpStream::connect(proxy).expect("connected");
    write!(stream, "POST /api/v0/cat?arg={cid} HTTP/1.1\r\nHost: x\r\n\r\n").expect("asked");
    let mut some = [0; 1 << 16];
    stream.read_exact(&mut some).expect("the beginning");
    fold.kubos[0].kill();
    stream.set_read_timeout(Some(PATIENCE)).expect("a limit");
    let mut rest = Vec::new();
    let _ = stream.read_to_end(&mut rest);
    assert!(!rest.ends_with(b"0\r\n\r\n"), "half a file must not end like a whole one");
    assert_eq!(post(proxy, "pin/ls").status, 200);
}

#[test]
fn a_client_that_goes_away_leaves_no_pin_and_no_leak() {
    let Some(fold) = Proxied::of(1) else { return };
    let (peer, proxy) = (fold.peer(0), fold.peer(0).proxy());
    let big = fold.kubos[0].add(&vec![1u8; 32 << 20], &["--pin=false"]);
    ipfs_fed(peer, &["add", "-q"], b"so that everything is warm");
    let (pins, before) = (peer.pinned_cids(), descriptors(peer));
    let boundary = "x-test-boundary";
    let part = format!(
        "--{boundary}\r\nContent-Disposition: form-data; name=\"file\"; filename=\"f\"\r\n\
         Content-Type: application/octet-stream\r\n\r\n"
    );
    // Abort uploads to the cluster and to the daemon at various points, and abandon downloads.
    for round in 0..4usize {
        for call in ["add", "add?progress=true", "block/put", "block/put?pin=true", "dag/import"] {
            let mut stream = TcpStream::connect(proxy).expect("connected");
            write!(
                stream,
                "POST /api/v0/{call} HTTP/1.1\r\nHost: x\r\nContent-Length: 9999999\r\n\
                 Content-Type: multipart/form-data; boundary={boundary}\r\n\r\n{part}"
            )
            .expect("sent");
            let _ = stream.write_all(&vec![round as u8; round * 300_000]);
        }
        let mut stream = TcpStream::connect(proxy).expect("connected");
        write!(stream, "POST /api/v0/cat?arg={big} HTTP/1.1\r\nHost: x\r\n\r\n").expect("asked");
        let mut some = [0; 4096];
        stream.read_exact(&mut some).expect("the beginning");
    }
    wait_for("no descriptor that stays", PATIENCE, || {
        let now = descriptors(peer);
        // A few idle connections to the daemon are kept.
        if now <= before + 4 {
            Ok(())
        } else {
            Err(format!("{now}, before {before}"))
        }
    });
    assert_eq!(peer.pinned_cids(), pins);
    assert_eq!(post(proxy, "version").status, 200);
}

#[test]
#[ignore = "slow: CPU time"]
fn a_large_file_goes_through_at_constant_memory() {
    const SIZE: u64 = 256 << 20;
    let Some(fold) = Proxied::of(1) else { return };
    let peer = fold.peer(0);
    ipfs_fed(peer, &["add", "-q"], b"so that everything is warm");
    let before = memory(peer, "VmRSS");
    let mut child = ipfs(peer, &["add", "-q", "--pin=false", "--chunker=size-1048576", "--raw-leaves"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("the ipfs executable starts");
    let mut input = child.stdin.take().expect("piped");
    let mut random = 1u64;
    let mut block = vec![0u8; 1 << 20];
    for _ in 0..SIZE >> 20 {
        // Make the blocks differ, because identical ones would be deduplicated.
        for word in block.chunks_exact_mut(8) {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            word.copy_from_slice(&random.to_le_bytes());
        }
        input.write_all(&block).expect("fed");
    }
    drop(input);
    let output = child.wait_with_output().expect("output");
    assert!(output.status.success());
    let cid = last(&String::from_utf8_lossy(&output.stdout));
    // Download it again, with a client that pauses before it reads.
    let mut stream = TcpStream::connect(peer.proxy()).expect("connected");
    write!(stream, "POST /api/v0/cat?arg={cid} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
        .expect("asked");
    std::thread::sleep(Duration::from_millis(500));
    let (mut got, mut buffer) = (0, vec![0; 1 << 20]);
    loop {
        match stream.read(&mut buffer).expect("content") {
            0 => break,
            n => got += n as u64,
        }
    }
    assert!(got > SIZE, "{got} bytes came back");
    let grown = memory(peer, "VmHWM").saturating_sub(before) >> 10;
    assert!(grown < 80, "{grown} MiB more for {} MiB", SIZE >> 20);
}

#[test]
fn a_page_of_the_web_cannot_command_it() {
    let Some(fold) = Proxied::of(1) else { return };
    let (peer, proxy) = (fold.peer(0), fold.peer(0).proxy());
    let cid = ipfs_fed(peer, &["add", "-q"], b"mine").trim().to_string();
    let ask = |method: &str, path: &str, name: &str, value: &str| {
        let headers = [(name.to_string(), value.to_string())];
        http::send(proxy, method, &format!("/api/v0/{path}"), &headers, Some(b"")).expect("an answer")
    };
    for (method, name, value) in [
        ("POST", "Origin", "http://evil.example"),
        ("POST", "Origin", "null"),
        ("GET", "Referer", "http://evil.example/page"),
        ("GET", "Sec-Fetch-Site", "cross-site"),
        ("GET", "User-Agent", "Mozilla/5.0"),
    ] {
        let answer = ask(method, &format!("pin/rm?arg={cid}"), name, value);
        assert_eq!((answer.status, answer.text()), (403, "403 - Forbidden\n".into()), "{name}: {value}");
    }
    assert!(peer.pinned_cids().contains(&cid));
    // An origin that the daemon allows is accepted, and gets the daemon's CORS headers.
    let api = fold.kubos[0].api.to_string();
    let port = api.rsplit('/').next().expect("port");
    let own = format!("http://127.0.0.1:{port}");
    let answer = ask("POST", "pin/ls", "Origin", &own);
    assert_eq!(answer.status, 200, "{}", answer.text());
    assert_eq!(answer.header("Access-Control-Allow-Origin"), Some(own));
}

#[test]
fn its_limits_are_those_of_the_config() {
    let Some(fold) = Proxied::with(1, |_, config| {
        let proxy = &mut config["api"]["ipfsproxy"];
        proxy["read_header_timeout"] = "1s".into();
        proxy["read_timeout"] = "1s".into();
        proxy["idle_timeout"] = "1s".into();
        proxy["write_timeout"] = "1s".into();
        proxy["max_header_bytes"] = 4096.into();
        proxy["extract_headers_extra"] = json!(["Server"]);
    }) else {
        return;
    };
    let proxy = fold.peer(0).proxy();
    // Sends `sent`, and returns how long the connection stayed open and what was received.
    let lives = |sent: &str| {
        // The proxy's timeout starts when the connection opens.
        let begun = Instant::now();
        let mut stream = TcpStream::connect(proxy).expect("connected");
        let written = stream.write_all(sent.as_bytes());
        testkit::assert_in_time!(
            begun.elapsed() < Duration::from_secs(1),
            "sent after {:?}",
            begun.elapsed()
        );
        written.expect("sent");
        stream.set_read_timeout(Some(PATIENCE)).expect("a limit");
        let mut answer = Vec::new();
        let _ = stream.read_to_end(&mut answer);
        (begun.elapsed(), String::from_utf8_lossy(&answer).into_owned())
    };
    let about = |what: &str, took: Duration| {
        assert!(took > Duration::from_millis(700), "{what}: {took:?}");
        testkit::assert_in_time!(took < Duration::from_secs(20), "{what}: {took:?}");
    };
    about("half a head", lives("POST /api/v0/pin/ls HTT").0);
    let (took, answer) = lives("POST /api/v0/version HTTP/1.1\r\nHost: x\r\nContent-Length: 0\r\n\r\n");
    about("an idle connection", took);
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    let (took, answer) = lives("POST /api/v0/add HTTP/1.1\r\nHost: x\r\nContent-Length: 99\r\nContent-Type: multipart/form-data; boundary=b\r\n\r\n--b");
    about("half a body", took);
    assert!(answer.contains("no data received for"), "{answer}");
    let long = "x".repeat(10_000);
    let (_, answer) = lives(&format!("POST /api/v0/version HTTP/1.1\r\nHost: x\r\nX-Long: {long}\r\n\r\n"));
    assert!(answer.starts_with("HTTP/1.1 431"), "{answer}");
    // If a client stops reading a large response, the proxy closes its connection and the daemon's.
    let big = fold.kubos[0].add(&vec![3u8; 32 << 20], &["--pin=false"]);
    let before = descriptors(fold.peer(0));
    let mut stream = TcpStream::connect(proxy).expect("connected");
    write!(stream, "POST /api/v0/cat?arg={big} HTTP/1.1\r\nHost: x\r\n\r\n").expect("asked");
    wait_for("the end of a connection that nobody reads", PATIENCE, || {
        let now = descriptors(fold.peer(0));
        if now <= before {
            Ok(())
        } else {
            Err(format!("{now}, before {before}"))
        }
    });
    // Listing `Server` in `extract_headers_extra` does not replace the proxy's own value.
    let answer = post(proxy, "repo/stat");
    assert!(answer.header("Server").is_some_and(|s| s.starts_with("ipfs-cluster/ipfsproxy/")), "{answer:?}");
}

#[test]
fn it_asks_for_a_password_when_it_is_told_to() {
    let Some(fold) = Proxied::with(1, |_, config| {
        config["api"]["ipfsproxy"]["basic_auth_credentials"] = json!({"ann": "secret"});
        config["api"]["ipfsproxy"]["log_file"] = "proxy.log".into();
    }) else {
        return;
    };
    let (peer, proxy) = (fold.peer(0), fold.peer(0).proxy());
    for path in ["id", "pin/ls"] {
        let answer = post(proxy, path);
        assert_eq!(answer.status, 401, "{}", answer.text());
        assert!(
            answer.header("WWW-Authenticate").is_some() && answer.text().contains("\"Message\""),
            "{answer:?}"
        );
    }
    assert!(ipfs_fails(peer, &["id"]).contains("unauthorized"));
    let known = ["--api-auth", "basic:ann:secret"];
    let id = ipfs_ok(peer, &[&known[..], &["id", "-f", "<id>"]].concat());
    assert_eq!(id, fold.kubos[0].id());
    ipfs_ok(peer, &[&known[..], &["pin", "ls"]].concat());
    // The access log, here a file, records the user.
    wait_for("a line of the access log", PATIENCE, || {
        let lines = std::fs::read_to_string(peer.folder.join("proxy.log")).unwrap_or_default();
        let ours = lines.lines().any(|l| l.contains("- ann [") && l.contains("POST /api/v0/pin/ls"));
        if ours {
            Ok(())
        } else {
            Err(lines)
        }
    });
    assert!(!peer.log().contains("ipfsproxylog"));
}

/// The daemon behind a proxy may listen on a Unix socket.
#[test]
fn a_daemon_on_a_unix_socket_is_reached() {
    let Some(mut kubo) = KuboDaemon::start(None) else { return };
    kubo.kill();
    let socket = kubo.folder().join("api.sock");
    let tcp = kubo.api.to_string();
    kubo.edit(|config| {
        config["Addresses"]["API"] = json!([tcp, format!("/unix{}", socket.display())]);
    });
    kubo.run();
    let cluster = support::cluster::Cluster::with(1, |_, config| {
        proxied::behind(config, &[format!("/unix{}", socket.display())]);
    });
    let peer = &cluster.peers[0];
    let cid = ipfs_fed(peer, &["add", "-q"], b"through a socket").trim().to_string();
    peer.wait_status(&cid, "pinned", 1);
    assert_eq!(ipfs_ok(peer, &["cat", &cid]), "through a socket");
    assert!(peer.log().contains(&proxy_of(peer)), "the address is told at the start");
}
