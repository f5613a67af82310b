//! A notice by POST to a web address, which may be as good as a password: it is in no message.

use super::sending::{Notice, NoticeState, LIMIT};
use crate::ProblemKind;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_base::web;
use pinfold_config::WebhookFormat;
use std::time::Duration;
use ureq::http::header::{LOCATION, RETRY_AFTER};
use ureq::http::{HeaderMap, StatusCode, Uri};

/// Most redirects that are followed.
const REDIRECTS: usize = 5;
/// Longest time that a server can ask to be left alone.
const LONGEST_WAIT: Duration = Duration::from_secs(3_600);

/// Also how long the server asks to be left alone, if it does.
pub(super) fn post(url: &str, format: WebhookFormat, notice: &Notice) -> (Result<()>, Option<Duration>) {
    let mut wait = None;
    let sent = send(url, format, notice, &mut wait);
    (sent.map_err(|why| Error::unavailable(why.replace(url, "the address"))), wait)
}

fn send(
    url: &str,
    format: WebhookFormat,
    notice: &Notice,
    wait: &mut Option<Duration>,
) -> Result<(), String> {
    let agent = web::agent();
    let mut address = url.to_owned();
    for _ in 0..=REDIRECTS {
        let mut request = agent.post(&address).header("Title", "pinfold");
        let body = match format {
            WebhookFormat::Json => {
                request = request.header("Content-Type", "application/json");
                serde_json::to_string(notice).unwrap_or_default()
            }
            WebhookFormat::Ntfy => {
                let (priority, tag) = urgency(notice);
                request = request.header("Content-Type", "text/plain; charset=utf-8");
                request = request.header("Priority", priority).header("Tags", tag);
                notice.text()
            }
        };
        // Clients turn a POST into a GET where they are sent elsewhere, and the notice would be lost.
        let answer = request.config().max_redirects(0).timeout_global(Some(LIMIT)).build().send(&body);
        let answer = answer.map_err(|e| e.to_string())?;
        match answer.status() {
            status if status.is_success() => return Ok(()),
            StatusCode::MOVED_PERMANENTLY
            | StatusCode::FOUND
            | StatusCode::TEMPORARY_REDIRECT
            | StatusCode::PERMANENT_REDIRECT => address = next(&address, answer.headers())?,
            StatusCode::TOO_MANY_REQUESTS => {
                *wait = asked_wait(answer.headers());
                return Err("the server has had too many messages; it is tried again later".into());
            }
            status => return Err(format!("the server answers {status}")),
        }
    }
    Err("the server sends from one address to the next without end".into())
}

/// Where a redirect leads. Only on the same host, and never back from HTTPS: the address is a secret.
fn next(from: &str, headers: &HeaderMap) -> Result<String, String> {
    const CORRECT: &str = "correct the address";
    let to = headers.get(LOCATION).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let from: Uri = from.parse().map_err(|_| format!("it is no address: {CORRECT}"))?;
    let scheme = from.scheme_str().unwrap_or_default();
    let here = from.authority();
    if to.starts_with('/') && !to.starts_with("//") {
        return Ok(format!("{scheme}://{}{to}", here.map_or("", |here| here.as_str())));
    }
    let target: Option<Uri> = to.parse().ok().filter(|target: &Uri| target.scheme().is_some());
    let Some((target, host)) = target.as_ref().and_then(|target| Some((target, target.host()?))) else {
        return Err(format!("the server redirects to no address: {CORRECT}"));
    };
    if here.is_none_or(|here| !host.eq_ignore_ascii_case(here.host())) {
        return Err(format!(
            "the server redirects to another host, {host}: {CORRECT}, if that is the right one"
        ));
    }
    if scheme == "https" && target.scheme_str() != Some("https") {
        return Err(format!("the server redirects from HTTPS to an address without: {CORRECT}"));
    }
    Ok(to.to_owned())
}

/// `Retry-After`: seconds, or a date.
fn asked_wait(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
    let seconds = text.parse::<u64>().ok().or_else(|| {
        let format = &time::format_description::well_known::Rfc2822;
        let until = time::OffsetDateTime::parse(text, format).ok()?.unix_timestamp();
        u64::try_from(until - Timestamp::now().secs).ok()
    })?;
    Some(Duration::from_secs(seconds).min(LONGEST_WAIT))
}

/// How loud a phone is, and what stands before the message there: ntfy's priority, and one of its emoji.
fn urgency(notice: &Notice) -> (&'static str, &'static str) {
    match (notice.state, notice.event) {
        (NoticeState::Over, _) => ("default", "white_check_mark"),
        (NoticeState::Begun, Some(ProblemKind::Silent | ProblemKind::Leaderless | ProblemKind::Lost)) => {
            ("urgent", "rotating_light")
        }
        (NoticeState::Begun, Some(_)) => ("high", "warning"),
        (NoticeState::Begun, None) => ("default", "wave"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ureq::http::{HeaderName, HeaderValue};

    fn headers(name: HeaderName, value: &str) -> HeaderMap {
        HeaderMap::from_iter([(name, HeaderValue::from_str(value).expect("a value"))])
    }

    #[test]
    fn a_redirect_stays_on_its_host() {
        let to = |from: &str, location: &str| next(from, &headers(LOCATION, location));
        assert_eq!(to("http://a.example/t", "https://A.example/t"), Ok("https://A.example/t".into()));
        assert_eq!(to("http://a.example:81/t", "/u"), Ok("http://a.example:81/u".into()));
        for (from, location, why) in [
            ("http://a.example/t", "http://b.example/t", "another host, b.example"),
            ("https://a.example/t", "http://a.example/t", "from HTTPS"),
            ("https://a.example/t", "", "no address"),
            ("https://a.example/t", "u", "no address"),
        ] {
            let message = to(from, location).expect_err(location);
            assert!(message.contains(why), "{location}: {message}");
        }
    }

    #[test]
    fn a_server_may_ask_for_a_pause() {
        let wait = |text: &str| asked_wait(&headers(RETRY_AFTER, text));
        assert_eq!(wait("90"), Some(Duration::from_secs(90)));
        assert_eq!(wait("999999999"), Some(LONGEST_WAIT));
        assert_eq!(wait("Fri, 31 Dec 2100 23:59:59 GMT"), Some(LONGEST_WAIT));
        assert_eq!((wait("soon"), wait("Fri, 31 Dec 1999 23:59:59 GMT")), (None, None));
    }
}
