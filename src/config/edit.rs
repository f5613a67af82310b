//! `config set`: changes keys of service.json atomically.
//!
//! The input is a set of *assignments*: either `KEY=VALUE` words, whose values are parsed like the key's
//! environment variable, or a partial service.json. Names may use dashes for underscores, because some tools
//! (snapd) allow no underscores; no real key contains a dash.
//!
//! The rest of the file keeps its values, order and unknown keys. A newly created section gets the keys of a
//! fresh file, because a boolean missing from an existing section would be false. Before the new file
//! replaces the old one, it is loaded as the daemon would load it.
//!
//! *Managed* assignments are declarative: an undo record stores the original values, and each run restores
//! them first. So a key that is no longer assigned reverts to its original value, and runs are idempotent.
//! Writes are ordered so that the record stays valid after a power cut.
//!
//! This module must never show a secret, nor take one from the command line, where every user of the machine
//! can read it.

mod later_edits;

use super::file::{self, shorten_reason, shown};
use super::schema::{insert, lookup, remove, KeyAt, KeyFlag, KeyVisitor, Section};
use super::setting::Setting;
use super::{keys, old, unknown, Config, Env, KeyInfo, PeerFolder, SecretString};
use pinfold_base::advice::{here, own};
use pinfold_base::durable::{write_private, FileLock};
use pinfold_base::error::{Context, Error, Result};
use pinfold_base::input::value::unquoted;
use pinfold_base::lookup;
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

/// Locked during an edit where the folder itself cannot be.
const LOCK_FILE: &str = "service.json.lock";

/// The values to set, by dotted path.
#[derive(Clone, Debug, Default)]
pub struct Assignments(BTreeMap<String, GivenValue>);

/// A value as it was given. `Debug` hides it, as it may be a secret.
#[derive(Clone)]
enum GivenValue {
    /// In the syntax of an environment variable.
    Text(String),
    Json(Value),
}

impl std::fmt::Debug for GivenValue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Given")
    }
}

/// One key, or one section that was switched on or off.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangedKey {
    /// Dotted path.
    pub key: String,
    /// The old value as JSON, with secrets redacted; `None` if the key was absent.
    pub before: Option<String>,
    /// The new value, in the same form.
    pub after: Option<String>,
}

/// A planned edit, which may be empty.
#[derive(Debug)]
pub struct ConfigEdit {
    /// What changes, in the order of the table.
    pub changes: Vec<ChangedKey>,
    pub warnings: Vec<String>,
    pub after: Config,
    text: SecretString,
    record: UndoRecord,
    /// An undo record that is valid for both the old and the new file.
    bridge: UndoRecord,
    old_record: UndoRecord,
}

impl Assignments {
    /// Adds one word of the command line, `KEY=VALUE`.
    ///
    /// # Errors
    /// No `=`, a secret, or a key that was given before.
    pub fn word(&mut self, word: &str) -> Result<()> {
        let (name, text) = word.split_once('=').ok_or_else(|| {
            Error::invalid(format!(
                "\"{}\" sets nothing; write KEY=VALUE, like cluster.peername=attic",
                clip(word)
            ))
        })?;
        let path = underscored(name);
        if keys().iter().any(|key| key.path == path && key.secret) {
            return Err(Error::invalid(format!(
                "{path} is a secret, and every user of this machine can see command lines; use standard input: echo \
                 '{path}=…' | {}",
                own("config set --stdin")
            )));
        }
        self.add(path, GivenValue::Text(text.to_owned()))
    }

    /// Adds assignments from standard input: a JSON object, or one `KEY=VALUE` per line. Secrets are allowed
    /// here.
    pub fn read(&mut self, text: &str) -> Result<()> {
        if text.trim_start().starts_with('{') {
            let tree = file::parse_json("standard input", text)?;
            return self.flatten("", tree);
        }
        for line in text.lines().map(str::trim).filter(|line| !line.is_empty()) {
            // Do not echo the line, which may contain a secret.
            let (name, text) = line
                .split_once('=')
                .ok_or_else(|| Error::invalid("a line of standard input has no \"=\"; write KEY=VALUE"))?;
            self.add(underscored(name), GivenValue::Text(text.to_owned()))?;
        }
        Ok(())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn flatten(&mut self, prefix: &str, tree: Value) -> Result<()> {
        let Value::Object(map) = tree else { return Ok(()) };
        for (name, value) in map {
            let name = underscored(&name);
            let path = if prefix.is_empty() { name } else { format!("{prefix}.{name}") };
            let inside = format!("{path}.");
            // Descend into sections; any other object is a map value.
            let section = keys().iter().any(|key| key.path.starts_with(&inside));
            if section && value.is_object() {
                self.flatten(&path, value)?;
            } else {
                self.add(path, GivenValue::Json(value))?;
            }
        }
        Ok(())
    }

    fn add(&mut self, path: String, given: GivenValue) -> Result<()> {
        if self.0.contains_key(&path) {
            return Err(Error::invalid(format!("{} is given twice; remove one", clip(&path))));
        }
        self.0.insert(path, given);
        Ok(())
    }
}

/// A key's name as the file has it.
fn underscored(name: &str) -> String {
    name.trim().replace('-', "_")
}

/// Shortens a name for a message.
fn clip(text: &str) -> String {
    const MOST: usize = 100;
    file::one_line(text, MOST)
}

/// Checks each assigned value against its key's type, before anything is changed.
struct TypeChecker<'a> {
    given: &'a Assignments,
    /// The checked values by path, as they will be written.
    checked: Vec<(String, Value)>,
    /// The sections that may be absent.
    optional: Vec<String>,
}

