//! The steps of a sequence, and the commands that they run. There are few names, and steps tend to reuse the
//! same content, so that claims overlap. Other contents are rare, so that no second claim hides a loss.

use super::driver::Driver;
use super::promises::{Effect, Entry};
use crate::support::dice::Dice;
use serde_json::json;

pub const HOUR: i64 = 3_600;
pub const DAY: i64 = 24 * HOUR;
const FILES: [&str; 3] = ["a", "b", "c"];
const FOLDERS: [&str; 2] = ["x", "y"];
/// Contents below this number are common.
const COMMON: usize = 4;
const CONTENTS: usize = 60;
/// The paths and contents of the folders that steps add.
const LAYOUTS: [&[(&str, usize)]; 3] =
    [&[("a", 0), ("b", 1)], &[("a", 0), ("b", 2), ("y/c", 3)], &[("y/c", 3), ("y/a", 1)]];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    AddFile,
    AddFolder,
    Merge,
    Replace,
    Write,
    WriteSame,
    Move,
    Copy,
    Remove,
    /// Removes an entry, and then deletes it permanently.
    Delete,
    Undo,
    Empty,
    Pin,
    PinWithExpiry,
    KuboPin,
    Unpin,
    Request,
    EndRequest,
    FilesCp,
    Share,
    Unshare,
    Copies,
    Keep,
    Backup,
    Restore,
    /// Lets the leader finish its work, and sometimes lets days pass.
    Wait,
    Collect,
}

/// Each action with its weight.
const ACTIONS: [(Action, usize); 27] = {
    use Action::*;
    [
        (AddFile, 2),
        (AddFolder, 2),
        (Merge, 1),
        (Replace, 1),
        (Write, 2),
        (WriteSame, 2),
        (Move, 2),
        (Copy, 2),
        (Remove, 2),
        (Delete, 5),
        (Undo, 2),
        (Empty, 1),
        (Pin, 4),
        (PinWithExpiry, 1),
        (KuboPin, 1),
        (Unpin, 3),
        (Request, 4),
        (EndRequest, 1),
        (FilesCp, 2),
        (Share, 1),
        (Unshare, 1),
        (Copies, 1),
        (Keep, 1),
        (Backup, 2),
        (Restore, 2),
        (Wait, 4),
        (Collect, 3),
    ]
};

/// An action, with numbers that choose among whatever exists when it runs. This makes any subsequence
/// runnable.
#[derive(Clone, Copy, Debug)]
pub struct Step {
    pub action: Action,
    pub choices: [usize; 3],
}

/// Draws a sequence. Each omits most actions, so that the remaining ones interact more often. Half of the
/// sequences make a backup early and restore it late.
pub fn draw(dice: &mut Dice, count: usize, always_restores: bool) -> Vec<Step> {
    let allowed = ACTIONS.into_iter().filter(|(_, weight)| dice.below(6) < *weight);
    let mut urn: Vec<Action> = allowed.flat_map(|(action, weight)| vec![action; weight]).collect();
    urn.push(Action::Collect);
    let mut actions: Vec<Action> = (0..count).map(|_| *dice.pick(&urn)).collect();
    actions[..2].copy_from_slice(&[Action::AddFolder, *dice.pick(&[Action::Write, Action::AddFile])]);
    if dice.one_in(2) || always_restores {
        actions[2 + dice.below(count / 4)] = Action::Backup;
        actions[count - 1 - dice.below(count / 4)] = Action::Restore;
    }
    if always_restores {
        // Later backups drop the first one, and free its blocks.
        actions.insert(count / 2, Action::Backup);
        actions.insert(count * 3 / 4, Action::Backup);
    }
    actions.into_iter().map(|action| Step { action, choices: [(); 3].map(|()| dice.below(5_040)) }).collect()
}

/// The contents differ in length. The last common one has two blocks.
fn content(number: usize) -> String {
    let length = if number == COMMON - 1 { 270_000 } else { 100 + number };
    (number % 10).to_string().repeat(length)
}

fn any_content(choice: usize) -> usize {
    choice / 2 % if choice.is_multiple_of(2) { COMMON } else { CONTENTS }
}

pub fn content_of_size(size: u64) -> Option<String> {
    (0..CONTENTS).map(content).find(|content| content.len() as u64 == size)
}

pub fn pick<T: Clone>(from: &[T], choice: usize) -> Option<T> {
    from.get(choice % from.len().max(1)).cloned()
}

