//! The invite token: what a second peer must know to join the first, in one text to paste.
//!
//! `pinfold1:` and base64url of
//!
//! ```text
//! version (1 byte) | length of the rest (2 bytes, big endian) | body (postcard) | checksum (4 bytes)
//! ```
//!
//! The checksum is a truncated SHA-256 of everything before it, and the length distinguishes a truncated
//! paste from a corrupted one. Versions 2 and 3 are invitations, which expire. Version 1 carries the cluster
//! secret itself, for clusters with a board whose release predates invitations. Credentials must never be
//! logged, so `Debug` omits them.

use super::setting::Secret;
use data_encoding::BASE64URL_NOPAD;
use libp2p::multiaddr::Protocol;
use libp2p::Multiaddr;
use pinfold_base::advice::elsewhere;
use pinfold_base::error::{Error, Result};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::fmt;

/// What every token begins with.
pub const PREFIX: &str = "pinfold1:";
/// The most addresses in a token; more make it too long to paste, and one that works is enough.
pub const MAX_PEERS: usize = 16;
const MAX_TOKEN: usize = 8192;
/// The longest name of a cluster.
const MAX_NAME: usize = 255;
/// Format of the body that has the cluster's secret.
const SECRET: u8 = 1;
/// Format of the body that has an invitation.
const INVITATION: u8 = 2;
/// The same body, in an invitation that also opens the page of the board that joins.
const OPENS_PAGE: u8 = 3;
/// Bytes before the body.
const HEAD: usize = 3;
/// Bytes after the body.
const CHECKSUM: usize = 4;

/// The credential with which the token's bearer joins.
#[derive(Clone, PartialEq, Eq)]
pub enum JoinCredential {
    Secret(Secret),
    /// An invitation's key, with which the bearer requests the cluster secret.
    Invitation {
        id: u64,
        key: [u8; 32],
    },
}

#[derive(Clone, PartialEq, Eq)]
pub struct InviteToken {
    pub credential: JoinCredential,
    pub cluster_id: u64,
    /// Its name, for people; may be empty.
    pub cluster_name: String,
    /// Where its peers are, each with `/p2p/<peer id>`.
    pub peers: Vec<Multiaddr>,
    /// Whether the board that joins is to open its page. Only an invitation can say so.
    pub opens_page: bool,
}

impl fmt::Debug for InviteToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Invite")
            .field("cluster_id", &self.cluster_id)
            .field("cluster_name", &self.cluster_name)
            .field("peers", &self.peers)
            .finish_non_exhaustive()
    }
}

#[derive(Serialize, Deserialize)]
struct TokenBody {
    secret: Option<[u8; 32]>,
    cluster_id: u64,
    cluster_name: String,
    /// Multiaddresses in their binary form.
    peers: Vec<Vec<u8>>,
}

#[derive(Serialize, Deserialize)]
struct InvitationBody {
    id: u64,
    key: [u8; 32],
    cluster_id: u64,
    cluster_name: String,
    peers: Vec<Vec<u8>>,
}

fn checksum(bytes: &[u8]) -> [u8; CHECKSUM] {
    let digest = Sha256::digest(bytes);
    let mut sum = [0; CHECKSUM];
    sum.copy_from_slice(&digest[..CHECKSUM]);
    sum
}

fn names_its_peer(address: &Multiaddr) -> bool {
    matches!(address.iter().last(), Some(Protocol::P2p(_)))
}

