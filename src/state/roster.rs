//! Who may use the APIs: users, named tokens, ended sessions, and the certificate authority that vouches for
//! the boards.
//!
//! A witness has this row too, so it holds no secrets, only their [`Fingerprint`]s. The secrets are in each
//! board's vault (`accounts::Vault`). Revoking something therefore needs nothing but the log.
//!
//! These structs are serialized as is, so a new field requires a new format.

pub mod addresses;
mod rights;

pub use rights::{Author, Grant, Rights, TokenScope};

use super::codec::{FORMAT_10, FORMAT_6};
use super::family::{self, CommandFamily, CommandTag, EncodedCommand};
use super::transaction::{ApplyError, ApplyResult, Transaction};
use super::tree::{self, EntryId, Lookup as _};
use super::types::{Event, Outcome};
use super::{version, MAX_LINKS};
use crate::store::{record, StateStore, Table};
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::types::Role;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Key of the [`Roster`] in [`Table::Meta`]. It is small, so one row has all of it.
const ROSTER_KEY: &[u8] = b"roster";
/// Most users, and most tokens.
const MAX_ENTRIES: usize = 256;
/// Longest name, bytes.
const MAX_NAME: usize = 256;
/// Ended sessions that are remembered for one user; one more ends all of that user's sessions.
const MAX_ENDED: usize = 32;

/// The SHA-256 of a secret.
pub type Fingerprint = [u8; 32];

/// All maps are keyed by folded name (`input::login::fold`). The proposer folds, so that boards with
/// different Unicode tables agree. Times are seconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roster {
    pub users: BTreeMap<String, User>,
    pub tokens: BTreeMap<String, Token>,
    /// Separate from the users, because those of service.json sign in too.
    pub sign_outs: BTreeMap<String, SignOuts>,
    pub authority: Option<Fingerprint>,
    #[serde(default)]
    pub rights: Rights,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    pub name: String,
    pub read_only: bool,
    /// The fingerprint of the password's salted hash.
    pub password: Fingerprint,
    /// Counts changes. Sessions and tokens are valid for one generation.
    pub generation: u64,
    pub created: i64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    pub name: String,
    pub read_only: bool,
    /// The fingerprint of the token's hash.
    pub secret: Fingerprint,
    /// The owner's key and generation. The token is revoked when that user is changed or removed.
    pub user: Option<(String, u64)>,
    pub created: i64,
    pub expires: Option<i64>,
    pub last_used: Option<i64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignOuts {
    /// Sessions that began in an earlier epoch have ended.
    pub epoch: u64,
    /// Individually ended sessions: their ids and expiry times.
    pub sessions: BTreeMap<u64, i64>,
}

/// From [`version::USERS`] on. Variants are encoded by index, so new ones must go at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RosterChange {
    AddUser {
        key: String,
        user: User,
    },
    ChangeUser {
        key: String,
        password: Option<Fingerprint>,
        read_only: Option<bool>,
    },
    RemoveUser {
        key: String,
    },
    AddToken {
        key: String,
        token: Token,
    },
    RemoveToken {
        key: String,
    },
    TokenUsed {
        secret: Fingerprint,
        at: i64,
    },
    SignOut {
        key: String,
        session: u64,
        expires: i64,
        now: i64,
    },
    SignOutEverywhere {
        key: String,
    },
    /// Without `replace`, an existing authority stays: two boards may create the first one at the same time.
    SetAuthority {
        secret: Fingerprint,
        replace: bool,
    },
    /// Adds the accounts of a backup. Users and tokens that exist stay; the authority is replaced. From
    /// [`version::CLAIMS`] on.
    Merge(#[serde(with = "crate::compat::roster_without_rights")] Box<Roster>),
    /// Replaces the [masks](addresses) of restored links. From [`version::CLAIMS`] on.
    SetLinkMasks(addresses::LinkMasks),
    /// This and the following need [`version::ROLES`].
    AddAccount {
        key: String,
        user: User,
        role: Role,
    },
    /// With `keeps_admin`, it is refused for the last admin: two of them may demote each other at the same
    /// time.
    ChangeAccount {
        key: String,
        password: Option<Fingerprint>,
        role: Role,
        keeps_admin: bool,
    },
    /// Also ends the tokens and links that the user has created, and their rights to folders.
    RemoveAccount {
        key: String,
        keeps_admin: bool,
    },
    GrantToken {
        key: String,
        token: Token,
        grant: Grant,
    },
    /// `forget` are invitations that the cluster no longer remembers.
    SetInviter {
        invitation: u64,
        author: Author,
        forget: Vec<u64>,
    },
    SetLinkPassword {
        link: EntryId,
        password: Fingerprint,
    },
    /// A [`Merge`](RosterChange::Merge) with the backup's [`Rights`].
    MergeWithRights(Box<Roster>),
}

