//! One update of a mirror: judge the record, accept the index, store the blocks, stage the plan, and apply it.

use super::delta::{Delta, DeltaItem};
use super::entry::identity_at_source;
use super::holdings::Holdings;
use super::index::{malformed, Index};
use super::planning::Planner;
use super::signing::{after_former_keys, is_older, verify_loss, verify_record};
use super::storage::{if_found, WorkingUpload};
use super::survey::{Survey, Surveyor};
use super::{MirrorService, MirrorStatus, Receipt};
use bytes::Bytes;
use data_encoding::BASE64;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::input::content::ContentPath;
use pinfold_base::input::path::TreePath;
use pinfold_base::runtime::boxed;
use pinfold_base::spill::FingerprintSet;
use pinfold_base::{humanize, random, runtime};
use pinfold_files::new_id;
use pinfold_ipfs::car;
use pinfold_peer::principal::Principal;
use pinfold_state::codec::cut;
use pinfold_state::tree::mirrors::{
    Mirror, MirrorLookup as _, MirrorNetwork, MirrorStage, MirrorStep, ResolvedName,
};
use pinfold_state::tree::{EntryId, Lookup as _, Op, STAGED};
use pinfold_state::version::SOURCE_IDENTITIES;
use serde::{Deserialize, Serialize};
use std::time::Duration;

const DISK_CHECK_INTERVAL: Duration = Duration::from_secs(1);
const MAX_PROBLEM: usize = 1_024;
/// Begins the problem of a mirror with a network, if trying again will not help.
pub(super) const REFUSED: &str = "refused: ";
/// Stands between a refusal and the latest other failure.
const SINCE_THEN: &str = "; since then: ";
const DAMAGED: &str =
    "the version is damaged or cut off, so the mirror stays as it is: the next trip or attempt sends the rest again";
/// A confirmation is recorded at least this often, in seconds. Recording every poll would wear the card.
const CONFIRMATION_INTERVAL: u64 = 3_600;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UpdateOutcome {
    Updated,
    /// The mirror had this version already.
    Current,
    /// The mirror has accepted a newer version.
    Older,
    /// The delta lacks blocks that the mirror needs.
    Incomplete,
}

#[derive(Serialize, Deserialize)]
pub struct UpdateReport {
    pub outcome: UpdateOutcome,
    pub mirror: MirrorStatus,
}

/// A version whose signatures have been checked.
pub(super) struct OfferedVersion {
    pub resolution: Vec<ResolvedName>,
    pub record: Vec<u8>,
    /// Whether it shows that the source has nothing newer. A disk that is applied again does not.
    pub is_news: bool,
    pub is_polled: bool,
}

pub(super) struct Update<'a> {
    pub service: &'a MirrorService,
    pub id: EntryId,
    pub mirror: Mirror,
    pub holdings: Holdings,
    /// The index of the newest accepted version, if it can be read.
    pub index: Option<Index>,
    /// What counts towards the limit, except for the files that are arriving.
    pub bytes_besides_new_files: u64,
    has_read_files: bool,
    has_read_lost: bool,
    _turn: smol::lock::MutexGuardArc<()>,
}

/// The problem of a delta whose record could not be read. Reading that very record ends it.
fn damaged_record(checksum: u32) -> String {
    format!("the record {checksum:08x} is damaged or cut off, so the mirror stays as it is: the next trip sends it again")
}

pub(super) fn superseded() -> Error {
    Error::cancelled("the mirror was changed or updated from elsewhere meanwhile: run this again")
}

impl<'a> Update<'a> {
    pub fn begin(service: &'a MirrorService, id: EntryId) -> BoxFuture<'a, Result<Box<Update<'a>>>> {
        Box::pin(async move {
            let turn = service.turn(id).await;
            service.prepare().await?;
            let (mirror, holdings) = (service.finish_plan(id).await?, Holdings::default());
            let entry = mirror.index.map(|entry| service.local.tree().node(entry)).transpose()?.flatten();
            let index = service.stored_index(entry.and_then(|entry| entry.cid())).await?;
            Ok(Box::new(Update {
                service,
                id,
                mirror,
                holdings,
                index,
                bytes_besides_new_files: 0,
                has_read_files: false,
                has_read_lost: false,
                _turn: turn,
            }))
        })
    }

