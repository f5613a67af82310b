//! Ending claims by their CID, and bringing back an added entry whose claim has ended.

use super::pinning::{unmarked, ATTEMPTS};
use crate::{compat, Files};
use cid::Cid;
use futures::TryStreamExt as _;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::input::path::TreePath;
use pinfold_base::runtime::{self, boxed};
use pinfold_base::types::{AccessLevel, UnpinOutcome};
use pinfold_peer::pins::NOT_PINNED;
use pinfold_peer::timers::Timers;
use pinfold_state::tree::{
    expiries, split_folders, AddedClaim, Claim, ClaimEnd, EntryId, Lookup as _, Node, NodePath, Op, OpBatch,
    ReplicationFactors, RestoreLookup as _, StoredCid, LINKED, REMOVED, ROOT,
};
use pinfold_state::{Pin, RequestId};

/// Most paths of each kind that a response lists.
const MAX_NAMED: usize = 100;

impl Files {
    /// Ends the requests for a CID, and its plain pin or else its added entries; with `name`, only the
    /// entries of that name. Returns the pin as it was and, if it has files, what became of them.
    ///
    /// It ends the claim of an upper cluster only if there is none of those.
    #[boxed]
    pub async fn unpin(&self, cid: Cid, name: Option<&str>) -> Result<(Pin, Option<UnpinOutcome>)> {
        self.catch_up_on_claims(&cid).await?;
        let ended = match self.service.local.find(&cid)?.filter(|record| record.upper_pin().is_some()) {
            Some(record) if record.requests.is_empty() && !self.added(cid).await?.is_empty() => {
                self.check_ending(cid).await.map(|()| None)?
            }
            _ => self.end_pin_and_requests(cid).await?,
        };
        // The answer may have come from the leader, but this peer has applied the unpin.
        let is_left = |record: &Pin| !record.has_own_pin() && record.requests.is_empty();
        let Some(record) = self.service.local.find(&cid)?.filter(is_left) else {
            return ended.map_or_else(|| self.unpin_replaced(cid), |ended| Ok((ended, None)));
        };
        let has_upper_pin = record.upper_pin().is_some();
        let pin =
            ended.as_ref().is_some_and(|old| old.has_own_pin() || !old.only_requested && !has_upper_pin);
        let mut outcome = UnpinOutcome {
            pin,
            upper_pin: has_upper_pin,
            requests: ended.as_ref().map_or(0, |old| old.requests.len()),
            ..UnpinOutcome::default()
        };
        // The claim of a replaced plain pin stands for that pin.
        let was_replaced_pin =
            ended.iter().flat_map(Pin::replacements).any(|claim| claim.entry.is_none() && !claim.is_programs);
        if !pin && !was_replaced_pin {
            let found = self.end_added(cid, name, ClaimEnd::Unpin, &mut outcome).await?;
            if !found && ended.is_none() {
                self.check_no_file_has(cid).await?;
            }
        }
        outcome.still_kept = self.service.local.find(&cid)?.is_some();
        if outcome.still_kept {
            (outcome.links, outcome.only_links) = self.links_keeping(cid).await?;
        }
        Ok((ended.unwrap_or(record), Some(outcome)))
    }

    /// A board that lags may not know yet that a CID has both an added entry and an upper pin, and would end the wrong one.
    async fn catch_up_on_claims(&self, cid: &Cid) -> Result<()> {
        let local = &self.service.local;
        self.principal.check_admin("unpin")?;
        local.check_writable()?;
        if self.records_upper_claims() && !local.find(cid)?.is_some_and(|record| record.has_own_pin()) {
            local.catch_up().await?;
        }
        Ok(())
    }

    /// Like [`Files::unpin`], but it never ends an entry.
    #[boxed]
    pub async fn unpin_sparing_entries(&self, cid: Cid) -> Result<(Pin, Option<UnpinOutcome>)> {
        let ended = self.end_pin_and_requests(cid).await?;
        let ended =
            ended.ok_or_else(|| Error::not_found(format!("{cid} has no pin of its own, and no request")))?;
        let outcome = self.service.local.find(&cid)?.map(|left| UnpinOutcome {
            upper_pin: left.upper_pin().is_some(),
            pin: !ended.only_requested,
            requests: ended.requests.len(),
            still_kept: true,
            ..UnpinOutcome::default()
        });
        Ok((ended, outcome))
    }

