//! The running daemon: whether there is one, and what it says of its cluster.

use super::{content, logins, quoted, Finding};
use pinfold_base::advice::{command, elsewhere, own, service_log, service_stop};
use pinfold_base::clock::Timestamp;
use pinfold_base::durable::FileLock;
use pinfold_base::error::Kind;
use pinfold_base::log::plain;
use pinfold_base::text::counted;
use pinfold_client::own::OwnApi;
use pinfold_config::{Config, PeerFolder};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::time::Duration;

/// How long the daemon may take for one answer: it may wait for dead members itself.
const REPLY_TIMEOUT: Duration = Duration::from_secs(20);
/// Clocks further apart than this make expiry times and certificates differ between boards, seconds.
const MAX_CLOCK_SKEW: i64 = 30;

/// The process that holds the folder.
pub(super) struct RunningDaemon {
    pub(super) pid: u32,
    /// What it is: `daemon`, `state export`.
    pub(super) what: String,
}

pub(super) struct DaemonReport {
    /// Each member's error by peer id; empty if the member answers.
    pub(super) members: BTreeMap<String, String>,
    /// Members' names, by peer id.
    pub(super) names: BTreeMap<String, String>,
    /// The id of the daemon's IPFS node, or its error.
    pub(super) ipfs: Result<String, String>,
    /// Its block store is still being opened, so its node neither answers nor listens.
    pub(super) is_opening: bool,
    /// It reaches another cluster with its secret.
    pub(super) is_split: bool,
}

impl DaemonReport {
    /// A member's name, or its id if that name is not unique.
    pub(super) fn name<'a>(&'a self, id: &'a str) -> &'a str {
        let is_unique = |name: &&String| {
            !name.is_empty() && self.names.values().filter(|other| other == name).count() == 1
        };
        self.names.get(id).filter(is_unique).map_or(id, String::as_str)
    }
}

/// Who holds the folder's lock, without touching it: taking it even for a moment could make a daemon fail to
/// start.
pub(super) fn running(folder: &PeerFolder) -> Option<RunningDaemon> {
    let file = File::open(folder.lock_file()).ok()?;
    let text = std::io::read_to_string(&file).ok()?;
    let (pid, what) = text.split_once(' ')?;
    let pid: u32 = pid.parse().ok()?;
    let held = FileLock::is_advertised(&file) || is_listed(pid, &file);
    held.then(|| RunningDaemon { pid, what: what.chars().filter(|c| !c.is_control()).collect() })
}

/// Whether the kernel lists this process as the holder of a lock on the file. Releases up to 0.22.0 do not
/// advertise their lock, and some file systems cannot.
fn is_listed(pid: u32, file: &File) -> bool {
    let Ok(metadata) = file.metadata() else { return false };
    // The kernel skips a line when another lock is released while the list is being read.
    let mut lists = (0..3).map_while(|_| std::fs::read_to_string("/proc/locks").ok());
    lists.any(|locks| locks.lines().any(|line| is_lock(line, pid, metadata.ino())))
}

/// `1: FLOCK  ADVISORY  WRITE 4711 fe:00:10084544 0 EOF`
fn is_lock(line: &str, pid: u32, inode: u64) -> bool {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let [_, "FLOCK", _, _, by, file, ..] = fields[..] else { return false };
    // The device is left out: some filesystems show another one there than to stat.
    by.parse() == Ok(pid) && file.rsplit(':').next().and_then(|n| n.parse().ok()) == Some(inode)
}

