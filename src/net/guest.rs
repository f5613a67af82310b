//! Guest connections, which carry a single request from an invited peer.
//!
//! An invited peer has only the invitation's key. Its connection is encrypted like any other, but is never
//! handed to the swarm: the guest sends one request, the [`AdmissionPolicy`] responds, and the connection
//! closes. A guest therefore cannot reach any of the cluster's calls or protocols.

use super::handshake::HandshakeError;
use super::hello::{self, NegotiatedMode};
use super::keys::{AdmissionPolicy, Key};
use super::sealed::{self, NoiseCredentials, NoiseParameters, NoiseStream};
use super::transport::{self, CountingSocket};
use super::{errors, split_p2p};
use futures::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use libp2p::identity::Keypair;
use libp2p::{Multiaddr, PeerId};
use pinfold_base::advice::elsewhere;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::{self, boxed};
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// Maximum size of the request and of the response, in bytes.
const MAX_MESSAGE: usize = 64 << 10;
/// Time limit for the whole exchange, during which the admission policy consults the cluster.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the other machine may take to accept the connection.
const DIAL_TIMEOUT: Duration = Duration::from_secs(10);

/// A peer that connected with an invitation's key.
pub(super) struct Guest {
    pub(super) peer: PeerId,
    pub(super) invitation: u64,
    /// The network's current secret.
    pub(super) secret: Key,
    pub(super) io: NoiseStream<CountingSocket>,
}

async fn write_message<S: AsyncWrite + Unpin>(io: &mut S, message: &[u8]) -> io::Result<()> {
    io.write_all(&(message.len() as u32).to_be_bytes()).await?;
    io.write_all(message).await?;
    io.flush().await
}

async fn read_message<S: AsyncRead + Unpin>(io: &mut S) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    io.read_exact(&mut length).await?;
    let length = u32::from_be_bytes(length) as usize;
    if length > MAX_MESSAGE {
        let message = format!("a message of {length} bytes, but at most {MAX_MESSAGE} are allowed");
        return Err(io::Error::new(io::ErrorKind::InvalidData, message));
    }
    let mut message = vec![0; length];
    io.read_exact(&mut message).await?;
    Ok(message)
}

impl Guest {
    /// Reads the request, sends the policy's response, and closes the connection.
    pub(super) async fn serve(mut self, admission: Option<Arc<dyn AdmissionPolicy>>) {
        let work = async {
            let question = read_message(&mut self.io).await?;
            let answer = match admission {
                Some(admission) => admission.receive(self.peer, self.invitation, self.secret, question).await,
                // There is no policy yet. An empty response means "still starting".
                None => Vec::new(),
            };
            write_message(&mut self.io, &answer).await?;
            self.io.close().await
        };
        let late = async {
            runtime::sleep(EXCHANGE_TIMEOUT).await;
            Err(io::ErrorKind::TimedOut.into())
        };
        if let Err(error) = smol::future::or(work, late).await {
            log::debug!("cannot answer the guest {}: {error}", self.peer);
        }
    }
}

/// Sends a request with an invitation's key to an address that ends in `/p2p/<peer id>`.
///
/// # Errors
/// [`pinfold_base::Kind::Forbidden`] if the peer does not know the invitation, or any error of a dial.
#[boxed]
pub async fn ask(address: &Multiaddr, identity: &Keypair, key: &Key, question: &[u8]) -> Result<Vec<u8>> {
    let (peer, at) = split_p2p(address)?;
    let unreached = |failure: HandshakeError| errors::unreached(peer, &at, &failure);
    let broken = |error: io::Error| {
        Error::unavailable(format!("the conversation with peer {peer} at {at} broke off: {error}"))
    };
    runtime::timeout(EXCHANGE_TIMEOUT, &format!("asking peer {peer} at {at} to be let in"), async {
        let socket = transport::dial(&at, DIAL_TIMEOUT).await;
        let mut socket = socket.map_err(|error| unreached(HandshakeError::Tcp(error)))?;
        let mode = hello::call(&mut socket, key).await.map_err(broken)?;
        let NegotiatedMode::Sealed { key, aes, hellos, .. } = mode else {
            return Err(Error::forbidden(elsewhere(format!(
                "peer {peer} at {at} does not accept this invitation: it has expired, was used up or revoked, or the \
                 cluster's secret has changed; get a new one with `pinfold invite`"
            ))));
        };
        let us = NoiseCredentials::new(identity).map_err(broken)?;
        let terms = NoiseParameters { key: &key, prologue: hellos.as_flattened(), aes, dials: true };
        let (obtained, mut io) = sealed::seal(socket, &us, &terms).await.map_err(broken)?;
        if obtained != peer {
            return Err(unreached(HandshakeError::WrongPeer { expected: peer, obtained }));
        }
        write_message(&mut io, question).await.map_err(broken)?;
        let answer = read_message(&mut io).await.map_err(broken)?;
        match answer.is_empty() {
            true => Err(Error::unavailable(format!("peer {peer} at {at} is still starting; try again"))),
            false => Ok(answer),
        }
    })
    .await
}
