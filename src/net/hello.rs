//! The first message in each direction of a private-network connection.
//!
//! Each end sends a 24-byte *hello*: flags, random bytes, and a tag that only a holder of the key can
//! compute. A program that does not know tags (pinfold 0.4 and older, Kubo with a `swarm.key`) reads it as
//! the nonce of libp2p's private-network protocol, and the connection continues with that
//! ([`psk`](super::psk)). Two pinfold peers recognise each other's tags and switch to
//! [`sealed`](super::sealed).
//!
//! The listener reads the dialer's hello before sending its own, so that the tag shows which of its
//! [`keys`](super::keys) the dialer uses. The first byte holds the flags. A peer leaves unknown bits at zero,
//! and an offer applies only if both ends make it.

use super::keys::{Key, KeyScope, Keyring};
use super::transport::CountingSocket;
use futures::{AsyncReadExt, AsyncWriteExt};
use pinfold_base::tls::has_aes;
use ring::hmac;
use std::io;

/// A hello is as long as libp2p's nonce.
const LENGTH: usize = 24;
/// Offset of the tag.
const TAG: usize = 16;
/// Offer: the sender's processor has instructions for AES.
const OFFERS_AES: u8 = 1;
/// Set by a listener that is dialled with a members-only key. After authenticating the dialer, it sends one
/// byte that admits or rejects it.
const SENDS_VERDICT: u8 = 2;

pub(super) type Hello = [u8; LENGTH];

/// The outcome of exchanging hellos.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum NegotiatedMode {
    /// Both are pinfold and have this key.
    Sealed {
        key: Key,
        /// Whom the listener admits with this key.
        pass: KeyScope,
        /// Whether both have instructions for AES.
        aes: bool,
        /// Whether the listener will send an admission verdict.
        judged: bool,
        /// The hello of the dialer, then that of the listener.
        hellos: [Hello; 2],
    },
    /// The other end knows no tags, or has another key.
    Masked { key: Key, ours: Hello, theirs: Hello },
}

/// Exchanges hellos as the dialer.
pub(super) async fn call(socket: &mut CountingSocket, key: &Key) -> io::Result<NegotiatedMode> {
    let (ours, mut theirs) = (hello(key, 0, None)?, [0; LENGTH]);
    send_hello(socket, &ours).await?;
    socket.read_exact(&mut theirs).await?;
    Ok(answered(key, ours, theirs))
}

/// Exchanges hellos as the listener. If no key matches the tag, falls back to libp2p's protocol with the
/// current key.
pub(super) async fn answer(
    socket: &mut CountingSocket,
    present: &Key,
    ring: &Keyring,
) -> io::Result<NegotiatedMode> {
    let mut theirs = [0; LENGTH];
    socket.read_exact(&mut theirs).await?;
    let (ours, mode) = answer_to(theirs, present, ring)?;
    send_hello(socket, &ours).await?;
    Ok(mode)
}

async fn send_hello(socket: &mut CountingSocket, hello: &Hello) -> io::Result<()> {
    socket.write_all(hello).await?;
    socket.flush().await
}

/// The mode that the dialer derives from the listener's hello.
fn answered(key: &Key, ours: Hello, theirs: Hello) -> NegotiatedMode {
    match theirs[TAG..] == tag(key, &theirs, Some(&ours)) {
        true => sealed(key, KeyScope::Anyone, [ours, theirs]),
        false => NegotiatedMode::Masked { key: *key, ours, theirs },
    }
}

/// The listener's reply to a hello, and the resulting mode.
fn answer_to(theirs: Hello, present: &Key, ring: &Keyring) -> io::Result<(Hello, NegotiatedMode)> {
    let mut keys =
        std::iter::once((present, KeyScope::Anyone)).chain(ring.others.iter().map(|(k, p)| (k, *p)));
    Ok(match keys.find(|(key, _)| theirs[TAG..] == tag(key, &theirs, None)) {
        Some((key, pass)) => {
            let ours = hello(key, if pass == KeyScope::Members { SENDS_VERDICT } else { 0 }, Some(&theirs))?;
            (ours, sealed(key, pass, [theirs, ours]))
        }
        None => {
            let ours = hello(present, 0, Some(&theirs))?;
            (ours, NegotiatedMode::Masked { key: *present, ours, theirs })
        }
    })
}

fn sealed(key: &Key, pass: KeyScope, hellos: [Hello; 2]) -> NegotiatedMode {
    let (aes, judged) = (hellos[0][0] & hellos[1][0] & OFFERS_AES != 0, hellos[1][0] & SENDS_VERDICT != 0);
    NegotiatedMode::Sealed { key: *key, pass, aes, judged, hellos }
}

fn hello(key: &Key, flags: u8, answers: Option<&Hello>) -> io::Result<Hello> {
    let mut hello = [0; LENGTH];
    getrandom::fill(&mut hello)
        .map_err(|error| io::Error::other(format!("cannot get random bytes: {error}")))?;
    hello[0] = flags | if has_aes() { OFFERS_AES } else { 0 };
    let tag = tag(key, &hello, answers);
    hello[TAG..].copy_from_slice(&tag);
    Ok(hello)
}

/// A short tag is enough: guessing it gains nothing, because the handshake that follows requires the key.
fn tag(key: &Key, hello: &Hello, answers: Option<&Hello>) -> [u8; LENGTH - TAG] {
    let mut context = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, key));
    context.update(b"pinfold: a hello\0");
    context.update(&hello[..TAG]);
    // Bind a reply to the hello that it answers, to prevent reflection.
    context.update(answers.map_or(&[][..], |hello| &hello[..]));
    let signed = context.sign();
    std::array::from_fn(|n| signed.as_ref()[n])
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The modes that a dialer and a listener with these keys arrive at.
    fn meet(dialer: Key, listener: &Keyring) -> (NegotiatedMode, NegotiatedMode) {
        let call = hello(&dialer, 0, None).expect("chance");
        let present = listener.present.expect("a private network");
        let (answer, theirs) = answer_to(call, &present, listener).expect("chance");
        (answered(&dialer, call, answer), theirs)
    }

    #[test]
    fn a_listener_tells_by_which_key_it_is_called() {
        let others = vec![([2; 32], KeyScope::Members), ([3; 32], KeyScope::Guest(7))];
        let listener = Keyring { present: Some([1; 32]), others };
        for (key, expected) in [(1, KeyScope::Anyone), (2, KeyScope::Members), (3, KeyScope::Guest(7))] {
            let (
                NegotiatedMode::Sealed { key: a, hellos: b, aes: c, judged, .. },
                NegotiatedMode::Sealed { key: d, hellos: e, aes: f, judged: heard, pass },
            ) = meet([key; 32], &listener)
            else {
                panic!("not known by key {key}");
            };
            assert_eq!((a, b, c), (d, e, f), "both know the same");
            assert_eq!((a, pass), ([key; 32], expected));
            assert_eq!((judged, heard), (pass == KeyScope::Members, judged));
        }
        let (
            NegotiatedMode::Masked { ours: a, theirs: b, .. },
            NegotiatedMode::Masked { ours: c, theirs: d, .. },
        ) = meet([4; 32], &listener)
        else {
            panic!("taken for holders of one key");
        };
        assert_eq!((a, b), (d, c));
    }

    #[test]
    fn nobody_is_answered_with_his_own_words() {
        let call = hello(&[1; 32], 0, None).expect("chance");
        assert!(matches!(answered(&[1; 32], call, call), NegotiatedMode::Masked { .. }));
    }
}
