//! `removed` and `rewind`: undoing removals and changes.

use super::commands;
use super::ctl::Ctl;
use super::files::{shown, tell_left_behind, tree_path};
use hyper::Method;
use pinfold_base::advice::here;
use pinfold_base::clock::Timestamp;
use pinfold_base::humanize;
use pinfold_base::input::path::TreePath;
use pinfold_base::input::value::{date, duration, ParsedDate};
use pinfold_base::types::{RemovedFile, RemovedPage, RewindReport, RewindStep, UnpinOutcome};
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::Query;
use serde_json::Value;
use std::io::Write as _;

const DEFAULT_LIMIT: usize = 50;

/// What an unpin has done to files, in lines for people.
pub(super) fn unpinned(outcome: &UnpinOutcome) -> String {
    let mut lines = String::new();
    for path in &outcome.files {
        let undo = here("`pinfold removed --restore` brings it back until the next garbage collection");
        lines += &format!("unpinned \"{}\"; {undo}\n", shown(path));
    }
    for path in &outcome.removed {
        let free = here("`pinfold removed --forget` and then `pinfold ipfs gc` free its space");
        lines += &format!("\"{}\" is in Removed, because an earlier release made it; {free}\n", shown(path));
    }
    for link in &outcome.links {
        let end = here(format!("`pinfold share rm {}` ends that", shown(link)));
        lines += &format!("the content stays, because the share link {} keeps it; {end}\n", shown(link));
    }
    if outcome.upper_pin {
        lines += "the content stays, because an upper cluster has pinned it; unpin it there\n";
    } else if outcome.still_kept && outcome.removed.is_empty() && !outcome.only_links {
        lines += &here("the content stays, because files need it; `pinfold rm` removes files\n");
    }
    lines
}

