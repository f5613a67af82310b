//! One address for the cluster: its name under `.local`, and where the boards' pages are.
//!
//! The name is replicated, so that it survives the board that answers it. `election` decides which board that is. See
//! `docs/design/decisions/0040-cluster-name.md`.

mod election;

use crate::local::LocalPeer;
use crate::metrics::MetricsService;
use crate::{AuditLog, Principal};
use libp2p::PeerId;
use parking_lot::Mutex;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_base::types::{Addresses, BoardPage};
use pinfold_net::lan;
use pinfold_net::shared_name::DEFAULT_LABEL;
use pinfold_state::{ClusterName, Command};
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::Arc;

/// This board's page, as other machines reach it.
#[derive(Clone, Copy, Debug)]
pub struct Page {
    pub scheme: &'static str,
    pub listen: SocketAddr,
    /// Whether the board takes part in answering the cluster's name.
    pub is_announced: bool,
}

/// Keeps the page known to the cluster until it is dropped.
pub struct OpenPage {
    service: Arc<NameService>,
    _election: Option<smol::Task<()>>,
}

impl Drop for OpenPage {
    fn drop(&mut self) {
        *self.service.page.lock() = None;
        self.service.is_taken.store(false, Ordering::Relaxed);
    }
}

pub struct NameService {
    local: Arc<LocalPeer>,
    metrics: Arc<MetricsService>,
    page: Mutex<Option<Page>>,
    /// Whether another device keeps this board from answering the name.
    is_taken: AtomicBool,
    /// Whether this board has heard the other clusters' claims since its page was opened, and has acted on them.
    has_listened: AtomicBool,
}

impl NameService {
    pub(crate) fn new(local: &Arc<LocalPeer>, metrics: &Arc<MetricsService>) -> Arc<Self> {
        Arc::new(NameService {
            local: local.clone(),
            metrics: metrics.clone(),
            page: Mutex::default(),
            is_taken: AtomicBool::default(),
            has_listened: AtomicBool::default(),
        })
    }

    /// Starts answering the other peers.
    pub(crate) fn start(self: &Arc<Self>) {
        election::answers(&self.local.rpc.answers(self.clone()));
    }

    /// Tells the cluster of this board's page. The previous [`OpenPage`] must have been dropped.
    pub fn open(self: &Arc<Self>, page: Page) -> OpenPage {
        *self.page.lock() = Some(page);
        self.has_listened.store(false, Ordering::Relaxed);
        let election = page
            .is_announced
            .then(|| self.local.workers.start(election::Election::new(self, page.listen.port())));
        OpenPage { service: self.clone(), _election: election }
    }

    /// Waits a few seconds at most for a page that was just opened to find out what the cluster is called.
    pub async fn until_named(&self) {
        election::until_listened(self).await;
    }

    fn is_announced(&self) -> bool {
        self.page.lock().is_some_and(|page| page.is_announced)
    }

    fn stored(&self) -> Result<Option<ClusterName>> {
        ClusterName::read(&*self.local.state)
    }

    /// The cluster's name, with `.local`.
    pub fn host_name(&self) -> String {
        let label = self.stored().ok().flatten().map(|name| name.label);
        format!("{}.local", label.as_deref().unwrap_or(DEFAULT_LABEL))
    }

    /// The page's URL under the cluster's name, unless that may lead elsewhere.
    pub fn url(&self) -> Option<String> {
        let page = (*self.page.lock()).filter(|page| page.is_announced)?;
        self.conflict()
            .is_none()
            .then(|| format!("{}://{}:{}", page.scheme, self.host_name(), page.listen.port()))
    }

    /// Where the page is.
    pub fn addresses(&self) -> Addresses {
        let members = self.local.consensus.members();
        let boards = members.len();
        let others = members.into_iter().filter(|member| member.peer_id != self.local.me);
        let others = others.filter_map(|member| {
            Some(BoardPage {
                url: self.page_of(&member.peer_id)?,
                connected: self.local.consensus.answers(&member),
                peer: member.peer_id.to_string(),
                peername: member.name,
            })
        });
        Addresses { cluster: self.url(), own: self.own_page(), others: others.collect(), boards }
    }

    /// The URL of a member's page, as it last reported.
    pub(crate) fn page_of(&self, peer: &PeerId) -> Option<String> {
        if *peer == self.local.me {
            return self.own_page();
        }
        // It becomes a link on this board's page.
        let is_url = |url: &String| {
            url.split_once("://").is_some_and(|(scheme, at)| {
                matches!(scheme, "http" | "https") && at.parse::<SocketAddr>().is_ok()
            })
        };
        self.metrics.readings.lock().last_ping(peer)?.page.filter(is_url)
    }

    pub(crate) fn own_page(&self) -> Option<String> {
        let Page { scheme, mut listen, .. } = (*self.page.lock())?;
        if listen.ip().is_unspecified() {
            let is_served = |ip: &IpAddr| ip.is_ipv4() == listen.is_ipv4();
            listen.set_ip(lan::addresses().into_iter().find(is_served)?);
        }
        Some(format!("{scheme}://{listen}"))
    }

    pub(crate) fn own_conflict(&self) -> Option<String> {
        self.is_taken.load(Ordering::Relaxed).then(|| self.host_name())
    }

    /// The cluster's name, if another device keeps a running member from answering it.
    pub(crate) fn conflict(&self) -> Option<String> {
        let name = self.host_name();
        let host = self.local.rpc.host();
        let reports = |peer: &PeerId| {
            host.is_connected(peer)
                && self
                    .metrics
                    .readings
                    .lock()
                    .last_ping(peer)
                    .is_some_and(|ping| ping.taken_name.as_ref() == Some(&name))
        };
        (self.is_taken.load(Ordering::Relaxed) || self.local.member_ids().iter().any(reports)).then_some(name)
    }

    /// Gives the cluster a name, with or without `.local`.
    pub async fn rename(&self, by: &Principal, name: &str) -> Result<()> {
        by.check_admin("name the cluster")?;
        let name = name.trim().to_ascii_lowercase();
        let label = name.strip_suffix(".local").unwrap_or(&name);
        if lan::label(label) != label {
            return Err(Error::invalid(format!(
                "the cluster's name must be 1 to {} letters, digits and inner hyphens, such as \"family\"",
                lan::MAX_LABEL
            )));
        }
        if self.is_a_boards(label) {
            return Err(Error::conflict(format!(
                "{label}.local is the name of a board: choose another for the cluster"
            )));
        }
        // Choosing the present name must not cost the cluster its seniority.
        let since = self.stored()?.filter(|present| present.label == label).map(|present| present.since);
        self.store(label, since, true).await?;
        self.is_taken.store(false, Ordering::Relaxed);
        AuditLog(&self.local).record(by, &format!("named the cluster {label}.local")).await;
        Ok(())
    }

    fn is_a_boards(&self, label: &str) -> bool {
        self.local
            .consensus
            .members()
            .iter()
            .any(|member| !member.name.is_empty() && lan::label(&member.name) == label)
    }

    async fn store(&self, label: &str, since: Option<i64>, is_chosen: bool) -> Result<()> {
        let since = since.unwrap_or_else(|| Timestamp::now().unix_nanos());
        let name = ClusterName { label: label.to_owned(), since, is_chosen };
        self.local.consensus.propose(Command::Name(name)).await.map(drop)
    }
}
