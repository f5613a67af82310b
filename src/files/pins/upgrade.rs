//! Converts named pins to added entries, and moves their older versions to Removed. This happens when a
//! cluster gets its tree, when a backup without a tree is restored, when a list with versions is imported,
//! and when an upload replaces a name that a pin still holds.
//!
//! A pin stays only a pin if it expires, is direct, is not UnixFS, is a huge folder, has no copy, or has a
//! name that no file can have. A name with versions can be a path, whose folders are then created. Requests
//! of the pinning service stay requests. Each entry takes over its pin in the same commit, which is refused
//! if the pin has changed since, so none is made twice or from an outdated version.

use crate::rights::access::derived_id;
use crate::{joined, Files, Subtree};
use cid::Cid;
use futures::{stream, Stream, StreamExt as _, TryStreamExt as _};
use pinfold_base::error::{Kind, Result};
use pinfold_base::input::path::{Name, TreePath};
use pinfold_base::runtime::{self, boxed};
use pinfold_base::types::PUBLIC_KEY;
use pinfold_state::tree::{
    has_private_mark, AddedClaim, Claim, EntryId, FolderForm, LeaderNote, Lookup as _, Node, NodePath, Op,
    OpBatch, RemovalOrigin, StoredCid, REMOVED, ROOT,
};
use pinfold_state::{holder, Command, Pin, PinMode, PinReader, PinRequest, PinType, RequestId};
use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher as _, RandomState};
use std::time::{Duration, Instant};

/// Attempts at a page of pins whose content cannot be read. Freshly restarted boards need a moment.
const ATTEMPTS: u32 = 3;
/// Maximum entries of a converted folder. The conversion is automatic, so it must fit in a small board's
/// memory.
const MAX_CONVERTED_ENTRIES: usize = 100_000;
/// How long an upload waits for the first copy of the pin whose name it takes.
const COPY_TIMEOUT: Duration = Duration::from_secs(10);

/// A name under which a pin becomes an entry.
struct PinName {
    cid: Cid,
    request: PinRequest,
    /// The operation that hands the pin over to the entry.
    handover: Op,
}

impl PinName {
    fn of(cid: Cid, request: PinRequest) -> PinName {
        let handover =
            Op::Adopt { cid: StoredCid(cid), request: request.id, is_replaced: request.is_replaced() };
        PinName { cid, request, handover }
    }

    /// When pins share a name, the highest rank gets it: the name's current version, or else the newest pin.
    fn rank(&self) -> (bool, i64) {
        (self.request.id != 0, self.request.created.unix_nanos())
    }
}

/// Which pin gets which name in one conversion, keyed by name hash.
#[derive(Default)]
struct NameAssignments {
    hasher: RandomState,
    best: HashMap<u64, (bool, i64)>,
    /// Names that have older versions.
    versioned: HashSet<u64>,
    /// Names that the batch uses, which the tree does not show yet.
    taken: HashSet<u64>,
}

impl NameAssignments {
    fn hash(&self, folder: EntryId, name: &Name) -> u64 {
        self.hasher.hash_one((folder, &name.key))
    }

    fn note(&mut self, label: &PinName) {
        if label.request.is_replaced() {
            self.versioned.insert(self.hasher.hash_one(&label.request.name));
        } else if let Ok(name) = Name::new(&label.request.name) {
            let best = self.best.entry(self.hash(ROOT, &name)).or_insert(label.rank());
            *best = label.rank().max(*best);
        }
    }

    fn has_versions(&self, name: &str) -> bool {
        self.versioned.contains(&self.hasher.hash_one(name))
    }
}

fn is_convertible(pin: &Pin) -> bool {
    pin.mode == PinMode::Recursive && pin.kind == PinType::Data
}

/// Whether trying again would not make content readable as files.
fn is_final(kind: Kind) -> bool {
    kind.is_deterministic() || kind == Kind::Corrupt
}

