//! Port 80. A new board shows its set-up page here, to anyone on its network; after that, it redirects to the
//! peer's page.

use crate::board::{Board, Job, JobState};
use crate::stage::SetupStage;
use crate::{nearby, peer, qr, restore, restore_choices, restore_report, settings, setup, web};
use async_trait::async_trait;
use hyper::header::{HeaderMap, HeaderValue, CACHE_CONTROL, HOST, LOCATION};
use hyper::{Method, StatusCode};
use pinfold_api::http::browsers::{is_from_own_page, is_local, without_port};
use pinfold_api::http::{RemoteAddress, Request, Response, Service};
use pinfold_api::page::{self, HTML, SCRIPT};
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime;
use pinfold_base::types::{CertificateFingerprints, PageAddresses};
use pinfold_cluster::accounts::authority::is_nearby;
use pinfold_cluster::RecoveryStatus;
use pinfold_config::reach::PAGE_PORT;
use serde::{Deserialize, Serialize};
use std::net::Ipv4Addr;
use std::sync::Arc;

pub const PORT: u16 = 80;

pub struct SetupApi {
    board: Arc<Board>,
    /// Ensures that only one picture is in memory at a time.
    reading: smol::lock::Mutex<()>,
}

/// The public part of the board's state. Boards of other releases read it too.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SetupState {
    pub name: String,
    pub set_up: bool,
    /// Files from before a reset are on the board.
    kept: bool,
    /// If files were kept: the boards missing for a majority, and the page where users can still read.
    missing: Vec<String>,
    kept_page: Option<String>,
    /// A restore has begun, and not finished.
    restoring: bool,
    /// A restore has finished without bringing everything back.
    partly_restored: bool,
    /// There is no data partition, so the board cannot be set up.
    unusable: bool,
    pub job: Option<Job>,
    problems: Vec<String>,
    /// The peer's page, once it answers, and the fingerprint of its certificate.
    page: Option<String>,
    fingerprint: Option<String>,
}

impl SetupState {
    pub fn is_waiting(&self) -> bool {
        !self.set_up
            && !self.unusable
            && !self.restoring
            && self.job.as_ref().is_none_or(|job| job.state != JobState::Running)
    }

    /// `host` is the name or address in the request. Blocks.
    fn of(board: &Board, host: &str) -> SetupState {
        let (places, name) = (&board.places, board.name.clone());
        // Read the job first: if it has ended, the stage reflects its result.
        let job = board.job();
        let stage = SetupStage::load(places);
        if stage != SetupStage::Ready {
            let (kept, unusable) = (stage.has_kept_files(), places.storage_failure().is_some());
            let recovery = kept.then(|| peer::get::<RecoveryStatus>(places, "/recovery").ok()).flatten();
            return SetupState {
                kept_page: recovery.is_some().then(|| format!("https://{host}:{PAGE_PORT}/")),
                missing: recovery.map(|recovery| recovery.missing).unwrap_or_default(),
                name,
                kept,
                unusable,
                restoring: stage.is_restoring(),
                job,
                problems: board.problems(),
                ..SetupState::default()
            };
        }
        let label = nearby::own_label(&name);
        let is_shared = host.parse::<Ipv4Addr>().is_err() && host.split('.').next() != Some(&label);
        let answers = peer::answers(places);
        let addresses =
            (answers && is_shared).then(|| peer::get::<PageAddresses>(places, "/addresses").ok()).flatten();
        let cluster_url = addresses.and_then(|addresses| addresses.cluster);
        let certificates =
            answers.then(|| peer::get::<CertificateFingerprints>(places, "/certificate").ok()).flatten();
        let fingerprint =
            certificates.map(|all| all.cluster.filter(|_| cluster_url.is_some()).unwrap_or(all.board));
        // A shared name is in this board's certificate only if it is the cluster's name.
        let host = if is_shared { format!("{label}.local") } else { host.into() };
        let page = answers
            .then(|| format!("{}/", cluster_url.unwrap_or_else(|| format!("https://{host}:{PAGE_PORT}"))));
        let partly_restored = !restore_report::load(places).is_empty();
        SetupState { name, set_up: true, partly_restored, page, fingerprint, ..SetupState::default() }
    }
}

#[derive(Deserialize)]
struct StartForm {
    name: String,
    password: String,
    #[serde(default)]
    lost: String,
    now: Option<i64>,
}

#[derive(Deserialize)]
struct JoinForm {
    token: String,
    now: Option<i64>,
}

