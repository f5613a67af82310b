//! Size-limited parsing of XML requests, and helpers for writing XML responses.

use super::{refuse, response, DavCall, DavError, DavResult};
use crate::http::Response;
use hyper::StatusCode;
use pinfold_base::error::Kind;
use roxmltree::{Document, Node, ParsingOptions, NS_XML_URI};
use std::fmt::Write as _;

pub(super) const DAV: &str = "DAV:";
const MAX_BODY: usize = 64 << 10;
/// The parser recurses, so this also bounds its stack.
const MAX_NODES: u32 = 500;
const MAX_DEPTH: usize = 32;

impl DavCall {
    /// The request's body; `None` if it is blank.
    pub(super) async fn body(&mut self) -> DavResult<Option<String>> {
        let body =
            std::mem::take(&mut self.call.body).collect(MAX_BODY).await.map_err(|error| {
                match error.kind() {
                    Kind::TooLarge => DavError(StatusCode::PAYLOAD_TOO_LARGE, error.to_string()),
                    _ => error.into(),
                }
            })?;
        let text = decoded(&body).map_or_else(|| malformed("it is neither UTF-8 nor UTF-16"), Ok)?;
        Ok(Some(text).filter(|text| !text.trim().is_empty()))
    }
}

/// Decodes UTF-8 or UTF-16, as indicated by the first two bytes.
fn decoded(body: &[u8]) -> Option<String> {
    let unit = match body {
        [0xff, 0xfe, ..] | [b'<', 0, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] | [0, b'<', ..] => u16::from_be_bytes,
        _ => return String::from_utf8(body.into()).ok(),
    };
    let units: Option<Vec<u16>> = body.chunks(2).map(|pair| pair.try_into().ok().map(unit)).collect();
    String::from_utf16(&units?).ok()
}

pub(super) fn malformed<T>(why: &str) -> DavResult<T> {
    refuse(StatusCode::BAD_REQUEST, &format!("the request body is not valid WebDAV XML: {why}"))
}

/// Parses a document without a DTD, whose root must be the DAV element `root`.
pub(super) fn parse<'t>(text: &'t str, root: &str) -> DavResult<Document<'t>> {
    let options = ParsingOptions { allow_dtd: false, nodes_limit: MAX_NODES, ..ParsingOptions::default() };
    let document =
        Document::parse_with_options(text, options).or_else(|error| malformed(&error.to_string()))?;
    // We write every name out with its full namespace, so a long namespace declared once would be amplified.
    let mut namespace_bytes = 0;
    for node in document.descendants() {
        let spaces =
            node.attributes().map(|attribute| attribute.namespace()).chain([node.tag_name().namespace()]);
        namespace_bytes += spaces.flatten().map(str::len).sum::<usize>();
        if node.ancestors().count() > MAX_DEPTH || namespace_bytes > MAX_BODY {
            return malformed("it is nested too deeply, or its names are too long");
        }
        if node.namespaces().any(|space| space.name().is_some() && space.uri().is_empty()) {
            return malformed("a prefix has an empty namespace");
        }
    }
    match document.root_element().has_tag_name((DAV, root)) {
        true => Ok(document),
        false => malformed(&format!("its root must be {root}")),
    }
}

/// The first DAV element of this name in a node.
pub(super) fn child<'a, 't>(node: Node<'a, 't>, name: &str) -> Option<Node<'a, 't>> {
    node.children().find(|child| child.has_tag_name((DAV, name)))
}

/// Escapes text for an element or an attribute. XML has no way to write most control characters.
pub(super) fn escape(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '<' | '>' | '&' | '"' | '\t' | '\n' | '\r' => _ = write!(out, "&#{};", u32::from(c)),
            ..' ' | '\u{fffe}' | '\u{ffff}' => out.push(char::REPLACEMENT_CHARACTER),
            c => out.push(c),
        }
    }
    out
}

/// Serialises a node with its own namespace declarations, so that it can be embedded in any response.
pub(super) fn standalone(node: Node<'_, '_>) -> String {
    if !node.is_element() {
        return node.text().filter(|_| node.is_text()).map(escape).unwrap_or_default();
    }
    let (space, name) = (node.tag_name().namespace().unwrap_or_default(), node.tag_name().name());
    let mut out = format!("<{name} xmlns=\"{}\"", escape(space));
    for (n, attribute) in node.attributes().enumerate() {
        let prefix = match attribute.namespace() {
            None => String::new(),
            Some(NS_XML_URI) => "xml:".into(),
            Some(space) => format!("xmlns:a{n}=\"{}\" a{n}:", escape(space)),
        };
        let _ = write!(out, " {prefix}{}=\"{}\"", attribute.name(), escape(attribute.value()));
    }
    format!("{out}>{}</{name}>", node.children().map(standalone).collect::<String>())
}

/// What comes before and after the content of a document.
pub(super) fn frame(root: &str) -> [String; 2] {
    [
        format!("<?xml version=\"1.0\" encoding=\"utf-8\"?>\n<D:{root} xmlns:D=\"DAV:\">"),
        format!("</D:{root}>\n"),
    ]
}

pub(super) fn document(status: StatusCode, root: &str, content: &str) -> Response {
    response(status, &[("content-type", "application/xml; charset=utf-8")], frame(root).join(content))
}
