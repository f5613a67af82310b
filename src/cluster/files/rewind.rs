//! Taking a folder back to an earlier time.
//!
//! Folders are visited from the top down, and each gets back what it had then, wherever that is now. So a folder is in its
//! place before anything is moved into it.

use super::place::Arrival;
use super::{Files, Taken, Target};
use futures::TryStreamExt as _;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_base::input::path::{Name, MAX_DEPTH};
use pinfold_base::runtime;
use pinfold_base::types::{Rewound, Right};
use pinfold_state::tree::{Batch, Former, Id, Lookup as _, Node, Op, Trail, REMOVED, ROOT};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

/// An entry that is not where it was.
struct Absent {
    id: Id,
    name: Name,
    line: Id,
    created: i64,
}

/// What has to come back.
#[derive(Default)]
struct Plan {
    /// By the folder and the key that it had.
    absent: HashMap<Id, BTreeMap<Vec<u8>, Absent>>,
    /// The moved ones that are still to come back, and so only pass through the folder that they are in.
    moved: HashSet<Id>,
}

impl Plan {
    fn add(&mut self, folder: Id, node: &Node, name: &str, line: Id) -> Result<()> {
        let absent = Absent { id: node.id, name: Name::new(name)?, line, created: node.created };
        let folder = self.absent.entry(folder).or_default();
        let other = folder.get(&absent.name.key);
        let left_out = if other.is_none_or(|other| other.created < node.created) {
            folder.insert(absent.name.key.clone(), absent)
        } else {
            Some(absent)
        };
        if let Some(left_out) = left_out {
            self.moved.remove(&left_out.id);
        }
        Ok(())
    }
}

impl Files {
    /// What was removed, replaced or moved since a time returns, and what was added since goes to Removed. What was moved in
    /// from elsewhere stays.
    pub async fn rewind(&self, folder: &Trail, to: Timestamp) -> Result<Rewound> {
        self.check_write(folder)?;
        if !folder.node.is_folder() {
            return Err(Error::invalid(format!(
                "{:?} is a file: restore one of its versions instead",
                folder.path()
            )));
        }
        let to = to.unix_nanos();
        let (files, top) = (self.clone(), folder.node.id);
        let mut plan = runtime::unblock(move || files.moved_since(top, to)).await?;
        self.add_removed(&mut plan, to).await?;
        let mut newer_folders = self.newer_folders_with(&plan, to).await?;
        let mut done = Rewound::default();
        let mut batch = Batch::default();
        let mut open = vec![top];
        let mut newer = Vec::new();
        while let Some(folder) = open.pop() {
            done.restored += Box::pin(self.bring_back(folder, &mut plan, to, &mut batch)).await?;
            for node in newer_folders.remove(&folder).unwrap_or_default() {
                let target = Target { folder, name: None, taken: Taken::KeepBoth, merge: false };
                self.place(&[], &Arrival::moved(node), &target).await?;
                done.restored += 1;
            }
            let mut nodes = self.visible(self.tree.list(folder));
            while let Some((_, node)) = nodes.try_next().await? {
                if plan.moved.contains(&node.id) {
                    continue;
                }
                if node.is_folder() && self.principal.right(node.access()) == Right::Write {
                    open.push(node.id);
                    let is_plain = node.as_folder().is_some_and(|folder| {
                        folder.access.is_none() && (folder.quota.is_none() || self.principal.is_admin())
                    });
                    newer.extend((node.created > to && is_plain).then(|| node.seen()));
                } else if !node.is_folder() && node.created > to {
                    self.push(&mut batch, vec![Op::Remove { what: node.seen(), replaced: false }]).await?;
                    done.removed += 1;
                }
            }
        }
        batch.push([Op::Review]);
        self.commit(batch.take()).await?;
        // A newer folder stays if older files were moved into it from elsewhere.
        for what in newer.into_iter().rev() {
            if self.tree.is_empty(what.id)? {
                self.commit(vec![Op::Remove { what, replaced: false }]).await?;
            }
        }
        Ok(done)
    }

