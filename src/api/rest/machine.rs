//! `/machine`: operations on a card image that need root. The peer authorises the request and forwards it to
//! `pinfold-card`, through the socket that `$PINFOLD_MACHINE` names.

use super::{as_json, Rest, RestCall};
use crate::http::{full, Response};
use hyper::Method;
use pinfold_base::endpoint::{Address, Endpoint};
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_base::input::percent;

const SOCKET: &str = "PINFOLD_MACHINE";
/// Largest request body, bytes: an uploaded package is held in memory.
pub const MAX_PACKAGE: usize = 32 << 20;

impl Rest {
    pub(super) async fn change_machine(&self, call: RestCall) -> Result<Response> {
        // Audit first, since the board may restart.
        if std::env::var_os(SOCKET).is_some() {
            self.audit(&call, &format!("asked a card to {:?}", call.word(1))).await;
        }
        forward(Method::POST, call).await
    }
}

pub(super) async fn forward(method: Method, call: RestCall) -> Result<Response> {
    let socket = std::env::var_os(SOCKET).filter(|path| !path.is_empty());
    let socket = socket.ok_or_else(|| Error::not_found("this board does not run pinfold's card image"))?;
    let path = format!("/{}", percent::encode(call.word(1).as_bytes()));
    let body = call.body.collect(MAX_PACKAGE).await?;
    let card = Endpoint { place: Address::Unix(socket.into()), https: false };
    let answer = card.ask(method, &path, body).await;
    let (status, body) =
        answer.context("the card's service does not answer; try again, or restart the board")?;
    let mut response = as_json(Response::new(full(body)));
    *response.status_mut() = status;
    Ok(response)
}
