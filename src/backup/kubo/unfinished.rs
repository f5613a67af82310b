//! A pin that a board's Kubo could not complete is not in Kubo's list, but what has arrived of it may be all that
//! is left.

use super::cluster::Destination;
use super::copying::{Copier, Origin};
use super::report::Report;
use super::KuboPin;
use hyper::Method;
use pinfold_base::error::Kind;
use pinfold_base::runtime::block_on;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::Client;
use pinfold_cluster::backup::kubo::{CopyCheck, KeptBy, PinFinding};
use pinfold_cluster::backup::MAX_BLOCKS;
use pinfold_ipfs::kubo::Kubo;
use pinfold_ipfs::Ipfs as _;
use pinfold_state::tree::StoredCid;
use serde::Deserialize;

const UNFINISHED: &str = "/pins?filter=pin_error,pinning,pin_queued,unexpectedly_unpinned";

#[derive(Deserialize)]
struct StatusLine {
    cid: StoredCid,
}

/// The cluster's pins that no board has whole, and whose first block Kubo has.
pub fn unfinished_pins(client: &Client, kubo: &Kubo) -> Outcome<Vec<KuboPin>> {
    let destination = Destination { client, source: "", presumes_ended: false };
    let (mut statuses, mut page, mut begun) =
        (client.open(&Method::GET, UNFINISHED)?, Vec::new(), Vec::new());
    while let Some(line) = statuses.next_line()? {
        let StatusLine { cid } = serde_json::from_slice(&line)
            .map_err(|error| Failure::Transport(format!("unexpected answer to GET /pins: {error}")))?;
        page.push(KuboPin { cid, is_direct: false, name: String::new() });
        if page.len() == MAX_BLOCKS {
            begun.extend(begun_in(kubo, destination, std::mem::take(&mut page))?);
        }
    }
    begun.extend(begun_in(kubo, destination, page)?);
    Ok(begun)
}

fn begun_in(kubo: &Kubo, destination: Destination<'_>, pins: Vec<KuboPin>) -> Outcome<Vec<KuboPin>> {
    let findings = destination.survey(Some(CopyCheck::Pinned), &pins)?;
    let is_begun = |(pin, finding): &(KuboPin, PinFinding)| {
        matches!(finding.kept_by, KeptBy::LastingPin | KeptBy::OtherClaims)
            && !finding.copies.whole
            && !block_on(kubo.get_block(&pin.cid.0, false)).is_err_and(|error| error.kind() == Kind::NotFound)
    };
    Ok(pins.into_iter().zip(findings).filter(is_begun).map(|(pin, _)| pin).collect())
}

impl Copier<'_> {
    pub(super) fn move_unfinished(&mut self, report: &mut Report<'_>) -> Outcome {
        let mut begun = unfinished_pins(self.destination.client, self.kubo)?;
        begun.retain(|pin| self.known_fault(pin).is_none());
        for page in begun.chunks(MAX_BLOCKS) {
            self.send(page, Origin::Unfinished, false)?;
            for (pin, why) in self.settle(page.to_vec(), Origin::Unfinished)? {
                let why = format!("the cluster pins it, but {why}");
                self.sender.progress.print(|| report.left_behind("pin", &pin.cid.0.to_string(), "", &why))?;
            }
        }
        Ok(())
    }
}
