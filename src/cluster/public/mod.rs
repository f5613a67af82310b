//! The cluster's side of the public network.
//!
//! | file | contents |
//! |---|---|
//! | here | the switch, and what the boards know of each other |
//! | `policy` | what is public, and which board serves it |
//! | `keeper` | keeps the [`World`] in step with the state |
//! | `names`, `keys`, `follow` | resolving names; publishing them; pins that follow one |

mod follow;
mod keeper;
mod keys;
mod names;
mod policy;

pub use names::Target;

use super::rpc::{cid_of, Calls};
use super::Cluster;
use cid::Cid;
use libp2p::PeerId;
use parking_lot::Mutex;
use pinfold_base::advice::here;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::{self, Bell};
use pinfold_base::types::{PublicBoard, PublicStatus, Scope};
use pinfold_config::{self as config, EmbeddedSection};
use pinfold_ipfs::public::names::Cache;
use pinfold_ipfs::public::World;
use pinfold_net::rpc::Method;
use pinfold_state::public::{PublicChange, Publicity};
use pinfold_state::Command;
use std::sync::Arc;
use std::time::Duration;

/// Between two attempts to join the network, and two checks that the node is still the same.
const WATCH: Duration = Duration::from_secs(2);

/// How the search for a CID is going.
const PROGRESS: Method<Vec<u8>, Option<String>> =
    Method::of_holders("public.progress", Duration::from_secs(2));

pub(super) fn answers(calls: &Calls<'_>) {
    calls.one(&PROGRESS, |cluster, _, cid| {
        Box::pin(async move { Ok(cluster.world()?.progress(&cid_of(&cid)?)) })
    });
    names::answers(calls);
    keys::answers(calls);
}

#[derive(Default)]
pub(super) struct State {
    /// `None` on a private board.
    wish: Mutex<Option<Box<EmbeddedSection>>>,
    /// `None` on a private board; an error while it cannot join.
    world: Mutex<Option<Result<Arc<World>>>>,
    /// Those that work for the world. Locked while it opens or closes.
    tasks: smol::lock::Mutex<Vec<smol::Task<()>>>,
    switched: Bell,
    folders: keeper::Folders,
    /// Records of `ipfs routing put`.
    imported: Cache,
    /// The pins that follow a name, as of the last review.
    following: Mutex<Vec<Cid>>,
}

/// Keeps a public board on the network, also when its port was taken at first or its disk was away.
pub(super) async fn watch(cluster: Cluster) {
    loop {
        if cluster.wished_scope() == Scope::Off {
            cluster.inner.public.switched.wait().await;
        }
        let before = cluster.world().err();
        match cluster.settle_world().await {
            Err(error) if Some(&error) != before.as_ref() => {
                log::warn!(target: "public", "cannot join the public network yet: {error}")
            }
            _ => {}
        }
        runtime::doze(WATCH).await;
    }
}

fn all_private() -> Error {
    Error::conflict(here("no running board is on the public network: `pinfold public` puts one there"))
}

impl Cluster {
    /// This board's presence on the public network.
    pub fn world(&self) -> Result<Arc<World>> {
        self.inner.public.world.lock().clone().unwrap_or_else(|| Err(all_private()))
    }

    pub fn publicity(&self) -> Result<Publicity> {
        Publicity::read(&*self.inner.state)
    }

    pub async fn change_publicity(&self, change: PublicChange) -> Result<()> {
        self.check_writable()?;
        self.consensus().propose(Command::Public(change)).await.map(drop)
    }

    /// Sets what [`Cluster::settle_world`] works towards; what it was before.
    pub(super) fn wish_public(&self, settings: Option<Box<EmbeddedSection>>) -> Option<Box<EmbeddedSection>> {
        let public = &self.inner.public;
        let before = std::mem::replace(
            &mut *public.wish.lock(),
            settings.filter(|settings| settings.public != Scope::Off),
        );
        public.switched.ring();
        before
    }

    fn wished_scope(&self) -> Scope {
        self.inner.public.wish.lock().as_ref().map_or(Scope::Off, |settings| settings.public)
    }

    /// Everything is public only if both the board and the cluster say so: a pinning node that joins a family must not
    /// publish its photos.
    fn scope(&self) -> Scope {
        match self.wished_scope() {
            Scope::All if !self.publicity().is_ok_and(|row| row.everything == Some(true)) => Scope::Marked,
            scope => scope,
        }
    }

    /// `pinfold public` and `pinfold private`. Becoming private needs neither a majority nor room on the disk to take effect.
    pub async fn switch_public(&self, scope: Scope) -> Result<PublicStatus> {
        let folder = self.inner.settings.folder.clone();
        let (planned, folder) =
            runtime::unblock(move || (config::public::planned(&folder, scope), folder)).await;
        let planned = if scope == Scope::Off { None } else { Some(Box::new(planned?)) };
        if planned.is_some() {
            self.consensus().majority().await?;
            let change = PublicChange::Everything { on: scope == Scope::All, unless_decided: false };
            self.consensus().propose(Command::Public(change)).await?;
        }
        let before = self.wish_public(planned);
        let mut done = self.settle_world().await;
        if done.is_ok() {
            done = runtime::unblock(move || config::public::save(&folder, scope)).await;
        }
        match done {
            Err(error) if scope == Scope::Off && before.is_some() => {
                return Err(error.context("this board is private only until it restarts"))
            }
            Err(error) => {
                self.wish_public(before);
                return Err(self.settle_world().await.err().unwrap_or(error));
            }
            Ok(()) => self.ping_all().await,
        }
        Ok(self.public_status())
    }

