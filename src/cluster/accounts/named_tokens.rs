//! Creating, listing and revoking named tokens. An admin manages all of them, a member their own.

use super::users::AccountService;
use crate::Principal;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::login::{self, fold};
use pinfold_base::input::path::TreePath;
use pinfold_base::runtime::boxed;
use pinfold_base::types::{FolderAccess, TokenInfo};
use pinfold_peer::accounts::tokens;
use pinfold_peer::timers::Timers;
use pinfold_state::roster::{Grant, Roster, RosterChange, Token, TokenScope};
use pinfold_state::timers::TimerTarget;
use pinfold_state::tree::{EntryId, Lookup as _, ROOT};
use pinfold_state::version;
use std::time::Duration;

/// The longest life of a token that expires.
const MAX_LIFE: Duration = Duration::from_secs(10 * 366 * 24 * 3_600);
/// The token limit per member, so that one member cannot exhaust the cluster's limit.
const MAX_PER_MEMBER: usize = 32;

#[derive(Clone, Debug, Default)]
pub struct NewToken {
    pub name: String,
    pub life: Option<Duration>,
    pub read_only: bool,
    /// The user that the token acts for and is revoked with; by default its creator.
    pub user: Option<String>,
    /// The only folder that it sees, which is created if necessary.
    pub folder: Option<TreePath>,
    pub append_only: bool,
    /// Whether that folder is private to the token and its creator.
    pub is_private: bool,
}

fn manages(by: &Principal, token: &Token) -> bool {
    by.is_admin() || token.user.as_ref().is_some_and(|(user, _)| by.author.is_user(user))
}

impl AccountService {
    pub fn tokens(&self, by: &Principal) -> Result<Vec<TokenInfo>> {
        let roster = self.local.accounts().roster()?;
        let own = roster.tokens.iter().filter(|(_, token)| manages(by, token));
        own.map(|(key, token)| self.shown_token(by, key, token, &roster)).collect()
    }

    fn shown_token(&self, by: &Principal, key: &str, token: &Token, roster: &Roster) -> Result<TokenInfo> {
        let (role, scope) = roster.token_rights(key).unwrap_or_default();
        Ok(TokenInfo {
            name: token.name.clone(),
            read_only: token.read_only,
            user: token.user.as_ref().and_then(|(key, _)| Some(roster.users.get(key)?.name.clone())),
            created: Timestamp::from_secs(token.created),
            expires: token.expires.map(Timestamp::from_secs),
            last_used: self.local.accounts().usage.last(token).map(Timestamp::from_secs),
            role,
            folder: scope.map(|scope| self.shown_folder(by, scope.folder)).transpose()?,
            append_only: scope.is_some_and(|scope| scope.is_append_only),
            locked_out: self.is_locked_out(roster, key)?,
            by: roster.rights.grants.get(key).and_then(|grant| grant.author.shown()),
            token: None,
        })
    }

    fn is_locked_out(&self, roster: &Roster, key: &str) -> Result<bool> {
        let Some((token, scope)) =
            Principal::of_token(roster, key).and_then(|token| Some((token.clone(), token.scope?)))
        else {
            return Ok(false);
        };
        let folder = self.local.tree().path_to(scope.folder)?.filter(|folder| folder.area() == ROOT);
        Ok(folder.is_some_and(|folder| token.right(folder.access()) < token.right(None)))
    }

    /// The path of a token's folder. Inside somebody else's private folder, only the top level is shown.
    fn shown_folder(&self, by: &Principal, id: EntryId) -> Result<String> {
        Ok(match self.local.tree().path_to(id)?.filter(|node_path| node_path.area() == ROOT) {
            Some(node_path) if by.sees(node_path.access()) || node_path.above.len() < 2 => node_path.path(),
            Some(node_path) => format!("{}/…", node_path.above[1].name),
            None => String::new(),
        })
    }

