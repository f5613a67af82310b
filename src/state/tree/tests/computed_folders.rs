//! The CIDs that were computed for folders.

use super::*;
use crate::tree::computed_folders::{with_cid, FolderView};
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
