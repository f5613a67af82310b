//! The folder of the peer and what is written in it: modes, service.json, secret, identity, certificate.

use super::{quoted, Finding};
use crate::daemon::check_access_logs;
use pinfold_api::http::tls;
use pinfold_base::advice::{command, of};
use pinfold_base::clock::Timestamp;
use pinfold_base::lookup::{self, hint};
use pinfold_base::snap;
use pinfold_base::tls::CertificateState;
use pinfold_cluster::accounts::VAULT_FILE;
use pinfold_config::{Config, Env, HttpListener, Identity, IpfsSection, PeerFolder};
use pinfold_state::store::rotate;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// Runs these checks, and returns the configuration if it is usable.
pub(super) fn check(folder: &PeerFolder, env: &Env) -> (Vec<Finding>, Option<Config>) {
    let mut findings = Vec::new();
    let at = folder.path();
    if lookup::is_dir(folder.path()) == Ok(false) {
        findings.push(Finding::fail(
            "folder",
            format!("{} does not exist: there is no peer here", folder.path().display()),
            format!("{}    (or `{}`; -c names another folder)", command(at, "up"), command(at, "join TOKEN")),
        ));
        return (findings, None);
    }
    let (config, warnings) = match Config::load_ignoring_modes(folder, env) {
        Ok(loaded) => loaded,
        Err(error) => {
            let fix = if snap::is_roots_folder(at) {
                format!("sudo {}", command(at, "doctor"))
            } else if hint::exists(&folder.service_json()) {
                editor(folder)
            } else {
                command(at, "up")
            };
            findings.push(Finding::fail("config", error.to_string(), fix));
            return (findings, None);
        }
    };
    modes(folder, &config, &mut findings);
    for warning in &warnings {
        findings.push(Finding::warn("config", of(folder.path(), warning), editor(folder)));
    }
    match config.check_exposure(config.cluster.secret.is_none()) {
        Err(error) => findings.push(Finding::fail("config", error.to_string(), editor(folder))),
        Ok(()) if warnings.is_empty() => {
            findings.push(Finding::ok("config", format!("{} is good", folder.service_json().display())));
        }
        Ok(()) => {}
    }
    secret(folder, &config, &mut findings);
    identity(folder, &config, env, &mut findings);
    certificates(folder, &config, &mut findings);
    if let Err(error) = check_access_logs(&config, folder) {
        findings.push(Finding::fail("config", error.to_string(), editor(folder)));
    }
    (findings, Some(config))
}

fn editor(folder: &PeerFolder) -> String {
    format!("edit {}", quoted(&folder.service_json()))
}

/// Files with secrets, and who can read them.
fn modes(folder: &PeerFolder, config: &Config, findings: &mut Vec<Finding>) {
    let mut files: Vec<PathBuf> = vec![folder.service_json(), folder.identity_json()];
    files.extend(["content-keys.json", VAULT_FILE, "certificate.json"].map(|name| folder.path().join(name)));
    let data = config.resolve(folder, &config.consensus.data_folder);
    files.extend(
        (0..config.consensus.backups_rotate.max(1) as usize)
            .map(|number| rotate::old_name(&data, number))
            .take_while(|old| pinfold_base::lookup::exists(old) == Ok(true))
            .map(|old| old.join(VAULT_FILE)),
    );
    for api in config.http_listeners().filter(HttpListener::tls) {
        files.push(config.resolve(folder, api.ssl_key_file));
    }
    if let IpfsSection::Embedded(node) = &config.ipfs {
        if !node.swarm_key_file.is_empty() {
            files.push(config.resolve(folder, &node.swarm_key_file));
        }
    }
    let open = |path: &Path| path.metadata().is_ok_and(|m| m.permissions().mode() & 0o077 != 0);
    let before = findings.len();
    for path in files.iter().filter(|path| open(path)) {
        findings.push(Finding::warn(
            "folder",
            format!("{} contains a secret, but other users of this machine can read it", path.display()),
            format!("chmod 600 {}", quoted(path)),
        ));
    }
    if let IpfsSection::Embedded(node) = &config.ipfs {
        let blocks = config.resolve(folder, &node.data_folder);
        let is_sheltered =
            blocks.canonicalize().is_ok_and(|real| real.starts_with(folder.path())) && !open(folder.path());
        if open(&blocks) && !is_sheltered {
            findings.push(Finding::warn(
                "folder",
                format!("{} holds the content, but is open to other users of this machine", blocks.display()),
                format!("chmod 700 {}", quoted(&blocks)),
            ));
        }
    }
    if findings.len() == before {
        findings.push(Finding::ok("folder", "only the owner can read its secrets"));
    }
}

