//! A quick check of the log and state databases: their meta pages, and all pages of a small one.
//!
//! The pages are read without a lock while a daemon may be writing, so apparent damage is checked again.
//! `pinfold state check` reads everything.

use super::Finding;
use crate::daemon::check_old_data;
use pinfold_base::advice::{command, of};
use pinfold_base::lookup;
use pinfold_base::{Error, Kind};
use pinfold_config::{Config, PeerFolder};
use pinfold_state::store::lmdb::inspect;
use pinfold_state::store::pages::PageFile;
use std::time::Duration;

/// How many times a database must fail the check to be reported as damaged.
const MAX_ATTEMPTS: u32 = 5;
/// Longer than a commit takes.
const RETRY_DELAY: Duration = Duration::from_millis(100);

pub(super) fn check(folder: &PeerFolder, config: &Config, findings: &mut Vec<Finding>) {
    if let Err(error) = check_old_data(config, folder) {
        findings.push(Finding::fail("data", error.to_string(), ""));
    }
    let data = config.resolve(folder, &config.consensus.data_folder);
    let unreadable =
        |error: Error| Finding::fail("data", error.to_string(), command(folder.path(), "state check"));
    let state = match inspect::state_dir(&data) {
        Ok(state) => state,
        Err(error) if error.kind() == Kind::Corrupt => None,
        Err(error) => return findings.push(unreadable(error)),
    };
    let dirs: Vec<_> = [Some(inspect::log_dir(&data)), state].into_iter().flatten().collect();
    let mut intact = 0;
    for file in dirs.iter().map(|dir| dir.join("data.mdb")) {
        match lookup::exists(&file) {
            Ok(true) => {}
            Ok(false) => continue,
            Err(error) => return findings.push(unreadable(error)),
        }
        let mut fault = None;
        for look in 0..MAX_ATTEMPTS {
            if look > 0 {
                std::thread::sleep(RETRY_DELAY);
            }
            fault = PageFile::open(&file, None).err();
            if fault.is_none() {
                intact += 1;
                break;
            }
        }
        if let Some(fault) = fault {
            let what = format!("the database {} is damaged: {fault}", file.display());
            let fix = command(folder.path(), "state check");
            findings.push(Finding::fail("data", what, fix));
        }
    }
    if intact > 0 && intact == dirs.len() {
        findings.push(Finding::ok(
            "data",
            of(folder.path(), "the databases open; `pinfold state check` verifies their contents"),
        ));
    }
}
