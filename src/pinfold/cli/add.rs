//! `add`: files, folders and URLs to the cluster.
//!
//! Results are printed while the upload continues. The exit code is 0 only if the server confirms success at
//! the end: an error in the trailer counts even after many "added" lines.

use super::ctl::Ctl;
use super::files::{shown, tell_renamed, tree_path};
use super::pinning::PinWords;
use super::preflight::Preflight;
use super::upload::{self, UploadRules, UploadSource, UploadWarnings};
use super::wait::{self, WaitOptions};
use super::{commands, merge};
use hyper::Method;
use pinfold_base::advice::{here, quoted};
use pinfold_base::input::path::TreePath;
use pinfold_base::input::raw;
use pinfold_base::input::value::duration;
use pinfold_base::log::plain;
use pinfold_base::types::{AddedOutput, PinJson, RenamedPath, Shortfall, PUBLIC_KEY};
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::output::Encoding;
use pinfold_client::progress::{Progress, Unit};
use pinfold_client::Query;
use pinfold_tracker::TrackerStatus;
use serde_json::{json, Value};
use std::ffi::OsStr;
use std::io::Write;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// Maximum size of a `--no-stream` response.
const MAX_COLLECTED: u64 = 256 << 20;
/// What ipfs-cluster-ctl sends as the size of a shard; it shows in the pin.
const SHARD_SIZE: u64 = 100 << 20;

pub(super) const SKIP_HINT: &str = " (--skip-unreadable adds the rest)";

/// An upload as the command line describes it.
pub(super) struct AddRequest<'a> {
    pub(super) args: &'a commands::Add,
    pub(super) sources: Vec<UploadSource>,
    pub(super) rules: UploadRules,
    pub(super) query: Query,
    pub(super) notes: UploadWarnings,
}

impl AddRequest<'_> {
    pub(super) fn address(&self, is_streamed: bool) -> String {
        let mut query = self.query.clone();
        query.add("stream-channels", &is_streamed.to_string());
        query.on("/add")
    }
}

pub fn run(ctl: &mut Ctl<'_>, args: &commands::Add) -> Outcome {
    if args.quick && !args.merge {
        return Err(Failure::Usage("--quick needs --merge".into()));
    }
    let rules = UploadRules {
        folders: args.recursive || ctl.own,
        hidden: args.hidden,
        nocopy: args.nocopy,
        skip: args.skip_unreadable,
        follow: ctl.own,
        attributes: ctl.own,
        descend: true,
        dereference: args.dereference_symlinks,
    };
    let wait = ctl.waiting(true, args.wait, args.wait_limit, args.wait_timeout.as_deref());
    let waiting = WaitOptions { wait: wait.wait && !args.no_pin, ..wait };
    let limit = wait::timeout(&waiting)?;
    let allocations = ctl.boards(args.allocations.as_deref())?;
    let query = query(args, ctl.own, allocations.as_deref())?;
    let sources = args.paths.iter().map(|word| UploadSource::of(word, rules)).collect::<Outcome<Vec<_>>>()?;

    let request = AddRequest { args, sources, rules, query, notes: UploadWarnings::default() };
    let mut paths = Vec::new();
    let (root, uploaded, hidden) = match if args.merge { merge::run(ctl.client, &request)? } else { None } {
        Some(merged) => {
            let lines =
                merged.lines.inspect(|line| paths.extend(line.iter().flat_map(|line| line.path.clone())));
            (show_all(ctl, args, lines)?, merged.uploaded, merged.hidden)
        }
        None => {
            let preflight = Preflight::at(&request.sources, rules, if ctl.own { SKIP_HINT } else { "" })?;
            let hidden = report_preflight(&preflight);
            let root = send_all(ctl, &request, preflight, &mut paths)?;
            (root.clone(), root.cid, hidden)
        }
    };
    let AddedOutput { cid: last, path: merged, .. } = root;
    if args.quieter && ctl.out.encoding == Encoding::Text {
        if let Some(cid) = &last {
            ctl.out.text(&format!("{}\n", plain(cid)))?;
        }
    }
    ctl.out.flush()?;
    request.notes.take().iter().for_each(|note| print_note(note));
    if let Some(hidden) = hidden {
        print_note(&hidden);
    }
    if let Some(cid) = last.as_deref().filter(|_| args.merge) {
        warn_about_merge(ctl, args, cid, merged.as_deref());
    }
    // A merge uploads only what differs, but the rest may lack copies too.
    for path in paths.iter().filter(|_| waiting.wait && (args.merge || uploaded.is_none())) {
        wait::until_stored(ctl.client, &tree_path(path)?, args.merge, &waiting, limit)?;
    }
    let Some(cid) = uploaded.filter(|_| !args.no_pin && (waiting.wait || args.expire_in.is_some())) else {
        return Ok(());
    };
    let mut pin = match ctl.client.ask::<PinJson>(&Method::GET, &format!("/allocations/{cid}")) {
        Ok((pin, _)) => pin,
        // The files of a merged folder may have pins of their own by now.
        Err(Failure::Api(refusal)) if args.merge && refusal.code == 404 => return Ok(()),
        // Members and tokens for a folder see files, but no pins.
        Err(Failure::Api(refusal)) if waiting.wait && refusal.code == 403 => match merged {
            Some(path) => {
                return wait::until_stored(ctl.client, &tree_path(&path)?, args.merge, &waiting, limit)
            }
            None => return Err(Failure::Api(refusal)),
        },
        Err(failure) if waiting.wait => return Err(failure),
        // The upload has succeeded; the pin was only needed for the note about its expiry.
        Err(_) => return Ok(()),
    };
    if let Some(longer) = args.expire_in.as_deref().and_then(|asked| stays_longer(&pin, asked)) {
        print_note(&longer);
    }
    if waiting.wait {
        if args.merge {
            // Waits for the holders that answer, however few.
            pin.replication_factor_min = 0;
        }
        wait::until(ctl.client, &pin, TrackerStatus::Pinned, &waiting, limit)?;
    }
    Ok(())
}

