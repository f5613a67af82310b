//! What this peer had pinned in its Kubo when it switched to the embedded node. Nothing ends those pins there, and an
//! import must not take them for the owner's. All calls block.
//!
//! The record is with the Raft data, because it holds for one membership only: to the next cluster, all of its pins
//! would seem to have ended. It answers for a Kubo only if it covers every [use](KuboUse) of that Kubo. The cluster lists
//! its members' uses, and a list in the peer's folder outlasts the cluster.

use cid::Cid;
use pinfold_base::error::{Error, Result};
use pinfold_base::{durable, lookup, random};
use pinfold_peer::placement::leftovers::LeftoverList;
use pinfold_state::kubo_uses::{used_kubos, uses_of, KuboUse};
use pinfold_state::store::{StateStore, Table};
use pinfold_state::tree::{Lookup as _, Tree};
use pinfold_state::version;
use pinfold_tracker::fingerprints::{Fingerprint, FingerprintFile};
use pinfold_tracker::{shared_node, TableReader};
use serde::de::DeserializeOwned;
use serde::Serialize;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Has the id of the present use. Between two memberships it waits in the peer's folder.
const USES_KUBO: &str = "uses-kubo";
const OWN_USES: &str = "kubo-uses.json";
const PINS: &str = "pins-in-kubo";
/// The ids of the uses that the record covers.
const RECORDED_USES: &str = "recorded-kubo-uses.json";
/// An unknown Kubo has pins of peers that are in no record, and no later switch can tell who has made them.
const UNRECORDED: &str = "unrecorded-pins-in-kubo";

/// What a board knows of the pins that peers have left in a Kubo.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FormerPins {
    /// As far as the board knows, no peer has used it.
    None,
    Recorded,
    Unrecorded,
}

pub struct FormerKubo {
    home: PathBuf,
    data: PathBuf,
}

impl FormerKubo {
    /// `home` is the peer's folder, and `data` that of its Raft data.
    pub fn new(home: &Path, data: &Path) -> Self {
        FormerKubo { home: home.to_owned(), data: data.to_owned() }
    }

    pub(super) fn record(&self) -> FingerprintFile {
        FingerprintFile(self.data.join(PINS))
    }

    /// `kubo` is a peer id. Without one, the answer holds for all Kubos that this board has used.
    pub(super) fn pins_in(&self, kubo: Option<&str>, tree: &Tree) -> Result<FormerPins> {
        let (own, recorded) = (self.own_uses()?, self.recorded_uses()?);
        let mut uses = kubo.map_or(Ok(Vec::new()), |kubo| uses_of(tree, kubo))?;
        uses.extend(own.iter().filter(|own| kubo.is_none_or(|kubo| own.kubo == kubo)).map(|own| own.id));
        if self.has_any(&[UNRECORDED])? || uses.iter().any(|id| !recorded.contains(id)) {
            return Ok(FormerPins::Unrecorded);
        }
        // A record of an older release, or of a use without pins, does not name its Kubo.
        let names_its_kubos =
            !recorded.is_empty() && recorded.iter().all(|id| own.iter().any(|own| own.id == *id));
        let is_of_another = names_its_kubos && uses.is_empty();
        Ok(if self.has_any(&[PINS])? && !is_of_another { FormerPins::Recorded } else { FormerPins::None })
    }

    /// Call this at a start with Kubo.
    pub fn begin_use(&self) -> Result<()> {
        self.resume_use()?;
        if self.present_use()?.is_none() {
            write(&self.data.join(USES_KUBO), &random::id()?)?;
        }
        Ok(())
    }

    /// Lists the present use, unless this peer has pinned nothing yet. `kubo` is the peer id of its Kubo.
    pub(super) fn note_use(&self, kubo: &str, state: &dyn StateStore) -> Result<Option<KuboUse>> {
        let Some(id) = self.present_use()? else { return Ok(None) };
        let (mut own, mut present) = (self.own_uses()?, KuboUse { kubo: kubo.to_owned(), id });
        if own.contains(&present) {
            return Ok(Some(present));
        }
        if own.iter().any(|own| own.id == id) {
            // The pins stay in the Kubo that this peer has left, even those that end from now on.
            present.id = random::id()?;
            write(&self.data.join(USES_KUBO), &present.id)?;
        }
        if state.scan(Table::Local, None, 1)?.is_empty() {
            return Ok(None);
        }
        own.push(present.clone());
        write(&self.home.join(OWN_USES), &own).map(|()| Some(present))
    }

