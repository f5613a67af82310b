//! Whether people can get in, and whether others are trying to, as the running daemon knows.

use super::Finding;
use hyper::Method;
use pinfold_base::advice::{elsewhere, own, quoted};
use pinfold_base::clock::Timestamp;
use pinfold_base::log::plain;
use pinfold_base::types::{CertificateFingerprints, ConsensusHealth, Role, TokenInfo, UserInfo};
use pinfold_client::own::OwnApi;
use pinfold_config::{Config, LoginRule};
use std::path::Path;

fn may_do_everything(token: &TokenInfo) -> bool {
    token.role.lowered(token.read_only) == Role::Admin
        && token.folder.is_none()
        && token.expires.is_none_or(|end| Timestamp::now() < end)
}

pub(super) fn check(api: &OwnApi, config: &Config, findings: &mut Vec<Finding>) {
    let health = api.typed::<ConsensusHealth>(&Method::GET, "/health/consensus");
    for member in health.iter().flat_map(|health| &health.members) {
        let Some(failed) = &member.failed_logins else { continue };
        findings.push(Finding::warn(
            "logins",
            plain(&format!("{} saw {failed}", member.label())),
            elsewhere("if that device is yours, update its password or token; if not, `pinfold close` on that board shuts it out"),
        ));
    }
    // A witness and an older daemon have no users.
    let Ok(users) = api.typed::<Vec<UserInfo>>(&Method::GET, "/users") else { return };
    for user in users.iter().filter(|user| user.password_missing) {
        findings.push(Finding::warn(
            "logins",
            format!(
                "the password of {:?} has not reached this board, so they cannot sign in here",
                user.name
            ),
            format!(
                "start the other boards, or: {}",
                own(&format!("user password {}", quoted(Path::new(&user.name))))
            ),
        ));
    }
    let tokens = api.typed::<Vec<TokenInfo>>(&Method::GET, "/tokens");
    for token in tokens.iter().flatten().filter(|token| may_do_everything(token)) {
        findings.push(Finding::warn(
            "tokens",
            format!("the token {:?} may change every file, pin and board", token.name),
            format!(
                "unless its program needs that, replace it with one for a single folder: {}",
                own("token add NAME --folder FOLDER --private --append-only")
            ),
        ));
    }
    for token in tokens.iter().flatten().filter(|token| token.locked_out) {
        let top = token.folder.as_deref().and_then(|folder| folder.split('/').next()).unwrap_or_default();
        let user = token
            .user
            .as_deref()
            .map_or_else(|| "USER".to_owned(), |user| quoted(Path::new(user)).to_string());
        findings.push(Finding::warn(
            "tokens",
            format!("the permissions of {top:?} shut out the token {:?}, so its program fails", token.name),
            format!(
                "let its user in, or replace it with a token of a user who may: {}",
                own(&format!("access {} --write {user}", quoted(Path::new(top))))
            ),
        ));
    }
    let needs_users =
        config.http_listeners().any(|http| http.login() != LoginRule::Nobody && !http.users.is_set());
    if needs_users && users.is_empty() && tokens.is_ok_and(|all| all.is_empty()) {
        findings.push(Finding::warn(
            "logins",
            "a login is required, but the cluster has no users",
            own("user add NAME"),
        ));
    }
    if config.http_listeners().any(|http| http.issued_tls()) {
        let issued = api.typed::<CertificateFingerprints>(&Method::GET, "/certificate");
        if issued.as_ref().is_ok_and(|issued| issued.outdated) {
            findings.push(Finding::warn("authority", "Java and Android ignore the limits of this certificate authority, so its key could vouch for any site there",
format!("replace it, and install the new one on your devices: {}", own("open --new-authority"))));
        }
        findings.push(match issued {
            Ok(issued) => Finding::ok(
                "certificate",
                format!("the cluster renews it; its fingerprint is {}", issued.board),
            ),
            Err(error) => Finding::fail("certificate", error.to_string(), own("open")),
        });
    }
}
