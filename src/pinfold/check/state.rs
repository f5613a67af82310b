//! The state environment: pages, rows, digest, members.

use super::Findings;
use libp2p::PeerId;
use pinfold_base::text::counted;
use pinfold_state::store::lmdb::inspect::{mark_row, MarkRow, STATE_TABLES};
use pinfold_state::store::memory::MemoryState;
use pinfold_state::store::pages::PageFile;
use pinfold_state::store::{StateStore, Table, WriteBatch};
use pinfold_state::tree::TreeAudit;
use pinfold_state::{digest, Applied, Command, Member, Pin, RaftRole, StateMachine};
use pinfold_tracker::plan::TrackerRecord;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;

const PART: &str = "state";
/// Maximum number of member and metadata rows to load into memory. A few hundred are normal.
const MAX_SMALL: usize = 100_000;

#[derive(Default)]
pub(super) struct StateSummary {
    pub(super) applied: Applied,
    pub(super) digest: u128,
    pub(super) members: Vec<Member>,
    pub(super) rows: BTreeMap<String, u64>,
}

struct ScannedRows {
    sum: digest::DigestBuilder,
    /// Member and metadata rows, from which an in-memory state machine is opened.
    small: Vec<(Table, Vec<u8>, Option<Vec<u8>>)>,
    keys: RandomState,
    pins: HashSet<u64>,
    holders: BTreeMap<PeerId, u64>,
    tree: TreeAudit,
    strays: u64,
    applied: Option<Applied>,
    format: bool,
}

pub(super) fn scan(pages: &PageFile, findings: &mut Findings) -> StateSummary {
    let mut g = ScannedRows {
        sum: digest::DigestBuilder::default(),
        small: Vec::new(),
        keys: RandomState::new(),
        pins: HashSet::new(),
        holders: BTreeMap::new(),
        tree: TreeAudit::default(),
        strays: 0,
        applied: None,
        format: false,
    };
    let found = pages.walk(&STATE_TABLES, &mut |table, key, value| {
        take(&mut g, table, key, value, findings);
    });
    findings.pages(PART, &found);
    findings.missing_tables(PART, &STATE_TABLES, &found);
    if let Err(error) = g.tree.finish() {
        findings.damage(PART, "files", error.message());
    }
    if !g.format {
        findings.damage(PART, "format", "the record of the data format is missing");
    }
    if g.strays > 0 {
        let what = format!(
            "found the local records of {}, which the tracker will unpin",
            counted(g.strays, "removed pin")
        );
        findings.note(PART, "strays", what);
    }
    let mut summary = StateSummary {
        applied: g.applied.unwrap_or_default(),
        digest: g.sum.digest,
        members: Vec::new(),
        rows: found.rows.clone(),
    };
    machine(g, &mut summary, findings);
    summary
}

fn take(g: &mut ScannedRows, table: &str, key: &[u8], value: &[u8], findings: &mut Findings) {
    let replicated = match table {
        "pins" => Some(Table::Pins),
        "members" => Some(Table::Members),
        "meta" => Some(Table::Meta),
        _ => None,
    };
    if let Some(of) = replicated {
        g.sum.add(of, key, value);
    }
    match table {
        "pins" => {
            g.pins.insert(g.keys.hash_one(key));
            pin(g, key, value, findings);
        }
        "members" => {
            match Member::decode(value) {
                Ok(member) if member.raft_id.to_be_bytes() != *key || member.encode() != value => {
                    findings.damage(
                        PART,
                        "members",
                        format!("the record of peer {} belongs to another peer", member.peer_id),
                    );
                }
                Ok(_) => {}
                Err(error) => findings.damage(PART, "members", error.message()),
            }
            small(g, Table::Members, key, value);
        }
        // These rows can be as numerous as pins, and the state machine does not need them to open.
        "meta" if Command::is_one_of_many(key) => match g.tree.take(key, value) {
            Ok(Some(node))
                if node.pins().any(|cid| !g.pins.contains(&g.keys.hash_one(&cid.to_bytes()[..]))) =>
            {
                findings.damage(PART, "files", format!("the content of {:?} has no pin", node.name));
            }
            Ok(_) => {}
            Err(error) => findings.damage(PART, "files", error.message()),
        },
        "meta" => small(g, Table::Meta, key, value),
        "local" => match TrackerRecord::decode(key, value) {
            Ok(_) => g.strays += u64::from(!g.pins.contains(&g.keys.hash_one(key))),
            Err(error) => findings.damage(PART, "local records", error.message()),
        },
        "mark" => match mark_row(key, value) {
            Ok(MarkRow::Applied(applied)) => g.applied = Some(applied),
            Ok(MarkRow::Format(_)) => g.format = true,
            Err(error) => findings.damage(PART, "marks", error.message()),
        },
        other => findings.note(PART, "tables", format!("unknown table {other:?}")),
    }
}

