//! `backup`: a snapshot of a running peer as one more numbered backup in a folder, or as a tar archive on
//! standard output.
//!
//! | file | contents |
//! |---|---|
//! | `manifest`, `cid_set` | the files of one backup |
//! | `files` | which backups a folder has; removing one |
//! | `audit`, `marks` | which of them are damaged; remembering that |
//! | `snapshot` | fetching them from the peer |
//! | `folder`, `space` | storing them in a folder; the space that is left free there |
//! | `retention`, `inventory` | which backups go; whose backups a folder has |
//! | `list`, `pack` | the pin list; archives with many pins |
//! | `records` | the files in the list |
//! | `source`, `checked` | reading an archive past bad sectors, and past damaged blocks |
//! | `damage` | which pins and files that affects |
//! | `reading` | reading a backup, for `restore` too |
//! | `verify` | `--verify` |
//!
//! The content is copied by `archives`. A backup must never rotate good ones out needlessly, so an unchanged
//! snapshot is not saved again. Nor is a snapshot without pins if others exist: it more likely comes from a
//! board that lost its data than from a deliberately emptied list. A backup stops before it fills the disk.

pub(super) mod audit;
pub(super) mod checked;
pub(super) mod cid_set;
pub(super) mod damage;
pub(super) mod files;
pub(super) mod folder;
pub(crate) mod inventory;
pub(super) mod list;
pub(crate) mod manifest;
pub(crate) mod marks;
pub(super) mod pack;
pub(super) mod reading;
pub(super) mod records;
pub(super) mod retention;
pub(super) mod snapshot;
pub(super) mod source;
pub(super) mod space;
mod verify;

use super::archives::lock::FolderLock;
use super::archives::{self, CopySummary, TarTarget};
use super::commands::{self, Parsed};
use super::service;
use folder::{FolderBackup, LatestBackup, RotationReport};
use hyper::Method;
use manifest::{to_json, BackupPart, ContentCoverage, Manifest};
use pinfold_base::advice::here;
use pinfold_base::durable::{folder_of, make_folder};
use pinfold_base::error::Kind;
use pinfold_base::log::plain;
use pinfold_base::lookup;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::output::{pretty, Encoding, Output};
use pinfold_client::Client;
use pinfold_cluster::backup::LeftOut;
use pinfold_cluster::backup_jobs::MARKER_FILE;
use pinfold_config::{PeerFolder, ProgramName};
use retention::Keep;
use serde_json::json;
use snapshot::{FetchedSnapshot, WithSecrets};
use std::io::{self, IsTerminal as _, Write};
use std::path::{Path, PathBuf};

/// The least number of backups that are kept, unless --keep says otherwise.
const KEEP: usize = 14;
/// Standard output or input, as a folder's name.
pub(super) const STANDARD_STREAM: &str = "-";
/// The number of the backup in a stream.
const STREAM_NUMBER: u64 = 1;
/// The default location within the peer's folder. The exports made at shutdown are numbered separately.
const DEFAULT_FOLDER: &str = "backups/daily";

/// If root backs up into a service's folder, runs the command as that folder's owner. Otherwise returns
/// `None`.
pub fn on_behalf(config: Option<&str>, command: &Parsed, encoding: Encoding) -> Option<Outcome> {
    match command {
        Parsed::Backup(commands::Backup { folder: None, .. }) => {
            let folder = PeerFolder::find(config.map(Path::new), ProgramName::Pinfold).ok()?;
            service::on_behalf(&folder, command, encoding)
        }
        _ => None,
    }
}

fn is_witness(client: &Client) -> bool {
    client.call(&Method::GET, "/id").is_ok_and(|id| id.is_some_and(|id| id["role"] == "witness"))
}

/// Whether a folder is, or may be, that of a schedule.
fn is_scheduled(dir: &Path) -> bool {
    lookup::is_taken(&dir.join(MARKER_FILE)) != Ok(false)
}

/// Without `--keep`, a run in the schedule's folder keeps as many as the schedule does.
fn default_keep(client: &Client, dir: &Path) -> Keep {
    let scheduled = || {
        is_scheduled(dir).then_some(())?;
        usize::try_from(client.call(&Method::GET, "/backups/schedule").ok()??["keep"].as_u64()?).ok()
    };
    Keep::AtLeast(scheduled().map_or(KEEP, |scheduled| scheduled.max(KEEP)))
}

fn drop_one(dir: &Path, name: &str, encoding: Encoding) -> Outcome {
    let _lock = FolderLock::shared(dir);
    let list = files::drop_by_name(dir, name)?.display().to_string();
    writeln!(encoding.text_out(), "dropped {list}; the next backup with --content frees its space")?;
    encoding.print_json(&json!({ "dropped": [list] }))
}

