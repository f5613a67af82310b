//! Leases protect blocks that are in use, but not pinned yet, from garbage collection.
//!
//! Each upload and each running pin holds a *lease*. Blocks stored or visited under it are protected exactly
//! until it ends; there is no timeout. So the blocks of an aborted upload are garbage immediately, and those
//! of a finished pin are protected by the pin. As in Kubo, a block that is put without a lease may be removed
//! by the next collection. A caller that intends to pin such blocks holds an *open* lease, which covers all
//! of them.
//!
//! A collection lists the pins only once, when it starts. It must therefore spare every block that is touched
//! while it runs, and the blocks of leases that end meanwhile, whose pins it may have missed.
//!
//! Hashes are stored as keyed 44-bit fingerprints. A collision can keep a dead block, but never removes a
//! live one.

use cid::Hash;
use pinfold_base::error::{Error, Result};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{BuildHasher, RandomState};

/// Limit on the blocks tracked across all leases: half a tebibyte of ordinary chunks, in 9 MiB of memory. A
/// lease that exceeds it protects every block, so no collection can start until it ends.
const MAX_TRACKED: usize = 1 << 21;

/// 0 means no lease.
pub(crate) type LeaseId = u64;

/// A set that takes little more than four bytes for each member, and never needs a second copy of itself to
/// grow.
#[derive(Default)]
struct Fingerprints {
    /// Maps the top 12 bits of a fingerprint to a sorted list of the low 32 bits.
    buckets: BTreeMap<u16, Vec<u32>>,
    count: usize,
}

impl Fingerprints {
    fn split(fingerprint: u64) -> (u16, u32) {
        ((fingerprint >> 52) as u16, fingerprint as u32)
    }

    fn contains(&self, fingerprint: u64) -> bool {
        let (high, low) = Fingerprints::split(fingerprint);
        self.buckets.get(&high).is_some_and(|bucket| bucket.binary_search(&low).is_ok())
    }

    /// Returns whether it is new.
    fn insert(&mut self, fingerprint: u64) -> bool {
        let (high, low) = Fingerprints::split(fingerprint);
        let bucket = self.buckets.entry(high).or_default();
        let Err(position) = bucket.binary_search(&low) else { return false };
        if bucket.len() == bucket.capacity() {
            bucket.reserve_exact(4 + bucket.len() / 8);
        }
        bucket.insert(position, low);
        self.count += 1;
        true
    }
}

enum LeasedKeys {
    These(Fingerprints),
    Everything,
}

impl LeasedKeys {
    fn has(&self, fingerprint: u64) -> bool {
        match self {
            LeasedKeys::These(blocks) => blocks.contains(fingerprint),
            LeasedKeys::Everything => true,
        }
    }

    fn add(&mut self, fingerprint: u64, tracked: &mut usize, limit: usize) {
        let LeasedKeys::These(blocks) = self else { return };
        *tracked += usize::from(blocks.insert(fingerprint));
        if *tracked > limit {
            *tracked -= blocks.count;
            *self = LeasedKeys::Everything;
        }
    }

    fn len(&self) -> usize {
        match self {
            LeasedKeys::These(blocks) => blocks.count,
            LeasedKeys::Everything => 0,
        }
    }
}

pub(super) struct Leases {
    keys: RandomState,
    last: LeaseId,
    running: HashMap<LeaseId, LeasedKeys>,
    /// The leases that also cover blocks put without a lease.
    open: BTreeSet<LeaseId>,
    /// During a collection: the blocks touched since it began, and those of the leases that have ended since.
    collecting: Option<(LeasedKeys, Vec<LeasedKeys>)>,
    /// Total number of fingerprints in `running` and `collecting`.
    tracked: usize,
    limit: usize,
    /// Something may have become garbage since the last collection began.
    litter: bool,
}

impl Leases {
    pub(super) fn new() -> Self {
        Leases {
            keys: RandomState::new(),
            last: 0,
            running: HashMap::new(),
            open: BTreeSet::new(),
            collecting: None,
            tracked: 0,
            limit: MAX_TRACKED,
            litter: true,
        }
    }

    pub(super) fn begin(&mut self) -> LeaseId {
        self.last += 1;
        self.running.insert(self.last, LeasedKeys::These(Fingerprints::default()));
        self.last
    }

    /// Starts a lease that covers every block put without a lease of its own.
    pub(super) fn begin_open(&mut self) -> LeaseId {
        let lease = self.begin();
        self.open.insert(lease);
        lease
    }

    pub(super) fn end(&mut self, lease: LeaseId) {
        self.open.remove(&lease);
        self.litter = true;
        let Some(kept) = self.running.remove(&lease) else { return };
        match &mut self.collecting {
            Some((_, ended)) => ended.push(kept),
            None => self.tracked -= kept.len(),
        }
    }

    /// Records that a block was stored or visited under `lease`, which may be 0.
    pub(super) fn touch(&mut self, hash: &Hash, lease: LeaseId) {
        let fingerprint = self.keys.hash_one(hash);
        if let Some((since, _)) = &mut self.collecting {
            since.add(fingerprint, &mut self.tracked, self.limit);
        }
        if let Some(kept) = self.running.get_mut(&lease) {
            kept.add(fingerprint, &mut self.tracked, self.limit);
        }
        if lease == 0 {
            for open in &self.open {
                let Some(kept) = self.running.get_mut(open) else { continue };
                kept.add(fingerprint, &mut self.tracked, self.limit);
            }
        }
    }

