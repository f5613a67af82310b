//! Unit tests of the codec and the state machine. The golden scripts are in `scripts/`.

use super::codec::{
    MAX_ALLOCATIONS, MAX_CID, MAX_HASH, MAX_METADATA, MAX_METADATA_BYTES, MAX_NAME, MAX_ORIGINS,
};
use super::*;
use crate::store::memory::MemoryState;
use crate::store::{StateStore, Table};
use cid::Cid;
use futures::StreamExt as _;
use libp2p::{Multiaddr, PeerId};
use multihash::Multihash;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::Kind;
use raft::eraftpb::ConfState;
use sha2::{Digest as _, Sha256};
use std::sync::Arc;

mod bytes;

fn hash(name: &str) -> cid::Hash {
    Multihash::wrap(0x12, &Sha256::digest(name)).expect("32 bytes fit")
}

pub(super) fn cid(name: &str) -> Cid {
    Cid::new_v1(0x55, hash(name))
}

fn peer(name: &str) -> PeerId {
    PeerId::from_bytes(&hash(name).to_bytes()).expect("a SHA-256 multihash is a peer id")
}

/// A pin that uses every field but those of requests.
fn full_pin(name: &str) -> Pin {
    Pin {
        cid: cid(name),
        kind: PinType::ClusterDag,
        mode: PinMode::Direct,
        name: format!("naïve {name}"),
        replication_min: 2,
        replication_max: 3,
        allocations: vec![peer("b"), peer("a")],
        metadata: [("k".to_string(), "v".to_string()), (String::new(), "<&>".to_string())].into(),
        expire_at: Timestamp::from_secs(1_800_000_000),
        origins: vec!["/ip4/10.0.0.1/tcp/4001".parse().expect("address")],
        pin_update: Some(Cid::new_v0(hash("old")).expect("v0")),
        shard_size: u64::MAX,
        reference: Some(cid("reference")),
        timestamp: Timestamp::from_secs(1_700_000_000),
        requests: Vec::new(),
        only_requested: false,
    }
}

fn member(id: RaftId, name: &str, role: RaftRole) -> Member {
    let addresses = vec!["/ip4/10.0.0.1/tcp/9096".parse::<Multiaddr>().expect("address")];
    Member {
        raft_id: id,
        peer_id: peer(name),
        name: name.into(),
        addresses,
        role,
        version: String::new(),
        witness: false,
    }
}

fn invitation() -> Invitation {
    let (made, until) = (Timestamp::from_secs(1), Timestamp::from_secs(86_401));
    Invitation { id: 7, made, until, boards: 3, witness: true, guests: Vec::new() }
}

fn guest() -> AdmittedGuest {
    AdmittedGuest { peer: peer("x"), name: "attic".into(), at: Timestamp::from_secs(9) }
}

fn commands() -> Vec<Command> {
    vec![
        Command::Pin(PinChange::Put(Box::new(full_pin("a")))),
        Command::Pin(PinChange::Remove(cid("a"))),
        Command::Pin(PinChange::Expire(cid("a"), Timestamp::from_secs(7))),
        Command::Pin(PinChange::Expire(cid("a"), Timestamp::ZERO)),
        Command::Member(UpdateMember(member(7, "m", RaftRole::Voter))),
        Command::Pin(PinChange::PutMany(vec![full_pin("a"), Pin::new(cid("b"), Timestamp::ZERO)])),
        Command::Pin(PinChange::PutMany(Vec::new())),
        Command::Pin(PinChange::Move(vec![
            Reallocation { cid: cid("a"), from: vec![peer("x"), peer("y")], to: vec![peer("y"), peer("z")] },
            Reallocation { cid: cid("b"), from: Vec::new(), to: vec![peer("x")] },
        ])),
        Command::Pin(PinChange::Move(Vec::new())),
        Command::Trust(TrustChange::Invite(invitation())),
        Command::Trust(TrustChange::Withdraw(7)),
        Command::Trust(TrustChange::Admit(7, guest())),
        Command::Trust(TrustChange::ChangeSecret { from: [1; 32], to: [2; 32] }),
        add("a", request(7, "n", 0), None),
        add("a", request(7, "n", 0), Some(RequestId { cid: cid("b"), id: 0 })),
        end("a", 7),
        replace("a", request(7, "n", 0), None),
        replace("a", request(7, "n", 0), Some(RequestId { cid: cid("b"), id: 0 })),
        Command::Link(LinkChange::Give(link(7, 1))),
        Command::Link(LinkChange::TakeBack(7)),
    ]
}

