//! Who may join a cluster: invitations and how they end, changing the secret while running, and stolen
//! boards.

use crate::support;

use data_encoding::{BASE64URL_NOPAD, HEXLOWER};
use pinfold_cluster::{GuestReply, GuestRequest};
use pinfold_config::{InviteToken, JoinCredential};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use support::cluster::{cid_of, ok, pinfold, Cluster, Peer, PATIENCE};
use support::files::becomes;
use support::http::send;
use support::wait_for;

fn invite(peer: &Peer, flags: &[&str]) -> String {
    ok(peer.ctl(&[&["invite"], flags].concat())).trim().to_owned()
}

fn secret(peer: &Peer) -> String {
    peer.config()["cluster"]["secret"].as_str().expect("a secret").to_owned()
}

/// Runs `join --once` with the token on standard input.
fn join(peer: &Peer, token: &str, flags: &[&str]) -> Output {
    let mut join = pinfold();
    join.args(["-c", peer.path(), "join", "--once"]).args(flags);
    let mut join = join
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("join starts");
    writeln!(join.stdin.take().expect("pipe"), "{token}").expect("told");
    join.wait_with_output().expect("it ends")
}

fn refused(output: &Output, words: &str) {
    let message = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(3), "{message}");
    assert!(message.contains(words), "\"{words}\" is not in: {message}");
}

#[test]
#[ignore = "slow: long waits"]
fn an_invitation_is_good_for_those_who_were_meant_and_says_who_came() {
    let cluster = Cluster::of(1);
    let host = &cluster.peers[0];
    let token = invite(host, &[]);
    let bytes = BASE64URL_NOPAD.decode(token.strip_prefix("pinfold1:").expect("a token").as_bytes());
    let own = HEXLOWER.decode(secret(host).as_bytes()).expect("hex");
    assert!(!bytes.expect("base64").windows(32).any(|part| part == own), "the token has the secret in it");

    let mut attic = Peer::fresh(cluster.path("attic"));
    ok(join(&attic, &token, &[]));
    attic.take_free_ports();
    assert_eq!(secret(&attic), secret(host));
    assert!(!attic.folder.join("joining.json").exists());
    // A service may be restarted with the token that it originally joined with.
    attic.start(&["join", &token]);
    attic.wait_members(2);
    let cellar = Peer::fresh(cluster.path("cellar"));
    refused(&join(&cellar, &token, &[]), "was already used, by");
    let list = ok(host.ctl(&["invite", "ls"]));
    assert!(list.contains("| ended\n") && list.contains(&format!("({}) joined ", attic.id())), "{list}");

    let witness = invite(host, &["--witness", "--for", "1h"]);
    refused(&join(&cellar, &witness, &[]), "is for a witness");
    let list = ok(host.ctl(&["invite", "ls"]));
    let id = list.lines().find(|line| line.contains("open for 1 witness")).expect("open").split(' ').next();
    ok(host.ctl(&["invite", "rm", id.expect("an id")]));
    refused(&join(&cellar, &witness, &["--witness"]), "does not accept this invitation");
    // That works even after the cluster secret has changed.
    let old = secret(host);
    ok(host.ctl(&["change-secret"]));
    wait_for("the new secret", PATIENCE, || {
        let new = secret(host);
        (new != old && secret(&attic) == new).then_some(()).ok_or(new)
    });
    assert!(attic.stop().0.success());
    attic.take_free_ports();
    attic.start(&["join", &token]);
    attic.wait_members(2);
    let short = invite(host, &["--for", "1s"]);
    std::thread::sleep(Duration::from_secs(2));
    refused(&join(&cellar, &short, &[]), "has expired");
    assert!(!cellar.folder.join("service.json").exists(), "who was refused has no configuration");
    ok(join(&cellar, &invite(host, &["--boards", "3"]), &[]));
}

