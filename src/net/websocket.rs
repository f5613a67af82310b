//! Dialling libp2p over WebSocket, which is all that some pinning services offer. Only a host of the public
//! network does it.

use super::handshake::Io;
use super::transport::{self, CountingSocket};
use futures::io::{BufReader, BufWriter};
use futures::{ready, sink, stream, AsyncRead, AsyncWrite, Sink, TryStreamExt as _};
use futures_rustls::rustls::pki_types::ServerName;
use futures_rustls::rustls::ClientConfig;
use futures_rustls::TlsConnector;
use libp2p::multiaddr::{Multiaddr, Protocol};
use pinfold_base::runtime::boxed;
use pinfold_base::{runtime, tls};
use soketto::connection;
use soketto::handshake::{Client, ServerResponse};
use std::io;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

const BUFFER: usize = 8 << 10;
/// A message is held whole. Other implementations put one noise frame of at most 64 KiB into each.
const MAX_MESSAGE: usize = 256 << 10;

/// What `…/tcp/PORT/ws`, `…/wss`, `…/tls/ws` and `…/tls/sni/NAME/ws` ask for.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct WebSocketTarget {
    /// The address of its TCP port.
    pub tcp: Multiaddr,
    /// The name or IP address that its certificate must have.
    name: String,
    port: u16,
    path: String,
    is_secure: bool,
}

impl WebSocketTarget {
    pub fn at(address: &Multiaddr) -> Option<WebSocketTarget> {
        let parts = Vec::from_iter(address.iter().filter(|part| !matches!(part, Protocol::P2p(_))));
        let [host, Protocol::Tcp(port), rest @ ..] = &parts[..] else { return None };
        let (is_secure, sni, path) = match rest {
            [Protocol::Ws(path)] => (false, None, path),
            [Protocol::Wss(path)] | [Protocol::Tls, Protocol::Ws(path)] => (true, None, path),
            [Protocol::Tls, Protocol::Sni(name), Protocol::Ws(path)] => (true, Some(name), path),
            _ => return None,
        };
        let name = match (sni, host) {
            (Some(name), _) | (_, Protocol::Dns(name) | Protocol::Dns4(name) | Protocol::Dns6(name)) => {
                name.to_string()
            }
            (_, Protocol::Ip4(ip)) => ip.to_string(),
            (_, Protocol::Ip6(ip)) => ip.to_string(),
            _ => return None,
        };
        // The name and path go into the HTTP request unescaped.
        let is_plain =
            path.starts_with('/') && name.bytes().chain(path.bytes()).all(|byte| byte.is_ascii_graphic());
        let tcp = Multiaddr::from_iter([host.clone(), Protocol::Tcp(*port)]);
        (is_plain && transport::is_dialable(&tcp)).then(|| WebSocketTarget {
            tcp,
            name,
            port: *port,
            path: path.to_string(),
            is_secure,
        })
    }

    /// Turns a connection to [`WebSocketTarget::tcp`] into a stream of the bytes in its messages.
    #[boxed]
    pub async fn open(&self, socket: CountingSocket) -> io::Result<Box<dyn Io>> {
        let socket: Box<dyn Io> = if self.is_secure {
            let name = ServerName::try_from(self.name.clone()).map_err(io::Error::other)?;
            Box::new(runtime::unblock(connector).await?.connect(name, socket).await?)
        } else {
            Box::new(socket)
        };
        let host = match self.name.contains(':') {
            true => format!("[{}]:{}", self.name, self.port),
            false => format!("{}:{}", self.name, self.port),
        };
        let buffered = BufReader::with_capacity(BUFFER, BufWriter::with_capacity(BUFFER, socket));
        let mut client = Client::new(buffered, &host, &self.path);
        if let ServerResponse::Redirect { status_code, .. } | ServerResponse::Rejected { status_code } =
            client.handshake().await.map_err(io::Error::other)?
        {
            return Err(io::Error::other(format!("the WebSocket was refused with status {status_code}")));
        }
        let mut builder = client.into_builder();
        builder.set_max_message_size(MAX_MESSAGE);
        builder.set_max_frame_size(MAX_MESSAGE);
        let (sender, receiver) = builder.finish();
        let incoming = stream::try_unfold(receiver, |mut receiver| async {
            let mut message = Vec::new();
            match receiver.receive_data(&mut message).await {
                Ok(_) => Ok(Some((message, receiver))),
                Err(connection::Error::Closed) => Ok(None),
                Err(error) => Err(io::Error::other(error)),
            }
        });
        let outgoing = sink::unfold(sender, |mut sender, message: Vec<u8>| async {
            sender.send_binary_mut(message).await.map_err(io::Error::other)?;
            sender.flush().await.map_err(io::Error::other)?;
            Ok::<_, io::Error>(sender)
        });
        Ok(Box::new(MessageStream {
            incoming: Box::new(Box::pin(incoming).into_async_read()),
            outgoing: Some(Box::pin(outgoing)),
        }))
    }
}

