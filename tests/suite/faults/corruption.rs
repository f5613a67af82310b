//! A flipped byte anywhere on disk is either detected or harmless. It never causes a wrong answer.
//!
//! The tests flip one byte at a time in a peer's data files, favouring page headers, where a byte does the
//! most damage. After each flip, the code of `state check` inspects the data, and the daemon's code opens it
//! and reads everything back. This runs in a child process, because LMDB can crash on a corrupt map. Either
//! everything reads the same (the flip hit unused space), or reading ends in an error or a crash. Data that
//! passes the check must read the same.
//!
//! The block store must do better: it must open, and return every block except the one whose data was hit.
//!
//! `PINFOLD_FLIPS=N` sets the number of flips. The seed is printed, and `PINFOLD_SEED` replays it.

use crate::support;
use testkit::number;

use pinfold::check;
use pinfold_base::clock::Timestamp;
use pinfold_ipfs::embedded::blocks::{BlockStore, Durability, StoreConfig};
use pinfold_ipfs::unixfs::hash::{cid_of, RAW};
use pinfold_raft::{bootstrap, StartMode};
use pinfold_state::store::{self, LogBatch, LogStore as _, StateStore, Table, WriteBatch};
use pinfold_state::{Applied, Command, Pin, PinChange, PinMode, StateMachine};
use pinfold_tracker::plan::TrackerRecord;
use raft::eraftpb::{Entry, HardState};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Arc, LazyLock};

/// The default number of flips in the log and state.
const FLIPS: u64 = 240;
/// The block store gets a third as many: most of its bytes are content, all equally protected by a hash.
const BLOCK_SHARE: u64 = 3;
const SEED: u64 = 20_261_121;
const PINS: u64 = 200;

/// The `n`-th random number for a seed.
fn random(seed: u64, n: u64) -> u64 {
    let mut z = seed.wrapping_add(n.wrapping_mul(0x9E37_79B9_7F4A_7C15));
    z = (z ^ z >> 30).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    z = (z ^ z >> 27).wrapping_mul(0x94D0_49BB_1331_11EB);
    z ^ z >> 31
}

fn cid(n: u64) -> cid::Cid {
    cid_of(1, RAW, &n.to_be_bytes())
}

/// A temporary folder, in memory if possible, because the same few megabytes are rewritten for every flip.
fn scratch() -> tempfile::TempDir {
    let memory = Path::new("/dev/shm");
    let dir = if memory.is_dir() { tempfile::tempdir_in(memory) } else { tempfile::tempdir() };
    dir.expect("a folder")
}

/// Creates the data of a one-peer cluster: pins of various sizes, applied and unapplied log entries, and
/// local records.
fn make_data(data: &Path) {
    let (mut log, state) = store::open(data).expect("stores");
    let state: Arc<dyn StateStore> = Arc::new(state);
    let us = libp2p::PeerId::random();
    bootstrap::prepare(&StartMode::Found, us, "board", 77, &mut log, &state).expect("founded");
    let mut machine = StateMachine::open(state.clone()).expect("machine");
    for n in 0..PINS {
        let mut pin = Pin::new(cid(n), Timestamp::from_secs(1_700_000_000 + n as i64));
        pin.name = format!("photos of the year {n}");
        // Some rows are too long for a page.
        if n % 40 == 0 {
            pin.metadata.insert("note".into(), "x".repeat(3_000 + n as usize));
        }
        let command = if n % 10 == 9 {
            Command::Pin(PinChange::Remove(cid(n - 1)))
        } else {
            Command::Pin(PinChange::Put(Box::new(pin)))
        };
        let at = Applied { index: n + 2, term: 1 };
        let entry =
            Entry { index: at.index, term: at.term, data: command.encode().into(), ..Entry::default() };
        let hard_state =
            HardState { term: 1, vote: log.incarnation().raft_id, commit: n + 1, ..HardState::default() };
        let batch = LogBatch { entries: vec![entry], hard_state: Some(hard_state), reset_to: None };
        log.append(batch).expect("appended");
        // The last 30 entries stay unapplied, so they are only in the log.
        if n < PINS - 30 {
            let _ = machine.apply(at, Some(command)).expect("applied");
            let record = TrackerRecord::pinned(PinMode::Recursive, Timestamp::from_secs(n as i64))
                .encode(&cid(n).to_bytes());
            let writes = vec![(Table::Local, cid(n).to_bytes(), Some(record))];
            state.write(WriteBatch::new(writes, None)).expect("a local record");
        }
        if n % 50 == 0 {
            state.flush().expect("flush");
            log.truncate(n / 2).ok();
        }
    }
    state.flush().expect("flush");
}

