//! Certificate verification for HTTPS clients: the command line, and connections to a daemon behind TLS.
//!
//! A board's certificate is often signed by a home-made authority that was added to the machine's bundle, so
//! that bundle is used. `$SSL_CERT_FILE` overrides it.
//!
//! A certificate from `openssl req -x509` is marked as a CA, and rustls rejects a CA certificate from a
//! server. Like curl and browsers, we accept it if that exact certificate is trusted: see [`TrustVerifier`].

mod certificate;
mod ciphers;
mod connector;

pub use certificate::{CertificateState, Validity};
pub use ciphers::{has_aes, provider};
pub use connector::TlsConnector;

use crate::clock::Timestamp;
use crate::input::text;
use crate::lookup::hint;
use certificate::is_for_servers;
use futures_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use futures_rustls::rustls::client::{verify_server_name, WebPkiServerVerifier};
use futures_rustls::rustls::crypto::CryptoProvider;
use futures_rustls::rustls::pki_types::{pem::PemObject, CertificateDer, ServerName, UnixTime};
use futures_rustls::rustls::server::ParsedCertificate;
use futures_rustls::rustls::{
    self, CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
};
use ring::digest::{digest, Digest, SHA1_FOR_LEGACY_USE_ONLY, SHA256};
use std::error::Error;
use std::sync::Arc;

/// Where systems keep the certificates they trust; the first that exists is used.
const BUNDLES: [&str; 5] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// The certificates this machine trusts; `None` when it keeps none.
pub fn system_roots() -> Option<Vec<CertificateDer<'static>>> {
    let named = std::env::var_os("SSL_CERT_FILE").map(std::path::PathBuf::from);
    let file = named.into_iter().chain(BUNDLES.iter().map(Into::into)).find(|f| hint::is_file(f))?;
    let bytes = std::fs::read(file).ok()?;
    let bytes = text::whole(bytes.clone()).map_or(bytes, String::into_bytes);
    let roots: Vec<_> = CertificateDer::pem_slice_iter(&bytes).filter_map(Result::ok).collect();
    (!roots.is_empty()).then_some(roots)
}

/// Which servers a client accepts. Certificates are in DER.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServerTrust {
    /// Those that this machine trusts.
    System,
    /// The boards of the cluster that has this authority, under any name.
    Authority(Vec<u8>),
    /// The one with exactly this certificate.
    Certificate(Vec<u8>),
    Any,
}

/// The first certificate of a PEM text, in DER.
pub fn from_pem(text: &[u8]) -> Option<Vec<u8>> {
    CertificateDer::from_pem_slice(text).ok().map(|der| der.to_vec())
}

/// The SHA-256 of a certificate, as browsers show it.
pub fn fingerprint(der: &[u8]) -> String {
    hexadecimal(digest(&SHA256, der))
}

/// The SHA-1 of a certificate, which is all that Windows shows, as its *thumbprint*.
pub fn thumbprint(der: &[u8]) -> String {
    hexadecimal(digest(&SHA1_FOR_LEGACY_USE_ONLY, der))
}

fn hexadecimal(digest: Digest) -> String {
    digest.as_ref().iter().map(|byte| format!("{byte:02X}")).collect::<Vec<_>>().join(":")
}

pub fn config(trust: &ServerTrust) -> Result<ClientConfig, String> {
    let provider = Arc::new(provider(has_aes()));
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()
        .map_err(|e| e.to_string())?;
    let certificates = match trust {
        ServerTrust::System => system_roots().unwrap_or_default(),
        ServerTrust::Authority(der) => vec![der.clone().into()],
        ServerTrust::Certificate(_) | ServerTrust::Any => {
            let verifier = Arc::new(AnyIssuer(provider, trust.clone()));
            return Ok(builder.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth());
        }
    };
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates.iter().cloned());
    if roots.is_empty() {
        return Err("this machine has no trusted certificates; name a bundle with SSL_CERT_FILE, or pass \
            --no-check-certificate"
            .into());
    }
    let usual = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build();
    let verifier = TrustVerifier {
        usual: usual.map_err(|e| e.to_string())?,
        certificates,
        is_cluster: matches!(trust, ServerTrust::Authority(_)),
    };
    Ok(builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier)).with_no_client_auth())
}

