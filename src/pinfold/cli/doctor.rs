//! `pinfold doctor`: runs the examination and prints it.

use super::globals::Globals;
use crate::doctor;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::output::{self, Encoding};
use pinfold_client::program_name::ProgramName;
use pinfold_client::saved_login::SavedLogin;
use pinfold_client::{own_folder, Client};
use pinfold_config::{Env, PeerFolder};
use std::io::{IsTerminal as _, Write};

/// Runs the checks and prints the report. That already describes any problem, so the failure has no message.
///
/// # Errors
/// [`Failure::Found`] when something fails.
pub(super) fn run(folder: &PeerFolder, globals: &Globals, all: bool, encoding: Encoding) -> Outcome {
    let has_peer = globals.config.is_some() || own_folder().is_some();
    let report = match if has_peer { None } else { SavedLogin::load()? } {
        Some(login) => doctor::laptop::examine(
            folder,
            &login.url,
            &Client::new(ProgramName::Pinfold, &globals.client_options(), &Env::process())?,
        ),
        None => doctor::examine(folder, &Env::process()),
    };
    let text = match encoding {
        Encoding::Json => {
            serde_json::to_value(&report).map(|value| output::pretty(&value)).unwrap_or_default()
        }
        Encoding::Text if !all && std::io::stdout().is_terminal() => report.brief(),
        Encoding::Text => report.text(),
    };
    let mut out = std::io::stdout().lock();
    out.write_all(text.as_bytes())?;
    out.flush()?;
    if report.failed() {
        return Err(Failure::Found);
    }
    Ok(())
}
