//! From a TCP connection to an authenticated, multiplexed one.
//!
//! Two pinfold peers that share a key encrypt the connection with it ([`sealed`]) and then run yamux. All
//! other connections use libp2p's steps (pre-shared key, noise, yamux), for compatibility with Kubo and older
//! releases. The steps are driven by hand so that a [`HandshakeError`] can name the one that failed;
//! [`super::errors`] turns it into a message. Peers with different secrets see each other's bytes as random
//! data, and a naive multistream reader would wait for a message of random length until the timeout.
//! [`GreetingCheck`] instead fails as soon as the first bytes differ from the multistream header.
//!
//! Nothing here may log or keep the key.

use super::guest::Guest;
use super::hello::{self, NegotiatedMode};
use super::keys::{HostKeys, Key, KeyScope};
use super::psk::PskStream;
use super::public::{Backlog, MeteredStream};
use super::sealed::{self, NoiseCredentials, NoiseParameters};
use super::transport::CountingSocket;
use super::websocket;
use futures::io::{BufReader, BufWriter};
use futures::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use libp2p::core::muxing::StreamMuxerBox;
use libp2p::core::upgrade::{InboundConnectionUpgrade, NegotiationError, OutboundConnectionUpgrade, Version};
use libp2p::core::{ConnectedPoint, Endpoint};
use libp2p::multiaddr::Protocol;
use libp2p::{noise, yamux, PeerId};
use std::fmt;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

/// Write buffer size. The layers above write in small pieces.
const WRITE_BUFFER: usize = 64 << 10;
/// Bytes read from the socket at once.
const READ_BUFFER: usize = 64 << 10;
/// The size of both buffers on the public network, which has more and slower connections.
const PUBLIC_BUFFER: usize = 8 << 10;
/// Streams that may be open on one connection.
const MAX_STREAMS: usize = 1024;
/// The multistream-select header: a length, the protocol name and a line feed.
const GREETING: &[u8; 20] = b"\x13/multistream/1.0.0\n";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HandshakeStep {
    /// Exchanging the hellos of a private network.
    Secret,
    /// Authenticating under the shared key.
    Seal,
    Noise,
    Yamux,
}

impl fmt::Display for HandshakeStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            HandshakeStep::Secret => "private-network handshake",
            HandshakeStep::Seal | HandshakeStep::Noise => "encryption handshake",
            HandshakeStep::Yamux => "multiplexer negotiation",
        })
    }
}

/// Why a connection did not come up.
#[derive(Debug)]
pub(super) enum HandshakeError {
    Tcp(io::Error),
    /// The first bytes were not libp2p's under our secret (or under none, when we have none).
    Foreign {
        /// Whether we have a secret.
        private: bool,
    },
    /// The far side hung up.
    Closed {
        step: HandshakeStep,
        /// Whether we have a secret.
        private: bool,
    },
    /// The far side went silent after TCP was up.
    Silent {
        step: HandshakeStep,
        limit: Duration,
    },
    /// A different peer answered at that address.
    WrongPeer {
        expected: PeerId,
        obtained: PeerId,
    },
    Ourselves,
    /// The remote peer has a former secret and is no longer a member.
    Former(PeerId),
    /// The rejected dialer's side of `Former`.
    NotLetIn,
    /// A guest's request was served. Guests never get a lasting connection.
    Guest(PeerId),
    /// Any other failure, with the library's message.
    Broken {
        step: HandshakeStep,
        reason: String,
    },
}

impl fmt::Display for HandshakeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&super::errors::failure(self))
    }
}

impl std::error::Error for HandshakeError {}

#[derive(Clone)]
pub(super) struct Handshake {
    local: PeerId,
    noise: noise::Config,
    credentials: NoiseCredentials,
    keys: HostKeys,
    limit: Duration,
    /// Only on the public network.
    pub(super) backlog: Option<Arc<Backlog>>,
}

enum RemoteParty {
    Peer(PeerId, StreamMuxerBox),
    Guest(Box<Guest>),
}

/// Any byte stream. Boxed, so that noise and yamux are compiled once.
pub(super) trait Io: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

