//! Restores users, tokens, keys, links and public marks, where that is allowed.

use super::{post_file, RestoreOptions, RestoreReport};
use crate::reading::SavedBackup;
use hyper::Method;
use pinfold_base::error::Error;
use pinfold_base::text::counted;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::{job, older_boards, Client};
use pinfold_cluster::backup::{AccountsReport, SavedAccounts, SavedSharing, FORMAT_WITHOUT_LIMITS};
use pinfold_files::TreeReport;
use pinfold_state::tree::EntryId;

const ROUTE: &str = "/restore/accounts";
const ON_A_BOARD: &str = "run `restore` on a board, as the owner of its folder or with sudo";
const HAS_USERS: &str =
    "the cluster has users, so add --accounts to restore them, or --no-accounts to do without; \
     some public marks may stay off even with --accounts";

/// What a restore may do about accounts.
#[derive(Clone, Copy)]
pub struct AccountPolicy {
    /// The flags and the cluster's users allow accounts to be restored.
    pub is_granted: bool,
    /// The command has the folder's socket, without which no secret is sent.
    is_on_board: bool,
    is_declined: bool,
    /// The backup is of this cluster, so the links and marks that it lacks were ended on purpose.
    pub is_own: bool,
}

impl AccountPolicy {
    /// Accounts come back only with the `whole` backup.
    pub fn find(client: &Client, options: &RestoreOptions, whole: bool) -> Outcome<AccountPolicy> {
        if options.accounts && !whole {
            return Err(Failure::argument(
                "parsing flags",
                "--only restores no accounts, so it cannot be combined with --accounts",
            ));
        }
        if options.accounts && options.no_accounts {
            return Err(Failure::argument(
                "parsing flags",
                "--accounts and --no-accounts contradict each other: use one",
            ));
        }
        let is_on_board = client.is_this_machine()
            && unless_refused(post(client, &SavedAccounts::default(), false))?.is_some();
        if options.accounts && !is_on_board {
            return Err(Error::forbidden(format!(
                "accounts are not restored over the network: {ON_A_BOARD}"
            ))
            .into());
        }
        let users = unless_refused(client.call(&Method::GET, "/users"))?.flatten();
        let has_no_users = users.is_some_and(|users| users.as_array().is_some_and(Vec::is_empty));
        let is_declined = options.no_accounts || !whole;
        Ok(AccountPolicy {
            is_granted: options.accounts || has_no_users && !is_declined,
            is_on_board,
            is_declined,
            is_own: false,
        })
    }

    pub fn restores_marks(self) -> bool {
        self.is_granted && !self.is_own
    }

    pub fn restores_links(self) -> bool {
        self.is_granted && self.is_on_board
    }

    /// Returns what would be restored, and reports what would not.
    pub fn preview(
        self,
        client: &Client,
        saved: &SavedBackup,
        report: &mut RestoreReport,
    ) -> Outcome<Vec<String>> {
        if !self.restores_links() {
            return self.restore(client, saved, 0, &[], report).map(|()| Vec::new());
        }
        let found = post(client, &accounts_of(saved, self.is_own, &[]), false)?;
        report.notes.extend(found.notes);
        Ok(found.missing)
    }

    /// Restores what the policy allows, and reports the rest. `unmarked` counts the pins that did not get
    /// their public marks. `folders` maps saved folder ids to current ones, where they differ.
    pub fn restore(
        self,
        client: &Client,
        saved: &SavedBackup,
        unmarked: u64,
        folders: &[(EntryId, EntryId)],
        report: &mut RestoreReport,
    ) -> Outcome {
        if self.is_declined {
            return Ok(());
        }
        if saved.manifest.as_ref().is_some_and(|manifest| manifest.snapshot.format > FORMAT_WITHOUT_LIMITS)
            && self.restores_links()
        {
            older_boards::require(client, older_boards::ROLES)?;
        }
        let accounts = accounts_of(saved, self.is_own, folders);
        let mut withheld = Vec::from_iter(
            (unmarked > 0).then(|| format!("the public marks of {}", counted(unmarked, "pin"))),
        );
        if self.is_own || self.is_granted {
            report.notes.extend(withheld.pop().map(|marks| {
                format!(
                    "{marks} have ended here since, or were withheld by an earlier restore, and stay ended"
                )
            }));
        }
        let has_any = accounts.sharing != SavedSharing::default()
            || !accounts.secrets.vault.is_empty()
            || !accounts.secrets.mirroring.is_empty();
        if has_any && !self.is_on_board {
            withheld.push("users, tokens, keys, links and public marks".to_owned());
        } else if has_any {
            if let Some(entries) = saved.entries.as_ref().filter(|_| self.restores_marks()) {
                let skipped = post_file::<TreeReport>(client, "/restore/links", entries)?.skipped;
                report
                    .missing
                    .extend((skipped > 0).then(|| format!("{skipped} files and folders of share links")));
            }
            let done = post(client, &accounts, self.is_granted)?;
            report.notes.extend(done.notes);
            report.accounts = done.applied;
            let missing = if done.applied { &mut report.missing } else { &mut withheld };
            missing.extend(done.missing);
        }
        if !withheld.is_empty() {
            let fix = if self.is_on_board { HAS_USERS } else { ON_A_BOARD };
            report.missing.push(format!("{}: {fix}", withheld.join(", ")));
        }
        Ok(())
    }
}

fn accounts_of(saved: &SavedBackup, is_own: bool, folders: &[(EntryId, EntryId)]) -> SavedAccounts {
    let mut secrets = saved.secrets.clone().unwrap_or_default();
    let scopes =
        secrets.roster.rights.grants.values_mut().filter_map(|grant| Some(&mut grant.scope.as_mut()?.folder));
    // A mirror does not follow: an update would remove the files that the other folder had.
    for folder in scopes.chain(secrets.mirroring.sources.iter_mut().map(|source| &mut source.folder)) {
        *folder = folders.iter().find(|(then, _)| then == folder).map_or(*folder, |(_, now)| *now);
    }
    let sharing =
        saved.manifest.as_ref().map(|manifest| manifest.snapshot.sharing.clone()).unwrap_or_default();
    // Offers come back only with their keys.
    SavedAccounts {
        sharing: SavedSharing { offered: Vec::new(), ..sharing },
        secrets,
        is_own,
        hides_files: job::reader().is_some(),
    }
}

fn unless_refused<T>(answer: Outcome<T>) -> Outcome<Option<T>> {
    match answer {
        Err(Failure::Api(refusal)) if refusal.code == 403 => Ok(None),
        answer => answer.map(Some),
    }
}

fn post(client: &Client, accounts: &SavedAccounts, apply: bool) -> Outcome<AccountsReport> {
    let body = serde_json::to_value(accounts).map_err(|error| Error::internal(error.to_string()))?;
    let answer = client.call_with(&Method::POST, &format!("{ROUTE}?apply={apply}"), &body)?;
    serde_json::from_value(answer.unwrap_or_default())
        .map_err(|e| Failure::Transport(format!("unexpected answer to POST {ROUTE}: {e}")))
}
