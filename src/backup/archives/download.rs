//! Downloads content from a peer.

use super::fetch::{BlockSource, Blocks};
use crate::source::BackupBlocks;
use bytes::{Buf as _, Bytes};
use cid::Cid;
use hyper::Method;
use pinfold_base::types::ErrorBody;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::progress::{Counter, Progress};
use pinfold_client::stream::StreamedResponse;
use pinfold_client::Client;
use pinfold_cluster::PinPast;
use pinfold_ipfs::car::SalvageReader;
use pinfold_state::PinMode;
use std::io::{self, Read};

/// An archive streamed from the peer. A failure reads as end of file; see [`Download::refusal`].
pub struct Download<'a> {
    client: &'a Client,
    answer: Outcome<StreamedResponse>,
    counter: Counter,
    piece: Bytes,
    pub bytes: u64,
}

impl<'a> Download<'a> {
    fn new(client: &'a Client, answer: Outcome<StreamedResponse>, counter: Counter) -> Download<'a> {
        Download { client, answer, counter, piece: Bytes::new(), bytes: 0 }
    }

    pub fn of_pin(client: &'a Client, cid: Cid, mode: PinMode, counter: Counter) -> Download<'a> {
        let scope = if mode == PinMode::Direct { "dag-scope=block" } else { "salvage=true" };
        Download::new(client, client.open(&Method::GET, &format!("/ipfs/{cid}?format=car&{scope}")), counter)
    }

    /// Why the archive of a pin has ended early, if it has. Fails if the peer is gone.
    pub fn refusal(self) -> Outcome<Option<String>> {
        match self.answer {
            Ok(answer) => Ok(answer.is_withheld().then(|| {
                "one of its files is private by now, or still being restored, so only a backup on a board can have all of it"
                    .to_owned()
            })),
            Err(Failure::Api(body)) => Ok(Some(body.message)),
            // An older peer that misses a block in the middle of an archive can only break off.
            Err(Failure::Transport(why)) if self.client.call(&Method::GET, "/version").is_ok() => {
                Ok(Some(why))
            }
            Err(failure) => Err(failure),
        }
    }

    /// Yields the intact blocks, and then the failure that `end` returns, if any.
    fn into_blocks(self, roots: &[Cid], end: impl Fn(Self) -> Option<Failure> + 'a) -> Blocks<'a> {
        let (mut download, mut blocks) = (Some(self), SalvageReader::with_roots(roots));
        Box::new(std::iter::from_fn(move || match blocks.next(download.as_mut()?) {
            Ok(Some(block)) => Some(Ok(block)),
            _ => end(download.take()?).map(Err),
        }))
    }
}

impl Read for Download<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if let Some(answer) = self.answer.as_mut().ok().filter(|_| self.piece.is_empty()) {
            match answer.next_piece() {
                Ok(piece) => self.piece = piece.unwrap_or_default(),
                Err(failure) => self.answer = Err(failure),
            }
            self.bytes += self.piece.len() as u64;
            self.counter.add(self.piece.len() as u64);
        }
        let length = buffer.len().min(self.piece.len());
        self.piece.copy_to_slice(&mut buffer[..length]);
        Ok(length)
    }
}

impl BackupBlocks for Download<'_> {}

impl BlockSource for Client {
    fn blocks(&self, cids: &[Cid]) -> Outcome<Option<Blocks<'_>>> {
        match self.open_with(&Method::POST, "/backup/blocks", &cids.iter().map(Cid::to_string).collect()) {
            // An older board lacks the route. Any board refuses a block of a visible pin that is also
            // somebody's private file.
            Err(Failure::Api(refusal)) if [403, 404, 405].contains(&refusal.code) => Ok(None),
            answer => {
                let download = Download::new(self, Ok(answer?), Progress::none().counter());
                Ok(Some(download.into_blocks(&[], |download| download.answer.err())))
            }
        }
    }

    fn pasts(&self, pins: &[Cid]) -> Outcome<Vec<PinPast>> {
        match self.call_with(&Method::POST, "/backup/unfetched", &pins.iter().map(Cid::to_string).collect()) {
            // An older board lacks the route. Without an answer, the pins count as unavailable.
            Err(Failure::Api(_)) => Ok(Vec::new()),
            answer => Ok(serde_json::from_value(answer?.unwrap_or_default()).unwrap_or_default()),
        }
    }

    fn pin(&self, cid: Cid, mode: PinMode) -> Blocks<'_> {
        let refused = |message| Failure::Api(ErrorBody { code: 500, message });
        Download::of_pin(self, cid, mode, Progress::none().counter()).into_blocks(&[cid], move |download| {
            download.refusal().transpose().map(|why| why.map_or_else(|failure| failure, refused))
        })
    }
}
