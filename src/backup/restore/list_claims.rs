//! Gives `pin import` of an export the claims of a restore, so that the pins of files show nothing before their entries are
//! back.

use super::hidden::SavedFiles;
use super::start::begin;
use crate::list::{fingerprint, key, read_line, ListedContent};
use crate::records::records;
use pinfold_base::error::Kind;
use pinfold_client::failure::Outcome;
use pinfold_client::{older_boards, Client};
use pinfold_cluster::backup::RestoreStart;
use pinfold_files::TreeRules;
use pinfold_state::tree::transfer::AWAITS_ENTRIES;
use pinfold_state::tree::{RestoreId, FIRST_IMPORT_ID};
use std::collections::HashSet;
use std::fs::File;
use std::io::{self, BufReader, Cursor, Read};

pub struct ListClaims {
    pub restore: RestoreId,
    /// The [`key`]s of the pins that the list's entries need. No entry would take over the claim of any other pin.
    needed: HashSet<u64>,
}

impl ListClaims {
    /// Starts the restore. `None` if no entry has a pin, or the cluster is too old.
    pub fn begin(client: &Client, list: &File) -> Outcome<Option<ListClaims>> {
        if older_boards::older(client, older_boards::LIST_CLAIMS).is_some() {
            return Ok(None);
        }
        let (mut files, mut needed, mut digest) = (SavedFiles::default(), HashSet::new(), 0);
        for located in records(list) {
            let located = match located {
                // The board reports the damage.
                Err(error) if error.kind() == Kind::Invalid => continue,
                located => located?,
            };
            files.add(&located);
            // A list with the same pins and fewer entries must not end this import.
            let entry = &located.record.entry;
            digest = fingerprint((digest, entry.id, entry.keeper.map(|pin| pin.0)));
            needed.extend(entry.pins().map(|pin| key(&pin)));
        }
        if needed.is_empty() {
            return Ok(None);
        }
        let (restore, mut has_begun) = (digest % FIRST_IMPORT_ID, false);
        begin(client, restore, &TreeRules::default(), |line| {
            has_begun |= matches!(line, RestoreStart::Cluster { has_claims: true, .. })
        })?;
        if has_begun {
            files.hide(client, restore)?;
        }
        Ok(has_begun.then_some(ListClaims { restore, needed }))
    }

    /// The lines of `pins`, of which those that entries need say so.
    pub fn marking<R: Read>(self, pins: R) -> impl Read {
        MarkedLines { pins: BufReader::new(pins), needed: self.needed, line: Cursor::default() }
    }
}

struct MarkedLines<R> {
    pins: BufReader<R>,
    needed: HashSet<u64>,
    line: Cursor<Vec<u8>>,
}

impl<R: Read> Read for MarkedLines<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut filled = self.line.read(buffer)?;
        while filled < buffer.len() {
            let mut line = read_line(&mut self.pins)?;
            if line.is_empty() {
                break;
            }
            let is_awaited = |pin: ListedContent| self.needed.contains(&key(&pin.cid));
            if line.starts_with(b"{") && ListedContent::parse(&line, 0, 0).is_ok_and(is_awaited) {
                line.splice(..1, AWAITS_ENTRIES.iter().copied());
            }
            self.line = Cursor::new(line);
            filled += self.line.read(&mut buffer[filled..])?;
        }
        Ok(filled)
    }
}
