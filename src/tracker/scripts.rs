//! Golden scripts of the tracker's plan and queue: `scripts/*`.

use crate::plan::{correct, covers, decide, settled_status, Action, AttemptOutcome, TrackerRecord};
use crate::queue::{EnqueueResult, Job, JobOutcome, JobQueue, Op, QueueLimits, StallAction, MAX_QUEUED};
use cid::Cid;
use goldenscript::{Command, Runner};
use libp2p::PeerId;
use pinfold_base::clock::Timestamp;
use pinfold_ipfs::IpfsPin;
use pinfold_state::{Pin, PinMode};
use std::collections::BTreeMap;
use std::error::Error;

/// Two workers for pins, one for unpins.
const LIMITS: QueueLimits = QueueLimits { pins: 2, unpins: 1, queued: MAX_QUEUED };

/// Commands: `pin a [here=no] [mode=direct]`, `unpin a`, `plan a`, `offer a [unpin] [priority] [attempt=2]`,
/// `take`, `done a`, `fail a text`, `stall a`, `moves a`, `missing a`, `cut a` (abandons its call),
/// `look [has=recursive]` (rechecks a settling job), `needs a [has=recursive]` (whether IPFS must be asked to
/// pin), `ipfs a [has=recursive]` (what a comparison would correct), `due`, `restart` (loses the queue, not
/// the records), `after 10s`, `status`.
struct Script {
    me: PeerId,
    pins: BTreeMap<String, Pin>,
    records: BTreeMap<String, TrackerRecord>,
    queue: JobQueue,
    now: u64,
    running: BTreeMap<String, Job>,
}

impl Default for Script {
    fn default() -> Self {
        Script {
            me: PeerId::random(),
            pins: BTreeMap::new(),
            records: BTreeMap::new(),
            queue: JobQueue::new(LIMITS),
            now: 0,
            running: BTreeMap::new(),
        }
    }
}

fn cid(name: &str) -> Cid {
    let hash = multihash::Multihash::wrap(0x00, name.as_bytes()).expect("short");
    Cid::new_v1(0x55, hash)
}

fn name(key: &[u8]) -> String {
    let cid = Cid::try_from(key).expect("a cid");
    String::from_utf8_lossy(cid.hash().digest()).into_owned()
}

impl Script {
    fn name_arg(command: &Command) -> Result<String, Box<dyn Error>> {
        Ok(command.consume_args().next_pos().ok_or("needs a name")?.value.clone())
    }

    fn finish(&mut self, wanted: &str, result: Result<(), String>) -> String {
        let Some(job) = self.running.remove(wanted) else { return "not running".into() };
        if !self.queue.is_current(&job) {
            return "outdated: nothing is written".into();
        }
        let record = match (job.op, &result) {
            (Op::Pin, Ok(())) => {
                let mode = self.pins.get(wanted).map_or(PinMode::Recursive, |p| p.mode);
                Some(TrackerRecord::pinned(mode, Timestamp::ZERO))
            }
            (Op::Unpin, Ok(())) => None,
            (op, Err(text)) => {
                let achieved =
                    if op == Op::Pin { AttemptOutcome::PinFailed } else { AttemptOutcome::UnpinFailed };
                Some(TrackerRecord::failed(achieved, Timestamp::ZERO, job.attempt, text))
            }
        };
        let end = match result {
            Ok(()) => self.queue.settle(&job, self.now),
            Err(_) => JobOutcome::Done,
        };
        match record {
            Some(record) => self.records.insert(wanted.into(), record),
            None if end == JobOutcome::Done => self.records.remove(wanted),
            // Kept until it is certain that nothing is left to unpin.
            None => None,
        };
        if let JobOutcome::Settles(at) = end {
            return format!("looked at again in {}ms", at - self.now);
        }
        match result {
            Ok(()) => String::new(),
            Err(_) if !self.queue.finish(&job) => "outdated".into(),
            Err(_) => match self.queue.retry_later(job.key.clone(), job.attempt, self.now) {
                Some(at) => format!("again in {}s", (at - self.now) / 1000),
                None => "left to the periodic recover".into(),
            },
        }
    }
}

