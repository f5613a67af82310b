//! `restore --dry-run`: what a restore would change. It reads no content, and so knows nothing of damage.

use super::accounts::AccountPolicy;
use super::scope::RestoreScope;
use super::{tree, RestoreReport};
use crate::damage::DamageReport;
use crate::list::key;
use crate::reading::SavedBackup;
use crate::reports::PreviewReport;
use hyper::Method;
use pinfold_base::log::plain;
use pinfold_base::types::PinJson;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::job;
use pinfold_client::output::{Encoding, Output};
use pinfold_client::Client;
use pinfold_files::TreeRules;
use serde_json::json;
use std::collections::HashSet;
use std::io::{self, Write as _};

pub fn run(
    client: &Client,
    out: &mut Output,
    saved: &SavedBackup,
    scope: &RestoreScope,
    permission: AccountPolicy,
    rules: &TreeRules,
) -> Outcome {
    let (existing, mut pins) = (existing_pins(client)?, Vec::new());
    // A job reports only the number of pins, since their labels could exhaust a small board's memory.
    let (is_job, mut count) = (job::reader().is_some(), 0);
    for pin in scope.pins(&saved.list) {
        let pin = pin?;
        if scope.interim(&pin).is_none() && !existing.contains(&key(&pin.cid)) {
            count += 1;
            pins.extend((!is_job).then(|| pin.label()));
        }
    }
    let mut report = RestoreReport { missing: saved.problems.clone(), ..RestoreReport::default() };
    report.add_tree(tree::merge(client, saved, scope, &DamageReport::default(), rules)?.unwrap_or_default());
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
