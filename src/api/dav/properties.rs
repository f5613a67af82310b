//! PROPFIND and PROPPATCH. A property is known by `{namespace}name`.

use super::conditions::{covers, WriteExtent};
use super::{locks, xml, DavCall, DavResult, DRIVE};
use crate::http::memory;
use crate::http::middleware::Call;
use crate::http::{streamed, Response};
use crate::serving::entries::{http_date, length, tag};
use crate::serving::{media, together};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use hyper::StatusCode;
use pinfold_base::clock::Timestamp;
use pinfold_base::input::path::{escaped, TreePath};
use pinfold_base::input::raw;
use pinfold_files::{Checksums, Lock, LockRequest};
use pinfold_state::tree::mirrors::SOURCE_IDENTITY;
use pinfold_state::tree::{Entry, EntrySetting};
use roxmltree::Node;
use std::fmt::Write as _;
use std::time::UNIX_EPOCH;

const DAV: &str = "{DAV:}";
const WINDOWS: &str = "{urn:schemas-microsoft-com:}";
/// The properties returned for `allprop`. The list is short because Explorer refuses a folder whose listing
/// exceeds a megabyte.
const ALLPROP: [&str; 5] = [
    "{DAV:}resourcetype",
    "{DAV:}getcontentlength",
    "{DAV:}getlastmodified",
    "{DAV:}creationdate",
    "{DAV:}getetag",
];
/// Additional `allprop` properties when the response describes a single resource.
const DETAILS: [&str; 3] = ["{DAV:}getcontenttype", "{DAV:}supportedlock", LOCKS];
const LOCKS: &str = "{DAV:}lockdiscovery";
const CHECKSUMS: &str = "{http://owncloud.org/ns}checksums";
/// Maximum number of files in a listing with `Depth: infinity`.
const MAX_DEEP_FILES: u64 = 100_000;
/// The names under which clients set the modification time.
const TIMES: [&str; 3] =
    ["{urn:schemas-microsoft-com:}Win32LastModifiedTime", "{DAV:}lastmodified", "{DAV:}getlastmodified"];

fn key(node: Node<'_, '_>) -> String {
    format!("{{{}}}{}", node.tag_name().namespace().unwrap_or_default(), node.tag_name().name())
}

fn element(out: &mut String, key: &str, content: &str) {
    let _ = match key.trim_start_matches('{').rsplit_once('}').unwrap_or_default() {
        (xml::DAV, name) => write!(out, "<D:{name}>{content}</D:{name}>"),
        (space, name) => write!(out, "<{name} xmlns=\"{}\">{content}</{name}>", xml::escape(space)),
    };
}

/// The multistatus element for one resource, given its properties grouped by status.
fn resource(href: &str, groups: &[(StatusCode, String)]) -> String {
    let mut out = format!("<D:response><D:href>{href}</D:href>");
    let has_none = groups.iter().all(|(_, properties)| properties.is_empty());
    for (status, properties) in
        groups.iter().filter(|(status, properties)| !properties.is_empty() || has_none && status.is_success())
    {
        let _ = write!(
            out,
            "<D:propstat><D:prop>{properties}</D:prop><D:status>HTTP/1.1 {status}</D:status></D:propstat>"
        );
    }
    out + "</D:response>\n"
}

/// The answer for `/`, where Explorer starts.
pub(crate) fn of_server(call: &Call) -> pinfold_base::Result<Response> {
    let prefix = call.prefix()?;
    let folder = |path| {
        resource(
            &format!("{prefix}{path}/"),
            &[(StatusCode::OK, "<D:resourcetype><D:collection/></D:resourcetype>".into())],
        )
    };
    let drive = if call.header("depth") == Some("0") { String::new() } else { folder(DRIVE) };
    Ok(xml::document(StatusCode::MULTI_STATUS, "multistatus", &(folder("") + &drive)))
}

/// What a PROPFIND asks for, and what is needed to answer it.
#[derive(Default)]
struct PropfindRequest {
    named: Vec<String>,
    all: bool,
    only_names: bool,
    is_single: bool,
    locks: Vec<Lock>,
    /// As in [`DavCall`].
    root: String,
    /// Bytes that may still be written here.
    available_bytes: Option<u64>,
}

