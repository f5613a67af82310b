//! Opening the page of a board that was invited from an open one, so that the cluster stays in reach when a
//! board fails.

use crate::cli::port80;
use pinfold_base::advice::here;
use pinfold_base::error::Result;
use pinfold_cluster::accounts::authority::is_private;
use pinfold_config::{reach, Config, Env, PeerFolder, RestApiConfig};
use pinfold_net::lan;
use std::io::Write as _;
use std::net::IpAddr;

const LISTEN_KEY: &str = "api.restapi.http_listen_multiaddress";

/// Opens the page unless there is a reason not to, and prints the outcome. `is_new` means that service.json
/// was just created.
pub(super) fn open(folder: &PeerFolder, env: &Env, is_new: bool) -> Result<()> {
    let (effective, _) = Config::load(folder, env)?;
    if effective.consensus.witness || reach::is_page_open(&effective) {
        return Ok(());
    }
    let outcome = match objection(&effective, is_new, &lan::addresses()) {
        Some(why) => format!("this board's page stays closed, because {why}; `pinfold open` opens it"),
        None => {
            let (mut config, _) = Config::load(folder, &Env::empty())?;
            reach::open_page_locally(&mut config);
            let has_redirect = reach::add_redirect(&mut config, port80::is_free);
            config.save(folder)?;
            if has_redirect {
                port80::tell_taken_by_peer();
            }
            "as the invitation asks, this board opens its page to the local network, with TLS and a login; `pinfold close` closes it".into()
        }
    };
    // `sudo pinfold join` passes on standard error only.
    let _ = writeln!(std::io::stderr(), "{}", here(outcome));
    Ok(())
}

fn objection(config: &Config, is_new: bool, addresses: &[IpAddr]) -> Option<String> {
    if let Some(public) = addresses.iter().find(|ip| ip.is_ipv4() && !is_private(**ip)) {
        return Some(format!("it has the public address {public}"));
    }
    // A new configuration differs from the default only where a port was taken.
    let is_ours = |api: &RestApiConfig| {
        is_new || api.http_listen_multiaddress == RestApiConfig::default().http_listen_multiaddress
    };
    let is_owners = config.variable(LISTEN_KEY).is_some() || !config.restapi.as_ref().is_some_and(is_ours);
    is_owners.then(|| format!("{LISTEN_KEY} is not the default"))
}
