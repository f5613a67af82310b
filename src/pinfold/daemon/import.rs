//! `state import`: the pinset of a file becomes the state of a stopped peer.
//!
//! The new state is built beside the old one and replaces it only after the whole file has been read and
//! validated, so a bad file, a full disk or a power cut changes nothing. The old data is rotated away, not
//! deleted.
//!
//! Allocations are imported unchanged, so peers that migrated with their identities keep their content. The
//! cluster treats a holder that is not a member as permanently gone, and replaces its copies.

use libp2p::PeerId;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Context, Error, Result};
use pinfold_base::lookup;
use pinfold_config::{Config, Env, Identity, PeerFolder};
use pinfold_net::split_p2p;
use pinfold_raft::{bootstrap, StartMode};
use pinfold_state::store::{self, rotate, LogBatch, LogStore, StateStore};
use pinfold_state::tree::{LeaderNote, Op, Tree, TreeChange, TreeLoader};
use pinfold_state::tree::{StoredCid, Viewer};
use pinfold_state::unchecked_pins::UncheckedPinChange;
use pinfold_state::{seed, transfer, Applied, Command, Pin, PinReader, PinRequest, StateMachine};
use raft::eraftpb::HardState;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufReader, Read, Seek as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

const SPOOLING: &str = "reading the file tree from a temporary file";
/// A file tree larger than this many bytes is spooled to a temporary file.
const IN_MEMORY: usize = 1 << 20;

/// How `state import` is to treat the pins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImportOverrides {
    /// Minimum replication factor; 0 keeps each pin's own.
    pub replication_min: i32,
    /// Maximum replication factor; 0 keeps each pin's own.
    pub replication_max: i32,
    /// Holders; empty leaves them as they are.
    pub allocations: Vec<PeerId>,
    /// Drop holders that this folder does not know; the cluster allocates the pins anew.
    pub reallocate: bool,
    /// Skip invalid records instead of rejecting the file.
    pub skip_bad: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImportOutcome {
    pub report: transfer::ImportReport,
    /// Whether the state was replaced. If the file has invalid records and `skip_bad` is off, nothing
    /// changes.
    pub done: bool,
    /// Number of pins in the new state. If the file lists a CID twice, the later record wins.
    pub pins: u64,
    /// Holders that this folder does not know, and how many pins name them.
    pub unknown_peers: BTreeMap<PeerId, u64>,
    /// Where the previous data was moved.
    pub rotated: Option<PathBuf>,
}

/// Receives the pins whose expiry may have been copied from another pin, and returns whether to clear it.
pub type ExpiryResolver<'a> = dyn FnMut(&mut dyn Iterator<Item = Result<Pin>>) -> Result<bool> + 'a;

/// Replaces the state of this peer by the pins read, all or nothing: a one-peer cluster with exactly these
/// pins. The present data is rotated away, not deleted. `judge` is asked if ipfs-cluster seems to have copied
/// expiries.
///
/// # Errors
/// The file or the folder cannot be read or written, there is no pin in the file, or the folder is in use;
/// nothing has changed then.
pub fn state_import(
    folder: &PeerFolder,
    input: &mut dyn Read,
    overrides: &ImportOverrides,
    judge: &mut ExpiryResolver<'_>,
) -> Result<ImportOutcome> {
    let _lock = folder.lock("state import")?;
    let (config, _) = Config::load(folder, &Env::process())?;
    let (identity, _) = Identity::load(folder, Some(&config), &Env::process())?;
    let known = known_peers(&folder.clone().with_peerstore(&config.cluster.peerstore_file), &identity)?;
    let set = |n: i32| (n != 0).then_some(n);
    let options = transfer::ImportOptions {
        replication_min: set(overrides.replication_min),
        replication_max: set(overrides.replication_max),
        allocations: (!overrides.allocations.is_empty()).then(|| overrides.allocations.clone()),
        default_replication: (config.cluster.replication_factor_min, config.cluster.replication_factor_max),
        keep_holders: (overrides.reallocate && overrides.allocations.is_empty()).then(|| known.clone()),
        keep_going: true,
    };
    let data = config.resolve(folder, &config.consensus.data_folder);
    let fresh = data.with_extension("importing");
    if lookup::exists(&fresh)? {
        std::fs::remove_dir_all(&fresh)
            .context(format!("cannot remove the unfinished import {}", fresh.display()))?;
    }
    let mut pins = transfer::import(input, options);
    // The tree comes first in an export, but needs the pins.
    pins.tree = Some(tempfile::spooled_tempfile_in(IN_MEMORY, folder.path()));
    let mut has_versions = false;
    let noted = pins.by_ref().inspect(|pin| {
        has_versions |= pin.as_ref().is_ok_and(|pin| pin.requests.iter().any(PinRequest::is_replaced));
    });
    let founded = found_with(&fresh, &identity, &config.cluster.peername, noted);
    let (tree, unchecked, report) =
        (pins.tree.take(), std::mem::take(&mut pins.unchecked), pins.into_report());
    let good = report.fault_count == 0 || overrides.skip_bad;
    let done = founded.and_then(|pins| {
        if good && report.pins == 0 && !report.is_empty_list {
            return Err(nothing_in(&report));
        }
        if good && report.leaks.has_expiries() {
            judge_expiries(&fresh, &report.leaks, judge)?;
        }
        if let Some(records) = tree.filter(|_| good) {
            restore_tree(&fresh, records, has_versions)?;
            restore_checks(&fresh, &unchecked)?;
        }
        Ok((good, pins))
    });
    if !matches!(done, Ok((true, _))) {
        // Only this scratch folder was written. If removing it fails, the next import tries again.
        let _ = std::fs::remove_dir_all(&fresh);
    }
    let (done, pins) = done?;
    let strangers =
        report.holders.clone().into_iter().filter(|(holder, _)| !known.contains(holder)).collect();
    if done {
        super::leftovers::record_offline(folder, &data)?;
        super::enter::forget_removal(folder);
    }
    let rotated = if done { replace(&data, &fresh, config.consensus.backups_rotate as usize)? } else { None };
    Ok(ImportOutcome { report, done, pins, unknown_peers: strangers, rotated })
}

