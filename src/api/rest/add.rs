//! `POST /add`: an upload's options and response. The IPFS proxy's `add` builds on this.
//!
//! ipfs-cluster sends 200 up front and reports every error in a trailer. Here, an error before the first line
//! gets a proper status; only later ones go into the trailer.

use super::{as_json, Rest, RestCall};
use crate::compat::expects_complete_car;
use crate::http::stream::{ndjson, OnSuccess};
use crate::http::{self, Response};
use crate::multipart::{boundary, parts};
use crate::query::Query;
use crate::serving::together;
use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt, TryStreamExt};
use hyper::header::{HeaderMap, HeaderName, HeaderValue, CACHE_CONTROL, CONNECTION, CONTENT_TYPE};
use pinfold_base::error::{Error, Result};
use pinfold_base::spill::Sorter;
use pinfold_base::types::{json, AddedOutput, Shortfall};
use pinfold_cluster::{AddOptions, AddPart, PreservedAttributes};
use pinfold_files::DagGap;
use pinfold_ipfs::unixfs::hash::function;
use pinfold_ipfs::unixfs::{Chunker, ImportSettings, Layout};
use pinfold_state::PinMode;
use serde::Serialize;
use std::sync::{Arc, OnceLock};

/// The default `inline-limit`, in bytes.
const DEFAULT_INLINE_LIMIT: usize = 32;
/// Maximum number of lines in a buffered response (`stream-channels=false`).
const MAX_BUFFERED_LINES: usize = 100_000;
/// The header that names a block that a CAR archive has left missing.
const INCOMPLETE: &str = "x-pinfold-incomplete";

impl Rest {
    pub(super) async fn add(&self, call: RestCall) -> Result<Response> {
        let mut options = add_options(&call.query)?;
        let streamed = call.query.flag("stream-channels", true)?;
        options.is_added = true;
        self.direct_upload(&call, &mut options).await?;
        let files = self.files(&call);
        let upload = upload(&call.headers, call.body)?;
        let warning = WarningHeaders::default();
        warning.allow_partial(&mut options, &call.query, &call.headers)?;
        let added = warning.watch(files.add(options, upload).await?);
        Ok(warning.mark(reply(added, streamed).await?))
    }
}

/// Reports missing copies and missing blocks in headers, unless the answer has begun before they are known.
#[derive(Clone, Default)]
pub(crate) struct WarningHeaders {
    shortfall: Arc<OnceLock<Shortfall>>,
    gap: Arc<OnceLock<DagGap>>,
}

impl WarningHeaders {
    /// Accepts CAR archives with missing blocks unless `partial=false`, the default for `pinfold add`.
    pub(crate) fn allow_partial(
        &self,
        options: &mut AddOptions,
        query: &Query,
        headers: &HeaderMap,
    ) -> Result<()> {
        options.partial = query.flag("partial", !expects_complete_car(headers))?.then(|| self.gap.clone());
        Ok(())
    }

    pub(crate) fn watch(
        &self,
        added: BoxStream<'static, Result<AddedOutput>>,
    ) -> BoxStream<'static, Result<AddedOutput>> {
        let warnings = self.clone();
        added.inspect_ok(move |line| warnings.note(line.shortfall)).boxed()
    }

    pub(crate) fn note(&self, shortfall: Option<Shortfall>) {
        _ = shortfall.map(|shortfall| self.shortfall.set(shortfall));
    }

    pub(crate) fn mark(self, mut response: Response) -> Response {
        let warnings = [
            (Shortfall::HEADER, self.shortfall.get().map(ToString::to_string)),
            (INCOMPLETE, self.gap.get().map(ToString::to_string)),
        ];
        for (name, text) in warnings {
            if let Some(Ok(value)) = text.map(HeaderValue::try_from) {
                response.headers_mut().insert(name, value);
            }
        }
        response
    }
}

/// The files of an upload, as they arrive.
pub(crate) fn upload(
    headers: &HeaderMap,
    body: impl Stream<Item = Result<Bytes>> + Send + 'static,
) -> Result<BoxStream<'static, Result<AddPart>>> {
    let content_type = headers.get(CONTENT_TYPE).and_then(|v| v.to_str().ok());
    Ok(parts(body.boxed(), &boundary(content_type)?))
}