impl KeyVisitor for TypeChecker<'_> {
    fn leaf<T: Setting>(&mut self, at: &KeyAt, _value: &mut T, _default: &T) -> Result<()> {
        let Some(given) = self.given.0.get(&at.path) else { return Ok(()) };
        let as_variable =
            |text: &str| unquoted(text).and_then(T::from_env).and_then(|json| T::parse(&json).map(|_| json));
        let (raw, checked) = match given {
            GivenValue::Text(text) => (Value::String(text.clone()), as_variable(text)),
            GivenValue::Json(Value::String(text)) => (Value::String(text.clone()), as_variable(text)),
            // Fall back to text: the calling tool may have turned a name like "1234" into a number.
            GivenValue::Json(raw @ (Value::Number(_) | Value::Bool(_))) => {
                let checked = T::parse(raw).map(|_| raw.clone());
                (raw.clone(), checked.or_else(|why| as_variable(&raw.to_string()).map_err(|_| why)))
            }
            GivenValue::Json(raw) => (raw.clone(), T::parse(raw).map(|_| raw.clone())),
        };
        let checked = checked.map_err(|why| {
            Error::invalid(format!(
                "{} is {}: {}",
                at.path,
                shown(&raw, T::SECRET),
                shorten_reason(why, &raw)
            ))
        })?;
        if let Some(doubt) = T::ambiguity(&checked) {
            return Err(Error::invalid(format!("{} is {}: {doubt}", at.path, shown(&raw, T::SECRET))));
        }
        // Write a one-element list as a plain string where a fresh file does.
        let checked = match (T::parse(&checked).map(|value| value.to_json(at.has(KeyFlag::List))), checked) {
            (Ok(Value::String(one)), Value::Array(_)) => Value::String(one),
            (_, checked) => checked,
        };
        self.checked.push((at.path.clone(), checked));
        Ok(())
    }

    fn optional<T: Section>(&mut self, at: &KeyAt, section: &mut Option<T>, default: &T) {
        self.optional.push(at.path.clone());
        *section = Some(default.clone());
    }
}

/// The original value of each changed path, in order of change; `null` if it was absent.
#[derive(Clone, PartialEq)]
struct UndoRecord(Vec<(String, Value)>);

impl std::fmt::Debug for UndoRecord {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.0.iter().map(|(path, _)| path)).finish()
    }
}

impl UndoRecord {
    fn load(path: &Path) -> Result<UndoRecord> {
        if !lookup::is_taken(path)? {
            return Ok(UndoRecord(Vec::new()));
        }
        let name = path.display().to_string();
        let tree = file::parse_json(&name, &file::read_text(path)?)?;
        let Value::Object(map) = tree else { return Ok(UndoRecord(Vec::new())) };
        Ok(UndoRecord(map.into_iter().collect()))
    }

    fn save(&self, path: &Path) -> Result<()> {
        let map: Map<String, Value> = self.0.iter().cloned().collect();
        write_private(path, file::to_text(&Value::Object(map))?.as_bytes())
    }

    fn note(&mut self, tree: &Value, path: &str) {
        if !self.0.iter().any(|(noted, _)| noted == path) {
            self.0.push((path.to_owned(), lookup(tree, path).cloned().unwrap_or(Value::Null)));
        }
    }

    fn put_back(&self, tree: &mut Value) {
        for (path, before) in self.0.iter().rev() {
            match before {
                Value::Null => drop(remove(tree, path)),
                value => insert(tree, path, value.clone()),
            }
        }
    }

    /// Merges two records; `self` wins where both have a path.
    fn with(&self, other: &UndoRecord) -> UndoRecord {
        let mut both = other.clone();
        both.0.retain(|(path, _)| !self.0.iter().any(|(mine, _)| mine == path));
        both.0.extend(self.0.iter().cloned());
        both
    }
}

