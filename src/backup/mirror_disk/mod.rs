//! `mirror sync`: updates this cluster's mirrors from a disk, leaves their receipts on it, and writes a delta for each
//! source that is assigned to it. A failure costs only the folder that it is about.

mod layout;
mod parts;

use hyper::Method;
use layout::{Disk, DiskFolder, ReceiptFile, SourceFile, RECORD_FILE, SOURCE_FILE};
use parts::{read_section, PartReader, PartWriter};
use pinfold_base::error::{Context as _, Error, Kind, Result};
use pinfold_base::humanize;
use pinfold_base::input::path::TreePath;
use pinfold_base::text::counted;
use pinfold_base::types::{json, FolderAccess};
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::form::body_from;
use pinfold_client::output::Encoding;
use pinfold_client::progress::{Progress, Unit};
use pinfold_client::stream::{BodyReader, UploadBody};
use pinfold_client::{job, Client};
use pinfold_cluster::mirrors::{
    DeltaRequest, MirrorList, MirrorStatus, Receipt, SourceStatus, UpdateOutcome, UpdateReport,
};
use pinfold_ipfs::car;
use pinfold_state::codec::cut;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::io::{Cursor, Read};
use std::path::Path;
use std::sync::Arc;

pub use layout::TOP_FOLDER;

const MAX_REPORT: u64 = 1 << 20;
/// How much of an archive is sent whose header or record cannot be read.
const DAMAGED_HEAD: u64 = 16 << 10;
const MAX_TITLE: usize = 255;

#[derive(Default, Serialize, Deserialize)]
pub struct SyncReport {
    pub disk: String,
    pub folders: Vec<FolderReport>,
    /// The sources on the disk that this cluster does not mirror.
    pub others: Vec<SourceOnDisk>,
    /// The mirrors that depend on disks, and for which this disk has nothing.
    #[serde(default)]
    pub absent: Vec<String>,
}

#[derive(Serialize, Deserialize)]
pub struct FolderReport {
    pub path: String,
    /// For a mirror `updated`, `current`, `older` or `incomplete`; for a source `written`, `partial` or `unassigned`; or
    /// `failed`.
    pub outcome: String,
    pub message: String,
}

#[derive(Serialize, Deserialize)]
pub struct SourceOnDisk {
    pub name: String,
    pub title: String,
}

