//! `GET /shared/WORD[/path]`: serves the content of a share link, without a login.
//!
//! A folder is served as a page of its entries, or as an archive with `format=zip` or `tar`; `download=true`
//! saves a file. Browsers get errors as pages too. It must never: follow a path outside the shared content,
//! reveal whether anything else exists, or let untrusted content run.

use super::files::shown;
use super::sorting::push_name;
use super::visitors::upload_page;
use super::{Rest, RestCall};
use crate::http::memory;
use crate::http::middleware::failure;
use crate::http::{full, streamed, Response};
use crate::query::Query;
use crate::serving::blocks::{BlockReader, FIRST_BLOCKS_TIMEOUT};
use crate::serving::markup::escape;
use crate::serving::page::{begin, is_wanted, message, tile, END};
use crate::serving::{entries::listed, preview::Picture, together};
use bstr::BString;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt as _};
use hyper::header::{HeaderValue, CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY};
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::humanize;
use pinfold_base::input::content::ContentPath;
use pinfold_base::input::path::TreePath;
use pinfold_base::input::{percent, raw};
use pinfold_base::spill::Sorter;
use pinfold_files::{LinkAccess, PictureOwner};
use pinfold_ipfs::{unixfs, DirEntry, NodeKind};

/// Listings need their style and the viewer. The policy also governs the page that a browser generates around
/// a picture or a video, so it must allow those.
const POLICY: &str =
    "default-src 'none'; script-src 'self'; style-src 'unsafe-inline'; img-src 'self' data:; media-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'self'; frame-ancestors 'none'";
const HTML: HeaderValue = HeaderValue::from_static("text/html; charset=utf-8");

impl Rest {
    pub(super) async fn shared(&self, call: RestCall) -> Result<Response> {
        let shows_pages = is_wanted(&call.headers);
        let response = match self.linked_revocably(call).await {
            Err(error) if shows_pages => {
                let (title, text) = match error.kind() {
                    Kind::NotFound => ("This link is invalid or has expired", "Ask for a new one."),
                    _ => ("This cannot be shown right now", "Try again in a few minutes."),
                };
                let response = self.unread(error).unwrap_or_else(|error| failure(self, &error));
                let mut response = response.map(|_| full(message(title, text)));
                response.headers_mut().insert(CONTENT_TYPE, HTML);
                response
            }
            Err(error) => self.unread(error)?,
            Ok(response) => response,
        };
        Ok(with_link_headers(response))
    }

    pub(super) async fn linked(&self, call: RestCall) -> Result<Response> {
        let word = call.word(1);
        let id = self.cluster.files().link_id(word)?.ok_or_else(invalid_link)?;
        if let Some(refusal) = self.locked(id, &call).await? {
            return Ok(refusal);
        }
        let inside = call.path.get(2..).unwrap_or_default();
        if inside.iter().any(|name| ["", ".", ".."].contains(&name.as_str()) || name.contains(['/', '\0'])) {
            return Err(invalid_link());
        }
        let prefix = call.prefix()?;
        let (link, blocks) = match self.cluster.files().visit(id)? {
            Some(LinkAccess::Upload(folder)) if inside.is_empty() => return upload_page(&call, &folder),
            Some(LinkAccess::Upload(_)) | None => return Err(invalid_link()),
            Some(LinkAccess::View(top)) => {
                let node = top.find(&TreePath::of(inside)?)?.ok_or_else(invalid_link)?;
                if !node.is_folder() || call.query.get("format").is_some() {
                    return self.download(&call, &top.files, &node).await;
                }
                call.memory.reserve(memory::DOWNLOAD).await?;
                let inside: Vec<BString> = inside.iter().map(|name| raw::bytes(name)).collect();
                let files = top.files.clone();
                let list =
                    move || shown(&files, &node, None).map_ok(|(name, node)| listed(&name, &node)).boxed();
                return Ok(folder(prefix, word, &raw::shown(top.name()), &inside, Box::new(list)));
            }
            Some(LinkAccess::Pinned(link, blocks)) => {
                (link, BlockReader::of(blocks, FIRST_BLOCKS_TIMEOUT, &call.memory))
            }
        };
        call.memory.reserve(memory::DOWNLOAD).await?;
        let mut path = ContentPath::from(link.cid);
        path.names = link.path.split('/').filter(|name| !name.is_empty()).map(raw::bytes).collect();
        let title = path.names.last().map(|name| raw::shown(&raw::text(name)));
        let title = title.or(Some(link.name).filter(|name| !name.is_empty()));
        let title = title.unwrap_or_else(|| "shared".into());
        let inside: Vec<BString> = inside.iter().map(|name| raw::bytes(name)).collect();
        path.names.extend(inside.iter().cloned());
        let name = inside.last().map_or_else(|| title.clone(), |name| name.to_string());

        let cid = unixfs::resolve(&*blocks, &path).await?;
        let (entry, entries) = unixfs::ls(blocks.clone(), cid).await?;
        let is_folder = entry.kind == NodeKind::Directory;
        let archive = call.query.get("format").filter(|format| is_folder && ["tar", "zip"].contains(format));
        if is_folder && archive.is_none() {
            drop(blocks.begin(entries).await?);
            let list = move || {
                stream::once(unixfs::ls(blocks.clone(), cid))
                    .map_ok(|(_, entries)| entries)
                    .try_flatten()
                    .boxed()
            };
            return Ok(folder(prefix, word, &title, &inside, Box::new(list)));
        }
        if let Some(format @ ("preview" | "taken")) = call.query.get("format") {
            let picture = Picture {
                files: &self.files(&call),
                blocks,
                cid,
                size: entry.size,
                owner: PictureOwner::Pin(link.cid),
            };
            return if format == "taken" {
                Box::pin(picture.taken()).await
            } else {
                Box::pin(picture.preview()).await
            };
        }
        let download = is_folder || call.query.get("download") == Some("true");
        let (name, format) = match archive {
            Some(format) => (format!("{name}.{format}"), format!("&format={format}")),
            None => (name, String::new()),
        };
        let names =
            call.query.get("names").map(|names| format!("&names={}", percent::encode(names.as_bytes())));
        let query = format!(
            "as={}&download={download}{format}{}",
            percent::encode(name.as_bytes()),
            names.unwrap_or_default()
        );
        self.content_at(&RestCall { query: Query::parse(&query)?, ..call }, blocks, &path).await
    }
}

