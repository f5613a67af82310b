//! Port mapping by UPnP: SSDP to find the router's description, SOAP to ask it. Only the default gateway is
//! listened to.

use super::header_case::HeaderCase;
use super::PortMapping;
use crate::web::send;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime;
use pinfold_base::web;
use roxmltree::{Document, Node, ParsingOptions};
use smol::Async;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::time::Duration;
use ureq::http::{Request, Uri};
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{Connector as _, TcpConnector};

const SSDP: (Ipv4Addr, u16) = (Ipv4Addr::new(239, 255, 255, 250), 1900);
const SEARCH: &str =
    "M-SEARCH * HTTP/1.1\r\nHOST: 239.255.255.250:1900\r\nMAN: \"ssdp:discover\"\r\nMX: 1\r\n\
                      ST: urn:schemas-upnp-org:device:InternetGatewayDevice:1\r\n\r\n";
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_BODY: usize = 64 << 10;
/// The parser recurses, so this also bounds its stack.
const MAX_NODES: u32 = 1_500;
/// Other boards behind the same router may have taken the first ports.
const MAX_ATTEMPTS: usize = 8;
const PORT_TAKEN: &str = "718";
const ONLY_PERMANENT_LEASES: &str = "725";
/// What some routers answer instead of [`ONLY_PERMANENT_LEASES`].
const INVALID_ARGUMENTS: &str = "402";

/// `outer` is the external port of the existing mapping, if any.
pub(super) async fn map(
    router: Ipv4Addr,
    own: SocketAddr,
    outer: Option<u16>,
    lease: u32,
) -> Result<PortMapping> {
    let description = runtime::timeout(REPLY_TIMEOUT, "UPnP", discover(router, own)).await?;
    runtime::unblock(move || {
        // A router may offer several connections, of which one is up.
        let offered = UpnpService::all(&description)?
            .into_iter()
            .flat_map(|service| service.outer_address().map(|ip| (ip, service)));
        let (ip, service) = offered
            .min_by_key(|(ip, _)| ip.is_unspecified())
            .ok_or_else(|| Error::unavailable("the router offers no port mapping by UPnP"))?;
        Ok(PortMapping { ip, port: service.forward(own, outer, lease)?, granted: None })
    })
    .await
}

async fn discover(router: Ipv4Addr, own: SocketAddr) -> Result<Uri> {
    let (socket, mut buffer) = (Async::<UdpSocket>::bind((own.ip(), 0))?, vec![0; 2_048]);
    // Asked directly too: some switches drop multicast, and a firewall on the board drops the answers to it.
    for to in [(router, SSDP.1), SSDP] {
        socket.send_to(SEARCH.as_bytes(), to).await?;
    }
    loop {
        let (length, from) = socket.recv_from(&mut buffer).await?;
        let answer = String::from_utf8_lossy(&buffer[..length]);
        let location = answer
            .lines()
            .filter_map(|line| line.split_once(':'))
            .find(|(name, _)| name.eq_ignore_ascii_case("location"));
        match location.and_then(|(_, url)| url.trim().parse::<Uri>().ok()) {
            Some(url) if from.ip() == router && url.host() == Some(&router.to_string()) => return Ok(url),
            _ => {}
        }
    }
}

/// All calls block.
struct UpnpService {
    agent: ureq::Agent,
    kind: String,
    url: String,
}

fn parse(xml: &[u8]) -> Option<Document<'_>> {
    let options = ParsingOptions { nodes_limit: MAX_NODES, ..ParsingOptions::default() };
    Document::parse_with_options(std::str::from_utf8(xml).ok()?, options).ok()
}

fn text<'a>(within: Node<'a, '_>, name: &str) -> Option<&'a str> {
    Some(within.descendants().find(|node| node.tag_name().name() == name)?.text()?.trim())
}

impl UpnpService {
    fn all(description: &Uri) -> Result<Vec<UpnpService>> {
        let config = web::config().proxy(None).max_redirects(0).timeout_global(Some(REPLY_TIMEOUT)).build();
        let agent = ureq::Agent::with_parts(
            config,
            ().chain(TcpConnector::default()).chain(HeaderCase),
            DefaultResolver::default(),
        );
        let (_, xml) = send(&agent, Request::get(description), None, MAX_BODY)?;
        let document =
            parse(&xml).ok_or_else(|| Error::corrupt("the router's UPnP description is not XML"))?;
        let base = text(document.root(), "URLBase").and_then(|url| url.parse::<Uri>().ok());
        let base = base.as_ref().filter(|url| url.host() == description.host()).unwrap_or(description);
        let service = |node: Node<'_, '_>| {
            let kind = text(node, "serviceType")
                .filter(|kind| kind.contains(":WANIPConnection:") || kind.contains(":WANPPPConnection:"))?;
            let control = text(node, "controlURL")?;
            let url = match control.parse::<Uri>() {
                Ok(url) if url.scheme().is_some() => {
                    (url.host() == description.host()).then(|| control.to_owned())?
                }
                _ => format!("http://{}/{}", base.authority()?, control.trim_start_matches('/')),
            };
            Some(UpnpService { agent: agent.clone(), kind: kind.to_owned(), url })
        };
        Ok(document
            .descendants()
            .filter(|node| node.tag_name().name() == "service")
            .filter_map(service)
            .collect())
    }

