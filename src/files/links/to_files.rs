//! Share links to files and folders. Each is an entry in [`LINKED`] with the link's id: a pointer to an
//! entry, or a copy, which keeps its content until the link ends.

use super::addresses::check_life;
use crate::rights::access::audited;
use crate::{compat, link_to_pin, new_id, now, FileService, Files, Subtree};
use futures::TryStreamExt as _;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::path::Name;
use pinfold_base::runtime::boxed;
use pinfold_base::sorting::SharedSort as _;
use pinfold_base::types::{AccessLevel, FolderAccess, LinkInfo, Role};
use pinfold_base::{random, runtime};
use pinfold_peer::timers::Timers;
use pinfold_state::timers::TimerTarget;
use pinfold_state::tree::{
    owners_of_parts, Entry, EntryId, EntryKind, EntrySetting, LinkTarget, LinkTerms, Lookup as _, Node,
    NodePath, Op, OpBatch, Viewer, FIRST_ID, LINKED, REMOVED, ROOT,
};
use pinfold_state::{version, MAX_LINKS};
use std::collections::HashMap;
use std::time::Duration;

#[derive(Clone, Copy, Debug, Default)]
pub struct LinkOptions {
    pub life: Duration,
    /// The expiry, if it was given as a date, which is not adjusted when the clock is corrected.
    pub until: Option<Timestamp>,
    /// Whether the link follows the current content, even when moved, instead of keeping one version.
    pub follow: bool,
    /// If set, the link admits nobody until the accounts service has stored the password.
    pub has_password: bool,
    /// Makes it an upload link that accepts this many bytes.
    pub upload: Option<u64>,
}

impl FileService {
    /// Whether a link is still valid. Besides expiring, it ends with the token that created it, and an upload
    /// link ends when its author loses write access.
    pub(crate) fn is_open(&self, link: &Entry) -> Result<bool> {
        let is_in_time = link.expires.is_some_and(|end| self.local.accounts().clock.now().unix_nanos() < end);
        let Some(terms) = link.terms.link.as_ref().filter(|_| is_in_time) else { return Ok(is_in_time) };
        let roster = self.local.accounts().roster()?;
        let has_token = terms.author.token.is_none_or(|secret| roster.has_token(&secret));
        let may_write =
            terms.author.user.as_ref().and_then(|user| roster.role(user)).is_none_or(Role::writes);
        Ok(has_token && (terms.upload.is_none() || may_write))
    }

    /// The hash of a link's password, if it has one.
    pub fn link_password(&self, id: EntryId) -> Result<Option<String>> {
        let Some(link) = self.local.tree().node(id)?.filter(|node| node.folder == LINKED) else {
            return Ok(None);
        };
        let has_password = link.terms.link.as_ref().is_some_and(|terms| terms.has_password);
        if !has_password || !self.is_open(&link)? {
            return Ok(None);
        }
        self.local.accounts().link_password(id).map(Some)
    }
}

/// The operations that end a link. A folder's pin may have stayed whole only for it.
pub(crate) fn ending(link: &Node) -> Vec<Op> {
    [Op::Discard(link.expected())]
        .into_iter()
        .chain((link.body != EntryKind::File).then_some(Op::Review))
        .collect()
}

impl Files {
    /// Refuses a link that the caller may not create, or the cluster cannot have yet.
    pub(crate) fn check_link(&self, options: &LinkOptions) -> Result<()> {
        self.principal.check_unscoped("create links")?;
        check_life(options.life)?;
        self.service.local.secret()?;
        if options.has_password || options.upload.is_some() {
            self.service.local.consensus().check_version(version::ROLES)?;
        }
        Ok(())
    }

    /// The terms of a new link, or `None` until all boards support them.
    pub(crate) fn link_terms(
        &self,
        options: &LinkOptions,
        follows: Option<LinkTarget>,
    ) -> Option<Box<LinkTerms>> {
        let LinkOptions { has_password, upload, .. } = *options;
        let author = self.principal.author.clone();
        self.service.local.has_roles().then(|| Box::new(LinkTerms { author, has_password, upload, follows }))
    }

    pub(crate) async fn start_link_timer(
        &self,
        id: EntryId,
        end: Timestamp,
        options: &LinkOptions,
    ) -> Result<()> {
        if options.until.is_some() {
            return Ok(());
        }
        Timers(&self.service.local).start(vec![(TimerTarget::Link(id), end.secs)], options.life).await
    }

