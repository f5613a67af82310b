//! One address for the cluster: its name under `.local`, and where the boards' pages are.
//!
//! The name is replicated, so that it survives the board that answers it. `election` decides which board that
//! is, and `label` which name is free. See `docs/design/decisions/0040-cluster-name.md`.

mod election;
mod label;

use crate::{AuditLog, Principal};
use libp2p::PeerId;
use parking_lot::Mutex;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::{boxed, Notify};
use pinfold_base::types::{BoardPage, PageAddresses};
use pinfold_net::lan::{self, LocalName};
use pinfold_net::shared_name::DEFAULT_LABEL;
use pinfold_peer::accounts::authority::is_private;
use pinfold_peer::local::LocalPeer;
use pinfold_peer::metrics::MetricsService;
use pinfold_state::store::StateStore;
use pinfold_state::{AddressChange, ClusterName, Command, SharedAddress};
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::Arc;

/// This board's page, as other machines reach it.
#[derive(Clone, Copy, Debug)]
pub struct PageEndpoint {
    pub scheme: &'static str,
    pub listen: SocketAddr,
    /// Whether the board announces its own name, and takes part in answering the cluster's.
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
        *self.service.board_name.lock() = None;
        *self.service.candidacy.lock() = None;
        self.service.is_taken.store(false, Ordering::Relaxed);
        self.service.changed.notify();
    }
}

/// Whether the page URL that another board reports is safe to link to.
pub(crate) fn is_page_url(url: &str) -> bool {
    url.split_once("://")
        .is_some_and(|(scheme, at)| matches!(scheme, "http" | "https") && at.parse::<SocketAddr>().is_ok())
}

fn stored_label(state: &dyn StateStore) -> Result<String> {
    Ok(ClusterName::read(state)?.map_or_else(|| DEFAULT_LABEL.to_owned(), |name| name.label))
}

/// The cluster's name, and its floating address if it has one.
pub(crate) fn shared_hosts(state: &dyn StateStore) -> Result<Vec<String>> {
    let floating = SharedAddress::read(state)?.floating.map(|address| address.to_string());
    Ok([format!("{}.local", stored_label(state)?)].into_iter().chain(floating).collect())
}

pub struct NameService {
    local: Arc<LocalPeer>,
    metrics: Arc<MetricsService>,
    page: Mutex<Option<PageEndpoint>>,
    board_name: Mutex<Option<LocalName>>,
    /// Where this board stood in the last round of the election, while it takes part.
    candidacy: Mutex<Option<election::DatedCandidacy>>,
    /// Signalled when something has changed that pings report.
    pub(crate) changed: Notify,
    /// Whether another device keeps this board from answering the name.
    is_taken: AtomicBool,
    /// Whether this board has heard the other clusters' adverts since its page was opened, and has acted on
    /// them.
    has_listened: AtomicBool,
}

impl NameService {
    pub(crate) fn new(local: &Arc<LocalPeer>, metrics: &Arc<MetricsService>) -> Arc<Self> {
        Arc::new(NameService {
            local: local.clone(),
            metrics: metrics.clone(),
            page: Mutex::default(),
            board_name: Mutex::default(),
            candidacy: Mutex::default(),
            changed: Notify::default(),
            is_taken: AtomicBool::default(),
            has_listened: AtomicBool::default(),
        })
    }

    /// Starts answering the other peers.
    pub(crate) fn start(self: &Arc<Self>) {
        election::answers(&self.local.rpc.answers(self.clone()));
    }

    /// Tells the cluster of this board's page. The previous [`OpenPage`] must have been dropped.
    pub fn open(self: &Arc<Self>, mut page: PageEndpoint) -> OpenPage {
        if page.is_announced {
            *self.board_name.lock() = LocalName::announce(&self.board_label(), page.listen.port());
            page.is_announced = self.board_name.lock().is_some();
        }
        *self.page.lock() = Some(page);
        self.changed.notify();
        self.has_listened.store(false, Ordering::Relaxed);
        let election = page
            .is_announced
            .then(|| self.local.workers.start(election::NameElection::new(self, page.listen.port())));
        OpenPage { service: self.clone(), _election: election }
    }

    /// Waits a few seconds at most for a page that was just opened to find out what the cluster is called.
    #[boxed]
    pub async fn until_named(&self) {
        election::until_listened(self).await;
    }

    fn is_announced(&self) -> bool {
        self.page.lock().is_some_and(|page| page.is_announced)
    }

    fn stored(&self) -> Result<Option<ClusterName>> {
        ClusterName::read(&*self.local.state)
    }

    fn label(&self) -> String {
        stored_label(&*self.local.state).unwrap_or_else(|_| DEFAULT_LABEL.to_owned())
    }

    /// The cluster's name, with `.local`.
    pub fn host_name(&self) -> String {
        format!("{}.local", self.label())
    }

