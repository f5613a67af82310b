//! The machine's network traffic, and its last day in memory.

use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

const MAX_PERIODS: usize = 288;
/// Name prefixes of physical interfaces. Bridges, tunnels and VLANs would count the same bytes again.
const INTERFACES: [&str; 7] = ["en", "eth", "wl", "ww", "usb", "lan", "wan"];

/// In bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkTraffic {
    pub received: u64,
    pub sent: u64,
}

impl NetworkTraffic {
    pub(super) fn read() -> Option<NetworkTraffic> {
        NetworkTraffic::parse(&std::fs::read_to_string("/proc/net/dev").ok()?)
    }

    fn parse(table: &str) -> Option<NetworkTraffic> {
        let is_physical =
            |name: &str| !name.contains('.') && INTERFACES.iter().any(|start| name.starts_with(start));
        let interfaces = table.lines().filter_map(|line| {
            let (_, counters) = line.trim_start().split_once(':').filter(|(name, _)| is_physical(name))?;
            let column = |place| counters.split_whitespace().nth(place)?.parse().ok();
            Some(NetworkTraffic { received: column(0)?, sent: column(8)? })
        });
        interfaces.reduce(|sum, one| NetworkTraffic {
            received: sum.received.saturating_add(one.received),
            sent: sum.sent.saturating_add(one.sent),
        })
    }
}

#[derive(Default)]
pub(super) struct TrafficHistory {
    last: Option<NetworkTraffic>,
    periods: VecDeque<NetworkTraffic>,
}

impl TrafficHistory {
    pub(super) fn record(&mut self, total: NetworkTraffic) {
        let Some(last) = self.last.replace(total) else { return };
        if self.periods.len() == MAX_PERIODS {
            self.periods.pop_front();
        }
        // The counters start over when an adapter is plugged in again.
        self.periods.push_back(NetworkTraffic {
            received: total.received.saturating_sub(last.received),
            sent: total.sent.saturating_sub(last.sent),
        });
    }

    pub(super) fn periods(&self) -> Vec<NetworkTraffic> {
        self.periods.clone().into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_count_once_and_only_a_day_is_kept() {
        let mut history = TrafficHistory::default();
        for round in 0..1_000 {
            let line = |name| format!("  {name}: {round} 1 0 0 0 0 0 0 {} 1 0 0 0 0 0 0\n", round * 10);
            let table = ["lo", "eth0", "eth0.7", "wlan0", "docker0", "wg0"].map(line).concat();
            history.record(NetworkTraffic::parse(&table).unwrap());
        }
        assert_eq!(history.periods(), [NetworkTraffic { received: 2, sent: 20 }; MAX_PERIODS]);
    }
}