#[test]
fn a_board_in_wrong_hands_is_out_and_those_that_were_off_come_back() {
    let mut cluster = Cluster::of(4);
    let old = secret(&cluster.peers[0]);
    let leaked = invite(&cluster.peers[0], &["--boards", "9"]);
    let stolen = cluster.peers[3].id();
    cluster.peers[3].kill();

    let written = AtomicU64::new(0);
    std::thread::scope(|scope| {
        let removal = scope.spawn(|| {
            let message = ok(cluster.peers[0].ctl(&["peers", "rm", "--stolen", &stolen]));
            assert_eq!(message, "");
            let after = written.load(Ordering::Relaxed);
            wait_for("writes that go on", PATIENCE, || {
                let now = written.load(Ordering::Relaxed);
                (now > after + 20).then_some(()).ok_or_else(|| now.to_string())
            });
        });
        while !removal.is_finished() {
            let next = written.load(Ordering::Relaxed);
            cluster.peers[1].json("POST", &format!("/pins/{}", cid_of(next)));
            written.store(next + 1, Ordering::Relaxed);
        }
    });
    let new = wait_for("the same new secret everywhere", PATIENCE, || {
        let all: Vec<String> = cluster.peers[..3].iter().map(secret).collect();
        let same = all.iter().all(|one| *one == all[0] && *one != old);
        same.then(|| all[0].clone()).ok_or_else(|| all.join(" "))
    });
    let all = written.load(Ordering::Relaxed) as usize;
    for peer in &cluster.peers[..3] {
        peer.wait_members(3);
        wait_for("every write", PATIENCE, || {
            let here = peer.pinned_cids().len();
            (here == all).then_some(()).ok_or_else(|| format!("{here} of {all}"))
        });
    }

    // The stolen board's secret and the leaked invitation no longer grant access.
    cluster.peers[3].spawn(&["daemon"]);
    wait_for("the stolen board at the door", PATIENCE, || {
        let log = cluster.peers[0].log() + &cluster.peers[1].log() + &cluster.peers[2].log();
        log.contains("has an old secret of this cluster and is no longer a member").then_some(()).ok_or(log)
    });
    let eve = Peer::fresh(cluster.path("eve"));
    refused(&join(&eve, &leaked, &[]), "does not accept this invitation");

    // Change the secret twice while a board is off, so that it returns two secrets behind.
    assert!(cluster.peers[2].stop().0.success());
    ok(cluster.peers[0].ctl(&["change-secret"]));
    ok(cluster.peers[1].ctl(&["change-secret"]));
    assert_eq!(secret(&cluster.peers[2]), new);
    cluster.peers[2].start(&["daemon"]);
    wait_for("the newest secret", PATIENCE, || {
        let all: Vec<String> = cluster.peers[..3].iter().map(secret).collect();
        let same = all.iter().all(|one| *one == all[0] && *one != new);
        same.then_some(()).ok_or_else(|| all.join(" "))
    });
    // The IPFS nodes are still connected: peers can fetch content that they do not hold.
    let file = cluster.path("letter");
    std::fs::write(&file, "keep me").expect("written");
    let add = ["add", "-Q", file.to_str().expect("UTF-8"), "--local", "--rmin", "1", "--rmax", "1", "--wait"];
    let cid = ok(cluster.peers[0].ctl(&add)).trim().to_owned();
    for peer in &cluster.peers[1..3] {
        wait_for("content from a neighbour", PATIENCE, || {
            let read = peer.ctl(&["cat", &cid]);
            (read.stdout == b"keep me")
                .then_some(())
                .ok_or_else(|| String::from_utf8_lossy(&read.stderr).into())
        });
    }
    assert_eq!(cluster.peers[0].json("GET", "/id")["cluster_peers"].as_array().map(Vec::len), Some(3));
}

