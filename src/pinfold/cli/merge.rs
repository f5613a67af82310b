//! `add --merge` into existing folders: uploads only what differs, and reports the CIDs of everything. See
//! decision 46.

mod results;
mod scan;
mod spool;
mod stored;

use super::add::{self, AddRequest};
use super::preflight::Preflight;
use super::upload::{self, UploadRules, UploadSource};
use bstr::ByteSlice as _;
use hyper::Method;
use pinfold_api::query::Query;
use pinfold_api::rest::add::add_options;
use pinfold_base::error::Result;
use pinfold_base::input::login::composed;
use pinfold_base::input::path::TreePath;
use pinfold_base::input::raw;
use pinfold_base::lookup::hint;
use pinfold_base::sorting::SharedSort as _;
use pinfold_base::types::{AddedOutput, RenamedPath};
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::form::MultipartWriter;
use pinfold_client::progress::{Progress, Unit};
use pinfold_client::Client;
use pinfold_files::{ManifestEntry, ManifestHead};
use pinfold_ipfs::car;
use results::Results;
use scan::{LocalContent, LocalEntry, Scan};
use spool::Spool;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::io;
use stored::StoredEntries;

/// Entries of one `PATCH /manifest`, which fit its limit even with the longest paths.
const TOUCH_BATCH: usize = 500;

pub(super) struct MergeOutcome {
    pub(super) lines: Box<dyn Iterator<Item = Result<AddedOutput>>>,
    /// The CID of what was really sent for the last root.
    pub(super) uploaded: Option<String>,
    pub(super) hidden: Option<String>,
}

/// An existing folder that a root of the upload is merged into.
struct Destination {
    path: TreePath,
    head: ManifestHead,
}

/// By the root's name in the upload, which is empty for a wrapping folder.
type Destinations = BTreeMap<String, Destination>;

/// The board's result lines: for files by their index in the upload, and for roots in the order received.
#[derive(Default)]
struct UploadedLines {
    files: HashMap<usize, AddedOutput>,
    roots: Vec<AddedOutput>,
}