/// Everything that a daemon can read from its data, as text.
fn read_data(data: &Path) -> Result<Vec<String>, String> {
    let message = |e: pinfold_base::Error| e.to_string();
    // Reserving disk space would take longer than all the other work for a flip.
    let options = store::StoreOptions { reserve: 0, ..store::StoreOptions::default() };
    let log = store::open_log(&data.join("log"), &options).map_err(message)?;
    let state = store::open_state(&data.join("state"), &options).map_err(message)?;
    let state: Arc<dyn StateStore> = Arc::new(state);
    // The daemon runs the same verification before it serves requests (`daemon::scrub`).
    let machine = StateMachine::open(state.clone()).map_err(message)?;
    machine.verify().map_err(message)?;
    let mut all = vec![
        format!("{:?} {:?} {:?}", log.incarnation(), log.hard_state().map_err(message)?, state.applied()),
        format!("{} {} {:?} {}", log.first_index(), log.last_index(), machine.conf_state(), machine.digest()),
        format!("{:?} {}", machine.members(), machine.cluster_version()),
    ];
    let mut next = log.first_index();
    let mut rows = DefaultHasher::new();
    while next <= log.last_index() {
        for entry in log.entries(next, log.last_index() + 1, 1 << 20).map_err(message)? {
            next = entry.index + 1;
            (entry.index, entry.term, entry.entry_type as i32, &entry.data[..], &entry.context[..])
                .hash(&mut rows);
        }
    }
    all.push(format!("entries {next} {:x}", rows.finish()));
    for table in Table::ALL {
        let mut rows = DefaultHasher::new();
        for (key, value) in state.scan(table, None, usize::MAX).map_err(message)? {
            match table {
                Table::Pins => drop(Pin::decode(&value).map_err(message)?),
                Table::Local => drop(TrackerRecord::decode(&key, &value).map_err(message)?),
                Table::Members | Table::Meta => {}
            }
            if state.get(table, &key).map_err(message)?.as_ref() != Some(&value) {
                return Err("a row is not found under its key".into());
            }
            (key, value).hash(&mut rows);
        }
        all.push(format!("{table:?} {} {:x}", state.count(table), rows.finish()));
    }
    // Point lookups must give the same results too, including those of removed pins.
    let pins = pinfold_state::PinReader::new(state);
    for n in 0..PINS {
        all.push(format!("{n} {}", pins.get(&cid(n)).map_err(message)?.is_some()));
    }
    Ok(all)
}

/// Computed once, because all blocks are compared after every flip.
static BLOCKS: LazyLock<Vec<(cid::Cid, bytes::Bytes)>> = LazyLock::new(|| (0..100).map(block).collect());

fn block(n: u64) -> (cid::Cid, bytes::Bytes) {
    let bytes: Vec<u8> = (0..200 + n * 37 % 3_000).map(|i| random(n, i) as u8).collect();
    (cid_of(1, RAW, &bytes), bytes.into())
}

fn make_blocks(folder: &Path) {
    // With this segment size, the first batch gets a table and a map, and the second stays in `data.mdb`.
    let config = StoreConfig { reserve: 0, segment_size: 1 << 20, ..StoreConfig::new(folder, 1 << 30) };
    for blocks in BLOCKS.chunks(BLOCKS.len() - 10) {
        let store = BlockStore::open(config.clone()).expect("store");
        smol::block_on(store.put(blocks.to_vec(), Durability::Flushed)).expect("stored");
        smol::block_on(store.close());
    }
    assert!(folder.join("00000000.table").exists() && folder.join("00000000.map").exists());
}

/// Whether the data of a block is anywhere in the block files.
fn is_on_disk(files: &[(PathBuf, Vec<u8>)], data: &[u8]) -> bool {
    files.iter().any(|(_, bytes)| memchr::memmem::find(bytes, data).is_some())
}