impl Handshake {
    /// Each handshake must finish within `limit`.
    pub(super) fn new(
        keypair: &libp2p::identity::Keypair,
        keys: HostKeys,
        limit: Duration,
    ) -> pinfold_base::Result<Handshake> {
        let useless = |error: &dyn fmt::Display| {
            pinfold_base::Error::invalid(format!(
                "the identity's key cannot sign a handshake: {error}; create a new identity"
            ))
        };
        let noise = noise::Config::new(keypair).map_err(|error| useless(&error))?;
        let credentials = NoiseCredentials::new(keypair).map_err(|error| useless(&error))?;
        let local = keypair.public().to_peer_id();
        Ok(Handshake { local, noise, credentials, keys, limit, backlog: None })
    }

    /// Runs the handshake on a fresh connection.
    pub(super) async fn run(
        self,
        socket: CountingSocket,
        point: ConnectedPoint,
    ) -> Result<(PeerId, StreamMuxerBox), HandshakeError> {
        let limit = self.limit;
        let mut step =
            if self.keys.ring().present.is_some() { HandshakeStep::Secret } else { HandshakeStep::Noise };
        let outcome = {
            let work = self.steps(socket, point, &mut step);
            smol::future::or(async { Some(work.await) }, async {
                pinfold_base::runtime::sleep(limit).await;
                None
            })
            .await
        };
        match outcome.unwrap_or(Err(HandshakeError::Silent { step, limit }))? {
            RemoteParty::Peer(peer, muxer) => Ok((peer, muxer)),
            RemoteParty::Guest(guest) => {
                let peer = guest.peer;
                guest.serve(self.keys.admission()).await;
                Err(HandshakeError::Guest(peer))
            }
        }
    }

    async fn steps(
        &self,
        mut socket: CountingSocket,
        point: ConnectedPoint,
        step: &mut HandshakeStep,
    ) -> Result<RemoteParty, HandshakeError> {
        let dials = point.to_endpoint() == Endpoint::Dialer;
        let ring = self.keys.ring();
        let private = ring.present.is_some();
        let (read, write) =
            if self.backlog.is_some() { (PUBLIC_BUFFER, PUBLIC_BUFFER) } else { (READ_BUFFER, WRITE_BUFFER) };
        let buffered = |socket| BufReader::with_capacity(read, BufWriter::with_capacity(write, socket));
        let io: Box<dyn Io> = match &ring.present {
            None => match websocket::WebSocketTarget::at(point.get_remote_address()) {
                Some(server) => server.open(socket).await.map_err(HandshakeError::Tcp)?,
                None => Box::new(buffered(socket)),
            },
            Some(present) => {
                let mode = match dials {
                    true => hello::call(&mut socket, present).await,
                    false => hello::answer(&mut socket, present, &ring).await,
                };
                match mode.map_err(|error| broken(HandshakeStep::Secret, private, error))? {
                    NegotiatedMode::Sealed { key, pass, aes, judged, hellos } => {
                        *step = HandshakeStep::Seal;
                        let terms =
                            NoiseParameters { key: &key, prologue: hellos.as_flattened(), aes, dials };
                        let pass = (pass, judged);
                        return self.seal(socket, &point, &terms, pass, present).await;
                    }
                    NegotiatedMode::Masked { key, ours, theirs } => {
                        Box::new(PskStream::new(buffered(socket), &key, &ours, &theirs))
                    }
                }
            }
        };
        let first = Arc::new(FirstBytes::default());
        let io = GreetingCheck { io, seen: 0, first: first.clone() };
        let judge = |step, error: io::Error| {
            if first.foreign.load(Ordering::Relaxed) {
                HandshakeError::Foreign { private }
            } else if !first.greeted.load(Ordering::Relaxed) && hung_up_unheard(&error) {
                HandshakeError::Closed { step, private }
            } else {
                broken(step, private, error)
            }
        };

        *step = HandshakeStep::Noise;
        let noise = self.noise.clone();
        let (peer, io) = if dials {
            let (name, io) = multistream_select::dialer_select_proto(io, ["/noise"], Version::V1)
                .await
                .map_err(|e| judge(HandshakeStep::Noise, e.into()))?;
            noise.upgrade_outbound(io, name).await
        } else {
            let (name, io) = multistream_select::listener_select_proto(io, ["/noise"])
                .await
                .map_err(|e| judge(HandshakeStep::Noise, e.into()))?;
            noise.upgrade_inbound(io, name).await
        }
        .map_err(|error| match error {
            noise::Error::Io(error) => judge(HandshakeStep::Noise, error),
            other => HandshakeError::Broken { step: HandshakeStep::Noise, reason: other.to_string() },
        })?;
        if let Some(failure) = self.mistaken(peer, &point) {
            return Err(failure);
        }

        if !private && !self.keys.lets_in_without_key(&peer) {
            let reason = "a public board connects only to its cluster on this port".into();
            return Err(HandshakeError::Broken { step: HandshakeStep::Noise, reason });
        }
        let io = MeteredStream { io, peer, backlog: self.backlog.clone() };

        *step = HandshakeStep::Yamux;
        let config = streams();
        let muxer = if dials {
            let (name, io) = multistream_select::dialer_select_proto(io, ["/yamux/1.0.0"], Version::V1)
                .await
                .map_err(|e| judge(HandshakeStep::Yamux, e.into()))?;
            config.upgrade_outbound(io, name).await
        } else {
            let (name, io) = multistream_select::listener_select_proto(io, ["/yamux/1.0.0"])
                .await
                .map_err(|e| judge(HandshakeStep::Yamux, e.into()))?;
            config.upgrade_inbound(io, name).await
        }
        .map_err(|error| judge(HandshakeStep::Yamux, error))?;
        Ok(RemoteParty::Peer(peer, StreamMuxerBox::new(muxer)))
    }

