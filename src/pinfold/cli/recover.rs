//! `pinfold state recover`: shows what a survivor has, explains, asks, and says what to do next.

use super::commands::StateRecover;
use crate::daemon::{self, RecoveryOutcome, RecoveryPlan, SurvivorReport};
use pinfold_base::advice::{elsewhere, here};
use pinfold_base::error::Error;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::output::{self, Encoding};
use pinfold_config::PeerFolder;
use pinfold_state::RaftRole;
use serde_json::{json, Value};
use std::fmt::Write as _;
use std::io::{IsTerminal as _, Write};
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

pub(super) fn run(folder: &PeerFolder, args: &StateRecover, encoding: Encoding) -> Outcome {
    let agreed = args.yes;
    if args.look {
        return show(folder, &args.folders, args.json || encoding == Encoding::Json);
    }
    if !args.folders.is_empty() {
        return Err(Failure::Usage(
            "--look compares folders; recovery works on the folder given with -c".into(),
        ));
    }
    if !agreed && !std::io::stdin().is_terminal() {
        return Err(Failure::Local(Error::invalid(
            "state recover asks for confirmation, but standard input is not a terminal: run it in one, or use --yes \
             after reading docs/operations/lost-majority.md",
        )));
    }
    let done = daemon::state_recover(folder, args.force, &mut |plan| {
        let mut out: Box<dyn Write> = match encoding {
            Encoding::Text => Box::new(std::io::stdout()),
            Encoding::Json => Box::new(std::io::stderr()),
        };
        out.write_all(plan_text(plan).as_bytes())?;
        out.flush()?;
        Ok(agreed || super::questions::yes("Make a new cluster from this peer alone? [y/n]:")?)
    })?;
    let Some(done) = done else {
        writeln!(encoding.text_out(), "nothing was changed")?;
        return encoding.print_json(&json!({ "changed": false }));
    };
    encoding.text_out().write_all(outcome_text(&done).as_bytes())?;
    let recovered = &done.recovered;
    encoding.print_json(&json!({
        "changed": true,
        "cluster_id": format!("{:016x}", recovered.into),
        "pins": recovered.pins,
        "replayed": recovered.replayed,
        "uncommitted": recovered.uncommitted,
        "given_up": recovered.given_up.iter().map(|member| member.peer_id.to_string()).collect::<Vec<_>>(),
        "backup": done.backup.to_string_lossy(),
    }))
}

/// `--look`.
fn show(folder: &PeerFolder, others: &[String], json: bool) -> Outcome {
    let mut reports = vec![daemon::inspect_survivor(folder)?];
    for path in others {
        reports.push(daemon::inspect_survivor(&PeerFolder::new(Path::new(path)))?);
    }
    let mut out = std::io::stdout();
    if json {
        let all: Vec<Value> = reports.iter().map(as_json).collect();
        out.write_all(output::pretty(&Value::Array(all)).as_bytes())?;
        return Ok(());
    }
    for report in &reports {
        writeln!(out, "{}", survivor_text(report))?;
    }
    if let Some(verdict) = verdict(&reports) {
        writeln!(out, "{verdict}")?;
    }
    Ok(())
}

/// Names the best of several survivors.
fn verdict(reports: &[SurvivorReport]) -> Option<String> {
    let first = reports.first().filter(|_| reports.len() > 1)?;
    if reports.iter().any(|report| report.survivor.cluster_id != first.survivor.cluster_id) {
        return Some("these peers belong to different clusters and cannot be compared".into());
    }
    let best =
        reports.iter().filter(|report| !report.is_witness()).max_by_key(|report| report.freshness())?;
    Some(format!("the best survivor is {}", best.folder.display()))
}

