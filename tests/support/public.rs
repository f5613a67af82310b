//! A simulated public network on loopback: boards whose external addresses are all replaced by local ones,
//! and outside nodes that observe them.

use super::cluster::{free_port, Cluster, Peer, PATIENCE};
use super::wait_for;
use bytes::Bytes;
use cid::Cid;
use futures::AsyncWriteExt as _;
use libp2p::identity::Keypair;
use libp2p::PeerId;
use parking_lot::Mutex;
use pinfold_base::runtime::{block_on, spawn};
use pinfold_ipfs::embedded::bitswap::wire::{self, Encoder, Message, WantKind, WantlistEntry};
use pinfold_ipfs::embedded::bitswap::{verify, PROTOCOL};
use pinfold_net::public::{ConnectionLimiter, DhtQuery, DhtResult, PublicHostState};
use pinfold_net::{Host, HostConfig, HostKeys, Stream};
use serde_json::{json, Value};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

/// Sets keys of the embedded node.
pub fn set(config: &mut Value, keys: &Value) {
    let section = config["ipfs_connector"]["embedded"].as_object_mut().expect("an embedded node");
    section.extend(keys.as_object().expect("keys").clone());
}

/// Makes a board stay on loopback when it is made public.
pub fn confine(config: &mut Value) {
    let (address, nobody) = (format!("/ip4/127.0.0.1/tcp/{}", free_port()), free_port());
    let local = json!({
        "public_listen_multiaddress": address, "public_announce_multiaddress": [address], "disable_port_mapping": true,
        "bootstrap": [format!("/ip4/127.0.0.1/tcp/{nobody}")], "dns_servers": [format!("127.0.0.1:{nobody}")],
        "routers": [], "gateways": [], "public_check_interval": "1s", "dht_server": true,
    });
    set(config, &local);
}

/// Makes a confined board public, with a public gateway.
pub fn with_gateway(config: &mut Value) {
    confine(config);
    set(config, &json!({ "public": "marked" }));
    config["api"]["publicgateway"] =
        json!({ "http_listen_multiaddress": format!("/ip4/127.0.0.1/tcp/{}", free_port()) });
}

/// Confined boards with these keys.
pub fn boards(n: usize, keys: &Value) -> Cluster {
    Cluster::with(n, |_, config| {
        confine(config);
        set(config, keys);
    })
}

impl Peer {
    /// Makes the board public, and returns its public address.
    pub fn go_public(&self, flag: &str) -> String {
        self.does(&["public", flag]);
        wait_for("a public address", PATIENCE, || {
            let status = self.json("GET", "/public");
            status["board"]["addresses"][0].as_str().map(str::to_owned).ok_or(status.to_string())
        })
    }

    /// Waits until a command prints these words.
    pub fn says(&self, args: &[&str], words: &str) {
        wait_for(words, 2 * PATIENCE, || {
            let output = self.ctl(args);
            let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
            // Poll slowly, because each attempt starts a process.
            std::thread::sleep(std::time::Duration::from_millis(if text.contains(words) { 0 } else { 200 }));
            text.contains(words).then_some(()).ok_or(text)
        });
    }

    /// Adds a file and returns its CID.
    pub fn add_bytes(&self, name: &str, content: impl AsRef<[u8]>, flags: &[&str]) -> String {
        let file = self.folder.with_file_name(name);
        std::fs::write(&file, content).expect("written");
        self.does(&[&["add", "-Q"], flags, &[file.to_str().expect("UTF-8")]].concat()).trim().to_owned()
    }
}

#[derive(Default)]
struct BitswapLog {
    wants: HashSet<Cid>,
    /// Whether the block came.
    answers: HashMap<Cid, bool>,
}

/// An outside node that has no blocks and records the Bitswap messages that it receives.
pub struct Stranger {
    pub host: Host,
    /// The board that it was made for. Its DHT connects it to others too.
    board: Option<libp2p::PeerId>,
    heard: Arc<Mutex<BitswapLog>>,
    _listening: smol::Task<()>,
}

impl Stranger {
    /// If `lies` is set, the node claims to have every block and sends wrong bytes.
    pub fn new(lies: bool) -> Stranger {
        Stranger::with_key(Keypair::generate_ed25519(), lies)
    }

    /// A server of the DHT, and its address.
    pub fn server() -> (Stranger, String) {
        let server = Stranger::new(false);
        block_on(server.host.order(pinfold_net::public::DhtCommand::Present {
            addresses: server.host.addresses(),
            serves: true,
        }));
        let address = server.address();
        (server, address)
    }

    pub fn address(&self) -> String {
        format!("{}/p2p/{}", self.host.addresses()[0], self.host.peer_id())
    }

    pub fn with_key(keypair: Keypair, lies: bool) -> Stranger {
        let config = HostConfig {
            keypair,
            keys: HostKeys::default(),
            listen: vec!["/ip4/127.0.0.1/tcp/0".parse().expect("an address")],
            listen_key: "",
            announce: Vec::new(),
            agent: "stranger".into(),
            protocol_version: "ipfs/0.1.0".into(),
            dial_timeout: PATIENCE,
            mdns: None,
            max_connections: 64,
        };
        let strangers = PublicHostState {
            limiter: Arc::new(ConnectionLimiter::new(10_000)),
            backlog: Arc::default(),
            validator: |_, _, _| true,
        };
        strangers.limiter.allow(([127, 0, 0, 1], 0).into());
        let host = block_on(Box::pin(Host::start_among(config, Some(&strangers)))).expect("a host");
        let (streams, heard) = (host.accept(PROTOCOL).expect("Bitswap"), Arc::<Mutex<BitswapLog>>::default());
        let (notes, liar) = (heard.clone(), lies.then(|| host.clone()));
        let listening = spawn(async move {
            while let Ok((peer, stream)) = streams.recv().await {
                spawn(listen(peer, stream, notes.clone(), liar.clone())).detach();
            }
        });
        Stranger { host, board: None, heard, _listening: listening }
    }

