//! `restore --dry-run`: what a restore would change. It reads only the root blocks of pins without files,
//! and so knows nothing of damage.

use super::accounts::AccountPolicy;
use super::scope::{Relevance, RestoreScope};
use super::sending::RestoreRules;
use super::{tree, RestoreReport};
use crate::list::key;
use crate::reading::SavedBackup;
use crate::records::records;
use crate::reports::PreviewReport;
use hyper::Method;
use pinfold_base::log::plain;
use pinfold_base::types::PinJson;
use pinfold_base::Error;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::output::{Encoding, Output};
use pinfold_client::{job, Client};
use pinfold_cluster::backup::{PinsPlan, PlannedLine};
use pinfold_files::{SavedContent, TreeRules};
use pinfold_state::tree::Entry;
use serde_json::json;
use std::collections::{HashMap, HashSet};
use std::io::{self, Write as _};

pub fn run(
    client: &Client,
    out: &mut Output,
    saved: &SavedBackup,
    scope: &RestoreScope,
    permission: AccountPolicy,
    (rules, pin_rules): (&TreeRules, Option<RestoreRules>),
) -> Outcome {
    let (existing, mut pins) = (existing_pins(client)?, Vec::new());
    let mut report = RestoreReport { missing: saved.problems.clone(), ..RestoreReport::default() };
    let refused = pin_rules
        .map(|rules| plan_pins(client, saved, scope, rules, &mut report))
        .transpose()?
        .unwrap_or_default();
    // A job reports only the number of pins, since their labels could exhaust a small board's memory.
    let (is_job, mut count) = (job::reader().is_some(), 0);
    for pin in scope.pins(&saved.list) {
        let pin = pin?;
        if scope.interim(&pin).is_none()
            && !existing.contains(&key(&pin.cid))
            && !refused.contains(&key(&pin.cid))
        {
            count += 1;
            pins.extend((!is_job).then(|| pin.label()));
        }
    }
    let content = |entry: &Entry| match entry.keeper {
        Some(pin) if refused.contains(&key(&pin.0)) && !existing.contains(&key(&pin.0)) => {
            SavedContent::Refused
        }
        _ if saved.has_content() => SavedContent::Whole,
        _ => SavedContent::Absent,
    };
    let merged = tree::merge(client, saved, scope, &content, rules)?.unwrap_or_default();
    report
        .notes
        .extend(scope.removed.as_ref().map(|removed| removed.forecast(merged.has_shared_origin).to_owned()));
    report.add_tree(merged);
    let accounts = permission.preview(client, saved, &mut report)?;
    report.tell_notes()?;
    if out.encoding == Encoding::Json {
        let RestoreReport { entries, changes, missing, notes, .. } = report;
        return out.json(&json!(PreviewReport {
            pins,
            pin_count: count,
            entries,
            changes,
            accounts,
            missing,
            notes
        }));
    }
    let pinned = pins.iter().map(|pin| format!("the pin {pin}"));
    let lines = pinned.chain(accounts).map(|what| format!("{what}: comes back"));
    for line in report.changes.iter().map(tree::describe).chain(lines) {
        out.text(&format!("{}\n", plain(&line)))?;
    }
    out.flush()?;
    Ok(writeln!(
        io::stderr(),
        "dry run: {} files and folders and {} pins would be restored",
        report.entries,
        count
    )?)
}

/// Has the cluster place the pins, and returns those that it would refuse.
fn plan_pins(
    client: &Client,
    saved: &SavedBackup,
    scope: &RestoreScope,
    rules: RestoreRules,
    report: &mut RestoreReport,
) -> Outcome<HashSet<u64>> {
    let sizes = pin_sizes(saved, scope)?;
    let lines = scope.pins(&saved.list).map(|pin| {
        let cid = pin?.cid;
        let pin = serde_json::from_slice(&scope.line(&saved.list, &cid)?)
            .map_err(|error| Error::internal(error.to_string()))?;
        tree::line(&PlannedLine {
            pin,
            size: saved.has_content().then(|| sizes.get(&key(&cid)).copied().unwrap_or(0)),
        })
    });
    let plan: PinsPlan = super::post(client, &rules.query().on("/restore/plan"), lines)?;
    report.note_short(plan.report.short);
    let mut refused = HashSet::new();
    for (index, pin) in
        scope.pins(&saved.list).enumerate().filter(|(index, _)| plan.refused.binary_search(index).is_ok())
    {
        let pin = pin?;
        refused.insert(key(&pin.cid));
        report.missing.extend(
            plan.report
                .failed
                .iter()
                .find(|failed| failed.index == index)
                .map(|failed| super::refusal(&pin, failed.error.message())),
        );
    }
    report.missing.dedup();
    Ok(refused)
}

/// The bytes that each pin needs: by its root block if that was read, or else by its wanted files.
fn pin_sizes(saved: &SavedBackup, scope: &RestoreScope) -> Outcome<HashMap<u64, u64>> {
    let mut sizes = HashMap::<u64, u64>::new();
    for located in saved.tree().into_iter().flat_map(records) {
        let located = located?;
        let entry = &located.record.entry;
        if let Some(pin) =
            entry.keeper.filter(|_| !entry.is_folder() && scope.role(&located) == Relevance::Wanted)
        {
            let size = sizes.entry(key(&pin.0)).or_default();
            *size = if entry.is_bundled() { size.saturating_add(entry.size) } else { entry.size };
        }
    }
    sizes.extend(&scope.root_sizes);
    Ok(sizes)
}

fn existing_pins(client: &Client) -> Outcome<HashSet<u64>> {
    let mut answer = client.open(&Method::GET, "/allocations")?;
    let mut keys = HashSet::new();
    while let Some(line) = answer.next_line()? {
        let pin: PinJson = serde_json::from_slice(&line)
            .map_err(|e| Failure::Transport(format!("unexpected answer to GET /allocations: {e}")))?;
        keys.extend(pin.cid.parse().map(|cid| key(&cid)));
    }
    Ok(keys)
}
