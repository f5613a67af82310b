//! Crash images are the states that a power cut can leave on disk at any point of a workload. These tests
//! open each one with the production code and check that every acknowledged write is there
//! (`tests/support/images`).
//!
//! `PINFOLD_IMAGES=N` builds about N images, and 0 skips the tests. The default takes a few seconds.
//! `PINFOLD_IMAGES_SEED` sets the first seed, which is printed. `PINFOLD_IMAGES_ONLY=point.variant` checks a
//! single image.

#![allow(clippy::disallowed_methods)]

#[path = "support/images/mod.rs"]
mod images;
mod support;

use images::search::{Failure, Report};
use testkit::number;

/// Default number of images.
const USUAL: u64 = 600;
/// Above this many images, the sweep injects a failure into every disk operation instead of a sample.
const THOROUGH: u64 = 5_000;
/// Images per workload, before the search moves on to the next seed.
const PER_SEED: u64 = 6_000;
/// A workload with few crash points yields few images, so the search tries at most one seed per this many
/// requested images.
const LEAST: u64 = 150;

fn wanted() -> u64 {
    number("PINFOLD_IMAGES").unwrap_or(USUAL)
}

fn seed() -> u64 {
    number("PINFOLD_IMAGES_SEED").unwrap_or(1)
}

fn only() -> Option<(usize, usize)> {
    let text = std::env::var("PINFOLD_IMAGES_ONLY").ok()?;
    let (point, variant) = text.split_once('.')?;
    Some((point.parse().ok()?, variant.parse().ok()?))
}

/// Searches successive seeds until `share` percent of the requested images have been checked.
fn search(
    name: &str,
    share: u64,
    run: impl Fn(u64, u64, Option<(usize, usize)>) -> Result<Report, Box<Failure>>,
) {
    let goal = wanted() * share / 100;
    if goal == 0 {
        return;
    }
    let mut sum = Report::default();
    let mut seed = seed();
    let last = seed + 1 + goal / LEAST;
    println!("{name}: {goal} images from seed {seed} on");
    while sum.images < goal && seed < last {
        match run(seed, PER_SEED.min(goal - sum.images).max(300), only()) {
            Ok(report) => {
                println!("{name}, seed {seed}: {report}");
                sum.add(&report);
            }
            Err(failure) => panic!("after {} images: {}", sum.images + failure.after, failure.message),
        }
        if only().is_some() {
            return;
        }
        seed += 1;
    }
    println!("{name}: {sum}");
    assert!(sum.images > 20 && sum.images * 4 > goal, "{name}: too few images: {sum}");
    if goal < 1_000 || share < 10 {
        return;
    }
    for (kind, n) in ["prefixes", "subsets", "torn", "lengths", "names"].iter().zip(sum.kinds) {
        assert!(n > 0, "{name}: no image was of the kind {kind}");
    }
}

#[test]
#[ignore = "the workload that the tests record"]
fn child_store() {
    images::store::child();
}

#[test]
fn log_and_state_keep_what_they_acknowledged() {
    search("log and state", 40, images::store::search);
}

#[test]
fn a_kill_between_two_new_folders_leaves_neither_unflushed() {
    if let Err(failure) = images::store::search(1_799_044_772, 300, None) {
        panic!("{}", failure.message);
    }
}

#[test]
#[ignore = "the workload that the tests record"]
fn child_node() {
    images::node::child();
}

#[test]
fn blocks_and_pins_keep_what_they_acknowledged() {
    search("blocks and pins", 55, images::node::search);
}

#[test]
#[ignore = "the sweep's child"]
fn child_sweep_store() {
    images::sweep::child_store();
}

#[test]
#[ignore = "the sweep's child"]
fn child_sweep_node() {
    images::sweep::child_node();
}

/// Sweeps more thoroughly when many images are wanted.
fn sweep(name: &str, seed: u64) {
    let stride = match wanted() {
        0 => return,
        wanted if wanted > THOROUGH => 1,
        _ => 7,
    };
    let swept = images::sweep::run(name, seed, stride).unwrap_or_else(|why| panic!("{why}"));
    println!("{name}: {} runs with {} failures, {} of them told", swept.runs, swept.failed, swept.errors);
    assert!(swept.runs > 20 && swept.errors > 10, "too quiet: {swept:?}");
}

#[test]
fn an_error_of_the_disk_costs_log_and_state_nothing_acknowledged() {
    // In this workload, one failure hits the very end of a state commit, after which LMDB rejects every
    // operation.
    sweep("child_sweep_store", seed() + 1);
}

#[test]
fn an_error_of_the_disk_costs_blocks_and_pins_nothing_acknowledged() {
    sweep("child_sweep_node", seed());
}

#[test]
#[ignore = "the workload that the tests record"]
fn child_files() {
    images::files::child();
}

#[test]
#[ignore = "the workload that the tests record"]
fn child_upgrade() {
    images::files::child_upgrade();
}

#[test]
fn configuration_identity_imports_and_backups_are_old_or_new() {
    search("files", 3, images::files::search);
}

#[test]
fn an_upgrade_is_old_or_new() {
    search("upgrade", 2, images::files::search_upgrade);
}

#[test]
#[ignore = "the workload that the tests record"]
fn child_migration() {
    images::migration::child();
}

#[test]
fn the_block_index_of_either_word_size_is_migrated() {
    for bits in ["32", "64"] {
        let folder = tempfile::tempdir().expect("a folder");
        images::migration::copy_fixture(bits, folder.path());
        images::migration::migrate(folder.path()).expect(bits);
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn a_migration_of_the_block_index_survives_a_power_cut() {
    for bits in ["32", "64"] {
        search("migration", 100, |seed, images, only| images::migration::search(bits, seed, images, only));
    }
}

#[test]
#[ignore = "slow: CPU time"]
fn every_kept_backup_survives_a_power_cut() {
    search("backup", 50, images::backup::search);
}

/// Fails every call when many images are wanted, and otherwise one in `sample`.
fn fail_calls(workload: fn(usize), sample: usize) {
    match wanted() {
        0 => {}
        wanted => workload(if wanted > THOROUGH { 1 } else { sample }),
    }
}

#[test]
fn an_archive_that_cannot_be_read_stays_until_it_is_replaced() {
    images::backup_calls::unreadable_archives();
}

#[test]
fn a_failed_call_costs_no_backup() {
    fail_calls(images::backup_calls::back_up, 67);
}

#[test]
fn a_failed_call_makes_no_damaged_backup_pass_its_check() {
    fail_calls(images::backup_calls::verify, 23);
}

#[test]
fn a_restore_reports_a_failed_call_or_brings_everything_back() {
    fail_calls(images::backup_calls::restore, 71);
}

#[test]
#[ignore = "the sweep's child"]
fn child_node_calls() {
    images::node_calls::child();
}

#[test]
fn a_failed_call_costs_no_block() {
    fail_calls(images::node_calls::after_a_crash, 31);
}

#[test]
fn a_failed_call_costs_no_block_while_the_index_is_rebuilt() {
    fail_calls(images::node_calls::without_an_index, 61);
}

#[test]
fn a_failed_call_costs_no_block_while_the_index_is_migrated() {
    fail_calls(images::node_calls::migration, 41);
}