    /// Opens, reopens or closes the world, as the wish and the node require.
    fn settle_world(&self) -> futures::future::BoxFuture<'_, Result<()>> {
        Box::pin(async {
            let public = &self.inner.public;
            let mut tasks = public.tasks.lock().await;
            let (wish, node) = (public.wish.lock().clone(), self.ipfs().embedded());
            if let Ok(world) = self.world() {
                if wish.as_deref() == Some(&world.settings)
                    && node.as_ref().is_some_and(|node| world.is_on(node))
                {
                    return Ok(());
                }
                tasks.clear();
                world.close().await;
                public.folders.lock().clear();
            }
            *public.world.lock() = None;
            if let Some(node) = &node {
                // Without a key, the node's own port would serve everything to whoever has learnt the board's address.
                node.host().keys().set_porter(self.content_door());
                node.host().keys().restrict(wish.is_some());
            }
            let Some(settings) = wish else { return Ok(()) };
            let (folder, cluster) = (self.inner.settings.folder.path().join("public"), self.clone());
            let policy = Box::new(move |cid: &Cid| cluster.is_public(cid));
            let opened = match node {
                Some(node) => World::open(*settings, folder, node, policy).await,
                None => Err(Error::unavailable("the disk with the blocks is missing")),
            };
            *public.world.lock() = Some(opened.clone());
            let world = opened?;
            *tasks = vec![
                runtime::spawn(keeper::run(self.clone(), world.clone())),
                runtime::spawn(keys::republish(self.clone(), world.clone())),
                runtime::spawn(follow::run(self.clone(), world.settings.public_check_interval)),
            ];
            Ok(())
        })
    }

    /// For a peer that is stopping.
    pub(super) async fn leave_world(&self) {
        self.inner.public.tasks.lock().await.clear();
        let world = self.inner.public.world.lock().take();
        if let Some(Ok(world)) = world {
            world.close().await;
        }
    }

    pub fn public_status(&self) -> PublicStatus {
        let (scope, world) = (self.scope(), self.inner.public.world.lock().clone());
        let (reach, testing) = match world {
            _ if scope == Scope::Off => return PublicStatus::default(),
            Some(Ok(world)) => return world.status(scope),
            Some(Err(error)) => (error.to_string(), false),
            None => ("starting".to_owned(), true),
        };
        PublicStatus {
            board: PublicBoard { scope, reach, addresses: Vec::new() },
            testing,
            ..PublicStatus::default()
        }
    }

    /// `None` for a private board.
    pub(super) fn public_board(&self, member: &PeerId) -> Option<PublicBoard> {
        match *member == self.me() {
            true => Some(self.public_status().board).filter(|board| board.scope != Scope::Off),
            false => self.inner.readings.lock().last_ping(member)?.public,
        }
    }

    /// Those that are running, in the same order on every board.
    fn public_boards(&self) -> Vec<(PeerId, PublicBoard)> {
        let (host, holders) =
            (self.inner.rpc.host(), std::collections::BTreeSet::from_iter(self.holder_ids()));
        let running = holders.into_iter().filter(|peer| *peer == self.me() || host.is_connected(peer));
        running.filter_map(|peer| Some((peer, self.public_board(&peer)?))).collect()
    }

    /// Whether any board does, running or not.
    pub(super) fn shares_everything(&self) -> bool {
        self.holder_ids()
            .iter()
            .filter_map(|peer| self.public_board(peer))
            .any(|board| board.scope == Scope::All)
    }

    /// The board that goes outside for this one.
    fn envoy(&self) -> Result<PeerId> {
        let best = self
            .public_boards()
            .into_iter()
            .max_by_key(|(peer, board)| (*peer == self.me(), !board.addresses.is_empty()));
        best.map(|(peer, _)| peer).ok_or_else(all_private)
    }

    /// How the search for a pin is going, or why there is none.
    pub async fn search_progress(&self, cid: &Cid) -> Option<String> {
        let boards = self.public_boards();
        for (peer, _) in &boards {
            if let Ok(Some(progress)) = self.inner.rpc.ask(*peer, &PROGRESS, &cid.to_bytes()).await {
                return Some(progress);
            }
        }
        match (self.find(cid).ok()??.mark() == Some(true), boards.is_empty()) {
            (true, true) => Some(all_private().to_string()),
            (false, false) if boards.iter().all(|(_, board)| board.scope == Scope::Marked) => {
                Some("not marked public, so only the boards are asked for it".to_owned())
            }
            _ => None,
        }
    }
}