impl ConfigEdit {
    /// Plans an edit of a folder's service.json. `managed` is the path of the undo record, if `given`
    /// replaces all earlier managed assignments.
    pub fn plan(
        folder: &PeerFolder,
        given: &Assignments,
        managed: Option<&Path>,
        env: &Env,
    ) -> Result<ConfigEdit> {
        let path = folder.service_json();
        let name = path.display().to_string();
        let before = file::parse_json(&name, &file::read_text(&path)?)?;
        if !old::modernise(&mut before.clone(), &mut Vec::new()).changes.is_empty() {
            return Err(Error::conflict(here(format!(
                "{name} was written for an older version; run `pinfold config upgrade` first"
            ))));
        }
        let old_record = managed.map_or(Ok(UndoRecord(Vec::new())), UndoRecord::load)?;
        let mut after = before.clone();
        old_record.put_back(&mut after);
        let mut record = UndoRecord(Vec::new());
        let optional = assign(&mut after, given, &mut record)?;
        let text = file::to_text(&after)?;
        let (config, mut warnings) = validate_edit(folder, &before, &text, env)?;
        for key in keys().iter().filter(|key| given.0.contains_key(&key.path)) {
            if env.get(&key.env).is_some() {
                let (path, variable) = (&key.path, &key.env);
                warnings.push(format!("the environment variable {variable} overrides {path} in the file"));
            }
        }
        let changes =
            if before == after { Vec::new() } else { differences(&before, &after, given, &optional) };
        Ok(ConfigEdit {
            changes,
            warnings,
            after: config,
            bridge: record.with(&old_record),
            text: SecretString(text),
            record,
            old_record,
        })
    }

    /// Whether service.json would change.
    pub fn is_needed(&self) -> bool {
        !self.changes.is_empty()
    }

    /// The record as it is before service.json is written.
    #[cfg(test)]
    pub(super) fn bridge_text(&self) -> String {
        let map: Map<String, Value> = self.bridge.0.iter().cloned().collect();
        Value::Object(map).to_string()
    }

    /// Writes service.json, and the record of `managed` assignments.
    ///
    /// # Errors
    /// An I/O error that names the file. Each file is replaced atomically.
    pub fn apply(&self, folder: &PeerFolder, managed: Option<&Path>) -> Result<()> {
        if let Some(path) = managed.filter(|_| self.is_needed()) {
            self.bridge.save(path)?;
        }
        if self.is_needed() {
            write_private(&folder.service_json(), self.text.0.as_bytes())?;
        }
        match managed {
            Some(path) if self.is_needed() || self.record != self.old_record => self.record.save(path),
            _ => Ok(()),
        }
    }
}

/// Serializes edits of service.json until the lock is dropped. The daemon's folder lock is not taken, so the
/// file can be edited while the daemon runs.
///
/// # Errors
/// [`pinfold_base::Kind::Conflict`] only if another command holds the lock.
pub fn lock(folder: &PeerFolder) -> Result<FileLock> {
    lock_with(folder, FileLock::take)
}

pub(super) fn lock_with(
    folder: &PeerFolder,
    take: impl Fn(&File) -> io::Result<FileLock>,
) -> Result<FileLock> {
    let path = folder.path();
    let is_busy = |error: &io::Error| error.kind() == io::ErrorKind::WouldBlock;
    // Every release locks the folder itself. A snap may not do that.
    let taken = match take(&File::open(path).context(format!("opening {}", path.display()))?) {
        Err(error) if !is_busy(&error) => {
            let mut options = File::options();
            options.write(true).create(true).truncate(false).mode(0o600);
            options.open(path.join(LOCK_FILE)).and_then(|file| take(&file))
        }
        taken => taken,
    };
    taken.map_err(|error| match is_busy(&error) {
        true => Error::conflict(format!(
            "another command is editing service.json in {}; try again",
            path.display()
        )),
        false => Error::from_io(
            format!(
                "locking {} (does its file system allow locks, and is it writable?)",
                path.join(LOCK_FILE).display()
            ),
            &error,
        ),
    })
}

/// Loads the new file as the daemon would. Returns its configuration, and the warnings that the old file did
/// not have.
fn validate_edit(
    folder: &PeerFolder,
    before: &Value,
    text: &str,
    env: &Env,
) -> Result<(Config, Vec<String>)> {
    let name = "service.json as it would be";
    let known = Config::parse(name, &before.to_string(), env);
    let (config, mut warnings) = Config::parse(name, text, env)?;
    let mut exposed = config.check_exposure(false).err();
    if let Ok((before, old)) = known {
        warnings.retain(|warning| !old.contains(warning));
        // Tolerate an exposure that existed before, as with a daemon started with `--insecure-no-secret`.
        exposed = exposed.filter(|now| before.check_exposure(false).err().as_ref() != Some(now));
    }
    match exposed {
        Some(error) => Err(error).context(format!("{} was not changed", folder.service_json().display())),
        None => Ok((config, warnings)),
    }
}