/// Runs `backup`.
///
/// # Errors
/// The API does not answer, or the folder cannot be written; older backups then stay as they are.
/// [`Failure::Found`] when no board can supply some of the content.
pub fn run(client: &Client, config: Option<&str>, args: &commands::Backup, encoding: Encoding) -> Outcome {
    let outcome = perform(client, config, args, encoding);
    let named = args.folder.as_deref().filter(|_| pinfold_client::job::reader().is_none()).map(Path::new);
    if named
        .is_some_and(|path| is_scheduled(BackupPart::number_of_list(path).map_or(path, |_| folder_of(path))))
    {
        // A check needs no peer, and the schedule's next run records the findings anyway.
        let _ = client.call(&Method::POST, "/backups/findings");
    }
    outcome
}

fn perform(client: &Client, config: Option<&str>, args: &commands::Backup, encoding: Encoding) -> Outcome {
    let wrong = |why: &str| Err(Failure::argument("parsing flags", why));
    let is_stream = args.folder.as_deref() == Some(STANDARD_STREAM);
    let secrets = match (args.secrets, args.no_secrets) {
        (true, true) => return wrong("--secrets and --no-secrets contradict each other: use one"),
        (true, false) => WithSecrets::Required,
        (false, false) if !is_stream => WithSecrets::IfAllowed,
        (false, _) => WithSecrets::No,
    };
    if args.keep == Some(0) {
        return wrong("--keep 0 would keep no backups: use at least 1");
    }
    let Some(scrub) = u8::try_from(args.scrub.unwrap_or(0)).ok().filter(|percent| *percent <= 100) else {
        return wrong("--scrub is a percentage: use a number from 0 to 100");
    };
    if args.scrub.is_some() && (!args.content || is_stream || args.verify) {
        return wrong(
            "--scrub is part of a backup into a folder: use it with --content FOLDER, and without --verify",
        );
    }
    let saves = args.content || args.keep.is_some() || args.take_over;
    if args.drop.is_some() && (saves || args.verify || is_stream) {
        return wrong("--drop only removes a backup from a folder: use it without other options");
    }
    if args.take_over && (args.verify || is_stream) {
        return wrong(
            "--take-over is part of a backup into a folder: use it with FOLDER, and without --verify",
        );
    }
    let dir = match &args.folder {
        Some(folder) => PathBuf::from(folder),
        None if args.content => return wrong(
            "--content saves the files themselves: name a FOLDER on another disk, or - for standard output",
        ),
        None => PeerFolder::find(config.map(Path::new), ProgramName::Pinfold)?.path().join(DEFAULT_FOLDER),
    };
    if let Some(name) = &args.drop {
        return drop_one(&dir, name, encoding);
    }
    if args.verify {
        return verify::run(&dir.to_string_lossy(), &mut Output::stdout(encoding));
    }
    if is_stream {
        return into_stream(client, args.content, secrets, encoding);
    }
    // Check that the peer answers before creating anything on disk, but take the snapshot only after any wait
    // for the lock.
    let _lock = match args.content {
        true => client.call(&Method::GET, "/version").and_then(|_| Ok(Some(FolderLock::exclusive(&dir)?)))?,
        false => FolderLock::shared(&dir),
    };
    let arriving = match snapshot::ask(client, secrets) {
        // The packages start a daily backup on every board.
        Err(Failure::Api(_)) if args.folder.is_none() && is_witness(client) => {
            return Ok(writeln!(io::stderr(), "this peer is a witness: the other boards back up the pins")?);
        }
        arriving => arriving?,
    };
    make_folder(&dir)?;
    let fetched = match arriving.fetch(&dir) {
        // Spool to the temporary folder instead: the snapshot is needed to decide which content can be freed.
        Err(Failure::Local(error)) if args.content && error.kind() == Kind::Full => {
            snapshot::ask(client, secrets)?.fetch(&std::env::temp_dir()).map_err(|_| error)?
        }
        fetched => fetched?,
    };
    let keep = args.keep.map_or_else(|| default_keep(client, &dir), Keep::Exactly);
    let backup = FolderBackup::new(&dir, &fetched, keep);
    if args.take_over {
        backup.take_over()?;
    }
    let saved = match args.content {
        true => backup.save_with_content(client, scrub).map(|(latest, copied)| (latest, Some(copied))),
        false => backup.save_list().map(|latest| (latest, None)).map_err(Failure::from),
    };
    let rotation = backup.finish();
    // On a full disk, the backups that stay are the way out.
    if encoding == Encoding::Text || saved.is_err() {
        rotation.tell()?;
    }
    rotation.conditions.iter().try_for_each(|condition| condition.tell(&dir))?;
    let (latest, copied) = saved?;
    report(&dir, latest, fetched.manifest.pins, copied, &rotation, encoding)
}

