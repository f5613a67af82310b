//! The login throttle limits how fast passwords can be guessed, and how much CPU time guessing can use.
//!
//! Checking a hashed password deliberately takes half a second of a core; comparing a plain one is so cheap
//! that a client could try thousands per second. Both kinds share one queue and are checked one at a time. A
//! wrong password pauses the queue for as long as its check took, and at least [`PAUSE`].
//!
//! Addresses are served round-robin. When the queue is full, a new address evicts the one with the most
//! failures, if it has fewer itself. So a flood of guesses delays legitimate users but does not lock them
//! out. Credentials that were correct once are cached as a keyed digest and bypass the queue. The digests
//! exist only in memory, under a key generated at startup.
//!
//! Requests with the same credentials from one address share a check.
//!
//! It must never: keep a password, remember a wrong one, or end a check because the client hung up (an
//! attacker who hangs up would otherwise have as many checks at once as connections).

use futures::channel::oneshot;
use futures::future::{FutureExt as _, Shared, WeakShared};
use parking_lot::Mutex;
use pinfold_base::random;
use pinfold_base::runtime;
use ring::hmac;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Maximum number of queued checks per address.
pub(super) const PER_ADDRESS: usize = 16;
/// Maximum number of addresses in the queue.
const MAX_ADDRESSES: usize = 32;
/// Minimum pause after a wrong password.
const PAUSE: Duration = Duration::from_millis(250);
/// Maximum number of per-address failure counts, and of cached logins.
const MAX_REMEMBERED: usize = 1_024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ThrottleVerdict {
    Right,
    Wrong,
    /// The queue is full; nothing was checked.
    Busy,
}

/// A client's IPv4 address or IPv6 /64, since one machine may own a whole /64; `None` on a Unix socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct ClientNetwork(Option<IpAddr>);

impl ClientNetwork {
    pub(super) fn of(address: Option<IpAddr>) -> ClientNetwork {
        ClientNetwork(address.map(|ip| match ip.to_canonical() {
            IpAddr::V6(ip) => IpAddr::V6(Ipv6Addr::from(u128::from(ip) >> 64 << 64)),
            ip => ip,
        }))
    }
}

/// A queued password check. If it is dropped unanswered, the requester gets `Busy`.
struct PasswordCheck {
    is_right: Box<dyn FnOnce() -> bool + Send>,
    reply: oneshot::Sender<bool>,
}

#[derive(Default)]
struct CheckQueue {
    /// Checks grouped by address; the front address is served next.
    waiting: VecDeque<(ClientNetwork, VecDeque<PasswordCheck>)>,
    wrong: HashMap<ClientNetwork, u32>,
    /// Whether a task is draining the queue.
    is_draining: bool,
}

impl CheckQueue {
    fn wrong(&self, source: &ClientNetwork) -> u32 {
        self.wrong.get(source).copied().unwrap_or(0)
    }

    /// Queues a check, or drops it if the queue is full.
    fn add(&mut self, source: ClientNetwork, check: PasswordCheck) {
        if let Some((_, checks)) = self.waiting.iter_mut().find(|(known, _)| *known == source) {
            if checks.len() < PER_ADDRESS {
                checks.push_back(check);
            }
            return;
        }
        if self.waiting.len() >= MAX_ADDRESSES {
            let worst = (0..self.waiting.len()).max_by_key(|at| self.wrong(&self.waiting[*at].0));
            let Some(worst) = worst.filter(|at| self.wrong(&self.waiting[*at].0) > self.wrong(&source))
            else {
                return;
            };
            self.waiting.remove(worst);
        }
        self.waiting.push_back((source, VecDeque::from([check])));
    }

    fn next(&mut self) -> Option<(ClientNetwork, PasswordCheck)> {
        let (source, mut checks) = self.waiting.pop_front()?;
        let check = checks.pop_front()?;
        if !checks.is_empty() {
            self.waiting.push_back((source, checks));
        }
        Some((source, check))
    }

    fn record_result(&mut self, source: ClientNetwork, right: bool) {
        if right {
            self.wrong.remove(&source);
            return;
        }
        while self.wrong.len() >= MAX_REMEMBERED {
            self.wrong.retain(|_, times| {
                *times /= 2;
                *times > 0
            });
        }
        *self.wrong.entry(source).or_default() += 1;
    }
}

type Outcome = oneshot::Receiver<bool>;

pub(super) struct LoginThrottle {
    /// The checks that somebody waits for, by a digest of address and credentials.
    pending: Mutex<HashMap<[u8; 32], WeakShared<Outcome>>>,
    /// Digests of credentials that were correct: one per user and password, [`MAX_REMEMBERED`] at most.
    known: Mutex<BTreeMap<String, [u8; 32]>>,
    key: hmac::Key,
    queue: Arc<Mutex<CheckQueue>>,
}

