//! Reading the tree, from the store or through a log entry's pending writes. Every call blocks briefly, and
//! none keeps a database transaction open.

use super::rows::{self, Row};
use super::{
    is_area, readers, AddedClaim, AddedRow, Bundle, Claim, Entry, EntryId, EntryKind, ExpectedEntry, Folder,
    LeaderNote, RemovalOrigin, ReplicationFactors, DERIVED_IDS, REMOVED, ROOT,
};
use crate::store::{StateStore, Table};
use crate::transaction::Transaction;
use crate::{version, Command, Pin};
use cid::Cid;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::path::{TreePath, MAX_DEPTH};
use pinfold_base::input::raw;
use pinfold_base::sorting::SharedSort as _;
use pinfold_base::types::FolderAccess;
use std::ops::Deref;
use std::sync::Arc;

/// Entries that a [`TreeWalk`] holds for each level.
const PAGE: usize = 128;

/// An entry, and where it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    pub folder: EntryId,
    pub key: Vec<u8>,
    pub entry: Box<Entry>,
}

impl Deref for Node {
    type Target = Entry;

    fn deref(&self) -> &Entry {
        &self.entry
    }
}

impl Node {
    pub fn expected(&self) -> ExpectedEntry {
        ExpectedEntry { id: self.id, version: self.version }
    }
}

/// A node, and the folders above it from its area down.
#[derive(Clone, Debug)]
pub struct NodePath {
    pub above: Vec<Node>,
    pub node: Node,
}

impl NodePath {
    pub fn nodes(&self) -> impl DoubleEndedIterator<Item = &Node> {
        self.above.iter().chain([&self.node])
    }

    pub fn area(&self) -> EntryId {
        self.above.first().unwrap_or(&self.node).id
    }

    /// The first node below the area.
    pub fn top(&self) -> Option<&Node> {
        self.nodes().nth(1)
    }

    pub fn path(&self) -> String {
        self.nodes().skip(1).map(|node| node.name.as_str()).collect::<Vec<_>>().join("/")
    }

    /// The permissions of something in [`ROOT`]; [`Lookup::access`] works for any area.
    pub fn access(&self) -> Option<&FolderAccess> {
        self.top()?.entry.access()
    }

    /// Whether this is an entry of a common folder, with exactly this content.
    pub fn shows_to_everybody(&self, cid: &Cid) -> bool {
        self.area() == ROOT && self.node.cid() == Some(*cid) && readers::is_common(self.access())
    }

    /// Whether this entry, its preview or a folder around it has this CID.
    pub fn has_all_of(&self, cid: &Cid) -> bool {
        self.nodes().any(|node| node.cid() == Some(*cid))
            || self.node.preview.is_some_and(|preview| preview.0 == *cid)
    }

    /// The innermost replication setting, raised to what added entries along the path request as pins.
    pub fn copies(&self) -> Option<ReplicationFactors> {
        self.nodes().fold(None, |above, node| {
            let pinned = node.terms.claim.added().and_then(|added| added.copies);
            node.copies.or(above).into_iter().chain(pinned).reduce(ReplicationFactors::highest)
        })
    }

    pub fn min_boards(&self) -> Option<u16> {
        self.nodes().rev().find_map(|node| node.terms.min_boards)
    }

    /// The innermost retention time for removed entries, in seconds.
    pub fn keep(&self) -> Option<u64> {
        self.nodes().rev().find_map(|node| node.terms.keep)
    }

    /// The bytes that the quotas on it and above it still allow.
    pub fn remaining_quota(&self) -> Option<u64> {
        self.nodes().filter_map(|node| Some(node.as_folder()?.quota?.saturating_sub(node.used()))).min()
    }

    pub fn origin(&self, at: i64, replaced: bool) -> Box<RemovalOrigin> {
        Box::new(RemovalOrigin {
            folder: self.node.folder,
            path: self.path(),
            access: self.access().cloned(),
            at,
            replaced,
        })
    }

    /// Where something in [`REMOVED`] came from, also if it went there inside a folder.
    pub fn removed_from(&self) -> Option<RemovalOrigin> {
        let mut origin = self.top()?.origin.as_deref()?.clone();
        for node in self.nodes().skip(2) {
            origin.path = format!("{}/{}", origin.path, node.name);
        }
        Some(origin)
    }

