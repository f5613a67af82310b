//! Adding, changing and removing users and named tokens, ending sessions, and creating the certificate authority.

use super::authority::Authority;
use super::secrets::SecretService;
use super::tokens;
use crate::files::FileService;
use crate::local::LocalPeer;
use async_trait::async_trait;
use pinfold_base::advice::elsewhere;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::login::{self, fold};
use pinfold_base::password::{Hashed, Password};
use pinfold_base::runtime;
use pinfold_base::types::{TokenInfo, UserInfo};
use pinfold_base::worker::{Round, Worker};
use pinfold_state::roster::{Roster, RosterChange, Token, User};
use pinfold_state::tree::Viewer;
use pinfold_state::Command;
use smol::Task;
use std::sync::Arc;
use std::time::Duration;

/// The longest life of a token that expires.
const MAX_LIFE: Duration = Duration::from_secs(10 * 366 * 24 * 3_600);
/// The pause after a token's use could not be replicated.
const RETRY: Duration = Duration::from_secs(30);

/// One at a time: each keeps a core busy, and any user can ask for it.
async fn hash(password: String) -> Result<String> {
    static TURN: smol::lock::Mutex<()> = smol::lock::Mutex::new(());
    let turn = TURN.lock().await;
    runtime::unblock(move || {
        let _turn = turn;
        Ok(Hashed::new(&password)?.to_text())
    })
    .await
}

/// Changes users, tokens and the certificate authority.
pub struct AccountService {
    local: Arc<LocalPeer>,
    secrets: Arc<SecretService>,
    files: Arc<FileService>,
}

impl AccountService {
    pub(crate) fn new(
        local: &Arc<LocalPeer>,
        secrets: &Arc<SecretService>,
        files: &Arc<FileService>,
    ) -> Arc<Self> {
        Arc::new(AccountService { local: local.clone(), secrets: secrets.clone(), files: files.clone() })
    }

    /// Starts its workers.
    pub(crate) fn start(self: &Arc<Self>) -> Vec<Task<()>> {
        let workers = &self.local.workers;
        vec![workers.start(UsageReporter(self.local.clone()))]
    }

    pub fn users(&self) -> Result<Vec<UserInfo>> {
        let shown = |user: &User| UserInfo {
            name: user.name.clone(),
            read_only: user.read_only,
            created: Timestamp::from_secs(user.created),
            password_missing: self.local.accounts().password(user).is_err(),
        };
        Ok(self.local.accounts().roster()?.users.values().map(shown).collect())
    }

    pub async fn add_user(&self, name: &str, password: &str, read_only: bool) -> Result<()> {
        self.add_hashed(login::name(name)?, hash(login::password(password)?).await?, read_only).await
    }

    async fn add_hashed(&self, name: String, hash: String, read_only: bool) -> Result<()> {
        self.local.check_writable()?;
        let key = fold(&name);
        let created = Timestamp::now().secs;
        let user = |password| User { name: name.clone(), read_only, password, generation: 0, created };
        self.secrets.add_secret(hash, |password| RosterChange::AddUser { key, user: user(password) }).await?;
        log::info!(target: "accounts", "user {name:?} was added");
        if let Err(error) = self.files.view(Viewer::Board).make_homes().await {
            log::debug!(target: "accounts", "the leader will create the private folder of {name:?}: {error}");
        }
        Ok(())
    }

    /// Takes over a user of service.json, whose tokens stay valid. `written` is the password as it stands there. Several boards
    /// may bring the same user.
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
            self.add_hashed(name.clone(), hash, read_only).await?;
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

    /// Ends the user's sessions and tokens.
    pub async fn change_user(
        &self,
        name: &str,
        password: Option<&str>,
        read_only: Option<bool>,
    ) -> Result<()> {
        self.local.check_writable()?;
        let change = |password| RosterChange::ChangeUser { key: fold(name), password, read_only };
        match password {
            Some(password) => {
                self.secrets
                    .add_secret(hash(login::password(password)?).await?, |new| change(Some(new)))
                    .await?
            }
            None => self.secrets.change_roster(change(None)).await?,
        }
        log::info!(target: "accounts", "user {name:?} was changed");
        Ok(())
    }

