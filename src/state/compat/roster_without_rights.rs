//! The encoding of a roster before [`version::ROLES`](crate::version::ROLES), for `#[serde(with)]`.

use crate::roster::{Rights, Roster};
use serde::{Deserialize, Deserializer, Serialize as _, Serializer};

pub(crate) fn serialize<S: Serializer>(roster: &Roster, to: S) -> Result<S::Ok, S::Error> {
    (&roster.users, &roster.tokens, &roster.sign_outs, &roster.authority).serialize(to)
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Box<Roster>, D::Error> {
    let (users, tokens, sign_outs, authority) = Deserialize::deserialize(from)?;
    Ok(Box::new(Roster { users, tokens, sign_outs, authority, rights: Rights::default() }))
}