    /// A user's token is revoked by any change to that user, and never has more rights than the user.
    #[boxed]
    pub async fn add_token(&self, by: &Principal, new: NewToken) -> Result<TokenInfo> {
        self.local.check_writable()?;
        if new.life.is_some_and(|life| life.as_secs() == 0 || life > MAX_LIFE) {
            return Err(Error::invalid(
                "a token must be valid for between a second and ten years, or have no limit",
            ));
        }
        let name = login::name(&new.name)?;
        let roster = self.local.accounts().roster()?;
        let owner = new.user.as_deref().map(fold).or_else(|| by.author.user.clone());
        if owner.is_none() || owner != by.author.user {
            by.check_admin("create tokens for others")?;
        }
        if !by.is_admin()
            && roster.tokens.values().filter(|token| manages(by, token)).count() >= MAX_PER_MEMBER
        {
            return Err(Error::too_large(format!(
                "a member can have at most {MAX_PER_MEMBER} tokens: revoke one first"
            )));
        }
        let user = owner.as_ref().map(|key| roster.user(key)).transpose()?;
        let key = fold(&name);
        // Checked early, because `scope` creates or changes the token's folder.
        if roster.tokens.contains_key(&key) {
            return Err(Error::conflict(format!(
                "the token {key:?} already exists: choose another name, or remove it first"
            )));
        }
        let scope = Box::pin(self.scope(by, &new, &key, owner.as_ref())).await?;

        let plaintext = tokens::generate()?;
        let now = self.local.corrected_time().await;
        let hash = tokens::hash(&plaintext);
        let token = Token {
            name: name.clone(),
            read_only: new.read_only || user.is_some_and(|user| user.read_only),
            secret: pinfold_peer::accounts::fingerprint(&hash),
            user: owner.zip(user.map(|user| user.generation)),
            created: now.secs,
            expires: new.life.map(|life| now.plus(life).secs),
            last_used: None,
        };
        if let Some((date, life)) = token.expires.zip(new.life) {
            Timers(&self.local).start(vec![(TimerTarget::Token(token.secret), date)], life).await?;
        }
        let grant = Grant { scope, author: by.author.clone() };
        let change = if scope.is_some() || self.local.has_roles() {
            RosterChange::GrantToken { key: key.clone(), token: token.clone(), grant }
        } else {
            RosterChange::AddToken { key: key.clone(), token: token.clone() }
        };
        self.secrets.add_secret(hash, |_| change).await?;
        log::info!(target: "accounts", "token {name:?} was added");
        let shown = self.shown_token(by, &key, &token, &*self.local.accounts().roster()?)?;
        let user = shown.user.as_ref().map(|user| format!(" for {user:?}")).unwrap_or_default();
        self.audit(by, &format!("created the token {name:?}{user}")).await;
        Ok(TokenInfo { token: Some(plaintext), ..shown })
    }

    /// The scope of a new token that will act for `user`.
    async fn scope(
        &self,
        by: &Principal,
        new: &NewToken,
        key: &str,
        user: Option<&String>,
    ) -> Result<Option<TokenScope>> {
        let Some(path) = new.folder.as_ref().filter(|path| !path.0.is_empty()) else {
            if new.append_only || new.is_private || new.folder.is_some() {
                return Err(Error::invalid(
                    "this token needs a folder below the top one: name it with --folder",
                ));
            }
            return Ok(None);
        };
        let files = self.files.view(by.clone());
        files.prepare().await?;
        self.local.consensus().check_version(version::ROLES)?;
        let name = user.cloned().unwrap_or_else(|| format!("{}{key}", FolderAccess::TOKEN));
        let folder = files.folder_for_token(path, &name, new.is_private).await?;
        Ok(Some(TokenScope { folder, is_append_only: new.append_only }))
    }

    /// If `pinfold login` created the caller's token, revokes it but keeps its links. Returns whether it did.
    #[boxed]
    pub async fn log_out(&self, by: &Principal) -> Result<bool> {
        let roster = self.local.accounts().roster()?;
        let own = roster.tokens.iter().find(|(_, token)| Some(token.secret) == by.author.token);
        let own = own.filter(|(key, _)| key.starts_with(login::LOGIN_TOKEN_PREFIX) && by.scope.is_none());
        let Some((key, token)) = own else { return Ok(false) };
        self.files.view(by.clone()).detach_links_from_token().await?;
        self.secrets.change_roster(RosterChange::RemoveToken { key: key.clone() }).await?;
        self.audit(by, &format!("revoked the token {:?} by logging out", token.name)).await;
        Ok(true)
    }

    #[boxed]
    pub async fn remove_token(&self, by: &Principal, name: &str) -> Result<()> {
        self.local.check_writable()?;
        let key = fold(name);
        if !self.local.accounts().roster()?.tokens.get(&key).is_some_and(|token| manages(by, token)) {
            by.check_admin("revoke a token that is not your own")?;
        }
        self.secrets.change_roster(RosterChange::RemoveToken { key }).await?;
        log::info!(target: "accounts", "token {name:?} was removed");
        self.audit(by, &format!("revoked the token {name:?}")).await;
        Ok(())
    }
}
