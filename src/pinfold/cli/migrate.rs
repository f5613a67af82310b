//! `config upgrade --users`: the users of service.json become users of the cluster.
//!
//! A user leaves the file only after the cluster has them, so an interrupted run locks nobody out and can be
//! repeated.

use super::open::{peer, reload, rewrite};
use pinfold_base::advice::here;
use pinfold_base::error::Error;
use pinfold_base::input::login::quoted;
use pinfold_client::failure::Outcome;
use pinfold_client::output::Encoding;
use pinfold_config::{users, Config, Env, PeerFolder};
use serde_json::json;
use std::io::{stderr, Write as _};

/// Points to the migration, if there is anyone to migrate.
pub(super) fn offer(folder: &PeerFolder) -> Outcome {
    let Ok((config, _)) = Config::load(folder, &Env::process()) else { return Ok(()) };
    if !config.consensus.witness && users::list(&config).values().any(Result::is_ok) {
        let offer = "service.json has users that only this board knows. While the peer runs, `pinfold config upgrade --users` \
                     makes them users of the whole cluster; their passwords and tokens stay valid.";
        writeln!(stderr(), "{}", here(offer))?;
    }
    Ok(())
}

pub(super) fn run(folder: &PeerFolder, dry_run: bool, encoding: Encoding) -> Outcome {
    let all = users::list(&Config::load(folder, &Env::process())?.0);
    let mut out = encoding.text_out();
    if all.is_empty() {
        writeln!(out, "nothing to do: {} has no users", folder.service_json().display())?;
        return encoding.print_json(&json!({ "changed": false, "moved": [], "kept": [] }));
    }
    let peer = (!dry_run).then(|| peer(folder)).transpose()?;
    let (mut moved, mut failed) = (Vec::new(), 0);
    let mut kept = Vec::new();
    for (name, user) in all {
        let imported = user.and_then(|user| {
            let Some(peer) = &peer else { return Ok(()) };
            let user = json!({ "name": name, "password": user.password, "read_only": user.read_only });
            peer.post("/users/import", &user)
                .map(drop)
                .inspect_err(|_| failed += 1)
                .map_err(|error| error.to_string())
        });
        match imported {
            Ok(()) => {
                writeln!(out, "moved    {}", quoted(&name))?;
                moved.push(name);
            }
            Err(why) => {
                writeln!(out, "kept     {}: {why}", quoted(&name))?;
                kept.push(json!({ "name": name, "reason": why }));
            }
        }
    }
    let result = json!({ "changed": !dry_run && !moved.is_empty(), "moved": moved, "kept": kept });
    let Some(peer) = peer else {
        writeln!(out, "nothing was written")?;
        return encoding.print_json(&result);
    };
    rewrite(folder, |config| moved.iter().for_each(|name| users::remove(config, name)))?;
    reload(&peer)?;
    encoding.print_json(&result)?;
    match failed {
        0 => Ok(()),
        _ => Err(Error::conflict(
            "not every user could be moved; the others stay in service.json and work as before",
        )
        .into()),
    }
}
