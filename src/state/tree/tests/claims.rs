//! The rules from cluster version 10 on.

use super::*;
use crate::public::PublicChange;
use crate::tree::rows::Row;
use crate::{version, LinkChange, PinRequest, RaiseVersion, RequestChange, RequestId, ShareLink};
use libp2p::PeerId;
use testkit::dice::Dice;

fn world() -> World {
    let mut world = World::new();
    world.command(Command::Version(RaiseVersion(version::CLAIMS))).expect("accepted");
    world
}

fn peer(n: u64) -> PeerId {
    PeerId::from_bytes(&[0, 1, n as u8]).expect("an id")
}

fn held(content: &str, holders: &[u64]) -> Pin {
    let copies = holders.len() as i32;
    Pin {
        replication_min: copies,
        replication_max: copies,
        allocations: holders.iter().map(|n| peer(*n)).collect(),
        ..pin(content)
    }
}

fn added(id: EntryId) -> Op {
    Op::Claim(id, Claim::Added(Box::default()))
}

fn record(world: &World, content: &str) -> Option<Pin> {
    PinReader::new(world.tree.0.clone()).get(&cid(content)).expect("readable")
}

/// Every command and operation that came with claims, in an order in which all are accepted.
pub(crate) fn every_kind() -> [Command; 3] {
    let [t, u, v] = ["claimed", "successor", "folder"].map(|content| StoredCid(cid(content)));
    let metadata = [(pinfold_base::types::PUBLIC_KEY.to_owned(), "true".to_owned())].into();
    let full = AddedClaim {
        name: "n".into(),
        metadata,
        expires: Some(9),
        copies: Some(ReplicationFactors(1, 2)),
        is_presumed: false,
    };
    let ops = vec![
        Op::Keep(held("claimed", &[2]).encode()),
        keep("successor"),
        keep("folder"),
        file(120, ROOT, "claimed", "claimed"),
        file(121, ROOT, "claimed", "claimed"),
        file(122, ROOT, "part", "claimed"),
        added(120),
        added(121),
        Op::Repin { id: 120, from: Box::default(), to: Box::new(full) },
        Op::End(120, ClaimEnd::Expiry(8)),
        Op::End(121, ClaimEnd::Unpin),
        Op::Rekeep(122, Some(v)),
        Op::Set(122, EntrySetting::MinBoards(Some(2))),
        Op::Rebundle {
            keeper: v,
            from: Box::new(Bundle::only(v.0)),
            to: Box::new(Bundle { next: Some(u), ..Bundle::only(v.0) }),
            review: None,
        },
        Op::Recount {
            cid: t,
            factors: ReplicationFactors(2, 2),
            holders: vec![peer(3).to_bytes()],
            review: Some(vec![1]),
        },
        Op::Adopt { cid: u, request: 0, is_replaced: false },
        Op::Note { note: LeaderNote::Ages, from: None, to: Some(vec![1]) },
    ];
    [
        Command::Version(RaiseVersion(version::CLAIMS)),
        Command::Pin(PinChange::Claim(vec![held("claimed", &[1]), pin("successor")])),
        Command::Tree(TreeChange { at: 7, ops }),
    ]
}

/// The same for a link that becomes an entry, and a folder whose pin is split.
pub(crate) fn link_and_split() -> [Command; 3] {
    let t = StoredCid(cid("linked"));
    let link = ShareLink {
        id: 123,
        cid: t.0,
        path: "p".into(),
        name: "n".into(),
        made: Timestamp::from_secs(1),
        until: Timestamp::from_secs(2),
    };
    let linked = Entry::new(link.id, "l", EntryKind::Pinned { path: "p".into(), name: "n".into() }, 1);
    let whole = StoredCid(cid("whole"));
    let added_folder = Entry::new(124, "whole", EntryKind::Folder(Folder::default()), 1);
    let ops = vec![
        Op::AdoptLink(link.id),
        keep("linked"),
        Op::put(LINKED, Entry { keeper: Some(t), ..linked }, true).expect("a name"),
        keep("whole"),
        Op::put(ROOT, Entry { keeper: Some(whole), ..added_folder }, true).expect("a name"),
        Op::Split(whole),
    ];
    [
        Command::Version(RaiseVersion(version::CLAIMS)),
        Command::Link(LinkChange::Give(link)),
        Command::Tree(TreeChange { at: 8, ops }),
    ]
}

