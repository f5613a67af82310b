//! Knowing a CID is not having the content: a caller must not reach a private file or folder through a block
//! that links to it. See decision 61.
//!
//! This file judges the links of identity CIDs, archives and new pins. [`super::block_guard`] judges uploaded blocks.

use crate::Files;
use cid::{Cid, Hash};
use futures::TryStreamExt as _;
use pinfold_base::runtime::boxed;
use pinfold_base::spill::FingerprintSet;
use pinfold_base::{runtime, Error, Kind, Result};
use pinfold_ipfs::car::stored_links;
use pinfold_ipfs::unixfs::hash::inline_content;
use pinfold_ipfs::unixfs::{file_size, links_of, may_link, BlockGetter};
use pinfold_state::tree::{deleted_files, has_private_mark, Lookup as _, Viewer, LINKED, REMOVED, ROOT};
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

/// How long the visible pins are searched for a second copy of private content.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(10);
/// Most private CIDs for which one search is made.
pub(super) const MAX_SUSPECTS: usize = 10_000;
/// How many files tell whose a folder is.
const SAMPLE: usize = 8;
/// Most folders and files that a walk has found and not read yet.
const MAX_WAITING: usize = 200_000;

/// Private CIDs that are linked to. The caller may still have the same content elsewhere.
pub(super) type Suspects = HashSet<Hash>;

/// How much of a DAG a request reads.
#[derive(Clone, Copy)]
pub enum ReadExtent {
    /// A file, or the list of a folder.
    Entry,
    /// Everything below it too. With `asks_boards`, the blocks of other boards count.
    Archive { asks_boards: bool },
}

/// Visits the files and folders in DAGs, as far as their blocks are there, but not the chunks of files.
pub(super) struct EntryWalk<'b> {
    blocks: &'b dyn BlockGetter,
    /// Packed, because a [`Cid`] takes four times the space.
    waiting: Vec<Vec<u8>>,
    seen: FingerprintSet,
    /// The first block that was not there.
    missed: Option<Cid>,
}

impl<'b> EntryWalk<'b> {
    pub(super) fn new(blocks: &'b dyn BlockGetter) -> Self {
        EntryWalk { blocks, waiting: Vec::new(), seen: FingerprintSet::default(), missed: None }
    }

    pub(super) async fn descend(&mut self, cids: Vec<Cid>) -> Result<()> {
        for cid in cids.into_iter().filter(may_link) {
            if self.seen.insert(cid).await? {
                self.waiting.push(cid.to_bytes());
            }
        }
        if self.waiting.len() > MAX_WAITING {
            return Err(Error::too_large(
                "the content has too many links to check them for private files: use a command on a board",
            ));
        }
        Ok(())
    }

    /// The distinct entries in the next block.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<Cid>>> {
        while let Some(packed) = self.waiting.pop() {
            let cid = Cid::try_from(packed).map_err(|error| Error::internal(error.to_string()))?;
            let block = match self.blocks.get(&cid).await {
                Err(error) if error.kind() == Kind::NotFound => {
                    self.missed.get_or_insert(cid);
                    continue;
                }
                block => block?,
            };
            let links = links_of(&cid, &block).unwrap_or_default();
            // A file of one chunk is only another name for that chunk.
            return Ok(Some(if links.len() > 1 && file_size(&cid, &block).is_some() {
                Vec::new()
            } else {
                let mut distinct = HashSet::new();
                stored_links(links).into_iter().filter(|link| distinct.insert(*link)).collect()
            }));
        }
        Ok(None)
    }
}

impl Files {
    /// Whether a CID is that of a private file or folder, and the caller has not uploaded it lately. Blocks.
    pub(crate) fn is_suspect(&self, cid: &Cid) -> Result<bool> {
        let is_unpublished = self.hides_unpublished
            && (self.is_only_removed(cid)?
                || self.is_marked_private(cid)?
                || self.has_withheld_upper_pin(cid)?);
        let is_empty =
            || self.tree.any_user(cid, |path| Ok(path.node.size == 0 && path.node.cid() == Some(*cid)));
        Ok((is_unpublished || self.hides_linked_pin(cid)? || self.needs_search(cid)?)
            && !self.has_supplied(cid)
            && !self.is_known_outside(cid)
            && !is_empty()?)
    }

