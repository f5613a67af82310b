//! `/backup` and `/restore`, which `pinfold backup` and `pinfold restore` use.

use super::add::upload;
use super::content::{labelled, CAR};
use super::removed::objects;
use super::{answer, as_json, switch, Rest, RestCall};
use crate::http::recheck::while_readable;
use crate::http::stream::{ndjson, written, OnSuccess};
use crate::http::{streamed, Response};
use crate::query::decode_cid;
use crate::serving::blocks::{BlockReader, FIRST_BLOCKS_TIMEOUT};
use crate::serving::car;
use cid::Cid;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use pinfold_base::error::{Error, Result};
use pinfold_base::input::pins::{ListEntry, PinListReader};
use pinfold_cluster::backup::{ExtraLine, PinRules, SavedAccounts, MAX_BLOCKS};
use pinfold_cluster::PinOptions;
use pinfold_state::tree::RestoreId;
use serde::de::DeserializeOwned;

/// Largest body with accounts. A cluster at all its limits has a few megabytes of them.
pub(super) const MAX_ACCOUNTS: usize = 16 << 20;
/// Largest body that asks for blocks.
const MAX_CIDS: usize = 256 * MAX_BLOCKS;

impl Rest {
    pub(super) async fn backup(&self, call: &RestCall, with_secrets: bool) -> Result<Response> {
        let lines = self.cluster.backups().backup(&call.principal, with_secrets).await?;
        let append = |buffer: &mut Vec<u8>, mut line: Vec<u8>| {
            buffer.append(&mut line);
            Ok(())
        };
        written(lines, append, OnSuccess::EmptyTrailer).await.map(as_json)
    }

    pub(super) async fn backup_blocks(&self, call: RestCall) -> Result<Response> {
        let files = self.files(&call);
        let cids = listed_cids(&call.body.collect(MAX_CIDS).await?)?;
        files.check_without_search(cids.clone()).await?;
        // Rights are checked on the canonical form, whatever spelling was sent.
        let texts = Vec::from_iter(cids.iter().map(ToString::to_string));
        let blocks = BlockReader::of(files.backup_reader(&texts).await?, FIRST_BLOCKS_TIMEOUT, &call.memory);
        let archive = Response::new(streamed(car::selection(blocks, cids).await?, None));
        while_readable(labelled(archive, CAR), files, texts)
    }

    pub(super) async fn backup_unfetched(&self, call: RestCall) -> Result<Response> {
        let pins = listed_cids(&call.body.collect(MAX_CIDS).await?)?;
        answer(&self.cluster.backups().pasts(&call.principal, pins).await?)
    }

