//! A request's unverified credentials: its `Authorization` header or session cookie.

use crate::http::browsers::is_from_own_page;
use data_encoding::BASE64;
use hyper::header::{HeaderMap, AUTHORIZATION, COOKIE, HOST};
use pinfold_cluster::accounts::tokens::is_token;
use std::time::Duration;

/// Browsers let only this exact host set a cookie with this prefix, and only over TLS.
const HOST_ONLY: &str = "__Host-";

pub enum PresentedCredentials {
    Password {
        name: String,
        password: String,
    },
    /// A token from `POST /token`, or any other bearer.
    Signed(String),
    Named(String),
    Session(String),
    Unreadable,
}

impl PresentedCredentials {
    pub fn authorization(headers: &HeaderMap) -> Option<PresentedCredentials> {
        let given = headers.get(AUTHORIZATION).filter(|value| !value.is_empty())?.to_str().unwrap_or("");
        let (scheme, rest) = given.split_once(' ').unwrap_or((given, ""));
        Some(match (scheme.to_ascii_lowercase().as_str(), rest.trim()) {
            ("bearer", token) if is_token(token) => PresentedCredentials::Named(token.to_owned()),
            ("bearer", token) => PresentedCredentials::Signed(token.to_owned()),
            ("basic", encoded) => match pair(encoded) {
                // A token in place of the password, for clients that support only basic authentication.
                Some((_, token)) if is_token(&token) => PresentedCredentials::Named(token),
                Some((name, password)) => PresentedCredentials::Password { name, password },
                None => PresentedCredentials::Unreadable,
            },
            _ => PresentedCredentials::Unreadable,
        })
    }

    /// `SameSite` does not tell ports apart, and the gateway on the next port runs anybody's scripts. So the
    /// cookie is accepted only if no other origin initiated the request, whatever CORS allows.
    pub fn session(headers: &HeaderMap) -> Option<PresentedCredentials> {
        let ours =
            cookies(headers).filter(|(name, _)| name.trim_start_matches(HOST_ONLY) == cookie_name(headers));
        let (_, token) = ours.max_by_key(|(name, _)| name.starts_with(HOST_ONLY))?;
        is_from_own_page(headers).then(|| PresentedCredentials::Session(token.to_owned()))
    }
}

/// The names and values of a request's cookies.
pub fn cookies(headers: &HeaderMap) -> impl Iterator<Item = (&str, &str)> {
    let lines = headers.get_all(COOKIE).into_iter().map(|line| line.as_bytes());
    lines
        .flat_map(|line| line.split(|byte| *byte == b';'))
        .filter_map(|one| std::str::from_utf8(one).ok()?.trim().split_once('='))
}

/// Peers on one machine share the browser's cookies, so the name includes the port.
fn cookie_name(request: &HeaderMap) -> String {
    let host = request.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    let port = host.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
    format!("pinfold-{}", port.unwrap_or(0))
}

/// The `Set-Cookie` for a session. Without `keep`, the browser forgets it when it closes.
pub fn cookie(request: &HeaderMap, https: bool, token: &str, keep: Option<Duration>) -> String {
    let (prefix, secure) = if https { (HOST_ONLY, "; Secure") } else { ("", "") };
    let age = keep.map(|keep| format!("; Max-Age={}", keep.as_secs())).unwrap_or_default();
    format!("{prefix}{}={token}; Path=/; HttpOnly; SameSite=Strict{secure}{age}", cookie_name(request))
}

/// User and password of basic authentication. Some clients send them in Latin-1.
pub(super) fn pair(encoded: &str) -> Option<(String, String)> {
    let text = String::from_utf8(BASE64.decode(encoded.as_bytes()).ok()?);
    let text = text.unwrap_or_else(|other| other.as_bytes().iter().copied().map(char::from).collect());
    text.split_once(':').map(|(user, password)| (user.to_owned(), password.to_owned()))
}
