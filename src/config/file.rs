//! Reads service.json into the typed configuration and writes it back, with a size limit and error positions.
//!
//! Each key is taken from its default, then the file, then the environment variable. An invalid value is an
//! error that names the key (or the variable), the value and what is expected. Writing preserves unknown
//! sections and keys.

use super::env::Env;
use super::old::{self, KeyChange};
use super::schema::{env_name, insert, lookup, KeyAt, KeyFlag, KeyVisitor, Section};
use super::setting::Setting;
use super::KeyInfo;
use pinfold_base::error::{Context, Error, Result};
use pinfold_base::input::json::{self, SyntaxError};
use pinfold_base::input::text;
use pinfold_base::input::value::unquoted;
use serde_json::Value;
use std::io::Read;
use std::path::Path;

/// The largest configuration file that is read. Real ones have some 5 KB.
pub const MAX_FILE_BYTES: u64 = 1 << 20;
/// The most characters of a wrong value that are shown.
const MAX_SHOWN: usize = 120;
/// The most characters of the explanation that follows it.
const MAX_WHY: usize = 400;

/// Reads a text file, refusing what is too large or not text.
pub(super) fn read_text(path: &Path) -> Result<String> {
    // The words of ipfs-cluster's own message; scripts look for them.
    let refused = |e: std::io::Error| match e.kind() {
        std::io::ErrorKind::NotFound => {
            Error::not_found(format!("open {}: no such file or directory", path.display()))
        }
        _ => Error::from_io(format!("open {}", path.display()), &e),
    };
    // Opening a pipe would wait for its other end.
    if !std::fs::metadata(path).map_err(refused)?.is_file() {
        return Err(Error::io(format!("{} is not a file; move it away", path.display())));
    }
    let opened = std::fs::File::open(path).map_err(refused)?;
    let mut bytes = Vec::new();
    opened.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes).context(format!("reading {}", path.display()))?;
    if bytes.len() as u64 > MAX_FILE_BYTES {
        return Err(Error::too_large(format!(
            "{} is larger than {MAX_FILE_BYTES} bytes and cannot be a configuration; check that it is the right file",
            path.display()
        )));
    }
    text::whole(bytes).context(path.display())
}

/// Parses a JSON object. Comments are allowed, because the example in ipfs-cluster's guide has them.
pub(super) fn parse_json(name: &str, text: &str) -> Result<Value> {
    if text.trim().is_empty() {
        return Err(Error::invalid(format!("{name} is empty; create a new one with init")));
    }
    let value = json::parse(text).map_err(|SyntaxError { line, column, why }| {
        Error::invalid(format!("{name}, line {line}, column {column}: the JSON is not valid: {why}"))
    })?;
    if !value.is_object() {
        return Err(Error::invalid(format!("{name} must contain a JSON object, {{…}}")));
    }
    Ok(value)
}

/// A value for a message: short, and never a secret.
pub(super) fn shown(value: &Value, secret: bool) -> String {
    if secret {
        return "a value that is not shown here".into();
    }
    let text = value.to_string();
    match text.char_indices().nth(MAX_SHOWN) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

/// Shortens a parser's explanation to one line. It often quotes the value, which may be long.
pub(super) fn shorten_reason(why: String, value: &Value) -> String {
    let short = match value.as_str() {
        Some(text) if text.chars().count() > MAX_SHOWN => why.replace(text, "…"),
        _ => why,
    };
    one_line(&short, MAX_WHY)
}

/// Replaces control characters with spaces, and truncates the text to `most` characters.
pub(super) fn one_line(text: &str, most: usize) -> String {
    let mut line: String = text.chars().take(most).map(|c| if c.is_control() { ' ' } else { c }).collect();
    if text.chars().nth(most).is_some() {
        line.push('…');
    }
    line
}

/// Fills the configuration from a file and the environment.
pub(super) struct ConfigReader<'a> {
    pub(super) tree: &'a Value,
    /// How the file's legacy keys were migrated.
    pub(super) changes: &'a [KeyChange],
    pub(super) env: &'a Env,
    pub(super) warnings: &'a mut Vec<String>,
}

impl ConfigReader<'_> {
    fn in_file<T: Setting>(&mut self, at: &KeyAt, default: &T) -> Result<T> {
        let Some(raw) = lookup(self.tree, &at.path) else {
            let parent = at.path.rsplit_once('.').map_or("", |(parent, _)| parent);
            let trimmed = T::ZERO_WHEN_MISSING || at.has(KeyFlag::ZeroWhenMissing);
            // A boolean missing from an existing section is false, whatever its default.
            if trimmed && !at.has(KeyFlag::Optional) && lookup(self.tree, parent).is_some() {
                return Ok(T::zero().unwrap_or_else(|| default.clone()));
            }
            return Ok(default.clone());
        };
        let value = T::parse(raw).map_err(|why| {
            Error::invalid(format!("{} is {}: {}", at.path, shown(raw, T::SECRET), shorten_reason(why, raw)))
        })?;
        let value = self.or_default(at, value, default);
        if let Some(doubt) = T::ambiguity(raw) {
            let taken = value.to_json(false);
            self.warnings.push(format!(
                "{} is {}, which is read as {taken}: {doubt}",
                at.path,
                shown(raw, T::SECRET)
            ));
        }
        Ok(value)
    }

    fn or_default<T: Setting>(&self, at: &KeyAt, value: T, default: &T) -> T {
        let zero_is_default =
            !at.has(KeyFlag::Zero) && !T::ZERO_WHEN_MISSING && T::zero().as_ref() == Some(&value);
        if zero_is_default {
            default.clone()
        } else {
            value
        }
    }
}