impl InviteToken {
    /// Writes the token. Addresses beyond [`MAX_PEERS`] are left out.
    pub fn to_token(&self) -> Result<String> {
        if self.peers.is_empty() {
            return Err(Error::invalid("an invitation needs the address of at least one peer"));
        }
        if let Some(bad) = self.peers.iter().find(|a| !names_its_peer(a)) {
            return Err(Error::invalid(format!(
                "the address {bad} in an invitation does not end in /p2p/<peer id>"
            )));
        }
        if self.cluster_name.len() > MAX_NAME {
            return Err(Error::invalid(format!("the cluster's name is longer than {MAX_NAME} bytes")));
        }
        let (cluster_id, cluster_name) = (self.cluster_id, self.cluster_name.clone());
        let peers = self.peers.iter().take(MAX_PEERS).map(Multiaddr::to_vec).collect();
        let (version, body) = match &self.credential {
            JoinCredential::Secret(secret) => {
                let secret = secret.psk();
                (SECRET, postcard::to_stdvec(&TokenBody { secret, cluster_id, cluster_name, peers }))
            }
            JoinCredential::Invitation { id, key } => {
                let (id, key) = (*id, *key);
                let body = InvitationBody { id, key, cluster_id, cluster_name, peers };
                (if self.opens_page { OPENS_PAGE } else { INVITATION }, postcard::to_stdvec(&body))
            }
        };
        let body = body.map_err(|e| Error::internal(format!("encoding an invitation: {e}")))?;
        let rest = u16::try_from(body.len() + CHECKSUM)
            .map_err(|_| Error::too_large("the addresses of the invitation are too long"))?;
        let mut bytes = vec![version];
        bytes.extend(rest.to_be_bytes());
        bytes.extend(body);
        bytes.extend(checksum(&bytes));
        let token = format!("{PREFIX}{}", BASE64URL_NOPAD.encode(&bytes));
        if token.len() > MAX_TOKEN {
            return Err(Error::too_large("the addresses of the invitation are too long"));
        }
        Ok(token)
    }

    /// Reads a token. Blanks and line breaks, which mail programs put into it, do not matter.
    pub fn parse(text: &str) -> Result<Self> {
        if text.len() > MAX_TOKEN * 2 {
            return Err(Error::invalid(elsewhere(
                "this is not a token: it is far too long; paste what `pinfold invite` printed",
            )));
        }
        let text: String = text.chars().filter(|c| !c.is_whitespace()).collect();
        let text = text.trim_matches(['"', '\'', '`']);
        let Some(encoded) = text.strip_prefix(PREFIX) else {
            return Err(not_a_token(text));
        };
        let changed =
            || Error::invalid("the token is damaged: a character is wrong; copy it again, completely");
        let incomplete = |have: usize, want: usize| {
            Error::invalid(format!(
                "the token is incomplete: {have} of its {want} characters are there; copy it again, to its end"
            ))
        };
        // Truncated base64 may end mid-byte. Decode the complete part, to learn the expected length.
        let bytes = match BASE64URL_NOPAD.decode(encoded.as_bytes()) {
            Ok(bytes) => bytes,
            Err(e) => {
                if let Some(wrong) =
                    encoded.chars().find(|c| !c.is_ascii_alphanumeric() && !"-_".contains(*c))
                {
                    return Err(Error::invalid(format!(
                        "the token is damaged: it contains {wrong:?}, which no token has; copy it again, completely"
                    )));
                }
                // All characters are valid, so the error is at the end: a bad length, or non-zero trailing
                // bits.
                let whole = encoded.get(..e.position / 4 * 4).unwrap_or_default();
                BASE64URL_NOPAD.decode(whole.as_bytes()).unwrap_or_default()
            }
        };
        let Some((head, rest)) = bytes.split_first_chunk::<HEAD>() else {
            return Err(Error::invalid(
                "the token is incomplete: most of it is missing; copy it again, to its end",
            ));
        };
        let [version, high, low] = *head;
        let length = usize::from(u16::from_be_bytes([high, low]));
        let want = PREFIX.len() + BASE64URL_NOPAD.encode_len(HEAD + length);
        let have = text.len();
        if version > OPENS_PAGE {
            return Err(Error::version(format!(
                "the token has version {version}, but this pinfold supports only up to version {OPENS_PAGE}; update \
                 pinfold on this board"
            )));
        }
        if version < SECRET || length < CHECKSUM {
            return Err(changed());
        }
        if have < want {
            return Err(incomplete(have, want));
        }
        if have > want || rest.len() != length {
            return Err(changed());
        }
        let (signed, sum) = bytes.split_at(bytes.len() - CHECKSUM);
        if checksum(signed) != sum {
            return Err(changed());
        }
        Self::decode_body(version, signed.get(HEAD..).unwrap_or_default())
    }

