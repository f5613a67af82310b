//! Protects APIs that trust their network from malicious web pages.
//!
//! An API on loopback without a password trusts every program on this machine. That includes browsers, which
//! run untrusted code. A web page has three ways to attack the API:
//!
//! *DNS rebinding.* The page's domain is pointed at 127.0.0.1, so the browser treats the API as the page's
//! server. Only the `Host` header, which carries that domain, reveals this. An API without a password
//! therefore accepts only hosts that an attacker cannot own: IP addresses, names without a dot (the public
//! DNS has none), names in [`LOCAL_ZONES`], the name it listens on, this machine's name, and `allowed_hosts`.
//! With a password, rebinding gains nothing, because the browser has no credentials for the page's domain.
//!
//! *Cross-site requests.* A page may send simple requests anywhere without a preflight, and they take effect
//! even if it cannot read the response. Browsers add the page's `Origin`. So a page's write is accepted only
//! if it is same-origin, or the CORS rules allow both origin and method.
//!
//! *Embedding.* By loading content as an image or a frame, a page learns whether this peer has it, and CORS
//! does not apply. Such a request is recognised by `Sec-Fetch-Site` and refused regardless of what the
//! response would have been; following a link is allowed. Calls that ipfs-cluster does not have, including
//! those for content, are refused to every origin that the rules do not name ([`ReadableBy`]).
//!
//! Other clients are unaffected: they send no `Origin`, and the `Host` they were configured with.

use super::cors::Cors;
use hyper::header::{HeaderMap, HOST, ORIGIN};
use hyper::Method;
use pinfold_base::error::{Error, Result};
use pinfold_cluster::accounts::authority::LOCAL_ZONES;
use std::collections::BTreeSet;
use std::net::IpAddr;

/// How many characters of a refused header an error message quotes.
const MAX_QUOTED_CHARS: usize = 80;

#[derive(Clone, Debug)]
pub struct BrowserGuard {
    /// The accepted host names; `None` accepts any.
    names: Option<BTreeSet<String>>,
    /// The configuration key that the error message names, such as `api.restapi.allowed_hosts`.
    key: String,
}

impl BrowserGuard {
    /// The rules for an API that listens on these multiaddresses, in the section `section` of the
    /// configuration. Any host is accepted if `allowed_hosts` is `None` or the API requires a password
    /// (`authenticated`).
    pub fn new(
        section: &str,
        listen: &[String],
        allowed_hosts: Option<&[String]>,
        authenticated: bool,
    ) -> Self {
        let key = format!("{section}.allowed_hosts");
        let some = allowed_hosts.filter(|hosts| !authenticated && hosts.iter().all(|host| host != "*"));
        let Some(allowed_hosts) = some else { return BrowserGuard { names: None, key } };
        let machine = rustix::system::uname().nodename().to_string_lossy().into_owned();
        let listened = listen.iter().filter_map(|address| match address.split('/').collect::<Vec<_>>()[..] {
            ["", "dns" | "dns4" | "dns6", name, ..] => Some(name.to_owned()),
            _ => None,
        });
        let names = allowed_hosts.iter().cloned().chain(listened).chain([machine]);
        BrowserGuard { names: Some(names.map(|name| normalise(&name)).collect()), key }
    }

    /// Guards against DNS rebinding by checking the `Host` header.
    ///
    /// # Errors
    /// [`pinfold_base::Kind::Forbidden`], explaining how to allow the request.
    pub fn host(&self, headers: &HeaderMap) -> Result<()> {
        // HTTP/1.0 programs may leave it out; browsers never do.
        let (Some(names), Some(host)) = (&self.names, headers.get(HOST)) else { return Ok(()) };
        let host = String::from_utf8_lossy(host.as_bytes());
        let name = normalise(without_port(&host));
        if is_local(&name) || names.contains(&name) {
            return Ok(());
        }
        Err(Error::forbidden(format!(
            "the Host header is \"{}\", which is not a name of this API: a web page could have pointed its own name \
             here; use the IP address, or add the name to {}",
            shown(&host),
            self.key
        )))
    }
}

/// Which web pages may read a call's response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadableBy {
    /// Every page.
    All,
    /// Origins that the CORS rules allow; the browser hides the response from others.
    Allowed,
    /// Origins that the CORS rules allow; we refuse requests from others.
    Named,
}

/// The web pages that may make a call.
#[derive(Clone, Copy, Debug)]
pub struct AllowedOrigins<'c> {
    pub cors: &'c Cors,
    pub reads: ReadableBy,
}

