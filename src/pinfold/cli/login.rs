//! `login` and `logout`. The password is sent only after the certificate is accepted, and is not stored.

use super::commands::Login;
use super::globals::Globals;
use super::{questions, secrets};
use hyper::Method;
use pinfold_base::endpoint::{Address, Endpoint};
use pinfold_base::error::{Context as _, Result};
use pinfold_base::input::login::LOGIN_TOKEN_PREFIX;
use pinfold_base::input::percent;
use pinfold_base::log::plain;
use pinfold_base::password::MAX_PASSWORD;
use pinfold_base::tls::ServerTrust;
use pinfold_base::{lookup, random};
use pinfold_client::certificate::OfferedCertificate;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::output::Encoding;
use pinfold_client::saved_login::SavedLogin;
use pinfold_client::{basic, hosts, own_folder, Client};
use serde_json::json;
use std::io::{stderr, Write as _};

/// Characters of this machine's name that go into the token's.
const MAX_HOSTNAME: usize = 24;
/// How long the cluster may take to revoke a token.
const LOGOUT_SECONDS: u64 = 20;

pub(super) fn login(args: &Login, globals: &Globals, encoding: Encoding) -> Outcome {
    let endpoint = endpoint(&args.url, globals)?;
    let path = SavedLogin::path()?;
    if !questions::is_attended() && (args.user.is_none() || !args.password_stdin) {
        return Err(Failure::Usage("there is no terminal to ask on: use --user and --password-stdin".into()));
    }
    let trust = if endpoint.https {
        accept_certificate(&endpoint, args.fingerprint.as_deref(), globals)?
    } else {
        ServerTrust::System
    };
    let user = match &args.user {
        Some(user) => user.clone(),
        None => questions::ask("User: ")?.unwrap_or_default(),
    };
    let authorization = basic(&format!("{user}:{}", secrets::line("Password", MAX_PASSWORD)?));
    let client = Client::at(endpoint.clone(), trust.clone(), Some(authorization), &globals.client_options());
    let name = token_name()?;
    let created = client.call_with(&Method::POST, "/tokens", &json!({ "name": name }))?.unwrap_or_default();
    let token = created["token"]
        .as_str()
        .ok_or_else(|| Failure::Transport("the answer to POST /tokens has no token".into()))?;
    let login = SavedLogin::new(&endpoint, &trust, name, token.to_owned());
    // Errors are ignored: the token may be gone already, or belong to another user.
    let revoke = |login: &SavedLogin| {
        _ = client.call(&Method::DELETE, &format!("/tokens/{}", percent::encode(login.token_name.as_bytes())))
    };
    let previous = SavedLogin::load().ok().flatten().filter(|previous| previous.url == login.url);
    login.save().inspect_err(|_| revoke(&login))?;
    previous.iter().filter(|previous| !end_login(previous, trust.clone(), globals)).for_each(revoke);
    let SavedLogin { url, token_name, .. } = &login;
    writeln!(
        encoding.text_out(),
        "Logged in to {url} as {}. The token {token_name} is saved in {}.",
        plain(&user),
        path.display()
    )?;
    if let Some(folder) = own_folder() {
        writeln!(stderr(), "Commands go to the peer in {} unless you add --host {url}", folder.display())?;
    }
    encoding.print_json(&json!({ "url": url, "user": user, "token_name": token_name }))
}

/// Has the cluster revoke a login's token and keep its links. Returns whether the token has ended.
fn end_login(login: &SavedLogin, trust: ServerTrust, globals: &Globals) -> bool {
    let Ok(endpoint) = login.endpoint() else { return false };
    let globals = Globals { timeout: globals.timeout.or(Some(LOGOUT_SECONDS)), ..globals.clone() };
    let client =
        Client::at(endpoint, trust, Some(format!("Bearer {}", login.token)), &globals.client_options());
    match client.call(&Method::DELETE, "/session") {
        Err(Failure::Api(error)) => error.code == 401,
        answer => answer.is_ok(),
    }
}

pub(super) fn logout(globals: &Globals, encoding: Encoding) -> Outcome {
    let (path, login) = (SavedLogin::path()?, SavedLogin::load().ok().flatten());
    if lookup::exists(&path)? {
        std::fs::remove_file(&path).context(format!("removing {}", path.display()))?;
    }
    let is_revoked = login.as_ref().is_some_and(|login| end_login(login, login.trust(), globals));
    let name = login.map(|login| login.token_name);
    match &name {
        Some(name) if is_revoked => writeln!(encoding.text_out(), "Logged out. The token {} is revoked.", plain(name))?,
        Some(name) => writeln!(
            encoding.text_out(),
            "Logged out, but the cluster did not confirm it. The token {} stays valid until you revoke it on the page, under People.",
            plain(name)
        )?,
        None => writeln!(encoding.text_out(), "You are not logged in.")?,
    }
    encoding.print_json(&json!({ "token_name": name, "revoked": is_revoked }))
}

/// The page's address as people copy or type it. Without a scheme it is HTTPS.
fn endpoint(url: &str, globals: &Globals) -> Outcome<Endpoint> {
    let text = url.split(['#', '?']).next().unwrap_or(url).trim_end_matches('/');
    let refuse = |why: &str| Err(Failure::argument(format!("logging in to {}", plain(url)), why));
    match hosts::parse_host(text, !text.starts_with("http://")) {
        Ok(Endpoint { place: Address::Unix(_), .. }) | Err(_) => {
            refuse("no such machine was found; use the page's address, like https://pinfold.local:9094")
        }
        Ok(endpoint) if endpoint.https || endpoint.is_this_machine() || globals.force_http => Ok(endpoint),
        Ok(_) => refuse("the password would travel unencrypted; omit http://, or insist with --force-http"),
    }
}

fn accept_certificate(
    endpoint: &Endpoint,
    expected: Option<&str>,
    globals: &Globals,
) -> Outcome<ServerTrust> {
    let offered = OfferedCertificate::of(endpoint, expected.is_none(), &globals.client_options())?;
    if offered.trust == ServerTrust::System {
        return Ok(offered.trust);
    }
    for (owner, fingerprint) in ["The certificate", "Its authority"].iter().zip(&offered.fingerprints) {
        writeln!(stderr(), "{owner} has the SHA-256 fingerprint\n    {fingerprint}")?;
    }
    let is_accepted = match expected {
        Some(expected) => offered.has_fingerprint(expected),
        None => {
            questions::is_attended()
                && questions::yes("Does `pinfold open` print the same on the board? [y/n]")?
        }
    };
    let why = "the certificate was not accepted, so no password was sent; give --fingerprint the one that `pinfold open` prints on the board";
    is_accepted.then_some(offered.trust).ok_or_else(|| Failure::argument("logging in", why))
}

fn token_name() -> Result<String> {
    let system = rustix::system::uname();
    let host = system.nodename().to_string_lossy();
    let host: String =
        host.chars().filter(|c| c.is_ascii_alphanumeric() || *c == '-').take(MAX_HOSTNAME).collect();
    Ok(format!("{LOGIN_TOKEN_PREFIX}{host}-{}", data_encoding::HEXLOWER.encode(&random::bytes::<3>()?)))
}
