//! The scrub: every board reads and hashes all that it stores, once a month or when asked.
//!
//! In the background a pass is cut into daily slices, and within a slice the disk rests most of the time.
//! Between slices it can sleep. The position is kept in `scrub.json`, so a pass continues after a restart.
//! The scrub only finds damage: the node and the tracker repair it, as they do when a read finds it. At its
//! end, it asks the leader to check the claims of all files.
//!
//! The embedded node is scrubbed one block file after the other, and its pins are then walked for missing
//! blocks. Kubo cannot list its blocks from a position, so it is scrubbed pin by pin.

mod ledger;

use super::PlacementService;
use crate::rpc::{cid_of, Handlers};
use async_trait::async_trait;
use futures::future::join_all;
use ledger::{ScrubLedger, ScrubPass};
use parking_lot::Mutex;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::Result;
use pinfold_base::runtime::{self, boxed, Notify};
use pinfold_base::worker::{Round, Worker};
use pinfold_ipfs::embedded::Pace;
use pinfold_net::rpc::Method;
use pinfold_state::store::Table;
use pinfold_state::tree::{LeaderNote, Lookup as _, Op, TreeChange, LINKED, REMOVED, ROOT};
use pinfold_state::Command;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

const FILE: &str = "scrub.json";
/// How long a peer may take to answer.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// The position of a running pass is saved this often.
const SAVE_EVERY: Duration = Duration::from_secs(60);
/// Damage often comes in bursts, which are saved together.
const DAMAGE_SAVE_DELAY: Duration = Duration::from_secs(1);
/// How long the end of a pass waits for repairs, so that its result is final where other boards have the
/// blocks.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(10);
const REPAIR_POLL: Duration = Duration::from_millis(200);

const STATUS: Method<(), ScrubStatus> = Method::of_members("cluster.scrub_status", REPLY_TIMEOUT);
const START: Method<(), ScrubStatus> = Method::of_holders("cluster.scrub", REPLY_TIMEOUT);
/// Since 0.14.
const INCIDENT: Method<(), String> = Method::of_members("cluster.store_incident", REPLY_TIMEOUT);

pub(crate) fn answers(calls: &Handlers<'_, PlacementService>) {
    calls.one(&STATUS, |service, _, ()| service.scrub_status_here());
    calls.one(&START, |service, _, ()| Box::pin(service.start_scrub_here()));
    calls.one(&INCIDENT, |service, _, ()| Box::pin(service.incident_here()));
}

/// The status of one board's scrub. Peers exchange it, so its fields are fixed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScrubStatus {
    /// Whether a scrub that somebody asked for is under way.
    pub running: bool,
    /// Blocks that the current pass has verified; with Kubo, pins.
    pub done: u64,
    pub total: u64,
    /// When the last pass ended.
    pub finished: Option<Timestamp>,
    /// Blocks found damaged on this disk so far, by scrubs and by reads.
    pub damaged: u64,
    /// Damaged or missing blocks that were stored again.
    pub repaired: u64,
    /// Blocks that are still lacking; with Kubo, pins that lack one.
    pub unrepaired: u64,
    /// Whether damage keeps turning up, so that the card or disk should be replaced.
    pub failing: bool,
    /// Why the pass cannot continue at present.
    pub error: String,
}

/// An element of `GET /scrub`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BoardScrub {
    pub peer: String,
    pub peername: String,
    /// Only `error` is set for a board that could not be asked.
    #[serde(flatten)]
    pub status: ScrubStatus,
    /// Damage to a whole block file or to the block index that the board has found within the last day.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub incident: String,
}

pub(crate) struct Scrubber {
    file: PathBuf,
    state: Mutex<ScrubState>,
    requested: Notify,
    /// Held while the file is written, so that an older ledger cannot overwrite a newer one.
    saving: smol::lock::Mutex<()>,
}

struct ScrubState {
    ledger: ScrubLedger,
    /// Up to when running time has been added to the pass.
    counted: Instant,
    saved: Instant,
    /// Slices that have begun since the start.
    windows: u64,
    error: String,
}

impl ScrubState {
    fn count_time(&mut self) {
        let seconds = self.counted.elapsed().as_secs();
        self.counted += Duration::from_secs(seconds);
        self.ledger.pass.seconds = self.ledger.pass.seconds.saturating_add(seconds);
    }
}

impl Scrubber {
    pub(crate) fn new(folder: &std::path::Path) -> Scrubber {
        let file = folder.join(FILE);
        let now = Instant::now();
        let state = ScrubState {
            ledger: ScrubLedger::load(&file),
            counted: now,
            saved: now,
            windows: 0,
            error: String::new(),
        };
        Scrubber { file, state: Mutex::new(state), requested: Notify::default(), saving: Default::default() }
    }

