//! `/links`: creating and revoking share links.

use super::{answer, form, no_content, switch, Rest, RestCall};
use crate::http::{memory, Response};
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_base::input::content::ContentPath;
use pinfold_base::input::login;
use pinfold_base::input::path::TreePath;
use pinfold_base::input::value::duration;
use pinfold_files::LinkOptions;
use serde::Deserialize;
use std::time::Duration;

/// How long a link lasts by default.
const DEFAULT_LIFETIME: Duration = Duration::from_secs(7 * 24 * 3_600);

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct NewLink {
    file: Option<String>,
    follow: bool,
    path: Option<String>,
    name: Option<String>,
    #[serde(rename = "for")]
    life: Option<String>,
    until: Option<Timestamp>,
    password: Option<String>,
    upload: Option<u64>,
}

impl NewLink {
    /// Restrictions are accepted only in the body: URLs are logged, and an older board would silently ignore
    /// them in the query.
    async fn of(call: &mut RestCall) -> Result<NewLink> {
        let text = |name: &str| call.query.get(name).map(str::to_owned);
        if let Some(name) = ["until", "password", "upload"].into_iter().find(|name| text(name).is_some()) {
            return Err(Error::invalid(format!(
                "{name} cannot be in the query: send the whole request as JSON"
            )));
        }
        let (file, path, name, life) = (text("file"), text("path"), text("name"), text("for"));
        if file.is_none() && path.is_none() && !call.body.is_empty() {
            return form(
                call,
                r#"{"file": "Photos", "follow": true, "until": "2027-08-01T00:00:00Z", "password": "…"}"#,
            )
            .await;
        }
        Ok(NewLink { file, follow: switch(call, "follow")?, path, name, life, ..NewLink::default() })
    }

    fn life(&self, now: Timestamp) -> Result<Duration> {
        match (&self.life, self.until) {
            (None, None) => Ok(DEFAULT_LIFETIME),
            (Some(life), None) => duration(life).context("for"),
            (None, Some(until)) => u64::try_from(until.secs.saturating_sub(now.secs))
                .map(Duration::from_secs)
                .map_err(|_| Error::invalid(format!("{until} has passed: choose a later end"))),
            (Some(_), Some(_)) => Err(Error::invalid("for and until cannot be combined: choose one")),
        }
    }
}

fn link_id(text: &str) -> Result<u64> {
    u64::from_str_radix(text, 16).map_err(|_| Error::invalid(format!("\"{text}\" is not a link id")))
}

impl Rest {
    pub(super) async fn give_link(&self, mut call: RestCall) -> Result<Response> {
        let new = NewLink::of(&mut call).await?;
        let password = new.password.as_deref().map(login::password).transpose()?;
        let options = LinkOptions {
            life: new.life(self.cluster.local().accounts().clock.now())?,
            until: new.until,
            follow: new.follow,
            has_password: password.is_some(),
            upload: new.upload,
        };
        let link = if let Some(file) = &new.file {
            let files = self.editing(&call).await?;
            let what = files.get(&TreePath::parse(file)?)?;
            if !options.follow && options.upload.is_none() {
                call.memory.reserve(memory::for_copy(what.node.files())).await?;
            }
            files.share(&what, options).await?
        } else {
            let path = new.path.ok_or_else(|| Error::invalid("parameter path is missing"))?;
            let path = ContentPath::parse(&path)
                .map_err(|odd| Error::invalid(format!("error parsing path: {odd}")))?;
            self.files(&call).share_pinned(&path, new.name.unwrap_or_default(), options).await?
        };
        if let Some(password) = password {
            let set = self.cluster.accounts().set_link_password(link_id(&link.id)?, &password).await;
            set.context("the link has no password yet, and admits nobody: revoke it, and create another")?;
        }
        answer(&self.with_urls(vec![link])?.first())
    }

    pub(super) async fn take_back_link(&self, call: &RestCall) -> Result<Response> {
        self.files(call).unshare(link_id(call.word(1))?).await.map(|()| no_content())
    }
}
