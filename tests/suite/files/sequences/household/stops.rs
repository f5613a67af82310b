//! The same search, with operations that stop after a random number of commits.

use super::{draw, escaped, is_within, try_seeds, Content, Failure, Household, Kind, Step, PEOPLE};
use crate::files::sequences::promises::entries_of;
use crate::support::dice::Dice;
use crate::support::logins::Login;
use pinfold_base::clock::Timestamp;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

/// What would be in reach of a link or a token for one of these folders is watched too.
const WATCHED: [&str; 4] = ["Family", "Scratch", "Backups", "Duo"];

impl Household {
    /// The path of every folder in the tree, by its id.
    fn folders(&self) -> BTreeMap<u64, String> {
        let export = self.peer().lines("/allocations?tree=true&consistency=strong");
        let live = entries_of(&export).into_iter().filter(|entry| entry.is_folder && !entry.is_removed);
        live.map(|folder| (folder.id, folder.origin)).collect()
    }

    /// Each reader with each content that they can read. Links and tokens follow a folder when it is renamed, so the
    /// watched ones are found by their ids in `first`.
    fn readable(&self, first: &BTreeMap<u64, String>) -> BTreeSet<(&'static str, Content)> {
        let mut readable = BTreeSet::new();
        for (name, login) in PEOPLE.into_iter().zip(&self.logins) {
            readable.extend(self.tree(login).into_values().flatten().map(|content| (name, content)));
        }
        let (now, tree) = (self.folders(), self.tree(&Login::default()));
        for (id, name) in first {
            let Some((watched, folder)) =
                WATCHED.into_iter().find(|watched| watched == name).zip(now.get(id))
            else {
                continue;
            };
            let inside = tree.iter().filter(|(path, _)| is_within(path, folder));
            readable.extend(inside.filter_map(|(_, content)| Some((watched, (*content)?))));
        }
        readable
    }

    /// Moves a folder away and writes into it, which is what a rewind finds hardest to undo.
    fn displace_folder(&mut self, dice: &mut Dice) {
        let folders = Vec::from_iter(
            self.tree(&Login::default())
                .into_iter()
                .filter(|(_, content)| content.is_none())
                .map(|(path, _)| path),
        );
        let (from, to) = (dice.pick(&folders), format!("{}/away{}", dice.pick(&folders), self.written));
        if self
            .ask(0, &format!("POST /files/{}", escaped(&to)), &json!({ "move": from }).to_string())
            .is_some()
        {
            self.write(&Login::default(), &format!("{to}/{}.txt", dice.pick(&["a", "later"])));
            if dice.one_in(3) {
                self.ask(0, &format!("DELETE /files/{}", escaped(&to)), "");
            }
        }
    }

    /// Stops a rewind again and again. Nobody may read more in between than before or after it.
    fn check_stopped_rewind(
        &mut self,
        to: Timestamp,
        first: &BTreeMap<u64, String>,
        dice: &mut Dice,
    ) -> Result<(), String> {
        let (before, mut between) = (self.readable(first), BTreeSet::new());
        for attempt in 0.. {
            // The copy that a move leaves in Removed takes many commits, and starts over each time.
            let commits = 1 + dice.below(2) + attempt / 20;
            let (status, answer) = self.peer().stopping_after(commits, || {
                Login::default().ask(self.peer(), &format!("POST /rewind/?to={to}"), "")
            });
            self.commands
                .push(format!("on the board: rewind / to {to} for {commits} commits -> {}", answer.trim()));
            if status == 200 {
                break;
            }
            assert!(answer.contains("PINFOLD_TEST_COMMITS"), "{answer}");
            between.extend(self.readable(first));
        }
        let leaked = &(&between - &before) - &self.readable(first);
        if leaked.is_empty() {
            Ok(())
        } else {
            Err(format!("half a rewind shows {leaked:?}"))
        }
    }
}

fn run(seed: u64, steps: &[Step]) -> Result<usize, Failure<Step>> {
    let (mut home, mut dice) = (Household::start(true), Dice::new(&format!("stops {seed}")));
    let (start, then, mut succeeded) = (Timestamp::now(), home.snapshot(), 0);
    let first = home.folders();
    let mut check = || {
        for step in steps.iter().filter(|step| step.kind != Kind::Empty) {
            let may_stop = matches!(step.kind, Kind::Move | Kind::Copy | Kind::Restore | Kind::Rewind);
            home.commits = (may_stop && dice.one_in(3)).then(|| 1 + dice.below(4));
            let plain = home.take(*step);
            succeeded += usize::from(plain.is_some());
            home.watch(&plain.unwrap_or_default())?;
        }
        home.commits = None;
        (0..8).for_each(|_| home.displace_folder(&mut dice));
        home.check_stopped_rewind(start, &first, &mut dice)?;
        let now = home.snapshot();
        if now == then {
            Ok(())
        } else {
            Err(format!("a rewind lacks {:#?}, and leaves {:#?}", &then - &now, &now - &then))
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
fn an_operation_that_stops_halfway_shows_nothing() {
    try_seeds(6, draw, run);
}
