//! What happens to a direct pin whose CID files need.

use super::*;
use crate::public::PublicChange;
use crate::tree::direct_pins::{confirming_depth, depends_on_files, DeepClaim};
use crate::tree::transfer::EntryRecord;
use crate::{version, PinMode, PinRequest, RaiseVersion, RequestChange, RequestId};
use cid::Cid;

const DAG_PB: u64 = 0x70;

fn root() -> Cid {
    Cid::new_v1(DAG_PB, *cid("root").hash())
}

fn direct(mark: Option<bool>) -> Pin {
    let mut pin = Pin { cid: root(), mode: PinMode::Direct, ..pin("root") };
    pin.set_mark(mark);
    pin
}

fn with_direct_pin(version: u16, mark: Option<bool>) -> World {
    let mut world = World::new();
    world.command(Command::Version(RaiseVersion(version))).expect("accepted");
    world.pin(PinChange::Claim(vec![direct(mark)]));
    world
}

fn write(world: &mut World, id: EntryId, folder: EntryId, mark: Option<bool>, dag_size: u64) {
    let (content, keeper) = (Some(ContentRef { cid: StoredCid(root()), dag_size }), Some(StoredCid(root())));
    let entry = Entry { content, keeper, size: 10, ..Entry::new(id, &id.to_string(), EntryKind::File, 3) };
    let claim = Op::Keep(Pin { mode: PinMode::Recursive, ..direct(mark) }.encode());
    world.apply([claim, Op::put(folder, entry, false).expect("a name")]);
}

fn record(world: &World) -> Pin {
    PinReader::new(world.tree.0.clone()).get(&root()).expect("readable").expect("pinned")
}

fn is_deepened(world: &World) -> bool {
    crate::tree::direct_pins::is_deepened(&world.tree, &root()).expect("readable")
}

fn confirm(world: &mut World, claim: DeepClaim) {
    let op = confirming_depth(&world.tree, root(), claim).expect("readable");
    world.apply(op);
}

fn request(world: &mut World, id: u64) {
    let mut pin = Pin { mode: PinMode::Recursive, ..direct(None) };
    pin.requests.push(PinRequest { id, ..PinRequest::own(&pin) });
    let adding = RequestChange::Add { pin: Box::new(pin), instead_of: None };
    world.command(Command::Request(adding)).expect("accepted");
    confirm(world, DeepClaim::Request);
}

/// A public direct pin after these steps. Folder 19 is private.
fn after(version: u16, steps: &str) -> World {
    let (mut world, mut last) = (with_direct_pin(version, Some(true)), 0);
    world.apply([folder(19, ROOT), Op::Set(19, private())]);
    let recursive = |mark| Pin { mode: PinMode::Recursive, ..direct(mark) };
    for (id, step) in (20..).zip(steps.split(", ")) {
        let mut put = |folder, mark, dag_size| {
            write(&mut world, id, folder, mark, dag_size);
            last = id;
        };
        match step {
            "stage" => put(STAGED, None, 200),
            "stage with a private mark" => put(STAGED, Some(false), 200),
            "common" => put(ROOT, None, 200),
            "common in one block" => put(ROOT, None, 18),
            "private" => put(19, None, 200),
            "link" => put(LINKED, None, 200),
            "move to common" => world.apply([Op::moving(&world.node(last), ROOT, name("moved"))]),
            "move to private" => world.apply([Op::moving(&world.node(last), 19, name("moved"))]),
            "delete" => world.delete(last),
            "restore" => {
                let claim = RestoreClaim { restore: 7, bytes: 1, was_public: false, needs_label: false };
                let claim = RestoreStep::Claim { claim, record: recursive(None).encode() };
                world.apply([RestoreStep::Renew(7), claim].map(Op::Restore));
            }
            "release" => world.apply([Op::Restore(RestoreStep::Release(7, StoredCid(root())))]),
            "publish" | "hide" => {
                let marking = PublicChange::MarkPin(StoredCid(root()), step == "publish");
                world.command(Command::Public(marking)).expect("accepted");
            }
            "pin again" => world.pin(PinChange::Claim(vec![recursive(None)])),
            "list as public" => world.pin(PinChange::PutMany(vec![recursive(Some(true))])),
            "ask for all" => confirm(&mut world, DeepClaim::Pin),
            "request" => request(&mut world, id),
            "end" => {
                let oldest = RequestId { cid: root(), id: record(&world).requests[0].id };
                world.command(Command::Request(RequestChange::End(oldest))).expect("accepted");
            }
            "unpin" => world.pin(PinChange::Remove(root())),
            other => panic!("there is no step {other}"),
        }
    }
    world
}

fn exported_mark(world: &World) -> Option<bool> {
    crate::tree::direct_pins::for_export(&world.tree, record(world)).expect("readable").0.mark()
}

#[test]
fn a_pin_is_deepened_while_its_files_are_common_or_have_no_place() {
    for (steps, exported) in [
        ("common", None),
        ("common, pin again", None),
        ("stage, move to common", None),
        ("restore, common, release", None),
        ("stage", Some(false)),
        ("restore, common", Some(false)),
        ("common, move to private", Some(false)),
    ] {
        let world = after(version::DEEPENED_PINS, steps);
        assert_eq!((record(&world).mark(), is_deepened(&world)), (None, true), "{steps}");
        assert_eq!(exported_mark(&world), exported, "{steps}");
    }
}