/// Reports skipped files. Returns a note about hidden files, to be printed at the end.
pub(super) fn report_preflight(preflight: &Preflight) -> Option<String> {
    if !preflight.skipped.is_empty() {
        print_note(&format!("skipped:{}", preflight.named()));
    }
    preflight.hidden_left_out()
}

/// Uploads everything and prints the results. Returns the last one, and adds the places of the roots to `paths`.
fn send_all(
    ctl: &mut Ctl<'_>,
    request: &AddRequest<'_>,
    preflight: Preflight,
    paths: &mut Vec<String>,
) -> Outcome<AddedOutput> {
    let args = request.args;
    let progress = Progress::start("adding", Unit::Bytes, preflight.bytes);
    let upload = upload::start(
        request.sources.clone(),
        request.rules,
        preflight,
        request.notes.clone(),
        progress.counter(),
    )?;
    let mut answer = ctl.client.upload(&request.address(!request.args.no_stream), upload)?;
    if args.no_stream {
        let value: Value = serde_json::from_slice(&answer.read_whole(MAX_COLLECTED)?).map_err(odd)?;
        drop(progress);
        let items: Vec<AddedOutput> =
            serde_json::from_value::<Option<_>>(value.clone()).map_err(odd)?.unwrap_or_default();
        ctl.print(&value, "")?;
        items.iter().try_for_each(|item| show(ctl, args, item, None))?;
        paths.extend(items.iter().flat_map(|item| item.path.clone()));
        return Ok(items.into_iter().rfind(|item| item.cid.is_some()).unwrap_or_default());
    }
    let mut last = AddedOutput::default();
    while let Some(line) = answer.next_line()? {
        let value: Value = serde_json::from_slice(&line).map_err(odd)?;
        let item: AddedOutput = serde_json::from_value(value.clone()).map_err(odd)?;
        if item.cid.is_none() {
            continue;
        }
        progress.print(|| {
            show(ctl, args, &item, Some(&value))?;
            if answer.has_line() {
                Ok(())
            } else {
                ctl.out.flush()
            }
        })?;
        paths.extend(item.path.clone());
        last = item;
    }
    Ok(last)
}