impl RosterChange {
    /// Adds the accounts of a backup, using the variant that older boards understand if possible.
    pub fn merge(mut saved: Roster) -> RosterChange {
        for ended in saved.sign_outs.values_mut().filter(|ended| ended.sessions.len() > MAX_ENDED) {
            ended.end_all();
        }
        if saved.rights == Rights::default() {
            RosterChange::Merge(Box::new(saved))
        } else {
            RosterChange::MergeWithRights(Box::new(saved))
        }
    }
}

impl Roster {
    pub fn has_token(&self, secret: &Fingerprint) -> bool {
        self.tokens.values().any(|token| token.secret == *secret)
    }

    pub(crate) fn load(txn: &mut Transaction) -> Result<Roster> {
        Roster::decode(txn.get(Table::Meta, ROSTER_KEY)?.as_deref())
    }

    /// The stored row, for [`Roster::decode`].
    pub fn row(store: &dyn StateStore) -> Result<Option<Vec<u8>>> {
        store.get(Table::Meta, ROSTER_KEY)
    }

    pub fn decode(row: Option<&[u8]>) -> Result<Roster> {
        let Some(row) = row else { return Ok(Roster::default()) };
        let roster = match row.first() {
            Some(&FORMAT_6) => record::decode(FORMAT_6, row).map(|(users, tokens, sign_outs, authority)| {
                Roster { users, tokens, sign_outs, authority, rights: Rights::default() }
            }),
            _ => record::decode(FORMAT_10, row),
        };
        roster.map_err(|fault| fault.into_error("the list of users", Kind::Corrupt))
    }

    fn encode(&self) -> Vec<u8> {
        if self.rights == Rights::default() {
            return record::encode(FORMAT_6, &(&self.users, &self.tokens, &self.sign_outs, &self.authority));
        }
        record::encode(FORMAT_10, self)
    }

