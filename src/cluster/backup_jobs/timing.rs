//! When a backup is due, and when it is overdue. Times are Unix seconds.

use pinfold_state::backup_schedule::ScheduleRecord;

const HOUR: i64 = 3_600;
const DAY: i64 = 24 * HOUR;
/// How late a backup may start, to allow for a reboot or a running restore.
const GRACE: i64 = 2 * HOUR;
/// How long a backup may run before it is overdue. With a weak power supply it could restart forever.
const LONGEST_RUN: i64 = 7 * DAY;

/// The first scheduled time after another time.
fn time_after(record: &ScheduleRecord, time: i64) -> i64 {
    let since_last = time.saturating_sub(i64::from(record.schedule.minute) * 60).rem_euclid(DAY);
    time.saturating_add(DAY - since_last)
}

/// When the next backup starts; `now` if it is due. Missed days are made up for by one run.
pub(super) fn next_run(record: &ScheduleRecord, now: i64) -> i64 {
    let last = match (&record.failure, &record.last_good) {
        // Retry at once only for a missing disk: any other failed attempt may leave an incomplete backup
        // behind.
        (Some(failure), _) if failure.disk_missing => return now,
        (Some(failure), _) => failure.finished.secs,
        (None, Some(good)) => good.started.secs,
        (None, None) => return now,
    };
    // A future date, recorded by a clock that was ahead, must not delay backups until then.
    if last > now + DAY {
        return now;
    }
    time_after(record, last).max(now)
}

/// Whether a backup should have started, or finished, well before now.
pub(super) fn is_overdue(record: &ScheduleRecord, is_running: bool, now: i64) -> bool {
    let since = record.schedule.since.secs;
    let due = match &record.last_good {
        Some(good) if since > now + DAY => time_after(record, good.started.secs),
        Some(good) => time_after(record, good.started.secs).max(good.finished.secs).max(since),
        None => since,
    };
    if is_running {
        return due < now - LONGEST_RUN;
    }
    !(now - GRACE..=now + 2 * DAY).contains(&due)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use pinfold_base::clock::Timestamp;
    use pinfold_state::backup_schedule::{BackupSchedule, FailedBackup, GoodBackup};

    /// Set at hour 0, for 03:00.
    pub fn record(good_at_hour: Option<i64>) -> ScheduleRecord {
        let (peer, peername, folder) = ("p".into(), "attic".into(), "/b".into());
        let good = |started| GoodBackup {
            started,
            finished: started,
            new_bytes: 0,
            verified_bytes: 0,
            damaged: 0,
            free_bytes: 0,
        };
        ScheduleRecord {
            marker: 1,
            schedule: BackupSchedule {
                peer,
                peername,
                folder,
                minute: 180,
                keep: 2,
                since: Timestamp::from_secs(0),
            },
            last_good: good_at_hour.map(|hour| good(Timestamp::from_secs(hour * HOUR))),
            failure: None,
        }
    }

    #[test]
    fn one_backup_a_day_whatever_the_clock_does() {
        for (case, good, now, next, overdue) in [
            ("the first starts at once", None, 1, 1, false),
            ("the first never came", None, 3, 3, true),
            ("later today", Some(1), 2, 3, false),
            ("just done", Some(3), 3, 27, false),
            ("a little late", Some(3), 29, 29, false),
            ("off for days", Some(3), 200, 200, true),
            ("set back by hours", Some(27), 20, 51, false),
            ("set back by a year", Some(9_000), 20, 20, true),
        ] {
            let (record, now) = (record(good), now * HOUR);
            assert_eq!(
                (next_run(&record, now), is_overdue(&record, false, now)),
                (next * HOUR, overdue),
                "{case}"
            );
        }
    }

    #[test]
    fn only_a_missing_disk_is_tried_again_on_the_same_day() {
        for (disk_missing, next) in [(true, 28), (false, 51)] {
            let failure = Some(FailedBackup {
                finished: Timestamp::from_secs(27 * HOUR),
                reason: String::new(),
                disk_missing,
            });
            assert_eq!(next_run(&ScheduleRecord { failure, ..record(Some(3)) }, 28 * HOUR), next * HOUR);
        }
    }
}
