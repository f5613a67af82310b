pub(crate) mod claims;
mod computed_folders;
mod direct_pins;
mod export;
mod hidden_garbage;
mod pin_readers;
mod pruned_marks;
mod unfinished_folders;
mod upper_pins;

use super::transfer::records_in;
use super::*;
use crate::store::memory::MemoryState;
use crate::tests::cid;
use crate::{Applied, Command, Pin, PinChange, PinReader, ReferenceModel as _, StateMachine};
use pinfold_base::clock::Timestamp;
use pinfold_base::error::Kind;
use pinfold_base::input::path::{Name, MAX_DEPTH};
use pinfold_base::types::{AccessLevel, FolderAccess};
use std::sync::Arc;

struct World {
    machine: StateMachine,
    tree: Tree,
}

impl World {
    fn new() -> World {
        let store = Arc::new(MemoryState::new());
        World { machine: StateMachine::open(store.clone()).expect("open"), tree: Tree(store) }
    }

    /// Applies a command from its bytes, and audits the rows.
    fn command(&mut self, command: Command) -> Result<(), Kind> {
        let at = Applied { index: self.machine.applied().index + 1, term: 1 };
        let (answer, _) = self.machine.apply_entry(at, &command.encode()).expect("the peer goes on");
        model::TreeModel::shown(&*self.tree.0).expect("consistent rows");
        self.machine.verify().expect("the digest");
        answer.map(drop).map_err(|error| error.kind())
    }

    fn try_to(&mut self, ops: impl IntoIterator<Item = Op>) -> Result<(), Kind> {
        self.command(Command::Tree(TreeChange { at: 7, ops: ops.into_iter().collect() }))
    }

    fn apply(&mut self, ops: impl IntoIterator<Item = Op>) {
        self.try_to(ops).expect("accepted");
    }

    fn pin(&mut self, change: PinChange) {
        self.command(Command::Pin(change)).expect("accepted");
    }

    fn delete(&mut self, id: EntryId) {
        self.apply([Op::Discard(self.node(id).expected()), Op::Purge]);
    }

    fn node(&self, id: EntryId) -> Node {
        self.tree.node(id).expect("readable").expect("there")
    }

    fn paths(&self, area: EntryId) -> Vec<String> {
        self.tree.walk(area).map(|found| found.expect("readable").0).collect()
    }

    fn has(&self, content: &str) -> bool {
        PinReader::new(self.tree.0.clone()).get(&cid(content)).expect("readable").is_some()
    }
}

fn pin(content: &str) -> Pin {
    Pin::new(cid(content), Timestamp::from_secs(5))
}

fn keep(content: &str) -> Op {
    Op::Keep(pin(content).encode())
}

/// Ten bytes of `content`, kept by the pin of `keeper`.
fn file(id: EntryId, folder: EntryId, content: &str, keeper: &str) -> Op {
    let (content, keeper) =
        (Some(ContentRef { cid: StoredCid(cid(content)), dag_size: 18 }), Some(StoredCid(cid(keeper))));
    Op::put(
        folder,
        Entry { content, keeper, size: 10, ..Entry::new(id, &id.to_string(), EntryKind::File, 3) },
        false,
    )
    .expect("a name")
}

fn folder(id: EntryId, above: EntryId) -> Op {
    Op::put(above, Entry::new(id, &id.to_string(), EntryKind::Folder(Folder::default()), 3), false)
        .expect("a name")
}

fn name(text: &str) -> Name {
    Name::new(text).expect("a name")
}

fn first(id: EntryId) -> ExpectedEntry {
    ExpectedEntry { id, version: 0 }
}

fn private() -> EntrySetting {
    EntrySetting::Access(Some(FolderAccess {
        owner: Some("ann".into()),
        users: [("bob".into(), AccessLevel::Read)].into(),
        others: AccessLevel::None,
    }))
}

/// Every kind of operation, setting and entry, in an order in which all are accepted.
pub(crate) fn every_kind() -> TreeChange {
    let other = |id, body| {
        Op::put(LINKED, Entry { expires: Some(9), ..Entry::new(id, "l", body, 3) }, true).expect("a name")
    };
    let [t, u, v] = ["t", "u", "v"].map(|content| StoredCid(cid(content)));
    let ops = vec![
        keep("t"),
        keep("u"),
        folder(20, ROOT),
        file(21, 20, "t", "t"),
        folder(22, 20),
        other(23, EntryKind::Symlink("x".into())),
        other(24, EntryKind::Pointer(Viewer::User("ann".into()))),
        Op::Set(20, private()),
        Op::Set(20, EntrySetting::Quota(Some(300))),
        Op::Set(20, EntrySetting::Form(FolderForm { cid_v1: true, mode: Some(0o700), mtime: Some((1, 2)) })),
        Op::Set(21, EntrySetting::Modified(4)),
        Op::Set(21, EntrySetting::Mode(0o755)),
        Op::Set(21, EntrySetting::Copies(Some(ReplicationFactors(1, 2)))),
        Op::Set(21, EntrySetting::Preview(u)),
        Op::Set(21, EntrySetting::Property("{a}b".into(), Some("<b/>".into()))),
        Op::Move { what: first(21), folder: 20, key: b"k".into(), name: "K".into(), line: 8 },
        Op::Remove { what: ExpectedEntry { id: 21, version: 1 }, replaced: true },
        Op::Discard(first(22)),
        Op::Purge,
        Op::Erase(v),
        Op::Split(v),
        Op::Copies { cid: t, factors: ReplicationFactors(-1, -1), holders: Vec::new() },
        Op::TakeOver(t, 0),
        Op::Review,
        Op::Note { note: LeaderNote::Squeezed, from: None, to: Some(vec![1]) },
    ];
    TreeChange { at: 7, ops }
}

