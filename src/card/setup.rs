//! The jobs that set a board up, and that reset or erase it.

use crate::board::Board;
use crate::paths::CardPaths;
use crate::stage::SetupStage;
use crate::{disks, erasing, peer, programs, restore};
use hyper::Method;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::input::login::{self, fold};
use pinfold_base::input::percent;
use pinfold_base::types::{ConsensusHealth, UserInfo};
use pinfold_cluster::RecoveryStatus;
use serde_json::{json, Value};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Attempts for an unattended join, of two minutes each. After a power cut, the other boards may still be
/// booting.
const UNATTENDED_ATTEMPTS: usize = 5;
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How long the peer may take to continue without the other boards.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(600);
const JOINING: &str = "Joining the cluster";
const ERASING: &str = "Erasing everything";

/// Resumes what a power cut interrupted, or starts what pinfold.txt asks for.
pub fn resume(board: &Arc<Board>) -> Result<()> {
    if board.places.storage_failure().is_some() {
        return Ok(());
    }
    match (SetupStage::load(&board.places), board.settings.token.clone()) {
        (SetupStage::Ready, _) => board.begin("Starting", tidy),
        (SetupStage::Leaving | SetupStage::Erasing, _) => board.begin(ERASING, erasing::run),
        (SetupStage::Joining { token, .. }, _) | (SetupStage::New { kept: false }, Some(token)) => {
            board.begin(JOINING, move |board| join(board, token, UNATTENDED_ATTEMPTS))
        }
        // After a reset, a token in pinfold.txt is a leftover that would undo the reset.
        (SetupStage::New { .. }, _) => Ok(()),
        // The owner has to repeat the restore: the disk may be gone, and the new admin's password is not
        // stored.
        (SetupStage::Restoring { .. }, _) => Ok(()),
    }
}

/// Gives the peer the name in pinfold.txt, and finishes a move to a disk.
fn tidy(board: &Board) -> Result<Option<String>> {
    let places = &board.places;
    // The name can wait for the next boot, but the peer must be started.
    if matches!(peer::setting(places, "cluster.peername"), Ok(Some(name)) if name != board.name) {
        peer::set(places, "cluster.peername", &board.name)?;
        peer::stop(places)?;
    }
    disks::finish_move(places).and(peer::start(places)).map(|()| None)
}

/// Begins a job that only a board which is not set up may do.
pub fn begin_once(
    board: &Arc<Board>,
    text: &str,
    now: Option<i64>,
    work: impl FnOnce(&Board) -> Result<Option<String>> + Send + 'static,
) -> Result<()> {
    must_be_new(&board.places)?;
    board.begin(text, move |board| {
        // Check again: another job may have finished the set-up meanwhile.
        must_be_new(&board.places)?;
        // A board with accounts but without this record would count as set up.
        SetupStage::try_load(&board.places)?.save(&board.places)?;
        now.map_or(Ok(()), |now| board.set_clock(now))?;
        work(board)
    })
}

pub fn must_be_new(places: &CardPaths) -> Result<()> {
    match SetupStage::load(places) {
        SetupStage::New { .. } | SetupStage::Joining { .. } | SetupStage::Restoring { .. } => {
            places.storage_failure().map(Error::full).map_or(Ok(()), Err)
        }
        SetupStage::Leaving | SetupStage::Erasing => {
            Err(Error::conflict("this board is being erased: wait until that is done"))
        }
        SetupStage::Ready => {
            Err(Error::forbidden("this board is already set up: sign in on its page, or reset it"))
        }
    }
}

/// Whoever starts or joins a cluster must not get the files that an unfinished restore has left.
fn must_not_be_restoring(places: &CardPaths) -> Result<()> {
    match SetupStage::try_load(places)?.is_restoring() {
        true => Err(Error::conflict("this board has not finished a restore: repeat it on the board's set-up page, or start over there")),
        false => Ok(()),
    }
}

/// `now` is the client's time, used to set the clock so that certificates are not dated 1970. After a reset,
/// `lost` may name boards to continue without.
pub fn begin_cluster(
    board: &Arc<Board>,
    name: &str,
    password: &str,
    lost: String,
    now: Option<i64>,
) -> Result<()> {
    must_be_new(&board.places)?;
    let (name, password) = (login::name(name)?, login::password(password)?);
    begin_once(board, "Starting pinfold", now, move |board| {
        must_not_be_restoring(&board.places)?;
        open(board, |places| {
            if SetupStage::try_load(places)?.has_kept_files() {
                need_majority(board, &lost)?;
            }
            set_user(places, &name, &password).map(|()| name)
        })
    })
}

pub fn begin_join(board: &Arc<Board>, token: String, now: Option<i64>) -> Result<()> {
    begin_once(board, JOINING, now, move |board| join(board, token, 1))
}

/// Erases what a reset has kept, or an unfinished restore has left.
pub fn begin_erasing(board: &Arc<Board>) -> Result<()> {
    begin_once(board, ERASING, None, |board| match SetupStage::try_load(&board.places)?.is_restoring() {
        true => restore::discard(board).map(|()| None),
        false => reset(board, true, false),
    })
}

