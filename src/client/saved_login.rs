//! What `pinfold login` stores, in `~/.config/pinfold/login.json`.

use super::hosts::parse_host;
use data_encoding::BASE64;
use pinfold_base::durable;
use pinfold_base::endpoint::Endpoint;
use pinfold_base::error::{Error, Result};
use pinfold_base::json_file::{JsonFile, JsonLayout};
use pinfold_base::lookup::hint;
use pinfold_base::tls::ServerTrust;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

#[derive(Serialize, Deserialize)]
pub struct SavedLogin {
    pub url: String,
    pub token: String,
    pub token_name: String,
    /// What is trusted instead of this machine's certificates: DER in base64.
    authority: Option<String>,
    certificate: Option<String>,
}

impl SavedLogin {
    pub fn new(endpoint: &Endpoint, trust: &ServerTrust, token_name: String, token: String) -> SavedLogin {
        let (authority, certificate) = match trust {
            ServerTrust::Authority(der) => (Some(BASE64.encode(der)), None),
            ServerTrust::Certificate(der) => (None, Some(BASE64.encode(der))),
            ServerTrust::System | ServerTrust::Any => (None, None),
        };
        SavedLogin { url: endpoint.url(""), token, token_name, authority, certificate }
    }

    pub fn path() -> Result<PathBuf> {
        let folder = |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
        // The snap has a home folder of its own, and may not open the user's hidden files.
        let chosen = folder("XDG_CONFIG_HOME").filter(|_| pinfold_base::snap::instance().is_none());
        let config = chosen.or_else(|| Some(folder("HOME")?.join(".config")));
        config
            .map(|config| config.join("pinfold/login.json"))
            .ok_or_else(|| Error::invalid("there is no folder for the login: set HOME"))
    }

    pub fn load() -> Result<Option<SavedLogin>> {
        let Some(path) = Self::path().ok().filter(|path| hint::is_file(path)) else { return Ok(None) };
        match JsonFile::read(&path)? {
            JsonFile::Damaged(_) => {
                Err(Error::invalid(format!("{} is damaged: run `pinfold login` again", path.display())))
            }
            saved => Ok(saved.intact()),
        }
    }

    /// The login, unless `--host` names another address.
    pub(super) fn for_host(host: Option<&str>) -> Result<Option<SavedLogin>> {
        let Some(host) = host else { return Self::load() };
        let is_named = |saved: &SavedLogin| matches!((saved.endpoint(), parse_host(host, false)), (Ok(saved), Ok(named)) if saved.place == named.place);
        Ok(Self::load().ok().flatten().filter(is_named))
    }

    pub fn save(&self) -> Result<()> {
        let path = Self::path()?;
        durable::make_folder(durable::folder_of(&path))?;
        JsonLayout::Text.write(&path, self)
    }

    pub fn endpoint(&self) -> Result<Endpoint> {
        parse_host(&self.url, false)
    }

    pub fn trust(&self) -> ServerTrust {
        // A damaged certificate matches no server.
        let der = |text: &Option<String>| {
            text.as_ref().map(|text| BASE64.decode(text.as_bytes()).unwrap_or_default())
        };
        der(&self.authority)
            .map(ServerTrust::Authority)
            .or(der(&self.certificate).map(ServerTrust::Certificate))
            .unwrap_or(ServerTrust::System)
    }
}
