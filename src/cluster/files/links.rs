//! Share links to files and folders. Each is an entry in [`LINKED`] with the link's id: a pointer to a name, or a copy, which
//! keeps its content until the link ends.

use super::link_addresses::check_life;
use super::{link_to_pin, new_id, now, Files, Outline};
use futures::TryStreamExt as _;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::path::Name;
use pinfold_base::random;
use pinfold_base::types::{Access, Link, Right};
use pinfold_state::tree::{Batch, Body, Entry, Id, Lookup as _, Op, Trail, Viewer, FIRST_ID, LINKED, ROOT};
use pinfold_state::MAX_LINKS;
use std::time::Duration;

fn is_open(link: &Entry) -> bool {
    link.expires.is_some_and(|end| now() < end)
}

impl Files {
    /// Creates a link that follows the name, or else stays with what has it now.
    pub async fn share(&self, what: &Trail, follow: bool, life: Duration) -> Result<Link> {
        check_life(life)?;
        self.service.local.secret()?;
        self.check_write(what)?;
        if what.above.is_empty() {
            return Err(Error::invalid("the top folder cannot be shared: choose something in it"));
        }
        self.check_room_for_link()?;
        // Random, because logs tell links apart by their first characters, and lower than the ids of its contents.
        let id = FIRST_ID + random::id()? % new_id()?.saturating_sub(FIRST_ID).max(1);
        let mut outline = Outline::default();
        if follow {
            *outline.top = Entry::new(id, &what.node.name, Body::Pointer(self.viewer.clone()), now())
        } else {
            outline = self.outline_of(&what.node, id, true).await?
        }
        outline.top.origin = Some(what.origin(now(), false));
        outline.top.expires = Some(Timestamp::now().plus(life).unix_nanos());
        let link = outline.kept_top();
        let mut batch = Batch::default();
        self.stage(&mut batch, outline).await?;
        batch.push([Op::moving(&link, LINKED, Name::new(&link.name)?)]);
        self.commit(batch.take()).await?;
        self.shown(&link)
    }

    pub(super) fn check_room_for_link(&self) -> Result<()> {
        if self.tree.children(LINKED, b"", MAX_LINKS)?.len() == MAX_LINKS {
            return Err(Error::conflict("there are too many links: revoke some before creating another"));
        }
        Ok(())
    }

    fn shown(&self, link: &Entry) -> Result<Link> {
        if let Some(link) = link_to_pin(link) {
            return self.service.shown_link(&link);
        }
        let target = self.linked(link.id)?;
        let follows = matches!(link.body, Body::Pointer(_));
        let path = target.as_ref().filter(|_| follows).map(Trail::path);
        Ok(Link {
            id: format!("{:016x}", link.id),
            path: self.service.link_address(link.id)?,
            url: None,
            cid: target.and_then(|target| target.node.cid()).map(|cid| cid.to_string()).unwrap_or_default(),
            inside: String::new(),
            name: path.or_else(|| Some(link.origin.as_ref()?.path.clone())).unwrap_or_default(),
            made: Timestamp::from_unix_nanos(link.created).trunc(),
            until: Timestamp::from_unix_nanos(link.expires.unwrap_or_default()).trunc(),
            follows,
        })
    }

    /// The open links that the viewer may know of, including those to pins, oldest first.
    pub async fn links(&self) -> Result<Vec<Link>> {
        let mut all = self.service.given_links()?;
        all.retain(|link| self.check_named(&link.cid).is_ok());
        let mut links = self.set_aside(LINKED, Right::Write);
        while let Some((_, link)) = links.try_next().await? {
            if is_open(&link) {
                all.push(self.shown(&link)?);
            }
        }
        all.sort_by_key(|link| link.made);
        Ok(all)
    }

    /// Revokes a link of either kind.
    pub async fn unshare(&self, id: Id) -> Result<()> {
        self.service.local.consensus().majority().await?;
        let link = self.tree.node(id)?.filter(|node| node.folder == LINKED);
        match link.map(|link| self.allowed(link, Right::Write)).transpose()?.flatten() {
            Some((_, link)) => self.commit(vec![Op::Discard(link.seen())]).await,
            None => self.service.take_back_link(id).await,
        }
    }

    /// What an open link to a file or folder shows.
    pub fn linked(&self, id: Id) -> Result<Option<Trail>> {
        let link = self.tree.trail(id)?.filter(|link| link.node.folder == LINKED && is_open(&link.node));
        let link = link.filter(|link| !matches!(link.node.body, Body::Pinned { .. }));
        let Some(Entry { body: Body::Pointer(creator), origin: Some(origin), name, .. }) =
            link.as_ref().map(|link| &*link.node.entry)
        else {
            return Ok(link);
        };
        let folder = self.tree.trail(origin.folder)?.filter(|folder| folder.area() == ROOT);
        let target = folder.zip(self.tree.child(origin.folder, &Name::new(name)?.key)?);
        let target = target.map(|(folder, node)| folder.down(node));
        // At the top level, the name may since have gone to somebody else's folder.
        let owner = |access: Option<&Access>| access.and_then(|access| access.owner.clone());
        Ok(target.filter(|target| match creator {
            Viewer::Board => owner(target.access()) == owner(origin.access.as_ref()),
            creator => creator.sees(target.access()),
        }))
    }
}
