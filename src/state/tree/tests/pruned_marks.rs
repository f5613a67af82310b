//! The private mark of a folder's files, while other pins of that folder take over.

use super::*;
use crate::public::PublicChange;
use crate::{version, PinRequest, RaiseVersion, RequestChange};

const VERSIONS: [(u16, Option<bool>); 2] =
    [(version::PRUNED_MARKS - 1, None), (version::PRUNED_MARKS, Some(false))];

fn rebundle(from: Bundle, to: Bundle) -> Op {
    Op::Rebundle { keeper: StoredCid(cid("whole")), from: Box::new(from), to: Box::new(to), review: None }
}

fn pruning() -> Bundle {
    Bundle { next: Some(StoredCid(cid("rest"))), ..Bundle::only(cid("whole")) }
}

/// A file whose pin `whole` is about to be replaced by `rest`.
fn about_to_prune(speaks: u16) -> World {
    let mut world = World::new();
    world.command(Command::Version(RaiseVersion(speaks))).expect("accepted");
    world.apply([keep("whole"), file(20, ROOT, "part", "whole")]);
    world.apply([rebundle(Bundle::only(cid("whole")), pruning()), keep("rest")]);
    world
}

fn mark_private(world: &mut World, content: &str) {
    world.command(Command::Public(PublicChange::MarkPin(StoredCid(cid(content)), false))).expect("accepted");
}

fn mark(world: &World, content: &str) -> Option<bool> {
    PinReader::new(world.tree.0.clone()).get(&cid(content)).expect("readable").expect("pinned").mark()
}

#[test]
fn a_private_mark_reaches_the_pin_that_is_about_to_take_over() {
    for (speaks, expected) in VERSIONS {
        let mut world = about_to_prune(speaks);
        mark_private(&mut world, "whole");
        assert_eq!(mark(&world, "rest"), expected, "version {speaks}");
    }
}

#[test]
fn a_pruned_pin_that_the_leader_has_made_without_the_mark_gets_it_when_it_takes_over() {
    for (speaks, expected) in VERSIONS {
        let mut world = World::new();
        world.command(Command::Version(RaiseVersion(speaks))).expect("accepted");
        world.apply([keep("whole"), file(20, ROOT, "part", "whole")]);
        mark_private(&mut world, "whole");
        world.apply([rebundle(Bundle::only(cid("whole")), pruning()), keep("rest")]);
        world.apply([rebundle(pruning(), Bundle::only(cid("rest")))]);
        assert_eq!(mark(&world, "rest"), expected, "version {speaks}");
    }
}

#[test]
fn the_files_of_a_pruned_pin_keep_their_mark_when_the_whole_folder_is_added_again() {
    for (speaks, expected) in VERSIONS {
        for is_private in [true, false] {
            let mut world = pruned(speaks, is_private);
            world.apply([keep("whole"), file(21, ROOT, "again", "whole")]);
            assert_eq!(mark(&world, "whole"), expected.filter(|_| is_private), "version {speaks}");
        }
    }
}

fn pruned(speaks: u16, is_private: bool) -> World {
    let mut world = about_to_prune(speaks);
    world.apply([rebundle(pruning(), Bundle::only(cid("rest")))]);
    assert!(!world.has("whole"));
    if is_private {
        mark_private(&mut world, "rest");
    }
    world
}

fn plain_pin(mark: Option<bool>) -> Command {
    let mut pin = pin("whole");
    pin.set_mark(mark);
    Command::Pin(PinChange::Claim(vec![pin]))
}

fn request(id: u64) -> Command {
    let mut pin = pin("whole");
    pin.requests = vec![PinRequest { id, name: id.to_string(), ..PinRequest::own(&pin) }];
    Command::Request(RequestChange::Add { pin: Box::new(pin), instead_of: None })
}

