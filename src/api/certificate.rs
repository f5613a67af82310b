//! The certificates that this board serves: the shared one for the cluster's name and floating address, and
//! its own everywhere else.
//!
//! They are checked during a client's handshake, so no client sees an outdated one and an idle board does no
//! work to renew its own. The board's certificate is kept across restarts, because a browser that does not
//! trust the authority warns once for each certificate.

use crate::http::encryption::Issuer;
use crate::http::tls::{certified, choosing};
use async_trait::async_trait;
use futures_rustls::rustls::pki_types::{pem::PemObject as _, CertificateDer, PrivateKeyDer};
use futures_rustls::rustls::server::{ClientHello, ResolvesServerCert};
use futures_rustls::rustls::sign::CertifiedKey;
use futures_rustls::TlsAcceptor;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_base::json_file::{JsonFile, JsonLayout};
use pinfold_base::runtime;
use pinfold_cluster::accounts::authority::{is_private, IssuedCertificate, LOCAL_ZONES};
use pinfold_cluster::Cluster;
use pinfold_config::PeerFolder;
use pinfold_net::lan;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::Arc;
use std::time::{Duration, Instant};

const FILE: &str = "certificate.json";
/// Shortest time between two checks, however many handshakes there are.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a handshake waits for the cluster to agree on a new shared certificate.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(3);
/// How long to wait after a failed renewal of the shared certificate before trying again.
const RETRY_DELAY: Duration = Duration::from_secs(30);
/// Most addresses in a certificate.
const MAX_ADDRESSES: usize = 32;

pub(super) struct BoardCertificate {
    cluster: Cluster,
    file: PathBuf,
    label: String,
    /// Whether any listener uses IPv6. If none does, IPv6 addresses are left out, as they may change daily.
    ipv6: AtomicBool,
    current: smol::lock::Mutex<Option<ServedCertificate>>,
    /// When renewing the shared certificate last failed.
    failed: parking_lot::Mutex<Option<Instant>>,
}

/// A board's own certificate, and the shared one if it has that.
#[derive(Clone, PartialEq)]
pub(super) struct CertificateSet {
    pub(super) own: IssuedCertificate,
    pub(super) shared: Option<IssuedCertificate>,
    cluster_name: String,
    floating: Option<IpAddr>,
}

struct ServedCertificate {
    shown: CertificateSet,
    acceptor: TlsAcceptor,
    /// For connections to the floating address.
    floating_acceptor: TlsAcceptor,
    checked: Instant,
}

/// Selects the certificate by SNI, which browsers do not send when they connect to an IP address.
#[derive(Debug)]
struct ByName {
    cluster_name: String,
    shared: Arc<CertifiedKey>,
    own: Arc<CertifiedKey>,
    is_floating: bool,
}

impl ResolvesServerCert for ByName {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let is_shared = hello
            .server_name()
            .map_or(self.is_floating, |name| name.eq_ignore_ascii_case(&self.cluster_name));
        Some(if is_shared { &self.shared } else { &self.own }.clone())
    }
}

fn key_of(issued: &IssuedCertificate) -> Option<Arc<CertifiedKey>> {
    let chain = [&issued.certificate].into_iter().chain(&issued.intermediate);
    let chain =
        chain.map(|pem| CertificateDer::from_pem_slice(pem.as_bytes()).ok()).collect::<Option<_>>()?;
    certified(chain, PrivateKeyDer::from_pem_slice(issued.key.as_bytes()).ok()?).ok().map(Arc::new)
}

impl ServedCertificate {
    fn new(shown: CertificateSet) -> Option<ServedCertificate> {
        let own = key_of(&shown.own)?;
        let shared = shown.shared.as_ref().map_or(Some(own.clone()), key_of)?;
        let acceptor = |is_floating| {
            let (cluster_name, shared, own) = (shown.cluster_name.clone(), shared.clone(), own.clone());
            let config = choosing(Arc::new(ByName { cluster_name, shared, own, is_floating })).ok()?;
            Some(TlsAcceptor::from(Arc::new(config)))
        };
        Some(ServedCertificate {
            acceptor: acceptor(false)?,
            floating_acceptor: acceptor(true)?,
            shown,
            checked: Instant::now(),
        })
    }

    /// A missing or damaged file only costs a new certificate.
    fn load(file: &Path) -> Option<ServedCertificate> {
        let own = JsonFile::read(file).ok()?.intact()?;
        ServedCertificate::new(CertificateSet {
            own,
            shared: None,
            cluster_name: String::new(),
            floating: None,
        })
    }
}

impl BoardCertificate {
    pub(super) fn new(cluster: Cluster, folder: &PeerFolder, peername: &str) -> BoardCertificate {
        let (file, label) = (folder.path().join(FILE), lan::label(peername));
        BoardCertificate {
            cluster,
            file,
            label,
            ipv6: AtomicBool::new(false),
            current: smol::lock::Mutex::new(None),
            failed: parking_lot::Mutex::new(None),
        }
    }