/// Reads all blocks back, and lists those that are wrong, or unreadable although their data is on disk. Fails
/// if the only problem is that the data of some blocks is gone.
fn read_blocks(folder: &Path) -> Result<Vec<String>, String> {
    let before = files(folder);
    let config = StoreConfig { reserve: 0, ..StoreConfig::new(folder, 1 << 30) };
    let store = match BlockStore::open(config) {
        Ok(store) => store,
        // A corrupt format version is indistinguishable from a newer format.
        Err(error) if error.kind() == pinfold_base::Kind::Version => return Err(error.to_string()),
        Err(error) => return Ok(vec![format!("it does not open: {error}")]),
    };
    let (mut all, mut gone) = (Vec::new(), 0);
    for (n, (cid, stored)) in BLOCKS.iter().enumerate() {
        match store.get(cid) {
            Ok(Some(bytes)) if bytes == stored => {}
            Ok(None) | Err(_) if !is_on_disk(&before, stored) => gone += 1,
            other => all.push(format!("block {n}: {other:?}")),
        }
    }
    smol::block_on(store.close());
    if gone > 0 && all.is_empty() {
        return Err(format!("{gone} blocks are gone"));
    }
    Ok(all)
}

#[derive(Clone, Copy, PartialEq)]
enum FlipTarget {
    Data,
    Blocks,
}

impl FlipTarget {
    fn name(self) -> &'static str {
        match self {
            FlipTarget::Data => "data",
            FlipTarget::Blocks => "blocks",
        }
    }

    fn make(self, at: &Path) {
        match self {
            FlipTarget::Data => make_data(at),
            FlipTarget::Blocks => make_blocks(at),
        }
    }

    fn read(self, at: &Path) -> Result<Vec<String>, String> {
        match self {
            FlipTarget::Data => read_data(at),
            FlipTarget::Blocks => read_blocks(at),
        }
    }

    fn is_damaged(self, at: &Path) -> bool {
        match self {
            FlipTarget::Data => check::examine_data(at, false),
            FlipTarget::Blocks => check::examine_blocks(at, false, true, &mut |_, _| ()),
        }
        .is_damaged()
    }
}

/// The files under `folder`, except logs and lock files, as relative paths and contents.
fn files(folder: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let mut found = Vec::new();
    let mut waiting = vec![folder.to_path_buf()];
    while let Some(dir) = waiting.pop() {
        for entry in std::fs::read_dir(&dir).expect("folder").map(|e| e.expect("entry").path()) {
            if entry.is_dir() {
                waiting.push(entry);
            } else if entry.extension().is_none_or(|e| e != "log") && !entry.ends_with("lock.mdb") {
                let bytes = std::fs::read(&entry).expect("file");
                found.push((entry.strip_prefix(folder).expect("below").to_path_buf(), bytes));
            }
        }
    }
    found.sort();
    found.retain(|(_, bytes)| !bytes.is_empty());
    found
}

/// The file index, offset and XOR mask of the `n`-th flip.
fn flip(files: &[(PathBuf, Vec<u8>)], seed: u64, n: u64) -> (usize, usize, u8) {
    let draw = |k: u64| random(seed, n * 8 + k);
    let xor = 1 + (draw(0) % 255) as u8;
    // Every file is equally likely, whatever its size.
    let file = (draw(1) % files.len() as u64) as usize;
    let len = files[file].1.len();
    let pages = len / 4_096;
    let at = match draw(2) % 3 {
        // The meta pages.
        0 if pages > 1 && draw(3) % 8 == 0 => (draw(4) % 2) as usize * 4_096 + (draw(5) % 152) as usize,
        // Page headers and the first pointers after them.
        0 | 1 if pages > 0 => (draw(4) % pages as u64) as usize * 4_096 + (draw(5) % 48) as usize,
        _ => (draw(4) % len as u64) as usize,
    };
    (file, at.min(len - 1), xor)
}

fn lay_out(at: &Path, files: &[(PathBuf, Vec<u8>)], flipped: Option<(usize, usize, u8)>) {
    let _ = std::fs::remove_dir_all(at);
    for (n, (name, bytes)) in files.iter().enumerate() {
        let path = at.join(name);
        std::fs::create_dir_all(path.parent().expect("a folder")).expect("folder");
        match flipped.filter(|(file, ..)| *file == n) {
            Some((_, byte, xor)) => {
                let mut bytes = bytes.clone();
                bytes[byte] ^= xor;
                std::fs::write(path, bytes).expect("file");
            }
            None => std::fs::write(path, bytes).expect("file"),
        }
    }
}

