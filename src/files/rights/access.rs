//! Private folders, who may change permissions, and what permissions mean for the pins behind files.

use crate::place::IncomingEntry;
use crate::uploads::add::AddOptions;
use crate::{now, Files, OnConflict, WriteTarget};
use cid::Cid;
use futures::TryStreamExt as _;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::content::exact_cid;
use pinfold_base::input::login::fold;
use pinfold_base::input::path::{Name, TreePath};
use pinfold_base::runtime::{self, boxed};
use pinfold_base::types::FolderAccess;
use pinfold_ipfs::unixfs::hash::{DAG_PB, RAW};
use pinfold_peer::principal::Principal;
use pinfold_state::tree::mirrors::MirrorLookup as _;
use pinfold_state::tree::{
    Entry, EntryId, EntryKind, EntrySetting, Folder, Lookup as _, Node, NodePath, RestoreLookup as _, Viewer,
    DERIVED_IDS, REMOVED, ROOT,
};
use pinfold_state::Pin;
use ring::digest::{digest, SHA256};

/// Minimum length of a CID as text. Only an inline CID can be shorter.
const SHORTEST_CID: usize = 40;

/// An id that is the same on every board. Ids from `new_id` stay below this range.
pub(crate) fn derived_id(purpose: &str, name: &str) -> EntryId {
    let hash = digest(&SHA256, format!("{purpose}/{name}").as_bytes());
    hash.as_ref().iter().take(8).fold(0, |id, byte| id << 8 | EntryId::from(*byte)) | DERIVED_IDS
}

/// How many times a user name can be reused while its earlier owners' private folders still exist.
const MAX_HOMES: usize = 64;

/// The ids that a user's private folder can have.
fn home_ids(user: &str) -> impl Iterator<Item = EntryId> + '_ {
    (0..MAX_HOMES)
        .map(move |n| if n == 0 { derived_id("home", user) } else { derived_id(&format!("home {n}"), user) })
}

/// Describes a path for the audit log. Paths in restricted folders are hidden, since every admin reads the
/// log.
pub(crate) fn audited(path: &str, access: Option<&FolderAccess>) -> String {
    access.map_or_else(|| format!("{path:?}"), |_| "something in a restricted folder".to_owned())
}

impl Files {
    /// A user's private folder.
    pub fn home(&self, user: &str) -> Result<Option<Node>> {
        for id in home_ids(user) {
            let is_theirs =
                |node: &Node| node.access().is_some_and(|access| access.owner.as_deref() == Some(user));
            if let Some(home) = self.tree.node(id)?.filter(is_theirs) {
                return Ok(Some(home));
            }
        }
        Ok(None)
    }

    /// The name of the caller's private folder.
    pub fn own_folder(&self) -> Result<Option<String>> {
        let home = self.principal.author.user.as_ref().map(|user| self.home(user)).transpose()?.flatten();
        Ok(home.filter(|home| home.folder == ROOT).map(|home| home.entry.name))
    }

    /// Gives every user a private folder.
    #[boxed]
    pub async fn make_homes(&self) -> Result<()> {
        for (key, user) in &self.service.local.accounts().roster()?.users {
            let incoming = match self.home(key)? {
                Some(node) if node.folder == REMOVED => IncomingEntry::moved(node),
                Some(_) => continue,
                None => {
                    let Some(id) = home_ids(key).find(|id| self.tree.node(*id) == Ok(None)) else { continue };
                    let access = Some(FolderAccess { owner: Some(key.clone()), ..FolderAccess::default() });
                    IncomingEntry::created(Entry::new(
                        id,
                        "",
                        EntryKind::Folder(Folder { access, ..Folder::default() }),
                        now(),
                    ))
                }
            };
            // The folder may have been created, or its user removed, since the lookups above.
            if incoming.is_new && self.home(key)?.is_some()
                || self.service.local.accounts().roster()?.users.get(key) != Some(user)
            {
                continue;
            }
            let name = Name::new(&user.name).or_else(|_| Name::new("private"))?;
            self.place(
                &[],
                &incoming,
                &WriteTarget { folder: ROOT, name: Some(name), taken: OnConflict::KeepBoth, merge: false },
            )
            .await?;
        }
        Ok(())
    }

    fn is_home(&self, entry: &Entry) -> Result<bool> {
        let owner = entry.access().and_then(|access| access.owner.as_ref());
        let owner = owner.filter(|owner| home_ids(owner).any(|id| id == entry.id));
        owner.map_or(Ok(false), |owner| Ok(self.service.local.accounts().roster()?.users.contains_key(owner)))
    }

