//! Checks that scripts written for earlier releases still work, by replaying
//! `tests/golden/transcript-RELEASE.txt` against this build.
//!
//! Each `$` line is a shell command for a cluster of one board, followed by its standard output and, unless
//! it is 0, its exit code. This build must give the same exit code, every recorded line in order, and every
//! recorded JSON field. It may add lines, fields and audit records. `…` stands for a word or value that
//! differs from run to run.
//!
//! To record one for a new release, copy the latest to its name, add commands, and run:
//!
//! ```sh
//! PINFOLD_RECORD=1 PINFOLD_UNDER_TEST=$PWD/target/old/RELEASE/pinfold cargo test --test suite scripts_for_the_last
//! ```

use crate::support;

use serde_json::{json, Value};
use std::path::Path;
use std::process::Stdio;
use support::cluster::{under_test, Cluster};

const ANY: &str = "…";
/// Fields to mask: messages for people, and values that depend on the machine or the time even if two
/// recordings happen to agree on them.
const VOLATILE: [&str; 12] = [
    "attention",
    "commit",
    "complete",
    "disk",
    "limit",
    "message",
    "temperature_celsius",
    "traffic",
    "under_voltage",
    "used",
    "value",
    "weight",
];

/// One command and its result.
#[derive(Debug, Default)]
struct Step {
    command: String,
    /// For a command with `--enc json`, one line for each value.
    lines: Vec<String>,
    code: i32,
}

fn is_json(command: &str) -> bool {
    command.contains("--enc json")
}

fn parse(transcript: &str) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    for line in transcript.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        if let Some(command) = line.strip_prefix("$ ") {
            steps.push(Step { command: command.to_owned(), ..Step::default() });
            continue;
        }
        let step = steps.last_mut().expect("a command before its output");
        match line.strip_prefix("exit code ") {
            Some(code) => step.code = code.parse().expect("a number"),
            None => step.lines.push(line.to_owned()),
        }
    }
    steps
}

/// Runs the commands on a new cluster.
fn play(script: &[Step]) -> Vec<Step> {
    let cluster = Cluster::of(1);
    let peer = &cluster.peers[0];
    let work = cluster
        .local("work", &[("hello.txt", "hello\n"), ("album/a.txt", "a\n"), ("album/sub/b.txt", "b\n")]);
    let programs = cluster.path("bin");
    std::fs::create_dir(&programs).expect("a folder");
    std::os::unix::fs::symlink(support::executable::executable(), programs.join("pinfold")).expect("a link");
    let path = format!("{}:{}", programs.display(), std::env::var("PATH").expect("a PATH"));
    let constants = [
        (cluster.folder.path().display().to_string(), "FOLDER"),
        (peer.id(), "PEER"),
        (peer.does(&["version"]), "VERSION"),
    ];
    let run = |Step { command, .. }: &Step| {
        let mut shell = under_test(Path::new("sh"));
        shell.args(["-c", command]).current_dir(&work).stdin(Stdio::null());
        let output =
            shell.env("PATH", &path).env("IPFS_CLUSTER_PATH", peer.path()).output().expect("sh starts");
        let printed = String::from_utf8(output.stdout).expect("UTF-8");
        let printed = constants.iter().fold(printed, |text, (value, name)| text.replace(value, name));
        let code = output.status.code().expect("an exit code");
        Step { command: command.clone(), lines: normalise(command, &printed, code), code }
    };
    script.iter().map(run).collect()
}

/// Error messages are meant for people, so only an error's exit code and JSON shape are compared.
fn normalise(command: &str, printed: &str, code: i32) -> Vec<String> {
    if is_json(command) {
        let values = serde_json::Deserializer::from_str(printed).into_iter();
        let line = |value: serde_json::Result<Value>| {
            let mut value = value.unwrap_or_else(|error| panic!("{command}: not JSON: {error}\n{printed}"));
            mask(&mut value);
            value.to_string()
        };
        return values.map(line).collect();
    }
    if code != 0 {
        return Vec::new();
    }
    let words = |line: &str| {
        let words: Vec<_> =
            line.split_whitespace().map(|word| if is_time(word) { ANY } else { word }).collect();
        words.join(" ")
    };
    printed.lines().map(words).filter(|line| !line.is_empty()).collect()
}

/// Whether a word is a date, a time of day, or both. The zero time, which means "never", does not count.
fn is_time(word: &str) -> bool {
    let shape: String = word.chars().map(|c| if c.is_ascii_digit() { '0' } else { c }).collect();
    (shape.starts_with("0000-00-00") || shape.starts_with("00:00")) && !word.starts_with("0001-")
}

fn mask(value: &mut Value) {
    match value {
        Value::String(text) if is_time(text) => *value = json!(ANY),
        Value::Array(items) => items.iter_mut().for_each(mask),
        Value::Object(fields) => {
            for (name, field) in fields {
                if VOLATILE.contains(&name.as_str()) {
                    *field = json!(ANY);
                }
                mask(field);
            }
        }
        _ => {}
    }
}

fn json_of(line: &str) -> Value {
    serde_json::from_str(line).unwrap_or_else(|error| panic!("{line}: {error}"))
}