    #[boxed]
    pub async fn share(&self, what: &NodePath, options: LinkOptions) -> Result<LinkInfo> {
        self.check_link(&options)?;
        if options.upload.is_some() {
            self.check_write(what)?
        } else {
            self.check_permitted(what)?
        }
        if what.above.is_empty() {
            return Err(Error::invalid("the top folder cannot be shared: choose something in it"));
        }
        if options.upload.is_some() && !what.node.is_folder() {
            return Err(Error::invalid(format!(
                "{:?} is a file: an upload link needs a folder",
                what.path()
            )));
        }
        let follow = options.follow || options.upload.is_some();
        self.check_link_limit()?;
        // The id is random because logs identify links by their first characters. It must be lower than the
        // ids of the link's contents.
        let id = FIRST_ID + random::id()? % new_id()?.saturating_sub(FIRST_ID).max(1);
        let mut subtree = Subtree::default();
        if follow {
            *subtree.top =
                Entry::new(id, &what.node.name, EntryKind::Pointer(self.principal.viewer.clone()), now())
        } else {
            subtree = self.outline_of(&what.node, id, true).await?
        }
        if what.node.folder == ROOT {
            subtree.top.line = what.node.line;
        }
        subtree.top.origin = Some(what.origin(now(), false));
        let end = match options.until {
            Some(date) => date,
            None => self.service.local.corrected_time().await.plus(options.life),
        };
        self.start_link_timer(id, end, &options).await?;
        subtree.top.expires = Some(end.unix_nanos());
        let mut link = subtree.kept_top();
        let target = LinkTarget { line: what.node.line, id: what.node.id };
        link.terms.link = self.link_terms(&options, follow.then_some(target));
        let terms = link.terms.link.clone().map(|terms| Op::Set(id, EntrySetting::Link(terms)));
        let mut batch = OpBatch::default();
        self.stage(&mut batch, subtree).await?;
        batch.push([Op::moving(&link, LINKED, Name::new(&link.name)?)].into_iter().chain(terms));
        self.commit(batch.take()).await?;
        let kind = if options.upload.is_some() { "an upload link" } else { "a link" };
        self.audit(&format!("created {kind} to {}", audited(&what.path(), what.access()))).await;
        self.shown(&link)
    }

    pub(crate) fn check_link_limit(&self) -> Result<()> {
        if self.tree.children(LINKED, b"", MAX_LINKS)?.len() == MAX_LINKS {
            return Err(Error::too_large("there are too many links: revoke some before creating another"));
        }
        Ok(())
    }

    fn shown(&self, link: &Entry) -> Result<LinkInfo> {
        let LinkTerms { author, has_password: password, upload, .. } =
            link.terms.link.as_deref().cloned().unwrap_or_default();
        if let Some(link) = link_to_pin(link) {
            return Ok(LinkInfo { by: author.shown(), password, ..self.service.shown_link(&link)? });
        }
        let target = self.linked(link.id)?;
        let follows = matches!(link.body, EntryKind::Pointer(_));
        let path = target.as_ref().filter(|_| follows).map(NodePath::path);
        Ok(LinkInfo {
            id: format!("{:016x}", link.id),
            path: self.service.link_address(link.id)?,
            url: None,
            cid: target.and_then(|target| target.node.cid()).map(|cid| cid.to_string()).unwrap_or_default(),
            inside: String::new(),
            name: path.or_else(|| Some(link.origin.as_ref()?.path.clone())).unwrap_or_default(),
            made: Timestamp::from_unix_nanos(link.created).trunc(),
            until: Timestamp::from_unix_nanos(link.expires.unwrap_or_default()).trunc(),
            follows,
            by: author.shown(),
            password,
            upload,
        })
    }

    /// Whether the caller may see the address of a link and revoke it. Members manage only their own links
    /// and those to what is in their own folders.
    fn manages_link(&self, link: &Node) -> Result<bool> {
        let Some(origin) = link.origin.as_deref() else { return Ok(false) };
        let author = link.terms.link.as_ref().and_then(|terms| terms.author.user.as_ref());
        if author.is_some() && author == self.principal.author.user.as_ref() {
            // Reading the address of an upload link would be a way to write.
            return Ok(self.principal.scope.is_none() && self.principal.right(None) == AccessLevel::Write);
        }
        let target = self.linked(link.id)?.filter(|target| target.area() == ROOT);
        let present = match &target {
            Some(target) => target.access().cloned(),
            None if origin.access.is_some() => None,
            None if origin.folder == ROOT => {
                let top = self.tree.child(ROOT, &Name::new(&link.name)?.key)?;
                // Another folder may have taken the name. Links from before 0.29 lack the line of their target.
                let is_target =
                    |top: &Node| top.line == link.line || link.line == link.id && top.created <= origin.at;
                top.filter(is_target).and_then(|top| top.access().cloned())
            }
            None => self.tree.folder_access(origin)?,
        };
        Ok(present.is_some() && self.principal.manages(present.as_ref())
            || self.right_to_set_aside(link, origin)? == AccessLevel::Write
                && self.principal.manages(target.as_ref().map_or(origin.access.as_ref(), NodePath::access)))
    }

    /// Whether a link to a CID opens files from the caller's own folder, and perhaps those of others.
    fn opens_own_files(&self, link: &Node) -> bool {
        let owned = |owner: &str| FolderAccess { owner: Some(owner.to_owned()), ..FolderAccess::default() };
        let access = link.origin.as_ref().and_then(|origin| origin.access.as_ref());
        access.into_iter().flat_map(owners_of_parts).any(|owner| self.principal.manages(Some(&owned(owner))))
    }

