//! The memory that all requests of a peer share. See decision 52.
//!
//! There is a single count of bytes in use, and each [`Priority`] may raise it to its own ceiling. Under
//! pressure, optional buffers are refused first, then visitors wait, and users' small requests wait last. To
//! avoid deadlock, a task that waits for memory while holding some needs another way to make progress.

use bytes::Bytes;
use futures::channel::oneshot;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

pub static BUDGET: MemoryBudget = MemoryBudget::new();

/// The largest reservation that anybody may wait for, in bytes.
pub const MAX_RESERVATION: usize = 33 * MIB;
const MIB: usize = 1 << 20;
/// A waiting visitor occupies a connection that a user may need.
const MAX_WAITING_VISITORS: usize = 128;
/// What each [`Consumer`] gets even when others have filled the budget: two uploads, or seven downloads.
const SHARE: usize = 4 * MIB;

/// Identifies a user, token or link.
pub type Consumer = u64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Priority {
    /// Blocks that are fetched before the client needs them.
    ReadAhead,
    /// Blocks of an upload that are hashed or flushed together.
    Batching,
    /// Somebody who has not logged in.
    Visitor,
    User,
}

impl Priority {
    /// The limit on total usage for a consumer who stays within their share.
    fn share_ceiling(self) -> usize {
        if self == Priority::User {
            110 * MIB
        } else {
            72 * MIB
        }
    }

    fn for_visitor(self, bytes: usize) -> usize {
        if self == Priority::Visitor {
            bytes
        } else {
            0
        }
    }

    /// The limit on total usage for granting a reservation of this size.
    fn ceiling(self, bytes: usize) -> usize {
        match self {
            Priority::ReadAhead => 12 * MIB,
            Priority::Batching => 28 * MIB,
            Priority::Visitor => 50 * MIB,
            Priority::User if bytes > MIB => 60 * MIB,
            Priority::User if bytes > MIB / 8 => 64 * MIB,
            Priority::User => 68 * MIB,
        }
    }
}

#[derive(Default)]
pub struct MemoryBudget(Mutex<BudgetState>);

#[derive(Default)]
struct BudgetState {
    used: usize,
    /// The part of `used` that visitors hold.
    used_by_visitors: usize,
    users: Vec<Waiter>,
    visitors: Vec<Waiter>,
    /// The part of `used` that each consumer holds; never 0.
    held: BTreeMap<Consumer, usize>,
}

struct Waiter {
    consumer: Option<Consumer>,
    bytes: usize,
    since: Instant,
    grant: oneshot::Sender<Reservation>,
}

/// Bytes reserved from a budget, released on drop.
pub struct Reservation {
    consumer: Option<Consumer>,
    budget: &'static MemoryBudget,
    bytes: usize,
    /// The part of `bytes` that was reserved for a visitor.
    for_visitor: usize,
}

impl BudgetState {
    fn held_by(&self, consumer: Option<Consumer>) -> usize {
        consumer.and_then(|consumer| self.held.get(&consumer)).copied().unwrap_or(0)
    }

    /// The other users who wait although they have less than their share.
    fn deprived(&self, by: Option<Consumer>) -> impl Iterator<Item = &Waiter> {
        self.users.iter().filter(move |user| {
            user.consumer != by && !user.grant.is_canceled() && self.held_by(user.consumer) < SHARE
        })
    }

    fn add(&mut self, consumer: Option<Consumer>, bytes: usize) {
        self.used += bytes;
        if let Some(consumer) = consumer.filter(|_| bytes > 0) {
            *self.held.entry(consumer).or_default() += bytes;
        }
    }

    /// Takes `more` bytes for a reservation that has `held`, if they fit.
    fn take(&mut self, consumer: Option<Consumer>, priority: Priority, held: usize, more: usize) -> bool {
        let (own, total) = (self.held_by(consumer), self.used.saturating_add(more));
        let is_next = || match priority {
            Priority::User => own < SHARE || self.deprived(consumer).next().is_none(),
            _ => self.users.iter().all(|user| user.grant.is_canceled()),
        };
        let is_share =
            consumer.is_some() && own.saturating_add(more) <= SHARE && total <= priority.share_ceiling();
        // One larger request may exceed the ceilings too. Visitors who are in its way have to leave instead.
        let is_first = consumer.is_some()
            && priority == Priority::User
            && own < SHARE
            && held == 0
            && more <= MAX_RESERVATION
            && self.used <= priority.ceiling(0)
            && self.used_by_visitors + more <= Priority::Visitor.ceiling(0);
        let fits = is_share || is_first || total <= priority.ceiling(held.saturating_add(more)) && is_next();
        if fits {
            self.add(consumer, more);
            self.used_by_visitors += priority.for_visitor(more);
        }
        fits
    }

