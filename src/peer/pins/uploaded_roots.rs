//! `uploaded-roots/`: an empty file for each block that may have links, and that a client has put into this peer's Kubo.
//!
//! Until its links arrive, such a block looks like the root of a fetch that has failed. A collection in a Kubo that cannot
//! write pins has to delete those to make room, but an upload may be the only copy.

use super::PinService;
use crate::local::LocalPeer;
use cid::Cid;
use parking_lot::Mutex;
use pinfold_base::error::{Context as _, Result};
use pinfold_base::{durable, lookup, runtime};
use pinfold_ipfs::unixfs::hash;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// The fewest new files between two sweeps.
const SWEEP_AFTER: usize = 1_000;
/// How long a file stays with neither a pin nor an upload hold, for upper peers of 0.45.1, which take no hold.
const WAIT_FOR_PIN: Duration = Duration::from_secs(7 * 24 * 3_600);

/// All methods block.
pub(super) struct UploadedRoots {
    folder: PathBuf,
    /// How many files may be added before the next sweep. The lock keeps a sweep from deleting a new file.
    until_sweep: Mutex<usize>,
}

impl UploadedRoots {
    pub(super) fn of(peer_folder: &Path) -> Arc<Self> {
        Arc::new(UploadedRoots { folder: peer_folder.join("uploaded-roots"), until_sweep: Mutex::new(0) })
    }

    fn add(&self, cid: &Cid, is_needed: impl Fn(&Cid, SystemTime) -> Result<bool>) -> Result<()> {
        let mut until_sweep = self.until_sweep.lock();
        if *until_sweep == 0 || !lookup::is_dir(&self.folder)? {
            durable::make_folder(&self.folder)?;
            // Waiting longer after a larger sweep keeps the total work in proportion to the uploads.
            *until_sweep = self.sweep(is_needed)?.max(SWEEP_AFTER);
        }
        *until_sweep -= 1;
        let file = self.folder.join(cid.to_string());
        std::fs::File::create(&file).context(format_args!("creating {}", file.display()))?;
        drop(until_sweep);
        durable::sync_folder(&self.folder)
    }

    /// `is_needed` also gets the time of the upload. Returns how many files stay.
    fn sweep(&self, is_needed: impl Fn(&Cid, SystemTime) -> Result<bool>) -> Result<usize> {
        let (listing, mut kept) = (format!("listing {}", self.folder.display()), 0);
        for file in std::fs::read_dir(&self.folder).context(&listing)? {
            let file = file.context(&listing)?;
            let Ok(cid) = file.file_name().to_string_lossy().parse::<Cid>() else { continue };
            let written = file.metadata().and_then(|found| found.modified()).context(&listing)?;
            if is_needed(&cid, written)? {
                kept += 1;
            } else {
                std::fs::remove_file(file.path())
                    .context(format_args!("deleting {}", file.path().display()))?;
            }
        }
        Ok(kept)
    }

    fn contains(&self, cid: &Cid) -> Result<bool> {
        lookup::exists(&self.folder.join(cid.to_string()))
    }
}

/// A raw block has no links, and an inline one cannot be lost.
fn may_be_recorded(cid: &Cid) -> bool {
    cid.codec() != hash::RAW && hash::inline_content(cid).is_none()
}

/// Whether an upper cluster may still pin a root.
fn awaits_pin(uploaded: SystemTime, hold_began: Option<SystemTime>) -> bool {
    hold_began.is_some_and(|began| began <= uploaded) || uploaded.elapsed().unwrap_or_default() < WAIT_FOR_PIN
}

/// Once a board has had all of a pin, the guard of last copies covers the root too.
fn is_unfinished(local: &LocalPeer, cid: &Cid, awaits_pin: bool) -> Result<bool> {
    if local.find(cid)?.is_none() {
        return Ok(awaits_pin);
    }
    Ok(local.tracker().held(&cid.to_bytes())? != Some(true))
}

impl PinService {
    /// Records, durably, that a client has put the root of this pin into Kubo without the blocks that it links to.
    ///
    /// # Errors
    /// If the peer's folder cannot be written.
    pub async fn note_uploaded_root(&self, cid: Cid) -> Result<()> {
        if !may_be_recorded(&cid) {
            return Ok(());
        }
        let (roots, local, hold) =
            (self.uploaded_roots.clone(), self.local.clone(), self.upload_hold.clone());
        runtime::unblock(move || {
            let hold_began = hold.began()?;
            roots.add(&cid, |other, uploaded| is_unfinished(&local, other, awaits_pin(uploaded, hold_began)))
        })
        .await
    }

    pub(super) async fn is_uploaded_root(&self, cid: Cid) -> Result<bool> {
        let roots = self.uploaded_roots.clone();
        runtime::unblock(move || Ok(may_be_recorded(&cid) && roots.contains(&cid)?)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_root_waits_for_its_pin_as_long_as_its_upload_hold_lasts() {
        let days_ago = |days: u64| SystemTime::now() - Duration::from_secs(days * 24 * 3_600);
        assert!(awaits_pin(days_ago(400), Some(days_ago(401))));
        assert!(!awaits_pin(days_ago(400), Some(days_ago(399))), "its hold was an earlier one");
        assert_eq!([6, 8].map(|days| awaits_pin(days_ago(days), None)), [true, false]);
    }

    #[test]
    fn a_root_stays_through_restarts_until_it_is_not_needed() {
        let folder = tempfile::tempdir().expect("a folder");
        let [waiting, finished, new] = [b"a", b"b", b"c"].map(|data| hash::cid_of(1, hash::RAW, data));
        let roots = UploadedRoots::of(folder.path());
        assert_eq!(roots.contains(&waiting), Ok(false));
        for cid in [waiting, finished] {
            roots.add(&cid, |_, _| Ok(true)).expect("added");
        }
        let restarted = UploadedRoots::of(folder.path());
        restarted.add(&new, |cid, _| Ok(*cid == waiting)).expect("added");
        assert_eq!([waiting, finished, new].map(|cid| restarted.contains(&cid)), [true, false, true].map(Ok));
    }
}