    async fn read_lost(&mut self) -> Result<()> {
        if !std::mem::replace(&mut self.has_read_lost, true) {
            self.holdings.lost = self.service.lost_pins(self.id, &self.mirror).await?;
        }
        Ok(())
    }

    async fn lacks_nothing(&mut self) -> Result<bool> {
        self.read_lost().await?;
        Ok(self.mirror.stage == MirrorStage::Current
            && self.mirror.skipped.count == 0
            && self.holdings.lost.is_empty()
            && self.index.is_some())
    }

    /// Whether a release before 0.32 has applied the present version, and dropped its identities.
    async fn lacks_identities(&self) -> Result<bool> {
        let is_unknown = identity_at_source(&self.service.folder(self.id)?.node).is_none()
            && self.service.local.tree().speaks(SOURCE_IDENTITIES)?;
        let Some(index) = self.index.as_ref().filter(|_| is_unknown) else { return Ok(false) };
        let top = if_found(index.entries(&self.service.blocks()?).next().await)?.flatten();
        Ok(top.is_none_or(|top| top.identity.is_some()))
    }

    #[boxed]
    async fn survey(&mut self, index: &Index, lost_at_source: &FingerprintSet) -> Result<Survey> {
        if !std::mem::replace(&mut self.has_read_files, true) {
            self.read_lost().await?;
            self.service.read_files(self.id, self.mirror.since, &mut self.holdings).await?;
            self.service.read_incoming(self.mirror.incoming, &mut self.holdings).await?;
        }
        Surveyor::new(self.service, &self.holdings)?
            .survey(index, lost_at_source, self.mirror.settings.limit_bytes)
            .await
    }

    #[boxed]
    pub async fn receipt(&mut self) -> Result<Receipt> {
        let is_whole = self.lacks_nothing().await?;
        let lacks = match self.index.clone().filter(|_| !is_whole) {
            Some(index) => self.survey(&index, &FingerprintSet::default()).await?.receipt,
            None => Receipt::default(),
        };
        Ok(Receipt {
            site: format!("{:016x}", self.id),
            record: BASE64.encode(&self.mirror.record),
            index: self.index.as_ref().map(|index| index.content().cid),
            ..lacks
        })
    }

    pub fn check_limit(&self, bytes: u64) -> Result<()> {
        let limit = self.mirror.settings.limit_bytes;
        if bytes <= limit {
            return Ok(());
        }
        Err(Error::too_large(format!("with this version the mirror would store at least {}, counting Removed and unfinished versions, but its \
limit is {}: raise the limit, or delete its files in Removed", humanize::bytes(bytes), humanize::bytes(limit))))
    }

    /// Changes the record, unless another update has begun or the mirror has another name.
    #[boxed]
    pub async fn commit(&mut self, ops: &[Op], change: &(dyn Fn(&mut Mirror) + Sync)) -> Result<()> {
        let own = &self.mirror;
        let checked = |now: &mut Mirror| {
            if (now.stage, now.index, &now.settings.name) != (own.stage, own.index, &own.settings.name) {
                return Err(superseded());
            }
            change(now);
            Ok(())
        };
        self.service.change_record(self.id, ops, &checked).await?;
        change(&mut self.mirror);
        Ok(())
    }

    /// Returns the outcome if the mirror needs no block of this version.
    #[boxed]
    pub async fn judge(&mut self, offered: &OfferedVersion) -> Result<Option<UpdateOutcome>> {
        let unread = damaged_record(crc32fast::hash(&offered.record));
        if self.mirror.problem.as_ref().is_some_and(|problem| problem.contains(&unread)) {
            self.commit(&[], &|mirror| mirror.problem = None).await?;
        }
        if is_older(&offered.resolution, &self.mirror.resolution)? {
            return Ok(Some(UpdateOutcome::Older));
        }
        if !self.mirror.resolution.ends_with(&offered.resolution)
            || !self.lacks_nothing().await?
            || self.lacks_identities().await?
        {
            return Ok(None);
        }
        self.confirm(offered).await.map(Some)
    }