/// Prints results that were put together here. Returns the last one.
fn show_all(
    ctl: &mut Ctl<'_>,
    args: &commands::Add,
    items: impl Iterator<Item = pinfold_base::Result<AddedOutput>>,
) -> Outcome<AddedOutput> {
    let is_json = ctl.out.encoding == Encoding::Json;
    let (is_array, mut kept) = (is_json && args.no_stream, Vec::new());
    for item in items {
        let item = item?;
        show(ctl, args, &item, (is_json && !is_array).then(|| json!(item)).as_ref())?;
        if !is_array {
            kept.clear();
        }
        kept.push(item);
    }
    if is_array {
        ctl.out.json(&json!(kept))?;
    }
    Ok(kept.pop().unwrap_or_default())
}

/// Warns if the uploaded CID differs from the merged folder's and so is not kept, and if a mark does not
/// cover that folder.
fn warn_about_merge(ctl: &Ctl<'_>, args: &commands::Add, cid: &str, path: Option<&str>) {
    let Some(Ok((folder, _))) = path.and_then(|path| TreePath::parse(path).ok()).map(|path| ctl.stat(&path))
    else {
        return;
    };
    if folder.info.cid != cid {
        if args.metadata.contains(&format!("{PUBLIC_KEY}=false")) {
            print_note("the private mark covers only the files that were sent; restrict the folder to keep all of it private");
        }
        if args.public && !folder.public {
            let path = quoted(Path::new(&folder.path));
            print_note(&here(format!("{path} is not public, because it has other files too; `pinfold public {path}` publishes all of it")));
        }
        print_note(&here(format!(
            "{cid} is only what was uploaded, and may be gone after the next garbage collection; `pinfold ls --cid {}` gives the \
             CID of the merged folder",
            quoted(Path::new(&folder.path))
        )));
    }
}

/// Prints a note to standard error.
pub(super) fn print_note(text: &str) {
    // A failed write must not fail the upload.
    let _ = writeln!(std::io::stderr(), "{}", text.split('\n').map(plain).collect::<Vec<_>>().join("\n"));
}

/// A note for content that was already pinned for longer than this upload requested.
fn stays_longer(pin: &PinJson, asked: &str) -> Option<String> {
    let wait = duration(asked).ok().filter(|wait| !wait.is_zero())?;
    let until = match pin.expire_at {
        never if never.is_zero() => "without end".to_owned(),
        // The time runs from the beginning of the upload, and the pin was made at its end.
        later if later > pin.timestamp.plus(wait) => format!("until {later}"),
        _ => return None,
    };
    let cid = plain(&pin.cid);
    Some(format!(
        "{cid} was already pinned and stays pinned {until}; to shorten that, run `pin add --expire-in {asked} {cid}`"
    ))
}

pub(super) fn odd(error: serde_json::Error) -> Failure {
    Failure::Transport(format!("unexpected answer to POST /add: {error}"))
}

/// Prints one result. In JSON, prints `value` unchanged.
fn show(ctl: &mut Ctl<'_>, args: &commands::Add, item: &AddedOutput, value: Option<&Value>) -> Outcome {
    if let Some(Shortfall { boards, wanted }) = item.shortfall {
        print_note(&here(format!(
            "warning: only {boards} of {wanted} boards could take \"{}\"; `pinfold overview` says why",
            item.name
        )));
    }
    if let Some(path) = item.path.as_ref().filter(|_| args.replace.is_none()) {
        let name = args
            .name
            .clone()
            .filter(|name| !name.is_empty())
            .or_else(|| default_name(args))
            .unwrap_or_else(|| item.name.clone());
        tell_renamed(
            &TreePath::parse(&name).unwrap_or_default(),
            &raw::shown(path),
            "see --replace and --merge",
        );
    }
    for RenamedPath { from, to } in &item.renamed {
        print_note(&format!("\"{}\" already exists, so this one is \"{}\"", shown(from), shown(to)));
    }
    if item.renamed.len() >= RenamedPath::MAX {
        print_note("other files may have been renamed too");
    }
    match (ctl.out.encoding, value) {
        (Encoding::Json, Some(value)) => ctl.out.json(value),
        (Encoding::Json, None) => Ok(()),
        (Encoding::Text, _) if args.quieter => Ok(()),
        (Encoding::Text, _) => {
            let cid = plain(item.cid.as_deref().unwrap_or_default());
            if args.quiet {
                ctl.out.text(&format!("{cid}\n"))
            } else {
                ctl.out.text(&format!("added {cid} {}\n", plain(&item.name)))
            }
        }
    }
}

