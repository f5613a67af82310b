//! Pages that are made here, for people who have no more than an address: folders, and what there is to say instead.
//!
//! Names are written by strangers: they stand escaped in text and in addresses, and never run. All look like the
//! page of the boards, whose colours they share.

use super::markup::escape;
use super::media;
use bstr::BStr;
use hyper::header::{HeaderMap, ACCEPT};

const STYLE: &str = concat!(
    include_str!("colours.css"),
    include_str!("page.css"),
    include_str!("tiles.css"),
    include_str!("viewer.css")
);
pub(crate) const END: &str = "</body></html>\n";

/// Whether the client is a browser that shows what it gets to somebody.
pub(crate) fn is_wanted(headers: &HeaderMap) -> bool {
    let kinds = headers.get_all(ACCEPT).iter().filter_map(|kinds| kinds.to_str().ok());
    kinds.flat_map(|kinds| kinds.split(',')).any(|kind| kind.trim().starts_with("text/html"))
}

/// A page up to what it shows.
pub(crate) fn begin(title: &str) -> String {
    format!(
        "<!DOCTYPE html>\n<html lang=\"en\"><head><meta charset=\"utf-8\"><meta name=\"viewport\" \
         content=\"width=device-width\"><title>{}</title><style>{STYLE}</style></head>\n<body>",
        escape(title)
    )
}

/// A page that says one thing.
pub(crate) fn message(title: &str, text: &str) -> String {
    let begin = begin(title);
    let (title, text) = (escape(title), escape(text));
    format!("{begin}<main class=\"message\"><h1>{title}</h1><p>{text}</p></main>{END}")
}

/// An entry of a folder. `address` is percent-encoded, and `about` is markup.
pub(crate) fn tile(address: &str, name: &BStr, is_folder: bool, about: &str) -> String {
    let is_visual =
        media::by_name(name).is_some_and(|media| media.starts_with("image/") || media.starts_with("video/"));
    let picture = match is_visual && !is_folder {
        true => format!("<img src=\"{address}?format=preview\" alt=\"\" loading=\"lazy\">"),
        false => String::new(),
    };
    let (kind, name) = (if is_folder { "folder" } else { "file" }, escape(&name.to_string()));
    format!(
        "<li class=\"{kind}\"><div><span class=\"face\">{picture}</span><a href=\"{address}\">{name}</a></div>\
         <small>{about}</small></li>\n"
    )
}