fn link(id: u64, made: i64) -> ShareLink {
    let (made, until) = (Timestamp::from_secs(made), Timestamp::from_secs(made + 100));
    ShareLink { id, cid: cid("a"), path: "2024/beach.jpg".into(), name: "holiday".into(), made, until }
}

fn request(id: u64, name: &str, seconds: i64) -> PinRequest {
    let created = Timestamp { secs: 1_700_000_000 + seconds, nanos: 123_456_789 };
    let metadata = [("app".to_owned(), name.to_owned())].into();
    PinRequest { id, name: name.into(), metadata, created, replaced: Timestamp::ZERO }
}

/// A command that adds this request, with a pin named after it.
fn add(name: &str, request: PinRequest, instead_of: Option<RequestId>) -> Command {
    let mut pin = Pin::new(cid(name), request.created.trunc());
    (pin.name, pin.metadata) = (request.name.clone(), request.metadata.clone());
    pin.requests = vec![request];
    Command::Request(RequestChange::Add { pin: Box::new(pin), instead_of })
}

/// This pin takes the name of the request, instead of `expected`.
fn replace(name: &str, request: PinRequest, expected: Option<RequestId>) -> Command {
    let Command::Request(RequestChange::Add { pin, .. }) = add(name, request, None) else { unreachable!() };
    Command::Request(RequestChange::Replace { pin, expected, adopted: 1_000 })
}

fn end(name: &str, id: u64) -> Command {
    Command::Request(RequestChange::End(RequestId { cid: cid(name), id }))
}

#[test]
fn a_pin_goes_with_the_last_who_wants_it() {
    let store = Arc::new(MemoryState::new());
    let mut machine = StateMachine::open(store.clone()).expect("open");
    let mut index = 0;
    let mut apply = |command: Command| {
        index += 1;
        let (outcome, events) =
            machine.apply_entry(Applied { index, term: 1 }, &command.encode()).expect("apply");
        machine.verify().expect("the digest goes along");
        (outcome.map(drop).map_err(|error| error.kind()), events)
    };
    let pins = PinReader::new(store);
    let names = |name: &str| {
        let pin = pins.get(&cid(name)).expect("read")?;
        Some((pin.name.clone(), pin.requests.iter().map(|r| r.id).collect::<Vec<_>>(), pin.only_requested))
    };
    let wanted = |name: &str, ids: &[u64], only| Some((name.to_owned(), ids.to_vec(), only));

    assert_eq!(apply(add("a", request(1, "one", 0), None)).0, Ok(()));
    assert_eq!(apply(add("a", request(2, "two", 1), None)).0, Ok(()));
    // A repeat within ten minutes is the same request; a later one is new.
    assert_eq!(apply(add("a", request(3, "two", 600), None)).0, Ok(()));
    assert_eq!(names("a"), wanted("one", &[1, 2], true));
    assert_eq!(apply(add("a", request(4, "two", 602), None)).0, Ok(()));
    assert_eq!(names("a"), wanted("one", &[1, 2, 4], true));

    // Neither a plain pin nor its expiry affects the requests.
    let owned = Pin {
        name: "own".into(),
        expire_at: Timestamp::from_secs(1_800_000_000),
        ..Pin::new(cid("a"), Timestamp::ZERO)
    };
    assert_eq!(apply(Command::Pin(PinChange::Put(Box::new(owned.clone())))).0, Ok(()));
    assert_eq!(names("a"), wanted("own", &[1, 2, 4], false));
    let (_, events) = apply(end("a", 1));
    assert!(matches!(&events[..], [Event::Moved(pin)] if pin.name == "own"), "{events:?}");
    assert_eq!(apply(Command::Pin(PinChange::Expire(cid("a"), owned.expire_at))).0, Ok(()));
    assert_eq!(names("a"), wanted("two", &[2, 4], true));
    assert!(pins.get(&cid("a")).expect("read").expect("a pin").expire_at.is_zero());

    // Replacing a request that has ended creates nothing.
    let ended = Some(RequestId { cid: cid("a"), id: 1 });
    assert_eq!(apply(add("b", request(5, "new", 0), ended)).0, Err(Kind::NotFound));
    assert_eq!((names("b"), apply(end("a", 0)).0), (None, Err(Kind::NotFound)));
    assert_eq!(apply(end("a", 2)).0, Ok(()));
    let last = Some(RequestId { cid: cid("a"), id: 4 });
    let (_, events) = apply(add("b", request(5, "new", 0), last));
    assert!(matches!(&events[..], [Event::Pinned(_), Event::Unpinned(_)]), "{events:?}");
    assert_eq!((names("a"), names("b")), (None, wanted("new", &[5], true)));

    // An unpin ends all requests.
    assert_eq!(apply(Command::Pin(PinChange::Remove(cid("b")))).0, Ok(()));
    assert_eq!(names("b"), None);
    for id in 1..=MAX_REQUESTS as u64 {
        assert_eq!(apply(add("c", request(id, &id.to_string(), 0), None)).0, Ok(()));
    }
    assert_eq!(apply(add("c", request(99, "one more", 0), None)).0, Err(Kind::Conflict));
}