    /// The checksum has been verified, so any error here was in the token when it was created.
    fn decode_body(version: u8, bytes: &[u8]) -> Result<Self> {
        let broken = |what: &str| {
            let fix = "create a new one with `pinfold invite`";
            Error::corrupt(elsewhere(format!("the token contains {what}; {fix}")))
        };
        let unreadable = |_| broken("something this pinfold cannot read");
        let (credential, body, left) = match version {
            SECRET => {
                let (mut body, left): (TokenBody, _) =
                    postcard::take_from_bytes(bytes).map_err(unreadable)?;
                let secret = body.secret.take().map_or(Secret::NONE, Secret::new);
                (JoinCredential::Secret(secret), body, left)
            }
            _ => {
                let (body, left): (InvitationBody, _) =
                    postcard::take_from_bytes(bytes).map_err(unreadable)?;
                let InvitationBody { id, key, cluster_id, cluster_name, peers } = body;
                (
                    JoinCredential::Invitation { id, key },
                    TokenBody { secret: None, cluster_id, cluster_name, peers },
                    left,
                )
            }
        };
        if !left.is_empty() {
            return Err(broken("more than this pinfold can read"));
        }
        if body.peers.is_empty() || body.peers.len() > MAX_PEERS {
            return Err(broken("an invalid number of addresses"));
        }
        if body.cluster_name.len() > MAX_NAME || body.cluster_name.chars().any(char::is_control) {
            return Err(broken("an invalid cluster name"));
        }
        let peers = body
            .peers
            .into_iter()
            .map(|bytes| Multiaddr::try_from(bytes).ok().filter(names_its_peer))
            .collect::<Option<Vec<_>>>()
            .ok_or_else(|| broken("an invalid address"))?;
        Ok(InviteToken {
            credential,
            cluster_id: body.cluster_id,
            cluster_name: body.cluster_name,
            peers,
            opens_page: version == OPENS_PAGE,
        })
    }
}