impl AllowedOrigins<'_> {
    /// If a web page sent the request, checks that it is allowed to.
    ///
    /// # Errors
    /// [`pinfold_base::Kind::Forbidden`], explaining how to allow the request.
    pub fn judge(&self, method: &Method, headers: &HeaderMap) -> Result<()> {
        match *method {
            Method::OPTIONS => Ok(()),
            Method::GET | Method::HEAD => self.read(headers),
            _ => self.change(method, headers).and_then(|()| self.read(headers)),
        }
    }

    /// Guards against cross-site writes.
    fn change(&self, method: &Method, headers: &HeaderMap) -> Result<()> {
        let Some(origin) = headers.get(ORIGIN) else { return Ok(()) };
        let origin = String::from_utf8_lossy(origin.as_bytes());
        if is_own(&origin, headers) || self.cors.permits(method, headers) {
            return Ok(());
        }
        Err(Error::forbidden(format!(
            "the web page {} may not send {method} requests here: if you trust it, allow it with cors_allowed_origins and \
             cors_allowed_methods of the API's section",
            shown(&origin)
        )))
    }

    /// Guards against embedding and cross-origin reads.
    fn read(&self, headers: &HeaderMap) -> Result<()> {
        let origin = text(headers, ORIGIN.as_str());
        if origin.is_empty() {
            return match self.reads != ReadableBy::All && is_embedded(headers) {
                true => Err(Error::forbidden(
                    "a web page of another origin may not embed this: name its origin in cors_allowed_origins of the API's \
                     section, and let its script fetch it",
                )),
                false => Ok(()),
            };
        }
        if self.reads != ReadableBy::Named
            || is_own(origin, headers)
            || self.cors.permits(&Method::GET, headers)
        {
            return Ok(());
        }
        Err(Error::forbidden(format!(
            "the web page {} may not read this: if you trust it, name its origin in cors_allowed_origins of the API's \
             section; \"*\" does not apply here",
            shown(origin)
        )))
    }
}

fn text<'h>(headers: &'h HeaderMap, name: &str) -> &'h str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// Whether a page of another origin is embedding the response.
fn is_embedded(headers: &HeaderMap) -> bool {
    let is_part = text(headers, "sec-fetch-mode") != "navigate"
        || matches!(text(headers, "sec-fetch-dest"), "embed" | "frame" | "iframe" | "object");
    matches!(text(headers, "sec-fetch-site"), "cross-site" | "same-site") && is_part
}

/// Whether no page of another origin has caused a request.
pub fn is_from_own_page(headers: &HeaderMap) -> bool {
    let origin = text(headers, ORIGIN.as_str());
    matches!(text(headers, "sec-fetch-site"), "" | "none" | "same-origin")
        && (origin.is_empty() || is_own(origin, headers))
}

/// Whether the browser marks the request as coming from the API's own page.
pub(super) fn is_part_of_own_page(headers: &HeaderMap) -> bool {
    text(headers, "sec-fetch-site") == "same-origin"
}

/// Whether a page comes from the API itself.
fn is_own(origin: &str, headers: &HeaderMap) -> bool {
    let page = origin.split_once("://").map(|(_, authority)| authority);
    let host = headers.get(HOST).and_then(|host| host.to_str().ok());
    page.zip(host).is_some_and(|(page, host)| page.eq_ignore_ascii_case(host))
}

/// Strips the port from a host, and the brackets from an IPv6 address.
pub fn without_port(host: &str) -> &str {
    if let Some(rest) = host.strip_prefix('[') {
        return rest.split(']').next().unwrap_or(rest);
    }
    host.rsplit_once(':').map_or(host, |(name, _)| name)
}

/// Normalises a host name for comparison: lower case, no trailing dot.
fn normalise(name: &str) -> String {
    name.trim().trim_end_matches('.').to_ascii_lowercase()
}

/// Whether this is an IP address or a local name, which an outside attacker cannot own.
pub fn is_local(name: &str) -> bool {
    name.parse::<IpAddr>().is_ok()
        || !name.contains('.')
        || LOCAL_ZONES.iter().any(|zone| name.strip_suffix(zone).is_some_and(|rest| rest.ends_with('.')))
}

