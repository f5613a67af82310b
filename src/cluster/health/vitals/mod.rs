//! What each board measures about itself: sensors, space, traffic and long jobs.
//!
//! A board answers from memory and from the kernel, so asking wakes no disk.

mod jobs;
mod sensors;
mod space;
mod traffic;
mod workers;

pub use jobs::{BoardJob, BoardJobKind};
pub use traffic::NetworkTraffic;

use super::HealthService;
use crate::{Problem, ProblemKind};
use futures::future::join_all;
use libp2p::multiaddr::{Multiaddr, Protocol};
use parking_lot::Mutex;
use pinfold_base::advice::own;
use pinfold_base::error::Error;
use pinfold_base::runtime::boxed;
use pinfold_net::rpc::Method;
use pinfold_peer::rpc::Handlers;
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::time::{Duration, Instant};

/// Returns the callee's [`BoardVitals`], with or without their history. They travel as JSON, so that they can
/// gain fields.
const VITALS: Method<bool, String> = Method::of_members("cluster.vitals", Duration::from_secs(2));

pub(super) fn answers(calls: &Handlers<'_, HealthService>) {
    calls.one(&VITALS, |service, _, with_history| {
        Box::pin(async move {
            let vitals = BoardVitals {
                history: with_history.then(|| service.vitals.history()),
                ..service.vitals_here()
            };
            serde_json::to_string(&vitals).map_err(|error| Error::internal(error.to_string()))
        })
    });
}

/// An element of `vitals` in `GET /overview`. What a board cannot measure is `None`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct BoardVitals {
    pub peer: String,
    /// Its IP address or host name. For a silent board or an older release, nothing else is known.
    pub address: Option<String>,
    /// The uptime of the machine, not of the peer.
    pub uptime_seconds: Option<u64>,
    pub temperature_celsius: Option<f64>,
    /// Whether the voltage has been too low within the last day.
    pub under_voltage: Option<bool>,
    pub disk: Option<DiskSpace>,
    pub full_in_days: Option<u64>,
    /// Since the machine started.
    pub traffic: Option<NetworkTraffic>,
    pub jobs: Vec<BoardJob>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub history: Option<VitalsHistory>,
}

/// The file system of the block store, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskSpace {
    pub total: u64,
    pub free: u64,
}

/// Oldest first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VitalsHistory {
    /// Bytes of content on each day, up to today.
    pub content: Vec<u64>,
    /// Bytes in each period.
    pub traffic: Vec<NetworkTraffic>,
    pub traffic_period_seconds: u64,
}

impl BoardVitals {
    pub(super) fn power_problem(&self, name: &str) -> Option<Problem> {
        self.under_voltage?.then(|| Problem::new(ProblemKind::Power, self.peer.clone(), format!("{name} has had under-voltage within the last day, which can corrupt its card and disks: give it a stronger power supply, or give its disk one of its own"), own("scrub --wait")))
    }
}

/// This board's measurements.
pub(super) struct VitalsRecorder {
    sensors: Mutex<sensors::Sensors>,
    space: Mutex<space::SpaceHistory>,
    traffic: Mutex<traffic::TrafficHistory>,
    jobs: Mutex<jobs::JobClocks>,
    started: Instant,
}

impl VitalsRecorder {
    pub(super) fn new(folder: &Path) -> VitalsRecorder {
        VitalsRecorder {
            sensors: Mutex::default(),
            space: Mutex::new(space::SpaceHistory::load(folder)),
            traffic: Mutex::default(),
            jobs: Mutex::default(),
            started: Instant::now(),
        }
    }

    fn history(&self) -> VitalsHistory {
        VitalsHistory {
            content: self.space.lock().series(space::today()),
            traffic: self.traffic.lock().periods(),
            traffic_period_seconds: workers::SAMPLE_EVERY.as_secs(),
        }
    }
}

impl HealthService {
    /// Without address and history.
    pub fn vitals_here(&self) -> BoardVitals {
        let sensors = self.vitals.sensors.lock().clone();
        let node = self.local.ipfs.embedded();
        let measured = node.as_ref().map(|node| (node.blocks().usage().bytes, node.blocks().storage_max()));
        if let Some((used, Ok(limit))) = measured {
            self.vitals.space.lock().record(space::today(), used, limit);
        }
        let full_in_days = self.vitals.space.lock().full_in_days(space::today());
        BoardVitals {
            peer: self.local.me.to_string(),
            uptime_seconds: self.local.uptime().ok().map(|uptime| uptime.time.as_secs()),
            temperature_celsius: sensors.temperature(),
            under_voltage: sensors.under_voltage(Instant::now()),
            disk: node
                .and_then(|node| node.blocks().disk_space())
                .map(|(total, free)| DiskSpace { total, free }),
            full_in_days,
            traffic: NetworkTraffic::read(),
            jobs: self.jobs_here(),
            ..BoardVitals::default()
        }
    }

    /// The vitals of all members.
    #[boxed]
    pub(crate) async fn vitals(&self, with_history: bool) -> Vec<BoardVitals> {
        let asked = self.local.consensus.members().into_iter().map(|member| async move {
            let answer = match self.local.consensus.answers(&member) {
                true => self.local.rpc.ask(member.peer_id, &VITALS, &with_history).await.ok(),
                false => None,
            };
            let vitals = answer.and_then(|json| serde_json::from_str(&json).ok()).unwrap_or_default();
            BoardVitals { peer: member.peer_id.to_string(), address: host_of(&member.addresses), ..vitals }
        });
        join_all(asked).await
    }
}

/// The host that a person would most likely type.
fn host_of(addresses: &[Multiaddr]) -> Option<String> {
    let ranked = addresses.iter().filter_map(|address| match address.iter().next()? {
        Protocol::Dns(name) | Protocol::Dns4(name) | Protocol::Dns6(name) => {
            Some(((false, 0), name.into_owned()))
        }
        Protocol::Ip4(ip) => Some(((ip.is_loopback(), 1), ip.to_string())),
        Protocol::Ip6(ip) => Some(((ip.is_loopback(), 2), ip.to_string())),
        _ => None,
    });
    ranked.min_by_key(|(rank, _)| *rank).map(|(_, host)| host)
}
