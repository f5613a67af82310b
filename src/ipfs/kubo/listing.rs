//! Caches the daemon's pin list during bulk pinning, to save a query for each new pin.
//!
//! Pinning a CID again makes Kubo recreate the pin and lose its name, so each pin is preceded by a check that
//! it does not exist. In a long run of new pins, those checks are half of all calls, so a recent listing
//! answers them instead. CIDs that the listing may contain are still checked individually.
//!
//! The listing can miss a pin made within the last [`LISTING_TTL`]. If the cluster pins that CID during such
//! a run, the pin is recreated.

use super::Kubo;
use cid::Cid;
use futures::StreamExt as _;
use parking_lot::Mutex;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime;
use pinfold_base::types::PinMode;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::time::{Duration, Instant};

/// How long a listing is valid, measured from when it is requested.
const LISTING_TTL: Duration = Duration::from_secs(5);
/// Consecutive new pins, less than [`MAX_GAP`] apart, before a listing is considered.
const MIN_RUN: usize = 64;
const MAX_GAP: Duration = Duration::from_secs(1);
/// One individual check costs about as much as this many lines of a listing.
const LINES_PER_QUESTION: usize = 20;
/// The most pins that are remembered, at four bytes each.
const MAX_PINS: usize = 250_000;

#[derive(Default)]
pub(super) struct PinListing(Mutex<ListingState>);

#[derive(Default)]
struct ListingState {
    /// New pins in a row, and when the latest came.
    run: Option<(usize, Instant)>,
    /// How many lines the next listing is expected to have.
    expected: usize,
    /// Whether a listing is being read or used.
    under_way: bool,
    /// Sorted fingerprints of the recursive pins, and when they expire.
    pins: Option<(Vec<u32>, Instant)>,
}

fn fingerprint(cid: &Cid) -> u32 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(cid.hash()) as u32
}

impl PinListing {
    fn lacks(&self, cid: &Cid) -> bool {
        let lacks = |(pins, until): &(Vec<u32>, Instant)| {
            Instant::now() < *until && pins.binary_search(&fingerprint(cid)).is_err()
        };
        self.0.lock().pins.as_ref().is_some_and(lacks)
    }

    /// Records the result of an individual check. Returns whether to fetch a listing now.
    fn answered(&self, pinned: bool) -> bool {
        let mut state = self.0.lock();
        let before = state.run.take().filter(|(_, latest)| latest.elapsed() < MAX_GAP);
        if pinned || state.under_way {
            return false;
        }
        let run = before.map_or(0, |(run, _)| run) + 1;
        state.under_way = run >= MIN_RUN.max(state.expected / LINES_PER_QUESTION);
        state.run = (!state.under_way).then(|| (run, Instant::now()));
        state.under_way
    }
}

impl Kubo {
    /// Whether the daemon has this pin already.
    pub(super) async fn has_pin(&self, cid: &Cid, mode: PinMode) -> Result<bool> {
        if mode == PinMode::Direct {
            return self.is_pinned(cid, mode).await;
        }
        if self.listing.lacks(cid) {
            return Ok(false);
        }
        let pinned = self.is_pinned(cid, mode).await?;
        if self.listing.answered(pinned) {
            runtime::spawn(self.clone().keep_listing()).detach();
        }
        Ok(pinned)
    }

    /// Fetches a listing, and frees it when it expires.
    async fn keep_listing(self) {
        let (until, mut pins) = (Instant::now() + LISTING_TTL, Vec::new());
        match runtime::timeout(LISTING_TTL, "the list of pins", self.read_fingerprints(&mut pins)).await {
            Ok(()) => {
                pins.sort_unstable();
                let mut state = self.listing.0.lock();
                (state.expected, state.pins) = (pins.len(), Some((pins, until)));
            }
            Err(error) => {
                log::debug!(target: "ipfshttp", "asking about each pin separately: {error}");
                // Each failure makes the next attempt rarer.
                let mut state = self.listing.0.lock();
                state.expected =
                    state.expected.max(pins.len()).max(MIN_RUN * LINES_PER_QUESTION).saturating_mul(4);
            }
        }
        runtime::Timer::exactly(until).await;
        let mut state = self.listing.0.lock();
        (state.under_way, state.pins) = (false, None);
    }

