//! An authenticated caller, and whether their login is still valid.
//!
//! Uploads, downloads and event streams outlast the first check. Their bodies keep checking through a
//! [`LoginLease`].

use super::{Account, LoginState};
use crate::http::guarded_body::{guarded, BodyGuard};
use crate::http::{LoggedUser, Response};
use futures::FutureExt as _;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::login::fold;
use pinfold_base::password::Password;
use pinfold_base::random;
use pinfold_base::runtime::Timer;
use pinfold_base::token::{self, RevocationStamp, Session, TokenPayload};
use pinfold_base::types::Role;
use pinfold_cluster::Principal;
use pinfold_net::Key;
use pinfold_state::roster::{self, Author, Token};
use pinfold_state::tree::Viewer;
use std::sync::Arc;
use std::task::Context;
use std::time::Duration;

/// How often an idle stream rechecks its caller's login.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

pub struct Caller {
    pub(super) proof: LoginProof,
    pub(super) logins: Arc<LoginState>,
}

pub(super) enum LoginProof {
    Password(Account),
    /// A session, or a token from `POST /token`, and the cluster secret that it was checked with.
    Signed(Account, TokenPayload, Option<Key>),
    Named(Token),
}

impl Caller {
    fn account(&self) -> Option<&Account> {
        match &self.proof {
            LoginProof::Password(account) | LoginProof::Signed(account, ..) => Some(account),
            LoginProof::Named(_) => None,
        }
    }

    /// No user's name has a colon, so a token cannot be mistaken for one.
    pub fn name(&self) -> String {
        match &self.proof {
            LoginProof::Password(account) | LoginProof::Signed(account, ..) => account.name.clone(),
            LoginProof::Named(token) => format!("token:{}", token.name),
        }
    }

    /// `None` for a named token and for a user of service.json.
    pub fn user(&self) -> Option<&roster::User> {
        self.account()?.user.as_ref()
    }

    /// The folded name of the cluster's user for whom they act.
    fn acts_for(&self) -> Option<String> {
        match &self.proof {
            LoginProof::Named(token) => token.user.as_ref().map(|(user, _)| user.clone()),
            _ => self.user().map(|user| fold(&user.name)),
        }
    }

    /// The caller's current rights according to the roster. `readers` are the read-only users of
    /// service.json.
    pub(in crate::http) fn principal(&self, readers: &super::ReadOnly) -> Result<Principal> {
        let roster = self.logins.accounts.roster()?;
        let user = self.acts_for();
        let (rights, token) = match (&self.proof, &user) {
            (LoginProof::Named(token), _) => {
                let key = fold(&token.name);
                let is_same = roster.tokens.get(&key).is_some_and(|now| now.secret == token.secret);
                (roster.token_rights(&key).filter(|_| is_same), Some(token.secret))
            }
            (_, Some(key)) => (
                roster.role(key).filter(|_| roster.users.get(key) == self.user()).map(|role| (role, None)),
                None,
            ),
            (_, None) => (Some((Role::of(readers.judge(&self.name()).is_err()), None)), None),
        };
        let (role, scope) = rights.ok_or_else(ended)?;
        let viewer = user.clone().map_or(Viewer::Other, Viewer::User);
        Ok(Principal {
            viewer,
            role,
            scope,
            author: Author { name: self.name(), user, token },
            address: None,
        })
    }

    pub fn is_named_token(&self) -> bool {
        self.account().is_none()
    }

    /// Whether they gave a password, now or when they signed in.
    pub fn is_person(&self) -> bool {
        matches!(self.proof, LoginProof::Password(_)) || self.session().is_some()
    }

    /// The id of their session, and when it expires.
    pub fn session(&self) -> Option<(u64, i64)> {
        let LoginProof::Signed(_, claims, _) = &self.proof else { return None };
        Some((claims.session()?.id, claims.expires?))
    }