impl KeyVisitor for ConfigReader<'_> {
    fn leaf<T: Setting>(&mut self, at: &KeyAt, value: &mut T, default: &T) -> Result<()> {
        *value = self.in_file(at, default).map_err(|error| old::explain(error, self.changes))?;
        let name = env_name(&at.path);
        if let Some(text) = self.env.get(&name) {
            if text == super::env::UNREADABLE {
                return Err(Error::invalid(format!(
                    "the credential {name} ({}) cannot be read as text; check its permissions and encoding",
                    at.path
                )));
            }
            let raw = Value::String(text.to_owned());
            let parsed = T::from_env(text).and_then(|json| T::parse(&json)).map_err(|why| {
                Error::invalid(format!(
                    "the environment variable {name} ({}) is {}: {}",
                    at.path,
                    shown(&raw, T::SECRET),
                    shorten_reason(why, &raw)
                ))
            })?;
            if unquoted(text).is_err() {
                self.warnings.push(format!(
                    "the environment variable {name} has quotes around its value, which are part of it; remove the quotes"
                ));
            }
            *value = self.or_default(at, parsed, default);
        }
        if let Some(KeyFlag::NoEffect(why)) = at.flags.iter().find(|f| matches!(f, KeyFlag::NoEffect(_))) {
            // Warn only about explicit settings, not about a boolean that is false because it is missing.
            let given = match self.env.get(&name) {
                Some(_) => Some(&name),
                None => lookup(self.tree, &at.path).map(|_| &at.path),
            };
            if let Some(given) = given.filter(|_| value != default && !at.has(KeyFlag::Silent)) {
                self.warnings.push(format!("{given} has no effect in this version: {why}"));
            }
        }
        Ok(())
    }

    fn optional<T: Section>(&mut self, at: &KeyAt, section: &mut Option<T>, default: &T) {
        *section = lookup(self.tree, &at.path).map(|_| default.clone());
    }
}

/// Writes the configuration into a JSON tree.
pub(super) struct ConfigWriter<'a> {
    pub(super) tree: &'a mut Value,
}

impl KeyVisitor for ConfigWriter<'_> {
    fn leaf<T: Setting>(&mut self, at: &KeyAt, value: &mut T, default: &T) -> Result<()> {
        if at.has(KeyFlag::Optional) && value == default && lookup(self.tree, &at.path).is_none() {
            return Ok(());
        }
        let json = value.to_json(at.has(KeyFlag::List));
        // Keep the user's spelling of an unchanged value, such as "90s" for "1m30s".
        let same =
            lookup(self.tree, &at.path).and_then(|old| T::parse(old).ok()).is_some_and(|old| old == *value);
        if !same {
            insert(self.tree, &at.path, json);
        }
        Ok(())
    }

    fn optional<T: Section>(&mut self, _at: &KeyAt, _section: &mut Option<T>, _default: &T) {}
}

/// Collects the declared keys into a table.
pub(super) struct KeyLister {
    pub(super) keys: Vec<KeyInfo>,
}

impl KeyVisitor for KeyLister {
    fn leaf<T: Setting>(&mut self, at: &KeyAt, _value: &mut T, default: &T) -> Result<()> {
        let mut key = KeyInfo {
            path: at.path.clone(),
            env: env_name(&at.path),
            kind: T::KIND,
            default: default.to_json(at.has(KeyFlag::List)).to_string(),
            meaning: at.meaning.clone(),
            unit: None,
            no_effect: None,
            optional: at.has(KeyFlag::Optional),
            secret: T::SECRET,
        };
        for flag in at.flags {
            match flag {
                KeyFlag::Unit(unit) => key.unit = Some(unit),
                KeyFlag::NoEffect(why) => key.no_effect = Some(why),
                KeyFlag::Shown(text) => key.default = (*text).to_owned(),
                KeyFlag::Optional
                | KeyFlag::Zero
                | KeyFlag::ZeroWhenMissing
                | KeyFlag::List
                | KeyFlag::Silent => {}
            }
        }
        self.keys.push(key);
        Ok(())
    }

    fn optional<T: Section>(&mut self, _at: &KeyAt, section: &mut Option<T>, default: &T) {
        *section = Some(default.clone());
    }
}

/// The text of a file: two spaces of indent and no newline at the end, as ipfs-cluster writes it.
pub(super) fn to_text(tree: &Value) -> Result<String> {
    serde_json::to_string_pretty(tree)
        .map_err(|e| Error::internal(format!("writing the configuration as JSON: {e}")))
}