    /// The secrets that it refers to.
    pub fn secrets(&self) -> impl Iterator<Item = Fingerprint> + '_ {
        let passwords = self.users.values().map(|user| user.password);
        let links = self.rights.link_passwords.values().copied();
        passwords.chain(self.tokens.values().map(|token| token.secret)).chain(self.authority).chain(links)
    }

    pub fn user(&self, key: &str) -> Result<&User> {
        self.users.get(key).ok_or_else(|| unknown("user", key))
    }

    fn change(&mut self, change: RosterChange) -> Result<()> {
        match change {
            RosterChange::AddUser { key, user } => add("user", &mut self.users, key, user)?,
            RosterChange::ChangeUser { key, password, read_only } => {
                // A command proposed just before the cluster got roles may find a user who has one by now.
                if read_only.is_some() && self.rights.roles.contains_key(&key) {
                    return Err(Error::conflict("the user was just changed: try again"));
                }
                let user = self.users.get_mut(&key).ok_or_else(|| unknown("user", &key))?;
                let wanted = (password.unwrap_or(user.password), read_only.unwrap_or(user.read_only));
                if wanted != (user.password, user.read_only) {
                    (user.password, user.read_only) = wanted;
                    user.generation = user.generation.wrapping_add(1);
                }
            }
            RosterChange::RemoveUser { key } => {
                self.users.remove(&key).ok_or_else(|| unknown("user", &key))?;
                self.sign_outs.remove(&key);
            }
            RosterChange::AddToken { key, token } => {
                if !token.has_its_user(&self.users) {
                    return Err(Error::conflict("the token's user was just changed or removed: try again"));
                }
                add("token", &mut self.tokens, key, token)?;
            }
            RosterChange::RemoveToken { key } => {
                self.tokens.remove(&key).ok_or_else(|| unknown("token", &key))?;
            }
            RosterChange::TokenUsed { secret, at } => {
                if let Some(token) = self.tokens.values_mut().find(|token| token.secret == secret) {
                    token.last_used = token.last_used.max(Some(at));
                }
            }
            RosterChange::SignOut { key, session, expires, now } => {
                let ended = self.sign_outs_of(key)?;
                ended.sessions.retain(|_, expires| *expires > now);
                ended.sessions.insert(session, expires);
                if ended.sessions.len() > MAX_ENDED {
                    ended.end_all();
                }
            }
            RosterChange::SignOutEverywhere { key } => self.sign_outs_of(key)?.end_all(),
            RosterChange::SetAuthority { secret, replace } => {
                self.authority = self.authority.filter(|_| !replace).or(Some(secret));
            }
            RosterChange::Merge(saved) | RosterChange::MergeWithRights(saved) => self.merge(*saved)?,
            RosterChange::SetLinkMasks(_) => {}
            RosterChange::AddAccount { key, user, role } => {
                add("user", &mut self.users, key.clone(), user)?;
                self.set_role(&key, role)?;
            }
            RosterChange::ChangeAccount { key, password, role, keeps_admin } => {
                if keeps_admin && role != Role::Admin {
                    self.check_other_admin(&key)?;
                }
                let is_new = self.set_role(&key, role)?;
                self.users.entry(key.clone()).and_modify(|user| {
                    user.generation = user.generation.wrapping_add(is_new.into());
                });
                self.change(RosterChange::ChangeUser { key, password, read_only: None })?;
            }
            RosterChange::RemoveAccount { key, keeps_admin } => {
                if keeps_admin {
                    self.check_other_admin(&key)?;
                }
                let grants = &self.rights.grants;
                self.tokens
                    .retain(|name, _| !grants.get(name).is_some_and(|grant| grant.author.is_user(&key)));
                self.change(RosterChange::RemoveUser { key })?;
            }
            RosterChange::GrantToken { key, token, grant } => {
                self.change(RosterChange::AddToken { key: key.clone(), token })?;
                self.rights.grants.insert(key, grant);
            }
            RosterChange::SetInviter { invitation, author, forget } => {
                self.rights.inviters.retain(|known, _| !forget.contains(known));
                self.rights.inviters.insert(invitation, author);
            }
            RosterChange::SetLinkPassword { link, password } => {
                self.rights.link_passwords.insert(link, password);
            }
        }
        self.tokens.retain(|_, token| token.has_its_user(&self.users));
        self.drop_unused_rights();
        Ok(())
    }

    fn merge(&mut self, mut saved: Roster) -> Result<()> {
        for (key, user) in saved.users {
            if self.users.contains_key(&key) {
                continue;
            }
            add("user", &mut self.users, key.clone(), user)?;
            self.rights.roles.extend(saved.rights.roles.remove_entry(&key));
            // Sessions that had ended must not come back with the password that signed them.
            self.sign_outs.extend(saved.sign_outs.remove_entry(&key));
        }
        for (key, mut token) in saved.tokens {
            if let Some((owner, generation)) = &mut token.user {
                let Some(user) = self.users.get(owner) else { continue };
                // A member's token must not become that of an admin of the same name.
                if saved.rights.roles.contains_key(owner) && !self.rights.roles.contains_key(owner) {
                    continue;
                }
                *generation = user.generation;
                token.read_only |= user.read_only;
            }
            if !self.tokens.contains_key(&key) {
                self.rights.grants.extend(saved.rights.grants.remove_entry(&key));
                add("token", &mut self.tokens, key, token)?;
            }
        }
        self.authority = saved.authority.or(self.authority);
        self.rights.link_passwords.extend(saved.rights.link_passwords);
        Ok(())
    }

    fn sign_outs_of(&mut self, key: String) -> Result<&mut SignOuts> {
        let is_known = self.users.contains_key(&key) || self.sign_outs.contains_key(&key);
        if !is_known && self.sign_outs.len() >= 2 * MAX_ENTRIES {
            return Err(Error::too_large(
                "too many users have signed out: change the password to end these sessions",
            ));
        }
        Ok(self.sign_outs.entry(key).or_default())
    }
}