    /// Takes the memory for the waiters that fit, beginning with those who hold least.
    fn admit(&mut self, priority: Priority) -> Vec<Waiter> {
        let mut queue = std::mem::take(self.queue(priority));
        queue.sort_by_key(|waiter| (self.held_by(waiter.consumer), waiter.since));
        let mut admitted = Vec::new();
        for waiter in queue {
            let place = match priority {
                _ if self.take(waiter.consumer, priority, 0, waiter.bytes) => &mut admitted,
                Priority::User => &mut self.users,
                _ => &mut self.visitors,
            };
            place.push(waiter);
        }
        admitted
    }

    /// The queue for a priority, with cancelled waiters removed.
    fn queue(&mut self, priority: Priority) -> &mut Vec<Waiter> {
        let queue = if priority == Priority::User { &mut self.users } else { &mut self.visitors };
        queue.retain(|waiter| !waiter.grant.is_canceled());
        queue
    }
}

impl MemoryBudget {
    pub const fn new() -> MemoryBudget {
        MemoryBudget(Mutex::new(BudgetState {
            used: 0,
            used_by_visitors: 0,
            users: Vec::new(),
            visitors: Vec::new(),
            held: BTreeMap::new(),
        }))
    }

    /// An empty reservation, which can grow.
    pub fn empty(&'static self) -> Reservation {
        self.empty_for(None)
    }

    pub fn empty_for(&'static self, consumer: Option<Consumer>) -> Reservation {
        Reservation { consumer, budget: self, bytes: 0, for_visitor: 0 }
    }

    pub fn try_reserve(&'static self, priority: Priority, bytes: usize) -> Option<Reservation> {
        let mut reservation = self.empty();
        reservation.try_resize(priority, bytes).then_some(reservation)
    }

    /// Waits for `bytes`, capped at [`MAX_RESERVATION`]. Returns `None` if too many visitors are already
    /// waiting.
    pub async fn reserve(
        &'static self,
        consumer: Option<Consumer>,
        priority: Priority,
        bytes: usize,
    ) -> Option<Reservation> {
        let bytes = bytes.min(MAX_RESERVATION);
        let granted = {
            let mut state = self.0.lock();
            if state.take(consumer, priority, 0, bytes) {
                return Some(Reservation {
                    consumer,
                    budget: self,
                    bytes,
                    for_visitor: priority.for_visitor(bytes),
                });
            }
            let queue = state.queue(priority);
            if priority != Priority::User && queue.len() >= MAX_WAITING_VISITORS {
                return None;
            }
            let (grant, granted) = oneshot::channel();
            queue.push(Waiter { consumer, bytes, since: Instant::now(), grant });
            granted
        };
        granted.await.ok()
    }

    /// Whether a user has waited this long for more memory than is left of the visitors' ceiling.
    pub fn do_visitors_delay_a_user(&self, min_wait: Duration) -> bool {
        let mut state = self.0.lock();
        let left = Priority::Visitor.ceiling(0).saturating_sub(state.used_by_visitors);
        state.queue(Priority::User).iter().any(|user| user.bytes > left && user.since.elapsed() >= min_wait)
    }

    fn release(&'static self, consumer: Option<Consumer>, bytes: usize, for_visitor: usize) {
        if bytes == 0 {
            return;
        }
        let mut admitted = Vec::new();
        let mut state = self.0.lock();
        state.used -= bytes;
        if let Some(consumer) = consumer {
            let left = state.held.remove(&consumer).unwrap_or(0) - bytes;
            state.held.extend((left > 0).then_some((consumer, left)));
        }
        state.used_by_visitors -= for_visitor;
        for priority in [Priority::User, Priority::Visitor] {
            admitted.extend(state.admit(priority).into_iter().map(|waiter| (priority, waiter)));
        }
        // Unlock first: an undelivered grant is dropped, which takes the lock again.
        drop(state);
        for (priority, Waiter { consumer, bytes, grant, .. }) in admitted {
            let _ = grant.send(Reservation {
                consumer,
                budget: self,
                bytes,
                for_visitor: priority.for_visitor(bytes),
            });
        }
    }
}