/// The same for the operations that mend claims and drop a copy.
pub(crate) fn checks() -> [Command; 3] {
    let whole = StoredCid(cid("whole"));
    let files = vec![
        Op::Keep(held("whole", &[1, 2]).encode()),
        file(125, ROOT, "part", "whole"),
        file(126, ROOT, "rest", "whole"),
    ];
    let ops = vec![
        Op::Check,
        Op::PinOwn { id: 125, kept_by: Some(whole), record: Some(held("part", &[1, 2]).encode()) },
        Op::DropCopy {
            cid: StoredCid(cid("part")),
            board: peer(1).to_bytes(),
            verified: vec![peer(2).to_bytes()],
        },
    ];
    [
        Command::Version(RaiseVersion(version::CLAIM_CHECKS)),
        Command::Tree(TreeChange { at: 9, ops: files }),
        Command::Tree(TreeChange { at: 9, ops }),
    ]
}

fn checking_world() -> World {
    let mut world = World::new();
    world.command(Command::Version(RaiseVersion(version::CLAIM_CHECKS))).expect("accepted");
    world
}

#[test]
fn an_entry_gets_its_own_pin_only_if_it_is_as_the_leader_saw_it() {
    let mut world = checking_world();
    world.apply([keep("whole"), keep("gone"), file(20, ROOT, "a", "whole"), file(21, ROOT, "b", "whole")]);
    world.apply([keep("c"), file(22, ROOT, "c", "c"), added(22), Op::End(22, ClaimEnd::Unpin)]);
    world.apply([Op::Discard(first(21))]);
    let own = |id, kept_by: Option<&str>, content| Op::PinOwn {
        id,
        kept_by: kept_by.map(|keeper| StoredCid(cid(keeper))),
        record: Some(pin(content).encode()),
    };
    world.apply([own(20, None, "a"), own(20, Some("gone"), "a"), own(20, Some("whole"), "b")]);
    world.apply([own(21, Some("whole"), "b"), own(22, None, "c"), own(23, None, "d")]);
    assert_eq!(["a", "b", "c", "d"].map(|content| world.has(content)), [false; 4]);
    world.apply([own(20, Some("whole"), "a"), Op::Purge]);
    assert_eq!((world.node(20).own_pin(), world.has("a"), world.has("whole")), (Some(cid("a")), true, false));
}

#[test]
fn a_copy_is_dropped_only_while_those_who_verified_theirs_hold_the_pin() {
    let mut world = checking_world();
    world.apply([Op::Keep(held("a", &[1, 2, 3]).encode()), file(20, ROOT, "a", "a")]);
    let dropped = |world: &mut World, board, verified: &[u64]| {
        let verified = verified.iter().map(|n| peer(*n).to_bytes()).collect();
        world.apply([Op::DropCopy { cid: StoredCid(cid("a")), board: peer(board).to_bytes(), verified }]);
        record(world, "a").map(|pin| (pin.replication_min, pin.allocations.len()))
    };
    for verified in [&[][..], &[1], &[2, 4]] {
        assert_eq!(dropped(&mut world, 1, verified), Some((3, 3)), "{verified:?}");
    }
    assert_eq!(dropped(&mut world, 1, &[2]), Some((2, 2)));
    world.pin(PinChange::Claim(vec![held("a", &[2, 3])]));
    assert_eq!(dropped(&mut world, 2, &[3]), Some((2, 2)), "a plain pin needs it");
}

#[test]
fn an_entry_is_a_claim_however_it_came_to_a_pin_with_other_claims() {
    for (mut world, stays) in [(checking_world(), true), (world(), false)] {
        let request = PinRequest { id: 1, ..PinRequest::own(&pin("a")) };
        let requested = Box::new(Pin { requests: vec![request], ..held("a", &[1, 2]) });
        world.pin(PinChange::Claim(vec![held("a", &[1])]));
        world
            .command(Command::Request(RequestChange::Add { pin: requested, instead_of: None }))
            .expect("accepted");
        world.apply([file(20, ROOT, "a", "a")]);
        // Bypass the fixture's audit, which fails under the rules of earlier versions.
        let at = Applied { index: world.machine.applied().index + 1, term: 1 };
        let unpin = Command::Pin(PinChange::Remove(cid("a"))).encode();
        world.machine.apply_entry(at, &unpin).expect("the peer goes on").0.expect("accepted");
        assert_eq!(world.has("a"), stays);
    }
}

