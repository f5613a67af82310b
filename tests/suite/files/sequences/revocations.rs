//! A folder gets a random history, and is then restricted. Nothing that is undone afterwards may show any of its
//! files to those who have lost access. The household's search cannot see that, because nobody loses a right there.

use super::{try_seeds, Failure};
use crate::support::cluster::Cluster;
use crate::support::dice::Dice;
use crate::support::logins::{opened, Login};
use pinfold_base::clock::Timestamp;
use serde_json::Value;

const FILES: [&str; 4] = ["Vault/a.txt", "Vault/sub/b.txt", "Vault/sub/c.txt", "Vault/sub/deep/d.txt"];
const STEPS: usize = 24;

#[derive(Clone, Copy, Debug)]
enum Step {
    ReplaceFolder,
    Write(usize),
    RemoveFile(usize),
    RemoveSubfolder,
    Forget(usize),
    Restore(usize),
    RestoreFile(usize),
    Rewind(usize),
    Restrict,
    BackUp,
    RestoreBackup,
    RestoreFromBackup(usize),
}

fn draw(dice: &mut Dice) -> Vec<Step> {
    use Step::*;
    let mut steps = Vec::new();
    for number in 0..STEPS {
        let pick = dice.below(1_000);
        let changes = [ReplaceFolder, Write(pick), RemoveFile(pick), RemoveSubfolder, BackUp];
        let undoings = [
            Forget(pick),
            Restore(pick),
            RestoreFile(pick),
            Rewind(pick),
            RestoreBackup,
            RestoreFromBackup(pick),
        ];
        steps.push(match number {
            _ if number == STEPS / 2 => Restrict,
            _ if number < STEPS / 2 || dice.one_in(4) => *dice.pick(&changes),
            _ => *dice.pick(&undoings),
        });
    }
    steps
}

/// The request for a step; `None` if it needs none, or cannot be taken.
fn request(cluster: &Cluster, step: Step, times: &[Timestamp]) -> Option<String> {
    let board = &cluster.peers[0];
    let item = |search: &str, pick: usize| {
        let page = board.json("GET", &format!("/removed?search={search}"));
        let item = page["results"].as_array().and_then(|items| items.get(pick.checked_rem(items.len())?))?;
        Some(format!("/removed/{}?was={}", item["id"].as_str()?, item["path"].as_str()?.replace(' ', "%20")))
    };
    let (text, backup) = (times.len().to_string(), cluster.local("backup", &[]));
    match step {
        Step::ReplaceFolder => {
            let files = FILES.map(|path| (&path["Vault/".len()..], text.as_str()));
            board.does(&["add", "--replace=Vault", &cluster.local("Vault", &files)]);
        }
        Step::Write(pick) => drop(board.dav(&format!("PUT {}", FILES[pick % FILES.len()]), &[], &text)),
        Step::Restrict => board.runs("access Vault --write=ann"),
        Step::BackUp => drop(board.does(&["backup", "--content", &backup])),
        Step::RestoreBackup => drop(board.ctl(&["restore", &backup])),
        Step::RestoreFromBackup(pick) => {
            drop(board.ctl(&["restore", "--only", FILES[pick % FILES.len()], &backup]))
        }
        Step::RemoveFile(pick) => return Some(format!("DELETE /files/{}", FILES[pick % FILES.len()])),
        Step::RemoveSubfolder => return Some("DELETE /files/Vault/sub".to_owned()),
        Step::Forget(pick) => return Some(format!("DELETE {}", item("", pick)?)),
        Step::Restore(pick) => return Some(format!("POST {}", item("", pick)?)),
        Step::RestoreFile(pick) => return Some(format!("POST {}", item(".txt", pick)?)),
        Step::Rewind(pick) => return Some(format!("POST /rewind/?to={}", times[pick % times.len()])),
    }
    None
}

fn run(_: u64, steps: &[Step]) -> Result<usize, Failure<Step>> {
    let cluster = opened();
    let board = &cluster.peers[0];
    let [_, bob] = ["ann", "bob"].map(|name| board.add_user(name, &["--role=member"]));
    request(&cluster, Step::ReplaceFolder, &[]);
    let (mut times, mut commands, mut succeeded) = (Vec::new(), Vec::new(), 0);
    for (number, step) in steps.iter().enumerate() {
        times.push(Timestamp::now());
        let request = request(&cluster, *step, &times);
        let status = request.as_ref().map(|request| Login::default().ask(board, request, "").0);
        succeeded += usize::from(status < Some(300));
        commands.push(format!("{step:?}: {request:?} -> {status:?}"));
        // What came from a subfolder that is gone is restricted only while a folder has the name; see the manual.
        if !board.names("").contains(&"Vault".to_owned()) {
            break;
        }
        let seen = Value::from_iter(
            ["GET /files/", "GET /removed?search=.txt"].map(|list| bob.json(board, list, "")),
        );
        if steps[..=number].iter().any(|step| matches!(step, Step::Restrict))
            && seen.to_string().contains("Vault")
        {
            return Err(Failure { what: format!("bob sees {seen}"), steps: steps.to_vec(), commands });
        }
    }
    Ok(succeeded)
}

#[test]
#[ignore = "slow: CPU time"]
fn nothing_that_is_undone_shows_a_restricted_folder_again() {
    try_seeds(12, draw, run);
}
