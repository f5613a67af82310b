//! Delivers notices through local programs: `notifications.command`, and `sendmail` for
//! `notifications.mail_to`.
//!
//! The packaged service is not allowed to start programs, and `sendmail` needs more privileges than most: it
//! runs as another user or group, writes a queue, and delivers in the background. So the service passes the
//! notice to a less restricted unit, through the socket that `$PINFOLD_NOTIFIER` names. That unit runs
//! [`deliver`] as the same user.

use super::sending::{Notice, NoticeState, LIMIT};
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_config::NotificationsSection;
use serde::{Deserialize, Serialize};
use std::io::{ErrorKind, Read, Write};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// Names the socket of the unit that starts programs for this one.
const NOTIFIER: &str = "PINFOLD_NOTIFIER";
/// Largest notice that is handed over, bytes.
const MAX_REQUEST: u64 = 1 << 20;
/// How often to check whether a program has exited.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Where to look for `sendmail`: on the `$PATH` first, which often lacks `sbin`.
const SENDMAIL: [&str; 3] = ["sendmail", "/usr/sbin/sendmail", "/usr/lib/sendmail"];

/// The request to the notifier unit.
#[derive(Serialize, Deserialize)]
struct DeliveryRequest {
    command: String,
    mail_to: String,
    notice: Notice,
}

/// Each channel's configuration key and error message, which is empty on success.
type DeliveryResults = Vec<(String, String)>;

/// Sends a notice by command and by mail, where configured.
pub(super) fn run_programs(config: &NotificationsSection, notice: &Notice) -> Vec<(String, Result<()>)> {
    let command = config.command.clone();
    let mail_to = config.mail_to.clone();
    if command.is_empty() && mail_to.is_empty() {
        return Vec::new();
    }
    let request = DeliveryRequest { command, mail_to, notice: notice.clone() };
    let Some(socket) = std::env::var_os(NOTIFIER).filter(|path| !path.is_empty()) else {
        return run_all(&request);
    };
    match hand_over(Path::new(&socket), &request) {
        Ok(answer) => {
            let result = |why: String| if why.is_empty() { Ok(()) } else { Err(Error::unavailable(why)) };
            answer.into_iter().map(|(key, why)| (key, result(why))).collect()
        }
        Err(error) => vec![(
            "notifications".to_owned(),
            Err(error.context(
                "the unit that starts programs cannot be reached (systemctl start pinfold-notifier.socket)",
            )),
        )],
    }
}

fn hand_over(socket: &Path, request: &DeliveryRequest) -> Result<DeliveryResults> {
    let failed = |e: std::io::Error| Error::from_io(socket.display(), &e);
    let mut stream = UnixStream::connect(socket).map_err(failed)?;
    // The command and the mail run in sequence, each with its own time limit.
    stream.set_read_timeout(Some(LIMIT * 3)).map_err(failed)?;
    stream.set_write_timeout(Some(LIMIT)).map_err(failed)?;
    let request = serde_json::to_vec(request).map_err(|e| Error::internal(e.to_string()))?;
    stream.write_all(&request).map_err(failed)?;
    stream.shutdown(Shutdown::Write).map_err(failed)?;
    let mut answer = Vec::new();
    stream.take(MAX_REQUEST).read_to_end(&mut answer).map_err(failed)?;
    serde_json::from_slice(&answer).map_err(|_| Error::unavailable("it ended without an answer"))
}

/// Reads a peer's delivery request, runs it, and writes the results.
pub fn deliver(from: impl Read, mut to: impl Write) -> Result<()> {
    let request: DeliveryRequest = serde_json::from_reader(from.take(MAX_REQUEST)).map_err(|e| {
        Error::invalid(format!("this command is only for pinfold's own units: it received no notice ({e})"))
    })?;
    let outcomes = run_all(&request).into_iter();
    let answer: DeliveryResults = outcomes
        .map(|(key, result)| (key, result.err().map_or_else(String::new, |e| e.to_string())))
        .collect();
    serde_json::to_writer(&mut to, &answer).map_err(std::io::Error::from).context("the answer")?;
    to.flush().context("the answer")
}

