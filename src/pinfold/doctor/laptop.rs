//! A machine that has no peer, but a login: whether the cluster lets it in, and what needs attention there.

use super::{machine, DoctorReport, Finding};
use hyper::{Method, StatusCode};
use pinfold_base::log::plain;
use pinfold_base::text::counted;
use pinfold_client::failure::Failure;
use pinfold_client::output::Encoding;
use pinfold_client::Client;
use pinfold_cluster::{Overview, Problem, ProblemKind};
use pinfold_config::PeerFolder;

pub(crate) fn examine(folder: &PeerFolder, url: &str, client: &Client) -> DoctorReport {
    let mut findings = Vec::new();
    machine::clock(&mut findings);
    let accepted = Finding::ok("login", format!("{url} accepts this machine's login"));
    match client.ask::<Overview>(&Method::GET, "/overview") {
        Ok((overview, _)) if overview.attention.is_empty() => {
            let boards = counted(overview.boards.len(), "board");
            findings
                .extend([accepted, Finding::ok("cluster", format!("{boards}, and nothing needs attention"))]);
        }
        Ok((overview, _)) => {
            findings.extend([accepted].into_iter().chain(overview.attention.iter().map(finding)))
        }
        Err(Failure::Api(error)) if error.code == StatusCode::FORBIDDEN => {
            findings
                .extend([accepted, Finding::ok("cluster", "not checked: this login may not see the boards")]);
        }
        Err(failure) => {
            let fix = match &failure {
                Failure::Api(error) if error.code == StatusCode::UNAUTHORIZED => {
                    format!("pinfold login {url}")
                }
                _ => "check that a board is on and in reach; on the board: sudo pinfold doctor".into(),
            };
            findings.push(Finding::fail("login", failure.sentence(Encoding::Text).unwrap_or_default(), fix));
        }
    }
    DoctorReport { folder: folder.path().display().to_string(), findings }
}

fn finding(problem: &Problem) -> Finding {
    let (what, fix) = (plain(&problem.what), plain(&problem.command));
    match problem.concern {
        ProblemKind::Leaderless | ProblemKind::Lost => Finding::fail("cluster", what, fix),
        _ => Finding::warn("cluster", what, fix),
    }
}
