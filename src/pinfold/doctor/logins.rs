//! Whether people can get in, and whether others are trying to, as the running daemon knows.

use super::Finding;
use hyper::Method;
use pinfold_api::own::OwnApi;
use pinfold_base::advice::{elsewhere, own, quoted};
use pinfold_base::log::plain;
use pinfold_base::types::{Certificates, ConsensusHealth, TokenInfo, UserInfo};
use pinfold_config::{Config, Login};
use std::path::Path;

pub(super) fn look(api: &OwnApi, config: &Config, findings: &mut Vec<Finding>) {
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
    let needs_users =
        config.http_listeners().any(|http| http.login() != Login::Nobody && !http.users.is_set());
    if needs_users
        && users.is_empty()
        && api.typed::<Vec<TokenInfo>>(&Method::GET, "/tokens").is_ok_and(|all| all.is_empty())
    {
        findings.push(Finding::warn(
            "logins",
            "a login is required, but the cluster has no users",
            own("user add NAME"),
        ));
    }
    if config.http_listeners().any(|http| http.issued_tls()) {
        findings.push(match api.typed::<Certificates>(&Method::GET, "/certificate") {
            Ok(issued) => Finding::ok(
                "certificate",
                format!("the cluster renews it; its fingerprint is {}", issued.board),
            ),
            Err(error) => Finding::fail("certificate", error.to_string(), own("open")),
        });
    }
}
