//! Bearer tokens: JWTs signed with a key derived from the user's password.
//!
//! A token names its user (`iss`) and may have an expiry (`exp`). A plain password is the signing key itself,
//! as in ipfs-cluster. For a hashed one, the key is derived from the hash and the cluster secret, so the hash
//! alone cannot sign. All of a user's tokens are revoked by changing the password, by switching from a plain
//! to a hashed one, or, if it is hashed, by changing the secret. Sessions of the page and tokens of the
//! cluster's users also carry a [`RevocationStamp`].
//!
//! It must never accept an unsigned token, or one for a user without a password.

use crate::clock::Timestamp;
use crate::password::Password;
use data_encoding::BASE64URL_NOPAD;
use ring::hmac;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Maximum token length in bytes.
const MAX_TOKEN: usize = 8192;
/// Separates the tokens' key from every other use of the hash.
const PURPOSE: &[u8] = b"pinfold: key of the bearer tokens of this password";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct TokenPayload {
    #[serde(rename = "iss")]
    pub user: String,
    /// Seconds since 1970.
    #[serde(rename = "exp", skip_serializing_if = "Option::is_none")]
    pub expires: Option<i64>,
    #[serde(rename = "pinfold", skip_serializing_if = "Option::is_none")]
    pub stamp: Option<RevocationStamp>,
}

/// Allows revoking a token without changing the password.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevocationStamp {
    /// The user's generation when the token was issued.
    pub generation: u64,
    /// Identifies the process that issued it.
    pub run: u64,
    pub session: Option<Session>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    pub id: u64,
    /// How many times the user had signed out everywhere when the session began.
    pub epoch: u64,
}

impl TokenPayload {
    pub fn of(user: &str, expires: Option<Timestamp>) -> TokenPayload {
        TokenPayload { user: user.to_owned(), expires: expires.map(|at| at.secs), stamp: None }
    }

    pub fn session(&self) -> Option<Session> {
        self.stamp?.session
    }
}

/// Derives the signing key; `None` for an empty password, with which anybody could sign.
fn key(password: &Password, secret: Option<&[u8; 32]>, algorithm: hmac::Algorithm) -> Option<hmac::Key> {
    match password {
        Password::Plain(text) if text.is_empty() => None,
        Password::Plain(text) => Some(hmac::Key::new(algorithm, text.as_bytes())),
        Password::Hashed(hashed) => {
            let words = [PURPOSE, secret.map_or(&[], <[u8; 32]>::as_slice)].concat();
            let derived = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, hashed.hash()), &words);
            Some(hmac::Key::new(algorithm, derived.as_ref()))
        }
    }
}

/// Signs a token; `None` if the password is empty.
pub fn issue(claims: &TokenPayload, password: &Password, secret: Option<&[u8; 32]>) -> Option<String> {
    let header = BASE64URL_NOPAD.encode(br#"{"alg":"HS256","typ":"JWT"}"#);
    let signed = format!("{header}.{}", BASE64URL_NOPAD.encode(&serde_json::to_vec(claims).ok()?));
    let signature = hmac::sign(&key(password, secret, hmac::HMAC_SHA256)?, signed.as_bytes());
    Some(format!("{signed}.{}", BASE64URL_NOPAD.encode(signature.as_ref())))
}

fn decode(part: &str) -> Option<Vec<u8>> {
    BASE64URL_NOPAD.decode(part.as_bytes()).ok()
}

fn json(part: &str) -> Option<Value> {
    serde_json::from_slice(&decode(part)?).ok()
}

/// The user that a token names, unverified.
pub fn issuer(token: &str) -> Option<String> {
    let claims = json(token.split('.').nth(1).filter(|_| token.len() <= MAX_TOKEN)?)?;
    claims.get("iss")?.as_str().filter(|user| !user.is_empty()).map(str::to_owned)
}

/// Verifies a token against the password of its [`issuer`], and returns its payload.
pub fn check(token: &str, password: &Password, secret: Option<&[u8; 32]>) -> Option<TokenPayload> {
    let user = issuer(token)?;
    let (signed, signature) = token.rsplit_once('.')?;
    let (header, payload) = signed.split_once('.')?;
    let (header, claims) = (json(header)?, json(payload)?);
    let algorithm = match header.get("alg")?.as_str()? {
        "HS256" => hmac::HMAC_SHA256,
        "HS384" => hmac::HMAC_SHA384,
        "HS512" => hmac::HMAC_SHA512,
        _ => return None,
    };
    let key = key(password, secret, algorithm)?;
    // Compares in constant time.
    hmac::verify(&key, signed.as_bytes(), &decode(signature)?).ok()?;
    let expires = claims["exp"].as_f64().map(|secs| secs as i64);
    let stamp = Option::deserialize(&claims["pinfold"]).ok()?;
    in_time(&claims, Timestamp::now().secs)?.then_some(TokenPayload { user, expires, stamp })
}

/// Whether the time claims that are present hold. `None` when one is not a number.
fn in_time(claims: &Value, now: i64) -> Option<bool> {
    let claim = |name: &str| match claims.get(name) {
        None => Some(None),
        Some(value) => value.as_f64().map(|secs| Some(secs as i64)),
    };
    let (expires, not_before, issued) = (claim("exp")?, claim("nbf")?, claim("iat")?);
    Some(
        expires.is_none_or(|at| now < at)
            && not_before.is_none_or(|at| now >= at)
            && issued.is_none_or(|at| now >= at),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_claims() {
        let holds = |json: &str| in_time(&serde_json::from_str(json).expect("json"), 100);
        assert_eq!(holds(r#"{"exp":101,"nbf":100,"iat":100}"#), Some(true));
        assert_eq!(holds(r#"{"exp":100}"#), Some(false));
        assert_eq!(holds(r#"{"nbf":101}"#), Some(false));
        assert_eq!(holds(r#"{"exp":"soon"}"#), None);
    }

    #[test]
    fn a_token_may_have_an_end() {
        let password = Password::Plain("secret".into());
        for (left, is_valid) in [(60, true), (0, false)] {
            let claims = TokenPayload::of("ann", Some(Timestamp::from_secs(Timestamp::now().secs + left)));
            let token = issue(&claims, &password, None).expect("token");
            assert_eq!(check(&token, &password, None), is_valid.then_some(claims));
        }
    }

    #[test]
    fn a_token_of_the_reference_is_taken() {
        // HS256 over {"iss":"ann"} with the key "secret", made by Python's hmac.
        let token = "eyJhbGciOiJIUzI1NiIsInR5cCI6IkpXVCJ9.eyJpc3MiOiJhbm4ifQ.C6SFetxgiP1n7xP3Z4a-b3Vu4yiqA7LcPT9PClWTkGo";
        let password = Password::Plain("secret".into());
        assert_eq!(check(token, &password, None), Some(TokenPayload::of("ann", None)));
    }
}
