//! The channel between two pinfold peers: Noise with the secret mixed into it, and one cipher.
//!
//! The protocol is `Noise_XXpsk0_25519_AESGCM_SHA256`, or its ChaChaPoly variant if either end lacks AES
//! instructions. The hellos are the prologue, so a man in the middle cannot alter the negotiation. As in
//! libp2p's noise, each end proves its identity by signing its static key, which is new in every run.
//!
//! A frame is a 2-byte big-endian length followed by that many bytes of ciphertext. We write short frames to
//! keep buffers small, but accept any length.

use futures::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use libp2p::identity::{Keypair, PublicKey};
use libp2p::PeerId;
use snow::params::{CipherChoice, DHChoice, HashChoice};
use snow::resolvers::{CryptoResolver, DefaultResolver, RingResolver};
use snow::types::{Cipher, Dh, Hash, Random};
use snow::{Builder, HandshakeState, TransportState};
use std::io;
use std::pin::Pin;
use std::task::{ready, Context, Poll};

/// Maximum length of a Noise message.
const MAX_FRAME: usize = 65_535;
/// Size of a frame's length prefix.
const HEAD: usize = 2;
/// Size of the authentication tag.
const TAG_BYTES: usize = 16;
/// Maximum plaintext per frame. It is what yamux writes at once, so content is encrypted without being
/// buffered.
const MAX_PLAINTEXT: usize = 16 << 10;
/// Ciphertext buffered before it is sent without a flush.
const SEND_THRESHOLD: usize = 64 << 10;
/// The domain-separation prefix of the signed static key.
const DOMAIN: &[u8] = b"pinfold-noise-static-key:";

/// This run's static Noise key, and our identity's signature over it.
#[derive(Clone)]
pub(super) struct NoiseCredentials {
    private: Vec<u8>,
    proof: Vec<u8>,
}

/// The handshake's inputs, as negotiated by the hellos.
pub(super) struct NoiseParameters<'a> {
    pub(super) key: &'a [u8; 32],
    pub(super) prologue: &'a [u8],
    pub(super) aes: bool,
    pub(super) dials: bool,
}

fn broken(error: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error.to_string())
}

fn builder<'a>(aes: bool) -> io::Result<Builder<'a>> {
    let cipher = if aes { "AESGCM" } else { "ChaChaPoly" };
    let params = format!("Noise_XXpsk0_25519_{cipher}_SHA256").parse().map_err(broken)?;
    Ok(Builder::with_resolver(params, Box::new(NoiseResolver)))
}

/// Uses ring for everything except X25519, for which ring does not support static keys.
struct NoiseResolver;

impl CryptoResolver for NoiseResolver {
    fn resolve_rng(&self) -> Option<Box<dyn Random>> {
        RingResolver.resolve_rng()
    }

    fn resolve_dh(&self, choice: &DHChoice) -> Option<Box<dyn Dh>> {
        DefaultResolver.resolve_dh(choice)
    }

    fn resolve_hash(&self, choice: &HashChoice) -> Option<Box<dyn Hash>> {
        RingResolver.resolve_hash(choice)
    }

    fn resolve_cipher(&self, choice: &CipherChoice) -> Option<Box<dyn Cipher>> {
        RingResolver.resolve_cipher(choice)
    }
}

impl NoiseCredentials {
    pub(super) fn new(identity: &Keypair) -> io::Result<NoiseCredentials> {
        let keys = builder(false)?.generate_keypair().map_err(broken)?;
        let signature = identity.sign(&[DOMAIN, &keys.public].concat()).map_err(broken)?;
        let public = identity.public().encode_protobuf();
        let length = u16::try_from(public.len()).map_err(broken)?.to_be_bytes();
        Ok(NoiseCredentials { private: keys.private, proof: [&length[..], &public, &signature].concat() })
    }
}

/// Verifies a signature over a Noise key, and returns the signer.
fn verify_proof(proof: &[u8], key: &[u8]) -> io::Result<PeerId> {
    let malformed = || broken("the other side's proof of identity is malformed");
    let (length, rest) = proof.split_first_chunk().ok_or_else(malformed)?;
    let (public, signature) =
        rest.split_at_checked(usize::from(u16::from_be_bytes(*length))).ok_or_else(malformed)?;
    let public = PublicKey::try_decode_protobuf(public).map_err(|_| malformed())?;
    match public.verify(&[DOMAIN, key].concat(), signature) {
        true => Ok(public.to_peer_id()),
        false => Err(broken("failed to prove its identity")),
    }
}