fn secret(folder: &PeerFolder, config: &Config, findings: &mut Vec<Finding>) {
    if !config.cluster.secret.is_none() {
        findings.push(Finding::ok("secret", "the cluster has a secret"));
        return;
    }
    let fix = format!(
        "set cluster.secret of {} on every peer to the same 64 hexadecimal digits; generate them with: od -vN 32 -An \
         -tx1 /dev/urandom | tr -d ' \\n'",
        quoted(&folder.service_json())
    );
    let what = "cluster.secret is empty";
    findings.push(match config.check_exposure(false) {
        Err(_) => {
            Finding::fail("secret", format!("{what}: anyone who can reach the cluster port could join"), fix)
        }
        Ok(()) => Finding::warn("secret", format!("{what}: only peers on this machine can be members"), fix),
    });
}

fn identity(folder: &PeerFolder, config: &Config, env: &Env, findings: &mut Vec<Finding>) {
    let file = folder.identity_json();
    let is_missing = lookup::exists(&file) == Ok(false);
    if is_missing && config.old_identity.is_some() {
        findings.push(Finding::ok(
            "identity",
            "it is still in service.json; the daemon will copy it to identity.json",
        ));
        return;
    }
    findings.push(match Identity::load(folder, None, env) {
        Ok((identity, _)) => Finding::ok("identity", format!("this is peer {}", identity.peer_id())),
        Err(error) if is_missing => Finding::fail(
            "identity",
            error.to_string(),
            format!(
                "copy identity.json back from a backup to {}, or: {}",
                quoted(&file),
                command(folder.path(), "init")
            ),
        ),
        Err(error) => Finding::fail(
            "identity",
            error.to_string(),
            format!("copy identity.json back from a backup to {}", quoted(&file)),
        ),
    });
}

fn certificates(folder: &PeerFolder, config: &Config, findings: &mut Vec<Finding>) {
    for api in config.http_listeners().filter(HttpListener::tls) {
        let section = api.listener.section;
        let (cert, key) =
            (config.resolve(folder, api.ssl_cert_file), config.resolve(folder, api.ssl_key_file));
        let renew = format!(
            "install a new certificate at {} and its key at {}; a running daemon picks them up",
            quoted(&cert),
            quoted(&key)
        );
        let validity = match tls::inspect(&cert, &key) {
            Ok(validity) => validity,
            Err(error) => {
                findings.push(Finding::fail("certificate", format!("{section}: {error}"), renew));
                continue;
            }
        };
        let now = Timestamp::now();
        let what = |complaint: &str| format!("{section}: the certificate {} {complaint}", cert.display());
        let complaint = validity.complaint(now).unwrap_or_default();
        findings.push(match validity.at(now) {
            CertificateState::Good => Finding::ok(
                "certificate",
                what(&format!("is valid until {} UTC", validity.not_after.plain())),
            ),
            CertificateState::EndsSoon => Finding::warn("certificate", what(&complaint), renew),
            CertificateState::Expired => Finding::fail("certificate", what(&complaint), renew),
            CertificateState::NotYet => Finding::fail(
                "certificate",
                what(&complaint),
                format!("timedatectl set-ntp true, or: {renew}"),
            ),
        });
    }
}