/// The answer to an upload: a line per object while it is added, or all of them in one piece at the end.
///
/// # Errors
/// An error before the first line or, if the response is not streamed, any error.
pub(crate) async fn reply<T>(added: BoxStream<'static, Result<T>>, streamed: bool) -> Result<Response>
where
    T: Serialize + Send + 'static,
{
    let mut response = if streamed {
        let mut response = as_json(ndjson(added, OnSuccess::NoTrailer).await?);
        let chunked = HeaderName::from_static("x-chunked-output");
        response.headers_mut().insert(chunked, HeaderValue::from_static("1"));
        response
    } else {
        Box::pin(in_one_piece(added)).await?
    };
    disable_cache_and_keep_alive(response.headers_mut());
    Ok(response)
}

/// The lines as a JSON array, which begins only when all of them are known.
async fn in_one_piece<T: Serialize>(mut added: BoxStream<'static, Result<T>>) -> Result<Response> {
    let (mut lines, mut length) = (Sorter::default(), 0);
    while let Some(line) = added.try_next().await? {
        if lines.count() >= MAX_BUFFERED_LINES {
            return Err(Error::too_large(format!(
                "the answer has more than {MAX_BUFFERED_LINES} lines; use stream-channels=true"
            )));
        }
        let mut text = Vec::from_iter((lines.count() > 0).then_some(b','));
        text.extend_from_slice(json::to_vec(&line)?.trim_ascii_end());
        length += text.len();
        lines.push(&[], &text).await?;
    }
    let (start, end) = (b"[".to_vec(), b"]\n".to_vec());
    length += start.len() + end.len();
    let lines = lines.sorted().await?.map_ok(|(_, text)| text);
    let array = stream::iter([Ok(start)]).chain(lines).chain(stream::iter([Ok(end)]));
    Ok(as_json(Response::new(http::streamed(together(array), Some(length as u64)))))
}

/// ipfs-cluster closes the connection after an upload; clients written for it expect that.
fn disable_cache_and_keep_alive(headers: &mut HeaderMap) {
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    headers.insert(CONNECTION, HeaderValue::from_static("close"));
}

/// The options of `POST /add`. What this version cannot do is refused before a byte is read.
pub fn add_options(query: &Query) -> Result<AddOptions> {
    // Only validated: the client has already chosen which files to send.
    query.flag("hidden", false)?;
    let archive = match query.get("format") {
        None | Some("unixfs") => false,
        Some("car") => true,
        Some(_) => return Err(Error::invalid("format parameter is invalid")),
    };
    for name in ["shard", "nocopy"] {
        if query.flag(name, false)? {
            return Err(Error::invalid(format!("{name}=true is not supported by this version; omit it")));
        }
    }
    let wrap = query.flag("wrap-with-directory", false)?;
    if archive && wrap {
        return Err(Error::invalid("cannot wrap a CAR file upload"));
    }
    // Only validated: each part says whether it is a folder.
    query.flag("recursive", false)?;
    let mut pin = query.pin_options()?;
    (pin.mode, pin.pin_update) = (PinMode::Recursive, None);
    let (replace, no_pin) = (query.get("replace").map(str::to_owned), query.flag("no-pin", false)?);
    if replace.is_some() && (archive || no_pin || pin.expire_at.is_some()) {
        return Err(Error::invalid(
            "replacing a name works for files that are pinned without an expiry: omit format=car, no-pin and expire-in",
        ));
    }
    let import = import_settings(query)?;
    // Reject conflicting options now, although the IPFS daemon's defaults are known only later.
    import.clone().settle()?;
    Ok(AddOptions {
        pin,
        import,
        archive,
        partial: None,
        preserve: PreservedAttributes::default(),
        wrap,
        progress: query.flag("progress", false)?,
        local: query.flag("local", false)?,
        no_pin,
        replace,
        into: None,
        uploader: None,
        is_added: false,
        also_pins: false,
        only_hash: false,
    })
}

/// The import settings that the client has specified.
fn import_settings(query: &Query) -> Result<ImportSettings> {
    let given = |name: &str| query.get(name).map(|_| query.flag(name, false)).transpose();
    let layout = match query.get("layout") {
        None => given("trickle")?.map(|trickle| if trickle { Layout::Trickle } else { Layout::Balanced }),
        Some("balanced") => Some(Layout::Balanced),
        Some("trickle") => Some(Layout::Trickle),
        Some(_) => return Err(Error::invalid("layout parameter is invalid")),
    };
    let hash = |name: &str| {
        function(name).ok_or_else(|| {
            Error::invalid(format!(
                "hash function name not known: \"{name}\"; use one like sha2-256 or blake3"
            ))
        })
    };
    let cid_version = match query.number::<i64>("cid-version")? {
        Some(version) if version < 0 => {
            return Err(Error::invalid(format!("bad CID Version: unknown CID version: {version}")));
        }
        version => version.map(i64::unsigned_abs),
    };
    let inline = match query.flag("inline", false)? {
        true => Some(query.number::<usize>("inline-limit")?.unwrap_or(DEFAULT_INLINE_LIMIT)),
        false => None,
    };
    Ok(ImportSettings {
        cid_version,
        raw_leaves: given("raw-leaves")?,
        chunker: query.get("chunker").map(Chunker::parse).transpose()?,
        layout,
        hash: query.get("hash").map(hash).transpose()?,
        inline,
        links: query.number("max-file-links")?,
        folder_links: query.number("max-directory-links")?,
        fanout: query.number("max-hamt-fanout")?,
        ..ImportSettings::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinfold_ipfs::unixfs::ImportOptions;

    fn options(text: &str) -> Result<AddOptions> {
        add_options(&Query::parse(text)?)
    }

    #[test]
    fn defaults_are_ipfs_add_s() {
        let got = options("").expect("defaults");
        assert_eq!(got.import.clone().settle(), Ok(ImportOptions::default()));
        assert!(!(got.wrap || got.progress || got.local || got.no_pin));
        let settled = |text| options(text).expect(text).import.settle().expect(text);
        assert_eq!(settled("cid-version=1"), ImportOptions::v1());
        assert!(!settled("cid-version=1&raw-leaves=False").raw_leaves);
        assert_eq!(settled("chunker=size-4&mode=direct").chunker, Chunker::Size(4));
        assert_eq!(settled("layout=trickle").layout, Layout::Trickle);
        assert_eq!(settled("trickle=False").layout, Layout::Balanced);
        assert_eq!(settled("hash=sha3-512").cid_version, 1);
        assert_eq!((settled("inline=true").inline, settled("inline=0").inline), (Some(32), None));
        assert!(options("format=car").expect("an archive").archive);
        assert_eq!(options("mode=direct").expect("mode").pin.mode, PinMode::Recursive);
    }

    #[test]
    fn what_cannot_be_done_is_refused_with_its_reason() {
        for (text, message) in [
            ("format=nosuch", "format parameter is invalid"),
            ("layout=nosuch", "layout parameter is invalid"),
            ("chunker=nosuch", "unrecognized chunker option: nosuch"),
            ("cid-version=7", "bad CID Version: unknown CID version: 7"),
            ("cid-version=x", "parameter cid-version invalid"),
            ("hidden=maybe", "parameter hidden invalid"),
            ("raw-leaves=2", "parameter raw-leaves invalid"),
        ] {
            assert_eq!(options(text).expect_err(text).message(), message);
        }
        for text in ["shard=true", "nocopy=1"] {
            let error = options(text).expect_err(text);
            assert!(error.message().contains("is not supported by this version"), "{error}");
        }
        for text in [
            "chunker=size-0",
            "chunker=size-999999999",
            "hash=md5",
            "hash=sha3-512&cid-version=0",
            "inline=true&inline-limit=1000",
            "replace=n&format=car",
            "replace=n&no-pin=true",
            "replace=n&expire-in=1h",
            "max-file-links=1",
            "format=car&wrap-with-directory=true",
        ] {
            options(text).expect_err(text);
        }
    }
}
