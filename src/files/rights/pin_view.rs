//! The pin list as one caller may use it. This is the APIs' only access to pins, so none of them can skip the
//! permission checks.

use crate::Files;
use cid::Cid;
use futures::stream::{BoxStream, StreamExt as _, TryStreamExt as _};
use pinfold_base::error::Result;
use pinfold_base::input::path::Name;
use pinfold_base::runtime::{self, boxed};
use pinfold_base::types::{ContentVersion, GlobalPinInfo, Shortfall};
use pinfold_ipfs::{HeldBlock, RepoFacts, RepoStat, UploadHolds};
use pinfold_peer::network::PinVisibility;
use pinfold_peer::pins::health::PinHealth;
use pinfold_peer::pins::options::PinOptions;
use pinfold_peer::pins::summary::{ReplicaSummary, RequestStatus};
use pinfold_peer::pins::{PinService, UnfetchedRemoval, UploadGuard};
use pinfold_state::tree::{deleted_files, Lookup as _, RestoreLookup as _, ROOT};
use pinfold_state::{Command, Member, Pin, PinMode, RequestId};
use pinfold_tracker::StatusFilter;
use std::collections::BTreeMap;
use std::future::ready;
use std::sync::Arc;

const STATUSES_AT_ONCE: usize = 16;

type Statuses = BoxStream<'static, Result<GlobalPinInfo>>;

/// Lists leave out the pins of other users' private files, and calls that name one are refused. Clone is
/// cheap.
#[derive(Clone)]
pub struct PinView(Files);

impl Files {
    /// Refuses members, guests and tokens for one folder.
    pub fn pins(&self) -> Result<PinView> {
        self.principal.check_unlimited().map(|()| PinView(self.clone()))
    }
}

impl PinView {
    fn reading(&self) -> &Arc<PinService> {
        &self.0.service.pins
    }

    fn changing(&self) -> Result<&Arc<PinService>> {
        self.0.principal.check_admin("change pins").map(|()| self.reading())
    }

    pub fn find(&self, cid: &Cid) -> Result<Option<Pin>> {
        Ok(self.0.service.local.find(cid)?.filter(|pin| self.0.shows(pin)))
    }

    /// Returns the pin, or ipfs-cluster's error if the CID is not pinned.
    #[boxed]
    pub async fn get(&self, cid: &Cid) -> Result<Pin> {
        self.0.check_cid(cid)?;
        self.0.service.local.allocation(cid).await
    }

    /// The pins of a CID as version 0 and as version 1.
    pub fn find_any_version(&self, cid: &Cid) -> Result<Vec<Pin>> {
        let forms = std::collections::BTreeSet::from_iter(super::access::forms_of(cid));
        forms.iter().filter_map(|cid| self.find(cid).transpose()).collect()
    }

