//! Tracks what one group of recipients has been sent, and composes its next notices.

use super::ledger::{parts, problem_key, AlertChange, AlertLedger, Observation};
use super::sending::NoticeState;
use super::Notice;
use crate::{names, ExpiredPins, Overview, Problem, ProblemKind};
use pinfold_base::advice::own;
use pinfold_base::text::counted;
use pinfold_base::types::MemberHealth;
use pinfold_peer::monitor::SentAlerts;
use std::path::PathBuf;
use std::time::Duration;

/// The problem name for expired pins.
const EXPIRED: &str = "expired:";

/// Times are monotonic, measured from a starting point that the caller chooses.
#[derive(Default)]
pub(super) struct AlertTracker {
    pub(super) ledger: AlertLedger,
    /// How many of the pins that expired on this peer have been reported.
    expired: u64,
}

impl AlertTracker {
    /// A tracker that is persisted in `file`, so that nothing is repeated after a restart.
    pub(super) fn remembered(file: PathBuf) -> AlertTracker {
        AlertTracker { ledger: AlertLedger::open(file), expired: 0 }
    }

    /// A tracker that reports only pins that expire from now on.
    pub(super) fn from_now(expired: &ExpiredPins) -> AlertTracker {
        AlertTracker { expired: expired.count, ..AlertTracker::default() }
    }

    /// The alerts sent so far, for sharing with the other members.
    pub(super) fn sent_alerts(&self, now: Duration) -> SentAlerts {
        self.ledger.sent_alerts(now.as_secs())
    }

    /// Merges the alerts that another member has sent.
    pub(super) fn hear(&mut self, told: &SentAlerts, expired: &ExpiredPins, now: Duration) {
        let before = self.ledger.last_begun(EXPIRED);
        self.ledger.hear(told, now.as_secs());
        if self.ledger.last_begun(EXPIRED) != before {
            self.expired = expired.count;
        }
    }

    /// The changes that are due now. A change without a notice is only recorded.
    pub(super) fn due_changes(
        &mut self,
        now: &Overview,
        expired: &ExpiredPins,
        at: Duration,
        delay: Duration,
    ) -> Vec<(AlertChange, Option<Notice>)> {
        let gone = (expired.count > self.expired).then(|| gone(expired, self.expired));
        let problems: Vec<&Problem> =
            now.attention.iter().filter(|a| raises_alert(a.concern)).chain(&gone).collect();
        let is_unknown = &|name: &str| is_unknown(name, now);
        let found = Observation { problems: &problems, lost_pins: now.content.lost.count, is_unknown };
        let changes = self.ledger.update(&found, at, delay).into_iter();
        changes
            .map(|change| {
                let notice = match &change {
                    AlertChange::Begun(name) => {
                        problems.iter().find(|a| problem_key(a) == *name).map(|a| begun(a, now))
                    }
                    AlertChange::Over(name) => over(name, now),
                };
                (change, notice)
            })
            .collect()
    }

    pub(super) fn mark_sent(&mut self, change: &AlertChange, expired: &ExpiredPins, now: Duration) {
        if let Some((ProblemKind::Expired, _)) = parts(change.name()) {
            self.expired = expired.count;
        }
        self.ledger.mark_sent(change, now.as_secs());
    }
}

/// Whether this kind of problem raises an alert. Mere advice appears only in the overview.
fn raises_alert(concern: ProblemKind) -> bool {
    match concern {
        ProblemKind::Leaderless
        | ProblemKind::Silent
        | ProblemKind::Lost
        | ProblemKind::Short
        | ProblemKind::Failed
        | ProblemKind::Unfetched
        | ProblemKind::Full
        | ProblemKind::Disk
        | ProblemKind::Outage
        | ProblemKind::Power
        | ProblemKind::Certificate
        | ProblemKind::Logins
        | ProblemKind::Backup
        | ProblemKind::Stale
        | ProblemKind::Expired => true,
        // An alert about undelivered alerts would reach only those who already get them.
        ProblemKind::Undelivered
        | ProblemKind::Clock
        | ProblemKind::Split
        | ProblemKind::Few
        | ProblemKind::Colocated
        | ProblemKind::Versions
        | ProblemKind::Page
        | ProblemKind::Name
        | ProblemKind::Separated
        | ProblemKind::Backlog
        | ProblemKind::Ungrouped
        | ProblemKind::Votes
        | ProblemKind::Leftovers
        | ProblemKind::Restore
        | ProblemKind::Mirror
        | ProblemKind::Opening
        | ProblemKind::Isolated
        | ProblemKind::Other => false,
    }
}

