//! Records the tests that cannot run on this machine. `summary.rs` reports them after the last test.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::path::{Path, PathBuf};

/// Records that a test was skipped and what it needs. Fails the test if `PINFOLD_REQUIRE_ALL` is set.
pub fn skip(why: &str) {
    assert!(
        std::env::var_os("PINFOLD_REQUIRE_ALL").is_none(),
        "skipped, but everything must run here: {why}"
    );
    eprintln!("skipped: {why}");
    let thread = std::thread::current();
    let note = format!("{}\t{}\n", thread.name().unwrap_or_default(), why.replace(['\n', '\t'], " "));
    let file =
        std::fs::File::options().create(true).append(true).open(notes(std::os::unix::process::parent_id()));
    file.and_then(|mut file| file.write_all(note.as_bytes())).expect("a note beside the test's executable");
}

/// The notes file of one `cargo test`. All its test programs are its children, so they find the file by their
/// parent's process id.
fn notes(cargo: u32) -> PathBuf {
    folder().join(format!("skipped-{cargo}.txt"))
}

fn folder() -> PathBuf {
    let program = std::env::current_exe().expect("a path");
    program.parent().expect("a folder").to_owned()
}

/// A one-line summary of what this `cargo test` skipped, if anything. Deletes its notes, and those left by
/// runs that ended before their summary.
pub fn summary() -> Option<String> {
    let ours = notes(std::os::unix::process::parent_id());
    let text = std::fs::read_to_string(&ours).unwrap_or_default();
    for file in std::fs::read_dir(folder()).expect("a folder").flatten().map(|entry| entry.path()) {
        let name = file.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let Some(cargo) = name.strip_prefix("skipped-").and_then(|name| name.strip_suffix(".txt")) else {
            continue;
        };
        if file == ours || !Path::new("/proc").join(cargo).exists() {
            let _ = std::fs::remove_file(&file);
        }
    }
    line(&text)
}

fn line(notes: &str) -> Option<String> {
    let mut reasons: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for (test, why) in notes.lines().filter_map(|note| note.split_once('\t')) {
        reasons.entry(why).or_default().insert(test);
    }
    let tests: BTreeSet<_> = reasons.values().flatten().collect();
    let mut reasons: Vec<_> = reasons.iter().map(|(why, tests)| (tests.len(), why)).collect();
    reasons.sort_by_key(|(count, _)| std::cmp::Reverse(*count));
    let reasons: Vec<_> = reasons.iter().map(|(count, why)| format!("{why} [{count}]")).collect();
    let plural = if tests.len() == 1 { "" } else { "s" };
    (!tests.is_empty()).then(|| format!("skipped: {} test{plural} ({})", tests.len(), reasons.join("; ")))
}
