//! The cluster's certificate authority.
//!
//! People install it on their phones, and its key is on every board with content. Name constraints limit the
//! harm that a stolen key can do: it can vouch for local names and private addresses, and nothing else. Java
//! and Android ignore the constraints of a root, so that key is an intermediate's, and the root's is
//! discarded once it has signed the intermediate.

use data_encoding::HEXLOWER;
use futures_rustls::rustls::pki_types::{pem::PemObject as _, CertificateDer};
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use rcgen::{
    date_time_ymd, BasicConstraints, CertificateParams, CidrSubnet, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, Issuer, KeyPair, KeyUsagePurpose, NameConstraints,
};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use time::OffsetDateTime;

/// Zones that only a local network answers for (RFC 6761, 6762, 8375; `internal` is reserved by ICANN, and
/// `lan` is what home routers use and the public DNS does not have).
pub const LOCAL_ZONES: [&str; 5] = ["localhost", "local", "home.arpa", "internal", "lan"];
/// Networks that are not on the Internet, with their prefix lengths. Tailscale uses 100.64.0.0/10.
const PRIVATE: [(IpAddr, u8); 8] = [
    (IpAddr::V4(Ipv4Addr::new(10, 0, 0, 0)), 8),
    (IpAddr::V4(Ipv4Addr::new(100, 64, 0, 0)), 10),
    (IpAddr::V4(Ipv4Addr::new(127, 0, 0, 0)), 8),
    (IpAddr::V4(Ipv4Addr::new(169, 254, 0, 0)), 16),
    (IpAddr::V4(Ipv4Addr::new(172, 16, 0, 0)), 12),
    (IpAddr::V4(Ipv4Addr::new(192, 168, 0, 0)), 16),
    (IpAddr::V6(Ipv6Addr::LOCALHOST), 128),
    (IpAddr::V6(Ipv6Addr::new(0xfc00, 0, 0, 0, 0, 0, 0, 0)), 7),
];
const DAY: i64 = 24 * 3_600;
/// How long a board's certificate is valid. Apple's systems accept at most 825 days.
const LIFETIME: i64 = 820 * DAY;
/// A certificate is renewed this long before it expires.
const RENEWAL_MARGIN: i64 = 90 * DAY;
/// A certificate is backdated by this much, for clients whose clocks lag.
const BACKDATE: i64 = 2 * DAY;

/// Whether the authority may vouch for this address.
pub fn is_private(ip: IpAddr) -> bool {
    PRIVATE.iter().any(|(network, prefix)| match (ip, network) {
        (IpAddr::V4(ip), IpAddr::V4(network)) => (ip.to_bits() ^ network.to_bits()) >> (32 - prefix) == 0,
        (IpAddr::V6(ip), IpAddr::V6(network)) => (ip.to_bits() ^ network.to_bits()) >> (128 - prefix) == 0,
        _ => false,
    })
}

/// Whether this address is private, or on this board's own network.
pub fn is_nearby(ip: IpAddr) -> bool {
    let ip = ip.to_canonical();
    is_private(ip) || matches!(ip, IpAddr::V4(ip) if pinfold_net::lan::is_on_link(ip))
}

/// The SHA-256 of a PEM certificate, as `openssl x509 -fingerprint` writes it.
pub fn sha256(certificate: &str) -> Result<String> {
    let der = CertificateDer::from_pem_slice(certificate.as_bytes()).map_err(failed)?;
    Ok(pinfold_base::tls::fingerprint(&der))
}

/// Certificate and key are PEM.
#[derive(Serialize, Deserialize)]
pub struct CertificateAuthority {
    /// The name and key of what signs the boards' certificates.
    name: String,
    key: String,
    /// The root, which people install.
    pub certificate: String,
    /// `None` if the root itself signs, as before cluster version 11.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    intermediate: Option<String>,
}

/// The certificate of a board, or of the cluster's name. Certificates and key are PEM.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct IssuedCertificate {
    pub certificate: String,
    pub key: String,
    /// The root certificate of its chain.
    pub authority: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub intermediate: Option<String>,
    names: Vec<String>,
    valid_from: i64,
}

impl IssuedCertificate {
    pub fn parse(secret: &str) -> Result<IssuedCertificate> {
        serde_json::from_str(secret)
            .map_err(|_| Error::corrupt("the certificate of the cluster's name is damaged"))
    }

