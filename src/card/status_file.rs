//! pinfold-says.txt on the boot partition, for an owner who cannot reach the page.

use crate::board::{Board, Job, JobState};
use crate::stage::SetupStage;
use crate::{network, peer, programs};
use pinfold_base::error::Result;
use std::net::Ipv4Addr;
use std::process::Command;
use std::time::{Duration, Instant};

const FILE: &str = "pinfold-says.txt";
/// The file keeps this size, so that writing it changes no allocation table that a power cut could tear.
const SIZE: usize = 4_096;
const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// Time for the network to come up: after most boots, the file is right as it is.
const GRACE: Duration = Duration::from_secs(45);
/// A flapping network must not wear out the card: after this many writes, the status is checked only hourly.
const EAGER_WRITES: usize = 20;
const SLOW_POLL_INTERVAL: Duration = Duration::from_secs(3_600);

/// Writes the file whenever what it should say has changed. It does not return.
pub fn keep_current(board: &Board) -> Result<()> {
    let (path, began, mut writes) = (board.places.boot().join(FILE), Instant::now(), 0);
    let mut last_up = began;
    loop {
        std::thread::sleep(if writes < EAGER_WRITES { POLL_INTERVAL } else { SLOW_POLL_INTERVAL });
        let addresses = network::addresses();
        if addresses.is_empty() && began.elapsed() < GRACE {
            continue;
        }
        let mut problems = board.problems();
        if let Some(Job { text, state: JobState::Failed }) = board.job() {
            problems.push(text);
        }
        let is_busy = board.job().is_some_and(|job| job.state == JobState::Running);
        let is_set_up = SetupStage::load(&board.places) == SetupStage::Ready;
        if !is_set_up || is_busy || peer::is_listening(&board.places) {
            last_up = Instant::now();
        } else if last_up.elapsed() >= peer::START_TIMEOUT {
            problems.push(format!("pinfold is not running: {}", peer::last_log_line()));
        }
        let text = text(&board.name, &addresses, is_set_up, &problems);
        if std::fs::read(&path).is_ok_and(|old| old.starts_with(text.as_bytes())) {
            continue;
        }
        writes += 1;
        let mut write = Command::new(board.places.script("with-boot"));
        write.args(["dd", "conv=notrunc", "status=none"]).arg(format!("of={}", path.display()));
        if let Err(error) = programs::feed(&mut write, text.as_bytes()) {
            log::warn!(target: "service", "cannot write {FILE}: {error}");
        }
    }
}

fn text(name: &str, addresses: &[Ipv4Addr], is_set_up: bool, problems: &[String]) -> String {
    let state = if is_set_up { "is set up" } else { "is waiting to be set up" };
    let mut lines = vec![format!("This board, {name}, {state}."), String::new()];
    if addresses.is_empty() {
        lines.push("It has no network: plug in a cable, or name your Wi-Fi in pinfold.txt.".into());
    } else {
        lines.push(format!("Open http://{name}.local"));
        lines.extend(addresses.iter().map(|address| format!("or http://{address}")));
    }
    if addresses.first().is_some_and(Ipv4Addr::is_link_local) {
        lines.push(
            "No router gave it an address, so only devices on the same cable or switch can reach it.".into(),
        );
    }
    lines.extend([
        String::new(),
        if problems.is_empty() { "No problems were found." } else { "Problems:" }.into(),
    ]);
    lines.extend(problems.iter().map(|problem| format!("- {}", problem.replace(char::is_control, " "))));
    // Old versions of Notepad need the byte order mark and CRLF.
    let mut text = format!("\u{feff}{}\r\n", lines.join("\r\n"));
    while text.len() > SIZE {
        text.pop();
    }
    let padding = " ".repeat(SIZE - text.len());
    text + &padding
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_says_where_the_board_is_and_what_is_wrong_in_one_size() {
        let alone = text("attic", &[Ipv4Addr::new(169, 254, 1, 2)], false, &["a\nb".into()]);
        for wanted in [
            "waiting to be set up",
            "Open http://attic.local\r\nor http://169.254.1.2\r\nNo router",
            "- a b\r\n",
        ] {
            assert!(alone.contains(wanted), "{alone}");
        }
        let long = text("attic", &[], true, &["ü".repeat(SIZE)]);
        assert!(long.contains("no network"));
        assert_eq!([alone.len(), long.len()], [SIZE; 2]);
    }
}
