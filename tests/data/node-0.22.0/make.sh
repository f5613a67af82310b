#!/bin/sh
# usage: make.sh
#
# Makes the block store and the journal of announcements beside this file with the code of pinfold 0.22.0. Its executable
# would need 256 MiB to seal a block file, and a DHT to announce to, so two tests are added to its source instead.
# Never change these files: data of this format lies on people's boards.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
root=$here/../../..
tree=$(mktemp -d)
trap 'rm -rf "$tree"' EXIT
git -C "$root" archive 179810a3 | tar -x --touch -C "$tree"

cat >>"$tree/src/ipfs/embedded/blocks/tests.rs" <<'RUST'
#[test]
fn write_fixture() {
    let folder = Path::new(&std::env::var_os("FIXTURE").unwrap()).join("store");
    let store = BlockStore::open(StoreConfig { segment_size: 8 << 10, ..config(&folder) }).unwrap();
    let blocks = Vec::from_iter((0..100).map(|n| block(n, 100)));
    fill(&store, &blocks);
    remove(&store, &[blocks[3].clone(), blocks[98].clone()]).unwrap();
    block_on(store.record_missing(&[block(100, 100).0])).unwrap();
    let pins = crate::embedded::pins::PinTable::new(store.clone());
    block_on(pins.set(&blocks[0].0, Some(pinfold_base::types::PinMode::Recursive))).unwrap();
    block_on(pins.set(&blocks[1].0, Some(pinfold_base::types::PinMode::Direct))).unwrap();
    block_on(store.close());
}
RUST
cat >>"$tree/src/ipfs/public/announce/journal.rs" <<'RUST'
#[test]
fn write_fixture() {
    let journal = Journal::load(Path::new(&std::env::var_os("FIXTURE").unwrap()), LegacyRecords::default());
    journal.move_to(&["/ip4/192.0.2.1/tcp/4002".parse().unwrap()]);
    let keys = ["kept", "dropped", "expired"].map(|key| super::position_of(key.as_bytes()));
    let [kept, dropped, expired] = keys.map(region_of);
    let added = keys.map(|key| Change::Added { region: region_of(key), at: 1_000, keys: vec![key] });
    let later = [
        Change::Renewed { region: kept, at: 50_000, dropped: Vec::new() },
        Change::Renewed { region: dropped, at: 50_000, dropped: vec![keys[1]] },
        Change::Expired(expired),
    ];
    for change in added.into_iter().chain(later) {
        journal.record(journal.generation(), change);
        journal.save().unwrap();
    }
}
RUST

rm -rf "$here/store" "$here/announced.journal"
# The wrapper keeps its crates apart from today's, as in tests/old_build.sh.
(cd "$tree" && FIXTURE=$here CARGO_TARGET_DIR=$root/target RUSTC_WORKSPACE_WRAPPER=$(command -v env) CARGO_INCREMENTAL=0 \
    cargo test --locked --package pinfold-ipfs --lib write_fixture)
rm -f "$here/store/lock" "$here/store/lock.mdb"
