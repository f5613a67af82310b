//! Who may read all of a pin, before the leader has pruned or split it.

use super::*;
use crate::{version, RaiseVersion};

/// Ann's folder 20, which bob may read, tim's folder 30, and the common folder 40.
fn with_folders() -> World {
    let mut world = World::new();
    world.command(Command::Version(RaiseVersion(version::ENDING_REFUSALS))).expect("accepted");
    let tims = FolderAccess { owner: Some("tim".into()), ..FolderAccess::default() };
    world.apply([folder(20, ROOT), Op::Set(20, private()), folder(40, ROOT)]);
    world.apply([folder(30, ROOT), Op::Set(30, EntrySetting::Access(Some(tims)))]);
    world
}

/// Which of ann, bob, tim and all others get a link that `author` makes to the pin of `papers`.
fn readers_by(world: &World, author: &Viewer) -> Vec<&'static str> {
    let pin = PinReader::new(world.tree.0.clone()).get(&cid("papers")).expect("readable").expect("pinned");
    let access = access_to_pin(&world.tree, &pin, author).expect("readable");
    let sees = |name: &&str| Viewer::User((*name).into()).sees(access.as_ref());
    ["ann", "bob", "tim", "others"].into_iter().filter(sees).collect()
}

fn readers(world: &World) -> Vec<&'static str> {
    readers_by(world, &Viewer::Board)
}

const ALL: [&str; 4] = ["ann", "bob", "tim", "others"];

fn common_link(id: EntryId) -> Op {
    let whole = StoredCid(cid("papers"));
    let origin = RemovalOrigin { folder: ROOT, path: "papers".into(), access: None, at: 3, replaced: false };
    let link = Entry {
        content: Some(ContentRef { cid: whole, dag_size: 0 }),
        keeper: Some(whole),
        origin: Some(Box::new(origin)),
        ..Entry::new(id, "papers", EntryKind::Pinned { path: String::new(), name: String::new() }, 3)
    };
    Op::put(LINKED, link, true).expect("a name")
}

#[test]
fn every_part_narrows_the_readers_and_an_earlier_link_adds_none() {
    let mut world = with_folders();
    world.apply([keep("papers"), file(41, 40, "letter", "papers"), common_link(50)]);
    assert_eq!(readers(&world), ALL);
    world.apply([file(21, 20, "will", "papers")]);
    assert_eq!(readers(&world), ["ann", "bob"]);
    world.apply([file(31, 30, "diary", "papers")]);
    assert_eq!(readers(&world), [""; 0]);
}

#[test]
fn the_whole_copy_with_the_most_readers_decides() {
    for (private, common) in [(21, 41), (49, 41)] {
        let mut world = with_folders();
        world.apply([keep("papers"), file(private, 20, "papers", "papers"), common_link(50)]);
        assert_eq!(readers(&world), ["ann", "bob"]);
        world.apply([file(common, 40, "papers", "papers")]);
        assert_eq!(readers(&world), ALL);
    }
}

#[test]
fn a_deleted_private_part_leaves_only_the_author() {
    let mut world = with_folders();
    world.apply([keep("papers"), file(41, 40, "letter", "papers"), file(31, 30, "will", "papers")]);
    world.delete(31);
    assert_eq!(readers(&world), [""; 0]);
    assert_eq!(readers_by(&world, &Viewer::User("bob".into())), ["bob"]);
}