    /// The current pass, with the running time until now.
    fn pass(&self) -> ScrubPass {
        let mut state = self.state.lock();
        state.count_time();
        state.ledger.pass.clone()
    }

    async fn save(&self) {
        if let Err(error) = self.try_save().await {
            log::warn!("cannot save the scrub's position: {error}");
        }
    }

    async fn try_save(&self) -> Result<()> {
        let _turn = self.saving.lock().await;
        self.state.lock().saved = Instant::now();
        if self.state.lock().ledger.is_unread {
            let file = self.file.clone();
            let stored = runtime::unblock(move || ScrubLedger::read(&file)).await?;
            self.state.lock().ledger.add_unread(stored);
        }
        let ledger = {
            let mut state = self.state.lock();
            state.count_time();
            state.ledger.clone()
        };
        let file = self.file.clone();
        runtime::unblock(move || ledger.save(&file)).await
    }

    async fn save_if_due(&self) {
        if self.state.lock().saved.elapsed() >= SAVE_EVERY {
            self.save().await;
        }
    }
}

impl PlacementService {
    /// The scrub status of each board that stores content.
    #[boxed]
    pub async fn scrubs(&self) -> Vec<BoardScrub> {
        self.ask_scrubbers(&STATUS).await
    }

    /// Has every board verify all its blocks now. A board that is already doing so continues.
    #[boxed]
    pub async fn start_scrub(&self) -> Vec<BoardScrub> {
        self.ask_scrubbers(&START).await
    }

    async fn ask_scrubbers(&self, method: &Method<(), ScrubStatus>) -> Vec<BoardScrub> {
        let holders = self.local.consensus.members().into_iter().filter(|member| !member.witness);
        join_all(holders.map(|member| async move {
            let rpc = &self.local.rpc;
            let (status, incident) =
                futures::join!(rpc.ask(member.peer_id, method, &()), rpc.ask(member.peer_id, &INCIDENT, &()));
            let status = status.unwrap_or_else(|error| ScrubStatus {
                error: self.local.unreached(&member, &error),
                ..ScrubStatus::default()
            });
            BoardScrub {
                peer: member.peer_id.to_string(),
                peername: member.name,
                status,
                incident: incident.unwrap_or_default(),
            }
        }))
        .await
    }

    async fn incident_here(&self) -> Result<String> {
        let Some(node) = self.local.ipfs.embedded() else { return Ok(String::new()) };
        Ok(runtime::unblock(move || node.blocks().incident()).await?.unwrap_or_default())
    }

    /// Changes when the scrub wakes the disk, which is the time for other daily work on it.
    pub fn scrub_window(&self) -> u64 {
        self.scrubber.state.lock().windows
    }

    /// The progress and total of a requested scrub, if one is running.
    pub fn requested_scrub(&self) -> Option<(u64, u64)> {
        let pass = self.scrubber.pass();
        pass.requested.then(|| (pass.done, self.keys_to_scrub().max(pass.done)))
    }

    /// Saves the position and the running time before a shutdown.
    #[boxed]
    pub async fn save_scrub(&self) {
        if self.local.is_witness() {
            return;
        }
        let has_progress = self.scrubber.pass().done > 0;
        if self.take_tally() || has_progress {
            self.scrubber.save().await;
        } else {
            self.scrubber.save_if_due().await;
        }
    }

    #[boxed]
    pub async fn scrub_status_here(&self) -> Result<ScrubStatus> {
        self.take_tally();
        let (ledger, error) = {
            let state = self.scrubber.state.lock();
            (state.ledger.clone(), state.error.clone())
        };
        let unrepaired = match self.local.ipfs.embedded() {
            Some(node) => node.lost_blocks(),
            None if ledger.damaged > 0 => self.local.tracker().damaged_copies().await?,
            None => 0,
        };
        Ok(ScrubStatus {
            running: ledger.pass.requested,
            done: ledger.pass.done,
            total: self.keys_to_scrub().max(ledger.pass.done),
            finished: ledger.finished,
            damaged: ledger.damaged,
            repaired: ledger.repaired,
            unrepaired,
            failing: ledger.is_failing(),
            error,
        })
    }