    #[must_use]
    pub fn down(mut self, node: Node) -> NodePath {
        self.above.push(std::mem::replace(&mut self.node, node));
        self
    }
}

pub trait Lookup {
    fn row(&self, key: &[u8]) -> Result<Option<Vec<u8>>>;

    fn rows_after(&self, prefix: &[u8], key: &[u8], limit: usize) -> Result<Vec<Row>>;

    /// The rows under a prefix, with the prefix stripped from their keys.
    fn rows(&self, prefix: &[u8], after: &[u8], limit: usize) -> Result<Vec<Row>> {
        let mut rows = self.rows_after(prefix, &[prefix, after].concat(), limit)?;
        rows.iter_mut().for_each(|(key, _)| drop(key.drain(..prefix.len())));
        Ok(rows)
    }

    fn child(&self, folder: EntryId, key: &[u8]) -> Result<Option<Node>> {
        let Some(row) = self.row(&rows::entry(folder, key))? else { return Ok(None) };
        Ok(Some(Node { folder, key: key.to_vec(), entry: Box::new(Entry::decode(&row)?) }))
    }

    fn children(&self, folder: EntryId, after: &[u8], limit: usize) -> Result<Vec<Node>> {
        let rows = self.rows(&rows::entry(folder, b""), after, limit)?.into_iter();
        rows.map(|(key, row)| Ok(Node { folder, key, entry: Box::new(Entry::decode(&row)?) })).collect()
    }

    fn is_empty(&self, folder: EntryId) -> Result<bool> {
        Ok(self.rows(&rows::entry(folder, b""), b"", 1)?.is_empty())
    }

    /// An area, which has no row until it is first used.
    fn area(&self, id: EntryId) -> Result<Node> {
        let key = id.to_be_bytes().to_vec();
        let unused = || Box::new(Entry::new(id, "", EntryKind::Folder(Folder::default()), 0));
        Ok(self.child(0, &key)?.unwrap_or_else(|| Node { folder: 0, key, entry: unused() }))
    }

    fn node(&self, id: EntryId) -> Result<Option<Node>> {
        if is_area(id) {
            return self.area(id).map(Some);
        }
        // Retry if the entry is moved between the two reads.
        let mut tried = None;
        while let Some(place) = self.row(&rows::place(id))?.filter(|place| tried.as_ref() != Some(place)) {
            let (folder, key) = rows::split_id(&place)?;
            match self.child(folder, key)? {
                Some(node) if node.id == id => return Ok(Some(node)),
                _ => tried = Some(place),
            }
        }
        Ok(None)
    }

    fn path_to(&self, id: EntryId) -> Result<Option<NodePath>> {
        let Some(node) = self.node(id)? else { return Ok(None) };
        let (mut above, mut next) = (Vec::new(), node.folder);
        while next != 0 {
            let Some(folder) = self.node(next)? else { return Ok(None) };
            if above.len() > 2 * MAX_DEPTH {
                return Err(Error::corrupt(format!("the folder {:?} is inside itself", folder.name)));
            }
            next = folder.folder;
            above.push(folder);
        }
        above.reverse();
        Ok(Some(NodePath { above, node }))
    }

    fn descend(&self, mut current: NodePath, path: &TreePath) -> Result<Option<NodePath>> {
        for name in &path.0 {
            let Some(node) = self.child(current.node.id, &name.key)? else { return Ok(None) };
            current = current.down(node);
        }
        Ok(Some(current))
    }

    fn root(&self) -> Result<NodePath> {
        Ok(NodePath { above: Vec::new(), node: self.area(ROOT)? })
    }

    /// The permissions of an entry in any area. A remnant gives nobody access to its content.
    fn access(&self, path: &NodePath) -> Result<Option<FolderAccess>> {
        match path.top().and_then(|top| top.origin.as_ref()) {
            _ if path.remnant().is_some() => Ok(Some(FolderAccess::default())),
            Some(origin) => self.access_at(origin),
            None if path.area() == ROOT => Ok(path.access().cloned()),
            None => Ok(Some(FolderAccess::default())),
        }
    }