fn small(g: &mut ScannedRows, table: Table, key: &[u8], value: &[u8]) {
    if g.small.len() < MAX_SMALL {
        g.small.push((table, key.to_vec(), Some(value.to_vec())));
    }
}

fn pin(g: &mut ScannedRows, key: &[u8], value: &[u8], findings: &mut Findings) {
    match Pin::decode(value) {
        Ok(pin) if pin.cid.to_bytes() != key => {
            findings.damage(
                PART,
                "pins",
                format!("the record of pin {} is stored under another pin's name", pin.cid),
            );
        }
        Ok(pin) if pin.encode() != value => {
            findings.damage(
                PART,
                "pins",
                format!("the record of pin {} was not written by pinfold", pin.cid),
            );
        }
        Ok(pin) => {
            for holder in pin.allocations {
                *g.holders.entry(holder).or_default() += 1;
            }
        }
        Err(error) => findings.damage(PART, "pins", error.message()),
    }
}

/// Checks what spans several rows: the members, Raft's configuration and the digest.
fn machine(g: ScannedRows, summary: &mut StateSummary, findings: &mut Findings) {
    let stored = g.sum.stored;
    let store = MemoryState::new();
    let applied = Some(Applied { index: summary.applied.index.max(1), ..summary.applied });
    if let Err(error) = store.write(WriteBatch::new(g.small, applied)) {
        return findings.damage(PART, "rows", error.message());
    }
    let machine = match StateMachine::open(Arc::new(store)) {
        Ok(machine) => machine,
        Err(error) => return findings.damage(PART, "records", error.message()),
    };
    summary.members = machine.members();
    if let Some(stored) = stored.filter(|stored| *stored != summary.digest) {
        let what =
            format!("the digest of the rows is {:032x}, but {stored:032x} was recorded", summary.digest);
        findings.damage(PART, "digest", what);
    }
    if stored.is_none() && summary.rows.get("pins").is_some_and(|n| *n > 0) {
        findings.damage(PART, "digest", "there are pins, but no digest of them");
    }
    let conf = machine.conf_state();
    let ids = |role| -> BTreeSet<u64> {
        summary.members.iter().filter(|m| m.role == role).map(|m| m.raft_id).collect()
    };
    let agree = conf.voters.iter().copied().collect::<BTreeSet<_>>() == ids(RaftRole::Voter)
        && conf.learners.iter().copied().collect::<BTreeSet<_>>() == ids(RaftRole::Learner);
    if !agree {
        let what = format!(
            "Raft's configuration ({} voters, {} learners) does not match the {} members",
            conf.voters.len(),
            conf.learners.len(),
            summary.members.len()
        );
        findings.damage(PART, "configuration", what);
    }
    let peers: BTreeSet<_> = summary.members.iter().map(|m| m.peer_id).collect();
    if peers.len() < summary.members.len() {
        findings.damage(PART, "members", "a peer is listed as a member twice");
    }
    for member in summary.members.iter().filter(|m| machine.is_removed(m.raft_id)) {
        findings.damage(PART, "members", format!("peer {} is both a member and removed", member.peer_id));
    }
    for (holder, pins) in g.holders.iter().filter(|(holder, _)| !peers.contains(holder)) {
        let what = format!(
            "failover will move {} allocated to {holder}, which is not a member",
            counted(pins, "pin")
        );
        findings.note(PART, "holders", what);
    }
}
