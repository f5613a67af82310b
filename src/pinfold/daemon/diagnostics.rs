//! The diagnostics file: the overview, `doctor`, the workers and the recent log, redacted so that it can be
//! shared.

mod redaction;

use super::restart::own_program;
use crate::cli::overview;
use crate::doctor::FIX_LABEL;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::Result;
use pinfold_base::runtime;
use pinfold_base::text::counted;
use pinfold_cluster::{Cluster, Principal, ProblemKind};
use pinfold_config::PeerFolder;
use redaction::Redactor;

pub(super) async fn report(folder: &PeerFolder, cluster: &Cluster, by: &Principal) -> Result<String> {
    let local = cluster.local();
    let roster = local.accounts().roster()?;
    let people =
        roster.users.values().map(|user| &user.name).chain(roster.tokens.values().map(|token| &token.name));
    // Zones are often named after addresses.
    let topology = local.topology();
    let zones = topology.places.values().map(|place| &place.zone);
    let redactor = Redactor::new(people.chain(zones).chain([&by.author.name]), &local.consensus().members());
    let workers = local.workers().statuses().into_iter().filter(|worker| worker.errors > 0).map(|worker| {
        format!(
            "{}: {} of {} rounds failed: {}\n",
            worker.name, worker.errors, worker.rounds, worker.last_error
        )
    });
    let (overview, doctor) = futures::join!(overview(cluster, by), doctor(folder));
    let mut text = format!(
        "pinfold {} on {}, cluster version {}, {} UTC\n",
        pinfold_base::VERSION,
        std::env::consts::ARCH,
        local.cluster_version(),
        Timestamp::now().plain()
    );
    for (title, part) in [
        ("overview", overview),
        ("doctor", doctor),
        ("workers with errors", workers.collect()),
        ("log", pinfold_base::log::recent()),
    ] {
        text += &format!("\n== {title}\n");
        text.extend(part.lines().map(|line| redactor.line(line) + "\n"));
    }
    Ok(text)
}

async fn overview(cluster: &Cluster, by: &Principal) -> String {
    let mut all = match cluster.health().overview(by).await {
        Ok(all) => all,
        Err(error) => return error.to_string(),
    };
    // The original message lists pins by name.
    for problem in all.attention.iter_mut().filter(|problem| problem.concern == ProblemKind::Failed) {
        problem.what = format!("{} that no board can fetch", counted(all.content.failed.group.count, "pin"));
    }
    overview::text(&all)
}

/// Runs `doctor` in a child process: closing a database file here would release this peer's locks on it.
async fn doctor(folder: &PeerFolder) -> String {
    static ONE_AT_A_TIME: smol::lock::Mutex<()> = smol::lock::Mutex::new(());
    let turn = ONE_AT_A_TIME.lock().await;
    let mut command = own_program();
    command.arg("-c").arg(folder.path()).arg("doctor");
    let output = runtime::unblock(move || {
        let _turn = turn;
        command.output()
    });
    match output.await {
        Ok(output) => {
            let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
            // The fixes are commands, which name files and users without quotes.
            Vec::from_iter(text.lines().filter(|line| !line.trim_start().starts_with(FIX_LABEL))).join("\n")
        }
        Err(error) => format!("doctor did not start: {error}"),
    }
}
