//! A workload that converts, migrates and shrinks a format 1 block store from a 32-bit or 64-bit system.
//! After a cut at any point, the store must open with its pin and all its blocks, without a rebuild, and
//! finish the migration.

use super::disk::{Disk, Random};
use super::search::{Contract, Failure, Report, Search, Verdict};
use super::trace::{Child, Recording};
use pinfold_base::runtime::block_on;
use pinfold_ipfs::embedded::blocks::{BlockStore, StoreConfig};
use pinfold_ipfs::unixfs::hash::{cid_of, RAW};
use pinfold_state::store::pages::PageFile;
use std::path::Path;

/// The fixture's blocks: one for each of 200 lines, and three that link to them.
const BLOCKS: u64 = 203;

pub fn copy_fixture(bits: &str, to: &Path) {
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/blocks-format1").join(bits);
    for name in ["data.mdb", "00000001.blocks"] {
        std::fs::copy(fixture.join(name), to.join(name)).expect("copied");
    }
}

/// Checks the store before and after its migration.
pub fn migrate(folder: &Path) -> Result<(), Box<dyn std::error::Error>> {
    for _ in 0..2 {
        let config = StoreConfig { reserve: 0, segment_size: 1 << 20, ..StoreConfig::new(folder, None) };
        let store = BlockStore::open(config)?;
        for line in 100..300 {
            store
                .get(&cid_of(1, RAW, format!("{line}\n").as_bytes()))?
                .ok_or(format!("line {line} is gone"))?;
        }
        match (store.usage().blocks, store.incident()?) {
            (BLOCKS, None) => block_on(store.migrate())?,
            found => return Err(format!("blocks and incident: {found:?}").into()),
        }
    }
    let rows = PageFile::open(&folder.join("data.mdb"), None)?.walk(&[], &mut |_, _, _| ()).rows;
    match (rows["pins"], rows["blocks"]) {
        (1, 0) => Ok(()),
        _ => Err(format!("the rows are {rows:?}").into()),
    }
}

struct Whole;

impl Contract for Whole {
    type Known = ();

    fn note(&self, _known: &mut (), _mark: &str) {}

    fn level(&self, _known: &()) -> u64 {
        0
    }

    fn check(&self, folder: &Path, _known: &(), _random: Random) -> Result<Verdict, String> {
        migrate(folder).map(|()| Verdict::Kept).map_err(|error| error.to_string())
    }
}

pub fn child() {
    let Some(child) = Child::here() else { return };
    migrate(&child.root).expect("the workload");
    child.mark("end");
}

pub fn search(
    bits: &str,
    seed: u64,
    images: u64,
    only: Option<(usize, usize)>,
) -> Result<Report, Box<Failure>> {
    let broken = |message: String| Box::new(Failure { message, after: 0 });
    let folder = super::search::fast_folder();
    let recording = Recording::new(folder.path());
    copy_fixture(bits, &recording.root);
    let before = Disk::with(&recording.root);
    recording.run("child_migration", "").map_err(broken)?;
    let events = recording.events().map_err(broken)?;
    Search { name: "migration", seed, before: &before, events: &events, contract: &Whole, images, only }.run()
}