fn run_all(request: &DeliveryRequest) -> Vec<(String, Result<()>)> {
    let mut results = Vec::new();
    if !request.command.is_empty() {
        results.push(("notifications.command".to_owned(), run(Path::new(&request.command), &request.notice)));
    }
    if !request.mail_to.is_empty() {
        results.push(("notifications.mail_to".to_owned(), mail(&request.mail_to, &request.notice)));
    }
    results
}

fn run(program: &Path, notice: &Notice) -> Result<()> {
    let event = serde_json::to_value(notice.event).unwrap_or_default();
    let state = if notice.state == NoticeState::Begun { "begun" } else { "over" };
    let mut command = Command::new(program);
    // An environment variable cannot contain NUL.
    let plain = |text: &str| text.replace('\0', " ");
    command
        .env("PINFOLD_EVENT", event.as_str().unwrap_or("test"))
        .env("PINFOLD_STATE", state)
        .env("PINFOLD_BOARD", plain(&notice.board))
        .env("PINFOLD_MESSAGE", plain(&notice.message));
    feed(start(&mut command), notice.text().as_bytes())
}

fn mail(to: &str, notice: &Notice) -> Result<()> {
    let letter = super::mail::for_sendmail(to, notice);
    for program in SENDMAIL {
        let mut command = Command::new(program);
        match start(command.args(["-i", "-t"])) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            started => return feed(started, letter.as_bytes()),
        }
    }
    Err(Error::unavailable(if pinfold_base::snap::instance().is_some() {
        "a snap cannot reach the mail program of this machine: use notifications.webhook"
    } else if std::env::var_os("container").is_some() {
        "this container has no mail program: use notifications.webhook"
    } else {
        "this machine has no sendmail: install a mail program that provides it, such as msmtp-mta"
    }))
}

fn start(command: &mut Command) -> std::io::Result<Child> {
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()
}

/// Gives a program its input, and waits a limited time for its end.
fn feed(started: std::io::Result<Child>, input: &[u8]) -> Result<()> {
    let failed = |e: std::io::Error| Error::from_io("running it", &e);
    let mut child = started.map_err(failed)?;
    // The program may exit without reading. A notice fits in the pipe buffer, so the write does not block.
    let _ = child.stdin.take().map(|mut pipe| pipe.write_all(input));
    let until = Instant::now() + LIMIT;
    loop {
        match child.try_wait().map_err(failed)? {
            Some(status) if status.success() => return Ok(()),
            Some(status) => return Err(Error::unavailable(format!("it ended with {status}"))),
            None if Instant::now() >= until => {
                let _ = child.kill();
                let _ = child.wait();
                return Err(Error::timeout(format!("it did not end within {LIMIT:?}, and was killed")));
            }
            None => std::thread::sleep(POLL_INTERVAL),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ProblemKind;

    fn notice(message: &str) -> Notice {
        Notice::new(
            ProblemKind::Silent,
            NoticeState::Begun,
            "cellar".into(),
            message.into(),
            "pinfold doctor".into(),
        )
    }

    #[test]
    fn what_is_handed_over_is_done_and_answered() {
        let request =
            DeliveryRequest { command: "/nowhere/tell".into(), mail_to: String::new(), notice: notice("x") };
        let mut answer = Vec::new();
        deliver(&serde_json::to_vec(&request).expect("JSON")[..], &mut answer).expect("an answer");
        let answer: DeliveryResults = serde_json::from_slice(&answer).expect("JSON");
        assert!(
            matches!(&answer[..], [(key, why)] if key == "notifications.command" && !why.is_empty()),
            "{answer:?}"
        );
        deliver(&b"hello"[..], Vec::new()).expect_err("no notice");
    }
}