impl PropfindRequest {
    fn read(body: Option<&str>) -> DavResult<PropfindRequest> {
        let Some(body) = body else { return Ok(PropfindRequest { all: true, ..PropfindRequest::default() }) };
        let document = xml::parse(body, "propfind")?;
        let part = |name| xml::child(document.root_element(), name);
        let (list, only_names) = (part("prop").or(part("include")), part("propname").is_some());
        let all = only_names || part("allprop").is_some();
        if !all && list.is_none() {
            return xml::malformed("it has none of prop, allprop and propname");
        }
        let named = list.iter().flat_map(Node::children).filter(Node::is_element).map(key).collect();
        Ok(PropfindRequest { named, all, only_names, ..PropfindRequest::default() })
    }

    fn live(&self, key: &str, entry: &Entry, path: &dyn Fn() -> Option<TreePath>) -> Option<String> {
        if key == TIMES[0] {
            return Some(http_date(entry.modified));
        }
        if key == CHECKSUMS {
            return Checksums::of(entry).map(|sums| format!("<checksum>{}</checksum>", xml::escape(&sums.0)));
        }
        Some(match (key.strip_prefix(DAV)?, entry.as_folder()) {
            ("resourcetype", folder) => folder.map_or("", |_| "<D:collection/>").into(),
            ("displayname", _) => xml::escape(&raw::shown(&entry.name)),
            ("getlastmodified", _) => http_date(entry.modified),
            ("creationdate", _) => Timestamp::from_unix_nanos(entry.created).trunc().to_string(),
            ("getcontentlength", None) => length(entry).to_string(),
            ("getcontenttype", None) => {
                media::by_name(entry.name.as_bytes()).unwrap_or_else(|| media::UNKNOWN.into())
            }
            ("getetag", None) => tag(entry)?,
            ("supportedlock", _) => locks::SUPPORTED.into(),
            ("lockdiscovery", _) => self
                .locks
                .iter()
                .filter(|lock| path().is_some_and(|path| covers(lock, &path)))
                .map(|lock| locks::active(&self.root, lock))
                .collect(),
            // Finder misreads a shorter number.
            ("quota-used-bytes", Some(_)) => format!("{:014}", entry.size),
            ("quota-available-bytes", Some(folder)) => folder
                .quota
                .map(|quota| quota.saturating_sub(entry.used()))
                .into_iter()
                .chain(self.available_bytes)
                .min()?
                .to_string(),
            _ => return None,
        })
    }

    fn describe(&self, href: &str, entry: &Entry, path: &dyn Fn() -> Option<TreePath>) -> String {
        let stored = entry.properties.keys().map(String::as_str).filter(|key| {
            ![CHECKSUMS, Checksums::PROPERTY, SOURCE_IDENTITY].contains(key)
                && (self.is_single || !key.starts_with(WINDOWS))
        });
        let implied = ALLPROP
            .into_iter()
            .chain(DETAILS.into_iter().chain([CHECKSUMS]).filter(|_| self.is_single))
            .chain(stored);
        let implied = implied.filter(|key| self.all && !self.named.iter().any(|named| named == key));
        let (mut found, mut missing) = (String::new(), String::new());
        for (position, key) in self.named.iter().map(String::as_str).chain(implied).enumerate() {
            // rclone also stores checksums as a property. Ignore it, as it goes stale when the content
            // changes.
            match (entry.properties.get(key).filter(|_| key != CHECKSUMS), self.live(key, entry, path)) {
                (None, None) if position < self.named.len() => element(&mut missing, key, ""),
                (None, None) => {}
                _ if self.only_names => element(&mut found, key, ""),
                (Some(stored), _) => found.push_str(stored),
                (None, Some(live)) => element(&mut found, key, &live),
            }
        }
        let slash = if entry.is_folder() { "/" } else { "" };
        resource(&format!("{href}{slash}"), &[(StatusCode::OK, found), (StatusCode::NOT_FOUND, missing)])
    }
}