    /// A folder with the totals of what the caller sees in it. Only the top folder can hide anything.
    #[boxed]
    pub async fn with_visible_totals(&self, mut node: Node) -> Result<Node> {
        if node.id != ROOT || self.principal.viewer == Viewer::Board {
            return Ok(node);
        }
        let add = |(size, files): (u64, u64), (_, top): (String, Node)| {
            std::future::ready(Ok((size.saturating_add(top.size), files + top.files())))
        };
        let (size, files) = self.list(&node).try_fold((0, 0), add).await?;
        node.entry.size = size;
        if let EntryKind::Folder(folder) = &mut node.entry.body {
            folder.files = files;
        }
        Ok(node)
    }

    /// Sets the quota of a top-level folder, which the admin need not be able to see.
    #[boxed]
    pub async fn set_quota(&self, path: &TreePath, quota: Option<u64>) -> Result<()> {
        self.principal.check_admin("set quotas")?;
        let anywhere = Principal { viewer: Viewer::Board, ..(*self.principal).clone() };
        let files = if path.0.len() == 1 { self.service.view(anywhere) } else { self.clone() };
        files.set(&files.get(path)?, vec![EntrySetting::Quota(quota)]).await.map(drop)
    }

    /// Refuses an upload that would do more than add files, unless it is an admin's.
    pub fn check_upload(&self, options: &AddOptions) -> Result<()> {
        let pin = &options.pin;
        let is_placed =
            (pin.replication_min, pin.replication_max) != (0, 0) || !pin.user_allocations.is_empty();
        let is_pin = pin.expire_at.is_some() || !pin.metadata.is_empty() || !pin.origins.is_empty();
        if is_placed || is_pin || options.archive || options.no_pin {
            self.principal.check_admin(
                "add CAR archives, or give an upload copies, metadata, an expiry or a public mark",
            )?;
        }
        Ok(())
    }

    pub fn check_owner(&self, what: &NodePath) -> Result<()> {
        self.check_permitted(what)?;
        if what.above.is_empty() {
            return Err(Error::forbidden(
                "this cannot be done to the top folder itself: name something in it",
            ));
        }
        if self.principal.scope.is_some_and(|scope| scope.folder == what.node.id) {
            self.principal.check_unscoped("move, replace or remove that folder")?;
        }
        if self.principal.owns(what.node.access()) {
            Ok(())
        } else {
            Err(Error::forbidden(format!("only the owner of {:?} may do this: ask them", what.node.name)))
        }
    }

    pub(crate) fn check_removable(&self, what: &NodePath) -> Result<()> {
        self.tree.mirroring()?.check_outside(what)?;
        self.check_owner(what)?;
        if what.node.as_folder().is_some_and(|folder| folder.quota.is_some()) {
            self.principal.check_admin("move, replace or remove a folder that has a quota")?;
        }
        if self.is_home(&what.node)? {
            Err(Error::forbidden(format!(
                "{:?} is a private folder, which stays as long as its user does: move or remove what is in it",
                what.node.name
            )))
        } else {
            Ok(())
        }
    }