/// An outcome and its message.
type Finding = (&'static str, String);

pub fn route(prefix: &str, path: &str) -> Result<String> {
    Ok(format!("{prefix}{}", TreePath::parse(path)?.escaped()))
}

pub fn sources_on(path: &Path) -> Result<Vec<SourceOnDisk>> {
    titled_sources(&Disk::open(path, false)?)
}

fn titled_sources(disk: &Disk) -> Result<Vec<SourceOnDisk>> {
    let titled = |name: String| {
        let file: SourceFile = disk.top.child(&name).ok()??.read_json(SOURCE_FILE).ok()??;
        Some(SourceOnDisk { name, title: cut(&file.title, MAX_TITLE).to_owned() })
    };
    Ok(disk.sources()?.into_iter().filter_map(titled).collect())
}

/// First assigns the sources at the paths in `assign` to the disk.
pub fn sync(client: &Client, path: &Path, assign: &[String], max_bytes: u64) -> Outcome<SyncReport> {
    let disk = Disk::open(path, !assign.is_empty())?;
    for path in assign {
        client.call_with(&Method::PATCH, &route("/sources", path)?, &json!({ "assign": disk.id }))?;
    }
    let (MirrorList { sources, mirrors }, _) = client.ask(&Method::GET, "/mirrors?consistency=strong")?;
    let mut report = SyncReport { disk: disk.id.clone(), ..SyncReport::default() };
    let mut note = |path: &str, access: Option<&FolderAccess>, done: Outcome<Option<Finding>>| {
        let Some((outcome, message)) = done.unwrap_or_else(|failure| Some(("failed", sentence(failure))))
        else {
            return;
        };
        let (path, message) =
            if is_shown(access) { (path, message) } else { ("a restricted folder", outcome.to_owned()) };
        report.folders.push(FolderReport { path: path.to_owned(), outcome: outcome.to_owned(), message });
    };
    for mirror in &mirrors {
        let (done, access) = (update_mirror(client, &disk, mirror), mirror.access.as_ref());
        if matches!(done, Ok(None)) && mirror.url.is_none() && !mirror.public && is_shown(access) {
            report.absent.push(mirror.path.clone());
        }
        note(&mirror.path, access, done);
    }
    let size = |source: &SourceStatus| {
        Some(disk.top.child(&source.name).ok()??.parts().ok()?.iter().map(|(_, size)| size).sum::<u64>())
    };
    let written = Vec::from_iter(
        sources.iter().map(|source| (write_source(client, &disk, source, max_bytes), size(source))),
    );
    for (source, (mut done, before)) in sources.iter().zip(written) {
        // A later source may have taken some of its room.
        if let Some(left) = size(source).filter(|left| done.is_ok() && Some(*left) < before) {
            done = Ok(Some(partial(left)));
        }
        note(&source.path, source.access.as_ref(), done);
    }
    report.others = titled_sources(&disk)?;
    report.others.retain(|other| {
        mirrors.iter().all(|mirror| mirror.name != other.name)
            && sources.iter().all(|source| source.name != other.name)
    });
    Ok(report)
}

fn is_shown(access: Option<&FolderAccess>) -> bool {
    job::reader().is_none_or(|reader| reader.sees(access))
}

fn sentence(failure: Failure) -> String {
    match failure {
        Failure::Api(refusal) => refusal.message,
        other => other.sentence(Encoding::Text).unwrap_or_default(),
    }
}

fn update_mirror(client: &Client, disk: &Disk, mirror: &MirrorStatus) -> Outcome<Option<Finding>> {
    let Some(folder) = disk.top.child(&mirror.name)?.map(Arc::new) else { return Ok(None) };
    let imported = import(client, &folder, &mirror.path).map(|report| describe(&report));
    // After a failure too, so that the next trip brings what is missing.
    let left = leave_receipt(client, &folder, &mirror.path);
    let (outcome, message) = imported?;
    Ok(Some(match left {
        Ok(()) => (outcome, message),
        Err(failure) => {
            ("failed", format!("{message}, but the disk cannot tell the source so: {}", sentence(failure)))
        }
    }))
}

fn import(client: &Client, folder: &Arc<DiskFolder>, path: &str) -> Outcome<UpdateReport> {
    let parts = folder.parts()?;
    let progress = Progress::start("reading the disk", Unit::Bytes, parts.iter().map(|(_, size)| size).sum());
    let send = |archive: Box<dyn Read + Send>, query: &str| -> Outcome<UpdateReport> {
        let body = UploadBody {
            content_type: "application/vnd.ipld.car".to_owned(),
            ..body_from(archive, "the disk", progress.counter())?
        };
        let answer =
            client.upload(&(route("/mirror-imports", path)? + query), body)?.read_whole(MAX_REPORT)?;
        serde_json::from_slice(&answer).map_err(|error| {
            Failure::Transport(format!("unexpected answer to POST /mirror-imports: {error}"))
        })
    };
    let mut archive = PartReader::new(folder.clone(), parts.clone());
    let mut next = || read_section(&mut archive).context("reading the disk");
    let head = match next().and_then(|header| Ok([header, next()?].concat())) {
        Ok(head) if head.is_empty() => car::header(&[]),
        Ok(head) => head,
        Err(error) => {
            // The board records the damage for `mirror ls` and `overview`. One before 0.32 has to meet it too.
            let record = folder.read_small_file(RECORD_FILE).ok().flatten();
            let query = record.map(|record| format!("?unread-record={}", crc32fast::hash(&record)));
            send(
                Box::new(PartReader::new(folder.clone(), parts).take(DAMAGED_HEAD)),
                &query.unwrap_or_default(),
            )?;
            return Err(error.into());
        }
    };
    // The record alone tells whether the blocks are worth reading.
    let report = send(Box::new(Cursor::new(head.clone())), "")?;
    if report.outcome != UpdateOutcome::Incomplete {
        return Ok(report);
    }
    send(Box::new(Cursor::new(head).chain(archive)), "")
}

fn leave_receipt(client: &Client, folder: &DiskFolder, path: &str) -> Outcome {
    let (receipt, _): (Receipt, _) = client.ask(&Method::GET, &route("/mirror-receipts", path)?)?;
    let (name, trip) = (
        format!("receipt-{}.json", receipt.site),
        folder.read_json::<SourceFile>(SOURCE_FILE).ok().flatten().unwrap_or_default().trip,
    );
    let text = json::to_vec(&ReceiptFile { trip, receipt })?;
    loop {
        match (folder.write(&name, &text), folder.parts()?.last()) {
            // Other files have taken the reserve.
            (Err(error), Some((part, _))) if error.kind() == Kind::Full => folder.remove(part)?,
            (written, _) => return Ok(written?),
        }
    }
}

pub fn describe(UpdateReport { outcome, mirror }: &UpdateReport) -> Finding {
    let version =
        mirror.newest.map_or_else(|| "the latest version".to_owned(), |number| format!("version {number}"));
    match outcome {
        UpdateOutcome::Updated if mirror.skipped.count > 0 => (
            "updated",
            format!(
                "updated to {version}, without {} that `pinfold mirror ls` names",
                counted(mirror.skipped.count, "item")
            ),
        ),
        UpdateOutcome::Updated => ("updated", format!("updated to {version}")),
        UpdateOutcome::Current => ("current", format!("has {version} already")),
        UpdateOutcome::Older => {
            ("older", format!("not changed, because what has come is older than {version}"))
        }
        UpdateOutcome::Incomplete if mirror.needed_bytes > 0 => (
            "incomplete",
            format!(
                "has {} of the {} that {version} needs; the next trip brings more",
                humanize::bytes(mirror.received_bytes),
                humanize::bytes(mirror.needed_bytes)
            ),
        ),
        UpdateOutcome::Incomplete => (
            "incomplete",
            "not changed, because no whole version for this site has come; the next trip brings it, if the source has assigned it to this disk"
                .to_owned(),
        ),
    }
}

fn partial(written: u64) -> Finding {
    (
        "partial",
        format!("wrote {}, which fills the disk; the rest takes more trips", humanize::bytes(written)),
    )
}

fn write_source(
    client: &Client,
    disk: &Disk,
    source: &SourceStatus,
    max_bytes: u64,
) -> Outcome<Option<Finding>> {
    if !source.disks.contains(&disk.id) {
        let Some(folder) = disk.top.child(&source.name)? else { return Ok(None) };
        if disk.has_lost_id {
            return Err(Error::corrupt(
                "the disk's id is missing or damaged, so nothing was written: assign all its folders again, in one command",
            )
            .into());
        }
        if source.paused && source.offered {
            return Err(Error::conflict(
                "the source is paused, and this disk may have a newer version: take the disk to the mirrors first, or \
                 resume the source",
            )
            .into());
        }
        folder.clear().and_then(|()| folder.remove(SOURCE_FILE))?;
        return Ok(Some((
            "unassigned",
            "not on this disk any more, because it is not assigned to it: to carry it, offer it and assign it again".to_owned(),
        )));
    }
    let folder = disk.top.created(&source.name)?;
    let mut receipts = folder.receipts()?;
    let file = SourceFile {
        title: source.path.rsplit('/').next().unwrap_or_default().to_owned(),
        trip: receipts.first().map_or(0, |latest| latest.trip).saturating_add(1),
    };
    // The sites of one trip take turns at being first, or one that refuses its blocks would starve the others.
    let visited = receipts.partition_point(|other| other.trip == receipts[0].trip);
    receipts[..visited].rotate_left(file.trip.checked_rem(visited as u64).unwrap_or(0) as usize);
    let request = DeltaRequest {
        name: source.name.clone(),
        disk: Some(disk.id.clone()),
        receipts: receipts.into_iter().map(|file| file.receipt).collect(),
    };
    let progress = Progress::start("writing to the disk", Unit::Bytes, 0);
    let (mut answer, counter) =
        (client.open_with(&Method::POST, "/deltas", &json!(request))?, progress.counter());
    folder.clear()?;
    let (mut writer, mut archive) = (
        PartWriter::new(disk, &folder, max_bytes)?,
        BodyReader::new(&mut answer, Box::new(|bytes| counter.add(bytes))),
    );
    let is_whole =
        writer.copy(&mut archive, &file).map_err(|error| archive.failure.take().unwrap_or(error.into()))?;
    let written = humanize::bytes(writer.written);
    match is_whole {
        true if writer.unreadable > 0 => Ok(Some((
            "written",
            format!(
                "wrote its latest version in {written}, without {} that no board could read: see \
                 `pinfold ls --lost`",
                counted(writer.unreadable, "file")
            ),
        ))),
        true => Ok(Some(("written", format!("wrote its latest version in {written}")))),
        false if writer.written > 0 => Ok(Some(partial(writer.written))),
        false => Err(Error::full("the disk is full: free some space on it, or use another").into()),
    }
}
