//! Invitations, and the secrets and keys that admit boards to the cluster.
//!
//! A stored invitation contains no secret. Its key is derived from the cluster secret and its id
//! ([`Invitation::key`]), so every member can compute it, nobody else can, and changing the secret
//! invalidates it. The secret itself is replicated once it has been changed, which is safe because only
//! members have the log.
//!
//! There are two further keys. Only members know the membership key, which lets two members that have never
//! heard of each other prove that they belong to the same cluster. Only members that hold content know the
//! content key; it is kept out of the log, because witnesses have the log too.

use super::codec::{to_peer, FORMAT, FORMAT_4};
use super::family::{CommandFamily, EncodedCommand};
use super::members::Member;
use super::transaction::{ApplyError, ApplyResult, Transaction};
use super::types::{Event, Outcome};
use super::version;
use crate::store::record::{self, Blob};
use crate::store::{RaftId, StateStore, Table};
use libp2p::PeerId;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Kind, Result};
use ring::hmac;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Key of the list of [`Invitation`]s in [`Table::Meta`].
const INVITATIONS_KEY: &[u8] = b"invitations";
/// Key of the [`ClusterSecrets`] in [`Table::Meta`]. Without this row, each peer uses its configured secret.
const SECRETS_KEY: &[u8] = b"secrets";
/// The row of the membership key in [`Table::Meta`].
const MEMBERSHIP_KEY: &[u8] = b"membership_key";
/// The row of the [`content_mark`] in [`Table::Meta`]. Without it, the content key is derived from the
/// secret.
const CONTENT_KEY: &[u8] = b"content_key";
/// How many invitations are kept. Ended ones count, because they record which boards joined with them.
const MAX_INVITATIONS: usize = 256;
/// By how many seconds the clocks of two boards may differ.
const SKEW: i64 = 3_600;
/// How many former secrets are still accepted from members.
const MAX_FORMER: usize = 16;

/// A pre-shared key.
pub(super) type Key = [u8; 32];

/// Allows new boards to join.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Invitation {
    /// Never 0.
    pub id: u64,
    pub made: Timestamp,
    /// When the invitation expires.
    pub until: Timestamp,
    /// How many boards may join with it.
    pub boards: u32,
    /// Whether they may be witnesses only.
    pub witness: bool,
    pub guests: Vec<AdmittedGuest>,
}

/// Whether this board has joined by invitation, and only ever as a witness.
#[must_use]
pub fn came_as_witness(invitations: &[Invitation], peer: &PeerId) -> bool {
    let is_with = |known: &&Invitation| known.guests.iter().any(|guest| guest.peer == *peer);
    let mut with = invitations.iter().filter(is_with).peekable();
    with.peek().is_some() && with.all(|known| known.witness)
}

/// A board that joined with an invitation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdmittedGuest {
    pub peer: PeerId,
    pub name: String,
    /// When it joined, by the clock of the board that admitted it.
    pub at: Timestamp,
}

impl Invitation {
    pub const MAX_BOARDS: u32 = 100;

    /// The pre-shared key with which invited boards connect.
    #[must_use]
    pub fn key(id: u64, secret: &Key) -> Key {
        signed(secret, &[b"pinfold: an invitation\0", &id.to_be_bytes()[..]].concat())
    }

    /// A short fingerprint, for comparing keys without revealing them.
    #[must_use]
    pub fn check(key: &Key) -> String {
        data_encoding::HEXLOWER.encode(&signed(key, b"pinfold: a check")[..4])
    }

    /// Whether more boards may join.
    #[must_use]
    pub fn is_open(&self, now: Timestamp) -> bool {
        now < self.until && self.guests.len() < self.boards as usize
    }
}

/// The current and former secrets of a cluster whose secret has been changed.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterSecrets {
    pub present: Key,
    /// Oldest first. Members that were offline during a change reconnect with one of these.
    pub former: Vec<Key>,
}

impl fmt::Debug for ClusterSecrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Secrets").field("former", &self.former.len()).finish_non_exhaustive()
    }
}

/// A change to invitations, secrets or keys. From [`version::TRUST`] on.
#[derive(Clone, PartialEq, Eq)]
pub enum TrustChange {
    Invite(Invitation),
    /// Ends the invitation with this id.
    Withdraw(u64),
    /// Records that a board joins with this invitation. Refused if the invitation has ended.
    Admit(u64, AdmittedGuest),
    /// Replaces the cluster secret, which ends all invitations.
    ChangeSecret {
        from: Key,
        to: Key,
    },
    /// Sets the membership key, unless there already is one. From [`version::OWN_KEYS`] on.
    MembershipKey(Key),
    /// Switches the members' private IPFS network to the key with this [`content_mark`]. From
    /// [`version::OWN_KEYS`] on.
    ContentKey(Key),
}

