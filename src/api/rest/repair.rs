//! Repairs of this board: continuing without the others, joining them again, leftovers, and the diagnostics
//! file.

use super::{form, no_content, Rest, RestCall};
use crate::http::middleware::RoutedApi as _;
use crate::http::{full, Response};
use hyper::header::{HeaderValue, CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_TYPE};
use hyper::StatusCode;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::content;
use serde::Deserialize;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Confirmation {
    /// The name of the other board, as the admin has typed it.
    board: String,
    #[serde(default)]
    password: String,
}

impl Rest {
    /// Checks the caller's password again, since a browser may have been left signed in. Returns the named
    /// board.
    async fn confirmed(&self, call: &mut RestCall) -> Result<String> {
        let Confirmation { board, password } = form(call, r#"{"board": "attic", "password": "…"}"#).await?;
        let Some(caller) = &call.caller else { return Ok(board) };
        match self.middleware.access_control().sign_in(caller.name(), password, call.remote).await {
            Ok(_) => Ok(board),
            Err(refusal) if refusal.status == StatusCode::UNAUTHORIZED => {
                Err(Error::forbidden("the password is wrong: enter your own"))
            }
            Err(refusal) => Err(refusal.error),
        }
    }

    pub(super) async fn continue_alone(&self, mut call: RestCall) -> Result<Response> {
        let missing = self.confirmed(&mut call).await?;
        Ok(self.restarting(self.listeners()?.control.continue_alone(&call.principal, &missing).await))
    }

    pub(super) async fn rejoin(&self, mut call: RestCall) -> Result<Response> {
        let board = self.confirmed(&mut call).await?;
        Ok(self.restarting(self.listeners()?.control.rejoin(&call.principal, &board).await))
    }

    fn restarting(&self, accepted: Result<()>) -> Response {
        accepted
            .map_or_else(|error| self.failed(crate::precise_status(error.kind()), &error), |()| no_content())
    }

    pub(super) async fn delete_leftovers(&self, call: &RestCall) -> Result<Response> {
        // An empty value is refused: it must not mean all of them.
        let only = call.query.all("cid").next().map(content::cid).transpose()?;
        self.cluster.placement().delete_leftovers(&call.principal, only).await.map(|()| no_content())
    }

    pub(super) async fn delete_listed_leftovers(&self, mut call: RestCall) -> Result<Response> {
        let handles: Vec<String> = form(&mut call, r#"["5f0c2a9e41d7b368"]"#).await?;
        self.cluster
            .placement()
            .delete_listed_leftovers(&call.principal, &handles)
            .await
            .map(|()| no_content())
    }

    pub(super) async fn diagnostics(&self, call: &RestCall) -> Result<Response> {
        let mut response = Response::new(full(self.listeners()?.control.diagnostics(&call.principal).await?));
        let headers = [
            (CONTENT_TYPE, "text/plain; charset=utf-8"),
            (CONTENT_DISPOSITION, "attachment; filename=\"pinfold-diagnostics.txt\""),
            (CACHE_CONTROL, "no-store"),
        ];
        response.headers_mut().extend(headers.map(|(name, value)| (name, HeaderValue::from_static(value))));
        Ok(response)
    }
}
