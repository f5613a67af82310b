//! What the visitor of a share link can send: its password, and files for an upload link.

use super::shared::{invalid_link, page, with_link_headers};
use super::{answer, no_content, Rest, RestCall, MAX_FORM};
use crate::http::auth::credentials::{cookies, PresentedCredentials};
use crate::http::auth::{same, AuthError};
use crate::http::memory;
use crate::http::middleware::RoutedApi as _;
use crate::http::Response;
use crate::query::Query;
use crate::serving::markup::escape;
use crate::serving::page::{begin, is_wanted, END};
use data_encoding::HEXLOWER;
use futures::StreamExt as _;
use hyper::header::{HeaderValue, LOCATION, REFERRER_POLICY, SET_COOKIE};
use hyper::StatusCode;
use pinfold_base::error::{Error, Result};
use pinfold_base::humanize;
use pinfold_base::input::path::Name;
use pinfold_base::input::percent;
use pinfold_files::{DropBox, LinkAccess};
use ring::hmac;

const COOKIE: &str = "pinfold-link";

/// The cookie of someone who has given a link's password. The salted hash never leaves the boards.
fn cookie_value(hash: &str) -> String {
    HEXLOWER
        .encode(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, hash.as_bytes()), COOKIE.as_bytes()).as_ref())
}

/// The URL path made of the request's first `words` components.
fn address(call: &RestCall, words: usize) -> Result<String> {
    let words = call.path.iter().take(words).map(|word| format!("/{}", percent::encode(word.as_bytes())));
    Ok(format!("{}{}", call.prefix()?, words.collect::<String>()))
}

pub(super) fn how_to_upload() -> Error {
    Error::invalid(
        "nothing was stored: PUT the file to LINK/NAME, as `curl -T FILE LINK/` does with the final slash",
    )
}

impl Rest {
    /// Returns a password prompt if the link has a password and the request lacks it.
    pub(super) async fn locked(&self, link: u64, call: &RestCall) -> Result<Option<Response>> {
        let Some(hash) = self.cluster.files().link_password(link)? else { return Ok(None) };
        if cookies(&call.headers).any(|(name, value)| name == COOKIE && same(&cookie_value(&hash), value)) {
            return Ok(None);
        }
        let checked = match PresentedCredentials::authorization(&call.headers) {
            Some(PresentedCredentials::Password { password, .. }) => {
                self.middleware.access_control().check_link_password(&hash, &password, call.remote).await
            }
            _ => Err(AuthError::link(
                "this link needs a password: send it by basic authentication, with any name",
            )),
        };
        Ok(checked.err().map(|refusal| self.ask_for_password(call, refusal, "")))
    }

    fn ask_for_password(&self, call: &RestCall, refusal: AuthError, problem: &str) -> Response {
        let mut response = self.failed(refusal.status, &refusal.error);
        if !is_wanted(&call.headers) {
            refusal.apply_to(&mut response);
            return response;
        }
        let title = "This link needs a password";
        response = page(format!(
"{}<main class=\"message\"><h1>{title}</h1><form method=\"post\"><p><label>Password <input type=\"password\" \
                 name=\"password\" required autofocus></label> <button class=\"button\">Open</button></p></form>\
                 <p role=\"alert\">{problem}</p></main>{END}",
begin(title)
));
        *response.status_mut() = refusal.status;
        // Without a referrer, a browser hides the form's origin too, and the request would be refused.
        response.headers_mut().insert(REFERRER_POLICY, HeaderValue::from_static("same-origin"));
        response
    }

    /// `POST /shared/WORD`
    pub(super) async fn unlock_link(&self, mut call: RestCall) -> Result<Response> {
        let link = self.cluster.files().link_id(call.word(1))?.ok_or_else(invalid_link)?;
        let is_form = call
            .header("content-type")
            .is_none_or(|media| media.starts_with("application/x-www-form-urlencoded"));
        let is_upload = matches!(self.cluster.files().visit(link)?, Some(LinkAccess::Upload(_)));
        let has_body = call.header("content-length").is_some_and(|length| length != "0")
            || call.headers.contains_key("transfer-encoding");
        if is_upload && has_body && !(is_form && self.cluster.files().link_password(link)?.is_some()) {
            return Err(how_to_upload());
        }
        let header = |text: String| HeaderValue::try_from(text).map_err(|e| Error::invalid(e.to_string()));
        let mut response = no_content();
        *response.status_mut() = StatusCode::SEE_OTHER;
        response.headers_mut().insert(LOCATION, header(address(&call, usize::MAX)?)?);
        if let Some(hash) = self.cluster.files().link_password(link)? {
            let form = std::mem::take(&mut call.body).collect(MAX_FORM).await?;
            let form = Query::parse(&String::from_utf8_lossy(&form))?;
            let given = form.get("password").unwrap_or_default();
            if let Err(refusal) =
                self.middleware.access_control().check_link_password(&hash, given, call.remote).await
            {
                let problem = if refusal.status == StatusCode::UNAUTHORIZED {
                    "The password is wrong."
                } else {
                    "Try again in a moment."
                };
                return Ok(with_link_headers(self.ask_for_password(&call, refusal, problem)));
            }
            let secure = if call.https { "; Secure" } else { "" };
            let cookie = format!(
                "{COOKIE}={}; Path={}; HttpOnly; SameSite=Lax{secure}",
                cookie_value(&hash),
                address(&call, 2)?
            );
            response.headers_mut().insert(SET_COOKIE, header(cookie)?);
        }
        Ok(with_link_headers(response))
    }

    /// `PUT /shared/WORD/NAME`
    pub(super) async fn upload_to_link(&self, call: RestCall) -> Result<Response> {
        let link = self.cluster.files().link_id(call.word(1))?.ok_or_else(invalid_link)?;
        if let Some(refusal) = self.locked(link, &call).await? {
            return Ok(with_link_headers(refusal));
        }
        let Some(LinkAccess::Upload(folder)) = self.cluster.files().visit(link)? else {
            return Err(invalid_link());
        };
        let Some(length) = call.header("content-length").and_then(|length| length.parse().ok()) else {
            return Ok(self.failed(
                StatusCode::LENGTH_REQUIRED,
                &Error::invalid("the size of the file is missing: send Content-Length"),
            ));
        };
        let name = Name::new(call.word(2))?;
        call.memory.reserve(memory::for_upload(length)).await?;
        let share = call.memory;
        let body = call
            .body
            .map(move |piece| if memory::must_visitor_leave() { Err(share.refuse()) } else { piece });
        folder.put(name, length, body.boxed()).await.map(|()| no_content())
    }
}

/// What an upload link shows: the name of its folder, and nothing of what is in it.
pub(super) fn upload_page(call: &RestCall, folder: &DropBox) -> Result<Response> {
    if !is_wanted(&call.headers) {
        return answer(&serde_json::json!({ "name": folder.name, "upload": folder.left }));
    }
    let title = format!("Send files to {}", folder.name);
    Ok(page(format!(
"{}<main class=\"message\"><h1>{}</h1><p>There is room for {}. Nobody with this link can see what you send.</p>\
             <p><input type=\"file\" multiple aria-label=\"Files to send\"></p><div role=\"status\"></div></main>\
             <script src=\"{}/drop.js\" type=\"module\"></script>{END}",
begin(&title), escape(&title), humanize::bytes(folder.left), call.prefix()?
)))
}
