//! A store of format 2 as 0.22.0 wrote it (`tests/data/node-0.22.0/make.sh`).

use super::*;
use crate::embedded::pins::PinTable;
use crate::IpfsPin;

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/data/node-0.22.0/store");

#[test]
fn a_store_of_0_22_0_opens_whole_without_a_repair_and_is_continued() {
    let copy = cut_power(Path::new(FIXTURE));
    let folder = copy.path();
    let [sealed, _last] = &files_with(folder, "blocks")[..] else { panic!("two block files") };
    let written_once = [files_with(folder, "table"), files_with(folder, "map"), vec![sealed.clone()]];
    assert!(written_once.iter().all(|files| !files.is_empty()));
    let contents = || Vec::from_iter(written_once.iter().flatten().map(|file| std::fs::read(file).unwrap()));
    let before = contents();
    assert_eq!(surveyed_faults(folder), [""; 0]);

    let store = BlockStore::open(config(folder)).unwrap();
    let mut blocks = Vec::from_iter((0..100).filter(|n| ![3, 98].contains(n)).map(|n| block(n, 100)));
    for (cid, data) in &blocks {
        assert_eq!(store.get_as_written(cid).unwrap().as_ref(), Some(data));
    }
    let lost = block(100, 100);
    assert_eq!(
        Vec::from_iter(store.lost(None, usize::MAX).unwrap().iter().map(|block| block.hash)),
        [*lost.0.hash()]
    );
    let pin_of = |(cid, _): &(Cid, Bytes)| PinTable::new(store.clone()).get(cid).unwrap();
    assert!(blocks[..3].iter().map(pin_of).eq([IpfsPin::Recursive, IpfsPin::Direct, IpfsPin::Unpinned]));
    // A rebuild would hide a changed format, and costs a large store many hours.
    assert!(store.incident() == Ok(None) && contents() == before);

    let more = Vec::from_iter((100..140).map(|n| block(n, 100)));
    fill(&store, &more);
    blocks.extend(more);
    drop(store);
    assert_holds_exactly(&BlockStore::open(config(folder)).unwrap(), &blocks);
}
