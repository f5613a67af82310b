//! Subdomain hosts: `CID.ipfs.NAME` gives each CID its own origin, so that browsers isolate untrusted pages
//! from each other.

use super::path::dns_label;
use cid::Cid;
use hyper::header::{HeaderMap, HOST};
use pinfold_base::error::{Error, Result};
use pinfold_public::names::is_domain;

/// Maximum length of a DNS label, in bytes.
const MAX_LABEL: usize = 63;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum HostName {
    /// An ordinary host: the path names the content.
    Plain,
    /// One of the `subdomain_hosts` itself, including the port.
    Middleware(String),
    /// `CID.ipfs.HOST`: the CID and the gateway's host.
    Content(String, String),
    /// The same for an IPNS or DNSLink name.
    Name(String, String),
}

/// The requested host, with and without its port. `X-Forwarded-Host` takes precedence.
pub(super) fn of(headers: &HeaderMap) -> Option<(&str, &str)> {
    let host = headers.get("x-forwarded-host").or_else(|| headers.get(HOST))?.to_str().ok()?;
    let bare = host.rsplit_once(':').filter(|(_, port)| port.bytes().all(|b| b.is_ascii_digit()));
    Some((host, bare.map_or(host, |(bare, _)| bare)))
}

/// The host, if it is a name that can have a DNSLink.
pub(super) fn domain(headers: &HeaderMap) -> Option<String> {
    let name = of(headers)?.1.trim_end_matches('.').to_ascii_lowercase();
    (is_domain(&name) && !name.ends_with(".local")).then_some(name)
}

/// Classifies the request's host. `names` are the configured `subdomain_hosts`.
pub(super) fn place(headers: &HeaderMap, names: &[String]) -> HostName {
    let Some((host, bare)) = of(headers) else { return HostName::Plain };
    for name in names {
        let Some(cut) = bare.len().checked_sub(name.len()).filter(|cut| bare.is_char_boundary(*cut)) else {
            continue;
        };
        let (before, end) = bare.split_at(cut);
        if !end.eq_ignore_ascii_case(name) {
            continue;
        }
        let gateway_host = host[cut..].to_owned();
        if before.is_empty() {
            return HostName::Middleware(gateway_host);
        }
        let label = |space: &str| before.strip_suffix(space).filter(|label| !label.is_empty());
        if let Some(label) = label(".ipfs.") {
            return HostName::Content(label.to_owned(), gateway_host);
        }
        if let Some(label) = label(".ipns.") {
            return HostName::Name(label.to_owned(), gateway_host);
        }
    }
    HostName::Plain
}

/// The CID as a DNS label.
pub(super) fn label(cid: &Cid) -> Result<String> {
    fits(&dns_label(cid))
}

/// Checks that `label` is short enough for DNS.
pub(super) fn fits(label: &str) -> Result<String> {
    if label.len() <= MAX_LABEL {
        return Ok(label.to_owned());
    }
    Err(Error::invalid(format!(
        "CID incompatible with DNS label length limit of {MAX_LABEL}: {label}; use an IP address, as in \
         http://127.0.0.1:8080/ipfs/{label}"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::header::HeaderValue;

    #[test]
    fn contents_have_names_below_those_that_are_for_it() {
        let of = |host: &'static str| {
            let headers = HeaderMap::from_iter([(HOST, HeaderValue::from_static(host))]);
            place(&headers, &["localhost".to_owned(), "gw.example".to_owned()])
        };
        let content = |cid: &str, gateway_host: &str| HostName::Content(cid.into(), gateway_host.into());
        assert_eq!(of("127.0.0.1:8080"), HostName::Plain);
        assert_eq!(of("[::1]:8080"), HostName::Plain);
        assert_eq!(of("mylocalhost"), HostName::Plain);
        assert_eq!(of("a.localhost"), HostName::Plain);
        assert_eq!(of(".ipfs.localhost"), HostName::Plain);
        assert_eq!(of("localhost:8080"), HostName::Middleware("localhost:8080".into()));
        assert_eq!(of("bafy.ipfs.LocalHost:8080"), content("bafy", "LocalHost:8080"));
        assert_eq!(of("bafy.ipfs.gw.example"), content("bafy", "gw.example"));
        assert_eq!(of("docs.ipns.gw.example"), HostName::Name("docs".into(), "gw.example".into()));
        fits(&"a".repeat(64)).expect_err("too long");
    }
}
