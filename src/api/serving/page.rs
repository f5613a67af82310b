//! Pages that are made here, for people who have no more than an address: folders, and what there is to say instead.
//!
//! Names are written by strangers: they stand escaped in text and in addresses, and never run. All look like the
//! page of the boards, whose colours they share.

use super::markup::escape;
use hyper::header::{HeaderMap, ACCEPT};

const STYLE: &str = concat!(
    include_str!("colours.css"),
    include_str!("page.css"),
    include_str!("tiles.css"),
    include_str!("viewer.css")
);
pub(in crate::api) const END: &str = "</body></html>\n";

/// Whether the client is a browser that shows what it gets to somebody.
pub(in crate::api) fn is_wanted(headers: &HeaderMap) -> bool {
    let kinds = headers.get_all(ACCEPT).iter().filter_map(|kinds| kinds.to_str().ok());
    kinds.flat_map(|kinds| kinds.split(',')).any(|kind| kind.trim().starts_with("text/html"))
}

/// A page up to what it shows.
pub(in crate::api) fn begin(title: &str) -> String {
    format!(
        "<!DOCTYPE html>\n<html lang=\"en\"><head><meta charset=\"utf-8\"><meta name=\"viewport\" \
         content=\"width=device-width\"><title>{}</title><style>{STYLE}</style></head>\n<body>",
        escape(title)
    )
}

/// A page that says one thing.
pub(in crate::api) fn message(title: &str, text: &str) -> String {
    let begin = begin(title);
    let (title, text) = (escape(title), escape(text));
    format!("{begin}<main class=\"message\"><h1>{title}</h1><p>{text}</p></main>{END}")
}