#[test]
fn a_name_has_one_pin_and_those_before_it_stay() {
    let store = Arc::new(MemoryState::new());
    let mut machine = StateMachine::open(store.clone()).expect("open");
    let mut index = 0;
    let mut apply = |command: Command| {
        index += 1;
        let (outcome, _) = machine.apply_entry(Applied { index, term: 1 }, &command.encode()).expect("apply");
        machine.verify().expect("the digest goes along");
        outcome.map(drop).map_err(|error| error.kind())
    };
    let pins = PinReader::new(store.clone());
    // Which requests have the name, and which had it.
    let versions = |name: &str| {
        let pin = pins.get(&cid(name)).expect("read")?;
        Some(pin.requests.iter().map(|known| (known.id, known.is_replaced())).collect::<Vec<_>>())
    };
    let at = |name: &str, id| Some(RequestId { cid: cid(name), id });
    let has = |name| holder(&*store, name).expect("read");

    // A plain pin with the name becomes its first version.
    assert_eq!(
        apply(Command::Pin(PinChange::Put(Box::new(Pin { name: "n".into(), ..full_pin("a") })))),
        Ok(())
    );
    assert_eq!(apply(replace("b", request(1, "n", 0), at("c", 0))), Err(Kind::Conflict), "there is no c");
    assert_eq!(apply(replace("b", request(1, "other", 0), at("a", 0))), Err(Kind::Conflict), "another name");
    assert_eq!(apply(replace("b", request(1, "n", 0), at("a", 0))), Ok(()));
    assert_eq!(
        (has("n"), versions("a"), versions("b")),
        (at("b", 1), Some(vec![(1_000, true)]), Some(vec![(1, false)]))
    );

    // Of two concurrent replacements one gets a conflict, but a retry succeeds.
    assert_eq!(apply(replace("c", request(2, "n", 1), at("b", 1))), Ok(()));
    assert_eq!(apply(replace("d", request(3, "n", 2), at("b", 1))), Err(Kind::Conflict));
    assert_eq!(apply(replace("d", request(3, "n", 2), None)), Err(Kind::Conflict));
    let stale = apply(replace("b", request(3, "n", 2), at("b", 1)));
    assert_eq!(stale, Err(Kind::Conflict), "who puts back what he saw is told, too");
    assert_eq!(apply(replace("c", request(4, "n", 2), at("b", 1))), Ok(()));
    assert_eq!((has("n"), versions("c"), versions("d")), (at("c", 2), Some(vec![(2, false)]), None));

    // An older version becomes current again within the retry window.
    assert_eq!(apply(replace("b", request(5, "n", 3), at("c", 2))), Ok(()));
    assert_eq!(
        (has("n"), versions("b"), versions("c")),
        (at("b", 5), Some(vec![(5, false)]), Some(vec![(2, true)]))
    );

    // Replacing a plain pin with the same content turns it into a request.
    assert_eq!(
        apply(Command::Pin(PinChange::Put(Box::new(Pin { name: "s".into(), ..full_pin("e") })))),
        Ok(())
    );
    assert_eq!(apply(replace("e", request(8, "s", 4), at("e", 0))), Ok(()));
    assert_eq!((has("s"), versions("e")), (at("e", 8), Some(vec![(8, false)])));
    assert_eq!(apply(Command::Pin(PinChange::Remove(cid("e")))), Ok(()));

    // Versions of different names are independent, even if they have the same content.
    assert_eq!(apply(replace("c", request(6, "m", 4), None)), Ok(()));
    assert_eq!(apply(end("c", 2)), Ok(()));
    assert_eq!((has("m"), versions("c")), (at("c", 6), Some(vec![(6, false)])));

    // A name is freed whether its pin is removed or its request ends.
    assert_eq!(apply(Command::Pin(PinChange::Remove(cid("b")))), Ok(()));
    assert_eq!(apply(end("c", 6)), Ok(()));
    assert_eq!((has("n"), has("m"), versions("c")), (None, None, None));
    assert_eq!(apply(replace("d", request(7, "n", 5), None)), Ok(()));
    let names = store
        .scan(Table::Meta, None, 100)
        .expect("rows")
        .into_iter()
        .filter(|(key, _)| Command::is_one_of_many(key));
    assert_eq!(names.count(), 1, "rows of names that nothing has go with their pins");
}

