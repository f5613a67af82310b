//! A name under `.local` that one of several machines answers at a time.
//!
//! Every machine that could answer it publishes an [`Advert`], and all watch each other's. The one whose turn
//! it is takes a [`NameLease`], which probes first (RFC 6762, section 8) and so never takes a name from a
//! machine that still answers. Anyone on the network can publish an advert: it decides who answers, but
//! grants no access.

use crate::lan::{MdnsResponder, MdnsService};
use libp2p::PeerId;
use mdns_sd::{DaemonEvent, Receiver, ServiceEvent};
use pinfold_base::error::{Error, Result};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The name of a cluster unless that is taken, and of a card that is not set up.
pub const DEFAULT_LABEL: &str = "pinfold";
/// How long the others' adverts may take to arrive after a start.
pub const ADVERT_WAIT: Duration = Duration::from_secs(2);
/// How often to check which machine should answer the name.
pub const NAME_CHECK_INTERVAL: Duration = Duration::from_secs(1);

const ADVERTS: &str = "_pinfold-name._tcp.local.";
/// Most adverts that are remembered.
const MAX_ADVERTS: usize = 256;
/// Shortest time between two queries for all adverts. A responder repeats a record at most once a second.
const MIN_QUERY_INTERVAL: Duration = Duration::from_millis(1_800);
/// An advert that was heard within this time is from a machine that is running.
const FRESH_FOR: Duration = Duration::from_secs(4);
/// An advert that answers no query for this long is forgotten.
const FORGET_AFTER: Duration = Duration::from_secs(10);
/// Conflicts in a row that a hand-over can explain.
const HAND_OVER_CONFLICTS: u32 = 3;
/// Delay before retrying a name that another device answers. That device may be a board about to give it up.
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// Seconds between the announcements of a name. Each is sent twice, which makes the eight that RFC 6762,
/// section 8.3, allows.
const ANNOUNCE_AFTER: [u64; 3] = [4, 8, 16];

/// A board's offer to answer for its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Advert {
    pub peer: PeerId,
    pub cluster: u64,
    pub label: String,
    /// When the cluster took this name, in Unix nanoseconds.
    pub since: i64,
    /// Whether the board can take uploads. Releases before 0.15 do not say.
    pub is_ready: Option<bool>,
}

impl Advert {
    fn record(&self) -> Vec<(&'static str, String)> {
        let fields = [
            ("peer", self.peer.to_string()),
            ("cluster", self.cluster.to_string()),
            ("name", self.label.clone()),
            ("since", self.since.to_string()),
            crate::compat::offered_field(),
        ];
        fields.into_iter().chain(self.is_ready.map(|is_ready| ("ready", is_ready.to_string()))).collect()
    }

    fn parse<'a>(value: impl Fn(&str) -> Option<&'a str>) -> Option<Advert> {
        Some(Advert {
            peer: value("peer")?.parse().ok()?,
            cluster: value("cluster")?.parse().ok()?,
            label: value("name")?.to_owned(),
            since: value("since")?.parse().ok()?,
            is_ready: value("ready").map(|is_ready| is_ready == "true"),
        })
    }
}

fn failed(error: mdns_sd::Error) -> Error {
    Error::io(format!("multicast DNS does not work here: {error}"))
}

struct HeardAdvert {
    advert: Advert,
    at: Instant,
    /// When the first unanswered query was sent.
    called: Option<Instant>,
}

/// The adverts on the local network.
pub struct Adverts {
    responder: MdnsResponder,
    events: Receiver<ServiceEvent>,
    heard: BTreeMap<String, HeardAdvert>,
    own: Option<Advert>,
    refreshed: Instant,
}

impl Adverts {
    pub fn watch() -> Result<Adverts> {
        let responder = MdnsResponder::between_boards().map_err(failed)?;
        let events = responder.browse(ADVERTS).map_err(failed)?;
        Ok(Adverts { responder, events, heard: BTreeMap::new(), own: None, refreshed: Instant::now() })
    }

    /// Publishes this board's advert, in place of the previous one.
    pub fn publish(&mut self, advert: &Advert, port: u16) -> Result<()> {
        if self.own.as_ref() == Some(advert) {
            return Ok(());
        }
        let id = advert.peer.to_string();
        let label = format!("page-{}", id[id.len().saturating_sub(16)..].to_lowercase());
        let mut service =
            MdnsResponder::service(ADVERTS, &id, &label, port, &advert.record()).map_err(failed)?;
        // Skip probing: peer ids are unique, and a probe would mistake our previous advert for a conflict.
        service.set_requires_probe(false);
        self.responder.0.register(service).map_err(failed)?;
        self.own = Some(advert.clone());
        Ok(())
    }

    /// Asks every machine to repeat its advert. Returns false if the last query was too recent.
    pub fn refresh(&mut self) -> Result<bool> {
        if self.refreshed.elapsed() < MIN_QUERY_INTERVAL {
            return Ok(false);
        }
        self.take_events();
        // This empties the responder's cache, so that it reports only what arrives from now on.
        self.responder.0.stop_browse(ADVERTS).map_err(failed)?;
        self.events = self.responder.browse(ADVERTS).map_err(failed)?;
        self.refreshed = Instant::now();
        self.heard.values_mut().for_each(|heard| heard.called = heard.called.or(Some(self.refreshed)));
        Ok(true)
    }

