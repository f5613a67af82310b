//! Erases a board: it leaves its cluster, and then deletes its own files.

use crate::board::Board;
use crate::paths::{self, CardPaths};
use crate::stage::SetupStage;
use crate::{disks, peer, programs, restore_report, setup, updates, usb_mounts};
use pinfold_base::durable::{sync_folder, write_private};
use pinfold_base::error::{Error, Result};
use pinfold_base::lookup;
use pinfold_base::types::{ConsensusHealth, IdResponse};
use pinfold_cluster::RecoveryStatus;
use std::time::{Duration, Instant};

/// Exists during an erase whose owner has not accepted that last copies are lost.
const MUST_LEAVE: &str = "erase-must-leave";
/// After a power cut, the other boards may still be booting.
const MAJORITY_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Records whether the next erase is called off if the board cannot leave its cluster.
pub fn require_leaving(places: &CardPaths, is_required: bool) -> Result<()> {
    if is_required {
        return write_private(&places.state(MUST_LEAVE), b"");
    }
    paths::remove(&places.state(MUST_LEAVE))?;
    sync_folder(&places.state(""))
}

pub fn run(board: &Board) -> Result<Option<String>> {
    let (places, mut notes) = (&board.places, Vec::new());
    if SetupStage::try_load(places)? == SetupStage::Leaving {
        if let Err(error) = leave(board) {
            if lookup::exists(&places.state(MUST_LEAVE))? {
                SetupStage::Ready.save(places)?;
                return Err(Error::conflict(format!(
                    "nothing was erased, because this board could not leave its cluster ({error}): to erase it \
                     anyway, reset it first, and then erase it on its set-up page"
                )));
            }
            notes.push(format!(
                "This board is erased, but could not leave its cluster ({error}): remove it on another \
                 board's page."
            ));
        }
        SetupStage::Erasing.save(places)?;
    }
    peer::stop(places)?;
    usb_mounts::ROLES.iter().try_for_each(|role| role.forget(places, &board.disks.lock()))?;
    restore_report::clear(places)?;
    // The peer's folder says which store is ours, so it goes last.
    if !erase_disk(places)? {
        notes.push(
            "The disk with this board's files was not found or not recognised, so the files are still on it."
                .into(),
        );
    }
    let own = lookup::list(places.peer().path())?;
    own.into_iter().chain(updates::owners_files(places)).try_for_each(|path| paths::remove(&path))?;
    rustix::fs::sync();
    SetupStage::New { kept: false }.save(places)?;
    Ok((!notes.is_empty()).then(|| notes.join(" ")))
}

/// Returns false if the board's files stay on a disk that is absent.
fn erase_disk(places: &CardPaths) -> Result<bool> {
    let (store, is_on_disk) = (places.at(disks::CONTENT), disks::is_on_disk(places)?);
    // This waits for a disk that is spinning up or being checked.
    if is_on_disk && !lookup::exists(&store)? && programs::systemctl(&["start", "srv-blocks.mount"]).is_err()
    {
        return Ok(false);
    }
    if disks::has_foreign_store(places)? || is_on_disk && disks::lacks_own_store(places) {
        return Ok(!is_on_disk);
    }
    paths::remove(&store)?;
    rustix::fs::sync();
    // With the note, an erase that is resumed would take the empty disk for another one.
    paths::remove(&disks::store_on_disk(places).note())?;
    Ok(true)
}

/// Hands over the board's copies and its vote, however long that takes.
fn leave(board: &Board) -> Result<()> {
    let (places, folder) = (&board.places, board.places.peer());
    let was_removed = || lookup::exists(&folder.removal_note());
    if !lookup::exists(&folder.service_json())? || was_removed()? {
        return Ok(());
    }
    peer::start(places)?;
    if setup::is_alone(places)? {
        return Ok(());
    }
    board.set_progress("Handing over the files to the other boards, before erasing everything");
    let (own, until): (IdResponse, _) = (peer::get(places, "/id")?, Instant::now() + MAJORITY_TIMEOUT);
    let lacks_majority =
        || peer::get::<RecoveryStatus>(places, "/recovery").is_ok_and(|status| !status.missing.is_empty());
    while Instant::now() < until && lacks_majority() {
        std::thread::sleep(POLL_INTERVAL);
    }
    let health: ConsensusHealth = peer::get(places, "/health/consensus")?;
    let was_drained = health.members.iter().any(|member| member.peer == own.id && member.drained);
    match programs::run(peer::command(places).args(["peers", "rm", &own.id.to_string()])) {
        Err(error) if !was_removed()? => {
            // The peer would otherwise go on trying to leave.
            let _ = programs::run(peer::command(places).args(["drain", "--undo", &own.id.to_string()]));
            if was_drained {
                let _ =
                    programs::run(peer::command(places).args(["--timeout=10", "drain", &own.id.to_string()]));
            }
            Err(error)
        }
        _ => Ok(()),
    }
}