#[test]
#[ignore = "slow: CPU time"]
fn links_end_by_time_and_by_hand() {
    let store = Arc::new(MemoryState::new());
    let mut machine = StateMachine::open(store.clone()).expect("open");
    let mut index = 0;
    let mut apply = |change: LinkChange| {
        index += 1;
        let command = Command::Link(change).encode();
        let (outcome, _) = machine.apply_entry(Applied { index, term: 1 }, &command).expect("apply");
        machine.verify().expect("the digest goes along");
        outcome.map(drop).map_err(|error| error.kind())
    };
    let known = || links(&*store).expect("read").iter().map(|link| link.id).collect::<Vec<_>>();
    assert_eq!(apply(LinkChange::Give(link(1, 0))), Ok(()));
    assert_eq!(apply(LinkChange::Give(link(2, 50))), Ok(()));
    assert_eq!(links(&*store).expect("read")[0], link(1, 0));
    assert_eq!(apply(LinkChange::Give(link(3, 100))), Ok(()));
    assert_eq!(known(), [2, 3], "the first had ended by then");
    assert_eq!(
        (apply(LinkChange::TakeBack(2)), apply(LinkChange::TakeBack(2))),
        (Ok(()), Err(Kind::NotFound))
    );
    assert_eq!(known(), [3]);
    for id in 4..=1_002 {
        assert_eq!(apply(LinkChange::Give(link(id, 110))), Ok(()));
    }
    assert_eq!(apply(LinkChange::Give(link(1_003, 110))), Err(Kind::Conflict), "too many");
    let endless = ShareLink { until: Timestamp::ZERO, ..link(9, 0) };
    assert!(Command::Link(LinkChange::Give(endless)).check().is_err());
}

#[test]
fn a_witness_has_a_record_of_its_own_and_everybody_else_keeps_the_old_ones() {
    let plain = member(7, "ana", RaftRole::Voter);
    let told = Member { version: "0.2.0".into(), ..plain.clone() };
    let witness = Member { witness: true, ..told.clone() };
    let young = Member { witness: true, ..plain.clone() };
    for (member, format, needs) in [
        (&plain, 1, version::FIRST),
        (&told, 2, version::MEMBER_VERSIONS),
        (&witness, 3, version::WITNESS),
        (&young, 3, version::WITNESS),
    ] {
        let record = member.encode();
        assert_eq!(record[0], format, "{member:?}");
        assert_eq!(Member::decode(&record).unwrap(), *member);
        let command = Command::Member(UpdateMember(member.clone()));
        assert_eq!((command.encode()[0], command.needs(), member.needs()), (format, needs, needs));
        assert_eq!(Command::decode(&command.encode()).unwrap(), command);
        for cut in 0..record.len() {
            assert!(Member::decode(&record[..cut]).is_err());
        }
    }
    // An unknown format must be refused as newer, never misread.
    let newer = [vec![99], witness.encode()[1..].to_vec()].concat();
    assert_eq!(Member::decode(&newer).unwrap_err().kind(), Kind::Version);
    assert_eq!(Command::decode(&newer).unwrap_err().kind(), Kind::Version);
}