    /// Whether an entry counts as restricted when the log is applied. Before cluster version 12, a removed
    /// entry is judged only by its former folder.
    fn is_restricted(&self, path: &NodePath) -> Result<bool> {
        match path.top().and_then(|top| top.origin.as_ref()) {
            Some(origin) if !self.checks_claims()? => Ok(self.folder_access(origin)?.is_some()),
            _ => Ok(self.access(path)?.is_some()),
        }
    }

    /// The permissions of a removed or linked entry: its former ones, narrowed to the current ones of its
    /// folder. The former owner keeps access.
    fn access_at(&self, origin: &RemovalOrigin) -> Result<Option<FolderAccess>> {
        Ok(readers::narrowed(origin.access.clone(), self.folder_access(origin)?.as_ref()))
    }

    /// The permissions of the folder that something came from, or the last ones that it had.
    fn folder_access(&self, origin: &RemovalOrigin) -> Result<Option<FolderAccess>> {
        if self.speaks(crate::version::ENDING_MARKS)? {
            return readers::folder_access(self, origin);
        }
        let folder = self.path_to(origin.folder)?.filter(|folder| !folder.above.is_empty());
        Ok(match folder.as_ref().and_then(|folder| Some((folder, folder.top()?.origin.as_ref()))) {
            Some((folder, None)) if folder.area() == ROOT => folder.access().cloned(),
            Some((_, Some(later))) => later.access.clone(),
            _ => origin.access.clone(),
        })
    }

    /// The pins behind the CID that entries name as their keeper.
    fn bundle(&self, keeper: &Cid) -> Result<Bundle> {
        self.row(&rows::bundle(keeper))?.map_or(Ok(Bundle::only(*keeper)), |row| Bundle::decode(&row))
    }

    /// The keepers whose bundle contains `pin`.
    fn keepers(&self, pin: &Cid) -> Result<Vec<Cid>> {
        let others = self.rows(&rows::keepers(pin), b"", usize::MAX)?;
        let own = self.bundle(pin)?.pins().find(|known| known == pin);
        own.map(Ok).into_iter().chain(others.iter().map(|(key, _)| rows::split_cid(key))).collect()
    }

    /// The entries that need a pin, in descending order.
    fn users(&self, cid: &Cid, after: Option<EntryId>, limit: usize) -> Result<Vec<EntryId>> {
        let mut ids = Vec::new();
        for keeper in self.keepers(cid)? {
            ids.extend(self.naming(&keeper, after, limit)?);
        }
        ids.sort_unstable_by(|a, b| b.cmp(a));
        ids.dedup();
        ids.truncate(limit);
        Ok(ids)
    }

    /// The entries that name a CID as their keeper or preview, in descending order.
    fn naming(&self, cid: &Cid, after: Option<EntryId>, limit: usize) -> Result<Vec<EntryId>> {
        let after = after.map(|id| (!id).to_be_bytes().to_vec()).unwrap_or_default();
        self.rows(&rows::users(cid), &after, limit)?
            .iter()
            .map(|(key, _)| Ok(!rows::split_id(key)?.0))
            .collect()
    }

    fn needs(&self, cid: &Cid) -> Result<bool> {
        Ok(!self.users(cid, None, 1)?.is_empty())
    }

    /// The pin options of an added entry; `None` for an ordinary file.
    fn claim_of(&self, path: &NodePath) -> Result<Option<AddedClaim>> {
        let node = &path.node;
        let added = match &node.terms.claim {
            _ if node.own_pin().is_none() || ![ROOT, REMOVED].contains(&path.area()) => return Ok(None),
            Claim::Ordinary | Claim::Unpinned(_) => return Ok(None),
            Claim::Added(added) => (**added).clone(),
            Claim::Unrecorded => {
                AddedClaim { name: raw::shown(&node.name), is_presumed: true, ..AddedClaim::default() }
            }
        };
        Ok((!self.is_private(path)?).then_some(added))
    }