impl fmt::Debug for TrustChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TrustChange::Invite(invitation) => invitation.fmt(f),
            TrustChange::Withdraw(id) => write!(f, "Withdraw({id:016x})"),
            TrustChange::Admit(id, guest) => write!(f, "Admit({id:016x}, {guest:?})"),
            TrustChange::ChangeSecret { .. } => f.write_str("ChangeSecret"),
            TrustChange::MembershipKey(_) => f.write_str("MembershipKey"),
            TrustChange::ContentKey(_) => f.write_str("ContentKey"),
        }
    }
}

/// Identifies a content key in the log without revealing it to witnesses.
#[must_use]
pub fn content_mark(key: &Key) -> Key {
    signed(key, b"pinfold: the mark of a key to the content")
}

/// Proves to `to` that `from` knows the membership key. Nobody else can replay the proof, because the
/// transport authenticates the sender.
#[must_use]
pub fn membership_proof(key: &Key, from: (RaftId, &PeerId), to: &PeerId) -> Key {
    signed(key, &membership_message(from, to))
}

/// Verifies a membership proof in constant time.
#[must_use]
pub fn is_membership_proof(key: &Key, from: (RaftId, &PeerId), to: &PeerId, proof: &Key) -> bool {
    let key = hmac::Key::new(hmac::HMAC_SHA256, key);
    hmac::verify(&key, &membership_message(from, to), proof).is_ok()
}

fn membership_message((raft_id, from): (RaftId, &PeerId), to: &PeerId) -> Vec<u8> {
    [&b"pinfold: a member\0"[..], &raft_id.to_be_bytes(), &from.to_bytes(), &to.to_bytes()].concat()
}

pub(super) fn signed(key: &Key, words: &[u8]) -> Key {
    let mut made = Key::default();
    made.copy_from_slice(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), words).as_ref());
    made
}

#[derive(Serialize, Deserialize)]
struct InvitationV4<'a> {
    id: u64,
    made: i64,
    until: i64,
    boards: u32,
    witness: bool,
    #[serde(borrow)]
    guests: Vec<GuestV4<'a>>,
}

#[derive(Serialize, Deserialize)]
struct GuestV4<'a> {
    #[serde(borrow)]
    peer: Blob<'a>,
    name: &'a str,
    at: i64,
}

/// The encoding of a [`TrustChange`]. Variants are encoded by index, so new ones must go at the end.
#[derive(Serialize, Deserialize)]
enum TrustV4<'a> {
    #[serde(borrow)]
    Invite(InvitationV4<'a>),
    Withdraw(u64),
    Admit {
        id: u64,
        #[serde(borrow)]
        guest: GuestV4<'a>,
    },
    ChangeSecret(Key, Key),
    MembershipKey(Key),
    ContentKey(Key),
}

impl<'a> GuestV4<'a> {
    fn of(guest: &'a AdmittedGuest) -> Self {
        GuestV4 { peer: guest.peer.to_bytes().into(), name: &guest.name, at: guest.at.secs }
    }

    fn into_guest(self) -> Result<AdmittedGuest> {
        Ok(AdmittedGuest {
            peer: to_peer(&self.peer.0)?,
            name: self.name.into(),
            at: Timestamp::from_secs(self.at),
        })
    }
}

impl<'a> InvitationV4<'a> {
    fn of(invitation: &'a Invitation) -> Self {
        InvitationV4 {
            id: invitation.id,
            made: invitation.made.secs,
            until: invitation.until.secs,
            boards: invitation.boards,
            witness: invitation.witness,
            guests: invitation.guests.iter().map(GuestV4::of).collect(),
        }
    }

    fn into_invitation(self) -> Result<Invitation> {
        Ok(Invitation {
            id: self.id,
            made: Timestamp::from_secs(self.made),
            until: Timestamp::from_secs(self.until),
            boards: self.boards,
            witness: self.witness,
            guests: self.guests.into_iter().map(GuestV4::into_guest).collect::<Result<_>>()?,
        })
    }
}