/// A problem that names the pins that expired after the first `known`.
fn gone(expired: &ExpiredPins, known: u64) -> Problem {
    /// The maximum number of names in the message.
    const MAX_NAMES: usize = 3;
    let count = expired.count - known;
    let new = usize::try_from(count).unwrap_or(usize::MAX).min(expired.names.len());
    let latest = expired.names.iter().skip(expired.names.len() - new).take(MAX_NAMES);
    Problem::new(
        ProblemKind::Expired,
        String::new(),
        format!(
            "{} expired and {} removed: {}",
            counted(count, "pin"),
            if count == 1 { "was" } else { "were" },
            names(latest, count)
        ),
        own("ls"),
    )
}

/// The subject of a stale mirror's alert is no board.
fn board_of(concern: ProblemKind, subject: &str) -> &str {
    if concern == ProblemKind::Stale {
        ""
    } else {
        subject
    }
}

fn name_of(peer: &str, now: &Overview) -> String {
    let board = now.boards.iter().find(|board| board.peer == peer);
    board.map_or(peer, MemberHealth::label).to_owned()
}

fn begun(trouble: &Problem, now: &Overview) -> Notice {
    let board = name_of(board_of(trouble.concern, &trouble.peer), now);
    Notice::new(trouble.concern, NoticeState::Begun, board, trouble.what.clone(), trouble.command.clone())
}

/// Whether a problem may be missing from the overview only because it cannot be seen.
fn is_unknown(name: &str, now: &Overview) -> bool {
    use ProblemKind::{Disk, Failed, Full, Lost, Outage, Short, Unfetched};
    let Some((concern, peer)) = parts(name) else { return false };
    let mut silent = now.boards.iter().filter(|board| !board.connected);
    match concern {
        Lost | Short | Failed | Unfetched | Full | Disk | Outage if !now.content.complete => true,
        // While a board is off, such pins can count as lost instead.
        Short | Failed | Unfetched => now.content.lost.count > 0 && silent.next().is_some(),
        _ => silent.any(|board| board.peer == peer),
    }
}

