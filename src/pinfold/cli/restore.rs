//! `restore`: a backup back into a running cluster.
//!
//! Each archive is pinned as it arrives, with the copies that its line of the list asks for. The file tree follows, then the
//! accounts. What the cluster has stays as it is, so a restore that broke off is simply repeated. Pins whose content the backup
//! lacks are made too, because a board may have it. It must never exit 0 while something that the backup holds is not back.

mod accounts;
mod sending;

use super::backup::list::{key, pins, List};
use super::backup::manifest::Manifest;
use super::backup::reading::{self, Saved, Visitor};
use super::backup::tell_left_out;
use super::client::Client;
use super::commands;
use super::ctl::Ctl;
use super::failure::{Failure, Outcome};
use super::import;
use super::output::Encoding;
use super::progress::{Progress, Unit};
use super::text::plain;
use accounts::Permission;
use cid::Cid;
use hyper::Method;
use pinfold_base::advice::{here, quoted};
use pinfold_base::error::{Context as _, Error};
use pinfold_base::types::GlobalPinInfo;
use pinfold_cluster::backup::{Extra, LeftOut};
use pinfold_cluster::{Imported, Refused};
use pinfold_tracker::Status;
use sending::{Rules, Sender, Sent};
use serde::Serialize;
use serde_json::{json, Value};
use std::collections::HashSet;
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek as _, Write as _};
use std::time::{Duration, Instant};

/// Longest answer with nothing but counts.
const MAX_ANSWER: u64 = 64 << 10;
/// How long further copies are waited for while none is finished.
const PATIENCE: Duration = Duration::from_secs(30);
/// Between two looks at them, at least.
const LOOK: Duration = Duration::from_millis(100);

/// The result, as `--enc json` prints it.
#[derive(Default, Serialize)]
struct Report {
    #[serde(flatten)]
    pins: Imported,
    /// Pins whose content is back.
    content: u64,
    /// Pins whose content is not, although the backup should have it. Standard error names each.
    without_content: u64,
    /// Pins of which a board could not make its copy. Standard error names each.
    short_of_copies: u64,
    /// Files and folders that were added.
    entries: u64,
    /// Whether accounts were restored.
    accounts: bool,
    /// Whatever else is not back.
    missing: Vec<String>,
    notes: Vec<String>,
    /// What the backup never had.
    left_out: Vec<LeftOut>,
}

impl Report {
    fn is_complete(&self) -> bool {
        self.pins.refused + self.without_content + self.short_of_copies == 0 && self.missing.is_empty()
    }
}

struct Restoring<'a> {
    sender: Sender<'a>,
    permission: Permission,
    rules: Rules,
    /// The keys of pins that only links keep, if those are not restored.
    unwanted: HashSet<u64>,
}

/// Runs `restore`.
///
/// # Errors
/// There is no backup, or one that was cut off; the API is gone; [`Failure::Found`] when something of it is not back.
pub fn run(ctl: &mut Ctl<'_>, args: &commands::Restore) -> Outcome {
    let client = ctl.client;
    let permission = Permission::find(client, args)?;
    let mut restoring = Restoring {
        sender: Sender::new(client, Progress::start("restoring", Unit::Bytes, 0)),
        permission,
        rules: Rules { provisional: true, ..Rules::default() },
        unwanted: HashSet::new(),
    };
    let saved = reading::read(&args.from, &mut restoring)?;
    let mut report = Report { missing: saved.problems.clone(), ..Report::default() };
    let sent = restoring.finish(&saved, &mut report)?;
    writeln!(io::stderr(), "the content of {} pins is back", report.content)?;
    if saved.list.count() == 0 {
        writeln!(io::stderr(), "there is no pin in the backup")?;
    } else if ctl.out.encoding == Encoding::Text {
        ctl.out.text(&import::text(&report.pins))?;
        ctl.out.flush()?;
    }
    restore_tree(client, &saved, permission.is_granted, &mut report)?;
    if !has_requests(&saved) {
        convert_names(client, &saved.list, &sent.stored, &mut report)?;
    }
    permission.restore(client, &saved, sent.total.unmarked, &mut report)?;
    // Pins without content would hold up the boards' queues.
    if saved.has_content() && report.without_content == 0 {
        wait_for_copies(client, &sent.stored, &mut report)?;
    }
    report.left_out = saved.manifest.as_ref().map(Manifest::left_out).unwrap_or_default();
    tell_left_out(&report.left_out)?;
    for note in &report.notes {
        writeln!(io::stderr(), "{}", plain(note))?;
    }
    for missing in &report.missing {
        writeln!(io::stderr(), "not restored: {}", plain(missing))?;
    }
    if ctl.out.encoding == Encoding::Json {
        ctl.out.json(&json!(report))?;
    }
    report.is_complete().then_some(()).ok_or(Failure::Found)
}

