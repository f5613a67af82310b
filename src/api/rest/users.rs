//! `/users`, `/tokens` and `/audit`. Passwords travel in the body, because URLs are logged.

use super::{answer, form, no_content, switch, Rest, RestCall};
use crate::http::access_control::RouteAccess;
use crate::http::Response;
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_base::input::login::fold;
use pinfold_base::input::path::TreePath;
use pinfold_base::input::value::duration;
use pinfold_base::types::Role;
use pinfold_cluster::{FolderDisposal, NewToken};
use serde::Deserialize;

const NEW_USER: &str = r#"{"name": "ann", "password": "…", "role": "member"}"#;
/// Records of the audit log in an answer, by default.
const AUDIT_LIMIT: usize = 100;

/// Unknown fields are refused throughout: a misspelt `role` must not grant every right.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewUser {
    name: String,
    password: String,
    role: Option<Role>,
    read_only: Option<bool>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct UserChange {
    password: Option<String>,
    role: Option<Role>,
    read_only: Option<bool>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TokenRequest {
    name: String,
    #[serde(rename = "for")]
    life: Option<String>,
    #[serde(default)]
    read_only: bool,
    user: Option<String>,
    folder: Option<String>,
    #[serde(default)]
    append_only: bool,
    #[serde(default)]
    private: bool,
}

fn check_one_of(role: Option<Role>, read_only: Option<bool>) -> Result<()> {
    if role.is_some() && read_only.is_some() {
        return Err(Error::invalid("role and read_only cannot be combined: send only role"));
    }
    Ok(())
}

impl Rest {
    pub(super) async fn add_user(&self, mut call: RestCall) -> Result<Response> {
        let NewUser { name, password, role, read_only } = form(&mut call, NEW_USER).await?;
        check_one_of(role, read_only)?;
        let role = role.unwrap_or(Role::of(read_only == Some(true)));
        let has_report = switch(&call, "report")?;
        let folders = self.cluster.accounts().add_user(&call.principal, &name, &password, role).await?;
        if has_report {
            return answer(&folders);
        }
        Ok(no_content())
    }

    pub(super) async fn import_user(&self, mut call: RestCall) -> Result<Response> {
        let example = r#"{"name": "ann", "password": "…", "read_only": false}"#;
        let NewUser { name, password, role: None, read_only } = form(&mut call, example).await? else {
            return Err(Error::invalid("a user of service.json has no role: send read_only"));
        };
        self.cluster.accounts().import_user(&name, &password, read_only == Some(true)).await?;
        Ok(no_content())
    }

    pub(super) async fn change_user(&self, mut call: RestCall) -> Result<Response> {
        let key = fold(call.word(1));
        let person =
            call.caller.as_deref().filter(|caller| caller.is_person()).and_then(|caller| caller.user());
        let is_own = person.is_some_and(|user| fold(&user.name) == key);
        let change = form::<UserChange>(&mut call, r#"{"password": "…", "role": "member"}"#).await;
        if !is_own || change.as_ref().is_ok_and(|change| change.role.is_some() || change.read_only.is_some())
        {
            self.middleware
                .access_control()
                .authorise(call.caller.as_deref(), RouteAccess::Admin, &call.headers, call.remote)
                .await?;
        }
        let UserChange { password, role, read_only } = change?;
        check_one_of(role, read_only)?;
        // A client that knows nothing of members must not make one an admin, or show a guest the pin list.
        let is_limited = self.cluster.local().accounts().roster()?.role(&key).is_some_and(Role::is_limited);
        let highest = if is_limited { Role::Member } else { Role::Admin };
        let role = role.or(read_only.map(|read_only| highest.lowered(read_only)));
        if password.is_none() && role.is_none() {
            return Err(Error::invalid("there is nothing to change: send password or role"));
        }
        let has_report = switch(&call, "report")?;
        let ended = self
            .cluster
            .accounts()
            .change_user(&call.principal, call.word(1), password.as_deref(), role)
            .await?;
        if has_report {
            return answer(&serde_json::json!({ "ended_tokens": ended }));
        }
        Ok(no_content())
    }

    pub(super) async fn remove_user(&self, call: &RestCall) -> Result<Response> {
        let legacy = match (switch(call, "remove-folder")?, call.query.get("give-to")) {
            (false, None) => FolderDisposal::Keep,
            (true, None) => FolderDisposal::Remove,
            (false, Some(heir)) => FolderDisposal::GiveTo(heir.to_owned()),
            (true, Some(_)) => {
                return Err(Error::invalid("remove-folder and give-to cannot be combined: choose one"))
            }
        };
        self.cluster.accounts().remove_user(&call.principal, call.word(1), legacy).await?;
        let withdrawn = self.cluster.membership().end_invitations_of(call.word(1)).await;
        withdrawn.context("the user was removed, but their invitations are still open")?;
        Ok(no_content())
    }

    pub(super) async fn add_token(&self, mut call: RestCall) -> Result<Response> {
        let TokenRequest { name, life, read_only, user, folder, append_only, private } =
            form(&mut call, r#"{"name": "laptop", "for": "90d", "folder": "Backups", "append_only": true}"#)
                .await?;
        let life = life.as_deref().map(duration).transpose().context("for")?;
        let folder = folder.as_deref().map(TreePath::parse).transpose()?;
        let new = NewToken { name, life, read_only, user, folder, append_only, is_private: private };
        answer(&self.cluster.accounts().add_token(&call.principal, new).await?)
    }

    pub(super) async fn audit_log(&self, call: &RestCall) -> Result<Response> {
        let limit = call.query.number("limit")?.unwrap_or(AUDIT_LIMIT);
        answer(&self.cluster.audit().newest(&call.principal, limit).await?)
    }
}