impl Driver {
    /// An entry of the tree, often one with the content that the last step was about.
    fn live(&mut self, choice: usize, wanted: impl Fn(&Entry) -> bool) -> Option<Entry> {
        let found: Vec<&Entry> =
            self.promises.entries().filter(|entry| !entry.is_removed && wanted(entry)).collect();
        let same = found
            .iter()
            .find(|entry| choice.is_multiple_of(2) && entry.cid.is_some() && entry.cid == self.focus);
        let entry = same.copied().or(pick(&found, choice / 2))?.clone();
        self.focus = entry.cid.clone().or(self.focus.take());
        Some(entry)
    }

    /// A readable CID, often the one that the last step was about.
    fn cid(&mut self, choice: usize) -> Option<String> {
        let readable = self.promises.readable_cids();
        let same = self.focus.take().filter(|cid| !choice.is_multiple_of(4) && readable.contains(cid));
        self.focus = same.or(pick(&readable, choice / 4));
        self.focus.clone()
    }

    /// The path of a folder with a trailing slash, or an empty string for the root.
    fn folder(&self, choice: usize) -> String {
        let folders: Vec<_> =
            self.promises.entries().filter(|entry| !entry.is_removed && entry.is_folder).cloned().collect();
        let folder = pick(&folders, choice / 2).filter(|_| choice.is_multiple_of(2));
        folder.map(|folder| folder.path + "/").unwrap_or_default()
    }

    fn local_folder(&self, name: usize, choice: usize) -> String {
        let layout = choice % LAYOUTS.len();
        let shift = [0, COMMON, 2 * COMMON, 3 * COMMON][choice / LAYOUTS.len() % 4] * (layout + 1);
        let contents: Vec<_> =
            LAYOUTS[layout].iter().map(|(path, number)| (*path, content(number + shift))).collect();
        let files: Vec<_> = contents.iter().map(|(path, content)| (*path, content.as_str())).collect();
        let folder = format!("layout-{layout}-{shift}/{}", FOLDERS[name % FOLDERS.len()]);
        self.cluster.local(&folder, &files);
        folder
    }

    fn local_file(&self, name: usize, choice: usize) -> String {
        let (folder, name) = (format!("content-{}", any_content(choice)), FILES[name % FILES.len()]);
        self.cluster.local(&folder, &[(name, &content(any_content(choice)))]);
        format!("{folder}/{name}")
    }

    fn write(&mut self, path: &str, content: &str) -> Option<Effect> {
        self.request(&format!("PUT /dav/{path}"), content)?;
        Some(Effect::Saves(path.to_owned()))
    }

