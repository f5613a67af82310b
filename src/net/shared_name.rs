//! A name under `.local` that one of several machines answers at a time.
//!
//! Every machine that could answer it advertises a [`Claim`], and all watch each other's. The one whose turn it is takes a
//! [`Lease`], which probes first (RFC 6762, section 8) and so never takes a name from a machine that still answers. Anyone on
//! the network can advertise a claim: it decides who answers, and lets nobody in.

use crate::lan::Responder;
use libp2p::PeerId;
use mdns_sd::{DaemonEvent, Receiver, ServiceEvent, ServiceInfo};
use pinfold_base::error::{Error, Result};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The name of a cluster unless that is taken, and of a card that is not set up.
pub const DEFAULT_LABEL: &str = "pinfold";
/// How long the others' claims may take to arrive after a start.
pub const LISTEN: Duration = Duration::from_secs(2);
/// Between two looks at whose turn it is.
pub const LOOK: Duration = Duration::from_secs(1);

const CLAIMS: &str = "_pinfold-name._tcp.local.";
/// Most claims that are remembered.
const MAX_CLAIMS: usize = 256;
/// Conflicts in a row that a hand-over can explain.
const HAND_OVER_CONFLICTS: u32 = 3;
/// Before a name that another device answers is tried again. That may be a board which is about to give it up.
const RETRY: Duration = Duration::from_secs(10);

/// A board's offer to answer for its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    pub peer: PeerId,
    pub cluster: u64,
    pub label: String,
    /// Since when the cluster has this name, in Unix nanoseconds.
    pub since: i64,
    /// Since when this board offers it, in Unix nanoseconds.
    pub offered: i64,
}

impl Claim {
    fn record(&self) -> [(&'static str, String); 5] {
        [
            ("peer", self.peer.to_string()),
            ("cluster", self.cluster.to_string()),
            ("name", self.label.clone()),
            ("since", self.since.to_string()),
            ("offered", self.offered.to_string()),
        ]
    }

    fn parse<'a>(value: impl Fn(&str) -> Option<&'a str>) -> Option<Claim> {
        Some(Claim {
            peer: value("peer")?.parse().ok()?,
            cluster: value("cluster")?.parse().ok()?,
            label: value("name")?.to_owned(),
            since: value("since")?.parse().ok()?,
            offered: value("offered")?.parse().ok()?,
        })
    }
}

fn failed(error: mdns_sd::Error) -> Error {
    Error::io(format!("multicast DNS does not work here: {error}"))
}

/// The claims on the local network.
pub struct Claims {
    responder: Responder,
    events: Receiver<ServiceEvent>,
    heard: BTreeMap<String, Claim>,
    own: Option<Claim>,
}

impl Claims {
    pub fn watch() -> Result<Claims> {
        let responder = Responder::start().map_err(failed)?;
        let events = responder.0.browse(CLAIMS).map_err(failed)?;
        Ok(Claims { responder, events, heard: BTreeMap::new(), own: None })
    }

    /// Advertises this board's claim, in place of the previous one.
    pub fn advertise(&mut self, claim: &Claim, port: u16) -> Result<()> {
        if self.own.as_ref() == Some(claim) {
            return Ok(());
        }
        let id = claim.peer.to_string();
        let host = format!("page-{}.local.", id[id.len().saturating_sub(16)..].to_lowercase());
        let mut service =
            ServiceInfo::new(CLAIMS, &id, &host, "", port, &claim.record()[..]).map_err(failed)?;
        // A peer id is unique, and a probe would take the previous claim for a rival's.
        service.set_requires_probe(false);
        self.responder.0.register(service.enable_addr_auto()).map_err(failed)?;
        self.own = Some(claim.clone());
        Ok(())
    }

    /// The claims that have been heard. Those of a board that lost power linger for about two minutes.
    pub fn current(&mut self) -> Vec<Claim> {
        for event in self.events.try_iter() {
            match event {
                ServiceEvent::ServiceResolved(service) => {
                    let has_room =
                        self.heard.len() < MAX_CLAIMS || self.heard.contains_key(&service.fullname);
                    let claim = Claim::parse(|key| service.txt_properties.get_property_val_str(key));
                    self.heard
                        .extend(claim.filter(|_| has_room).map(|claim| (service.fullname.clone(), claim)));
                }
                ServiceEvent::ServiceRemoved(_, name) => drop(self.heard.remove(&name)),
                _ => {}
            }
        }
        self.heard.values().cloned().collect()
    }
}

/// Answers a name for as long as it is asked to and no other device does.
pub struct Lease {
    /// The kind of service that goes with the name, its instance and its port.
    service: (&'static str, String, u16),
    label: Option<String>,
    /// A responder is used for one attempt only, because after a conflict it would keep a name of its own choice.
    attempt: Option<(Responder, Receiver<DaemonEvent>)>,
    conflicts: u32,
    last_conflict: Instant,
}

impl Lease {
    pub fn new(kind: &'static str, instance: String, port: u16) -> Lease {
        Lease {
            service: (kind, instance, port),
            label: None,
            attempt: None,
            conflicts: 0,
            last_conflict: Instant::now(),
        }
    }

    /// Answers `LABEL.local`, or nothing. To be called every [`LOOK`].
    pub fn hold(&mut self, label: Option<&str>) -> Result<()> {
        if self.label.as_deref() != label {
            (self.label, self.attempt, self.conflicts) = (label.map(str::to_owned), None, 0);
        }
        let Some(label) = label else { return Ok(()) };
        let Some((_, events)) = &self.attempt else {
            if !self.is_taken() || self.last_conflict.elapsed() >= RETRY {
                self.attempt = Some(self.announce(label).map_err(failed)?);
            }
            return Ok(());
        };
        for event in events.try_iter().collect::<Vec<_>>() {
            match event {
                DaemonEvent::NameChange(change) if change.original == format!("{label}.local.") => {
                    (self.attempt, self.last_conflict) = (None, Instant::now());
                    self.conflicts = self.conflicts.saturating_add(1);
                    break;
                }
                DaemonEvent::Announce(..) => self.conflicts = 0,
                _ => {}
            }
        }
        Ok(())
    }

    /// Whether another device keeps answering the name.
    pub fn is_taken(&self) -> bool {
        self.conflicts > HAND_OVER_CONFLICTS
    }

    fn announce(&self, label: &str) -> mdns_sd::Result<(Responder, Receiver<DaemonEvent>)> {
        let (kind, instance, port) = &self.service;
        let responder = Responder::start()?;
        let events = responder.0.monitor()?;
        let service =
            ServiceInfo::new(kind, instance, &format!("{label}.local."), "", *port, &[("path", "/")][..])?;
        responder.0.register(service.enable_addr_auto())?;
        Ok((responder, events))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_is_read_back_and_a_broken_one_is_ignored() {
        let claim = Claim {
            peer: PeerId::random(),
            cluster: u64::MAX,
            label: "home".into(),
            since: i64::MAX,
            offered: -1,
        };
        let record = BTreeMap::from(claim.record());
        assert_eq!(Claim::parse(|key| record.get(key).map(String::as_str)), Some(claim));
        for missing in record.keys() {
            assert_eq!(
                Claim::parse(|key| record.get(key).filter(|_| key != *missing).map(String::as_str)),
                None
            );
        }
        assert_eq!(Claim::parse(|_| Some("x")), None);
    }
}
