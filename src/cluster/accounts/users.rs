//! Adding, changing and removing users, ending sessions, and creating the certificate authority.

use super::secrets::SecretService;
use super::shared_certificate::CertificateRenewal;
use crate::{AuditLog, Principal};
use pinfold_peer::accounts::authority::CertificateAuthority;

use async_trait::async_trait;
use pinfold_base::advice::elsewhere;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_base::input::login::{self, fold};
use pinfold_base::input::path::Name;
use pinfold_base::password::{Password, PasswordHash};
use pinfold_base::runtime::{self, boxed};
use pinfold_base::types::{FolderAccess, Role, UserInfo};
use pinfold_base::worker::{Round, Worker};
use pinfold_files::{FileService, OnConflict, WriteTarget};
use pinfold_peer::local::LocalPeer;
use pinfold_state::roster::{RosterChange, Token, User};
use pinfold_state::tree::{EntryId, EntrySetting, Lookup as _, Viewer, ROOT};
use pinfold_state::Command;
use serde::Serialize;
use smol::Task;
use std::sync::Arc;
use std::time::Duration;

/// The pause after a token's use could not be replicated.
const RETRY_DELAY: Duration = Duration::from_secs(30);

/// Hashes one password at a time: each hash occupies a core, and any user can trigger one.
async fn hash(password: String) -> Result<String> {
    static HASH_LOCK: smol::lock::Mutex<()> = smol::lock::Mutex::new(());
    let guard = HASH_LOCK.lock().await;
    runtime::unblock(move || {
        let _guard = guard;
        Ok(PasswordHash::new(&password)?.to_text())
    })
    .await
}

/// What becomes of a removed user's private folder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FolderDisposal {
    /// It stays under another name, for the admins to hand over or remove. An empty one goes to Removed.
    Keep,
    Remove,
    GiveTo(String),
}

/// The private folders of a user who has just been added.
#[derive(Serialize)]
pub struct NewUserFolders {
    /// The user's own folder. A number is added to its name if the name was taken.
    pub folder: Option<String>,
    /// The folder of an earlier user with the same name.
    pub old_folder: Option<String>,
}

/// Changes users, tokens and the certificate authority.
pub struct AccountService {
    pub(super) local: Arc<LocalPeer>,
    pub(super) secrets: Arc<SecretService>,
    pub(super) files: Arc<FileService>,
}

impl AccountService {
    pub(crate) fn new(
        local: &Arc<LocalPeer>,
        secrets: &Arc<SecretService>,
        files: &Arc<FileService>,
    ) -> Arc<Self> {
        Arc::new(AccountService { local: local.clone(), secrets: secrets.clone(), files: files.clone() })
    }

    pub(crate) fn start(self: &Arc<Self>) -> Vec<Task<()>> {
        let workers = &self.local.workers;
        vec![
            workers.start(UsageReporter(self.local.clone())),
            workers.start(CertificateRenewal(self.clone())),
        ]
    }

    pub(super) async fn audit(&self, by: &Principal, action: &str) {
        AuditLog::of(&self.local).record(by, action).await;
    }

    #[boxed]
    pub async fn users(self: &Arc<Self>) -> Result<Vec<UserInfo>> {
        let (roster, files) = (self.local.accounts().roster()?, self.files.view(Principal::board()));
        let service = self.clone();
        runtime::unblock(move || {
            let links = files.links_by_user()?;
            let shown = |(key, user): (&String, &User)| {
                let (used, quota) = files.usage(key)?;
                Ok(UserInfo {
                    name: user.name.clone(),
                    read_only: user.read_only,
                    role: roster.role(key).unwrap_or_default(),
                    created: Timestamp::from_secs(user.created),
                    password_missing: service.local.accounts().password(user).is_err(),
                    used,
                    quota,
                    links: links.get(key).copied().unwrap_or(0),
                })
            };
            roster.users.iter().map(shown).collect()
        })
        .await
    }

