//! `backup`: a snapshot of a running peer as one more numbered backup in a folder, or as a tar archive on standard output.
//!
//! | file | contents |
//! |---|---|
//! | `manifest` | the files of one backup |
//! | `snapshot` | fetching them from the peer |
//! | `list`, `pack` | the pin list; archives with many pins |
//! | `records` | the files in the list |
//! | `source`, `checked` | reading an archive past bad sectors, and past damaged blocks |
//! | `damage` | which pins and files that affects |
//! | `reading` | reading a backup, for `restore` too |
//! | `verify` | `--verify` |
//!
//! The content is copied by `archives`. It must never push good backups out. A snapshot like the newest makes no new one; one
//! without pins makes none where there are others, because it is more likely a board that lost its data than a list that somebody
//! emptied; and what would fill the disk is given up before it does.

pub(super) mod checked;
pub(super) mod damage;
pub(super) mod list;
pub(crate) mod manifest;
pub(super) mod pack;
pub(super) mod reading;
pub(super) mod records;
mod snapshot;
pub(super) mod source;
mod verify;

use super::archives::{self, CopySummary, TarTarget};
use super::client::Client;
use super::commands::{self, Parsed};
use super::failure::{Failure, Outcome};
use super::output::{pretty, Encoding, Output};
use super::service;
use super::text::plain;
use hyper::Method;
use manifest::{read_json, sha256, to_json, BackupPart, ContentCoverage, Manifest};
use pinfold_base::advice::here;
use pinfold_base::durable::{write_private, write_private_with};
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_cluster::backup::{LeftOut, SavedSecrets};
use pinfold_config::{PeerFolder, ProgramName};
use pinfold_state::transfer::BackupRotation;
use serde_json::json;
use snapshot::{FetchedSnapshot, WithSecrets};
use std::fs::{self, File};
use std::io::{self, IsTerminal as _, Write};
use std::path::{Path, PathBuf};

/// Backups that are kept, unless --keep says otherwise.
const KEEP: usize = 14;
/// Standard output or input, as a folder's name.
const STANDARD_STREAM: &str = "-";
/// The number of the backup in a stream.
const ONLY: u64 = 1;
/// Where they are, in the folder of the peer: beside those of clean stops, which have numbers of their own.
const PLACE: &str = "backups/daily";
/// Free space that a backup leaves: twice of what the peer itself needs in order to take new pins.
const RESERVE: u64 = 128 << 20;
/// On a small file system the reserve is this part of it at most.
const LARGEST_PART: u64 = 10;
/// After so many bytes the free space is measured again.
const MEASURE: u64 = 1 << 20;

/// Writes into the folder of a service as its owner, when root asks for it; `None` when that is not so.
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

/// Runs `backup`.
///
/// # Errors
/// The API does not answer, or the folder cannot be written; older backups then stay as they are. [`Failure::Found`] when no
/// board gives some of the content.
pub fn run(client: &Client, config: Option<&str>, args: &commands::Backup, encoding: Encoding) -> Outcome {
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
    let dir = match &args.folder {
        Some(folder) => PathBuf::from(folder),
        None if args.content => return wrong(
            "--content saves the files themselves: name a FOLDER on another disk, or - for standard output",
        ),
        None => PeerFolder::find(config.map(Path::new), ProgramName::Pinfold)?.path().join(PLACE),
    };
    if args.verify {
        return verify::run(&dir.to_string_lossy(), &mut Output::stdout(encoding));
    }
    if is_stream {
        return into_stream(client, args.content, secrets, encoding);
    }
    // Asked before anything is made on disk.
    let arriving = match snapshot::ask(client, secrets) {
        // The packages start a daily backup on every board.
        Err(Failure::Api(_)) if args.folder.is_none() && is_witness(client) => {
            return Ok(writeln!(io::stderr(), "this peer is a witness: the other boards back up the pins")?);
        }
        arriving => arriving?,
    };
    let rotation = BackupRotation::of(&dir)?;
    let fetched = arriving.fetch(&dir)?;
    into_folder(client, &dir, store(rotation, &dir, fetched, args)?, args.content, encoding)
}