    async fn read_fingerprints(&self, pins: &mut Vec<u32>) -> Result<()> {
        let mut listed = self.pins_of(PinMode::Recursive).await?;
        while let Some(pin) = listed.next().await {
            if pins.len() == MAX_PINS {
                return Err(Error::too_large(format!("the IPFS daemon has more than {MAX_PINS} pins")));
            }
            pins.push(fingerprint(&pin?.0));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::fake::{FakeDaemon, ScriptedReply};
    use super::*;
    use crate::unixfs::hash;
    use pinfold_base::runtime::block_on;
    use pinfold_config::IpfsHttpConfig;

    const LISTING: &str = "pin/ls?type=recursive";
    const QUESTION: &str = "pin/ls?arg=";

    fn cid(n: usize) -> Cid {
        hash::cid_of(1, hash::RAW, &n.to_be_bytes())
    }

    fn kubo(fake: &FakeDaemon) -> Kubo {
        Kubo::new(&IpfsHttpConfig { node_multiaddress: vec![fake.address()], ..IpfsHttpConfig::default() })
            .unwrap()
    }

    /// Asks about new CIDs until `done`.
    fn ask_until(kubo: &Kubo, mut done: impl FnMut() -> bool) {
        let deadline = Instant::now() + Duration::from_secs(60);
        for n in (1..).take_while(|_| !done()) {
            assert!(!block_on(kubo.has_pin(&cid(n), PinMode::Recursive)).unwrap());
            testkit::assert_in_time!(Instant::now() < deadline, "no listing after {n} pins");
        }
    }

    #[test]
    fn in_a_run_of_new_pins_only_those_of_the_listing_are_asked_about() {
        let line = ScriptedReply::Json(format!("{{\"Cid\":\"{}\",\"Type\":\"recursive\"}}\n", cid(0)));
        let fake = FakeDaemon::start(&[(LISTING, line.clone()), (&format!("{QUESTION}{}", cid(0)), line)]);
        let kubo = kubo(&fake);
        ask_until(&kubo, || kubo.listing.0.lock().pins.is_some());
        let asked = fake.count(QUESTION);
        assert!(asked >= MIN_RUN && fake.count(LISTING) == 1);
        let has = |n: usize, mode: PinMode| block_on(kubo.has_pin(&cid(n), mode)).unwrap();
        assert_eq!((has(usize::MAX, PinMode::Recursive), fake.count(QUESTION)), (false, asked));
        assert_eq!((has(0, PinMode::Recursive), fake.count(QUESTION)), (true, asked + 1));
        assert_eq!((has(1, PinMode::Direct), fake.count(QUESTION)), (false, asked + 2));
    }

    #[test]
    fn a_listing_that_breaks_off_is_not_believed() {
        let line = format!("{{\"Cid\":\"{}\",\"Type\":\"recursive\"}}\n", cid(0));
        let fake =
            FakeDaemon::start(&[(LISTING, ScriptedReply::Lines { lines: vec![(0, line)], end: false })]);
        let kubo = kubo(&fake);
        ask_until(&kubo, || kubo.listing.0.lock().expected > 0);
        assert!(!kubo.listing.lacks(&cid(1)));
    }

    #[test]
    fn a_pin_that_exists_ends_the_run_and_a_large_daemon_needs_a_longer_one() {
        let listing = PinListing::default();
        let run = |new: usize| (0..new).map(|_| listing.answered(false)).filter(|due| *due).count();
        assert_eq!(run(MIN_RUN - 1), 0);
        assert!(!listing.answered(true));
        assert_eq!((run(MIN_RUN - 1), run(1), run(10 * MIN_RUN)), (0, 1, 0));
        *listing.0.lock() = ListingState { expected: 100_000, ..ListingState::default() };
        assert_eq!((run(4_999), run(1)), (0, 1));
    }
}
