//! `ls FOLDER`: a table on a terminal, and lines for scripts in a pipe.

use super::ctl::Ctl;
use super::get::named_path;
use super::{commands, files, local_time};
use hyper::Method;
use pinfold_base::clock::Timestamp;
use pinfold_base::humanize;
use pinfold_base::log::plain;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::output::Encoding;
use pinfold_client::Query;
use serde::Deserialize;

/// Largest listing of a folder: about two million entries.
const MAX_LISTING: u64 = 256 << 20;

/// What `format=json` answers: the thing itself and, for a folder, its entries.
#[derive(Deserialize)]
struct Entry {
    #[serde(default)]
    name: String,
    cid: String,
    #[serde(default)]
    size: u64,
    kind: String,
    target: Option<String>,
    /// Only the file tree has times, and the sizes of folders.
    modified: Option<Timestamp>,
    #[serde(default)]
    entries: Vec<Entry>,
}

impl Entry {
    fn is_folder(&self) -> bool {
        self.kind == "directory"
    }

    fn label(&self) -> String {
        let name = files::shown(&self.name);
        match &self.target {
            _ if self.is_folder() => format!("{name}/"),
            Some(target) => format!("{name} -> {}", plain(target)),
            None => name,
        }
    }

    /// `<cid> <size> <name>`
    fn line(&self) -> String {
        let cid = plain(if self.cid.is_empty() { "-" } else { &self.cid });
        let size = if self.is_folder() { "-".into() } else { self.size.to_string() };
        format!("{cid} {size} {}\n", self.label())
    }

    fn row(&self) -> String {
        let size =
            if self.is_folder() && self.modified.is_none() { "-".into() } else { humanize::bytes(self.size) };
        columns(&size, &self.modified.map_or("-".into(), local_time::plain), &self.label())
    }
}

fn columns(size: &str, time: &str, name: &str) -> String {
    format!("{size:>7}  {time:<16.16}  {name}\n")
}

pub(super) fn run(ctl: &mut Ctl<'_>, word: &str, args: &commands::Ls) -> Outcome {
    let ((path, name), mut query) = (named_path(ctl, word)?, Query::default());
    query.add("format", "json");
    query.option("search", args.search.as_deref());
    let path = query.on(&path);
    let mut answer = ctl.client.open(&Method::GET, &path)?;
    let whole = answer.read_whole(MAX_LISTING)?;
    let odd = |e| Failure::Transport(format!("unexpected answer to GET {path}: {e}"));
    if ctl.out.encoding == Encoding::Json {
        return ctl.out.json(&serde_json::from_slice(&whole).map_err(odd)?);
    }
    let top: Entry = serde_json::from_slice(&whole).map_err(odd)?;
    let entries = if top.is_folder() { top.entries } else { vec![Entry { name: name.to_string(), ..top }] };
    let is_table = args.long || ctl.out.is_terminal();
    if is_table && !entries.is_empty() {
        ctl.out.text(&columns("SIZE", "MODIFIED", "NAME"))?;
    }
    entries.iter().try_for_each(|entry| ctl.out.text(&if is_table { entry.row() } else { entry.line() }))
}