/// Verifies as rustls does, but also accepts a trusted CA certificate as the server's own.
#[derive(Debug)]
struct TrustVerifier {
    usual: Arc<WebPkiServerVerifier>,
    certificates: Vec<CertificateDer<'static>>,
    is_cluster: bool,
}

impl ServerCertVerifier for TrustVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        match self.usual.verify_server_cert(certificate, others, name, ocsp, now) {
            // webpki has checked the validity period before it reports this error.
            Err(rustls::Error::InvalidCertificate(CertificateError::Other(why)))
                if matches!(why.0.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity)) => {}
            // A board does not know the names that lead to it from outside, but its certificate always has this one.
            Err(rustls::Error::InvalidCertificate(CertificateError::NotValidForNameContext { .. }))
                if self.is_cluster =>
            {
                let local = ServerName::try_from("localhost").expect("a valid name");
                return self.usual.verify_server_cert(certificate, others, &local, ocsp, now);
            }
            result => return result,
        }
        if !self.certificates.iter().any(|trusted| trusted.as_ref() == certificate.as_ref()) {
            return Err(CertificateError::UnknownIssuer.into());
        }
        // Make the checks that webpki skipped after that error.
        if !is_for_servers(certificate) {
            return Err(CertificateError::InvalidPurpose.into());
        }
        verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.usual.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.usual.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.usual.supported_verify_schemes()
    }
}