/// Blocks. Made on first use: the trusted certificates take half a megabyte.
fn connector() -> io::Result<TlsConnector> {
    static CONFIG: OnceLock<Option<Arc<ClientConfig>>> = OnceLock::new();
    let config = CONFIG.get_or_init(|| tls::config(&tls::ServerTrust::System).ok().map(Arc::new)).clone();
    config.map(TlsConnector::from).ok_or_else(|| io::Error::other("this machine has no trusted certificates"))
}

type Outgoing = Pin<Box<dyn Sink<Vec<u8>, Error = io::Error> + Send>>;

/// Sends each write as a message, and reads across the boundaries of those that arrive.
struct MessageStream {
    incoming: Box<dyn AsyncRead + Send + Unpin>,
    /// `None` after its first error, because a sink that has failed must not be used again.
    outgoing: Option<Outgoing>,
}

impl MessageStream {
    fn poll_outgoing<T>(
        &mut self,
        poll: impl FnOnce(&mut Outgoing) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let result = ready!(poll(self.outgoing.as_mut().ok_or(io::ErrorKind::BrokenPipe)?));
        self.outgoing.take_if(|_| result.is_err());
        Poll::Ready(result)
    }
}

impl AsyncRead for MessageStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.incoming).poll_read(cx, buffer)
    }
}

impl AsyncWrite for MessageStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_outgoing(|sink| {
            ready!(sink.as_mut().poll_ready(cx))?;
            Poll::Ready(sink.as_mut().start_send(bytes.to_vec()).map(|()| bytes.len()))
        })
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_outgoing(|sink| sink.as_mut().poll_flush(cx))
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_outgoing(|sink| sink.as_mut().poll_close(cx))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_of_an_address_is_understood() {
        let read = |text: &str| {
            WebSocketTarget::at(&text.parse().expect(text))
                .map(|server| format!("{} {} {} {}", server.tcp, server.name, server.path, server.is_secure))
        };
        for (address, server) in [
            ("/dns4/a.test/tcp/3000/ws", "/dns4/a.test/tcp/3000 a.test / false"),
            ("/dns/a.test/tcp/443/wss", "/dns/a.test/tcp/443 a.test / true"),
            ("/ip6/2001:db8::1/tcp/443/tls/ws", "/ip6/2001:db8::1/tcp/443 2001:db8::1 / true"),
            ("/ip4/1.2.3.4/tcp/4001/tls/sni/b.test/ws", "/ip4/1.2.3.4/tcp/4001 b.test / true"),
        ] {
            assert_eq!(read(address).as_deref(), Some(server));
        }
        for address in [
            "/ip4/1.2.3.4/tcp/4001",
            "/ip4/0.0.0.0/tcp/80/ws",
            "/ip4/1.2.3.4/tcp/80/ws/p2p-circuit",
            "/dns/a\r\nb/tcp/80/ws",
        ] {
            assert_eq!(read(address), None, "{address}");
        }
    }
}