fn not_a_token(text: &str) -> Error {
    if text.is_empty() {
        return Error::invalid(elsewhere(
            "no token given; paste what `pinfold invite` printed on a peer of the cluster",
        ));
    }
    if PREFIX.starts_with(text) {
        return Error::invalid("the token is incomplete: most of it is missing; copy it again, to its end");
    }
    let other_version = text
        .strip_prefix("pinfold")
        .and_then(|rest| rest.split_once(':'))
        .is_some_and(|(digits, _)| !digits.is_empty() && digits.chars().all(|c| c.is_ascii_digit()));
    if other_version {
        return Error::version("the token is newer than this pinfold supports; update pinfold on this board");
    }
    Error::invalid(elsewhere(format!(
        "this is not a token: tokens start with {PREFIX}; paste what `pinfold invite` printed on a peer of the cluster"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinfold_base::Kind;

    fn invite(peers: usize) -> InviteToken {
        let peer = "12D3KooWEnbHdSKYsWy2jFd9srbdrcvABEUsL5vRQZk97cjJZdxy";
        InviteToken {
            opens_page: false,
            credential: JoinCredential::Secret(Secret::new(std::array::from_fn(|i| i as u8))),
            cluster_id: 0x1234_5678_9abc_def0,
            cluster_name: "home".into(),
            peers: (0..peers)
                .map(|n| format!("/ip4/192.168.1.{n}/tcp/9096/p2p/{peer}").parse().expect("addr"))
                .collect(),
        }
    }

    #[test]
    fn a_token_says_what_was_put_in() {
        for peers in [1, 3, MAX_PEERS] {
            let invite = invite(peers);
            let token = invite.to_token().expect("token");
            assert!(token.starts_with("pinfold1:"));
            assert_eq!(InviteToken::parse(&token), Ok(invite));
        }
        let (id, key) = (7, std::array::from_fn(|i| i as u8));
        let ends = InviteToken { credential: JoinCredential::Invitation { id, key }, ..invite(2) };
        for invite in [InviteToken { opens_page: true, ..ends.clone() }, ends] {
            assert_eq!(InviteToken::parse(&invite.to_token().expect("token")), Ok(invite));
        }
        let open = InviteToken { credential: JoinCredential::Secret(Secret::NONE), ..invite(1) };
        assert_eq!(InviteToken::parse(&open.to_token().expect("token")), Ok(open));
        let many = InviteToken::parse(&invite(40).to_token().expect("token")).expect("parse");
        assert_eq!(many.peers.len(), MAX_PEERS);
    }

    #[test]
    fn blanks_quotes_and_line_breaks_do_not_matter() {
        let invite = invite(2);
        let token = invite.to_token().expect("token");
        let (a, b) = token.split_at(token.len() / 2);
        assert_eq!(InviteToken::parse(&format!("  \"{a}\r\n   {b}\"\n")), Ok(invite));
    }

    #[test]
    fn every_cut_token_is_said_to_be_incomplete() {
        let token = invite(2).to_token().expect("token");
        for end in 1..token.len() {
            let error = InviteToken::parse(&token[..end]).expect_err("cut");
            assert!(error.message().starts_with("the token is incomplete"), "cut at {end}: {error}");
        }
    }

    #[test]
    fn every_changed_token_is_refused() {
        let original = invite(2);
        let token = original.to_token().expect("token");
        for at in 0..token.len() {
            for replacement in ['A', 'b', '_', '!', 'é'] {
                let mut chars: Vec<char> = token.chars().collect();
                if chars[at] == replacement {
                    continue;
                }
                chars[at] = replacement;
                let text: String = chars.into_iter().collect();
                assert!(InviteToken::parse(&text).is_err(), "changed at {at} to {replacement}");
            }
        }
        assert!(InviteToken::parse(&format!("{token}AAAA"))
            .expect_err("longer")
            .message()
            .contains("damaged"));
    }

    #[test]
    fn what_is_no_token_is_named_so() {
        for (text, words, kind) in [
            ("", "no token given", Kind::Invalid),
            ("/ip4/1.2.3.4/tcp/1", "not a token", Kind::Invalid),
            ("pinfold2:AAAA", "newer than this pinfold", Kind::Version),
            ("pinfold1:", "incomplete", Kind::Invalid),
            ("pinf", "incomplete", Kind::Invalid),
        ] {
            let error = InviteToken::parse(text).expect_err(text);
            assert!(error.message().contains(words), "{text}: {error}");
            assert_eq!(error.kind(), kind, "{text}");
        }
        assert!(InviteToken::parse(&"x".repeat(1 << 20)).is_err());
        let newer = format!("{PREFIX}{}", BASE64URL_NOPAD.encode(&[9, 0, 4, 1, 2, 3, 4]));
        assert_eq!(InviteToken::parse(&newer).expect_err("newer").kind(), Kind::Version);
    }

    #[test]
    fn a_well_formed_token_with_nonsense_inside_is_refused() {
        let forge = |body: Vec<u8>| {
            let mut bytes = vec![SECRET];
            bytes.extend(((body.len() + CHECKSUM) as u16).to_be_bytes());
            bytes.extend(body);
            bytes.extend(checksum(&bytes));
            InviteToken::parse(&format!("{PREFIX}{}", BASE64URL_NOPAD.encode(&bytes)))
        };
        let body = |peers: Vec<Vec<u8>>, name: &str| {
            let body = TokenBody { secret: None, cluster_id: 1, cluster_name: name.into(), peers };
            postcard::to_stdvec(&body).expect("encode")
        };
        let no_id: Multiaddr = "/ip4/1.2.3.4/tcp/1".parse().expect("addr");
        for bad in [
            Vec::new(),
            vec![0xff; 40],
            body(Vec::new(), ""),
            body(vec![no_id.to_vec()], ""),
            body(vec![vec![0xff; 5]], ""),
            body(vec![invite(1).peers[0].to_vec()], "a\nb"),
            body(vec![invite(1).peers[0].to_vec(); 17], ""),
        ] {
            assert_eq!(forge(bad).expect_err("nonsense").kind(), Kind::Corrupt);
        }
        let mut long = body(vec![invite(1).peers[0].to_vec()], "");
        assert!(forge(long.clone()).is_ok());
        long.push(0);
        assert_eq!(forge(long).expect_err("more").kind(), Kind::Corrupt);
    }

    #[test]
    fn the_secret_does_not_show() {
        let text = format!("{:?}", invite(1));
        assert!(text.contains("home") && !text.contains("secret"), "{text}");
    }

    #[test]
    fn an_invitation_needs_addresses_with_peer_ids() {
        assert!(invite(0).to_token().is_err());
        let bad = InviteToken { peers: vec!["/ip4/1.2.3.4/tcp/1".parse().expect("addr")], ..invite(1) };
        assert!(bad.to_token().expect_err("no id").message().contains("/ip4/1.2.3.4/tcp/1"));
    }
}
