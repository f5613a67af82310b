//! Converts the user's settings to raft-rs's: durations become ticks, and fixed limits are added.
//!
//! A tick is a quarter of a heartbeat: fine enough that two peers rarely draw the same election timeout, and
//! rare enough that an idle board sleeps.

use super::ConsensusConfig;
use libp2p::PeerId;
use pinfold_state::RaftId;
use raft::{Config, ReadOnlyOption};
use slog::{Drain, Never, OwnedKVList, Record};
use std::time::Duration;

const TICKS_PER_HEARTBEAT: u32 = 4;
const MIN_TICK: Duration = Duration::from_millis(2);
const MAX_APPEND_BYTES: u64 = 512 << 10;
/// Maximum unacknowledged append messages per follower.
const MAX_INFLIGHT: usize = 128;
/// Maximum bytes of uncommitted entries that a leader accepts.
const MAX_UNCOMMITTED_BYTES: u64 = 64 << 20;
/// Bytes of committed entries that are applied in one go.
const MAX_COMMITTED_BYTES: u64 = 4 << 20;
/// Bytes of commands that are applied before ticks and messages are handled again.
const TURN_BYTES: usize = 4 << 20;
/// State flush delays for content changes: since the first change, and since the latest.
const LAZY_FLUSH: [Duration; 2] = [Duration::from_secs(60), Duration::from_secs(5)];
/// The same for other changes: a peer that restarts without a majority should know of a revoked token or a
/// new address.
const PROMPT_FLUSH: [Duration; 2] = [Duration::from_secs(1), Duration::from_millis(300)];
/// Election timeouts without a leader after which a peer asks whether it was removed.
const ASK_AFTER_ELECTIONS: u64 = 5;

/// How long applied changes may wait for a flush of the state, in ticks.
#[derive(Clone, Copy, Debug)]
pub struct FlushDelay {
    /// Measured from the first unflushed change.
    pub longest: u64,
    /// Measured from the latest change.
    pub idle: u64,
}

/// What the driver needs to know.
#[derive(Clone, Debug)]
pub struct RaftSettings {
    pub raft_id: RaftId,
    pub peer_id: PeerId,
    pub cluster_id: u64,
    pub tick: Duration,
    pub heartbeat_ticks: usize,
    /// The minimum election timeout; the maximum is twice that.
    pub election_ticks: usize,
    /// For changes of pins and files.
    pub lazy_flush: FlushDelay,
    /// For all other changes.
    pub prompt_flush: FlushDelay,
    /// Ticks after which an unanswered ReadIndex is repeated.
    pub read_ticks: u64,
    /// Ticks that a proposal, a read or a membership change may take.
    pub commit_ticks: u64,
    /// Ticks in which an offered snapshot must be fetched.
    pub start_ticks: u64,
    /// Ticks in which a fetched snapshot should be installed.
    pub install_ticks: u64,
    /// Ticks without a leader after which a peer asks whether it was removed.
    pub ask_ticks: u64,
    /// Ticks after which followers that do not know of a commit are told again.
    pub tell_ticks: u64,
    /// Ticks without a majority after which a leader gives up its leadership.
    pub lease_ticks: u64,
    /// Ticks between checks of whether the log can be truncated.
    pub look_ticks: u64,
    /// Bytes of commands after which a turn ends, whatever is left to be applied.
    pub turn_bytes: usize,
    pub max_append_entries: usize,
    /// Log entries kept behind the durable state.
    pub trailing_logs: u64,
    /// Log entries that must be superfluous before a truncation.
    pub snapshot_threshold: u64,
    pub max_voters: usize,
    /// Source of everything random.
    pub seed: u64,
}

