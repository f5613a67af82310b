//! What admins see of sources and mirrors. All of it comes from the state.

use super::storage::if_found;
use super::update::REFUSED;
use super::MirrorService;
use crate::{Problem, ProblemKind};
use pinfold_base::advice::own;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::Result;
use pinfold_base::humanize;
use pinfold_base::text::counted;
use pinfold_base::types::FolderAccess;
use pinfold_peer::local::LocalPeer;
use pinfold_peer::principal::Principal;
use pinfold_public::ipns;
use pinfold_state::tree::mirrors::{
    Mirror, MirrorLookup as _, MirrorNetwork, MirrorSettings, MirrorStage, SkippedEntries, Source,
};
use pinfold_state::tree::{EntryId, Lookup as _, NodePath};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Default, Serialize, Deserialize)]
pub struct MirrorList {
    pub sources: Vec<SourceStatus>,
    pub mirrors: Vec<MirrorStatus>,
}

#[derive(Serialize, Deserialize)]
pub struct SourceStatus {
    pub path: String,
    pub access: Option<FolderAccess>,
    /// `k51…`
    pub name: String,
    /// False once the folder has been removed or restricted.
    pub offered: bool,
    pub paused: bool,
    pub public: bool,
    pub version: Option<u64>,
    pub disks: BTreeSet<String>,
}

/// Times are in seconds.
#[derive(Serialize, Deserialize)]
pub struct MirrorStatus {
    pub path: String,
    pub access: Option<FolderAccess>,
    pub name: String,
    /// `waiting`, `receiving`, `updating` or `current`.
    pub state: String,
    /// The number of the version in the folder, and of the newest accepted one.
    pub version: Option<u64>,
    pub newest: Option<u64>,
    pub trusts_dns: bool,
    /// Since the folder was last known to be up to date.
    pub age: u64,
    pub max_age: Option<u64>,
    pub size: u64,
    pub limit: u64,
    pub received_bytes: u64,
    pub needed_bytes: u64,
    pub url: Option<String>,
    /// Whether it polls the public network.
    pub public: bool,
    /// Whether it is marked public.
    pub marked: bool,
    pub interval: u64,
    pub skipped: SkippedEntries,
    pub problem: Option<String>,
}

fn age(mirror: &Mirror) -> u64 {
    Timestamp::now().secs.saturating_sub(mirror.confirmed).try_into().unwrap_or(0)
}

/// What needs attention. It names no restricted folder, since it also goes into alerts.
pub(crate) fn problems(local: &LocalPeer) -> Result<Vec<Problem>> {
    let (tree, mut others) = (local.tree(), Vec::new());
    let stale = Vec::from_iter(stale_mirrors(local)?.into_iter().map(|problem| problem.what));
    let label = |id| label(local, id);
    for (id, mirror) in tree.mirrors()? {
        // A poll fails whenever a site is offline, for which there is the alert on its age.
        let is_offline = mirror.settings.network == MirrorNetwork::Offline;
        if mirror.problem.as_ref().is_some_and(|problem| is_offline || problem.starts_with(REFUSED)) {
            others.push(format!("the last update of the mirror in {} failed", label(id)?));
        }
        if mirror.skipped.count > 0 {
            others.push(format!(
                "the mirror in {} lacks {} of its version",
                label(id)?,
                counted(mirror.skipped.count, "item")
            ));
        }
    }
    for (folder, id) in tree.mirroring()?.offers {
        if tree
            .source(id)?
            .is_some_and(|source| source.cluster != Some(local.consensus().status().cluster_id))
        {
            others.push(format!("the source in {} may be older than its mirrors, and makes no version until an admin resumes it", label(folder)?));
        }
    }
    let all = [(ProblemKind::Stale, stale), (ProblemKind::Mirror, others)]
        .into_iter()
        .filter(|(_, texts)| !texts.is_empty());
    Ok(all
        .map(|(concern, texts)| Problem::new(concern, String::new(), texts.join("; "), own("mirror ls")))
        .collect())
}