    /// Validates and normalises permissions: users must exist, and the owner defaults to the previous owner
    /// or the caller, so that they cannot lock themselves out.
    pub(crate) fn checked_access(
        &self,
        folder: &NodePath,
        wanted: Option<FolderAccess>,
    ) -> Result<Option<FolderAccess>> {
        self.check_owner(folder)?;
        if !self.principal.manages(folder.node.access()) {
            self.principal.check_admin("restrict a common folder")?;
        }
        let roster = self.service.local.accounts().roster()?;
        let old = folder.node.access();
        let is_named = |key: &String| old.is_some_and(|old| old.users.contains_key(key));
        let known = |name: &String| match fold(name) {
            key if is_named(&key) || key.starts_with(FolderAccess::TOKEN) => Ok(key),
            key => roster.user(&key).map(|_| key),
        };
        let before = old.and_then(|old| old.owner.clone());
        let mut access = wanted;
        if let Some(access) = &mut access {
            let caller =
                if let Viewer::User(user) = &self.principal.viewer { Some(user.clone()) } else { None };
            access.owner = access
                .owner
                .as_ref()
                .filter(|owner| !owner.starts_with(FolderAccess::TOKEN))
                .map(known)
                .transpose()?
                .or(before.clone())
                .or(caller);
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

    /// Guards operations that reveal or change all folders: the viewer must own every restricted one.
    #[boxed]
    pub async fn check_unrestricted(&self) -> Result<()> {
        if self.principal.is_limited() {
            self.principal.check_admin("do this")?;
        }
        let mut tops = runtime::unblocked(self.tree.list(ROOT).chain(self.tree.list(REMOVED)));
        while let Some((_, top)) = tops.try_next().await?.filter(|_| self.principal.viewer != Viewer::Board) {
            if !self.principal.viewer.owns(top.access()) {
                return Err(Error::forbidden(
                    "this concerns other users' private folders: run it on a board itself",
                ));
            }
        }
        Ok(())
    }

    /// Whether the viewer may know of a pin. One whose entries cannot be read is hidden.
    pub fn shows(&self, pin: &Pin) -> bool {
        self.tree.shows(pin, &self.principal.viewer).unwrap_or(false) || self.is_only_pending(pin)
    }

    /// Refuses a text, such as a decoded URL, that contains a CID which the viewer may not see.
    pub fn check_named(&self, text: &str) -> Result<()> {
        if self.principal.viewer == Viewer::Board {
            return Ok(());
        }
        cids_in(text).try_for_each(|cid| self.check_cid(&cid))
    }

    /// A text without the CIDs that [`Files::check_named`] would refuse.
    pub fn redacted(&self, text: &str) -> String {
        let hidden = cids_in(text).filter(|cid| self.check_cid(cid).is_err());
        hidden.fold(text.to_owned(), |text, cid| text.replace(&cid.to_string(), "(private)"))
    }

    /// Refuses the CID of something that the viewer may not see.
    pub fn check_cid(&self, cid: &Cid) -> Result<()> {
        if self.hides_pin(cid)? {
            Err(private_content(cid))
        } else {
            Ok(())
        }
    }

    /// Whether a block is the root of a pin, and of none that the viewer may see. Its codec makes no
    /// difference to the store.
    pub(super) fn hides_pin(&self, cid: &Cid) -> Result<bool> {
        self.hides_pin_but_restored(cid, self.is_adopting)
    }

    /// The same for a link. A restore may link to the pins whose entries it has yet to bring back.
    pub(super) fn hides_linked_pin(&self, cid: &Cid) -> Result<bool> {
        self.hides_pin_but_restored(cid, self.is_adopting || self.is_restoring)
    }

    fn hides_pin_but_restored(&self, cid: &Cid, sees_restored: bool) -> Result<bool> {
        if self.principal.viewer == Viewer::Board {
            return Ok(false);
        }
        let aliases = [DAG_PB, RAW]
            .into_iter()
            .filter(|codec| *codec != cid.codec())
            .map(|codec| Cid::new_v1(codec, *cid.hash()));
        let pins: Vec<Pin> = forms_of(cid)
            .chain(aliases)
            .filter_map(|cid| self.deciding_record(&cid).transpose())
            .collect::<Result<_>>()?;
        let is_shown =
            |pin: &Pin| self.shows(pin) || sees_restored && self.tree.is_only_restored(pin) == Ok(true);
        if pins.is_empty() || pins.iter().any(is_shown) {
            return Ok(false);
        }
        // An upper pin of a file inside an uploaded folder takes nothing from that file's readers.
        let is_upper = pins.iter().all(|pin| pin.upper_pin().is_some());
        Ok(!(is_upper && self.sees_bundled(cid)? == Some(true)))
    }

    /// Prepares a garbage collection. Returns whether the viewer may see the CIDs that it removes: nothing
    /// records whose they were.
    pub(crate) async fn before_collection(&self) -> bool {
        if let Err(error) = self.service.view(Principal::board()).forget_unpinned().await {
            log::debug!(target: "cluster", "unpinned files stay listed in Removed: {error}");
        }
        self.check_unrestricted().await.is_ok()
    }
}

/// The CIDs in a text such as `arg=/ipfs/CID/name`, in any base.
pub(crate) fn cids_in(text: &str) -> impl Iterator<Item = Cid> + '_ {
    let is_other = |c: char| !c.is_ascii_alphanumeric();
    // Some bases have punctuation, padding or emoji among their digits.
    let values = [text].into_iter().chain(text.split_once('=').map(|(_, value)| value));
    let punctuated = values
        .flat_map(|value| value.split(['/', ',', ':']).chain([value]))
        .map(str::trim)
        .filter(move |word| word.contains(is_other));
    text.split(is_other)
        .chain(punctuated)
        .filter(|word| word.len() >= SHORTEST_CID)
        .filter_map(|word| exact_cid(word).ok())
}

/// The v0 and v1 forms of a CID, which address the same blocks.
pub(crate) fn forms_of(cid: &Cid) -> impl Iterator<Item = Cid> {
    Cid::new_v0(*cid.hash()).into_iter().chain([Cid::new_v1(cid.codec(), *cid.hash())])
}

/// The error for a CID that the caller may not read.
pub(crate) fn private_content(cid: &Cid) -> Error {
    Error::forbidden(format!("{cid} belongs to a private folder: ask its owner for a link"))
}
