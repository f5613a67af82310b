//! What the self-test does to its cluster, in order. Each step returns a sentence for the report.

use super::peers::{into_error, name, PeakMemory, Peers, COUNT};
use cid::{Cid, Hash};
use hyper::Method;
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_base::humanize::bytes;
use pinfold_base::lookup::hint;
use pinfold_base::types::{ConsensusHealth, GlobalPinInfo, TrackerStatus};
use pinfold_client::form::MultipartWriter;
use pinfold_client::progress::Progress;
use pinfold_cluster::{BoardScrub, BoardVitals};
use pinfold_ipfs::unixfs::hash::RAW;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

type Step = fn(&mut Trial) -> Result<String>;

pub(super) const ALL: [(&str, Step); 7] = [
    ("start", Trial::start),
    ("upload", Trial::upload),
    ("pins", Trial::pin),
    ("kill", Trial::kill_leader),
    ("repair", Trial::repair),
    ("read", Trial::read_back),
    ("stop", Trial::stop),
];

/// Each file is stamped with its number at this byte interval, so that no two files share a block.
const STAMP_INTERVAL: usize = 4096;
/// The number of bytes used to find a block on disk; enough to be unique.
const NEEDLE: usize = 64;
/// The multihash that holds its content itself.
const IDENTITY: u64 = 0;

/// How much is done. A phase ends at its count or after its time, so a slow board does less instead of taking
/// longer.
#[derive(Clone, Copy)]
pub(super) struct Workload {
    pub hashing_time: Duration,
    file_size: usize,
    files: usize,
    upload_time: Duration,
    pins: u64,
    pin_time: Duration,
}

impl Workload {
    pub const FULL: Workload = Workload {
        hashing_time: Duration::from_secs(2),
        file_size: 4 << 20,
        files: 32,
        upload_time: Duration::from_secs(30),
        pins: 2_000,
        pin_time: Duration::from_secs(15),
    };
    pub const QUICK: Workload = Workload {
        hashing_time: Duration::from_millis(50),
        file_size: 1 << 20,
        files: 1,
        pins: 10,
        ..Workload::FULL
    };

    /// What each peer stores at most, with the file that is added while one is dead.
    pub fn bytes(&self) -> u64 {
        (self.files as u64 + 1) * self.file_size as u64
    }
}

#[derive(Default, Serialize)]
pub(super) struct Measurements {
    /// Until all three peers have it on disk.
    pub upload_bytes_per_second: u64,
    pub pins_per_second: u64,
    /// From killing the leader until the next pin is acknowledged.
    pub failover_seconds: f64,
    pub peak_memory: PeakMemory,
    /// These two are read after the uploads and pins, and only where the board has the sensors.
    pub temperature_celsius: Option<f64>,
    pub under_voltage: Option<bool>,
}

pub(super) struct Trial {
    pub peers: Peers,
    workload: Workload,
    ids: Vec<String>,
    /// The random bytes of which all files are made.
    pattern: Vec<u8>,
    /// The CIDs of the files, by their numbers.
    files: Vec<String>,
    /// How many pins have been made besides those of the files.
    pins: u64,
    /// The peer that is killed and damaged.
    victim: usize,
    measurements: Measurements,
}

impl Trial {
    pub fn new(peers: Peers, workload: Workload) -> Result<Trial> {
        let mut pattern = vec![0; workload.file_size];
        getrandom::fill(&mut pattern).map_err(|e| Error::io(format!("cannot get random bytes: {e}")))?;
        let (ids, files, measurements) = Default::default();
        Ok(Trial { peers, workload, ids, pattern, files, pins: 0, victim: 0, measurements })
    }

    pub fn measurements(self) -> Measurements {
        Measurements { peak_memory: self.peers.peak_memory(), ..self.measurements }
    }

    fn start(&mut self) -> Result<String> {
        let began = Instant::now();
        self.ids = self.peers.init()?;
        let first = self.peers.start(0, None)?;
        for peer in 1..COUNT {
            self.peers.start(peer, Some(&first))?;
        }
        for peer in 0..COUNT {
            self.peers.wait_until("all peers to vote", || {
                let voters = self.consensus(peer)?.members.iter().filter(|member| member.votes).count();
                require(voters == COUNT, || format!("{} knows of {voters} voters", name(peer)))
            })?;
        }
        Ok(format!("{COUNT} peers formed a cluster in {:.1} s", began.elapsed().as_secs_f64()))
    }

