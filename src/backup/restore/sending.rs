//! Sends pins with their archives to `POST /restore/pins`: small ones together, each large one by itself.

use crate::list::key;
use crate::pack::SMALL;
use cid::Cid;
use pinfold_base::error::{Context as _, Kind};
use pinfold_base::log::plain;
use pinfold_base::text::counted;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::form::MultipartWriter;
use pinfold_client::progress::{Counter, Progress};
use pinfold_client::{Client, Query};
use pinfold_cluster::backup::{FailedPin, PinsReport, CONTENT_PART, MAX_PINS, PIN_PART};
use pinfold_state::tree::RestoreId;
use std::collections::{HashMap, HashSet};
use std::io::{self, Read, Write as _};
use std::thread::JoinHandle;

/// Bytes of small pins that are sent together.
const BATCH: usize = 8 << 20;
/// The maximum size of a response, which may have a message for each pin.
const MAX_ANSWER: u64 = 16 << 20;
/// Maximum number of rejection messages kept for the report.
const MAX_REASONS: usize = 100;

/// The options of a request; see `PinRules`.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct RestoreRules {
    pub provisional: bool,
    pub marks: bool,
    pub requests: bool,
    pub partial: bool,
    pub only: bool,
    pub restore: Option<RestoreId>,
}

impl RestoreRules {
    pub fn query(self) -> Query {
        self.added_to(Query::default())
    }

    fn added_to(self, mut query: Query) -> Query {
        // As `pin add` does: an existing pin keeps the options that its line omits, but not its expiry.
        query.add("expire-in", "");
        query.switch("keep", true);
        query.switch("provisional", self.provisional);
        query.switch("marks", self.marks);
        query.switch("requests", self.requests);
        query.switch("partial", self.partial);
        query.switch("only", self.only);
        if let Some(id) = self.restore {
            query.add("restore", &id.to_string());
        }
        query
    }
}

struct QueuedPin {
    cid: Cid,
    line: Vec<u8>,
    /// The pin's whole archive, or the start of a large archive.
    content: Option<Vec<u8>>,
}

/// The results so far, by each pin's [`key`].
#[derive(Default)]
pub struct SentPins {
    /// Pins whose archive has been stored and pinned.
    pub stored: HashSet<u64>,
    /// Pins stored provisionally, whose line of the list has yet to be sent.
    provisional: HashSet<u64>,
    /// Pins that the cluster refused.
    pub rejected: HashSet<u64>,
    pub reasons: HashMap<u64, String>,
    pub total: PinsReport,
}

pub struct PinSender<'a> {
    client: &'a Client,
    pub progress: Progress,
    /// Further options for every request.
    pub options: Query,
    /// Whether the caller reports the refusals in [`SentPins::reasons`] itself.
    pub is_quiet: bool,
    rules: RestoreRules,
    waiting: Vec<QueuedPin>,
    bytes: usize,
    /// The batch that the board is working on while the next is read.
    in_flight: Option<JoinHandle<Outcome<(Vec<QueuedPin>, PinsReport)>>>,
    pub sent: SentPins,
}