/// The error for an input without pins.
fn nothing_in(report: &transfer::ImportReport) -> Error {
    Error::invalid(match report.faults.first() {
        Some(first) => format!("there is no pin in the input, so nothing was imported; {first}"),
        None => "the input is empty, as a failed export leaves it, so nothing was imported; to import a pinset without \
                 pins, write []"
            .to_owned(),
    })
}

/// Clears expiries that may have been copied from another pin, if `judge` agrees.
fn judge_expiries(data: &Path, leaks: &transfer::LeakDetector, judge: &mut ExpiryResolver<'_>) -> Result<()> {
    let (_, state) = store::open(data)?;
    let state: Arc<dyn StateStore> = Arc::new(state);
    let pins = PinReader::new(state.clone());
    let mut doubtful = pins.iter().filter(|pin| pin.as_ref().map_or(true, |pin| leaks.is_copied_expiry(pin)));
    if !judge(&mut doubtful)? {
        return Ok(());
    }
    let for_good = pins.iter().map(|pin| {
        let pin = pin?;
        let expire_at = if leaks.is_copied_expiry(&pin) { Timestamp::ZERO } else { pin.expire_at };
        Ok(Pin { expire_at, ..pin })
    });
    let machine = StateMachine::open(state.clone())?;
    let (members, conf_state, at) = (machine.members(), machine.conf_state(), machine.applied());
    seed(&*state, for_good, &members, &conf_state, machine.cluster_version(), at).map(drop)
}

/// Builds the file tree from its records, and lets the log begin after that. A list without a tree in which
/// names have versions is from 0.7, and the peer converts its named pins once it runs.
fn restore_tree(data: &Path, mut records: tempfile::SpooledTempFile, has_versions: bool) -> Result<()> {
    let has_tree = records.stream_position().context(SPOOLING)? > 0;
    if !has_tree && !has_versions {
        return Ok(());
    }
    records.rewind().context(SPOOLING)?;
    let (mut log, state) = store::open(data)?;
    let state: Arc<dyn StateStore> = Arc::new(state);
    let (mut machine, mut load) = (StateMachine::open(state.clone())?, TreeLoader::new(Tree(state.clone())));
    let mut apply = |ops| {
        apply_next(&mut machine, Command::Tree(TreeChange { at: Timestamp::now().unix_nanos(), ops }))?;
        state.flush()
    };
    for record in serde_json::Deserializer::from_reader(BufReader::new(records)).into_iter() {
        load.take(record.map_err(std::io::Error::from).context(SPOOLING)?)?.map(&mut apply).transpose()?;
    }
    for ops in load.finish() {
        apply(ops)?;
    }
    let upgrade =
        (!has_tree).then_some(Op::Note { note: LeaderNote::Upgrade, from: None, to: Some(Vec::new()) });
    begin_after(&mut log, apply(Vec::from_iter(upgrade))?)
}

/// Leaves the pins with these packed CIDs unchecked, as they were saved.
fn restore_checks(data: &Path, mut packed: &[u8]) -> Result<()> {
    if packed.is_empty() {
        return Ok(());
    }
    let (mut log, state) = store::open(data)?;
    let state: Arc<dyn StateStore> = Arc::new(state);
    let mut machine = StateMachine::open(state.clone())?;
    while !packed.is_empty() {
        let mut cids = Vec::new();
        while !packed.is_empty() && cids.len() < Command::MAX_BATCH {
            let cid =
                cid::Cid::read_bytes(&mut packed).map_err(|error| Error::internal(error.to_string()))?;
            cids.push(StoredCid(cid));
        }
        apply_next(&mut machine, Command::UncheckedPin(UncheckedPinChange::Add(Viewer::Other, cids)))?;
        state.flush()?;
    }
    begin_after(&mut log, machine.applied())
}

