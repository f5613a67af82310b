//! `open` and `close`: letting other boards and people reach this one, and shutting people out again.

use super::commands::Open;
use super::port80;
use super::questions::{ask, is_attended, yes};
use super::secrets::new_password;
use crate::daemon;
use hyper::Method;
use pinfold_base::advice::here;
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_base::input::login::{self, fold};
use pinfold_base::types::{CertificateFingerprints, OpenListener, UserInfo};
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::output::Encoding;
use pinfold_client::own::OwnApi;
use pinfold_config::address::is_tcp;
use pinfold_config::{edit, reach, AdmissionRule, Config, Env, PeerFolder, LISTENERS};
use qrcodegen::{QrCode, QrCodeEcc};
use serde_json::json;
use std::io::{stderr, stdout, IsTerminal as _, Write as _};
use std::time::Duration;

/// How long the daemon may take to answer: it hashes a password and asks the cluster.
const REPLY_TIMEOUT: Duration = Duration::from_secs(120);
/// Light modules around a QR code.
const MARGIN: i32 = 2;

/// The configuration as the daemon reads it.
fn effective(folder: &PeerFolder) -> Result<Config> {
    Ok(Config::load(folder, &Env::process())?.0)
}

/// The running peer of this folder.
pub(super) fn peer(folder: &PeerFolder) -> Result<OwnApi> {
    OwnApi::by_socket(folder, &effective(folder)?, REPLY_TIMEOUT)
}

/// Changes service.json, without letting environment variables become part of it.
pub(super) fn rewrite<T>(folder: &PeerFolder, change: impl FnOnce(&mut Config) -> T) -> Result<T> {
    let _lock = edit::lock(folder)?;
    let (before, _) = Config::load(folder, &Env::empty())?;
    let mut after = before.clone();
    let result = change(&mut after);
    if after != before {
        after.save(folder)?;
    }
    Ok(result)
}

/// Makes the peer reload its HTTP listeners from service.json. Returns those that other machines can reach.
pub(super) fn reload(peer: &OwnApi) -> Result<Vec<OpenListener>> {
    peer.typed(&Method::POST, "/doors")
}

pub(super) fn open(folder: &PeerFolder, args: &Open, encoding: Encoding) -> Outcome {
    if args.password_stdin && args.user.is_none() {
        return Err(Failure::Usage("--password-stdin needs --user NAME".into()));
    }
    if args.name.is_some() || args.floating.is_some() {
        if args.user.is_some() || args.new_authority {
            let flag = if args.name.is_some() { "--name" } else { "--floating" };
            return Err(Failure::Usage(format!("{flag} cannot be combined with --user or --new-authority")));
        }
        return change_address(&peer(folder)?, args, encoding);
    }
    if args.new_authority {
        if args.user.is_some() {
            return Err(Failure::Usage("--new-authority and --user cannot be combined".into()));
        }
        return replace_authority(&peer(folder)?, encoding);
    }
    if args.user.is_none() && !wants_page(folder)? {
        let changes = daemon::open(folder)?;
        if changes.is_empty() {
            writeln!(stderr(), "other machines can already reach this peer")?;
        }
        return print_changes(&changes, encoding);
    }
    need_port(&effective(folder)?)?;
    let peer = peer(folder)?;
    need_user(&peer, args)?;
    let has_secret = !effective(folder)?.cluster.secret.is_none();
    if has_secret && !daemon::open(folder)?.is_empty() {
        writeln!(stderr(), "Other boards can reach this one from its next start on.")?;
    }
    let (before, has_redirect) = rewrite(folder, |config| {
        let before = config.clone();
        // Running `open` just to see the address must not lift the local-network limit that an invitation
        // set.
        if args.user.is_some() || !config.restapi.as_ref().is_some_and(|api| api.local_network_only) {
            reach::open_to_users(config);
        }
        // Nor may it undo the owner's choice to keep port 80 free.
        let is_opened = args.user.is_some() || !reach::is_page_open(&before);
        let has_redirect = is_opened && reach::add_redirect(config, port80::is_free);
        (before, has_redirect)
    })?;
    // Roll back on failure: with an unusable port in service.json, the peer would not start again.
    let listeners =
        reload(&peer).or_else(|error| rewrite(folder, |config| *config = before).and(Err(error)))?;
    if has_redirect {
        port80::tell_taken_by_peer();
    }
    let is_issued = effective(folder)?.restapi.is_some_and(|api| !api.tls());
    let certificates = is_issued.then(|| peer.typed(&Method::GET, "/certificate")).transpose();
    show(&listeners, certificates.context("the page is open, but has no certificate yet")?, encoding)
}

