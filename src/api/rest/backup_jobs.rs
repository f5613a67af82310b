//! `/backups`: the schedule, the backups on a board's disks, and restoring one.

use super::{answer, form, no_content, Rest, RestCall};
use crate::http::Response;
use crate::query::parse_peer_id;
use pinfold_base::error::{Error, Result};
use pinfold_cluster::backup_jobs::BackupPath;

impl Rest {
    pub(super) async fn set_backup_schedule(&self, mut call: RestCall) -> Result<Response> {
        let request =
            form(&mut call, r#"{"folder": "/media/backup/pinfold-backup", "minute": 180, "keep": 14}"#)
                .await?;
        self.cluster.backup_jobs().set_schedule(&call.principal, request).await?;
        Ok(no_content())
    }

    pub(super) async fn backup_places(&self, call: &RestCall) -> Result<Response> {
        let (board, also) = (parse_peer_id(call.word(1))?, call.query.get("folder").map(str::to_owned));
        answer(&self.cluster.backup_jobs().places(&call.principal, board, also).await?)
    }

    pub(super) async fn saved_files(&self, call: &RestCall) -> Result<Response> {
        let Some((folder, number)) = call.query.get("folder").zip(call.query.number("number")?) else {
            return Err(Error::invalid(
                "the request does not say which backup: add its `folder` and `number`",
            ));
        };
        let at = BackupPath {
            folder: folder.to_owned(),
            number,
            path: call.query.get("path").unwrap_or_default().to_owned(),
        };
        answer(
            &self
                .cluster
                .backup_jobs()
                .saved_files(&call.principal, parse_peer_id(call.word(1))?, at)
                .await?,
        )
    }

    pub(super) async fn start_restore(&self, mut call: RestCall) -> Result<Response> {
        let board = parse_peer_id(call.word(1))?;
        let order =
            form(&mut call, r#"{"folder": "/media/backup/pinfold-backup", "number": 1, "dry_run": true}"#)
                .await?;
        answer(&self.cluster.backup_jobs().start_restore(&call.principal, board, order).await?)
    }

    pub(super) async fn backup_job(&self, call: &RestCall) -> Result<Response> {
        answer(
            &self
                .cluster
                .backup_jobs()
                .job(&call.principal, parse_peer_id(call.word(1))?, call.word(3))
                .await?,
        )
    }

    pub(super) async fn stop_backup_job(&self, call: &RestCall) -> Result<Response> {
        self.cluster
            .backup_jobs()
            .stop_job(&call.principal, parse_peer_id(call.word(1))?, call.word(3))
            .await?;
        Ok(no_content())
    }
}