impl LoginThrottle {
    pub(super) fn new() -> pinfold_base::Result<LoginThrottle> {
        let key: [u8; 32] = random::bytes()?;
        let key = hmac::Key::new(hmac::HMAC_SHA256, &key);
        Ok(LoginThrottle { pending: Mutex::default(), known: Mutex::default(), key, queue: Arc::default() })
    }

    /// Checks with `is_right` whether `given` is the password of `user`. Without `user` the verdict is never
    /// `Right`: the check runs only so that an unknown user takes as long as a known one. For the same
    /// reason, shared checks are keyed by the `name` that was typed.
    pub(super) async fn ask(
        &self,
        source: ClientNetwork,
        name: &str,
        user: Option<&str>,
        given: &str,
        is_right: impl FnOnce(&str) -> bool + Send + 'static,
    ) -> ThrottleVerdict {
        let digest = self.digest(user.unwrap_or(""), given);
        if user.is_some_and(|user| self.knows(user, &digest)) {
            return ThrottleVerdict::Right;
        }
        let password = given.to_owned();
        let key = self.digest(&format!("{source:?} {name:?} {user:?}"), given);
        let outcome = self.join_or_queue(key, source, Box::new(move || is_right(&password)));
        match (outcome.await, user) {
            (Ok(true), Some(user)) => {
                let mut known = self.known.lock();
                if known.len() >= MAX_REMEMBERED {
                    known.clear();
                }
                known.insert(user.to_owned(), digest);
                ThrottleVerdict::Right
            }
            (Ok(_), _) => ThrottleVerdict::Wrong,
            (Err(_), _) => ThrottleVerdict::Busy,
        }
    }

    fn join_or_queue(
        &self,
        key: [u8; 32],
        source: ClientNetwork,
        is_right: Box<dyn FnOnce() -> bool + Send>,
    ) -> Shared<Outcome> {
        let mut pending = self.pending.lock();
        pending.retain(|_, check| check.upgrade().is_some());
        if let Some(outcome) = pending.get(&key).and_then(WeakShared::upgrade) {
            return outcome;
        }
        let (reply, outcome) = oneshot::channel();
        let outcome = outcome.shared();
        pending.extend(outcome.downgrade().map(|check| (key, check)));
        let mut queue = self.queue.lock();
        queue.add(source, PasswordCheck { is_right, reply });
        if !std::mem::replace(&mut queue.is_draining, true) {
            // Detached, so that each check runs to its end whether or not its client still waits.
            runtime::spawn(serve(self.queue.clone())).detach();
        }
        outcome
    }

    /// Whether these credentials are cached as correct.
    pub(super) fn remembers(&self, user: &str, given: &str) -> bool {
        self.knows(user, &self.digest(user, given))
    }

    fn digest(&self, user: &str, given: &str) -> [u8; 32] {
        let mut context = hmac::Context::with_key(&self.key);
        context.update(&(user.len() as u64).to_be_bytes());
        context.update(user.as_bytes());
        context.update(given.as_bytes());
        let mut digest = [0; 32];
        digest.copy_from_slice(context.sign().as_ref());
        digest
    }

    fn knows(&self, user: &str, digest: &[u8; 32]) -> bool {
        let known = self.known.lock();
        known.get(user).is_some_and(|known| super::same_bytes(known, digest))
    }
}