    fn upload(&mut self) -> Result<String> {
        let began = Instant::now();
        while self.files.is_empty()
            || self.files.len() < self.workload.files && began.elapsed() < self.workload.upload_time
        {
            self.add_file(0)?;
        }
        (0..COUNT).try_for_each(|peer| self.wait_for_files(peer))?;
        let total = self.total_bytes();
        self.measurements.upload_bytes_per_second = per_second(total, began.elapsed());
        let rate = bytes(self.measurements.upload_bytes_per_second);
        Ok(format!("{} at {rate}/s, until all {COUNT} copies were on this disk", bytes(total)))
    }

    fn pin(&mut self) -> Result<String> {
        let (client, began) = (self.peers.client(0)?, Instant::now());
        while self.pins < self.workload.pins && began.elapsed() < self.workload.pin_time {
            client.call(&Method::POST, &self.next_pin()?).map_err(into_error)?;
        }
        self.measurements.pins_per_second = per_second(self.pins, began.elapsed());
        self.read_sensors()?;
        Ok(format!("{} at {} per second, one per request", self.pins, self.measurements.pins_per_second))
    }

    fn read_sensors(&mut self) -> Result<()> {
        #[derive(Deserialize)]
        struct Overview {
            vitals: Vec<BoardVitals>,
        }
        let Overview { vitals } = self.peers.ask(0, &Method::GET, "/overview")?;
        self.measurements.temperature_celsius = vitals.iter().find_map(|board| board.temperature_celsius);
        self.measurements.under_voltage = vitals.iter().filter_map(|board| board.under_voltage).max();
        Ok(())
    }

    fn kill_leader(&mut self) -> Result<String> {
        self.victim = self.peers.wait_until("a leader", || {
            let leader = self.consensus(0)?.leader;
            let found = self.ids.iter().position(|id| Some(id) == leader.as_ref());
            found.ok_or_else(|| Error::unavailable("there is none"))
        })?;
        let (survivor, path) = ((self.victim + 1) % COUNT, self.next_pin()?);
        self.peers.kill(self.victim);
        let began = Instant::now();
        self.peers.ask::<Value>(survivor, &Method::POST, &path).context("pinning without the leader")?;
        self.measurements.failover_seconds = began.elapsed().as_secs_f64();
        self.add_file(survivor).context("uploading without the leader")?;
        let pause = self.measurements.failover_seconds;
        Ok(format!("the leader was killed; the others took a pin after {pause:.2} s, and then a file"))
    }

    fn repair(&mut self) -> Result<String> {
        let began = Instant::now();
        self.peers.start(self.victim, None)?;
        self.wait_for_files(self.victim)?;
        // Damage the block only after the restart, or crash recovery would find it instead of the scrub.
        let blocks = self.peers.folder_of(self.victim).path().join("ipfs");
        let is_damaged = damage(&blocks, &self.content(0)[..NEEDLE]).context("damaging a block")?;
        require(is_damaged, || format!("the first file is not on the disk of {}", name(self.victim)))?;
        self.peers.ask::<Value>(self.victim, &Method::POST, "/scrub")?;
        self.peers.wait_until("the damaged block to be repaired", || {
            let boards: Vec<BoardScrub> = self.peers.ask(self.victim, &Method::GET, "/scrub")?;
            let own =
                boards.iter().find(|board| board.peer == self.ids[self.victim]).map(|board| &board.status);
            let is_repaired = own.is_some_and(|own| !own.running && own.repaired > 0 && own.unrepaired == 0);
            require(is_repaired, || {
                boards.iter().map(crate::cli::scrub::line).collect::<String>().replace('\n', "; ")
            })
        })?;
        let took = began.elapsed().as_secs_f64();
        Ok(format!(
            "it restarted, fetched the file that it had missed and mended a damaged block in {took:.1} s"
        ))
    }

    /// With the others stopped, every byte must come from the repaired peer's own disk.
    fn read_back(&mut self) -> Result<String> {
        let client = self.peers.client(self.victim)?;
        (0..COUNT).filter(|peer| *peer != self.victim).try_for_each(|peer| self.peers.stop(peer))?;
        let get = |path: &str| client.open(&Method::GET, path)?.read_whole(u64::MAX);
        for (number, cid) in self.files.iter().enumerate() {
            let read = get(&format!("/ipfs/{cid}")).map_err(into_error)?;
            require(read == self.content(number), || {
                format!("file {number} differs from what was uploaded")
            })?;
            self.peers.sample_memory();
        }
        let listed =
            get("/allocations").map_err(into_error)?.iter().filter(|byte| **byte == b'\n').count() as u64;
        let pinned = self.pins + self.files.len() as u64;
        require(listed == pinned, || format!("{} has {listed} of {pinned} pins", name(self.victim)))?;
        Ok(format!("that peer alone returned all {} unchanged, and all pins", bytes(self.total_bytes())))
    }

