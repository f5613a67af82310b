//! How many copies files have, and the leader's review, which makes pins match what their entries need.

use super::Files;
use crate::allocator::repin::Held;
use crate::cluster::copies::{Copies, Said};
use crate::cluster::{PinOptions, RequestStatus, Stand};
use crate::error::{Error, Result};
use crate::runtime;
use crate::state::tree::{
    Batch, Factors, Lookup as _, Node, Note, Op, StoredCid, Trail, DISCARDED, ROOT, STAGED,
};
use crate::state::{links, Command, Pin, Pins, ShareLink};
use crate::types::Status;
use cid::Cid;
use futures::TryStreamExt as _;
use libp2p::PeerId;
use std::collections::{BTreeMap, BTreeSet, HashSet};

/// Entries by which the copies of a folder that has changed are judged.
const SAMPLE: usize = 200;

/// What the entries of a pin need.
struct Finding {
    pin: Box<Pin>,
    factors: Factors,
    /// It is a folder's pin, and keeps files that want different numbers of copies.
    is_mixed: bool,
    /// It is the pin of a folder that has changed, and may keep files that are gone.
    is_outdated: bool,
}

impl Files {
    pub(super) fn default_copies(&self) -> Factors {
        let (min, max) = self.cluster.factors_or_defaults(&PinOptions::default());
        Factors(min, max)
    }

    /// How many copies something should have.
    pub fn copies(&self, trail: &Trail) -> Factors {
        trail.copies().unwrap_or(self.default_copies())
    }

    /// About how many bytes still fit into a folder, by its quota and the boards' free space.
    pub fn free_space(&self, folder: &Trail) -> Option<u64> {
        let mut free: Vec<u64> =
            self.cluster.metrics("freespace").iter().filter_map(|metric| metric.value.parse().ok()).collect();
        free.sort_unstable();
        let copies = usize::try_from(self.copies(folder).0).unwrap_or(free.len()).min(free.len());
        // No board takes two copies, so whatever the emptiest ones hold, the others must hold the rest.
        let without = |emptiest: usize| {
            free[..free.len() - emptiest].iter().fold(0, |sum: u64, one| sum.saturating_add(*one))
                / (copies - emptiest) as u64
        };
        (0..copies).map(without).chain(folder.room()).min()
    }

    pub(super) fn check_copies(&self, copies: Option<Factors>) -> Result<()> {
        let boards = self.cluster.holder_ids().len();
        match copies.and_then(|Factors(min, _)| usize::try_from(min).ok()).filter(|min| *min > boards) {
            Some(min) => Err(Error::invalid(format!("{min} copies need {min} boards that hold files, but the cluster has {boards}: add a board first"))),
            None => Ok(()),
        }
    }

    pub(super) fn keeper_of(&self, node: &Node) -> Result<Option<Pin>> {
        node.keeper.map_or(Ok(None), |keeper| self.cluster.find(&keeper.0))
    }

    /// The pins behind a node; for a large folder that has changed, some of them.
    pub(super) fn pins_of(&self, node: &Node) -> Result<Vec<Pin>> {
        let mut cids = BTreeSet::from_iter(node.keeper.map(|keeper| keeper.0));
        for found in self.tree.walk(node.id).take(if node.content.is_some() { 0 } else { SAMPLE }) {
            cids.extend(found?.1.keeper.map(|keeper| keeper.0));
        }
        cids.iter().filter_map(|cid| self.cluster.find(cid).transpose()).collect()
    }

    /// The copies of a node; of a folder, those of what has fewest.
    pub async fn stand(&self, node: &Node) -> Result<Stand> {
        let boards = u16::try_from(self.cluster.holder_ids().len()).unwrap_or(u16::MAX);
        let stands = self.stands(&self.pins_of(node)?).await;
        let worst =
            stands.into_iter().min_by_key(|stand| (stand.standing == RequestStatus::Pinned, stand.copies));
        Ok(worst.unwrap_or(Stand { standing: RequestStatus::Pinned, copies: boards, wanted: boards }))
    }

    /// The copies of up to [`Command::MAX_BATCH`] pins, with one call to each board.
    pub(super) async fn stands(&self, pins: &[Pin]) -> Vec<Stand> {
        let (consensus, mut asked) = (self.cluster.consensus(), BTreeMap::<PeerId, Vec<Cid>>::new());
        let members = consensus.members();
        for member in members.iter().filter(|member| consensus.answers(member)) {
            for pin in pins.iter().filter(|pin| member.is_to_hold(pin)) {
                asked.entry(member.peer_id).or_default().push(pin.cid);
            }
        }
        let held = self.cluster.held_by(asked).await;
        let stand = |pin: &Pin| {
            let said = members.iter().filter(|member| member.is_to_hold(pin)).map(|member| {
                match held.get(&(member.peer_id, pin.cid)) {
                    Some(Held::Pinned) => Status::Pinned,
                    Some(Held::Coming) => Status::Pinning,
                    Some(Held::Failed) => Status::PinError,
                    Some(Held::Unknown) | None => Status::ClusterError,
                }
            });
            Stand::of(Copies::of(pin.replication_min, said.map(|status| Said { status, attempts: 0 })))
        };
        pins.iter().map(stand).collect()
    }