impl<'a> TrustV4<'a> {
    fn of(trust: &'a TrustChange) -> Self {
        match trust {
            TrustChange::Invite(invitation) => TrustV4::Invite(InvitationV4::of(invitation)),
            TrustChange::Withdraw(id) => TrustV4::Withdraw(*id),
            TrustChange::Admit(id, guest) => TrustV4::Admit { id: *id, guest: GuestV4::of(guest) },
            TrustChange::ChangeSecret { from, to } => TrustV4::ChangeSecret(*from, *to),
            TrustChange::MembershipKey(key) => TrustV4::MembershipKey(*key),
            TrustChange::ContentKey(mark) => TrustV4::ContentKey(*mark),
        }
    }

    fn into_trust(self) -> Result<TrustChange> {
        Ok(match self {
            TrustV4::Invite(invitation) => TrustChange::Invite(invitation.into_invitation()?),
            TrustV4::Withdraw(id) => TrustChange::Withdraw(id),
            TrustV4::Admit { id, guest } => TrustChange::Admit(id, guest.into_guest()?),
            TrustV4::ChangeSecret(from, to) => TrustChange::ChangeSecret { from, to },
            TrustV4::MembershipKey(key) => TrustChange::MembershipKey(key),
            TrustV4::ContentKey(mark) => TrustChange::ContentKey(mark),
        })
    }
}

/// The invitations of this cluster, oldest first.
pub fn invitations(store: &dyn StateStore) -> Result<Vec<Invitation>> {
    decode_invitations(store.get(Table::Meta, INVITATIONS_KEY)?)
}

/// `None` if the cluster secret has never been changed.
pub fn secrets(store: &dyn StateStore) -> Result<Option<ClusterSecrets>> {
    decode_secrets(store.get(Table::Meta, SECRETS_KEY)?)
}

/// `None` until a membership key has been committed.
pub fn membership_key(store: &dyn StateStore) -> Result<Option<Key>> {
    decode_key(store, MEMBERSHIP_KEY)
}

/// The [mark](content_mark) of the content key; `None` if that key is derived from the secret.
pub fn content_key(store: &dyn StateStore) -> Result<Option<Key>> {
    decode_key(store, CONTENT_KEY)
}

fn decode_key(store: &dyn StateStore, row: &[u8]) -> Result<Option<Key>> {
    let row = store.get(Table::Meta, row)?.map(|bytes| record::decode(FORMAT, &bytes)).transpose();
    row.map_err(|fault| fault.into_error("the record of a key of the cluster", Kind::Corrupt))
}

fn decode_invitations(row: Option<Vec<u8>>) -> Result<Vec<Invitation>> {
    let Some(bytes) = row else { return Ok(Vec::new()) };
    let known: Vec<InvitationV4<'_>> = record::decode(FORMAT, &bytes)
        .map_err(|fault| fault.into_error("the list of invitations", Kind::Corrupt))?;
    known.into_iter().map(InvitationV4::into_invitation).collect()
}

fn decode_secrets(row: Option<Vec<u8>>) -> Result<Option<ClusterSecrets>> {
    row.map(|bytes| record::decode(FORMAT, &bytes))
        .transpose()
        .map_err(|fault| fault.into_error("the record of the cluster's secrets", Kind::Corrupt))
}

impl CommandFamily for TrustChange {
    type Model = ();

    /// It has this format to itself.
    const FORMAT: u8 = FORMAT_4;

    fn encode(&self) -> Vec<u8> {
        record::encode(FORMAT_4, &TrustV4::of(self))
    }

    fn decode(encoded: &EncodedCommand<'_>) -> Result<Option<Self>> {
        let read = || encoded.whole::<TrustV4<'_>>()?.into_trust();
        (encoded.form.0 == FORMAT_4).then(read).transpose()
    }

    fn check(&self) -> Result<()> {
        let invalid = |what: &str| Err(Error::invalid(what));
        match self {
            TrustChange::Invite(new) if new.id == 0 => invalid("an invitation has no id"),
            TrustChange::Invite(new) if new.boards == 0 || new.boards > Invitation::MAX_BOARDS => {
                Err(Error::invalid(format!(
                    "an invitation for {} boards; it must be for 1 to {}",
                    new.boards,
                    Invitation::MAX_BOARDS
                )))
            }
            TrustChange::Invite(new) if !new.guests.is_empty() => {
                invalid("a new invitation has guests already")
            }
            TrustChange::Admit(_, guest) if guest.name.len() > Member::MAX_NAME => {
                invalid("the name of the joining board is too long")
            }
            _ => Ok(()),
        }
    }

