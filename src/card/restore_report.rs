//! What a restore on the set-up page has not brought back. It is kept until an admin has read it.

use crate::paths::{self, CardPaths};
use pinfold_base::error::Result;
use pinfold_base::json_file::{JsonFile, JsonLayout};

const FILE: &str = "not-restored.json";

pub fn save(places: &CardPaths, missing: &[String]) -> Result<()> {
    JsonLayout::Compact.write(&places.state(FILE), &missing)
}

pub fn load(places: &CardPaths) -> Vec<String> {
    JsonFile::read(&places.state(FILE)).ok().and_then(JsonFile::intact).unwrap_or_default()
}

pub fn clear(places: &CardPaths) -> Result<()> {
    paths::remove(&places.state(FILE))
}