    pub async fn remove_user(&self, name: &str) -> Result<()> {
        self.local.check_writable()?;
        self.secrets.change_roster(RosterChange::RemoveUser { key: fold(name) }).await?;
        log::info!(target: "accounts", "user {name:?} was removed");
        Ok(())
    }

    /// Ends one session, which would be valid until `expires`.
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

    pub async fn sign_out_everywhere(&self, name: &str) -> Result<()> {
        self.secrets.change_roster(RosterChange::SignOutEverywhere { key: fold(name) }).await
    }

    pub fn tokens(&self) -> Result<Vec<TokenInfo>> {
        let roster = self.local.accounts().roster()?;
        Ok(roster.tokens.values().map(|token| self.shown_token(token, &roster)).collect())
    }

    fn shown_token(&self, token: &Token, roster: &Roster) -> TokenInfo {
        TokenInfo {
            name: token.name.clone(),
            read_only: token.read_only,
            user: token.user.as_ref().and_then(|(key, _)| Some(roster.users.get(key)?.name.clone())),
            created: Timestamp::from_secs(token.created),
            expires: token.expires.map(Timestamp::from_secs),
            last_used: self.local.accounts().usage.last(token).map(Timestamp::from_secs),
            token: None,
        }
    }

    /// A token of a `user` ends with any change to that user, and may do no more than they may.
    pub async fn add_token(
        &self,
        name: &str,
        life: Option<Duration>,
        read_only: bool,
        user: Option<&User>,
    ) -> Result<TokenInfo> {
        self.local.check_writable()?;
        if life.is_some_and(|life| life.as_secs() == 0 || life > MAX_LIFE) {
            return Err(Error::invalid(
                "a token must be valid for between a second and ten years, or have no limit",
            ));
        }
        let name = login::name(name)?;
        let word = tokens::generate()?;
        let now = Timestamp::now();
        let hash = tokens::hash(&word);
        let token = Token {
            name,
            read_only: read_only || user.is_some_and(|user| user.read_only),
            secret: super::fingerprint(&hash),
            user: user.map(|user| (fold(&user.name), user.generation)),
            created: now.secs,
            expires: life.map(|life| now.plus(life).secs),
            last_used: None,
        };
        let shown = self.shown_token(&token, &*self.local.accounts().roster()?);
        self.secrets.add_secret(hash, |_| RosterChange::AddToken { key: fold(&token.name), token }).await?;
        log::info!(target: "accounts", "token {:?} was added", shown.name);
        Ok(TokenInfo { token: Some(word), ..shown })
    }

    pub async fn remove_token(&self, name: &str) -> Result<()> {
        self.local.check_writable()?;
        self.secrets.change_roster(RosterChange::RemoveToken { key: fold(name) }).await?;
        log::info!(target: "accounts", "token {name:?} was removed");
        Ok(())
    }

    /// The certificate authority; the first board that needs one creates it.
    pub async fn authority(&self) -> Result<Authority> {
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

    /// Replaces the certificate authority, if there is one.
    pub(crate) async fn replace_authority(&self) -> Result<()> {
        if self.local.accounts().roster()?.authority.is_some() {
            self.create_authority(true).await?;
            let advice = elsewhere("remove the old one from your devices; `pinfold open` shows the new one");
            log::warn!(target: "accounts", "the certificate authority was replaced: {advice}");
        }
        Ok(())
    }

    async fn create_authority(&self, replace: bool) -> Result<()> {
        self.secrets
            .add_secret(Authority::generate()?.to_secret()?, |secret| RosterChange::SetAuthority {
                secret,
                replace,
            })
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
            runtime::sleep(RETRY).await;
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
