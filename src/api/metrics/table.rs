//! The table of all metrics. Both the endpoint and `docs/reference/metrics.md` are generated from it.

use super::Scrape;
use pinfold_base::meter::{self, Counter, Histogram};
use pinfold_cluster::{BoardJob, ScrubStatus};

/// Prometheus's metric types.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MetricType {
    Gauge,
    /// Only ever increases.
    Counter,
    Histogram,
}

impl MetricType {
    pub(super) fn name(self) -> &'static str {
        match self {
            MetricType::Gauge => "gauge",
            MetricType::Counter => "counter",
            MetricType::Histogram => "histogram",
        }
    }
}

/// Where a metric's value comes from.
#[derive(Clone, Copy)]
pub(super) enum ValueSource {
    /// `None` omits the metric from this scrape.
    Read(fn(&Scrape) -> Option<f64>),
    Counted(&'static Counter),
    Timed(&'static Histogram),
    /// One for each running job, with its `kind`.
    PerJob(fn(&BoardJob) -> Option<f64>),
    /// 1, with the version as a label.
    Version,
}

pub(super) struct Metric {
    pub(super) name: &'static str,
    pub(super) kind: MetricType,
    pub(super) help: &'static str,
    pub(super) source: ValueSource,
}

const fn gauge(name: &'static str, help: &'static str, read: fn(&Scrape) -> Option<f64>) -> Metric {
    Metric { name, kind: MetricType::Gauge, help, source: ValueSource::Read(read) }
}

const fn per_job(name: &'static str, help: &'static str, read: fn(&BoardJob) -> Option<f64>) -> Metric {
    Metric { name, kind: MetricType::Gauge, help, source: ValueSource::PerJob(read) }
}

const fn grows(name: &'static str, help: &'static str, read: fn(&Scrape) -> Option<f64>) -> Metric {
    Metric { name, kind: MetricType::Counter, help, source: ValueSource::Read(read) }
}

const fn counter(name: &'static str, help: &'static str, count: &'static Counter) -> Metric {
    Metric { name, kind: MetricType::Counter, help, source: ValueSource::Counted(count) }
}

const fn timing(name: &'static str, help: &'static str, timing: &'static Histogram) -> Metric {
    Metric { name, kind: MetricType::Histogram, help, source: ValueSource::Timed(timing) }
}

fn one(yes: bool) -> Option<f64> {
    Some(f64::from(u8::from(yes)))
}

#[allow(clippy::cast_precision_loss)] // every number of Prometheus is a float
fn number(value: u64) -> Option<f64> {
    Some(value as f64)
}

fn scrub(reading: &Scrape) -> Option<&ScrubStatus> {
    reading.slow.as_ref()?.scrub.as_ref()
}

/// The `ipfscluster_` metrics have the same names and meanings as in ipfs-cluster.
pub(super) static TABLE: &[Metric] = &[
    gauge("ipfscluster_pins", "Pins in the cluster.", |r| number(r.pins)),
    gauge("ipfscluster_pins_pin_queued", "Pins waiting for this board to start fetching them.", |r| {
        number(r.queued as u64)
    }),
    gauge("ipfscluster_pins_pinning", "Pins this board is fetching.", |r| number(r.pinning as u64)),
    gauge("ipfscluster_pins_pin_error", "Pins this board failed to fetch and will retry.", |r| {
        number(r.slow.as_ref()?.pin_errors)
    }),
    gauge("ipfscluster_pins_ipfs_pins", "Pins this board holds.", |r| number(r.slow.as_ref()?.held)),
    gauge("ipfscluster_informer_disk", "Free space for content on this board, in bytes.", |r| {
        number(r.free?)
    }),
    counter("ipfscluster_pins_pin_add", "Pin requests sent to this board's IPFS node.", &meter::PINS),
    counter(
        "ipfscluster_pins_pin_add_errors",
        "Pin requests that this board's IPFS node failed, counting each attempt.",
        &meter::PIN_ERRORS,
    ),
    counter("ipfscluster_blocks_put", "Block uploads sent to this board's IPFS node.", &meter::BLOCK_PUTS),
    counter(
        "ipfscluster_blocks_put_errors",
        "Block uploads that this board's IPFS node rejected.",
        &meter::BLOCK_ERRORS,
    ),
    counter("ipfscluster_blocks_added", "Uploaded blocks stored on this board.", &meter::BLOCKS),
    counter(
        "ipfscluster_blocks_added_size",
        "Bytes of uploaded blocks stored on this board.",
        &meter::BLOCK_BYTES,
    ),
    Metric {
        name: "pinfold_info",
        kind: MetricType::Gauge,
        help: "1, with the version as a label.",
        source: ValueSource::Version,
    },
    gauge("pinfold_leader", "1 on the board that leads the cluster, 0 on all others.", |r| one(r.leads)),
    gauge(
        "pinfold_leader_known",
        "1 while this board knows a leader. Without one, nothing can be pinned.",
        |r| one(r.consensus.leader.is_some()),
    ),
    gauge("pinfold_term", "Raft term. It grows with each election.", |r| number(r.consensus.term)),
    gauge("pinfold_log_committed", "Index of the last committed log entry.", |r| {
        number(r.consensus.committed)
    }),
    gauge("pinfold_log_applied", "Index of the last log entry applied on this board.", |r| {
        number(r.consensus.applied)
    }),
    gauge("pinfold_members", "Boards in the cluster.", |r| number(r.consensus.members.len() as u64)),
    gauge("pinfold_members_silent", "Boards this one cannot reach.", |r| {
        number(r.consensus.members.iter().filter(|member| !member.connected).count() as u64)
    }),
    timing(
        "pinfold_commit_seconds",
        "Time from a change on this board until a majority has it.",
        &meter::COMMITS,
    ),
    timing(
        "pinfold_log_flush_seconds",
        "Time of durable log writes: how fast this board's disk is.",
        &meter::LOG_FLUSHES,
    ),
    gauge("pinfold_files", "Files in the file tree.", |r| number(r.tree.as_ref()?.files)),
    gauge("pinfold_files_bytes", "Their size, in one copy.", |r| number(r.tree.as_ref()?.bytes)),
    gauge(
        "pinfold_removed_bytes",
        "Size of the removed files and older versions that can still be restored.",
        |r| number(r.tree.as_ref()?.removed_bytes),
    ),
    gauge("pinfold_pins_lost", "Pins that no reachable board holds. Reported by the leader only.", |r| {
        number(r.slow.as_ref()?.content.as_ref()?.lost.count)
    }),
    gauge("pinfold_pins_awaited", "Pins that no board holds yet. Reported by the leader only.", |r| {
        number(r.slow.as_ref()?.content.as_ref()?.awaited.count)
    }),
    gauge("pinfold_pins_never_fetched", "Awaited pins that no board could fetch. Reported by the leader only.", |r| {
        number(r.slow.as_ref()?.content.as_ref()?.never_fetched_count())
    }),
    gauge(
        "pinfold_pins_short",
        "Pins with too few copies, not counting those being copied. Reported by the leader only.",
        |r| number(r.slow.as_ref()?.content.as_ref()?.short.count),
    ),
    gauge(
        "pinfold_pins_copying",
        "Pins whose missing copies are being made. Reported by the leader only.",
        |r| number(r.slow.as_ref()?.content.as_ref()?.copying.count),
    ),
gauge("pinfold_backup_last_good_seconds", "When the last good scheduled backup started, in seconds since 1970; 0 if there is none. Only with a schedule.",
|r| number(r.backup.as_ref()?.last_good.as_ref().map_or(0, |good| good.started.secs.unsigned_abs()))),
gauge("pinfold_backup_failed", "1 if the last scheduled backup failed. Only with a schedule.", |r| one(r.backup.as_ref()?.failure.is_some())),
gauge("pinfold_backup_free_bytes", "Free space on the backup disk after the last good backup.", |r| number(r.backup.as_ref()?.last_good.as_ref()?.free_bytes)),
gauge("pinfold_backup_damaged_archives", "Damaged archives that the last good backup found.", |r| number(r.backup.as_ref()?.last_good.as_ref()?.damaged)),
    gauge(
        "pinfold_backup_damaged_backups",
        "Kept backups that the last scheduled run found damaged. Only with a schedule.",
        |r| {
            let findings = r.backup.as_ref().and(r.backup_findings.as_ref())?;
            number(findings.flagged.iter().filter(|backup| backup.damaged).count() as u64)
        },
    ),
    gauge(
        "pinfold_scrub_finished_seconds",
        "When this board last finished a scrub, in seconds since 1970; 0 if it never has.",
        |r| number(scrub(r)?.finished.map_or(0, |finished| finished.secs.unsigned_abs())),
    ),
    grows(
        "pinfold_blocks_damaged_total",
        "Blocks found damaged since this board's store was created.",
        |r| number(scrub(r)?.damaged),
    ),
    grows(
        "pinfold_blocks_repaired_total",
        "Damaged or missing blocks that this board has stored again.",
        |r| number(scrub(r)?.repaired),
    ),
    gauge("pinfold_blocks_unrepaired", "Damaged or missing blocks that this board still lacks.", |r| {
        number(scrub(r)?.unrepaired)
    }),
    gauge(
        "pinfold_disk_failing",
        "1 while this board keeps finding damage: check its cable, or replace its card or disk.",
        |r| one(scrub(r)?.failing),
    ),
    gauge("pinfold_store_bytes", "Bytes of content on this board.", |r| number(r.store?.repo_size)),
    gauge("pinfold_store_limit_bytes", "Space that content may use on this board, in bytes.", |r| {
        number(r.store?.storage_max).filter(|limit| *limit > 0.0)
    }),
    gauge(
        "pinfold_store_full_in_seconds",
        "Time until this board is full, if its content has been growing.",
        |r| number(r.vitals.full_in_days? * 86_400),
    ),
    gauge(
        "pinfold_disk_size_bytes",
        "Size of the file system with the embedded node's blocks.",
        |r| number(r.vitals.disk?.total),
    ),
    gauge(
        "pinfold_disk_free_bytes",
        "Free space on that file system.",
        |r| number(r.vitals.disk?.free),
    ),
    gauge(
        "pinfold_uptime_seconds",
        "Time since the machine started.",
        |r| number(r.vitals.uptime_seconds?),
    ),
    gauge(
        "pinfold_temperature_celsius",
        "Temperature of the processor, if it has a sensor.",
        |r| r.vitals.temperature_celsius,
    ),
    gauge(
        "pinfold_under_voltage",
        "1 if this Raspberry Pi has had under-voltage within the last day.",
        |r| one(r.vitals.under_voltage?),
    ),
    grows(
        "pinfold_network_received_bytes_total",
        "Bytes that the whole machine has received.",
        |r| number(r.vitals.traffic?.received),
    ),
    grows(
        "pinfold_network_sent_bytes_total",
        "Bytes that the whole machine has sent.",
        |r| number(r.vitals.traffic?.sent),
    ),
    per_job(
        "pinfold_job_progress_ratio",
        "Progress of a running job, by kind: copying, scrub, collection, backup or restore.",
        |job| Some(number(job.done)? / number(job.total)?).filter(|ratio| ratio.is_finite()),
    ),
    per_job(
        "pinfold_job_remaining_seconds",
        "Estimated time left for that job, or for its current step.",
        |job| number(job.seconds_left?),
    ),
    grows("pinfold_bitswap_received_bytes_total", "Bytes of blocks received from other IPFS nodes.", |r| {
        number(r.bitswap?.bytes_received)
    }),
    grows("pinfold_bitswap_sent_bytes_total", "Bytes of blocks sent to other IPFS nodes.", |r| {
        number(r.bitswap?.bytes_sent)
    }),
    gauge("pinfold_bitswap_wants", "Blocks this board's IPFS node is looking for.", |r| {
        number(r.bitswap?.wants as u64)
    }),
    gauge("pinfold_bitswap_peers", "IPFS nodes that can be asked for blocks.", |r| {
        number(r.bitswap?.peers as u64)
    }),
    gauge("process_resident_memory_bytes", "Memory used by the process.", |r| number(r.process?.memory)),
    grows("process_cpu_seconds_total", "CPU time used by the process.", |r| Some(r.process?.seconds)),
    gauge("process_start_time_seconds", "Start time of the process, in seconds since 1970.", |r| {
        number(r.process?.started)
    }),
];

/// Renders the table for the documentation.
#[must_use]
pub fn documentation() -> String {
    let mut page = String::from("| metric | type | meaning |\n|---|---|---|\n");
    for metric in TABLE {
        page.push_str(&format!("| `{}` | {} | {} |\n", metric.name, metric.kind.name(), metric.help));
    }
    page
}