/// Explains an error that was caused by the server's certificate.
pub fn explain_certificate_error(error: &(dyn Error + 'static)) -> Option<String> {
    let rustls::Error::InvalidCertificate(why) = tls_error(error)? else { return None };
    let at = |time: &UnixTime| {
        let secs = i64::try_from(time.as_secs()).unwrap_or(i64::MAX);
        format!("{} UTC", Timestamp::from_secs(secs).plain())
    };
    const ACCEPT: &str = "--no-check-certificate accepts any certificate";
    Some(match why {
        CertificateError::ExpiredContext { not_after, .. } => format!(
            "the server's certificate expired on {}: renew it there ({ACCEPT})",
            at(not_after)
        ),
        CertificateError::Expired => format!("the server's certificate expired: renew it there ({ACCEPT})"),
        CertificateError::NotValidYetContext { not_before, time } => format!(
            "the server's certificate is not valid before {}, but this machine's clock says {}: correct the wrong \
             clock ({ACCEPT})",
            at(not_before),
            at(time)
        ),
        CertificateError::NotValidYet => {
            format!("the server's certificate is not valid yet: correct the wrong clock ({ACCEPT})")
        }
        CertificateError::UnknownIssuer => format!(
            "this machine does not trust the issuer of the server's certificate: add it to the machine's trusted \
             certificates, or name it with SSL_CERT_FILE ({ACCEPT})"
        ),
        CertificateError::NotValidForNameContext { expected, presented } => format!(
            "the server's certificate is for {}, not for {}: use a name that it has ({ACCEPT})",
            presented.iter().map(|name| bare(name)).collect::<Vec<_>>().join(", "),
            expected.to_str()
        ),
        CertificateError::NotValidForName => {
            format!("the server's certificate is for another name: use a name that it has ({ACCEPT})")
        }
        _ => return None,
    })
}

/// Turns `DnsName("attic")` into `attic`.
fn bare(name: &str) -> &str {
    name.split_once('(').map_or(name, |(_, name)| name.trim_end_matches(')').trim_matches('"'))
}

/// Whether the other side sent something that is not TLS, such as a plain HTTP response.
pub fn is_invalid_message(error: &(dyn Error + 'static)) -> bool {
    matches!(tls_error(error), Some(rustls::Error::InvalidMessage(_)))
}

/// Whether the other side's certificate was rejected.
pub fn is_invalid_certificate(error: &(dyn Error + 'static)) -> bool {
    matches!(tls_error(error), Some(rustls::Error::InvalidCertificate(_)))
}

/// Finds the rustls error inside ureq and I/O error wrappers.
fn tls_error<'e>(error: &'e (dyn Error + 'static)) -> Option<&'e rustls::Error> {
    if let Some(found) = error.downcast_ref::<rustls::Error>() {
        return Some(found);
    }
    // `io::Error::source` skips the wrapped error itself, so use `get_ref`.
    let content = error.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref);
    if let Some(found) = content.and_then(|content| tls_error(content as &(dyn Error + 'static))) {
        return Some(found);
    }
    match error.downcast_ref::<ureq::Error>() {
        Some(ureq::Error::Io(inner)) => tls_error(inner),
        Some(ureq::Error::Rustls(inner)) => Some(inner),
        _ => error.source().and_then(tls_error),
    }
}

/// Accepts one certificate, or any; the handshake itself is still verified.
#[derive(Debug)]
struct AnyIssuer(Arc<CryptoProvider>, ServerTrust);

impl ServerCertVerifier for AnyIssuer {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        match &self.1 {
            ServerTrust::Certificate(known) if known != certificate.as_ref() => {
                Err(CertificateError::UnknownIssuer.into())
            }
            _ => Ok(ServerCertVerified::assertion()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        rustls::crypto::verify_tls12_signature(
            message,
            certificate,
            signed,
            &self.0.signature_verification_algorithms,
        )
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        rustls::crypto::verify_tls13_signature(
            message,
            certificate,
            signed,
            &self.0.signature_verification_algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    /// What `openssl req -x509 -newkey ec -nodes -subj /CN=localhost -addext subjectAltName=DNS:localhost`
    /// makes …
    const WEB: &str = "\
-----BEGIN CERTIFICATE-----\n\
MIIBlDCCATugAwIBAgIUNiMCSdhyVCR7Gj0MADv8TlvcUe0wCgYIKoZIzj0EAwIw\n\
FDESMBAGA1UEAwwJbG9jYWxob3N0MCAXDTI2MTIxODE4NTEyOFoYDzIxMjYxMTI0\n\
MTg1MTI4WjAUMRIwEAYDVQQDDAlsb2NhbGhvc3QwWTATBgcqhkjOPQIBBggqhkjO\n\
PQMBBwNCAAQZjeYEXTr3GnD0XuTBVNmhKGV2YZ4DJwust9PjSPyqxWfbW9uriSWf\n\
+LRXPBNnPZwZRFyK63aAwu20YPYITa2Ho2kwZzAdBgNVHQ4EFgQUu1AF4pYQrqSt\n\
O0FEr7IiqpdgNncwHwYDVR0jBBgwFoAUu1AF4pYQrqStO0FEr7IiqpdgNncwDwYD\n\
VR0TAQH/BAUwAwEB/zAUBgNVHREEDTALgglsb2NhbGhvc3QwCgYIKoZIzj0EAwID\n\
RwAwRAIgfJJAiRKR85LXI+k/wxqHREcG9v0W4Jk/bihpMAzgdVcCIG/PNBiEJdZW\n\
ZGYa0qAcijeTcCFUbtkW67lOU/Dg1jqL\n\
-----END CERTIFICATE-----\n\
";
    /// … with `-addext extendedKeyUsage=emailProtection` …
    const MAIL: &str = "\
-----BEGIN CERTIFICATE-----\n\
MIIBqjCCAVCgAwIBAgIUfSVpspBQVM1M0P1WV7e4mqkPuHowCgYIKoZIzj0EAwIw\n\
FDESMBAGA1UEAwwJbG9jYWxob3N0MCAXDTI2MTIxODE4NTEyOFoYDzIxMjYxMTI0\n\
MTg1MTI4WjAUMRIwEAYDVQQDDAlsb2NhbGhvc3QwWTATBgcqhkjOPQIBBggqhkjO\n\
PQMBBwNCAASR+6NB57m7lYq0FoxDGaaN1pTYfZolnuEfud3TfN6kZAeC99SsNtvG\n\
Efltok8a0BihqRiTxocWz0KYbAPH9Ha5o34wfDAdBgNVHQ4EFgQUWNC5hGejBJOl\n\
viAP391cdni4+dEwHwYDVR0jBBgwFoAUWNC5hGejBJOlviAP391cdni4+dEwDwYD\n\
VR0TAQH/BAUwAwEB/zAUBgNVHREEDTALgglsb2NhbGhvc3QwEwYDVR0lBAwwCgYI\n\
KwYBBQUHAwQwCgYIKoZIzj0EAwIDSAAwRQIhAM65Z8my3pySDt2ReWnQM10F3iKW\n\
x2akHHFgd593dwvXAiBsQgT5optn5c2wqq7eAiNI0LY0j9cY5tAHNhpLuoWLJw==\n\
-----END CERTIFICATE-----\n\
";
    /// … and with `-addext extendedKeyUsage=critical,clientAuth,serverAuth`.
    const BOTH: &str = "\
-----BEGIN CERTIFICATE-----\n\
MIIBuTCCAV+gAwIBAgIUXcxreURxChPG7X+UVm/pgphWvtwwCgYIKoZIzj0EAwIw\n\
FDESMBAGA1UEAwwJbG9jYWxob3N0MCAXDTI2MTIxODE4NTEyOFoYDzIxMjYxMTI0\n\
MTg1MTI4WjAUMRIwEAYDVQQDDAlsb2NhbGhvc3QwWTATBgcqhkjOPQIBBggqhkjO\n\
PQMBBwNCAASYU0Cy+CkBzHIfXzXSPQQaYHnAHNdqRRAPiws6JWRgxix+tiJm2BdW\n\
uuhTCdPDcGeWI/IFDZy7d/hnAZ+GxGIzo4GMMIGJMB0GA1UdDgQWBBSoKmFEmlKq\n\
TBrWC2PgtFzRqfH1BjAfBgNVHSMEGDAWgBSoKmFEmlKqTBrWC2PgtFzRqfH1BjAP\n\
BgNVHRMBAf8EBTADAQH/MBQGA1UdEQQNMAuCCWxvY2FsaG9zdDAgBgNVHSUBAf8E\n\
FjAUBggrBgEFBQcDAgYIKwYBBQUHAwEwCgYIKoZIzj0EAwIDSAAwRQIhAIdIs5ym\n\
4s0XANTjaXAn0LtTw0De3XT0j+jGdAjBXkV3AiB+crPa5ErmW+vrbt/F4Ue1YcYK\n\
jFM4eTH70lsNpuXx0A==\n\
-----END CERTIFICATE-----\n\
";

    fn certificate(pem: &str) -> CertificateDer<'static> {
        CertificateDer::from_pem_slice(pem.as_bytes()).expect("a certificate")
    }

    /// Verifies the certificate `shown` with `trusted` as the only root.
    fn shown(trusted: &str, shown: &str, name: &str, now: UnixTime) -> Result<(), rustls::Error> {
        let (trusted, mut roots) = (certificate(trusted), RootCertStore::empty());
        roots.add(trusted.clone()).expect("a root");
        let provider = Arc::new(provider(has_aes()));
        let usual = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build();
        let verifier = TrustVerifier {
            is_cluster: false,
            usual: usual.expect("a verifier"),
            certificates: vec![trusted],
        };
        let name = ServerName::try_from(name).expect("a name");
        verifier.verify_server_cert(&certificate(shown), &[], &name, &[], now).map(|_| ())
    }

    #[test]
    fn the_names_of_a_certificate_are_told_bare() {
        assert_eq!(
            ["DnsName(\"attic\")", "IpAddress(192.0.2.1)", "x"].map(bare),
            ["attic", "192.0.2.1", "x"]
        );
    }

    #[test]
    fn a_trusted_certificate_that_calls_itself_an_authority_is_good_for_its_name_time_and_purpose() {
        let now = UnixTime::since_unix_epoch(Duration::from_secs(1_800_000_000));
        shown(WEB, WEB, "localhost", now).expect("trusted");
        shown(BOTH, BOTH, "localhost", now).expect("for servers, too");
        let refused = |trusted, other, name, now| match shown(trusted, other, name, now) {
            Err(rustls::Error::InvalidCertificate(why)) => why,
            other => panic!("{other:?}"),
        };
        let stranger = refused(BOTH, WEB, "localhost", now);
        assert!(matches!(stranger, CertificateError::UnknownIssuer), "{stranger:?}");
        let name = refused(WEB, WEB, "attic", now);
        assert!(matches!(name, CertificateError::NotValidForNameContext { .. }), "{name:?}");
        let early = UnixTime::since_unix_epoch(Duration::from_secs(1));
        let time = refused(WEB, WEB, "localhost", early);
        assert!(matches!(time, CertificateError::NotValidYetContext { .. }), "{time:?}");
        let purpose = refused(MAIL, MAIL, "localhost", now);
        assert!(matches!(purpose, CertificateError::InvalidPurpose), "{purpose:?}");
    }
}
