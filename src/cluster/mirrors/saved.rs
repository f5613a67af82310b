//! Sources and mirrors in a backup: what outlasts their working data. These types are stored as JSON.

use super::offers::creating;
use super::settings::detachment_id;
use super::storage::command;
use super::MirrorService;
use crate::backup::{AccountsReport, FolderTotals, SavedSecrets};
use futures::TryStreamExt as _;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime;
use pinfold_base::runtime::boxed;
use pinfold_state::roster::Fingerprint;
use pinfold_state::tree::mirrors::{Mirror, MirrorLookup as _, MirrorSettings, ResolvedName, Source};
use pinfold_state::tree::{is_common, EntryId, Lookup as _, RestoreLookup as _, Tree};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct SavedMirroring {
    pub sources: Vec<SavedSource>,
    pub mirrors: Vec<SavedMirror>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct SavedSource {
    pub folder: EntryId,
    name: String,
    pub(crate) key: Fingerprint,
    last_number: u64,
    pub is_offered: bool,
    disks: BTreeSet<String>,
    #[serde(default)]
    totals: Option<FolderTotals>,
    /// Whether everybody could read its folder. Backups before 0.40 do not say.
    #[serde(default)]
    was_common: bool,
}

fn is_common_folder(tree: &Tree, folder: EntryId) -> Result<bool> {
    Ok(tree.path_to(folder)?.is_none_or(|path| is_common(path.access())))
}

impl SavedSource {
    /// What [`pinfold_state::tree::RestoreLookup::was_shared_again`] calls its offer.
    fn restored_id(&self) -> u64 {
        self.key.first_chunk().copied().map_or(0, u64::from_be_bytes)
    }
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct SavedMirror {
    pub folder: EntryId,
    pub(crate) settings: MirrorSettings,
    resolution: Vec<ResolvedName>,
    record: Vec<u8>,
    last_created: i64,
    #[serde(default)]
    totals: Option<FolderTotals>,
}

impl SavedMirroring {
    /// Blocks.
    pub(crate) fn of(tree: &Tree) -> Result<SavedMirroring> {
        let (offers, mut saved) = (tree.mirroring()?.offers, SavedMirroring::default());
        for (id, source) in tree.sources()? {
            let is_offered = offers.get(&source.folder) == Some(&id);
            saved.sources.push(SavedSource {
                folder: source.folder,
                key: source.key,
                last_number: source.last_number(),
                is_offered,
                totals: is_offered.then(|| FolderTotals::of(tree, source.folder)).transpose()?,
                was_common: is_common_folder(tree, source.folder)?,
                name: source.name,
                disks: source.disks,
            });
        }
        for (folder, Mirror { settings, resolution, record, last_created, .. }) in tree.mirrors()? {
            let totals = Some(FolderTotals::of(tree, folder)?);
            saved.mirrors.push(SavedMirror { folder, settings, resolution, record, last_created, totals });
        }
        Ok(saved)
    }

    pub(crate) fn clear_changing_parts(&mut self) {
        self.sources.iter_mut().for_each(|source| source.totals = None);
        self.mirrors.iter_mut().for_each(|mirror| (mirror.record, mirror.totals) = Default::default());
    }

    pub fn is_empty(&self) -> bool {
        self.sources.is_empty() && self.mirrors.is_empty()
    }
}

impl MirrorService {
    /// Sources come back paused. From the cluster's own backup, only their keys do.
    #[boxed]
    pub(crate) async fn restore(
        &self,
        secrets: &SavedSecrets,
        is_own: bool,
        report: &mut AccountsReport,
    ) -> Result<()> {
        let tree = self.local.tree();
        for saved in secrets.mirroring.sources.iter().cloned() {
            let what = format!("the source /ipns/{}", saved.name);
            if tree.sources()?.iter().any(|(_, known)| known.name == saved.name) {
                continue;
            }
            if is_own && !report.applied {
                report.note_ended(&what);
            } else if report.lacks(&what) {
                self.restore_source(saved, secrets, is_own, &what, report).await?;
            }
        }
        for saved in secrets.mirroring.mirrors.iter().cloned() {
            let what = format!("the mirror of /ipns/{}", saved.settings.name);
            if tree.mirror(saved.folder)?.is_some() {
                continue;
            }
            if is_own || tree.was_shared_again(detachment_id(saved.folder))? {
                report.note_ended(&what);
            } else if report.lacks(&what) {
                let restored = self.restore_mirror(saved, secrets).await;
                report.check(&what, restored)?;
            }
        }
        Ok(())
    }

    /// An offer comes back only once, only for the files that it had, and not for a folder that was restricted since.
    #[boxed]
    async fn restore_source(
        &self,
        saved: SavedSource,
        secrets: &SavedSecrets,
        is_own: bool,
        what: &str,
        report: &mut AccountsReport,
    ) -> Result<()> {
        let (tree, id) = (self.local.tree(), saved.restored_id());
        let is_due = saved.is_offered
            && !is_own
            && !tree.was_shared_again(id)?
            && !tree.mirroring()?.offers.contains_key(&saved.folder);
        let obstacle = if !is_due {
            None
        } else if saved.was_common && !is_common_folder(&tree, saved.folder)? {
            Some("its folder is restricted here, so check it")
        } else {
            let differing = FolderTotals::differing(saved.totals, tree.clone(), saved.folder).await?;
            differing.map(|_| "its folder has other files here than in the backup, so check them")
        };
        let source = Source {
            name: saved.name,
            key: saved.key,
            folder: saved.folder,
            floor: saved.last_number,
            disks: saved.disks,
            ..Source::default()
        };
        let ops = [creating(source, is_due && obstacle.is_none())?, tree.noting_shared([id])?].concat();
        let created = self.secrets.commit_secret(secrets.secret(&saved.key)?, command(ops)).await;
        if !report.check(what, created)? {
            return Ok(());
        }
        report.missing.extend(obstacle.map(|why| format!("the offer of {what}: {why} and offer it again")));
        report.notes.push(format!(
            "{what} makes no version until an admin resumes it, because its mirrors may be newer"
        ));
        Ok(())
    }

    #[boxed]
    async fn restore_mirror(&self, saved: SavedMirror, secrets: &SavedSecrets) -> Result<()> {
        let SavedMirror { folder, settings, resolution, record, last_created, totals } = saved;
        if self.local.tree().node(folder)?.is_none() {
            return Err(Error::conflict(
                "its folder has not come back as it was: move away any other folder of that name, and restore again",
            ));
        }
        // The source sends again what is merely missing.
        let present = FolderTotals::differing(totals, self.local.tree(), folder).await?;
        let mut has_other_files = present.zip(totals).is_some_and(|(now, then)| now.files >= then.files);
        let mut nodes = runtime::unblocked(self.local.tree().walk(folder));
        while let Some((_, node)) = nodes.try_next().await? {
            has_other_files |= node.created > last_created || node.is_bundled();
        }
        if has_other_files {
            return Err(Error::conflict("its folder has other files here, which an update would remove: move them away, and restore again"));
        }
        let mirror = Mirror {
            settings,
            resolution,
            record,
            last_created,
            confirmed: Timestamp::from_unix_nanos(last_created).secs,
            ..Mirror::default()
        };
        let secret = mirror.secret().map(|login| secrets.secret(&login)).transpose()?;
        self.save_mirror(folder, mirror, secret).await
    }
}
