//! Changes of the file tree for a run. There are so few ids, names and versions that they collide all the
//! time.

use super::client::Request;
use super::knobs::Knobs;
use super::schedule::{Event, EventKind};
use super::Rng;
use pinfold_state::tree::{Entry, EntryId, EntryKind, ExpectedEntry, Folder, Op, TreeChange, FIRST_ID, ROOT};
use pinfold_state::{version, Command};

/// Half of them are folders.
const ENTRIES: u64 = 6;
const CHANGES: usize = 60;
/// The percentage of runs with file changes; the others stay at older cluster versions for longer.
const RUNS: u64 = 30;

pub(super) fn draw(rng: &mut Rng, knobs: &Knobs) -> Vec<Event> {
    if !rng.chance(RUNS) {
        return Vec::new();
    }
    let raise = Event { at: 0, what: EventKind::Ask(1, Request::Raise(version::FILES)) };
    let changes = (0..CHANGES).map(|_| {
        let request = Request::Change(Command::Tree(change(rng)));
        Event { at: rng.below(knobs.trouble), what: EventKind::Ask(1 + rng.below(knobs.peers), request) }
    });
    changes.chain([raise]).collect()
}

fn change(rng: &mut Rng) -> TreeChange {
    let count = if rng.chance(20) { 2 } else { 1 };
    TreeChange { at: rng.below(1_000) as i64, ops: (0..count).map(|_| op(rng)).collect() }
}

fn op(rng: &mut Rng) -> Op {
    let any = |rng: &mut Rng| -> EntryId { FIRST_ID + rng.below(ENTRIES) };
    let what = ExpectedEntry { id: any(rng), version: rng.below(3).min(rng.below(3)) };
    let (folder, name) = (if rng.chance(50) { ROOT } else { any(rng) }, format!("name{}", rng.below(3)));
    let key = name.clone().into_bytes();
    match rng.below(12) {
        0..=4 => {
            let body = if what.id.is_multiple_of(2) {
                EntryKind::Folder(Folder::default())
            } else {
                EntryKind::File
            };
            let entry = Box::new(Entry { size: rng.below(100), ..Entry::new(what.id, &name, body, 0) });
            Op::Put { folder, key, entry, rebuilds: false }
        }
        5..=7 => Op::Move { what, folder, key, name, line: what.id },
        8 | 9 => Op::Remove { what, replaced: false },
        10 => Op::Discard(what),
        _ => Op::Purge,
    }
}