    #[boxed]
    pub async fn add_user(
        &self,
        by: &Principal,
        name: &str,
        password: &str,
        role: Role,
    ) -> Result<NewUserFolders> {
        by.check_admin("add users")?;
        let name = login::name(name)?;
        let left = self.add_hashed(name.clone(), hash(login::password(password)?).await?, role).await?;
        self.audit(by, &format!("added the user {name:?} as {}", role.name())).await;
        Ok(left)
    }

    async fn add_hashed(&self, name: String, hash: String, role: Role) -> Result<NewUserFolders> {
        self.local.check_writable()?;
        let key = fold(&name);
        let (files, tree) = (self.files.view(Principal::board()), self.local.tree());
        let old_home = files.home(&key)?;
        let created = Timestamp::now().secs;
        let change = |password| {
            let user =
                User { name: name.clone(), read_only: !role.writes(), password, generation: 0, created };
            // Older boards know the other two roles.
            if role.is_limited() {
                RosterChange::AddAccount { key, user, role }
            } else {
                RosterChange::AddUser { key, user }
            }
        };
        self.secrets.add_secret(hash, change).await?;
        log::info!(target: "accounts", "user {name:?} was added");
        let old_home = old_home.filter(|_| tree.checks_claims() == Ok(true));
        if let Some(old) = &old_home {
            let settled = Box::pin(self.settle_home(old.id, FolderDisposal::Keep)).await;
            settled.context("the user was added, but the folder of an earlier one still has their name")?;
        }
        if let Err(error) = files.make_homes().await {
            log::debug!(target: "accounts", "the leader will create the private folder of {name:?}: {error}");
        }
        let left = old_home.map(|old| tree.path_to(old.id)).transpose()?.flatten();
        let old_folder = left.filter(|left| left.area() == ROOT).map(|left| left.path());
        Ok(NewUserFolders { folder: files.home(&fold(&name))?.map(|home| home.name.clone()), old_folder })
    }

    /// Imports a user from service.json, keeping their tokens valid. `written` is the password as it appears
    /// there. Several boards may import the same user.
    #[boxed]
    pub async fn import_user(&self, name: &str, written: &str, read_only: bool) -> Result<()> {
        let name = login::name(name)?;
        let given = Password::parse(written)?;
        let key = fold(&name);
        self.local.consensus().majority().await?;
        if !self.local.accounts().roster()?.users.contains_key(&key) {
            let hash = match &given {
                Password::Hashed(hashed) => hashed.to_text(),
                Password::Plain(plain) => hash(plain.clone()).await?,
            };
            self.add_hashed(name.clone(), hash, Role::of(read_only)).await?;
        }
        let user = self.local.accounts().roster()?.user(&key)?.clone();
        let is_same = match (self.local.accounts().password(&user)?, given.clone()) {
            (Password::Hashed(known), Password::Plain(plain)) => {
                runtime::unblock(move || known.verify(&plain)).await
            }
            (known, given) => known == given,
        };
        // Tokens from service.json belong to generation 0.
        if !is_same || user.read_only != read_only || user.generation > 0 {
            return Err(Error::conflict(format!("the cluster already has a different user {name:?}")));
        }
        if let Password::Plain(plain) = given {
            self.local.accounts().vault.set_token_key(&user.password, plain);
        }
        self.secrets.save_vault().await
    }