/// The newest backup of a folder.
struct LatestBackup {
    number: u64,
    /// `None` if an earlier release wrote it.
    manifest: Option<Manifest>,
    /// Of the snapshot that was fetched.
    pins: u64,
    /// Why that was not stored.
    not_saved: Option<&'static str>,
}

fn store(
    rotation: BackupRotation,
    dir: &Path,
    fetched: FetchedSnapshot,
    args: &commands::Backup,
) -> Result<LatestBackup> {
    let pins = fetched.manifest.pins;
    let newest = rotation.newest().and_then(|list| BackupRotation::number_of(list.file_name()?.to_str()?));
    if let Some(number) = newest {
        let open = |part: BackupPart| File::open(dir.join(part.name(number))).ok();
        let manifest = open(BackupPart::Manifest).and_then(|file| Manifest::read(&file).ok());
        let has_pins =
            open(BackupPart::List).and_then(|list| list.metadata().ok()).is_none_or(|list| list.len() > 0);
        if pins == 0 && has_pins {
            let why = "the peer has no pins, and an empty backup does not replace existing ones";
            return Ok(LatestBackup { number, manifest, pins, not_saved: Some(why) });
        }
        if manifest.as_ref().is_some_and(|old| is_unchanged(&fetched, old, open)) {
            return Ok(LatestBackup {
                number,
                manifest,
                pins,
                not_saved: Some("nothing has changed since then"),
            });
        }
    }
    let number = newest.map_or(1, |newest| newest.saturating_add(1));
    let FetchedSnapshot { mut manifest, mut files, .. } = fetched;
    manifest.content = if args.content { ContentCoverage::Unfinished } else { ContentCoverage::None };
    let mut room = DiskReserve::on(dir);
    let mut copy = |mut file: File, out: &mut dyn Write| {
        let writing = || format!("writing a backup to {}", dir.display());
        room.take(usize::try_from(file.metadata().context(writing())?.len()).unwrap_or(usize::MAX))?;
        io::copy(&mut file, out).map(drop).context(writing())
    };
    // What an interrupted backup left under this number must not become part of this one.
    remove_strays(dir)?;
    let added = rotation.add(args.keep.unwrap_or(KEEP), |out| {
        files.remove(&BackupPart::List).map_or(Ok(()), |list| copy(list, out))?;
        for (part, file) in files {
            write_private_with(&dir.join(part.name(number)), |out| copy(file, out))?;
        }
        write_private(&dir.join(BackupPart::Manifest.name(number)), &to_json(&manifest)?)
    });
    added.and(remove_strays(dir))?;
    Ok(LatestBackup { number, manifest: Some(manifest), pins, not_saved: None })
}

/// Whether an older backup is intact, and holds just what was fetched.
fn is_unchanged(new: &FetchedSnapshot, old: &Manifest, open: impl Fn(BackupPart) -> Option<File>) -> bool {
    let is_intact = |(part, sum): (&BackupPart, &String)| {
        open(*part).is_some_and(|file| sha256(&file).is_ok_and(|is| is == *sum))
    };
    let has_same_secrets = match (&new.secrets, open(BackupPart::Secrets)) {
        (Some(new), Some(file)) => read_json::<SavedSecrets>(&file).is_ok_and(|old| old.is_like(new)),
        (new, file) => new.is_none() && file.is_none(),
    };
    let new = &new.manifest;
    has_same_secrets
        && [BackupPart::List, BackupPart::Entries]
            .iter()
            .all(|part| new.sha256.get(part) == old.sha256.get(part))
        && new.snapshot.cluster == old.snapshot.cluster
        && new.snapshot.sharing == old.snapshot.sharing
        && new.snapshot.left_out == old.snapshot.left_out
        && old.sha256.iter().all(is_intact)
}

