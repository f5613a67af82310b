//! `pin import`: a list of pins from a file or from standard input, in one request.
//!
//! A separate thread reads the list and feeds the connection as fast as the cluster commits, so memory use is
//! constant. The peer validates the lines. Rejected lines are printed with their numbers and cause exit code
//! 1; the others are still pinned.

use super::ctl::Ctl;
use super::pinning::PinWords;
use super::text::pin as pin_text;
use super::{commands, service_import};
use pinfold_backup::restore::ListClaims;
use pinfold_base::advice::here;
use pinfold_base::log::plain;
use pinfold_base::text::counted;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::form::body_from;
use pinfold_client::output::Encoding;
use pinfold_client::progress::{Progress, Unit};
use pinfold_client::Query;
use pinfold_cluster::PlannedPin;
use pinfold_state::tree::transfer::end_of_pins;
use std::fs::File;
use std::io::{self, BufReader, Read, Seek as _, Write as _};

/// Bytes that are read at once.
const PIECE: usize = 64 << 10;
/// Standard input, as a file name.
const STDIN: &str = "-";

/// Runs `pin import`.
///
/// # Errors
/// [`Failure::Found`] when lines or entries were refused, after they were printed.
pub fn run(ctl: &mut Ctl<'_>, args: &commands::PinImport) -> Outcome {
    let (mut query, words) = (Query::default(), PinWords::from(args));
    words.put(&mut query)?;
    let has_options = query != Query::default();
    if ctl.own {
        words.keep_the_rest(&mut query);
    }
    if args.from_kubo.is_none()
        && [&args.kubo_repo, &args.into, &args.former_node].iter().any(|flag| flag.is_some())
    {
        return Err(Failure::Usage("--kubo-repo, --into and --former-node need --from-kubo".into()));
    }
    let name = match (&args.file, &args.from, &args.from_kubo) {
        (Some(name), None, None) => name.as_str(),
        (None, Some(url), None) => return service_import::run(ctl, &query, url, args),
        (None, None, Some(api)) => return super::kubo_import::run(ctl, api, args),
        _ => return Err(Failure::Usage("give either a FILE or --from URL or --from-kubo API".into())),
    };
    let failed = |e: io::Error| Failure::file(format!("reading {name}"), &e);
    let (source, total): (Box<dyn Read + Send>, u64) = match name {
        STDIN => (Box::new(io::stdin()), 0),
        path => {
            let file = File::open(path).map_err(failed)?;
            let meta = file.metadata().map_err(failed)?;
            if meta.is_dir() {
                return Err(failed(io::Error::from(io::ErrorKind::IsADirectory)));
            }
            if meta.is_file() && !args.dry_run {
                return send_file(ctl, query, file, path, (has_options, args.public));
            }
            (Box::new(file), meta.len())
        }
    };
    send(ctl, &query, ListUpload { source, name, total }, args.dry_run)
}

/// Sends the pins in a file, and then its file tree. A list without one may have names with versions, which
/// become files unless options have made other pins of them.
fn send_file(
    ctl: &mut Ctl<'_>,
    mut query: Query,
    mut file: File,
    name: &str,
    (has_options, is_public): (bool, bool),
) -> Outcome {
    let failed = |e: io::Error| Failure::file(format!("reading {name}"), &e);
    let end = end_of_pins(BufReader::new(&file)).map_err(failed)?;
    let total = end.unwrap_or(file.metadata().map_err(failed)?.len());
    file.rewind().map_err(failed)?;
    let pins = file.try_clone().map_err(failed)?.take(end.unwrap_or(u64::MAX));
    let claims = if end.is_some() { ListClaims::begin(ctl.client, &file)? } else { None };
    let mut tree_query = Query::default();
    tree_query.switch("public", is_public && claims.is_some());
    for query in [&mut query, &mut tree_query] {
        query.option("restore", claims.as_ref().map(|claims| claims.restore));
    }
    let source: Box<dyn Read + Send> = match claims {
        Some(claims) => Box::new(claims.marking(pins)),
        None => Box::new(pins),
    };
    let pinned = send(ctl, &query, ListUpload { source, name, total }, false);
    if !matches!(pinned, Ok(()) | Err(Failure::Found)) {
        return pinned;
    }
    if end.is_some() {
        print_tree(&send_tree(ctl, &tree_query.on("/tree"), file, name)?, pinned.is_err())?;
    } else if !has_options && has_versions(&mut file).map_err(failed)? {
        match send_tree(ctl, "/tree?convert=true&versions=true", file, name) {
            Ok(done) => writeln!(io::stderr(), "files and folders: {} made from versions", done["restored"])?,
            // Not fatal: the pins themselves were imported.
            Err(Failure::Api(refusal)) => {
                writeln!(io::stderr(), "versions did not become files: {}", plain(&refusal.message))?
            }
            Err(failure) => return Err(failure),
        }
    }
    pinned
}