    pub(super) async fn begin_restore(&self, mut call: RestCall) -> Result<Response> {
        let id = required_restore_id(&call)?;
        let rules = super::form(&mut call, r#"{"cluster":"…"}"#).await?;
        ndjson(
            self.cluster.backups().begin_restore(call.principal, id, &rules).await?,
            OnSuccess::EmptyTrailer,
        )
        .await
    }

    pub(super) async fn hide_restored(&self, call: RestCall) -> Result<Response> {
        let (files, id) = (self.editing(&call).await?, required_restore_id(&call)?);
        files.hide_restored(id, objects(call.body).map(|line| parsed(&line?)).boxed()).await?;
        answer(&serde_json::json!({}))
    }

    pub(super) async fn stored_blocks(&self, call: RestCall) -> Result<Response> {
        let blocks = listed_cids(&call.body.collect(MAX_CIDS).await?)?;
        let new_pin = call.query.get("unless-pinned").map(decode_cid).transpose()?;
        answer(&self.cluster.backups().count_stored(&call.principal, &blocks, new_pin).await)
    }

    pub(super) async fn plan_restore(&self, call: RestCall) -> Result<Response> {
        let rules = pin_rules(&call)?;
        let lines = objects(call.body).map(|line| parsed(&line?)).boxed();
        answer(&self.cluster.backups().plan_pins(call.principal, lines, rules).await?)
    }

    pub(super) async fn discard_restores(&self, call: &RestCall) -> Result<Response> {
        let discarded = self.editing(call).await?.discard_restores().await?;
        let withheld = Vec::from_iter(discarded.withheld.iter().map(ToString::to_string));
        answer(&serde_json::json!({
            "discarded": discarded.count,
            "withheld": withheld,
            "had_private_files": discarded.had_private_files,
        }))
    }

    pub(super) async fn restore_pins(&self, call: RestCall) -> Result<Response> {
        let rules = pin_rules(&call)?;
        let parts = upload(&call.headers, call.body)?;
        answer(&self.cluster.backups().restore_pins(call.principal, parts, rules).await?)
    }

    pub(super) async fn restore_tree(&self, call: RestCall) -> Result<Response> {
        let files = self.editing(&call).await?;
        let mut lines = objects(call.body).boxed();
        let rules = parsed(&lines.try_next().await?.unwrap_or_default())?;
        answer(&files.import(rules, lines.map(|line| parsed(&line?))).await?)
    }

    pub(super) async fn finish_restore(&self, call: RestCall) -> Result<Response> {
        self.editing(&call).await?;
        let (has_versions, restore) = (switch(&call, "versions")?, restore_id(&call)?);
        let pins = objects(call.body).map(|line| parsed(&line?)).boxed();
        answer(&self.cluster.backups().finish_restore(call.principal, pins, has_versions, restore).await?)
    }

    pub(super) async fn restore_linked(&self, call: RestCall) -> Result<Response> {
        self.editing(&call).await?;
        let mut list = PinListReader::default();
        let pieces = call.body.map_ok(Some).chain(stream::iter([Ok(None)]));
        let extras = pieces.map(move |piece| {
            match piece? {
                Some(piece) => list.push(piece)?,
                None => list.end()?,
            }
            let extras: Vec<Result<ExtraLine>> =
                std::iter::from_fn(|| list.next_entry()).map(extra).collect();
            Ok::<_, Error>(stream::iter(extras))
        });
        let skipped = self.cluster.backups().restore_linked(extras.try_flatten().boxed()).await?;
        answer(&serde_json::json!({ "skipped": skipped }))
    }

    pub(super) async fn restore_accounts(&self, mut call: RestCall) -> Result<Response> {
        let apply = switch(&call, "apply")?;
        let body = std::mem::take(&mut call.body).collect(MAX_ACCOUNTS).await?;
        // The parser's own message might quote a secret.
        let saved: SavedAccounts = serde_json::from_slice(&body).map_err(|_| {
            Error::invalid("the request body must be JSON with the `sharing` and `secrets` of a backup")
        })?;
        let report = self.cluster.backups().restore_accounts(&saved, apply).await?;
        if report.has_added_logins {
            self.audit(&call, "restored the users and tokens of a backup").await;
        }
        answer(&report)
    }
}

fn listed_cids(body: &[u8]) -> Result<Vec<Cid>> {
    let texts = serde_json::from_slice::<Vec<String>>(body).ok();
    let texts = texts.filter(|texts| texts.len() <= MAX_BLOCKS).ok_or_else(|| {
        Error::invalid(format!("the request body must be a JSON array of at most {MAX_BLOCKS} CIDs"))
    })?;
    texts.iter().map(|text| decode_cid(text)).collect()
}

fn parsed<T: DeserializeOwned>(line: &[u8]) -> Result<T> {
    serde_json::from_slice(line).map_err(|error| {
        Error::invalid(format!("a line is not what `pinfold restore` sends ({error}): use that command"))
    })
}

fn extra(entry: ListEntry) -> Result<ExtraLine> {
    let parsed = match &entry {
        ListEntry::Object { bytes, .. } => serde_json::from_slice(bytes).ok(),
        _ => None,
    };
    parsed.ok_or_else(|| Error::invalid(format!("line {} is not an entry of a backup", entry.line())))
}

pub(super) fn restore_id(call: &RestCall) -> Result<Option<RestoreId>> {
    call.query
        .get("restore")
        .map(str::parse)
        .transpose()
        .map_err(|_| Error::invalid("restore must be a number"))
}

fn required_restore_id(call: &RestCall) -> Result<RestoreId> {
    restore_id(call)?.ok_or_else(|| Error::invalid("name the restore with restore=NUMBER"))
}

fn pin_rules(call: &RestCall) -> Result<PinRules> {
    Ok(PinRules {
        options: PinOptions { spares_entries: switch(call, "plain")?, ..call.query.pin_options()? },
        provisional: switch(call, "provisional")?,
        public: switch(call, "marks")?,
        requests: switch(call, "requests")?,
        partial: switch(call, "partial")?,
        is_selective: switch(call, "only")?,
        restore: restore_id(call)?,
    })
}