    async fn start_scrub_here(&self) -> Result<ScrubStatus> {
        let scrubber = &self.scrubber;
        self.identify_node().await?;
        {
            let mut state = scrubber.state.lock();
            state.error.clear();
            if !state.ledger.pass.requested {
                state.ledger.pass = ScrubPass { requested: true, ..ScrubPass::default() };
            }
        }
        let status = self.scrub_status_here().await;
        scrubber.save().await;
        scrubber.requested.notify();
        status
    }

    /// Starts a new ledger when the node is not the one that the ledger is about.
    async fn identify_node(&self) -> Result<()> {
        let node = self.local.ipfs.id().await?.id.to_string();
        let ledger = &mut self.scrubber.state.lock().ledger;
        if ledger.node.is_empty() {
            ledger.node = node;
        } else if ledger.node != node {
            *ledger = ScrubLedger::new(node);
        }
        Ok(())
    }

    /// Moves the tracker's counts into the ledger. Returns whether there were any.
    fn take_tally(&self) -> bool {
        let tally = self.local.tracker().take_tally();
        self.scrubber.state.lock().ledger.count(tally);
        tally.found + tally.repaired > 0
    }

    /// Verifies what is due, and finishes the pass if nothing remains.
    async fn scrub_slice(&self, pace: Pace) -> Result<()> {
        let scrubber = &self.scrubber;
        self.identify_node().await?;
        let total = self.keys_to_scrub();
        let at_start = scrubber.pass();
        if !at_start.has_work() {
            if total > 0 {
                scrubber.save().await;
            }
            return Ok(());
        }
        {
            let mut state = scrubber.state.lock();
            // The retry of a slice is not a new window.
            state.windows += u64::from(state.error.is_empty());
        }
        let is_first_ever = {
            let ledger = &scrubber.state.lock().ledger;
            ledger.finished.is_none() && ledger.pass.done == 0
        };
        let due = scrubber.state.lock().ledger.pass.begin_slice(total);
        if is_first_ever && due > Some(0) {
            // Earlier releases dropped damaged blocks without a record. Those should not wait for the end of
            // the pass.
            self.walk_pins().await?;
        }
        loop {
            let pass = scrubber.pass();
            if due.is_some_and(|due| due <= pass.done) {
                break;
            }
            let Some((last, count)) = self.scrub_step(pass.after, pace).await? else {
                if due.is_some() {
                    break;
                }
                return self.finish_pass(pace).await;
            };
            {
                let current = &mut scrubber.state.lock().ledger.pass;
                if current.requested != pass.requested {
                    // A request has started the pass over.
                    return Ok(());
                }
                current.after = Some(last);
                current.done += count;
            }
            scrubber.save_if_due().await;
        }
        scrubber.state.lock().ledger.pass.slices = at_start.slices_due();
        if total > 0 {
            scrubber.save().await;
        }
        Ok(())
    }

    fn keys_to_scrub(&self) -> u64 {
        match self.local.ipfs.embedded() {
            Some(node) => node.blocks().usage().blocks,
            None => self.local.state.count(Table::Local),
        }
    }

    /// Verifies the next block file or pin. Returns the position after it and its number of keys; `None` at
    /// the end.
    async fn scrub_step(&self, after: Option<Vec<u8>>, pace: Pace) -> Result<Option<(Vec<u8>, u64)>> {
        if let Some(node) = self.local.ipfs.embedded() {
            return node.scrub_blocks(after, pace).await;
        }
        // While the node is away no copy counts, and all of them would be skipped.
        self.local.ipfs.id().await?;
        let Some((key, _)) = self.local.state.scan(Table::Local, after.as_deref(), 1)?.pop() else {
            return Ok(None);
        };
        let (cid, began) = (cid_of(&key)?, Instant::now());
        match self.local.tracker().verify(&cid).await {
            Ok(()) => {}
            // The daemon is healthy, but this DAG cannot be followed. That must not hold up all pins behind
            // it.
            Err(error) if pinfold_ipfs::is_unsupported(&error) => {
                log::warn!("the scrub skips a part of {cid}: {error}");
            }
            Err(error) => return Err(error),
        }
        pace.rest_after(began).await;
        Ok(Some((key, 1)))
    }

    /// Looks for blocks that the embedded node's pins lack.
    async fn walk_pins(&self) -> Result<()> {
        let Some(node) = self.local.ipfs.embedded() else { return Ok(()) };
        let scrubber = &self.scrubber;
        let Some(pace) = scrubber.state.lock().ledger.pass.begin_walk() else {
            log::warn!(
                "the scrub skips its search for missing blocks, because restarts keep interrupting it: run `pinfold \
                 recover` when the board can stay on"
            );
            return Ok(());
        };
        scrubber.save().await;
        let walked = node.find_incomplete(pace).await;
        scrubber.state.lock().ledger.pass.end_walk();
        walked.map(drop)
    }