#[test]
fn everything_comes_back_as_it_was() {
    for command in commands() {
        assert_eq!(Command::decode(&command.encode()).expect("decode"), command);
    }
    let asked = Pin { requests: vec![request(1, "n", 0)], ..full_pin("a") };
    assert_eq!((Pin::decode(&asked.encode()).expect("decode"), asked.encode()[0]), (asked, 5));
    for pin in [full_pin("a"), Pin::new(cid("b"), Timestamp::ZERO)] {
        assert_eq!((Pin::decode(&pin.encode()).expect("decode"), pin.encode()[0]), (pin.clone(), 1));
        let outcome = Outcome::Pin(Box::new(pin));
        assert_eq!(Outcome::decode(&outcome.encode()).expect("decode"), outcome);
    }
    for outcome in [Outcome::Done, Outcome::Moved(0), Outcome::Moved(1_000)] {
        assert_eq!(Outcome::decode(&outcome.encode()).expect("decode"), outcome);
    }
    let member = member(u64::MAX, "m", RaftRole::Learner);
    assert_eq!(Member::decode(&member.encode()).expect("decode"), member);
}

#[test]
fn a_file_brings_back_every_field_of_a_pin() {
    let pin = Pin { requests: vec![request(7, "n", 0)], only_requested: true, ..full_pin("a") };
    let line = serde_json::to_vec(&pin.to_json()).expect("JSON");
    let mut reader = transfer::import(&line[..], transfer::ImportOptions::default());
    assert_eq!(reader.next().expect("a pin").expect("read"), pin);
    assert!(reader.into_report().unknown_fields.is_empty());
}

#[test]
fn times_are_stored_in_whole_seconds() {
    let mut pin = full_pin("a");
    pin.timestamp.nanos = 5;
    pin.expire_at.nanos = 999_999_999;
    assert_eq!(Pin::decode(&pin.encode()).expect("decode"), pin.as_stored());
}

#[test]
fn no_bytes_make_the_decoders_panic() {
    // A fixed seed keeps failures reproducible.
    let mut seed: u64 = 0x9e37_79b9_7f4a_7c15;
    let mut random = move || {
        seed ^= seed << 13;
        seed ^= seed >> 7;
        seed ^= seed << 17;
        seed
    };
    let feed = |bytes: &[u8]| {
        let _ = Command::decode(bytes);
        let _ = Pin::decode(bytes);
        let _ = Member::decode(bytes);
        let _ = Outcome::decode(bytes);
    };
    let mut samples: Vec<Vec<u8>> = commands().iter().map(Command::encode).collect();
    samples.extend([
        full_pin("a").encode(),
        Pin { only_requested: true, ..full_pin("a") }.encode(),
        member(7, "m", RaftRole::Voter).encode(),
    ]);
    for sample in &samples {
        for end in 0..sample.len() {
            feed(&sample[..end]);
            assert!(Command::decode(&sample[..end]).is_err(), "cut at {end}");
        }
        for _ in 0..2_000 {
            let mut bytes = sample.clone();
            for _ in 0..=random() % 4 {
                let at = (random() % bytes.len() as u64) as usize;
                bytes[at] = random() as u8;
            }
            feed(&bytes);
        }
    }
    for _ in 0..5_000 {
        let mut bytes: Vec<u8> = (0..random() % 200).map(|_| random() as u8).collect();
        if let Some(first) = bytes.first_mut() {
            *first = 1 + *first % 5;
        }
        feed(&bytes);
    }
    // A length prefix larger than the input must not be trusted.
    feed(&[1, 4, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1]);
}

#[test]
fn a_newer_command_stops_the_peer_and_a_broken_one_does_not() {
    let mut bytes = Command::Pin(PinChange::Remove(cid("a"))).encode();
    bytes[0] = 25;
    let error = Command::decode(&bytes).expect_err("newer");
    assert_eq!(error.kind(), Kind::Version);
    assert!(!error.kind().is_deterministic());
    assert!(error.message().contains("written by a newer pinfold"), "{error}");
    for broken in [&[][..], &[0], &[1], &[1, 99], b"garbage"] {
        let error = Command::decode(broken).expect_err("broken");
        // Text begins with a byte that looks like a version of the far future.
        let expected = if broken == b"garbage" { Kind::Version } else { Kind::Invalid };
        assert_eq!(error.kind(), expected, "{error}");
    }
    assert_eq!(Command::decode(&vec![1; Command::MAX_BYTES + 1]).expect_err("big").kind(), Kind::TooLarge);
    assert_eq!(Pin::decode(&[1, 2, 3]).expect_err("broken").kind(), Kind::Corrupt);
}