#[test]
fn otherwise_it_is_private_unless_an_admin_decides_or_it_has_one_block() {
    let private = [
        "private",
        "link",
        "stage, move to private",
        "stage, delete",
        "stage, hide",
        "hide, common",
        "stage with a private mark",
        "common, move to private, delete",
        "common, pin again, delete",
        "restore, release",
        "restore, private, release",
    ];
    let others =
        [("common, publish", Some(true)), ("common in one block", Some(true)), ("common, unpin", None)];
    for (steps, mark) in private.map(|steps| (steps, Some(false))).into_iter().chain(others) {
        let world = after(version::DEEPENED_PINS, steps);
        assert_eq!((record(&world).mark(), is_deepened(&world)), (mark, false), "{steps}");
    }
}

#[test]
fn a_recursive_pin_of_common_content_is_an_ordinary_one() {
    for (version, steps, mark) in [
        (version::UNFINISHED_FOLDERS, "common, ask for all, delete", None),
        (version::UNFINISHED_FOLDERS, "common, move to private, ask for all, delete", Some(false)),
        (version::UNFINISHED_FOLDERS, "stage, ask for all, move to private", Some(false)),
        (version::UNFINISHED_FOLDERS, "restore, ask for all, release", Some(false)),
        (version::DEEPENED_PINS, "common, ask for all, delete", Some(false)),
    ] {
        let world = after(version, steps);
        assert_eq!((record(&world).mark(), is_deepened(&world)), (mark, false), "{steps}");
    }
}

#[test]
fn a_request_shares_the_rest_of_a_direct_pin_only_while_it_lasts() {
    for (steps, mark, is_withheld) in [
        ("request", None, false),
        ("request, end", None, true),
        ("request, request, end", None, false),
        ("request, end, request", None, false),
        ("request, end, pin again", None, true),
        ("request, common, delete", None, false),
        ("request, ask for all, end", None, false),
        ("request, end, list as public", Some(true), false),
        ("request, unpin, request", None, false),
        ("hide, request, end", Some(false), false),
        ("common, request, delete", None, false),
        ("common, request, delete, end", None, true),
        ("common, request, end, delete", Some(false), false),
        ("common, move to private, request", None, true),
    ] {
        let world = after(version::REQUESTED_DEPTH, steps);
        let withholds = depends_on_files(&world.tree, &root()).expect("readable");
        assert_eq!((record(&world).mark(), withholds), (mark, is_withheld), "{steps}");
        let (exported, was_direct) =
            crate::tree::direct_pins::for_export(&world.tree, record(&world)).unwrap();
        assert_eq!(exported.mark(), mark.or(is_deepened(&world).then_some(false)), "{steps}");
        assert_eq!(was_direct, is_deepened(&world) && !is_withheld, "{steps}");
    }
    let world = after(version::UNFINISHED_FOLDERS, "request, end");
    assert_eq!((record(&world).mark(), is_deepened(&world)), (Some(true), false));
}

#[test]
fn version_29_has_no_deepened_pins() {
    for (steps, mark) in [("stage, move to common", false), ("restore", false), ("common, delete", true)] {
        let world = after(version::SPLIT_MARKS, steps);
        assert_eq!((record(&world).mark(), is_deepened(&world)), (Some(mark), false), "{steps}");
    }
}

#[test]
fn a_pin_that_is_direct_once_its_replacement_ends_is_marked_too() {
    let mut pin = Pin { mode: PinMode::Recursive, ..direct(Some(true)) };
    let metadata = [(pinfold_base::types::REPLACED_BY_KEY.to_owned(), cid("next").to_string())].into();
    pin.requests.push(PinRequest {
        id: 1,
        name: String::new(),
        metadata,
        created: pin.timestamp,
        replaced: pin.timestamp,
    });
    assert!(!pin.is_first_block_only());
    pin.set_direct_later(true);
    assert!(pin.is_first_block_only());
}

/// The handovers of a saved file. `pinned` has the time of its pin, unless the backup is too old for that.
fn handovers(world: &World, pinned: &[i64]) -> Vec<Op> {
    let entry = Entry::new(20, "file", EntryKind::File, 3);
    let saved =
        serde_json::json!({ "folder": ROOT, "entry": entry, "owns": [StoredCid(root())], "pinned": pinned });
    serde_json::from_value::<EntryRecord>(saved).expect("a record").handovers(&world.tree).expect("readable")
}

#[test]
fn an_imported_file_does_not_take_over_a_direct_pin() {
    let mut world = with_direct_pin(version::DEEPENED_PINS, None);
    let same_second = [record(&world).timestamp.secs];
    assert_eq!(handovers(&world, &same_second), []);
    for steps in ["restore", "hide, restore"] {
        assert_eq!(handovers(&after(version::DEEPENED_PINS, steps), &same_second), [], "{steps}");
    }
    assert_eq!(handovers(&after(version::SPLIT_MARKS, "restore"), &same_second), []);
    assert_eq!(handovers(&after(version::DEEPENED_PINS, "pin again, restore"), &[]), []);
    world.pin(PinChange::Claim(vec![Pin { mode: PinMode::Recursive, ..direct(None) }]));
    assert_eq!(handovers(&world, &[]), [Op::TakeOver(StoredCid(root()), 0)]);
}
