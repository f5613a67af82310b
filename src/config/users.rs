//! The users of service.json, and which of them can become users of the cluster without gaining or losing
//! anything.

use super::{Config, LISTENERS};
use std::collections::BTreeMap;

pub struct ConfiguredUser {
    /// As it stands in the file, plain or hashed.
    pub password: String,
    pub read_only: bool,
}

/// Every user by name, or why that user has to stay in the file.
pub fn list(config: &Config) -> BTreeMap<String, Result<ConfiguredUser, String>> {
    let names = config.http_sections().flat_map(|http| http.users.0.iter().flatten()).map(|(name, _)| name);
    names.map(|name| (name.clone(), judge(config, name))).collect()
}

fn judge(config: &Config, name: &String) -> Result<ConfiguredUser, String> {
    let of_rest = config
        .restapi
        .as_ref()
        .and_then(|api| Some((api, api.basic_auth_credentials.0.as_ref()?.get(name)?)));
    let (api, password) = of_rest.ok_or("not in api.restapi, and a user of the cluster can use every API")?;
    let read_only = api.read_only_users.contains(name);
    for http in config.http_sections() {
        let section = http.listener.section;
        let Some(there) = http.users.0.as_ref().and_then(|users| users.get(name)) else { continue };
        let keys = ["basic_auth_credentials", "read_only_users"];
        if let Some(variable) = keys.iter().find_map(|key| config.variable(&format!("{section}.{key}"))) {
            return Err(format!("set by the variable {variable}"));
        }
        if there != password || !read_only && http.read_only_users.contains(name) {
            return Err(format!("has a different password or role in {section}"));
        }
    }
    Ok(ConfiguredUser { password: password.clone(), read_only })
}

/// Takes a user out of every section. A section that loses its last user goes on requiring a login.
pub fn remove(config: &mut Config, name: &str) {
    for listener in &LISTENERS {
        let Some(keys) = (listener.login_keys)(config) else { continue };
        let Some(users) = &mut keys.users.0 else { continue };
        if users.remove(name).is_some() && users.is_empty() {
            (keys.users.0, *keys.require_login) = (None, true);
        }
    }
    for api in config.restapi.iter_mut().chain(&mut config.pinsvcapi) {
        api.read_only_users.retain(|reader| reader != name);
    }
}