    fn stop(&mut self) -> Result<String> {
        self.peers.stop(self.victim)?;
        (0..COUNT).try_for_each(|peer| self.peers.check_state(peer))?;
        Ok("all peers stopped cleanly, and their data is intact".into())
    }

    fn consensus(&self, peer: usize) -> Result<ConsensusHealth> {
        self.peers.ask(peer, &Method::GET, "/health/consensus")
    }

    fn content(&self, number: usize) -> Vec<u8> {
        let (mut content, stamp) = (self.pattern.clone(), (number as u64).to_le_bytes());
        content
            .chunks_exact_mut(STAMP_INTERVAL)
            .for_each(|piece| piece[..stamp.len()].copy_from_slice(&stamp));
        content
    }

    fn total_bytes(&self) -> u64 {
        self.files.len() as u64 * self.workload.file_size as u64
    }

    fn add_file(&mut self, peer: usize) -> Result<()> {
        let (client, number) = (self.peers.client(peer)?, self.files.len());
        let (content, file_name) = (self.content(number), format!("file{number}"));
        let (mut form, body) = MultipartWriter::start(Progress::none().counter()).map_err(into_error)?;
        let path = format!("/add?stream-channels=false&name={file_name}");
        let answer = std::thread::scope(|scope| {
            scope.spawn(|| {
                let begun = form.part(file_name.as_bytes(), "application/octet-stream", None);
                let written = begun.and_then(|()| form.content(&content[..]));
                form.end(written);
            });
            client.upload(&path, body)?.read_whole(u64::MAX)
        });
        self.peers.sample_memory();
        let added: Value = serde_json::from_slice(&answer.map_err(into_error)?).unwrap_or_default();
        let cid = added[0]["cid"]
            .as_str()
            .ok_or_else(|| Error::internal(format!("the upload returned {added}")))?;
        self.files.push(cid.to_owned());
        Ok(())
    }

    fn wait_for_files(&self, peer: usize) -> Result<()> {
        self.files.iter().try_for_each(|cid| {
            self.peers.wait_until(&format!("{} to have all files", name(peer)), || {
                let info: GlobalPinInfo =
                    self.peers.ask(peer, &Method::GET, &format!("/pins/{cid}?local=true"))?;
                let own =
                    info.peer_map.values().next().ok_or_else(|| Error::not_found("it reports nothing"))?;
                require(own.status == TrackerStatus::Pinned, || {
                    format!("{} {}", own.status.name(), own.error)
                })
            })
        })
    }

    /// The API path that pins a new CID. The CID inlines its content, so only consensus is measured.
    fn next_pin(&mut self) -> Result<String> {
        self.pins += 1;
        let hash =
            Hash::wrap(IDENTITY, &self.pins.to_be_bytes()).map_err(|e| Error::internal(e.to_string()))?;
        Ok(format!("/pins/{}", Cid::new_v1(RAW, hash)))
    }
}

pub(super) fn per_second(count: u64, time: Duration) -> u64 {
    (count as f64 / time.as_secs_f64()).round() as u64
}

fn require(holds: bool, otherwise: impl FnOnce() -> String) -> Result<()> {
    holds.then_some(()).ok_or_else(|| Error::internal(otherwise()))
}

/// Changes a byte of `needle` in the first file below `path` that has it. Returns whether there was one.
fn damage(path: &Path, needle: &[u8]) -> std::io::Result<bool> {
    if hint::is_dir(path) {
        for entry in path.read_dir()? {
            if damage(&entry?.path(), needle)? {
                return Ok(true);
            }
        }
        return Ok(false);
    }
    let file = File::options().read(true).write(true).open(path)?;
    let (mut buffer, mut offset) = (vec![0; 1 << 20], 0);
    loop {
        let read = file.read_at(&mut buffer, offset)?;
        if let Some(found) = memchr::memmem::find(&buffer[..read], needle) {
            file.write_all_at(&[!needle[0]], offset + found as u64)?;
            return Ok(true);
        }
        if read <= needle.len() {
            return Ok(false);
        }
        offset += (read - needle.len()) as u64;
    }
}
