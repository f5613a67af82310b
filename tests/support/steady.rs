//! Timers that let test peers ride out a stall of a few seconds without an election or an expired ping.
//! Failover tests opt out.

use serde_json::Value;

/// Sets the ping interval of peers that a test does not initialise itself.
pub(super) const PING_VARIABLE: &str = "CLUSTER_MONITORPINGINTERVAL";
pub(super) const PING_INTERVAL: &str = "4s";

/// The timers that every peer starts with. A leader that is killed is still replaced at once.
pub(super) fn steady_timers(config: &mut Value) {
    config["cluster"]["monitor_ping_interval"] = PING_INTERVAL.into();
    config["consensus"]["raft"]["election_timeout"] = "5s".into();
}

/// A peer that is silent for two seconds counts as gone, so a stall of one second can take it out of every
/// allocation.
pub fn quick_pings(config: &mut Value) {
    config["cluster"]["monitor_ping_interval"] = "1s".into();
}

/// A leader that is silent for a second is replaced.
pub fn quick_elections(config: &mut Value) {
    config["consensus"]["raft"]["election_timeout"] = "1s".into();
}

/// Applies both [`quick_pings`] and [`quick_elections`].
pub fn quick_failover(config: &mut Value) {
    quick_pings(config);
    quick_elections(config);
}

/// Whether a configuration has a ping interval of its own, which [`PING_VARIABLE`] would override.
pub(super) fn sets_ping_interval(config: &Value) -> bool {
    config["cluster"]["monitor_ping_interval"].as_str().is_some_and(|interval| interval != "15s")
}