impl Token {
    fn has_its_user(&self, users: &BTreeMap<String, User>) -> bool {
        let Some((key, generation)) = &self.user else { return true };
        users.get(key).is_some_and(|user| user.generation == *generation)
    }
}

impl SignOuts {
    fn end_all(&mut self) {
        self.epoch += 1;
        self.sessions.clear();
    }
}

/// Moves the dates of a token that still expires at `from`.
pub(crate) fn move_token_expiry(
    txn: &mut Transaction,
    secret: &Fingerprint,
    from: i64,
    to: i64,
) -> Result<()> {
    let mut roster = Roster::load(txn)?;
    let token =
        roster.tokens.values_mut().find(|token| token.secret == *secret && token.expires == Some(from));
    let Some(token) = token else { return Ok(()) };
    token.expires = Some(to);
    // Shift the creation time too, because a token created in the future is refused.
    token.created = token.created.saturating_add(to.saturating_sub(from));
    txn.put(Table::Meta, ROSTER_KEY.to_vec(), Some(roster.encode()))
}

fn add<T>(what: &str, all: &mut BTreeMap<String, T>, key: String, new: T) -> Result<()> {
    if all.contains_key(&key) {
        return Err(Error::conflict(format!(
            "the {what} {key:?} already exists: choose another name, or remove it first"
        )));
    }
    if all.len() >= MAX_ENTRIES {
        return Err(Error::too_large(format!(
            "a cluster can have at most {MAX_ENTRIES} {what}s: remove one first"
        )));
    }
    all.insert(key, new);
    Ok(())
}

fn unknown(what: &str, key: &str) -> Error {
    Error::not_found(format!("there is no {what} {key:?}: `{what} ls` lists them"))
}

const CHANGE: CommandTag = (FORMAT_6, 0);

impl CommandFamily for RosterChange {
    type Model = ();

    const FORMAT: u8 = FORMAT_6;

    fn encode(&self) -> Vec<u8> {
        family::encode(CHANGE, self)
    }

    fn decode(encoded: &EncodedCommand<'_>) -> Result<Option<Self>> {
        (encoded.form == CHANGE).then(|| encoded.fields()).transpose()
    }

    fn check(&self) -> Result<()> {
        let names = match self {
            RosterChange::AddUser { key, user: User { name, .. } }
            | RosterChange::AddAccount { key, user: User { name, .. }, .. }
            | RosterChange::GrantToken { key, token: Token { name, .. }, .. }
            | RosterChange::AddToken { key, token: Token { name, .. } } => vec![key, name],
            RosterChange::ChangeUser { key, .. }
            | RosterChange::ChangeAccount { key, .. }
            | RosterChange::RemoveAccount { key, .. }
            | RosterChange::RemoveUser { key }
            | RosterChange::RemoveToken { key }
            | RosterChange::SignOut { key, .. }
            | RosterChange::SignOutEverywhere { key } => vec![key],
            RosterChange::Merge(saved)
                if saved.sign_outs.values().any(|ended| ended.sessions.len() > MAX_ENDED) =>
            {
                return Err(Error::invalid(format!("a user can have at most {MAX_ENDED} ended sessions")));
            }
            RosterChange::Merge(saved) | RosterChange::MergeWithRights(saved) => {
                let users = saved.users.iter().flat_map(|(key, user)| [key, &user.name]);
                users.chain(saved.tokens.iter().flat_map(|(key, token)| [key, &token.name])).collect()
            }
            // Links to pins and links to files are counted separately.
            RosterChange::SetLinkMasks(masks) if masks.len() > 2 * MAX_LINKS => {
                return Err(Error::invalid("there are too many links: revoke some, then restore again"));
            }
            RosterChange::TokenUsed { .. }
            | RosterChange::SetAuthority { .. }
            | RosterChange::SetInviter { .. }
            | RosterChange::SetLinkPassword { .. }
            | RosterChange::SetLinkMasks(_) => Vec::new(),
        };
        match names.iter().all(|name| (1..=MAX_NAME).contains(&name.len())) {
            true => Ok(()),
            false => {
                Err(Error::invalid(format!("the name of a user or token must have 1 to {MAX_NAME} bytes")))
            }
        }
    }

