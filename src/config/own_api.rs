//! What a file says of the API of its own peer, read whatever else is wrong in it: who looks after a running daemon must
//! reach it while its file is being edited.

use super::env::Env;
use super::file::{parse_json, ConfigReader};
use super::keys::RestApiConfig;
use super::schema::{insert, lookup, ConfigNode, KeyAt};
use super::setting::Secret;
use super::{old, refuse_source};
use pinfold_base::error::{Error, Result};
use serde_json::{Map, Value};

/// What is needed to ask; other keys may say what they want.
const NEEDED: [&str; 4] =
    ["http_listen_multiaddress", "ssl_cert_file", "basic_auth_credentials", "read_only_users"];

/// What a file says of the API of its peer.
pub struct OwnApiKeys {
    /// Section `api.restapi`, of which only the address, TLS and the users are read.
    pub api: RestApiConfig,
    /// The secret, which signs tokens.
    pub secret: Secret,
    /// The id of the peer, which ipfs-cluster kept here before 0.11.
    pub peer: Option<String>,
}

/// Reads them. `name` is what messages call the file.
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
    // A damaged one is the daemon's to refuse; here it would only sign a token.
    let secret = secret.and_then(|text| Secret::from_hex(text).ok()).unwrap_or_default();
    Ok(OwnApiKeys { api, secret, peer })
}