/// A problem for each mirror that is too old, so that each gets its own alert. Its `peer` is the mirror's id.
pub(crate) fn stale_mirrors(local: &LocalPeer) -> Result<Vec<Problem>> {
    let mut stale = Vec::new();
    for (id, mirror) in local.tree().mirrors()? {
        if let Some(limit) = mirror.settings.max_age.filter(|limit| age(&mirror) > *limit) {
            let (folder, limit) = (label(local, id)?, humanize::span(limit));
            let what = format!("the mirror in {folder} has not been brought up to date for over {limit}");
            stale.push(Problem::new(ProblemKind::Stale, format!("{id:016x}"), what, own("mirror ls")));
        }
    }
    Ok(stale)
}

fn label(local: &LocalPeer, folder: EntryId) -> Result<String> {
    let path = local.tree().path_to(folder)?.filter(|path| path.access().is_none());
    Ok(path.map_or_else(|| "a restricted folder".to_owned(), |path| format!("{:?}", path.path())))
}

impl MirrorService {
    pub fn list(&self, by: &Principal) -> Result<MirrorList> {
        by.check_admin("see sources and mirrors")?;
        let (tree, mut list) = (self.local.tree(), MirrorList::default());
        let mirroring = tree.mirroring()?;
        for (id, source) in tree.sources()? {
            if let Some(folder) =
                if_found(self.folder(source.folder))?.filter(|folder| by.sees(folder.access()))
            {
                list.sources.push(self.source_status(
                    source,
                    &folder,
                    mirroring.offers.get(&folder.node.id) == Some(&id),
                )?);
            }
        }
        for id in mirroring.mirrors {
            list.mirrors
                .extend(if_found(self.mirror_status(id))?.filter(|mirror| by.sees(mirror.access.as_ref())));
        }
        Ok(list)
    }

    pub(super) fn source_status(
        &self,
        source: Source,
        folder: &NodePath,
        offered: bool,
    ) -> Result<SourceStatus> {
        Ok(SourceStatus {
            path: folder.path(),
            access: folder.access().cloned(),
            offered,
            paused: self.is_paused(&source),
            public: self.network.is_marked(source.folder)?,
            name: source.name,
            version: source.version.map(|version| version.sequence),
            disks: if offered { source.disks } else { BTreeSet::new() },
        })
    }

    pub(super) fn mirror_status(&self, id: EntryId) -> Result<MirrorStatus> {
        let (mut mirror, folder) = (self.record_of(id)?, self.folder(id)?);
        if mirror.stage == MirrorStage::Waiting && mirror.record.is_empty() {
            // It is what a former name has led to.
            mirror.resolution.clear();
        }
        let MirrorSettings { name, limit_bytes, max_age, interval, network } = mirror.settings.clone();
        let (state, needed_bytes) = match mirror.stage {
            MirrorStage::Waiting => ("waiting", 0),
            MirrorStage::Receiving(_) => ("receiving", mirror.needed_bytes),
            MirrorStage::Applying(_) => ("updating", 0),
            MirrorStage::Current => ("current", 0),
        };
        Ok(MirrorStatus {
            path: folder.path(),
            access: folder.access().cloned(),
            trusts_dns: ipns::parse(&name).is_none()
                || mirror.resolution.iter().any(|step| step.sequence.is_none()),
            name,
            state: state.to_owned(),
            version: mirror.shown,
            newest: mirror.sequence(),
            age: age(&mirror),
            max_age,
            size: folder.node.size,
            limit: limit_bytes,
            received_bytes: self.unplaced_bytes(&mirror)?.min(needed_bytes),
            needed_bytes,
            marked: self.network.is_marked(id)?,
            public: network == MirrorNetwork::Public,
            url: if let MirrorNetwork::Https { url, .. } = network { Some(url) } else { None },
            interval,
            skipped: mirror.skipped,
            problem: mirror.problem,
        })
    }
}