    /// Call this at a start with the embedded node, before the tracker runs.
    pub fn record_if_switched(&self, state: &Arc<dyn StateStore>, has_store: bool) -> Result<()> {
        self.resume_use()?;
        let marker = self.data.join(USES_KUBO);
        let is_marked = lookup::exists(&marker)?;
        // A missing store is a lost disk, or the only sign that a release before 0.32 has left of its use of Kubo.
        if !is_marked && (has_store || Tree(state.clone()).speaks(version::SOURCE_IDENTITIES)?) {
            return Ok(());
        }
        if let Err(error) = self.write_record(state, is_marked) {
            // The tracker is about to forget the pins that end, so a later start would record too few.
            let _ = std::fs::rename(&marker, self.data.join(UNRECORDED));
            return Err(error);
        }
        durable::remove(&marker)
    }

    /// Call this once the leftovers have been listed, before the Raft data is set aside. That list accounts for this peer's
    /// pins so far, so the next membership continues the present use.
    pub fn note_departure(&self, tree: &Tree) -> Result<()> {
        let mut own = self.own_uses()?;
        let count = own.len();
        // The next cluster does not know who else has pinned in these Kubos.
        for kubo in BTreeSet::from_iter(own.iter().map(|own| own.kubo.clone())) {
            let uses = uses_of(tree, &kubo)?.into_iter().map(|id| KuboUse { kubo: kubo.clone(), id });
            own.extend(Vec::from_iter(uses.filter(|other| !own.contains(other))));
        }
        if own.len() > count {
            write(&self.home.join(OWN_USES), &own)?;
        }
        let Some(id) = self.present_use()? else { return Ok(()) };
        if !self.has_any(&[UNRECORDED, shared_node::FILE])? {
            write(&self.home.join(USES_KUBO), &id)?;
        }
        // Should this data be put back, it will not know what the next membership has pinned.
        durable::write_private(&self.data.join(USES_KUBO), b"")
    }

    /// The peer ids of all Kubos that this board or its cluster have used.
    pub(super) fn used_kubos(&self, tree: &Tree) -> Result<BTreeSet<String>> {
        Ok(self.own_uses()?.into_iter().map(|own| own.kubo).chain(used_kubos(tree)?).collect())
    }

    fn resume_use(&self) -> Result<()> {
        let waiting = self.home.join(USES_KUBO);
        let Some(id) = read::<Option<u64>>(&waiting)? else { return Ok(()) };
        write(&self.data.join(USES_KUBO), &id)?;
        durable::remove(&waiting)
    }

    fn write_record(&self, state: &Arc<dyn StateStore>, is_marked: bool) -> Result<()> {
        let (file, present) = (self.record(), self.present_use()?);
        let Some(mut keys) = self.former_pins(&**state)? else {
            // A listed use that the record does not cover says as much, and names its Kubo.
            if !self.own_uses()?.iter().any(|own| Some(own.id) == present) {
                durable::write_private(&self.data.join(UNRECORDED), b"")?;
                durable::remove(&file.0)?;
            }
            return Ok(());
        };
        keys.extend(file.read()?);
        let mut records = TableReader::new(state.clone(), Table::Local);
        while let Some((key, _)) = records.next_row()? {
            keys.push(Fingerprint::of(&key));
        }
        // An empty record still tells that none of Kubo's pins was this peer's.
        if is_marked || !keys.is_empty() {
            keys.sort_unstable();
            keys.dedup();
            file.replace(&keys)?;
        }
        let Some(id) = present else { return Ok(()) };
        write(&self.data.join(RECORDED_USES), &[self.recorded_uses()?, vec![id]].concat())
    }