/// Starts the peer, and opens its page once `admit` has named a user. If that fails, the peer is stopped
/// again, unless a cluster may be counting on its vote.
pub fn open(board: &Board, admit: impl FnOnce(&CardPaths) -> Result<String>) -> Result<Option<String>> {
    let places = &board.places;
    let opened = peer::start(places).and_then(|()| admit(places)).and_then(|user| {
        board.set_progress("Opening the page");
        programs::run(peer::command(places).arg("open").arg(format!("--user={user}")))?;
        SetupStage::Ready.save(places)
    });
    if opened.is_err()
        && matches!(SetupStage::load(places), SetupStage::New { kept: false } | SetupStage::Restoring { .. })
    {
        peer::stop(places)?;
    }
    opened.map(|()| None)
}

pub fn is_alone(places: &CardPaths) -> Result<bool> {
    Ok(peer::get::<ConsensusHealth>(places, "/health/consensus")?.members.len() < 2)
}

/// Setting a password needs a majority. If there is none, continues without the boards named in `lost`.
fn need_majority(board: &Board, lost: &str) -> Result<()> {
    let places = &board.places;
    let status = || peer::get::<RecoveryStatus>(places, "/recovery");
    let RecoveryStatus { peer: id, missing, .. } = status()?;
    if missing.is_empty() {
        return Ok(());
    }
    let missing = missing.join(", ");
    if lost.trim().is_empty() {
        return Err(Error::unavailable(format!("no password can be changed while {missing} does not answer: switch it on, or type its name below if it is gone for good")));
    }
    board.set_progress(&format!("Continuing without {missing}"));
    peer::ask::<Value>(places, Method::POST, &format!("/peers/{id}/continue"), &json!({ "board": lost }))?;
    let until = Instant::now() + RECOVERY_TIMEOUT;
    while Instant::now() < until {
        std::thread::sleep(POLL_INTERVAL);
        if is_alone(places) == Ok(true) {
            return Ok(());
        }
        if let Some(failure) = status().ok().and_then(|status| status.failure) {
            return Err(Error::conflict(failure));
        }
    }
    Err(Error::timeout(format!("pinfold has not come back ({}): restart the board", peer::last_log_line())))
}

/// Creates the user, or sets a new password for one that exists from before a reset.
pub fn set_user(places: &CardPaths, name: &str, password: &str) -> Result<()> {
    // Anyone may open this page, and only a reset lets them into a cluster that exists.
    if !SetupStage::try_load(places)?.has_kept_files() && !is_alone(places)? {
        return Err(Error::conflict("this board has already joined a cluster: restart it to finish that"));
    }
    let users: Vec<UserInfo> = peer::get(places, "/users")?;
    let (method, path, body) = match users.iter().any(|user| fold(&user.name) == fold(name)) {
        true => {
            let path = format!("/users/{}", percent::encode(name.as_bytes()));
            (Method::PATCH, path, json!({ "password": password, "read_only": false }))
        }
        false => (Method::POST, "/users".into(), json!({ "name": name, "password": password })),
    };
    peer::ask::<Value>(places, method, &path, &body).map(drop)
}

fn join(board: &Board, token: String, attempts: usize) -> Result<Option<String>> {
    must_not_be_restoring(&board.places)?;
    let before = SetupStage::try_load(&board.places)?;
    let kept = before.has_kept_files();
    SetupStage::Joining { token: token.clone(), kept }.save(&board.places)?;
    let is_transient = |error: &Error| matches!(error.kind(), Kind::Unavailable | Kind::Timeout);
    open(board, |places| {
        let attempt = || programs::feed(peer::command(places).args(["join", "-"]), token.as_bytes());
        let mut joined = attempt();
        for _ in 1..attempts {
            let Some(error) = joined.as_ref().err().filter(|error| is_transient(error)) else { break };
            board.set_progress(&format!("{JOINING}; so far: {error}"));
            joined = attempt();
        }
        let Err(error) = joined else { return any_user(board) };
        if is_transient(&error) { before } else { SetupStage::New { kept } }.save(places)?;
        Err(match error.kind() == Kind::Conflict && kept {
            true => Error::conflict(
                "this board still has the files of another cluster: erase them first, or go on using them",
            ),
            false => error,
        })
    })
}

/// Waits until the cluster has a user. This page must not create the first one: anyone may open it.
fn any_user(board: &Board) -> Result<String> {
    loop {
        if let Some(user) = peer::get::<Vec<UserInfo>>(&board.places, "/users")?.pop() {
            return Ok(user.name);
        }
        board.set_progress(
            "Joined, and waiting for a user who can sign in: run sudo pinfold user add NAME on another board",
        );
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// With `must_leave`, an erase is called off if the board cannot leave its cluster.
pub fn reset(board: &Board, erase_files: bool, must_leave: bool) -> Result<Option<String>> {
    let stage = SetupStage::load(&board.places);
    erasing::require_leaving(&board.places, erase_files && must_leave)?;
    stage.after_reset(erase_files).save(&board.places)?;
    board.announce_downtime(if erase_files { ERASING } else { "Resetting" });
    match erase_files {
        true => erasing::run(board),
        false => Ok(None),
    }
}