    pub fn covers(&self, names: &[String]) -> bool {
        names.iter().all(|name| self.names.contains(name))
    }
}

impl CertificateAuthority {
    pub fn generate() -> Result<CertificateAuthority> {
        let root = CertificateAuthority::without_intermediate()?;
        let root_key = KeyPair::from_pem(&root.key).map_err(failed)?;
        let mut root_params = CertificateAuthority::params(&root.name);
        root_params.is_ca = IsCa::Ca(BasicConstraints::Constrained(1));
        let certificate = root_params.self_signed(&root_key).map_err(failed)?.pem();

        let (name, key) = (format!("{} issuer", root.name), KeyPair::generate().map_err(failed)?);
        let mut params = CertificateAuthority::params(&name);
        params.use_authority_key_identifier_extension = true;
        let intermediate = params.signed_by(&key, &Issuer::new(root_params, root_key)).map_err(failed)?.pem();
        Ok(CertificateAuthority {
            name,
            key: key.serialize_pem(),
            certificate,
            intermediate: Some(intermediate),
        })
    }

    /// For a cluster with older boards, which would not send an intermediate to their clients.
    pub fn without_intermediate() -> Result<CertificateAuthority> {
        let key = KeyPair::generate().map_err(failed)?;
        // A device may trust several clusters, and tells their authorities apart by name.
        let name = format!("pinfold cluster {}", HEXLOWER.encode(&Sha256::digest(key.public_key_raw())[..4]));
        let certificate = CertificateAuthority::params(&name).self_signed(&key).map_err(failed)?.pem();
        Ok(CertificateAuthority { name, certificate, key: key.serialize_pem(), intermediate: None })
    }