#[test]
#[ignore = "slow: long waits"]
fn a_board_that_missed_a_removal_serves_the_members_that_it_knows_until_it_learns_of_it() {
    let (stale, thief) = (3, 4);
    let mut cluster = Cluster::with(5, |n, config| {
        // These two start without a majority. On the others, the same limit would apply to the removal.
        if n >= stale {
            config["consensus"]["raft"]["wait_for_leader_timeout"] = "2s".into();
        }
        config["api"]["gateway"]["retrieval_timeout"] = "3s".into();
    });
    let file = cluster.path("letter");
    std::fs::write(&file, "keep me").expect("written");
    let (file, holder) = (file.to_str().expect("UTF-8"), cluster.peers[stale].id());
    let add = ["add", "-Q", file, "--allocations", &holder, "--rmin", "1", "--rmax", "1", "--wait"];
    let path = format!("/ipfs/{}", ok(cluster.peers[stale].ctl(&add)).trim());
    let read = |peer: &Peer| send(peer.gateway(), "GET", &path, &[], None).expect("an answer").status;
    cluster.peers[stale..].iter_mut().for_each(|peer| assert!(peer.stop().0.success()));
    cluster.leader();
    ok(cluster.peers[0].ctl(&["peers", "rm", "--stolen", &cluster.peers[thief].id()]));
    cluster.peers[..stale].iter_mut().for_each(Peer::kill);

    cluster.peers[stale..].iter_mut().for_each(|peer| peer.start(&["daemon"]));
    becomes((200, 200), || (read(&cluster.peers[stale]), read(&cluster.peers[thief])));

    // The old secret alone is not enough.
    let mut stranger = Peer::init(cluster.path("stranger"), "stranger", &secret(&cluster.peers[stale]));
    stranger.edit(|config| config["api"]["gateway"]["retrieval_timeout"] = "3s".into());
    stranger.start(&["daemon"]);
    let address = cluster.peers[stale].json("GET", "/id")["ipfs"]["addresses"][0].take();
    let connect = format!("/api/v0/swarm/connect?arg={}", address.as_str().expect("an address"));
    assert_eq!(send(stranger.proxy(), "POST", &connect, &[], None).expect("an answer").status, 200);
    assert_eq!(read(&stranger), 504);

    cluster.peers[..stale].iter_mut().for_each(|peer| peer.spawn(&["daemon"]));
    cluster.peers[..stale].iter_mut().for_each(Peer::wait_ready);
    wait_for("the content on a member", PATIENCE, || match read(&cluster.peers[0]) {
        200 => Ok(()),
        status => Err(status.to_string()),
    });
    // The stolen board may have stopped by now, because it has learnt of its removal too.
    let stolen_gateway = cluster.peers[thief].gateway();
    becomes(false, || send(stolen_gateway, "GET", &path, &[], None).is_ok_and(|answer| answer.status == 200));
}

#[test]
fn without_a_majority_a_board_that_restarts_serves_its_neighbour() {
    let mut cluster = Cluster::of(4);
    let (file, holder) = (cluster.local("letters", &[("ann", "keep me")]), cluster.peers[0].id());
    cluster.peers[0].does(&["add", &file, "--allocations", &holder, "--rmin", "1", "--rmax", "1", "--wait"]);
    becomes(["letters"], || cluster.peers[1].names(""));
    cluster.peers[2..].iter_mut().for_each(Peer::kill);
    cluster.peers[0].stop();
    cluster.peers[0].spawn(&["daemon"]);
    becomes(b"keep me", || cluster.peers[1].ctl(&["cat", "letters/ann"]).stdout);
}

#[test]
fn a_new_secret_is_in_the_durable_state_before_it_is_in_the_file() {
    let mut cluster = Cluster::of(1);
    let peer = &mut cluster.peers[0];
    let old = secret(peer);
    ok(peer.ctl(&["change-secret"]));
    let new = wait_for("the new secret in service.json", PATIENCE, || {
        Some(secret(peer)).filter(|now| *now != old).ok_or_else(|| "it has the old one".to_owned())
    });
    peer.kill();
    let (_log, state) = pinfold_state::store::open(&peer.folder.join("raft")).expect("stores");
    let known = pinfold_state::secrets(&state).expect("readable").expect("the state knows of the change");
    assert_eq!([known.former[0], known.present].map(|key| HEXLOWER.encode(&key)), [old, new]);
}