    /// What this peer has pinned in former memberships and not yet settled. `None` if a record would mislead: another member
    /// has pinned in the Kubo too, or a pin would seem to have ended although this cluster may never have known it.
    fn former_pins(&self, state: &dyn StateStore) -> Result<Option<Vec<Fingerprint>>> {
        if self.has_any(&[UNRECORDED, shared_node::FILE])? {
            return Ok(None);
        }
        let known = |cid: Result<Option<Cid>>| {
            let Some(key) = cid?.map(|cid| cid.to_bytes()) else { return Ok(None) };
            Ok(state.get(Table::Pins, &key)?.map(|_| Fingerprint::of(&key)))
        };
        LeftoverList::in_folder(&self.home).cids()?.map(known).collect()
    }

    fn present_use(&self) -> Result<Option<u64>> {
        read(&self.data.join(USES_KUBO))
    }

    fn own_uses(&self) -> Result<Vec<KuboUse>> {
        read(&self.home.join(OWN_USES))
    }

    fn recorded_uses(&self) -> Result<Vec<u64>> {
        read(&self.data.join(RECORDED_USES))
    }

    fn has_any(&self, names: &[&str]) -> Result<bool> {
        names.iter().try_fold(false, |found, name| Ok(found || lookup::exists(&self.data.join(name))?))
    }
}

/// A missing file has the default value, and so has the empty marker of 0.32 and 0.33.
fn read<T: DeserializeOwned + Default>(file: &Path) -> Result<T> {
    let Some(bytes) = lookup::read_if_present(file)?.filter(|bytes| !bytes.is_empty()) else {
        return Ok(T::default());
    };
    serde_json::from_slice(&bytes).map_err(|error| {
        Error::corrupt(format!("{} is damaged ({error}): delete it, and restart the peer", file.display()))
    })
}

