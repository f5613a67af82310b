//! `/session`: signing in and out on the page. Signing in needs no majority, so the page works during an
//! outage too.

use super::{answer, form, no_content, switch, Rest, RestCall};
use crate::http::access_control::RouteAccess;
use crate::http::auth::credentials::cookie;
use crate::http::middleware::{failure, RoutedApi as _};
use crate::http::{LoggedUser, Response};
use hyper::header::{HeaderValue, CACHE_CONTROL, SET_COOKIE};
use pinfold_base::error::{Error, Result};
use pinfold_base::types::Role;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// How long a session lasts, and how long with "stay signed in".
const SHORT_SESSION: Duration = Duration::from_secs(24 * 3_600);
const LONG_SESSION: Duration = Duration::from_secs(90 * 24 * 3_600);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SignIn {
    name: String,
    password: String,
    #[serde(default)]
    stay: bool,
}

/// What the page needs to know before it shows anything.
#[derive(Serialize)]
struct SessionInfo {
    user: Option<String>,
    login_required: bool,
    /// May manage users and tokens.
    admin: bool,
    /// `None` until they have logged in, where that is required.
    role: Option<Role>,
    /// A user of the cluster, and not of service.json.
    can_change_password: bool,
    /// The name of their private folder.
    #[serde(skip_serializing_if = "Option::is_none")]
    folder: Option<String>,
}

impl Rest {
    pub(super) async fn visitor(&self, call: &RestCall) -> Result<Response> {
        let (access_control, headers) = (self.middleware.access_control(), &call.headers);
        let identified = access_control.identify(headers, call.remote).await;
        let caller = identified.as_ref().ok().and_then(Option::as_ref);
        let principal =
            access_control.principal(caller, headers, call.remote).ok().filter(|_| identified.is_ok());
        let person = principal.clone().filter(|_| caller.is_some_and(|caller| caller.is_person()));
        let mut response = answer(&SessionInfo {
            folder: person
                .map(|person| self.cluster.files().view(person).own_folder())
                .transpose()?
                .flatten(),
            role: principal.map(|principal| principal.role),
            user: caller.map(|caller| caller.name()),
            login_required: access_control.requires_login(headers, call.remote),
            admin: identified.is_ok()
                && !self.cluster.local().is_witness()
                && access_control.authorise(caller, RouteAccess::Admin, headers, call.remote).await.is_ok(),
            can_change_password: caller.is_some_and(|caller| caller.user().is_some()),
        })?;
        response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        Ok(response)
    }

    pub(super) async fn sign_in(&self, mut call: RestCall) -> Result<Response> {
        let SignIn { name, password, stay } =
            form(&mut call, r#"{"name": "ann", "password": "…", "stay": true}"#).await?;
        let caller = match self.middleware.access_control().sign_in(name, password, call.remote).await {
            Ok(caller) => caller,
            Err(refusal) => {
                let mut response = self.failed(refusal.status, &refusal.error);
                refusal.apply_to(&mut response);
                return Ok(response);
            }
        };
        let session = caller.begin_session(if stay { LONG_SESSION } else { SHORT_SESSION })?;
        let mut response = no_content();
        response.extensions_mut().insert(LoggedUser(caller.name()));
        with_cookie(response, &call, &session, stay.then_some(LONG_SESSION))
    }

    pub(super) async fn sign_out(&self, call: &RestCall) -> Result<Response> {
        if self.cluster.accounts().log_out(&call.principal).await? {
            return Ok(no_content());
        }
        let caller = call.caller.as_ref().filter(|caller| caller.is_person());
        let caller = caller.ok_or_else(|| Error::invalid("nobody is signed in"))?;
        let ended = match (switch(call, "everywhere")?, caller.session()) {
            _ if self.cluster.local().is_witness() => {
                Err(Error::conflict("a witness cannot revoke sessions"))
            }
            (true, _) => self.cluster.accounts().sign_out_everywhere(&caller.name()).await,
            (false, Some((id, expires))) => {
                self.cluster.accounts().sign_out(&caller.name(), id, expires).await
            }
            (false, None) => Ok(()),
        };
        // This device forgets its session even if the cluster cannot record that.
        let response = ended.map_or_else(
            |error| failure(self, &error.context("signed out on this device only")),
            |()| no_content(),
        );
        with_cookie(response, call, "", Some(Duration::ZERO))
    }
}

fn with_cookie(
    mut response: Response,
    call: &RestCall,
    session: &str,
    keep: Option<Duration>,
) -> Result<Response> {
    let cookie = HeaderValue::try_from(cookie(&call.headers, call.https, session, keep));
    response.headers_mut().insert(SET_COOKIE, cookie.map_err(|e| Error::internal(e.to_string()))?);
    Ok(response)
}