    /// A link as the caller may see it. Admins, and members whose files it opens, also get a link that they do not
    /// manage, but without the address or target.
    fn managed(&self, link: Node) -> Result<Option<LinkInfo>> {
        if self.manages_link(&link)? {
            return self.shown(&link).map(Some);
        }
        let (path, cid, inside, name) = Default::default();
        let may_revoke = self.principal.is_admin() || self.opens_own_files(&link);
        let shown = may_revoke.then(|| self.shown(&link)).transpose()?;
        Ok(shown.map(|shown| LinkInfo { path, cid, inside, name, ..shown }))
    }

    /// How many open links each user has made. Blocks.
    pub fn links_by_user(&self) -> Result<HashMap<String, u64>> {
        let mut counts = HashMap::new();
        for link in self.tree.list(LINKED) {
            let link = link?.1;
            if let Some(user) = link.terms.link.as_ref().and_then(|terms| terms.author.user.clone()) {
                *counts.entry(user).or_default() += u64::from(self.service.is_open(&link)?);
            }
        }
        Ok(counts)
    }

    /// The open links that the viewer may know of, including those to pins, oldest first.
    #[boxed]
    pub async fn links(&self) -> Result<Vec<LinkInfo>> {
        self.service.local.secret()?;
        let unconverted = compat::links::unexpired(&self.service.local)?;
        let mut all =
            unconverted.iter().map(|link| self.service.shown_link(link)).collect::<Result<Vec<_>>>()?;
        all.retain(|link| self.principal.is_admin() && self.check_named(&link.cid).is_ok());
        let mut links = runtime::unblocked(self.tree.list(LINKED));
        while let Some((_, link)) = links.try_next().await? {
            // A link whose target is in Removed, or hidden from its author, can work again.
            let target = link.terms.link.as_ref().and_then(|terms| terms.follows);
            let has_target = target.map_or(Ok(true), |target| {
                self.tree
                    .path_to(target.id)
                    .map(|path| path.is_some_and(|path| [ROOT, REMOVED].contains(&path.area())))
            })?;
            if has_target && self.service.is_open(&link)? {
                all.extend(self.managed(link)?);
            }
        }
        all.shared_sort_by_key(|link| link.made);
        Ok(all)
    }

    /// Revokes a link of either kind.
    #[boxed]
    pub async fn unshare(&self, id: EntryId) -> Result<()> {
        self.service.local.consensus().majority().await?;
        let link = self.tree.node(id)?.filter(|node| node.folder == LINKED);
        match link {
            Some(link) if self.managed(link.clone())?.is_some() => self.commit(ending(&link)).await?,
            None if self.principal.is_admin() => compat::links::revoke(&self.service.local, id).await?,
            _ => return Err(Error::not_found(format!("no such link: {id:016x}"))),
        }
        self.audit(&format!("revoked the link {id:016x}")).await;
        Ok(())
    }

    /// Revokes the links that follow a folder, or anything in it, before it gets other people's content.
    #[boxed]
    pub async fn end_following_links(&self, folder: EntryId) -> Result<()> {
        for link in self.tree.children(LINKED, b"", MAX_LINKS)? {
            // Also those that show nothing now, since their creators may get their rights back.
            if self.followed_by(&link)?.is_some_and(|target| target.nodes().any(|above| above.id == folder)) {
                self.commit(ending(&link)).await?;
                self.audit(&format!("revoked the link {:016x}", link.id)).await;
            }
        }
        Ok(())
    }

    /// What a link follows, wherever that is and whoever may read it.
    fn followed_by(&self, link: &Entry) -> Result<Option<NodePath>> {
        let (EntryKind::Pointer(_), Some(origin)) = (&link.body, &link.origin) else { return Ok(None) };
        if let Some(target) = link.terms.link.as_ref().and_then(|terms| terms.follows) {
            return self.tree.path_to(target.id);
        }
        let named = self.tree.child(origin.folder, &Name::new(&link.name)?.key)?;
        Ok(self.tree.path_to(origin.folder)?.zip(named).map(|(folder, node)| folder.down(node)))
    }

    /// The file or folder of an open link.
    pub(crate) fn linked(&self, id: EntryId) -> Result<Option<NodePath>> {
        let Some(link) = self.tree.path_to(id)?.filter(|link| link.node.folder == LINKED) else {
            return Ok(None);
        };
        if matches!(link.node.body, EntryKind::Pinned { .. }) || !self.service.is_open(&link.node)? {
            return Ok(None);
        }
        let Entry { body: EntryKind::Pointer(creator), origin: Some(origin), .. } = &*link.node.entry else {
            return Ok(Some(link));
        };
        let target = self.followed_by(&link.node)?.filter(|target| target.area() == ROOT);
        // The target may have moved to another user's folder, or such a folder may have taken its name.
        let owner = |access: Option<&FolderAccess>| access.and_then(|access| access.owner.clone());
        Ok(target.filter(|target| match creator {
            Viewer::Board => owner(target.access()) == owner(origin.access.as_ref()),
            creator => creator.sees(target.access()),
        }))
    }
}