/// One error for every cause, so that it reveals nothing about what exists.
pub(super) fn invalid_link() -> Error {
    Error::not_found("this link is invalid or has expired")
}

pub(super) fn page(html: String) -> Response {
    let mut response = Response::new(full(html));
    response.headers_mut().insert(CONTENT_TYPE, HTML);
    response
}

/// Adds the headers of every answer to a link's visitor.
pub(super) fn with_link_headers(mut response: Response) -> Response {
    let headers = response.headers_mut();
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
    // The link may be revoked at any time.
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("private, no-cache"));
    headers.entry(REFERRER_POLICY).or_insert(HeaderValue::from_static("no-referrer"));
    response
}

/// Lists a folder from its start each time it is called.
type Lister = Box<dyn Fn() -> BoxStream<'static, Result<DirEntry>> + Send>;

/// A folder's page: breadcrumbs from the link's root, then the entries.
fn folder(prefix: &str, word: &str, title: &str, inside: &[BString], list: Lister) -> Response {
    let (mut here, mut name, mut breadcrumbs) =
        (format!("{prefix}/shared/{word}"), title.to_owned(), String::new());
    for next in inside {
        breadcrumbs.push_str(&format!("<a href=\"{here}\">{}</a> / ", escape(&name)));
        here.push_str(&format!("/{}", percent::encode(next)));
        name = next.to_string();
    }
    let head = format!(
        "{}<header><h1>{breadcrumbs}{}</h1><a class=\"button\" href=\"{here}?format=zip&amp;names=portable\">Download all</a></header>\n<main><ul class=\"tiles\">\n",
        begin(&name),
        escape(&name)
    );
    let rows = stream::once(async move {
        let entries = list();
        // With a full disk or a lost entry, the visitor still gets whatever can be listed.
        sorted_rows(&here, entries)
            .await
            .unwrap_or_else(|_| list().map_ok(move |entry| row(&here, &entry)).boxed())
    })
    .flatten();
    let tail = format!("</ul></main><script src=\"{prefix}/guest.js\" type=\"module\"></script>{END}");
    let page = together(stream::iter([Ok::<_, Error>(head)]).chain(rows).chain(stream::iter([Ok(tail)])));
    let mut response = Response::new(streamed(page, None));
    response.headers_mut().insert(CONTENT_TYPE, HTML);
    response
}

/// In the order of the owner's page: folders first, and 2 before 10.
async fn sorted_rows(
    here: &str,
    mut entries: BoxStream<'static, Result<DirEntry>>,
) -> Result<BoxStream<'static, Result<String>>> {
    let mut rows = Sorter::default();
    while let Some(entry) = entries.try_next().await? {
        let mut key = vec![u8::from(entry.kind != NodeKind::Directory)];
        push_name(&mut key, &raw::text(&entry.name));
        rows.push(&key, row(here, &entry).as_bytes()).await?;
    }
    Ok(rows.sorted().await?.map_ok(|(_, row)| String::from_utf8_lossy(&row).into_owned()).boxed())
}

fn row(here: &str, entry: &DirEntry) -> String {
    let address = format!("{here}/{}", percent::encode(&entry.name));
    match entry.kind {
        NodeKind::Directory => tile(&address, format!("{}/", entry.name).as_str().into(), true, ""),
        _ => {
            // For the viewer.
            let time = entry
                .attributes
                .mtime
                .map(|(seconds, _)| format!("<time datetime=\"{}\"></time>", Timestamp::from_secs(seconds)));
            tile(
                &address,
                entry.name.as_ref(),
                false,
                &(humanize::bytes(entry.size) + &time.unwrap_or_default()),
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinfold_ipfs::unixfs::Attributes;

    #[test]
    fn a_name_is_text_and_leads_nowhere_else() {
        let entry = DirEntry {
            name: "../\"><script>\u{202e}".into(),
            cid: cid::Cid::default(),
            size: 3,
            kind: NodeKind::File,
            target: None,
            attributes: Attributes::default(),
        };
        let row = row("/shared/x", &entry);
        assert!(row.contains("href=\"/shared/x/..%2F%22%3E%3Cscript%3E%E2%80%AE\""), "{row}");
        assert!(row.contains(">../&#34;&gt;&lt;script&gt;\\u{202e}</a>"), "{row}");
    }
}
