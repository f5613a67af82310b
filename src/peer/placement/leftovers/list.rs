//! `leftovers.ndjson`: the pins that this board held when its Raft data was set aside. All calls block.
//!
//! Each [`FormerCluster`] line is followed by that cluster's pins. Pins after a damaged line are attributed
//! to an unknown cluster, so only an admin can delete them.

use super::inherited::claims_of;
use cid::Cid;
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_base::types::json;
use pinfold_base::{durable, lookup};
use pinfold_state::store::{StateStore, Table};
use pinfold_state::tree::{has_private_mark, Tree, ROOT};
use pinfold_state::{recoveries, Applied, Pin, PinReader, RaftId, StateMachine};
use pinfold_tracker::TableReader;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{BufRead as _, BufReader, BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const FORMAT: u8 = 1;

/// A membership that has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerCluster {
    pub cluster_id: u64,
    pub raft_id: RaftId,
    /// The last entry of its log, if that is known.
    pub last: Option<Applied>,
    /// A recovered cluster that has every change that this board knew.
    pub covered_by: Option<u64>,
}

impl FormerCluster {
    /// Whether a cluster has had all of this board's former pins, in which case any that it lacks were
    /// deleted.
    pub(super) fn is_continued_by(&self, cluster_id: u64, state: &Arc<dyn StateStore>) -> Result<bool> {
        if cluster_id == self.cluster_id {
            // The same peers may have founded another cluster under this id.
            return Ok(StateMachine::open(state.clone())?.is_removed(self.raft_id));
        }
        let covers =
            |upto: Applied| self.last.is_some_and(|last| upto.term >= last.term && upto.index >= last.index);
        Ok(self.covered_by == Some(cluster_id)
            || recoveries(&**state)?.iter().any(|recovery| {
                self.covered_by == Some(recovery.from)
                    || recovery.from == self.cluster_id && covers(recovery.upto)
            }))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FormerPin {
    pub cid: Cid,
    /// Its path or name, if known.
    pub name: String,
    /// Whether every user could see it.
    pub is_common: bool,
    /// See [`claims_of`]. Releases before 0.28 did not record it.
    pub claims: Option<u64>,
    pub cluster: Option<FormerCluster>,
}

impl FormerPin {
    pub(super) fn unknown(cid: Cid) -> Self {
        FormerPin { cid, name: String::new(), is_common: false, claims: None, cluster: None }
    }

    fn described(pin: Pin, tree: &Tree) -> Result<Self> {
        let is_common = !has_private_mark(tree, Some(&pin))? && tree.keeps_only_common_files(&pin.cid)?;
        let mut shortest = None::<String>;
        tree.any_user(&pin.cid, |entry| {
            let path = entry.path();
            if entry.area() == ROOT && shortest.as_ref().is_none_or(|known| path.len() < known.len()) {
                shortest = Some(path);
            }
            Ok(false)
        })?;
        let claims = Some(claims_of(&pin, tree)?);
        Ok(FormerPin { cid: pin.cid, name: shortest.unwrap_or(pin.name), is_common, claims, cluster: None })
    }
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Line {
    Pin { cid: String, name: String, common: bool, claims: Option<u64> },
    Cluster { format: u8, cluster: Option<FormerCluster> },
}

#[derive(Clone)]
pub struct LeftoverList(PathBuf);

impl LeftoverList {
    pub fn in_folder(folder: &Path) -> Self {
        LeftoverList(folder.join("leftovers.ndjson"))
    }

    /// Adds what the tracker has pinned or was to pin, from a state that is about to be set aside.
    pub fn record(&self, state: &Arc<dyn StateStore>, cluster: FormerCluster) -> Result<()> {
        let (pins, tree) = (PinReader::new(state.clone()), Tree(state.clone()));
        let members = StateMachine::open(state.clone())?.members();
        let me = members.iter().find(|member| member.raft_id == cluster.raft_id);
        let rows = |table| {
            let mut reader = TableReader::new(state.clone(), table);
            std::iter::from_fn(move || reader.next_row().transpose())
        };
        // After a power cut, only the log knows of the latest uploads.
        let is_to_hold = |pin: &Pin| me.is_some_and(|me| me.is_to_hold(pin));
        let is_tracked = |cid: &Cid| Ok::<_, Error>(state.get(Table::Local, &cid.to_bytes())?.is_some());
        let unrecorded = |(_, value): (Vec<u8>, Vec<u8>)| {
            let pin = Pin::decode(&value)?;
            Ok((is_to_hold(&pin) && !is_tracked(&pin.cid)?).then_some(pin.cid))
        };
        let described = |cid: Result<Cid>| {
            let cid = cid?;
            let pin = pins
                .get(&cid)?
                .map_or(Ok(FormerPin::unknown(cid)), |pin| FormerPin::described(pin, &tree))?;
            Ok(FormerPin { cluster: Some(cluster), ..pin })
        };
        let recorded = rows(Table::Local).map(|row| crate::rpc::cid_of(&row?.0));
        let all = recorded.chain(rows(Table::Pins).filter_map(|row| row.and_then(unrecorded).transpose()));
        if !self.exists()? {
            return self.append(all.map(described));
        }
        // An earlier cluster may have deleted what this one has kept, so a pin must not stay listed under that cluster.
        let renewed = |old: FormerPin| match pins.get(&old.cid)? {
            Some(pin) if is_to_hold(&pin) || is_tracked(&pin.cid)? => Ok(None),
            Some(pin) => described(Ok(pin.cid)).map(Some),
            None => Ok((!is_tracked(&old.cid)?).then_some(old)),
        };
        let earlier = self.read()?.filter_map(|old| old.and_then(renewed).transpose());
        durable::write_private_with(&self.0, |out| self.write(out, earlier.chain(all.map(described))))
    }

    pub fn exists(&self) -> Result<bool> {
        lookup::exists(&self.0)
    }

    /// A damaged line is `None`.
    pub fn cids(&self) -> Result<impl Iterator<Item = Result<Option<Cid>>>> {
        Ok(self.read_with_gaps()?.map(|pin| Ok(pin?.map(|pin| pin.cid))))
    }

    pub(super) fn append(&self, pins: impl Iterator<Item = Result<FormerPin>>) -> Result<()> {
        let mut pins = pins.peekable();
        if pins.peek().is_none() {
            return Ok(());
        }
        let file =
            File::options().append(true).create(true).mode(0o600).open(&self.0).context(self.0.display())?;
        self.write(&mut &file, pins)?;
        file.sync_all().context(self.0.display())?;
        durable::sync_folder(durable::folder_of(&self.0))
    }

    pub(super) fn retain(&self, stays: impl Fn(&Cid) -> bool) -> Result<()> {
        let mut pins = self.read()?.filter(|pin| pin.as_ref().map_or(true, |pin| stays(&pin.cid))).peekable();
        match pins.peek() {
            Some(_) => durable::write_private_with(&self.0, |out| self.write(out, pins)),
            None if self.exists()? => std::fs::remove_file(&self.0).context(self.0.display()),
            None => Ok(()),
        }
    }

    fn write(&self, out: &mut dyn Write, pins: impl Iterator<Item = Result<FormerPin>>) -> Result<()> {
        let (mut out, mut current) = (BufWriter::new(out), None);
        for pin in pins {
            let FormerPin { cid, name, is_common, claims, cluster } = pin?;
            let heading = (current.replace(cluster) != Some(cluster))
                .then_some(Line::Cluster { format: FORMAT, cluster });
            for line in heading.into_iter().chain([Line::Pin {
                cid: cid.to_string(),
                name,
                common: is_common,
                claims,
            }]) {
                // The line break comes first, to end a line that a power cut has torn.
                out.write_all(&[b"\n", json::to_vec(&line)?.trim_ascii_end()].concat())
                    .context(self.0.display())?;
            }
        }
        out.flush().context(self.0.display())
    }

    pub(super) fn read(&self) -> Result<impl Iterator<Item = Result<FormerPin>> + Send> {
        Ok(self.read_with_gaps()?.filter_map(Result::transpose))
    }

    fn read_with_gaps(&self) -> Result<impl Iterator<Item = Result<Option<FormerPin>>> + Send> {
        let (path, mut current) = (self.0.display().to_string(), None);
        let mut parse = move |line: Result<Vec<u8>>| {
            let line = line?;
            match serde_json::from_slice(&line) {
                Ok(Line::Pin { cid, name, common, claims }) => {
                    return Ok(Some(cid.parse().ok().map(|cid| FormerPin {
                        cid,
                        name,
                        is_common: common,
                        claims,
                        cluster: current,
                    })))
                }
                Ok(Line::Cluster { format: FORMAT, cluster }) => current = cluster,
                Ok(Line::Cluster { .. }) => {
                    return Err(Error::version(format!(
                        "{path} was written by a newer pinfold: use that one"
                    )))
                }
                Err(_) => {
                    current = None;
                    return Ok((!line.is_empty()).then_some(None));
                }
            }
            Ok(None)
        };
        Ok(lines_of(&self.0)?.filter_map(move |line| parse(line).transpose()))
    }
}

/// A missing file has no lines.
pub(super) fn lines_of(path: &Path) -> Result<impl Iterator<Item = Result<Vec<u8>>> + Send> {
    let name = path.display().to_string();
    let file = lookup::if_present(File::open(path)).context(&name)?;
    let lines = file.into_iter().flat_map(|file| BufReader::new(file).split(b'\n'));
    Ok(lines.map(move |line| line.context(&name)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use libp2p::PeerId;
    use pinfold_base::clock::Timestamp;
    use pinfold_ipfs::unixfs::hash::{cid_of, RAW};
    use pinfold_state::store::memory::MemoryState;
    use pinfold_state::store::WriteBatch;
    use pinfold_state::tree::{Op, RestoreClaim, RestoreStep, TreeChange};
    use pinfold_state::{version, Command, Member, PinChange, RaftRole, RaiseVersion, Recovery};
    use std::collections::BTreeMap;

    #[test]
    fn only_a_cluster_that_has_all_of_a_boards_log_continues_it() {
        let state: Arc<dyn StateStore> = Arc::new(MemoryState::new());
        let at = |index| Applied { index, term: 1 };
        let survivor = Member {
            raft_id: 9,
            peer_id: PeerId::random(),
            name: "far".into(),
            addresses: Vec::new(),
            role: RaftRole::Voter,
            version: String::new(),
            witness: false,
        };
        StateMachine::open(state.clone())
            .unwrap()
            .recover(at(1), &survivor, Recovery { from: 1, upto: at(5) })
            .unwrap();
        for (cluster_id, last, covered_by, expected, why) in [
            (1, Some(5), None, true, "the recovery had its whole log"),
            (1, Some(6), None, false, "it has one more change"),
            (1, None, None, false, "its log may be longer than its state"),
            (1, None, Some(2), true, "its other entries were only elections"),
            (7, Some(1), None, false, "an unrelated cluster"),
            (2, Some(1), None, false, "the same id, but it was never a member"),
        ] {
            let former = FormerCluster { cluster_id, raft_id: 3, last: last.map(at), covered_by };
            assert_eq!(former.is_continued_by(2, &state).unwrap(), expected, "{why}");
        }
    }

    fn former(cluster_id: u64) -> FormerCluster {
        FormerCluster { cluster_id, raft_id: 1, last: None, covered_by: None }
    }

    /// The state after these commands, on a board that has pinned the `tracked` CIDs.
    fn state_after(commands: Vec<Command>, tracked: &[Cid]) -> Arc<dyn StateStore> {
        let state: Arc<dyn StateStore> = Arc::new(MemoryState::new());
        let mut machine = StateMachine::open(state.clone()).unwrap();
        for (index, command) in
            (1..).zip([Command::Version(RaiseVersion(version::SPOKEN))].into_iter().chain(commands))
        {
            machine.apply_entry(Applied { index, term: 1 }, &command.encode()).unwrap().0.unwrap();
        }
        let rows = tracked.iter().map(|cid| (Table::Local, cid.to_bytes(), Some(Vec::new())));
        state.write(WriteBatch::new(rows.collect(), None)).unwrap();
        state
    }

    fn pinning(cids: &[Cid]) -> Command {
        Command::Pin(PinChange::Claim(
            cids.iter().map(|cid| Pin::new(*cid, Timestamp::from_secs(5))).collect(),
        ))
    }

    #[test]
    fn what_an_unfinished_restore_keeps_may_be_private() {
        let folder = tempfile::tempdir().unwrap();
        let (list, cids) = (LeftoverList::in_folder(folder.path()), [1, 2].map(|n| cid_of(1, RAW, &[n])));
        let claim = RestoreClaim { restore: 7, bytes: 1, was_public: false, needs_label: false };
        let record = Pin::new(cids[1], Timestamp::from_secs(5)).encode();
        let ops = [RestoreStep::Renew(7), RestoreStep::Claim { claim, record }].map(Op::Restore).to_vec();
        let state = state_after(vec![pinning(&cids[..1]), Command::Tree(TreeChange { at: 5, ops })], &cids);
        list.record(&state, former(1)).unwrap();
        let listed =
            BTreeMap::from_iter(list.read().unwrap().map(Result::unwrap).map(|pin| (pin.cid, pin.is_common)));
        assert_eq!(listed, [(cids[0], true), (cids[1], false)].into());
        // An export has no such pins, and must not count them.
        assert_eq!(pinfold_state::transfer::export(&PinReader::new(state), &mut Vec::new()), Ok(1));
    }

    #[test]
    fn a_pin_is_listed_once_under_the_last_cluster_that_knew_it() {
        let folder = tempfile::tempdir().unwrap();
        let list = LeftoverList::in_folder(folder.path());
        let cids @ [held, elsewhere, unpinned, _undecided] = [1, 2, 3, 4].map(|n| cid_of(1, RAW, &[n]));
        list.record(&state_after(vec![pinning(&cids)], &cids), former(1)).unwrap();
        list.record(&state_after(vec![pinning(&[held, elsewhere])], &[held, unpinned]), former(2)).unwrap();
        let listed = Vec::from_iter(list.read().unwrap().map(Result::unwrap));
        let clusters =
            |cid| Vec::from_iter(listed.iter().filter(|pin| pin.cid == cid).map(|pin| pin.cluster.unwrap()));
        assert_eq!(cids.map(clusters), [2, 2, 2, 1].map(|id| vec![former(id)]));
    }

    #[test]
    fn damage_never_attributes_a_pin_to_another_cluster() {
        let folder = tempfile::tempdir().unwrap();
        let list = LeftoverList::in_folder(folder.path());
        let [first, second, third] = [1, 2, 3].map(|n| FormerPin {
            cluster: Some(former(n.into())),
            name: "two\nlines".into(),
            ..FormerPin::unknown(cid_of(1, RAW, &[n]))
        });
        list.append([Ok(first.clone()), Ok(second.clone())].into_iter()).unwrap();
        let damaged =
            std::fs::read_to_string(&list.0).unwrap().replace("\"cluster_id\":2", "\0") + "\n{\"cid";
        std::fs::write(&list.0, damaged).unwrap();
        list.append([Ok(third.clone())].into_iter()).unwrap();
        list.retain(|cid| *cid != first.cid).unwrap();
        let read = list.read().unwrap().collect::<Result<Vec<_>>>().unwrap();
        assert_eq!(read, [FormerPin { cluster: None, ..second }, third]);
        list.retain(|_| false).unwrap();
        assert_eq!(list.exists(), Ok(false));
    }
}
