//! Pinning a CID that files may have too. Every API pins through here, so that all make the same checks.

use crate::Files;
use cid::Cid;
use libp2p::PeerId;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::input::content::ContentPath;
use pinfold_base::runtime::{self, boxed};
use pinfold_base::types::{FOLLOW_KEY, PUBLIC_KEY};
use pinfold_peer::pins::amend::{keep_alive, keep_open};
use pinfold_peer::pins::options::{KeptOptions, PinOptions};
use pinfold_peer::pins::update::keep_later_expiry;
use pinfold_peer::timers::Timers;
use pinfold_state::tree::{
    has_private_mark, AddedClaim, Claim, EntryKind, Lookup as _, NodePath, Op, OpBatch, ReplicationFactors,
    Viewer, DISCARDED, LINKED, REMOVED, ROOT,
};
use pinfold_state::{mark_in, ClaimShares, Pin, PinMode, PinRequest, RequestId};

/// Maximum attempts at a change of claims that conflicts with concurrent changes.
pub(crate) const ATTEMPTS: usize = 10;

impl Files {
    /// Refuses to pin what the viewer may not see, or to give a public mark to what the viewer may not
    /// change. Blocks.
    pub(crate) fn check_claim(&self, cid: &Cid, mark: Option<bool>) -> Result<()> {
        self.check_cid(cid)?;
        self.check_bundled(cid)?;
        mark.map_or(Ok(()), |publishes| self.check_entries(cid, publishes).map(drop))
    }

    /// Refuses if a pin keeps a file that the viewer may not change, and returns whether any entry has been checked. Blocks.
    ///
    /// A link can outlast a restriction, so any file outweighs it. If the caller `publishes` the CID, only an entry with all
    /// of its content does. A link to the CID itself may be restricted only as a precaution, so an open claim does too.
    pub(crate) fn check_entries(&self, cid: &Cid, publishes: bool) -> Result<bool> {
        if self.principal.viewer == Viewer::Board {
            return Ok(false);
        }
        if publishes && !self.is_restoring {
            self.check_not_pending(cid)?;
        }
        let mut has_checked = false;
        for cid in crate::rights::access::forms_of(cid) {
            let is_open = self.has_open_claim(&cid)?;
            let (mut has_forbidden_link, mut ignores_links) = (false, false);
            let has_forbidden_file = self.tree.any_user(&cid, |path| {
                if path.area() == DISCARDED || path.remnant().is_some() {
                    return Ok(false);
                }
                has_checked = true;
                ignores_links |=
                    [ROOT, REMOVED].contains(&path.area()) && (!publishes || path.has_all_of(&cid));
                let is_forbidden = !self.is_permitted(&path)?;
                let is_link = path.area() == LINKED;
                let is_outweighed = is_open && matches!(path.node.body, EntryKind::Pinned { .. });
                has_forbidden_link |= is_forbidden && is_link && !is_outweighed;
                Ok(is_forbidden && !is_link)
            })?;
            if has_forbidden_file {
                return Err(Error::forbidden(format!(
                    "{cid} is in a folder that you may not change: use the path of your own file"
                )));
            }
            if has_forbidden_link && !ignores_links {
                return Err(Error::forbidden(format!(
                    "{cid} has a share link that you may not change: use the path of your own file, or end that link \
                     with `pinfold share rm`"
                )));
            }
        }
        Ok(has_checked)
    }

    fn has_open_claim(&self, cid: &Cid) -> Result<bool> {
        self.service.local.find(cid)?.map_or(Ok(false), |pin| pin.has_open_claim_in(&self.tree))
    }

    /// Refuses a change that publishes nothing, if the viewer may not change the pin's files.
    pub async fn check_pin(&self, cid: Cid) -> Result<()> {
        self.check_marking(cid, false).await
    }

    /// Catches up with a majority, then runs `check_entries` off the executor.
    #[boxed]
    pub(crate) async fn check_marking(&self, cid: Cid, public: bool) -> Result<()> {
        if self.principal.viewer == Viewer::Board {
            return Ok(());
        }
        self.service.local.consensus().majority().await?;
        let files = self.clone();
        runtime::unblock(move || files.check_entries(&cid, public)).await.map(drop)
    }

