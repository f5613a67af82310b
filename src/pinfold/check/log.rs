//! The log environment: pages, entries, hard state and marks.

use super::Findings;
use pinfold_base::error::Kind;
use pinfold_raft::membership;
use pinfold_state::store::lmdb::inspect::{log_row, LogRow, LOG_TABLES};
use pinfold_state::store::pages::PageFile;
use pinfold_state::store::Incarnation;
use pinfold_state::{Applied, Command};
use raft::eraftpb::{EntryType, HardState};
use std::collections::BTreeMap;

const PART: &str = "log";
/// Maximum number of entries whose term is remembered.
const MAX_TERMS: usize = 100_000;

#[derive(Default)]
pub(super) struct LogSummary {
    pub(super) incarnation: Option<Incarnation>,
    pub(super) hard_state: Option<HardState>,
    /// The entry up to which the log was truncated.
    pub(super) mark: Applied,
    /// The last entry, or the mark.
    pub(super) last: Applied,
    pub(super) entries: u64,
    /// The terms of the first `MAX_TERMS` entries, by index.
    pub(super) terms: BTreeMap<u64, u64>,
    first: Option<u64>,
}

pub(super) fn scan(pages: &PageFile, findings: &mut Findings) -> LogSummary {
    let mut summary = LogSummary::default();
    let mut format = None;
    let found = pages.walk(&LOG_TABLES, &mut |table, key, value| match log_row(table, key, value) {
        Ok(LogRow::Entry(entry)) => take(&mut summary, entry, findings),
        Ok(LogRow::HardState(hard)) => summary.hard_state = Some(hard),
        Ok(LogRow::Mark(mark)) => summary.mark = mark,
        Ok(LogRow::Incarnation(incarnation)) => summary.incarnation = Some(incarnation),
        Ok(LogRow::Format(found)) => format = Some(found),
        Err(error) => findings.damage(PART, "rows", error.message()),
    });
    findings.pages(PART, &found);
    findings.missing_tables(PART, &LOG_TABLES, &found);
    if format.is_none() {
        findings.damage(PART, "format", "the record of the data format is missing");
    }
    match summary.incarnation {
        None => findings.damage(PART, "incarnation", "the Raft id is missing"),
        Some(incarnation) if incarnation.raft_id == 0 => {
            findings.damage(PART, "incarnation", "the Raft id is 0, which Raft reserves");
        }
        Some(_) => {}
    }
    bounds(&mut summary, findings);
    summary
}

fn take(summary: &mut LogSummary, entry: raft::eraftpb::Entry, findings: &mut Findings) {
    summary.entries += 1;
    let at = Applied { index: entry.index, term: entry.term };
    if summary.first.is_none() {
        summary.first = Some(at.index);
    } else if at.index != summary.last.index + 1 {
        findings.damage(
            PART,
            "gap",
            format!("entry {} is followed by entry {}", summary.last.index, at.index),
        );
    }
    if at.term < summary.last.term || at.term == 0 {
        findings.damage(
            PART,
            "terms",
            format!("entry {} is of term {}, after one of term {}", at.index, at.term, summary.last.term),
        );
    }
    summary.last = at;
    if summary.terms.len() < MAX_TERMS {
        summary.terms.insert(at.index, at.term);
    }
    let read = match entry.get_entry_type() {
        EntryType::EntryNormal if entry.data.is_empty() => Ok(()),
        // An undecodable command counts as damage, unless it comes from a newer version.
        EntryType::EntryNormal => Command::decode(&entry.data).map(drop),
        _ => membership::decode_change(&entry.context).map(drop),
    };
    match read {
        Err(error) if error.kind() == Kind::Version => {
            findings.note(PART, "newer", format!("entry {}: {error}", at.index))
        }
        Err(error) => findings.damage(PART, "commands", format!("entry {}: {error}", at.index)),
        Ok(()) => {}
    }
}

/// Checks the entries against the truncation mark and the hard state.
fn bounds(summary: &mut LogSummary, findings: &mut Findings) {
    if let Some(first) = summary.first {
        if first > summary.mark.index + 1 {
            let what = format!("it was truncated up to entry {}, but starts at {first}", summary.mark.index);
            findings.damage(PART, "gap", what);
        }
    }
    if summary.last.index < summary.mark.index {
        summary.last = summary.mark;
    }
    let known = summary.terms.get(&summary.mark.index).filter(|term| **term != summary.mark.term);
    if let Some(term) = known {
        let what = format!(
            "entry {} has term {term}, but the truncation mark says {}",
            summary.mark.index, summary.mark.term
        );
        findings.damage(PART, "terms", what);
    }
    if let Some(hard) = &summary.hard_state {
        if hard.commit > summary.last.index {
            let what =
                format!("entry {} was committed, but the log ends at {}", hard.commit, summary.last.index);
            findings.damage(PART, "commit", what);
        }
        if hard.term < summary.last.term {
            let what = format!(
                "the term is {}, but entry {} is of term {}",
                hard.term, summary.last.index, summary.last.term
            );
            findings.damage(PART, "terms", what);
        }
    } else if summary.entries > 0 {
        findings.damage(PART, "hard state", "there are entries, but no record of term and vote");
    }
}
