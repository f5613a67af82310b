//! Everything that a backup holds, read at one position of the log.

use super::format::{
    BackupHeader, ExtraLine, LeftOut, PublicEntry, SavedSecrets, SavedSharing, SnapshotInfo, FORMAT,
    FORMAT_WITHOUT_LIMITS,
};
use super::FolderTotals;
use super::{links, BackupService};
use crate::mirrors::SavedMirroring;
use crate::{PinPast, Principal};
use cid::Cid;
use futures::stream::{self, BoxStream, StreamExt as _};
use pinfold_base::clock::Timestamp;
use pinfold_base::error::Result;
use pinfold_base::runtime::{self, boxed};
use pinfold_base::types::json;
use pinfold_peer::accounts::Vault;
use pinfold_state::pending_scopes;
use pinfold_state::public::{FollowedNames, PublicSettings};
use pinfold_state::roster::{Fingerprint, Roster};
use pinfold_state::store::frozen::FrozenState;
use pinfold_state::tree::mirrors::MirrorLookup as _;
use pinfold_state::tree::mirrors::MirrorNetwork;
use pinfold_state::tree::{
    hidden_garbage, is_common, Lookup as _, RestoreLookup as _, StoredCid, Tree, Viewer, FIRST_IMPORT_ID,
    LINKED,
};
use pinfold_state::{AlertSecret, ClusterName, SharedAddress};
use smol::lock::Semaphore;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Limits concurrent snapshots. Each holds one of the database's few reader slots.
static READERS: Semaphore = Semaphore::new(4);
/// How long a backup waits for a reader slot.
const READER_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a backup waits for a majority. Without one, it proceeds with the local state.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a backup waits for mirrors that are between two versions.
const MIRROR_TIMEOUT: Duration = Duration::from_secs(20);
/// Bytes of lines that are read ahead.
const PAGE_BYTES: usize = 256 << 10;

/// Most CIDs of deleted private content in a backup. They take 3.5 MB of its manifest.
const MAX_DELETED: usize = 50_000;

const BOARDS: &str =
    "the boards themselves: members, invitations, the audit log, service.json and identity.json";
const SECRETS: &str = "users, tokens, the certificate authority, IPNS keys, the settings of sources and mirrors, and the addresses of share links";
const PRIVATE: &str =
    "other users' private folders, share links and the public marks of files: only a backup on a board has everything";
const MANY_DELETED: &str =
    "which of many files that were deleted for good were private: after a restore, users who \
    know their CIDs could read them; end the share links that keep them and any unfinished restore, run `pinfold ipfs gc`, and back up again";

