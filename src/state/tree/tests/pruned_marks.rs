//! The private mark of a folder's files, while other pins of that folder take over.

use super::*;
use crate::public::PublicChange;
use crate::{version, RaiseVersion};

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
            let mut world = about_to_prune(speaks);
            world.apply([rebundle(pruning(), Bundle::only(cid("rest")))]);
            assert!(!world.has("whole"));
            if is_private {
                mark_private(&mut world, "rest");
            }
            world.apply([keep("whole"), file(21, ROOT, "again", "whole")]);
            assert_eq!(mark(&world, "whole"), expected.filter(|_| is_private), "version {speaks}");
        }
    }
}
