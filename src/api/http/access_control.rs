//! Access control, the same at every listener. Before an API sees a request, these are checked in order:
//!
//! 1. the client's address, and the `Host` and `Origin` rules for browsers ([`super::browsers`]),
//! 2. credentials ([`super::auth`]),
//! 3. the caller's role.
//!
//! Every route ([`super::routes`]) declares the [`RouteAccess`] that it requires. An admitted request carries
//! a [`Principal`], which the services use for all further permission checks.
//!
//! A caller must never gain rights by choosing a different listener.

use super::access::AccessFile;
use super::auth::credentials::PresentedCredentials;
use super::auth::{Auth, AuthError, Caller, LoginLease, LoginState, ReadOnly};
use super::browsers::{is_part_of_own_page, AllowedOrigins, BrowserGuard};
use super::memory::RequestMemory;
use super::message::is_forwarded;
use super::{local_user, RemoteAddress, Request};
use hyper::{HeaderMap, Method};
use pinfold_base::advice::here;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::{self, boxed};
use pinfold_cluster::accounts::authority::is_nearby;
use pinfold_cluster::Principal;
use pinfold_config::{Api, HttpListener, LoginRule, PeerFolder};
use pinfold_state::tree::Viewer;
use std::sync::Arc;

/// Who may make a call. Members, guests and folder-scoped tokens are restricted to the levels for which
/// [`RouteAccess::admits_limited`] is true.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RouteAccess {
    Anyone,
    /// Anyone with a share link. Its key is in the URL and determines what is visible.
    Linked,
    /// Every user and token.
    Guest,
    /// Admins and read-only users, and their tokens.
    Reader,
    /// Every user and token that may write.
    Member,
    /// Admins and members with a password or a session: a token must not create anything that outlives it.
    Person,
    /// Admins and their tokens.
    Owner,
    /// Admins with a password or a session.
    Admin,
    /// Only commands that connect through the socket in the peer's folder.
    Socket,
}

impl RouteAccess {
    /// Whether the call is open to callers who may see files, but not pins or boards.
    pub fn admits_limited(self) -> bool {
        self <= RouteAccess::Guest || matches!(self, RouteAccess::Member | RouteAccess::Person)
    }

    pub fn name(self) -> &'static str {
        match self {
            RouteAccess::Anyone => "anyone",
            RouteAccess::Linked => "link",
            RouteAccess::Guest => "guest",
            RouteAccess::Reader => "reader",
            RouteAccess::Member => "member",
            RouteAccess::Person => "person",
            RouteAccess::Owner => "owner",
            RouteAccess::Admin => "admin",
            RouteAccess::Socket => "socket",
        }
    }
}

pub struct AccessControl {
    /// `None` on the folder's socket, where credentials are ignored.
    auth: Option<Auth>,
    login: LoginRule,
    /// Whether the page is served here. Browsers send its cookie to the other ports too.
    has_sessions: bool,
    local_network_only: bool,
    readers: ReadOnly,
    browsers: BrowserGuard,
    access_file: Option<AccessFile>,
}

impl AccessControl {
    /// Builds access control from a listener's configuration. `readers` are the read-only users of other
    /// sections.
    pub fn of(
        http: &HttpListener<'_>,
        folder: &PeerFolder,
        logins: Arc<LoginState>,
        readers: &ReadOnly,
    ) -> Result<AccessControl> {
        let (section, login) = (http.listener.section, http.login());
        let listen: Vec<String> = http.listen.iter().map(ToString::to_string).collect();
        Ok(AccessControl {
            auth: Some(Auth::new(http.users.0.clone().unwrap_or_default(), logins)?),
            login,
            has_sessions: matches!(http.api, Api::Rest(_)),
            local_network_only: matches!(http.api, Api::Rest(api) | Api::Pinning(api) if api.local_network_only),
            readers: readers.and(section, http.read_only_users),
            browsers: BrowserGuard::new(section, &listen, http.allowed_hosts, login == LoginRule::Everyone),
            access_file: folder.file(http.log_file).map(AccessFile::open).transpose()?,
        })
    }