/// The child process, which runs a range of flips. It prints a line before and after each, so that the parent
/// can tell which flip caused a crash.
#[test]
fn child() {
    let Ok(job) = std::env::var("PINFOLD_SWEEP") else { return };
    let mut words = job.split(' ');
    let mut word = || words.next().expect("a word").to_owned();
    let (what, pristine, seed, from, to) = (word(), word(), word(), word(), word());
    let what = if what == "data" { FlipTarget::Data } else { FlipTarget::Blocks };
    let (seed, from, to): (u64, u64, u64) =
        (seed.parse().expect("seed"), from.parse().expect("from"), to.parse().expect("to"));
    let files = files(Path::new(&pristine));
    let scratch = scratch();
    let at = scratch.path().join("folder");
    lay_out(&at, &files, None);
    let truth = what.read(&at).expect("the truth");
    let mut out = std::io::stdout();
    for n in from..to {
        lay_out(&at, &files, Some(flip(&files, seed, n)));
        // Run `state check` first, because opening the stores may write to them.
        let damaged = what.is_damaged(&at);
        writeln!(out, "\nSWEEP {n} begins {damaged}").expect("told");
        out.flush().expect("told");
        let (verdict, differences) = match what.read(&at) {
            Err(_) => ("noticed", Vec::new()),
            Ok(read) if read == truth => ("same", Vec::new()),
            Ok(read) => ("WRONG", read.into_iter().filter(|line| !truth.contains(line)).take(3).collect()),
        };
        writeln!(out, "SWEEP {n} {verdict} {damaged} {differences:?}").expect("told");
    }
}

#[derive(Default, Debug)]
struct Tally {
    same: u64,
    noticed: u64,
    died: u64,
    checked: u64,
    wrong: Vec<String>,
}

fn sweep(what: FlipTarget, flips: u64) {
    let seed = number("PINFOLD_SEED").unwrap_or(SEED);
    let made = scratch();
    let pristine = made.path().join("pristine");
    what.make(&pristine);
    assert!(
        !what.is_damaged(&pristine),
        "what was just written is whole: {}",
        check::examine_data(&pristine, false).text()
    );
    let files = files(&pristine);
    let began = std::time::Instant::now();
    let jobs = std::thread::available_parallelism().map_or(2, usize::from).min(8) as u64;
    let tallies: Vec<Tally> = std::thread::scope(|scope| {
        let part = |job: u64| {
            let (files, pristine) = (&files, &pristine);
            move || {
                let (from, to) = (flips * job / jobs, flips * (job + 1) / jobs);
                run(what, files, pristine, seed, from, to)
            }
        };
        let running: Vec<_> = (0..jobs).map(|job| scope.spawn(part(job))).collect();
        running.into_iter().map(|thread| thread.join().expect("a sweep")).collect()
    });
    let mut all = Tally::default();
    for tally in tallies {
        all.same += tally.same;
        all.noticed += tally.noticed;
        all.died += tally.died;
        all.checked += tally.checked;
        all.wrong.extend(tally.wrong);
    }
    eprintln!(
        "{} flips in the {}, seed {seed}: {} harmless, {} noticed when opened or read, {} killed the reader; state check noticed {}; {:?}",
        flips,
        what.name(),
        all.same,
        all.noticed,
        all.died,
        all.checked,
        began.elapsed()
    );
    assert!(all.wrong.is_empty(), "wrong answers: {:#?}", all.wrong);
    assert_eq!(all.same + all.noticed + all.died, flips);
    assert!(
        all.noticed > flips / 10 && all.same > flips / 100 && all.checked > flips / 10,
        "too quiet: {all:?}"
    );
}

