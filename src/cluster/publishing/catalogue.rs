//! Tells the [`PublicNode`] what to serve, whenever the pins, the tree, the marks or the public boards have
//! changed.

use super::PublishingService;
use crate::Principal;
use async_trait::async_trait;
use parking_lot::Mutex;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::Result;
use pinfold_base::runtime::{self, Notify};
use pinfold_base::types::{PublicScope, FOLLOW_KEY};
use pinfold_base::worker::{Round, Worker};
use pinfold_ipfs::PinTask;
use pinfold_peer::network::policy::{has_private_files, is_unchecked, PublishingPolicy};
use pinfold_public::{PublicNode, PublicRoot, ReviewProgress};
use pinfold_state::public::PublicChange;
use pinfold_state::tree::{
    direct_pins, hidden_garbage, EntryId, Lookup as _, RestoreLookup as _, Tree, Viewer, ROOT,
};
use pinfold_state::{Event, Pin, PinMode, PinReader};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A review reads every pin, so after one the reviewer rests this many times as long, within these bounds.
const REST: (u32, Duration, Duration) = (10, Duration::from_millis(200), Duration::from_secs(30));
/// How often to check whether the policy has changed.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

struct CatalogueUpdater {
    service: Arc<PublishingService>,
    public_node: Arc<PublicNode>,
    /// Cuts the pause between reviews short, because something may have been made private.
    urgent: Notify,
    /// Counts the changes after which the cluster may have private content.
    alarms: Mutex<u64>,
}

pub(super) async fn run(service: Arc<PublishingService>, public_node: Arc<PublicNode>) {
    service.local.keys().until_confirmed().await;
    let events = service.local.consensus().events();
    let updater = Arc::new(CatalogueUpdater {
        service,
        public_node,
        urgent: Notify::default(),
        alarms: Mutex::default(),
    });
    let listen = async {
        while let Ok(event) = events.recv().await {
            updater.on_event(&event);
        }
    };
    let policy = updater.service.network.policy();
    let reviewer = Reviewer { updater: updater.clone(), policy, took: Duration::ZERO, is_unfinished: false };
    smol::future::or(listen, updater.service.local.workers.supervised(reviewer)).await;
}

struct Reviewer {
    updater: Arc<CatalogueUpdater>,
    /// The policy of the last review.
    policy: PublishingPolicy,
    /// How long the last review took to read the pins.
    took: Duration,
    is_unfinished: bool,
}

#[async_trait]
impl Worker for Reviewer {
    fn name(&self) -> String {
        "public-review".into()
    }

    async fn wait(&mut self, last: Option<Round>) {
        let Some(last) = last.filter(|_| !self.is_unfinished) else { return };
        let updater = &self.updater;
        let rest = if last.failed { REST.2 } else { (self.took * REST.0).clamp(REST.1, REST.2) };
        smol::future::or(updater.urgent.wait(), runtime::sleep(rest)).await;
        let unchanged = async {
            while !last.failed && updater.service.network.policy() == self.policy {
                runtime::sleep(POLL_INTERVAL).await;
            }
        };
        smol::future::or(updater.public_node.stale.wait(), unchanged).await;
    }

    async fn work(&mut self) -> Result<()> {
        let decided = self.updater.decide().await;
        self.policy = self.updater.service.network.policy();
        let built = self.updater.build_folders().await;
        let began = Instant::now();
        let updater = self.updater.clone();
        let policy = self.policy.clone();
        let reviewed = runtime::unblock(move || updater.review(&policy)).await;
        self.took = began.elapsed();
        self.is_unfinished = reviewed == Ok(ReviewProgress::Unfinished);
        reviewed.and(built).and(decided).inspect_err(|error| {
            log::warn!(target: "public", "not all public content can be served yet: {error}");
        })
    }
}

fn is_private(pin: &Pin, tree: &Tree) -> bool {
    pin.mark() == Some(false)
        || pin.is_unshared_upper_pin() && tree.needs(&pin.cid) != Ok(true)
        || direct_pins::is_withheld(tree, &pin.cid) != Ok(false)
}