    /// Refuses options that the viewer may not pin a CID with. For a recursive pin, returns whether all of it was searched.
    #[boxed]
    pub async fn check_pinning(&self, cid: Cid, options: &PinOptions) -> Result<Option<bool>> {
        self.principal.check_admin("pin")?;
        self.check_content(cid).await?;
        let is_complete = if options.mode == PinMode::Recursive || options.pin_update.is_some() {
            Some(self.check_linked(cid, true).await?)
        } else {
            self.check_first_block(cid).await.map(|()| None)?
        };
        let source = options.pin_update.map(|source| self.service.local.find(&source)).transpose()?.flatten();
        if let Some(public) = mark_in(&options.metadata).or(source.and_then(|source| source.mark())) {
            self.check_marking(cid, public).await?;
        }
        Ok(is_complete)
    }

    /// Pins as the REST API does: it changes the plain pin if there is one, or else the added entries of the
    /// CID, or else makes a plain pin.
    #[boxed]
    pub async fn pin(&self, cid: Cid, options: PinOptions) -> Result<Pin> {
        self.service.local.check_writable()?;
        if self.service.local.has_claims()
            && (options.keep != KeptOptions::default() || self.tree.needs(&cid)?)
        {
            self.prepare().await?;
        }
        let make = async {
            Timers(&self.service.local).start_for_pins(&[cid], &options).await?;
            // Only a plain pin can follow a name.
            let follows = options.metadata.get(FOLLOW_KEY).is_some_and(|name| !name.is_empty());
            let repinned = if follows { None } else { self.repin(cid, &options, None).await? };
            match repinned {
                Some(pin) => Ok(pin),
                None => self.service.pins.pin(cid, options.clone()).await,
            }
        };
        let pin = self.checking(cid, &options, Box::pin(make)).await?;
        if options.is_public() {
            self.audit_mark(&cid, true).await;
        }
        Ok(pin)
    }

    /// Resolves `/ipfs/…`, `/ipns/…` or `/ipld/…`, then pins.
    #[boxed]
    pub async fn pin_path(&self, path: ContentPath, mut options: PinOptions) -> Result<Pin> {
        self.service.local.check_writable()?;
        // A name's target can change, so pin its current target.
        let cid = Box::pin(self.resolve_for_pin(path.as_pinned(), &mut options)).await?;
        self.pin(cid, options).await
    }

    /// A public pin's root may be looked up on the public network, so it must not be another user's private
    /// content.
    pub(crate) async fn resolve_for_pin(&self, path: ContentPath, options: &mut PinOptions) -> Result<Cid> {
        if let Some(root) = path.root_cid().filter(|_| options.is_public()) {
            let files = self.clone();
            runtime::unblock(move || files.check_claim(&root, None)).await?;
        }
        self.service.network.resolve_for_pin(path, options).await
    }

    /// Changes the added entries of a CID that has no plain pin; `None` if there are none that the viewer may
    /// change. After an upload, which never shortens an expiry, `uploaded_to` names the boards that have
    /// received it.
    #[boxed]
    pub(crate) async fn repin(
        &self,
        cid: Cid,
        options: &PinOptions,
        uploaded_to: Option<&[PeerId]>,
    ) -> Result<Option<Pin>> {
        let mut attempts = 1;
        while self.service.local.has_claims() && self.tree.needs(&cid)? {
            match Box::pin(self.try_repin(cid, options, uploaded_to)).await {
                Err(error) if error.kind() == Kind::Conflict && attempts < ATTEMPTS => attempts += 1,
                done => return done,
            }
            self.service.local.catch_up().await?;
        }
        Ok(None)
    }

