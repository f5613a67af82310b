//! The embedded node: its index, and whether every block is where the index says.
//!
//! While a daemon is running, only the index is checked, because garbage collection moves blocks.

use super::Findings;
use pinfold_base::lookup;
use pinfold_ipfs::embedded::survey::{self, BlockAt};
use pinfold_state::store::lmdb::inspect;
use std::path::Path;

const PART: &str = "blocks";

/// Checks the store. Returns the number of indexed blocks, and of blocks that were read and match their hash.
pub(super) fn scan(
    folder: &Path,
    beside: bool,
    read: bool,
    progress: &mut dyn FnMut(u64, u64),
    findings: &mut Findings,
) -> (u64, u64) {
    match lookup::exists(&folder.join("data.mdb")) {
        Ok(true) => {}
        Ok(false) => return (0, 0),
        Err(error) => {
            findings.add(
                PART,
                "file",
                false,
                error.message(),
                "check the disk, and run this as the daemon's user",
            );
            return (0, 0);
        }
    }
    let held = match inspect::hold(folder, beside) {
        Ok(held) => held,
        Err(error) => {
            findings.damage(PART, "file", error.message());
            return (0, 0);
        }
    };
    let mut survey = survey::StoreSurvey::new(folder);
    let found = held.pages.walk(&[], &mut |table, key, value| {
        if let Err(error) = survey.row(table, key, value) {
            findings.damage(PART, "rows", error.message());
        }
    });
    findings.pages(PART, &found);
    let blocks = survey.blocks();
    if beside {
        let what = "a daemon is running: only the index was checked, not the blocks; stop it to check those";
        findings.note(PART, "beside", what);
        return (blocks, 0);
    }
    let (mut done, mut right) = (0, 0);
    let faults = survey.check_blocks(&held.pages, read, &mut |block| {
        match block {
            Ok(BlockAt::There) => {}
            Ok(BlockAt::Read) => right += 1,
            Err(error) => findings.damage(PART, "blocks", error.message()),
        }
        done += 1;
        if read && (done % 1_000 == 0 || done == blocks) {
            progress(done, blocks);
        }
    });
    for fault in faults.unwrap_or_else(|error| vec![error]) {
        findings.damage(PART, "file", fault.message());
    }
    for what in survey.accounts() {
        findings.damage(PART, "accounts", what);
    }
    (blocks, right)
}

#[cfg(test)]
mod tests {
    use super::*;
    use testkit::unreadable::while_unreadable;

    #[test]
    fn a_store_that_cannot_be_reached_does_not_pass_for_an_empty_one() {
        let folder = tempfile::tempdir().expect("a folder");
        let count_findings = || {
            let mut findings = Findings::default();
            scan(folder.path(), false, true, &mut |_, _| (), &mut findings);
            findings.done().len()
        };
        assert_eq!((count_findings(), while_unreadable(folder.path(), count_findings)), (0, 1));
    }
}
