//! Continuing without lost boards: whether this board may, and what has become of those that were given up.
//!
//! The daemon does the recovery itself, offline. See decision 47.

mod former_members;

pub use former_members::FormerMembers;

use crate::naming::{is_page_url, NameService};
use futures::future::join_all;
use libp2p::{Multiaddr, PeerId};
use parking_lot::Mutex;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::login::fold;
use pinfold_base::runtime::{self, boxed};
use pinfold_net::rpc::Method;
use pinfold_peer::local::LocalPeer;
use pinfold_state::{recoveries, Member};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// How long a board may take to show that it is there.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// The interval between attempts to dial the former members.
const REDIAL_INTERVAL: Duration = Duration::from_secs(10);
/// Open, because the two boards are no longer members of one cluster.
const LINEAGE: Method<(), Lineage> = Method::open("cluster.lineage", REPLY_TIMEOUT);

/// Which cluster a board is in, and that cluster's ancestry.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Lineage {
    name: String,
    page: Option<String>,
    cluster_id: u64,
    /// The clusters that it was recovered from.
    ancestors: Vec<u64>,
    /// As in [`FormerMembers`].
    must_wait: bool,
    has_leader: bool,
    is_stopped: bool,
    /// It knows that its cluster was recovered without it, and has changes that are missing there.
    has_diverged: bool,
}

/// How another board relates to this one after a recovery has separated them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Separation {
    /// It is back, and has stopped until somebody lets it join.
    Waiting,
    /// It has continued without this board, and has all that this one knows.
    Continued,
    /// Each may have changes that the other lacks.
    Diverged,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SeparatedBoard {
    pub peer: String,
    pub peername: String,
    pub url: Option<String>,
    pub state: Separation,
}

/// `GET /recovery`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RecoveryStatus {
    pub peer: String,
    pub peername: String,
    /// The names of all other boards, if there is no majority and none of them answers.
    pub missing: Vec<String>,
    /// Whether this board has stopped because the others have continued without it.
    pub stopped: bool,
    pub separated: Vec<SeparatedBoard>,
    /// Why the last attempt to continue has failed.
    pub failure: Option<String>,
}

impl Lineage {
    fn separation_from(&self, other: &Lineage) -> Option<Separation> {
        if self.cluster_id == other.cluster_id {
            None
        } else if self.ancestors.contains(&other.cluster_id) {
            let waiting = other.is_stopped.then_some(Separation::Waiting);
            other.has_diverged.then_some(Separation::Diverged).or(waiting)
        } else if other.ancestors.contains(&self.cluster_id) {
            let continued = self.is_stopped.then_some(Separation::Continued);
            self.has_diverged.then_some(Separation::Diverged).or(continued)
        } else {
            self.ancestors.iter().any(|id| other.ancestors.contains(id)).then_some(Separation::Diverged)
        }
    }
}

pub struct RecoveryService {
    local: Arc<LocalPeer>,
    naming: Arc<NameService>,
    former: FormerMembers,
    dialled_at: Mutex<Option<Instant>>,
    /// Set once this board has stopped, to the URL that its page had.
    stopped: OnceLock<Option<String>>,
    failure: OnceLock<String>,
}

fn label(member: &Member) -> String {
    if member.name.is_empty() {
        member.peer_id.to_string()
    } else {
        member.name.clone()
    }
}

/// Whether somebody has typed exactly these names, in any order and case.
fn are_named(names: &[String], typed: &str) -> bool {
    let words = |text: &str| {
        let mut words = Vec::from_iter(text.split([',', ' ']).filter(|word| !word.is_empty()).map(fold));
        words.sort_unstable();
        words
    };
    words(&names.join(",")) == words(typed)
}

impl RecoveryService {
    pub(crate) fn new(local: &Arc<LocalPeer>, naming: &Arc<NameService>) -> Arc<Self> {
        let former =
            FormerMembers::read_or_wait(&local.settings.drained_file.with_file_name(former_members::FILE));
        let (dialled_at, stopped, failure) = Default::default();
        Arc::new(RecoveryService {
            local: local.clone(),
            naming: naming.clone(),
            former,
            dialled_at,
            stopped,
            failure,
        })
    }

    pub(crate) fn start(self: &Arc<Self>) {
        self.local
            .rpc
            .answers(self.clone())
            .one(&LINEAGE, |service, _, ()| Box::pin(async { service.lineage() }));
    }