    async fn try_repin(
        &self,
        cid: Cid,
        options: &PinOptions,
        uploaded_to: Option<&[PeerId]>,
    ) -> Result<Option<Pin>> {
        let Some(record) = self.service.local.find(&cid)?.filter(|record| !record.has_own_pin()) else {
            return Ok(None);
        };
        let mut entries = self.added(cid).await?;
        // A pin's options are visible to everyone, so they are not applied to entries in restricted folders.
        entries.retain(|(path, _)| path.area() == ROOT && path.access().is_none());
        if entries.is_empty() {
            return Ok(None);
        }
        self.service.local.check_clock(options.expire_at).await?;
        let asked = match options.pin_update {
            Some(source) => self.service.pins.updated(cid, source, options).await?,
            None => self.service.pins.left_open(cid, options)?,
        };
        // The mark would cover all of the entries' content. A plain pin is refused for that reason.
        if options.is_public() && asked.is_first_block_only() {
            return Ok(None);
        }
        let files =
            ClaimShares::of(&self.tree, &record)?.files.map_or(record.factors(), |files| files.copies);
        let is_given =
            options.pin_update.is_some() || (options.replication_min, options.replication_max) != (0, 0);
        let is_kept = options.keep.replication_min && options.keep.replication_max;
        let mut batch = OpBatch::default();
        for (path, from) in entries {
            let mut old = record.clone();
            self.as_pin(&path, &from)?.describe(&mut old);
            ReplicationFactors(old.replication_min, old.replication_max) = path.copies().unwrap_or(files);
            let mut new = asked.clone();
            keep_open(&mut new, &old, options.keep);
            new.keep_mark(old.mark());
            if options.pin_update.is_some() {
                keep_later_expiry(&mut new, &old, options);
                ReplicationFactors(new.replication_min, new.replication_max) =
                    new.factors().highest(old.factors());
            }
            if uploaded_to.is_some() {
                keep_alive(&mut new, &old);
            }
            pinfold_allocator::check_factors(new.replication_min, new.replication_max)?;
            // An entry without an explicit number of copies keeps inheriting its folder's.
            let is_set = is_given || !is_kept && (from.copies.is_some() || new.factors() != old.factors());
            let to = AddedClaim {
                copies: if is_set { Some(new.factors()) } else { from.copies },
                ..AddedClaim::of(&new)
            };
            let preferred = uploaded_to.unwrap_or(&options.user_allocations);
            let new = self.service.pins.placed(new, Some(&record), preferred).await?;
            let mut ops = self.claim_ops(&unmarked(new))?;
            ops.push(Op::Repin { id: path.node.id, from: Box::new(from), to: Box::new(to) });
            self.push(&mut batch, ops).await?;
        }
        self.commit(batch.take()).await?;
        self.review_now(cid).await?;
        self.service.local.find(&cid)
    }

    /// The added entries of a CID that the viewer may change, including those in Removed.
    pub(crate) async fn added(&self, cid: Cid) -> Result<Vec<(NodePath, AddedClaim)>> {
        let files = self.clone();
        runtime::unblock(move || {
            let mut found = Vec::new();
            files.tree.any_added(&cid, |path, added| {
                if files.may_write(&path)? {
                    found.push((path, added));
                }
                Ok(false)
            })?;
            Ok(found)
        })
        .await
    }

    /// The pin options of an added entry. If its claim is unrecorded, they come from the pin's record.
    pub(crate) fn as_pin(&self, path: &NodePath, added: &AddedClaim) -> Result<AddedClaim> {
        let record = self.keeper_of(&path.node)?.filter(Pin::is_only_filed);
        Ok(match record.filter(|_| path.node.terms.claim == Claim::Unrecorded) {
            Some(record) => AddedClaim { is_presumed: true, ..AddedClaim::of(&record) },
            None => added.clone(),
        })
    }

    /// Creates a pinning-service request and ends the one that it replaces. A replaced added entry goes to
    /// Removed.
    #[boxed]
    pub async fn request(
        &self,
        cid: Cid,
        options: &PinOptions,
        instead_of: Option<RequestId>,
    ) -> Result<(Pin, PinRequest)> {
        self.checking(cid, options, Box::pin(self.make_request(cid, options, instead_of))).await
    }

