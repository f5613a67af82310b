//! Restores access and sharing settings: users, tokens, the certificate authority, IPNS keys, links, public
//! marks, and the cluster's address and alert settings.

use super::format::{PublicEntry, SavedSecrets, SavedSharing};
use super::{BackupService, FolderTotals};
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::path::TreePath;
use pinfold_base::runtime::boxed;
use pinfold_files::token_id;
use pinfold_peer::accounts::fingerprint;
use pinfold_state::public::{FollowedNames, NameKey, PublicChange};
use pinfold_state::roster::{Fingerprint, Rights, Roster, RosterChange};
use pinfold_state::tree::{is_common, EntryId, Lookup as _, NodePath, RestoreLookup as _, StoredCid};
use pinfold_state::{version, AddressChange, AlertSecret, ClusterName, Command, SharedAddress};
use serde::{Deserialize, Serialize};

/// The body of `POST /restore/accounts`.
#[derive(Default, Serialize, Deserialize)]
pub struct SavedAccounts {
    pub sharing: SavedSharing,
    pub secrets: SavedSecrets,
    /// The report is for an admin, who may not see every file, and so names none.
    #[serde(default)]
    pub hides_files: bool,
    /// The backup is of this cluster, which has therefore ended the links and marks that it lacks.
    #[serde(default)]
    pub is_own: bool,
}

#[derive(Default, Serialize, Deserialize)]
pub struct AccountsReport {
    /// Whether missing items were restored, or only reported.
    pub applied: bool,
    /// What the backup has and the cluster still lacks.
    pub missing: Vec<String>,
    /// Items that exist in the cluster but differ from the backup.
    pub notes: Vec<String>,
    /// Whether users or tokens were added.
    #[serde(skip)]
    pub has_added_logins: bool,
    #[serde(skip)]
    hides_files: bool,
}

impl AccountsReport {
    pub(super) fn file(&self, name: &str) -> String {
        if self.hides_files {
            "a file or folder".to_owned()
        } else {
            format!("{name:?}")
        }
    }

    pub(crate) fn note_ended(&mut self, what: &str) {
        self.notes.push(format!("{what} has ended here since, and stays ended"));
    }

    /// Like [`AccountsReport::check`], for a change whose error may name a file.
    pub(super) fn check_shared(&mut self, what: &str, done: Result<()>) -> Result<bool> {
        match done {
            Err(error) if self.hides_files && error.kind().is_deterministic() => self
                .check(what, Err(Error::conflict("it was refused; `pinfold restore` on a board says why"))),
            done => self.check(what, done),
        }
    }

    /// Returns whether a missing item should be restored. If not, reports it as missing.
    pub(crate) fn lacks(&mut self, what: &str) -> bool {
        if !self.applied {
            self.missing.push(what.to_owned());
        }
        self.applied
    }

