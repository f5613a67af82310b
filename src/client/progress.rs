//! Progress on a terminal: bytes, rate, remaining time; or how many peers are there.
//!
//! The bar is drawn on standard error, and only if that is a terminal. A separate thread redraws it, so that
//! a slow network does not freeze it. Other output must go through [`Progress::print`], which clears the bar
//! first.
//!
//! In a peer's [job], the same thread reports to the peer instead.

use super::job;
use parking_lot::Mutex;
use pinfold_base::humanize;
use pinfold_base::types::JobProgress;
use std::io::{IsTerminal, Write};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::Arc;
use std::time::{Duration, Instant};

const REDRAW_INTERVAL: Duration = Duration::from_millis(100);
/// Time between two reports of a job.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// Operations that finish sooner than this show no bar.
const DRAW_DELAY: Duration = Duration::from_millis(300);
/// The assumed width if the terminal does not report one.
const COLUMNS: usize = 80;
/// Widest bar between the brackets.
const WIDEST_BAR: usize = 40;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    Bytes,
    /// Peers that have reached a state.
    Peers,
    /// Steps that are shown only as a percentage.
    Share,
}

struct Shared {
    label: Mutex<String>,
    unit: Unit,
    started: Instant,
    done: AtomicU64,
    total: AtomicU64,
    stop: AtomicBool,
    drawn: Mutex<bool>,
}

/// A running progress display. It is cleared on drop.
pub struct Progress {
    shared: Option<Arc<Shared>>,
    thread: Option<std::thread::JoinHandle<()>>,
}

impl Progress {
    /// Whether progress would be shown at all.
    pub fn wanted() -> bool {
        std::io::stderr().is_terminal() || job::reader().is_some()
    }

    /// Starts showing progress, if standard error is a terminal. A `total` of 0 means unknown.
    pub fn start(label: &str, unit: Unit, total: u64) -> Progress {
        if !Self::wanted() {
            return Progress::none();
        }
        let shared = Arc::new(Shared {
            label: Mutex::new(label.to_string()),
            unit,
            started: Instant::now(),
            done: AtomicU64::new(0),
            total: AtomicU64::new(total),
            stop: AtomicBool::new(false),
            drawn: Mutex::new(false),
        });
        let thread = std::thread::Builder::new().name("progress".into()).spawn({
            let shared = Arc::clone(&shared);
            move || {
                if job::reader().is_some() {
                    return shared.report_until_stopped();
                }
                while !shared.stop.load(Relaxed) {
                    std::thread::park_timeout(REDRAW_INTERVAL);
                    if shared.started.elapsed() >= DRAW_DELAY && !shared.stop.load(Relaxed) {
                        let mut drawn = shared.drawn.lock();
                        shared.draw();
                        *drawn = true;
                    }
                }
            }
        });
        match thread {
            Ok(thread) => Progress { shared: Some(shared), thread: Some(thread) },
            // Continue without a bar if no thread can be started.
            Err(_) => Progress::none(),
        }
    }

    pub fn none() -> Progress {
        Progress { shared: None, thread: None }
    }

    /// A counter that can be sent to another thread.
    pub fn counter(&self) -> Counter {
        Counter(self.shared.clone())
    }

    pub fn set_label(&self, label: String) {
        if let Some(shared) = &self.shared {
            *shared.label.lock() = label;
        }
    }

    pub fn set_total(&self, total: u64) {
        if let Some(shared) = &self.shared {
            shared.total.store(total, Relaxed);
        }
    }

    /// Prints something else, with the bar out of the way.
    pub fn print<T>(&self, print: impl FnOnce() -> T) -> T {
        let Some(shared) = &self.shared else { return print() };
        let mut drawn = shared.drawn.lock();
        if std::mem::take(&mut *drawn) {
            clear();
        }
        print()
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        let Some(shared) = self.shared.take() else { return };
        shared.stop.store(true, Relaxed);
        if let Some(thread) = self.thread.take() {
            thread.thread().unpark();
            let _ = thread.join();
        }
        if std::mem::take(&mut *shared.drawn.lock()) {
            clear();
        }
    }
}

#[derive(Clone)]
pub struct Counter(Option<Arc<Shared>>);

impl Counter {
    pub fn add(&self, n: u64) {
        if let Some(shared) = &self.0 {
            shared.done.fetch_add(n, Relaxed);
        }
    }

