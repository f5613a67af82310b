//! Private folders, who may change permissions, and what permissions mean for the pins behind files.

use super::place::Arrival;
use super::{now, Files, Taken, Target};
use cid::Cid;
use futures::TryStreamExt as _;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::login::fold;
use pinfold_base::input::path::Name;
use pinfold_base::runtime;
use pinfold_base::types::Access;
use pinfold_state::tree::{Body, Entry, Folder, Id, Lookup as _, Trail, Viewer, REMOVED, ROOT};
use pinfold_state::Pin;
use ring::digest::{digest, SHA256};

/// No CID is shorter than this, except for one that contains its content.
const SHORTEST_CID: usize = 40;

/// An id that every board derives alike. Those that boards count up stay below these.
pub(super) fn derived_id(purpose: &str, name: &str) -> Id {
    let hash = digest(&SHA256, format!("{purpose}/{name}").as_bytes());
    hash.as_ref().iter().take(8).fold(0, |id, byte| id << 8 | Id::from(*byte)) | 3 << 62
}

fn home_of(user: &str) -> Id {
    derived_id("home", user)
}

impl Files {
    /// Gives every user a private folder.
    pub(crate) async fn make_homes(&self) -> Result<()> {
        for (key, user) in &self.service.local.accounts().roster()?.users {
            let arrival = match self.tree.node(home_of(key))? {
                Some(node) if node.folder == REMOVED => Arrival::moved(node),
                Some(_) => continue,
                None => {
                    let access = Some(Access { owner: Some(key.clone()), ..Access::default() });
                    let entry = Entry::new(
                        home_of(key),
                        "",
                        Body::Folder(Folder { access, ..Folder::default() }),
                        now(),
                    );
                    Arrival::created(entry)
                }
            };
            let name = Name::new(&user.name).or_else(|_| Name::new("private"))?;
            self.place(
                &[],
                &arrival,
                &Target { folder: ROOT, name: Some(name), taken: Taken::KeepBoth, merge: false },
            )
            .await?;
        }
        Ok(())
    }

    fn is_home(&self, entry: &Entry) -> Result<bool> {
        let owner = entry
            .access()
            .and_then(|access| access.owner.as_ref())
            .filter(|owner| home_of(owner) == entry.id);
        owner.map_or(Ok(false), |owner| Ok(self.service.local.accounts().roster()?.users.contains_key(owner)))
    }

    pub(super) fn check_owner(&self, what: &Trail) -> Result<()> {
        self.check_write(what)?;
        if what.above.is_empty() {
            return Err(Error::forbidden(
                "this cannot be done to the top folder itself: name something in it",
            ));
        }
        if self.viewer.owns(what.node.access()) {
            Ok(())
        } else {
            Err(Error::forbidden(format!("only the owner of {:?} may do this: ask them", what.node.name)))
        }
    }

    pub(super) fn check_removable(&self, what: &Trail) -> Result<()> {
        self.check_owner(what)?;
        if self.is_home(&what.node)? {
            Err(Error::forbidden(format!(
                "{:?} is a private folder, which stays as long as its user does: move or remove what is in it",
                what.node.name
            )))
        } else {
            Ok(())
        }
    }

    /// Permissions as they are stored: for existing users, and with an owner who does not lock themselves out.
    pub(super) fn checked_access(&self, folder: &Trail, wanted: Option<Access>) -> Result<Option<Access>> {
        self.check_owner(folder)?;
        let roster = self.service.local.accounts().roster()?;
        let old = folder.node.access();
        let is_named = |key: &String| old.is_some_and(|old| old.users.contains_key(key));
        let known = |name: &String| match fold(name) {
            key if is_named(&key) => Ok(key),
            key => roster.user(&key).map(|_| key),
        };
        let before = old.and_then(|old| old.owner.clone());
        let mut access = wanted;
        if let Some(access) = &mut access {
            let caller = if let Viewer::User(user) = &self.viewer { Some(user.clone()) } else { None };
            access.owner = access.owner.as_ref().map(known).transpose()?.or(before.clone()).or(caller);
            access.users =
                access.users.iter().map(|(name, right)| Ok((known(name)?, *right))).collect::<Result<_>>()?;
        }
        if self.is_home(&folder.node)?
            && access.as_ref().and_then(|access| access.owner.as_ref()) != before.as_ref()
        {
            return Err(Error::forbidden(
                "a private folder keeps its owner: name others who may use it instead",
            ));
        }
        Ok(access)
    }

    /// Refuses what would reveal or change all folders, unless none is restricted for the viewer.
    pub async fn check_unrestricted(&self) -> Result<()> {
        let mut tops = runtime::unblocked(self.tree.list(ROOT).chain(self.tree.list(REMOVED)));
        while let Some((_, top)) = tops.try_next().await?.filter(|_| self.viewer != Viewer::Board) {
            if !self.viewer.owns(top.access()) {
                return Err(Error::forbidden(
                    "this concerns other users' private folders: run it on a board itself",
                ));
            }
        }
        Ok(())
    }

    /// Whether the viewer may know of a pin. One whose entries cannot be read is hidden.
    pub fn shows(&self, pin: &Pin) -> bool {
        self.tree.shows(pin, &self.viewer).unwrap_or(false)
    }

    /// Refuses a text, such as a decoded URL, that names the pin of something that the viewer may not see.
    pub fn check_named(&self, text: &str) -> Result<()> {
        if self.viewer == Viewer::Board {
            return Ok(());
        }
        let words =
            text.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| word.len() >= SHORTEST_CID);
        words.filter_map(|word| word.parse::<Cid>().ok()).try_for_each(|cid| self.check_cid(&cid))
    }

    /// Refuses the CID of something that the viewer may not see.
    pub fn check_cid(&self, cid: &Cid) -> Result<()> {
        if self.viewer == Viewer::Board {
            return Ok(());
        }
        let pins: Vec<Pin> = forms_of(cid)
            .filter_map(|cid| self.service.local.find(&cid).transpose())
            .collect::<Result<_>>()?;
        if pins.is_empty() || pins.iter().any(|pin| self.shows(pin)) {
            return Ok(());
        }
        Err(Error::forbidden(format!("{cid} belongs to a private folder: ask its owner for a link")))
    }

    /// Prepares a garbage collection. Returns whether the viewer may see the CIDs that it removes: nothing records whose they were.
    pub async fn before_collection(&self) -> bool {
        if let Err(error) = self.service.view(Viewer::Board).forget_unpinned().await {
            log::debug!(target: "cluster", "unpinned files stay listed in Removed: {error}");
        }
        self.check_unrestricted().await.is_ok()
    }
}

/// Both versions of a CID, which lead to the same blocks.
pub(super) fn forms_of(cid: &Cid) -> impl Iterator<Item = Cid> {
    Cid::new_v0(*cid.hash()).into_iter().chain([Cid::new_v1(cid.codec(), *cid.hash())])
}