    /// Gives a folder back what it had; how many entries that were.
    async fn bring_back(&self, folder: Id, plan: &mut Plan, to: i64, batch: &mut Batch) -> Result<u64> {
        let Some(absent) = plan.absent.remove(&folder) else { return Ok(0) };
        // What is in the way waits in Removed for its own turn.
        let mut is_blocked = false;
        for key in absent.keys() {
            if let Some(now) = self.tree.child(folder, key)?.filter(|now| plan.moved.contains(&now.id)) {
                self.push(batch, vec![Op::Remove { what: now.seen(), replaced: false }]).await?;
                is_blocked = true;
            }
        }
        if is_blocked {
            self.commit(batch.take()).await?;
        }
        let mut count = 0;
        for (key, Absent { id, name, line, created }) in absent {
            plan.moved.remove(&id);
            let Some(mut node) = self.tree.node(id)? else { continue };
            let taken = match self.tree.child(folder, &key)? {
                Some(now) if now.created <= to && now.created >= created && now.line == line => continue,
                Some(now) if now.created <= to && now.line != line => Taken::KeepBoth,
                _ => Taken::Replace,
            };
            node.entry.line = line;
            let target = Target { folder, name: Some(name), taken, merge: false };
            self.push(batch, self.plan(&Arrival::moved(node), &target, None)?.0).await?;
            count += 1;
        }
        self.commit(batch.take()).await?;
        Ok(count)
    }

    /// What was below a folder at a time, and has been moved since. Blocks.
    fn moved_since(&self, top: Id, time: i64) -> Result<Plan> {
        let mut places = HashMap::<Id, Former>::new();
        for moved in self.tree.moves() {
            let moved = moved?;
            if moved.former.until > time {
                places.entry(moved.id).or_insert(moved.former);
            }
        }
        let mut plan = Plan::default();
        let mut was_below = HashMap::new();
        for (id, former) in &places {
            let Some(trail) = self.tree.trail(*id)?.filter(|trail| trail.node.created <= time) else {
                continue;
            };
            let is_back = trail.node.folder == former.folder && trail.node.name == former.name;
            let is_movable = [ROOT, REMOVED].contains(&trail.area())
                && trail.nodes().all(|node| !node.terms.claim.is_unpinned());
            if is_back || !is_movable || !self.may_write(&trail)? || !self.principal.owns(trail.node.access())
            {
                continue;
            }
            let is_wanted = match was_below.get(&former.folder) {
                Some(known) => *known,
                None => self.was_within(former.folder, top, &places)?,
            };
            was_below.insert(former.folder, is_wanted);
            if is_wanted && *id != top {
                plan.moved.insert(*id);
                plan.add(former.folder, &trail.node, &former.name, former.line)?;
            }
        }
        Ok(plan)
    }

    /// Whether a folder that the caller may change was `top` or below it, going by the places that entries have left.
    fn was_within(&self, mut id: Id, top: Id, places: &HashMap<Id, Former>) -> Result<bool> {
        if !self.tree.trail(id)?.map_or(Ok(false), |folder| self.may_write(&folder))? {
            return Ok(false);
        }
        for _ in 0..=MAX_DEPTH {
            if id == top {
                return Ok(true);
            }
            let Some(node) = self.tree.node(id)? else { break };
            let now = node.origin.as_ref().map_or(node.folder, |origin| origin.folder);
            id = places.get(&id).map_or(now, |former| former.folder);
        }
        Ok(false)
    }

    /// Adds what existed at a time and was removed from that place.
    async fn add_removed(&self, plan: &mut Plan, time: i64) -> Result<()> {
        let mut removed = self.set_aside(REMOVED, Right::Write);
        while let Some((origin, node)) = removed.try_next().await? {
            let existed = (node.created..origin.at).contains(&time) && !node.terms.claim.is_unpinned();
            if existed && !plan.moved.contains(&node.id) {
                plan.add(origin.folder, &node, &node.name, node.line)?;
            }
        }
        Ok(())
    }

    /// The removed folders that are newer than a time, but hold older files that have no other place to go back to; by the
    /// folder that they were in.
    async fn newer_folders_with(&self, plan: &Plan, time: i64) -> Result<HashMap<Id, Vec<Node>>> {
        let mut found: HashMap<Id, Vec<Node>> = HashMap::new();
        let moved = Arc::new(plan.moved.clone());
        let mut removed = self.set_aside(REMOVED, Right::Write);
        while let Some((origin, top)) = removed.try_next().await? {
            if !top.is_folder() || top.created <= time || top.terms.claim.is_unpinned() {
                continue;
            }
            let has_older = |node: &Node| {
                node.created <= time || plan.absent.contains_key(&node.id) || found.contains_key(&node.id)
            };
            let moved = moved.clone();
            let below =
                runtime::unblocked(self.tree.walk(top.id).only(move |node| !moved.contains(&node.id)));
            if has_older(&top) || below.try_any(|(_, node)| std::future::ready(has_older(&node))).await? {
                found.entry(origin.folder).or_default().push(top);
            }
        }
        Ok(found)
    }
}
