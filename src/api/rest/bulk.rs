//! `POST /pins` (pinfold's own): many pins in one request.
//!
//! The body is a list of pins in any form that [`pinfold_base::input::pins`] reads. It is read as it comes
//! and committed batch by batch (see [`pinfold_cluster`]'s `bulk`), however long it is; reading waits for
//! committing, so that a fast client is slowed down and never buffered. The query has the options of
//! `POST /pins/CID`, for the lines that are a CID alone. The answer is one object,
//! [`pinfold_cluster::ImportSummary`].
//!
//! Clients of the pinning service API that were given the wrong port also post here, and get an explanation.
//!
//! A list that is cut off ends with an error, and its last, incomplete line is never taken for a whole one.

use super::backup::restore_id;
use super::{answer, as_json, Rest, RestCall};
use crate::http::stream::{ndjson, OnSuccess};
use crate::http::Response;
use crate::pinning;
use bytes::Bytes;
use futures::{stream, Stream, StreamExt, TryStreamExt};
use hyper::header::{AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE};
use hyper::StatusCode;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::pins::{ListEntry, PinListReader};
use pinfold_state::tree::RestoreId;
use serde::de::IgnoredAny;
use std::collections::BTreeMap;

/// Largest body that may be a request for the pinning service API.
const MAX_REQUEST: usize = 128 << 10;
/// curl's default `Content-Type`.
const FORM: &str = "application/x-www-form-urlencoded";
const WITH_CURL: &str = "curl takes out the line breaks with -d: use --data-binary @FILE";
const ANOTHER_API: &str =
    "this is the cluster's REST API, but the request is for the pinning service API: point your client at that \
     address (port 9097, unless api.pinsvcapi.http_listen_multiaddress says otherwise)";

/// What to do with a list. Each mode has its own route, because an older peer would ignore a query option and
/// pin anyway.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ListMode {
    Pin,
    /// Pins without changing the options of added entries.
    PlainPins,
    /// Pins nothing, and answers with a line for each pin as it would be.
    DryRun,
}

impl Rest {
    pub(super) async fn pin_list(&self, call: RestCall, mode: ListMode) -> Result<Response> {
        let Some(id) = restore_id(&call)? else { return self.take_list(call, mode, None).await };
        let files = self.cluster.files().view(call.principal.clone());
        let answer = Box::pin(self.take_list(call, mode, Some(id))).await;
        if answer.is_err() {
            files.forget_empty_restore(id).await;
        }
        answer
    }

    async fn take_list(
        &self,
        call: RestCall,
        mode: ListMode,
        restore: Option<RestoreId>,
    ) -> Result<Response> {
        let mut options = call.query.pin_options()?;
        options.spares_entries = mode == ListMode::PlainPins;
        options.is_from_service = call.query.flag("from-service", false)?;
        if call.query.flag("check-origins", false)? {
            call.principal.check_admin("pin")?;
            self.cluster.network().check_origins(&options).await?;
        }
        let kind = call.headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
        if kind.starts_with("multipart/") {
            return Err(Error::invalid(
                "send the list as the plain request body, not as a form: curl --data-binary @FILE",
            ));
        }
        let mut body = call.body.boxed();
        let length = call.headers.get(CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse().ok());
        if kind.starts_with("application/json") && length.is_some_and(|bytes: usize| bytes <= MAX_REQUEST) {
            let whole = body.try_fold(Vec::new(), |mut all, piece| async move {
                all.extend_from_slice(&piece);
                Ok(all)
            });
            let whole = whole.await?;
            if is_request(&whole, call.headers.contains_key(AUTHORIZATION)) {
                return Ok(pinning::refused(StatusCode::BAD_REQUEST, ANOTHER_API));
            }
            body = stream::iter([Ok(Bytes::from(whole))]).boxed();
        }
        // Scripts pipe lists into `pinfold pin import`, which sends `keep`, and those may well be empty.
        let may_be_empty = call.query.flag("keep", false)?;
        let entries = Box::pin(entries(body, kind.starts_with(FORM), may_be_empty));
        match mode {
            ListMode::DryRun => ndjson(
                self.cluster.files().preview(call.principal, entries, options).await?,
                OnSuccess::EmptyTrailer,
            )
            .await
            .map(as_json),
            ListMode::Pin | ListMode::PlainPins => {
                let files = self.cluster.files();
                answer(&match restore {
                    Some(id) => {
                        Box::pin(files.import_with_claims((call.principal, id), entries, options)).await?
                    }
                    None => files.import(call.principal, entries, options).await?,
                })
            }
        }
    }
}