#[test]
fn content_stays_until_its_last_reason_is_gone() {
    let mut world = World::new();
    world.apply([keep("a"), keep("unused"), file(20, ROOT, "a", "a"), file(21, ROOT, "a", "a")]);
    world.delete(20);
    world.apply([Op::Remove { what: first(21), replaced: false }]);
    assert!(world.has("a") && !world.has("unused"));
    let expire_at = Timestamp::from_secs(9);
    world.pin(PinChange::Put(Box::new(Pin { expire_at, ..pin("a") })));
    world.pin(PinChange::Expire(cid("a"), expire_at));
    assert!(world.has("a"), "an expiry ends only its own reason");
    world.delete(21);
    assert!(!world.has("a"));
    assert_eq!(world.try_to([file(22, ROOT, "a", "a")]), Err(Kind::NotFound));
}

#[test]
fn a_pin_outlasts_its_file_unless_the_tree_took_it_over() {
    for (is_taken_over, is_pinned_again, stays) in
        [(false, false, true), (true, false, false), (true, true, true)]
    {
        let mut world = World::new();
        world.pin(PinChange::Put(Box::new(pin("a"))));
        world.apply([keep("a"), file(20, ROOT, "a", "a")]);
        world.apply(is_taken_over.then_some(Op::TakeOver(StoredCid(cid("a")), 0)));
        if is_pinned_again {
            world.pin(PinChange::Put(Box::new(Pin::new(cid("a"), Timestamp::from_secs(6)))));
        }
        world.delete(20);
        assert_eq!(world.has("a"), stays);
    }
}

#[test]
fn an_unpin_takes_all_its_files_and_no_others() {
    let mut world = World::new();
    world.apply([
        keep("all"),
        keep("b"),
        folder(20, ROOT),
        file(21, 20, "b", "b"),
        Op::Set(21, EntrySetting::Preview(StoredCid(cid("all")))),
    ]);
    world.apply((100..1_200).map(|id| file(id, 20, "a", "all")));
    world.apply([Op::Remove { what: first(100), replaced: false }]);
    world.pin(PinChange::Remove(cid("all")));
    assert_eq!((world.paths(ROOT), world.paths(REMOVED).len()), (vec!["20".into(), "20/21".into()], 0));
    assert_eq!((world.node(21).preview, world.node(ROOT).size), (None, 10));
}

#[test]
fn the_pin_of_a_folder_is_split_for_the_files_that_remain() {
    let mut world = World::new();
    world.apply([keep("all"), file(20, ROOT, "a", "all"), file(21, ROOT, "b", "all")]);
    world.delete(20);
    assert!(world.has("all") && world.tree.note(LeaderNote::Review).expect("readable").is_some());
    world.apply([Op::Split(StoredCid(cid("all")))]);
    assert_eq!(["all", "a", "b"].map(|content| world.has(content)), [false, false, true]);
}

#[test]
fn a_quota_counts_every_file_and_goes_by_the_result() {
    let mut world = World::new();
    world.apply([
        keep("a"),
        folder(20, ROOT),
        folder(21, 20),
        Op::Set(20, EntrySetting::Quota(Some(25))),
        file(22, 21, "a", "a"),
    ]);
    world.apply([file(23, 21, "a", "a"), file(24, ROOT, "a", "a")]);
    assert_eq!(world.try_to([file(25, 21, "a", "a")]), Err(Kind::TooLarge));
    assert_eq!(world.try_to([Op::moving(&world.node(24), 20, name("in"))]), Err(Kind::TooLarge));
    world.apply([Op::Set(20, EntrySetting::Quota(Some(5)))]);
    world.apply([
        Op::Remove { what: first(22), replaced: true },
        file(25, 21, "a", "a"),
        Op::moving(&world.node(23), 20, name("up")),
    ]);
}