    pub(super) fn include_ipv6(&self) {
        self.ipv6.store(true, Ordering::Relaxed);
    }

    /// Returns the certificates, after renewing them if necessary.
    pub(super) async fn shown(&self) -> Result<CertificateSet> {
        self.renew(&mut *self.current.lock().await).await
    }

    async fn renew(&self, current: &mut Option<ServedCertificate>) -> Result<CertificateSet> {
        if current.is_none() {
            let file = self.file.clone();
            *current = runtime::unblock(move || ServedCertificate::load(&file)).await;
        }
        let known = current.as_ref().map(|served| served.shown.clone());
        let shown = self.check(known.as_ref().map(|known| known.own.clone())).await;
        if let Some(served) = current {
            served.checked = Instant::now();
        }
        let shown = shown?;
        if known.as_ref() != Some(&shown) {
            let served = ServedCertificate::new(shown.clone());
            *current = Some(served.ok_or_else(|| Error::internal("the new certificate cannot be served"))?);
        }
        Ok(shown)
    }

    /// All handshakes wait for this, so a failed renewal is not retried immediately.
    async fn renew_shared(&self) {
        if self.failed.lock().is_some_and(|at| at.elapsed() < RETRY_DELAY) {
            return;
        }
        let renewal = self.cluster.accounts().renew_shared_certificate();
        if let Err(error) = runtime::timeout(RENEWAL_TIMEOUT, "the other boards", renewal).await {
            log::warn!(target: "accounts", "cannot renew the certificate of the cluster's name: {error}");
            *self.failed.lock() = Some(Instant::now());
        }
    }

    async fn check(&self, known: Option<IssuedCertificate>) -> Result<CertificateSet> {
        let (accounts, naming) = (self.cluster.accounts(), self.cluster.naming());
        let authority = accounts.authority().await?;
        self.renew_shared().await;
        let (shared, cluster_name, floating) =
            (accounts.shared_certificate()?, naming.host_name(), naming.floating_address());
        let (file, label, ipv6) = (self.file.clone(), self.label.clone(), self.ipv6.load(Ordering::Relaxed));
        let local_names = [cluster_name.clone(), format!("{}.local", naming.board_label())];
        // The floating address comes and goes, and must not change this board's certificate each time.
        let left_out = floating.filter(|_| shared.is_some()).map(|address| address.to_string());
        let own = runtime::unblock(move || {
            let mut names = names(label, local_names, ipv6);
            names.retain(|name| Some(name) != left_out.as_ref());
            let Some(new) = authority.renew(known.as_ref(), &names, Timestamp::now())? else {
                return Ok(known);
            };
            log::info!(target: "accounts", "this board has a new certificate");
            if let Err(error) = JsonLayout::Indented.write(&file, &new) {
                log::warn!(target: "accounts", "the new certificate will last only until the next start: {error}");
            }
            Ok::<_, Error>(Some(new))
        });
        Ok(CertificateSet { own: own.await?.ok_or_else(none_yet)?, shared, cluster_name, floating })
    }
}

fn none_yet() -> Error {
    Error::unavailable("this board has no certificate yet")
}

#[async_trait]
impl Issuer for BoardCertificate {
    async fn acceptor(&self, local: Option<IpAddr>) -> Result<TlsAcceptor> {
        let mut current = self.current.lock().await;
        if current.as_ref().is_none_or(|served| served.checked.elapsed() >= RECHECK_INTERVAL) {
            if let Err(error) = self.renew(&mut current).await {
                log::warn!(target: "accounts", "cannot check or renew this board's certificate: {error}");
            }
        }
        let served = current.as_ref().ok_or_else(none_yet)?;
        let is_floating = local.is_some() && local == served.shown.floating;
        Ok(if is_floating { &served.floating_acceptor } else { &served.acceptor }.clone())
    }
}

/// The names and addresses of this board and its cluster that the authority may vouch for. Including any
/// other would make the whole certificate invalid.
fn names(label: String, local_names: [String; 2], ipv6: bool) -> Vec<String> {
    let mut labels = vec![label, lan::host_label()];
    labels.dedup();
    let zones = LOCAL_ZONES.into_iter().filter(|zone| *zone != "localhost");
    let hosts = zones.flat_map(|zone| labels.iter().map(move |label| format!("{label}.{zone}")));
    let hosts = hosts.chain([format!("{}.local", lan::alias(&lan::host_label()))]).chain(local_names);
    let addresses = lan::addresses().into_iter().filter(|ip| is_private(*ip) && (ip.is_ipv4() || ipv6));
    let here = ["localhost", "*.ipfs.localhost", "127.0.0.1", "::1"].map(String::from);
    let mut seen = std::collections::BTreeSet::new();
    let all = hosts.chain(here).chain(addresses.take(MAX_ADDRESSES).map(|ip| ip.to_string()));
    all.filter(|name| seen.insert(name.clone())).collect()
}
