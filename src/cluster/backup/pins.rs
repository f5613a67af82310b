//! Restores pins together with their content.
//!
//! A request has up to [`MAX_PINS`] lines of a pin list, each followed by its CAR archive if the backup has
//! one. As in an upload, the blocks go to the pin's own holders, which keep them from garbage collection
//! until the pin is committed. A pin that fails does not stop the others.

mod claims;
mod form;
mod line;
mod plan;

pub use plan::{PinsPlan, PlannedLine};

use super::placement::{PinPlacement, RestorePlacement};
use super::BackupService;
use crate::{AddPart, PinOptions, Principal};
use bytes::Bytes;
use cid::Cid;
use form::FormParts;
use futures::stream::{self, BoxStream, StreamExt as _};
use futures::TryStreamExt as _;
use libp2p::PeerId;
use line::PendingLine;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::boxed;
use pinfold_base::types::TrackerStatus;
use pinfold_files::uploads::add::BlockUpload;
use pinfold_files::{mark_id, BlockGuard, Files};
use pinfold_ipfs::{car, unixfs};
use pinfold_peer::timers::Timers;

use pinfold_state::public::PublicChange;
use pinfold_state::tree::{ReplicationFactors, RestoreId, RestoreLookup as _, StoredCid};
use pinfold_state::{ClaimShares, Command, Pin, PinMode, RequestChange, RequestId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The file names of a request's parts.
pub const PIN_PART: &str = "pin.json";
pub const CONTENT_PART: &str = "content.car";
/// Most pins in one request.
pub const MAX_PINS: usize = Command::MAX_BATCH;
/// Pending lines are committed once they reach this many bytes.
const MAX_WAITING: usize = 1 << 20;
/// The maximum number of holder sets that receive blocks concurrently; each buffers a few megabytes.
const MAX_GROUPS: usize = 4;
/// How many pins have their requests and marks restored concurrently.
const CONCURRENCY: usize = 32;
/// The lifetime of a provisional pin.
const PROVISIONAL_FOR: Duration = Duration::from_secs(7 * 24 * 3_600);

pub struct PinRules {
    /// As for `POST /pins`.
    pub options: PinOptions,
    /// The lines have nothing but a CID: streams written before 0.12 have their list at the end.
    pub provisional: bool,
    /// Whether pins get their public marks back.
    pub public: bool,
    /// Whether the requests in the lines are those of the pinning service. In 0.7 they were versions of names
    /// too.
    pub requests: bool,
    /// Whether an archive that lacks blocks is stored and pinned all the same.
    pub partial: bool,
    /// Whether only one path of the backup is restored.
    pub is_selective: bool,
    /// The restore whose claims keep the content of files. Earlier commands name none, and get plain pins.
    pub restore: Option<RestoreId>,
}

#[derive(Default, Serialize, Deserialize)]
pub struct PinsReport {
    pub added: u64,
    pub changed: u64,
    pub unchanged: u64,
    /// Pins that are public in the backup, and were not marked here.
    pub unmarked: u64,
    /// Pins that have fewer holders than their minimum, for lack of boards with room.
    #[serde(default)]
    pub short: u64,
    pub failed: Vec<FailedPin>,
    /// What else has changed about existing pins, in sentences.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

#[derive(Serialize, Deserialize)]
pub struct FailedPin {
    /// Its position in the request, from 0.
    pub index: usize,
    /// [`pinfold_base::Kind::Corrupt`] if its archive is damaged.
    pub error: Error,
}

/// Pins whose blocks go to the same boards.
struct PinGroup {
    upload: BlockUpload,
    lines: Vec<PendingLine>,
}

struct PinRestore {
    service: Arc<BackupService>,
    files: Files,
    guard: BlockGuard,
    rules: PinRules,
    placement: RestorePlacement,
    groups: BTreeMap<Vec<PeerId>, PinGroup>,
    without_content: Vec<PendingLine>,
    waiting_bytes: usize,
    report: PinsReport,
}

impl BackupService {
    /// Handles the parts of `POST /restore/pins`.
    #[boxed]
    pub async fn restore_pins(
        self: &Arc<Self>,
        by: Principal,
        parts: BoxStream<'static, Result<AddPart>>,
        rules: PinRules,
    ) -> Result<PinsReport> {
        let mut restoring = PinRestore::begin(self, by, rules).await?;
        restoring.renew().await?;
        let mut parts = FormParts { stream: parts.fuse().boxed(), next: None };
        let mut index = 0;
        while let Some(name) = parts.next_part().await? {
            if name != PIN_PART || index == MAX_PINS {
                return Err(Error::invalid(format!(
                    "send at most {MAX_PINS} parts named {PIN_PART}, each followed by at most one {CONTENT_PART}"
                )));
            }
            let line = parts.line().await?;
            if let Err(error) = Box::pin(restoring.take(index, &line, &mut parts)).await {
                restoring.report.failed.push(FailedPin { index, error });
            }
            restoring.waiting_bytes += line.len();
            if restoring.groups.len() >= MAX_GROUPS || restoring.waiting_bytes >= MAX_WAITING {
                Box::pin(restoring.commit()).await?;
            }
            index += 1;
        }
        Box::pin(restoring.commit()).await?;
        Ok(restoring.report)
    }
}

impl PinRestore {
    #[boxed]
    async fn begin(
        service: &Arc<BackupService>,
        by: Principal,
        mut rules: PinRules,
    ) -> Result<Box<PinRestore>> {
        service.local.check_writable()?;
        by.check_admin("restore pins")?;
        service.local.catch_up().await?;
        rules.options.accepts_fewer = true;
        let files = service.files.view(by).restoring(rules.restore)?;
        Ok(Box::new(PinRestore {
            service: service.clone(),
            guard: files.block_guard().await?,
            files,
            rules,
            placement: RestorePlacement::measure(service).await,
            groups: BTreeMap::new(),
            without_content: Vec::new(),
            waiting_bytes: 0,
            report: PinsReport::default(),
        }))
    }

    async fn take(&mut self, index: usize, text: &Bytes, parts: &mut FormParts) -> Result<()> {
        let has_content = parts.take_if(CONTENT_PART);
        let mut line = self.read_line(index, text)?;
        if !has_content || self.is_held_by_full_boards(&line).await? {
            if line.is_new() {
                self.place(&mut line, 0).await?;
            } else {
                line.is_short = self.placement.lacks_boards(line.min_copies());
            }
            self.without_content.push(line);
            return Ok(());
        }
        line.has_content = true;
        let root = line.pin.cid;
        let mut archive = car::CarReader::open(parts.content()).await.map_err(damaged)?.into_blocks();
        let mut block = archive.try_next().await.map_err(damaged)?;
        let size = block.as_ref().and_then(|first| unixfs::size(&first.cid, &first.data).ok());
        let holders = self.place(&mut line, size.unwrap_or(0)).await?.receivers;

        let mut group = match self.groups.remove(&holders) {
            Some(group) => group,
            None => PinGroup { upload: self.start_upload(&holders)?, lines: Vec::new() },
        };
        // The check uses memory for each block, so skip it when incomplete archives are accepted anyway.
        let mut dag = (!self.rules.partial).then(|| car::CompletenessCheck::of(&[root]));
        // A holder that gets each block after its children can pin them without reading them back.
        let mut root_block = block.take_if(|first| first.cid == root);
        let mut has_only_root = root_block.is_some();
        let read = loop {
            if block.is_none() {
                block = match archive.try_next().await {
                    Ok(block) => block,
                    Err(error) => break Err(damaged(error)),
                };
            }
            let next = block.take().or_else(|| root_block.take());
            let is_done = next.is_none();
            has_only_root &= next.as_ref().is_none_or(|next| next.cid == root);
            line.bytes += next.as_ref().map_or(0, |next| next.data.len() as u64);
            if let Some(Err(error)) = dag.as_mut().zip(next.as_ref()).map(|(dag, next)| dag.add(next)) {
                break Err(damaged(error));
            }
            let admitted = match next {
                Some(next) => self.guard.admit(next).await,
                None => self.guard.finish().await,
            };
            for block in admitted.iter().flatten() {
                if let Err(error) = group.upload.sink().put(block.clone()).await {
                    self.fail(&group.lines, &error);
                    return Err(error);
                }
            }
            if is_done || admitted.is_err() {
                break admitted.map(drop);
            }
        };
        if self.rules.provisional && has_only_root {
            // An archive with only its root looks like a direct pin. A direct pin can later become recursive,
            // but not the other way round.
            line.pin.mode = PinMode::Direct;
        }
        let taken = read.and_then(|()| match dag.filter(|dag| !dag.covers(&root, line.pin.mode)) {
            Some(dag) => {
                Err(damaged(Error::corrupt(format!("it lacks at least {} of its blocks", dag.missing()))))
            }
            None => Ok(()),
        });
        group.lines.extend(taken.is_ok().then_some(line));
        self.groups.insert(holders, group);
        taken
    }

    /// Whether a line's content is there already, on boards that would refuse its blocks.
    async fn is_held_by_full_boards(&self, line: &PendingLine) -> Result<bool> {
        let is_closed = |existing: &Pin| !self.placement.has_room_for(existing);
        if line.replaces() || !line.existing.as_ref().is_some_and(is_closed) {
            return Ok(false);
        }
        let status = self.service.pins.status(&line.pin.cid, false).await?;
        Ok(status.peer_map.values().any(|board| board.status == TrackerStatus::Pinned))
    }

    /// Chooses the boards for a line's blocks, and records its holders in the line. No board means all.
    async fn place(&mut self, line: &mut PendingLine, size: u64) -> Result<PinPlacement> {
        let pin = &line.pin;
        let (min, max) = self.service.pins.factors(&PinOptions {
            replication_min: pin.replication_min,
            replication_max: pin.replication_max,
            ..PinOptions::default()
        })?;
        let placed = match &line.existing {
            Some(existing) => {
                let min = if line.is_interim { min } else { line.min_copies() };
                self.placement.current(existing, min, size).await?
            }
            None => {
                self.service.metrics.until_settled(min).await;
                match line.stored {
                    Some(part) => self.placement.choose_beside(part, (min, max), size).await?,
                    None => self.placement.choose(min, max, size)?,
                }
            }
        };
        line.is_short = placed.is_short;
        let pin = &mut line.pin;
        (pin.replication_min, pin.replication_max) = (min, max);
        pin.allocations = if min < 0 { Vec::new() } else { placed.receivers.clone() };
        line.is_placed = true;
        Ok(placed)
    }

    /// No other board stands in for these, since it may have no room.
    fn start_upload(&self, receivers: &[PeerId]) -> Result<BlockUpload> {
        let mut pin = Pin { allocations: receivers.to_vec(), ..Pin::new(Cid::default(), Timestamp::ZERO) };
        let copies = i32::try_from(receivers.len()).ok().filter(|count| *count > 0).unwrap_or(-1);
        (pin.replication_min, pin.replication_max) = (copies, copies);
        BlockUpload::beside(&self.service.files, &pin)
    }

    fn fail(&mut self, lines: &[PendingLine], error: &Error) {
        self.report
            .failed
            .extend(lines.iter().map(|line| FailedPin { index: line.index, error: error.clone() }));
    }

    /// Waits until the blocks are durable, and commits their pins.
    async fn commit(&mut self) -> Result<()> {
        self.waiting_bytes = 0;
        let mut ready = std::mem::take(&mut self.without_content);
        let mut leases = Vec::new();
        for PinGroup { upload, lines } in std::mem::take(&mut self.groups).into_values() {
            let Some(first) = lines.first() else { continue };
            match upload.finish(first.pin.cid).await {
                Ok((_, lease)) => {
                    leases.push(lease);
                    ready.extend(lines);
                }
                Err(error) => self.fail(&lines, &error),
            }
        }
        // An existing pin already keeps the content, so it needs no provisional one.
        ready.retain(|line| !self.rules.provisional || line.existing.is_none());
        let unchecked = ready.iter().filter(|line| line.was_unchecked()).map(|line| line.pin.cid);
        self.files.restore_checks(unchecked.collect()).await?;
        let claimed = self.claim(&mut ready).await?;
        if self.rules.provisional {
            let expiries = ready.iter().map(|line| (line.pin.cid.into(), line.pin.expire_at.secs)).collect();
            Timers(&self.service.local).start(expiries, PROVISIONAL_FOR).await?;
        }
        // Importing would add a plain pin to what only requests keep.
        let is_requested = |line: &PendingLine| {
            self.rules.requests && line.pin.only_requested && !line.is_new() && !line.replaces()
        };
        let (mut pinned, ready): (Vec<PendingLine>, Vec<PendingLine>) =
            ready.into_iter().partition(is_requested);
        self.report.unchanged += pinned.len() as u64;
        let (replacing, adding): (Vec<PendingLine>, Vec<PendingLine>) =
            ready.into_iter().partition(PendingLine::replaces);
        pinned.extend(self.import(adding, self.rules.options.clone()).await?);
        pinned.extend(
            self.import(replacing, PinOptions { accepts_fewer: true, ..PinOptions::default() }).await?,
        );
        pinned.extend(claimed);
        self.report.short += pinned.iter().filter(|line| line.is_short).count() as u64;
        let completing =
            (0..pinned.len()).map(|at| complete(&self.service, &self.files, &self.rules, &pinned[at]));
        let completed: Vec<Result<()>> = stream::iter(completing).buffered(CONCURRENCY).collect().await;
        // Only its requests keep all the blocks of a direct pin.
        for lease in leases {
            lease.done();
        }
        let marked =
            pinned.iter().filter(|line| line.brings_mark && line.may_mark && !line.is_marked_later());
        self.files.settle_sharing(Vec::from_iter(marked.map(|line| mark_id(&line.pin.cid)))).await?;
        for (line, done) in pinned.iter().zip(completed) {
            match done {
                Ok(()) => self.report.unmarked += u64::from(line.loses_marks),
                Err(error) => self.report.failed.push(FailedPin { index: line.index, error }),
            }
        }
        Ok(())
    }

    /// Commits lines as `POST /pins` does. Returns the accepted ones.
    async fn import(&mut self, lines: Vec<PendingLine>, options: PinOptions) -> Result<Vec<PendingLine>> {
        if lines.is_empty() {
            return Ok(lines);
        }
        let entries = Vec::from_iter(lines.iter().map(|line| line.to_entry(self.rules.provisional)));
        let imported =
            match self.service.files.import_as(self.files.clone(), stream::iter(entries), options).await {
                Ok(imported) => imported,
                Err(error) if error.kind().is_deterministic() => {
                    self.fail(&lines, &error);
                    return Ok(Vec::new());
                }
                Err(error) => return Err(error),
            };
        let mut pinned = Vec::with_capacity(lines.len());
        for line in lines {
            let refusal = imported.errors.iter().find(|refused| refused.line == line.number());
            if refusal.is_none() && self.service.local.find(&line.pin.cid)?.is_some() {
                pinned.push(line);
                continue;
            }
            let why = refusal.map_or("the cluster rejected it", |refused| &refused.error);
            self.fail(&[line], &Error::invalid(why));
        }
        let settled = pinned.iter().filter(|line| line.existing.is_some() && line.is_new()).count() as u64;
        self.report.added += imported.added + settled;
        self.report.changed += imported.changed.saturating_sub(settled);
        self.report.unchanged += imported.unchanged;
        self.report.notes.extend(imported.notes.into_iter().map(|note| note.text));
        Ok(pinned)
    }
}

/// Does what importing a line leaves undone.
async fn complete(
    service: &BackupService,
    files: &Files,
    rules: &PinRules,
    line: &PendingLine,
) -> Result<()> {
    if line.existing.is_none() && line.pin.requests.is_empty() && line.pin.mark().is_none() {
        return Ok(());
    }
    let cid = line.pin.cid;
    if let Some(scope) = line.upper_scope {
        files.narrow_upper_claim(cid, scope).await?;
    }
    let Some(stored) = service.local.find(&cid)? else { return Ok(()) };
    if rules.requests {
        restore_requests(service, line, &stored).await?;
    }
    if line.has_content && line.existing.is_some() {
        // Its holders may have given up on it.
        if !service.pins.is_held_by_all(&stored).await {
            service.pins.recover(&cid, false).await?;
        }
    }
    if line.pin.mark().is_none() {
        return Ok(());
    }
    // The mark may have ended with the plain pin that the requests have replaced.
    let Some(now) = service.local.find(&cid)?.filter(|now| now.mark().is_none()) else { return Ok(()) };
    if !line.is_public {
        files.check_pin(cid).await?;
        let private = PublicChange::MarkPin(StoredCid(cid), false);
        return service.local.consensus().propose(Command::Public(private)).await.map(drop);
    }
    if !line.may_mark {
        return Ok(());
    }
    let opens_more = line.pin.is_first_block_only() && !stored.is_first_block_only();
    // Another claim would get the mark of a request, and keep it when that has ended.
    let shares = ClaimShares::of(&service.local.tree(), &now)?;
    let has_other_requests = line.pin.has_public_request() && now.requests.len() > 1;
    let is_for_others = line.awaits_requests && (shares.pin.or(shares.files).is_some() || has_other_requests);
    if !line.is_for_files && !opens_more && !is_for_others {
        files.mark_pin(cid, true).await?;
    } else if line.is_for_files && service.local.tree().restore_claim(&cid)?.is_none() {
        // The end of the restore marks the pins that have a claim.
        files.mark_restored(vec![cid]).await?;
    }
    Ok(())
}

/// Brings back the requests of the pinning service and the versions of names, under the same ids.
async fn restore_requests(service: &BackupService, line: &PendingLine, stored: &Pin) -> Result<()> {
    let mut missing = line.pin.requests.clone();
    missing.retain(|saved| stored.requests.iter().all(|known| known.id != saved.id));
    // Importing has made a plain pin, which would outlive the requests.
    let mut instead_of = (line.pin.only_requested && line.is_new()).then(|| plain_pin(stored.cid));
    if missing.is_empty() {
        return Ok(());
    }
    // Other claims here may have fewer copies than the requests had.
    let saved = Some(line.pin.factors()).filter(|saved| saved.check().is_ok());
    let ReplicationFactors(replication_min, replication_max) =
        stored.factors().highest(saved.unwrap_or(stored.factors()));
    let allocations = if replication_max < 0 { Vec::new() } else { stored.allocations.clone() };
    let wanted =
        Pin { mode: PinMode::Recursive, replication_min, replication_max, allocations, ..stored.clone() };
    for request in missing {
        pinfold_base::interruption::count_commit()?;
        let pin = Box::new(Pin { requests: vec![request], ..wanted.clone() });
        let change = RequestChange::Add { pin, instead_of: instead_of.take() };
        service.local.consensus().propose(Command::Request(change)).await?;
    }
    service.pins.request_depth(stored.cid).await
}

pub(super) fn plain_pin(cid: Cid) -> RequestId {
    RequestId { cid, id: 0 }
}

fn damaged(error: Error) -> Error {
    Error::corrupt(format!("its archive is damaged ({error})"))
}