    /// In key order, at constant memory.
    pub fn all(&self) -> BoxStream<'static, Result<Pin>> {
        let files = self.0.clone();
        self.0.service.local.allocations().try_filter(move |pin| ready(files.shows(pin))).boxed()
    }

    /// Reads pins in pages of `rows`, filters them with `wanted` and maps each page with `make`, off the
    /// executor.
    pub fn pages<T: Send + 'static>(
        &self,
        rows: usize,
        wanted: impl Fn(&Pin) -> bool + Clone + Send + 'static,
        make: impl Fn(Vec<Pin>) -> T + Clone + Send + 'static,
    ) -> BoxStream<'static, Result<T>> {
        let files = self.0.clone();
        self.0.service.local.pages_of_pins(rows, move |mut page| {
            page.retain(|pin| wanted(pin) && files.shows(pin));
            make(page)
        })
    }

    /// Maps each visible pin with `make`, and pairs the result with the state of its copies.
    pub async fn with_summaries<T: Send + 'static>(
        &self,
        make: impl Fn(&Pin) -> Option<T> + Clone + Send + 'static,
    ) -> Result<BoxStream<'static, Result<Vec<(T, ReplicaSummary)>>>> {
        let files = self.0.clone();
        self.reading().pins_with_summaries(move |pin| make(pin).filter(|_| files.shows(pin))).await
    }

    /// The pins that do not exist only for files, with their copies. `None` if [`PinView::with_summaries`] is
    /// the cheaper way.
    #[boxed]
    pub async fn plain_with_summaries(&self) -> Result<Option<Vec<(Pin, ReplicaSummary)>>> {
        let Some(mut pins) = self.reading().plain_pins().await? else { return Ok(None) };
        pins.retain(|pin| self.0.shows(pin));
        let mut summaries = Vec::new();
        for batch in pins.chunks(Command::MAX_BATCH) {
            summaries.extend(self.0.summaries_of(batch).await);
        }
        let mut all = Vec::from_iter(pins.into_iter().zip(summaries));
        // Only its full status tells whether a pin is queued, under way or has failed.
        let unfinished =
            Vec::from_iter(all.iter_mut().filter(|(_, summary)| summary.status != RequestStatus::Pinned));
        if unfinished.len() > STATUSES_AT_ONCE {
            return Ok(None);
        }
        let updates = unfinished.into_iter().map(|(pin, summary)| async move {
            self.reading()
                .status(&pin.cid, false)
                .await
                .map(|status| *summary = self.replica_summary(pin, &status))
        });
        futures::future::try_join_all(updates).await?;
        Ok(Some(all))
    }

    /// The lines of the pin list, with the file tree.
    pub fn export(&self) -> BoxStream<'static, Result<Vec<u8>>> {
        runtime::unblocked(self.0.tree.export(self.0.principal.viewer.clone()))
    }

    /// Whether the pinning service lists a pin because of an added entry.
    pub fn is_listed_entry(&self, pin: &Pin) -> bool {
        self.0.is_listed_entry(pin)
    }

    /// The pin as the pinning service lists it, if an upper pin covers the name of another claim.
    pub fn without_upper_pin(&self, pin: &Pin) -> Option<Pin> {
        pin.upper_pin().and_then(|_| self.0.tree.without_upper_pin(pin.clone()).ok())
    }

    /// Whether the name of a pin stands for an added entry that has all of its content.
    pub fn names_whole_entry(&self, pin: &Pin) -> bool {
        self.is_listed_entry(pin) && deleted_files::may_be_missing(&self.0.tree, &pin.cid) == Ok(false)
    }

    /// The replaced pins that an unpin of `cid` takes along.
    #[boxed]
    pub async fn freed_with(&self, cid: Cid) -> Result<Vec<String>> {
        if self.find(&cid)?.is_none_or(|pin| pin.is_only_replaced()) {
            return Ok(Vec::new());
        }
        let mut freed = std::collections::BTreeSet::new();
        for old in self.reading().abandoned_with(cid).await? {
            let old = self.find(&old)?.filter(|old| {
                self.0.tree.any_user(&old.cid, |path| {
                    Ok(path.is_promised() && old.replacements().all(|claim| !claim.is_hidden))
                }) != Ok(true)
            });
            freed.extend(old.map(|old| old.cid.to_string()));
        }
        Ok(Vec::from_iter(freed))
    }

    /// Whether lists leave a pin out, because it only waits for its successor.
    pub fn is_unlisted(&self, pin: &Pin) -> bool {
        self.0.service.local.is_unlisted(pin)
    }

    /// Whether a top-level file has the name and the content of a pin.
    pub fn has_matching_file(&self, pin: &Pin) -> bool {
        let file = Name::new(&pin.name).and_then(|name| self.0.tree.child(ROOT, &name.key));
        file.is_ok_and(|file| file.is_some_and(|file| file.cid() == Some(pin.cid)))
    }

    /// Content sizes, read from the root blocks. A CID paired with `true` may be fetched from other boards.
    #[boxed]
    pub async fn sizes(&self, wanted: &[(Cid, bool)]) -> Result<Vec<Option<u64>>> {
        wanted.iter().try_for_each(|(cid, _)| self.0.check_cid(cid))?;
        Ok(self.0.service.local.sizes_of(wanted).await)
    }

    #[boxed]
    pub async fn status(&self, cid: &Cid, local: bool) -> Result<GlobalPinInfo> {
        self.0.check_cid(cid)?;
        self.reading().status(cid, local).await
    }

    /// How many blocks each holder has reached, by its peer id.
    #[boxed]
    pub async fn blocks_reached(&self, pin: &Pin) -> Result<BTreeMap<String, u64>> {
        self.0.check_cid(&pin.cid)?;
        Ok(self.reading().blocks_reached(pin).await)
    }

    #[boxed]
    pub async fn visibilities(&self, cids: Vec<Cid>) -> Result<Vec<PinVisibility>> {
        cids.iter().try_for_each(|cid| self.0.check_cid(cid))?;
        Ok(self.0.service.network.visibilities(cids).await)
    }

    /// The ids of the boards whose statuses may describe an outdated version of a pin.
    #[boxed]
    pub async fn lagging(&self) -> Arc<[String]> {
        self.reading().lagging().await.iter().map(ToString::to_string).collect()
    }

    #[boxed]
    pub async fn status_all(&self, filter: StatusFilter, local: bool) -> Result<Statuses> {
        Ok(self.visible(self.reading().status_all(filter, local).await?))
    }

    fn visible(&self, all: Statuses) -> Statuses {
        let files = self.0.clone();
        let (view, is_restoring) = (self.clone(), !files.tree.restores().is_ok_and(|all| all.is_empty()));
        let is_restored =
            move |cid: Cid| view.0.tree.restore_claim(&cid) != Ok(None) && view.find(&cid) == Ok(None);
        all.try_filter(move |info| {
            ready(
                files.check_named(&info.cid).is_ok()
                    && !(is_restoring && info.cid.parse().is_ok_and(&is_restored)),
            )
        })
        .boxed()
    }

    #[boxed]
    pub async fn holding(&self, cid: &Cid) -> Result<Option<(Pin, PinHealth)>> {
        self.0.check_cid(cid)?;
        self.reading().holding(cid).await
    }

    pub fn replica_summary(&self, pin: &Pin, message: &GlobalPinInfo) -> ReplicaSummary {
        self.reading().replica_summary(pin, message)
    }

    /// Where the IPFS nodes of a pin's holders listen.
    pub fn ipfs_addresses(&self, pin: &Pin) -> Vec<String> {
        self.reading().ipfs_addresses(pin)
    }

    #[boxed]
    pub async fn recover(&self, cid: &Cid, local: bool) -> Result<GlobalPinInfo> {
        self.0.check_cid(cid)?;
        self.changing()?.recover(cid, local).await
    }

    #[boxed]
    pub async fn recover_all(&self, local: bool) -> Result<Statuses> {
        Ok(self.visible(self.changing()?.recover_all(local).await?))
    }

    #[boxed]
    pub async fn sync(&self, cid: &Cid, local: bool) -> Result<GlobalPinInfo> {
        self.0.check_cid(cid)?;
        self.changing()?.sync(cid, local).await
    }

    #[boxed]
    pub async fn sync_all(&self, local: bool) -> Result<Statuses> {
        Ok(self.visible(self.changing()?.sync_all(local).await))
    }

    /// The pins that no board has ever had in full. None of them keeps a file.
    #[boxed]
    pub async fn unfetched(&self) -> Result<BoxStream<'static, Result<Pin>>> {
        let pages = self.reading().failed_pins().await?;
        Ok(pages
            .map_ok(|page| futures::stream::iter(page.unfetched).map(|(pin, _)| Ok(pin)))
            .try_flatten()
            .boxed())
    }

    #[boxed]
    pub async fn remove_unfetched(&self) -> Result<BoxStream<'static, Result<UnfetchedRemoval>>> {
        self.changing()?.remove_unfetched().await
    }

    /// Options for pinning as Kubo does, which leaves the rest of an existing pin as it is.
    pub fn options_of(&self, cid: &Cid, wanted: PinOptions) -> Result<PinOptions> {
        self.0.check_cid(cid)?;
        self.reading().options_of(cid, wanted)
    }

    /// Makes a plain pin, whatever entries the CID has.
    #[boxed]
    pub async fn pin(&self, cid: Cid, options: PinOptions) -> Result<Pin> {
        let make = async { self.changing()?.pin(cid, options.clone()).await };
        self.0.checking(cid, &options, Box::pin(make)).await
    }

    /// Like `pin`, then streams the number of blocks that the holders have reached until they finish.
    #[boxed]
    pub async fn pin_and_follow(
        &self,
        cid: Cid,
        options: PinOptions,
    ) -> Result<BoxStream<'static, Result<u64>>> {
        let make = async { self.changing()?.pin_and_follow(cid, options.clone()).await };
        self.0.checking(cid, &options, Box::pin(make)).await
    }

    /// Streams the progress of a CID that is pinned. Unless it `is_new`, a failed pin is retried.
    #[boxed]
    pub async fn follow(&self, cid: Cid, is_new: bool) -> Result<BoxStream<'static, Result<u64>>> {
        self.0.check_cid(&cid)?;
        self.changing()?.follow(cid, is_new).await
    }

    /// Pins content that the caller has stored in this board's node. Permissions are still checked, because
    /// an archive can name a root without containing its blocks. `uploaded` says whether the caller has sent
    /// the whole DAG, or only its root.
    #[boxed]
    pub async fn pin_local_content(&self, cid: Cid, uploaded: PinMode) -> Result<Option<Shortfall>> {
        let make = async {
            self.changing()?;
            self.0.service.pin_local_content(cid, uploaded).await
        };
        self.0.checking(cid, &PinOptions::default(), Box::pin(make)).await
    }

    /// Records a block that the caller has stored in this board's Kubo for a pin of an upper cluster.
    pub async fn note_uploaded_root(&self, cid: Cid) -> Result<()> {
        self.changing()?.note_uploaded_root(cid).await
    }

    /// The request that currently holds a name.
    #[boxed]
    pub async fn holder_of(&self, name: &str) -> Result<Option<RequestId>> {
        self.reading().holder_of(name).await
    }

    /// The versions of a named pin.
    #[boxed]
    pub async fn versions(&self, name: &str) -> Result<Vec<ContentVersion>> {
        self.reading().versions(name).await
    }

    #[boxed]
    pub async fn bring_back(&self, name: &str, cid: Cid) -> Result<()> {
        self.changing()?.bring_back(name, cid).await
    }

    #[boxed]
    pub async fn forget_version(&self, name: &str, cid: Cid) -> Result<()> {
        self.changing()?.forget_version(name, cid).await
    }

    #[boxed]
    pub async fn repo_stat(&self) -> RepoStat {
        self.reading().repo_stat().await
    }

    #[boxed]
    pub async fn repo_facts(&self) -> RepoFacts {
        self.reading().repo_facts().await
    }

    /// Keeps garbage collections from starting until it is dropped.
    pub fn hold_collections(&self) -> Result<UploadGuard> {
        self.changing()?.uploads.hold_collections()
    }

    /// Protects the blocks that the caller is about to store for an upper cluster.
    pub async fn renew_upload_hold(&self) -> Result<()> {
        self.changing()?.renew_upload_hold().await
    }

    pub async fn release_upload_holds(&self, tokens: Vec<u64>) -> Result<UploadHolds> {
        self.changing()?.release_upload_holds(tokens).await
    }

    pub async fn find_held_block(&self, cid: Cid) -> Result<HeldBlock> {
        self.0.check_cid(&cid)?;
        Ok(self.changing()?.find_held_block(cid).await)
    }

    /// For each board in turn: the CIDs that it has removed, in at least one batch, and then its error if it
    /// had one.
    #[boxed]
    pub async fn collect_garbage(
        &self,
        local: bool,
    ) -> Result<BoxStream<'static, (Member, Result<Vec<String>>)>> {
        let pins = self.changing()?;
        let shows_cids = self.0.before_collection().await;
        let hide = move |cids| if shows_cids { cids } else { Vec::new() };
        Ok(pins.collect(local).map(move |(member, cids)| (member, cids.map(hide))).boxed())
    }

    /// Collects garbage on all boards, and streams each CID as it is removed.
    #[boxed]
    pub async fn stream_garbage(&self) -> Result<BoxStream<'static, Result<String>>> {
        let pins = self.changing()?;
        let shows_cids = self.0.before_collection().await;
        Ok(pins.gc_stream().try_filter(move |_| ready(shows_cids)).boxed())
    }
}