/// Refuses requests from outside the local network or from foreign web pages. Returns the requested host
/// name.
fn admit(request: &Request) -> Result<String> {
    let remote = request.extensions().get::<RemoteAddress>().and_then(|remote| remote.0).map(|at| at.ip());
    if !remote.is_some_and(is_nearby) {
        return Err(Error::forbidden(
            "this page is only for the board's own network: open it from a device there",
        ));
    }
    let host = request.headers().get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    let host = without_port(host).trim_end_matches('.').to_ascii_lowercase();
    let is_name = host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-".contains(&byte));
    if !is_name || !is_local(&host) {
        return Err(Error::forbidden("a foreign web page could have pointed this name here: open http://pinfold.local, or the board's address"));
    }
    if !is_reading(request) && !is_from_own_page(request.headers()) {
        return Err(Error::forbidden(
            "another web page may not set up this board: open http://pinfold.local",
        ));
    }
    Ok(host)
}

fn is_reading(request: &Request) -> bool {
    [Method::GET, Method::HEAD].contains(request.method())
}

impl SetupApi {
    pub fn new(board: Arc<Board>) -> SetupApi {
        SetupApi { board, reading: smol::lock::Mutex::new(()) }
    }

    async fn read(&self, path: &str, headers: &HeaderMap, host: String) -> Result<Response> {
        let board = self.board.clone();
        let state = runtime::unblock(move || SetupState::of(&board, &host));
        match path {
            "/" => match state.await.page.and_then(|page| HeaderValue::try_from(page).ok()) {
                Some(page) => {
                    let mut response = web::without_body(StatusCode::FOUND);
                    response
                        .headers_mut()
                        .extend([(LOCATION, page), (CACHE_CONTROL, HeaderValue::from_static("no-store"))]);
                    Ok(response)
                }
                None => Ok(page::served(HTML, include_str!("page/setup.html"))),
            },
            "/state" => web::answer(&state.await),
            "/setup.js" => Ok(page::served(SCRIPT, include_str!("page/setup.js"))),
            "/backups" => {
                let board = self.board.clone();
                web::answer(&runtime::unblock(move || restore_choices::list(&board)).await?)
            }
            _ => page::part(path.trim_start_matches('/'), headers),
        }
    }

    async fn change(&self, request: Request) -> Result<Response> {
        let board = &self.board;
        setup::must_be_new(&board.places)?;
        // Any new card can answer the shared name, so the page says which one it is showing.
        if request
            .uri()
            .query()
            .and_then(|query| query.strip_prefix("board="))
            .is_some_and(|name| name != board.name)
        {
            return Err(Error::conflict(format!(
                "this request is for another board than {}, which answers here now, so nothing was done: open that board's own address",
                board.name
            )));
        }
        match (request.method().as_str(), request.uri().path()) {
            ("POST", "/start") => {
                let StartForm { name, password, lost, now } = web::form(request).await?;
                setup::begin_cluster(board, &name, &password, lost, now)?;
            }
            ("POST", "/join") => {
                let JoinForm { token, now } = web::form(request).await?;
                setup::begin_join(board, settings::token(&token)?, now)?;
            }
            ("POST", "/restore") => {
                let (board, form) = (board.clone(), web::form(request).await?);
                runtime::unblock(move || restore::begin(&board, form)).await?;
            }
            ("POST", "/erase") => setup::begin_erasing(board)?,
            ("POST", "/qr") => {
                let _alone = self.reading.lock().await;
                let picture = request.into_body().collect(qr::MAX_PICTURE).await?;
                return web::answer(&settings::token(
                    &runtime::unblock(move || qr::read_apart(&picture)).await?,
                )?);
            }
            _ => return Err(Error::not_found("not found")),
        }
        Ok(web::without_body(StatusCode::ACCEPTED))
    }
}

#[async_trait]
impl Service for SetupApi {
    fn name(&self) -> &'static str {
        "set-up page"
    }

    fn access_log(&self) -> &'static str {
        "restapilog"
    }

    async fn call(&self, request: Request) -> Response {
        let answer = match admit(&request) {
            Ok(host) if is_reading(&request) => {
                let (head, _) = request.into_parts();
                self.read(head.uri.path(), &head.headers, host).await
            }
            Ok(_) => self.change(request).await,
            Err(refusal) => Err(refusal),
        };
        answer.unwrap_or_else(|error| web::failure(&error))
    }

    fn failure(&self, error: &Error) -> Response {
        web::failure(error)
    }
}

#[cfg(test)]
mod tests;
