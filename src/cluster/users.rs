//! Adding, changing and removing users and named tokens, ending sessions, and creating the certificate authority.

use super::Cluster;
use crate::accounts::authority::Authority;
use crate::accounts::tokens;
use pinfold_base::advice::elsewhere;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::login::{self, fold};
use pinfold_base::password::{Hashed, Password};
use pinfold_base::runtime;
use pinfold_base::types::{TokenInfo, UserInfo};
use pinfold_state::roster::{Roster, RosterChange, Token, User};
use pinfold_state::tree::Viewer;
use pinfold_state::Command;
use std::time::Duration;

/// The longest life of a token that expires.
const MAX_LIFE: Duration = Duration::from_secs(10 * 366 * 24 * 3_600);
/// The pause after a token's use could not be replicated.
const RETRY: Duration = Duration::from_secs(30);

/// Tells the other boards when tokens were used here.
pub(super) async fn replicate_usage(cluster: Cluster) {
    let accounts = cluster.accounts();
    loop {
        accounts.usage.news.wait().await;
        let Ok(roster) = accounts.roster() else { continue };
        for (secret, at) in accounts.usage.unreplicated(&roster) {
            if cluster
                .consensus()
                .propose(Command::Roster(RosterChange::TokenUsed { secret, at }))
                .await
                .is_err()
            {
                runtime::sleep(RETRY).await;
                accounts.usage.news.ring();
            }
        }
    }
}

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

impl Cluster {
    pub fn users(&self) -> Result<Vec<UserInfo>> {
        let shown = |user: &User| UserInfo {
            name: user.name.clone(),
            read_only: user.read_only,
            created: Timestamp::from_secs(user.created),
            password_missing: self.accounts().password(user).is_err(),
        };
        Ok(self.accounts().roster()?.users.values().map(shown).collect())
    }

    pub async fn add_user(&self, name: &str, password: &str, read_only: bool) -> Result<()> {
        self.add_hashed(login::name(name)?, hash(login::password(password)?).await?, read_only).await
    }

    async fn add_hashed(&self, name: String, hash: String, read_only: bool) -> Result<()> {
        self.check_writable()?;
        let (key, created) = (fold(&name), Timestamp::now().secs);
        let user = |password| User { name: name.clone(), read_only, password, generation: 0, created };
        self.add_secret(hash, |password| RosterChange::AddUser { key, user: user(password) }).await?;
        log::info!(target: "accounts", "user {name:?} was added");
        if let Err(error) = self.files(Viewer::Board).make_homes().await {
            log::debug!(target: "accounts", "the leader will create the private folder of {name:?}: {error}");
        }
        Ok(())
    }

    /// Takes over a user of service.json, whose tokens stay valid. `written` is the password as it stands there. Several boards
    /// may bring the same user.
    pub async fn import_user(&self, name: &str, written: &str, read_only: bool) -> Result<()> {
        let (name, given) = (login::name(name)?, Password::parse(written)?);
        let key = fold(&name);
        self.consensus().majority().await?;
        if !self.accounts().roster()?.users.contains_key(&key) {
            let hash = match &given {
                Password::Hashed(hashed) => hashed.to_text(),
                Password::Plain(plain) => hash(plain.clone()).await?,
            };
            self.add_hashed(name.clone(), hash, read_only).await?;
        }
        let user = self.accounts().roster()?.user(&key)?.clone();
        let is_same = match (self.accounts().password(&user)?, given.clone()) {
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
            self.accounts().vault.set_token_key(&user.password, plain);
        }
        self.save_vault().await
    }

    /// Ends the user's sessions and tokens.
    pub async fn change_user(
        &self,
        name: &str,
        password: Option<&str>,
        read_only: Option<bool>,
    ) -> Result<()> {
        self.check_writable()?;
        let change = |password| RosterChange::ChangeUser { key: fold(name), password, read_only };
        match password {
            Some(password) => {
                self.add_secret(hash(login::password(password)?).await?, |new| change(Some(new))).await?
            }
            None => self.change_roster(change(None)).await?,
        }
        log::info!(target: "accounts", "user {name:?} was changed");
        Ok(())
    }

