//! `--dry-run`. An exact size would take a read of every block, so this goes by what the roots state.

use super::archive::{is_outage, start_reading, READ_AHEAD};
use super::cluster::Destination;
use super::copying::take_doubtful;
use super::report::{describe, Report};
use super::source::{KuboContents, KuboPin};
use super::ImportOptions;
use pinfold_base::humanize::bytes;
use pinfold_base::runtime::block_on;
use pinfold_base::text::counted;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_cluster::backup::kubo::CopyCheck;
use pinfold_ipfs::kubo::Kubo;
use pinfold_ipfs::unixfs::hash::DAG_PB;
use pinfold_ipfs::unixfs::{self, links_of};
use pinfold_ipfs::Ipfs as _;
use pinfold_state::tree::StoredCid;
use serde_json::json;

pub(super) struct Estimate {
    bytes: u64,
    largest: u64,
    unfinished: usize,
    /// Pins that are only presumed to have ended.
    doubtful: usize,
}

pub(super) fn estimate(
    kubo: &Kubo,
    destination: Destination<'_>,
    contents: &KuboContents,
    unfinished: &[KuboPin],
    has_filestore: bool,
) -> Outcome<Estimate> {
    let (repository, mut stated, mut largest, mut has_unstated) =
        (block_on(kubo.repo_stat())?.repo_size, 0_u64, 0, false);
    let files = contents
        .files
        .map(|root| Ok(vec![KuboPin { cid: StoredCid(root), is_direct: false, name: String::new() }]));
    for page in
        contents.pages()?.chain(files).chain(unfinished.chunks(READ_AHEAD).map(|pins| Ok(pins.to_vec())))
    {
        let mut page = page?;
        let mut findings = destination.survey(Some(CopyCheck::Pinned), &page)?.into_iter();
        page.retain(|_| {
            findings.next().is_none_or(|finding| !finding.copies.whole || finding.copies.lacking)
        });
        for pins in page.chunks(READ_AHEAD) {
            for (pin, read) in Vec::from_iter(pins.iter().map(|pin| (pin, start_reading(kubo, pin.cid.0)))) {
                let (cid, root) = match block_on(read) {
                    Err(error) if is_outage(&error) => return Err(error.into()),
                    root => (pin.cid.0, root.unwrap_or_default()),
                };
                has_unstated |= !pin.is_direct
                    && cid.codec() != DAG_PB
                    && links_of(&cid, &root).is_ok_and(|links| !links.is_empty());
                let size =
                    unixfs::size(&cid, &root).ok().filter(|_| !pin.is_direct).unwrap_or(root.len() as u64);
                (stated, largest) = (stated.saturating_add(size), size.max(largest));
            }
        }
    }
    // Pins may share blocks, and only UnixFS states sizes.
    let most = if has_unstated { stated.max(repository) } else { stated };
    let bytes = if has_filestore { most } else { most.min(repository) };
    let mut doubtful = 0;
    for page in contents.pages()?.take_while(|_| destination.presumes_ended) {
        doubtful += take_doubtful(destination, &mut page?)?.len();
    }
    Ok(Estimate { bytes, largest: largest.min(bytes), unfinished: unfinished.len(), doubtful })
}

impl Estimate {
    pub fn show(
        &self,
        free: &[u64],
        contents: &KuboContents,
        options: &ImportOptions,
        mut report: Report<'_>,
    ) -> Outcome {
        let (boards, most) = (
            free.iter().filter(|free| **free >= self.bytes).count(),
            free.iter().copied().max().unwrap_or(0),
        );
        let verdict = if boards > 0 {
            format!("That fits on {boards} of {}.", counted(free.len(), "board"))
        } else if self.largest <= most && self.bytes <= free.iter().copied().fold(0, u64::saturating_add) {
            "That fits only if it is spread over the boards, with fewer copies (-r).".to_owned()
        } else {
            format!("That does not fit: the emptiest board has {} free.", bytes(most))
        };
        let mut lines = vec![
            format!("Would move {}: about {}.", describe(contents, &report.folder), bytes(self.bytes)),
            verdict,
        ];
        if self.unfinished > 0 {
            lines.push(format!(
                "That includes what Kubo has of {} of the cluster.",
                counted(self.unfinished, "incomplete pin")
            ));
        }
        lines.extend((self.doubtful > 0).then(|| {
            format!(
                "{} would stay in Kubo: a pin without a name may be a deleted private file.",
                counted(self.doubtful, "pin")
            )
        }));
        let names = Vec::from_iter(contents.keys.iter().map(|key| format!("{:?}", key.name)));
        lines.extend(
            options
                .repository
                .is_none()
                .then(|| format!("These keys need --kubo-repo FOLDER: {}.", names.join(", "))),
        );
        let sum = json!({
            "pins": contents.pins, "doubtful_pins": self.doubtful,
            "unfinished_pins": self.unfinished, "files": contents.files.map(|cid| cid.to_string()), "keys": contents.keys.len(),
            "bytes": self.bytes, "boards_with_room": boards,
        });
        report.print(&lines, &sum)?;
        (boards > 0).then_some(()).ok_or(Failure::Found)
    }
}
