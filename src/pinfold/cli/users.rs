//! `user …`, `token …` and `audit`: who may use the page and the APIs, and what they have done.

use super::commands::{Audit, TokenAdd, UserAdd, UserPassword, UserRm};
use super::ctl::Ctl;
use super::files::{shown, tree_path};
use super::questions::{ask, is_attended};
use super::secrets::new_password;
use hyper::Method;
use pinfold_base::advice::{here, quoted};
use pinfold_base::clock::Timestamp;
use pinfold_base::humanize;
use pinfold_base::input::path::TreePath;
use pinfold_base::input::{login, percent};
use pinfold_base::log::plain;
use pinfold_base::types::{AccessLevel, AuditRecord, FolderAccess, Role, TokenInfo, UserInfo};
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::older_boards;
use pinfold_client::output::Encoding;
use pinfold_client::Query;
use pinfold_cluster::mirrors::{MirrorList, SourceStatus};
use serde_json::{json, Value};
use std::io::Write as _;
use std::path::Path;

/// Records that `audit` shows by default.
const DEFAULT_AUDIT_LIMIT: usize = 50;

fn mode(read_only: bool) -> &'static str {
    if read_only {
        "read-only"
    } else {
        "read-write"
    }
}

fn role(word: &str) -> Outcome<Role> {
    serde_json::from_value(json!(word))
        .map_err(|_| Failure::Usage("the role must be admin, member, guest or read-only".into()))
}