    async fn confirm(&mut self, offered: &OfferedVersion) -> Result<UpdateOutcome> {
        let (now, interval) = (
            Timestamp::now().secs,
            self.mirror.settings.max_age.map_or(u64::MAX, |age| age / 8).min(CONFIRMATION_INTERVAL),
        );
        if offered.is_news
            && (!offered.is_polled
                || now.abs_diff(self.mirror.confirmed) >= interval
                || self.mirror.problem.is_some())
        {
            self.commit(&[], &|mirror| {
                (mirror.confirmed, mirror.record, mirror.problem) = (now, offered.record.clone(), None)
            })
            .await?;
        }
        Ok(UpdateOutcome::Current)
    }

    /// Makes a version the newest accepted one, if it is within the limits.
    #[boxed]
    pub async fn accept(
        &mut self,
        offered: &OfferedVersion,
        index: &Index,
        upload: WorkingUpload,
    ) -> Result<Survey> {
        let stored = upload.finish(index.content(), STAGED).await?;
        let mut survey = self.survey(index, &FingerprintSet::default()).await?;
        self.check_limit(survey.total_bytes)?;
        let (stage, needed_bytes) = (MirrorStage::Receiving(random::id()?), survey.needed_bytes);
        self.commit(&stored.ops, &|mirror| {
            // After an older record of the same version, the newer one would count as news again.
            if offered.is_news || !mirror.resolution.ends_with(&offered.resolution) {
                mirror.record.clone_from(&offered.record);
            }
            mirror.resolution = after_former_keys(&offered.resolution, &mirror.resolution);
            // Reading the present version again does not bring the one that has failed.
            if offered.is_news || mirror.stage != MirrorStage::Current {
                mirror.problem = None;
            }
            (mirror.stage, mirror.index, mirror.needed_bytes) = (stage, Some(stored.entry), needed_bytes);
        })
        .await?;
        stored.pending.done();
        let surveyed = self.mirror.incoming;
        // Blocks that only abandoned versions need would fill the store.
        let abandoned = self.service.unplaced_bytes(&self.mirror)?.saturating_sub(survey.arrived_bytes);
        if self.index.as_ref().is_none_or(|old| old.root.cid != index.root.cid)
            && abandoned > survey.arrived_bytes
        {
            self.drop_incoming().await?;
        }
        // Until that commit, the leader could release the blocks of the previous version.
        let now = self.service.record_of(self.id)?;
        if now.incoming != surveyed {
            (self.mirror.incoming, self.mirror.placed_bytes) = (now.incoming, now.placed_bytes);
            self.service.read_incoming(now.incoming, &mut self.holdings).await?;
            survey = self.survey(index, &FingerprintSet::default()).await?;
        }
        self.bytes_besides_new_files = survey.total_bytes - survey.new_bytes;
        Ok(survey)
    }

    /// Stores the rest of a delta, and applies the accepted version if that completes it.
    #[boxed]
    pub async fn complete(
        &mut self,
        offered: &OfferedVersion,
        index: &Index,
        survey: Survey,
        delta: Delta,
    ) -> Result<UpdateOutcome> {
        let lost = self.take_blocks(delta, survey.wanted).await?;
        let survey = self.survey(index, &lost).await?;
        self.check_limit(survey.total_bytes)?;
        if survey.awaited > 0 {
            return Ok(UpdateOutcome::Incomplete);
        }
        let (service, plan) = (self.service, new_id()?);
        let committed = async {
            let plan = Planner::stage(service, &self.holdings, self.id, index, plan).await?;
            let placed = service.unplaced_bytes(&self.mirror)?.min(survey.new_bytes);
            self.commit(&[Op::Mirror(MirrorStep::Advance(self.id))], &|mirror| {
                if offered.is_news || mirror.shown != mirror.sequence() {
                    mirror.confirmed = Timestamp::now().secs;
                }
                (mirror.stage, mirror.skipped) = (MirrorStage::Applying(plan.id), plan.skipped.clone());
                mirror.last_created = mirror.last_created.max(plan.last_created);
                mirror.placed_bytes += placed;
            })
            .await
        }
        .await;
        // After any other error the plan may have been committed. If not, the leader finds it abandoned.
        if committed == Err(superseded()) {
            service
                .commit(Vec::from_iter(
                    service.local.tree().node(plan)?.map(|plan| Op::Discard(plan.expected())),
                ))
                .await?;
        }
        committed?;
        service.finish_plan(self.id).await.map(|_| UpdateOutcome::Updated)
    }