/// Says what a folder holds. `pins` are those of the snapshot that was fetched.
fn report(
    dir: &Path,
    latest: LatestBackup,
    pins: u64,
    copied: Option<CopySummary>,
    rotation: &RotationReport,
    encoding: Encoding,
) -> Outcome {
    let shown = |lists: &[PathBuf]| Vec::from_iter(lists.iter().map(|list| list.display().to_string()));
    let LatestBackup { number, manifest, not_saved } = latest;
    let mut out = Output::stdout(encoding);
    let list = dir.join(BackupPart::List.name(number));
    if encoding == Encoding::Text {
        out.text(&match not_saved {
            None => format!("saved {pins} pins to {}\n", list.display()),
            Some(why) => format!("{} remains the newest backup: {why}\n", list.display()),
        })?;
    }
    let has_secrets =
        manifest.as_ref().is_some_and(|manifest| manifest.sha256.contains_key(&BackupPart::Secrets));
    let secrets = has_secrets.then(|| dir.join(BackupPart::Secrets.name(number)).display().to_string());
    let left_out = manifest.as_ref().map(Manifest::left_out).unwrap_or_default();
    match (encoding, &copied) {
        (Encoding::Json, _) => out.json(&json!({
            "list": list.display().to_string(),
            "saved": not_saved.is_none(),
            "reason": not_saved,
            "pins": pins,
            "secrets": secrets,
            "content": copied,
            "left_out": left_out,
            "dropped": shown(&rotation.dropped),
            "spared": shown(&rotation.spared),
            "others": shown(&rotation.others),
            "backups": rotation.conditions,
        }))?,
        (Encoding::Text, Some(copied)) => {
            out.text(&copied.text(&dir.join(archives::FOLDER).display().to_string()))?
        }
        (Encoding::Text, None) => {}
    }
    out.flush()?;
    if encoding == Encoding::Text {
        secrets.as_deref().map(tell_secrets).transpose()?;
        tell_left_out(&left_out)?;
    }
    if rotation.conditions.iter().any(|backup| backup.number == number && backup.is_damaged()) {
        return Err(Failure::Found);
    }
    outcome(copied.as_ref())
}

/// The list comes before the archives, so that a restore can pin each as it arrives. The manifest comes first
/// and, with content, again at the end: a stream that was cut off says that it is unfinished.
fn into_stream(client: &Client, with_content: bool, secrets: WithSecrets, encoding: Encoding) -> Outcome {
    if io::stdout().is_terminal() {
        let why = "standard output is a terminal: redirect it to a file or program, as in `pinfold backup --content \
            - | ssh nas 'cat >pins.tar'`";
        return Err(Failure::argument("writing the backup", here(why)));
    }
    let FetchedSnapshot { mut manifest, files, .. } =
        snapshot::ask(client, secrets)?.fetch(&std::env::temp_dir())?;
    manifest.streamed = true;
    manifest.content = if with_content { ContentCoverage::Unfinished } else { ContentCoverage::None };
    let mut tar = TarTarget::on_stdout();
    tar.append_bytes(&BackupPart::Manifest.name(STREAM_NUMBER), &to_json(&manifest)?)?;
    for (part, mut file) in &files {
        let length = file.metadata()?.len();
        tar.append(&part.name(STREAM_NUMBER), &mut file, length)?;
    }
    let list = files.get(&BackupPart::List).filter(|_| with_content);
    let copied = list.map(|list| archives::into_stream(client, list, &mut tar)).transpose()?;
    if let Some(copied) = &copied {
        manifest.content = ContentCoverage::Saved;
        manifest.unavailable = copied.unavailable;
        manifest.never_fetched = copied.never_fetched.clone();
        tar.append_bytes(&BackupPart::Manifest.name(STREAM_NUMBER), &to_json(&manifest)?)?;
    }
    tar.finish()?;
    let secrets = files.contains_key(&BackupPart::Secrets).then(|| BackupPart::Secrets.name(STREAM_NUMBER));
    let left_out = manifest.left_out();
    if encoding == Encoding::Json {
        let report = json!({
            "list": BackupPart::List.name(STREAM_NUMBER),
            "saved": true,
            "reason": null,
            "pins": manifest.pins,
            "secrets": secrets,
            "content": copied,
            "left_out": left_out,
        });
        write!(io::stderr(), "{}", pretty(&report))?;
    } else {
        copied.as_ref().map(|copied| write!(io::stderr(), "{}", copied.text("the archive"))).transpose()?;
        secrets.as_deref().map(tell_secrets).transpose()?;
        tell_left_out(&left_out)?;
    }
    outcome(copied.as_ref())
}

fn outcome(copied: Option<&CopySummary>) -> Outcome {
    copied.is_none_or(|copied| copied.unavailable == 0).then_some(()).ok_or(Failure::Found)
}

fn tell_secrets(file: &str) -> io::Result<()> {
    writeln!(io::stderr(), "{file} (mode 0600) has the cluster's keys and password hashes: keep it private")
}

pub(super) fn tell_left_out(left_out: &[LeftOut]) -> io::Result<()> {
    left_out.iter().try_for_each(|left_out| writeln!(io::stderr(), "left out: {}", plain(&left_out.text)))
}
