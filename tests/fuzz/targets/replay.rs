//! Replays the corpus in every `cargo test`: the inputs that gave the fuzzers new coverage, and those that
//! caused failures.

use super::TARGETS;
use std::panic::{catch_unwind, AssertUnwindSafe};
use testkit::fuzz::{corpus, corpus_folder, folders};

/// Limit on the total size of the corpus, in bytes, because it is checked into the repository.
const MAX_CORPUS: u64 = 2 << 20;
/// Minimum number of inputs per target. Fewer means that the target has not been fuzzed.
const FEWEST: usize = 4;

/// Removes the inputs' scratch folders, even if the test panics.
struct Tidy;

impl Drop for Tidy {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(folders());
    }
}

#[test]
fn every_input_of_the_corpus_holds() {
    let _tidy = Tidy;
    let (mut bytes, mut failed) = (0, Vec::new());
    for target in TARGETS {
        (target.run)(&[]);
        let inputs = corpus(target.name);
        assert!(inputs.len() >= FEWEST, "{}: a corpus of {} inputs", target.name, inputs.len());
        for (origin, input) in inputs {
            bytes += input.len() as u64;
            if catch_unwind(AssertUnwindSafe(|| (target.run)(&input))).is_err() {
                failed.push(origin);
            }
        }
    }
    assert!(failed.is_empty(), "these inputs fail (the reasons are above):\n{}", failed.join("\n"));
    assert!(bytes <= MAX_CORPUS, "the corpus has {bytes} bytes, {MAX_CORPUS} are allowed");
}

#[test]
fn targets_differ_in_name_and_each_corpus_has_one() {
    let mut names: Vec<&str> = TARGETS.iter().map(|target| target.name).collect();
    names.sort_unstable();
    let all = names.len();
    names.dedup();
    assert_eq!(names.len(), all, "a name twice");
    for entry in std::fs::read_dir(corpus_folder()).expect("the corpus") {
        let name = entry.expect("an entry").file_name().into_string().expect("text");
        assert!(names.contains(&name.trim_end_matches(".hex")), "no target for the corpus {name}");
    }
}