    /// Whether something is in a user's private folder, or may have come from one. Before cluster version 12,
    /// every restricted folder counts as that.
    fn is_private(&self, path: &NodePath) -> Result<bool> {
        if !self.is_restricted(path)? {
            return Ok(false);
        }
        let came_from = match path.top().and_then(|top| top.origin.as_ref()) {
            Some(origin) if origin.folder != ROOT => {
                self.path_to(origin.folder)?.filter(|folder| folder.area() == ROOT)
            }
            _ => Some(path.clone()),
        };
        let is_shared = came_from.is_some_and(|place| place.top().is_some_and(|top| top.id < DERIVED_IDS));
        Ok(!is_shared || !self.checks_claims()?)
    }

    /// The entries of a CID that are recorded as added, newest first.
    fn added_rows(&self, cid: &Cid, limit: usize) -> Result<Vec<(EntryId, AddedRow)>> {
        let rows = self.rows(&rows::added(cid), b"", limit)?;
        rows.iter().map(|(key, row)| Ok((!rows::split_id(key)?.0, AddedRow::decode(row)?))).collect()
    }

    /// The newest added entries of a CID. Only these contribute to the pin's record.
    fn added_index(&self, cid: &Cid) -> Result<Vec<(EntryId, AddedRow)>> {
        self.added_rows(cid, Command::MAX_BATCH)
    }

    /// The removed versions of a file, newest first.
    fn versions(&self, line: EntryId) -> Result<Vec<Node>> {
        let mut all = Vec::new();
        for (key, _) in self.rows(&rows::versions(line), b"", usize::MAX)? {
            all.extend(self.node(rows::split_id(&key)?.0)?);
        }
        all.shared_sort_by(|a, b| b.key.cmp(&a.key));
        Ok(all)
    }

    /// Whether the cluster version has claims.
    fn has_claims(&self) -> Result<bool> {
        Ok(version::version_of(self.row(version::VERSION_KEY)?)? >= version::CLAIMS)
    }

    /// Whether the cluster version is at least this one.
    fn speaks(&self, least: u16) -> Result<bool> {
        Ok(version::version_of(self.row(version::VERSION_KEY)?)? >= least)
    }

    /// Whether the cluster version has roles, and what came with them.
    fn has_roles(&self) -> Result<bool> {
        Ok(version::version_of(self.row(version::VERSION_KEY)?)? >= version::ROLES)
    }

    /// Whether the cluster version has checks of claims, and what came with them.
    fn checks_claims(&self) -> Result<bool> {
        Ok(version::version_of(self.row(version::VERSION_KEY)?)? >= version::CLAIM_CHECKS)
    }

    fn note(&self, note: LeaderNote) -> Result<Option<Vec<u8>>> {
        self.row(&rows::note(note))
    }
}

impl Lookup for Transaction {
    fn row(&self, key: &[u8]) -> Result<Option<Vec<u8>>> {
        self.peek(Table::Meta, key)
    }

    fn rows_after(&self, prefix: &[u8], key: &[u8], limit: usize) -> Result<Vec<Row>> {
        self.scan(Table::Meta, prefix, key, limit)
    }
}

/// A reader of the tree as this peer has applied it; clone is cheap.
#[derive(Clone)]
pub struct Tree(pub Arc<dyn StateStore>);

impl Lookup for Tree {
    fn row(&self, key: &[u8]) -> Result<Option<Vec<u8>>> {
        self.0.get(Table::Meta, key)
    }

    fn rows_after(&self, prefix: &[u8], key: &[u8], limit: usize) -> Result<Vec<Row>> {
        self.0.scan_prefix(Table::Meta, prefix, key, limit)
    }
}

impl Tree {
    /// What is directly in a folder.
    pub fn list(&self, folder: EntryId) -> TreeWalk {
        TreeWalk { tree: self.clone(), levels: vec![WalkLevel::of(folder, String::new())], is_deep: false }
    }

    /// Everything below a folder, each folder before its contents.
    pub fn walk(&self, folder: EntryId) -> TreeWalk {
        TreeWalk { is_deep: true, ..self.list(folder) }
    }

    /// Whether everybody may read every file of a pin. No entry says who may read deleted files, or those that a restore
    /// has not brought back yet.
    pub fn keeps_only_common_files(&self, pin: &Cid) -> Result<bool> {
        Ok(!super::deleted_files::may_be_in(self, pin)?
            && !self.any_user(pin, |path| Ok(!readers::is_common(self.access(&path)?.as_ref())))?)
    }