    fn take_events(&mut self) {
        for event in self.events.try_iter() {
            match event {
                ServiceEvent::ServiceResolved(service) => {
                    let has_room =
                        self.heard.len() < MAX_ADVERTS || self.heard.contains_key(&service.fullname);
                    let advert = Advert::parse(|key| service.txt_properties.get_property_val_str(key));
                    let heard = advert.map(|advert| HeardAdvert { advert, at: Instant::now(), called: None });
                    self.heard
                        .extend(heard.filter(|_| has_room).map(|heard| (service.fullname.clone(), heard)));
                }
                ServiceEvent::ServiceRemoved(_, name) => drop(self.heard.remove(&name)),
                _ => {}
            }
        }
        self.heard.retain(|_, heard| heard.called.is_none_or(|called| called.elapsed() < FORGET_AFTER));
    }

    /// The adverts that have been heard. Without a refresh, those of a board that lost power linger for about
    /// two minutes.
    pub fn current(&mut self) -> Vec<Advert> {
        self.take_events();
        self.heard.values().map(|heard| heard.advert.clone()).collect()
    }

    /// Whether a board was heard just now.
    pub fn is_fresh(&self, peer: &PeerId) -> bool {
        self.heard.values().any(|heard| heard.advert.peer == *peer && heard.at.elapsed() < FRESH_FOR)
    }
}

/// A responder is used for one attempt only, because after a conflict it would keep a name of its own choice.
struct ProbeAttempt {
    responder: MdnsResponder,
    events: Receiver<DaemonEvent>,
    /// When the name was last announced, and how often that was repeated. `None` while it is being probed.
    announced: Option<(Instant, usize)>,
    has_conflict: bool,
}

impl ProbeAttempt {
    fn take_events(&mut self, label: &str) {
        for event in self.events.try_iter() {
            match event {
                DaemonEvent::NameChange(change) if change.original == format!("{label}.local.") => {
                    (self.has_conflict, self.announced) = (true, None);
                }
                DaemonEvent::Announce(..) if !self.has_conflict => {
                    self.announced.get_or_insert((Instant::now(), 0));
                }
                _ => {}
            }
        }
    }
}

/// Answers a name for as long as it is asked to and no other device does.
pub struct NameLease {
    services: &'static [MdnsService],
    port: u16,
    label: Option<String>,
    attempt: Option<ProbeAttempt>,
    conflicts: u32,
    last_conflict: Instant,
}

impl NameLease {
    /// These services are announced with the name.
    pub fn new(services: &'static [MdnsService], port: u16) -> NameLease {
        NameLease { services, port, label: None, attempt: None, conflicts: 0, last_conflict: Instant::now() }
    }

    /// Answers `LABEL.local`, or nothing. To be called every [`NAME_CHECK_INTERVAL`].
    pub fn hold(&mut self, label: Option<&str>) -> Result<()> {
        if self.label.as_deref() != label {
            (self.label, self.attempt, self.conflicts) = (label.map(str::to_owned), None, 0);
        }
        let Some(label) = label else { return Ok(()) };
        let Some(attempt) = &mut self.attempt else {
            if !self.is_taken() || self.last_conflict.elapsed() >= RETRY_DELAY {
                self.attempt = Some(self.probe(label).map_err(failed)?);
            }
            return Ok(());
        };
        attempt.take_events(label);
        if attempt.has_conflict {
            (self.attempt, self.last_conflict) = (None, Instant::now());
            self.conflicts = self.conflicts.saturating_add(1);
            return Ok(());
        }
        let Some((last, repeats)) = attempt.announced else { return Ok(()) };
        self.conflicts = 0;
        if ANNOUNCE_AFTER.get(repeats).is_some_and(|pause| last.elapsed().as_secs() >= *pause) {
            attempt.announced = Some((Instant::now(), repeats + 1));
            attempt.responder.announce(self.services, label, label, self.port).map_err(failed)?;
        }
        Ok(())
    }

    /// Whether it has won the probe and answers, even if that happened after the last [`hold`](Self::hold).
    pub fn is_held(&mut self) -> bool {
        let (Some(attempt), Some(label)) = (&mut self.attempt, &self.label) else { return false };
        attempt.take_events(label);
        attempt.announced.is_some()
    }

    /// Whether another device keeps answering the name.
    pub fn is_taken(&self) -> bool {
        self.conflicts > HAND_OVER_CONFLICTS
    }

    /// For conflicts that a board of the same cluster may have caused.
    pub fn forget_conflicts(&mut self) {
        self.conflicts = 0;
    }

    fn probe(&self, label: &str) -> mdns_sd::Result<ProbeAttempt> {
        let responder = MdnsResponder::start()?;
        let events = responder.0.monitor()?;
        responder.announce(self.services, label, label, self.port)?;
        Ok(ProbeAttempt { responder, events, announced: None, has_conflict: false })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_advert_is_read_back_and_a_broken_one_is_ignored() {
        for is_ready in [None, Some(true), Some(false)] {
            let advert = Advert {
                peer: PeerId::random(),
                cluster: u64::MAX,
                label: "home".into(),
                since: i64::MAX,
                is_ready,
            };
            let record = BTreeMap::from_iter(advert.record());
            assert_eq!(Advert::parse(|key| record.get(key).map(String::as_str)), Some(advert));
            for missing in ["peer", "cluster", "name", "since"] {
                assert_eq!(
                    Advert::parse(|key| record.get(key).filter(|_| key != missing).map(String::as_str)),
                    None
                );
            }
        }
        assert_eq!(Advert::parse(|_| Some("x")), None);
    }
}