    pub(crate) fn is_marked_private(&self, cid: &Cid) -> Result<bool> {
        super::access::forms_of(cid).try_fold(false, |found, form| {
            Ok(found
                || match self.service.local.find(&form)? {
                    None => self.tree.was_private_folder(&form)?,
                    pin => has_private_mark(&self.tree, pin.as_ref())?,
                })
        })
    }

    /// Refuses an identity CID that links to what the viewer may not see. Blocks.
    pub(super) fn check_inline_links(&self, cid: &Cid) -> Result<()> {
        if inline_content(cid).is_none() || self.sees_all_below(cid)? {
            return Ok(());
        }
        let (suspects, _) = self.sort_links(stored_links(vec![*cid]))?;
        refuse_any(&self.not_in_visible_files(suspects)?)
    }

    /// Returns the suspects, and the links that may lead to more. Blocks.
    fn sort_links(&self, links: Vec<Cid>) -> Result<(Suspects, Vec<Cid>)> {
        let (mut suspects, mut unknown) = (Suspects::new(), Vec::new());
        for cid in links {
            if self.is_suspect(&cid)? {
                suspects.insert(*cid.hash());
            } else if !self.sees_all_below(&cid)? {
                unknown.push(cid);
            }
        }
        Ok((suspects, unknown))
    }

    /// Refuses an archive of a DAG that has a private file or folder in it, or a new claim on one. With
    /// `asks_boards`, the blocks of other boards are read too. Returns whether it has found all that it had to read.
    pub(crate) async fn check_linked(&self, root: Cid, asks_boards: bool) -> Result<bool> {
        let is_complete = self.search_linked(root, asks_boards).await?;
        // The claim of an import shows nothing.
        if !is_complete && (asks_boards || !self.is_restoring) {
            self.check_not_pending(&root)?;
        }
        Ok(is_complete)
    }

    /// The same, but it accepts the missing blocks of a pending pin.
    #[boxed]
    pub(crate) async fn search_linked(&self, root: Cid, asks_boards: bool) -> Result<bool> {
        let root = self.as_private_folder(root)?;
        if self.has_unpinned(&root) || !self.guards_below(&root).await? {
            return Ok(true);
        }
        let mut links = stored_links(vec![root]);
        let blocks = self.stored_blocks(&links, asks_boards).await?;
        let (mut walk, mut suspects) = (EntryWalk::new(&*blocks), Suspects::new());
        // These matter only if a block is missing, and many folders can have one CID, so they are judged as late as possible.
        let (mut folders, mut has_private_folder) = (HashSet::new(), false);
        loop {
            let files = self.clone();
            let (found, unknown) = runtime::unblock(move || files.sort_links(links)).await?;
            folders.extend(unknown.iter().copied().filter(may_link));
            if folders.len() >= MAX_SUSPECTS {
                has_private_folder |= self.any_private_folder(std::mem::take(&mut folders)).await?;
            }
            suspects.extend(found);
            if suspects.len() >= MAX_SUSPECTS {
                self.check_suspects(std::mem::take(&mut suspects)).await?;
            }
            walk.descend(unknown).await?;
            let Some(next) = walk.next().await? else { break };
            links = next;
            // Judging a private file takes a look at each of its copies.
            links.retain(|cid| !suspects.contains(cid.hash()));
        }
        self.check_suspects(suspects).await?;
        // A Kubo that is offline does not find the blocks of other boards.
        if let Some(cid) = walk.missed.filter(|_| self.searches_beside_kubo) {
            if self.service.placement.on_no_board(vec![cid]).await.is_empty() {
                return Err(Error::unavailable(format!(
                    "cannot get {cid} from the other boards: connect their IPFS nodes"
                )));
            }
        }
        if walk.missed.is_some() && (has_private_folder || self.any_private_folder(folders).await?) {
            return Err(Error::forbidden(
                "this is or links to a private folder whose blocks are missing: ask its owner for a link, or run `ipfs files \
                 stat` on your own copy of that folder and try again",
            ));
        }
        Ok(walk.missed.is_none())
    }