/// What setting or removing a property does; `None` if that is not allowed.
fn setting(key: &str, value: Option<Node<'_, '_>>) -> Option<EntrySetting> {
    if TIMES.contains(&key) {
        let text = value?.text()?.trim();
        let date =
            || Some(httpdate::parse_http_date(text).ok()?.duration_since(UNIX_EPOCH).ok()?.as_secs() as i64);
        return Some(EntrySetting::Modified(
            Timestamp::from_secs(text.parse().ok().or_else(date)?).unix_nanos(),
        ));
    }
    let is_free = key != Checksums::PROPERTY
        && key.strip_prefix(DAV).is_none_or(|name| ["displayname", "getcontentlanguage"].contains(&name));
    is_free.then(|| EntrySetting::Property(key.to_owned(), value.map(xml::standalone)))
}

/// The properties that a PROPPATCH names, in its order.
fn patches(body: &str) -> DavResult<Vec<(String, Option<EntrySetting>)>> {
    let (document, mut all) = (xml::parse(body, "propertyupdate")?, Vec::new());
    for step in document.root_element().children() {
        let sets = step.has_tag_name((xml::DAV, "set"));
        let list = xml::child(step, "prop").filter(|_| sets || step.has_tag_name((xml::DAV, "remove")));
        for property in list.iter().flat_map(Node::children).filter(Node::is_element) {
            all.push((key(property), setting(&key(property), sets.then_some(property))));
        }
    }
    Ok(all)
}

impl DavCall {
    pub(super) async fn find_properties(mut self) -> DavResult {
        let (mut requested, depth) = (PropfindRequest::read(self.body().await?.as_deref())?, self.depth()?);
        let mut found = self.files.get(&self.path)?;
        if depth.is_none() || requested.named.iter().any(|key| key.ends_with("quota-used-bytes")) {
            found.node = self.files.with_visible_totals(found.node).await?;
        }
        requested.is_single = depth == Some(0) || !found.node.is_folder();
        if depth.is_none() && found.node.files() > MAX_DEEP_FILES {
            return Ok(xml::document(StatusCode::FORBIDDEN, "error", "<D:propfind-finite-depth/>"));
        }
        if requested.all && requested.is_single || requested.named.iter().any(|key| key == LOCKS) {
            // Ignore errors, so that reading works without a leader.
            requested.locks = self.files.locks(&self.path, LockRequest::Look).await.unwrap_or_default().held;
        }
        requested.available_bytes = self.files.free_space(&found);
        requested.root = self.root;
        let (path, [start, end]) = (self.path, xml::frame("multistatus"));
        let href = format!("{}{}", requested.root, path.escaped());
        let first = requested.describe(&href, &found.node, &|| Some(path.clone()));
        let response = xml::document(StatusCode::MULTI_STATUS, "multistatus", &first);
        if requested.is_single {
            return Ok(response);
        }
        self.call.memory.reserve(memory::DOWNLOAD).await?;
        let below = if depth.is_none() { self.files.walk(&found.node) } else { self.files.list(&found.node) };
        let others = below.map_ok(move |(inside, node)| {
            let href = inside.split('/').fold(href.clone(), |href, name| href + "/" + &escaped(name));
            requested.describe(&href, &node, &|| TreePath::parse(&format!("{path}/{inside}")).ok())
        });
        let all = stream::iter([Ok(start + &first)]).chain(others).chain(stream::iter([Ok(end)]));
        Ok(response.map(|_| streamed(together(all), None)))
    }

    pub(super) async fn patch_properties(mut self) -> DavResult {
        let patches = patches(&self.body().await?.unwrap_or_default())?;
        let found = self.files.get(&self.path)?;
        self.check_preconditions(Some(&found), &[(&self.path, WriteExtent::Content)]).await?;
        let (mut allowed, mut refused) = (String::new(), String::new());
        for (key, setting) in &patches {
            element(if setting.is_some() { &mut allowed } else { &mut refused }, key, "");
        }
        let status = match patches.into_iter().map(|(_, setting)| setting).collect() {
            Some(settings) => self.files.set(&found, settings).await.map(|_| StatusCode::OK)?,
            None => StatusCode::FAILED_DEPENDENCY,
        };
        let result = resource(
            &format!("{}{}", self.root, self.path.escaped()),
            &[(status, allowed), (StatusCode::FORBIDDEN, refused)],
        );
        Ok(xml::document(StatusCode::MULTI_STATUS, "multistatus", &result))
    }
}