    /// The variant for the socket in the peer's folder, which requires no login.
    #[must_use]
    pub fn for_owner(&self) -> AccessControl {
        AccessControl {
            auth: None,
            login: LoginRule::Nobody,
            has_sessions: false,
            local_network_only: false,
            readers: ReadOnly::default(),
            browsers: self.browsers.clone(),
            access_file: self.access_file.clone(),
        }
    }

    /// Admits a request that requires the access level `who`. Returns the caller if they have logged in; the
    /// response must then go through [`Caller::bind`]. `pages` is `None` if every origin is allowed or the
    /// API checks origins itself.
    #[boxed]
    pub async fn admit(
        &self,
        request: &mut Request,
        who: RouteAccess,
        pages: Option<&AllowedOrigins<'_>>,
    ) -> Result<Option<Arc<Caller>>, AuthError> {
        let mut remote = request.extensions().get::<RemoteAddress>().copied().unwrap_or(RemoteAddress(None));
        let is_tcp = remote.0.is_some();
        // Other users and web servers may reach a Unix socket configured in service.json, so it proves no
        // more than loopback does.
        if !is_tcp && self.auth.is_some() {
            remote = RemoteAddress::UNKNOWN_LOCAL;
            request.extensions_mut().insert(remote);
        }
        let (method, headers) = (request.method(), request.headers());
        if self.local_network_only && remote.0.is_some_and(|client| !is_nearby(client.ip())) {
            let refusal = "this board answers only its local network: connect from there, or through a VPN";
            return Err(Error::forbidden(refusal).into());
        }
        // No browser reaches the folder's socket.
        if remote.0.is_some() {
            // Clients of a Unix socket make up a host name.
            if is_tcp && !self.requires_login(headers, remote) {
                self.browsers.host(headers)?;
            }
            pages.map_or(Ok(()), |pages| pages.judge(method, headers))?;
        }
        if self.auth.as_ref().is_some_and(Auth::is_suspended)
            && !matches!(who, RouteAccess::Anyone | RouteAccess::Admin)
        {
            let refusal = "this board has stopped, because the others have continued without it: use one of them, or let it join again on its page";
            return Err(Error::unavailable(refusal).into());
        }
        // Browsers send no credentials with a preflight.
        if who <= RouteAccess::Linked || *method == Method::OPTIONS {
            return Ok(None);
        }
        let caller = self.identify(headers, remote).await?.map(Arc::new);
        if let Err(error) = self.authorise(caller.as_deref(), who, headers, remote).await {
            return Err(AuthError { user: caller.map(|caller| caller.name()), ..error.into() });
        }
        let principal = self.principal(caller.as_deref(), headers, remote)?;
        RequestMemory::of(request.extensions()).charge_to(principal.actor());
        request.extensions_mut().insert(principal);
        request.body_mut().lease = caller.clone().map(LoginLease::new);
        Ok(caller)
    }

    /// The principal for an admitted request.
    pub fn principal(
        &self,
        caller: Option<&Caller>,
        headers: &HeaderMap,
        remote: RemoteAddress,
    ) -> Result<Principal> {
        let principal = match caller {
            Some(caller) => caller.principal(&self.readers)?,
            None if remote.is_loopback() && !is_forwarded(headers) => Principal::board(),
            None => Principal::admin(Viewer::Other),
        };
        Ok(Principal { address: remote.0.map(|address| address.ip()), ..principal })
    }

    pub fn requires_login(&self, headers: &HeaderMap, remote: RemoteAddress) -> bool {
        match self.login {
            LoginRule::Nobody => false,
            LoginRule::OtherMachines => !remote.is_loopback() || is_forwarded(headers),
            LoginRule::Everyone => true,
        }
    }

