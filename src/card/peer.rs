//! The board's peer, through its unit, its commands and its API. It may be a newer release than this program,
//! so its files are only ever changed by its own commands.

use crate::paths::{self, CardPaths};
use crate::programs::{self, systemctl};
use crate::web;
use hyper::Method;
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_base::lookup;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::process::Command;
use std::time::{Duration, Instant};

const UNIT: &str = "pinfold.service";
/// The unit starts only while this file exists.
const ALLOWED: &str = "peer-may-run";
/// How long the peer may take until it answers.
pub const START_TIMEOUT: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub fn allow(places: &CardPaths) -> Result<()> {
    std::fs::write(places.run(ALLOWED), "").context("letting the peer start")
}

/// Starts the peer and waits for its API. It does not wait for the unit, whose readiness depends on a
/// majority.
pub fn start(places: &CardPaths) -> Result<()> {
    allow(places)?;
    systemctl(&["start", "--no-block", UNIT])?;
    let until = Instant::now() + START_TIMEOUT;
    while !answers(places) {
        if Instant::now() >= until {
            return Err(Error::timeout(format!("pinfold does not start on this board: {}", last_log_line())));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

pub fn stop(places: &CardPaths) -> Result<()> {
    paths::remove(&places.run(ALLOWED))?;
    systemctl(&["stop", UNIT])
}

pub fn answers(places: &CardPaths) -> bool {
    get::<Value>(places, "/health").is_ok()
}

/// Unlike [`answers`], this leaves no line in the peer's log.
pub fn is_listening(places: &CardPaths) -> bool {
    places.peer().api_socket().is_some_and(|socket| std::os::unix::net::UnixStream::connect(socket).is_ok())
}

/// The last line of the peer's log.
pub fn last_log_line() -> String {
    let words = ["--identifier=pinfold", "--lines=1", "--output=cat", "--quiet"];
    programs::run(Command::new("journalctl").args(words)).unwrap_or_default().trim().to_owned()
}

pub fn command(places: &CardPaths) -> Command {
    let mut command = Command::new("pinfold");
    command.arg("-c").arg(places.peer().path());
    command
}

pub fn set(places: &CardPaths, key: &str, value: &str) -> Result<()> {
    programs::run(command(places).args(["config", "set", &format!("{key}={value}")])).map(drop)
}

/// The string at a key of the peer's service.json.
pub fn setting(places: &CardPaths, key: &str) -> Result<Option<String>> {
    let text = lookup::read_if_present(&places.peer().service_json())?.unwrap_or_default();
    let config: Value = serde_json::from_slice(&text).unwrap_or_default();
    Ok(key.split('.').fold(&config, |section, name| &section[name]).as_str().map(str::to_owned))
}

pub fn get<T: DeserializeOwned>(places: &CardPaths, path: &str) -> Result<T> {
    ask(places, Method::GET, path, &Value::Null)
}

pub fn ask<T: DeserializeOwned>(places: &CardPaths, method: Method, path: &str, body: &Value) -> Result<T> {
    let socket =
        places.peer().api_socket().ok_or_else(|| Error::internal("the peer's folder has no socket"))?;
    web::ask_blocking(&web::unix(socket), method, path, body)
}
