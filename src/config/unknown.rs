//! Warnings about unknown keys and variables, with suggestions.
//!
//! ipfs-cluster ignores unknown keys, so typos go unnoticed. Here each is reported once, with the most
//! similar known name.

use super::env::Env;
use super::schema::lookup;
use super::KeyInfo;
use pinfold_base::input::nearest;
use serde_json::Value;

/// The most warnings about unknown keys; a file that is something else altogether has thousands.
const MAX_UNKNOWN: usize = 30;
/// Names in messages are truncated to twice this many characters.
const MAX_COMPARED: usize = 64;

/// Sections of ipfs-cluster that are ignored without a warning.
const QUIET: &[&str] = &["state", "datastore"];

/// Warns about unknown keys and variables, and suggests the most similar known name.
pub(super) fn warn(tree: &Value, env: &Env, keys: &[KeyInfo], warnings: &mut Vec<String>) {
    let mut unknown = Vec::new();
    collect_unknown(tree, "", keys, &mut unknown);
    let more = unknown.len().saturating_sub(MAX_UNKNOWN);
    for path in unknown.into_iter().take(MAX_UNKNOWN) {
        let hint = nearest(&path, keys).map(|key| format!("; did you mean {key}?")).unwrap_or_default();
        warnings.push(format!("{} is not a known key and has no effect{hint}", clip(&path)));
    }
    if more > 0 {
        warnings.push(format!("{more} more unknown keys have no effect"));
    }
    for name in env.names().filter(|name| !matches!(*name, "CLUSTER_ID" | "CLUSTER_PRIVATEKEY")) {
        match keys.iter().find(|key| key.env == name) {
            Some(key) => {
                if let Some(section) = absent_section(tree, &key.path) {
                    warnings.push(format!(
                        "the environment variable {name} has no effect, because service.json has no section {section}"
                    ));
                }
            }
            None => {
                let hint = nearest::nearest(name, keys.iter().map(|key| key.env.as_str()))
                    .map(|known| format!("; did you mean {known}?"))
                    .unwrap_or_default();
                warnings.push(format!(
                    "the environment variable {} is not known and has no effect{hint}",
                    clip(name)
                ));
            }
        }
    }
}

/// The key's section, if that is optional and missing from the file.
fn absent_section<'p>(tree: &Value, path: &'p str) -> Option<&'p str> {
    let optional = ["api.", "informer.", "ipfs_connector.", "consensus.crdt."];
    if !optional.iter().any(|prefix| path.starts_with(prefix)) {
        return None;
    }
    let second_dot = path.match_indices('.').nth(1)?.0;
    let section = path.get(..second_dot)?;
    lookup(tree, section).is_none().then_some(section)
}

fn collect_unknown(tree: &Value, prefix: &str, keys: &[KeyInfo], unknown: &mut Vec<String>) {
    let Value::Object(map) = tree else { return };
    for (name, value) in map {
        let path = if prefix.is_empty() { name.clone() } else { format!("{prefix}.{name}") };
        if keys.iter().any(|key| key.path == path) || prefix.is_empty() && QUIET.contains(&name.as_str()) {
            continue;
        }
        let inside = format!("{path}.");
        if keys.iter().any(|key| key.path.starts_with(&inside)) {
            collect_unknown(value, &path, keys, unknown);
        } else {
            unknown.push(path);
        }
    }
}

/// The known key or section most like an unknown one: among its neighbours first, then by its name anywhere.
pub(super) fn nearest(path: &str, keys: &[KeyInfo]) -> Option<String> {
    let (parent, name) = path.rsplit_once('.').map_or(("", path), |(parent, name)| (parent, name));
    let mut neighbours: Vec<&str> = Vec::new();
    for key in keys {
        let inside = match parent {
            "" => Some(key.path.as_str()),
            _ => key.path.strip_prefix(parent).and_then(|rest| rest.strip_prefix('.')),
        };
        let Some(sibling) = inside.and_then(|rest| rest.split('.').next()) else { continue };
        if !neighbours.contains(&sibling) {
            neighbours.push(sibling);
        }
    }
    if let Some(found) = nearest::nearest(name, neighbours.into_iter()) {
        return Some(if parent.is_empty() { found.to_owned() } else { format!("{parent}.{found}") });
    }
    let last = |key: &KeyInfo| key.path.rsplit('.').next().unwrap_or_default().to_owned();
    keys.iter().find(|key| last(key) == name).map(|key| key.path.clone())
}

/// Replaces control characters in a name and truncates it, for a message.
fn clip(name: &str) -> String {
    let clean: String = name.chars().map(|c| if c.is_control() { '?' } else { c }).collect();
    match clean.char_indices().nth(MAX_COMPARED * 2) {
        Some((end, _)) => format!("{}…", &clean[..end]),
        None => clean,
    }
}
