//! `ls --lost` and `ls --at-risk`.

use super::commands;
use super::ctl::Ctl;
use super::files::{shown, tree_path};
use hyper::Method;
use pinfold_base::log::plain;
use pinfold_client::failure::Outcome;
use pinfold_client::Query;
use pinfold_cluster::FileAtRisk;

/// Lists all such files, whatever `--limit` says: a shortened list of losses would mislead.
pub fn run(ctl: &mut Ctl<'_>, args: &commands::Ls) -> Outcome {
    let below = tree_path(args.what.first().map_or("", String::as_str))?;
    let mut query = Query::default();
    query.switch("lost", args.lost);
    query.switch("at-risk", args.at_risk);
    ctl.each(&Method::GET, &query.on(&format!("/health/files{}", below.escaped())), line)
}

fn line(file: &FileAtRisk) -> String {
    let what = match (file.path.as_str(), file.name.as_str()) {
        ("", "") => format!("pin {}", plain(&file.cid)),
        ("", name) => format!("pin {} ({})", plain(&file.cid), plain(name)),
        (path, _) if file.removed => format!("/{} (in Removed)", shown(path)),
        (path, _) => format!("/{}", shown(path)),
    };
    format!("{}/{}  {what}\n", file.copies, file.wanted)
}
