//! Failed logins at this board: a log line for each, and an alarm for many in a row.
//!
//! A successful login forgives only the failures of that name from that address. Otherwise a script that logs
//! in every minute would hide an attack.

use parking_lot::Mutex;
use pinfold_base::input::login;
use pinfold_base::types::FailedLogins;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

/// This many failures in a row raise the alarm.
const ALARM_THRESHOLD: usize = 10;
/// A streak of failures, and its alarm, end after this long without another.
const STREAK_TIMEOUT: Duration = Duration::from_secs(3_600);

#[derive(Default)]
pub struct LoginFailures(Mutex<Option<FailureStreak>>);

struct FailureStreak {
    /// Folded name and address of the first [`ALARM_THRESHOLD`] failures.
    first: Vec<(Option<String>, Option<IpAddr>)>,
    summary: FailedLogins,
    last: Instant,
}

impl LoginFailures {
    /// `name` is `None` for a token. `from` is `None` on a Unix socket.
    pub fn failed(&self, name: Option<&str>, from: Option<SocketAddr>) {
        let ip = from.map(|from| from.ip().to_canonical());
        let who = name.map_or_else(|| "a token".to_owned(), |name| format!("user {}", login::quoted(name)));
        let address = ip.map_or_else(|| "a local socket".to_owned(), |ip| ip.to_string());
        let line = format!("failed login from {address} for {who}");
        let mut streak = self.0.lock();
        let running = streak.take().filter(|streak| streak.last.elapsed() < STREAK_TIMEOUT);
        let (mut first, count) =
            running.map_or((Vec::new(), 1), |streak| (streak.first, streak.summary.count + 1));
        if first.len() < ALARM_THRESHOLD {
            first.push((name.map(login::fold), ip));
        }
        *streak = Some(FailureStreak {
            first,
            summary: FailedLogins { count, who, address },
            last: Instant::now(),
        });
        drop(streak);
        // Passwords are rate-limited and tokens are not, so only the lines for tokens may be folded as
        // repetitions.
        match name {
            Some(_) => log::warn!("{line} ({count} in a row)"),
            None => log::warn!("{line}"),
        }
    }

    pub fn succeeded(&self, name: &str, from: Option<SocketAddr>) {
        // An alarm stays: the guessing may just have paid off.
        if let Some(streak) = self.0.lock().as_mut().filter(|streak| streak.first.len() < ALARM_THRESHOLD) {
            let own = (Some(login::fold(name)), from.map(|from| from.ip().to_canonical()));
            streak.first.retain(|failure| *failure != own);
            streak.summary.count = streak.first.len() as u64;
        }
    }

    pub fn alarm(&self) -> Option<FailedLogins> {
        let streak = self.0.lock();
        let alarming = streak
            .as_ref()
            .filter(|streak| streak.first.len() == ALARM_THRESHOLD && streak.last.elapsed() < STREAK_TIMEOUT);
        alarming.map(|streak| streak.summary.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_forgives_its_own_typos_and_nothing_else() {
        let failures = LoginFailures::default();
        let [ann, eve] = [1, 2].map(|n| Some(SocketAddr::from(([127, 0, 0, n], 1))));
        for _ in 0..ALARM_THRESHOLD {
            failures.failed(Some("Ann"), ann);
            failures.succeeded("ann", ann);
        }
        for _ in 0..ALARM_THRESHOLD {
            assert_eq!(failures.alarm(), None);
            failures.failed(Some("ann"), eve);
            failures.succeeded("ann", ann);
        }
        failures.succeeded("ann", eve);
        let alarm = failures.alarm().expect("an alarm");
        assert_eq!((alarm.count, &*alarm.address), (10, "127.0.0.2"));
    }
}
