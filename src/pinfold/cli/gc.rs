//! `ipfs gc`. The answer may name millions of blocks, so it is printed while it is parsed.

use super::ctl::Ctl;
use hyper::Method;
use pinfold_base::log::plain;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::output::{Encoding, Output};
use pinfold_client::stream::BodyReader;
use pinfold_client::Query;
use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::Deserialize;
use std::io::BufReader;

/// A peer's error belongs in its heading but arrives last, so this much of its list is held back. After a
/// longer list, the heading is repeated with the error.
const MAX_HELD: usize = 8 << 20;

impl Ctl<'_> {
    pub(super) fn gc(&mut self, local: bool) -> Outcome {
        // ipfs-cluster-ctl exits with 0 whatever the peers report.
        if self.print_collection(local)? && self.own {
            return Err(Failure::Found);
        }
        Ok(())
    }

    /// Returns whether a peer has reported an error.
    fn print_collection(&mut self, local: bool) -> Outcome<bool> {
        let mut query = Query::default();
        query.switch("local", local);
        let path = query.on("/ipfs/gc");
        if self.out.encoding == Encoding::Json {
            let answer = self.client.call(&Method::POST, &path)?.unwrap_or_default();
            let mut peers = answer["peer_map"].as_object().into_iter().flat_map(|peers| peers.values());
            let has_failed = peers.any(|peer| peer["error"].as_str().is_some_and(|error| !error.is_empty()));
            return self.out.json(&answer).map(|()| has_failed);
        }
        let mut answer = self.client.open(&Method::POST, &path)?;
        let mut reader = BodyReader::new(&mut answer, Box::new(|_| ()));
        let mut printer =
            Printer { out: self.out, peer: PeerReport::default(), printed: Ok(()), has_failed: false };
        let mut json = serde_json::Deserializer::from_reader(BufReader::new(&mut reader));
        let parsed = LevelVisitor(JsonLevel::Answer, &mut printer).deserialize(&mut json);
        let unexpected = |error| Failure::Transport(format!("unexpected answer to POST /ipfs/gc: {error}"));
        parsed.map_err(|error| reader.failure.unwrap_or_else(|| unexpected(error)))?;
        printer.printed.map(|()| printer.has_failed)
    }
}

#[derive(Deserialize)]
struct CollectedKey {
    key: Option<String>,
    #[serde(default)]
    error: String,
}

#[derive(Default)]
struct PeerReport {
    id: String,
    name: String,
    error: String,
    lines: String,
    has_heading: bool,
}

struct Printer<'a> {
    out: &'a mut Output,
    peer: PeerReport,
    /// The answer is read to its end even if nobody reads the output, or the collection would stop.
    printed: Outcome,
    has_failed: bool,
}

impl Printer<'_> {
    fn print(&mut self) {
        let PeerReport { id, name, error, lines, has_heading } = &mut self.peer;
        self.has_failed |= !error.is_empty();
        if !std::mem::replace(has_heading, true) || !error.is_empty() {
            let (name, label) = (
                plain(if name.is_empty() { id } else { name }),
                if error.is_empty() { "" } else { " | ERROR: " },
            );
            lines.insert_str(0, &format!("{name:<15}{label}{}\n  > CIDs:\n", plain(error)));
        }
        if self.printed.is_ok() {
            self.printed = self.out.text(lines);
        }
        lines.clear();
    }
}

#[derive(Clone, Copy)]
enum JsonLevel {
    Answer,
    Peers,
    Peer,
    Keys,
}

struct LevelVisitor<'a, 'out>(JsonLevel, &'a mut Printer<'out>);

impl<'de> DeserializeSeed<'de> for LevelVisitor<'_, '_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<(), D::Error> {
        match self.0 {
            JsonLevel::Keys => json.deserialize_any(self),
            _ => json.deserialize_map(self),
        }
    }
}

impl<'de> Visitor<'de> for LevelVisitor<'_, '_> {
    type Value = ();

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a report of removed blocks")
    }

    /// A peer that removed nothing may send `null`.
    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let LevelVisitor(level, printer) = self;
        let mut lacks_peers = matches!(level, JsonLevel::Answer);
        while let Some(field) = map.next_key::<String>()? {
            match (level, field.as_str()) {
                (JsonLevel::Answer, "peer_map") => {
                    lacks_peers = false;
                    map.next_value_seed(LevelVisitor(JsonLevel::Peers, printer))?;
                }
                (JsonLevel::Peers, _) => {
                    printer.peer = PeerReport { id: field, ..PeerReport::default() };
                    map.next_value_seed(LevelVisitor(JsonLevel::Peer, printer))?;
                    printer.print();
                }
                (JsonLevel::Peer, "peername") => printer.peer.name = map.next_value()?,
                (JsonLevel::Peer, "error") => printer.peer.error = map.next_value()?,
                (JsonLevel::Peer, "keys") => map.next_value_seed(LevelVisitor(JsonLevel::Keys, printer))?,
                _ => _ = map.next_value::<IgnoredAny>()?,
            }
        }
        if lacks_peers {
            return Err(A::Error::missing_field("peer_map"));
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut keys: A) -> Result<(), A::Error> {
        let printer = self.1;
        while let Some(CollectedKey { key, error }) = keys.next_element()? {
            let line = if error.is_empty() { key.unwrap_or_default() } else { format!("ERROR: {error}") };
            printer.peer.lines += &format!("    - {}\n", plain(&line));
            if printer.peer.lines.len() > MAX_HELD {
                printer.print();
            }
        }
        Ok(())
    }
}
