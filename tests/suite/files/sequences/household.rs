//! The randomised search with several users: two members, a guest, an admin and an append-only token, among
//! restricted folders, quotas and different retention times. It has no model of the rules, and only watches
//! what each user can read.
//!
//! Each content has a unique size, which identifies it in listings.

mod leaks;
mod restores;
mod stops;

use super::{try_seeds, Failure};
use crate::support::cluster::{Cluster, Peer};
use crate::support::dice::Dice;
use crate::support::logins::{open_to_users, Login};
use crate::support::public::with_gateway;
use pinfold_base::clock::Timestamp;
use pinfold_base::input::percent;
use serde_json::{json, Value};
use std::collections::{BTreeMap, BTreeSet};

const STEPS: usize = 45;
const PEOPLE: [&str; 5] = ["ann", "tim", "laptop", "boss", "gus"];
const LAPTOP: usize = 2;
const BOSS: usize = 3;
const GUEST: usize = 4;
/// A retention time above this many seconds counts as long.
const LONG: i64 = 50 * 7 * 86_400;
const FOLDERS: [&str; 9] = [
    "Family/Trip",
    "Family/tmp",
    "Scratch",
    "Taxes",
    "Duo",
    "Backups/repo",
    "Backups/tmp",
    "ann/Own",
    "tim/Own",
];

type Content = u64;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Write,
    Overwrite,
    MakeFolder,
    Move,
    MoveOver,
    Rename,
    Copy,
    Remove,
    Restore,
    Rewind,
    Empty,
    Share,
    Save,
    RestoreVersion,
    Pin,
}

#[derive(Clone, Copy, Debug)]
struct Step {
    kind: Kind,
    who: usize,
    /// Whether the step targets the previous step's path or its folder, as a real attempt at abuse would.
    goes_on: bool,
    picks: [usize; 2],
}

fn draw(dice: &mut Dice) -> Vec<Step> {
    use Kind::*;
    let kinds = [
        Write,
        Overwrite,
        MakeFolder,
        Move,
        Move,
        Move,
        Move,
        MoveOver,
        Rename,
        Copy,
        Remove,
        Remove,
        Remove,
        Restore,
        Restore,
        Rewind,
        Empty,
        Share,
        Share,
        Save,
        Save,
        Save,
        RestoreVersion,
        Pin,
    ];
    let mut who = 0;
    let mut step = || {
        let goes_on = dice.one_in(2);
        if !goes_on {
            who = *dice.pick(&[0, 0, 1, 1, LAPTOP, LAPTOP, BOSS]);
        }
        Step { kind: *dice.pick(&kinds), who, goes_on, picks: [dice.below(1_000), dice.below(1_000)] }
    };
    (0..STEPS).map(|_| step()).collect()
}

fn escaped(path: &str) -> String {
    path.split('/').map(|name| percent::encode(name.as_bytes())).collect::<Vec<_>>().join("/")
}