async fn send_handshake<S: AsyncWrite + Unpin>(
    socket: &mut S,
    noise: &mut HandshakeState,
    payload: &[u8],
) -> io::Result<()> {
    let mut frame = vec![0; MAX_FRAME + HEAD];
    let length = noise.write_message(payload, &mut frame[HEAD..]).map_err(broken)?;
    frame[..HEAD].copy_from_slice(&(length as u16).to_be_bytes());
    socket.write_all(&frame[..HEAD + length]).await?;
    socket.flush().await
}

async fn receive_handshake<S: AsyncRead + Unpin>(
    socket: &mut S,
    noise: &mut HandshakeState,
) -> io::Result<Vec<u8>> {
    let mut length = [0; HEAD];
    socket.read_exact(&mut length).await?;
    let mut frame = vec![0; usize::from(u16::from_be_bytes(length))];
    socket.read_exact(&mut frame).await?;
    let mut payload = vec![0; frame.len()];
    let length = noise.read_message(&frame, &mut payload).map_err(broken)?;
    payload.truncate(length);
    Ok(payload)
}

/// Runs the Noise handshake. Returns the remote peer and the encrypted stream.
pub(super) async fn seal<S: AsyncRead + AsyncWrite + Unpin>(
    mut socket: S,
    us: &NoiseCredentials,
    terms: &NoiseParameters<'_>,
) -> io::Result<(PeerId, NoiseStream<S>)> {
    let builder = builder(terms.aes)?
        .prologue(terms.prologue)
        .and_then(|b| b.local_private_key(&us.private))
        .and_then(|b| b.psk(0, terms.key))
        .map_err(broken)?;
    let (noise, theirs) = match terms.dials {
        true => {
            let mut noise = builder.build_initiator().map_err(broken)?;
            send_handshake(&mut socket, &mut noise, &[]).await?;
            let theirs = receive_handshake(&mut socket, &mut noise).await?;
            send_handshake(&mut socket, &mut noise, &us.proof).await?;
            (noise, theirs)
        }
        false => {
            let mut noise = builder.build_responder().map_err(broken)?;
            receive_handshake(&mut socket, &mut noise).await?;
            send_handshake(&mut socket, &mut noise, &us.proof).await?;
            let theirs = receive_handshake(&mut socket, &mut noise).await?;
            (noise, theirs)
        }
    };
    let key = noise.get_remote_static().map(<[u8]>::to_vec).unwrap_or_default();
    let peer = verify_proof(&theirs, &key)?;
    let noise = noise.into_transport_mode().map_err(broken)?;
    Ok((peer, NoiseStream::new(socket, noise)))
}

pub(super) struct NoiseStream<S> {
    socket: S,
    noise: TransportState,
    /// Received frames. `opened..came` is not decrypted yet.
    incoming: Vec<u8>,
    opened: usize,
    came: usize,
    /// Plaintext of the last frame. `read..decrypted` is unread.
    text: Vec<u8>,
    read: usize,
    decrypted: usize,
    /// Plaintext that does not fill a frame yet.
    written: Vec<u8>,
    outgoing: OutgoingFrames,
    /// Whether anything was written since the last attempt to flush.
    has_new_text: bool,
}

impl<S> NoiseStream<S> {
    fn new(socket: S, noise: TransportState) -> NoiseStream<S> {
        NoiseStream {
            socket,
            noise,
            incoming: Vec::new(),
            opened: 0,
            came: 0,
            text: Vec::new(),
            read: 0,
            decrypted: 0,
            written: Vec::new(),
            outgoing: OutgoingFrames::default(),
            has_new_text: false,
        }
    }

    /// Decrypts the next complete frame, and returns whether there was one.
    fn open(&mut self) -> io::Result<bool> {
        let here = &self.incoming[self.opened..self.came];
        let Some((length, rest)) = here.split_first_chunk() else { return Ok(false) };
        let length = usize::from(u16::from_be_bytes(*length));
        let Some(frame) = rest.get(..length) else { return Ok(false) };
        self.text.resize(length.max(self.text.len()), 0);
        self.decrypted = self
            .noise
            .read_message(frame, &mut self.text)
            .map_err(|_| broken("the data was modified in transit"))?;
        (self.read, self.opened) = (0, self.opened + HEAD + length);
        Ok(true)
    }
}

