//! The commands that carry content, and so may run for long.

use super::{Proxy, ProxyBackend};
use crate::http::access_control::principal;
use crate::http::memory::{body_length, for_add, for_upload, RequestMemory, DOWNLOAD};
use crate::http::recheck::{while_allowed, while_readable};
use crate::http::{long_query, Body, Request, Response};
use crate::query::{decode, Query};
use hyper::http::request::Parts;
use pinfold_base::error::Result;
use pinfold_base::input::path::TreePath;

const DOWNLOADS: [&str; 10] =
    ["cat", "get", "ls", "refs", "block/get", "dag/get", "dag/export", "files/read", "files/ls", "object"];
const UPLOADS: [&str; 5] = ["add", "block/put", "dag/put", "dag/import", "files/write"];

/// Whether a path names one of these commands, with or without an argument after it.
fn is_one_of(commands: &[&str], path: &str) -> bool {
    let mut rests =
        commands.iter().filter_map(|command| path.strip_prefix("/api/v0/")?.strip_prefix(command));
    rests.any(|rest| rest.is_empty() || rest.starts_with('/'))
}

impl Proxy {
    /// Answers a request within the memory budget. A download ends when its caller may no longer read it.
    pub(super) async fn answer_revocably(&self, parts: Parts, body: Body) -> Result<Response> {
        let path = decode(parts.uri.path(), false).unwrap_or_default();
        let memory = RequestMemory::of(&parts.extensions);
        if is_one_of(&UPLOADS, &path) {
            let (length, query) = (body_length(&parts.headers), Query::parse(&long_query::query(&parts)));
            memory.reserve(query.map_or(for_upload(length), |query| for_add(length, &query))).await?;
        }
        if !is_one_of(&DOWNLOADS, &path) {
            return Ok(Box::pin(self.answer(Request::from_parts(parts, body))).await);
        }
        let files = self.cluster.files().view(principal(&parts.extensions));
        let query = Query::parse(&long_query::query(&parts)).ok();
        let mut named: Vec<String> =
            query.iter().flat_map(|query| query.all("arg")).map(str::to_owned).collect();
        let is_in_tree = is_one_of(&["files"], &path) && matches!(self.origin, ProxyBackend::Embedded(_));
        let grant = match named.first().filter(|_| is_in_tree).map(|text| TreePath::parse(text)) {
            Some(Ok(file)) => Some(files.read_grant(&file, false).await?),
            _ => None,
        };
        // What Kubo sends only passes through the connection's buffer.
        if matches!(self.origin, ProxyBackend::Embedded(_)) {
            memory.reserve(DOWNLOAD).await?;
        }
        named.push(path);
        let response = Box::pin(self.answer(Request::from_parts(parts, body))).await;
        match grant {
            Some(mut grant) => while_allowed(response, files, move |_| grant.check()),
            None => while_readable(response, files, named),
        }
    }
}
