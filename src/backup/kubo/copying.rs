//! Sends pins with their blocks, and then makes sure that the cluster holds them.

use super::archive::{is_outage, start_reading, unreadable, DagArchive, WalkedDags, READ_AHEAD};
use super::cluster::Destination;
use super::source::KuboPin;
use super::ImportOptions;
use crate::list::fingerprint;
use crate::list::key;
use crate::restore::sending::{PinSender, RestoreRules};
use pinfold_base::clock::Timestamp;
use pinfold_base::runtime::block_on;
use pinfold_base::types::PinMode;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::Query;
use pinfold_cluster::backup::kubo::{CopyCheck, KeptBy, PinFinding};
use pinfold_ipfs::kubo::Kubo;
use pinfold_ipfs::Block;
use pinfold_state::Pin;
use serde_json::json;
use std::collections::{HashMap, HashSet, VecDeque};
use std::rc::Rc;
use std::time::{Duration, Instant};

const MIN_PAUSE: Duration = Duration::from_millis(20);
const MAX_PAUSE: Duration = Duration::from_secs(2);

/// What the content was in Kubo.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    Pin,
    Files,
    /// Blocks of a pin of the cluster that Kubo could not complete.
    Unfinished,
}

pub(super) struct Copier<'a> {
    pub kubo: &'a Kubo,
    pub destination: Destination<'a>,
    pub options: &'a ImportOptions,
    pub sender: PinSender<'a>,
    pub rules: RestoreRules,
    pub marks_private: bool,
    /// Reading old copies back is worth its time only while the repository may still be given up.
    pub reads_back: bool,
    pub walked: WalkedDags,
    /// The pins whose blocks were all sent, and so hashed, in this run.
    pub fresh: HashSet<u64>,
    pub broken: HashMap<u64, Rc<str>>,
    /// Counts the pins that the cluster has ended. Their blocks are sent all the same, since newer pins may need them.
    pub ended: u64,
}

impl KuboPin {
    fn key(&self) -> u64 {
        fingerprint((self.cid.0, self.is_direct))
    }

    /// Whether a peer may have made this pin for a claim that can end. Peers give their pins no names.
    pub(super) fn may_be_a_peers(&self, finding: &PinFinding) -> bool {
        let is_claimed = matches!(finding.kept_by, KeptBy::OtherClaims | KeptBy::Restore)
            && self.is_direct == finding.is_direct;
        self.name.is_empty() && (is_claimed || finding.has_ended)
    }
}

/// Takes out the pins that are only presumed to have ended, with the reason for leaving them.
pub(super) fn take_doubtful(
    destination: Destination<'_>,
    pins: &mut Vec<KuboPin>,
) -> Outcome<Vec<(KuboPin, String)>> {
    if !destination.presumes_ended {
        return Ok(Vec::new());
    }
    let why = |pin: &KuboPin| {
        format!(
            "it may be a private file that the cluster has deleted, and this board cannot tell: if it is yours, name \
             it with `ipfs pin add --recursive={} --name NAME CID`, and run this again",
            !pin.is_direct
        )
    };
    let (findings, mut doubtful) = (destination.survey(None, pins)?, Vec::new());
    for (pin, finding) in std::mem::take(pins).into_iter().zip(findings) {
        if pin.name.is_empty() && finding.has_ended {
            doubtful.push((pin.clone(), why(&pin)));
        } else {
            pins.push(pin);
        }
    }
    Ok(doubtful)
}