    /// Ends the user's sessions and tokens. Everyone may change their own password. Returns the names of the
    /// named tokens that have ended.
    #[boxed]
    pub async fn change_user(
        &self,
        by: &Principal,
        name: &str,
        password: Option<&str>,
        role: Option<Role>,
    ) -> Result<Vec<String>> {
        self.local.check_writable()?;
        let key = fold(name);
        if role.is_some() || !by.author.is_user(&key) {
            by.check_admin("change roles, or the passwords of others")?;
        }
        let keeps_admin =
            self.check_last_admin(by, &key, role.is_none_or(|role| role == Role::Admin)).await?;
        let before = self.local.accounts().roster()?;
        let change = |password| match role {
            Some(role) if role.is_limited() || self.local.has_roles() => {
                RosterChange::ChangeAccount { key, password, role, keeps_admin }
            }
            _ => RosterChange::ChangeUser { key, password, read_only: role.map(|role| !role.writes()) },
        };
        match password {
            Some(password) => {
                self.secrets
                    .add_secret(hash(login::password(password)?).await?, |new| change(Some(new)))
                    .await?;
                self.audit(by, &format!("changed the password of {name:?}")).await;
            }
            None => self.secrets.change_roster(change(None)).await?,
        }
        log::info!(target: "accounts", "user {name:?} was changed");
        if let Some(role) = role {
            self.audit(by, &format!("changed the role of {name:?} to {}", role.name())).await;
        }
        let after = self.local.accounts().roster()?;
        let is_theirs = |token: &Token| token.user.as_ref().is_some_and(|(user, _)| *user == fold(name));
        let ended =
            before.tokens.iter().filter(|(key, token)| is_theirs(token) && !after.tokens.contains_key(*key));
        Ok(ended.map(|(_, token)| token.name.clone()).collect())
    }

    /// Returns whether the state machine must refuse the change if it leaves no admin. Older boards cannot
    /// enforce that, so it is checked here too.
    async fn check_last_admin(&self, by: &Principal, key: &str, stays_admin: bool) -> Result<bool> {
        if stays_admin || by.viewer == Viewer::Board {
            return Ok(false);
        }
        self.local.consensus().majority().await?;
        self.local.accounts().roster()?.check_other_admin(key).map(|()| true)
    }

    #[boxed]
    pub async fn remove_user(&self, by: &Principal, name: &str, disposal: FolderDisposal) -> Result<()> {
        by.check_admin("remove users")?;
        self.local.check_writable()?;
        let key = fold(name);
        let keeps_admin = self.check_last_admin(by, &key, false).await?;
        let fate = match &disposal {
            FolderDisposal::Keep => String::new(),
            FolderDisposal::Remove => " and their folder".to_owned(),
            FolderDisposal::GiveTo(heir) => format!(", and gave their folder to {heir:?}"),
        };
        if disposal == FolderDisposal::Keep && !self.local.has_roles() {
            self.secrets.change_roster(RosterChange::RemoveUser { key }).await?;
        } else {
            self.local.consensus().majority().await?;
            if let FolderDisposal::GiveTo(heir) = &disposal {
                self.local.accounts().roster()?.user(&fold(heir))?;
                if fold(heir) == key {
                    return Err(Error::invalid(
                        "the folder cannot go to the user who is removed: name another one",
                    ));
                }
            }
            let home = self.files.view(Principal::board()).home(&key)?;
            self.secrets.change_roster(RosterChange::RemoveAccount { key, keeps_admin }).await?;
            if let Some(home) = home {
                let settled = Box::pin(self.settle_home(home.id, disposal)).await;
                settled.context("the user was removed, but their folder is still there for the admins")?;
            }
        }
        log::info!(target: "accounts", "user {name:?} was removed");
        self.audit(by, &format!("removed the user {name:?}{fate}")).await;
        Ok(())
    }

    /// Frees the name of a removed user's folder.
    async fn settle_home(&self, home: EntryId, disposal: FolderDisposal) -> Result<()> {
        let (files, tree) = (self.files.view(Principal::board()), self.local.tree());
        let Some(home) = tree.path_to(home)?.filter(|home| home.area() == ROOT) else { return Ok(()) };
        match disposal {
            FolderDisposal::Keep if !tree.is_empty(home.node.id)? => {}
            FolderDisposal::Keep | FolderDisposal::Remove => return files.trash(&home).await,
            FolderDisposal::GiveTo(heir) => {
                let access =
                    FolderAccess { owner: Some(heir), ..home.node.access().cloned().unwrap_or_default() };
                files.set(&home, vec![EntrySetting::Access(Some(access))]).await?;
            }
        }
        let name = Name::new(&format!("{} (removed)", home.node.name)).or_else(|_| Name::new("removed"))?;
        let target =
            WriteTarget { folder: ROOT, name: Some(name), taken: OnConflict::KeepBoth, merge: false };
        files.rename(home, &target).await.map(drop)
    }

