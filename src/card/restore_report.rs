//! What a restore on the set-up page has not brought back. It is kept until an admin has read it.

use crate::paths::{self, CardPaths};
use pinfold_base::durable::write_private;
use pinfold_base::error::Result;

const FILE: &str = "not-restored.json";

pub fn save(places: &CardPaths, missing: &[String]) -> Result<()> {
    write_private(&places.state(FILE), serde_json::json!(missing).to_string().as_bytes())
}

pub fn load(places: &CardPaths) -> Vec<String> {
    paths::note(&places.state(FILE)).and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default()
}

pub fn clear(places: &CardPaths) -> Result<()> {
    paths::remove(&places.state(FILE))
}