pub(super) fn check(
    folder: &PeerFolder,
    config: &Config,
    running: Option<&RunningDaemon>,
    findings: &mut Vec<Finding>,
) -> Option<DaemonReport> {
    let Some(running) = running else {
        findings.push(Finding::ok("daemon", "it is not running; everything was checked without it"));
        return None;
    };
    if !["daemon", "up", "join"].contains(&running.what.as_str()) {
        let what = format!("process {} ({}) is using the folder", running.pid, running.what);
        findings.push(Finding::ok("daemon", what));
        return None;
    }
    let process = format!("process {} ({})", running.pid, running.what);
    if config.restapi.is_none() {
        findings.push(Finding::ok("daemon", format!("it runs as {process}, without a REST API to ask")));
        return None;
    }
    let id = OwnApi::of(folder, config, REPLY_TIMEOUT).and_then(|api| api.get("/id").map(|id| (api, id)));
    let (api, id) = match id {
        Ok(asked) => asked,
        Err(error) => {
            let what = format!("it runs as {process}, but its API does not answer: {error}");
            let fix = match error.kind() {
                Kind::Unavailable => {
                    format!("see its log: {}; then: kill {}", service_log(), running.pid)
                }
                // A changed password works after the next start only.
                _ => format!(
                    "stop it (kill {}) and start it again, if {} was changed since",
                    running.pid,
                    quoted(&folder.service_json())
                ),
            };
            findings.push(Finding::fail("daemon", what, fix));
            return None;
        }
    };
    let version = id["version"].as_str().unwrap_or("");
    if version == pinfold_base::VERSION {
        findings.push(Finding::ok("daemon", format!("it runs as {process}")));
    } else {
        findings.push(Finding::warn(
            "daemon",
            format!("it runs as {process} with version {version}, but this is {}", pinfold_base::VERSION),
            format!("stop it (kill {}) and start it again", running.pid),
        ));
    }
    let recover = format!(
        "stop this peer (kill {}, or {}), then: {}",
        running.pid,
        service_stop(),
        command(folder.path(), "state recover")
    );
    let moved = format!(
        "if they run and have got new addresses (from another router, say), tell this peer one of them: {}, and start it again",
        command(folder.path(), "config set cluster.peer_addresses=/ip4/ADDRESS/tcp/9096/p2p/PEER-ID")
    );
    let mut report = DaemonReport {
        ipfs: ipfs(&id),
        is_opening: false,
        is_split: false,
        members: BTreeMap::new(),
        names: BTreeMap::new(),
    };
    let removable = match consensus(&api, (&moved, &recover), &mut report, findings) {
        true => Ok(command(folder.path(), "peers rm")),
        false => Err(recover),
    };
    members(&api, &removable, &mut report, findings);
    clocks(&api, findings);
    logins::check(&api, config, findings);
    super::public::check(&api, config, findings);
    let stores = content::check(folder, config, findings).unwrap_or_default().stores;
    report.is_opening = stores.iter().any(|store| store.opening && id["id"] == store.peer);
    Some(report)
}

fn ipfs(id: &Value) -> Result<String, String> {
    match id["ipfs"]["error"].as_str().unwrap_or("") {
        "" => Ok(id["ipfs"]["id"].as_str().unwrap_or("").to_owned()),
        error => Err(error.to_owned()),
    }
}

