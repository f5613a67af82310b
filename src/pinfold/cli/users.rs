//! `user …` and `token …`: who may use the page and the APIs.

use super::commands::{TokenAdd, UserAdd, UserPassword};
use super::ctl::Ctl;
use super::failure::{Failure, Outcome};
use super::output::Encoding;
use super::secrets::new_password;
use super::text::plain;
use hyper::Method;
use pinfold_base::clock::Timestamp;
use pinfold_base::input::{login, percent};
use pinfold_base::types::{TokenInfo, UserInfo};
use serde_json::{json, Value};
use std::io::Write as _;

fn role(read_only: bool) -> &'static str {
    if read_only {
        "read-only"
    } else {
        "read-write"
    }
}

fn path(collection: &str, name: &str) -> Outcome<String> {
    Ok(format!("/{collection}/{}", percent::encode(login::name(name)?.as_bytes())))
}

fn validity(token: &TokenInfo) -> String {
    match token.expires {
        None => "does not expire".to_owned(),
        Some(at) if at <= Timestamp::now() => format!("expired {}", at.plain()),
        Some(at) => format!("expires {}", at.plain()),
    }
}

impl Ctl<'_> {
    pub(super) fn user_add(&self, args: &UserAdd) -> Outcome {
        let (name, password) = (login::name(&args.name)?, new_password(args.password_stdin)?);
        let user = json!({ "name": name, "password": password, "read_only": args.read_only });
        self.client.call_with(&Method::POST, "/users", &user).map(drop)
    }

    pub(super) fn user_ls(&mut self) -> Outcome {
        self.list::<UserInfo>("/users", |user| {
            format!("{} | {} | added {}\n", plain(&user.name), role(user.read_only), user.created.plain())
        })
    }

    pub(super) fn user_password(&self, args: &UserPassword) -> Outcome {
        self.change_user(&args.name, &json!({ "password": new_password(args.password_stdin)? }))
    }

    pub(super) fn user_role(&self, words: &[String]) -> Outcome {
        match words {
            [name, word] if word == role(true) || word == role(false) => {
                self.change_user(name, &json!({ "read_only": word == role(true) }))
            }
            _ => Err(Failure::Usage("`user role` takes a name, then read-only or read-write".into())),
        }
    }

    fn change_user(&self, name: &str, change: &Value) -> Outcome {
        self.client.call_with(&Method::PATCH, &path("users", name)?, change).map(drop)
    }

    pub(super) fn revoke(&self, collection: &str, name: &str) -> Outcome {
        self.client.call(&Method::DELETE, &path(collection, name)?).map(drop)
    }

    pub(super) fn token_add(&mut self, args: &TokenAdd) -> Outcome {
        let wanted =
            json!({ "name": args.name, "for": args.life, "read_only": args.read_only, "user": args.user });
        let value = self.client.call_with(&Method::POST, "/tokens", &wanted)?.unwrap_or_default();
        if self.out.encoding == Encoding::Json {
            return self.out.json(&value);
        }
        let new: TokenInfo = serde_json::from_value(value)
            .map_err(|e| Failure::Transport(format!("unexpected answer to POST /tokens: {e}")))?;
        self.out.text(&format!("{}\n", plain(new.token.as_deref().unwrap_or_default())))?;
        self.out.flush()?;
        let (role, validity) = (role(new.read_only), validity(&new));
        Ok(writeln!(
            std::io::stderr(),
            "This {role} token {validity}. Save it now: it cannot be shown again."
        )?)
    }

    pub(super) fn token_ls(&mut self) -> Outcome {
        self.list::<TokenInfo>("/tokens", |token| {
            let used = token
                .last_used
                .map_or_else(|| "never used".to_owned(), |at| format!("last used {}", at.plain()));
            let user = token.user.as_ref().map(|user| format!(" | user {}", plain(user))).unwrap_or_default();
            format!(
                "{} | {} | {} | {used}{user}\n",
                plain(&token.name),
                role(token.read_only),
                validity(token)
            )
        })
    }
}