    pub async fn remove_user(&self, name: &str) -> Result<()> {
        self.check_writable()?;
        self.change_roster(RosterChange::RemoveUser { key: fold(name) }).await?;
        log::info!(target: "accounts", "user {name:?} was removed");
        Ok(())
    }

    /// Ends one session, which would be valid until `expires`.
    pub async fn sign_out(&self, name: &str, session: u64, expires: i64) -> Result<()> {
        self.change_roster(RosterChange::SignOut {
            key: fold(name),
            session,
            expires,
            now: Timestamp::now().secs,
        })
        .await
    }

    pub async fn sign_out_everywhere(&self, name: &str) -> Result<()> {
        self.change_roster(RosterChange::SignOutEverywhere { key: fold(name) }).await
    }

    pub fn tokens(&self) -> Result<Vec<TokenInfo>> {
        let roster = self.accounts().roster()?;
        Ok(roster.tokens.values().map(|token| self.shown_token(token, &roster)).collect())
    }

    fn shown_token(&self, token: &Token, roster: &Roster) -> TokenInfo {
        TokenInfo {
            name: token.name.clone(),
            read_only: token.read_only,
            user: token.user.as_ref().and_then(|(key, _)| Some(roster.users.get(key)?.name.clone())),
            created: Timestamp::from_secs(token.created),
            expires: token.expires.map(Timestamp::from_secs),
            last_used: self.accounts().usage.last(token).map(Timestamp::from_secs),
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
        self.check_writable()?;
        if life.is_some_and(|life| life.as_secs() == 0 || life > MAX_LIFE) {
            return Err(Error::invalid(
                "a token must be valid for between a second and ten years, or have no limit",
            ));
        }
        let (name, word, now) = (login::name(name)?, tokens::generate()?, Timestamp::now());
        let hash = tokens::hash(&word);
        let token = Token {
            name,
            read_only: read_only || user.is_some_and(|user| user.read_only),
            secret: crate::accounts::fingerprint(&hash),
            user: user.map(|user| (fold(&user.name), user.generation)),
            created: now.secs,
            expires: life.map(|life| now.plus(life).secs),
            last_used: None,
        };
        let shown = self.shown_token(&token, &*self.accounts().roster()?);
        self.add_secret(hash, |_| RosterChange::AddToken { key: fold(&token.name), token }).await?;
        log::info!(target: "accounts", "token {:?} was added", shown.name);
        Ok(TokenInfo { token: Some(word), ..shown })
    }

    pub async fn remove_token(&self, name: &str) -> Result<()> {
        self.check_writable()?;
        self.change_roster(RosterChange::RemoveToken { key: fold(name) }).await?;
        log::info!(target: "accounts", "token {name:?} was removed");
        Ok(())
    }

    /// The certificate authority; the first board that needs one creates it.
    pub async fn authority(&self) -> Result<Authority> {
        if self.is_witness() {
            return Err(Error::forbidden(
                "a witness gets no certificate from the cluster: set ssl_cert_file instead",
            ));
        }
        if self.accounts().roster()?.authority.is_none() {
            self.create_authority(false).await?;
        }
        self.accounts()
            .authority()?
            .ok_or_else(|| Error::internal("the new certificate authority is not in the roster"))
    }

    /// Replaces the certificate authority, if there is one.
    pub(super) async fn replace_authority(&self) -> Result<()> {
        if self.accounts().roster()?.authority.is_some() {
            self.create_authority(true).await?;
            let advice = elsewhere("remove the old one from your devices; `pinfold open` shows the new one");
            log::warn!(target: "accounts", "the certificate authority was replaced: {advice}");
        }
        Ok(())
    }

    async fn create_authority(&self, replace: bool) -> Result<()> {
        self.add_secret(Authority::generate()?.to_secret()?, |secret| RosterChange::SetAuthority {
            secret,
            replace,
        })
        .await
    }
}