    /// Reads this board's blocks or, with `asks_boards`, those of any board if one has any of the `roots`.
    async fn stored_blocks(&self, roots: &[Cid], asks_boards: bool) -> Result<Arc<dyn BlockGetter>> {
        let placement = &self.service.placement;
        if asks_boards && placement.on_no_board(roots.to_vec()).await.len() < roots.len() {
            return Ok(placement.only_stored(self.blocks()?));
        }
        self.service.local.ipfs().block_reader(false)
    }

    /// Whether what a path below this CID leads to needs [`Files::check_read`]. A folder's CID, and even its pin,
    /// outlast the move of a file into a private folder.
    #[boxed]
    pub async fn guards_below(&self, root: &Cid) -> Result<bool> {
        Ok(self.principal.viewer != Viewer::Board
            && may_link(root)
            && !self.sees_all_below(root)?
            && self.guards_links().await?)
    }

    /// Whether a CID is that of a checked plain pin, or of a file or an unchanged folder that the viewer sees.
    fn sees_all_below(&self, root: &Cid) -> Result<bool> {
        let Some(pin) = self.deciding_record(root)?.filter(|pin| self.shows(pin)) else {
            return Ok(false);
        };
        let mut sees_folder = false;
        // A changed folder has many entries to go through, so the first one decides. A link opens it only to its visitors.
        self.tree.any_user(root, |path| {
            if path.area() == LINKED {
                return Ok(false);
            }
            sees_folder = path.nodes().any(|node| node.cid() == Some(*root))
                && self.principal.sees(self.tree.access(&path)?.as_ref());
            Ok(true)
        })?;
        let is_whole = sees_folder && !deleted_files::may_be_missing(&self.tree, root)?;
        Ok(is_whole || self.opens_to_all(&pin)?)
    }

    /// Refuses to read what a path from `root` has led to, if that is private or, for an archive, contains something
    /// private. The root itself has been checked with the request.
    #[boxed]
    pub async fn check_read(&self, root: Cid, found: Cid, extent: ReadExtent) -> Result<()> {
        if found != root {
            self.check_found(found).await?;
        }
        match extent {
            ReadExtent::Entry => Ok(()),
            ReadExtent::Archive { asks_boards } => self.search_linked(found, asks_boards).await.map(drop),
        }
    }

    #[boxed]
    async fn check_found(&self, found: Cid) -> Result<()> {
        let files = self.clone();
        let (suspects, _) = runtime::unblock(move || files.sort_links(vec![found])).await?;
        self.check_suspects(suspects).await?;
        self.check_unpinned_folder(found).await
    }

    /// Refuses the CID of a folder whose files are mostly private. The state does not know the CIDs that
    /// folders have had, or that were computed for them. A sample keeps this cheap for all other folders.
    #[boxed]
    pub(super) async fn check_unpinned_folder(&self, root: Cid) -> Result<()> {
        let root = self.as_private_folder(root)?;
        if !self.guards_below(&root).await? {
            return Ok(());
        }
        let roots = stored_links(vec![root]);
        let is_here = self.service.local.ipfs().get_block(&root, false).await.is_ok()
            && inline_content(&root).is_none();
        let blocks = self.stored_blocks(&roots, !is_here).await?;
        let (mut walk, mut suspects, mut others) = (EntryWalk::new(&*blocks), Suspects::new(), 0);
        let mut folders = HashSet::from([root]);
        walk.descend(roots).await?;
        for _ in 0..2 * SAMPLE {
            let Some(mut links) = walk.next().await? else { break };
            links.truncate(SAMPLE);
            let (files, count) = (self.clone(), links.len().max(1));
            let (found, mut unknown) = runtime::unblock(move || files.sort_links(links)).await?;
            unknown.retain(may_link);
            folders.extend(&unknown);
            others += count - found.len() - unknown.len();
            suspects.extend(found);
            if suspects.len() + others >= SAMPLE {
                break;
            }
            walk.descend(unknown).await?;
        }
        // The sample says nothing of the subfolders that were collected.
        if walk.missed.is_some() && self.any_private_folder(folders).await? && !self.is_noted(ROOT, &root)? {
            return self.search_linked(root, true).await.map(drop);
        }
        if suspects.len() < others {
            Ok(())
        } else {
            self.check_suspects(suspects).await
        }
    }

