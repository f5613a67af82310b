//! What the commands so far have promised to keep. The model does not predict the tree: it inspects the tree
//! after every step, and checks that whatever has disappeared was allowed to.

use super::steps::{DAY, HOUR};
use pinfold_state::tree::{REMOVED, ROOT};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The lifetime of a link, minus the real time that a run can take.
const LINK_LIFE: i64 = 7 * DAY - HOUR;

/// What a step that succeeded may do.
pub enum Effect {
    /// Nothing leaves the tree.
    Adds,
    /// Entries may move, also to Removed.
    Rearranges,
    /// Like `Rearranges`, and the entry at this path is now an ordinary file or folder.
    Saves(String),
    Deletes(u64),
    Empties,
    /// Makes or changes a plain pin, or changes added entries.
    Pins(String),
    PinsPlainly(String),
    Expires(String),
    Unpins(String),
    Requests {
        id: String,
        cid: String,
    },
    EndsRequest(String),
    Shares {
        id: String,
        address: String,
        size: u64,
    },
    Unshares(String),
}

/// An entry of the tree or of Removed, as an export has it.
#[derive(Clone, Debug)]
pub struct Entry {
    pub id: u64,
    /// Escaped for a URL.
    pub path: String,
    pub cid: Option<String>,
    pub size: u64,
    pub is_folder: bool,
    pub is_removed: bool,
    /// Where it is, or was before it was removed; not escaped.
    pub origin: String,
    /// Its own settings for the number of copies and the retention time.
    pub settings: [Value; 2],
    /// Its id and those of the folders above it, from the top.
    lineage: Vec<u64>,
    /// The CIDs of the added entries in `lineage`.
    pub added: Vec<String>,
}

pub struct Link {
    id: String,
    pub address: String,
    pub size: u64,
    until: i64,
}

#[derive(Default)]
pub struct Promises {
    /// In the export's order, which does not depend on ids.
    entries: Vec<Entry>,
    /// Until when each item in Removed can be restored.
    deadlines: BTreeMap<u64, i64>,
    /// Files that no unpin or expiry may affect.
    ordinary: BTreeSet<u64>,
    /// CIDs that were ever given an expiry.
    expiring: BTreeSet<String>,
    plain_pins: BTreeSet<String>,
    /// CIDs by request id.
    requests: BTreeMap<String, String>,
    links: Vec<Link>,
    /// Every CID so far, in the order of appearance.
    known: Vec<String>,
}

pub fn entries_of(export: &[Value]) -> Vec<Entry> {
    let mut entries: Vec<Entry> = Vec::new();
    for record in export.iter().filter_map(|line| line["tree"].as_array()).flatten() {
        let (entry, folder) = (&record["entry"], record["folder"].as_u64().expect("a folder"));
        let above = entries.iter().find(|above| above.id == folder);
        if above.is_none() && ![ROOT, REMOVED].contains(&folder) {
            continue;
        }
        let id = entry["id"].as_u64().expect("an id");
        let name = entry["name"].as_str().expect("a name").replace(' ', "%20");
        let cid = entry["content"]["cid"].as_str().map(str::to_owned);
        let (mut lineage, mut added) =
            above.map(|above| (above.lineage.clone(), above.added.clone())).unwrap_or_default();
        lineage.push(id);
        added.extend(cid.clone().filter(|_| record["claim"].get("added").is_some()));
        entries.push(Entry {
            id,
            path: above.map_or(name.clone(), |above| format!("{}/{name}", above.path)),
            origin: match (above, entry["origin"]["path"].as_str()) {
                (Some(above), _) => format!("{}/{name}", above.origin),
                (None, origin) => origin.map_or(name, str::to_owned),
            }
            .replace("%20", " "),
            settings: [entry["copies"].clone(), record["keep"].clone()],
            cid,
            size: entry["size"].as_u64().expect("a size"),
            is_folder: entry["body"].get("folder").is_some(),
            is_removed: above.map_or(folder == REMOVED, |above| above.is_removed),
            lineage,
            added,
        });
    }
    entries
}

