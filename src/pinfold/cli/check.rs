//! `pinfold state check`: runs the check and prints its report.

use super::commands::StateCheck;
use crate::check::{self, CheckOptions, CheckReport};
use pinfold_base::error::Error;
use pinfold_base::text::counted;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::output::{self, Encoding};
use pinfold_config::PeerFolder;
use std::io::{IsTerminal as _, Write as _};
use std::path::Path;

/// Checks the folders named in `args`, or else `folder`.
///
/// # Errors
/// [`pinfold_base::Kind::Corrupt`] when something is damaged; the report has been printed then.
pub(super) fn run(folder: &PeerFolder, args: &StateCheck, encoding: Encoding) -> Outcome {
    let options = CheckOptions { blocks: args.blocks };
    let folders: Vec<PeerFolder> = match args.folders.as_slice() {
        [] => vec![folder.clone()],
        named => named.iter().map(|path| PeerFolder::new(Path::new(path))).collect(),
    };
    let mut reports: Vec<CheckReport> = Vec::new();
    for folder in &folders {
        reports.push(check::examine(folder, options, &mut progress())?);
    }
    let mut out = std::io::stdout();
    if args.json || encoding == Encoding::Json {
        let all: Vec<serde_json::Value> =
            reports.iter().filter_map(|report| serde_json::to_value(report).ok()).collect();
        out.write_all(output::pretty(&serde_json::Value::Array(all)).as_bytes())?;
    } else {
        for report in &reports {
            out.write_all(report.text().as_bytes())?;
        }
    }
    let damaged = reports.iter().flat_map(|report| &report.findings).filter(|finding| !finding.note).count();
    if damaged > 0 {
        return Err(Failure::Local(Error::corrupt(format!(
            "{}: this peer's data is damaged",
            counted(damaged, "finding")
        ))));
    }
    Ok(())
}

/// Shows how many blocks have been read, if standard error is a terminal.
fn progress() -> impl FnMut(u64, u64) {
    let shows_progress = std::io::stderr().is_terminal();
    move |done, all| {
        if shows_progress {
            let _ = write!(
                std::io::stderr(),
                "\rread {done} of {all} blocks{}",
                if done == all { "\n" } else { "" }
            );
        }
    }
}