impl Visitor for Restoring<'_> {
    fn begin(&mut self, saved: &Saved) -> Outcome {
        if let Some(list) = saved.lone_list.as_ref().filter(|_| saved.manifest.is_none()) {
            return Err(Failure::Local(Error::not_found(here(format!(
                "the backup has lists of pins and no files; to pin what the list names and fetch it from other boards: `pinfold \
                 pin import {}`",
                quoted(list)
            )))));
        }
        let requests = has_requests(saved);
        self.rules = Rules { provisional: false, marks: self.permission.is_granted, requests };
        let Some(mut entries) = saved.entries.as_ref().filter(|_| !self.permission.restores_links()) else {
            return Ok(());
        };
        entries.rewind().context("reading the backup")?;
        for extra in serde_json::Deserializer::from_reader(BufReader::new(entries)).into_iter() {
            let extra = extra.map_err(|e| Error::invalid(format!("invalid entry in the backup: {e}")))?;
            if let Extra::OnlyLinked(cid) = extra {
                self.unwanted.insert(key(&cid.0));
            }
        }
        Ok(())
    }

    fn archive(&mut self, list: Option<&List>, cid: Cid, archive: &mut dyn Read) -> Outcome {
        if self.unwanted.contains(&key(&cid)) || self.sender.sent.stored.contains(&key(&cid)) {
            return Ok(());
        }
        let line = match list {
            Some(list) => list.line(&cid)?,
            None => json!({ "cid": cid.to_string() }).to_string().into_bytes(),
        };
        self.sender.push(self.rules, cid, line, Some(archive))
    }
}

impl Restoring<'_> {
    /// Sends the lines that have not gone with an archive, and names the pins that lack their content.
    fn finish(self, saved: &Saved, report: &mut Report) -> Outcome<Sent> {
        let Restoring { mut sender, rules, unwanted, .. } = self;
        let wanted = || {
            pins(&saved.list.file)
                .filter(|pin| !pin.as_ref().is_ok_and(|pin| unwanted.contains(&key(&pin.cid))))
        };
        sender.flush()?;
        for pin in wanted() {
            let cid = pin?.cid;
            if !sender.sent.stored.contains(&key(&cid)) && !sender.sent.rejected.contains(&key(&cid)) {
                sender.push(rules, cid, saved.list.line(&cid)?, None)?;
            }
        }
        sender.flush()?;
        drop(sender.progress);
        let mut sent = sender.sent;
        sent.stored.extend(std::mem::take(&mut sent.provisional));
        for pin in wanted() {
            let pin = pin?;
            let key = key(&pin.cid);
            report.pins.lines += 1;
            if sent.rejected.contains(&key) {
                report.pins.refused += 1;
                let error = sent.reasons.get(&key).map(|why| format!("{}: {why}", pin.label()));
                report.pins.errors.extend(error.map(|error| Refused { line: pin.number, error }));
            } else if sent.stored.contains(&key) {
                report.content += 1;
            } else if saved.has_content() {
                report.without_content += 1;
                let what = if sent.damaged.contains(&key) { "damaged" } else { "not in the backup" };
                writeln!(io::stderr(), "{what}: {}", pin.label())?;
            }
        }
        report.pins.added = sent.total.added;
        report.pins.changed = sent.total.changed;
        report.pins.unchanged = sent.total.unchanged;
        Ok(sent)
    }
}