impl CatalogueUpdater {
    fn on_event(&self, event: &Event) {
        for marked in self.service.network.folders.lock().values_mut() {
            marked.is_current &= match event {
                // While a folder above it has another name, its changes have other paths.
                Event::File(file) => {
                    let (changed, marked) = (Path::new(&file.path), Path::new(&marked.path));
                    !changed.starts_with(marked) && !marked.starts_with(changed)
                }
                other => *other != Event::Replaced,
            };
        }
        let may_be_private = match event {
            Event::File(file) => file.change == "removed" || !Viewer::Other.sees(file.access.as_ref()),
            Event::TrustChanged => {
                self.service.network.scope() != PublicScope::All
                    || !self.service.local.tree().restores().is_ok_and(|all| all.is_empty())
            }
            Event::Replaced => true,
            Event::Moved(pin) => is_private(pin, &self.service.local.tree()),
            other => other.pin().is_some_and(|pin| pin.mark() == Some(false) || pin.is_unshared_upper_pin()),
        };
        if may_be_private {
            let mut alarms = self.alarms.lock();
            *alarms += 1;
            self.public_node.expose_everything(false);
            self.public_node.search_everything(false);
        }
        if *event == Event::TrustChanged {
            self.urgent.notify();
        }
        self.public_node.stale.notify();
    }

    /// `public: all` in service.json speaks for the cluster only while the board is alone in it.
    async fn decide(&self) -> Result<()> {
        let service = &self.service;
        if service.network.requested_scope() != PublicScope::All
            || service.local.publicity()?.everything.is_some()
        {
            return Ok(());
        }
        while service.local.cluster_version() < pinfold_state::version::PUBLIC
            && service.local.member_ids().len() == 1
        {
            runtime::sleep(REST.1).await;
        }
        service
            .network
            .change_publicity(PublicChange::Everything {
                on: service.local.member_ids().len() == 1,
                unless_decided: true,
            })
            .await
    }

    /// A folder that cannot be built is left out: its previous version may contain what was removed.
    async fn build_folders(&self) -> Result<()> {
        let service = &self.service;
        let folders = &self.service.network.folders;
        let (marks, mut done) =
            (service.local.publicity().map(|row| row.entries).unwrap_or_default(), Ok(()));
        folders.lock().retain(|id, _| marks.contains(id));
        for id in marks {
            if let Err(error) = self.build(id).await {
                folders.lock().remove(&id);
                done = Err(error);
            }
        }
        done
    }

    async fn build(&self, id: EntryId) -> Result<()> {
        let folders = &self.service.network.folders;
        let node = {
            let mut folders = folders.lock();
            let Some(node_path) =
                self.service.local.tree().path_to(id)?.filter(|node_path| node_path.area() == ROOT)
            else {
                folders.remove(&id);
                return Ok(());
            };
            let marked = folders.entry(id).or_default();
            if marked.is_current && marked.path == node_path.path() {
                return Ok(());
            }
            // Set before building, so that a change during it is noticed.
            (marked.path, marked.is_current) = (node_path.path(), true);
            node_path.node
        };
        let cid = self.service.files.view(Principal::board()).content(&node).await?.cid;
        folders.lock().entry(id).or_default().root = Some((cid, Timestamp::now().secs));
        Ok(())
    }

    fn review(&self, policy: &PublishingPolicy) -> Result<ReviewProgress> {
        let pins = PinReader::new(self.service.local.state.clone());
        let tree = self.service.local.tree();
        let alarms = *self.alarms.lock();
        let mut everything =
            self.service.network.scope() == PublicScope::All && has_private_files(&tree) == Ok(false);
        let mut following = Vec::new();
        // An unchecked pin can keep deleted private files from being collected.
        let has_deleted = hidden_garbage::is_empty(&tree) != Ok(true);
        let withholds = |pin: &Pin| is_private(pin, &tree) || has_deleted && is_unchecked(pin, &tree);
        for pin in &pins {
            everything = everything && pin.as_ref().is_ok_and(|pin| !withholds(pin));
            following.extend(pin.ok().filter(|pin| pin.metadata.contains_key(FOLLOW_KEY)).map(|pin| pin.cid));
        }
        *self.service.network.following.lock() = following;
        let is_clean = everything && self.service.network.has_collected_private() == Ok(true);
        {
            let now = self.alarms.lock();
            self.public_node.search_everything(everything && *now == alarms);
            self.public_node.expose_everything(is_clean && *now == alarms);
        }
        let folders = self.service.network.public_folders().into_iter().map(|(cid, mode, since)| {
            Ok(PublicRoot {
                content: PinTask::new(cid, mode),
                since,
                needs_copy: true,
                is_folder: mode == PinMode::Recursive,
                is_unchecked: false,
            })
        });
        let pins = pins.iter().filter_map(|pin| pin.map(|pin| policy.offer(pin, &tree)).transpose());
        self.public_node.review(&mut folders.chain(pins))
    }
}