    /// Updates from a delta as a CAR archive. `is_live` if it comes straight from the source.
    #[boxed]
    pub async fn receive(
        &mut self,
        archive: BoxStream<'static, Result<Bytes>>,
        is_live: bool,
    ) -> Result<UpdateOutcome> {
        let damaged = |error: Error| match error.kind() {
            Kind::Invalid | Kind::Corrupt => Error::invalid(DAMAGED),
            _ => error,
        };
        let mut blocks = car::CarReader::open(archive).await.map_err(damaged)?.into_blocks().map_err(damaged);
        let Some(signed) = blocks.try_next().await? else {
            return Ok(UpdateOutcome::Incomplete);
        };
        let name = self.mirror.settings.name.clone();
        let record = verify_record(&name, &signed.data)?;
        let root =
            ContentPath::parse(&record.value).ok().and_then(|path| path.root_cid()).ok_or_else(malformed)?;
        let is_news =
            is_live || verify_record(&name, &self.mirror.record).ok().is_none_or(|known| record > known);
        let offered = OfferedVersion {
            resolution: vec![ResolvedName {
                name: name.clone(),
                sequence: Some(record.sequence),
                value: record.value,
            }],
            record: signed.data.into(),
            is_news,
            is_polled: is_live,
        };
        if let Some(outcome) = self.judge(&offered).await? {
            return Ok(outcome);
        }
        let mut delta = blocks
            .map_ok(move |block| {
                verify_loss(&name, &root, &block.data).map_or(DeltaItem::Block(block), DeltaItem::Lost)
            })
            .boxed();
        let mut upload = self.service.index_upload(self.id, self.index.as_ref())?;
        let Some(index) = self.read_index(root, &mut delta, &mut upload).await? else {
            return Ok(UpdateOutcome::Incomplete);
        };
        let survey = self.accept(&offered, &index, upload).await?;
        self.complete(&offered, &index, survey, delta).await
    }

    /// Records why the update failed, if it did.
    #[boxed]
    pub async fn end(&self, outcome: Result<UpdateOutcome>) -> Result<UpdateOutcome> {
        if let Some(error) = outcome.as_ref().err().filter(|error| error.kind() != Kind::Cancelled) {
            let is_refusal = matches!(
                error.kind(),
                Kind::Conflict | Kind::Full | Kind::TooLarge | Kind::Version | Kind::Invalid | Kind::Corrupt
            );
            self.note_problem(error.message(), is_refusal).await;
        }
        outcome
    }

    async fn note_problem(&self, problem: &str, is_refusal: bool) {
        let has_network = self.mirror.settings.network != MirrorNetwork::Offline;
        let problem = &[if is_refusal && has_network { REFUSED } else { "" }, problem].concat();
        let note = |mirror: &mut Mirror| {
            // An outage is normal for some sites, and must not hide a refusal.
            let known = mirror.problem.as_deref().filter(|known| !is_refusal && known.starts_with(REFUSED));
            let refusal = known.and_then(|known| known.split(SINCE_THEN).next());
            let text =
                refusal.map_or_else(|| problem.clone(), |refusal| [refusal, SINCE_THEN, problem].concat());
            mirror.problem = Some(cut(&text, MAX_PROBLEM).to_owned());
            Ok(())
        };
        if let Err(error) = self.service.change_record(self.id, &[], &note).await {
            log::debug!(target: "cluster", "cannot record why an update failed: {error}");
        }
    }
}