    fn needs(&self) -> u16 {
        match self {
            RosterChange::Merge(_) | RosterChange::SetLinkMasks(_) => version::CLAIMS,
            RosterChange::AddAccount { .. }
            | RosterChange::ChangeAccount { .. }
            | RosterChange::RemoveAccount { .. }
            | RosterChange::GrantToken { .. }
            | RosterChange::SetInviter { .. }
            | RosterChange::MergeWithRights(_)
            | RosterChange::SetLinkPassword { .. } => version::ROLES,
            _ => version::USERS,
        }
    }

    fn needs_disk_space(&self) -> bool {
        matches!(
            self,
            RosterChange::AddUser { .. }
                | RosterChange::AddToken { .. }
                | RosterChange::Merge(_)
                | RosterChange::AddAccount { .. }
                | RosterChange::MergeWithRights(_)
                | RosterChange::GrantToken { .. }
        )
    }

    fn apply(self, txn: &mut Transaction) -> ApplyResult<(Outcome, Vec<Event>)> {
        if let RosterChange::SetLinkMasks(masks) = &self {
            addresses::set(txn, masks)?;
            return Ok((Outcome::Done, Vec::new()));
        }
        let mut roster = Roster::load(txn)?;
        let mut ended = Vec::from_iter(roster.tokens.values().map(|token| token.secret));
        roster.change(self.clone()).map_err(ApplyError::Answer)?;
        ended.retain(|secret| roster.tokens.values().all(|token| token.secret != *secret));
        if !ended.is_empty() && txn.speaks(version::ENDING_LINKS)? {
            tree::end_links_of_tokens(txn, &|token| ended.contains(token))?;
        }
        match self {
            RosterChange::RemoveAccount { key, .. } => {
                if txn.speaks(version::ENDING_LINKS)? {
                    tree::end_offers_read_by(txn, &key)?;
                }
                tree::forget_user(txn, &key)?
            }
            RosterChange::AddUser { key, .. } | RosterChange::AddAccount { key, .. }
                if txn.checks_claims()? =>
            {
                tree::forget_user(txn, &key)?
            }
            RosterChange::SetLinkPassword { .. } => {
                for (link, password) in std::mem::take(&mut roster.rights.link_passwords) {
                    roster.rights.link_passwords.extend(txn.node(link)?.map(|_| (link, password)));
                }
            }
            _ => {}
        }
        txn.put(Table::Meta, ROSTER_KEY.to_vec(), Some(roster.encode()))?;
        Ok((Outcome::Done, vec![Event::TrustChanged]))
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    fn add_user(name: &str) -> RosterChange {
        let user = User { name: name.into(), read_only: false, password: [1; 32], generation: 0, created: 5 };
        RosterChange::AddUser { key: name.into(), user }
    }

    fn add_token(name: &str, user: Option<&str>) -> RosterChange {
        let user = user.map(|user| (user.to_owned(), 0));
        let token = Token {
            name: name.into(),
            read_only: true,
            secret: [2; 32],
            user,
            created: 6,
            expires: Some(9),
            last_used: None,
        };
        RosterChange::AddToken { key: name.into(), token }
    }

    fn sign_out(session: u64, now: i64) -> RosterChange {
        RosterChange::SignOut { key: "ann".into(), session, expires: now + 10, now }
    }

    /// One of each kind, in an order in which all are accepted.
    pub(crate) fn changes() -> Vec<RosterChange> {
        vec![
            add_user("ann"),
            add_user("bob"),
            add_token("backup", Some("ann")),
            add_token("tv", None),
            RosterChange::TokenUsed { secret: [2; 32], at: 7 },
            RosterChange::RemoveToken { key: "tv".into() },
            RosterChange::ChangeUser { key: "bob".into(), password: Some([3; 32]), read_only: Some(true) },
            RosterChange::RemoveUser { key: "bob".into() },
            RosterChange::SignOutEverywhere { key: "ann".into() },
            sign_out(8, 1),
            RosterChange::SetAuthority { secret: [4; 32], replace: false },
        ]
    }

    fn after(changes: impl IntoIterator<Item = RosterChange>) -> Result<Roster, Kind> {
        let mut roster = Roster::default();
        changes.into_iter().try_for_each(|change| roster.change(change)).map_err(|error| error.kind())?;
        Ok(roster)
    }

    #[test]
    fn tokens_end_with_a_change_of_their_user_and_cannot_overtake_it() {
        let role = |read_only| RosterChange::ChangeUser {
            key: "ann".into(),
            password: None,
            read_only: Some(read_only),
        };
        let tokens_after = |change| {
            let roster = after([add_user("ann"), add_token("a", Some("ann")), add_token("b", None), change]);
            roster.expect("accepted").tokens.into_keys().collect::<Vec<_>>()
        };
        assert_eq!(tokens_after(role(false)), ["a", "b"]);
        assert_eq!(tokens_after(role(true)), ["b"]);
        assert_eq!(tokens_after(RosterChange::RemoveUser { key: "ann".into() }), ["b"]);
        assert_eq!(after([add_user("ann"), role(true), add_token("a", Some("ann"))]), Err(Kind::Conflict));
    }

    #[test]
    fn of_two_admins_who_demote_each_other_one_stays() {
        let demote = |key: &str, keeps_admin| RosterChange::ChangeAccount {
            key: key.into(),
            password: None,
            role: Role::Member,
            keeps_admin,
        };
        let then = |last| after([add_user("ann"), add_user("bob"), demote("ann", true), last]);
        assert_eq!(then(demote("bob", true)), Err(Kind::Forbidden));
        let remove = RosterChange::RemoveAccount { key: "bob".into(), keeps_admin: true };
        assert_eq!(then(remove), Err(Kind::Forbidden));
        let roster = then(demote("bob", false)).expect("accepted on a board");
        assert_eq!((roster.role("bob"), roster.users["bob"].generation), (Some(Role::Member), 1));
        assert_eq!(Roster::decode(Some(&roster.encode())), Ok(roster));
    }

    #[test]
    fn the_first_of_two_wins() {
        assert_eq!(after([add_user("ann"), add_user("ann")]), Err(Kind::Conflict));
        let set = |byte, replace| RosterChange::SetAuthority { secret: [byte; 32], replace };
        assert_eq!(after([set(1, false), set(2, false)]).expect("accepted").authority, Some([1; 32]));
        assert_eq!(after([set(1, false), set(2, true)]).expect("accepted").authority, Some([2; 32]));
    }

    #[test]
    fn the_row_is_bounded() {
        assert_eq!(after((0..=MAX_ENTRIES).map(|n| add_user(&n.to_string()))), Err(Kind::TooLarge));
        let ended = |apart: i64| {
            let roster =
                after((0..=MAX_ENDED as u64).map(|n| sign_out(n, n as i64 * apart))).expect("accepted");
            (roster.sign_outs["ann"].epoch, roster.sign_outs["ann"].sessions.len())
        };
        assert_eq!((ended(0), ended(10)), ((1, 0), (0, 1)));
    }
}