/// Fails if the API listens only on Unix sockets. A TCP port admits every local user, whom the socket's
/// permissions may be meant to exclude, so the owner has to add one explicitly.
fn need_port(config: &Config) -> Result<()> {
    const KEY: &str = "api.restapi.http_listen_multiaddress";
    let addresses = config.restapi.as_ref().map(|api| &api.http_listen_multiaddress);
    let Some(sockets) = addresses.filter(|all| !all.iter().any(is_tcp)) else { return Ok(()) };
    if config.variable(KEY).is_some() {
        return Err(overridden("api.restapi"));
    }
    let sockets: String = sockets.iter().map(|socket| format!("{socket},")).collect();
    Err(Error::conflict(here(format!(
        "the page listens only on a Unix socket, which other machines cannot reach: add a port with `pinfold config set \
         {KEY}={sockets}/ip4/127.0.0.1/tcp/{}`, and try again",
        reach::PAGE_PORT
    ))))
}

fn change_address(peer: &OwnApi, args: &Open, encoding: Encoding) -> Outcome {
    let name = args.name.iter().map(|name| ("name".to_owned(), json!(name)));
    let floating = args
        .floating
        .iter()
        .map(|address| ("floating".to_owned(), json!((address != "none").then_some(address))));
    let changed = peer.post("/addresses", &name.chain(floating).collect())?;
    let mut out = encoding.text_out();
    if let Some(name) = changed["name"].as_str().filter(|_| args.name.is_some()) {
        writeln!(out, "The cluster's name is {name}. Change it in bookmarks and network drives too.")?;
    }
    match changed["floating"].as_str() {
        _ if args.floating.is_none() => {}
        Some(address) => writeln!(
            out,
            "The floating address is {address}; {} shows its fingerprint.",
            here("`pinfold open`")
        )?,
        None => writeln!(out, "The cluster has no floating address.")?,
    }
    encoding.print_json(&changed)
}

fn print_thumbprint(out: &mut impl std::io::Write, sha1: Option<String>) -> std::io::Result<()> {
    sha1.map_or(Ok(()), |sha1| {
        writeln!(out, "Windows shows its SHA-1 instead, as the thumbprint:\n    {sha1}")
    })
}

fn replace_authority(peer: &OwnApi, encoding: Encoding) -> Outcome {
    // This fails on a board that shows no certificate of the cluster, before anything has changed.
    peer.get("/certificate")?;
    peer.send(&Method::POST, "/certificate")?;
    let CertificateFingerprints { authority, authority_sha1, .. } =
        peer.typed(&Method::GET, "/certificate")?;
    writeln!(encoding.text_out(), "The new authority's SHA-256 fingerprint is {authority}")?;
    print_thumbprint(&mut encoding.text_out(), authority_sha1)?;
    writeln!(stderr(), "Remove the old authority from your devices, and install the new one from the page.")?;
    encoding.print_json(&json!({ "authority": authority }))
}

fn print_changes(changes: &[String], encoding: Encoding) -> Outcome {
    changes.iter().try_for_each(|change| writeln!(encoding.text_out(), "{change}"))?;
    encoding.print_json(&json!({ "changes": changes }))
}

/// Asks whether to open the page. If it is open already, assumes that the user wants to see its address.
fn wants_page(folder: &PeerFolder) -> Result<bool> {
    let config = effective(folder)?;
    match config.restapi.filter(|_| is_attended() && !config.consensus.witness) {
        None => Ok(false),
        Some(api) if api.open_to_users => Ok(peer(folder).is_ok()),
        Some(_) => {
            yes("Also open the web page to phones and laptops on your network, with a password? [y/n]:")
        }
    }
}

/// Adds the user that was asked for, or the cluster's first one.
fn need_user(peer: &OwnApi, args: &Open) -> Outcome {
    peer.require_route("/users")?;
    let users: Vec<UserInfo> = peer.typed(&Method::GET, "/users")?;
    let name = match &args.user {
        Some(name) => login::name(name)?,
        None if users.is_empty() => login::name(&ask("User name: ")?.unwrap_or_default())?,
        None => return Ok(()),
    };
    if users.iter().any(|user| fold(&user.name) == fold(&name)) {
        let how = here("`pinfold user password` changes it");
        return Ok(writeln!(stderr(), "The user {name} already exists and keeps their password; {how}.")?);
    }
    peer.post("/users", &json!({ "name": name, "password": new_password(args.password_stdin)? }))?;
    Ok(())
}