    /// Whether stored blocks have to be judged. Kubo hands any block to whoever asks, so it has no use there.
    pub(crate) async fn guards_links(&self) -> Result<bool> {
        let (ipfs, files) = (self.service.local.ipfs(), self.clone());
        let is_beside_kubo = ipfs.embedded().is_none() && ipfs.away().is_none();
        if self.principal.viewer == Viewer::Board || is_beside_kubo && !self.searches_beside_kubo {
            return Ok(false);
        }
        runtime::unblock(move || Ok(files.hides_unpublished || files.may_hide_files()?)).await
    }

    /// Passes if the viewer has the same content in a file or a pin that they may see.
    #[boxed]
    pub(super) async fn check_suspects(&self, suspects: Suspects) -> Result<()> {
        if suspects.is_empty() || self.hides_unpublished {
            return refuse_any(&suspects);
        }
        let files = self.clone();
        let suspects = runtime::unblock(move || files.not_in_visible_files(suspects)).await?;
        refuse_any(&self.not_in_plain_pins(suspects).await?)
    }

    #[boxed]
    pub(super) async fn not_in_plain_pins(&self, mut suspects: Suspects) -> Result<Suspects> {
        match runtime::timeout(SEARCH_TIMEOUT, "the pins", self.drop_pinned(&mut suspects)).await {
            Err(error) if error.kind() != Kind::Timeout => Err(error),
            _ => Ok(suspects),
        }
    }

    /// Blocks.
    pub(crate) fn not_in_visible_files(&self, mut suspects: Suspects) -> Result<Suspects> {
        let mut visible = self.tree.walk(ROOT).only(|node| self.principal.sees(node.access()));
        while !suspects.is_empty() {
            let Some((_, node)) = visible.next().transpose()? else { break };
            node.content_and_preview().for_each(|cid| _ = suspects.remove(cid.hash()));
        }
        let mut removed = self.tree.walk(REMOVED);
        while !suspects.is_empty() {
            let Some((_, node)) = removed.next().transpose()? else { break };
            if !node.content_and_preview().any(|cid| suspects.contains(cid.hash())) {
                continue;
            }
            let Some(path) = self.tree.path_to(node.id)? else { continue };
            // An import may bring back what was unpinned.
            let counts = node.keeper.is_some()
                || self.is_restoring && path.top().is_some_and(|top| top.terms.claim.is_unpinned());
            if counts && self.principal.sees(self.tree.access(&path)?.as_ref()) {
                node.content_and_preview().for_each(|cid| _ = suspects.remove(cid.hash()));
            }
        }
        Ok(suspects)
    }

    /// Drops the suspects that are inside a plain pin or a request on this board.
    async fn drop_pinned(&self, suspects: &mut Suspects) -> Result<()> {
        let blocks = self.service.local.ipfs().block_reader(false)?;
        let (mut pins, mut walk) = (self.service.local.allocations(), EntryWalk::new(&*blocks));
        while !suspects.is_empty() {
            let links = match walk.next().await? {
                Some(links) => links,
                None => match pins.try_next().await? {
                    Some(pin) if self.opens_to_all(&pin)? => stored_links(vec![pin.cid]),
                    Some(_) => continue,
                    None => break,
                },
            };
            links.iter().for_each(|cid| _ = suspects.remove(cid.hash()));
            walk.descend(links).await?;
        }
        Ok(())
    }
}

/// The error names no CID, since the caller need not know the ones below the root.
fn refuse_any(suspects: &Suspects) -> Result<()> {
    if suspects.is_empty() {
        return Ok(());
    }
    Err(Error::forbidden("this links to content that belongs to a private folder: upload that content too, or ask its owner for a link"))
}