#[test]
fn a_join_that_fails_on_its_own_machine_leaves_the_invitation_unused() {
    let cluster = Cluster::of(1);
    let token = invite(&cluster.peers[0], &[]);
    let other_secret = "77".repeat(32);
    let mut used = Peer::init(cluster.path("used"), "used", &other_secret);
    used.start(&["daemon"]);
    used.json("POST", &format!("/pins/{}", cid_of(1)));
    used.stop();
    let output = join(&used, &token, &[]);
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.code() == Some(5)
            && message.contains("belongs to another cluster")
            && message.contains("-c FOLDER"),
        "{message}"
    );
    let blocked = Peer::init(cluster.path("blocked"), "blocked", &other_secret);
    let _taken = std::net::TcpListener::bind(blocked.rest()).expect("its port");
    assert_eq!(join(&blocked, &token, &[]).status.code(), Some(11), "its port is taken");
    let mut overridden = Peer::fresh(cluster.path("overridden"));
    overridden.spawn_with(&["join", &token], |command| _ = command.env("CLUSTER_SECRET", &other_secret));
    assert_eq!(overridden.wait_end().0.code(), Some(5), "{}", overridden.log());

    let never_ran = Peer::init(cluster.path("new"), "new", &other_secret);
    ok(join(&never_ran, &token, &[]));
    assert_eq!(secret(&never_ran), secret(&cluster.peers[0]));
}

#[test]
fn a_dead_token_is_refused_without_waiting_for_boards_that_do_not_answer() {
    let mut cluster = Cluster::of(3);
    let token = invite(&cluster.peers[0], &[]);
    ok(cluster.peers[0].ctl(&["change-secret"]));
    let late = Peer::fresh(cluster.path("late"));
    cluster.peers[0].kill();
    refused(&join(&late, &token, &[]), "does not accept this invitation");
    cluster.peers[1].signal("STOP");
    let began = std::time::Instant::now();
    refused(&join(&late, &token, &[]), "does not accept this invitation");
    testkit::assert_in_time!(began.elapsed() < Duration::from_secs(25), "{:?}", began.elapsed());
}

#[test]
fn a_witness_has_no_key_to_the_content() {
    let cluster = Cluster::of(2);
    let key = |peer: &Peer| ok(peer.ctl(&["swarm-key", "--show"]));
    let (host, derived) = (&cluster.peers[0], key(&cluster.peers[0]));
    let token = invite(host, &["--witness"]);
    let mut witness = Peer::fresh(cluster.path("witness"));
    ok(join(&witness, &token, &["--witness"]));
    witness.take_free_ports();
    let own = wait_for("another key on both boards", PATIENCE, || {
        let keys = [key(host), key(&cluster.peers[1])];
        (keys[0] == keys[1] && keys[0] != derived).then(|| keys[0].clone()).ok_or_else(|| keys.join(" "))
    });
    witness.start(&["daemon"]);
    witness.wait_members(3);
    // A running peer has temporary files, which may be gone by the time they are read.
    assert!(witness.stop().0.success());
    let bytes = HEXLOWER.decode(own.lines().last().expect("a key").as_bytes()).expect("hex");
    let text = own.lines().last().expect("a key").as_bytes();
    for file in files(&witness.folder) {
        let content = std::fs::read(&file).expect("its owner reads it");
        let has = |words: &[u8]| content.windows(words.len()).any(|part| part == words);
        assert!(!has(&bytes) && !has(text), "{} has the key in it", file.display());
    }
    // A peer that was invited as a witness cannot give up that role through its configuration.
    witness.edit(|config| config["consensus"]["raft"]["witness"] = false.into());
    witness.spawn(&["daemon"]);
    let (ended, _) = witness.wait_end();
    let log = witness.log();
    assert!(ended.code() == Some(5) && log.contains("was invited as a witness"), "{ended} {log}");

    // A board that was invited to hold content gets the key and can read.
    let mut attic = Peer::fresh(cluster.path("attic"));
    ok(join(&attic, &invite(host, &[]), &[]));
    attic.take_free_ports();
    attic.start(&["daemon"]);
    wait_for("the key on a new board", PATIENCE, || {
        let here = key(&attic);
        (here == own).then_some(()).ok_or(here)
    });
    let file = cluster.path("letter");
    std::fs::write(&file, "keep me").expect("written");
    let add = ["add", "-Q", file.to_str().expect("UTF-8"), "--local", "--rmin", "1", "--rmax", "1", "--wait"];
    let cid = ok(host.ctl(&add)).trim().to_owned();
    wait_for("content from a neighbour", PATIENCE, || {
        let read = attic.ctl(&["cat", &cid]);
        (read.stdout == b"keep me").then_some(()).ok_or_else(|| String::from_utf8_lossy(&read.stderr).into())
    });
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an entry").path());
    let (folders, mut all): (Vec<PathBuf>, Vec<PathBuf>) = entries.partition(|path| path.is_dir());
    all.retain(|path| path.is_file());
    all.extend(folders.iter().flat_map(|folder| files(folder)));
    all
}

