//! Fetches a snapshot from the peer into temporary files, so that the peer need not hold it while content is
//! copied.

use super::cid_set::CidSet;
use super::manifest::{sha256, to_json, BackupPart, ContentCoverage, Manifest};
use super::space::DiskReserve;
use crate::compat;
use hyper::Method;
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::stream::StreamedResponse;
use pinfold_client::Client;
use pinfold_cluster::backup::{check_format, BackupHeader, ExtraLine, SavedSecrets};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufWriter, Write as _};
use std::path::Path;

const ON_A_BOARD: &str = "secrets are saved only on a board, by the owner of its folder or with sudo";

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum WithSecrets {
    No,
    IfAllowed,
    Required,
}

/// A snapshot that the peer has begun to send.
pub struct IncomingSnapshot {
    head: BackupHeader,
    answer: StreamedResponse,
}

pub struct FetchedSnapshot {
    pub manifest: Manifest,
    pub secrets: Option<SavedSecrets>,
    /// All parts but the manifest, each rewound.
    pub files: BTreeMap<BackupPart, File>,
}

/// What must be in a line for it to be a pin.
#[derive(Deserialize)]
struct PinLine {
    cid: String,
}

pub fn ask(client: &Client, secrets: WithSecrets) -> Outcome<IncomingSnapshot> {
    let mut opened = None;
    if secrets != WithSecrets::No && client.is_this_machine() {
        opened = match client.open(&Method::GET, "/backup/secrets") {
            Err(Failure::Api(refusal)) if [403, 404].contains(&refusal.code) => None,
            answer => Some(answer?),
        };
    }
    let mut answer = match opened.map_or_else(|| client.open(&Method::GET, "/backup"), Ok) {
        Err(Failure::Api(refusal))
            if secrets != WithSecrets::Required && compat::backup::lacks_snapshots(client, refusal.code) =>
        {
            let (head, answer) = compat::backup::request_pin_list(client)?;
            return Ok(IncomingSnapshot { head, answer });
        }
        answer => answer?,
    };
    let line = answer.next_line()?.unwrap_or_default();
    let mut head: BackupHeader = serde_json::from_slice(&line)
        .map_err(|_| Failure::Transport("unexpected answer to GET /backup".to_owned()))?;
    check_format(head.snapshot.format)?;
    if head.secrets.is_none() && secrets == WithSecrets::Required {
        return Err(Error::forbidden(format!("{ON_A_BOARD}: run it there, or without --secrets")).into());
    }
    for left_out in head.snapshot.left_out.iter_mut().filter(|left_out| left_out.what == "secrets") {
        let why = if secrets == WithSecrets::No { "on a board, --secrets saves them" } else { ON_A_BOARD };
        left_out.text = format!("{}: {why}", left_out.text);
    }
    Ok(IncomingSnapshot { head, answer })
}

impl IncomingSnapshot {
    /// Reads the rest into unnamed files in `dir`.
    pub fn fetch(mut self, dir: &Path) -> Outcome<FetchedSnapshot> {
        let mut spool = Spool { dir, reserve: DiskReserve::on(dir), files: BTreeMap::new() };
        spool.write(BackupPart::List, &[])?;
        let mut pins = 0;
        let mut last = String::new();
        while let Some(line) = self.answer.next_line()? {
            if ExtraLine::is_line(&line) {
                spool.write(BackupPart::Entries, &[&line, b"\n"])?;
                continue;
            }
            let PinLine { cid } = serde_json::from_slice(&line)
                .map_err(|e| Error::unavailable(format!("invalid line in the peer's pin list: {e}")))?;
            spool.write(BackupPart::List, &[&line, b"\n"])?;
            // The last pin is repeated if the tree needs more lines.
            pins += u64::from(cid != last);
            last = cid;
        }
        let BackupHeader { snapshot, secrets } = self.head;
        if let Some(secrets) = &secrets {
            spool.write(BackupPart::Secrets, &[&to_json(secrets)?])?;
        }
        let mut manifest = Manifest {
            snapshot,
            pins,
            sha256: BTreeMap::new(),
            content: ContentCoverage::None,
            unavailable: 0,
            never_fetched: CidSet::default(),
            gaps: None,
            streamed: false,
            shared: None,
        };
        let mut files = BTreeMap::new();
        for (part, file) in spool.files {
            let file = file.into_inner().map_err(io::IntoInnerError::into_error).context(writing(dir))?;
            manifest.sha256.insert(part, sha256(&file).context(writing(dir))?);
            files.insert(part, file);
        }
        Ok(FetchedSnapshot { manifest, secrets, files })
    }
}

fn writing(dir: &Path) -> String {
    format!("writing a backup to {}", dir.display())
}

struct Spool<'a> {
    dir: &'a Path,
    reserve: DiskReserve<'a>,
    files: BTreeMap<BackupPart, BufWriter<File>>,
}

impl Spool<'_> {
    fn write(&mut self, part: BackupPart, pieces: &[&[u8]]) -> Result<()> {
        let failed = |error: io::Error| Error::from_io(writing(self.dir), &error);
        let mut file = match self.files.remove(&part) {
            Some(file) => file,
            None => BufWriter::new(tempfile::tempfile_in(self.dir).map_err(failed)?),
        };
        for piece in pieces {
            self.reserve.take(piece.len())?;
            file.write_all(piece).map_err(failed)?;
        }
        self.files.insert(part, file);
        Ok(())
    }
}