impl MirrorService {
    /// Applies what is left of a mirror's plan. Returns the record after that.
    #[boxed]
    pub(super) async fn finish_plan(&self, id: EntryId) -> Result<Mirror> {
        loop {
            let mirror = self.record_of(id)?;
            if mirror.plan().is_none() {
                return Ok(mirror);
            }
            self.commit(vec![Op::Mirror(MirrorStep::Advance(id))]).await?;
        }
    }

    #[boxed]
    pub(crate) async fn finish_plans(&self) -> Result<()> {
        for id in self.local.tree().mirroring()?.mirrors {
            self.finish_plan(id).await?;
        }
        Ok(())
    }

    /// Any admin who sees a mirror may update it, since only its source decides what it gets.
    async fn visible_mirror(&self, by: &Principal, path: &TreePath) -> Result<EntryId> {
        by.check_admin("update a mirror")?;
        self.prepare().await?;
        Ok(self.files.view(by.clone()).get(path)?.node.id)
    }

    /// Interrupts a poll, which could take days. The blocks that it has committed stay.
    async fn begin_for_disk(&self, by: &Principal, path: &TreePath) -> Result<Box<Update<'_>>> {
        let id = self.visible_mirror(by, path).await?;
        self.record_of(id)?;
        *self.disk_calls.lock().entry(id).or_default() += 1;
        Update::begin(self, id).await
    }

    #[boxed]
    pub async fn receipt(&self, by: &Principal, path: &TreePath) -> Result<Receipt> {
        self.begin_for_disk(by, path).await?.receipt().await
    }

    /// A caller that cannot read the start of the archive gives the CRC-32 of the record that belongs there.
    #[boxed]
    pub async fn import(
        &self,
        by: &Principal,
        path: &TreePath,
        archive: BoxStream<'static, Result<Bytes>>,
        unread_record: Option<u32>,
    ) -> Result<UpdateReport> {
        let mut update = self.begin_for_disk(by, path).await?;
        let outcome = match unread_record {
            Some(checksum) => Err(Error::invalid(damaged_record(checksum))),
            None => update.receive(archive, false).await,
        };
        Ok(UpdateReport { outcome: update.end(outcome).await?, mirror: self.mirror_status(update.id)? })
    }

    /// Updates a mirror over its network.
    #[boxed]
    pub async fn update_now(&self, by: &Principal, path: &TreePath) -> Result<UpdateReport> {
        let id = self.visible_mirror(by, path).await?;
        let board = if self.record_of(id)?.settings.network == MirrorNetwork::Public {
            self.network.public_delegate()?
        } else {
            self.local.me
        };
        let outcome = if board == self.local.me {
            self.poll(id).await?
        } else {
            self.local.rpc.ask(board, &super::public::UPDATE, &id).await?
        };
        self.local.catch_up().await?;
        Ok(UpdateReport { outcome, mirror: self.mirror_status(id)? })
    }

    #[boxed]
    pub(super) async fn poll(&self, id: EntryId) -> Result<UpdateOutcome> {
        let disk_calls = || self.disk_calls.lock().get(&id).copied();
        let before = disk_calls();
        let interrupted = async {
            while disk_calls() == before {
                runtime::sleep(DISK_CHECK_INTERVAL).await;
            }
            Err(superseded())
        };
        smol::future::or(self.fetch(id), interrupted).await
    }

    #[boxed]
    async fn fetch(&self, id: EntryId) -> Result<UpdateOutcome> {
        let mut update = Update::begin(self, id).await?;
        let outcome = match update.mirror.settings.network {
            MirrorNetwork::Offline => {
                return Err(Error::conflict(
                    "the mirror has no network: update it from a disk, or give it the source's address",
                ))
            }
            MirrorNetwork::Https { login, .. } => update.fetch_by_https(login).await,
            MirrorNetwork::Public => update.fetch_in_public().await,
        };
        if outcome == Ok(UpdateOutcome::Older) {
            // On the public network, an outdated record may be all that a search has found.
            let is_refusal = update.mirror.settings.network != MirrorNetwork::Public;
            update
                .note_problem(
                    "the source offers an older version than the mirror has: ask its owner",
                    is_refusal,
                )
                .await;
        }
        update.end(outcome).await
    }
}