    /// Goes through all pins, if a change has asked for that.
    pub(super) async fn review(&self) -> Result<()> {
        let Some(asked) = self.tree.note(Note::Review)? else { return Ok(()) };
        let files = self.clone();
        let judge = move |pin: Result<Pin>| pin.and_then(|pin| files.judge(pin)).transpose();
        let mut findings = runtime::unblocked(Pins::new(self.tree.0.clone()).iter().filter_map(judge));
        let mut batch = Batch::default();
        while let Some(Finding { pin, factors, is_mixed, is_outdated }) = findings.try_next().await? {
            if is_mixed || is_outdated && self.keeps_deleted_files(pin.cid).await? {
                self.split(&pin.cid).await?;
            } else if factors != pin.factors() {
                self.push(&mut batch, vec![self.recount(&pin, factors)]).await?;
            }
        }
        batch.push([Op::Note { note: Note::Review, from: Some(asked), to: None }]);
        self.commit(batch.take()).await?;
        self.cluster.inner.repin.wake();
        Ok(())
    }

    /// A folder's CID may have been published, so its pin stays while files are only added or moved, or while it cannot be read.
    async fn keeps_deleted_files(&self, cid: Cid) -> Result<bool> {
        let tree = self.tree.clone();
        let needed = runtime::unblock(move || {
            let mut needed = HashSet::new();
            let note = |trail: Trail| {
                needed.extend(trail.node.cid().map(|cid| cid.to_bytes()));
                Ok(false)
            };
            tree.any_user(&cid, note).map(|_| needed)
        });
        Ok(self.has_other_file(cid, needed.await?).await.unwrap_or(false))
    }

    async fn split(&self, cid: &Cid) -> Result<()> {
        let mut last = Vec::new();
        loop {
            let next = self.tree.users(cid, None, Command::MAX_BATCH)?;
            if next.is_empty() || next == last {
                return Ok(());
            }
            self.commit(vec![Op::Split(StoredCid(*cid))]).await?;
            last = next;
        }
    }

    fn judge(&self, pin: Pin) -> Result<Option<Finding>> {
        let (mut is_whole, mut has_parts, mut is_explicit) = (false, false, false);
        let mut wishes = Vec::new();
        self.tree.any_user(&pin.cid, |trail| {
            let is_part = trail.node.is_bundled() && trail.node.keeper == Some(StoredCid(pin.cid));
            has_parts |= is_part;
            is_whole |= !is_part && trail.area() != DISCARDED || trail.area() == STAGED;
            if trail.area() == ROOT {
                is_explicit |= trail.copies().is_some();
                wishes.extend(Some(self.copies(&trail)).filter(|wish| !wishes.contains(wish)));
            }
            Ok(false)
        })?;
        let is_own = pin.is_only_filed();
        let is_open = |link: &ShareLink| link.cid == pin.cid && link.until.unix_nanos() > super::now();
        let may_split = has_parts && is_own && !links(&*self.tree.0)?.iter().any(is_open);
        let (is_mixed, is_outdated) = (may_split && wishes.len() > 1, may_split && !is_whole);
        let wish = wishes.into_iter().reduce(Factors::highest).unwrap_or(pin.factors());
        // The default is a setting of whichever board leads, so it never lowers a number, nor overrules `pin add`.
        let factors = match (is_own, is_explicit) {
            (true, true) => wish,
            (false, false) => pin.factors(),
            _ => wish.highest(pin.factors()),
        };
        Ok((is_mixed || is_outdated || factors != pin.factors()).then(|| Finding {
            pin: Box::new(pin),
            factors,
            is_mixed,
            is_outdated,
        }))
    }

    /// Everyone who holds it stays for now; failover drops a copy only when enough others exist.
    fn recount(&self, pin: &Pin, factors: Factors) -> Op {
        let wanted = Pin { replication_min: factors.0, replication_max: factors.1, ..pin.clone() };
        let holders = match pin.is_everywhere() {
            true => self.cluster.holder_ids(),
            false => self.cluster.allocate(&wanted, &pin.allocations, &[]).unwrap_or_default(),
        };
        Op::Copies {
            cid: StoredCid(pin.cid),
            factors,
            holders: holders.iter().map(|holder| holder.to_bytes()).collect(),
        }
    }
}
