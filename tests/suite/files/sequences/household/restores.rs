//! The same search with a backup, and restores that stop after a random number of commits while rights change.

use super::{draw, escaped, try_seeds, Content, Failure, Household, Step, BOSS};
use crate::support::dice::Dice;
use crate::support::logins::Login;
use serde_json::json;
use std::collections::BTreeSet;

impl Household {
    fn contents(&self) -> BTreeSet<Content> {
        self.tree(&Login::default()).into_values().flatten().collect()
    }

    fn on_board(&mut self, request: &str, body: &str) {
        let (status, _) = Login::default().ask(self.peer(), request, body);
        self.commands.push(format!("on the board: {request} {body} -> {status}"));
    }

    fn delete_some(&mut self, dice: &mut Dice) {
        for (path, _) in self
            .tree(&Login::default())
            .into_iter()
            .filter(|(_, content)| content.is_some() && dice.one_in(2))
        {
            self.on_board(&format!("DELETE /files/{}", escaped(&path)), "");
        }
        self.on_board("POST /removed/empty", "");
    }

    /// What is in the folder at that moment may get new readers.
    fn change_rights(&mut self, dice: &mut Dice) -> Result<(), String> {
        let access = json!({ "access": { "users": { "ann": "write" }, "others": dice.pick(&["read", "read", "none"]) }, "quota": null });
        self.on_board(
            &format!("PATCH /files/{}", dice.pick(&["Taxes", "Duo", "ann", "Scratch"])),
            &access.to_string(),
        );
        self.watch(&self.contents())
    }

    fn check_pin_list(&self) -> Result<(), String> {
        let pins = self.logins[BOSS].ask(self.peer(), "GET /allocations", "").1;
        let shown = self
            .exposure
            .cids
            .iter()
            .find(|(content, cid)| !self.allowed[BOSS].contains(content) && pins.contains(*cid));
        shown.map_or(Ok(()), |(content, _)| {
            Err(format!("the admin's pins include the file of {content} bytes"))
        })
    }
}

fn run(seed: u64, steps: &[Step]) -> Result<usize, Failure<Step>> {
    let (mut home, mut dice) = (Household::start(true), Dice::new(&format!("restores {seed}")));
    let (backup, mut succeeded) = (home.cluster.local("backup", &[]), 0);
    let mut check = || {
        // A plain pin shows its content on purpose.
        for step in steps.iter().filter(|step| step.kind != super::Kind::Pin) {
            if let Some(plain) = home.take(*step) {
                succeeded += 1;
                home.watch(&plain)?;
            }
        }
        home.peer().does(&["backup", "--content", &backup]);
        let saved = home.contents();
        home.delete_some(&mut dice);
        for attempt in 0.. {
            let commits = 2 + dice.below(10) + 4 * attempt;
            let output = home.peer().stopping_after(commits, || home.peer().ctl(&["restore", &backup]));
            let said = String::from_utf8_lossy(&output.stderr);
            home.commands.push(format!("on the board: restore for {commits} commits -> {said}"));
            home.watch(&BTreeSet::new())?;
            home.check_pin_list()?;
            if !said.contains("PINFOLD_TEST_COMMITS") {
                break;
            }
            home.change_rights(&mut dice)?;
        }
        let missing = &saved - &home.contents();
        if missing.is_empty() {
            Ok(())
        } else {
            Err(format!("the restore lacks {missing:?}"))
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
fn a_restore_that_stops_halfway_shows_nothing() {
    try_seeds(4, draw, run);
}
