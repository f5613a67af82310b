//! Reads only the API settings from service.json, ignoring invalid values elsewhere, so that commands can
//! reach a running daemon while its file is being edited.

use super::env::Env;
use super::file::{parse_json, ConfigReader};
use super::keys::RestApiConfig;
use super::schema::{insert, lookup, ConfigNode, KeyAt};
use super::setting::Secret;
use super::{old, refuse_source};
use pinfold_base::error::{Error, Result};
use serde_json::{Map, Value};

/// The keys that a client needs. No others are validated.
const NEEDED: [&str; 4] =
    ["http_listen_multiaddress", "ssl_cert_file", "basic_auth_credentials", "read_only_users"];

/// What a client needs to reach the local peer's API.
pub struct OwnApiKeys {
    /// Section `api.restapi`, of which only the address, TLS and the users are read.
    pub api: RestApiConfig,
    /// The secret, which signs tokens.
    pub secret: Secret,
    /// The id of the peer, which ipfs-cluster kept here before 0.11.
    pub peer: Option<String>,
}

/// `name` identifies the file in error messages.
pub fn own_api(name: &str, text: &str, env: &Env) -> Result<OwnApiKeys> {
    let mut tree = parse_json(name, text)?;
    refuse_source(name, &tree)?;
    let peer = lookup(&tree, "cluster.id").and_then(Value::as_str).map(str::to_owned);
    old::modernise(&mut tree, &mut Vec::new());
    let section = "api.restapi";
    lookup(&tree, section).ok_or_else(|| {
        Error::invalid(format!(
            "{name} has no {section}, so this peer serves no API; name another one with --host"
        ))
    })?;
    let mut needed = Value::Object(Map::new());
    insert(&mut needed, section, Value::Object(Map::new()));
    for path in NEEDED.map(|key| format!("{section}.{key}")) {
        if let Some(value) = lookup(&tree, &path) {
            insert(&mut needed, &path, value.clone());
        }
    }
    let mut api = RestApiConfig::default();
    let mut reader = ConfigReader { tree: &needed, changes: &[], env, warnings: &mut Vec::new() };
    api.visit(&KeyAt::section(section), &RestApiConfig::default(), &mut reader)?;
    let written = lookup(&tree, "cluster.secret").and_then(Value::as_str);
    let secret = env.get("CLUSTER_SECRET").filter(|text| !text.is_empty()).or(written);
    // Ignore an invalid secret: the daemon reports it, and here it is only used to sign a token.
    let secret = secret.and_then(|text| Secret::from_hex(text).ok()).unwrap_or_default();
    Ok(OwnApiKeys { api, secret, peer })
}