    /// Returns whether the action succeeded, and the text of the response's `wanted` element.
    fn call(&self, action: &str, arguments: &[(&str, String)], wanted: &str) -> Result<(bool, String)> {
        let arguments: String =
            arguments.iter().map(|(name, value)| format!("<New{name}>{value}</New{name}>")).collect();
        let body = format!(
            "<?xml version=\"1.0\"?><s:Envelope xmlns:s=\"http://schemas.xmlsoap.org/soap/envelope/\" \
             s:encodingStyle=\"http://schemas.xmlsoap.org/soap/encoding/\"><s:Body><u:{action} xmlns:u=\"{}\">{arguments}\
             </u:{action}></s:Body></s:Envelope>",
            self.kind
        );
        let head = Request::post(&self.url)
            .header("content-type", "text/xml; charset=\"utf-8\"")
            .header("soapaction", format!("\"{}#{action}\"", self.kind));
        let (status, xml) = send(&self.agent, head, Some(body.into()), MAX_BODY)?;
        Ok((
            status == 200,
            parse(&xml).and_then(|answer| text(answer.root(), wanted).map(str::to_owned)).unwrap_or_default(),
        ))
    }

    fn outer_address(&self) -> Result<Ipv4Addr> {
        Ok(self
            .call("GetExternalIPAddress", &[], "NewExternalIPAddress")?
            .1
            .parse()
            .unwrap_or(Ipv4Addr::UNSPECIFIED))
    }

    fn forward(&self, own: SocketAddr, outer: Option<u16>, mut lease: u32) -> Result<Option<u16>> {
        let key = |port: u16| {
            vec![
                ("RemoteHost", String::new()),
                ("ExternalPort", port.to_string()),
                ("Protocol", "TCP".into()),
            ]
        };
        if lease == 0 {
            return outer
                .map(|port| self.call("DeletePortMapping", &key(port), ""))
                .transpose()
                .map(|_| None);
        }
        let leads_here = |port: u16| -> Result<bool> {
            let field =
                |name| self.call("GetSpecificPortMappingEntry", &key(port), name).map(|(_, text)| text);
            Ok(field("NewInternalClient")? == own.ip().to_string()
                && field("NewInternalPort")? == own.port().to_string())
        };
        let mut port = outer.unwrap_or(own.port());
        for _ in 0..MAX_ATTEMPTS {
            let mut arguments = key(port);
            arguments.extend([
                ("InternalPort", own.port().to_string()),
                ("InternalClient", own.ip().to_string()),
                ("Enabled", "1".into()),
                ("PortMappingDescription", "pinfold".into()),
                ("LeaseDuration", lease.to_string()),
            ]);
            let (is_done, code) = self.call("AddPortMapping", &arguments, "errorCode")?;
            match code.as_str() {
                _ if is_done => return Ok(Some(port)),
                // Some routers renew a mapping only after it has been deleted.
                PORT_TAKEN if leads_here(port)? => {
                    if !self.call("DeletePortMapping", &key(port), "")?.0 {
                        return Ok(Some(port));
                    }
                }
                PORT_TAKEN => port = port.saturating_add(1),
                ONLY_PERMANENT_LEASES | INVALID_ARGUMENTS if lease != 0 => lease = 0,
                _ => break,
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashMap;
    use tiny_http::{Response, Server};

    fn serve(mut answer: impl FnMut(&mut tiny_http::Request) -> (u16, String) + Send + 'static) -> String {
        let server = Server::http("127.0.0.1:0").expect("a port");
        let url = format!("http://{}/", server.server_addr());
        std::thread::spawn(move || {
            for mut request in server.incoming_requests() {
                let (status, body) = answer(&mut request);
                let _ =
                    request.respond(Response::from_string(format!("<a>{body}</a>")).with_status_code(status));
            }
        });
        url
    }

    /// A router with its control URL on another port, case-sensitive headers, only permanent leases, and no
    /// renewal.
    fn fussy_router() -> Uri {
        let mut clients = HashMap::new();
        let control = serve(move |request| {
            let error = |code: u16| (500, format!("<errorCode>{code}</errorCode>"));
            let body = std::io::read_to_string(request.as_reader()).expect("a body");
            let has = |name: &str| request.headers().iter().any(|header| header.field.as_str() == name);
            let document = parse(body.as_bytes()).expect("XML");
            let field = |name| text(document.root(), name).expect(name).to_owned();
            let port = field("NewExternalPort");
            if !has("SOAPAction") || !has("Content-Length") {
                return error(401);
            } else if body.contains("GetSpecific") {
                let client = &clients[&port];
                return (200, format!("<NewInternalClient>{client}</NewInternalClient><NewInternalPort>4002</NewInternalPort>"));
            } else if body.contains("Delete") {
                clients.remove(&port);
            } else if field("NewLeaseDuration") != "0" {
                return error(402);
            } else if clients.contains_key(&port) {
                return error(718);
            } else {
                clients.extend([(port, field("NewInternalClient"))]);
            }
            (200, String::new())
        });
        let service = "<serviceType>urn:x:WANIPConnection:1</serviceType><controlURL>/control</controlURL>";
        serve(move |_| (200, format!("<URLBase>{control}</URLBase><service>{service}</service>")))
            .parse()
            .expect("a URL")
    }

    #[test]
    fn two_boards_keep_their_ports_on_a_fussy_router() {
        let service = UpnpService::all(&fussy_router()).expect("a description").remove(0);
        for [first, second] in [[None, None], [Some(4002), Some(4003)], [None, None]] {
            let forward = |host, outer| {
                service.forward(([192, 168, 1, host], 4002).into(), outer, 3_600).expect("an answer")
            };
            assert_eq!([forward(2, first), forward(3, second)], [Some(4002), Some(4003)]);
        }
    }
}