    pub(crate) async fn end_pin_and_requests(&self, cid: Cid) -> Result<Option<Pin>> {
        self.principal.check_admin("unpin")?;
        self.service.local.check_writable()?;
        self.check_ending(cid).await?;
        let mut attempts = 1;
        loop {
            match self.unpin_claims(cid).await {
                Err(error) if error.kind() == Kind::NotFound && attempts < ATTEMPTS => attempts += 1,
                ended => return ended,
            }
        }
    }

    /// The ids of the links that keep a pin, as far as the viewer may know them; and whether no file keeps it
    /// too.
    async fn links_keeping(&self, cid: Cid) -> Result<(Vec<String>, bool)> {
        let files = self.clone();
        runtime::unblock(move || {
            let (mut links, mut has_files) = (Vec::new(), false);
            files.tree.any_user(&cid, |path| {
                has_files |= path.area() != LINKED && path.is_promised();
                if let Some(link) = path.top().filter(|_| path.area() == LINKED) {
                    let id = format!("{:016x}", link.id);
                    let is_new = links.len() < MAX_NAMED && !links.contains(&id);
                    if is_new && files.allowed(link.clone(), AccessLevel::Write)?.is_some() {
                        links.push(id);
                    }
                }
                Ok(false)
            })?;
            let only_links = !has_files && !links.is_empty();
            Ok((links, only_links))
        })
        .await
    }

    /// Unpins a CID that has no pin. This succeeds without effect if it is an added folder whose pin was
    /// pruned or split.
    fn unpin_replaced(&self, cid: Cid) -> Result<(Pin, Option<UnpinOutcome>)> {
        let outcome = Some(UnpinOutcome { still_kept: true, ..UnpinOutcome::default() });
        let successor = self.tree.bundle(&cid)?.pin.0;
        if let Some(record) =
            self.service.local.find(&successor)?.filter(|record| successor != cid && self.shows(record))
        {
            return Ok((Pin { cid, ..record }, outcome));
        }
        for folder in split_folders(&self.tree, &cid)? {
            let Some(folder) = self.tree.path_to(folder)? else { continue };
            if self.principal.viewer.sees(self.tree.access(&folder)?.as_ref()) {
                let mut pin = Pin::new(cid, Timestamp::from_unix_nanos(folder.node.created).trunc());
                ReplicationFactors(pin.replication_min, pin.replication_max) = self.copies(&folder);
                return Ok((pin, outcome));
            }
        }
        Err(Error::not_found(NOT_PINNED))
    }

    /// Ends the plain pin and the requests. Returns the previous record, or `None` if there were none.
    async fn unpin_claims(&self, cid: Cid) -> Result<Option<Pin>> {
        if !self.service.local.has_claims() && self.service.local.has_tree() {
            self.service.local.catch_up().await?;
            if let Some(record) =
                self.service.local.find(&cid)?.filter(|_| self.tree.needs(&cid) != Ok(false))
            {
                return compat::claims::unpin_sparing_files(&self.service.pins, cid, record).await;
            }
        }
        match self.service.pins.unpin(cid).await {
            Err(error) if error.kind() == Kind::NotFound => {
                self.service.local.catch_up().await.map(|()| None)
            }
            ended => {
                let pin = ended?;
                self.note_unpinned(&pin).await;
                Ok(Some(pin))
            }
        }
    }

