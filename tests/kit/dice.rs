//! Reproducible randomness. Every random choice in a test derives from one printed seed, which is the same in
//! each run unless it is overridden.

/// A random sequence (SplitMix64).
#[derive(Clone, Debug)]
pub struct Dice {
    state: u64,
}

impl Dice {
    /// Seeds from `$PINFOLD_SEED` (default 1), and prints the seed and how to reuse it.
    pub fn new(test: &str) -> Dice {
        let seed =
            std::env::var("PINFOLD_SEED").map_or(1, |text| text.parse().expect("PINFOLD_SEED is a number"));
        eprintln!("{test}: seed {seed} (again with PINFOLD_SEED={seed})");
        Dice::of(seed)
    }

    /// Seeds from the given number.
    pub fn of(seed: u64) -> Dice {
        Dice { state: seed }
    }

    /// Derives a separate sequence from this one.
    pub fn fork(&mut self) -> Dice {
        Dice { state: self.number() }
    }

    /// The next number.
    pub fn number(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.state;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// A number below `n`, which must not be 0.
    pub fn below(&mut self, n: usize) -> usize {
        (self.number() % n as u64) as usize
    }

    /// True with a probability of 1 in `n`.
    pub fn one_in(&mut self, n: usize) -> bool {
        self.below(n) == 0
    }

    /// A duration of `from` to `to` milliseconds, inclusive.
    pub fn millis(&mut self, from: u64, to: u64) -> std::time::Duration {
        std::time::Duration::from_millis(from + self.number() % (to - from + 1))
    }

    /// A random element of the slice.
    pub fn pick<'a, T>(&mut self, from: &'a [T]) -> &'a T {
        &from[self.below(from.len())]
    }

    /// Shuffles the slice in place.
    pub fn shuffle<T>(&mut self, list: &mut [T]) {
        for i in (1..list.len()).rev() {
            list.swap(i, self.below(i + 1));
        }
    }
}