fn shown(text: &str) -> String {
    text.chars().filter(|c| !c.is_control()).take(MAX_QUOTED_CHARS).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::header::{HeaderName, HeaderValue};

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        let pair = |(n, v): &(&'static str, &str)| {
            (HeaderName::from_static(n), HeaderValue::from_str(v).expect("value"))
        };
        pairs.iter().map(pair).collect()
    }

    fn rules(allowed: &[&str]) -> BrowserGuard {
        let listen = ["/ip4/127.0.0.1/tcp/9094".to_owned(), "/dns4/Pi.Example.org/tcp/9094".to_owned()];
        let allowed: Vec<String> = allowed.iter().map(|s| (*s).to_owned()).collect();
        BrowserGuard::new("api.restapi", &listen, Some(&allowed), false)
    }

    #[test]
    fn names_that_no_page_can_have_are_taken() {
        for host in [
            "127.0.0.1:9094",
            "192.168.1.20",
            "[::1]:9094",
            "[fe80::1]",
            "localhost:9094",
            "LOCALHOST",
            "cluster0:9094",
            "board1.local:9094",
            "board1.home.arpa",
            "board1.lan",
            "pi.example.org:9094",
            "pi.example.org.",
            "cluster.example.net",
            "",
        ] {
            let asked = headers(&[("host", host)]);
            rules(&["cluster.example.net"]).host(&asked).unwrap_or_else(|e| panic!("{host}: {e}"));
        }
        rules(&[]).host(&HeaderMap::new()).expect("HTTP/1.0 without Host");
    }

    #[test]
    fn a_rebound_name_is_refused_with_the_way_out() {
        for host in [
            "evil.example:9094",
            "127.0.0.1.evil.example",
            "pi.example.org.evil.example",
            "local.evil",
            "x.notlocal",
        ] {
            let error = rules(&[]).host(&headers(&[("host", host)])).expect_err(host);
            assert_eq!(error.kind(), pinfold_base::Kind::Forbidden);
            assert!(error.message().contains("api.restapi.allowed_hosts"), "{error}");
        }
        let asked = headers(&[("host", "evil.example")]);
        rules(&["*"]).host(&asked).expect("whoever says so");
        BrowserGuard::new("api.restapi", &[], Some(&[]), true).host(&asked).expect("a password protects");
        BrowserGuard::new("api.gateway", &[], None, false).host(&asked).expect("any name");
    }

    #[test]
    fn pages_change_something_only_with_leave() {
        let cors = Cors::default();
        let from = |origin: &str| headers(&[("host", "127.0.0.1:9094"), ("origin", origin)]);
        let ask = |method: Method, origin: &str, cors: &Cors| {
            AllowedOrigins { cors, reads: ReadableBy::Allowed }.judge(&method, &from(origin))
        };
        ask(Method::GET, "http://evil.example", &cors).expect("reading is for the CORS headers to say");
        for origin in ["http://evil.example", "null", "http://127.0.0.1:9095", "http://127.0.0.1"] {
            let error = ask(Method::POST, origin, &cors).expect_err(origin);
            assert!(error.message().contains("cors_allowed_methods"), "{error}");
            ask(Method::DELETE, origin, &cors).expect_err(origin);
        }
        ask(Method::POST, "http://127.0.0.1:9094", &cors).expect("the API's own page");
        let open = Cors { methods: vec!["GET".into(), "POST".into()], ..Cors::default() };
        ask(Method::POST, "http://evil.example", &open).expect("the configuration says so");
        ask(Method::DELETE, "http://evil.example", &open).expect_err("but not this");
        let narrow = Cors { origins: vec!["https://ui.example".into()], ..open };
        ask(Method::POST, "https://ui.example", &narrow).expect("that page");
        ask(Method::POST, "https://evil.example", &narrow).expect_err("not that one");
        let curl = headers(&[("host", "127.0.0.1")]);
        AllowedOrigins { cors: &cors, reads: ReadableBy::Named }
            .judge(&Method::POST, &curl)
            .expect("no page");
    }

    #[test]
    fn only_named_pages_show_what_is_kept_here() {
        let open = Cors { origins: vec!["*".into(), "https://ui.example".into()], ..Cors::default() };
        let named = open.for_named_pages();
        let asks = |reads: ReadableBy, pairs: &[(&'static str, &str)]| {
            let cors = if reads == ReadableBy::Named { &named } else { &open };
            let asked = headers(&[&[("host", "127.0.0.1:9094")], pairs].concat());
            AllowedOrigins { cors, reads }.judge(&Method::GET, &asked)
        };
        for good in [
            &[][..],
            &[("origin", "https://ui.example")],
            &[("origin", "http://127.0.0.1:9094")],
            &[("sec-fetch-site", "none"), ("sec-fetch-mode", "navigate")],
            &[("sec-fetch-site", "same-origin"), ("sec-fetch-mode", "no-cors")],
            &[("sec-fetch-site", "cross-site"), ("sec-fetch-mode", "navigate")],
            &[
                ("sec-fetch-site", "cross-site"),
                ("sec-fetch-mode", "navigate"),
                ("sec-fetch-dest", "document"),
            ],
        ] {
            asks(ReadableBy::Named, good).unwrap_or_else(|error| panic!("{good:?}: {error}"));
        }
        for origin in ["https://evil.example", "null"] {
            let page = [("origin", origin)];
            let error = asks(ReadableBy::Named, &page).expect_err(origin);
            assert!(error.message().contains("cors_allowed_origins"), "{error}");
            asks(ReadableBy::Allowed, &page).expect("the browser keeps the answer from it");
        }
        for part in [
            &[("sec-fetch-site", "cross-site"), ("sec-fetch-mode", "no-cors")][..],
            &[("sec-fetch-site", "same-site"), ("sec-fetch-mode", "no-cors")],
            &[("sec-fetch-site", "cross-site"), ("sec-fetch-mode", "navigate"), ("sec-fetch-dest", "object")],
        ] {
            asks(ReadableBy::Named, part).expect_err("it would tell what is here");
            asks(ReadableBy::Allowed, part).expect_err("as well");
            asks(ReadableBy::All, part).expect("no secret");
        }
    }
}