#[test]
fn judging_a_mark_costs_the_same_however_many_files_have_the_content() {
    struct Counted<'t>(&'t Tree, std::cell::Cell<usize>);
    impl Lookup for Counted<'_> {
        fn row(&self, key: &[u8]) -> pinfold_base::Result<Option<Vec<u8>>> {
            self.1.set(self.1.get() + 1);
            self.0.row(key)
        }
        fn rows_after(&self, prefix: &[u8], key: &[u8], limit: usize) -> pinfold_base::Result<Vec<Row>> {
            self.0.rows_after(prefix, key, limit).inspect(|rows| self.1.set(self.1.get() + rows.len()))
        }
    }
    let reads = [50, 200].map(|files| {
        let mut world = world();
        world.apply(
            [keep("a"), folder(20, ROOT), Op::Set(20, private())]
                .into_iter()
                .chain((0..files).map(|n| file(21 + n, 20, "a", "a"))),
        );
        let counted = Counted(&world.tree, 0.into());
        assert_eq!(inherits_mark(&counted, record(&world, "a").as_ref()), Ok(true));
        counted.1.get()
    });
    assert!(reads[0] > 0 && reads[0] == reads[1], "{reads:?}");
}

#[test]
fn the_upgrade_that_separates_private_files_asks_for_a_review() {
    let mut world = world();
    for (to, asks) in [(version::SOURCE_IDENTITIES, false), (version::HIDDEN_GARBAGE, true)] {
        world.command(Command::Version(RaiseVersion(to))).expect("accepted");
        assert_eq!(world.tree.note(LeaderNote::Review).expect("readable").is_some(), asks, "{to}");
    }
}

#[test]
fn a_review_that_has_not_seen_a_file_lowers_and_releases_nothing() {
    let mut world = world();
    world.apply([Op::Keep(held("a", &[1, 2, 3]).encode()), file(20, ROOT, "part", "a"), Op::Review]);
    let review = world.tree.note(LeaderNote::Review).expect("readable");
    let a = StoredCid(cid("a"));
    let recount =
        |review| Op::Recount { cid: a, factors: ReplicationFactors(1, 1), holders: Vec::new(), review };
    let from = Box::new(Bundle::only(a.0));
    let to = Box::new(Bundle { next: Some(StoredCid(cid("rest"))), ..Bundle::only(a.0) });
    let prune =
        |review| [Op::Rebundle { keeper: a, from: from.clone(), to: to.clone(), review }, keep("rest")];
    let again = |id| [Op::Keep(held("a", &[1, 2, 3]).encode()), file(id, ROOT, "a", "a")];

    world.apply(again(21));
    world.apply([recount(review.clone())]);
    assert_eq!(record(&world, "a").map(|pin| pin.factors()), Some(ReplicationFactors(3, 3)));
    assert_eq!(world.try_to(prune(review)), Err(Kind::Conflict));

    let review = world.tree.note(LeaderNote::Review).expect("readable");
    world.apply([recount(review.clone())].into_iter().chain(prune(review)));
    assert_eq!(
        record(&world, "a").map(|pin| (pin.factors(), pin.allocations.len())),
        Some((ReplicationFactors(1, 1), 3))
    );
    assert!(world.has("rest"));
    world.apply(again(22));
    assert!(!world.has("rest"), "the new file needs all of the content");
}

#[test]
fn the_files_of_a_pruned_pin_get_no_saved_mark_by_its_cid() {
    let mut world = world();
    world.pin(PinChange::Claim(vec![pin("whole")]));
    world.apply([keep("whole"), file(20, ROOT, "part", "whole")]);
    let marking = |world: &World| crate::tree::saved_marks::marking_files(&cid("whole"), false, &world.tree);
    assert!(marking(&world).expect("readable").is_some());
    let [from, to] = ["whole", "rest"].map(|content| Box::new(Bundle::only(cid(content))));
    world.apply([keep("rest"), Op::Rebundle { keeper: StoredCid(cid("whole")), from, to, review: None }]);
    assert!(world.has("whole") && marking(&world).expect("readable").is_none());
}

