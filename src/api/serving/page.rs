//! Server-rendered pages for visitors: folder listings and messages.
//!
//! Names are untrusted, and are always escaped in text and URLs. The pages share the main page's colours.

use super::category::category;
use super::markup::escape;
use bstr::BStr;
use hyper::header::{HeaderMap, ACCEPT};
use pinfold_base::input::percent;

const STYLE: &str = concat!(
    include_str!("colours.css"),
    include_str!("icons.css"),
    include_str!("page.css"),
    include_str!("tiles.css"),
    include_str!("viewer.css")
);
pub(crate) const END: &str = "</body></html>\n";

/// Whether the client asks for HTML.
pub(crate) fn is_wanted(headers: &HeaderMap) -> bool {
    let kinds = headers.get_all(ACCEPT).iter().filter_map(|kinds| kinds.to_str().ok());
    kinds.flat_map(|kinds| kinds.split(',')).any(|kind| kind.trim().starts_with("text/html"))
}

/// The start of a page, up to and including `<body>`.
pub(crate) fn begin(title: &str) -> String {
    format!(
        "<!DOCTYPE html>\n<html lang=\"en\"><head><meta charset=\"utf-8\"><meta name=\"viewport\" \
         content=\"width=device-width\"><title>{}</title><link rel=\"icon\" href=\"data:image/svg+xml,{}\">\
         <style>{STYLE}</style></head>\n<body>",
        escape(title),
        percent::encode(include_bytes!("../page/icon.svg"))
    )
}

/// A page with a single message.
pub(crate) fn message(title: &str, text: &str) -> String {
    let begin = begin(title);
    let (title, text) = (escape(title), escape(text));
    format!("{begin}<main class=\"message\"><h1>{title}</h1><p>{text}</p></main>{END}")
}

/// An entry of a folder. `address` is percent-encoded, and `details` is markup.
pub(crate) fn tile(address: &str, name: &BStr, is_folder: bool, details: &str) -> String {
    let name = name.to_string();
    let category = category(&name).filter(|_| !is_folder);
    let picture = match category {
        Some("image" | "video") => {
            format!("<img src=\"{address}?format=preview\" alt=\"\" loading=\"lazy\">")
        }
        _ => String::new(),
    };
    let category = category.map(|category| format!(" data-category=\"{category}\"")).unwrap_or_default();
    let (kind, name) = (if is_folder { "folder" } else { "file" }, escape(&name));
    format!(
        "<li class=\"{kind}\"{category}><div><span class=\"face\">{picture}</span><a href=\"{address}\">{name}</a></div>\
         <small>{details}</small></li>\n"
    )
}
