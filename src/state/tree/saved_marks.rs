//! Where an export puts the marks of a CID. The record shows one mark for all claims, but each claim has to get only its
//! own back. All calls block.

use super::mirrors::MirrorLookup as _;
use super::{publicity, Entry, Lookup as _, Op, Tree};
use crate::{mark_in, ClaimShare, ClaimShares, Pin, PinReader};
use cid::Cid;
use pinfold_base::error::Result;
use pinfold_base::types::PUBLIC_KEY;

/// Gives a `line` the mark of its plain pin, or else of its requests, or else of its files. `record` is the pin with all of
/// its claims. Returns whether entries bring public marks of their own.
pub(super) fn mark_line(line: &mut Pin, record: &Pin, tree: &Tree) -> Result<bool> {
    let mark = publicity::mark_in_force(record, tree)?;
    line.set_mark(mark);
    if mark.is_none() {
        return Ok(false);
    }
    let shares = ClaimShares::of(tree, record)?;
    // A mark on all requests comes back with each of them, unless the line has it.
    for request in &mut line.requests {
        let own = mark_in(&request.metadata);
        match shares.requests.and_then(|all| all.public) {
            Some(true) if shares.pin.is_none() && own.is_none() => {}
            Some(of_all) => drop(
                request.metadata.insert(PUBLIC_KEY.to_owned(), (of_all || own == Some(true)).to_string()),
            ),
            None => {}
        }
    }
    if mark == Some(false) {
        return Ok(false);
    }
    let private_mark = publicity::private_mark_of_claims(record, &shares, tree)?;
    if !line.has_open_claim() {
        // Without its entries, such a line becomes a plain pin in their place.
        let is_by_added = !shares.files.is_some_and(ClaimShare::is_public);
        line.set_mark(private_mark.filter(|_| is_by_added).or(mark));
        return Ok(is_by_added);
    }
    let is_public = if shares.pin.is_some() {
        shares.pin.is_some_and(ClaimShare::is_public)
    } else {
        shares.requests.is_some_and(ClaimShare::is_public) || line.has_public_request()
    };
    line.set_mark(if is_public { mark } else { private_mark });
    publicity::has_public_entry(record, &shares, tree)
}

/// What an entry saves of the marks of its pin.
#[derive(Default)]
pub(super) struct EntryMarks {
    /// The mark of the pin's files. A private one must not depend on the pin's line, which does not change a CID that has a mark.
    /// A public one is on that line, unless the line stands for a plain pin or for requests.
    pub files: Option<bool>,
    /// Whether the public mark on that line is an added entry's.
    pub is_public_by_added: bool,
}

pub(super) fn marks_of_entry(entry: &Entry, tree: &Tree) -> Result<EntryMarks> {
    let pin = entry.keeper.map_or(Ok(None), |keeper| PinReader::new(tree.0.clone()).get(&keeper.0))?;
    let Some(pin) = pin.filter(|pin| pin.mark().is_some()) else { return Ok(EntryMarks::default()) };
    let mark = ClaimShares::of(tree, &pin)?.files.and_then(|files| files.public);
    if mark != Some(true) || !pin.has_open_claim() {
        let is_public_by_added = mark.is_none() && pin.mark() == Some(true) && !pin.has_open_claim();
        return Ok(EntryMarks { files: mark.filter(|public| !public), is_public_by_added });
    }
    let Some(path) = tree.path_to(entry.id)? else { return Ok(EntryMarks::default()) };
    let is_shared = publicity::is_whole_and_common(&path, &pin.cid, tree, &tree.mirroring()?)?;
    Ok(EntryMarks { files: is_shared.then_some(true), is_public_by_added: false })
}

/// The operation that marks the files of a pin and none of its other claims. There is none if the files have a mark.
pub fn marking_files(cid: &Cid, public: bool, tree: &Tree) -> Result<Option<Op>> {
    let Some(record) = PinReader::new(tree.0.clone()).get(cid)? else { return Ok(None) };
    let files = ClaimShares::of(tree, &record)?
        .files
        .unwrap_or(ClaimShare { copies: record.factors(), public: None });
    // The operation would also take the entries of a pruned folder back to this pin.
    if files.public.is_some() || tree.bundle(cid)?.pin.0 != *cid {
        return Ok(None);
    }
    let mut pin = Pin { allocations: record.allocations, ..Pin::new(*cid, record.timestamp) };
    ClaimShare { public: Some(public), ..files }.describe(&mut pin);
    Ok(Some(Op::Keep(pin.encode())))
}