    /// Completes the handshake with a pinfold peer that has one of our keys.
    async fn seal(
        &self,
        socket: CountingSocket,
        point: &ConnectedPoint,
        terms: &NoiseParameters<'_>,
        (pass, judged): (KeyScope, bool),
        present: &Key,
    ) -> Result<RemoteParty, HandshakeError> {
        let judge = |error| broken(HandshakeStep::Seal, true, error);
        let (peer, mut io) = sealed::seal(socket, &self.credentials, terms).await.map_err(judge)?;
        if let Some(failure) = self.mistaken(peer, point) {
            return Err(failure);
        }
        if let KeyScope::Guest(invitation) = pass {
            return Ok(RemoteParty::Guest(Box::new(Guest { peer, invitation, secret: *present, io })));
        }
        if judged {
            let mut verdict = [u8::from(self.keys.lets_in(&peer, pass))];
            match terms.dials {
                true => io.read_exact(&mut verdict).await.map_err(judge)?,
                false => {
                    io.write_all(&verdict).await.map_err(judge)?;
                    io.flush().await.map_err(judge)?;
                }
            }
            if verdict == [0] {
                return Err(if terms.dials {
                    HandshakeError::NotLetIn
                } else {
                    HandshakeError::Former(peer)
                });
            }
        }
        let info = "/yamux/1.0.0";
        let muxer = match terms.dials {
            true => streams().upgrade_outbound(io, info).await,
            false => streams().upgrade_inbound(io, info).await,
        };
        muxer.map(|muxer| RemoteParty::Peer(peer, StreamMuxerBox::new(muxer))).map_err(judge)
    }

    /// Returns an error if this is not the expected peer. The swarm checks that too, but would abort the
    /// whole dial, whereas failing here lets it try the other addresses.
    fn mistaken(&self, peer: PeerId, point: &ConnectedPoint) -> Option<HandshakeError> {
        if peer == self.local {
            return Some(HandshakeError::Ourselves);
        }
        let ConnectedPoint::Dialer { address, .. } = point else { return None };
        let expected = address.iter().find_map(|part| match part {
            Protocol::P2p(peer) => Some(peer),
            _ => None,
        });
        let expected = expected.filter(|expected| *expected != peer)?;
        Some(HandshakeError::WrongPeer { expected, obtained: peer })
    }
}

fn streams() -> yamux::Config {
    let mut config = yamux::Config::default();
    config.set_max_num_streams(MAX_STREAMS);
    config
}

