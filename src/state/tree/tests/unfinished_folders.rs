//! When a folder that a restore has created counts as unfinished.

use super::*;
use crate::tree::{deleted_files, unfinished_folders};
use crate::{version, RaiseVersion};

fn with_unfinished_folder() -> World {
    let mut world = World::new();
    world.command(Command::Version(RaiseVersion(version::DATED_UNFINISHED_FOLDERS))).expect("accepted");
    let pin = StoredCid(cid("trip"));
    let entry = Entry {
        content: Some(ContentRef { cid: pin, dag_size: 100 }),
        keeper: Some(pin),
        ..Entry::new(20, "trip", EntryKind::Folder(Folder::default()), 3)
    };
    world.apply([keep("trip"), Op::put(ROOT, entry, true).expect("a name"), Op::Unfinished(20, true)]);
    world
}

fn may_lack_files(world: &World) -> [bool; 2] {
    [
        deleted_files::may_be_missing(&world.tree, &cid("trip")),
        unfinished_folders::pins(&world.tree).map(|pins| !pins.is_empty()),
    ]
    .map(|found| found.expect("readable"))
}

#[test]
fn a_folder_is_unfinished_until_it_is_filled_or_deleted() {
    let endings: [fn(&mut World); 2] =
        [|world| world.apply([Op::Unfinished(20, false)]), |world| world.delete(20)];
    for ending in endings {
        let mut world = with_unfinished_folder();
        world.apply([Op::moving(&world.node(20), ROOT, name("moved"))]);
        world.apply([Op::Set(20, EntrySetting::Form(FolderForm::default()))]);
        assert_eq!(may_lack_files(&world), [true; 2]);
        ending(&mut world);
        assert_eq!(may_lack_files(&world), [false; 2]);
    }
}

#[test]
fn its_pin_stays_as_it_is_until_the_restore_is_given_up() {
    let mut world = with_unfinished_folder();
    assert_eq!(deleted_files::awaits_entries(&world.tree, &cid("trip")), Ok(true));
    world.apply([Op::MissingFiles(StoredCid(cid("trip")))]);
    assert_eq!(deleted_files::awaits_entries(&world.tree, &cid("trip")), Ok(false));
}

#[test]
fn a_folder_that_is_finished_without_its_cid_may_have_left_files_out() {
    for has_changed in [false, true] {
        let mut world = with_unfinished_folder();
        world.apply(has_changed.then(|| Op::Set(20, EntrySetting::Form(FolderForm::default()))));
        world.apply([Op::Unfinished(20, false)]);
        assert_eq!(deleted_files::may_be_in(&world.tree, &cid("trip")), Ok(has_changed));
    }
}
