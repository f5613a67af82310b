//! Who may use the APIs: users, named tokens, ended sessions, and the certificate authority that vouches for the boards.
//!
//! A witness has this row too, so it holds no secrets, only their [`Fingerprint`]s. The secrets are in each board's vault
//! (`accounts::Vault`). Revoking something therefore needs nothing but the log.
//!
//! The structs here are their own encoding, field by field: a new field means a new format.

pub mod addresses;

use super::codec::FORMAT_6;
use super::draft::{Draft, Failure, Step};
use super::family::{self, Encoded, Family, Form};
use super::types::{Event, Outcome};
use super::{version, MAX_LINKS};
use crate::store::{record, StateStore, Table};
use pinfold_base::error::{Error, Kind, Result};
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

/// All maps are keyed by folded name (`input::login::fold`). The proposer folds, so that boards with different Unicode tables
/// agree. Times are seconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roster {
    pub users: BTreeMap<String, User>,
    pub tokens: BTreeMap<String, Token>,
    /// Separate from the users, because those of service.json sign in too.
    pub sign_outs: BTreeMap<String, SignOuts>,
    pub authority: Option<Fingerprint>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    pub name: String,
    pub read_only: bool,
    /// Of the password's salted hash.
    pub password: Fingerprint,
    /// Counts changes. Sessions and tokens are valid for one generation.
    pub generation: u64,
    pub created: i64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    pub name: String,
    pub read_only: bool,
    /// Of the token's hash.
    pub secret: Fingerprint,
    /// The key and generation of the user it ends with.
    pub user: Option<(String, u64)>,
    pub created: i64,
    pub expires: Option<i64>,
    pub last_used: Option<i64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignOuts {
    /// Sessions that began in an earlier epoch have ended.
    pub epoch: u64,
    /// So have these: their ids, and when they expire anyway.
    pub sessions: BTreeMap<u64, i64>,
}

/// From [`version::USERS`] on. New variants go to the end: each is known by its place.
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
    /// Adds the accounts of a backup. Users and tokens that exist stay; the authority is replaced. From [`version::CLAIMS`] on.
    Merge(Box<Roster>),
    /// Replaces the [masks](addresses) of restored links. From [`version::CLAIMS`] on.
    SetLinkMasks(addresses::Masks),
}

impl Roster {
    /// The stored row, for [`Roster::decode`].
    pub fn row(store: &dyn StateStore) -> Result<Option<Vec<u8>>> {
        store.get(Table::Meta, ROSTER_KEY)
    }

    pub fn decode(row: Option<&[u8]>) -> Result<Roster> {
        let Some(row) = row else { return Ok(Roster::default()) };
        record::decode(FORMAT_6, row).map_err(|fault| fault.into_error("the list of users", Kind::Corrupt))
    }

    /// The secrets that it refers to.
    pub fn secrets(&self) -> impl Iterator<Item = Fingerprint> + '_ {
        let passwords = self.users.values().map(|user| user.password);
        passwords.chain(self.tokens.values().map(|token| token.secret)).chain(self.authority)
    }

    pub fn user(&self, key: &str) -> Result<&User> {
        self.users.get(key).ok_or_else(|| unknown("user", key))
    }

    fn change(&mut self, change: RosterChange) -> Result<()> {
        match change {
            RosterChange::AddUser { key, user } => add("user", &mut self.users, key, user)?,
            RosterChange::ChangeUser { key, password, read_only } => {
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
            RosterChange::Merge(saved) => self.merge(*saved)?,
            RosterChange::SetLinkMasks(_) => {}
        }
        self.tokens.retain(|_, token| token.has_its_user(&self.users));
        Ok(())
    }

    fn merge(&mut self, mut saved: Roster) -> Result<()> {
        for (key, user) in saved.users {
            if self.users.contains_key(&key) {
                continue;
            }
            add("user", &mut self.users, key.clone(), user)?;
            // Sessions that had ended must not come back with the password that signed them.
            self.sign_outs.extend(saved.sign_outs.remove_entry(&key));
        }
        for (key, mut token) in saved.tokens {
            if let Some((owner, generation)) = &mut token.user {
                let Some(user) = self.users.get(owner) else { continue };
                *generation = user.generation;
                token.read_only |= user.read_only;
            }
            if !self.tokens.contains_key(&key) {
                add("token", &mut self.tokens, key, token)?;
            }
        }
        self.authority = saved.authority.or(self.authority);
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

const CHANGE: Form = (FORMAT_6, 0);

impl Family for RosterChange {
    type Model = ();

    const FORMAT: u8 = FORMAT_6;

    fn encode(&self) -> Vec<u8> {
        family::encode(CHANGE, self)
    }

    fn decode(encoded: &Encoded<'_>) -> Result<Option<Self>> {
        (encoded.form == CHANGE).then(|| encoded.fields()).transpose()
    }

    fn check(&self) -> Result<()> {
        let names = match self {
            RosterChange::AddUser { key, user: User { name, .. } }
            | RosterChange::AddToken { key, token: Token { name, .. } } => vec![key, name],
            RosterChange::ChangeUser { key, .. }
            | RosterChange::RemoveUser { key }
            | RosterChange::RemoveToken { key }
            | RosterChange::SignOut { key, .. }
            | RosterChange::SignOutEverywhere { key } => vec![key],
            RosterChange::Merge(saved)
                if saved.sign_outs.values().any(|ended| ended.sessions.len() > MAX_ENDED) =>
            {
                return Err(Error::invalid(format!("a user can have at most {MAX_ENDED} ended sessions")));
            }
            RosterChange::Merge(saved) => {
                let users = saved.users.iter().flat_map(|(key, user)| [key, &user.name]);
                users.chain(saved.tokens.iter().flat_map(|(key, token)| [key, &token.name])).collect()
            }
            // Links to pins and links to files are counted separately.
            RosterChange::SetLinkMasks(masks) if masks.len() > 2 * MAX_LINKS => {
                return Err(Error::invalid("there are too many links: revoke some, then restore again"));
            }
            RosterChange::TokenUsed { .. }
            | RosterChange::SetAuthority { .. }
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
            _ => version::USERS,
        }
    }

    fn takes_room(&self) -> bool {
        matches!(self, RosterChange::AddUser { .. } | RosterChange::AddToken { .. } | RosterChange::Merge(_))
    }

    fn apply(self, draft: &mut Draft) -> Step<(Outcome, Vec<Event>)> {
        if let RosterChange::SetLinkMasks(masks) = &self {
            addresses::set(draft, masks)?;
            return Ok((Outcome::Done, Vec::new()));
        }
        let mut roster = Roster::decode(draft.get(Table::Meta, ROSTER_KEY)?.as_deref())?;
        roster.change(self).map_err(Failure::Answer)?;
        draft.put(Table::Meta, ROSTER_KEY.to_vec(), Some(record::encode(FORMAT_6, &roster)))?;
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