impl Files {
    /// Converts all pins, if the cluster has only just got its tree.
    pub(crate) async fn upgrade(&self, failures: &mut u32) -> Result<()> {
        let mut known = None;
        while let Some(cursor) =
            self.tree.note(LeaderNote::Upgrade)?.filter(|_| self.service.local.has_claims())
        {
            if self.is_board_away() {
                return Ok(());
            }
            let names = match &mut known {
                Some(names) => names,
                None => known.insert(self.all_names().await?),
            };
            let after = Cid::try_from(cursor.as_slice()).ok();
            let pins = PinReader::new(self.tree.0.clone()).page(after.as_ref(), Command::MAX_BATCH)?;
            *failures += 1;
            let mut batch = OpBatch::default();
            for (pin, summary) in pins.iter().zip(self.summaries_of(&pins).await) {
                for label in self.labels(pin, names)?.into_iter().filter(|_| summary.copies > 0) {
                    self.convert_at_path(&mut batch, names, label, *failures > ATTEMPTS).await?;
                }
            }
            let to = pins.get(Command::MAX_BATCH - 1).map(|last| last.cid.to_bytes());
            let is_done = to.is_none();
            batch.push([Op::Note { note: LeaderNote::Upgrade, from: Some(cursor), to }]);
            self.commit(batch.take()).await?;
            *failures = 0;
            if is_done {
                log::info!(target: "cluster", "the named pins are now in the file tree");
            }
        }
        if let Some(asked) = self.tree.note(LeaderNote::Paths)?.filter(|_| !self.is_board_away()) {
            *failures += 1;
            self.convert_paths(*failures > ATTEMPTS).await?;
            self.commit(vec![Op::Note { note: LeaderNote::Paths, from: Some(asked), to: None }]).await?;
        }
        Ok(())
    }

    /// A board that is away may have the only copy of a pin.
    pub(super) fn is_board_away(&self) -> bool {
        let consensus = self.service.local.consensus();
        !consensus.members().iter().all(|member| member.witness || consensus.answers(member))
    }

    /// Converts versioned names that are paths, which releases before 0.12 kept as pins if the folder was
    /// missing. Returns the number of entries created.
    #[boxed]
    pub async fn convert_paths(&self, gives_up: bool) -> Result<u64> {
        let mut names = self.all_names().await?;
        let mut pages = self.service.local.pages_of_pins(Command::MAX_BATCH, |mut pins| {
            pins.retain(|pin| pin.requests.iter().any(|request| request.name.contains('/')));
            pins
        });
        let mut batch = OpBatch::default();
        let mut made = 0;
        while let Some(pins) = pages.try_next().await? {
            let absent = self.service.placement.on_no_board(pins.iter().map(|pin| pin.cid).collect()).await;
            for pin in pins.iter().filter(|pin| !absent.contains(&pin.cid)) {
                for label in self.labels(pin, &names)? {
                    if label.request.id != 0 && label.request.name.contains('/') {
                        made +=
                            u64::from(self.convert_at_path(&mut batch, &mut names, label, gives_up).await?);
                    }
                }
            }
        }
        self.commit(batch.take()).await.map(|()| made)
    }

    async fn all_names(&self) -> Result<NameAssignments> {
        let files = self.clone();
        runtime::unblock(move || {
            let mut names = NameAssignments::default();
            // The first pass finds the names with older versions, so that the second can identify their
            // current versions.
            for _ in 0..2 {
                for pin in &PinReader::new(files.tree.0.clone()) {
                    files.labels(&pin?, &names)?.iter().for_each(|label| names.note(label));
                }
            }
            Ok(names)
        })
        .await
    }

    fn labels(&self, pin: &Pin, names: &NameAssignments) -> Result<Vec<PinName>> {
        if !is_convertible(pin) {
            return Ok(Vec::new());
        }
        let is_open = !pin.only_requested && pin.expire_at.is_zero();
        let mut labels = Vec::from_iter(is_open.then(|| PinRequest::own(pin)));
        for request in &pin.requests {
            // An imported state does not record which request has a name.
            let has_name = match holder(&*self.tree.0, &request.name)? {
                Some(holder) => holder == RequestId { cid: pin.cid, id: request.id },
                None => names.has_versions(&request.name),
            };
            if request.is_replaced() || has_name {
                labels.push(request.clone());
            }
        }
        Ok(labels.into_iter().map(|request| PinName::of(pin.cid, request)).collect())
    }

    /// Converts freshly restored pins from a release without a tree. Returns the number of entries created.
    pub async fn convert_list(&self, mut pins: impl Stream<Item = Result<Pin>> + Unpin) -> Result<u64> {
        self.service.local.consensus().check_version(pinfold_state::version::CLAIMS)?;
        let mut names = NameAssignments::default();
        let mut labels = Vec::new();
        while let Some(pin) = pins.try_next().await? {
            if !is_convertible(&pin) || !pin.expire_at.is_zero() {
                continue;
            }
            let own = (!pin.only_requested).then(|| PinRequest::own(&pin));
            for request in own.into_iter().chain(pin.requests).filter(|request| !request.name.is_empty()) {
                // The import merged all of the pin's requests into one plain pin.
                let label = PinName { cid: pin.cid, request, handover: Op::TakeOver(StoredCid(pin.cid), 0) };
                names.note(&label);
                labels.push(label);
            }
        }
        let mut batch = OpBatch::default();
        let mut made = 0;
        for label in labels {
            made += u64::from(self.convert_at_path(&mut batch, &mut names, label, true).await?);
        }
        self.commit(batch.take()).await.map(|()| made)
    }

