//! POSTs a notice to a webhook. The URL can be as sensitive as a password, so it never appears in a message.

use super::sending::{Notice, NoticeState, LIMIT};
use crate::ProblemKind;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::percent;
use pinfold_base::web;
use pinfold_config::WebhookFormat;
use std::io::Read as _;
use std::time::Duration;
use ureq::http::header::{AUTHORIZATION, LOCATION, RETRY_AFTER};
use ureq::http::{HeaderMap, StatusCode, Uri};

/// Most redirects that are followed.
const MAX_REDIRECTS: usize = 5;
/// The cap on a server's `Retry-After`.
const LONGEST_WAIT: Duration = Duration::from_secs(3_600);
/// ntfy turns a message longer than 4,096 bytes into an attachment, or refuses it.
const MAX_NTFY_BYTES: usize = 4_000;
/// How much of a refusal is read, in bytes, and how much of it is shown, in characters.
const MAX_REFUSAL: u64 = 4 << 10;
const MAX_QUOTE: usize = 200;
/// Shorter parts of a URL are not redacted: they are not secrets, and would match ordinary words.
const SHORTEST_SECRET: usize = 4;

/// Also returns the server's `Retry-After`, if any.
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
    let (mut address, login) = without_login(url);
    for _ in 0..=MAX_REDIRECTS {
        let mut request = agent.post(&address).header("Title", "pinfold");
        if let Some(login) = &login {
            request = request.header(AUTHORIZATION, format!("Basic {}", data_encoding::BASE64.encode(login)));
        }
        let body = match format {
            WebhookFormat::Json => {
                request = request.header("Content-Type", "application/json");
                super::chat::body(notice).to_string()
            }
            WebhookFormat::Ntfy => {
                let (priority, tag) = urgency(notice);
                request = request.header("Content-Type", "text/plain; charset=utf-8");
                request = request.header("Priority", priority).header("Tags", tag);
                let text = notice.text();
                let end = (0..=MAX_NTFY_BYTES.min(text.len())).rfind(|end| text.is_char_boundary(*end));
                text[..end.unwrap_or(0)].to_owned()
            }
        };
        // Follow redirects by hand: the client would turn the POST into a GET and lose the notice.
        let answer = request.config().max_redirects(0).timeout_global(Some(LIMIT)).build().send(&body);
        let answer = answer.map_err(|e| e.to_string().replace(&address, "the address"))?;
        match answer.status() {
            status if status.is_success() => return Ok(()),
            StatusCode::MOVED_PERMANENTLY
            | StatusCode::FOUND
            | StatusCode::TEMPORARY_REDIRECT
            | StatusCode::PERMANENT_REDIRECT => address = next(&address, answer.headers())?,
            StatusCode::TOO_MANY_REQUESTS => {
                *wait = asked_wait(answer.headers());
                return Err(
                    "the server has received too many messages; delivery will be retried later".into()
                );
            }
            status => {
                let mut body = Vec::new();
                // The status says enough if the rest cannot be read.
                let _ = answer.into_body().into_reader().take(MAX_REFUSAL).read_to_end(&mut body);
                return Err(format!("the server answers {status}{}", quote(&body, url)));
            }
        }
    }
    Err("the server redirects too many times".into())
}

/// The address without `USER:PASSWORD@`, and that login with its percent escapes decoded.
fn without_login(url: &str) -> (String, Option<Vec<u8>>) {
    let (scheme, rest) = url.split_once("://").unwrap_or_default();
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    let Some((login, _)) = authority.rsplit_once('@') else { return (url.to_owned(), None) };
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    let decoded = |text: &str| percent::decode(text.as_bytes(), false).unwrap_or_else(|| text.into());
    (format!("{scheme}://{}", &rest[login.len() + 1..]), Some([user, password].map(decoded).join(&b':')))
}

/// The service's error message, to append to its status, with any parts of the URL redacted.
fn quote(body: &[u8], url: &str) -> String {
    let json: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
    // The error fields of Gotify, of Discord and Home Assistant, and of ntfy. Slack answers in plain text.
    let field = ["errorDescription", "message", "error"].iter().find_map(|name| json[name].as_str());
    let mut words = field.map_or_else(|| String::from_utf8_lossy(body).into_owned(), str::to_owned);
    let (address, login) = without_login(url);
    let password =
        login.map(|login| String::from_utf8_lossy(&login).split_once(':').unwrap_or_default().1.to_owned());
    let parts = address.split(['/', '?', '&', '=']).skip(3).chain(password.as_deref());
    parts.filter(|part| part.len() >= SHORTEST_SECRET).for_each(|part| words = words.replace(part, "…"));
    let words = String::from_iter(words.replace(char::is_control, " ").trim().chars().take(MAX_QUOTE));
    match words.is_empty() || words.starts_with('<') {
        true => String::new(),
        false => format!(": {words:?}"),
    }
}

/// Where a redirect leads. Only on the same host, and never back from HTTPS: the address is a secret.
fn next(from: &str, headers: &HeaderMap) -> Result<String, String> {
    const CORRECT: &str = "correct the address";
    let to = headers.get(LOCATION).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let from: Uri = from.parse().map_err(|_| format!("the URL is invalid: {CORRECT}"))?;
    let scheme = from.scheme_str().unwrap_or_default();
    let here = from.authority();
    if to.starts_with('/') && !to.starts_with("//") {
        return Ok(format!("{scheme}://{}{to}", here.map_or("", |here| here.as_str())));
    }
    let target: Option<Uri> = to.parse().ok().filter(|target: &Uri| target.scheme().is_some());
    let Some((target, host)) = target.as_ref().and_then(|target| Some((target, target.host()?))) else {
        return Err(format!("the server redirects without a valid target: {CORRECT}"));
    };
    if here.is_none_or(|here| !host.eq_ignore_ascii_case(here.host())) {
        return Err(format!(
            "the server redirects to another host, {host}: {CORRECT} if you trust that host"
        ));
    }
    if scheme == "https" && target.scheme_str() != Some("https") {
        return Err(format!("the server redirects from HTTPS to an unencrypted address: {CORRECT}"));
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

/// ntfy's priority, and the tag of the emoji that it shows before the message.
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
            ("https://a.example/t", "", "without a valid target"),
            ("https://a.example/t", "u", "without a valid target"),
        ] {
            let message = to(from, location).expect_err(location);
            assert!(message.contains(why), "{location}: {message}");
        }
    }

    #[test]
    fn a_login_is_taken_from_the_address_and_decoded() {
        let split = |url| {
            let (address, login) = without_login(url);
            format!("{address} {}", String::from_utf8(login.unwrap_or_default()).expect("text"))
        };
        assert_eq!(split("https://ann:p%40ss+w%2Frd@a.example/t"), "https://a.example/t ann:p@ss+w/rd");
        assert_eq!(split("https://:100%@a.example"), "https://a.example :100%");
        assert_eq!(split("https://a.example/t?to=ann@b.example"), "https://a.example/t?to=ann@b.example ");
    }

    #[test]
    fn a_refusal_is_quoted_without_the_secrets_of_the_address() {
        let quoted = |body: &str| quote(body.as_bytes(), "https://ann:hu%24h@a.example/s3cret?token=t0ken");
        assert_eq!(quoted(r#"{"message": "Unknown Webhook", "code": 10015}"#), ": \"Unknown Webhook\"");
        assert_eq!(quoted("no_text\n"), ": \"no_text\"");
        assert_eq!(quoted("Cannot POST /s3cret with t0ken or hu$h"), ": \"Cannot POST /… with … or …\"");
        assert_eq!(quoted("<html>Bad Gateway</html>"), "");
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