/// `None` if everything has to be sent: no such folder exists, or the board is too old.
pub(super) fn run(client: &Client, request: &AddRequest<'_>) -> Outcome<Option<MergeOutcome>> {
    let mut stored = StoredEntries::default();
    let destinations = read_manifests(client, request, &mut stored)?;
    let Some(first) = destinations.values().next() else { return Ok(None) };
    // With invalid options, fall back to a full upload so that the board reports the error.
    let options = Query::parse(&request.query.on("")[1..]).and_then(|query| add_options(&query));
    let Some(options) = options.ok().filter(|options| !options.pin.is_public()) else { return Ok(None) };
    let given = &options.import;
    // Without `--replace`, a file that is sent again would get a twin instead of another CID.
    let chooses_cids = request.args.replace.is_some()
        && (given.cid_version.is_some() || given.hash.is_some() || given.raw_leaves.is_some());
    let Ok(import) = options.import.or(first.head.import.clone()).settle() else {
        return Ok(None);
    };

    let progress = Progress::start("comparing", Unit::Bytes, 0);
    let (to_send, folders, renamed) = Default::default();
    let mut scan = Scan {
        rules: request.rules,
        import,
        is_quick: request.args.quick,
        chooses_cids,
        hashed: progress.counter(),
        stored,
        to_send,
        folders,
        renamed,
    };
    let mut roots = Vec::new();
    let preflight =
        Preflight::with(&request.sources, request.rules, add::SKIP_HINT, |preflight, path, name| {
            let content = scan.entry(preflight, path, &raw::text(name), 1)?;
            roots.extend(content.map(|content| LocalEntry { name: name.into(), content }));
            Ok(())
        })?;
    drop(progress);
    if add::wraps(request.args) {
        roots =
            vec![LocalEntry { name: "".into(), content: LocalContent::Folder(scan.folders.push(&roots)) }];
    }
    let hidden = add::report_preflight(&preflight);
    let mut uploaded = send(client, request, std::mem::take(&mut scan.to_send), preflight)?;

    let renamed = std::mem::take(&mut scan.renamed);
    let mut results = Results::new(scan, uploaded.files);
    let mut root_lines = Vec::new();
    for root in roots {
        let LocalContent::Folder(entries) = root.content else { continue };
        let name = raw::text(&root.name);
        let earlier_files = results.file_count;
        let whole = results.folder(root.name.as_bstr().to_string(), entries)?;
        let blocks = std::mem::take(&mut results.blocks);
        let position = uploaded.roots.iter().position(|line| line.name == whole.name);
        let mut line = position.map(|position| uploaded.roots.remove(position)).unwrap_or_default();
        if let Some(Destination { path, head }) = destinations.get(&name) {
            let mut to_touch = std::mem::take(&mut results.to_touch).into_records().peekable();
            while to_touch.peek().is_some() {
                let batch = to_touch.by_ref().take(TOUCH_BATCH).collect::<Result<Vec<_>>>()?;
                client.call_with(&Method::PATCH, &manifest_of(path), &serde_json::json!(batch))?;
            }
            // Whoever has just saved a part of an added folder must not lose it to an unpin.
            if head.added && head.cid != whole.cid && position.is_none() {
                post(
                    client,
                    &request.address(true),
                    &root.name,
                    "application/x-directory",
                    std::iter::empty(),
                )?;
            }
            // The options apply to the whole folder, however little of it was sent.
            let mut query = request.query.clone();
            query.option("cid", whole.cid.as_deref());
            query.option("folder-id", head.id.as_deref());
            query.option("uploaded", position.map(|_| "true"));
            query.add("files", &(results.file_count - earlier_files).to_string());
            client.call_with(&Method::PATCH, &query.on(&manifest_of(path)), &serde_json::json!([]))?;
            if head.cid != whole.cid
                && line.cid != whole.cid
                && store_folder_blocks(client, &whole, blocks).is_err()
            {
                add::print_note("the files are stored, but this board could not store the folder's CID; use its path instead");
            }
            line.path.get_or_insert_with(|| path.to_string());
        }
        let in_tree = |path: &str| Some(format!("{}/{}", line.path.as_ref()?, inside(&name, path)?));
        line.renamed.extend(
            renamed
                .iter()
                .filter_map(|twin| Some(RenamedPath { from: in_tree(&twin.from)?, to: in_tree(&twin.to)? })),
        );
        let sent = line.cid.take();
        root_lines.push((AddedOutput { name: whole.name, cid: whole.cid, size: whole.size, ..line }, sent));
    }
    // A board finishes folders by name, whatever the order of the arguments.
    root_lines.shared_sort_by(|a, b| a.0.name.cmp(&b.0.name));
    let last = root_lines.last().and_then(|(_, sent)| sent.clone());
    let roots = uploaded.roots.into_iter().chain(root_lines.into_iter().map(|(line, _)| line));
    let allocations = first.head.allocations.clone();
    let lines = results.into_lines().chain(roots.map(Ok)).map(move |line| {
        line.map(|line| {
            if line.allocations.is_empty() {
                AddedOutput { allocations: allocations.clone(), ..line }
            } else {
                line
            }
        })
    });
    Ok(Some(MergeOutcome { lines: Box::new(lines), uploaded: last, hidden }))
}

/// A path of the upload, relative to `root`.
fn inside<'p>(root: &str, path: &'p str) -> Option<&'p str> {
    if root.is_empty() {
        return Some(path);
    }
    path.strip_prefix(root)?.strip_prefix('/')
}

fn manifest_of(folder: &TreePath) -> String {
    format!("/manifest{}", folder.escaped())
}

/// The roots of an upload that are folders, if it can be sent in part.
fn folder_roots(request: &AddRequest<'_>) -> Vec<String> {
    let AddRequest { args, sources, .. } = request;
    let names: HashSet<_> =
        sources.iter().map(|source| composed(&raw::text(source.name())).into_owned()).collect();
    let is_plain =
        !args.public && !args.no_pin && args.expire_in.is_none() && args.format.as_deref() != Some("car");
    if !is_plain
        || names.len() < sources.len()
        || sources.iter().any(|source| matches!(source, UploadSource::Url(..)))
    {
        return Vec::new();
    }
    if add::wraps(args) {
        return vec![String::new()];
    }
    let folders =
        sources.iter().filter(|source| matches!(source, UploadSource::Path(path, _) if hint::is_dir(path)));
    folders.map(|source| raw::text(source.name())).collect()
}