    /// Converts only those names of such a list that have older versions, and whose content the boards have.
    pub async fn convert_versions(&self, pins: impl Stream<Item = Result<Pin>> + Unpin) -> Result<u64> {
        let mut pins: Vec<Pin> =
            pins.try_filter(|pin| std::future::ready(!pin.requests.is_empty())).try_collect().await?;
        let names_of = |is_replaced: bool| -> HashSet<String> {
            let requests = pins.iter().flat_map(|pin| &pin.requests);
            requests.filter(|one| one.is_replaced() == is_replaced).map(|one| one.name.clone()).collect()
        };
        // In the list of a cluster with a tree, only the older versions have requests.
        let mut names = &names_of(true) & &names_of(false);
        for page in pins.chunks(Command::MAX_BATCH) {
            let absent = self.service.placement.on_no_board(page.iter().map(|pin| pin.cid).collect()).await;
            for request in page.iter().filter(|pin| absent.contains(&pin.cid)).flat_map(|pin| &pin.requests) {
                names.remove(&request.name);
            }
        }
        for pin in &mut pins {
            pin.only_requested = true;
            pin.requests.retain(|request| names.contains(&request.name));
        }
        self.convert_list(stream::iter(pins).map(Ok)).await
    }

    /// Converts the pin that has a name, and its older versions, into the entry `name` of a folder. Returns
    /// whether a pin that is marked private keeps the name, because it could not be converted.
    #[boxed]
    pub async fn convert_name(&self, pin_name: &str, folder: &NodePath, name: &Name) -> Result<bool> {
        self.service.local.catch_up().await?;
        let (mut named, holder) =
            (self.service.pins.all_of(pin_name).await?, holder(&*self.tree.0, pin_name)?);
        let has_versions = named.iter().any(|(_, request)| request.is_replaced());
        // Any other request is that of a program.
        named.retain(|(cid, request)| match request.id {
            0 => true,
            id => {
                request.is_replaced()
                    || holder.map_or(has_versions, |holder| holder == RequestId { cid: *cid, id })
            }
        });
        match named.iter().filter(|(_, request)| !request.is_replaced()).count() {
            0 => return Ok(false),
            1 => {}
            // Refuses, unless one of them holds the name.
            _ => _ = self.service.pins.holder_of(pin_name).await?,
        }
        let mut names = NameAssignments::default();
        let (mut is_private, deadline) = (false, Instant::now() + COPY_TIMEOUT);
        for (cid, request) in named {
            let Some(pin) = self.service.local.find(&cid)? else { continue };
            let has_mark = !request.is_replaced() && has_private_mark(&self.tree, Some(&pin))?;
            let mut batch = OpBatch::default();
            let is_converted = self.gets_copy(&pin, deadline).await
                && self
                    .convert(&mut batch, &mut names, PinName::of(cid, request), (folder, name.clone()), true)
                    .await?;
            is_private |= has_mark && !is_converted;
            match self.commit(batch.take()).await {
                // The leader converted the pin first.
                Err(error) if error.kind() == Kind::Conflict => self.service.local.catch_up().await?,
                done => done?,
            }
        }
        Ok(is_private)
    }

