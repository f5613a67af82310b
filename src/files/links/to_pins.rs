//! Share links to a CID. Each is one entry in [`LINKED`], which claims the content until the link ends and
//! reads none of it.

use crate::{compat, Files, LinkOptions};
use cid::Cid;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::input::content::ContentPath;
use pinfold_base::input::path::Name;
use pinfold_base::input::raw;
use pinfold_base::runtime::boxed;
use pinfold_base::types::{FolderAccess, LinkInfo};
use pinfold_base::{random, runtime};
use pinfold_ipfs::unixfs::may_link;
use pinfold_peer::principal::Principal;
use pinfold_state::tree::{
    access_to_pin, has_private_mark, ContentRef, Entry, EntryKind, EntrySetting, Op, RemovalOrigin,
    StoredCid, Viewer, LINKED, ROOT,
};
use pinfold_state::{links, ClaimShare, Pin, PinMode, ShareLink};

/// The link that an entry represents, if it links to a CID.
pub(crate) fn link_to_pin(entry: &Entry) -> Option<ShareLink> {
    let EntryKind::Pinned { path, name } = &entry.body else { return None };
    Some(ShareLink {
        id: entry.id,
        cid: entry.cid()?,
        path: path.clone(),
        name: name.clone(),
        made: Timestamp::from_unix_nanos(entry.created),
        until: Timestamp::from_unix_nanos(entry.expires?),
    })
}

fn entry_of(link: &ShareLink, access: Option<FolderAccess>) -> Entry {
    let cid = StoredCid(link.cid);
    let made = link.made.unix_nanos();
    let name = Name::new(&link.name).map_or_else(|_| "shared".to_owned(), |name| name.text);
    let path = if link.name.is_empty() { link.cid.to_string() } else { link.name.clone() };
    let body = EntryKind::Pinned { path: link.path.clone(), name: link.name.clone() };
    Entry {
        content: Some(ContentRef { cid, dag_size: 0 }),
        keeper: Some(cid),
        expires: Some(link.until.unix_nanos()),
        origin: Some(Box::new(RemovalOrigin { folder: ROOT, path, access, at: made, replaced: false })),
        ..Entry::new(link.id, &name, body, made)
    }
}

impl Files {
    /// Creates a link to something that is pinned, or to a part of it.
    #[boxed]
    pub async fn share_pinned(
        &self,
        what: &ContentPath,
        name: String,
        options: LinkOptions,
    ) -> Result<LinkInfo> {
        self.principal.check_admin("share content by its CID")?;
        self.check_link(&options)?;
        if options.upload.is_some() {
            return Err(Error::invalid("an upload link needs a folder of the file tree: name one"));
        }
        let cid =
            what.root_cid().ok_or_else(|| Error::invalid(format!("{what} does not start with a CID")))?;
        self.check_sharing(cid).await?;
        let Some(pin) = self.service.local.find(&cid)? else {
            return Err(Error::not_found(format!("{cid} is not pinned: pin it before sharing it")));
        };
        self.check_deepening(&pin).await?;
        self.search_unchecked(cid).await?;
        let names: Vec<String> = what.names.iter().map(|name| raw::text(name)).collect();
        let made = self.service.local.corrected_time().await.trunc();
        let link = ShareLink {
            id: random::id()?,
            cid,
            path: names.join("/"),
            name,
            made,
            until: options.until.map_or(made.plus(options.life), Timestamp::trunc),
        };
        if self.service.local.has_claims() {
            self.check_link_limit()?;
            self.start_link_timer(link.id, link.until, &options).await?;
            let mut ops = self.claiming(&link, pin).await?;
            ops.extend(
                self.link_terms(&options, None).map(|terms| Op::Set(link.id, EntrySetting::Link(terms))),
            );
            self.commit(ops).await?;
        } else {
            compat::links::create(&self.service.local, link.clone()).await?;
        }
        self.audit("created a link to a pin").await;
        Ok(LinkInfo {
            by: self.principal.author.shown().filter(|_| self.service.local.has_roles()),
            password: options.has_password,
            ..self.service.shown_link(&link)?
        })
    }

    /// Refuses a CID unless the caller may change all of its files, and read all of its content.
    async fn check_sharing(&self, cid: Cid) -> Result<()> {
        // Even on a board, since the link would take the permissions of a hidden pin.
        self.check_not_pending(&cid)?;
        if self.principal.viewer == Viewer::Board {
            return Ok(());
        }
        self.service.local.consensus().majority().await?;
        let files = self.clone();
        runtime::unblock(move || {
            // Any file outweighs other links, since the content is checked below.
            if files.check_entries(&cid, false)? {
                return Ok(());
            }
            // A replaced file, or one that a restore has not brought back yet, has no entry to check.
            files.check_cid(&cid)
        })
        .await?;
        self.check_link_target(cid).await
    }

    async fn check_link_target(&self, cid: Cid) -> Result<()> {
        if self.check_linked(cid, true).await? {
            return Ok(());
        }
        self.ask_for_checks(&[cid]).await
    }

    /// A link makes a direct pin recursive for good, and every user may read all of a recursive plain pin.
    async fn check_deepening(&self, pin: &Pin) -> Result<()> {
        if pin.mode == PinMode::Recursive {
            return Ok(());
        }
        match self.service.view(Principal::admin(Viewer::Other)).check_link_target(pin.cid).await {
            Err(error) if error.kind() == Kind::Forbidden => Err(Error::forbidden(format!(
                "a link would make the direct pin of {} recursive, and so open private files to all users: share \
                 the files by their paths",
                pin.cid
            ))),
            checked => checked,
        }
    }

    /// Turns the links of earlier releases into entries with the same addresses. Links whose pin is gone are
    /// dropped.
    pub(crate) async fn convert_links(&self) -> Result<()> {
        if !self.service.local.has_claims() {
            return Ok(());
        }
        for link in links(&*self.tree.0)? {
            let mut ops = vec![Op::AdoptLink(link.id)];
            if let Some(pin) = self.service.local.find(&link.cid)? {
                ops.extend(self.claiming(&link, pin).await?);
            }
            match self.commit(ops).await {
                // The link has just been revoked.
                Err(error) if error.kind() == Kind::NotFound => {}
                done => done?,
            }
        }
        Ok(())
    }

    /// The operations that create a link's entry. They publish nothing, and private content stays private
    /// after its other claims end.
    async fn claiming(&self, link: &ShareLink, mut pin: Pin) -> Result<Vec<Op>> {
        link.check()?;
        let (tree, record, viewer) = (self.tree.clone(), pin.clone(), self.principal.viewer.clone());
        let access = runtime::unblock(move || access_to_pin(&tree, &record, &viewer)).await?;
        let public = has_private_mark(&self.tree, Some(&pin))?.then_some(false);
        ClaimShare { copies: pin.factors(), public }.describe(&mut pin);
        let mut ops = self.claim_ops(&Pin { mode: PinMode::Recursive, ..pin })?;
        // Common files may have to leave a pin that this link withholds from the public.
        ops.extend((access.is_some() && may_link(&link.cid)).then_some(Op::Review));
        ops.push(Op::put(LINKED, entry_of(link, access), true)?);
        Ok(ops)
    }
}