#[test]
fn a_token_of_the_time_before_invitations_still_opens() {
    let cluster = Cluster::of(1);
    let host = &cluster.peers[0];
    let mut invitation = InviteToken::parse(&invite(host, &[])).expect("a token");
    let own = HEXLOWER.decode(secret(host).as_bytes()).expect("hex");
    invitation.credential =
        JoinCredential::Secret(pinfold_config::Secret::new(own.try_into().expect("32 bytes")));
    let token = invitation.to_token().expect("a token");
    let mut attic = Peer::fresh(cluster.path("attic"));
    attic.start(&["join", &token]);
    let before = secret(host);
    ok(host.ctl(&["change-secret"]));
    wait_for("another secret", PATIENCE, || {
        (secret(host) != before && secret(host) == secret(&attic)).then_some(()).ok_or_else(|| secret(host))
    });
    let late = Peer::fresh(cluster.path("late"));
    let output = join(&late, &token, &[]);
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && message.contains("join it with a new token"), "{message}");
}

#[test]
fn a_guest_that_claims_to_have_the_secret_learns_it_only_by_using_up_an_invitation() {
    let cluster = Cluster::of(1);
    let host = &cluster.peers[0];
    let address = host.address().parse().expect("an address");
    let request =
        GuestRequest { release: pinfold_base::VERSION.into(), name: "guest".into(), witness: false };
    let request = postcard::to_stdvec(&(request, GuestRequest::HAS_SECRET)).expect("bytes");
    let zone = ["--zone", "cottage"];
    for (flags, is_revoked, learns) in
        [(&[][..], false, false), (&[], true, false), (&zone, true, false), (&zone, false, true)]
    {
        let token = InviteToken::parse(&invite(host, flags)).expect("a token");
        let JoinCredential::Invitation { id, key } = &token.credential else { panic!("an invitation") };
        if is_revoked {
            host.does(&["invite", "rm", &format!("{id:016x}")]);
        }
        let guest = libp2p::identity::Keypair::generate_ed25519();
        let reply = pinfold_base::runtime::block_on(pinfold_net::guest::ask(&address, &guest, key, &request))
            .and_then(|bytes| postcard::from_bytes(&bytes).expect("a reply"));
        let has_learnt = reply.is_ok_and(|reply: GuestReply| HEXLOWER.encode(&reply.secret) == secret(host));
        assert_eq!(has_learnt, learns, "{flags:?}, revoked: {is_revoked}");
    }
}
