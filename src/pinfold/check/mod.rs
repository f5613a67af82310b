//! `pinfold state check`: is what this peer has on disk what was written?
//!
//! | file | looks at |
//! |---|---|
//! | `state` | the state environment: every page, every row, digest, members |
//! | `log` | the log environment: every page, every entry, hard state, marks |
//! | `blocks` | the embedded node: its index, and every block's place and, if asked for, hash |
//!
//! The pages are read and verified by `store::pages`, not through LMDB, so that damage cannot crash or
//! mislead this process. For a stopped peer, the check holds the folder's lock. Beside a running daemon, it
//! examines what is on disk at one moment. It never changes anything.
//!
//! A finding describes a problem in one sentence and says what to do. A *note* is informational, not damage.

mod blocks;
mod log;
mod state;

use pinfold_base::advice::of;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::lookup;
use pinfold_base::text::counted;
use pinfold_config::{Config, Env, FolderLock, IpfsSection, PeerFolder};
use pinfold_ipfs::removable::{self, StoreLocation};
use pinfold_state::store::lmdb::inspect;
use pinfold_state::store::pages::PageReport;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

/// Maximum number of findings of one kind to list. The rest are only counted.
const MAX_ALIKE: u64 = 5;
/// How many times to check if log and state disagree beside a running daemon, which may have installed a
/// snapshot between the two reads.
const MAX_ATTEMPTS: usize = 5;

/// The remedy for a damaged log or state.
const REMEDY: &str = "if the other voters form a majority without this one: stop it, run `pinfold state cleanup` and \
    start it again; it then gets everything from them. If only one of two is left, or it is the only one: run \
    `pinfold state recover` on the healthy one, or `pinfold state import` with the newest file in backups/";
const BLOCKS_REMEDY: &str =
    "start the peer and run `pinfold scrub --wait`: it keeps every intact block, rebuilds a damaged \
    index, and fetches the rest from the other peers";

#[derive(Clone, Copy, Debug, Default)]
pub struct CheckOptions {
    /// Read every block and check its hash.
    pub blocks: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// Where: `log`, `state`, `blocks`, or `log and state`.
    pub part: &'static str,
    /// Whether the finding is informational, not damage.
    pub note: bool,
    /// A one-sentence description.
    pub what: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub fix: String,
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct CheckReport {
    pub folder: String,
    /// Whether a daemon runs on it: then this is what it had on disk at one moment.
    pub beside_daemon: bool,
    /// The cluster, as sixteen hexadecimal digits.
    pub cluster_id: String,
    /// The Raft id, likewise.
    pub raft_id: String,
    /// The index of the last entry applied to the state.
    pub applied: u64,
    /// The first entry of the log.
    pub first: u64,
    /// The last entry of the log.
    pub last: u64,
    /// The digest of the replicated rows.
    pub digest: String,
    /// Rows of each table of the state, and entries of the log.
    pub rows: BTreeMap<String, u64>,
    /// The number of blocks in the embedded node's index, and how many of them were read and verified.
    pub blocks: (u64, u64),
    pub findings: Vec<Finding>,
}

impl CheckReport {
    pub fn is_damaged(&self) -> bool {
        self.findings.iter().any(|finding| !finding.note)
    }

    pub fn text(&self) -> String {
        let mut text = format!("{}\n", self.folder);
        if self.beside_daemon {
            let _ =
                writeln!(text, "a daemon is running: this is what was on disk as of entry {}", self.applied);
        }
        let rows = |name: &str| self.rows.get(name).copied().unwrap_or(0);
        let _ = writeln!(text, "  cluster {}, Raft id {}", self.cluster_id, self.raft_id);
        let _ = writeln!(text, "  log     entries {} to {}", self.first, self.last);
        let _ = writeln!(
            text,
            "  state   {} pins, {} members, {} local records, as of entry {}, digest {}",
            rows("pins"),
            rows("members"),
            rows("local"),
            self.applied,
            self.digest
        );
        if self.blocks.0 > 0 {
            let _ = writeln!(
                text,
                "  blocks  {}, of which {} were read and match their hash",
                self.blocks.0, self.blocks.1
            );
        }
        for finding in &self.findings {
            let word = if finding.note { "note" } else { "DAMAGED" };
            let _ = writeln!(text, "{word}: {}: {}", finding.part, finding.what);
            if !finding.fix.is_empty() {
                let _ = writeln!(text, "    {}", finding.fix);
            }
        }
        if !self.is_damaged() {
            text.push_str("no damage found\n");
        }
        text
    }
}

/// Collects findings, keeping only the first few of each kind.
#[derive(Default)]
struct Findings {
    all: Vec<Finding>,
    alike: BTreeMap<(&'static str, &'static str, bool), u64>,
}

impl Findings {
    /// Adds a finding. Those with the same `part` and `kind` count towards `MAX_ALIKE`.
    fn add(
        &mut self,
        part: &'static str,
        kind: &'static str,
        note: bool,
        what: impl Into<String>,
        fix: &'static str,
    ) {
        let count = self.alike.entry((part, kind, note)).or_default();
        *count += 1;
        if *count <= MAX_ALIKE {
            self.all.push(Finding { part, note, what: what.into(), fix: fix.into() });
        }
    }