/// Whether to wrap the paths in a folder. Several paths need one to share a name, unless `--into` adds them
/// individually.
pub(super) fn wraps(args: &commands::Add) -> bool {
    let is_loose = args.into.is_some() && args.name.is_none() && args.replace.is_none();
    args.wrap_with_directory || args.paths.len() > 1 && !is_loose
}

/// The default name of an upload, after its first file or folder. Multiple roots keep their own names.
pub(super) fn default_name(args: &commands::Add) -> Option<String> {
    let paths = &args.paths;
    let first = raw::bytes(paths.first().filter(|_| wraps(args) || paths.len() == 1)?);
    let path = Path::new(OsStr::from_bytes(&first));
    let name = match path.file_name() {
        Some(name) => name.to_owned(),
        // Paths such as `.` have no file name until they are resolved.
        None => std::fs::canonicalize(path).ok()?.file_name()?.to_owned(),
    };
    let name = raw::shown(&raw::text(name.as_bytes()));
    Some(match paths.len() - 1 {
        0 => name,
        more => format!("{name} and {more} more"),
    })
}

fn query(args: &commands::Add, own: bool, allocations: Option<&str>) -> Outcome<Query> {
    let wrap = wraps(args);
    let format = args.format.as_deref().unwrap_or("unixfs");
    if format == "car" && wrap {
        return Err(Failure::argument(
            "adding",
            "a CAR file cannot be wrapped in a folder; omit -w and add one file",
        ));
    }
    // `pinfold` leaves unspecified options to the IPFS node; `ipfs-cluster-ctl` always sends them.
    let (sends_hash, sends_version) = (!own || args.hash.is_some(), !own || args.cid_version.is_some());
    let hash = args.hash.as_deref().unwrap_or("sha2-256");
    let cid_version = args.cid_version.unwrap_or(u8::from(hash != "sha2-256"));
    let raw_leaves = args.raw_leaves || cid_version > 0 || args.nocopy;
    let mut query = Query::default();
    let words = PinWords { allocations, ..PinWords::from(args) };
    words.put(&mut query)?;
    query.add("shard-size", &SHARD_SIZE.to_string());
    query.add("format", format);
    if own && format == "car" {
        query.add("partial", "false");
    }
    query.option("layout", args.layout.as_deref());
    query.option("chunker", args.chunker.as_deref());
    if sends_hash {
        query.add("hash", hash);
    }
    if sends_hash || sends_version {
        query.add("cid-version", &cid_version.to_string());
    }
    if sends_hash || sends_version || raw_leaves {
        query.add("raw-leaves", if raw_leaves { "true" } else { "false" });
    }
    query.switch("hidden", args.hidden);
    query.switch("wrap-with-directory", wrap);
    query.switch("recursive", true);
    query.switch("local", args.local);
    query.switch("no-pin", args.no_pin);
    query.switch("nocopy", args.nocopy);
    if let Some(name) = &args.replace {
        if name.is_empty() || args.name.is_some() || args.expire_in.is_some() || args.no_pin {
            return Err(Failure::argument(
                "adding",
                "--replace needs an existing name, and cannot be combined with --name, --expire-in or --no-pin",
            ));
        }
        query.add("replace", name);
    }
    if own {
        query.option(
            "name-if-none",
            default_name(args).filter(|_| args.name.is_none() && args.replace.is_none()),
        );
        query.switch("tree", true);
        query.option("into", args.into.as_ref().map(|folder| format!("/{folder}")));
        query.switch("merge", args.merge);
        words.keep_the_rest(&mut query);
    }
    Ok(query)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_imply_one_another() {
        let text = |args: &commands::Add| query(args, false, None).expect("query").on("");
        let base = commands::Add { paths: vec!["a".into()], ..commands::Add::default() };
        assert!(text(&base).contains("cid-version=0&raw-leaves=false"));
        assert!(text(&commands::Add { hash: Some("sha3-512".into()), ..base.clone() })
            .contains("cid-version=1&raw-leaves=true"));
        assert!(text(&commands::Add { paths: vec!["a".into(), "b".into()], ..base.clone() })
            .contains("wrap-with-directory=true"));
        let car = commands::Add { format: Some("car".into()), wrap_with_directory: true, ..base };
        assert!(query(&car, false, None).is_err());
    }
}
