//! The switch for the public network in service.json.

use super::edit::{self, Assignments, ConfigEdit};
use super::{Config, EmbeddedSection, Env, IpfsSection, PeerFolder};
use pinfold_base::error::{Error, Result};
use pinfold_base::types::PublicScope;

const KEY: &str = "ipfs_connector.embedded.public";

/// The settings of a board that can be public.
pub fn section(config: &mut Config) -> Result<&mut EmbeddedSection> {
    match &mut config.ipfs {
        _ if config.consensus.witness => {
            Err(Error::conflict("a witness holds no content and is never public: use another board"))
        }
        IpfsSection::Embedded(node) => Ok(node),
        IpfsSection::Http(_) => Err(Error::conflict(
            "this board uses Kubo, whose own settings decide what is public: change those instead",
        )),
    }
}

/// The settings as they would be with this scope.
pub fn planned(folder: &PeerFolder, scope: PublicScope) -> Result<EmbeddedSection> {
    let (mut config, _) = Config::load(folder, &Env::process())?;
    let node = section(&mut config)?.clone();
    match config.variable(KEY).filter(|_| node.public != scope) {
        Some(variable) => Err(Error::conflict(format!(
            "the environment variable {variable} decides this: change it, and restart the peer"
        ))),
        None => Ok(EmbeddedSection { public: scope, ..node }),
    }
}

/// Writes the scope, and leaves the rest of the file as it is.
pub fn save(folder: &PeerFolder, scope: PublicScope) -> Result<()> {
    planned(folder, scope)?;
    let mut given = Assignments::default();
    given.read(&serde_json::json!({ KEY: scope }).to_string())?;
    let _lock = edit::lock(folder)?;
    ConfigEdit::plan(folder, &given, None, &Env::process())?.apply(folder, None)
}