impl BackupService {
    /// The lines of a backup with what the caller may see: a [`BackupHeader`], the pin list, and
    /// [`ExtraLine`]s.
    #[boxed]
    pub async fn backup(
        self: &Arc<Self>,
        by: &Principal,
        with_secrets: bool,
    ) -> Result<BoxStream<'static, Result<Vec<u8>>>> {
        by.check_unlimited()?;
        let viewer = by.viewer.clone();
        let reader =
            runtime::timeout(READER_TIMEOUT, "other backups", async { Ok(READERS.acquire().await) }).await?;
        let is_current =
            runtime::timeout(CATCH_UP_TIMEOUT, "a majority", self.local.catch_up()).await.is_ok();
        if is_current {
            // The header names what is left.
            let _ = runtime::timeout(MIRROR_TIMEOUT, "mirrors", self.mirrors.finish_plans()).await;
        }
        let service = self.clone();
        let lines = runtime::unblock(move || {
            let tree = Tree(Arc::new(FrozenState::of(&*service.local.state)?));
            let mut head = service.backup_head(&tree, &viewer, with_secrets)?;
            if !is_current {
                let text = "any changes that this board has missed: it cannot reach a majority";
                head.snapshot.left_out.push(LeftOut::new("recent_changes", text));
            }
            lines(&head, &tree, viewer)
        });
        Ok(in_pages(lines.await?).inspect(move |_| _ = &reader).boxed())
    }

    /// The answer for the pin of a file is that for a CID without any pin, so it shows nothing private.
    #[boxed]
    pub async fn pasts(&self, by: &Principal, pins: Vec<Cid>) -> Result<Vec<PinPast>> {
        by.check_unlimited()?;
        self.pins.unfetched_check().pasts(pins).await
    }

    fn backup_head(&self, tree: &Tree, viewer: &Viewer, with_secrets: bool) -> Result<BackupHeader> {
        let mut snapshot = SnapshotInfo {
            format: if *viewer == Viewer::Board && has_limits(tree)? {
                FORMAT
            } else {
                FORMAT_WITHOUT_LIMITS
            },
            release: pinfold_base::VERSION.to_owned(),
            cluster: format!("{:016x}", self.local.consensus().status().cluster_id),
            ancestors: self.local.ancestors()?,
            applied: tree.0.applied().index,
            taken: Timestamp::now().trunc(),
            left_out: vec![LeftOut::new("boards", BOARDS)],
            sharing: SavedSharing::default(),
            deleted: Vec::new(),
        };
        if *viewer == Viewer::Board {
            snapshot.sharing = sharing(tree)?;
            let (deleted, left_out) = named_deleted(hidden_garbage::in_pins(tree))?;
            snapshot.deleted = deleted;
            snapshot.left_out.extend(left_out);
        } else {
            snapshot.left_out.push(LeftOut::new("private", PRIVATE));
            if !pending_scopes::page(tree, None, 1)?.is_empty() {
                let text = "the pins of an upper cluster that could not be searched for private files yet";
                snapshot.left_out.push(LeftOut::new("pending_upper_pins", text));
            }
        }
        if tree.restores()?.iter().any(|(id, _)| *id < FIRST_IMPORT_ID) {
            let text = "whatever an unfinished restore had not brought back";
            snapshot.left_out.push(LeftOut::new(SnapshotInfo::UNFINISHED_RESTORE, text));
        }
        if tree.mirrors()?.iter().any(|(_, mirror)| mirror.plan().is_some()) {
            let text = "the rest of the version that a mirror was applying: update it after a restore";
            snapshot.left_out.push(LeftOut::new("mirror_update", text));
        }
        if !with_secrets {
            snapshot.left_out.push(LeftOut::new("secrets", SECRETS));
            return Ok(BackupHeader { snapshot, secrets: None });
        }
        let mut secrets = SavedSecrets {
            roster: Roster::decode(Roster::row(&*tree.0)?.as_deref())?,
            keys: PublicSettings::read(&*tree.0)?.keys,
            alerts: AlertSecret::read(&*tree.0)?,
            mirroring: SavedMirroring::of(tree)?,
            vault: Vec::new(),
            addresses: self.files.link_proofs(&*tree.0, snapshot.sharing.links.iter().map(|link| link.id))?,
        };
        for what in fill_vault(&mut secrets, &self.local.accounts().vault) {
            let text = format!("{what}, whose secret has not reached this board: start the other boards");
            snapshot.left_out.push(LeftOut::new("missing_secret", text));
        }
        Ok(BackupHeader { snapshot, secrets: Some(secrets) })
    }
}

/// Like [`runtime::unblocked`], but batches by size: a line that carries part of the tree is a hundred times
/// as long as one that does not.
fn in_pages(
    lines: impl Iterator<Item = Result<Vec<u8>>> + Send + 'static,
) -> BoxStream<'static, Result<Vec<u8>>> {
    let pages = stream::unfold(lines.fuse(), |mut lines| {
        runtime::unblock(move || {
            let (mut page, mut bytes) = (Vec::new(), 0);
            while bytes < PAGE_BYTES {
                let Some(line) = lines.next() else { break };
                bytes += line.as_ref().map_or(PAGE_BYTES, Vec::len);
                page.push(line);
            }
            (!page.is_empty()).then(|| (stream::iter(page), lines))
        })
    });
    pages.flatten().boxed()
}

fn lines(
    head: &BackupHeader,
    tree: &Tree,
    viewer: Viewer,
) -> Result<impl Iterator<Item = Result<Vec<u8>>> + Send> {
    let mut list = tree.export(viewer.clone()).peekable();
    // The tree is normally embedded in the pin lines, so it needs its own lines only if there are no pins.
    let records = list.peek().is_none().then(|| tree.records(viewer.clone()));
    let records =
        records.into_iter().flatten().map(|record| record.map(|record| ExtraLine::Tree(vec![record])));
    let linked = (viewer == Viewer::Board).then(|| links::entries(tree));
    let extras = records.chain(linked.into_iter().flatten()).map(|extra| json::to_vec(&extra?));
    Ok([Ok(json::to_vec(head)?)].into_iter().chain(list).chain(extras))
}