    async fn make_request(
        &self,
        cid: Cid,
        options: &PinOptions,
        instead_of: Option<RequestId>,
    ) -> Result<(Pin, PinRequest)> {
        let mut entry = None;
        let mut marked = options.clone();
        if let Some(old) = instead_of {
            self.service.local.catch_up().await?;
            if let Some(record) = self.service.local.find(&old.cid)? {
                entry = (old.id == 0 && self.is_listed_entry(&record)).then_some(record.cid);
                if let Some(mark) = self.passed_mark(&record, old.id, cid)? {
                    marked.metadata.entry(PUBLIC_KEY.to_owned()).or_insert_with(|| mark.to_string());
                }
            }
        }
        if let Some(old) = entry {
            self.check_pin(old).await?;
        }
        let made = self
            .service
            .pins
            .request(self.principal.client(), cid, &marked, instead_of.filter(|_| entry.is_none()))
            .await?;
        if let Some(old) = entry.filter(|old| *old != cid) {
            self.keep_added_for(old, cid).await?;
            self.remove_added(old).await?;
            // The entry in Removed would otherwise lend its mark to the claim.
            if self.service.local.find(&old)?.is_some_and(|pin| pin.replaced_mark() == Some(false)) {
                self.unpublish_replaced(old).await?;
            }
        }
        if options.is_public() {
            self.audit_mark(&cid, true).await;
        }
        Ok(made)
    }

    /// The mark that a request for `cid` inherits from the one it replaces. Different content must not be
    /// published unasked, so it inherits only a private mark, and only if it is new to the cluster.
    fn passed_mark(&self, old: &Pin, request: u64, cid: Cid) -> Result<Option<bool>> {
        if old.cid != cid {
            let is_new = self.service.local.find(&cid)?.is_none();
            // The record does not show a private mark beside the public one of another claim.
            let shares = ClaimShares::of(&self.tree, old)?;
            let share = if request == 0 { shares.pin.or(shares.files) } else { shares.requests };
            let own = old
                .requests
                .iter()
                .find(|known| known.id == request)
                .and_then(|known| mark_in(&known.metadata));
            let is_private = own.max(share.and_then(|share| share.public)) == Some(false)
                || has_private_mark(&self.tree, Some(old))?
                || !self.tree.shows(old, &Viewer::Other)?;
            return Ok((is_new && is_private).then_some(false));
        }
        Ok(match request {
            0 => ClaimShares::of(&self.tree, old)?.pin.and_then(|plain| plain.public),
            id => old.requests.iter().find(|known| known.id == id).and_then(|known| mark_in(&known.metadata)),
        })
    }

    /// Whether Kubo's API calls a CID pinned. Like Kubo's MFS, ordinary files do not count.
    pub fn is_pinned(&self, pin: &Pin) -> bool {
        let is_replaced = pin.is_only_replaced() && pin.formerly_followed().is_none();
        !(pin.is_only_filed() || is_replaced)
            || self.tree.any_added(&pin.cid, |_, _| Ok(true)).unwrap_or(false)
    }

    /// Whether a pin is there only for files, and one of them is an added entry that does not expire.
    pub(crate) fn keeps_for_good(&self, pin: &Pin) -> bool {
        let lasts = |path: NodePath, added: AddedClaim| Ok(path.area() == ROOT && added.expires.is_none());
        pin.is_only_filed() && self.tree.any_added(&pin.cid, lasts).unwrap_or(false)
    }

    /// Whether the pinning service lists a pin because of an added entry.
    pub fn is_listed_entry(&self, pin: &Pin) -> bool {
        self.tree.is_listed_entry(pin).unwrap_or(false)
    }
}

/// Strips a pin's public mark, which belongs to one added entry and not to every file with that content.
pub(crate) fn unmarked(mut pin: Pin) -> Pin {
    pin.set_mark(pin.private_mark());
    Pin { mode: PinMode::Recursive, ..pin }
}