    pub fn set(&self, n: u64) {
        if let Some(shared) = &self.0 {
            shared.done.store(n, Relaxed);
        }
    }
}

fn clear() {
    let mut err = std::io::stderr().lock();
    let _ = err.write_all(b"\r\x1b[K").and_then(|()| err.flush());
}

impl Shared {
    fn report_until_stopped(&self) {
        while !self.stop.load(Relaxed) {
            let phase = self.label.lock().clone();
            let (done, total) = (self.done.load(Relaxed), self.total.load(Relaxed));
            job::report(&JobProgress { phase, done, total, in_bytes: self.unit == Unit::Bytes });
            std::thread::park_timeout(REPORT_INTERVAL);
        }
    }

    fn draw(&self) {
        let columns = rustix::termios::tcgetwinsize(std::io::stderr())
            .map(|size| usize::from(size.ws_col))
            .ok()
            .filter(|c| *c > 0)
            .unwrap_or(COLUMNS);
        let line = line(
            &self.label.lock(),
            self.unit,
            self.done.load(Relaxed),
            self.total.load(Relaxed),
            self.started.elapsed(),
            columns,
        );
        let mut err = std::io::stderr().lock();
        let _ = write!(err, "\r\x1b[K{line}").and_then(|()| err.flush());
    }
}

/// The line of a progress display; never wider than `columns` - 1, so that it never wraps.
fn line(label: &str, unit: Unit, done: u64, total: u64, elapsed: Duration, columns: usize) -> String {
    let done = if total > 0 { done.min(total) } else { done };
    let share = if total > 0 { done as f64 / total as f64 } else { 0.0 };
    let (before, after) = match unit {
        Unit::Peers if total > 0 => (format!("{label} {done}/{total} peers"), humanize::short(elapsed)),
        Unit::Peers => (label.to_string(), humanize::short(elapsed)),
        Unit::Share => {
            (label.to_string(), format!("{:3.0}%  {}", (share * 100.0).floor(), humanize::short(elapsed)))
        }
        Unit::Bytes => {
            let rate = done as f64 / elapsed.as_secs_f64().max(0.001);
            let rate_text = format!("{}/s", humanize::bytes(rate as u64));
            if total == 0 {
                (format!("{label} {}", humanize::bytes(done)), rate_text)
            } else {
                let left = if rate >= 1.0 {
                    humanize::short(Duration::from_secs(((total - done) as f64 / rate).min(1e9) as u64))
                } else {
                    "-".into()
                };
                (
                    format!("{label} {} / {}", humanize::bytes(done), humanize::bytes(total)),
                    format!("{:3.0}%  {rate_text}  ETA {left}", (share * 100.0).floor()),
                )
            }
        }
    };
    let available = columns.saturating_sub(1 + before.chars().count() + after.chars().count() + 4);
    let text = if total > 0 && available >= 5 {
        let width = available.min(WIDEST_BAR);
        let full = (share * width as f64) as usize;
        let head = if full < width { ">" } else { "" };
        format!("{before} [{}{head}{:rest$}] {after}", "=".repeat(full), "", rest = width - full - head.len())
    } else {
        format!("{before} {after}")
    };
    text.chars().take(columns.saturating_sub(1)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_line_says_how_much_how_fast_and_how_long() {
        let text = line("adding", Unit::Bytes, 45_200_000, 1_000_000_000, Duration::from_secs(4), 80);
        assert!(text.starts_with("adding 45 MB / 1.0 GB ["), "{text}");
        assert!(text.contains("  4%  11 MB/s  ETA 1m24s"), "{text}");
        let text = line("pinning", Unit::Peers, 2, 3, Duration::from_secs(65), 80);
        assert!(text.starts_with("pinning 2/3 peers [") && text.ends_with("1m05s"), "{text}");
        let text = line("getting", Unit::Bytes, 5_000, 0, Duration::from_secs(1), 80);
        assert_eq!(text, "getting 5.0 kB 5.0 kB/s");
    }

    #[test]
    fn the_line_never_wraps() {
        for columns in [0, 1, 10, 20, 37, 80, 300] {
            for done in [0, 500, 1_000, 2_000] {
                for total in [0, 1_000] {
                    let text = line("adding", Unit::Bytes, done, total, Duration::ZERO, columns);
                    assert!(text.chars().count() < columns.max(1), "{columns}: {text}");
                }
            }
        }
    }
}
