//! The end of the log in memory, for the diagnostics file: the service cannot read the journal.

use super::{format_line, LogStyle};
use crate::clock::Timestamp;
use ::log::Level;
use parking_lot::Mutex;

/// When the lines take more bytes than this, the older half is dropped.
const LIMIT: usize = 128 << 10;

static RECENT: Mutex<String> = Mutex::new(String::new());

/// Requests are left out: they name files and users, and would push out everything else.
pub(super) fn keep(time: Timestamp, level: Level, facility: &str, message: &str) {
    if level <= Level::Info && !facility.ends_with("log") {
        append(
            &mut RECENT.lock(),
            &format_line(
                LogStyle::Plain { colour: false },
                time,
                level,
                facility,
                &message.replace('\n', " "),
            ),
        );
    }
}

fn append(lines: &mut String, line: &str) {
    if lines.len() + line.len() > LIMIT {
        let newer =
            lines.match_indices('\n').find(|(at, _)| *at >= LIMIT / 2).map_or(lines.len(), |(at, _)| at + 1);
        lines.drain(..newer);
    }
    lines.push_str(line);
}

/// The latest lines of this process, oldest first.
pub fn recent() -> String {
    RECENT.lock().clone()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_lines_go_whole() {
        let mut lines = String::new();
        (0..50_000).for_each(|n| append(&mut lines, &format!("ü {n}\n")));
        assert!(lines.len() <= LIMIT && lines.starts_with('ü') && lines.ends_with(" 49999\n"));
    }
}