fn write(file: &Path, value: &impl Serialize) -> Result<()> {
    durable::write_private(file, serde_json::json!(value).to_string().as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinfold_state::store::memory::MemoryState;
    use pinfold_state::store::WriteBatch;
    use pinfold_state::{Applied, Command, StateMachine};

    const LEFTOVER: &str = "QmT78zSuBmuS4z925WZfrqQ1qHaJ56DQaTfyMUF7F8ff5o";

    /// What a board knows of the Kubos A and B after these steps. "A" is a run with that Kubo, in which the peer has a pin.
    fn after(steps: &str) -> [FormerPins; 2] {
        let folder = tempfile::tempdir().unwrap();
        let (home, data) = (folder.path(), folder.path().join("raft"));
        let (kubo, state) =
            (FormerKubo::new(home, &data), Arc::new(MemoryState::new()) as Arc<dyn StateStore>);
        let (leftovers, mut has_store) = (home.join("leftovers.ndjson"), false);
        let mut machine = StateMachine::open(state.clone()).unwrap();
        for step in steps.split(", ") {
            std::fs::create_dir_all(&data).unwrap();
            match step {
                "A" | "B" => {
                    let pin = (Table::Local, b"pin".to_vec(), Some(Vec::new()));
                    state.write(WriteBatch::new(vec![pin], None)).unwrap();
                    kubo.begin_use().unwrap();
                    kubo.note_use(step, &*state).unwrap().unwrap();
                }
                "A without pins" => {
                    kubo.begin_use().unwrap();
                    assert_eq!(kubo.note_use("A", &*state), Ok(None));
                }
                "older release" => std::fs::write(data.join(USES_KUBO), b"").unwrap(),
                "another peer on A" => {
                    let note = Command::Kubo(KuboUse { kubo: "A".into(), id: 1 }).encode();
                    machine.apply_entry(Applied { index: 1, term: 1 }, &note).unwrap().0.unwrap();
                }
                "embedded" => {
                    kubo.record_if_switched(&state, std::mem::replace(&mut has_store, true)).unwrap()
                }
                "failed switch" => {
                    std::fs::create_dir(data.join(PINS)).unwrap();
                    kubo.record_if_switched(&state, has_store).unwrap_err();
                    std::fs::remove_dir(data.join(PINS)).unwrap();
                }
                "share" => std::fs::write(data.join(shared_node::FILE), b"").unwrap(),
                "list leftovers" => {
                    let line = serde_json::json!({ "cid": LEFTOVER, "name": "", "common": false });
                    write(&leftovers, &line).unwrap();
                }
                "pin leftovers" => {
                    let pin = (Table::Pins, LEFTOVER.parse::<Cid>().unwrap().to_bytes(), Some(Vec::new()));
                    state.write(WriteBatch::new(vec![pin], None)).unwrap();
                }
                "forget other peers" => {
                    state
                        .write(WriteBatch::new(vec![(Table::Meta, b"kubo/A".to_vec(), None)], None))
                        .unwrap();
                }
                "damage leftovers" => std::fs::write(&leftovers, b"\n{").unwrap(),
                "leave and return" => {
                    kubo.note_departure(&Tree(state.clone())).unwrap();
                    std::fs::remove_file(home.join(USES_KUBO)).unwrap();
                }
                "settle" => std::fs::remove_file(&leftovers).unwrap(),
                "lose data" => std::fs::remove_dir_all(&data).unwrap(),
                "leave" => {
                    kubo.note_departure(&Tree(state.clone())).unwrap();
                    std::fs::remove_dir_all(&data).unwrap();
                }
                other => panic!("there is no step {other}"),
            }
        }
        let [a, b, any] =
            [Some("A"), Some("B"), None].map(|id| kubo.pins_in(id, &Tree(state.clone())).unwrap());
        assert!(a == any || steps.contains('B') || steps.contains("another"), "{steps}");
        [a, b]
    }

    #[test]
    fn a_board_that_has_pinned_in_no_kubo_knows_of_no_pins_there() {
        for steps in ["A without pins", "A without pins, lose data", "list leftovers, leave"] {
            assert_eq!(after(steps), [FormerPins::None; 2], "{steps}");
        }
    }

    #[test]
    fn a_record_answers_for_its_own_kubo_only() {
        for steps in [
            "A, embedded, embedded",
            "embedded, A, A, embedded, A, embedded",
            "A without pins, leave, A, embedded",
            "A, list leftovers, leave, A, settle, embedded",
            "A, list leftovers, leave, pin leftovers, embedded",
            "older release, A, embedded",
        ] {
            assert_eq!(after(steps), [FormerPins::Recorded, FormerPins::None], "{steps}");
        }
        assert_eq!(after("A, embedded, B, embedded"), [FormerPins::Recorded; 2]);
        assert_eq!(after("A, B, embedded"), [FormerPins::Unrecorded, FormerPins::Recorded]);
    }

    #[test]
    fn what_names_no_kubo_holds_for_all() {
        assert_eq!(after("older release, embedded"), [FormerPins::Recorded; 2]);
        assert_eq!(after("older release, share, embedded"), [FormerPins::Unrecorded; 2]);
        assert_eq!(after("A, failed switch, embedded"), [FormerPins::Unrecorded; 2]);
    }

    #[test]
    fn there_is_never_again_a_record_of_a_kubo_that_has_other_pins_of_peers() {
        for steps in [
            "A, share, embedded",
            "A, embedded, A, share, embedded",
            "A, list leftovers, leave, A, embedded, settle",
            "embedded, A, list leftovers, leave, embedded, settle",
            "A, embedded, leave",
            "A, embedded, A, leave",
            "A, embedded, lose data",
            "A, lose data",
            "A, B",
            "A, share, leave",
            "A, damage leftovers, leave, A, embedded, settle",
            "A, leave and return",
            "another peer on A",
            "A, another peer on A, leave, forget other peers",
        ] {
            for then in ["embedded", "A, embedded", "leave, embedded", "A, leave, A, embedded"] {
                let [used, other] = after(&format!("{steps}, {then}"));
                assert_eq!(used, FormerPins::Unrecorded, "{steps}, {then}");
                assert!(other != FormerPins::Unrecorded || steps.contains('B'), "{steps}, {then}");
            }
        }
    }
}