/// Whether any user, token or link has limits that a release without roles would not enforce.
fn has_limits(tree: &Tree) -> Result<bool> {
    let rights = Roster::decode(Roster::row(&*tree.0)?.as_deref())?.rights;
    let mut has = !rights.roles.is_empty() || rights.grants.values().any(|grant| grant.scope.is_some());
    for link in tree.list(LINKED) {
        has |= link?.1.terms.link.as_ref().is_some_and(|terms| terms.has_password || terms.upload.is_some());
    }
    Ok(has)
}

/// The distinct CIDs up to the limit, and the warning if there are more.
fn named_deleted(found: impl Iterator<Item = Result<Cid>>) -> Result<(Vec<StoredCid>, Option<LeftOut>)> {
    let (mut deleted, mut left_out) = (BTreeSet::new(), None);
    for cid in found {
        let cid = cid?;
        if deleted.len() == MAX_DELETED && !deleted.contains(&cid) {
            left_out = Some(LeftOut::new("deleted_files", MANY_DELETED));
            break;
        }
        deleted.insert(cid);
    }
    Ok((deleted.into_iter().map(StoredCid).collect(), left_out))
}

fn sharing(tree: &Tree) -> Result<SavedSharing> {
    let publicity = PublicSettings::read(&*tree.0)?;
    let mut public = Vec::new();
    for id in publicity.entries {
        let Some(node_path) = tree.path_to(id)?.filter(links::is_in_export) else { continue };
        public.push(PublicEntry {
            id,
            totals: Some(FolderTotals::of(tree, id)?),
            path: node_path.path(),
            cid: node_path.node.cid().map(StoredCid),
            was_common: is_common(node_path.access()),
            top: node_path.top().map(|top| top.id),
        });
    }
    let followed = FollowedNames::read(&*tree.0)?.into_names();
    let name = ClusterName::read(&*tree.0)?.filter(|name| name.is_chosen).map(|name| name.label);
    let floating = SharedAddress::read(&*tree.0)?.floating;
    Ok(SavedSharing {
        links: links::saved(tree)?,
        offered: tree.mirroring()?.offers.into_keys().collect(),
        public,
        everything: publicity.everything,
        followed,
        name,
        floating,
    })
}

/// Copies the secrets that are referred to, and drops whatever lacks its secret. Returns what was dropped.
fn fill_vault(secrets: &mut SavedSecrets, vault: &Vault) -> Vec<String> {
    let mut dropped = Vec::new();
    let mut copy = |fingerprint: &Fingerprint, what: String| {
        let secret = vault.get(fingerprint);
        let is_there = secret.is_some();
        secrets.vault.extend(secret);
        dropped.extend((!is_there).then_some(what));
        is_there
    };
    let roster = &mut secrets.roster;
    roster.users.retain(|_, user| copy(&user.password, format!("the user {:?}", user.name)));
    roster.tokens.retain(|_, token| copy(&token.secret, format!("the token {:?}", token.name)));
    roster
        .rights
        .link_passwords
        .retain(|id, password| copy(password, format!("the password of the link {id:016x}")));
    roster.authority = roster.authority.filter(|key| copy(key, "the certificate authority".to_owned()));
    secrets.keys.retain(|name, key| copy(&key.secret, format!("the IPNS key {name:?}")));
    secrets.mirroring.sources.retain(|source| copy(&source.key, "a source of mirrors".to_owned()));
    for network in secrets.mirroring.mirrors.iter_mut().map(|mirror| &mut mirror.settings.network) {
        if matches!(network, MirrorNetwork::Https { login, .. } if !copy(login, "the address of a mirror's source".to_owned()))
        {
            *network = MirrorNetwork::Offline;
        }
    }
    secrets.alerts = secrets.alerts.filter(|alerts| copy(alerts, "the alert settings".to_owned()));
    dropped
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinfold_ipfs::unixfs::hash::{cid_of, RAW};

    #[test]
    fn a_backup_says_when_it_cannot_name_all_deleted_files() {
        for (count, is_whole) in [(MAX_DELETED, true), (MAX_DELETED + 1, false)] {
            let found = (0..count).chain([0]).map(|n| Ok(cid_of(1, RAW, &n.to_be_bytes())));
            let (deleted, left_out) = named_deleted(found).unwrap();
            assert_eq!((deleted.len(), left_out.is_none()), (MAX_DELETED, is_whole));
        }
    }
}