/// Checks that there is a leader. Returns false if a majority of the voters is known to be unreachable.
fn consensus(
    api: &OwnApi,
    (moved, recover): (&str, &str),
    report: &mut DaemonReport,
    findings: &mut Vec<Finding>,
) -> bool {
    let Ok(health) = api.get("/health/consensus") else { return true };
    let members = health["members"].as_array().map_or(&[][..], Vec::as_slice);
    for member in members {
        let (name, why) = (member["peername"].as_str(), member["undelivered"].as_str());
        report.names.extend(
            member["peer"].as_str().zip(name).map(|(id, name)| (id.to_owned(), plain(name).into_owned())),
        );
        if let (Some(name), Some(why)) = (name, why) {
            findings.push(Finding::warn(
                "alerts",
                format!("{name} cannot deliver alerts: {why}"),
                elsewhere("fix that there, and test it with `pinfold notify`"),
            ));
        }
    }
    for split in health["splits"].as_array().into_iter().flatten() {
        let [what, remedy] =
            ["what", "remedy"].map(|field| plain(split[field].as_str().unwrap_or("")).into_owned());
        findings.push(Finding::warn("split", what, remedy));
        report.is_split = true;
    }
    if health["witness_has_key"] == true {
        findings.push(Finding::warn(
            "upgrade",
            "a witness has held content or joined before this cluster ran 0.6, and can still read all content",
            own("change-secret"),
        ));
    }
    if let Some(leader) = health["leader"].as_str() {
        findings.push(Finding::ok(
            "cluster",
            format!("{}, led by {}", counted(members.len(), "member"), report.name(leader)),
        ));
        return true;
    }
    let voters: Vec<&Value> = members.iter().filter(|m| m["votes"] == true).collect();
    let silent: Vec<String> = voters.iter().filter(|m| m["connected"] == false).map(|m| silence(m)).collect();
    let (there, needed) = (voters.len() - silent.len(), voters.len() / 2 + 1);
    let what = format!(
        "no leader: {there} of {} voters answer but {needed} must, so nothing can be pinned",
        voters.len()
    );
    if there >= needed {
        let fix = format!(
            "wait a moment while they elect one; if that does not end, see the log: {}",
            service_log()
        );
        findings.push(Finding::fail("cluster", what, fix));
        return true;
    }
    let fix = format!("start them again; {moved}; only if they are gone for good, {recover}");
    findings.push(Finding::fail("cluster", format!("{what}; missing: {}", silent.join(", ")), fix));
    false
}

/// Who does not answer, and since when.
fn silence(member: &Value) -> String {
    let name = match member["peername"].as_str().unwrap_or("") {
        "" => member["peer"].as_str().unwrap_or("a member"),
        name => name,
    };
    let since = member["silent_since"].as_str().and_then(|at| Timestamp::parse(at).ok());
    match since {
        Some(since) => format!("{name} (silent since {} UTC)", since.plain()),
        None => format!("{name} (silent since the daemon started)"),
    }
}

/// Checks which members answer. `removable` is the command that removes a dead member or, without a majority,
/// the advice to recover.
fn members(
    api: &OwnApi,
    removable: &Result<String, String>,
    report: &mut DaemonReport,
    findings: &mut Vec<Finding>,
) {
    let Ok(answer) = api.get("/peers") else { return };
    let one = std::slice::from_ref(&answer);
    let peers = answer.as_array().map_or(one, Vec::as_slice);
    findings.extend(newer(peers));
    for peer in peers {
        let id = peer["id"].as_str().unwrap_or("").to_owned();
        let error = peer["error"].as_str().unwrap_or("").to_owned();
        if !error.is_empty() {
            let fix = match removable {
                Ok(remove) => format!("start it there, or, if it is gone for good: {remove} {id}"),
                Err(recover) => format!(
                    "start it there; without a majority it cannot be removed, so if it is gone for good, {recover}"
                ),
            };
            findings.push(Finding::fail(
                "peers",
                format!("{} does not answer the daemon: {error}", report.name(&id)),
                fix,
            ));
        }
        report.members.insert(id, error);
    }
}

/// Warns if another board runs a newer release, whose fixes this one lacks.
fn newer(peers: &[Value]) -> Option<Finding> {
    let known = |peer: &&Value| number(peer["version"].as_str().unwrap_or_default());
    let newest = peers.iter().max_by_key(known)?;
    let version =
        newest["version"].as_str().filter(|version| number(version) > number(pinfold_base::VERSION))?;
    let who = newest["peername"].as_str().unwrap_or("another board");
    Some(Finding::warn(
        "version",
        format!("{who} runs pinfold {version}, and this board {}", pinfold_base::VERSION),
        "upgrade this board, too: newer releases may fix security holes (see CHANGELOG.md)",
    ))
}