#[test]
fn limits_are_kept_on_both_sides() {
    let ok = Pin::new(cid("a"), Timestamp::ZERO);
    let with = |change: &dyn Fn(&mut Pin)| {
        let mut pin = ok.clone();
        change(&mut pin);
        pin
    };
    let inline = |size: usize| Cid::new_v1(0x55, cid::Hash::wrap(0, &vec![7; size]).expect("short enough"));
    assert!(inline(MAX_HASH).encoded_len() <= MAX_CID);
    let address: Multiaddr = "/ip4/10.0.0.1/tcp/1".parse().expect("address");
    for (what, pin) in [
        ("name", with(&|p| p.name = "x".repeat(MAX_NAME + 1))),
        (
            "metadata",
            with(&|p| p.metadata = (0..=MAX_METADATA).map(|n| (n.to_string(), String::new())).collect()),
        ),
        ("metadata", with(&|p| p.metadata = [("k".into(), "x".repeat(MAX_METADATA_BYTES))].into())),
        ("allocation", with(&|p| p.allocations = vec![peer("a"); MAX_ALLOCATIONS + 1])),
        ("origin", with(&|p| p.origins = vec![address.clone(); MAX_ORIGINS + 1])),
        ("inside a CID", with(&|p| p.cid = inline(MAX_HASH + 1))),
        (
            "has a hash of",
            with(&|p| p.cid = Cid::new_v1(0x55, cid::Hash::wrap(0x1e, &[7; MAX_HASH + 1]).unwrap())),
        ),
        ("inside a CID", with(&|p| p.pin_update = Some(inline(MAX_HASH + 1)))),
        ("replication factor", with(&|p| p.replication_min = 0)),
        ("replication factor", with(&|p| p.replication_max = -2)),
    ] {
        let command = Command::Pin(PinChange::Put(Box::new(pin)));
        for error in [command.check().expect_err(what), Command::decode(&command.encode()).expect_err(what)] {
            assert_eq!(error.kind(), Kind::Invalid);
            assert!(error.message().contains(what), "{error}");
        }
    }
    let many = Command::Pin(PinChange::PutMany(vec![ok; Command::MAX_BATCH + 1]));
    assert_eq!(many.check().expect_err("batch").kind(), Kind::Invalid);
    assert!(Command::decode(&many.encode()).is_err());
}

#[test]
fn a_member_s_name_and_addresses_are_cut_and_not_refused() {
    let mut big = member(1, "m", RaftRole::Voter);
    big.name = "é".repeat(200);
    big.addresses = (0..40).map(|n| format!("/ip4/10.0.0.{n}/tcp/1").parse().expect("address")).collect();
    let read = Member::decode(&big.encode()).expect("decode");
    assert_eq!(read.name, "é".repeat(127), "255 bytes, cut between characters");
    assert_eq!(read.addresses, big.addresses[..Member::MAX_ADDRESSES]);

    let store = Arc::new(MemoryState::new());
    let mut machine = StateMachine::open(store.clone()).expect("open");
    let at = Applied { index: 1, term: 1 };
    machine.apply_members(at, &[MemberChange::Put(big)], &ConfState::default()).expect("apply");
    let reopened = StateMachine::open(store).expect("open");
    assert_eq!(machine.members(), reopened.members());
}

#[test]
fn only_the_last_removed_ids_are_remembered() {
    let mut machine = StateMachine::open(Arc::new(MemoryState::new())).expect("open");
    let conf = ConfState::default();
    let count = MAX_REMOVED as u64 + 10;
    for id in 1..=count {
        let at = Applied { index: id, term: 1 };
        machine.apply_members(at, &[MemberChange::Remove(id)], &conf).expect("apply");
    }
    assert!(machine.is_removed(count) && machine.is_removed(11) && !machine.is_removed(10));
}