    fn damage(&mut self, part: &'static str, kind: &'static str, what: impl Into<String>) {
        self.add(part, kind, false, what, if part == "blocks" { BLOCKS_REMEDY } else { REMEDY });
    }

    fn note(&mut self, part: &'static str, kind: &'static str, what: impl Into<String>) {
        self.add(part, kind, true, what, "");
    }

    /// A table with a damaged name would otherwise pass for an empty one.
    fn missing_tables(&mut self, part: &'static str, tables: &[&str], found: &PageReport) {
        for table in tables.iter().filter(|table| !found.rows.contains_key(**table)) {
            self.damage(part, "tables", format!("the table {table:?} is missing"));
        }
    }

    /// What the walk over a file's pages found.
    fn pages(&mut self, part: &'static str, found: &PageReport) {
        for fault in &found.faults {
            self.damage(part, "pages", fault.clone());
        }
        if found.more > 0 {
            self.damage(part, "more pages", format!("found damage in {}", counted(found.more, "more page")));
        }
        if found.lost > 0 {
            let what =
                format!("{} neither used nor free: wasted space, but harmless", counted(found.lost, "page"));
            self.note(part, "lost pages", what);
        }
    }

    fn done(self) -> Vec<Finding> {
        let mut all = self.all;
        for ((part, kind, note), count) in self.alike.into_iter().filter(|(_, count)| *count > MAX_ALIKE) {
            let what = format!("{} more like the above ({kind})", count - MAX_ALIKE);
            all.push(Finding { part, note, what, fix: String::new() });
        }
        all
    }
}

/// Checks a peer's folder.
///
/// # Errors
/// There is no data, or the configuration cannot be read. Damage is not an error: it is in the report.
pub fn examine(
    folder: &PeerFolder,
    options: CheckOptions,
    progress: &mut dyn FnMut(u64, u64),
) -> Result<CheckReport> {
    let (config, _) = Config::load(folder, &Env::process())?;
    let lock: Option<FolderLock> = match folder.lock("state check") {
        Ok(lock) => Some(lock),
        Err(error) if error.kind() == Kind::Conflict => None,
        Err(error) => return Err(error),
    };
    let data = config.resolve(folder, &config.consensus.data_folder);
    if !lookup::exists(&inspect::log_dir(&data).join("data.mdb"))? && !lookup::is_dir(&data.join("state"))? {
        return Err(Error::not_found(format!("{} contains no data: nothing to check", data.display())));
    }
    let mut report = examine_data(&data, lock.is_none());
    report.folder = folder.path().display().to_string();
    if let IpfsSection::Embedded(section) = &config.ipfs {
        let mut findings = Findings::default();
        let blocks = config.resolve(folder, &section.data_folder);
        let place = StoreLocation { blocks: blocks.clone(), home: folder.path().to_owned() };
        // A missing disk must not pass for an empty, undamaged store.
        if let Err(cause) = removable::check_present(&place) {
            findings.add("blocks", "disk", false, cause.message(), "check again once the disk is connected");
        }
        let store = examine_blocks(&blocks, lock.is_none(), options.blocks, progress);
        report.blocks = store.blocks;
        report.findings.extend(findings.done().into_iter().chain(store.findings));
    }
    for finding in &mut report.findings {
        finding.fix = of(folder.path(), &finding.fix);
    }
    Ok(report)
}

/// Checks the folder of an embedded node. `beside` means that a running daemon has it open.
pub fn examine_blocks(
    folder: &Path,
    beside: bool,
    reads_all: bool,
    progress: &mut dyn FnMut(u64, u64),
) -> CheckReport {
    let (mut report, mut findings) = (CheckReport::default(), Findings::default());
    report.blocks = blocks::scan(folder, beside, reads_all, progress, &mut findings);
    report.findings = findings.done();
    report
}

/// Checks the log and the state in a data folder. `beside` means that a running daemon has them open.
pub fn examine_data(data: &Path, beside: bool) -> CheckReport {
    let mut attempts = 0;
    loop {
        attempts += 1;
        let (report, torn) = scan(data, beside);
        // Retry if the daemon may have written between the two reads.
        if !torn || !beside || attempts == MAX_ATTEMPTS {
            return report;
        }
    }
}

/// Checks once. Also returns whether log and state contradict each other.
fn scan(data: &Path, beside: bool) -> (CheckReport, bool) {
    let mut findings = Findings::default();
    let mut report = CheckReport { beside_daemon: beside, ..CheckReport::default() };
    let state_held = match inspect::state_dir(data) {
        Ok(Some(dir)) => inspect::hold(&dir, beside),
        Ok(None) => Err(Error::corrupt("there is none")),
        Err(error) => Err(error),
    };
    let log_held = inspect::hold(&inspect::log_dir(data), beside);
    let state = state_held.map(|held| state::scan(&held.pages, &mut findings));
    let log = log_held.map(|held| log::scan(&held.pages, &mut findings));
    for (part, error) in [("state", state.as_ref().err()), ("log", log.as_ref().err())] {
        match error {
            Some(error) if error.kind() == Kind::Corrupt => findings.damage(part, "file", error.message()),
            Some(error) => {
                findings.add(part, "file", false, error.message(), "run this as the daemon's user");
            }
            None => {}
        }
    }
    let mut torn = false;
    if let Ok(log) = &log {
        report.cluster_id = format!("{:016x}", log.incarnation.map_or(0, |i| i.cluster_id));
        report.raft_id = format!("{:016x}", log.incarnation.map_or(0, |i| i.raft_id));
        (report.first, report.last) = (log.mark.index + 1, log.last.index);
        report.rows.insert("entries".into(), log.entries);
    }
    if let Ok(state) = &state {
        report.applied = state.applied.index;
        report.digest = format!("{:032x}", state.digest);
        report.rows.extend(state.rows.clone());
    }
    if let (Ok(log), Ok(state)) = (&log, &state) {
        torn = cross_check(log, state, &mut findings);
    }
    report.findings = findings.done();
    (report, torn)
}

/// Checks log and state against each other, and returns whether they disagree.
fn cross_check(log: &log::LogSummary, state: &state::StateSummary, findings: &mut Findings) -> bool {
    let before = findings.all.len();
    let part = "log and state";
    if state.applied.index < log.mark.index {
        findings.damage(
            part,
            "gap",
            format!(
                "the state ends at entry {}, but the log only begins at {}",
                state.applied.index,
                log.mark.index + 1
            ),
        );
    }
    if state.applied.index > log.last.index.max(log.mark.index) {
        // The peer was interrupted between installing a snapshot and resetting the log. The next start
        // finishes that.
        let what =
            format!("the state is at entry {}, but the log ends at {}", state.applied.index, log.last.index);
        if log.entries == 0 {
            findings.note(part, "ahead", what + "; the next start completes an interrupted install");
        } else {
            findings.note(part, "ahead", what + "; the next start replaces the log");
        }
    }
    if let Some(term) = log.terms.get(&state.applied.index).filter(|term| **term != state.applied.term) {
        let what = format!(
            "entry {} has term {term} in the log but {} in the state",
            state.applied.index, state.applied.term
        );
        let committed = log.hard_state.as_ref().map_or(0, |hard| hard.commit).max(log.mark.index);
        if committed >= state.applied.index {
            findings.damage(part, "term", what);
        } else {
            // The same interruption, with an old log that reaches the snapshot's index.
            findings.note(part, "ahead", what + "; the next start replaces the log");
        }
    }
    if let Some(incarnation) = log.incarnation.filter(|i| i.cluster_id != 0) {
        let known = state.members.iter().any(|m| m.raft_id == incarnation.raft_id);
        if !known && !state.members.is_empty() {
            let what = format!(
                "this peer's Raft id {:016x} is not among the members: it was removed, or is behind",
                incarnation.raft_id
            );
            findings.note(part, "member", what);
        }
    }
    findings.all.len() > before
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_notes_of_one_kind_are_not_damage() {
        let mut findings = Findings::default();
        (0..2 * MAX_ALIKE).for_each(|_| findings.note("state", "lost pages", "harmless"));
        let notes = Vec::from_iter(findings.done().iter().map(|finding| finding.note));
        assert_eq!(notes, [true; MAX_ALIKE as usize + 1]);
    }
}
