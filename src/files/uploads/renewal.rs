//! How an upload changes the claim of an existing entry: one with the same content, or a folder that it is
//! merged into.

use crate::place::IncomingEntry;
use crate::subtree::own_copies;
use crate::uploads::add::AddOptions;
use crate::Files;
use cid::Cid;
use pinfold_allocator::domain;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::boxed;
use pinfold_state::tree::{
    AddedClaim, Claim, Entry, EntrySetting, Lookup as _, NodePath, Op, ReplicationFactors,
};
use pinfold_state::Pin;

/// Makes an upload an added entry with the options of `pin`. `above` is the destination's number of copies.
pub(crate) fn make_added(entry: &mut Entry, pin: &Pin, above: Option<ReplicationFactors>) {
    let copies = entry.copies.take();
    // A claim cannot lower the folder's number of copies, so a lower number is also set on the entry itself.
    entry.copies = copies.filter(|own| above.is_some_and(|above| own.highest(above) != *own));
    entry.terms.claim = Claim::Added(Box::new(AddedClaim { copies, ..AddedClaim::of(pin) }));
}

impl Files {
    /// What uploading the same content again changes about the claim of an entry.
    pub(crate) fn renewal(&self, old: &NodePath, incoming: &IncomingEntry) -> Result<Option<Op>> {
        let id = old.node.id;
        let known = self.tree.claim_of(old)?.filter(|_| self.service.local.has_claims());
        let (from, new) = match (known, incoming.added()) {
            (Some(known), Some(new)) => (known, new),
            (Some(_), None) => return Ok(Some(Op::Claim(id, Claim::Ordinary))),
            (None, new) => {
                return Ok(new
                    .and_then(|new| new.copies)
                    .map(|own| Op::Set(id, EntrySetting::Copies(Some(own)))))
            }
        };
        let before = self.as_pin(old, &from)?;
        let mut to = AddedClaim { expires: None, copies: new.copies.or(before.copies), ..before.clone() };
        to.metadata.extend(new.metadata.clone());
        if incoming.is_named {
            to.name.clone_from(&new.name);
        }
        Ok((to != before).then(|| Op::Repin { id, from: Box::new(from), to: Box::new(to) }))
    }

    /// Applies the options of a merged upload to its folder. `files` is the number of files in the upload.
    pub(crate) async fn renew_folder(
        &self,
        folder: &NodePath,
        incoming: &IncomingEntry,
        files: u64,
    ) -> Result<()> {
        let setting = |copies| Op::Set(folder.node.id, EntrySetting::Copies(copies));
        let (mut ops, copies) = if incoming.repeats(&folder.node) {
            (Vec::from_iter(self.renewal(folder, incoming)?), incoming.entry.copies)
        } else {
            // Files that were not part of the upload must not lose copies.
            let is_allowed = |own: &ReplicationFactors| {
                folder.node.files() <= files || own.highest(self.copies(folder)) == *own
            };
            (Vec::new(), own_copies(&incoming.entry).filter(is_allowed))
        };
        ops.extend(copies.map(|own| setting(Some(own))));
        // A nightly merge with the same options writes nothing.
        if ops.iter().all(|op| *op == setting(own_copies(&folder.node))) {
            return Ok(());
        }
        ops.push(Op::Review);
        self.commit(ops).await?;
        match folder.node.own_pin() {
            Some(cid) => self.review_now(cid).await,
            None => Ok(()),
        }
    }

    /// Like `renew_folder`, for a merge that uploaded only the differences. `cid` and `files` describe the
    /// client's whole folder.
    #[boxed]
    pub async fn finish_merge(
        &self,
        folder: &NodePath,
        cid: Cid,
        files: u64,
        options: &AddOptions,
    ) -> Result<()> {
        self.check_write(folder)?;
        self.check_upload(options)?;
        let options = &options.pin;
        if !folder.node.is_folder() || folder.above.is_empty() {
            return Err(Error::invalid(format!(
                "nothing can be merged into {:?}: name a folder below the top",
                folder.path()
            )));
        }
        if options.is_public() || options.expire_at.is_some() {
            return Err(Error::invalid("a manifest cannot set a public mark or an expiry: use POST /add"));
        }
        let mut pin = self.service.pins.described(cid, options)?;
        if folder.access().is_some() {
            pin.name.clear();
        }
        let mut entry = Entry {
            content: folder.node.content.filter(|content| content.cid.0 == cid),
            copies: ((options.replication_min, options.replication_max) != (0, 0)).then(|| pin.factors()),
            ..Entry::default()
        };
        self.check_copies(entry.copies)?;
        let is_added = self.service.local.has_claims() && self.principal.is_admin();
        if is_added {
            make_added(&mut entry, &pin, folder.copies());
        }
        let incoming =
            IncomingEntry { is_upload: true, is_named: options.is_named(), ..IncomingEntry::created(entry) };
        self.renew_folder(folder, &incoming, files).await?;
        if is_added && folder.node.terms.claim.added().is_some() {
            self.service.pins.lift_expiry(cid).await?;
        }
        Ok(())
    }

    /// A merge that sends nothing must not succeed where the same upload would be refused.
    pub fn check_boards_answer(&self, folder: &NodePath) -> Result<()> {
        let (consensus, domain_of) = (self.service.local.consensus(), self.service.metrics.domains());
        let answering =
            domain::machines(consensus.answering_holders().iter().map(|member| domain_of(&member.peer_id)));
        match folder.min_boards().filter(|min| answering < usize::from(*min)) {
            None => Ok(()),
            Some(min) => Err(Error::full(format!(
                "uploads to this folder wait for {min} boards, but only {answering} on different machines can be \
                 reached: bring the others back, or lower the number with `copies --min`"
            ))),
        }
    }
}
