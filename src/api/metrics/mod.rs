//! Metrics for Prometheus (port 8888, `/metrics`): numbers only, no names, CIDs or addresses.
//!
//! Scrapes must be answered from memory: they come every few seconds, and more often when something is wrong.
//! Metrics that need a scan of all pins ([`PinStats`]) are computed in the background, at most once per
//! `reporting_interval` and for at most a twentieth of the time.

mod table;

pub use table::documentation;

use super::Backend;
use crate::http::access_control::{principal, AccessControl, RouteAccess};
use crate::http::server::Server;
use crate::http::{empty, full, Request, Response, Service};
use async_trait::async_trait;
use hyper::header::{HeaderValue, ALLOW, CONTENT_TYPE};
use hyper::{Method, StatusCode};
use parking_lot::Mutex;
use pinfold_base::error::{Error, Result};
use pinfold_base::meter::Histogram;
use pinfold_base::runtime::{self, Notify};
use pinfold_base::types::ConsensusHealth;
use pinfold_cluster::{BoardJob, BoardVitals, Cluster, ContentHealth, ScrubStatus};
use pinfold_cluster::{Principal, TreeTotals};
use pinfold_config::{HttpListener, MetricsSection};
use pinfold_ipfs::embedded::bitswap;
use pinfold_ipfs::{Ipfs, RepoStat};
use pinfold_state::backup_schedule::{BackupFindings, ScheduleRecord};
use pinfold_state::tree::Viewer;
use pinfold_tracker::{StatusFilter, TrackerStatus};
use std::fmt::Write as _;
use std::sync::Arc;
use std::time::{Duration, Instant};
use table::{ValueSource, TABLE};

const TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";
/// How long a scrape waits for the first scan, and for the IPFS node.
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(2);
/// After a scan, wait at least this multiple of its duration before the next.
const PAUSE_FACTOR: u32 = 20;
/// Rows of the tracker that are counted in one go.
const ROWS: usize = 5_000;

/// What a scrape sees.
struct Scrape {
    pins: u64,
    tree: Option<TreeTotals>,
    backup: Option<ScheduleRecord>,
    backup_findings: Option<BackupFindings>,
    queued: usize,
    pinning: usize,
    free: Option<u64>,
    consensus: ConsensusHealth,
    /// Whether this peer is the leader.
    leads: bool,
    store: Option<RepoStat>,
    bitswap: Option<bitswap::Stats>,
    process: Option<ProcessStats>,
    vitals: BoardVitals,
    slow: Option<Arc<PinStats>>,
}

/// This process's statistics from `/proc`.
#[derive(Clone, Copy)]
struct ProcessStats {
    memory: u64,
    seconds: f64,
    started: u64,
}

/// Metrics that need a scan of all pins.
struct PinStats {
    pin_errors: u64,
    held: u64,
    /// `None` on a witness.
    scrub: Option<ScrubStatus>,
    /// Cluster-wide, so only the leader computes it.
    content: Option<ContentHealth>,
}

/// The latest [`PinStats`], and a notification for when the next are ready.
#[derive(Default)]
struct PinStatsCache {
    known: Mutex<CacheState>,
    updated: Notify,
}

#[derive(Default)]
struct CacheState {
    last: Option<Arc<PinStats>>,
    next: Option<Instant>,
    running: bool,
}

struct MetricsApi {
    cluster: Cluster,

    access_control: AccessControl,
    interval: Duration,
    measured: Arc<PinStatsCache>,
}

pub(super) async fn start(
    http: &HttpListener<'_>,
    config: &MetricsSection,
    backend: &Backend<'_>,
) -> Result<Server> {
    let (access_control, served) = backend.access_control("metrics for Prometheus", http).await?;
    let metrics = MetricsApi {
        cluster: backend.cluster.clone(),

        access_control,
        interval: config.reporting_interval,
        measured: Arc::default(),
    };
    Server::bind(served, Arc::new(metrics)).await
}

impl MetricsApi {
    async fn read(&self, ipfs: &dyn Ipfs) -> Scrape {
        let (slow, store) =
            futures::join!(self.slow(), runtime::timeout(SCRAPE_TIMEOUT, "the IPFS node", ipfs.repo_stat()));
        let (queued, pinning) = self.cluster.local().pins_in_progress();
        Scrape {
            pins: self.cluster.local().count(),
            tree: self.cluster.local().tree_totals().ok(),
            backup: self.cluster.backup_jobs().record().ok().flatten(),
            backup_findings: self.cluster.backup_jobs().findings().ok(),
            queued,
            pinning,
            free: self.cluster.metrics().free_space(),
            consensus: self.cluster.health().consensus_health(),
            leads: leads(&self.cluster),
            store: store.ok(),
            bitswap: ipfs.embedded().map(|node| node.bitswap().stats()),
            process: process(),
            vitals: self.cluster.health().vitals_here(),
            slow,
        }
    }

    /// Returns the latest statistics, and starts a scan if one is due. Waits briefly if there are none yet.
    async fn slow(&self) -> Option<Arc<PinStats>> {
        let (due, is_first) = {
            let mut known = self.measured.known.lock();
            let due = !known.running && known.next.is_none_or(|next| next <= Instant::now());
            known.running |= due;
            (due, known.last.is_none())
        };
        if due {
            runtime::spawn(measure(self.cluster.clone(), self.interval, self.measured.clone())).detach();
        }
        if is_first {
            smol::future::or(self.measured.updated.wait(), runtime::sleep(SCRAPE_TIMEOUT)).await;
        }
        self.measured.known.lock().last.clone()
    }
}

fn leads(cluster: &Cluster) -> bool {
    let status = cluster.local().consensus().status();
    status.leader == Some(status.raft_id)
}