/// The notice that a problem is resolved; `None` if its board has left, or there is nothing to announce.
fn over(name: &str, now: &Overview) -> Option<Notice> {
    let (concern, subject) = parts(name)?;
    let peer = board_of(concern, subject);
    if !peer.is_empty() && !now.boards.iter().any(|board| board.peer == peer) {
        return None;
    }
    let board = name_of(peer, now);
    let what = match concern {
        ProblemKind::Leaderless => "there is a leader again, so things can be added".to_owned(),
        ProblemKind::Silent => format!("{board} is back"),
        // After a board was lost, a pin that was never fetched counts as lost.
        ProblemKind::Unfetched if now.content.lost.count > 0 => return None,
        ProblemKind::Unfetched => "the pins that were never fetched have been found or removed".to_owned(),
        ProblemKind::Lost if !now.content.never_fetched.is_empty() => {
            "everything that was ever fetched has a reachable copy again".to_owned()
        }
        ProblemKind::Lost => "everything has a reachable copy again".to_owned(),
        ProblemKind::Stale if now.attention.iter().any(|other| other.concern == concern) => {
            // Releases before 0.30 had one alert for all mirrors.
            (!subject.is_empty())
                .then(|| "one mirror is no longer older than allowed, but another still is".to_owned())?
        }
        ProblemKind::Stale => "no mirror is older than allowed any more".to_owned(),
        ProblemKind::Short if now.content.lost.count > 0 => {
            "everything that is not lost has enough copies again".to_owned()
        }
        ProblemKind::Short => "everything has enough copies again".to_owned(),
        // Files that were deleted early do not come back.
        ProblemKind::Full if peer.is_empty() => return None,
        ProblemKind::Full
            if !now.content.stores.iter().any(|store| store.peer == peer && store.error.is_empty()) =>
        {
            return None
        }
        ProblemKind::Full => format!("the store of {board} has free space again"),
        ProblemKind::Failed => "everything that no board could fetch has arrived or was removed".to_owned(),
        ProblemKind::Disk if !now.content.scrubs.iter().any(|scrub| scrub.peer == peer) => return None,
        ProblemKind::Power if now.vitals_of(peer)?.under_voltage.is_none() => return None,
        ProblemKind::Power => format!("{board} no longer reports under-voltage"),
        ProblemKind::Disk => format!("{board} no longer finds damaged blocks or other faults in its store"),
        ProblemKind::Outage => format!("{board} takes content again"),
        ProblemKind::Certificate => format!("the certificate of {board} was renewed"),
        ProblemKind::Logins => format!("the failed logins at {board} have stopped"),
        ProblemKind::Backup if peer.is_empty() && now.backup.is_some() => {
            "the scheduled backup runs again".to_owned()
        }
        ProblemKind::Expired
        | ProblemKind::Backup
        | ProblemKind::Undelivered
        | ProblemKind::Clock
        | ProblemKind::Split
        | ProblemKind::Few
        | ProblemKind::Colocated
        | ProblemKind::Versions
        | ProblemKind::Page
        | ProblemKind::Name
        | ProblemKind::Separated
        | ProblemKind::Backlog
        | ProblemKind::Ungrouped
        | ProblemKind::Votes
        | ProblemKind::Leftovers
        | ProblemKind::Restore
        | ProblemKind::Mirror
        | ProblemKind::Opening
        | ProblemKind::Isolated
        | ProblemKind::Other => return None,
    };
    Some(Notice::new(concern, NoticeState::Over, board, what, own("overview")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ContentHealth;
    use pinfold_base::types::ConsensusHealth;

    const DELAY: Duration = Duration::from_secs(180);

    fn minutes(n: u64) -> Duration {
        Duration::from_secs(n * 60)
    }

    fn overview() -> Overview {
        let health = ConsensusHealth {
            cluster_id: String::new(),
            leader: Some("a".into()),
            term: 1,
            committed: 1,
            applied: 1,
            cluster_version: 1,
            witness_has_key: false,
            splits: Vec::new(),
            members: Vec::new(),
        };
        Overview::of(health, ContentHealth::default())
    }

    /// The messages sent at `minute`, given the pins that have expired by then.
    fn hear(people: &mut AlertTracker, expired: &[&str], minute: u64) -> Vec<String> {
        let names = expired.iter().map(|name| (*name).to_owned()).collect();
        let expired = ExpiredPins { count: expired.len() as u64, names };
        let news = people.due_changes(&overview(), &expired, minutes(minute), DELAY);
        news.iter().for_each(|(change, _)| people.mark_sent(change, &expired, minutes(minute)));
        news.into_iter().filter_map(|(_, notice)| Some(notice?.message)).collect()
    }

    /// The overview of a complete check that finds so many lost pins, and these other problems.
    fn checked(lost: u64, others: &[ProblemKind]) -> Overview {
        let mut now = overview();
        (now.content.complete, now.content.lost.count) = (true, lost);
        let kinds = others.iter().copied().chain((lost > 0).then_some(ProblemKind::Lost));
        now.attention = kinds
            .map(|kind| Problem::new(kind, String::new(), format!("{kind:?} {lost}"), String::new()))
            .collect();
        now
    }

    /// The messages that are sent while the cluster stays like this for five minutes from `minute` on.
    fn told(people: &mut AlertTracker, now: &Overview, minute: u64) -> Vec<String> {
        let (expired, mut messages) = (ExpiredPins::default(), Vec::new());
        for at in (minute..minute + 5).map(minutes) {
            for (change, notice) in people.due_changes(now, &expired, at, DELAY) {
                people.mark_sent(&change, &expired, at);
                messages.extend(notice.map(|notice| notice.message));
            }
        }
        messages
    }

    #[test]
    fn an_old_loss_does_not_silence_a_new_one() {
        let (mut people, mut other) = (AlertTracker::default(), AlertTracker::default());
        let mut sent = Vec::new();
        for (minute, lost) in [(0, 1), (5, 0), (10, 2), (15, 2), (20, 3), (80, 3), (200, 3)] {
            sent.extend(told(&mut people, &checked(lost, &[]), minute));
            other.hear(
                &people.sent_alerts(minutes(minute + 5)),
                &ExpiredPins::default(),
                minutes(minute + 5),
            );
            // The boards take turns.
            std::mem::swap(&mut people, &mut other);
        }
        assert_eq!(sent, ["Lost 1", "everything has a reachable copy again", "Lost 2", "Lost 3"]);
    }

    #[test]
    fn a_problem_that_cannot_be_seen_has_not_ended() {
        let mut people = AlertTracker::default();
        assert_eq!(told(&mut people, &checked(0, &[ProblemKind::Short]), 0), ["Short 0"]);
        assert_eq!(told(&mut people, &overview(), 5), [""; 0], "the content was not checked");
        let mut without_board = checked(1, &[]);
        let silent = serde_json::json!({ "peer": "b", "peername": "b", "raft_id": "2", "role": "voter", "connected": false });
        without_board.boards.push(serde_json::from_value(silent).expect("a member"));
        assert_eq!(told(&mut people, &without_board, 10), ["Lost 1"]);
        assert_eq!(told(&mut people, &checked(0, &[]), 15).len(), 2);
    }

    #[test]
    fn what_expires_is_told_by_name_in_one_message_an_hour() {
        let mut people = AlertTracker::default();
        assert!(hear(&mut people, &["a"], 0).is_empty(), "more may follow");
        let told = hear(&mut people, &["a", "b"], 3);
        assert!(matches!(&told[..], [one] if one.contains("2 pins") && one.ends_with(": a, b")), "{told:?}");
        for minute in 4..63 {
            let told = hear(&mut people, &["a", "b", "c", "d", "e", "f"], minute);
            assert!(told.is_empty(), "{minute}: {told:?}");
        }
        let told = hear(&mut people, &["a", "b", "c", "d", "e", "f"], 63);
        assert!(matches!(&told[..], [one] if one.ends_with(": c, d, e and 1 more")), "{told:?}");
    }

    #[test]
    fn an_alert_about_damaged_blocks_does_not_hide_an_outage_of_their_store() {
        let (mut people, mut now, none) = (AlertTracker::default(), overview(), ExpiredPins::default());
        for (concern, minute) in [(ProblemKind::Disk, 0), (ProblemKind::Outage, 4)] {
            now.attention.push(Problem::new(concern, "a".into(), String::new(), String::new()));
            people.due_changes(&now, &none, minutes(minute), DELAY);
            let due = people.due_changes(&now, &none, minutes(minute + 3), DELAY);
            assert_eq!(
                Vec::from_iter(due.iter().map(|(change, _)| parts(change.name()))),
                [Some((concern, "a"))]
            );
            people.mark_sent(&due[0].0, &none, minutes(minute + 3));
            assert_eq!(serde_json::json!(concern), "disk");
        }
    }

    #[test]
    fn a_store_that_cannot_be_measured_gets_no_all_clear() {
        let message = |connected: bool, error: &str| {
            let mut now = overview();
            let board = serde_json::json!({
                "peer": "a", "peername": "attic", "raft_id": "1", "role": "voter", "votes": true, "connected": connected,
                "version": "",
            });
            now.boards.push(serde_json::from_value(board).expect("a board"));
            now.content.stores.push(crate::MemberStore {
                peer: "a".into(),
                error: error.into(),
                ..Default::default()
            });
            let problem = Problem::new(ProblemKind::Full, "a".into(), String::new(), String::new());
            now.content.complete = true;
            !is_unknown(&problem_key(&problem), &now) && over(&problem_key(&problem), &now).is_some()
        };
        assert_eq!([message(true, ""), message(false, ""), message(true, "unplugged")], [true, false, false]);
    }

    #[test]
    fn who_takes_over_tells_only_what_expired_since() {
        let (mut first, mut second) = (AlertTracker::default(), AlertTracker::default());
        hear(&mut first, &["a"], 0);
        assert_eq!(hear(&mut first, &["a"], 3).len(), 1);
        let (told, one) =
            (first.sent_alerts(minutes(3)), ExpiredPins { count: 1, names: ["a".to_owned()].into() });
        second.hear(&told, &one, minutes(3));
        // The same ping, heard again a moment later, says nothing new.
        let two = ExpiredPins { count: 2, ..one };
        second.hear(&told, &two, minutes(3) + Duration::from_secs(15));
        assert!(hear(&mut second, &["a", "b"], 10).is_empty());
        let told = hear(&mut second, &["a", "b"], 64);
        assert!(matches!(&told[..], [one] if one.contains("1 pin ") && one.ends_with(": b")), "{told:?}");
    }
}
