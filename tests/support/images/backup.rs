//! A workload of backups with content that prune older backups and rewrite their archives. After a power cut
//! at any point, the folder must still have a backup, all its backups must be intact, and the next backup
//! must succeed.

use super::disk::{Disk, Random};
use super::search::{Contract, Failure, Report, Search, Verdict};
use super::trace::Recording;
use crate::support::cluster::{ok, run, Cluster};
use crate::support::executable::executable;
use pinfold_state::transfer::BackupRotation;
use std::path::Path;
use std::process::Output;

/// The contract of this workload. Holds the path of the peer's folder.
struct KeptBackups<'a>(&'a str);

fn succeeded(output: Output) -> Result<(), String> {
    output.status.success().then_some(()).ok_or_else(|| format!("{output:?}"))
}

fn verify_all(folder: &Path) -> Result<(), String> {
    let lists = BackupRotation::of(folder).map_err(|error| error.to_string())?;
    lists.newest().ok_or("no backup is left")?;
    let mut lists = lists.all();
    lists.try_for_each(|list| succeeded(run(["backup", "--verify", list.to_str().expect("UTF-8")])))
}

impl Contract for KeptBackups<'_> {
    type Known = ();

    fn note(&self, _known: &mut (), _mark: &str) {}

    fn level(&self, _known: &()) -> u64 {
        0
    }

    fn check(&self, folder: &Path, _known: &(), _random: Random) -> Result<Verdict, String> {
        verify_all(folder)?;
        succeeded(run(["-c", self.0, "backup", "--content", "--keep=2", folder.to_str().expect("UTF-8")]))?;
        verify_all(folder).map(|()| Verdict::Kept)
    }
}

pub fn search(seed: u64, images: u64, only: Option<(usize, usize)>) -> Result<Report, Box<Failure>> {
    let broken = |message: String| Box::new(Failure { message, after: 0 });
    let (cluster, folder) = (Cluster::of(1), super::search::fast_folder());
    let (peer, recording) = (&cluster.peers[0], Recording::new(folder.path()));
    let backup = recording.root.to_str().expect("UTF-8");
    let put = |n: usize| peer.put(&format!("f{n}"), format!("{seed} {n} ").repeat(2_000));
    (0..4).for_each(|n| drop(put(n)));
    peer.does(&["backup", "--content", backup]);
    let before = Disk::with(&recording.root);
    for (n, keep) in ["1", "2", "2"].into_iter().enumerate() {
        put(4 + n);
        peer.does(&["rm", &format!("f{n}")]);
        peer.does(&["removed", "--empty"]);
        let mut command = recording.command(&executable()).map_err(broken)?;
        ok(command
            .args(["-c", peer.path(), "backup", "--content", "--keep", keep, backup])
            .output()
            .expect("it starts"));
    }
    let (events, contract) = (recording.events().map_err(broken)?, &KeptBackups(peer.path()));
    Search { name: "backup", seed, before: &before, events: &events, contract, images, only }.run()
}