/// Parses a version such as `0.4.1`. An invalid one gives `None`, which sorts first.
fn number(version: &str) -> Option<[u32; 3]> {
    let plain = version.split(['-', '+']).next()?;
    let parts: Vec<u32> = plain.split('.').map(|part| part.parse().ok()).collect::<Option<_>>()?;
    parts.try_into().ok()
}

fn clocks(api: &OwnApi, findings: &mut Vec<Finding>) {
    // An older daemon has no such route.
    let Ok(answer) = api.get("/health/clocks") else { return };
    let mut compared = 0;
    for member in answer.as_array().into_iter().flatten() {
        let Some(ahead) = member["ahead_ms"].as_i64().map(|ms| ms / 1000) else { continue };
        compared += 1;
        if ahead.abs() > MAX_CLOCK_SKEW {
            let who = member["peername"].as_str().unwrap_or("a member");
            findings.push(Finding::warn(
                "clock",
                format!("{who} is {} {} this machine", span(ahead.unsigned_abs()), if ahead > 0 { "ahead of" } else { "behind" }),
                "on the board with the wrong clock: timedatectl set-ntp true    (without Internet: date -u -s \
                 '2026-01-31 12:00:00')",
            ));
        }
    }
    if compared > 0 && !findings.iter().any(|f| f.check == "clock" && !f.fix.is_empty()) {
        findings.push(Finding::ok(
            "clock",
            format!("it agrees with the time on {}", counted(compared, "other member")),
        ));
    }
}

/// Formats seconds in a suitable unit.
fn span(secs: u64) -> String {
    let (unit, name) = match secs {
        0..120 => (1, "seconds"),
        120..7_200 => (60, "minutes"),
        7_200..172_800 => (3_600, "hours"),
        _ => (86_400, "days"),
    };
    format!("{} {name}", (secs + unit / 2) / unit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_upgraded_neighbour_is_told() {
        let peers = |versions: &[&str]| -> Vec<Value> {
            versions.iter().map(|v| serde_json::json!({"peername": "attic", "version": v})).collect()
        };
        assert!(newer(&peers(&[pinfold_base::VERSION, "0.2.9", "", "x"])).is_none());
        let found = newer(&peers(&["0.2.0", "99.10.0", "99.9.0-rc1"])).expect("a newer one");
        assert!(found.what.contains("attic runs pinfold 99.10.0"), "{found:?}");
        assert!(newer(&[]).is_none());
    }

    #[test]
    fn a_held_lock_is_recognised_without_taking_it() {
        let dir = tempfile::tempdir().expect("dir");
        let folder = PeerFolder::new(dir.path());
        assert!(running(&folder).is_none(), "no file");
        let lock = folder.lock("daemon").expect("lock");
        let found = running(&folder).expect("held");
        assert_eq!((found.pid, found.what.as_str()), (std::process::id(), "daemon"));
        let file = File::open(folder.lock_file()).expect("the lock file");
        assert!(FileLock::is_advertised(&file), "for a sandbox without /proc/locks");
        drop(lock);
        assert!(running(&folder).is_none(), "given back");
        std::fs::write(folder.lock_file(), format!("{} up", std::process::id())).expect("written");
        assert!(running(&folder).is_none(), "left by a killed daemon, whose id is in use again");
        let _lock = FileLock::take(&file).expect("free");
        assert!(running(&folder).is_some(), "held by an earlier release");
        let line = "1: FLOCK  ADVISORY  WRITE 4711 fe:00:10084544 0 EOF";
        assert!(is_lock(line, 4711, 10_084_544));
        assert!(!is_lock(line, 4712, 10_084_544) && !is_lock(line, 4711, 1) && !is_lock("", 0, 0));
    }

    #[test]
    fn spans_are_told_in_their_unit() {
        assert_eq!(span(31), "31 seconds");
        assert_eq!(span(3_600), "60 minutes");
        assert_eq!(span(365 * 86_400 - 3), "365 days");
    }
}