    /// Runs the commands of a step. Returns `None` if there was nothing to act on, or if they were refused.
    pub fn perform(&mut self, Step { action, choices: [one, two, three] }: Step) -> Option<Effect> {
        match action {
            Action::AddFile | Action::AddFolder => {
                let local = match action {
                    Action::AddFile => self.local_file(one, two),
                    _ => self.local_folder(one, two),
                };
                let into = format!("/{}", self.folder(three).replace("%20", " "));
                self.command(&["add", "-Q", &local, "--into", &into]).map(|_| Effect::Adds)
            }
            Action::Merge | Action::Replace => {
                let local = match action == Action::Merge || three.is_multiple_of(2) {
                    true => self.local_folder(one, two),
                    false => self.local_file(one, two),
                };
                let name = local.rsplit('/').next()?;
                let flags = match action {
                    Action::Merge if three.is_multiple_of(2) => &["--merge"][..],
                    Action::Merge => &["--merge", "--replace", name],
                    _ => &["--replace", name],
                };
                self.command(&[&["add", "-Q", &local], flags].concat()).map(|_| Effect::Rearranges)
            }
            Action::Write => {
                let path = self.folder(three) + FILES[one % FILES.len()];
                self.write(&path, &content(any_content(two)))
            }
            Action::WriteSame => {
                let file = self.live(one, |entry| !entry.is_folder)?;
                self.write(&file.path, &content_of_size(file.size)?)
            }
            Action::Move | Action::Copy => {
                let from = self.live(one, |_| true)?;
                let name = pick(if from.is_folder { &FOLDERS[..] } else { &FILES[..] }, two)?;
                let to = self.folder(three) + name;
                let verb = if action == Action::Move { "move" } else { "copy" };
                self.request(
                    &format!("POST /files/{to}?taken=replace"),
                    &json!({ verb: from.path }).to_string(),
                )?;
                Some(if action == Action::Move { Effect::Rearranges } else { Effect::Saves(to) })
            }
            Action::Remove | Action::Delete => {
                let entry = self.live(one, |entry| !entry.is_folder || two.is_multiple_of(3))?;
                self.request(&format!("DELETE /files/{}", entry.path), "")?;
                if action == Action::Remove {
                    return Some(Effect::Rearranges);
                }
                self.request(&format!("DELETE /removed/{:016x}", entry.id), "");
                Some(Effect::Deletes(entry.id))
            }
            Action::Undo => {
                let item = pick(&self.removed(), one)?;
                self.request(&format!("POST /removed/{}", item["id"].as_str()?), "").map(|_| Effect::Adds)
            }
            Action::Empty => self.request("POST /removed/empty", "").map(|_| Effect::Empties),
            Action::Pin => {
                let cid = self.cid(one)?;
                self.request(&format!("POST /pins/{cid}?replication=1"), "").map(|_| Effect::Pins(cid))
            }
            Action::PinWithExpiry => {
                let cid = self.cid(one)?;
                self.request(&format!("POST /pins/{cid}?expire-in=1h"), "").map(|_| Effect::Expires(cid))
            }
            Action::KuboPin => {
                let cid = self.cid(one)?;
                self.request(&format!("POST /api/v0/pin/add?arg={cid}"), "").map(|_| Effect::PinsPlainly(cid))
            }
            Action::Unpin => self.unpin(&self.promises.known_cid(one)?),
            Action::Request => {
                let cid = self.cid(one)?;
                let made = self.request(
                    "POST /service/pins",
                    &json!({ "cid": cid, "name": format!("r{}", two % 2) }).to_string(),
                )?;
                Some(Effect::Requests { id: made["requestid"].as_str()?.to_owned(), cid })
            }
            Action::EndRequest => {
                let listed = self.listed_requests();
                let id = pick(&listed, one)?;
                self.request(&format!("DELETE /service/pins/{id}"), "").map(|_| Effect::EndsRequest(id))
            }
            Action::FilesCp => {
                let cid = self.cid(one)?;
                let to = self.folder(three) + ["m", "n"][two % 2];
                self.request(&format!("POST /api/v0/files/cp?arg=/ipfs/{cid}&arg=/{to}"), "")?;
                Some(Effect::Saves(to))
            }
            Action::Share => {
                let file = self.live(one, |entry| !entry.is_folder)?;
                let (query, inside) =
                    match self.live(two, |folder| file.path.starts_with(&format!("{}/", folder.path))) {
                        Some(folder) if three.is_multiple_of(2) => {
                            let inside = file.path[folder.path.len() + 1..].to_owned();
                            match folder.cid.filter(|_| three.is_multiple_of(4)) {
                                Some(cid) => (format!("path=/ipfs/{cid}"), inside),
                                None => (format!("file={}", folder.path), inside),
                            }
                        }
                        _ => (format!("file={}", file.path), String::new()),
                    };
                let link = self.request(&format!("POST /links?{query}"), "")?;
                let address = format!("{}/{inside}", link["path"].as_str()?.trim_end_matches('/'));
                let address = address.trim_end_matches('/').to_owned();
                Some(Effect::Shares { id: link["id"].as_str()?.to_owned(), address, size: file.size })
            }
            Action::Unshare => {
                let id = pick(&self.promises.link_ids(), one)?;
                self.request(&format!("DELETE /links/{id}"), "").map(|_| Effect::Unshares(id))
            }
            Action::Copies => {
                let entry = self.live(one, |_| true)?;
                let copies = [1, -1][two % 2];
                self.request(
                    &format!("PATCH /files/{}", entry.path),
                    &json!({ "copies": copies }).to_string(),
                )?;
                Some(Effect::Adds)
            }
            Action::Keep => {
                let keep = json!({ "keep": ([DAY, 60 * DAY][two % 2]) });
                self.request(&format!("PATCH /files/{}", self.folder(one)), &keep.to_string())
                    .map(|_| Effect::Adds)
            }
            Action::Backup | Action::Restore => unreachable!("these are judged as they are taken"),
            Action::Wait => {
                self.pass([0, 0, 0, 2 * HOUR, 3 * DAY, 31 * DAY][one % 6]);
                Some(Effect::Adds)
            }
            Action::Collect => self.request("POST /ipfs/gc", "").map(|_| Effect::Adds),
        }
    }

    pub fn unpin(&mut self, cid: &str) -> Option<Effect> {
        self.request(&format!("DELETE /pins/{cid}"), "").map(|_| Effect::Unpins(cid.to_owned()))
    }
}