/// Removes the files of backups whose list is gone.
fn remove_strays(dir: &Path) -> Result<()> {
    for name in archives::names_in(dir)? {
        if BackupPart::of(&name).is_some_and(|(part, number)| {
            part != BackupPart::List && !dir.join(BackupPart::List.name(number)).exists()
        }) {
            let path = dir.join(name);
            fs::remove_file(&path).context(format!("removing {}", path.display()))?;
        }
    }
    Ok(())
}

/// Copies the content of the newest backup if that is wanted, and says what the folder holds.
fn into_folder(
    client: &Client,
    dir: &Path,
    stored: LatestBackup,
    with_content: bool,
    encoding: Encoding,
) -> Outcome {
    let LatestBackup { number, mut manifest, pins, not_saved } = stored;
    let mut out = Output::stdout(encoding);
    let list = dir.join(BackupPart::List.name(number));
    if encoding == Encoding::Text {
        out.text(&match not_saved {
            None => format!("saved {pins} pins to {}\n", list.display()),
            Some(why) => format!("{} remains the newest backup: {why}\n", list.display()),
        })?;
        out.flush()?;
    }
    let copied = with_content.then(|| archives::into_folder(client, dir, &list)).transpose()?;
    if let Some((manifest, copied)) = manifest.as_mut().zip(copied.as_ref()) {
        if (manifest.content, manifest.unavailable) != (ContentCoverage::Saved, copied.unavailable) {
            manifest.content = ContentCoverage::Saved;
            manifest.unavailable = copied.unavailable;
            write_private(&dir.join(BackupPart::Manifest.name(number)), &to_json(manifest)?)?;
        }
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
    outcome(copied.as_ref())
}

/// The list comes before the archives, so that a restore can pin each as it arrives. The manifest comes first and, with content,
/// again at the end: a stream that was cut off says that it is unfinished.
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
    tar.append_bytes(&BackupPart::Manifest.name(ONLY), &to_json(&manifest)?)?;
    for (part, mut file) in &files {
        let length = file.metadata()?.len();
        tar.append(&part.name(ONLY), &mut file, length)?;
    }
    let list = files.get(&BackupPart::List).filter(|_| with_content);
    let copied = list.map(|list| archives::into_stream(client, list, &mut tar)).transpose()?;
    if let Some(copied) = &copied {
        manifest.content = ContentCoverage::Saved;
        manifest.unavailable = copied.unavailable;
        tar.append_bytes(&BackupPart::Manifest.name(ONLY), &to_json(&manifest)?)?;
    }
    tar.finish()?;
    let secrets = files.contains_key(&BackupPart::Secrets).then(|| BackupPart::Secrets.name(ONLY));
    let left_out = manifest.left_out();
    if encoding == Encoding::Json {
        let report = json!({
            "list": BackupPart::List.name(ONLY),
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

/// The room on the disk that a backup leaves to others.
pub(super) struct DiskReserve<'a> {
    dir: &'a Path,
    unmeasured: u64,
}

impl DiskReserve<'_> {
    pub(super) fn on(dir: &Path) -> DiskReserve<'_> {
        DiskReserve { dir, unmeasured: MEASURE }
    }

    /// Refuses to go on with so many bytes more when the disk would be full soon.
    pub(super) fn take(&mut self, bytes: usize) -> Result<()> {
        self.unmeasured += bytes as u64;
        if self.unmeasured < MEASURE {
            return Ok(());
        }
        self.unmeasured = 0;
        // What cannot be measured is found out by writing.
        let Ok(stat) = rustix::fs::statvfs(self.dir) else { return Ok(()) };
        let (free, all) =
            (stat.f_bavail.saturating_mul(stat.f_frsize), stat.f_blocks.saturating_mul(stat.f_frsize));
        if free >= RESERVE.min(all / LARGEST_PART) {
            return Ok(());
        }
        Err(Error::full(format!(
            "only {} MiB are free at {}, and the peer needs them: free some space, or name a folder on another disk",
            free >> 20,
            self.dir.display()
        )))
    }
}