    /// Refuses an unpin that has nothing to end, unless the CID is that of a folder that has changed since it
    /// was added.
    pub(super) async fn check_no_file_has(&self, cid: Cid) -> Result<()> {
        self.check_pin(cid).await?;
        if self.tree.restore_claim(&cid)?.is_some() && !self.tree.needs(&cid)? {
            return Err(Error::conflict(format!(
                "{cid} is not pinned, but kept by an unfinished restore: `pinfold restore --discard` \
                 ends that"
            )));
        }
        let tree = self.tree.clone();
        let found = runtime::unblock(move || {
            let mut found = None;
            tree.any_user(&cid, |path| {
                let is_in_use = path.area() == ROOT;
                if path.node.cid() == Some(cid) || path.node.preview == Some(StoredCid(cid)) {
                    found = Some(path);
                }
                Ok(found.is_some() && is_in_use)
            })
            .map(|_| found)
        });
        let Some(path) = found.await? else { return Ok(()) };
        let (what, fix) = match path.area() {
            ROOT if self.is_mirrored(&path)? => {
                (format!("the file {:?}", path.path()), "detach its mirror, and remove it")
            }
            ROOT => (format!("the file {:?}", path.path()), "remove that with `pinfold rm`"),
            REMOVED => (
                format!("the removed file {:?}", path.node.name),
                "`pinfold rm` has moved it to Removed, and `pinfold removed --forget` deletes it",
            ),
            _ => ("a share link or an upload".to_owned(), "`pinfold share ls` lists the links"),
        };
        let (links, only_links) = self.links_keeping(cid).await?;
        if let Some(link) = links.first().filter(|_| only_links) {
            return Err(Error::conflict(format!(
                "{cid} is not pinned, but kept by the share link {link}: `pinfold share rm {link}` ends it"
            )));
        }
        Err(Error::conflict(format!("{cid} is not pinned, but kept by {what}: {fix}")))
    }

    /// Ends the claims of added entries. Returns whether there were any.
    pub(super) async fn end_added(
        &self,
        cid: Cid,
        name: Option<&str>,
        ending: ClaimEnd,
        outcome: &mut UnpinOutcome,
    ) -> Result<bool> {
        let mut attempts = 1;
        loop {
            let mut entries = self.added(cid).await?;
            entries.retain(|(path, _)| ending != ClaimEnd::Removal || path.area() == ROOT);
            if let Some(name) = name {
                self.retain_named(&mut entries, name).await?;
            }
            match self.end_entries(&entries, ending, outcome).await {
                Err(error) if error.kind() == Kind::Conflict && attempts < ATTEMPTS => attempts += 1,
                done => return done.map(|()| !entries.is_empty() || !outcome.files.is_empty()),
            }
            self.service.local.catch_up().await?;
        }
    }

    /// Keeps the entry at this path and its earlier versions, or else the entries with this pin name.
    async fn retain_named(&self, entries: &mut Vec<(NodePath, AddedClaim)>, name: &str) -> Result<()> {
        match TreePath::parse(name).ok().map(|path| self.find(&path)).transpose()?.flatten() {
            Some(NodePath { node, .. }) => {
                let (tree, named) = (self.tree.clone(), node.id);
                let versions = runtime::unblock(move || tree.versions_of(&node)).await?;
                let is_named = |id| id == named || versions.iter().any(|version| version.id == id);
                entries.retain(|(node_path, _)| is_named(node_path.node.id));
            }
            None => entries.retain(|(_, added)| added.name == name),
        }
        Ok(())
    }

    async fn end_entries(
        &self,
        entries: &[(NodePath, AddedClaim)],
        ending: ClaimEnd,
        outcome: &mut UnpinOutcome,
    ) -> Result<()> {
        for (node_path, added) in entries {
            if self.service.local.has_claims() {
                self.end_entry(node_path.node.id, ending).await?;
            } else if node_path.area() == ROOT {
                self.commit(vec![Op::Remove { what: node_path.node.expected(), replaced: false }]).await?;
            }
            let list = if added.is_presumed { &mut outcome.removed } else { &mut outcome.files };
            let path =
                node_path.node.origin.as_ref().map_or_else(|| node_path.path(), |origin| origin.path.clone());
            if list.len() < MAX_NAMED && !list.contains(&path) {
                list.push(path);
            }
        }
        Ok(())
    }

    async fn end_entry(&self, id: EntryId, ending: ClaimEnd) -> Result<()> {
        self.commit(vec![Op::End(id, ending)]).await?;
        match self.tree.node(id)? {
            Some(node) if node.terms.claim.is_unpinned() => self.rekeep_below(&node, None).await,
            _ => Ok(()),
        }
    }

    /// Gives everything in a folder another pin, or none.
    pub(crate) async fn rekeep_below(&self, folder: &Node, keeper: Option<StoredCid>) -> Result<()> {
        if !folder.is_folder() {
            return Ok(());
        }
        let mut batch = OpBatch::default();
        let mut below = self.walk(folder);
        while let Some((_, node)) = below.try_next().await? {
            self.push(&mut batch, vec![Op::Rekeep(node.id, keeper)]).await?;
        }
        self.commit(batch.take()).await
    }