fn read_manifests(
    client: &Client,
    request: &AddRequest<'_>,
    stored: &mut StoredEntries,
) -> Outcome<Destinations> {
    let args = request.args;
    let odd = |error| Failure::Transport(format!("unexpected answer to GET /manifest: {error}"));
    let mut destinations = Destinations::new();
    for root in folder_roots(request) {
        let name = args
            .replace
            .clone()
            .or_else(|| args.name.clone())
            .or_else(|| add::default_name(args))
            .unwrap_or(root.clone());
        let path = TreePath::parse(&format!("{}/{name}", args.into.as_deref().unwrap_or_default()));
        let Some(path) = path.ok().filter(|_| !name.split('/').any(str::is_empty)) else { continue };
        let mut answer = match client.open(&Method::GET, &manifest_of(&path)) {
            Err(Failure::Api(_)) => continue,
            answer => answer?,
        };
        let head = serde_json::from_slice(&answer.next_line()?.unwrap_or_default()).map_err(odd)?;
        while let Some(line) = answer.next_line()? {
            stored.insert(&root, serde_json::from_slice(&line).map_err(odd)?);
        }
        stored.insert(&root, ManifestEntry::default());
        destinations.insert(root, Destination { path, head });
    }
    Ok(destinations)
}

fn send(
    client: &Client,
    request: &AddRequest<'_>,
    sources: Vec<UploadSource>,
    preflight: Preflight,
) -> Outcome<UploadedLines> {
    let mut uploaded = UploadedLines::default();
    if sources.is_empty() {
        return Ok(uploaded);
    }
    // Names that are not UTF-8 can look alike in the answer, which has them in their order.
    let mut positions = HashMap::<String, Vec<usize>>::new();
    for (position, source) in sources.iter().enumerate().rev() {
        positions.entry(source.name().as_bstr().to_string()).or_default().push(position);
    }
    let progress = Progress::start("adding", Unit::Bytes, preflight.bytes);
    let rules = UploadRules { descend: false, ..request.rules };
    let body = upload::start(sources, rules, preflight, request.notes.clone(), progress.counter())?;
    let mut answer = client.upload(&request.address(true), body)?;
    while let Some(line) = answer.next_line()? {
        let line: AddedOutput = serde_json::from_slice(&line).map_err(add::odd)?;
        if line.path.is_some() {
            uploaded.roots.push(line);
        } else if let Some(position) = positions.get_mut(&line.name).and_then(Vec::pop) {
            uploaded.files.insert(position, line);
        }
    }
    Ok(uploaded)
}

/// Lets the printed CID resolve until the next garbage collection. Only admins can use CIDs.
fn store_folder_blocks(client: &Client, root: &AddedOutput, blocks: Spool<Vec<u8>>) -> Outcome {
    let roots = Vec::from_iter(root.cid.as_deref().and_then(|cid| cid.parse().ok()));
    let archive = [Ok(car::header(&roots))].into_iter().chain(blocks.into_records());
    // A refusal would break the connection in the middle of the archive.
    if matches!(client.call(&Method::GET, "/id"), Err(Failure::Api(_))) {
        return Ok(());
    }
    post(client, "/add?format=car&no-pin=true&local=true", b"folders", "application/octet-stream", archive)
}

/// Uploads a single part.
fn post(
    client: &Client,
    address: &str,
    name: &[u8],
    media: &'static str,
    mut content: impl Iterator<Item = Result<Vec<u8>>> + Send + 'static,
) -> Outcome {
    let ((mut form, body), name) = (MultipartWriter::start(Progress::none().counter())?, name.to_vec());
    let write = move || {
        let written = form
            .part(&name, media, None)
            .and_then(|()| content.try_for_each(|piece| form.write(&piece.map_err(io::Error::other)?)));
        form.end(written);
    };
    std::thread::Builder::new()
        .spawn(write)
        .map_err(|error| Failure::argument("adding", format!("no thread: {error}")))?;
    let mut answer = client.upload(address, body)?;
    while answer.next_piece()?.is_some() {}
    Ok(())
}