    fn params(name: &str) -> CertificateParams {
        let zones = LOCAL_ZONES.map(|zone| GeneralSubtree::DnsName(zone.into()));
        let networks =
            PRIVATE.map(|(ip, prefix)| GeneralSubtree::IpAddress(CidrSubnet::from_addr_prefix(ip, prefix)));
        let permitted_subtrees = zones.into_iter().chain(networks).collect();
        let mut params = CertificateParams::default();
        params.distinguished_name = common_name(name);
        // Fixed dates, because the clock may be wrong and nobody wants to install the certificate twice.
        (params.not_before, params.not_after) = (date_time_ymd(2020, 1, 1), date_time_ymd(2099, 12, 31));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.name_constraints = Some(NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
        params
    }

    pub fn parse(secret: &str) -> Result<CertificateAuthority> {
        serde_json::from_str(secret)
            .map_err(|_| Error::corrupt("the key of the certificate authority is damaged"))
    }

    /// Serialises the authority for the vault.
    pub fn to_secret(&self) -> Result<String> {
        serde_json::to_string(self).map_err(failed)
    }

    /// A certificate for these host names and addresses, unless `current` will do.
    pub fn renew(
        &self,
        current: Option<&IssuedCertificate>,
        names: &[String],
        now: Timestamp,
    ) -> Result<Option<IssuedCertificate>> {
        // A board without a real-time clock starts in 1970. The true time cannot be earlier than the release
        // date or the issue date of the current certificate.
        let released = Timestamp::released().secs;
        let now = if now < Timestamp::EARLIEST {
            current.map_or(released, |current| released.max(current.valid_from + BACKDATE))
        } else {
            now.secs
        };
        let will_do = |current: &IssuedCertificate| {
            current.authority == self.certificate
                && current.covers(names)
                && (current.valid_from..current.valid_from + LIFETIME - RENEWAL_MARGIN).contains(&now)
        };
        (!current.is_some_and(will_do)).then(|| self.issue(names, now - BACKDATE)).transpose()
    }

    fn issue(&self, names: &[String], valid_from: i64) -> Result<IssuedCertificate> {
        let at = |secs| OffsetDateTime::from_unix_timestamp(secs).map_err(failed);
        let mut params = CertificateParams::new(names).map_err(failed)?;
        params.distinguished_name = common_name(names.first().map_or("localhost", String::as_str));
        (params.not_before, params.not_after) = (at(valid_from)?, at(valid_from + LIFETIME)?);
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.use_authority_key_identifier_extension = true;
        let issuer = Issuer::new(
            CertificateAuthority::params(&self.name),
            KeyPair::from_pem(&self.key).map_err(failed)?,
        );
        let key = KeyPair::generate().map_err(failed)?;
        Ok(IssuedCertificate {
            certificate: params.signed_by(&key, &issuer).map_err(failed)?.pem(),
            key: key.serialize_pem(),
            authority: self.certificate.clone(),
            intermediate: self.intermediate.clone(),
            names: names.to_vec(),
            valid_from,
        })
    }
}

fn common_name(name: &str) -> DistinguishedName {
    let mut subject = DistinguishedName::new();
    subject.push(DnType::CommonName, name);
    subject
}

fn failed(error: impl std::fmt::Display) -> Error {
    Error::internal(format!("cannot create a certificate: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_rustls::rustls::client::{danger::ServerCertVerifier as _, WebPkiServerVerifier};
    use futures_rustls::rustls::pki_types::{ServerName, UnixTime};
    use futures_rustls::rustls::{crypto::ring, RootCertStore};
    use std::time::Duration;

    fn day(number: i64) -> Timestamp {
        Timestamp::from_secs(Timestamp::released().secs + number * DAY)
    }

    fn renewed(
        authority: &CertificateAuthority,
        current: Option<&IssuedCertificate>,
        name: &str,
        now: Timestamp,
    ) -> Option<IssuedCertificate> {
        authority.renew(current, &[name.to_owned()], now).expect("signed")
    }

    fn is_accepted(issued: &IssuedCertificate, now: Timestamp) -> bool {
        let der = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).expect("PEM");
        let mut roots = RootCertStore::empty();
        roots.add(der(&issued.authority)).expect("a root");
        // Ignore the root's name constraints, as Java and Android do.
        roots.roots[0].name_constraints.take_if(|_| issued.intermediate.is_some());
        let client =
            WebPkiServerVerifier::builder_with_provider(roots.into(), ring::default_provider().into());
        let name = ServerName::try_from(issued.names[0].as_str()).expect("a name");
        let now = UnixTime::since_unix_epoch(Duration::from_secs(now.secs as u64));
        client
            .build()
            .expect("a verifier")
            .verify_server_cert(
                &der(&issued.certificate),
                &Vec::from_iter(issued.intermediate.as_deref().map(der)),
                &name,
                &[],
                now,
            )
            .is_ok()
    }

    #[test]
    fn it_can_vouch_only_for_local_names_and_private_addresses() {
        for authority in [CertificateAuthority::generate(), CertificateAuthority::without_intermediate()] {
            vouches_only_for_local_names(&authority.expect("generated"));
        }
    }

    fn vouches_only_for_local_names(authority: &CertificateAuthority) {
        let local = ["attic.local", "192.168.1.7", "172.31.0.1", "100.100.1.1", "fd00::1", "::1"];
        for name in local.into_iter().chain(["bank.example", "notlocal", "172.32.0.1", "2001:db8::1"]) {
            let issued = renewed(authority, None, name, day(0)).expect("the first");
            assert_eq!(is_accepted(&issued, day(0)), local.contains(&name), "{name}");
            assert!(name.parse().ok().is_none_or(|ip| is_private(ip) == local.contains(&name)), "{name}");
        }
    }

    #[test]
    fn a_certificate_is_renewed_only_when_it_has_to_be() {
        let [authority, successor] = [(); 2].map(|()| CertificateAuthority::generate().expect("generated"));
        let first = renewed(&authority, None, "10.0.0.1", day(100));
        let is_renewed = |by, name, now| renewed(by, first.as_ref(), name, now).is_some();
        assert!(!is_renewed(&authority, "10.0.0.1", day(800)));
        assert!(is_renewed(&authority, "10.0.0.1", day(850)), "it expires soon");
        assert!(is_renewed(&authority, "10.0.0.1", day(1)), "the clock was ahead");
        assert!(is_renewed(&authority, "10.0.0.2", day(100)));
        assert!(is_renewed(&successor, "10.0.0.1", day(100)));
    }

    #[test]
    fn a_clock_in_1970_makes_a_certificate_for_today() {
        let (authority, unset) =
            (CertificateAuthority::generate().expect("generated"), Timestamp::from_secs(60));
        assert!(is_accepted(&renewed(&authority, None, "a.local", unset).expect("the first"), day(700)));
        let later = renewed(&authority, None, "a.local", day(2_000));
        assert!(renewed(&authority, later.as_ref(), "a.local", unset).is_none());
        assert!(is_accepted(
            &renewed(&authority, later.as_ref(), "b.local", unset).expect("renamed"),
            day(2_001)
        ));
    }
}