impl Reservation {
    pub fn consumer(&self) -> Option<Consumer> {
        self.consumer
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Shrinks, or grows if that needs no waiting. Returns whether it has this size now.
    pub fn try_resize(&mut self, priority: Priority, bytes: usize) -> bool {
        if bytes <= self.bytes {
            self.budget.release(self.consumer, self.bytes - bytes, self.for_visitor.saturating_sub(bytes));
            self.for_visitor = self.for_visitor.min(bytes);
        } else if self.budget.0.lock().take(self.consumer, priority, self.bytes, bytes - self.bytes) {
            self.for_visitor += priority.for_visitor(bytes - self.bytes);
        } else {
            return false;
        }
        self.bytes = bytes;
        true
    }

    /// Grows to at least this size whatever the ceilings say, for memory that is in use already.
    pub fn cover(&mut self, bytes: usize) {
        if bytes > self.bytes {
            self.budget.0.lock().add(self.consumer, bytes - self.bytes);
            self.bytes = bytes;
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.budget.release(self.consumer, self.bytes, self.for_visitor);
    }
}

/// Ties a reservation to `data`, so that it lasts until the last clone is dropped.
pub fn attach(data: Bytes, reservation: impl Send + 'static) -> Bytes {
    struct Reserved<R>(Bytes, R);

    impl<R> AsRef<[u8]> for Reserved<R> {
        fn as_ref(&self) -> &[u8] {
            &self.0
        }
    }

    Bytes::from_owner(Reserved(data, reservation))
}

#[cfg(test)]
mod tests {
    use super::Priority::{Batching, ReadAhead, User, Visitor};
    use super::*;
    use futures::FutureExt as _;

    fn fill(budget: &'static MemoryBudget, priority: Priority, each: usize) -> Vec<Reservation> {
        std::iter::from_fn(|| budget.try_reserve(priority, each)).collect()
    }

    #[test]
    fn each_priority_leaves_room_for_the_next() {
        static OWN: MemoryBudget = MemoryBudget::new();
        let held = [
            (ReadAhead, MIB),
            (Batching, MIB),
            (Visitor, MIB),
            (User, 2 * MIB),
            (User, MIB),
            (User, MIB / 8),
        ]
        .map(|(priority, each)| fill(&OWN, priority, each));
        assert!(held.iter().all(|some| !some.is_empty()));
        let data = attach(Bytes::from_static(b"data"), held).slice(1..);
        assert!(OWN.try_reserve(User, 1).is_none());
        drop(data);
        assert_eq!(OWN.0.lock().used, 0);
    }

    #[test]
    fn one_consumer_can_fill_the_budget_but_keeps_nobody_waiting() {
        static OWN: MemoryBudget = MemoryBudget::new();
        let at_once =
            |consumer, priority| OWN.reserve(Some(consumer), priority, 2 * MIB).now_or_never().flatten();
        let greedy = Vec::from_iter(std::iter::from_fn(|| at_once(1, User)));
        assert_eq!(greedy.len(), 30);
        let [mut more, large, mut next] = [(1, 2 * MIB), (2, 20 * MIB), (4, 20 * MIB)]
            .map(|(consumer, bytes)| OWN.reserve(Some(consumer), User, bytes).boxed());
        assert!((&mut more).now_or_never().is_none());
        assert!([at_once(2, User), at_once(3, Visitor)].iter().all(Option::is_some));
        let large = large.now_or_never().flatten().unwrap();
        assert!((&mut next).now_or_never().is_none() && at_once(5, User).is_some());
        drop(large);
        assert!(more.now_or_never().is_none() && next.now_or_never().is_some());
        drop(greedy);
        assert!(OWN.0.lock().held.is_empty());
    }

    #[test]
    fn visitors_give_way_only_as_far_as_they_are_the_cause() {
        static OWN: MemoryBudget = MemoryBudget::new();
        let mut visitors = fill(&OWN, Visitor, MIB);
        let mut user = OWN.reserve(None, User, 30 * MIB).boxed();
        assert!((&mut user).now_or_never().is_none());
        assert!(OWN.do_visitors_delay_a_user(Duration::ZERO) && !OWN.do_visitors_delay_a_user(Duration::MAX));
        let mut other_users = OWN.empty();
        other_users.cover(40 * MIB);
        visitors.truncate(21);
        assert!(OWN.do_visitors_delay_a_user(Duration::ZERO));
        visitors[0].try_resize(Visitor, 0);
        assert!(!OWN.do_visitors_delay_a_user(Duration::ZERO));
        drop(visitors);
        assert_eq!(OWN.0.lock().used_by_visitors, 0);
    }

    #[test]
    fn a_user_goes_before_visitors_and_giving_up_leaks_nothing() {
        static OWN: MemoryBudget = MemoryBudget::new();
        let waiting = |priority, bytes| {
            let mut asking = OWN.reserve(None, priority, bytes).boxed();
            assert!((&mut asking).now_or_never().is_none());
            asking
        };
        let mut held = fill(&OWN, Visitor, MIB);
        let visitors: Vec<_> = (0..MAX_WAITING_VISITORS).map(|_| waiting(Visitor, MIB)).collect();
        assert!(matches!(OWN.reserve(None, Visitor, MIB).now_or_never(), Some(None)));
        drop(waiting(User, MAX_RESERVATION));
        let user = waiting(User, usize::MAX);
        held.truncate(20);
        assert!(matches!(user.now_or_never(), Some(Some(_))));
        drop((visitors, held));
        assert_eq!(OWN.0.lock().used, 0);
    }
}