#[test]
fn a_conversion_is_refused_once_its_name_has_been_replaced() {
    let mut world = world();
    let replace = |content, id, expected| {
        let request = PinRequest {
            id,
            name: "doc".into(),
            created: Timestamp::from_secs(id as i64),
            ..PinRequest::own(&pin(content))
        };
        let pin = Box::new(Pin { requests: vec![request], ..pin(content) });
        Command::Request(RequestChange::Replace { pin, expected, adopted: 99 })
    };
    world.command(replace("old", 1, None)).expect("accepted");
    world.command(replace("new", 2, Some(RequestId { cid: cid("old"), id: 1 }))).expect("accepted");
    let convert = |is_replaced| {
        [file(20, ROOT, "old", "old"), Op::Adopt { cid: StoredCid(cid("old")), request: 1, is_replaced }]
    };
    assert_eq!(world.try_to(convert(false)), Err(Kind::Conflict));
    world.apply(convert(true));
}

#[test]
fn no_command_about_pins_removes_or_weakens_an_ordinary_file() {
    for seed in 0..40 {
        let mut dice = Dice::of(seed);
        let mut below = |n: u64| dice.number() % n;
        let mut world = world();
        // The copies that each ordinary file came with.
        let mut ordinary = Vec::new();
        for id in 20..80 {
            let content = ["a", "b"][below(2) as usize];
            let stored = StoredCid(cid(content));
            let holders: Vec<u64> = (below(4)..).take(1 + below(3) as usize).collect();
            let pin = Pin { expire_at: Timestamp::from_secs(9), ..held(content, &holders) };
            let request = PinRequest { id: 1 + below(2), name: id.to_string(), ..PinRequest::own(&pin) };
            let any = 20 + below(id - 19);
            let tree = |ops| Command::Tree(TreeChange { at: 7, ops });
            let put = vec![Op::Keep(pin.encode()), file(id, ROOT, content, content)];
            let command = match below(11) {
                0 => {
                    ordinary.push((id, content, pin.factors()));
                    tree(put)
                }
                1 => tree([put, vec![added(id)]].concat()),
                2 => Command::Pin(PinChange::Claim(vec![pin])),
                3 => Command::Pin(PinChange::Remove(stored.0)),
                4 => Command::Pin(PinChange::Expire(stored.0, pin.expire_at)),
                5 => Command::Request(RequestChange::Add {
                    pin: Box::new(Pin { requests: vec![request], ..pin }),
                    instead_of: None,
                }),
                6 => Command::Request(RequestChange::End(RequestId { cid: stored.0, id: below(3) })),
                7 => tree(vec![Op::End(
                    any,
                    [ClaimEnd::Unpin, ClaimEnd::Removal, ClaimEnd::Expiry(9)][below(3) as usize],
                )]),
                8 => tree(vec![Op::Repin {
                    id: any,
                    from: Box::default(),
                    to: Box::new(AddedClaim::of(&pin)),
                }]),
                9 => tree(vec![Op::Erase(stored)]),
                _ => Command::Public(PublicChange::MarkPin(stored, below(2) == 0)),
            };
            let before = record(&world, content).map(|pin| pin.allocations).unwrap_or_default();
            let _ = world.command(command.clone());
            let after = record(&world, content);
            let context = format!("seed {seed}, {command:?}: {after:?}");
            if let Some(pin) = &after {
                assert!(before.iter().all(|holder| pin.allocations.contains(holder)), "{context}");
                assert!(!pin.is_only_filed() || world.tree.needs(&stored.0) == Ok(true), "{context}");
            }
            for (id, _, copies) in ordinary.iter().filter(|(_, of, _)| *of == content) {
                assert_eq!(world.node(*id).folder, ROOT, "{context}");
                assert!(
                    after.as_ref().is_some_and(|pin| pin.factors().highest(*copies) == pin.factors()),
                    "{context}"
                );
            }
        }
    }
}

#[test]
fn a_pin_that_is_half_split_records_that_it_holds_a_private_file() {
    for (is_private, speaks, is_noted) in [
        (true, version::DEEPENED_PINS, true),
        (false, version::DEEPENED_PINS, false),
        (true, version::SPLIT_MARKS, false),
    ] {
        let mut world = World::new();
        world.command(Command::Version(RaiseVersion(speaks))).expect("accepted");
        world.apply([keep("whole"), folder(20, ROOT), folder(21, ROOT), file(22, 20, "common", "whole")]);
        world.apply(is_private.then(|| Op::Set(21, private())));
        let last = 30 + Command::MAX_BATCH as u64;
        world.apply((30..last).map(|id| file(id, 20, "common", "whole")));
        world.apply([file(last, 21, "other", "whole")]);
        world.apply([Op::Split(StoredCid(cid("whole")))]);
        assert!(world.has("whole"));
        assert_eq!(deleted_files::are_in(&world.tree, &cid("whole")), Ok(is_noted));
    }
}