fn show(
    listeners: &[OpenListener],
    certificates: Option<CertificateFingerprints>,
    encoding: Encoding,
) -> Outcome {
    let page =
        listeners.iter().find(|listener| listener.is_page()).ok_or_else(|| overridden("api.restapi"))?;
    if encoding == Encoding::Json {
        return encoding.print_json(
            &json!({ "page": page.urls(), "listeners": listeners, "certificates": certificates }),
        );
    }
    let mut out = stdout().lock();
    match page.urls_for_people().as_slice() {
        [] => writeln!(out, "The page is open, but this board has no network address yet.")?,
        all @ [first, ..] => {
            writeln!(out, "Open this on your phone or laptop, and sign in:\n\n    {}\n", all.join("\n or "))?;
            writeln!(out, "{}", qr_code(first, out.is_terminal()))?;
        }
    }
    if let Some(CertificateFingerprints { board, cluster, authority, authority_sha1, .. }) = certificates {
        writeln!(out, "The browser will warn about the certificate. Go on if its SHA-256 fingerprint is")?;
        match cluster.filter(|_| !page.shared_urls().is_empty()) {
            Some(cluster) => {
                for (fingerprint, urls) in [(cluster, page.shared_urls()), (board, page.urls())] {
                    writeln!(out, "    {fingerprint}\n        at {}", urls.join(" or "))?;
                }
            }
            None => writeln!(out, "    {board}")?,
        }
        writeln!(out, "To stop the warning, install the cluster's authority from the page. Its fingerprint is\n    {authority}")?;
        print_thumbprint(&mut out, authority_sha1)?;
        writeln!(out)?;
    }
    for known in LISTENERS.iter().filter(|known| known.for_people && known.section != page.section) {
        let url = listeners
            .iter()
            .filter(|listener| listener.section == known.section)
            .flat_map(OpenListener::urls)
            .next();
        writeln!(out, "{}: {}", known.name, url.as_deref().unwrap_or("off"))?;
    }
    Ok(writeln!(
        out,
        "{}",
        here("`pinfold user add NAME` lets more people in; `pinfold close` closes all this again.")
    )?)
}

/// Two rows of modules in each line. Light ones are drawn, in white on black whatever the terminal's own
/// colours are.
fn qr_code(text: &str, coloured: bool) -> String {
    let Ok(code) = QrCode::encode_text(text, QrCodeEcc::Low) else { return String::new() };
    let (begin, end) = if coloured { ("\x1b[97;40m", "\x1b[0m") } else { ("", "") };
    let side = -MARGIN..code.size() + MARGIN;
    let line = |y| {
        let cells = side.clone().map(|x| match (code.get_module(x, y), code.get_module(x, y + 1)) {
            (false, false) => '█',
            (false, true) => '▀',
            (true, false) => '▄',
            (true, true) => ' ',
        });
        format!("    {begin}{}{end}\n", cells.collect::<String>())
    };
    side.clone().step_by(2).map(line).collect()
}

fn overridden(section: &str) -> Error {
    Error::conflict(format!(
        "an environment variable of the peer sets the address of {section}: remove it, and restart the peer"
    ))
}

pub(super) fn close(folder: &PeerFolder, encoding: Encoding) -> Outcome {
    let config = effective(folder)?;
    // An address set by an environment variable cannot be closed here, and without its login that listener
    // would keep the peer from starting.
    let fixed = config.http_listeners().find(|http| {
        http.listener.admits == AdmissionRule::Users
            && http.listen.iter().any(reach::is_beyond)
            && config.variable(&http.listener.path()).is_some()
    });
    if let Some(http) = fixed {
        return Err(overridden(http.listener.section).into());
    }
    let changes = rewrite(folder, reach::close_to_users)?;
    print_changes(&changes, encoding)?;
    let Ok(peer) = peer(folder) else {
        return Ok(writeln!(
            stderr(),
            "The page and the APIs will be closed to other machines from the peer's next start on."
        )?);
    };
    let open = reload(&peer).context("the running peer is still open")?;
    let admits_users = |open: &&OpenListener| {
        LISTENERS
            .iter()
            .any(|listener| listener.section == open.section && listener.admits == AdmissionRule::Users)
    };
    if let Some(listener) = open.iter().find(admits_users) {
        return Err(overridden(&listener.section).into());
    }
    Ok(writeln!(stderr(), "The page and the APIs are closed to other machines.")?)
}
