//! Fuzzes bearer tokens, which must authenticate their user, and invitation tokens, which must be intact.

use super::{credentials::pair, same};
use data_encoding::{BASE64URL_NOPAD, HEXLOWER};
use pinfold_base::password::Password;
use pinfold_base::token::{check, issue, issuer, TokenPayload};
use pinfold_config::{InviteToken, JoinCredential};
use ring::hmac;
use sha2::{Digest, Sha256};
use testkit::fuzz::Input;

/// Tries bearer tokens with arbitrary claims and valid or invalid signatures, invitations with arbitrary
/// bodies and valid or invalid checksums, and arbitrary text as either. Only the right key may authenticate,
/// and only as its own user.
pub fn tokens(data: &[u8]) {
    let mut input = Input(data);
    let password = Password::Plain("a secret of ann's".to_owned());
    match input.below(5) {
        0 => {
            let text = input.text();
            assert_eq!(check(&text, &password, None), None, "a token that nobody signed was taken");
            if let Some((user, given)) = pair(&text) {
                assert_eq!(same(&user, &given), user == given);
            }
        }
        1 => {
            let (signed, header) = (input.flag(), input.bytes());
            let claims = input.rest();
            let text = format!("{}.{}", BASE64URL_NOPAD.encode(header), BASE64URL_NOPAD.encode(claims));
            let key: &[u8] = if signed { b"a secret of ann's" } else { b"" };
            let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes());
            let token = format!("{text}.{}", BASE64URL_NOPAD.encode(signature.as_ref()));
            if let Some(TokenPayload { user, .. }) = check(&token, &password, None) {
                assert!(
                    signed && issuer(&token).as_ref() == Some(&user),
                    "{user} was proven by a wrong signature"
                );
            }
        }
        2 => {
            let mut token =
                issue(&TokenPayload::of("ann", None), &password, None).expect("a token").into_bytes();
            let before = token.clone();
            for _ in 0..=input.below(3) {
                let at = input.below(token.len());
                token[at] = input.byte();
            }
            let text = String::from_utf8_lossy(&token).into_owned();
            // The last base64 character may have unused bits, but the decoder rejects a change to those too.
            assert_eq!(check(&text, &password, None).is_some(), token == before, "{text}");
        }
        3 => invitation(&input.text()),
        _ => {
            let mut bytes = vec![1 + u8::from(input.flag())];
            let body = input.rest();
            bytes.extend((body.len() as u16 + 4).to_be_bytes());
            bytes.extend_from_slice(body);
            let sum = Sha256::digest(&bytes);
            bytes.extend_from_slice(&sum[..4]);
            invitation(&format!("pinfold1:{}", BASE64URL_NOPAD.encode(&bytes)));
        }
    }
}

fn invitation(text: &str) {
    match InviteToken::parse(text) {
        Ok(invite) => {
            let token = invite.to_token().expect("what was read can be written");
            assert_eq!(InviteToken::parse(&token).expect("read again"), invite);
            let key = match &invite.credential {
                JoinCredential::Secret(secret) => secret.psk(),
                JoinCredential::Invitation { key, .. } => Some(*key),
            };
            if let Some(key) = key {
                let shown = format!("{invite:?}");
                assert!(!shown.contains(&HEXLOWER.encode(&key)), "the secret is shown");
            }
        }
        Err(error) => assert!(!error.message().is_empty()),
    }
}