#[test]
fn a_pin_or_request_of_a_pruned_folder_gets_the_private_mark_of_its_files() {
    for (speaks, expected) in [(version::REPINNED_MARKS - 1, None), (version::REPINNED_MARKS, Some(false))] {
        for claim in [plain_pin(None), request(1)] {
            for is_private in [true, false] {
                let mut world = pruned(speaks, is_private);
                world.command(claim.clone()).expect("accepted");
                assert_eq!(mark(&world, "whole"), expected.filter(|_| is_private), "version {speaks}");
            }
            // The first claim has no mark, since the files had none yet.
            let mut world = pruned(speaks, false);
            world.command(request(2)).expect("accepted");
            mark_private(&mut world, "rest");
            world.command(claim).expect("accepted");
            assert_eq!(mark(&world, "whole"), expected, "version {speaks}");
        }
    }
}

#[test]
fn a_public_pin_of_a_pruned_private_folder_stays_public_until_it_ends() {
    let mut world = pruned(version::REPINNED_MARKS, true);
    for claim in [plain_pin(Some(true)), plain_pin(None), request(1)] {
        world.command(claim).expect("accepted");
        assert_eq!(mark(&world, "whole"), Some(true));
    }
    let plain = crate::RequestId { cid: cid("whole"), id: 0 };
    world.command(Command::Request(RequestChange::End(plain))).expect("accepted");
    assert_eq!(mark(&world, "whole"), Some(false));
}

#[test]
fn a_pin_without_room_for_the_mark_is_refused() {
    let metadata = (0..crate::codec::MAX_METADATA).map(|key| (key.to_string(), String::new())).collect();
    let full = Pin { metadata, ..pin("whole") };
    let upload = [Op::Keep(full.encode()), file(21, ROOT, "again", "whole")];
    assert_eq!(pruned(version::PRUNED_MARKS, true).try_to(upload), Err(Kind::Invalid));
    let claim = Command::Pin(PinChange::Claim(vec![full]));
    assert!(!claim.is_never_refused());
    assert_eq!(pruned(version::REPINNED_MARKS, true).command(claim), Err(Kind::Invalid));
}

/// A folder that was added as `whole` to the top-level folder 30, and whose file has got a pin of its own.
fn split(speaks: u16, is_marked: bool) -> World {
    let mut world = World::new();
    world.command(Command::Version(RaiseVersion(speaks))).expect("accepted");
    let empty = Entry::new(31, "added", EntryKind::Folder(Folder::default()), 3);
    let added = Op::put(30, Entry { keeper: Some(StoredCid(cid("whole"))), ..empty }, false).expect("a name");
    world.apply([keep("whole"), folder(30, ROOT), added, file(20, 31, "part", "whole")]);
    if is_marked {
        mark_private(&mut world, "whole");
    }
    world.apply([Op::Split(StoredCid(cid("whole")))]);
    assert!(!world.has("whole"));
    world
}

fn upload() -> Command {
    Command::Tree(TreeChange { at: 7, ops: vec![keep("whole"), file(21, ROOT, "again", "whole")] })
}

#[test]
fn a_new_claim_gets_the_private_mark_that_a_split_folder_had() {
    for (speaks, expected) in [(version::REPINNED_MARKS - 1, None), (version::REPINNED_MARKS, Some(false))] {
        for claim in [plain_pin(None), request(1), upload()] {
            for is_marked in [true, false] {
                let mut world = split(speaks, is_marked);
                world.command(claim.clone()).expect("accepted");
                assert_eq!(mark(&world, "whole"), expected.filter(|_| is_marked), "version {speaks}");
            }
        }
    }
}

#[test]
fn a_restricted_folder_withholds_a_new_pin_but_no_common_upload() {
    let cases = [
        (vec![plain_pin(None)], Some(false)),
        (vec![request(1)], Some(false)),
        (vec![upload()], None),
        (vec![upload(), plain_pin(None)], None),
    ];
    for (claims, expected) in cases {
        let mut world = split(version::REPINNED_MARKS, false);
        world.apply([Op::Set(30, private())]);
        claims.into_iter().for_each(|claim| world.command(claim).expect("accepted"));
        assert_eq!(mark(&world, "whole"), expected);
    }
}

#[test]
fn the_mark_of_a_split_folder_ends_with_that_folder() {
    let mut world = split(version::REPINNED_MARKS, true);
    world.delete(31);
    assert_eq!(world.tree.rows(rows::FORMER_PIN, b"", 1), Ok(Vec::new()));
}
