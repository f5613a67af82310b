//! `/users` and `/tokens`. Passwords travel in the body, because addresses are logged.

use super::{answer, form, no_content, Rest, RestCall};
use crate::http::access_control::Who;
use crate::http::Response;
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_base::input::login::fold;
use pinfold_base::input::value::duration;
use serde::Deserialize;

const NEW_USER: &str = r#"{"name": "ann", "password": "…", "read_only": false}"#;

/// Unknown fields are refused throughout: a misspelt `read_only` must not grant every right.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewUser {
    name: String,
    password: String,
    #[serde(default)]
    read_only: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct UserChange {
    password: Option<String>,
    read_only: Option<bool>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewToken {
    name: String,
    #[serde(rename = "for")]
    life: Option<String>,
    #[serde(default)]
    read_only: bool,
    user: Option<String>,
}

impl Rest {
    pub(super) async fn add_user(&self, mut call: RestCall) -> Result<Response> {
        let NewUser { name, password, read_only } = form(&mut call, NEW_USER).await?;
        self.cluster.accounts().add_user(&name, &password, read_only).await?;
        Ok(no_content())
    }

    pub(super) async fn import_user(&self, mut call: RestCall) -> Result<Response> {
        let NewUser { name, password, read_only } = form(&mut call, NEW_USER).await?;
        self.cluster.accounts().import_user(&name, &password, read_only).await?;
        Ok(no_content())
    }

    pub(super) async fn change_user(&self, mut call: RestCall) -> Result<Response> {
        let person =
            call.caller.as_deref().filter(|caller| caller.is_person()).and_then(|caller| caller.user());
        let is_own = person.is_some_and(|user| fold(&user.name) == fold(call.word(1)));
        let change = form::<UserChange>(&mut call, r#"{"password": "…", "read_only": true}"#).await;
        if !is_own || change.as_ref().is_ok_and(|change| change.read_only.is_some()) {
            self.middleware
                .access_control()
                .authorise(call.caller.as_deref(), Who::Admin, &call.headers, call.remote)
                .await?;
        }
        let UserChange { password, read_only } = change?;
        if password.is_none() && read_only.is_none() {
            return Err(Error::invalid("there is nothing to change: send password or read_only"));
        }
        self.cluster.accounts().change_user(call.word(1), password.as_deref(), read_only).await?;
        Ok(no_content())
    }

    pub(super) async fn add_token(&self, mut call: RestCall) -> Result<Response> {
        let new: NewToken = form(&mut call, r#"{"name": "backup", "for": "90d", "read_only": true}"#).await?;
        let life = new.life.as_deref().map(duration).transpose().context("for")?;
        let roster = self.cluster.local().accounts().roster()?;
        let user = match &new.user {
            Some(name) => Some(roster.user(&fold(name))?),
            None => call.caller.as_ref().and_then(|caller| caller.user()),
        };
        answer(&self.cluster.accounts().add_token(&new.name, life, new.read_only, user).await?)
    }
}