/// Frames that are ready to be sent. The buffer never shrinks, so it is zeroed only once.
#[derive(Default)]
struct OutgoingFrames {
    buffer: Vec<u8>,
    sent: usize,
    filled: usize,
}

impl OutgoingFrames {
    fn push(&mut self, noise: &mut TransportState, text: &[u8]) -> io::Result<()> {
        let end = self.filled + HEAD + text.len() + TAG_BYTES;
        self.buffer.resize(end.max(self.buffer.len()), 0);
        let (head, body) = self.buffer[self.filled..end].split_at_mut(HEAD);
        let length = noise.write_message(text, body).map_err(broken)?;
        head.copy_from_slice(&(length as u16).to_be_bytes());
        self.filled = end;
        Ok(())
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for NoiseStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let this = &mut *self;
        loop {
            if this.read < this.decrypted {
                let read = buffer.len().min(this.decrypted - this.read);
                buffer[..read].copy_from_slice(&this.text[this.read..this.read + read]);
                this.read += read;
                return Poll::Ready(Ok(read));
            }
            if this.open()? {
                continue;
            }
            // Move the partial frame to the front, and read into the rest of the buffer.
            this.incoming.resize(HEAD + MAX_FRAME, 0);
            this.incoming.copy_within(this.opened..this.came, 0);
            (this.opened, this.came) = (0, this.came - this.opened);
            let unfilled = &mut this.incoming[this.came..];
            match (ready!(Pin::new(&mut this.socket).poll_read(cx, unfilled))?, this.came) {
                (0, 0) => return Poll::Ready(Ok(0)),
                (0, _) => return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into())),
                (more, _) => this.came += more,
            }
        }
    }
}

