//! Which deleted private content a backup has to name, and which an import may bring back.

use super::*;
use crate::tree::hidden_garbage::{self, RAW};
use crate::tree::{refusal_fingerprint, RestoreStep};
use crate::{version, RaiseVersion};
use cid::Cid;

fn raw(content: &str) -> Cid {
    Cid::new_v1(RAW, *cid(content).hash())
}

fn in_pins(world: &World) -> Vec<Cid> {
    hidden_garbage::in_pins(&world.tree).collect::<Result<_, _>>().expect("readable")
}

/// The private folder 20, and the common folder 30.
fn with_folders() -> World {
    let mut world = World::new();
    world.command(Command::Version(RaiseVersion(version::HIDDEN_GARBAGE))).expect("accepted");
    world.apply([folder(20, ROOT), Op::Set(20, private()), folder(30, ROOT)]);
    world
}

#[test]
fn a_file_with_its_own_pin_counts_until_it_is_purged() {
    let mut world = with_folders();
    world.apply([keep("diary"), file(21, 20, "diary", "diary"), keep("note"), file(31, 30, "note", "note")]);
    world.apply([21, 31].map(|id| Op::Discard(world.node(id).expected())));
    assert_eq!(in_pins(&world), [raw("diary")]);
    world.apply([Op::Purge]);
    assert_eq!(in_pins(&world), []);
    assert_eq!(hidden_garbage::contains(&world.tree, &cid("diary")), Ok(true));
}

#[test]
fn a_file_of_an_added_folder_counts_until_that_is_pruned() {
    let mut world = with_folders();
    world.apply([keep("papers"), file(21, 20, "will", "papers"), file(22, 20, "letter", "papers")]);
    world.delete(21);
    assert_eq!(in_pins(&world), [raw("will")]);
    world.delete(22);
    assert_eq!(in_pins(&world), []);
}

#[test]
fn a_refusal_ends_when_a_private_copy_is_deleted() {
    for (speaks, ends) in [(version::ENDING_REFUSALS - 1, false), (version::ENDING_REFUSALS, true)] {
        let mut world = with_folders();
        world.command(Command::Version(RaiseVersion(speaks))).expect("accepted");
        world.apply([
            keep("diary"),
            file(21, 20, "diary", "diary"),
            keep("note"),
            file(31, 30, "note", "note"),
        ]);
        let refusals = ["diary", "note"].map(|content| refusal_fingerprint(&cid(content)));
        world.apply([RestoreStep::Renew(1), RestoreStep::Hide(1, refusals.into())].map(Op::Restore));
        world.delete(21);
        world.delete(31);
        let are_refused = ["diary", "note"].map(|content| world.tree.is_only_refused(&cid(content)));
        assert_eq!(are_refused, [Ok(!ends), Ok(true)], "{speaks}");
    }
}
