//! Random operations on a store, compared with a plain map. Every other store begins with the legacy index.

use super::*;
use std::collections::BTreeMap;
use testkit::dice::Dice;

const BLOCKS: usize = 500;

fn compare(dice: &mut Dice, is_legacy: bool, steps: usize) {
    let all = Vec::from_iter((0..BLOCKS).map(|n| block(n as u64, if n % 10 == 0 { 9_000 } else { 8 + n })));
    let (mut folder, mut model) = (memory_folder(), BTreeMap::from_iter(all[..400].iter().cloned()));
    fill(&BlockStore::open(config(folder.path())).unwrap(), &all[..400]);
    if is_legacy {
        migration::make_legacy(folder.path());
    }
    let (mut store, mut migration) = (BlockStore::open(config(folder.path())).unwrap(), None);
    for _ in 0..steps {
        let some = Vec::from_iter(
            all[dice.below(BLOCKS)..].iter().step_by(1 + dice.below(3)).take(dice.below(60)).cloned(),
        );
        match dice.below(12) {
            0..=3 => {
                put(&store, &some).unwrap();
                model.extend(some.iter().cloned());
            }
            4..=6 => assert_eq!(
                remove(&store, &some),
                Ok(some.iter().filter_map(|(cid, _)| model.remove(cid)).count())
            ),
            7 => drop(block_on(store.compact()).unwrap()),
            8 | 9 if store.shared.index.is_migrating() => {
                migration = match migration {
                    Some(begun) => block_on(store.migrate_batch(begun)).unwrap(),
                    None => Some(block_on(store.sort_legacy_rows()).unwrap()),
                };
            }
            10 => {
                // Postpones the writer's idle commit, which must not run during the copy.
                block_on(store.sync()).unwrap();
                let copy = cut_power(folder.path());
                (store, migration) = (BlockStore::open(config(copy.path())).unwrap(), None);
                folder = copy;
            }
            _ => block_on(store.commit()).unwrap(),
        }
        for (cid, _) in some.iter().chain(all[dice.below(10)..].iter().step_by(10)) {
            assert_eq!(store.get(cid).unwrap().as_ref(), model.get(cid));
        }
    }
    assert_holds_exactly(&store, &Vec::from_iter(model));
    assert_eq!(store.incident(), Ok(None));
    drop(store);
    assert_eq!(surveyed_faults(folder.path()), [""; 0]);
}

#[test]
fn a_store_behaves_like_a_map() {
    let mut dice = Dice::new("a_store_behaves_like_a_map");
    (0..4).for_each(|run| compare(&mut dice, run % 2 == 0, 60));
}

#[test]
#[ignore = "slow: CPU time"]
fn many_stores_behave_like_a_map() {
    let mut dice = Dice::new("many_stores_behave_like_a_map");
    (0..100).for_each(|run| compare(&mut dice, run % 2 == 0, 20 + 3 * run));
}