impl<S: AsyncWrite + Unpin> NoiseStream<S> {
    fn seal_written(&mut self) -> io::Result<()> {
        if !self.written.is_empty() {
            self.outgoing.push(&mut self.noise, &self.written)?;
            self.written.clear();
        }
        Ok(())
    }

    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let OutgoingFrames { buffer, sent, filled } = &mut self.outgoing;
        while sent < filled {
            match ready!(Pin::new(&mut self.socket).poll_write(cx, &buffer[*sent..*filled]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                n => *sent += n,
            }
        }
        (*sent, *filled) = (0, 0);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for NoiseStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = &mut *self;
        if this.outgoing.filled >= SEND_THRESHOLD {
            ready!(this.poll_send(cx))?;
        }
        let text = &bytes[..bytes.len().min(MAX_PLAINTEXT)];
        if this.written.len() + text.len() > MAX_PLAINTEXT {
            this.seal_written()?;
        }
        if text.len() == MAX_PLAINTEXT {
            this.outgoing.push(&mut this.noise, text)?;
        } else {
            this.written.extend_from_slice(text);
        }
        this.has_new_text = true;
        Poll::Ready(Ok(text.len()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        // yamux flushes after every frame, even if more are queued. Yielding lets them share one system call.
        if std::mem::take(&mut this.has_new_text) {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        this.seal_written()?;
        ready!(this.poll_send(cx))?;
        Pin::new(&mut this.socket).poll_flush(cx)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.as_mut().poll_flush(cx))?;
        Pin::new(&mut self.socket).poll_close(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use async_io::Async;
    use std::net::{TcpListener, TcpStream};

    type End = Async<TcpStream>;

    fn pair() -> (End, End) {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let dialer = TcpStream::connect(listener.local_addr().expect("address")).expect("connected");
        let (other, _) = listener.accept().expect("accepted");
        (Async::new(dialer).expect("async"), Async::new(other).expect("async"))
    }

    /// Both ends of a channel, each with the peer that it found at the other one.
    async fn meet(
        keys: [[u8; 32]; 2],
        aes: bool,
    ) -> io::Result<([PeerId; 2], [(PeerId, NoiseStream<End>); 2])> {
        let identities = [Keypair::generate_ed25519(), Keypair::generate_ed25519()];
        let us = [NoiseCredentials::new(&identities[0])?, NoiseCredentials::new(&identities[1])?];
        let (dialer, listener) = pair();
        let terms = |n: usize| NoiseParameters { key: &keys[n], prologue: b"hellos", aes, dials: n == 0 };
        let (ours, theirs) = (terms(0), terms(1));
        let both = futures::future::try_join(seal(dialer, &us[0], &ours), seal(listener, &us[1], &theirs));
        let (dialer, listener) = both.await?;
        Ok((identities.map(|identity| identity.public().to_peer_id()), [dialer, listener]))
    }

    #[test]
    fn both_ends_know_each_other_and_read_what_was_written() {
        pinfold_base::runtime::block_on(async {
            for aes in [false, true] {
                let (peers, [(listener, mut from), (dialer, mut to)]) =
                    meet([[1; 32]; 2], aes).await.expect("met");
                assert_eq!([dialer, listener], peers);
                for size in [1, MAX_PLAINTEXT - 1, MAX_PLAINTEXT, MAX_PLAINTEXT + 1, 3 * SEND_THRESHOLD + 17]
                {
                    let sent: Vec<u8> = (0..size).map(|n| (n * 7 + size) as u8).collect();
                    let mut read = vec![0; size];
                    let writing = async {
                        from.write_all(&sent[..size / 3]).await?;
                        from.write_all(&sent[size / 3..]).await?;
                        from.flush().await
                    };
                    futures::future::try_join(writing, to.read_exact(&mut read)).await.expect("through");
                    assert!(read == sent, "{size} bytes came as others");
                }
                drop(from);
                assert_eq!(to.read(&mut [0; 9]).await.expect("the end"), 0);
            }
        });
    }

    #[test]
    fn writes_in_quick_succession_share_a_frame_despite_flushes() {
        use futures::FutureExt as _;
        pinfold_base::runtime::block_on(async {
            let (_, [(_, mut from), (_, mut to)]) = meet([[1; 32]; 2], true).await.expect("met");
            for text in [b"one", b"two"] {
                from.write_all(text).await.expect("written");
                let _ = from.flush().now_or_never();
            }
            from.flush().await.expect("sent");
            assert_eq!(to.read(&mut [0; 99]).await.expect("a frame"), 6);
        });
    }

    #[test]
    fn another_key_opens_nothing() {
        pinfold_base::runtime::block_on(async {
            meet([[1; 32], [2; 32]], false).await.map(|_| ()).expect_err("they have no key in common");
        });
    }

    #[test]
    fn what_was_changed_on_its_way_is_not_read() {
        pinfold_base::runtime::block_on(async {
            let (_, [(_, mut from), (_, mut to)]) = meet([[1; 32]; 2], true).await.expect("met");
            from.outgoing.push(&mut from.noise, b"ten copies").expect("sealed");
            from.outgoing.buffer[HEAD + 3] ^= 1;
            from.flush().await.expect("sent");
            let error = to.read(&mut [0; 99]).await.expect_err("changed");
            assert_eq!(error.kind(), io::ErrorKind::InvalidData);
        });
    }

    #[test]
    fn nobody_borrows_an_identity() {
        let (ann, eve) = (Keypair::generate_ed25519(), Keypair::generate_ed25519());
        let mut theirs = NoiseCredentials::new(&eve).expect("credentials");
        let keys = builder(false).and_then(|b| b.generate_keypair().map_err(broken)).expect("keys");
        let good = eve.sign(&[DOMAIN, &keys.public].concat()).expect("signed");
        let claim = |identity: &Keypair, signature: &[u8]| {
            let public = identity.public().encode_protobuf();
            [&(public.len() as u16).to_be_bytes()[..], &public, signature].concat()
        };
        assert_eq!(
            verify_proof(&claim(&eve, &good), &keys.public).expect("her own"),
            eve.public().to_peer_id()
        );
        verify_proof(&claim(&ann, &good), &keys.public).expect_err("ann did not sign");
        verify_proof(&theirs.proof, &keys.public).expect_err("signed for another key");
        theirs.proof.truncate(9);
        verify_proof(&theirs.proof, &keys.public).expect_err("cut");
        verify_proof(&[], &keys.public).expect_err("nothing");
    }
}