impl Ctl<'_> {
    pub(super) fn removed(&mut self, args: &commands::Removed) -> Outcome {
        match (&args.restore, &args.forget, args.empty) {
            (None, None, false) if args.inside.is_some() && args.search.is_some() => {
                Err(Failure::Usage("--in and --search cannot be combined".into()))
            }
            (None, None, false) => self.list_removed(args),
            _ if args.inside.is_some() => Err(Failure::Usage("--in only lists: name the file itself".into())),
            (Some(word), None, false) => {
                let answer =
                    self.client.call(&Method::POST, &self.removed_address(word)?)?.unwrap_or_default();
                tell_left_behind(&answer);
                if answer["shared"] == true {
                    writeln!(
                        std::io::stderr(),
                        "warning: its place is public, linked or offered, so strangers may get it"
                    )?;
                }
                self.print(
                    &answer,
                    &format!("restored {}\n", shown(answer["path"].as_str().unwrap_or_default())),
                )
            }
            (None, Some(word), false) => {
                self.client.call(&Method::DELETE, &self.removed_address(word)?).map(drop)
            }
            (None, None, true) if args.limit.is_some() => {
                Err(Failure::Usage("--empty deletes everything, so it takes no --limit".into()))
            }
            (None, None, true) if args.search.is_none() => {
                self.client.call(&Method::POST, "/removed/empty").map(drop)
            }
            _ => Err(Failure::Usage("--restore, --forget and --empty cannot be combined".into())),
        }
    }

    fn removed_page(&self, mut query: Query, limit: usize) -> Outcome<(RemovedPage, Value)> {
        query.add("limit", &limit.min(u32::MAX as usize).to_string());
        self.client.ask(&Method::GET, &query.on("/removed"))
    }

    /// Finds a removed entry by its id or its former path. Of several matches, takes the one removed last.
    fn removed_id(&self, word: &str) -> Outcome<String> {
        let wanted = tree_path(word)?;
        let is_it = |one: &RemovedFile| {
            TreePath::parse(&one.path).is_ok_and(|path| path.is_within(&wanted) && wanted.is_within(&path))
        };
        let mut query = Query::default();
        query.add("search", &wanted.to_string());
        let named = self.removed_page(query, usize::MAX)?.0.results.into_iter().find(is_it);
        let id = u64::from_str_radix(named.as_ref().map_or(word, |one| &one.id), 16).map_err(|_| {
            Failure::argument(
                format!("finding \"{}\"", shown(word)),
                "nothing was removed under this path; `removed` lists what was",
            )
        })?;
        Ok(format!("{id:016x}"))
    }

    fn removed_address(&self, word: &str) -> Outcome<String> {
        Ok(format!("/removed/{}", self.removed_id(word)?))
    }

    fn list_removed(&mut self, args: &commands::Removed) -> Outcome {
        let limit =
            Some(args.limit.unwrap_or(DEFAULT_LIMIT)).filter(|limit| *limit > 0).unwrap_or(usize::MAX);
        let mut query = Query::default();
        query.option("search", args.search.as_deref());
        query.option("in", args.inside.as_deref().map(|word| self.removed_id(word)).transpose()?);
        let (page, value) = self.removed_page(query, limit)?;
        let line = |one: &RemovedFile| {
            let (how, slash) = (
                if one.unpinned {
                    "unpinned"
                } else if one.moved {
                    "moved   "
                } else if one.replaced {
                    "replaced"
                } else {
                    "removed "
                },
                if one.kind == "directory" { "/" } else { "" },
            );
            // Scripts read the path up to the end of the line.
            let by = one
                .by
                .as_deref()
                .filter(|_| one.moved)
                .map(|by| format!("  (by {})", shown(by)))
                .unwrap_or_default();
            format!(
                "{}  {how} {}  {:>8}  {}{slash}{by}\n",
                shown(&one.id),
                one.removed.plain(),
                humanize::bytes(one.size),
                shown(&one.path)
            )
        };
        let total = format!(
            "{} of {} shown; {} in all\n",
            page.results.len(),
            page.count,
            humanize::bytes(page.size)
        );
        self.print(&value, &page.results.iter().map(line).chain([total]).collect::<String>())
    }

    pub(super) fn rewind(&mut self, args: &commands::Rewind) -> Outcome {
        let (path, when) = (tree_path(&args.words[0])?, &args.words[1]);
        let ago = |span: std::time::Duration| {
            Timestamp::from_secs(Timestamp::now().secs.saturating_sub_unsigned(span.as_secs()))
        };
        let to = date(when).map(ParsedDate::start).or_else(|| duration(when).ok().map(ago));
        let to = to.ok_or_else(|| {
            Failure::argument(
                "parsing the time",
                "write it like 2026-12-24, \"2026-12-24 18:30\" (UTC), or 3d for three days ago",
            )
        })?;
        let mut query = Query::default();
        query.add("to", &to.to_string());
        query.switch("dry-run", args.dry_run);
        let (RewindReport { restored, removed, steps, skipped, unlisted, shared }, value) =
            self.client.ask(&Method::POST, &query.on(&format!("/rewind{}", path.escaped())))?;
        let total = match args.dry_run {
            true => format!(
                "to go back to {} UTC: {restored} to restore, {removed} to move to Removed\n",
                to.plain()
            ),
            false => format!("back at {} UTC: {restored} restored, {removed} moved to Removed\n", to.plain()),
        };
        self.print(&value, &steps.iter().map(step_line).chain([total]).collect::<String>())?;
        self.out.flush()?;
        for one in &skipped {
            writeln!(std::io::stderr(), "cannot take back \"{}\": {}", shown(&one.path), shown(&one.reason))?;
        }
        if unlisted > 0 {
            writeln!(std::io::stderr(), "{unlisted} more are not listed")?;
        }
        if shared {
            writeln!(
                std::io::stderr(),
                "warning: this folder, or one in it, is public, linked or offered, so strangers may get what comes back"
            )?;
        }
        match skipped.is_empty() || args.dry_run {
            true => Ok(()),
            false => Err(Failure::Found),
        }
    }
}

fn step_line(step: &RewindStep) -> String {
    let from = step.from.as_deref().map(|from| format!("{} -> ", shown(from))).unwrap_or_default();
    format!("{:<7}  {from}{}\n", shown(&step.action), shown(&step.path))
}