/// # Errors
/// [`Failure::Found`] if an entry has not come back.
fn print_tree(done: &serde_json::Value, has_rejected_lines: bool) -> Outcome {
    let (restored, skipped) = (&done["restored"], &done["skipped"]);
    writeln!(io::stderr(), "files and folders: {restored} restored, {skipped} failed")?;
    if let Some(released) = done["released"].as_u64().filter(|released| *released > 0) {
        writeln!(
            io::stderr(),
            "{} not kept: those folders have expired, or have changed here so that their files have other pins",
            counted(released, "folder pin")
        )?;
    }
    let failures = done["failures"].as_array().map_or(&[][..], Vec::as_slice);
    for failure in failures {
        let [path, why] = ["path", "detail"].map(|field| plain(failure[field].as_str().unwrap_or_default()));
        writeln!(io::stderr(), "not restored: {path}: {why}")?;
    }
    if done["unfinished"] == true {
        writeln!(io::stderr(), "{}", here("their content is kept for a week: import the list again by then, or give it up with `pinfold restore --discard`"))?;
        if has_rejected_lines {
            writeln!(io::stderr(), "that may not hold for the rejected lines, whose content a garbage collection can delete: import them before that")?;
        }
    }
    if *skipped == 0 {
        Ok(())
    } else {
        Err(Failure::Found)
    }
}

fn send_tree(ctl: &Ctl<'_>, path: &str, mut file: File, name: &str) -> Outcome<serde_json::Value> {
    file.rewind().map_err(|e| Failure::file(format!("reading {name}"), &e))?;
    let upload = body_from(Box::new(file), name, Progress::none().counter())?;
    let answer = ctl.client.upload(path, upload)?.read_whole(PIECE as u64)?;
    serde_json::from_slice(&answer)
        .map_err(|e| Failure::Transport(format!("unexpected answer to POST /tree: {e}")))
}

/// Whether a list has the field that marks an older version of a name.
fn has_versions(file: &mut File) -> io::Result<bool> {
    const FIELD: &[u8] = b"\"replaced\":";
    file.rewind()?;
    let mut window = Vec::new();
    while Read::take(&*file, PIECE as u64).read_to_end(&mut window)? > 0 {
        if memchr::memmem::find(&window, FIELD).is_some() {
            return Ok(true);
        }
        window.drain(..window.len().saturating_sub(FIELD.len()));
    }
    Ok(false)
}

/// A list of pins to upload.
pub(super) struct ListUpload<'a> {
    pub source: Box<dyn Read + Send>,
    /// What messages call it.
    pub name: &'a str,
    /// The size in bytes; 0 if unknown.
    pub total: u64,
}

/// Sends a list and prints the result, or the plan of a dry run.
pub(super) fn send(ctl: &mut Ctl<'_>, query: &Query, list: ListUpload<'_>, dry_run: bool) -> Outcome {
    let (path, doing) = if dry_run { ("/pins/dry-run", "reading") } else { ("/pins", "importing") };
    let progress = Progress::start(doing, Unit::Bytes, list.total);
    let mut answer =
        ctl.client.upload(&query.on(path), body_from(list.source, list.name, progress.counter())?)?;
    let mut refused = None;
    while let Some(line) = answer.next_line()? {
        let odd = |e| Failure::Transport(format!("unexpected answer to POST {path}: {e}"));
        let item: PlannedPin = serde_json::from_slice(&line).map_err(odd)?;
        if let PlannedPin::Sum(sum) = &item {
            refused = Some(sum.refused);
        }
        progress.print(|| match (ctl.out.encoding, item) {
            (Encoding::Json, _) => ctl.out.json(&serde_json::from_slice(&line).map_err(odd)?),
            (Encoding::Text, PlannedPin::Pin(pin)) => ctl.out.text(&pin_text(&pin)),
            (Encoding::Text, PlannedPin::Sum(sum)) => {
                let note = if dry_run { "a dry run: nothing was pinned\n" } else { "" };
                ctl.out.text(&(sum.text() + note))
            }
        })?;
    }
    ctl.out.flush()?;
    match refused {
        Some(0) => Ok(()),
        Some(_) => Err(Failure::Found),
        None => Err(Failure::Transport(format!("the answer to POST {path} ended without a result"))),
    }
}

#[cfg(test)]
mod tests {

    use pinfold_cluster::{ImportSummary, RefusedLine};

    #[test]
    fn the_words_of_an_import() {
        let mut done =
            ImportSummary { lines: 9, added: 5, changed: 1, unchanged: 1, ..ImportSummary::default() };
        assert_eq!(done.text(), "5 added, 1 changed, 1 already there, 0 rejected\n");
        done.refused = 2;
        done.errors = vec![RefusedLine { line: 3, error: "no\x1b[1m CID".into() }];
        assert_eq!(
            done.text(),
            "line 3: no\\u{1b}[1m CID\nand 1 more\n5 added, 1 changed, 1 already there, 2 rejected\n"
        );
    }
}