impl RaftSettings {
    /// Settings for one peer; `seed` is the only source of randomness.
    pub fn new(config: &ConsensusConfig, raft_id: RaftId, cluster_id: u64, seed: u64) -> Self {
        let tick = (config.heartbeat / TICKS_PER_HEARTBEAT).max(MIN_TICK);
        let ticks =
            |d: Duration| d.as_nanos().div_ceil(tick.as_nanos()).max(1).min(u128::from(u32::MAX)) as u64;
        let delay =
            |[longest, idle]: [Duration; 2]| FlushDelay { longest: ticks(longest), idle: ticks(idle) };
        let heartbeat_ticks = ticks(config.heartbeat) as usize;
        let election_ticks = (ticks(config.election) as usize).max(2 * heartbeat_ticks);
        RaftSettings {
            raft_id,
            peer_id: config.peer_id,
            cluster_id,
            tick,
            heartbeat_ticks,
            election_ticks,
            lazy_flush: delay(LAZY_FLUSH),
            prompt_flush: delay(PROMPT_FLUSH),
            read_ticks: election_ticks as u64,
            commit_ticks: ticks(config.network_timeout),
            start_ticks: ticks(super::snapshot::START_WITHIN),
            install_ticks: ticks(super::snapshot::INSTALL_WITHIN),
            ask_ticks: ASK_AFTER_ELECTIONS * election_ticks as u64,
            tell_ticks: ticks(config.commit_timeout),
            lease_ticks: ticks(config.lease).max(election_ticks as u64),
            look_ticks: ticks(config.snapshot_interval),
            turn_bytes: TURN_BYTES,
            max_append_entries: config.max_append_entries.max(1),
            trailing_logs: config.trailing_logs,
            snapshot_threshold: config.snapshot_threshold,
            max_voters: config.max_voters,
            seed,
        }
    }

    /// The time between two heartbeats, in whole ticks.
    pub fn heartbeat(&self) -> Duration {
        self.tick.saturating_mul(self.heartbeat_ticks as u32)
    }

    /// raft-rs's settings for a state that is applied up to `applied`.
    pub fn raft(&self, applied: u64) -> Config {
        Config {
            id: self.raft_id,
            election_tick: self.election_ticks,
            heartbeat_tick: self.heartbeat_ticks,
            applied,
            max_size_per_msg: MAX_APPEND_BYTES,
            max_inflight_msgs: MAX_INFLIGHT,
            check_quorum: true,
            pre_vote: true,
            read_only_option: match pinfold_base::planted::is(pinfold_base::planted::Bug::ReadByLease) {
                false => ReadOnlyOption::Safe,
                true => ReadOnlyOption::LeaseBased,
            },
            // With batching, raft-rs may add entries to an empty append for a different log position, and the
            // receiver then rejects the whole frame. Messages to one peer share a frame anyway.
            batch_append: false,
            // Most followers hear of a commit with the next entries; the others soon after
            // (`Input::TellCommits`).
            skip_bcast_commit: true,
            max_uncommitted_size: MAX_UNCOMMITTED_BYTES,
            max_committed_size_per_ready: MAX_COMMITTED_BYTES,
            ..Config::default()
        }
    }

    /// A pseudo-random number that depends only on the seed, our id and `n`.
    pub fn mix(&self, n: u64) -> u64 {
        mix(self.seed ^ self.raft_id.rotate_left(32), n)
    }
}

/// SplitMix64: spreads two numbers over all bits.
pub fn mix(seed: u64, n: u64) -> u64 {
    let mut z = seed.wrapping_add(n.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15));
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

/// Forwards raft-rs's log. Its info messages are only useful for debugging, and are logged at that level.
pub fn logger() -> slog::Logger {
    slog::Logger::root(ToLog, slog::o!())
}

struct ToLog;

impl Drain for ToLog {
    type Ok = ();
    type Err = Never;

    fn log(&self, record: &Record<'_>, _values: &OwnedKVList) -> Result<(), Never> {
        let level = match record.level() {
            slog::Level::Critical | slog::Level::Error => log::Level::Error,
            slog::Level::Warning => log::Level::Warn,
            slog::Level::Info | slog::Level::Debug => log::Level::Debug,
            slog::Level::Trace => log::Level::Trace,
        };
        log::log!(target: super::LOG, level, "raft-rs: {}", record.msg());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_become_ticks_that_raft_rs_accepts() {
        for (heartbeat, election) in [(100, 300), (1_000, 1_000), (1, 1), (50, 10_000)] {
            let config = ConsensusConfig {
                heartbeat: Duration::from_millis(heartbeat),
                election: Duration::from_millis(election),
                ..super::super::tests::config(libp2p::PeerId::random())
            };
            let settings = RaftSettings::new(&config, 1, 2, 3);
            settings.raft(0).validate().unwrap();
            assert!(settings.tick * settings.election_ticks as u32 >= Duration::from_millis(election));
        }
    }
}