impl Copier<'_> {
    /// The line of a pin list, which asks either for a plain pin or only for the import's own claim.
    fn line(&self, pin: &KuboPin, finding: &PinFinding, origin: Origin) -> Vec<u8> {
        let mode = if pin.is_direct { PinMode::Direct } else { PinMode::Recursive };
        let mut record = Pin { mode, ..Pin::new(pin.cid.0, Timestamp::now()) };
        let is_plain = self.is_plain(pin, finding, origin);
        (record.replication_min, record.replication_max) =
            if is_plain { self.options.copies } else { (0, 0) };

        let is_new = if is_plain {
            finding.kept_by != KeptBy::LastingPin
        } else {
            matches!(finding.kept_by, KeptBy::Nothing | KeptBy::Restore)
        };
        record.set_mark((self.marks_private && is_new && !finding.is_public).then_some(false));
        let mut line = json!(record.to_json());
        line["only_requested"] = json!(!is_plain);
        line["name"] = json!(if origin == Origin::Pin { &pin.name } else { "" });
        line.to_string().into_bytes()
    }

    fn is_plain(&self, pin: &KuboPin, finding: &PinFinding, origin: Origin) -> bool {
        origin == Origin::Pin && !(self.options.was_node == Some(true) && pin.may_be_a_peers(finding))
    }

    fn has_ended(&self, pin: &KuboPin, finding: &PinFinding, origin: Origin) -> bool {
        origin == Origin::Pin && finding.has_ended && !self.is_plain(pin, finding, origin)
    }

    /// Sends what the cluster lacks of a page of pins. A retry leaves nothing out.
    pub fn send(&mut self, pins: &[KuboPin], origin: Origin, is_retry: bool) -> Outcome {
        let findings = self.destination.survey(Some(CopyCheck::Pinned), pins)?;
        let ended = pins.iter().zip(&findings).filter(|(pin, finding)| self.has_ended(pin, finding, origin));
        self.destination.hide(ended.map(|(pin, _)| (pin.cid, pin.is_direct)).collect())?;
        let kubo = self.kubo;
        let mut waiting = pins.iter().zip(findings).map(|(pin, finding)| {
            let needs_blocks = is_retry || !finding.copies.whole || finding.copies.lacking;
            (pin, finding, needs_blocks.then(|| start_reading(kubo, pin.cid.0)))
        });
        let mut started = VecDeque::from_iter(waiting.by_ref().take(READ_AHEAD));
        while let Some((pin, finding, root)) = started.pop_front() {
            started.extend(waiting.next());
            self.ended += u64::from(self.has_ended(pin, &finding, origin) && !is_retry);
            let (cid, line) = (pin.cid.0, self.line(pin, &finding, origin));
            match root.map(block_on) {
                Some(Ok(root)) => {
                    let is_sent_whole = self.send_blocks(pin, line, Block::hashed(cid, root), is_retry)?;
                    // A full board ignores the blocks of a pin that it holds already.
                    self.fresh
                        .extend((is_sent_whole && finding.kept_by == KeptBy::Nothing).then(|| pin.key()));
                }
                Some(Err(error)) if is_outage(&error) => return Err(error.into()),
                Some(Err(error)) if !finding.copies.whole => {
                    _ = self.broken.insert(pin.key(), unreadable(&cid, &error).into())
                }
                _ if finding.kept_by == KeptBy::LastingPin
                    && pin.name.is_empty()
                    && self.options.pin_options == Query::default() => {}
                _ => self.sender.push(self.rules, cid, line, None)?,
            }
        }
        Ok(())
    }

    /// Returns whether no block was left out.
    fn send_blocks(&mut self, pin: &KuboPin, line: Vec<u8>, root: Block, is_retry: bool) -> Outcome<bool> {
        let mut archive = DagArchive::open(
            self.kubo,
            (!is_retry).then_some(self.destination),
            &mut self.walked,
            root,
            pin.is_direct,
        )?;
        let pushed = self.sender.push(self.rules, pin.cid.0, line, Some(&mut archive));
        archive.failure.map_or(pushed, Err)?;
        let is_whole = !archive.has_skipped_stored && archive.damage.is_none();
        self.broken.extend(archive.damage.map(|why| (pin.key(), why)));
        Ok(is_whole)
    }

    /// Returns those of the sent pins that no board holds whole, with the reasons.
    pub fn settle(&mut self, pins: Vec<KuboPin>, origin: Origin) -> Outcome<Vec<(KuboPin, String)>> {
        let (mut left, unexplained): (Vec<_>, Vec<_>) =
            self.not_held(pins, origin)?.into_iter().partition(|pin| self.known_fault(pin).is_some());
        if !unexplained.is_empty() {
            // A skipped block may have been damaged or collected, or have belonged to a pin that was refused.
            self.walked = WalkedDags::default();
            self.send(&unexplained, origin, true)?;
            left.extend(self.not_held(unexplained, origin)?);
        }
        self.reads_back &= left.is_empty();
        let explain = |pin: &KuboPin| {
            self.known_fault(pin).unwrap_or("no board in reach holds a whole copy for good").to_owned()
        };
        Ok(left.into_iter().map(|pin| (explain(&pin), pin)).map(|(why, pin)| (pin, why)).collect())
    }

    pub fn is_broken(&self, pin: &KuboPin) -> bool {
        self.broken.contains_key(&pin.key())
    }

    fn refusal(&self, pin: &KuboPin) -> Option<&str> {
        let (sent, key) = (&self.sender.sent, key(&pin.cid.0));
        sent.rejected
            .contains(&key)
            .then(|| sent.reasons.get(&key).map_or("the cluster has refused it", String::as_str))
    }

    pub fn known_fault(&self, pin: &KuboPin) -> Option<&str> {
        self.refusal(pin).or_else(|| self.broken.get(&pin.key()).map(|why| &**why))
    }

    /// Waits for the boards that are still at work.
    fn not_held(&mut self, pins: Vec<KuboPin>, origin: Origin) -> Outcome<Vec<KuboPin>> {
        self.sender.flush()?;
        let (mut failed, mut waiting): (Vec<_>, Vec<_>) =
            pins.into_iter().partition(|pin| self.refusal(pin).is_some());
        let (began, mut old) = (Instant::now(), Vec::new());
        loop {
            let findings = self.destination.survey(Some(CopyCheck::Pinned), &waiting)?;
            for (pin, finding @ PinFinding { copies, .. }) in
                std::mem::take(&mut waiting).into_iter().zip(findings)
            {
                let is_kept = if self.is_plain(&pin, &finding, origin) {
                    finding.kept_by == KeptBy::LastingPin
                } else {
                    origin != Origin::Pin || finding.kept_by != KeptBy::Restore || finding.has_ended
                };
                if !is_kept {
                    failed.push(pin);
                } else if copies.whole {
                    old.extend(Some(pin).filter(|pin| {
                        self.reads_back && (copies.in_kubo || !self.fresh.contains(&pin.key()))
                    }));
                } else if copies.coming && !self.is_broken(&pin) {
                    waiting.push(pin);
                } else {
                    failed.push(pin);
                }
            }
            let Some(next) = waiting.first() else { break };
            if self.options.timeout.is_some_and(|limit| began.elapsed() >= limit) {
                return Err(Failure::Deadline(format!(
                    "the boards are still pinning {}: keep Kubo, and run this again",
                    next.cid.0
                )));
            }
            std::thread::sleep((began.elapsed() / 4).clamp(MIN_PAUSE, MAX_PAUSE));
        }
        let findings = self.destination.survey(Some(CopyCheck::Verified), &old)?;
        failed.extend(
            old.into_iter().zip(findings).filter(|(_, finding)| !finding.copies.whole).map(|(pin, _)| pin),
        );
        Ok(failed)
    }
}