    /// Ends one session, which would be valid until `expires`.
    #[boxed]
    pub async fn sign_out(&self, name: &str, session: u64, expires: i64) -> Result<()> {
        self.secrets
            .change_roster(RosterChange::SignOut {
                key: fold(name),
                session,
                expires,
                now: Timestamp::now().secs,
            })
            .await
    }

    #[boxed]
    pub async fn sign_out_everywhere(&self, name: &str) -> Result<()> {
        self.secrets.change_roster(RosterChange::SignOutEverywhere { key: fold(name) }).await
    }

    /// Sets the password of a link that was just created as password-protected.
    #[boxed]
    pub async fn set_link_password(&self, link: EntryId, password: &str) -> Result<()> {
        let hash = hash(login::password(password)?).await?;
        self.secrets.add_secret(hash, |password| RosterChange::SetLinkPassword { link, password }).await
    }

    /// The certificate authority; the first board that needs one creates it.
    #[boxed]
    pub async fn authority(&self) -> Result<CertificateAuthority> {
        if self.local.is_witness() {
            return Err(Error::forbidden(
                "a witness gets no certificate from the cluster: set ssl_cert_file instead",
            ));
        }
        if self.local.accounts().roster()?.authority.is_none() {
            self.create_authority(false).await?;
        }
        self.local
            .accounts()
            .authority()?
            .ok_or_else(|| Error::internal("the new certificate authority is not in the roster"))
    }

    /// Replaces the certificate authority by one with an intermediate.
    #[boxed]
    pub async fn renew_authority(&self, by: &Principal) -> Result<()> {
        by.check_admin("replace the certificate authority")?;
        self.local.consensus().check_version(pinfold_state::version::ROLES)?;
        self.replace_authority().await?;
        self.audit(by, "replaced the certificate authority").await;
        Ok(())
    }

    /// Replaces the certificate authority, if there is one.
    #[boxed]
    pub(crate) async fn replace_authority(&self) -> Result<()> {
        if self.local.accounts().roster()?.authority.is_some() {
            self.create_authority(true).await?;
            let advice = elsewhere("remove the old one from your devices; `pinfold open` shows the new one");
            log::warn!(target: "accounts", "the certificate authority was replaced: {advice}");
        }
        Ok(())
    }

    async fn create_authority(&self, replace: bool) -> Result<()> {
        let new = if self.local.has_roles() {
            CertificateAuthority::generate()
        } else {
            CertificateAuthority::without_intermediate()
        };
        self.secrets
            .add_secret(new?.to_secret()?, |secret| RosterChange::SetAuthority { secret, replace })
            .await
    }
}

/// Tells the other boards when tokens were used here.
struct UsageReporter(Arc<LocalPeer>);

#[async_trait]
impl Worker for UsageReporter {
    fn name(&self) -> String {
        "token-usage".into()
    }

    async fn wait(&mut self, last: Option<Round>) {
        if last.is_some_and(|last| last.failed) {
            runtime::sleep(RETRY_DELAY).await;
        } else {
            self.0.accounts().usage.news.wait().await;
        }
    }

    async fn work(&mut self) -> Result<()> {
        let accounts = self.0.accounts();
        let roster = accounts.roster()?;
        for (secret, at) in accounts.usage.unreplicated(&roster) {
            self.0.consensus.propose(Command::Roster(RosterChange::TokenUsed { secret, at })).await?;
        }
        Ok(())
    }
}
