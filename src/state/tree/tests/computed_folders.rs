//! The CIDs that were computed for folders.

use super::*;
use crate::tree::computed_folders::{with_cid, FolderView};
use crate::upper_pins::UpperScope;
use crate::{version, RaiseVersion};

#[test]
fn a_folder_has_one_cid_which_goes_with_it() {
    let mut world = World::new();
    world.command(Command::Version(RaiseVersion(version::PENDING_SCOPES))).expect("accepted");
    let note = |folder, content| Op::NoteComputed(FolderView { folder, reader: 0 }, StoredCid(cid(content)));
    let known = |world: &World| {
        let views = ["a", "b"].map(|content| with_cid(&world.tree, &cid(content)).expect("readable"));
        views.map(|views| Vec::from_iter(views.iter().map(|view| view.folder)))
    };
    world.apply([folder(20, ROOT), folder(21, ROOT), note(20, "a"), note(21, "a"), note(22, "a")]);
    assert_eq!(known(&world), [vec![20, 21], vec![]]);
    world.apply([note(20, "b"), note(ROOT, "b")]);
    assert_eq!(known(&world), [vec![21], vec![ROOT, 20]]);
    world.delete(20);
    assert_eq!(known(&world), [vec![21], vec![ROOT]]);
}

#[test]
fn a_new_pin_gets_a_private_mark_if_a_restricted_folder_has_its_cid() {
    for version in [version::PENDING_SCOPES, version::PINS_OF_PRIVATE_FOLDERS] {
        let mut world = World::new();
        world.command(Command::Version(RaiseVersion(version))).expect("accepted");
        let notes = [
            (20, "private"),
            (ROOT, "top"),
            (21, "both"),
            (22, "common"),
            (25, "both"),
            (23, "above"),
            (24, "older"),
        ];
        for (id, content) in notes {
            if id != ROOT {
                world.apply(
                    [folder(id, ROOT)]
                        .into_iter()
                        .chain((![22, 25].contains(&id)).then(|| Op::Set(id, private()))),
                );
            }
            world.apply([Op::NoteComputed(FolderView { folder: id, reader: 0 }, StoredCid(cid(content)))]);
        }
        let mut upper = pin("above");
        upper.make_upper_pin(UpperScope::Unshared);
        let mut older = pin("older");
        older.set_mark(Some(true));
        world.pin(PinChange::Claim(vec![upper, older]));
        let mark = |world: &World, content: &str| {
            PinReader::new(world.tree.0.clone()).get(&cid(content)).expect("readable").expect("pinned").mark()
        };
        assert_eq!(mark(&world, "above"), None);
        let contents = ["private", "top", "above", "both", "common", "older"];
        world.pin(PinChange::Claim(contents.map(pin).into()));
        let private = (version == version::PINS_OF_PRIVATE_FOLDERS).then_some(false);
        assert_eq!(
            contents.map(|content| mark(&world, content)),
            [private, private, private, private, None, Some(true)]
        );
    }
}