fn has_fields(recorded: &Value, found: &Value) -> bool {
    match (recorded, found) {
        (Value::Object(fields), Value::Object(found)) => {
            fields.iter().all(|(name, field)| found.get(name).is_some_and(|found| has_fields(field, found)))
        }
        (Value::Array(items), Value::Array(found)) => {
            items.len() == found.len() && items.iter().zip(found).all(|(item, found)| has_fields(item, found))
        }
        _ => recorded == ANY || recorded == found,
    }
}

/// Whether the recorded audit records appear in order. This build may log additional kinds of changes.
fn has_records(recorded: &Value, found: &Value) -> bool {
    let mut rest = found.as_array().into_iter().flatten();
    recorded.as_array().expect("records").iter().all(|record| rest.any(|found| has_fields(record, found)))
}

fn has_words(recorded: &str, found: &str) -> bool {
    recorded.split(' ').count() == found.split(' ').count()
        && recorded.split(' ').zip(found.split(' ')).all(|(word, found)| word == ANY || word == found)
}

fn agrees(recorded: &Step, found: &Step) -> bool {
    let has = |line: &str, found: &str| {
        if recorded.command == "pinfold --enc json audit" {
            has_records(&json_of(line), &json_of(found))
        } else if is_json(&recorded.command) {
            has_fields(&json_of(line), &json_of(found))
        } else {
            has_words(line, found)
        }
    };
    let mut rest = found.lines.iter();
    recorded.code == found.code && recorded.lines.iter().all(|line| rest.any(|found| has(line, found)))
}

fn common_fields(one: &mut Value, other: &Value) {
    match one {
        Value::Object(fields) => {
            fields.iter_mut().for_each(|(name, field)| common_fields(field, &other[name]))
        }
        Value::Array(items) => {
            items.iter_mut().enumerate().for_each(|(n, item)| common_fields(item, &other[n]))
        }
        _ if one != other => *one = json!(ANY),
        _ => {}
    }
}

/// Merges a line from two runs, with [`ANY`] where they differ.
fn common(command: &str, one: &str, other: &str) -> String {
    if is_json(command) {
        let mut value = json_of(one);
        common_fields(&mut value, &json_of(other));
        return value.to_string();
    }
    let words = one.split(' ').zip(other.split(' '));
    words.map(|(word, other)| if word == other { word } else { ANY }).collect::<Vec<_>>().join(" ")
}

fn record(script: &[Step], file: &str) {
    let release = support::cluster::ok(support::cluster::run(["version"]));
    let mut transcript =
        format!("# Recorded from pinfold {} by tests/suite/commands/transcript.rs.\n", release.trim());
    for (one, other) in play(script).iter().zip(play(script)) {
        assert_eq!((one.code, one.lines.len()), (other.code, other.lines.len()), "{}", one.command);
        transcript += &format!("\n$ {}\n", one.command);
        for (line, other) in one.lines.iter().zip(&other.lines) {
            transcript += &(common(&one.command, line, other) + "\n");
        }
        if one.code != 0 {
            transcript += &format!("exit code {}\n", one.code);
        }
    }
    std::fs::write(file, transcript).expect("the transcript");
}

fn replay(release: &str) {
    let file = format!("{}/tests/golden/transcript-{release}.txt", env!("CARGO_MANIFEST_DIR"));
    let read = || parse(&std::fs::read_to_string(&file).expect("the transcript"));
    if std::env::var_os("PINFOLD_RECORD").is_some() {
        record(&read(), &file);
    }
    let recorded = read();
    let found = play(&recorded);
    let changed: Vec<_> =
        recorded.iter().zip(&found).filter(|(recorded, found)| !agrees(recorded, found)).collect();
    assert!(changed.is_empty(), "as recorded, and as this build has it: {changed:#?}");
}

#[test]
fn scripts_for_the_last_release_see_what_they_saw() {
    replay(support::LAST_RELEASE);
}

#[test]
fn scripts_for_a_release_with_the_first_block_store_see_what_they_saw() {
    replay("0.17.3");
}

#[test]
fn scripts_for_a_release_without_zones_see_what_they_saw() {
    replay("0.13.0");
}

#[test]
fn scripts_for_a_release_without_claims_see_what_they_saw() {
    replay("0.11.1");
}

#[test]
fn only_additions_agree_with_a_recording() {
    let text = "$ add\nadded … a.txt\ndone";
    let json = "$ --enc json ls\n{\"name\":\"a\",\"id\":\"…\",\"on\":[1]}";
    for (recorded, found, expected) in [
        (text, "added Qm a.txt\nnews\ndone", true),
        (text, "stored Qm a.txt\ndone", false),
        (text, "done\nadded Qm a.txt", false),
        (text, "added Qm a.txt\ndone\nexit code 1", false),
        (json, r#"{"name":"a","id":7,"on":[1],"new":true}"#, true),
        (json, r#"{"name":"a","on":[1]}"#, false),
        (json, r#"{"name":"a","id":7,"on":["1"]}"#, false),
    ] {
        assert_eq!(agrees(&parse(recorded)[0], &parse(&format!("$ any\n{found}"))[0]), expected, "{found}");
    }
}