    /// Has the leader check that a pin covers every file. Returns whether the request was committed. Without
    /// a majority, blocks are still scrubbed.
    async fn ask_for_claim_check(&self) -> bool {
        let tree = self.local.tree();
        let has_entries = [ROOT, REMOVED, LINKED].into_iter().any(|area| tree.is_empty(area) == Ok(false));
        if !has_entries || !self.local.checks_claims() || self.local.consensus.leader().is_none() {
            return false;
        }
        let change = TreeChange { at: Timestamp::now().unix_nanos(), ops: vec![Op::Check] };
        let asked = self.local.consensus.propose(Command::Tree(change)).await;
        asked
            .inspect_err(|error| log::warn!("the claims of files are not checked this time: {error}"))
            .is_ok()
    }

    async fn finish_pass(&self, pace: Pace) -> Result<()> {
        let scrubber = &self.scrubber;
        let node = self.local.ipfs.embedded();
        let is_checking = self.ask_for_claim_check().await;
        self.walk_pins().await?;
        let deadline = Instant::now() + REPAIR_TIMEOUT;
        while Instant::now() < deadline {
            let lost_blocks = node.as_ref().map_or(0, |node| node.lost_blocks());
            let is_checked = !is_checking || self.local.tree().note(LeaderNote::Check)?.is_none();
            if is_checked && lost_blocks == 0 && self.local.tracker().damaged_copies().await? == 0 {
                break;
            }
            runtime::sleep(REPAIR_POLL).await;
        }
        self.take_tally();
        {
            let ledger = &mut scrubber.state.lock().ledger;
            if ledger.pass.requested && pace == Pace::Gentle {
                // A request has started the pass over.
                return Ok(());
            }
            ledger.finish(Timestamp::now());
        }
        scrubber.save().await;
        Ok(())
    }
}

/// Verifies the blocks, a slice at a time.
pub(super) struct ScrubWorker(pub(super) Arc<PlacementService>);

#[async_trait]
impl Worker for ScrubWorker {
    fn name(&self) -> String {
        "scrub".into()
    }

    async fn wait(&mut self, last: Option<Round>) {
        let scrubber = &self.0.scrubber;
        let _ = self.0.local.ipfs.opened().await;
        if last.is_none() && scrubber.state.lock().ledger.is_failing() {
            // The disk may just have been replaced, and the alert should end with it.
            let _ = self.0.identify_node().await;
        }
        let wait = scrubber.pass().pause(last.is_some_and(|last| last.failed));
        smol::future::or(scrubber.requested.wait(), runtime::sleep(wait)).await;
    }

    async fn work(&mut self) -> Result<()> {
        let scrubber = &self.0.scrubber;
        let result = if scrubber.pass().requested {
            self.0.scrub_slice(Pace::Full).await
        } else {
            let interrupted = async {
                scrubber.requested.wait().await;
                Ok(())
            };
            smol::future::or(interrupted, self.0.scrub_slice(Pace::Gentle)).await
        };
        scrubber.state.lock().error = result.as_ref().err().map(ToString::to_string).unwrap_or_default();
        result.inspect_err(|error| log::warn!("the scrub cannot continue now: {error}"))
    }
}

/// Records the damage that the node has found and repaired.
pub(super) struct DamageCounter(pub(super) Arc<PlacementService>);

#[async_trait]
impl Worker for DamageCounter {
    fn name(&self) -> String {
        "damage-count".into()
    }

    async fn wait(&mut self, last: Option<Round>) {
        if last.is_some() {
            runtime::sleep(DAMAGE_SAVE_DELAY).await;
        }
        self.0.local.tracker().wait_tally().await;
    }

    async fn work(&mut self) -> Result<()> {
        if let Err(error) = self.0.identify_node().await {
            log::debug!("attributing damage to the last known IPFS node: {error}");
        }
        self.0.take_tally();
        self.0.scrubber.save().await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use testkit::unreadable::while_unreadable;

    #[test]
    fn the_history_of_a_failing_disk_outlasts_a_failed_read() {
        let folder = tempfile::tempdir().unwrap();
        let (file, mut ledger) = (folder.path().join(FILE), ScrubLedger::new("node".into()));
        ledger.count(pinfold_tracker::DamageCounts { found: 1_000, repaired: 1_000 });
        ledger.save(&file).unwrap();
        smol::block_on(while_unreadable(&file, || Scrubber::new(folder.path())).save());
        assert!(ScrubLedger::load(&file).is_failing());
    }
}