/// Whether the body is a request for the pinning service API. A list with one pin can look the same, so this
/// also requires credentials or a `meta` field.
fn is_request(body: &[u8], authorized: bool) -> bool {
    let fields: BTreeMap<String, IgnoredAny> = serde_json::from_slice(body).unwrap_or_default();
    let of_request = |name: &str| ["cid", "name", "origins", "meta"].contains(&name);
    fields.contains_key("cid")
        && fields.keys().all(|name| of_request(name))
        && (authorized || fields.contains_key("meta"))
}

/// Parses a list's entries. An empty list ends in an error unless `may_be_empty`.
fn entries(
    body: impl Stream<Item = Result<Bytes>> + Unpin + Send,
    form: bool,
    may_be_empty: bool,
) -> impl Stream<Item = Result<ListEntry>> + Send {
    let reading =
        ListBody { body, list: PinListReader::default(), form, is_empty: !may_be_empty, done: false };
    stream::unfold(reading, |mut reading| async move { Some((reading.next().await?, reading)) })
}

struct ListBody<B> {
    body: B,
    list: PinListReader,
    /// Whether the body may have been sent with `curl -d`, which strips line breaks.
    form: bool,
    /// Whether only notes have been seen so far. Always false if an empty list is allowed.
    is_empty: bool,
    done: bool,
}

impl<B: Stream<Item = Result<Bytes>> + Unpin> ListBody<B> {
    async fn next(&mut self) -> Option<Result<ListEntry>> {
        loop {
            match self.list.next_entry() {
                Some(ListEntry::Bad { line, why, fatal: true }) => {
                    self.done = true;
                    return Some(Err(Error::invalid(format!("line {line}: {why}"))));
                }
                Some(mut entry) => {
                    if let ListEntry::Bad { why, .. } = &mut entry {
                        if self.form && self.done && self.is_empty {
                            *why = format!("{why}; {WITH_CURL}");
                        }
                    }
                    self.is_empty &= matches!(entry, ListEntry::Note { .. });
                    return Some(Ok(entry));
                }
                None if self.done && self.is_empty && !self.list.is_wrapped() => {
                    self.is_empty = false;
                    let hint = if self.form { format!("; {WITH_CURL}") } else { String::new() };
                    return Some(Err(Error::invalid(format!("there is no pin in the list{hint}"))));
                }
                None if self.done => return None,
                None => {}
            }
            let more = match self.body.next().await {
                Some(piece) => piece.and_then(|piece| self.list.push(piece)),
                None => {
                    self.done = true;
                    self.list.end()
                }
            };
            if let Err(error) = more {
                self.done = true;
                return Some(Err(error));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CID: &str = "bafkqaaa";

    /// The lines of the entries of a body that comes in these pieces; `!` is an error of the connection.
    fn read(pieces: &[&'static str]) -> String {
        let pieces = pieces.iter().map(|p| match *p {
            "!" => Err(Error::invalid("cut off")),
            p => Ok(Bytes::from_static(p.as_bytes())),
        });
        let entries: Vec<_> =
            pinfold_base::runtime::block_on(entries(stream::iter(pieces), false, false).collect());
        let words = entries.into_iter().map(|entry| match entry {
            Ok(ListEntry::Bad { line, why, .. }) => format!("{line}? {why}"),
            Ok(entry) => entry.line().to_string(),
            Err(error) => format!("! {error}"),
        });
        words.collect::<Vec<_>>().join(" | ")
    }

    #[test]
    fn entries_are_given_as_soon_as_they_are_whole() {
        assert_eq!(read(&[]), "! there is no pin in the list");
        assert_eq!(read(&["# none\n"]), "! there is no pin in the list");
        assert_eq!(read(&["[]"]), "");
        assert_eq!(read(&[CID, "\n", "baf", "kqaaa\n\n{\"a\":", "1}"]), "1 | 2 | 4");
        assert_eq!(read(&[CID, "\nhello"]), "1 | 2? \"hello\" is not a CID");
    }

    #[test]
    fn what_was_cut_off_is_no_entry() {
        assert_eq!(read(&["bafkqaaa\nbafkqaaa", "!"]), "1 | ! cut off");
        assert_eq!(read(&["bafkqaaa\n", "!", "bafkqaaa\n"]), "1 | ! cut off");
        assert_eq!(read(&["[\"bafkqaaa\", {"]), "1 | ! line 1: it has no end: the file was cut off");
    }
}
