//! Checks in advance the files that a peer needs besides service.json.

use super::legacy;
use pinfold_api::http::tls;
use pinfold_base::durable::folder_of;
use pinfold_base::error::{Error, Result};
use pinfold_base::lookup;
use pinfold_config::{Config, Env, HttpListener, Identity, IpfsSection, PeerFolder, SwarmKey};

/// Checks the TLS certificates and keys, the swarm key, the identity if there is one, and the folders of the
/// access logs.
pub fn check_files(config: &Config, folder: &PeerFolder) -> Result<()> {
    for api in config.http_listeners().filter(HttpListener::tls) {
        let [certificate, key] =
            [api.ssl_cert_file, api.ssl_key_file].map(|name| config.resolve(folder, name));
        tls::check(&certificate, &key)?;
    }
    if matches!(config.ipfs, IpfsSection::Embedded(_)) && !config.consensus.witness {
        SwarmKey::of_node(config, folder)?;
    }
    if lookup::exists(&folder.identity_json())? {
        Identity::load(folder, Some(config), &Env::process())?;
    }
    check_access_logs(config, folder)
}

/// Whether the access logs that the configuration names can be made.
pub fn check_access_logs(config: &Config, folder: &PeerFolder) -> Result<()> {
    for (key, name) in config.access_logs() {
        let Some(path) = folder.file(name) else { continue };
        if !lookup::is_dir(folder_of(&path))? {
            return Err(Error::not_found(format!(
                "{key} is {}, and its folder does not exist: make the folder, or name another file",
                path.display()
            )));
        }
    }
    Ok(())
}

/// Checks the folder's files for anything that would keep the peer from starting.
pub fn check_start(config: &Config, folder: &PeerFolder) -> Result<()> {
    check_files(config, folder)?;
    if !lookup::exists(&folder.identity_json())? && config.old_identity.is_none() {
        Identity::load(folder, None, &Env::process())?;
    }
    check_old_data(config, folder)
}

/// Refuses a folder with pins of ipfs-cluster that were not taken over.
pub fn check_old_data(config: &Config, folder: &PeerFolder) -> Result<()> {
    legacy::refuse(folder, &config.resolve(folder, &config.consensus.data_folder))
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinfold_config::init::{init, InitOptions};

    #[test]
    fn what_would_stop_a_start_is_found_before_it() {
        let dir = tempfile::tempdir().expect("folder");
        let folder = PeerFolder::new(dir.path());
        init(&folder, &InitOptions::default(), &Env::empty()).expect("init");
        let (mut config, _) = Config::load(&folder, &Env::empty()).expect("a configuration");
        check_start(&config, &folder).expect("nothing is wrong");
        let refused = |config: &Config, words: &str| {
            let error = check_start(config, &folder).expect_err(words).to_string();
            assert!(error.contains(words), "{error}");
        };
        config.restapi.as_mut().expect("an API").http_log_file = "logs/access.log".into();
        refused(&config, "api.restapi.http_log_file is ");
        std::fs::create_dir(dir.path().join("logs")).expect("folder");
        check_start(&config, &folder).expect("the folder is there");
        std::fs::create_dir(dir.path().join("pebble")).expect("folder");
        std::fs::write(dir.path().join("pebble/MANIFEST-000001"), "x").expect("file");
        refused(&config, "contains the pins of ipfs-cluster");
        std::fs::remove_file(folder.identity_json()).expect("removed");
        refused(&config, "create an identity with init");
    }
}
