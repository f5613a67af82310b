//! Pins what a pinning service has. The service's token is only in memory, and only until the list is read.

use super::pinning_service::{self, RemoteService, Request, ServiceLimits};
use super::PublishingService;
use crate::{AuditLog, ImportSummary, KeptOptions, PinOptions, Principal};
use async_channel::Sender;
use futures::channel::oneshot;
use futures::StreamExt as _;
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_base::input::pins::ListEntry;
use pinfold_base::runtime::boxed;
use pinfold_base::types::{PublicScope, PUBLIC_KEY};
use serde::{Deserialize, Serialize};
use std::collections::HashSet;
use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

/// A board asks only the address that the admin has named, so it follows no redirect.
const LIMITS: ServiceLimits = ServiceLimits {
    answer: 4 << 20,
    pause: Duration::from_secs(64),
    request: Some(Duration::from_secs(120)),
    redirects: 0,
};
const MAX_PINS: u64 = 200_000;
const MAX_PAGES: usize = 20_000;
/// Pins that wait for the import.
const QUEUE: usize = 16;

/// Not `Debug`, so that the token cannot get into a log.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ServiceImport {
    url: String,
    token: String,
    /// Marks the pins public.
    #[serde(default)]
    public: bool,
}

#[derive(Serialize)]
pub struct ServiceImportSummary {
    #[serde(flatten)]
    pins: ImportSummary,
    /// Pins that the service counts, but does not list.
    unlisted: usize,
}

impl PublishingService {
    /// Returns when the pins are in the log; the boards fetch their content afterwards. It can be repeated.
    #[boxed]
    pub async fn move_in(&self, by: &Principal, import: ServiceImport) -> Result<ServiceImportSummary> {
        by.check_admin("move in from a pinning service")?;
        self.local.check_writable()?;
        self.network.public_delegate()?;
        if !import.public && self.network.widest_scope() != PublicScope::All {
            return Err(Error::invalid("the boards fetch only what is marked public: mark these pins public, which also announces and serves them"));
        }
        if import.url.contains(['@', '?', '#']) {
            return Err(Error::invalid(
                "the endpoint has a login or a query in it: leave that out, and give the token separately",
            ));
        }
        self.local.consensus().majority().await?;
        let turn = self.moving_in.try_lock_arc().ok_or_else(|| {
            Error::unavailable(
                "this board is still reading a pinning service: try again when it has finished",
            )
        })?;
        let (options, action) = (import.options(), format!("moved pins in from {:?}", import.url));
        let ((sender, entries), (finish, finished)) = (async_channel::bounded(QUEUE), oneshot::channel());
        // A thread of its own: a slow service must not occupy the small pool for blocking work.
        let read = move || {
            let unlisted = import.list(&sender);
            drop(turn);
            drop(finish.send(unlisted));
        };
        std::thread::Builder::new().name("moving-in".into()).spawn(read).context("starting a thread")?;
        let pins = self.files.import(by.clone(), entries.map(Ok).boxed(), options).await?;
        if pins.added + pins.changed > 0 {
            AuditLog::of(&self.local).record(by, &action).await;
        }
        match finished
            .await
            .map_err(|_| Error::internal("reading the pinning service ended without a result"))?
        {
            Ok(unlisted) => Ok(ServiceImportSummary { pins, unlisted }),
            Err(error) if pins.lines == 0 => Err(error),
            Err(error) => {
                Err(error.context(format!("only {} of the pins have moved in", pins.lines - pins.refused)))
            }
        }
    }
}

impl ServiceImport {
    /// Pins that exist keep all but their expiry.
    fn options(&self) -> PinOptions {
        let keep = KeptOptions {
            name: true,
            mode: true,
            replication_min: true,
            replication_max: true,
            expiry: false,
            metadata: true,
            origins: true,
            shard_size: true,
        };
        let mark = self.public.then(|| (PUBLIC_KEY.to_owned(), "true".to_owned()));
        PinOptions {
            keep,
            spares_entries: true,
            is_from_service: true,
            metadata: mark.into_iter().collect(),
            ..PinOptions::default()
        }
    }

    /// Sends each pin, until the receiver is dropped. Returns how many the service has not listed. Blocks.
    fn list(self, entries: &Sender<ListEntry>) -> Result<usize> {
        let token = pinning_service::bare_token(&self.token)
            .ok_or_else(|| Error::invalid("the service's token is missing or damaged: copy it again"))?;
        // Do not quote the URL: it may be the token, pasted into the wrong field.
        let is_local = pinning_service::is_local(&self.url)
            .map_err(|_| Error::invalid("the endpoint is not a URL: enter one that starts with https://"))?;
        check_encryption(&self.url, is_local)?;
        let service = RemoteService::new(&self.url, token, LIMITS);
        let cancelled = || Error::cancelled("moving in was cancelled");
        let go_on = || if entries.is_closed() { Err(cancelled()) } else { Ok(()) };
        let too_many = || {
            Error::too_large("the service's list is too long for the page: use `pinfold pin import --from`")
        };
        let (mut pages, mut lines) = (0..MAX_PAGES, 1..=MAX_PINS);
        let (hasher, mut cids) = (RandomState::new(), HashSet::new());
        let fetch = |span| {
            pages.next().ok_or_else(too_many)?;
            go_on()?;
            service.page(span, |_, pause| {
                std::thread::sleep(pause);
                go_on()
            })
        };
        pinning_service::list(fetch, |request: Request| {
            let line = lines.next().ok_or_else(too_many)?;
            if !cids.insert(hasher.hash_one(&request.pin.cid)) {
                return Ok(());
            }
            let bytes = pinning_service::line(request, is_local).to_string().into();
            entries.send_blocking(ListEntry::Object { line, key: None, bytes }).map_err(|_| cancelled())
        })
    }
}

fn check_encryption(url: &str, is_local: bool) -> Result<()> {
    if is_local || url.to_ascii_lowercase().starts_with("https://") {
        return Ok(());
    }
    Err(Error::invalid("the token would cross the Internet unencrypted: use the service's https endpoint"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_leaves_the_house_only_encrypted() {
        assert!(check_encryption("http://service.test", false).is_err());
        assert!(check_encryption("http://service.test", true).is_ok());
        assert!(check_encryption("HTTPS://service.test", false).is_ok());
    }
}