    /// Authenticates the request; `None` if it is anonymous and no login is required.
    #[boxed]
    pub async fn identify(
        &self,
        headers: &HeaderMap,
        remote: RemoteAddress,
    ) -> Result<Option<Caller>, AuthError> {
        let Some(auth) = &self.auth else { return Ok(None) };
        let is_required = self.requires_login(headers, remote);
        let is_ours = |given: &PresentedCredentials| {
            is_required || auth.recognises(given, self.login != LoginRule::Nobody)
        };
        let session = self.has_sessions.then(|| PresentedCredentials::session(headers)).flatten();
        if let Some(session) = &session {
            if let Ok(caller) = auth.check(session, remote).await {
                return Ok(Some(caller));
            }
        }
        let found = match PresentedCredentials::authorization(headers).filter(is_ours) {
            Some(given) => auth.check(&given, remote).await.map(Some),
            None if is_required => Err(AuthError::anonymous()),
            None => Ok(None),
        };
        // The page has its own sign-in form, so suppress the browser's password prompt.
        let is_page = session.is_some() || self.has_sessions && is_part_of_own_page(headers);
        found.map_err(|refusal| if is_page { refusal.without_prompt() } else { refusal })
    }

    /// Checks that the caller has the access level `who`.
    #[boxed]
    pub async fn authorise(
        &self,
        caller: Option<&Caller>,
        who: RouteAccess,
        headers: &HeaderMap,
        remote: RemoteAddress,
    ) -> Result<()> {
        if let Some(caller) = caller {
            if !who.admits_limited() {
                caller.principal(&self.readers)?.check_unlimited()?;
            }
            if who >= RouteAccess::Member {
                caller.may_write(&self.readers)?;
            }
        }
        let refusal = match (who, caller) {
            (RouteAccess::Socket, _) if self.auth.is_some() => "only commands on the board itself may do this",
            (RouteAccess::Person | RouteAccess::Admin, Some(caller)) if !caller.is_person() => "a token cannot manage users or tokens: use a password",
            (RouteAccess::Person | RouteAccess::Admin, None) if !is_peers_user(headers, remote).await => {
                "managing users and tokens requires a login: sign in, or create one with `pinfold user add NAME` on the \
                 board, with sudo if it runs as a service"
            }
            _ => return Ok(()),
        };
        Err(Error::forbidden(here(refusal)))
    }

    /// Checks the credentials from the page's sign-in form.
    #[boxed]
    pub async fn sign_in(
        &self,
        name: String,
        password: String,
        remote: RemoteAddress,
    ) -> Result<Caller, AuthError> {
        let auth =
            self.auth.as_ref().ok_or_else(|| Error::forbidden("the folder's socket needs no sign-in"))?;
        auth.check(&PresentedCredentials::Password { name, password }, remote)
            .await
            .map_err(AuthError::without_prompt)
    }

    /// Checks a share link's password, throttled like a user's. The folder's socket needs none.
    #[boxed]
    pub async fn check_link_password(
        &self,
        hash: &str,
        given: &str,
        remote: RemoteAddress,
    ) -> Result<(), AuthError> {
        let Some(auth) = &self.auth else { return Ok(()) };
        auth.link_password(hash, given, remote).await
    }

    /// Whether everybody is asked for a password.
    pub fn always_requires_login(&self) -> bool {
        self.login == LoginRule::Everyone
    }

    pub fn is_read_only(&self, caller: Option<&Caller>) -> bool {
        caller.is_some_and(|caller| caller.may_write(&self.readers).is_err())
    }

    pub fn access_file(&self) -> Option<&AccessFile> {
        self.access_file.as_ref()
    }
}

/// Whether the request comes from a program of the user that the peer runs as, who can read its folder
/// anyway.
#[boxed]
pub async fn is_peers_user(headers: &HeaderMap, remote: RemoteAddress) -> bool {
    match remote.0 {
        None => true,
        Some(client) => !is_forwarded(headers) && runtime::unblock(move || local_user::is_ours(client)).await,
    }
}

/// The request's principal, or a stranger's if [`AccessControl::admit`] did not attach one.
pub fn principal(request: &hyper::http::Extensions) -> Principal {
    request.get().cloned().unwrap_or_else(Principal::stranger)
}
