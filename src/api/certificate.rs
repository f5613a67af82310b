//! The certificate that the cluster issues to this board.
//!
//! It is checked when a client shakes hands, so it is never outdated for anyone, and an idle board does nothing for it. It is
//! kept across restarts, because a browser without the authority warns once for each certificate.

use crate::http::encryption::Issuer;
use crate::http::tls::serving;
use async_trait::async_trait;
use futures_rustls::rustls::pki_types::{pem::PemObject as _, CertificateDer, PrivateKeyDer};
use futures_rustls::TlsAcceptor;
use pinfold_base::clock::Timestamp;
use pinfold_base::durable::write_private;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime;
use pinfold_cluster::accounts::authority::{is_private, Issued, LOCAL_ZONES};
use pinfold_cluster::Cluster;
use pinfold_config::Folder;
use pinfold_net::lan;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::Arc;
use std::time::{Duration, Instant};

const FILE: &str = "certificate.json";
/// Shortest time between two checks, however many handshakes there are.
const RECHECK: Duration = Duration::from_secs(1);
/// Most addresses in a certificate.
const MAX_ADDRESSES: usize = 32;

pub(super) struct BoardCertificate {
    cluster: Cluster,
    file: PathBuf,
    label: String,
    /// Whether a listener listens on IPv6. Such addresses may change daily, so they are left out otherwise.
    ipv6: AtomicBool,
    current: smol::lock::Mutex<Option<Served>>,
}

#[derive(Clone)]
struct Served {
    issued: Issued,
    acceptor: TlsAcceptor,
    checked: Instant,
}

impl Served {
    fn new(issued: Issued) -> Option<Served> {
        let chain = [&issued.certificate].into_iter().chain(&issued.intermediate);
        let chain =
            chain.map(|pem| CertificateDer::from_pem_slice(pem.as_bytes()).ok()).collect::<Option<_>>()?;
        let config = serving(chain, PrivateKeyDer::from_pem_slice(issued.key.as_bytes()).ok()?).ok()?;
        Some(Served { issued, acceptor: Arc::new(config).into(), checked: Instant::now() })
    }

    /// A missing or damaged file only costs a new certificate.
    fn load(file: &Path) -> Option<Served> {
        Served::new(serde_json::from_slice(&std::fs::read(file).ok()?).ok()?)
    }
}

impl BoardCertificate {
    pub(super) fn new(cluster: Cluster, folder: &Folder, peername: &str) -> BoardCertificate {
        let (file, label) = (folder.path().join(FILE), lan::label(peername));
        BoardCertificate {
            cluster,
            file,
            label,
            ipv6: AtomicBool::new(false),
            current: smol::lock::Mutex::new(None),
        }
    }

    pub(super) fn include_ipv6(&self) {
        self.ipv6.store(true, Ordering::Relaxed);
    }

    /// The certificate, checked just now.
    pub(super) async fn issued(&self) -> Result<Issued> {
        Ok(self.renew(&mut *self.current.lock().await).await?.issued)
    }

    async fn renew(&self, current: &mut Option<Served>) -> Result<Served> {
        if current.is_none() {
            let file = self.file.clone();
            *current = runtime::unblock(move || Served::load(&file)).await;
        }
        if let Some(served) = current {
            served.checked = Instant::now();
        }
        let authority = self.cluster.accounts().authority().await?;
        let (file, label, ipv6) = (self.file.clone(), self.label.clone(), self.ipv6.load(Ordering::Relaxed));
        let (known, shared) = (current.clone(), self.cluster.naming().host_name());
        let checked = runtime::unblock(move || {
            let old = known.as_ref().map(|served| &served.issued);
            let Some(new) = authority.renew(old, &names(label, shared, ipv6), Timestamp::now())? else {
                return Ok(known);
            };
            log::info!(target: "accounts", "this board has a new certificate");
            let text = serde_json::to_vec_pretty(&new).map_err(|e| Error::internal(e.to_string()))?;
            if let Err(error) = write_private(&file, &text) {
                log::warn!(target: "accounts", "the new certificate will last only until the next start: {error}");
            }
            Ok::<_, Error>(Served::new(new))
        });
        let served = checked.await?.ok_or_else(|| Error::internal("the new certificate cannot be served"))?;
        Ok(current.insert(served).clone())
    }
}

#[async_trait]
impl Issuer for BoardCertificate {
    async fn acceptor(&self) -> Result<TlsAcceptor> {
        let mut current = self.current.lock().await;
        if current.as_ref().is_none_or(|served| served.checked.elapsed() >= RECHECK) {
            if let Err(error) = self.renew(&mut current).await {
                log::warn!(target: "accounts", "cannot check or renew this board's certificate: {error}");
            }
        }
        let served =
            current.as_ref().ok_or_else(|| Error::unavailable("this board has no certificate yet"))?;
        Ok(served.acceptor.clone())
    }
}

/// The names and addresses of this board and its cluster that the authority may vouch for. A single other one would spoil the certificate.
fn names(label: String, cluster: String, ipv6: bool) -> Vec<String> {
    let mut labels = vec![label, lan::host_label()];
    labels.dedup();
    let zones = LOCAL_ZONES.into_iter().filter(|zone| *zone != "localhost");
    let hosts = zones.flat_map(|zone| labels.iter().map(move |label| format!("{label}.{zone}")));
    let hosts = hosts.chain([format!("{}.local", lan::alias(&lan::host_label())), cluster]);
    let addresses = lan::addresses().into_iter().filter(|ip| is_private(*ip) && (ip.is_ipv4() || ipv6));
    let here = ["localhost", "*.ipfs.localhost", "127.0.0.1", "::1"].map(String::from);
    hosts.chain(here).chain(addresses.take(MAX_ADDRESSES).map(|ip| ip.to_string())).collect()
}
