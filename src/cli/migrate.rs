//! `config upgrade --users`: the users of service.json become users of the cluster.
//!
//! A user leaves the file only after the cluster has them, so an interrupted run locks nobody out and can be repeated.

use super::failure::Outcome;
use super::open::{peer, reload, rewrite};
use crate::advice::here;
use crate::config::{users, Config, Env, Folder};
use crate::error::Error;
use crate::input::login::quoted;
use serde_json::json;
use std::io::{stderr, stdout, Write as _};

/// Points to the migration, if there is anyone to migrate.
pub(super) fn offer(folder: &Folder) -> Outcome {
    let Ok((config, _)) = Config::load(folder, &Env::process()) else { return Ok(()) };
    if !config.consensus.witness && users::list(&config).values().any(Result::is_ok) {
        let offer = "service.json has users that only this board knows. While the peer runs, `pinfold config upgrade --users` \
                     makes them users of the whole cluster; their passwords and tokens stay valid.";
        writeln!(stderr(), "{}", here(offer))?;
    }
    Ok(())
}

pub(super) fn run(folder: &Folder, dry_run: bool) -> Outcome {
    let all = users::list(&Config::load(folder, &Env::process())?.0);
    if all.is_empty() {
        return Ok(writeln!(stdout(), "nothing to do: {} has no users", folder.service_json().display())?);
    }
    let peer = (!dry_run).then(|| peer(folder)).transpose()?;
    let (mut moved, mut failed) = (Vec::new(), 0);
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
                writeln!(stdout(), "moved    {}", quoted(&name))?;
                moved.push(name);
            }
            Err(why) => writeln!(stdout(), "kept     {}: {why}", quoted(&name))?,
        }
    }
    let Some(peer) = peer else { return Ok(writeln!(stdout(), "nothing was written")?) };
    rewrite(folder, |config| moved.iter().for_each(|name| users::remove(config, name)))?;
    reload(&peer)?;
    match failed {
        0 => Ok(()),
        _ => Err(Error::conflict(
            "not every user could be moved; the others stay in service.json and work as before",
        )
        .into()),
    }
}