fn apply_next(machine: &mut StateMachine, command: Command) -> Result<()> {
    command.check()?;
    let last = machine.applied();
    machine.apply(Applied { index: last.index + 1, ..last }, Some(command))?.0.map(drop)
}

fn begin_after(log: &mut store::LmdbLog, at: Applied) -> Result<()> {
    let hard_state = HardState { term: at.term, commit: at.index, ..HardState::default() };
    log.append(LogBatch { entries: Vec::new(), hard_state: Some(hard_state), reset_to: Some(at) })
}

/// Puts the new data in place of the old.
fn replace(data: &Path, fresh: &Path, keep: usize) -> Result<Option<PathBuf>> {
    let rotated = rotate::rotate(data, keep)?;
    std::fs::rename(fresh, data).context(format!("cannot move the imported state to {}", data.display()))?;
    // Without this a power cut could leave neither name, and a peer that thinks it is new.
    pinfold_base::durable::sync_folder(data.parent().unwrap_or(data))?;
    Ok(rotated)
}

/// This peer and those in its peerstore, which are expected to rejoin.
fn known_peers(folder: &PeerFolder, identity: &Identity) -> Result<BTreeSet<PeerId>> {
    let kept = folder.remembered_peers()?;
    let kept = kept.iter().filter_map(|address| split_p2p(address).ok()).map(|(peer, _)| peer);
    Ok(kept.chain([identity.peer_id()]).collect())
}

/// Creates the data directory of a one-peer cluster with exactly these pins, and returns their number. The
/// result looks like an installed snapshot, so peers that join later receive the pins by snapshot.
fn found_with(
    data: &Path,
    identity: &Identity,
    name: &str,
    pins: impl Iterator<Item = Result<Pin>>,
) -> Result<u64> {
    let (mut log, state) = store::open(data)?;
    let state: Arc<dyn StateStore> = Arc::new(state);
    bootstrap::prepare(
        &StartMode::Found,
        identity.peer_id(),
        name,
        pinfold_base::random::id()?,
        &mut log,
        &state,
    )?;
    let machine = StateMachine::open(state.clone())?;
    let mut at = machine.applied();
    at.index += 1;
    seed(&*state, pins, &machine.members(), &machine.conf_state(), machine.cluster_version(), at)?;
    begin_after(&mut log, at)?;
    Ok(state.count(store::Table::Pins))
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinfold_config::init::{init, InitOptions};

    #[test]
    fn a_pin_that_is_repeated_for_the_tree_counts_once() {
        let dir = tempfile::tempdir().expect("temp dir");
        let folder = PeerFolder::new(dir.path().join("peer"));
        init(
            &folder,
            &InitOptions { embedded: true, loopback: true, ..InitOptions::default() },
            &Env::empty(),
        )
        .expect("init");
        let list = r#"{"cid":"QmT78zSuBmuS4z925WZfrqQ1qHaJ56DQaTfyMUF7F8ff5o","tree":[]}"#.repeat(3);
        let outcome =
            state_import(&folder, &mut list.as_bytes(), &ImportOverrides::default(), &mut |_| Ok(false));
        assert_eq!(outcome.map(|outcome| (outcome.pins, outcome.report.pins)), Ok((1, 1)));
    }

    #[test]
    fn holders_in_the_configured_peerstore_are_known() {
        let dir = tempfile::tempdir().expect("temp dir");
        let folder = PeerFolder::new(dir.path().join("peer"));
        let options = InitOptions { embedded: true, loopback: true, ..InitOptions::default() };
        let mut config = init(&folder, &options, &Env::empty()).expect("init").config;
        config.cluster.peerstore_file = "addresses".into();
        config.save(&folder).expect("save");
        let holder = "12D3KooWEnbHdSKYsWy2jFd9srbdrcvABEUsL5vRQZk97cjJZdxy";
        let address = format!("/ip4/127.0.0.1/tcp/1/p2p/{holder}\n");
        std::fs::write(folder.path().join("addresses"), address).expect("write");
        let pin = serde_json::json!({
            "cid": "QmT78zSuBmuS4z925WZfrqQ1qHaJ56DQaTfyMUF7F8ff5o",
            "allocations": [holder],
            "replication_factor_min": 1,
            "replication_factor_max": 1,
        })
        .to_string();
        let outcome =
            state_import(&folder, &mut pin.as_bytes(), &ImportOverrides::default(), &mut |_| Ok(false))
                .expect("import");
        assert_eq!((outcome.pins, outcome.unknown_peers.len()), (1, 0));
    }
}
