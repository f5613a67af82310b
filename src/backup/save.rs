//! Saves a snapshot of a running peer as one more numbered backup in a folder, or as a tar archive on
//! standard output, and reports on it.

use super::folder::{FolderBackup, LatestBackup, RotationReport};
use super::manifest::{to_json, BackupPart, ContentCoverage, Manifest};
use super::retention::Keep;
use super::snapshot::{FetchedSnapshot, WithSecrets};
use super::{files, snapshot, tell_left_out};
use crate::archives::lock::FolderLock;
use crate::archives::{self, CopySummary, TarTarget};
use crate::reports::{BackupReport, FolderReport};
use hyper::Method;
use pinfold_base::advice::here;
use pinfold_base::durable::make_folder;
use pinfold_base::error::Kind;
use pinfold_base::lookup;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::output::{pretty, Encoding, Output};
use pinfold_client::Client;
use pinfold_cluster::backup_jobs::MARKER_FILE;
use serde_json::json;
use std::io::{self, IsTerminal as _, Write};
use std::path::{Path, PathBuf};

/// The least number of backups that are kept, unless --keep says otherwise.
const KEEP: usize = 14;

/// The number of the backup in a stream.
const STREAM_NUMBER: u64 = 1;

/// Whether a folder is, or may be, that of a schedule.
pub fn is_scheduled(dir: &Path) -> bool {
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

pub struct SaveOptions {
    pub content: bool,
    pub secrets: WithSecrets,
    pub keep: Option<usize>,
    /// The percentage of older archives to verify.
    pub scrub: u8,
    pub take_over: bool,
    /// Whether a witness, which has nothing to save, is no error.
    pub skips_witness: bool,
}

pub fn into_folder(client: &Client, dir: &Path, options: &SaveOptions, encoding: Encoding) -> Outcome {
    let SaveOptions { secrets, scrub, .. } = *options;
    // Check that the peer answers before creating anything on disk, but take the snapshot only after any wait
    // for the lock.
    let _lock = match options.content {
        true => client.call(&Method::GET, "/version").and_then(|_| Ok(Some(FolderLock::exclusive(dir)?)))?,
        false => FolderLock::shared(dir),
    };
    let arriving = match snapshot::ask(client, secrets) {
        // The packages start a daily backup on every board.
        Err(Failure::Api(_)) if options.skips_witness && is_witness(client) => {
            return Ok(writeln!(io::stderr(), "this peer is a witness: the other boards back up the pins")?);
        }
        arriving => arriving?,
    };
    make_folder(dir)?;
    let fetched = match arriving.fetch(dir) {
        // Spool to the temporary folder instead: the snapshot is needed to decide which content can be freed.
        Err(Failure::Local(error)) if options.content && error.kind() == Kind::Full => {
            snapshot::ask(client, secrets)?.fetch(&std::env::temp_dir()).map_err(|_| error)?
        }
        fetched => fetched?,
    };
    let keep = options.keep.map_or_else(|| default_keep(client, dir), Keep::Exactly);
    let backup = FolderBackup::new(dir, &fetched, keep);
    if options.take_over {
        backup.take_over()?;
    }
    let saved = match options.content {
        true => backup.save_with_content(client, scrub).map(|(latest, copied)| (latest, Some(copied))),
        false => backup.save_list().map(|latest| (latest, None)).map_err(Failure::from),
    };
    let rotation = backup.finish();
    // On a full disk, the backups that stay are the way out.
    if encoding == Encoding::Text || saved.is_err() {
        rotation.tell()?;
    }
    rotation.conditions.iter().try_for_each(|condition| condition.tell(dir))?;
    let (latest, copied) = saved?;
    report(dir, latest, fetched.manifest.pins, copied, &rotation, encoding)
}

fn is_witness(client: &Client) -> bool {
    client.call(&Method::GET, "/id").is_ok_and(|id| id.is_some_and(|id| id["role"] == "witness"))
}

pub fn drop_one(dir: &Path, name: &str, encoding: Encoding) -> Outcome {
    let _lock = FolderLock::shared(dir);
    let list = files::drop_by_name(dir, name)?.display().to_string();
    writeln!(encoding.text_out(), "dropped {list}; the next backup with --content frees its space")?;
    encoding.print_json(&json!({ "dropped": [list] }))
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
        (Encoding::Json, _) => {
            let backup = BackupReport {
                list: list.display().to_string(),
                saved: not_saved.is_none(),
                reason: not_saved.map(str::to_owned),
                pins,
                secrets: secrets.clone(),
                content: &copied,
                left_out: left_out.clone(),
            };
            let [dropped, spared, others] =
                [&rotation.dropped[..], &rotation.spared, &rotation.others].map(shown);
            out.json(&json!(FolderReport { backup, dropped, spared, others, backups: &rotation.conditions }))?
        }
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
pub fn into_stream(client: &Client, with_content: bool, secrets: WithSecrets, encoding: Encoding) -> Outcome {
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
        let (list, pins) = (BackupPart::List.name(STREAM_NUMBER), manifest.pins);
        let report =
            BackupReport { list, saved: true, reason: None, pins, secrets, content: &copied, left_out };
        write!(io::stderr(), "{}", pretty(&json!(report)))?;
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
