//! Tells the cluster that a restore begins, so that it gets claims of its own.

use super::hidden::{deleted_in, name_deleted, older_board_note};
use super::{RestoreOptions, Restorer};
use crate::list::fingerprint;
use crate::reading::SavedBackup;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::form::body_from;
use pinfold_client::progress::Progress;
use pinfold_client::Client;
use pinfold_cluster::backup::RestoreStart;
use pinfold_files::{offer_id, TreeRules};
use pinfold_state::tree::RestoreId;
use serde_json::json;
use std::io::{self, Cursor, Write as _};

/// A stream before 0.12 says only at its end what it is, so all of those share an id.
fn restore_id(saved: Option<&SavedBackup>, options: &RestoreOptions) -> RestoreId {
    let snapshot = saved.and_then(|saved| saved.manifest.as_ref()).map(|manifest| &manifest.snapshot);
    let backup = snapshot.map(|snapshot| (&snapshot.cluster, snapshot.applied, snapshot.taken.unix_nanos()));
    match saved.filter(|_| backup.is_none()) {
        Some(saved) => fingerprint((saved.list.fingerprint, &options.only)),
        None => fingerprint((backup, &options.only)),
    }
}

/// The rules that say whose backup it is.
pub(super) fn origin_of(saved: Option<&SavedBackup>) -> TreeRules {
    let snapshot = saved.and_then(|saved| saved.manifest.as_ref()).map(|manifest| &manifest.snapshot);
    let (cluster, ancestors) =
        snapshot.map(|snapshot| (snapshot.cluster.clone(), snapshot.ancestors.clone())).unwrap_or_default();
    TreeRules {
        cluster,
        ancestors,
        taken: snapshot.map(|snapshot| snapshot.taken.secs),
        ..TreeRules::default()
    }
}

/// See [`TreeRules::shared`].
pub(super) fn shared_in(saved: &SavedBackup) -> Vec<u64> {
    let Some(sharing) = saved.manifest.as_ref().map(|manifest| &manifest.snapshot.sharing) else {
        return Vec::new();
    };
    let sources = saved
        .secrets
        .iter()
        .flat_map(|secrets| &secrets.mirroring.sources)
        .filter(|source| source.is_offered);
    let offers = sources.map(|source| source.folder).chain(sharing.offered.iter().copied()).map(offer_id);
    sharing
        .public
        .iter()
        .map(|entry| entry.id)
        .chain(offers)
        .chain(sharing.links.iter().map(|link| link.id))
        .collect()
}

/// Starts or continues the restore `id`, and passes on each line of the answer.
pub(super) fn begin(
    client: &Client,
    id: RestoreId,
    rules: &TreeRules,
    mut take: impl FnMut(RestoreStart),
) -> Outcome {
    let path = format!("/restore/begin?restore={id}");
    let body = body_from(
        Box::new(Cursor::new(json!(rules).to_string())),
        "the request",
        Progress::none().counter(),
    )?;
    let mut answer = client.upload(&path, body)?;
    while let Some(line) = answer.next_line()? {
        take(
            serde_json::from_slice(&line)
                .map_err(|error| Failure::Transport(format!("unexpected answer to POST {path}: {error}")))?,
        );
    }
    Ok(())
}

impl Restorer<'_> {
    /// Does nothing the second time, or with a board before 0.25.
    pub(super) fn start(&mut self, saved: Option<&SavedBackup>) -> Outcome {
        if !self.has_plans || std::mem::replace(&mut self.has_started, true) {
            return Ok(());
        }
        let (client, id) = (self.client, restore_id(saved, self.options));
        let rules = TreeRules { dry_run: self.options.dry_run, ..origin_of(saved) };
        begin(client, id, &rules, |line| match line {
            RestoreStart::Cluster { has_claims, is_own, is_continued } => {
                self.is_continued = is_continued;
                (self.rules.restore, self.permission.is_own) = (has_claims.then_some(id), is_own)
            }
            RestoreStart::Stored(cid) => self.findings.add_whole(&cid.0),
        })
    }

    /// Call this when the list has been read. A stream whose first manifest is damaged has sent its content by then.
    pub(super) fn hide_private(&mut self, saved: &SavedBackup) -> Outcome {
        self.older_board_note = older_board_note(self.client, saved);
        if let Some(note) = &self.older_board_note {
            writeln!(io::stderr(), "{note}")?;
        }
        let files = std::mem::take(&mut self.scope.files);
        let Some(id) = self.rules.restore.filter(|_| !self.options.dry_run) else { return Ok(()) };
        files.hide(self.client, id)?;
        name_deleted(self.client, id, deleted_in(saved))
    }
}