impl Promises {
    pub fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter()
    }

    pub fn links(&self) -> &[Link] {
        &self.links
    }

    pub fn link_ids(&self) -> Vec<String> {
        self.links.iter().map(|link| link.id.clone()).collect()
    }

    /// The CIDs that plain pins and requests keep.
    pub fn pinned(&self) -> impl Iterator<Item = &String> {
        self.plain_pins.iter().chain(self.requests.values())
    }

    pub fn readable_cids(&self) -> Vec<String> {
        let kept = self.entries.iter().filter_map(|entry| entry.cid.as_ref()).chain(self.pinned());
        Vec::from_iter(kept.cloned().collect::<BTreeSet<_>>())
    }

    pub fn known_cids(&self) -> Vec<String> {
        self.known.clone()
    }

    /// From now on no unpin or expiry may affect these files.
    pub fn promise_ordinary(&mut self, ids: Vec<u64>) {
        self.ordinary.extend(ids);
    }

    pub fn known_cid(&self, choice: usize) -> Option<String> {
        self.known.get(choice % self.known.len().max(1)).cloned()
    }

    /// Checks and records the state after a step. `now` is the peers' time.
    pub fn observe(
        &mut self,
        effect: &Effect,
        export: &[Value],
        removed: &[Value],
        now: i64,
    ) -> Result<(), String> {
        let before = std::mem::replace(&mut self.entries, entries_of(export));
        for old in before.iter().filter(|old| !old.is_folder) {
            match self.entries.iter().find(|new| new.id == old.id) {
                None if !self.may_vanish(old, effect, now) => return Err(format!("{old:?} has vanished")),
                None => drop(self.ordinary.remove(&old.id)),
                Some(new) if new.is_removed && !old.is_removed && !self.may_be_removed(old, effect) => {
                    return Err(format!("{old:?} was moved to Removed"));
                }
                Some(_) => {}
            }
        }
        let deadline = |item: &Value| {
            let id = u64::from_str_radix(item["id"].as_str().expect("an id"), 16).expect("an id");
            let until: pinfold_base::clock::Timestamp =
                serde_json::from_value(item["until"].clone()).expect("a time");
            (id, until.secs)
        };
        self.deadlines = removed.iter().map(deadline).collect();
        self.links.retain(|link| now < link.until);
        self.note(effect, now);
        let pins = export.iter().filter_map(|pin| pin["cid"].as_str());
        for cid in self.entries.iter().filter_map(|entry| entry.cid.as_deref()).chain(pins) {
            if !self.known.iter().any(|known| known == cid) {
                self.known.push(cid.to_owned());
            }
        }
        Ok(())
    }

    fn may_vanish(&self, file: &Entry, effect: &Effect, now: i64) -> bool {
        let is_due =
            file.is_removed && self.deadlines.get(&file.lineage[0]).is_some_and(|until| *until <= now);
        let is_unpinned = |cid: &String| {
            self.expiring.contains(cid) || matches!(effect, Effect::Unpins(unpinned) if unpinned == cid)
        };
        match effect {
            Effect::Deletes(id) if file.lineage.contains(id) => true,
            Effect::Empties if file.is_removed => true,
            _ => is_due || !self.ordinary.contains(&file.id) && file.added.iter().any(is_unpinned),
        }
    }

    fn may_be_removed(&self, file: &Entry, effect: &Effect) -> bool {
        match effect {
            Effect::Rearranges | Effect::Saves(_) | Effect::Deletes(_) => true,
            Effect::EndsRequest(id) => file.added.contains(id) && !self.ordinary.contains(&file.id),
            _ => false,
        }
    }

    fn note(&mut self, effect: &Effect, now: i64) {
        match effect {
            Effect::Saves(path) => {
                let top = self
                    .entries
                    .iter()
                    .find(|entry| !entry.is_removed && entry.path == *path)
                    .map(|top| top.id);
                let saved =
                    self.entries.iter().filter(|entry| top.is_some_and(|top| entry.lineage.contains(&top)));
                self.ordinary.extend(saved.map(|entry| entry.id));
            }
            Effect::Pins(cid) if self.entries.iter().all(|entry| !entry.added.contains(cid)) => {
                self.plain_pins.insert(cid.clone());
            }
            // The command may find an existing plain pin and keep its expiry.
            Effect::PinsPlainly(cid) if !self.expiring.contains(cid) => {
                self.plain_pins.insert(cid.clone());
            }
            Effect::Expires(cid) => {
                self.plain_pins.remove(cid);
                self.expiring.insert(cid.clone());
            }
            Effect::Unpins(cid) => {
                self.plain_pins.remove(cid);
                self.requests.retain(|_, requested| requested != cid);
            }
            Effect::Requests { id, cid } => drop(self.requests.insert(id.clone(), cid.clone())),
            // The pinning service lists a plain pin with its CID as the request ID.
            Effect::EndsRequest(id) => {
                self.plain_pins.remove(id);
                self.requests.remove(id);
            }
            Effect::Shares { id, address, size } => {
                self.links.push(Link {
                    id: id.clone(),
                    address: address.clone(),
                    size: *size,
                    until: now + LINK_LIFE,
                });
            }
            Effect::Unshares(id) => self.links.retain(|link| link.id != *id),
            _ => {}
        }
    }
}