    fn needs(&self) -> u16 {
        match self {
            TrustChange::MembershipKey(_) | TrustChange::ContentKey(_) => version::OWN_KEYS,
            TrustChange::Invite(_)
            | TrustChange::Withdraw(_)
            | TrustChange::Admit(..)
            | TrustChange::ChangeSecret { .. } => version::TRUST,
        }
    }

    fn apply(self, txn: &mut Transaction) -> ApplyResult<(Outcome, Vec<Event>)> {
        let mut all = decode_invitations(txn.get(Table::Meta, INVITATIONS_KEY)?)?;
        match self {
            TrustChange::Invite(new) => {
                all.retain(|known| known.id != new.id);
                all.push(new);
                let surplus = all.len().saturating_sub(MAX_INVITATIONS);
                all.drain(..surplus);
            }
            TrustChange::Withdraw(id) => {
                if !all.iter().any(|known| known.id == id) {
                    return Err(unknown(id));
                }
                end(&mut all, |known| known.id == id);
            }
            TrustChange::Admit(id, guest) => admit(&mut all, id, guest)?,
            TrustChange::ChangeSecret { from, to } => {
                let known = decode_secrets(txn.get(Table::Meta, SECRETS_KEY)?)?;
                let (mut former, before) =
                    known.map_or((Vec::new(), from), |known| (known.former, known.present));
                for secret in [before, from] {
                    former.retain(|known| *known != secret);
                    former.push(secret);
                }
                former.retain(|known| *known != to);
                let surplus = former.len().saturating_sub(MAX_FORMER);
                former.drain(..surplus);
                let secrets = ClusterSecrets { present: to, former };
                txn.put(Table::Meta, SECRETS_KEY.to_vec(), Some(record::encode(FORMAT, &secrets)))?;
                end(&mut all, |_| true);
            }
            TrustChange::MembershipKey(key) => {
                // Two leaders may each have proposed a key; the first one wins.
                if txn.get(Table::Meta, MEMBERSHIP_KEY)?.is_none() {
                    txn.put(Table::Meta, MEMBERSHIP_KEY.to_vec(), Some(record::encode(FORMAT, &key)))?;
                }
            }
            TrustChange::ContentKey(mark) => {
                txn.put(Table::Meta, CONTENT_KEY.to_vec(), Some(record::encode(FORMAT, &mark)))?;
            }
        }
        let rows: Vec<InvitationV4<'_>> = all.iter().map(InvitationV4::of).collect();
        txn.put(Table::Meta, INVITATIONS_KEY.to_vec(), Some(record::encode(FORMAT, &rows)))?;
        Ok((Outcome::Done, vec![Event::TrustChanged]))
    }
}

fn unknown(id: u64) -> ApplyError {
    ApplyError::Answer(Error::not_found(format!("no such invitation: {id:016x}")))
}

/// Closes the selected invitations, and deletes those that were never used.
fn end(all: &mut Vec<Invitation>, which: impl Fn(&Invitation) -> bool) {
    all.retain(|known| !which(known) || !known.guests.is_empty());
    for known in all.iter_mut().filter(|known| which(known)) {
        known.boards = known.guests.len() as u32;
    }
}

/// A board may reuse its invitation, for example after a lost response or a failed card.
fn admit(all: &mut [Invitation], id: u64, guest: AdmittedGuest) -> ApplyResult<()> {
    let Some(invitation) = all.iter_mut().find(|known| known.id == id) else { return Err(unknown(id)) };
    let refused = |why: String| Err(ApplyError::Answer(Error::forbidden(why)));
    if guest.at.secs + SKEW < invitation.made.secs {
        return refused(format!(
            "that board's clock is wrong ({}), so it cannot tell whether invitation {id:016x} has expired: ask \
             another board, or set its clock",
            guest.at.plain()
        ));
    }
    if guest.at >= invitation.until {
        return refused(format!("invitation {id:016x} has expired: get a new one with `pinfold invite`"));
    }
    if let Some(known) = invitation.guests.iter_mut().find(|known| known.peer == guest.peer) {
        *known = guest;
        return Ok(());
    }
    if invitation.guests.len() >= invitation.boards as usize {
        let names: Vec<&str> = invitation.guests.iter().map(|known| known.name.as_str()).collect();
        return refused(format!(
            "invitation {id:016x} was already used, by {}: get a new one with `pinfold invite`",
            names.join(", ")
        ));
    }
    invitation.guests.push(guest);
    Ok(())
}

#[cfg(test)]
mod tests;