#[test]
fn folders_are_never_inside_themselves_or_too_deep() {
    let mut world = World::new();
    let last = 99 + MAX_DEPTH as EntryId;
    world.apply(
        [folder(20, ROOT), folder(100, ROOT)].into_iter().chain((101..=last).map(|id| folder(id, id - 1))),
    );
    assert_eq!(world.try_to([folder(21, last)]), Err(Kind::Invalid));
    for into in [20, 100, last] {
        assert_eq!(world.try_to([Op::moving(&world.node(100), into, name("x"))]), Err(Kind::Invalid));
    }
    world.delete(100);
    assert_eq!((world.paths(ROOT).len(), world.paths(DISCARDED).len()), (1, 0));
}

#[test]
fn a_folder_fits_by_its_present_height_once_all_members_measure_it() {
    let mut world = World::new();
    let last = 99 + MAX_DEPTH as EntryId;
    world.apply([folder(20, ROOT), folder(21, 20), folder(100, ROOT)]);
    // The deep branch comes after more than a page of its siblings.
    world.apply((10_000..10_100).chain(100_000..100_100).map(|id| folder(id, 100)));
    world.apply((101..=last).map(|id| folder(id, id - 1)));
    world.delete(last);
    let move_into = |world: &mut World, into| world.try_to([Op::moving(&world.node(100), into, name("x"))]);
    assert_eq!(move_into(&mut world, 20), Err(Kind::Invalid));

    world.command(Command::Version(crate::RaiseVersion(crate::version::MEASURED_HEIGHTS))).expect("raised");
    assert_eq!(move_into(&mut world, 21), Err(Kind::Invalid));
    assert_eq!(move_into(&mut world, 20), Ok(()));
    assert_eq!(move_into(&mut world, 21), Err(Kind::Invalid));
    world.delete(last - 1);
    assert_eq!(move_into(&mut world, 21), Ok(()));
    world.delete(20);
}

#[test]
fn the_audit_misses_no_row() {
    let mut world = World::new();
    world.apply(every_kind().ops);
    let rows = world.tree.rows_after(b"", rows::ALL, 100).expect("readable");
    let is_indexed =
        |key: &[u8]| [rows::PLACE, rows::USER, rows::VERSION].iter().any(|prefix| key.starts_with(prefix));
    for (lost, _) in
        rows.iter().filter(|(key, _)| is_indexed(key) || *key == rows::entry(0, &REMOVED.to_be_bytes()))
    {
        let mut audit = TreeAudit::default();
        rows.iter().filter(|(key, _)| key != lost).for_each(|(key, value)| drop(audit.take(key, value)));
        assert!(audit.finish().is_err(), "{lost:?}");
    }
}

#[test]
fn an_export_has_only_pins_for_lines_and_restores_the_tree_once() {
    let (mut world, mut other) = (World::new(), World::new());
    world.apply([
        keep("a"),
        folder(20, ROOT),
        Op::Set(20, private()),
        folder(21, 20),
        file(22, 21, "a", "a"),
    ]);
    world.apply(
        (100..1_200)
            .map(|id| file(id, 20, "a", "a"))
            .chain([Op::Remove { what: first(21), replaced: false }]),
    );
    let lines: Vec<Vec<u8>> = world.tree.export(Viewer::Board).collect::<Result<_, _>>().expect("readable");
    assert!(
        lines.len() > 1
            && lines.iter().all(|line| serde_json::from_slice::<pinfold_base::types::PinJson>(line).is_ok())
    );
    assert_eq!(world.tree.export(Viewer::Other).count(), 0);
    other.pin(PinChange::Put(Box::new(pin("a"))));
    let mut load = super::TreeLoader::new(other.tree.clone());
    // Load every record twice, as if all had been moved during the export.
    for record in lines.iter().chain(&lines).flat_map(|line| records_in(line).expect("records")) {
        load.take(record).expect("planned").into_iter().for_each(|ops| other.apply(ops));
    }
    load.finish().for_each(|ops| other.apply(ops));
    assert_eq!((other.paths(ROOT), other.paths(REMOVED)), (world.paths(ROOT), world.paths(REMOVED)));
    assert_eq!(other.tree.export(Viewer::Other).count(), 0, "it is as private as it was");
}

#[test]
fn former_permissions_are_found_after_many_later_changes() {
    let mut world = World::new();
    world.apply([folder(20, ROOT)]);
    let open = world.node(20);
    world.apply([Op::Set(20, private())]);
    let restricted = world.node(20);
    world.apply([Op::noting_access(&restricted, 1, None)]);
    for until in 2..=101 {
        world.apply([Op::noting_access(&open, until, None)]);
    }
    let history = world.tree.move_history().expect("readable");
    let was_restricted = |time| history.access_at(&world.tree, &open, time).expect("readable").is_some();
    assert_eq!([1, 2].map(was_restricted), [true, false]);
}
