//! The socket behind the peer's `/machine`. Only root and the peer can open it, and the peer lets only admins
//! through.

use crate::board::{Board, Job};
use crate::disks::{self, ContentLocation, Disk};
use crate::nearby::{self, NearbyBoards, NewBoard};
use crate::updates::{self, UpdateSource};
use crate::usb_choice::{self, DiskOffer};
use crate::usb_mounts::{MountState, BACKUP, MIRROR};
use crate::{devices, paths, restore_report, settings, setup, web};
use async_trait::async_trait;
use hyper::StatusCode;
use pinfold_api::http::{Request, Response, Service};
use pinfold_api::rest::MAX_PACKAGE;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_base::runtime;
use serde::{Deserialize, Serialize};
use std::net::Ipv4Addr;
use std::sync::Arc;

pub struct ControlApi {
    pub board: Arc<Board>,
    pub nearby: NearbyBoards,
}

#[derive(Serialize)]
struct MachineStatus {
    name: String,
    version: &'static str,
    problems: Vec<String>,
    job: Option<Job>,
    new_boards: Vec<NewBoard>,
    content: ContentLocation,
    disks: Vec<Disk>,
    backup_disk: MountState,
    disks_for_backups: Vec<DiskOffer>,
    mirror_disk: MountState,
    disks_for_mirrors: Vec<DiskOffer>,
    /// What the restore on the set-up page has not brought back.
    not_restored: Vec<String>,
    repository: Option<String>,
    restart_needed: bool,
    /// When the last successful check for Debian updates ran.
    checked: Option<String>,
    now: Timestamp,
    time_server: bool,
}

/// A request from the owner, named by its path. Unknown fields are refused: a misspelt one must not fall back
/// to a default.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
enum Action {
    Adopt {
        address: Ipv4Addr,
        token: String,
    },
    Disk {
        id: u64,
        #[serde(default)]
        erase_backups: bool,
    },
    BackupDisk {
        id: u64,
        erase: bool,
        #[serde(default)]
        erase_backups: bool,
    },
    Release {
        #[serde(default)]
        forget: bool,
    },
    MirrorDisk {
        id: u64,
    },
    ReleaseMirrorDisk {
        #[serde(default)]
        forget: bool,
    },
    /// Clears `not_restored`.
    Dismiss {},
    Update {
        from: UpdateSource,
    },
    /// The key file in base64.
    Repository {
        url: String,
        key: String,
    },
    Clock {
        now: i64,
    },
    Restart {},
    Reset {
        erase: bool,
    },
}

impl ControlApi {
    async fn describe(&self) -> Result<MachineStatus> {
        let (board, new_boards) = (self.board.clone(), self.nearby.new_boards().await);
        runtime::unblock(move || {
            let places = &board.places;
            // Read the job first: if it has ended, the rest of the status reflects its result.
            let job = board.job();
            let devices = devices::list()?;
            let (content, disks) = disks::survey(&board, &devices)?;
            Ok(MachineStatus {
                name: board.name.clone(),
                version: pinfold_base::VERSION,
                problems: board.problems(),
                job,
                new_boards,
                content,
                disks,
                backup_disk: BACKUP.state(places, &devices),
                disks_for_backups: usb_choice::offers(&BACKUP, &board, &devices),
                mirror_disk: MIRROR.state(places, &devices),
                disks_for_mirrors: usb_choice::offers(&MIRROR, &board, &devices),
                not_restored: restore_report::load(places),
                repository: updates::repository(places),
                restart_needed: updates::is_pending(places),
                checked: paths::note(&places.state("checked")),
                now: Timestamp::now(),
                time_server: board.has_time_server(),
            })
        })
        .await
    }

    async fn respond(&self, request: Request) -> Result<Response> {
        let (board, word) = (self.board.clone(), request.uri().path().trim_start_matches('/').to_owned());
        match (request.method().as_str(), word.as_str()) {
            ("GET", "") => return web::answer(&self.describe().await?),
            ("POST", "package") => {
                let package = request.into_body().collect(MAX_PACKAGE).await?;
                runtime::unblock(move || updates::accept(&board.places, &package)).await?;
            }
            ("POST", _) => {
                let fields: serde_json::Value = web::form(request).await?;
                let action = serde_json::from_value(serde_json::json!({ word: fields }));
                let action = action
                    .map_err(|error| Error::invalid(format!("the request is not understood: {error}")))?;
                runtime::unblock(move || act(&board, action)).await?;
            }
            _ => return Err(Error::not_found("not found")),
        }
        Ok(web::without_body(StatusCode::ACCEPTED))
    }
}

fn act(board: &Arc<Board>, action: Action) -> Result<()> {
    match action {
        Action::Adopt { address, token } => {
            let token = settings::token(&token)?;
            board.begin("Adding the new board", move |_| {
                let name = runtime::block_on(nearby::adopt(address, &token))
                    .context("the new board was not added")?;
                Ok(Some(format!("{name} has joined.")))
            })
        }
        Action::Disk { id, erase_backups } => {
            board.begin("Erasing the disk", move |board| disks::adopt(board, id, erase_backups))
        }
        Action::BackupDisk { id, erase, erase_backups } => board
            .begin("Preparing the backup disk", move |board| {
                usb_choice::choose(board, id, erase, erase_backups)
            }),
        Action::Release { forget } => {
            board.begin("Releasing the backup disk", move |board| BACKUP.release(board, forget))
        }
        Action::MirrorDisk { id } => {
            board.begin("Preparing the mirror disk", move |board| usb_choice::choose_for_mirrors(board, id))
        }
        Action::ReleaseMirrorDisk { forget } => {
            board.begin("Releasing the mirror disk", move |board| MIRROR.release(board, forget))
        }
        Action::Dismiss {} => restore_report::clear(&board.places),
        Action::Update { from } => {
            board.begin("Looking for updates", move |board| updates::install(board, from))
        }
        Action::Repository { url, key } => updates::set_repository(
            &board.places,
            &url,
            &data_encoding::BASE64.decode(key.as_bytes()).unwrap_or_default(),
        ),
        Action::Clock { now } => board.set_clock(now),
        Action::Restart {} => board.begin("Restarting", |board| {
            board.announce_downtime("Restarting");
            updates::restart(board)
        }),
        Action::Reset { erase } => board.begin("Resetting", move |board| setup::reset(board, erase, true)),
    }
}

#[async_trait]
impl Service for ControlApi {
    fn name(&self) -> &'static str {
        "card's socket"
    }

    fn access_log(&self) -> &'static str {
        "restapilog"
    }

    async fn call(&self, request: Request) -> Response {
        self.respond(request).await.unwrap_or_else(|error| web::failure(&error))
    }

    fn failure(&self, error: &Error) -> Response {
        web::failure(error)
    }
}
