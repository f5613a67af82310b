//! `state upgrade --turn`: when a running peer may be stopped for the upgrade of its data.
//!
//! A data upgrade takes a board offline, for minutes on a slow card, and package updates tend to reach all
//! boards at once. The package therefore leaves the old program running until it is this board's turn: the
//! other connected voters form a majority, and the current time slot is this board's. Slots are assigned in
//! peer id order, which staggers the boards without any communication. With clock skew two boards may
//! overlap; writes then wait until one is back, but nothing is lost.

use crate::own;
use pinfold_base::error::{Error, Result};
use pinfold_base::types::{ConsensusHealth, MemberHealth};
use pinfold_config::{Config, Env, Identity, PeerFolder};
use pinfold_state::store::lmdb::inspect;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The length of each board's time slot.
const SLOT_SECS: u64 = 10;
/// A board may stop only this early in its slot, so that its absence is noticed before the next slot.
const START_WINDOW_SECS: u64 = 4;

/// Why a peer may be stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpgradeClearance {
    /// The data has the present format, or there is none: a restart takes a moment.
    NothingToUpgrade,
    /// No daemon answers for this folder.
    NotRunning,
    /// The cluster can spare the peer now.
    Now,
}

/// Waits up to `limit` until this peer may be stopped. Calls `on_wait` whenever the reason for waiting
/// changes.
///
/// # Errors
/// [`pinfold_base::Kind::Unavailable`] on timeout, with the reason; or the configuration cannot be read.
pub fn await_turn(
    folder: &PeerFolder,
    limit: Duration,
    on_wait: &mut dyn FnMut(&str),
) -> Result<UpgradeClearance> {
    let (config, _) = Config::load(folder, &Env::process())?;
    if !inspect::is_older(&config.resolve(folder, &config.consensus.data_folder))? {
        return Ok(UpgradeClearance::NothingToUpgrade);
    }
    let (identity, _) = Identity::load(folder, Some(&config), &Env::process())?;
    let (us, until, mut last_reason) =
        (identity.peer_id().to_string(), Instant::now() + limit, String::new());
    loop {
        let Ok(health) = own::ask::<ConsensusHealth>(folder, &config, "/health/consensus", REPLY_TIMEOUT)
        else {
            return Ok(UpgradeClearance::NotRunning);
        };
        let Some(why) = reason_to_stay(&health, &us) else { return Ok(UpgradeClearance::Now) };
        if Instant::now() >= until {
            return Err(Error::unavailable(format!("the others need this peer: {why}")));
        }
        if last_reason != why {
            on_wait(&why);
            last_reason = why;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Why the peer `us` must not stop at this moment; `None` if it is its turn.
pub fn reason_to_stay(health: &ConsensusHealth, us: &str) -> Option<String> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let is_turn = is_ours(health, us, now);
    missing(health, us).or_else(|| (!is_turn).then(|| "another board may be about to start".to_owned()))
}

/// The peer ids of the voters, in order.
fn voters(health: &ConsensusHealth) -> Vec<&str> {
    // A 0.1 peer reports only the role.
    let votes = health.members.iter().filter(|member| member.votes || member.role == "voter");
    let mut ids: Vec<&str> = votes.map(|member| member.peer.as_str()).collect();
    ids.sort_unstable();
    ids
}

/// Why the cluster cannot spare this peer now: absent voters, or no leader. A cluster of two can never spare
/// one, so it is enough that both are connected.
fn missing(health: &ConsensusHealth, us: &str) -> Option<String> {
    let voters = voters(health);
    if !voters.contains(&us) || voters.len() == 1 {
        return None;
    }
    let away: Vec<&str> = health
        .members
        .iter()
        .filter(|member| !member.connected && voters.contains(&member.peer.as_str()))
        .map(MemberHealth::label)
        .collect();
    let left = voters.len() - away.len() - 1;
    if !away.is_empty() && left <= voters.len() / 2 {
        return Some(format!("not here: {}", away.join(", ")));
    }
    health.leader.is_none().then(|| "the cluster has no leader".to_owned())
}

/// Whether `now` is within the start window of this peer's slot.
fn is_ours(health: &ConsensusHealth, us: &str, now: u64) -> bool {
    let voters = voters(health);
    let Some(place) = voters.iter().position(|id| *id == us) else { return true };
    voters.len() == 1
        || now / SLOT_SECS % voters.len() as u64 == place as u64 && now % SLOT_SECS < START_WINDOW_SECS
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinfold_base::types::MemberHealth;

    /// A cluster of voters `a`, `b`, …, of which some are away.
    fn cluster(count: usize, away: &[&str]) -> ConsensusHealth {
        let names = ["a", "b", "c", "d", "e"];
        let member = |name: &&str| MemberHealth {
            zone: String::new(),
            no_vote: false,
            peer: (*name).into(),
            peername: format!("board {name}"),
            raft_id: String::new(),
            role: "voter".into(),
            votes: true,
            connected: !away.contains(name),
            silent_since: None,
            version: String::new(),
            certificate_ends: None,
            undelivered: String::new(),
            failed_logins: None,
            public: None,
            drained: false,
            verifying: None,
        };
        ConsensusHealth {
            cluster_id: String::new(),
            leader: Some("a".into()),
            term: 1,
            committed: 1,
            applied: 1,
            cluster_version: 1,
            witness_has_key: false,
            splits: Vec::new(),
            members: names[..count].iter().map(member).collect(),
        }
    }

    #[test]
    fn a_board_goes_when_those_that_are_left_are_a_majority() {
        assert_eq!(missing(&cluster(1, &[]), "a"), None);
        assert_eq!(missing(&cluster(3, &[]), "a"), None);
        assert_eq!(missing(&cluster(3, &["c"]), "a").as_deref(), Some("not here: board c"));
        assert_eq!(missing(&cluster(5, &["c"]), "a"), None, "three of five are left");
        assert_eq!(missing(&cluster(5, &["c", "d"]), "a").as_deref(), Some("not here: board c, board d"));
        // With two voters neither can be spared, so one may stop as long as the other is connected.
        assert_eq!(missing(&cluster(2, &[]), "a"), None);
        assert_eq!(missing(&cluster(2, &["b"]), "a").as_deref(), Some("not here: board b"));
        assert_eq!(missing(&cluster(3, &["b", "c"]), "learner"), None, "it has no vote that could be missed");
        let leaderless = ConsensusHealth { leader: None, ..cluster(3, &[]) };
        assert_eq!(missing(&leaderless, "a").as_deref(), Some("the cluster has no leader"));
    }

    /// Whenever boards ask, their start windows are far enough apart for one to notice that the other has
    /// stopped.
    #[test]
    fn two_boards_never_begin_at_the_same_time() {
        for count in 2..=5 {
            let health = cluster(count, &[]);
            let mut began: Option<(u64, &str)> = None;
            for now in 1_000..1_000 + 3 * SLOT_SECS * count as u64 {
                let may: Vec<&str> =
                    voters(&health).into_iter().filter(|us| is_ours(&health, us, now)).collect();
                assert!(may.len() <= 1, "{may:?} at {now}");
                let Some(us) = may.first().copied() else { continue };
                if let Some((before, other)) = began.filter(|(_, other)| *other != us) {
                    assert!(
                        now - before > SLOT_SECS - START_WINDOW_SECS,
                        "{other} at {before}, {us} at {now}"
                    );
                }
                began = Some((now, us));
            }
            assert!(began.is_some());
        }
        assert!((0..SLOT_SECS).all(|now| is_ours(&cluster(1, &[]), "a", now)), "alone it need not wait");
    }
}
