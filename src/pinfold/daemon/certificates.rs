//! Checks when the certificates of this peer's HTTP APIs expire, so that the cluster can warn in time.

use async_trait::async_trait;
use pinfold_api::http::tls;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::Result;
use pinfold_base::runtime;
use pinfold_base::tls::CertificateState;
use pinfold_base::worker::{Round, Worker};
use pinfold_cluster::Cluster;
use pinfold_config::{Config, HttpListener, PeerFolder};
use std::path::PathBuf;
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_secs(600);

/// Starts the expiry check. Returns `None` if no certificate files are configured.
pub(super) fn watch(cluster: &Cluster, config: &Config, folder: &PeerFolder) -> Option<smol::Task<()>> {
    let apis = config.http_listeners().filter(HttpListener::tls);
    let pairs =
        apis.map(|api| [api.ssl_cert_file, api.ssl_key_file].map(|file| config.resolve(folder, file)));
    let pairs: Vec<[PathBuf; 2]> = pairs.collect();
    let check = ExpiryCheck { cluster: cluster.clone(), pairs };
    (!check.pairs.is_empty()).then(|| cluster.local().workers().start(check))
}

struct ExpiryCheck {
    cluster: Cluster,
    /// The files of each certificate and its key.
    pairs: Vec<[PathBuf; 2]>,
}

#[async_trait]
impl Worker for ExpiryCheck {
    fn name(&self) -> String {
        "certificate-expiry".into()
    }

    async fn wait(&mut self, last: Option<Round>) {
        if last.is_some() {
            runtime::sleep(CHECK_INTERVAL).await;
        }
    }

    async fn work(&mut self) -> Result<()> {
        let pairs = self.pairs.clone();
        self.cluster.metrics().share_certificate_end(runtime::unblock(move || earliest_expiry(&pairs)).await);
        Ok(())
    }
}

/// The earliest expiry among the certificates that have expired or soon will.
fn earliest_expiry(pairs: &[[PathBuf; 2]]) -> Option<Timestamp> {
    let now = Timestamp::now();
    // Skip unreadable pairs: the server keeps using the previous certificate and logs the problem.
    let good = pairs.iter().filter_map(|[certificate, key]| tls::inspect(certificate, key).ok());
    let ending =
        good.filter(|good| matches!(good.at(now), CertificateState::EndsSoon | CertificateState::Expired));
    ending.map(|good| good.not_after).min()
}