async fn measure(cluster: Cluster, interval: Duration, measured: Arc<PinStatsCache>) {
    let began = Instant::now();
    let slow = PinStats::measure(&cluster).await;
    let mut known = measured.known.lock();
    match slow {
        Ok(slow) => known.last = Some(Arc::new(slow)),
        Err(error) => log::warn!(target: "monitor", "cannot measure pins: {error}"),
    }
    known.next = Some(Instant::now() + interval.max(began.elapsed() * PAUSE_FACTOR));
    known.running = false;
    drop(known);
    measured.updated.notify();
}

impl PinStats {
    async fn measure(cluster: &Cluster) -> Result<PinStats> {
        let content = match leads(cluster) {
            true => Some(cluster.health().content_health_for(&Principal::admin(Viewer::Other)).await?),
            false => None,
        };
        let mut rows = cluster.local().rows_here(StatusFilter::parse("pinned,pin_error")?);
        let counted = runtime::unblock(move || {
            let (mut pin_errors, mut held) = (0, 0);
            while let Some(page) = rows.next_page(ROWS)? {
                let failed = page.iter().filter(|row| row.status == TrackerStatus::PinError).count() as u64;
                pin_errors += failed;
                held += page.len() as u64 - failed;
            }
            Ok::<_, Error>((pin_errors, held))
        });
        let (pin_errors, held) = counted.await?;
        let scrub = if cluster.local().is_witness() {
            None
        } else {
            Some(cluster.placement().scrub_status_here().await?)
        };
        Ok(PinStats { pin_errors, held, scrub, content })
    }
}

/// Memory, processor time and start of this process; `None` where `/proc` does not say.
fn process() -> Option<ProcessStats> {
    let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
    // Split at the last `)`, since the process name may itself contain parentheses.
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    let field = |n: usize| fields.get(n - 3)?.parse::<u64>().ok();
    let ticks = rustix::param::clock_ticks_per_second().max(1);
    let boot = std::fs::read_to_string("/proc/stat").ok()?;
    let boot: u64 = boot.lines().find_map(|line| line.strip_prefix("btime ")?.trim().parse().ok())?;
    #[allow(clippy::cast_precision_loss)]
    let seconds = (field(14)? + field(15)?) as f64 / ticks as f64;
    Some(ProcessStats {
        memory: field(24)? * rustix::param::page_size() as u64,
        seconds,
        started: boot + field(22)? / ticks,
    })
}

fn text(reading: &Scrape) -> String {
    let mut out = String::new();
    // Writing to a `String` cannot fail.
    for metric in TABLE {
        let name = metric.name;
        let value = match metric.source {
            ValueSource::Read(read) => read(reading).map(|value| format!("{name} {value}\n")),
            ValueSource::Counted(count) => Some(format!("{name} {}\n", count.get())),
            ValueSource::Timed(timing) => Some(histogram_lines(name, timing)),
            ValueSource::PerJob(read) => per_job(name, &reading.vitals.jobs, read),
            ValueSource::Version => Some(format!("{name}{{version=\"{}\"}} 1\n", pinfold_base::VERSION)),
        };
        if let Some(value) = value {
            let _ =
                write!(out, "# HELP {name} {}\n# TYPE {name} {}\n{value}", metric.help, metric.kind.name());
        }
    }
    out
}

fn per_job(name: &str, jobs: &[BoardJob], read: fn(&BoardJob) -> Option<f64>) -> Option<String> {
    let line =
        |job: &BoardJob| Some(format!("{name}{{kind={}}} {}\n", serde_json::json!(job.kind), read(job)?));
    jobs.iter().filter_map(line).reduce(|all, line| all + &line)
}

fn histogram_lines(name: &str, timing: &Histogram) -> String {
    let (counts, all) = timing.up_to();
    let mut out = String::new();
    for (limit, count) in Histogram::LIMITS.iter().zip(counts) {
        let seconds = Duration::from_millis(*limit).as_secs_f64();
        let _ = writeln!(out, "{name}_bucket{{le=\"{seconds}\"}} {count}");
    }
    let _ = write!(
        out,
        "{name}_bucket{{le=\"+Inf\"}} {all}\n{name}_sum {}\n{name}_count {all}\n",
        timing.seconds()
    );
    out
}

#[async_trait]
impl Service for MetricsApi {
    fn name(&self) -> &'static str {
        "metrics for Prometheus"
    }

    fn access_log(&self) -> &'static str {
        "metricslog"
    }

    async fn call(&self, mut request: Request) -> Response {
        if let Err(refusal) = self.access_control.admit(&mut request, RouteAccess::Reader, None).await {
            let mut response = plain(refusal.status, refusal.error.message());
            refusal.apply_to(&mut response);
            return response;
        }
        match (request.method(), request.uri().path()) {
            (&Method::GET | &Method::HEAD, "/metrics") => {
                let ipfs =
                    match self.cluster.files().view(principal(request.extensions())).ipfs_for(&[]).await {
                        Ok(ipfs) => ipfs,
                        Err(error) => return self.failure(&error),
                    };
                let mut response = Response::new(full(text(&self.read(&*ipfs).await)));
                response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(TEXT));
                response
            }
            (_, "/metrics") => {
                let mut response = plain(StatusCode::METHOD_NOT_ALLOWED, "use GET to read metrics");
                response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
                response
            }
            _ => plain(StatusCode::NOT_FOUND, "metrics are at /metrics"),
        }
    }

    fn failure(&self, error: &Error) -> Response {
        let status = StatusCode::from_u16(error.kind().http_status());
        plain(status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR), error.message())
    }
}

fn plain(status: StatusCode, words: &str) -> Response {
    let mut response = Response::new(if words.is_empty() { empty() } else { full(format!("{words}\n")) });
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    response
}
