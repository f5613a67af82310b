//! Detects that the daemon has stopped, restarted or been replaced.
//!
//! A dedicated connection is kept open, because it closes as soon as the daemon exits for any reason. It is
//! also used to get the daemon's id and its start time, from `process_start_time_seconds` in the metrics on
//! the RPC port. A proxy may close idle connections or hide the metrics, so a closed connection alone proves
//! nothing, and a [`NodeRun`] may lack a start time.
//!
//! The watcher must neither queue behind calls that wait for a dead daemon nor take their turn. So it
//! bypasses the circuit breaker, and resets it when the daemon answers.

use super::answers::IdAnswer;
use super::errors::name_of;
use super::http::{Client, Connection};
use crate::NodeRun;
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::{Method, StatusCode};
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::runtime;
use std::sync::Arc;
use std::time::Duration;

const ID_TIMEOUT: Duration = Duration::from_secs(10);
/// The connection is probed because a machine that drops off the network does not close it. The interval is
/// below the idle timeout of common proxies (60 s or more).
const PROBE_INTERVAL: Duration = Duration::from_secs(30);
/// Most bytes of Kubo's metrics that are read (about 100 KB today).
const MAX_METRICS: usize = 4 << 20;
/// Most bytes of an `id`.
const MAX_ID: usize = 256 << 10;
const METRICS: &str = "/debug/metrics/prometheus";
/// The metric that tells when the process began.
const STARTED: &str = "process_start_time_seconds ";

#[derive(Default)]
pub(super) struct RestartWatcher(smol::lock::Mutex<Option<(Connection, NodeRun)>>);

impl RestartWatcher {
    /// See [`crate::Ipfs::current_run`].
    pub(super) async fn current_run(&self, client: &Arc<Client>) -> Result<NodeRun> {
        let mut kept = self.0.lock().await;
        *kept = None;
        let target = client.target();
        let asked = runtime::timeout(ID_TIMEOUT, "", async {
            let mut connection = client.connect(None).await?;
            let id = id(client, &mut connection).await?;
            // Missing or forbidden metrics do not mean that the daemon is down.
            let started = started(client, &mut connection).await.unwrap_or_default();
            Ok((connection, NodeRun { id, started }))
        });
        let (connection, run) = asked.await.map_err(|error| match error.kind() {
            Kind::Timeout => {
                client.fail_over_from(target);
                client.silent("id", ID_TIMEOUT)
            }
            _ => error,
        })?;
        client.is_up();
        *kept = Some((connection, run.clone()));
        Ok(run)
    }

    /// See [`crate::Ipfs::run_over`].
    pub(super) async fn run_over(&self, client: &Arc<Client>) {
        let mut kept = self.0.lock().await;
        let Some((connection, run)) = kept.as_mut() else {
            // The daemon was unreachable, so there is no connection to watch.
            return runtime::sleep(PROBE_INTERVAL).await;
        };
        loop {
            let closed = smol::future::or(
                async {
                    connection.closed().await;
                    true
                },
                async {
                    runtime::sleep(PROBE_INTERVAL).await;
                    false
                },
            );
            if closed.await {
                break;
            }
            let same = runtime::timeout(ID_TIMEOUT, "", id(client, connection)).await;
            if !same.is_ok_and(|id| id == run.id) {
                break;
            }
        }
        *kept = None;
    }
}

async fn id(client: &Client, connection: &mut Connection) -> Result<libp2p::PeerId> {
    let body = exchange(client, connection, &Method::POST, "/api/v0/id", MAX_ID).await?;
    let answer: IdAnswer = serde_json::from_slice(&body).map_err(|e| client.nonsense("id", &body, &e))?;
    Ok(answer.into_id()?.id)
}

async fn started(client: &Client, connection: &mut Connection) -> Result<Option<String>> {
    let body = exchange(client, connection, &Method::GET, METRICS, MAX_METRICS).await?;
    let text = String::from_utf8_lossy(&body);
    let line = text.lines().find_map(|line| line.strip_prefix(STARTED));
    Ok(line.map(|value| value.trim().to_string()))
}

/// Sends one request on this connection, bypassing the pool.
async fn exchange(
    client: &Client,
    connection: &mut Connection,
    method: &Method,
    path: &str,
    max: usize,
) -> Result<Bytes> {
    let request = client
        .head(&connection.target, method, path)
        .body(Full::new(Bytes::new()))
        .map_err(|e| Error::internal(format!("cannot query {path} of the IPFS daemon: {e}")))?;
    let broken = |error: hyper::Error| client.broken(name_of(path), &error);
    connection.sender.ready().await.map_err(broken)?;
    let response = connection.sender.send_request(request).await.map_err(broken)?;
    let status = response.status();
    let body = http_body_util::Limited::new(response.into_body(), max);
    let body = body
        .collect()
        .await
        .map_err(|e| Error::unavailable(format!("the IPFS daemon's answer to {path} was cut off: {e}")))?;
    let body = body.to_bytes();
    match status {
        StatusCode::OK => Ok(body),
        _ => Err(client.refused(path.trim_start_matches("/api/v0/"), status, &body)),
    }
}