fn ask_for_role() -> Outcome<Role> {
    let question = "Role: admin (manages the cluster), member (keeps files) or guest (reads them)? [member] ";
    match ask(question)? {
        Some(word) if word.is_empty() => Ok(Role::Member),
        word => role(&word.unwrap_or_default().to_lowercase()),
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

/// The last column of a list: who created something, if that is known.
pub(super) fn author(by: Option<&str>) -> String {
    by.map(|by| format!(" | by {}", plain(by))).unwrap_or_default()
}

fn token_line(token: &TokenInfo) -> String {
    let used =
        token.last_used.map_or_else(|| "never used".to_owned(), |at| format!("last used {}", at.plain()));
    let user = token.user.as_ref().map(|user| format!(" | user {}", plain(user))).unwrap_or_default();
    let folder = match token.folder.as_deref() {
        None => String::new(),
        Some("") => " | its folder was removed".to_owned(),
        Some(folder) => {
            format!(" | only {}{}", shown(folder), if token.append_only { ", append-only" } else { "" })
        }
    };
    let locked_out = if token.locked_out { " | shut out by the permissions of its folder" } else { "" };
    format!(
        "{} | {} | {} | {used}{user}{folder}{}{locked_out}\n",
        plain(&token.name),
        mode(token.read_only),
        validity(token),
        author(token.by.as_deref())
    )
}

/// Who can read a folder besides its owner and its tokens.
fn other_readers(access: Option<&FolderAccess>) -> Option<String> {
    let Some(access) = access.filter(|access| access.others == AccessLevel::None) else {
        return Some("all users, including guests,".to_owned());
    };
    let named = access
        .users
        .iter()
        .filter(|(name, right)| **right > AccessLevel::None && !name.starts_with(FolderAccess::TOKEN));
    let names: Vec<_> = named.map(|(name, _)| plain(name)).collect();
    (!names.is_empty()).then(|| names.join(", "))
}

impl Ctl<'_> {
    pub(super) fn user_add(&self, args: &UserAdd) -> Outcome {
        let name = login::name(&args.name)?;
        let chosen = match (&args.role, args.read_only) {
            (Some(_), true) => {
                return Err(Failure::Usage("--role and --read-only cannot be combined".into()))
            }
            (Some(word), false) => Some(role(word)?),
            (None, true) => Some(Role::ReadOnly),
            (None, false) => is_attended().then(ask_for_role).transpose()?,
        };
        let mut user = self.role_fields(chosen.unwrap_or(Role::Admin))?;
        (user["name"], user["password"]) = (json!(name), json!(new_password(args.password_stdin)?));
        let added = self.client.call_with(&Method::POST, "/users?report=true", &user)?.unwrap_or_default();
        if let Some(folder) = added["old_folder"].as_str() {
            let (name, folder) = (plain(&name), plain(folder));
            writeln!(
                std::io::stderr(),
                "{name} starts with an empty folder. The folder of an earlier {name} is now {folder:?}; `access --owner` hands it over."
            )?;
        }
        if let Some(folder) = added["folder"].as_str().filter(|folder| *folder != name) {
            writeln!(
                std::io::stderr(),
                "The private folder of {} is \"{}\", because that name was taken.",
                plain(&name),
                shown(folder)
            )?;
        }
        if chosen.is_none() {
            writeln!(
                std::io::stderr(),
                "{} is an admin; --role member adds a user who only keeps files.",
                plain(&name)
            )?;
        }
        Ok(())
    }

    /// A role as the JSON fields that the board's release understands.
    fn role_fields(&self, role: Role) -> Outcome<Value> {
        if role.is_limited() {
            older_boards::require(self.client, older_boards::ROLES)?;
        } else if older_boards::older(self.client, older_boards::ROLES).is_some() {
            return Ok(json!({ "read_only": !role.writes() }));
        }
        Ok(json!({ "role": role }))
    }

    pub(super) fn user_ls(&mut self) -> Outcome {
        self.list::<UserInfo>("/users", |user| {
            let role = user.role.lowered(user.read_only).name();
            let quota = user.quota.map(|quota| format!(" of {}", humanize::bytes(quota))).unwrap_or_default();
            let used = match user.used > 0 || user.quota.is_some() {
                true => format!(" | {}{quota} used", humanize::bytes(user.used)),
                false => String::new(),
            };
            let links = match user.links {
                0 => String::new(),
                1 => " | 1 link".to_owned(),
                count => format!(" | {count} links"),
            };
            format!(
                "{} | {} | added {} | {role}{used}{links}\n",
                plain(&user.name),
                mode(user.read_only),
                user.created.plain()
            )
        })
    }

    pub(super) fn user_password(&self, args: &UserPassword) -> Outcome {
        self.change_user(&args.name, &json!({ "password": new_password(args.password_stdin)? }))
    }

    pub(super) fn user_role(&self, words: &[String]) -> Outcome {
        self.change_user(&words[0], &self.role_fields(role(&words[1])?)?)
    }

    fn change_user(&self, name: &str, change: &Value) -> Outcome {
        let address = format!("{}?report=true", path("users", name)?);
        let answer = self.client.call_with(&Method::PATCH, &address, change)?.unwrap_or_default();
        for token in answer["ended_tokens"].as_array().into_iter().flatten().filter_map(Value::as_str) {
            let fix = here("`pinfold token add` creates a new one");
            writeln!(std::io::stderr(), "This has ended the token \"{}\"; {fix}.", plain(token))?;
        }
        Ok(())
    }

    pub(super) fn user_rm(&self, args: &UserRm) -> Outcome {
        let address = path("users", &args.name)?;
        let (mut removes, mut heir) = (args.remove_folder, args.give_to.clone());
        if !removes
            && heir.is_none()
            && is_attended()
            && older_boards::older(self.client, older_boards::ROLES).is_none()
        {
            let question =
                "Their private folder: keep (for the admins), remove, or give (to another user)? [keep] ";
            match ask(question)?.map(|word| word.to_lowercase()).as_deref() {
                Some("" | "keep") => {}
                Some("remove") => removes = true,
                Some("give") => heir = Some(ask("To whom? ")?.unwrap_or_default()),
                _ => return Err(Failure::Usage("nobody was removed: answer keep, remove or give".into())),
            }
        }
        let mut query = Query::default();
        query.switch("remove-folder", removes);
        query.option("give-to", heir);
        let offered = self.offers().unwrap_or_default();
        self.client.call(&Method::DELETE, &query.on(&address))?;
        let Some(left) = offered.first().and_then(|_| self.offers()) else { return Ok(()) };
        for ended in offered.iter().filter(|offer| left.iter().all(|other| other.name != offer.name)) {
            let fix = here("`pinfold mirror offer` renews it");
            writeln!(
                std::io::stderr(),
                "the offer of \"{}\" has ended, because its readers have changed; {fix}",
                shown(&ended.path)
            )?;
        }
        Ok(())
    }

    /// `None` if the board does not say, as one without mirrors does.
    fn offers(&self) -> Option<Vec<SourceStatus>> {
        Some(
            self.client
                .ask::<MirrorList>(&Method::GET, "/mirrors")
                .ok()?
                .0
                .sources
                .into_iter()
                .filter(|source| source.offered)
                .collect(),
        )
    }

    pub(super) fn token_rm(&self, name: &str) -> Outcome {
        self.client.call(&Method::DELETE, &path("tokens", name)?).map(drop)
    }

    pub(super) fn token_add(&mut self, args: &TokenAdd) -> Outcome {
        let mut wanted =
            json!({ "name": args.name, "for": args.life, "read_only": args.read_only, "user": args.user });
        // Older boards refuse fields that they do not know.
        if args.folder.is_some() || args.append_only {
            (wanted["folder"], wanted["append_only"]) = (json!(args.folder), json!(args.append_only));
        }
        if args.private {
            wanted["private"] = json!(true);
        }
        let value = self.client.call_with(&Method::POST, "/tokens", &wanted)?.unwrap_or_default();
        if let Some(folder) = &args.folder {
            self.describe_folder(&tree_path(folder)?, args.append_only)?;
        }
        if self.out.encoding == Encoding::Json {
            return self.out.json(&value);
        }
        let new: TokenInfo = serde_json::from_value(value)
            .map_err(|e| Failure::Transport(format!("unexpected answer to POST /tokens: {e}")))?;
        self.out.text(&format!("{}\n", plain(new.token.as_deref().unwrap_or_default())))?;
        self.out.flush()?;
        let mode = if new.append_only { "append-only" } else { mode(new.read_only) };
        let folder =
            new.folder.as_ref().map(|folder| format!(" for \"{}\"", shown(folder))).unwrap_or_default();
        Ok(writeln!(
            std::io::stderr(),
            "This {mode} token{folder} {}. Save it now: it cannot be shown again.",
            validity(&new)
        )?)
    }

    /// Says who else can read the folder of a new token, and warns if nothing limits its history.
    fn describe_folder(&self, folder: &TreePath, is_append_only: bool) -> Outcome {
        let top = TreePath(folder.0.iter().take(1).cloned().collect());
        let Ok((stat, _)) = self.stat(&top) else { return Ok(()) };
        let top = shown(&top.to_string());
        if let Some(readers) = other_readers(stat.info.access.as_ref()) {
            writeln!(
                std::io::stderr(),
                "{readers} can read \"{top}\" too; a token made with --private has its folder to itself"
            )?;
        }
        if is_append_only && stat.info.quota.is_none() {
            let fix = here(format!("`pinfold quota {} SIZE` sets one", quoted(Path::new(&top))));
            writeln!(
                std::io::stderr(),
                "warning: \"{top}\" has no quota, so this token can fill the boards with old versions; {fix}"
            )?;
        }
        Ok(())
    }

    pub(super) fn token_ls(&mut self) -> Outcome {
        self.list("/tokens", token_line)
    }

    pub(super) fn audit(&mut self, args: &Audit) -> Outcome {
        let limit =
            Some(args.limit.unwrap_or(DEFAULT_AUDIT_LIMIT)).filter(|limit| *limit > 0).unwrap_or(usize::MAX);
        self.list::<AuditRecord>(&format!("/audit?limit={}", limit.min(u32::MAX as usize)), |record| {
            let or = |text: &str, otherwise: &str| {
                plain(if text.is_empty() { otherwise } else { text }).into_owned()
            };
            format!(
                "{} | {} | {} | {}\n",
                Timestamp::from_secs(record.time).plain(),
                or(&record.user, "no login"),
                or(&record.address, "on a board"),
                plain(&record.action)
            )
        })
    }
}