impl<'a> PinSender<'a> {
    pub fn new(client: &'a Client, progress: Progress) -> PinSender<'a> {
        PinSender {
            client,
            progress,
            options: Query::default(),
            is_quiet: false,
            rules: RestoreRules::default(),
            waiting: Vec::new(),
            bytes: 0,
            in_flight: None,
            sent: SentPins::default(),
        }
    }

    pub fn push(
        &mut self,
        rules: RestoreRules,
        cid: Cid,
        line: Vec<u8>,
        mut archive: Option<&mut dyn Read>,
    ) -> Outcome {
        let mut content = None;
        if let Some(archive) = &mut archive {
            Read::take(archive, SMALL as u64 + 1)
                .read_to_end(content.insert(Vec::new()))
                .context("reading the backup")?;
        }
        let size = content.as_ref().map_or(0, Vec::len);
        if size > SMALL || rules != self.rules {
            self.flush()?;
        }
        self.rules = rules;
        self.bytes += line.len() + size;
        self.waiting.push(QueuedPin { cid, line, content });
        match archive.filter(|_| size > SMALL) {
            Some(rest) => self.send(rest),
            None if self.bytes >= BATCH || self.waiting.len() >= MAX_PINS => self.send_in_background(),
            None => Ok(()),
        }
    }

    pub fn flush(&mut self) -> Outcome {
        self.await_batch()?;
        if self.waiting.is_empty() {
            return Ok(());
        }
        self.send(&mut io::empty())
    }

    /// Prepares for sending a pin again. Returns the totals, which already count that pin.
    pub fn withdraw(&mut self, pin: &Cid) -> PinsReport {
        self.sent.stored.remove(&key(pin));
        std::mem::take(&mut self.sent.total)
    }

    /// Reports that a pin's archive lacks blocks, unless `blocks` is 0.
    pub fn tell_missing(&self, pin: &Cid, blocks: usize) -> io::Result<()> {
        match blocks {
            0 => Ok(()),
            _ => self.report_missing(
                pin,
                &format!("at least {}, which its archive lacks", counted(blocks, "block")),
            ),
        }
    }

    fn report_missing(&self, pin: &Cid, why: &str) -> io::Result<()> {
        let failure = if self.is_quiet { "refused" } else { "not restored" };
        self.progress.print(|| writeln!(io::stderr(), "{failure}: {pin}: {}", plain(why)))
    }

    /// Call it after the last [`PinSender::flush`].
    pub fn finish(mut self) -> SentPins {
        self.sent.stored.extend(std::mem::take(&mut self.sent.provisional));
        self.sent
    }

    fn route(&self) -> String {
        self.rules.added_to(self.options.clone()).on("/restore/pins")
    }

    fn take_batch(&mut self) -> Vec<QueuedPin> {
        self.bytes = 0;
        std::mem::take(&mut self.waiting)
    }

    /// Sends the queued pins. `rest` continues the last archive.
    fn send(&mut self, rest: &mut dyn Read) -> Outcome {
        let pins = self.take_batch();
        self.record(&pins, post_pins(self.client, &self.route(), self.progress.counter(), &pins, rest)?)
    }

    fn send_in_background(&mut self) -> Outcome {
        self.await_batch()?;
        let (client, route, counter, pins) =
            (self.client.clone(), self.route(), self.progress.counter(), self.take_batch());
        let send =
            move || post_pins(&client, &route, counter, &pins, &mut io::empty()).map(|report| (pins, report));
        self.in_flight = Some(std::thread::Builder::new().spawn(send).context("starting a thread")?);
        Ok(())
    }

    fn await_batch(&mut self) -> Outcome {
        let Some(sending) = self.in_flight.take() else { return Ok(()) };
        let (pins, report) = sending.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        self.record(&pins, report)
    }

    fn record(&mut self, pins: &[QueuedPin], report: PinsReport) -> Outcome {
        let failed: HashMap<usize, &FailedPin> =
            report.failed.iter().map(|failed| (failed.index, failed)).collect();
        for (index, pin) in pins.iter().enumerate() {
            let key = key(&pin.cid);
            let Some(FailedPin { error, .. }) = failed.get(&index) else {
                let done =
                    if self.rules.provisional { &mut self.sent.provisional } else { &mut self.sent.stored };
                done.extend(pin.content.is_some().then_some(key));
                continue;
            };
            if !self.is_quiet || error.kind() == Kind::Corrupt || self.sent.reasons.len() >= MAX_REASONS {
                self.report_missing(&pin.cid, error.message())?;
            }
            let sent = &mut self.sent;
            // A board of an earlier release takes nothing of a damaged archive.
            if error.kind() == Kind::Corrupt {
                continue;
            }
            sent.rejected.insert(key);
            if sent.reasons.len() < MAX_REASONS {
                sent.reasons.insert(key, error.message().to_owned());
            }
        }
        if !self.rules.provisional {
            let sent = &mut self.sent;
            sent.total.added += report.added;
            sent.total.changed += report.changed;
            sent.total.unchanged += report.unchanged;
            sent.total.unmarked += report.unmarked;
            sent.total.short += report.short;
            sent.total.notes.extend(report.notes);
            sent.total.notes.truncate(MAX_REASONS);
        }
        Ok(())
    }
}

fn post_pins(
    client: &Client,
    route: &str,
    counter: Counter,
    pins: &[QueuedPin],
    rest: &mut dyn Read,
) -> Outcome<PinsReport> {
    let (mut form, upload) = MultipartWriter::start(counter.clone())?;
    let answer = std::thread::scope(|scope| {
        let sending = scope.spawn(move || client.upload(route, upload)?.read_whole(MAX_ANSWER));
        let written = write(&mut form, &counter, pins, rest);
        form.end(written);
        sending.join()
    });
    let answer = answer.unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
    serde_json::from_slice(&answer)
        .map_err(|e| Failure::Transport(format!("unexpected answer to POST /restore/pins: {e}")))
}

fn write(
    form: &mut MultipartWriter,
    counter: &Counter,
    pins: &[QueuedPin],
    rest: &mut dyn Read,
) -> io::Result<()> {
    for pin in pins {
        form.part(PIN_PART.as_bytes(), "application/json", None)?;
        form.write(&pin.line)?;
        if let Some(content) = &pin.content {
            form.part(CONTENT_PART.as_bytes(), "application/vnd.ipld.car", None)?;
            form.write(content)?;
            counter.add(content.len() as u64);
        }
    }
    form.content(rest)
}