    /// Refuses a read-only user or token. `readers` are the read-only users of service.json.
    pub(in crate::http) fn may_write(&self, readers: &super::ReadOnly) -> Result<()> {
        let (what, name, read_only) = match (&self.proof, self.user()) {
            (LoginProof::Named(token), _) => ("token", &token.name, token.read_only),
            (_, Some(user)) => ("user", &user.name, user.read_only),
            (_, None) => return readers.judge(&self.name()),
        };
        match read_only {
            true => Err(Error::forbidden(format!("the {what} {name:?} may only read: use another {what}"))),
            false => Ok(()),
        }
    }

    /// Whether the caller's credentials are still valid.
    pub(super) fn is_current(&self) -> Result<bool> {
        let accounts = &self.logins.accounts;
        if let LoginProof::Named(token) = &self.proof {
            return Ok(accounts.token(&token.secret).is_ok());
        }
        if let Some(user) = self.user() {
            if accounts.roster()?.users.get(&fold(&user.name)) != Some(user) {
                return Ok(false);
            }
        }
        let LoginProof::Signed(account, claims, secret) = &self.proof else { return Ok(true) };
        if let Some(session) = claims.session() {
            let has_ended = |ended: &roster::SignOuts| {
                session.epoch < ended.epoch || ended.sessions.contains_key(&session.id)
            };
            if accounts.roster()?.sign_outs.get(&fold(&account.name)).is_some_and(has_ended) {
                return Ok(false);
            }
        }
        Ok(claims.stamp.unwrap_or_default().generation == account.generation()
            && claims.expires.is_none_or(|at| self.logins.accounts.clock.now().secs < at)
            && (matches!(account.password, Password::Plain(_)) || *secret == self.logins.secret()))
    }

    /// The value of a new session's cookie.
    pub fn begin_session(&self, life: Duration) -> Result<String> {
        let LoginProof::Password(account) = &self.proof else {
            return Err(Error::forbidden("sign in with a password"));
        };
        let roster = self.logins.accounts.roster()?;
        let epoch = roster.sign_outs.get(&fold(&account.name)).map_or(0, |ended| ended.epoch);
        self.issue(
            account,
            Some(self.logins.accounts.clock.now().plus(life).secs),
            Some(Session { id: random::id()?, epoch }),
        )
    }

    pub(super) fn issue(
        &self,
        account: &Account,
        expires: Option<i64>,
        session: Option<Session>,
    ) -> Result<String> {
        let stamp = RevocationStamp { generation: account.generation(), run: self.logins.run, session };
        // Tokens for users of service.json are byte-identical to ipfs-cluster's.
        let stamp = (account.user.is_some() || session.is_some()).then_some(stamp);
        let claims = TokenPayload { user: account.name.clone(), expires, stamp };
        token::issue(&claims, &account.password, self.logins.secret().as_ref())
            .ok_or_else(|| Error::unauthorized("unauthorized"))
    }

    /// Names the caller in the access log, and ends the response when their login does.
    pub fn bind(caller: Option<Arc<Caller>>, mut response: Response) -> Response {
        let Some(caller) = caller else { return response };
        response.extensions_mut().insert(LoggedUser(caller.name()));
        guarded(response, LoginLease::new(caller))
    }
}

fn ended() -> Error {
    Error::unauthorized("unauthorized: the login expired or was revoked during this request")
}

/// Watches a caller's login for as long as a body lasts.
pub struct LoginLease {
    caller: Arc<Caller>,
    timer: Option<Timer>,
}

impl LoginLease {
    pub(in crate::http) fn new(caller: Arc<Caller>) -> LoginLease {
        LoginLease { caller, timer: None }
    }

    /// Fails once the login has ended, and has the task woken for the next check.
    pub(in crate::http) fn check(&mut self, cx: &mut Context<'_>) -> Result<()> {
        while self.timer.get_or_insert_with(|| Timer::after(RECHECK_INTERVAL)).poll_unpin(cx).is_ready() {
            self.timer = None;
        }
        self.caller.is_current()?.then_some(()).ok_or_else(ended)
    }
}

impl BodyGuard for LoginLease {
    fn check(&mut self, cx: &mut Context<'_>, _: bool) -> Result<()> {
        LoginLease::check(self, cx)
    }
}
