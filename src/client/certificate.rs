//! What a server can be trusted by, once somebody has compared its fingerprint.

use crate::failure::{Failure, Outcome};
use crate::{Client, ClientOptions, CONNECT_TIMEOUT};
use hyper::Method;
use pinfold_base::endpoint::Endpoint;
use pinfold_base::error::Context as _;
use pinfold_base::runtime;
use pinfold_base::tls::{self, ServerTrust};

const MAX_CERTIFICATE: u64 = 64 << 10;

pub struct OfferedCertificate {
    /// The server's own, and then its authority's.
    pub fingerprints: Vec<String>,
    pub trust: ServerTrust,
}

impl OfferedCertificate {
    /// The cluster's authority is preferred, because it outlasts the boards' certificates. Blocks.
    pub fn of(
        endpoint: &Endpoint,
        trusts_system: bool,
        options: &ClientOptions,
    ) -> Outcome<OfferedCertificate> {
        let certificate = |trust: &ServerTrust| {
            let asking = async {
                endpoint.certificate(trust).await.context(format!("connecting to {}", endpoint.label()))
            };
            runtime::block_on(runtime::timeout(CONNECT_TIMEOUT, "connecting", asking))
        };
        if trusts_system && certificate(&ServerTrust::System).is_ok() {
            return Ok(OfferedCertificate { fingerprints: Vec::new(), trust: ServerTrust::System });
        }
        let authority = match Client::at(endpoint.clone(), ServerTrust::Any, None, options)
            .open(&Method::GET, "/pinfold-ca.crt")
        {
            Err(Failure::Api(_)) => None,
            answer => tls::from_pem(&answer?.read_whole(MAX_CERTIFICATE)?),
        };
        let issued = authority.and_then(|authority| {
            Some((certificate(&ServerTrust::Authority(authority.clone())).ok()?, authority))
        });
        let (fingerprints, trust) = match issued {
            Some((own, authority)) => (
                vec![tls::fingerprint(&own), tls::fingerprint(&authority)],
                ServerTrust::Authority(authority),
            ),
            None => certificate(&ServerTrust::Any)
                .map(|own| (vec![tls::fingerprint(&own)], ServerTrust::Certificate(own)))?,
        };
        Ok(OfferedCertificate { fingerprints, trust })
    }

    pub fn has_fingerprint(&self, expected: &str) -> bool {
        let digits = |text: &str| text.replace([':', ' '], "").to_ascii_uppercase();
        self.fingerprints.iter().any(|own| digits(own) == digits(expected))
    }
}