    fn lineage(&self) -> Result<Lineage> {
        let status = self.local.consensus.status();
        Ok(Lineage {
            name: self.local.name.clone(),
            page: self.stopped.get().cloned().unwrap_or_else(|| self.naming.own_page()),
            cluster_id: status.cluster_id,
            ancestors: recoveries(&*self.local.state)?.iter().map(|recovery| recovery.from).collect(),
            must_wait: self.former.must_wait,
            has_leader: status.leader.is_some() && !self.is_stopped(),
            is_stopped: self.is_stopped(),
            has_diverged: status.superseded.is_some_and(|notice| !notice.covered),
        })
    }

    pub fn is_stopped(&self) -> bool {
        self.stopped.get().is_some()
    }

    pub fn mark_stopped(&self) {
        self.stopped.get_or_init(|| self.naming.own_page());
    }

    pub fn report_failure(&self, error: &Error) {
        self.failure.get_or_init(|| error.to_string());
    }

    fn others(&self) -> Vec<Member> {
        self.local.consensus.members().into_iter().filter(|member| member.peer_id != self.local.me).collect()
    }

    /// The members that answer now. The connection to an unplugged board lingers, so they are asked.
    #[boxed]
    pub(crate) async fn answering(&self) -> Vec<Member> {
        let connected = self.others().into_iter().filter(|member| self.local.consensus.answers(member));
        let asked = connected.map(|member| async {
            let failure = self.local.rpc.ask(member.peer_id, &LINEAGE, &()).await.err();
            failure.is_none_or(|error| LINEAGE.is_unknown(&error)).then_some(member)
        });
        join_all(asked).await.into_iter().flatten().collect()
    }

    /// Asks the boards that a recovery may have separated from this one.
    async fn lineages(&self) -> BTreeMap<PeerId, Lineage> {
        let (host, members) = (self.local.rpc.host(), self.local.member_ids());
        let mut peers: BTreeMap<_, _> =
            self.former.peers().filter(|(peer, _)| !members.contains(peer)).collect();
        if self.local.consensus.status().superseded.is_some() {
            // A board that has continued without this one may have been removed here since. It dials this
            // one.
            peers.extend(host.connected().into_iter().map(|peer| (peer, Vec::new())));
            peers.extend(self.others().into_iter().map(|member| (member.peer_id, member.addresses)));
        }
        let may_dial = self.may_dial();
        let asked = peers.into_iter().map(|(peer, addresses)| async move {
            if !host.is_connected(&peer) {
                // Dial in the background, because most former members are gone for good.
                if may_dial {
                    let host = host.clone();
                    runtime::spawn(async move { host.connect(peer, addresses).await }).detach();
                }
                return None;
            }
            Some((peer, self.local.rpc.ask(peer, &LINEAGE, &()).await.ok()?))
        });
        join_all(asked).await.into_iter().flatten().collect()
    }

    /// Whether a member is running, but in another cluster.
    #[boxed]
    pub(crate) async fn has_moved_on(&self, peer: PeerId) -> bool {
        let ours = self.local.consensus.status().cluster_id;
        self.local.rpc.ask(peer, &LINEAGE, &()).await.is_ok_and(|other| other.cluster_id != ours)
    }

    fn may_dial(&self) -> bool {
        let mut last = self.dialled_at.lock();
        let is_due = last.is_none_or(|at| at.elapsed() >= REDIAL_INTERVAL);
        if is_due {
            *last = Some(Instant::now());
        }
        is_due
    }

    /// Whether the board that has continued without this one wants it to wait for its owner. Applies only if
    /// this board's page is open, since the owner decides there.
    #[boxed]
    pub async fn must_wait(&self) -> bool {
        let ours = self.local.consensus.status().cluster_id;
        self.naming.own_page().is_some()
            && self.lineages().await.values().any(|other| other.must_wait && other.ancestors.contains(&ours))
    }

    #[boxed]
    pub(crate) async fn separated(&self) -> Result<Vec<SeparatedBoard>> {
        let own = self.lineage()?;
        let boards = self.lineages().await.into_iter().filter_map(|(peer, other)| {
            let state = own.separation_from(&other)?;
            Some(SeparatedBoard {
                peer: peer.to_string(),
                peername: other.name,
                url: other.page.filter(|url| is_page_url(url)),
                state,
            })
        });
        Ok(boards.collect())
    }

