//! On a public board: makes the versions of the sources that are marked public, and publishes their records.
//! It also serves the versions that public mirrors have, so that those outlast their sources.

use super::folders::{self, root_block, NoSink};

use super::signing::sign_record;
use super::MirrorService;
use async_trait::async_trait;
use cid::Cid;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::Result;
use pinfold_base::runtime;
use pinfold_base::runtime::boxed;
use pinfold_base::worker::{next_event, Round, Worker};
use pinfold_peer::network::catalogue::PublishedVersion;
use pinfold_public::PublicNode;
use pinfold_state::tree::mirrors::{
    Mirror, MirrorLookup as _, MirrorNetwork, MirrorStage, Source, SourceVersion,
};
use pinfold_state::tree::{EntryId, Lookup as _};
use pinfold_state::Event;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

const MAX_INTERVAL: Duration = Duration::from_secs(60);
/// How often a board that is not on the public network looks whether it has joined.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);
const SERVING_TIMEOUT: Duration = Duration::from_secs(5);
const REPUBLISH_INTERVAL: Duration = Duration::from_secs(4 * 3_600);
/// Making a version reads the whole folder, so the worker rests this many times as long.
const REST: u32 = 20;

pub(super) struct Publisher {
    service: Arc<MirrorService>,
    changes: async_channel::Receiver<Event>,
    /// By source: its version as of this log index.
    versions: HashMap<EntryId, (u64, SourceVersion)>,
    /// By source: the number that was sent, and when.
    sent: HashMap<EntryId, (u64, Instant)>,
    /// By mirror: the entry of the index whose root was last derived.
    derived: HashMap<EntryId, EntryId>,
    worked: Duration,
}

impl Publisher {
    pub fn new(service: &Arc<MirrorService>) -> Publisher {
        Publisher {
            service: service.clone(),
            changes: service.local.consensus.member_events(),
            versions: HashMap::new(),
            sent: HashMap::new(),
            derived: HashMap::new(),
            worked: Duration::ZERO,
        }
    }

    #[boxed]
    async fn serve(&self, public_node: &PublicNode, folder: EntryId, version: &SourceVersion) -> Result<()> {
        let (service, root) = (&self.service, root_block(version));
        if service.network.versions.lock().get(&folder).is_none_or(|served| served.root != root.cid) {
            let served =
                PublishedVersion { root: root.cid, index: version.index.cid.0, since: Timestamp::now().secs };
            service.local.ipfs().put_blocks(vec![root]).await?;
            service.network.versions.lock().insert(folder, served);
            public_node.stale.notify();
        }
        Ok(())
    }

    /// The root is derived from the index. Serving whatever the record names would let a source publish our blocks.
    #[boxed]
    async fn serve_mirrored(&mut self, public_node: &PublicNode, id: EntryId, mirror: &Mirror) -> Result<()> {
        let is_new =
            |entry: &EntryId| mirror.stage == MirrorStage::Current && self.derived.get(&id) != Some(entry);
        let Some(entry) = mirror.index.filter(is_new) else { return Ok(()) };
        let cid = self.service.local.tree().node(entry)?.and_then(|node| node.cid());
        let Some(index) = self.service.stored_index(cid).await? else { return Ok(()) };
        let files = folders::build(index.entries(&self.service.blocks()?), None, &mut NoSink).await?;
        let version = SourceVersion { sequence: 0, files, index: index.content() };
        let root = root_block(&version).cid.to_string();
        if mirror.resolution.last().is_some_and(|last| last.value.contains(&root)) {
            self.serve(public_node, id, &version).await?;
        }
        self.derived.insert(id, entry);
        Ok(())
    }

    #[boxed]
    async fn publish(&mut self, public_node: &Arc<PublicNode>, id: EntryId, source: &Source) -> Result<()> {
        let (service, applied, began) =
            (&self.service, self.service.local.state.applied().index, Instant::now());
        if self.versions.get(&id).is_none_or(|(index, _)| *index != applied) {
            self.versions.insert(id, (applied, service.current_version(id).await?.version));
            self.worked += began.elapsed();
        }
        let (_, version) = &self.versions[&id];
        let root = root_block(version);
        let (node, roots) = (public_node.clone(), [root.cid, version.index.cid.0, version.files.cid.0]);
        self.serve(public_node, source.folder, version).await?;
        let is_due = self
            .sent
            .get(&id)
            .is_none_or(|(number, at)| *number != version.sequence || at.elapsed() >= REPUBLISH_INTERVAL);
        if is_due && runtime::timeout(SERVING_TIMEOUT, "", until_served(node, roots)).await.is_ok() {
            let key = service.key_of(source)?;
            public_node.publish(&key.public().to_peer_id(), sign_record(&key, version)?).await?;
            self.sent.insert(id, (version.sequence, Instant::now()));
        }
        Ok(())
    }
}

/// A mirror that came sooner would take the new files for lost.
async fn until_served(public_node: Arc<PublicNode>, roots: [Cid; 3]) -> Result<()> {
    loop {
        let node = public_node.clone();
        if runtime::unblock(move || roots.iter().all(|root| node.serves(root))).await {
            return Ok(());
        }
        runtime::sleep(SERVING_TIMEOUT / 20).await;
    }
}

#[async_trait]
impl Worker for Publisher {
    fn name(&self) -> String {
        "source-publish".into()
    }

    async fn wait(&mut self, _: Option<Round>) {
        while self.versions.is_empty()
            && self
                .service
                .local
                .tree()
                .mirroring()
                .is_ok_and(|all| all.offers.is_empty() && all.mirrors.is_empty())
        {
            next_event(&self.changes).await;
        }
        let interval = self
            .service
            .network
            .public_node()
            .map_or(IDLE_INTERVAL, |node| node.settings.public_check_interval.min(MAX_INTERVAL));
        runtime::sleep(interval.max(std::mem::take(&mut self.worked) * REST)).await;
    }

    async fn work(&mut self) -> Result<()> {
        let (service, tree, mut outcome) = (self.service.clone(), self.service.local.tree(), Ok(()));
        let (offers, public_node, mut sources) =
            (tree.mirroring()?.offers, service.network.public_node(), tree.sources()?);
        sources.retain(|(id, source)| {
            public_node.is_ok()
                && offers.get(&source.folder) == Some(id)
                && !service.is_paused(source)
                && service.network.is_marked(source.folder) == Ok(true)
        });
        let mut mirrors = tree.mirrors()?;
        mirrors.retain(|(id, mirror)| {
            public_node.is_ok()
                && mirror.settings.network == MirrorNetwork::Public
                && !offers.contains_key(id)
        });
        self.derived.retain(|known, _| mirrors.iter().any(|(id, _)| id == known));
        service.network.versions.lock().retain(|folder, _| {
            self.derived.contains_key(folder) || sources.iter().any(|(_, source)| source.folder == *folder)
        });
        self.versions.retain(|known, _| sources.iter().any(|(id, _)| id == known));
        self.sent.retain(|id, _| self.versions.contains_key(id));
        for (id, source) in &sources {
            outcome = outcome.and(self.publish(&public_node.clone()?, *id, source).await);
        }
        for (id, mirror) in &mirrors {
            outcome = outcome.and(self.serve_mirrored(&*public_node.clone()?, *id, mirror).await);
        }
        outcome
    }
}