fn restore_tree(client: &Client, saved: &Saved, with_marks: bool, report: &mut Report) -> Outcome {
    let records = match saved.list.count() {
        0 => saved.entries.as_ref(),
        _ => Some(&saved.list.file).filter(|_| saved.list.has_tree),
    };
    let Some(records) = records else { return Ok(()) };
    let done = post_file(client, if with_marks { "/tree" } else { "/tree?unmark=true" }, records)?;
    report.entries = done["restored"].as_u64().unwrap_or(0);
    let skipped = done["skipped"].as_u64().unwrap_or(0);
    writeln!(io::stderr(), "files and folders: {} restored, {skipped} without their pin", report.entries)?;
    report
        .missing
        .extend((skipped > 0).then(|| format!("{skipped} files and folders, whose pins are missing")));
    Ok(())
}

/// Whether a backup is from a cluster with a file tree, in which requests are those of the pinning service.
fn has_requests(saved: &Saved) -> bool {
    saved.list.has_tree || saved.manifest.as_ref().is_some_and(|manifest| manifest.snapshot.applied > 0)
}

/// Makes files of the named pins that were restored with their content, as an upgrade from 0.7 does.
fn convert_names(client: &Client, list: &List, stored: &HashSet<u64>, report: &mut Report) -> Outcome {
    if stored.is_empty() {
        return Ok(());
    }
    let mut lines = BufWriter::new(tempfile::tempfile().context("creating a temporary file")?);
    for pin in pins(&list.file) {
        let cid = pin?.cid;
        if stored.contains(&key(&cid)) {
            lines.write_all(&[&list.line(&cid)?[..], b"\n"].concat()).context("writing a temporary file")?;
        }
    }
    lines.flush().context("writing a temporary file")?;
    match post_file(client, "/tree?convert=true", lines.get_ref()) {
        Ok(done) => report.entries += done["restored"].as_u64().unwrap_or(0),
        // The pins are back, which is all that such a backup holds.
        Err(Failure::Api(refusal)) => {
            report.notes.push(format!("named pins did not become files: {}", refusal.message))
        }
        Err(failure) => return Err(failure),
    }
    Ok(writeln!(io::stderr(), "files and folders: {} made from named pins", report.entries)?)
}

fn post_file(client: &Client, path: &str, file: &File) -> Outcome<Value> {
    let mut file = file.try_clone().context("reading the backup")?;
    file.rewind().context("reading the backup")?;
    let upload = import::read(Box::new(file), "the backup", Progress::none().counter())?;
    serde_json::from_slice(&client.upload(path, upload)?.read_whole(MAX_ANSWER)?)
        .map_err(|e| Failure::Transport(format!("unexpected answer to POST {path}: {e}")))
}

/// Waits while the holders pin what was restored, and names the pins on which one has failed.
fn wait_for_copies(client: &Client, restored: &HashSet<u64>, report: &mut Report) -> Outcome {
    let mut fewest = u64::MAX;
    let mut deadline = Instant::now() + PATIENCE;
    loop {
        let began = Instant::now();
        let mut waiting = 0;
        each_with_status(client, restored, "unpinned,pin_queued,pinning", |_| {
            waiting += 1;
            Ok(())
        })?;
        if waiting < fewest {
            fewest = waiting;
            deadline = Instant::now() + PATIENCE;
        }
        if waiting == 0 {
            break;
        }
        if Instant::now() >= deadline {
            report
                .notes
                .push(here(format!("boards are still copying {waiting} pins: `pinfold status` shows them")));
            break;
        }
        std::thread::sleep(LOOK.max(began.elapsed()));
    }
    each_with_status(client, restored, "pin_error", |pin| {
        report.short_of_copies += 1;
        for board in pin.peer_map.values().filter(|board| board.status == Status::PinError) {
            let line = format!("{} {}: {} has no copy: {}", pin.cid, pin.name, board.peername, board.error);
            writeln!(io::stderr(), "{}", plain(&line))?;
        }
        Ok(())
    })
}

fn each_with_status(
    client: &Client,
    restored: &HashSet<u64>,
    statuses: &str,
    mut visit: impl FnMut(GlobalPinInfo) -> Outcome,
) -> Outcome {
    let mut answer = client.open(&Method::GET, &format!("/pins?filter={statuses}"))?;
    while let Some(line) = answer.next_line()? {
        let pin: GlobalPinInfo = serde_json::from_slice(&line)
            .map_err(|e| Failure::Transport(format!("unexpected answer to GET /pins: {e}")))?;
        if pin.cid.parse().is_ok_and(|cid| restored.contains(&key(&cid))) {
            visit(pin)?;
        }
    }
    Ok(())
}