/// Classifies a step's I/O error as a hang-up or another failure.
fn broken(step: HandshakeStep, private: bool, error: io::Error) -> HandshakeError {
    match error.kind() {
        io::ErrorKind::UnexpectedEof
        | io::ErrorKind::ConnectionReset
        | io::ErrorKind::BrokenPipe
        | io::ErrorKind::ConnectionAborted
        | io::ErrorKind::NotConnected
        | io::ErrorKind::WriteZero => HandshakeError::Closed { step, private },
        _ => HandshakeError::Broken { step, reason: error.to_string() },
    }
}

/// multistream reports a connection that closed before any reply as "negotiation failed".
fn hung_up_unheard(error: &io::Error) -> bool {
    let negotiation = error.get_ref().and_then(|e| e.downcast_ref::<NegotiationError>());
    matches!(negotiation, Some(NegotiationError::Failed))
}

#[derive(Default)]
struct FirstBytes {
    /// The complete multistream header was received.
    greeted: AtomicBool,
    /// Something else was received.
    foreign: AtomicBool,
}

/// A stream whose first bytes must be multistream's greeting. Anything else ends it.
struct GreetingCheck {
    io: Box<dyn Io>,
    seen: usize,
    first: Arc<FirstBytes>,
}

impl AsyncRead for GreetingCheck {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.io).poll_read(cx, buffer);
        if let (Poll::Ready(Ok(n)), true) = (&polled, self.seen < GREETING.len()) {
            let fresh = (*n).min(GREETING.len() - self.seen);
            if buffer[..fresh] != GREETING[self.seen..self.seen + fresh] {
                self.first.foreign.store(true, Ordering::Relaxed);
                return Poll::Ready(Err(io::Error::new(io::ErrorKind::InvalidData, "not a libp2p greeting")));
            }
            self.seen += fresh;
            self.first.greeted.store(self.seen == GREETING.len(), Ordering::Relaxed);
        }
        polled
    }
}

impl AsyncWrite for GreetingCheck {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_close(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use libp2p::core::transport::PortUse;
    use std::net::{TcpListener, TcpStream};

    fn peer_of(met: &RemoteParty) -> PeerId {
        match met {
            RemoteParty::Peer(peer, _) => *peer,
            RemoteParty::Guest(guest) => guest.peer,
        }
    }

    /// Runs a handshake. Returns each end's last step and the peer that it authenticated.
    async fn meet(keys: [Option<[u8; 32]>; 2]) -> Result<[(HandshakeStep, PeerId); 2], HandshakeError> {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let stream = TcpStream::connect(listener.local_addr().expect("address")).expect("connected");
        let (other, _) = listener.accept().expect("accepted");
        let end = |key: Option<[u8; 32]>| {
            let identity = libp2p::identity::Keypair::generate_ed25519();
            Handshake::new(&identity, key.into(), Duration::from_secs(10)).expect("an identity that signs")
        };
        let here: libp2p::Multiaddr = "/ip4/127.0.0.1/tcp/1".parse().expect("address");
        let dials = ConnectedPoint::Dialer {
            address: here.clone(),
            role_override: Endpoint::Dialer,
            port_use: PortUse::New,
        };
        let listens = ConnectedPoint::Listener { local_addr: here.clone(), send_back_addr: here };
        let (mut last, [a, b]) = ([HandshakeStep::Secret; 2], keys.map(end));
        let [first, second] = &mut last;
        let (met, other) = futures::future::try_join(
            a.steps(CountingSocket::of(stream), dials, first),
            b.steps(CountingSocket::of(other), listens, second),
        )
        .await?;
        let (theirs, ours) = (peer_of(&met), peer_of(&other));
        assert_eq!((theirs, ours), (b.local, a.local));
        Ok([(last[0], theirs), (last[1], ours)])
    }

    #[test]
    fn pinfolds_with_a_key_seal_their_connection_and_others_do_as_libp2p() {
        pinfold_base::runtime::block_on(async {
            for (key, step) in [(Some([7; 32]), HandshakeStep::Seal), (None, HandshakeStep::Yamux)] {
                let ends = meet([key; 2]).await.expect("they understand each other");
                assert!(ends.iter().all(|(last, _)| *last == step), "{ends:?}");
            }
            for keys in [[Some([7; 32]), Some([8; 32])], [Some([7; 32]), None], [None, Some([7; 32])]] {
                meet(keys).await.expect_err("they have no key in common");
            }
        });
    }
}