#[test]
fn a_disk_error_is_the_outer_one_and_nothing_is_applied() {
    let store = Arc::new(MemoryState::new());
    let mut machine = StateMachine::open(store.clone()).expect("open");
    let before = machine.digest();
    store.set_failing(true);
    let at = Applied { index: 1, term: 1 };
    let pin = Command::Pin(PinChange::Put(Box::new(full_pin("a"))));
    assert_eq!(machine.apply(at, Some(pin.clone())).expect_err("disk").kind(), Kind::Io);
    assert!(machine
        .apply_members(at, &[MemberChange::Put(member(1, "m", RaftRole::Voter))], &ConfState::default())
        .is_err());
    assert_eq!((machine.digest(), machine.members(), machine.applied().index), (before, Vec::new(), 0));
    store.set_failing(false);
    machine.apply(at, Some(pin)).expect("the disk is back").0.expect("pin");
    machine.verify().expect("digest");
}

#[test]
fn an_entry_is_never_applied_twice() {
    let mut machine = StateMachine::open(Arc::new(MemoryState::new())).expect("open");
    let at = Applied { index: 5, term: 1 };
    machine.apply(at, None).expect("first").0.expect("done");
    assert_eq!(machine.apply(at, None).expect_err("second").kind(), Kind::Internal);
}

#[test]
fn an_entry_that_cannot_be_read_stops_the_peer_before_it_skips_what_others_apply() {
    let mut machine = StateMachine::open(Arc::new(MemoryState::new())).expect("open");
    let at = |index| Applied { index, term: 1 };
    machine.apply_entry(at(1), &[]).expect("empty").0.expect("done");
    let error = machine.apply_entry(at(2), &[1, 77]).expect_err("no command");
    assert!(error.message().starts_with("log entry 2: "), "{error}");
    assert_eq!(machine.apply_entry(at(2), &[200, 1]).expect_err("newer").kind(), Kind::Version);
    assert_eq!(machine.applied(), at(1), "the entry waits for a program that can read it");
}

#[test]
fn damage_shows_in_the_digest() {
    let store = Arc::new(MemoryState::new());
    let mut machine = StateMachine::open(store.clone()).expect("open");
    machine
        .apply(Applied { index: 1, term: 1 }, Some(Command::Pin(PinChange::Put(Box::new(full_pin("a"))))))
        .expect("apply")
        .0
        .expect("pin");
    machine.verify().expect("whole");
    let mut other = full_pin("a");
    other.name.push('!');
    let writes = vec![(Table::Pins, other.cid.to_bytes(), Some(other.encode()))];
    store.write(crate::store::WriteBatch::new(writes, None)).expect("write");
    assert_eq!(machine.verify().expect_err("damaged").kind(), Kind::Corrupt);
}

#[test]
fn lists_and_streams_cross_pages() {
    let store: Arc<dyn StateStore> = Arc::new(MemoryState::new());
    let mut machine = StateMachine::open(store.clone()).expect("open");
    let count = 2 * PAGE + 1;
    let all: Vec<Pin> = (0..count).map(|n| Pin::new(cid(&n.to_string()), Timestamp::ZERO)).collect();
    for (n, slice) in all.chunks(Command::MAX_BATCH).enumerate() {
        let at = Applied { index: n as u64 + 1, term: 1 };
        machine
            .apply(at, Some(Command::Pin(PinChange::PutMany(slice.to_vec()))))
            .expect("apply")
            .0
            .expect("pins");
    }
    let pins = PinReader::new(store);
    assert_eq!(pins.count(), count as u64);
    let mut expected: Vec<_> = all.iter().map(|p| p.cid.to_bytes()).collect();
    expected.sort();
    let listed: Vec<_> = pins.iter().map(|p| p.expect("pin").cid.to_bytes()).collect();
    assert_eq!(listed, expected);
    let streamed: Vec<_> = pinfold_base::runtime::block_on(pins.stream().collect());
    assert_eq!(streamed.len(), count);
    assert_eq!(streamed.last().map(|p| p.as_ref().expect("pin").cid.to_bytes()), expected.last().cloned());
    assert_eq!(pins.get(&all[7].cid).expect("get").as_ref(), Some(&all[7]));
    assert_eq!(pins.get(&cid("none")).expect("get"), None);
}