    /// Whether a change went through. One that the state refuses does not stop the others.
    pub(crate) fn check(&mut self, what: &str, done: Result<()>) -> Result<bool> {
        match done {
            Ok(()) => Ok(true),
            Err(error) if error.kind().is_deterministic() => {
                self.missing.push(format!("{what}: {error}"));
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }
}

impl BackupService {
    /// Adds what the cluster lacks; without `apply`, only reports it.
    #[boxed]
    pub async fn restore_accounts(&self, saved: &SavedAccounts, apply: bool) -> Result<AccountsReport> {
        self.local.check_writable()?;
        self.local.catch_up().await?;
        let SavedAccounts { sharing, secrets, hides_files, is_own } = saved;
        let mut report =
            AccountsReport { applied: apply, hides_files: *hides_files, ..AccountsReport::default() };
        self.restore_links(&sharing.links, &secrets.addresses, *is_own, &mut report).await?;
        self.restore_marks(sharing, *is_own, &mut report).await?;
        self.restore_followed(&sharing.followed, &mut report).await?;
        self.restore_address(sharing, &mut report).await?;
        self.restore_alerts(secrets, &mut report).await?;
        for (name, key) in &secrets.keys {
            self.restore_key(name, key, secrets, &mut report).await?;
        }
        self.mirrors.restore(secrets, *is_own, &mut report).await?;
        // Last, because a restore that is repeated needs --accounts once there are users.
        self.restore_roster(secrets, *is_own, &mut report).await?;
        Ok(report)
    }

    async fn restore_marks(
        &self,
        sharing: &SavedSharing,
        is_own: bool,
        report: &mut AccountsReport,
    ) -> Result<()> {
        let publicity = self.local.publicity()?;
        for entry in &sharing.public {
            let what = format!("the public mark of {}", report.file(&entry.path));
            match self.restored_entry(entry)? {
                Some(id) if publicity.entries.contains(&id) => {}
                _ if is_own => report.note_ended(&what),
                _ if self.local.tree().was_shared_again(entry.id)? => report.notes.push(format!(
                    "{what} has ended here since, or was withheld by an earlier restore, and stays ended"
                )),
                // In a preview, the entry is not back yet.
                None if !report.lacks(&what) => {}
                None => report
                    .missing
                    .push(format!("{what}: that path is missing, or has different content here")),
                Some(_) if !report.lacks(&what) => {}
                Some(id) if self.is_restricted_since(entry, id)? => {
                    self.commit_linked(self.local.tree().noting_shared([entry.id])?).await?;
                    report.missing.push(format!(
                        "{what}: it is in a restricted folder here, so check it and mark it again"
                    ));
                }
                Some(id) => {
                    if FolderTotals::differing(entry.totals, self.local.tree(), id).await?.is_some() {
                        report.missing.push(format!(
                            "{what}: it has other files here than in the backup, so check them and mark it again"
                        ));
                    } else if report.check_shared(
                        &what,
                        self.network.change_publicity(PublicChange::MarkEntry(id, true)).await,
                    )? {
                        self.commit_linked(self.local.tree().noting_shared([entry.id])?).await?;
                    }
                }
            }
        }
        let Some(on) = sharing.everything.filter(|on| publicity.everything != Some(*on)) else {
            return Ok(());
        };
        if publicity.everything.is_some() {
            report
                .notes
                .push("this cluster keeps its own setting for whether all content is public".to_owned());
        } else if report.lacks("the decision whether all content is public") {
            self.network.change_publicity(PublicChange::Everything { on, unless_decided: true }).await?;
        }
        Ok(())
    }

    /// Whether an entry has been restricted, or moved into a restricted folder. That would have ended its mark.
    fn is_restricted_since(&self, saved: &PublicEntry, id: EntryId) -> Result<bool> {
        let present = self.local.tree().path_to(id)?.filter(|path| !is_common(path.access()));
        // A folder that was merged with another has that one's id.
        let has_moved =
            |path: NodePath| path.top().map(|top| top.id) != saved.top && path.path() != saved.path;
        Ok(present.is_some_and(|path| saved.was_common || has_moved(path)))
    }

    /// Finds the entry by id, or else by path and CID. Other content at that path must not become public.
    fn restored_entry(&self, entry: &PublicEntry) -> Result<Option<EntryId>> {
        let tree = self.local.tree();
        if tree.node(entry.id)?.is_some() {
            return Ok(Some(entry.id));
        }
        let found =
            tree.descend(tree.root()?, &TreePath::parse(&entry.path)?)?.map(|node_path| node_path.node);
        Ok(found
            .filter(|node| entry.cid.is_some() && node.cid().map(StoredCid) == entry.cid)
            .map(|node| node.id))
    }

    async fn restore_followed(&self, saved: &[(String, u64)], report: &mut AccountsReport) -> Result<()> {
        let known = FollowedNames::read(&*self.local.state)?;
        for (name, sequence) in saved.iter().cloned() {
            if known.highest(&name) < sequence
                && report.lacks(&format!("the sequence number of /ipns/{name}"))
            {
                self.network.change_publicity(PublicChange::Seen { name, sequence, reset: false }).await?;
            }
        }
        Ok(())
    }

    /// Restores the cluster's name and floating address, unless somebody has already chosen them here.
    async fn restore_address(&self, sharing: &SavedSharing, report: &mut AccountsReport) -> Result<()> {
        let state = &*self.local.state;
        let chosen = ClusterName::read(state)?.filter(|name| name.is_chosen).map(|name| name.label);
        let floating = SharedAddress::read(state)?.floating;
        let name = sharing.name.clone().filter(|name| chosen.as_ref() != Some(name)).map(|label| {
            // Dated now, so that the original cluster keeps the name if it is still running.
            let name = ClusterName { label, since: Timestamp::now().unix_nanos(), is_chosen: true };
            (format!("the name {}.local", name.label), chosen.is_some(), Command::Name(name))
        });
        let address = sharing.floating.filter(|address| floating != Some(*address)).map(|address| {
            let change = Command::Address(AddressChange::SetFloating(Some(address)));
            (format!("the floating address {address}"), floating.is_some(), change)
        });
        for (what, has_own, change) in name.into_iter().chain(address) {
            if has_own {
                report.notes.push(format!("{what} is not restored, because this cluster has its own"));
            } else if self.local.cluster_version() < change.needs() {
                report.missing.push(format!(
                    "{what}: install pinfold {} on all boards",
                    version::first_release(change.needs())
                ));
            } else if report.lacks(&what) {
                report.check(&what, self.local.consensus.propose(change).await.map(drop))?;
            }
        }
        Ok(())
    }

    async fn restore_alerts(&self, secrets: &SavedSecrets, report: &mut AccountsReport) -> Result<()> {
        const WHAT: &str = "the alert settings";
        let own = AlertSecret::read(&*self.local.state)?;
        let Some(saved) = secrets.alerts.filter(|saved| own != Some(*saved)) else { return Ok(()) };
        if own.is_some() {
            report.notes.push(format!("{WHAT} are not restored, because this cluster has its own"));
        } else if self.local.cluster_version() < version::ALERTS {
            report.missing.push(format!(
                "{WHAT}: install pinfold {} on all boards",
                version::first_release(version::ALERTS)
            ));
        } else if report.lacks(WHAT) {
            let command = Command::Alerts(AlertSecret(Some(saved)));
            report.check(WHAT, self.secrets.commit_secret(secrets.secret(&saved)?, command).await)?;
        }
        Ok(())
    }

    async fn restore_key(
        &self,
        name: &str,
        key: &NameKey,
        secrets: &SavedSecrets,
        report: &mut AccountsReport,
    ) -> Result<()> {
        let what = format!("the IPNS key {name:?}");
        let keys = self.local.publicity()?.keys;
        let known = keys.iter().find(|(_, known)| known.id == key.id);
        let published =
            key.published.clone().filter(|_| known.is_none_or(|(_, known)| known.published.is_none()));
        if known.is_some() && published.is_none() || !report.lacks(&what) {
            return Ok(());
        }
        let name = match known {
            Some((name, _)) => name.clone(),
            None if keys.contains_key(name) => {
                report
                    .notes
                    .push(format!("{what} is now \"{name}-restored\", because the cluster has another one"));
                format!("{name}-restored")
            }
            None => name.to_owned(),
        };
        if known.is_none() {
            let add = PublicChange::AddKey { name: name.clone(), id: key.id.clone(), secret: key.secret };
            let added = self.secrets.commit_secret(secrets.secret(&key.secret)?, Command::Public(add)).await;
            if !report.check(&what, added)? {
                return Ok(());
            }
        }
        match published {
            Some(published) => self.network.change_publicity(PublicChange::Publish(name, published)).await,
            None => Ok(()),
        }
    }

    async fn restore_roster(
        &self,
        secrets: &SavedSecrets,
        is_own: bool,
        report: &mut AccountsReport,
    ) -> Result<()> {
        let here = self.local.accounts().roster()?;
        let mut new = Roster { sign_outs: secrets.roster.sign_outs.clone(), ..Roster::default() };
        new.rights = Rights {
            inviters: Default::default(),
            link_passwords: Default::default(),
            ..secrets.roster.rights.clone()
        };
        for (link, password) in &secrets.roster.rights.link_passwords {
            let is_lacking =
                self.local.tree().node(*link)?.is_some() && !here.rights.link_passwords.contains_key(link);
            if is_lacking && report.lacks(&format!("the password of the link {link:016x}")) {
                new.rights.link_passwords.insert(*link, *password);
            }
        }
        for (key, user) in &secrets.roster.users {
            let what = format!("the user {:?}", user.name);
            match here.users.get(key) {
                None if report.lacks(&what) => _ = new.users.insert(key.clone(), user.clone()),
                Some(known)
                    if (known.password, here.role(key)) != (user.password, secrets.roster.role(key)) =>
                {
                    report.notes.push(format!("{what} keeps the password and role of this cluster"));
                }
                _ => {}
            }
        }
        for (key, token) in &secrets.roster.tokens {
            let what = format!("the token {:?}", token.name);
            let owner =
                token.user.as_ref().map(|(user, _)| user).filter(|user| here.users.contains_key(*user));
            let created = |roster: &Roster| Some(roster.users.get(owner?)?.created);
            let is_limited =
                |roster: &Roster| owner.is_some_and(|user| roster.rights.roles.contains_key(user));
            match here.tokens.get(key) {
                None if is_own && created(&here) != created(&secrets.roster) => {
                    report.notes.push(format!(
                        "{what} is not restored, because its user's name now belongs to a new user"
                    ));
                }
                None if is_limited(&secrets.roster) && !is_limited(&here) => {
                    report
                        .notes
                        .push(format!("{what} is not restored, because its user has more rights here"));
                }
                None if self.local.tree().was_shared_again(token_id(token))? => {
                    report.notes.push(format!(
                        "{what} is not restored, because another folder has taken the place of its own"
                    ));
                }
                None if report.lacks(&what) => _ = new.tokens.insert(key.clone(), token.clone()),
                Some(known) if known.secret != token.secret => {
                    report.notes.push(format!(
                        "{what} is not restored, because this cluster has another one with that name"
                    ));
                }
                _ => {}
            }
        }
        let authority = secrets.roster.authority.filter(|old| here.authority != Some(*old));
        new.authority = authority.filter(|_| report.lacks("the certificate authority"));
        let needed = new.secrets().map(|wanted| secrets.secret(&wanted)).collect::<Result<Vec<_>>>()?;
        if needed.is_empty() {
            return Ok(());
        }
        let has_logins = !new.users.is_empty() || !new.tokens.is_empty();
        let merged = self.secrets.commit_secrets(needed, Command::Roster(RosterChange::merge(new))).await;
        if report.check("users, tokens and the certificate authority", merged)? {
            report.has_added_logins = has_logins;
            log::info!(target: "accounts", "accounts were restored from a backup");
        }
        Ok(())
    }
}

impl SavedSecrets {
    pub(crate) fn secret(&self, wanted: &Fingerprint) -> Result<String> {
        let found = self.vault.iter().find(|secret| fingerprint(secret) == *wanted);
        found
            .cloned()
            .ok_or_else(|| Error::invalid("the secrets of the backup are incomplete: restore another one"))
    }
}