    /// Whether a pin is there only for files and an upper cluster, and one of them is an added entry that has not been removed.
    pub fn is_listed_entry(&self, pin: &Pin) -> Result<bool> {
        Ok((!pin.has_own_pin() && pin.requests.is_empty() || pin.is_only_replaced())
            && self.any_added(&pin.cid, |path, _| Ok(path.area() == ROOT))?)
    }

    /// Calls `visit` with the added entries of a CID until it returns true. Returns whether it did.
    pub fn any_added(
        &self,
        cid: &Cid,
        mut visit: impl FnMut(NodePath, AddedClaim) -> Result<bool>,
    ) -> Result<bool> {
        let mut visit = |id: EntryId| {
            let Some(path) = self.path_to(id)? else { return Ok(false) };
            self.claim_of(&path)?.map_or(Ok(false), |added| visit(path, added))
        };
        for (id, _) in self.added_rows(cid, usize::MAX)? {
            if visit(id)? {
                return Ok(true);
            }
        }
        // Entries with an unrecorded claim are not in the index of added entries.
        let is_unrecorded =
            |node: Node| node.terms.claim == Claim::Unrecorded && node.own_pin() == Some(*cid);
        self.any_id(cid, |id| Ok(self.node(id)?.is_some_and(is_unrecorded) && visit(id)?))
    }

    /// Calls `visit` with the entries that need a pin until it returns true. Returns whether it did.
    pub fn any_user(&self, cid: &Cid, mut visit: impl FnMut(NodePath) -> Result<bool>) -> Result<bool> {
        self.any_id(cid, |id| self.path_to(id)?.map_or(Ok(false), &mut visit))
    }

    /// Whether a pin keeps files or folders, and not just links to it.
    pub fn has_files(&self, cid: &Cid) -> Result<bool> {
        self.any_user(cid, |path| Ok(!matches!(path.node.body, EntryKind::Pinned { .. })))
    }

    fn any_id(&self, cid: &Cid, mut visit: impl FnMut(EntryId) -> Result<bool>) -> Result<bool> {
        let mut after = None;
        loop {
            let ids = self.users(cid, after, PAGE)?;
            for id in &ids {
                if visit(*id)? {
                    return Ok(true);
                }
            }
            if ids.len() < PAGE {
                return Ok(false);
            }
            after = ids.last().copied();
        }
    }
}

/// Yields nodes in key order, each with its path from where the walk began. Ends after an error.
pub struct TreeWalk {
    tree: Tree,
    levels: Vec<WalkLevel>,
    is_deep: bool,
}

struct WalkLevel {
    folder: EntryId,
    prefix: String,
    page: std::vec::IntoIter<Node>,
    /// Where the next page begins; `None` after the last.
    after: Option<Vec<u8>>,
}

impl WalkLevel {
    fn of(folder: EntryId, prefix: String) -> WalkLevel {
        WalkLevel { folder, prefix, page: Vec::new().into_iter(), after: Some(Vec::new()) }
    }
}

impl TreeWalk {
    /// Leaves out what `wanted` rejects, and everything in it.
    pub fn only(
        mut self,
        mut wanted: impl FnMut(&Node) -> bool,
    ) -> impl Iterator<Item = Result<(String, Node)>> {
        std::iter::from_fn(move || loop {
            match self.next()? {
                Ok((_, node)) if !wanted(&node) => drop(self.levels.pop_if(|level| level.folder == node.id)),
                found => return Some(found),
            }
        })
    }
}

impl Iterator for TreeWalk {
    type Item = Result<(String, Node)>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let level = self.levels.last_mut()?;
            if let Some(node) = level.page.next() {
                let path = format!("{}{}", level.prefix, node.name);
                if self.is_deep && node.is_folder() {
                    self.levels.push(WalkLevel::of(node.id, format!("{path}/")));
                }
                return Some(Ok((path, node)));
            }
            match level.after.take().map(|after| self.tree.children(level.folder, &after, PAGE)) {
                None => drop(self.levels.pop()),
                Some(Ok(page)) => {
                    level.after = page.get(PAGE - 1).map(|last| last.key.clone());
                    level.page = page.into_iter();
                }
                Some(Err(error)) => {
                    self.levels.clear();
                    return Some(Err(error));
                }
            }
        }
    }
}