/// Drains the queue.
async fn serve(queue: Arc<Mutex<CheckQueue>>) {
    loop {
        let next = {
            let mut queue = queue.lock();
            let next = queue.next();
            queue.is_draining = next.is_some();
            next
        };
        let Some((source, PasswordCheck { is_right, reply })) = next else { return };
        let began = Instant::now();
        let right = runtime::unblock(is_right).await;
        let took = began.elapsed();
        queue.lock().record_result(source, right);
        let _ = reply.send(right);
        if !right {
            runtime::sleep(took.max(PAUSE)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HERE: ClientNetwork = ClientNetwork(None);

    fn at(n: u8) -> ClientNetwork {
        ClientNetwork::of(Some([10, 0, 0, n].into()))
    }

    fn is_secret(given: &str) -> bool {
        given == "secret"
    }

    /// Queues checks whose clients have hung up.
    fn crowd(throttle: &LoginThrottle, source: ClientNetwork, count: usize) {
        for _ in 0..count {
            let check = PasswordCheck { is_right: Box::new(|| false), reply: oneshot::channel().0 };
            throttle.queue.lock().add(source, check);
        }
    }

    #[test]
    fn who_was_right_once_passes_without_a_check() {
        runtime::block_on(async {
            let throttle = LoginThrottle::new().expect("a throttle");
            assert_eq!(throttle.ask(HERE, "", Some("ann"), "wrong", is_secret).await, ThrottleVerdict::Wrong);
            assert_eq!(
                throttle.ask(HERE, "", Some("ann"), "secret", is_secret).await,
                ThrottleVerdict::Right
            );
            // The task that drained the queue may not have exited yet.
            while throttle.queue.lock().is_draining {
                runtime::sleep(std::time::Duration::from_millis(1)).await;
            }
            // From here on nothing drains the queue, so ann can pass only by bypassing it.
            throttle.queue.lock().is_draining = true;
            crowd(&throttle, HERE, PER_ADDRESS);
            assert_eq!(
                throttle.ask(HERE, "", Some("ann"), "secret", is_secret).await,
                ThrottleVerdict::Right
            );
            assert_eq!(throttle.ask(HERE, "", Some("ann"), "wrong", is_secret).await, ThrottleVerdict::Busy);
            assert_eq!(throttle.ask(HERE, "", Some("bob"), "secret", is_secret).await, ThrottleVerdict::Busy);
        });
    }

    #[test]
    fn an_unknown_user_is_never_right_and_never_remembered() {
        runtime::block_on(async {
            let throttle = LoginThrottle::new().expect("a throttle");
            assert_eq!(throttle.ask(HERE, "", None, "secret", is_secret).await, ThrottleVerdict::Wrong);
            assert!(throttle.known.lock().is_empty());
        });
    }

    #[test]
    fn a_flood_from_one_address_delays_the_others_by_one_turn() {
        let throttle = LoginThrottle::new().expect("a throttle");
        crowd(&throttle, at(1), 3 * PER_ADDRESS);
        crowd(&throttle, at(2), 1);
        let mut queue = throttle.queue.lock();
        assert_eq!(queue.waiting[0].1.len(), PER_ADDRESS, "those beyond are sent away");
        let turns: Vec<ClientNetwork> =
            (0..4).filter_map(|_| queue.next()).map(|(source, _)| source).collect();
        assert_eq!(turns, [at(1), at(2), at(1), at(1)]);
    }

    #[test]
    fn who_guesses_makes_room_for_who_does_not() {
        runtime::block_on(async {
            let throttle = LoginThrottle::new().expect("a throttle");
            for n in 0..MAX_ADDRESSES as u8 {
                crowd(&throttle, at(n), 1);
            }
            assert_eq!(
                throttle.ask(at(200), "", Some("ann"), "secret", is_secret).await,
                ThrottleVerdict::Busy,
                "all are alike"
            );
            let throttle = LoginThrottle::new().expect("a throttle");
            for n in 0..MAX_ADDRESSES as u8 {
                throttle.queue.lock().record_result(at(n), false);
                crowd(&throttle, at(n), 1);
            }
            throttle.queue.lock().record_result(at(7), false);
            throttle.queue.lock().is_draining = true;
            let (reply, _outcome) = oneshot::channel();
            throttle.queue.lock().add(at(200), PasswordCheck { is_right: Box::new(|| true), reply });
            let queue = throttle.queue.lock();
            let waits = |source| queue.waiting.iter().any(|(known, _)| *known == source);
            assert!(waits(at(200)) && !waits(at(7)) && waits(at(8)));
        });
    }

    #[test]
    fn one_machine_has_one_place_however_many_addresses_it_has() {
        let of = |text: &str| ClientNetwork::of(Some(text.parse().expect(text)));
        assert_eq!(of("2001:db8::1"), of("2001:db8::2:3"));
        assert_ne!(of("2001:db8::1"), of("2001:db8:0:1::1"));
        assert_eq!(of("::ffff:10.0.0.1"), of("10.0.0.1"));
    }

    #[test]
    fn requests_with_the_same_credentials_share_one_check() {
        let throttle = LoginThrottle::new().expect("a throttle");
        throttle.queue.lock().is_draining = true;
        let logins = [
            ("ann", Some("ann"), "secret"),
            ("ann", Some("ann"), "wrong"),
            ("x", None, "secret"),
            ("y", None, "secret"),
        ];
        let asked = logins
            .repeat(24)
            .into_iter()
            .map(|(name, user, given)| throttle.ask(HERE, name, user, given, is_secret));
        let mut asked: Vec<_> = asked.map(Box::pin).collect();
        assert!(asked.iter_mut().all(|request| request.now_or_never().is_none()), "none is refused");
        assert_eq!(throttle.queue.lock().waiting[0].1.len(), logins.len());
        runtime::block_on(serve(throttle.queue.clone()));
        let verdicts: Vec<_> = asked.into_iter().map(runtime::block_on).collect();
        assert_eq!(
            verdicts,
            [ThrottleVerdict::Right, ThrottleVerdict::Wrong, ThrottleVerdict::Wrong, ThrottleVerdict::Wrong]
                .repeat(24)
        );
    }
}