    /// Ends a request of the pinning service, which lists an added entry under its CID.
    #[boxed]
    pub async fn end_request(&self, which: RequestId) -> Result<()> {
        self.principal.check_admin("unpin")?;
        if which.id == 0 {
            self.catch_up_on_claims(&which.cid).await?;
        }
        // The id of an added entry is also that of an upper pin.
        let is_entry = |pin: Pin| which.id == 0 && pin.upper_pin().is_some() && self.is_listed_entry(&pin);
        if self.service.local.find(&which.cid)?.is_some_and(is_entry) {
            return self.remove_added(which.cid).await;
        }
        match self.service.pins.end_request(which).await {
            Err(error) if error.kind() == Kind::NotFound && which.id == 0 => {
                self.service.local.catch_up().await?;
                self.service.local.find(&which.cid)?.filter(|pin| self.is_listed_entry(pin)).ok_or(error)?;
                self.remove_added(which.cid).await
            }
            ended => ended,
        }
    }

    /// Moves the added entries of a CID to Removed.
    pub(crate) async fn remove_added(&self, cid: Cid) -> Result<()> {
        self.end_added(cid, None, ClaimEnd::Removal, &mut UnpinOutcome::default()).await.map(drop)
    }

    /// Ends the claims of the added entries that have expired. Returns the next expiry.
    #[boxed]
    pub(crate) async fn expire_added(&self, now: Timestamp) -> Result<Option<Timestamp>> {
        let mut next = None;
        let mut after = Some(Vec::new());
        while let Some(from) = after {
            let tree = self.tree.clone();
            let page;
            (page, after) = runtime::unblock(move || expiries(&tree, &from)).await?;
            for (id, at) in page {
                let expiry = Timestamp::from_secs(at);
                let has_timer = || match self.tree.node(id)?.and_then(|node| node.keeper) {
                    Some(cid) => Timers(&self.service.local).is_running(cid.0.into(), at),
                    None => Ok(false),
                };
                if expiry > now || has_timer()? {
                    next = next.into_iter().chain([expiry]).min();
                    continue;
                }
                self.end_entry(id, ClaimEnd::Expiry(at)).await?;
                log::info!(target: "cluster", "unpinned the file {id:016x}: it expired on {} UTC", expiry.plain());
            }
        }
        Ok(next)
    }

    /// Pins the content of an unpinned entry again, if it has not been collected. Returns the operation that
    /// makes the entry an added one.
    pub(crate) async fn pin_again(
        &self,
        node: &Node,
        added: &AddedClaim,
        copies: ReplicationFactors,
    ) -> Result<Op> {
        let gone = || {
            Error::not_found(format!(
                "{:?} was unpinned, and no board that answers still has its content: add it again",
                node.name
            ))
        };
        let cid = node.cid().ok_or_else(gone)?;
        self.blocks()?.get(&cid).await.map_err(|_| gone())?;
        let mut pin = Pin::new(cid, Timestamp::now());
        added.describe(&mut pin);
        ReplicationFactors(pin.replication_min, pin.replication_max) = copies;
        let pin = Box::pin(self.placed_with_content(pin)).await?;
        let mut ops = self.claim_ops(&unmarked(pin))?;
        ops.push(Op::Rekeep(node.id, Some(StoredCid(cid))));
        self.commit(ops).await?;
        self.rekeep_below(node, Some(StoredCid(cid))).await?;
        let mut added = Box::new(added.clone());
        added.unmark();
        Ok(Op::Claim(node.id, Claim::Added(added)))
    }

    /// Takes the unpinned entries off the list of Removed, because their content is about to be collected.
    #[boxed]
    pub(crate) async fn forget_unpinned(&self) -> Result<()> {
        let mut batch = OpBatch::default();
        let mut removed = self.removed();
        while let Some((_, node)) = removed.try_next().await? {
            // A replaced entry's content stays, and the entry says who may read it.
            if node.terms.claim.is_unpinned() && self.claims_for(&node)?.is_empty() {
                self.push(&mut batch, vec![Op::Discard(node.expected())]).await?;
            }
        }
        self.commit(batch.take()).await?;
        self.purge().await
    }
}