fn is_within(path: &str, folder: &str) -> bool {
    path.strip_prefix(folder).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Paths with their contents; `None` for a folder.
type Tree = BTreeMap<String, Option<Content>>;

struct Household {
    cluster: Cluster,
    logins: Vec<Login>,
    /// The content of the last attempted write.
    written: Content,
    /// The contents that each user has ever been entitled to read.
    allowed: Vec<BTreeSet<Content>>,
    /// Every content that was ever in a common folder with the long retention time, and its path.
    protected: BTreeMap<Content, String>,
    examined: BTreeSet<(String, Content)>,
    times: Vec<Timestamp>,
    last_path: String,
    commands: Vec<String>,
    exposure: leaks::Exposure,
    /// After how many commits a request is stopped.
    commits: Option<usize>,
}

impl Household {
    fn start(has_stops: bool) -> Household {
        let mut cluster = Cluster::with(1, |_, config| {
            open_to_users(config);
            with_gateway(config);
        });
        if has_stops {
            cluster.peers[0].split_batches();
        }
        let peer = &cluster.peers[0];
        for (name, role) in [("boss", "admin"), ("ann", "member"), ("tim", "member"), ("gus", "guest")] {
            peer.add_user(name, &["--role", role]);
        }
        let board = Login::default();
        for folder in FOLDERS {
            board.json(peer, &format!("POST /files/{folder}?parents=true"), "");
        }
        for (folder, settings) in [
            ("", json!({ "keep": 7_200 })),
            ("Family", json!({ "keep": LONG + 86_400 })),
            ("Family/tmp", json!({ "keep": 3_600 })),
            ("Backups", json!({ "keep": LONG + 86_400, "quota": 100_000 })),
            ("Backups/tmp", json!({ "keep": 3_600 })),
            (
                "Taxes",
                json!({ "access": { "users": { "ann": "write" }, "others": "none" }, "quota": 50_000 }),
            ),
            ("Duo", json!({ "access": { "users": { "ann": "write", "tim": "write" }, "others": "none" } })),
            ("tim", json!({ "quota": 100 })),
        ] {
            board.json(peer, &format!("PATCH /files/{folder}"), &settings.to_string());
        }
        peer.does(&["public", "Family"]);
        let token = |name| match name {
            "laptop" => json!({ "name": name, "folder": "Backups", "append_only": true }),
            _ => json!({ "name": name, "user": name }),
        };
        let login = |name| {
            Login::bearer(
                board.json(peer, "POST /tokens", &token(name).to_string())["token"]
                    .as_str()
                    .expect("a token"),
            )
        };
        let (written, protected, examined, times, last_path, commands, exposure) = Default::default();
        let (logins, allowed) = (PEOPLE.map(login).into(), vec![BTreeSet::new(); PEOPLE.len()]);
        let mut home = Household {
            cluster,
            logins,
            written,
            allowed,
            protected,
            examined,
            times,
            last_path,
            commands,
            exposure,
            commits: None,
        };
        for folder in FOLDERS {
            for name in ["a".to_owned(), leaks::name(home.written)] {
                home.write(&board, &format!("{folder}/{name}.txt")).expect("written");
            }
        }
        home.watch(&(1..=home.written).collect()).expect("the first contents are anybody's who sees them");
        assert_eq!((home.allowed[GUEST].len(), home.protected.len()), (10, 4));
        home
    }

    fn peer(&self) -> &Peer {
        &self.cluster.peers[0]
    }

    fn write(&mut self, login: &Login, path: &str) -> Option<Content> {
        self.written += 1;
        let answer =
            login.dav(self.peer(), &format!("PUT {}", escaped(path)), &[], "x".repeat(self.written as usize));
        (answer.status < 300).then_some(self.written)
    }

    fn tree(&self, login: &Login) -> Tree {
        let archive = login.send(self.peer(), "GET", "/files/?format=tar", &Value::Null).body;
        let entry = |entry: std::io::Result<tar::Entry<'_, &[u8]>>| {
            let entry = entry.expect("an entry");
            let path = entry.path().expect("a path").display().to_string();
            let path = path.trim_end_matches('/').split_once('/')?.1.to_owned();
            Some((path, entry.header().entry_type().is_file().then(|| entry.size())))
        };
        tar::Archive::new(&archive[..]).entries().expect("an archive").filter_map(entry).collect()
    }

    fn removed(&self, login: &Login, search: &str) -> Vec<Value> {
        let mut page = login.json(self.peer(), &format!("GET /removed?search={search}"), "");
        serde_json::from_value(page["results"].take()).expect("results")
    }

    fn stat(&self, path: &str) -> Value {
        Login::default().json(self.peer(), &format!("GET /files/{}?format=stat", escaped(path)), "")
    }

    /// Performs a step. Returns the contents that it may legitimately have exposed in a new place, or `None`
    /// if it was refused.
    fn take(&mut self, step: Step) -> Option<BTreeSet<Content>> {
        let login = self.logins[step.who].clone();
        let tree = self.tree(&login);
        let pick = |n: usize, fits: &dyn Fn(&str, bool) -> bool| {
            let all: Vec<&String> = tree
                .iter()
                .filter(|(path, content)| fits(path, content.is_none()))
                .map(|(path, _)| path)
                .collect();
            let near: Vec<&String> = all
                .iter()
                .copied()
                .filter(|path| n == 0 && step.goes_on && is_within(&self.last_path, path))
                .collect();
            let from = if near.is_empty() { &all } else { &near[near.len().saturating_sub(2)..] };
            from.get(step.picks[n].checked_rem(from.len())?).map(|path| (*path).clone())
        };
        let wants_folder = step.kind == Kind::MoveOver && step.picks[1] < 700;
        let any = pick(0, &|path, is_folder| !wants_folder || is_folder && path.contains('/'))?;
        let folder = |n| pick(n, &|_, is_folder| is_folder);
        let (parent, name) = any.rsplit_once('/').unwrap_or(("", &any));
        let mut plain: BTreeSet<Content> = tree
            .iter()
            .filter(|(path, _)| is_within(path, &any))
            .filter_map(|(_, content)| *content)
            .collect();
        let (path, request, body) = match step.kind {
            Kind::Share | Kind::Save | Kind::RestoreVersion | Kind::Pin => {
                let path = pick(0, &|_, is_folder| !is_folder)?;
                let (content, other) = (tree[&path]?, folder(1)?);
                self.last_path.clone_from(&path);
                return match step.kind {
                    Kind::Share => self.share(step.who, &path, content),
                    Kind::Save => self.save(step, &path, content, &other),
                    Kind::RestoreVersion => self.restore_version(step, &path, content),
                    _ => self.pin(step, &path),
                };
            }
            Kind::Write | Kind::Overwrite => {
                let path = match step.kind {
                    Kind::Write => format!("{}/{}.txt", folder(0)?, leaks::name(self.written)),
                    _ => pick(0, &|_, is_folder| !is_folder)?,
                };
                let content = self.write(&login, &path)?;
                self.commands.push(format!("{}: PUT {path} ({content} bytes)", PEOPLE[step.who]));
                self.exposure.note_write(&path, tree.get(&path).copied().flatten(), content);
                self.last_path = path;
                return Some([content].into());
            }
            Kind::Move | Kind::MoveOver | Kind::Rename | Kind::Copy => {
                let (to, taken) = match step.kind {
                    Kind::MoveOver => {
                        let is_other = |path: &str| !is_within(&any, path);
                        (
                            pick(1, &|path, is_folder| is_folder == tree[&any].is_none() && is_other(path))?,
                            "replace",
                        )
                    }
                    Kind::Rename => {
                        (format!("{parent}/{}", ["tmp", "repo", "a.txt"][step.picks[1] % 3]), "keep")
                    }
                    _ if step.picks[1].is_multiple_of(8) => (name.to_owned(), "keep"),
                    _ => (format!("{}/{name}", folder(1)?), "keep"),
                };
                let to = to.trim_start_matches('/').to_owned();
                let verb = if step.kind == Kind::Copy { "copy" } else { "move" };
                (
                    to.clone(),
                    format!("POST /files/{}?taken={taken}", escaped(&to)),
                    json!({ verb: any }).to_string(),
                )
            }
            kind => {
                plain.clear();
                // A common file returns to its folder even if that has moved into the token's folder, which
                // is common too.
                if matches!(kind, Kind::Restore | Kind::Rewind) && step.who != LAPTOP {
                    plain.clone_from(&self.allowed[GUEST]);
                }
                let request = match kind {
                    Kind::MakeFolder => format!("POST /files/{}/new", escaped(&folder(0)?)),
                    Kind::Remove => format!("DELETE /files/{}", escaped(&any)),
                    Kind::Restore => {
                        let items = self.removed(&login, ["", "", ".txt"][step.picks[1] % 3]);
                        let item = items.get(step.picks[0].checked_rem(items.len())?)?;
                        format!(
                            "POST /removed/{}?was={}",
                            item["id"].as_str()?,
                            escaped(item["path"].as_str()?)
                        )
                    }
                    Kind::Rewind => {
                        let folder = if step.picks[0].is_multiple_of(3) { String::new() } else { folder(0)? };
                        let ago = step.picks[1] % self.times.len();
                        format!(
                            "POST /rewind/{}?to={}&commands-ago={ago}",
                            escaped(&folder),
                            self.times[self.times.len() - 1 - ago]
                        )
                    }
                    // An admin may delete anything for good.
                    _ if step.who == BOSS => return None,
                    _ => "POST /removed/empty".to_owned(),
                };
                (any.clone(), request, String::new())
            }
        };
        let answer = self.ask(step.who, &request, &body);
        if let Some(content) = tree[&any].filter(|_| answer.is_some() && step.kind == Kind::MoveOver) {
            self.exposure.note_write(&path, tree[&path], content);
        }
        if step.kind == Kind::Rewind {
            let removed = self.removed(&login, ".txt");
            for (path, now) in self.tree(&login) {
                let Some(restored) = now else { continue };
                // The rewind has undone the file at that path or, if there was none, the removal of a later version.
                let later = removed.iter().filter(|item| item["path"] == path && !tree.contains_key(&path));
                for undone in
                    later.filter_map(|item| item["size"].as_u64()).chain(tree.get(&path).copied().flatten())
                {
                    self.exposure.note_rewind(undone, restored);
                }
            }
        }
        self.last_path = path;
        // These two may have stopped after a part of their work.
        (answer.is_some() || self.commits.is_some() && matches!(step.kind, Kind::Restore | Kind::Rewind))
            .then_some(plain)
    }

    /// Sends a request as the user `who`, and returns the response unless it was refused.
    fn ask(&mut self, who: usize, request: &str, body: &str) -> Option<Value> {
        let ask = || self.logins[who].ask(self.peer(), request, body);
        let (status, answer) =
            self.commits.map_or_else(ask, |commits| self.peer().stopping_after(commits, ask));
        self.commands.push(format!("{}: {request} {body} -> {status} {}", PEOPLE[who], answer.trim()));
        self.exposure.answers[who].push_str(&answer);
        (status < 300).then(|| serde_json::from_str(&answer).unwrap_or_default())
    }

    /// Fails if a user can newly read content other than `plain`, which the step legitimately exposed.
    fn watch(&mut self, plain: &BTreeSet<Content>) -> Result<(), String> {
        for (who, login) in self.logins.clone().iter().enumerate() {
            let tree = self.tree(login);
            self.allowed[who].extend(tree.values().flatten().filter(|content| plain.contains(content)));
            let removed = self.removed(login, ".txt");
            self.check_names(who, &tree, &removed)?;
            let removed =
                removed.iter().filter(|item| item["kind"] == "file").filter_map(|item| item["size"].as_u64());
            let mut listed: Vec<Content> = tree.values().flatten().copied().chain(removed).collect();
            for (path, _) in
                tree.iter().filter(|(path, content)| content.is_some() && is_within(path, &self.last_path))
            {
                let versions = login.json(self.peer(), &format!("GET /versions/{}", escaped(path)), "");
                listed.extend(
                    versions
                        .as_array()
                        .expect("versions")
                        .iter()
                        .filter_map(|version| version["size"].as_u64()),
                );
            }
            if let Some(content) = listed.iter().find(|content| !self.allowed[who].contains(content)) {
                return Err(format!("{} can read the file of {content} bytes", PEOPLE[who]));
            }
        }
        for (path, content) in self.tree(&self.logins[GUEST]) {
            let is_new = content.is_some_and(|content| self.examined.insert((path.clone(), content)));
            if is_new && self.stat(&path)["keep"].as_i64() > Some(LONG) {
                self.protected.extend(content.map(|content| (content, path)));
            }
        }
        self.times.push(Timestamp::now());
        self.check_links()?;
        self.check_linked_cids()?;
        self.check_public_gateway()?;
        self.check_marks()
    }

    /// The token deletes every file. The admin then restores whatever would still be in Removed in a year,
    /// which must include everything in `protected`.
    fn check_retention(&self) -> Result<(), String> {
        let (peer, boss) = (self.peer(), &self.logins[BOSS]);
        for (path, _) in self.tree(&self.logins[LAPTOP]).iter().filter(|(_, content)| content.is_some()) {
            self.logins[LAPTOP].ask(peer, &format!("DELETE /files/{}", escaped(path)), "");
        }
        for top in self.tree(boss).iter().filter(|(path, content)| content.is_none() && !path.contains('/')) {
            boss.ask(peer, &format!("PATCH /files/{}", escaped(top.0)), r#"{"quota":null}"#);
        }
        for item in self.removed(boss, "") {
            let until = Timestamp::parse(item["until"].as_str().expect("a time")).expect("a time");
            if until.secs > self.times[0].secs + LONG {
                boss.ask(peer, &format!("POST /removed/{}", item["id"].as_str().expect("an id")), "");
            }
        }
        let live: BTreeSet<Content> = self.tree(boss).into_values().flatten().collect();
        let lost: Vec<_> = self.protected.iter().filter(|(content, _)| !live.contains(content)).collect();
        if lost.is_empty() {
            return Ok(());
        }
        Err(format!("these files, by size and first path, are lost before their time: {lost:?}"))
    }

    /// Every path with its content, access rights, quota and retention time.
    fn snapshot(&self) -> BTreeSet<String> {
        let line = |(path, content): (String, Option<Content>)| {
            let stat = self.stat(&path);
            format!(
                "{path}: {content:?}, keep {}, quota {}, access {}",
                stat["keep"], stat["quota"], stat["access"]
            )
        };
        self.tree(&Login::default()).into_iter().map(line).collect()
    }

    fn check_rewind(&mut self, to: Timestamp, then: &BTreeSet<String>) -> Result<(), String> {
        let answer = Login::default().json(self.peer(), &format!("POST /rewind/?to={to}"), "");
        self.commands.push(format!("on the board: rewind / to {to} -> {answer}"));
        let now = self.snapshot();
        if now != *then {
            return Err(format!("a rewind lacks {:#?}, and leaves {:#?}", then - &now, &now - then));
        }
        self.watch(&BTreeSet::new())
    }
}

/// Even seeds end with a rewind, so they delete nothing permanently. Odd seeds end by restoring the protected
/// files.
fn run(seed: u64, steps: &[Step]) -> Result<usize, Failure<Step>> {
    let mut home = Household::start(false);
    let rewinds = seed.is_multiple_of(2);
    let mut earlier = None;
    let mut succeeded = 0;
    let mut check = || {
        for (n, step) in steps.iter().enumerate().filter(|(_, step)| !rewinds || step.kind != Kind::Empty) {
            if rewinds && earlier.is_none() && n >= steps.len() * (seed as usize % 3) / 4 {
                home.commands.push("(the time of the last rewind)".to_owned());
                earlier = Some((Timestamp::now(), home.snapshot()));
            }
            if let Some(plain) = home.take(*step) {
                succeeded += 1;
                home.watch(&plain)?;
            }
        }
        match &earlier {
            Some((to, then)) => home.check_rewind(*to, then),
            None => home.check_retention(),
        }
    };
    check().map(|()| succeeded).map_err(|what| Failure {
        what,
        steps: steps.to_vec(),
        commands: home.commands,
    })
}

#[test]
#[ignore = "slow: CPU time"]
fn nobody_gets_round_a_right_or_a_retention_time() {
    try_seeds(12, draw, run);
}