    #[boxed]
    pub async fn status(&self) -> Result<RecoveryStatus> {
        Ok(RecoveryStatus {
            peer: self.local.me.to_string(),
            peername: self.local.name.clone(),
            missing: self.missing().await.unwrap_or_default(),
            stopped: self.is_stopped(),
            separated: self.separated().await?,
            failure: self.failure.get().cloned(),
        })
    }

    /// The names of the boards that this one may give up, or why it may not.
    async fn missing(&self) -> Result<Vec<String>> {
        if self.is_stopped() {
            return Err(Error::conflict(
                "the other boards have already continued without this one: let it join them",
            ));
        }
        if self.local.consensus.leader().is_some() || self.others().is_empty() {
            return Err(Error::conflict(
                "enough boards answer, so the cluster needs no recovery: remove a lost board instead",
            ));
        }
        match self.answering().await.first() {
            Some(member) => Err(Error::conflict(format!(
                "{} answers, so it is not lost: wait a moment, or switch it off first",
                label(member)
            ))),
            None => Ok(self.others().iter().map(label).collect()),
        }
    }

    /// Checks that this board may continue alone, and that `typed` names the others.
    #[boxed]
    pub async fn check_continue(&self, typed: &str) -> Result<()> {
        let missing = self.missing().await?;
        if are_named(&missing, typed) {
            return Ok(());
        }
        Err(Error::invalid(format!("{typed:?} is not the missing board: type {}", missing.join(", "))))
    }

    /// The addresses through which this board joins the one of this name, giving up its own data.
    #[boxed]
    pub async fn check_rejoin(&self, typed: &str) -> Result<Vec<Multiaddr>> {
        let own = self.lineage()?;
        let lineages = self.lineages().await;
        let is_wanted = |other: &Lineage| {
            other.has_leader
                && own.separation_from(other).is_some()
                && are_named(std::slice::from_ref(&other.name), typed)
        };
        let wanted = lineages.iter().find(|(_, other)| is_wanted(other));
        // Only the boards of a cluster that was given up may leave it one by one. If both sides could, both
        // might dissolve.
        let was_given_up = wanted.is_some_and(|(_, other)| other.ancestors.contains(&own.cluster_id));
        let is_with_us = |member: &Member| {
            lineages.get(&member.peer_id).is_none_or(|other| other.cluster_id == own.cluster_id)
        };
        if own.has_leader && !was_given_up && self.others().iter().any(is_with_us) {
            return Err(Error::conflict(
                "other boards rely on this one: remove them first, or let the other side join this one",
            ));
        }
        let peer = wanted.map(|(peer, _)| *peer);
        let addresses = Vec::from_iter(peer.into_iter().flat_map(|peer| {
            let former = self
                .former
                .peers()
                .filter(move |(known, _)| *known == peer)
                .flat_map(|(_, addresses)| addresses);
            self.local
                .rpc
                .host()
                .addresses_of(&peer)
                .into_iter()
                .chain(former)
                .filter_map(move |address| address.with_p2p(peer).ok())
        }));
        if addresses.is_empty() {
            return Err(Error::conflict(format!(
                "no board called {typed:?} can let this one in now: check the name, and that it is running"
            )));
        }
        Ok(addresses)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Separation::{Continued, Diverged, Waiting};

    #[test]
    fn both_boards_agree_on_what_separates_them() {
        let of = |cluster_id, ancestors: &[u64]| Lineage {
            cluster_id,
            ancestors: ancestors.to_vec(),
            ..Lineage::default()
        };
        let survivor = of(2, &[1]);
        for (other, seen, sees) in [
            (Lineage { is_stopped: true, ..of(1, &[]) }, Some(Waiting), Some(Continued)),
            (Lineage { has_diverged: true, ..of(1, &[]) }, Some(Diverged), Some(Diverged)),
            (of(3, &[1]), Some(Diverged), Some(Diverged)),
            (of(1, &[]), None, None),
            (of(2, &[1]), None, None),
            (of(8, &[7]), None, None),
        ] {
            assert_eq!((survivor.separation_from(&other), other.separation_from(&survivor)), (seen, sees));
        }
    }

    #[test]
    fn every_missing_board_has_to_be_named() {
        let names = ["attic".to_owned(), "cellar".to_owned()];
        assert_eq!(
            ["Cellar, attic ", "attic", ""].map(|typed| are_named(&names, typed)),
            [true, false, false]
        );
    }
}