    pub fn at(address: &str) -> Stranger {
        let stranger = Stranger::new(false);
        assert!(stranger.connects(address), "{address}");
        Stranger { board: address.rsplit('/').next().and_then(|id| id.parse().ok()), ..stranger }
    }

    pub fn connects(&self, address: &str) -> bool {
        block_on(self.host.connect_addr(address.parse().expect("an address"))).is_ok()
    }

    /// Whether the board that it is connected to sends this block.
    pub fn gets(&self, cid: &str) -> bool {
        let (cid, mut message): (Cid, _) = (cid.parse().expect("a CID"), Encoder::new());
        message.wantlist(
            &[WantlistEntry { cid, priority: 1, kind: WantKind::Block, cancel: false, send_dont_have: true }],
            false,
        );
        block_on(send(&self.host, self.board.unwrap_or_else(|| self.host.connected()[0]), message.finish()))
            .expect("sent");
        wait_for("an answer", PATIENCE, || self.heard.lock().answers.remove(&cid).ok_or_else(String::new))
    }

    pub fn was_asked_for(&self, cid: &str) -> bool {
        self.heard.lock().wants.contains(&cid.parse().expect("a CID"))
    }

    /// Whether the DHT names a provider.
    pub fn finds(&self, cid: &str) -> bool {
        let query = DhtQuery::Providers(cid.parse::<Cid>().expect("a CID").hash().to_bytes());
        matches!(block_on(self.host.query(query)).recv_blocking(), Ok(DhtResult::Peer(..)))
    }
}

async fn send(host: &Host, peer: PeerId, message: Bytes) -> pinfold_base::Result<()> {
    let mut stream = host.open(peer, PROTOCOL, PATIENCE).await?;
    stream.write_all(&message).await?;
    stream.close().await?;
    // Wait for the other side to close. Dropping the stream before it has been read would reset it.
    Ok(futures::io::copy(stream, &mut futures::io::sink()).await.map(drop)?)
}

async fn listen(
    peer: PeerId,
    mut stream: Stream,
    heard: Arc<Mutex<BitswapLog>>,
    liar: Option<Host>,
) -> pinfold_base::Result<()> {
    while let Some(length) = wire::read_length(&mut stream).await? {
        let (message, mut lies) =
            (Message::decode(wire::read_body(&mut stream, length).await?)?, Encoder::new());
        let blocks = message
            .blocks
            .iter()
            .filter_map(|block| Some((verify::cid_of(&block.prefix, &block.data)?, true)));
        heard.lock().answers.extend(blocks.chain(message.presences));
        for want in message.wants.iter().filter(|want| !want.cancel) {
            heard.lock().wants.insert(want.cid);
            lies.presence(&want.cid, true);
            lies.block(&want.cid, b"something else");
        }
        if let Some(host) = &liar {
            send(host, peer, lies.finish()).await?;
        }
    }
    Ok(())
}

/// A web server that records the requested paths.
pub struct WebServer {
    pub url: String,
    asked: Arc<Mutex<Vec<String>>>,
    server: Arc<tiny_http::Server>,
}

impl WebServer {
    /// A request for which `answer` returns `None` hangs.
    pub fn new(answer: impl Fn(&str) -> Option<Vec<u8>> + Send + 'static) -> WebServer {
        WebServer::replying(move |request| {
            Some(tiny_http::Response::from_data(answer(request.url())?).boxed())
        })
    }

    /// Like [`WebServer::new`], with any status and headers.
    pub fn replying(
        mut answer: impl FnMut(&tiny_http::Request) -> Option<tiny_http::ResponseBox> + Send + 'static,
    ) -> WebServer {
        let (server, asked) = (
            Arc::new(tiny_http::Server::http("127.0.0.1:0").expect("a port")),
            Arc::<Mutex<Vec<_>>>::default(),
        );
        let (serving, notes) = (server.clone(), asked.clone());
        std::thread::spawn(move || {
            let mut hanging = Vec::new();
            for request in serving.incoming_requests() {
                notes.lock().push(request.url().to_owned());
                match answer(&request) {
                    Some(reply) => drop(request.respond(reply)),
                    None => hanging.push(request),
                }
            }
        });
        WebServer { url: format!("http://{}", server.server_addr()), asked, server }
    }

    pub fn was_asked_for(&self, words: &str) -> bool {
        self.times_asked_for(words) > 0
    }

    pub fn times_asked_for(&self, words: &str) -> usize {
        self.asked.lock().iter().filter(|path| path.contains(words)).count()
    }
}

/// A reply for [`WebServer::replying`]; `header` is a whole line.
pub fn reply(status: u16, header: &str, body: impl Into<Vec<u8>>) -> Option<tiny_http::ResponseBox> {
    let header: tiny_http::Header = header.parse().expect("a header");
    Some(tiny_http::Response::from_data(body).with_status_code(status).with_header(header).boxed())
}

impl Drop for WebServer {
    fn drop(&mut self) {
        self.server.unblock();
    }
}

/// Waits until a board has withdrawn what earlier changes have made private. A review serves new content before it withdraws
/// any, so only a second new file shows that the review of the first has ended. `publish` returns such a file's CID.
pub fn await_review(publish: impl Fn(u8) -> String, is_served: impl Fn(&str) -> bool) {
    for round in 1..=2 {
        let cid = publish(round);
        super::files::becomes(true, || is_served(&cid));
    }
}