/// Runs the flips `from..to` in a child process, and starts a new child after each crash.
fn run(
    what: FlipTarget,
    files: &[(PathBuf, Vec<u8>)],
    pristine: &Path,
    seed: u64,
    from: u64,
    to: u64,
) -> Tally {
    let mut tally = Tally::default();
    let mut next = from;
    while next < to {
        let mut command = std::process::Command::new(std::env::current_exe().expect("this program"));
        command.args(["faults::corruption::child", "--exact", "--nocapture", "--test-threads=1"]);
        command.env("PINFOLD_SWEEP", format!("{} {} {seed} {next} {to}", what.name(), pristine.display()));
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("a child");
        let mut begun = None;
        for line in BufReader::new(child.stdout.take().expect("piped")).lines() {
            let line = line.expect("a line");
            let Some(rest) = line.strip_prefix("SWEEP ") else { continue };
            let words: Vec<&str> = rest.splitn(4, ' ').collect();
            let (n, verdict, damaged): (u64, &str, bool) =
                (words[0].parse().expect("n"), words[1], words[2] == "true");
            if verdict == "begins" {
                begun = Some((n, damaged));
                continue;
            }
            begun = None;
            next = n + 1;
            let (file, at, xor) = flip(files, seed, n);
            let place = format!("flip {n}: {} at {at} by {xor:#x}", files[file].0.display());
            tally.checked += u64::from(damaged);
            match verdict {
                "same" => tally.same += 1,
                "noticed" => {
                    tally.noticed += 1;
                    if !damaged {
                        // Reading failed although the check passed. That is acceptable only outside LMDB's
                        // data files.
                        let name = files[file].0.to_string_lossy().into_owned();
                        if name.ends_with("data.mdb") {
                            tally.wrong.push(format!("{place}: state check calls whole what does not read"));
                        }
                    }
                }
                _ => tally
                    .wrong
                    .push(format!("{place}: a wrong answer (state check: {damaged}): {}", words[3])),
            }
        }
        let status = child.wait().expect("reaped");
        if let Some((n, damaged)) = begun {
            tally.died += 1;
            tally.checked += u64::from(damaged);
            if !damaged || what == FlipTarget::Blocks {
                let (file, at, xor) = flip(files, seed, n);
                let place = format!("flip {n}: {} at {at} by {xor:#x}", files[file].0.display());
                tally.wrong.push(format!("{place}: it kills its reader ({status}; state check: {damaged})"));
            }
            next = n + 1;
        } else {
            assert!(status.success() && next >= to, "a child ended at flip {next} of {to}: {status}");
        }
    }
    tally
}

#[test]
fn a_flipped_byte_in_log_and_state_is_noticed_or_harmless() {
    let _turn = support::turn();
    sweep(FlipTarget::Data, number("PINFOLD_FLIPS").unwrap_or(FLIPS));
}

#[test]
fn a_table_with_a_damaged_name_does_not_pass_for_an_empty_one() {
    let folder = scratch();
    let at = folder.path().join("data");
    make_data(&at);
    let mut files = files(&at);
    let (_, state) =
        files.iter_mut().find(|(name, _)| name.ends_with("generation-1/data.mdb")).expect("the state");
    // Older copies of the page have the name too. Its last letter keeps the tables in order.
    for place in Vec::from_iter(memchr::memmem::find_iter(state, b"local")) {
        state[place + 4] = b'x';
    }
    lay_out(&at, &files, None);
    let report = check::examine_data(&at, false);
    assert!(report.is_damaged() && report.text().contains("\"local\" is missing"), "{}", report.text());
    assert!(read_data(&at).unwrap_err().contains("damaged"));
}

#[test]
fn a_row_with_a_damaged_key_does_not_pass_for_one_that_was_never_written() {
    let folder = scratch();
    let at = folder.path().join("data");
    make_data(&at);
    let pristine = files(&at);
    for key in ["incarnation", "hard_state", "mark", "applied"] {
        let mut files = pristine.clone();
        let name = if key == "applied" { "generation-1/data.mdb" } else { "log/data.mdb" };
        let (_, bytes) = files.iter_mut().find(|(path, _)| path.ends_with(name)).expect("the file");
        for place in Vec::from_iter(memchr::memmem::find_iter(bytes, key)) {
            bytes[place + key.len() - 1] ^= 1;
        }
        lay_out(&at, &files, None);
        let error = read_data(&at).expect_err(key);
        assert!(error.contains("a row that pinfold did not write"), "{key}: {error}");
    }
}

#[test]
fn a_flipped_byte_in_the_block_store_costs_at_most_its_block() {
    let _turn = support::turn();
    sweep(FlipTarget::Blocks, number("PINFOLD_FLIPS").unwrap_or(FLIPS) / BLOCK_SHARE);
}