    /// Starts a collection. Fails while a lease has too many blocks to track.
    pub(super) fn begin_collection(&mut self) -> Result<()> {
        if self.running.values().any(|kept| matches!(kept, LeasedKeys::Everything)) {
            return Err(Error::unavailable(format!(
                "an upload or a pin of more than {} blocks is running: collect garbage afterwards",
                self.limit
            )));
        }
        self.collecting = Some((LeasedKeys::These(Fingerprints::default()), Vec::new()));
        self.litter = false;
        Ok(())
    }

    pub(super) fn end_collection(&mut self) {
        let Some((since, ended)) = self.collecting.take() else { return };
        self.tracked -= since.len() + ended.iter().map(LeasedKeys::len).sum::<usize>();
    }

    /// Records that a pin was removed, so there may be new garbage.
    pub(super) fn note_garbage(&mut self) {
        self.litter = true;
    }

    /// Whether a collection may find anything.
    pub(super) fn has_litter(&self) -> bool {
        self.litter
    }

    pub(super) fn is_any_running(&self) -> bool {
        !self.running.is_empty()
    }

    /// Whether a block must stay.
    pub(super) fn protects(&self, hash: &Hash) -> bool {
        let fingerprint = self.keys.hash_one(hash);
        let meanwhile = self.collecting.iter().flat_map(|(since, ended)| std::iter::once(since).chain(ended));
        self.running.values().chain(meanwhile).any(|kept| kept.has(fingerprint))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::unixfs::hash::sha256;

    #[test]
    fn what_nobody_has_a_lease_on_goes_unless_it_is_put_while_a_collection_runs() {
        let (hash, mut leases) = (sha256(b"x"), Leases::new());
        leases.touch(&hash, 0);
        leases.begin_collection().unwrap();
        assert!(!leases.protects(&hash));
        leases.touch(&hash, 0);
        assert!(leases.protects(&hash), "its owner may be about to pin it");
        leases.end_collection();
        leases.begin_collection().unwrap();
        assert!(!leases.protects(&hash));
    }

    #[test]
    fn a_lease_holds_what_it_came_across_and_lets_go_when_it_ends() {
        let (hash, mut leases) = (sha256(b"x"), Leases::new());
        let lease = leases.begin();
        leases.touch(&hash, lease);
        assert!(leases.protects(&hash) && !leases.protects(&sha256(b"y")));
        leases.end(lease);
        assert!(!leases.protects(&hash));
        leases.touch(&hash, lease);
        assert!(!leases.protects(&hash), "what comes after its end is nobody's");
        assert_eq!(leases.tracked, 0);
    }

    #[test]
    fn what_two_share_stays_until_both_are_over_and_the_rest_of_the_first_goes() {
        let (own, shared, mut leases) = (sha256(b"own"), sha256(b"shared"), Leases::new());
        let (first, second) = (leases.begin(), leases.begin());
        leases.touch(&own, first);
        leases.touch(&shared, first);
        leases.touch(&shared, second);
        leases.end(first);
        assert!(!leases.protects(&own) && leases.protects(&shared));
        leases.end(second);
        assert!(!leases.protects(&shared));
    }

    #[test]
    fn an_open_lease_holds_what_is_put_without_one_and_nothing_of_others() {
        let (free, own, mut leases) = (sha256(b"free"), sha256(b"own"), Leases::new());
        let (open, other) = (leases.begin_open(), leases.begin());
        leases.touch(&free, 0);
        leases.touch(&own, other);
        leases.end(other);
        assert!(leases.protects(&free) && !leases.protects(&own));
        leases.end(open);
        assert!(!leases.protects(&free));
    }

    #[test]
    fn a_lease_that_ends_during_a_collection_keeps_its_blocks_for_that_collection() {
        let (before, after, mut leases) = (sha256(b"before"), sha256(b"after"), Leases::new());
        let lease = leases.begin();
        leases.touch(&before, lease);
        leases.begin_collection().unwrap();
        leases.touch(&after, lease);
        leases.end(lease);
        assert!(leases.protects(&before) && leases.protects(&after));
        leases.end_collection();
        assert!(!leases.protects(&before) && !leases.protects(&after));
        assert_eq!(leases.tracked, 0);
    }

    #[test]
    fn a_leased_block_takes_under_five_bytes() {
        let (keys, mut set) = (RandomState::new(), Fingerprints::default());
        (0..100_000).for_each(|n| _ = set.insert(keys.hash_one(n)));
        assert!((0..100_000).all(|n| set.contains(keys.hash_one(n))));
        let bytes: usize =
            set.buckets.values().map(|bucket| bucket.capacity() * size_of_val(&bucket[0])).sum();
        assert!(bytes < 5 * set.count, "{bytes}");
    }

    #[test]
    fn too_many_blocks_to_remember_keep_everything_until_that_lease_ends() {
        let (other, mut leases) = (sha256(b"other"), Leases { limit: 1_000, ..Leases::new() });
        let (small, large) = (leases.begin(), leases.begin());
        leases.touch(&other, small);
        for n in 0..2_000u64 {
            leases.touch(&Hash::wrap(0x12, &n.to_le_bytes()).unwrap(), large);
        }
        assert!(leases.protects(&sha256(b"anything")));
        assert_eq!(leases.begin_collection().unwrap_err().kind(), pinfold_base::Kind::Unavailable);
        leases.end(large);
        leases.begin_collection().unwrap();
        assert!(leases.protects(&other) && !leases.protects(&sha256(b"anything")));
        assert_eq!(leases.tracked, 1);
    }
}
