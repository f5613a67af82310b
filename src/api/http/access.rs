//! Access logs in files of their own: `http_log_file` and `log_file`.
//!
//! Lines are queued and written in batches, so that no request waits for the disk. The file is reopened for
//! each batch, so logrotate can move it without signalling us. If the disk is too slow or fails, lines are
//! dropped and counted; requests are unaffected.

use super::query::decode;
use pinfold_base::error::{Context as _, Result};
use pinfold_base::runtime;
use pinfold_base::text::counted;
use std::fs::{File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Maximum number of queued lines; further ones are dropped.
const MAX_WAITING: usize = 4_096;
/// Bytes that are written in one go.
const MAX_BATCH: usize = 256 << 10;
/// At most one failure is logged in this time.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Characters of a share link's key that are logged: enough to tell links apart.
const LOGGED_KEY_CHARS: usize = 6;

/// Truncates share link keys in a URL for logging. This applies to every listener and to mistyped URLs, since
/// the keys in them are just as valid.
pub(super) fn without_keys(address: &str) -> String {
    let mut is_key = false;
    let words = address.split('/').map(|word| {
        let is_route = decode(word, false).is_some_and(|word| word.eq_ignore_ascii_case("shared"));
        let hidden = is_key && word.len() > LOGGED_KEY_CHARS;
        is_key = is_route || is_key && !hidden;
        match hidden {
            true => word.chars().take(LOGGED_KEY_CHARS).chain("...".chars()).collect(),
            false => word.to_owned(),
        }
    });
    words.collect::<Vec<String>>().join("/")
}

/// A file that gets a line per request. Clones share it; queued lines are still written after the last clone
/// is dropped.
#[derive(Clone, Debug)]
pub struct AccessFile {
    lines: async_channel::Sender<String>,
    lost: Arc<AtomicU64>,
}

impl AccessFile {
    /// Checks that the file can be appended to, creating it with mode 0600 if needed, and starts writing.
    pub fn open(path: PathBuf) -> Result<AccessFile> {
        append(&path).context(format!("opening the access log {}", path.display()))?;
        let (lines, waiting) = async_channel::bounded(MAX_WAITING);
        let lost = Arc::new(AtomicU64::new(0));
        runtime::spawn(write(path, waiting, lost.clone())).detach();
        Ok(AccessFile { lines, lost })
    }

    /// Queues a line, given without its newline.
    pub fn line(&self, line: String) {
        if self.lines.try_send(line).is_err() {
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
    }
}

fn append(path: &Path) -> std::io::Result<File> {
    OpenOptions::new().append(true).create(true).mode(0o600).open(path)
}

async fn write(path: PathBuf, waiting: async_channel::Receiver<String>, lost: Arc<AtomicU64>) {
    let mut last_warning: Option<Instant> = None;
    while let Ok(first) = waiting.recv().await {
        let (mut text, mut count) = (first + "\n", 1);
        while text.len() < MAX_BATCH {
            let Ok(line) = waiting.try_recv() else { break };
            text.push_str(&line);
            text.push('\n');
            count += 1;
        }
        let to = path.clone();
        let written = runtime::unblock(move || append(&to)?.write_all(text.as_bytes())).await;
        if written.is_err() {
            lost.fetch_add(count, Ordering::Relaxed);
        }
        let missing = lost.load(Ordering::Relaxed);
        if missing > 0 && last_warning.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            last_warning = Some(Instant::now());
            lost.fetch_sub(missing, Ordering::Relaxed);
            let why = written.err().map_or_else(|| "the disk is too slow".to_owned(), |e| e.to_string());
            log::warn!("lost {} of the access log {}: {why}", counted(missing, "line"), path.display());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_go_to_the_file_and_to_a_new_one_when_it_was_moved_away() {
        let dir = tempfile::tempdir().expect("folder");
        let (path, moved) = (dir.path().join("access.log"), dir.path().join("access.log.1"));
        let text = |path: &Path| std::fs::read_to_string(path).unwrap_or_default();
        let until = |done: &dyn Fn() -> bool| {
            let deadline = Instant::now() + Duration::from_secs(20);
            while !done() {
                testkit::assert_in_time!(Instant::now() < deadline, "{:?} {:?}", text(&path), text(&moved));
                std::thread::sleep(Duration::from_millis(5));
            }
        };
        let file = AccessFile::open(path.clone()).expect("opened");
        file.line("one".into());
        file.clone().line("two".into());
        until(&|| text(&path) == "one\ntwo\n");
        std::fs::rename(&path, &moved).expect("moved");
        file.line("three".into());
        drop(file);
        until(&|| text(&path) == "three\n");
        assert_eq!(text(&moved), "one\ntwo\n");
    }

    #[test]
    fn the_key_of_a_link_is_cut_short_however_the_address_is_written() {
        for (address, logged) in [
            ("/shared/abcdefghijkl/holiday.jpg?download=true", "/shared/abcdef.../holiday.jpg?download=true"),
            ("//Shared/.//abcdefghijkl", "//Shared/.//abcdef..."),
            ("http://attic/%73hared/abcdefghijkl?format=tar", "http://attic/%73hared/abcdef..."),
            ("/pins/abcdefghijkl", "/pins/abcdefghijkl"),
        ] {
            assert_eq!(without_keys(address), logged);
        }
    }

    #[test]
    fn a_file_that_cannot_be_is_named() {
        let error = AccessFile::open("/nonexistent/access.log".into()).expect_err("refused").to_string();
        assert!(error.contains("opening the access log /nonexistent/access.log"), "{error}");
    }
}