    /// This board's name without `.local`: its own, or an alias if the cluster has that.
    pub fn board_label(&self) -> String {
        let own = lan::label(&self.local.name);
        if own == self.label() {
            lan::alias(&own)
        } else {
            own
        }
    }

    /// This board's name with `.local`, while it is announced.
    pub fn board_name(&self) -> Option<String> {
        self.board_name.lock().as_ref().map(|announced| announced.name.clone())
    }

    /// Follows a change of [`NameService::board_label`].
    fn announce_board(&self, port: u16) {
        let (label, mut announced) = (self.board_label(), self.board_name.lock());
        if announced.as_ref().is_some_and(|announced| announced.name != format!("{label}.local")) {
            *announced = LocalName::announce(&label, port);
        }
    }

    fn set_taken(&self, is_taken: bool) {
        if self.is_taken.swap(is_taken, Ordering::Relaxed) != is_taken {
            self.changed.notify();
        }
    }

    /// Whether this board cannot take uploads, and leaves the name to another.
    pub fn has_yielded(&self) -> bool {
        self.candidacy().is_some_and(|own| !own.is_ready && !own.has_name)
    }

    pub fn floating_address(&self) -> Option<IpAddr> {
        SharedAddress::read(&*self.local.state).ok()?.floating
    }

    /// Whether a host name or address may lead to another board at any moment.
    pub fn is_shared(&self, host: &str) -> bool {
        let host = host.trim_end_matches('.');
        shared_hosts(&*self.local.state)
            .is_ok_and(|hosts| hosts.iter().any(|known| known.eq_ignore_ascii_case(host)))
    }

    /// The page's URL at the floating address.
    pub fn floating_url(&self) -> Option<String> {
        let page = (*self.page.lock()).filter(|page| page.listen.ip().is_unspecified())?;
        Some(format!("{}://{}", page.scheme, SocketAddr::new(self.floating_address()?, page.listen.port())))
    }

    /// The page's URL under the cluster's name, unless that may lead elsewhere.
    pub fn url(&self) -> Option<String> {
        let page = (*self.page.lock()).filter(|page| page.is_announced)?;
        self.conflict()
            .is_none()
            .then(|| format!("{}://{}:{}", page.scheme, self.host_name(), page.listen.port()))
    }

    /// Where the page is.
    pub fn addresses(&self) -> PageAddresses {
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
        PageAddresses {
            cluster: self.url(),
            own: self.own_page(),
            others: others.collect(),
            boards,
            name: self.host_name(),
            floating: self.floating_address(),
        }
    }

    /// The URL of a member's page, as it last reported.
    pub(crate) fn page_of(&self, peer: &PeerId) -> Option<String> {
        if *peer == self.local.me {
            return self.own_page();
        }
        self.metrics.readings.lock().last_ping(peer)?.page.filter(|url| is_page_url(url))
    }

    pub(crate) fn own_page(&self) -> Option<String> {
        let PageEndpoint { scheme, mut listen, .. } = (*self.page.lock())?;
        if listen.ip().is_unspecified() {
            let floating = self.floating_address();
            let is_served = |ip: &IpAddr| ip.is_ipv4() == listen.is_ipv4() && Some(*ip) != floating;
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
    #[boxed]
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
        if self.is_board_name(label) && label != self.label() {
            return Err(Error::conflict(format!(
                "{label}.local is the name of a board: choose another for the cluster"
            )));
        }
        // Choosing the present name must not cost the cluster its seniority.
        let since = self.stored()?.filter(|present| present.label == label).map(|present| present.since);
        self.store(label, since, true).await?;
        self.set_taken(false);
        AuditLog::of(&self.local).record(by, &format!("named the cluster {label}.local")).await;
        Ok(())
    }

    /// Sets or clears the address that a program such as keepalived moves between the boards.
    #[boxed]
    pub async fn set_floating(&self, by: &Principal, address: Option<&str>) -> Result<()> {
        by.check_admin("set the floating address")?;
        let parse = |text: &str| {
            text.trim().parse().ok().filter(|ip: &IpAddr| is_private(*ip) && !ip.is_loopback()).ok_or_else(
                || {
                    Error::invalid(format!(
                        "{text:?} is not an address of a private network: give one such as 192.168.1.200"
                    ))
                },
            )
        };
        let address = address.map(parse).transpose()?;
        self.local.check_writable()?;
        self.local.consensus.propose(Command::Address(AddressChange::SetFloating(address))).await?;
        let shown = address.map_or_else(|| "none".to_owned(), |address| address.to_string());
        AuditLog::of(&self.local).record(by, &format!("set the floating address to {shown}")).await;
        Ok(())
    }

    /// Whether a board has this name. The default name is always the cluster's: a board that has it takes an
    /// alias.
    fn is_board_name(&self, label: &str) -> bool {
        label != DEFAULT_LABEL
            && self
                .local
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