/// Applies the assignments, and records the old values. Returns the paths of the optional sections.
fn assign(tree: &mut Value, given: &Assignments, record: &mut UndoRecord) -> Result<Vec<String>> {
    let mut checker = TypeChecker { given, checked: Vec::new(), optional: Vec::new() };
    Config::default().visit(&mut checker)?;
    let TypeChecker { checked, optional, .. } = checker;
    for (path, value) in &given.0 {
        if checked.iter().any(|(known, _)| known == path) {
            continue;
        }
        if !optional.contains(path) {
            return Err(no_key(path));
        }
        match switch(path, value)? {
            true => create_section(tree, path, record),
            false => {
                let inside = format!("{path}.");
                if let Some((key, _)) = given.0.iter().find(|(key, _)| key.starts_with(&inside)) {
                    return Err(Error::invalid(format!(
                        "{path} is switched off, but {key} is set; remove one"
                    )));
                }
                record.note(tree, path);
                remove(tree, path);
            }
        }
    }
    for (path, value) in checked {
        if let Some((section, _)) = path.rsplit_once('.') {
            create_section(tree, section, record);
        }
        record.note(tree, &path);
        insert(tree, &path, value);
    }
    Ok(optional)
}

/// Parses the on or off value of a section.
fn switch(path: &str, given: &GivenValue) -> Result<bool> {
    let text = match given {
        GivenValue::Text(text) | GivenValue::Json(Value::String(text)) => text.as_str(),
        GivenValue::Json(Value::Bool(true)) => "on",
        GivenValue::Json(Value::Bool(false)) => "off",
        GivenValue::Json(_) => "",
    };
    match text {
        "on" | "true" => Ok(true),
        "off" | "false" => Ok(false),
        _ => Err(Error::invalid(format!(
            "{path} is a section; set it to on or off, or set a key of it, like {}",
            example(path)
        ))),
    }
}

fn no_key(path: &str) -> Error {
    let inside = format!("{path}.");
    if keys().iter().any(|key| key.path.starts_with(&inside)) {
        return Error::invalid(format!("{path} is a section; set a key of it, like {}", example(path)));
    }
    let hint = unknown::nearest(path, keys()).map(|key| format!("; did you mean {key}?")).unwrap_or_default();
    Error::invalid(format!(
        "{} is not a key of service.json{hint} (`pinfold config keys` lists them all)",
        clip(path)
    ))
}

/// The first key of a section.
fn example(section: &str) -> &'static str {
    let inside = format!("{section}.");
    keys().iter().find(|key| key.path.starts_with(&inside)).map_or("", |key| key.path.as_str())
}

/// Creates a missing section and its missing parents, each with the keys of a fresh file.
fn create_section(tree: &mut Value, section: &str, record: &mut UndoRecord) {
    let ends = section.match_indices('.').map(|(at, _)| at).chain([section.len()]);
    for level in ends.filter_map(|end| section.get(..end)) {
        if lookup(tree, level).is_some() {
            continue;
        }
        record.note(tree, level);
        insert(tree, level, Value::Object(Map::new()));
        let inside = format!("{level}.");
        let direct = |key: &&KeyInfo| key.path.strip_prefix(&inside).is_some_and(|name| !name.contains('.'));
        for key in keys().iter().filter(direct).filter(|key| !key.optional) {
            // Skip defaults that are described in words: they depend on the machine, and none is a boolean.
            if let Ok(default) = serde_json::from_str(&key.default) {
                insert(tree, &key.path, default);
            }
        }
    }
}

/// Lists the differences between two trees. An added or removed section is one change, plus its explicitly
/// assigned keys.
fn differences(before: &Value, after: &Value, given: &Assignments, optional: &[String]) -> Vec<ChangedKey> {
    let there = |tree: &Value, section: &str| lookup(tree, section).is_some();
    let mut changes = Vec::new();
    let mut switched: Vec<String> = Vec::new();
    for section in optional {
        let (old, new) = (there(before, section), there(after, section));
        if old != new {
            let word = |on: bool| Some(if on { "on" } else { "off" }.to_owned());
            changes.push(ChangedKey { key: section.clone(), before: word(old), after: word(new) });
            switched.push(format!("{section}."));
        }
    }
    for key in keys() {
        let (old, new) = (lookup(before, &key.path), lookup(after, &key.path));
        let by_section = switched.iter().any(|inside| key.path.starts_with(inside));
        if old == new || by_section && !given.0.contains_key(&key.path) {
            continue;
        }
        let display = |value: Option<&Value>| value.map(|value| shown(value, key.secret));
        changes.push(ChangedKey { key: key.path.clone(), before: display(old), after: display(new) });
    }
    if changes.is_empty() {
        // The difference is not in any key; for example, an empty section was restored.
        changes.push(ChangedKey { key: "service.json".into(), before: None, after: None });
    }
    changes
}