fn as_json(report: &SurvivorReport) -> Value {
    let s = &report.survivor;
    let members: Vec<Value> = s
        .members
        .iter()
        .map(|m| {
            let role = if m.role == RaftRole::Voter { "voter" } else { "learner" };
            json!({ "peer_id": m.peer_id.to_string(), "peername": m.name, "role": role })
        })
        .collect();
    json!({
        "folder": report.folder.display().to_string(),
        "peer_id": report.peer.to_string(),
        "cluster_id": format!("{:016x}", s.cluster_id),
        "raft_id": format!("{:016x}", s.raft_id),
        "term": s.term,
        "last_term": s.last.term,
        "last_index": s.last.index,
    "rolled_back": s.is_rolled_back,
        "committed": s.committed,
        "applied": s.applied.index,
        "pins": report.pins,
        "members": members,
        "written": report.written.map(rfc3339),
    })
}

/// Describes a survivor's data, so that the user can compare it with others.
fn survivor_text(report: &SurvivorReport) -> String {
    let s = &report.survivor;
    let (needed, voters) = daemon::majority_of(s);
    let mut text = format!("{}\n", report.folder.display());
    let mut line = |name: &str, value: String| {
        let _ = writeln!(text, "  {name:<14}{value}");
    };
    line("cluster", format!("{:016x}, {needed} of {voters} voters must agree", s.cluster_id));
    line("peer", format!("{}, Raft id {:016x}", report.peer, s.raft_id));
    line("freshness", format!("term {}, entry {}", s.last.term, s.last.index));
    if s.is_rolled_back {
        line(
            "OLDER COPY",
            "another board has changes that this one lacks, whatever their numbers say".into(),
        );
    }
    line("committed", format!("entry {}, as far as this peer knows", s.committed));
    line("on disk", format!("{} pins, as of entry {}", report.pins, s.applied.index));
    line("last written", report.written.map_or_else(|| "unknown".into(), rfc3339));
    for member in report.others() {
        let role = if member.role == RaftRole::Voter { "voter" } else { "learner" };
        line("other member", format!("{} ({}), {role}", member.peer_id, member.name));
    }
    text
}

/// Explains the recovery before the user confirms it.
fn plan_text(plan: &RecoveryPlan) -> String {
    let mut text = survivor_text(&plan.report);
    for (peer, at) in &plan.alive {
        let _ = writeln!(text, "  ANSWERS       {peer} at {at}");
    }
    text.push_str(&here(
        "\nRecover only if the cluster has permanently lost the majority of its voters. If several peers\n\
         survive, recover the one with the highest term or, if the terms are equal, the highest entry. It\n\
         has everything that the others know, and they join it afterwards. To see these numbers, run\n\
         `pinfold state recover --look` on each survivor.\n\n\
         Recovery creates a new cluster with this peer as its only member. It keeps every pin in this\n\
         peer's log, even those not known to be committed. Anything that only the lost peers had is gone.\n\
         The previous data is kept as a backup. If peers of the old cluster come back, they move their\n\
         data aside and join the new cluster with their content.\n\n",
    ));
    text
}

/// What was done, and what comes next.
fn outcome_text(done: &RecoveryOutcome) -> String {
    let r = &done.recovered;
    let mut text = format!(
        "recovered: the cluster {:016x} of this peer alone, with {} pins\n  replayed {} log {}",
        r.into,
        r.pins,
        r.replayed,
        if r.replayed == 1 { "entry" } else { "entries" }
    );
    if r.uncommitted > 0 {
        let _ = write!(text, ", {} of them not known to be committed", r.uncommitted);
    }
    let _ = write!(text, "\n  the previous data ({:016x}) is kept in {}\n", r.from, done.backup.display());
    for peer in r.given_up.iter().map(|member| &member.peer_id) {
        let _ = writeln!(text, "  given up: {peer}");
    }
    text.push_str("Start this peer. Boards that come back join it by themselves; add new ones with ");
    text.push_str(&here("`pinfold invite` here and "));
    text.push_str(&elsewhere("`pinfold join TOKEN` there.\n"));
    text
}

fn rfc3339(time: SystemTime) -> String {
    let seconds = time.duration_since(UNIX_EPOCH).map_or(0, |d| d.as_secs());
    pinfold_base::clock::Timestamp::from_secs(i64::try_from(seconds).unwrap_or(0)).to_string()
}
