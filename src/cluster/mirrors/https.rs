//! Asks a source's API for a delta.

use super::update::Update;
use super::{DeltaRequest, UpdateOutcome};
use bytes::Bytes;
use futures::StreamExt as _;
use pinfold_base::endpoint::Address;
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_base::runtime::boxed;
use pinfold_base::tls::{ServerTrust, TlsConnector};
use pinfold_base::types::ErrorBody;
use pinfold_base::web;
use pinfold_client::certificate::OfferedCertificate;
use pinfold_client::hosts::parse_host;
use pinfold_client::output::Encoding;
use pinfold_client::saved_login::SavedLogin;
use pinfold_client::ClientOptions;
use pinfold_state::roster::Fingerprint;
use serde_json::json;
use std::io::Read as _;
use std::time::Duration;
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{Connector as _, TcpConnector};

const SETUP_TIMEOUT: Duration = Duration::from_secs(20);
/// The source reads its whole folder before it answers.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(600);
const PIECE_BYTES: usize = 64 << 10;
const PIECES_AHEAD: usize = 8;
const MAX_REFUSAL: u64 = 1_024;

/// Pins the certificate of a source. The token is not sent yet. Blocks.
pub(super) fn login(url: &str, token: String, fingerprint: Option<&str>) -> Result<SavedLogin> {
    let endpoint = parse_host(
        url.split(['#', '?']).next().unwrap_or(url).trim().trim_end_matches('/'),
        !url.starts_with("http://"),
    )?;
    if matches!(endpoint.place, Address::Unix(_)) || !endpoint.https && !endpoint.is_this_machine() {
        return Err(Error::invalid("the token would travel unencrypted: use the source's https:// address"));
    }
    if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(Error::invalid(
            "an address needs a token: ask the source's owner for one that reads the folder",
        ));
    }
    let mut trust = ServerTrust::System;
    if endpoint.https {
        let options = ClientOptions { timeout: Some(SETUP_TIMEOUT), ..ClientOptions::default() };
        let offered = OfferedCertificate::of(&endpoint, fingerprint.is_none(), &options)
            .map_err(|failure| Error::unavailable(failure.sentence(Encoding::Text).unwrap_or_default()))?;
        if offered.trust != trust && !fingerprint.is_some_and(|expected| offered.has_fingerprint(expected)) {
            return Err(Error::invalid(format!("the source shows the fingerprint {}: give the authority's, which `pinfold open` prints there, and check that its allowed_hosts has this host name", offered.fingerprints.join(", with the authority "))));
        }
        trust = offered.trust;
    }
    Ok(SavedLogin::new(&endpoint, &trust, String::new(), token))
}

/// Blocks.
fn download(login: &SavedLogin, request: &str, pieces: &async_channel::Sender<Result<Bytes>>) -> Result<()> {
    let failed = |cause: &dyn std::fmt::Display| {
        Error::unavailable(format!("cannot fetch from {} ({cause}): check the connection, or set the address again if the certificate is new", login.url))
    };
    let config = web::config()
        .proxy(None)
        .max_redirects(0)
        .timeout_per_read(Some(SILENCE_TIMEOUT))
        .timeout_per_write(Some(SILENCE_TIMEOUT))
        .build();
    let agent = match login.url.starts_with("https:") {
        true => ureq::Agent::with_parts(
            config,
            ().chain(TcpConnector::default())
                .chain(TlsConnector::trusting(&login.trust()).map_err(|error| failed(&error))?),
            DefaultResolver::default(),
        ),
        false => config.new_agent(),
    };
    let head = agent
        .post(format!("{}/deltas", login.url))
        .header("authorization", format!("Bearer {}", login.token))
        .content_type("application/json");
    let answer = head.send(request).map_err(|error| failed(&error))?;
    let (status, mut body) = (answer.status(), answer.into_body().into_reader());
    if status != 200 {
        let text = std::io::read_to_string(body.take(MAX_REFUSAL)).unwrap_or_default();
        let reason = serde_json::from_slice::<ErrorBody>(text.as_bytes())
            .map_or_else(|_| status.to_string(), |error| error.message);
        return Err(Error::unavailable(format!("{} answers {reason:?}; ask its owner", login.url)));
    }
    let mut buffer = vec![0; PIECE_BYTES];
    loop {
        let length = body.read(&mut buffer).map_err(|error| failed(&error))?;
        if length == 0 || pieces.send_blocking(Ok(Bytes::copy_from_slice(&buffer[..length]))).is_err() {
            return Ok(());
        }
    }
}

impl Update<'_> {
    #[boxed]
    pub(super) async fn fetch_by_https(&mut self, login: Fingerprint) -> Result<UpdateOutcome> {
        let login: SavedLogin = self.service.local.accounts().vault.get(&login).and_then(|text| serde_json::from_slice(text.as_bytes()).ok()).ok_or_else(|| Error::unavailable("the source's token has not reached this board: start the other boards, or set the address again"))?;
        let receipts = vec![self.receipt().await?];
        let request =
            json!(DeltaRequest { name: self.mirror.settings.name.clone(), disk: None, receipts }).to_string();
        let (sender, pieces) = async_channel::bounded(PIECES_AHEAD);
        // A download may take days, which the blocking pool cannot spare.
        let work = move || {
            if let Err(error) = download(&login, &request, &sender) {
                let _ = sender.send_blocking(Err(error));
            }
        };
        std::thread::Builder::new().name("mirror".into()).spawn(work).context("starting a thread")?;
        self.receive(pieces.boxed(), true).await
    }
}