    /// Whether a pin with this name is marked private.
    #[boxed]
    pub async fn has_private_pin(&self, name: &str) -> Result<bool> {
        for (cid, request) in self.service.pins.all_of(name).await? {
            if !request.is_replaced()
                && has_private_mark(&self.tree, self.service.local.find(&cid)?.as_ref())?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// An entry without a copy would count as lost, although its pin may never have been fetched.
    async fn gets_copy(&self, pin: &Pin, deadline: Instant) -> bool {
        while self.summaries_of(std::slice::from_ref(pin)).await.iter().all(|summary| summary.copies == 0) {
            if Instant::now() >= deadline {
                return false;
            }
            runtime::sleep(COPY_TIMEOUT / 50).await;
        }
        true
    }

    async fn convert_at_path(
        &self,
        batch: &mut OpBatch,
        names: &mut NameAssignments,
        label: PinName,
        gives_up: bool,
    ) -> Result<bool> {
        let text = &label.request.name;
        let Ok(mut path) = text.split('/').map(Name::new).collect::<Result<Vec<_>>>() else {
            return Ok(false);
        };
        let (Some(name), folder) = (path.pop(), TreePath(path)) else { return Ok(false) };
        if let Some(top) = folder.0.first() {
            let has_versions = names.has_versions(text) || holder(&*self.tree.0, text)?.is_some();
            // Pins are visible to everyone, so they must not move into a restricted folder.
            let is_restricted = self.tree.child(ROOT, &top.key)?.is_some_and(|top| top.access().is_some());
            if !has_versions || is_restricted {
                return Ok(false);
            }
            self.commit(batch.take()).await?;
            match self.make_folders(&folder, FolderForm::default()).await {
                // A file is in the way.
                Err(error) if error.kind().is_deterministic() => return Ok(false),
                made => made?,
            }
        }
        self.convert(batch, names, label, (&self.get(&folder)?, name), gives_up).await
    }

    /// Returns whether an entry was created. With `gives_up`, a pin whose content cannot be read now stays a
    /// pin.
    async fn convert(
        &self,
        batch: &mut OpBatch,
        names: &mut NameAssignments,
        label: PinName,
        place: (&NodePath, Name),
        gives_up: bool,
    ) -> Result<bool> {
        let Some(pin) = self.service.local.find_plain(&label.cid)?.filter(is_convertible) else {
            return Ok(false);
        };
        match Box::pin(self.outline_of_dag(
            pin.cid,
            label.request.created.unix_nanos(),
            MAX_CONVERTED_ENTRIES,
        ))
        .await
        {
            Ok(mut subtree) => {
                let PinRequest { name, mut metadata, .. } = label.request.clone();
                // The label of a plain pin has the record's mark, which may be another claim's, and may have ended.
                if label.request.id == 0 {
                    metadata.remove(PUBLIC_KEY);
                    metadata.extend(pin.mark().map(|mark| (PUBLIC_KEY.to_owned(), mark.to_string())));
                }
                let copies =
                    Some(pin.factors()).filter(|own| *own != self.default_copies() && own.check().is_ok());
                subtree.top.terms.claim = Claim::Added(Box::new(AddedClaim {
                    name,
                    metadata,
                    copies,
                    expires: AddedClaim::of(&pin).expires.filter(|_| label.request.id == 0),
                    ..AddedClaim::default()
                }));
                Box::pin(self.enter(batch, names, subtree, label, place)).await
            }
            Err(error) if gives_up || is_final(error.kind()) => {
                log::info!(target: "cluster", "{:?} stays a pin: {error}", label.request.name);
                Ok(false)
            }
            Err(error) => self.commit(batch.take()).await.and(Err(error)),
        }
    }

    async fn enter(
        &self,
        batch: &mut OpBatch,
        names: &mut NameAssignments,
        mut subtree: Subtree,
        label: PinName,
        (folder, wanted): (&NodePath, Name),
    ) -> Result<bool> {
        let top = &mut subtree.top;
        top.name.clone_from(&wanted.text);
        let line = derived_id("line", &label.request.name);
        let is_same = |node: &Node| node.cid() == Some(label.cid) && !node.terms.claim.is_unpinned();
        let (into, name, exists) = if label.request.is_replaced() {
            let path = joined(&folder.path(), &wanted.text);
            let at = label.request.replaced.unix_nanos();
            let access = folder.access().cloned();
            top.origin =
                Some(Box::new(RemovalOrigin { folder: folder.node.id, path, access, at, replaced: true }));
            (REMOVED, wanted.clone(), self.tree.versions(line)?.iter().any(is_same))
        } else {
            let name = self.free_name(names, &label, (folder.node.id, &wanted), top.is_folder(), is_same)?;
            let exists = self.tree.child(folder.node.id, &name.key)?.is_some();
            (folder.node.id, name, exists)
        };
        if exists {
            return self.push(batch, vec![label.handover]).await.map(|()| false);
        }
        if name == wanted {
            top.line = line;
        } else {
            log::warn!(target: "cluster", "several pins are called {:?}, so {} is now {:?}", wanted.text, label.cid, name.text);
        }
        let mut entry = subtree.kept_top();
        let claim = Op::Claim(entry.id, entry.terms.claim.clone());
        let placed = if entry.is_folder() {
            self.stage(batch, subtree).await?;
            Op::moving(&entry, into, name)
        } else {
            entry.name = name.text;
            Op::Put { folder: into, key: name.key, entry, rebuilds: false }
        };
        self.push(batch, vec![placed, claim, label.handover]).await.map(|()| true)
    }

    /// The plain name for the highest-ranked pin. Others get a numbered name that no other pin uses.
    fn free_name(
        &self,
        names: &mut NameAssignments,
        label: &PinName,
        (folder, wanted): (EntryId, &Name),
        is_folder: bool,
        is_same: impl Fn(&Node) -> bool,
    ) -> Result<Name> {
        wanted.or_numbered(is_folder, |name| {
            if let Some(there) = self.tree.child(folder, &name.key)? {
                return Ok(is_same(&there));
            }
            let hash = names.hash(folder, name);
            let is_ours = names.best.get(&hash).is_none_or(|best| name == wanted && *best <= label.rank());
            Ok(is_ours && names.taken.insert(hash))
        })
    }
}
