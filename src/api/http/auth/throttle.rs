//! The login throttle: how fast strangers can try passwords, and how much work they can make us do by it.
//!
//! Checking a hashed password takes half a second of a core, on purpose; comparing a plain one takes nothing, so that a
//! machine could try thousands in a second. Both stand in one line, one check at a time, and a wrong password keeps the
//! throttle closed for as long again as it took, [`PAUSE`] at least.
//!
//! The line is fair by address: each that waits has its turn before another has two. When there is no room for one more
//! address, the newcomer takes the place of the one that has been wrong most often. So a flood of guesses delays whoever
//! knows his password, and never shuts him out. Whoever was right once is known by a keyed digest of what he sent and
//! passes without a check, however long the line is; the digests live in memory only, under a key that is made at start.
//!
//! Requests with the same credentials from one address share a check.
//!
//! It must never: keep a password, remember a wrong one, or end a check because the client hung up (an attacker who
//! hangs up would otherwise have as many checks at once as connections).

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

/// Checks of one address that may stand in line.
pub(super) const PER_ADDRESS: usize = 16;
/// Addresses that may stand in line.
const MAX_ADDRESSES: usize = 32;
/// The throttle stays closed at least so long after a wrong password.
const PAUSE: Duration = Duration::from_millis(250);
/// Addresses of which it is remembered how often they were wrong.
const REMEMBERED: usize = 1_024;

/// What came of asking the throttle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ThrottleVerdict {
    Right,
    Wrong,
    /// The line is full; nothing was checked.
    Busy,
}

/// Who asks: an address, in IPv6 its network, all of which one machine may have; `None` on a Unix socket.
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

/// A password to look at. Dropped without an answer, it was not.
struct PasswordCheck {
    is_right: Box<dyn FnOnce() -> bool + Send>,
    tell: oneshot::Sender<bool>,
}

#[derive(Default)]
struct CheckQueue {
    /// By address, the next one first.
    waiting: VecDeque<(ClientNetwork, VecDeque<PasswordCheck>)>,
    wrong: HashMap<ClientNetwork, u32>,
    /// Somebody works through it.
    served: bool,
}

impl CheckQueue {
    fn wrong(&self, source: &ClientNetwork) -> u32 {
        self.wrong.get(source).copied().unwrap_or(0)
    }

    /// Takes a check, or drops it where there is no room.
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

    fn judged(&mut self, source: ClientNetwork, right: bool) {
        if right {
            self.wrong.remove(&source);
            return;
        }
        while self.wrong.len() >= REMEMBERED {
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
    /// Of whom we know that he was right. One digest per user and password, [`REMEMBERED`] at most.
    known: Mutex<BTreeMap<String, [u8; 32]>>,
    key: hmac::Key,
    line: Arc<Mutex<CheckQueue>>,
}

impl LoginThrottle {
    /// A throttle that knows nobody yet.
    pub(super) fn new() -> pinfold_base::Result<LoginThrottle> {
        let key: [u8; 32] = random::bytes()?;
        let key = hmac::Key::new(hmac::HMAC_SHA256, &key);
        Ok(LoginThrottle { pending: Mutex::default(), known: Mutex::default(), key, line: Arc::default() })
    }

    /// Whether `given` is the password of `user`, which `is_right` knows. Without `user` the answer is never "right": the
    /// check is only made so that an unknown user takes as long as a known one. For the same reason, checks are shared by
    /// the `name` that was typed.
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
        let told = self.join_or_queue(key, source, Box::new(move || is_right(&password)));
        match (told.await, user) {
            (Ok(true), Some(user)) => {
                let mut known = self.known.lock();
                if known.len() >= REMEMBERED {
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
        if let Some(told) = pending.get(&key).and_then(WeakShared::upgrade) {
            return told;
        }
        let (tell, told) = oneshot::channel();
        let told = told.shared();
        pending.extend(told.downgrade().map(|check| (key, check)));
        let mut line = self.line.lock();
        line.add(source, PasswordCheck { is_right, tell });
        if !std::mem::replace(&mut line.served, true) {
            // Detached, so that each check runs to its end whether or not its client still waits.
            runtime::spawn(serve(self.line.clone())).detach();
        }
        told
    }

    /// Whether this was right before.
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

/// Works through the line to its end.
async fn serve(line: Arc<Mutex<CheckQueue>>) {
    loop {
        let next = {
            let mut line = line.lock();
            let next = line.next();
            line.served = next.is_some();
            next
        };
        let Some((source, PasswordCheck { is_right, tell })) = next else { return };
        let began = Instant::now();
        let right = runtime::unblock(is_right).await;
        let took = began.elapsed();
        line.lock().judged(source, right);
        let _ = tell.send(right);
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

    /// Puts checks into the line whose clients have hung up.
    fn crowd(throttle: &LoginThrottle, source: ClientNetwork, count: usize) {
        for _ in 0..count {
            let check = PasswordCheck { is_right: Box::new(|| false), tell: oneshot::channel().0 };
            throttle.line.lock().add(source, check);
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
            // Who served the line may still be on the way home.
            while throttle.line.lock().served {
                runtime::sleep(std::time::Duration::from_millis(1)).await;
            }
            // Nobody serves the line from here on, and ann does not stand in it.
            throttle.line.lock().served = true;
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
        let mut line = throttle.line.lock();
        assert_eq!(line.waiting[0].1.len(), PER_ADDRESS, "those beyond are sent away");
        let turns: Vec<ClientNetwork> =
            (0..4).filter_map(|_| line.next()).map(|(source, _)| source).collect();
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
                throttle.line.lock().judged(at(n), false);
                crowd(&throttle, at(n), 1);
            }
            throttle.line.lock().judged(at(7), false);
            throttle.line.lock().served = true;
            let (tell, _told) = oneshot::channel();
            throttle.line.lock().add(at(200), PasswordCheck { is_right: Box::new(|| true), tell });
            let line = throttle.line.lock();
            let waits = |source| line.waiting.iter().any(|(known, _)| *known == source);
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
        throttle.line.lock().served = true;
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
        assert_eq!(throttle.line.lock().waiting[0].1.len(), logins.len());
        runtime::block_on(serve(throttle.line.clone()));
        let verdicts: Vec<_> = asked.into_iter().map(runtime::block_on).collect();
        assert_eq!(
            verdicts,
            [ThrottleVerdict::Right, ThrottleVerdict::Wrong, ThrottleVerdict::Wrong, ThrottleVerdict::Wrong]
                .repeat(24)
        );
    }
}