/// `has=recursive`, `has=direct`, or nothing.
fn has(value: Option<&str>) -> IpfsPin {
    match value {
        Some("recursive") => IpfsPin::Recursive,
        Some("direct") => IpfsPin::Direct,
        _ => IpfsPin::Unpinned,
    }
}

impl Script {
    /// Rechecks the next due settling job against the pin `state` in IPFS.
    fn recheck(&mut self, state: IpfsPin) -> String {
        let Some(job) = self.queue.next_recheck(self.now) else { return "nothing is due".into() };
        let name = name(&job.key);
        let as_it_was_left = match job.op {
            Op::Pin => self.pins.get(&name).is_some_and(|p| covers(state, p.mode, self.records.get(&name))),
            Op::Unpin => state == IpfsPin::Unpinned,
        };
        if !as_it_was_left {
            self.queue.offer(job.key, job.op, false, 1, self.now);
            return format!("{name}: {:?} once more", job.op);
        }
        match self.queue.settle(&job, self.now) {
            JobOutcome::Settles(at) => format!("{name}: looked at again in {}ms", at - self.now),
            _ => {
                if job.op == Op::Unpin {
                    self.records.remove(&name);
                }
                format!("{name}: certain")
            }
        }
    }
}

impl Runner for Script {
    fn run(&mut self, command: &Command) -> Result<String, Box<dyn Error>> {
        let mut args = command.consume_args();
        Ok(match command.name.as_str() {
            "pin" => {
                let name = args.next_pos().ok_or("needs a name")?.value.clone();
                let mut pin = Pin::new(cid(&name), Timestamp::ZERO);
                if args.lookup("here").is_some_and(|a| a.value == "no") {
                    (pin.replication_min, pin.replication_max) = (1, 1);
                    pin.allocations = vec![PeerId::random()];
                }
                if args.lookup("mode").is_some_and(|a| a.value == "direct") {
                    pin.mode = PinMode::Direct;
                }
                args.reject_rest()?;
                self.pins.insert(name, pin);
                String::new()
            }
            "unpin" => {
                self.pins.remove(&Self::name_arg(command)?);
                String::new()
            }
            "plan" => {
                let name = Self::name_arg(command)?;
                match decide(self.pins.get(&name), &self.me, self.records.get(&name)) {
                    Action::Nothing => "nothing".into(),
                    Action::Pin => "pin".into(),
                    Action::Unpin => "unpin".into(),
                }
            }
            "offer" => {
                let name = args.next_pos().ok_or("needs a name")?.value.clone();
                let words: Vec<String> = args.rest_pos().iter().map(|a| a.value.clone()).collect();
                let attempt = args.lookup_parse("attempt")?.unwrap_or(1);
                let op = if words.iter().any(|w| w == "unpin") { Op::Unpin } else { Op::Pin };
                let priority = words.iter().any(|w| w == "priority");
                match self.queue.offer(cid(&name).to_bytes(), op, priority, attempt, self.now) {
                    EnqueueResult::Queued => String::new(),
                    EnqueueResult::Full => "full".into(),
                }
            }
            "take" => match self.queue.take(self.now) {
                Some(job) => {
                    let text = format!("{:?} {} attempt {}", job.op, name(&job.key), job.attempt);
                    self.running.insert(name(&job.key), job);
                    text
                }
                None => "no job, or no free worker".into(),
            },
            "done" => self.finish(&Self::name_arg(command)?, Ok(())),
            "fail" => {
                let name = args.next_pos().ok_or("needs a name")?.value.clone();
                let text = args.next_pos().map(|a| a.value.clone()).unwrap_or_default();
                self.finish(&name, Err(text))
            }
            "stall" | "moves" => {
                let name = args.next_pos().ok_or("needs a name")?.value.clone();
                let Some(job) = self.running.get(&name).cloned() else { return Ok("not running".into()) };
                if command.name == "moves" {
                    self.queue.moves(&job);
                    return Ok(String::new());
                }
                match self.queue.stall(&job, self.now) {
                    StallAction::Stays => "stays".into(),
                    StallAction::Parked => "parked".into(),
                    StallAction::InsteadOf(job) => {
                        let other = self::name(&job.key);
                        self.running.insert(other.clone(), job);
                        format!(
                            "parked instead of {other}: {}",
                            self.finish(&other, Err("will be retried soon".into()))
                        )
                    }
                }
            }
            "missing" => {
                let name = Self::name_arg(command)?;
                self.records
                    .insert(name, TrackerRecord::failed(AttemptOutcome::Missing, Timestamp::ZERO, 0, ""));
                String::new()
            }
            "ipfs" => {
                let name = args.next_pos().ok_or("needs a name")?.value.clone();
                let state = has(args.lookup("has").map(|a| a.value.as_str()));
                match correct(self.pins.get(&name), &self.me, self.records.get(&name), state) {
                    None => "as it should be, or not ours".into(),
                    Some(correction) => format!("{correction:?}"),
                }
            }
            "cut" => {
                self.queue.give_up(&cid(&Self::name_arg(command)?).to_bytes(), self.now);
                String::new()
            }
            "look" => self.recheck(has(args.lookup("has").map(|a| a.value.as_str()))),
            "needs" => {
                let name = args.next_pos().ok_or("needs a name")?.value.clone();
                let state = has(args.lookup("has").map(|a| a.value.as_str()));
                let mode = self.pins.get(&name).ok_or("not pinned")?.mode;
                match covers(state, mode, self.records.get(&name)) {
                    true => "nothing".into(),
                    false => "a pin".into(),
                }
            }
            "after" => {
                let wait = pinfold_base::input::value::duration(&Self::name_arg(command)?)?;
                self.now += wait.as_millis() as u64;
                String::new()
            }
            "due" => {
                let mut due = Vec::new();
                while let Some(key) = self.queue.due(self.now) {
                    due.push(name(&key));
                }
                if due.is_empty() {
                    "none".into()
                } else {
                    due.join(" ")
                }
            }
            "restart" => {
                self.queue = JobQueue::new(LIMITS);
                self.running.clear();
                String::new()
            }
            "status" => {
                let mut names: Vec<&String> = self.pins.keys().chain(self.records.keys()).collect();
                names.sort();
                names.dedup();
                let line = |n: &&String| {
                    let (pin, record) = (self.pins.get(*n), self.records.get(*n));
                    let settled = settled_status(pin, &self.me, record);
                    let queued = self.queue.get(&cid(n).to_bytes()).map(|p| {
                        format!(
                            " ({:?} {}{})",
                            p.op,
                            match (p.running, p.parked) {
                                _ if p.settling => "settles",
                                (true, true) => "is parked",
                                (true, false) => "runs",
                                (false, _) => "waits",
                            },
                            if p.priority { ", priority" } else { "" }
                        )
                    });
                    let error = record.map(|r| r.error.as_str()).filter(|e| !e.is_empty());
                    let error = error.map(|e| format!(" \"{e}\"")).unwrap_or_default();
                    format!("{n}: {settled}{error}{}", queued.unwrap_or_default())
                };
                names.iter().map(line).collect::<Vec<_>>().join("\n")
            }
            other => return Err(format!("no command {other}").into()),
        })
    }
}

#[test]
fn scripts() {
    for script in std::fs::read_dir("scripts").expect("scripts") {
        let path = script.expect("entry").path();
        eprintln!("{}", path.display());
        goldenscript::run(&mut Script::default(), path).expect("script");
    }
}
