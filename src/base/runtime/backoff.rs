//! The pause between two attempts at something that keeps failing.

use std::time::Duration;

/// Exponential backoff: the pause doubles from `first` up to `longest`.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    first: Duration,
    longest: Duration,
    pause: Duration,
}

impl Backoff {
    pub const fn new(first: Duration, longest: Duration) -> Backoff {
        Backoff { first, longest, pause: first }
    }

    /// How long to wait now.
    pub const fn pause(&self) -> Duration {
        self.pause
    }

    /// Doubles the pause after a failure.
    pub fn failed(&mut self) {
        self.pause = (self.pause * 2).min(self.longest);
    }

    /// Returns to the first pause after a success.
    pub fn reset(&mut self) {
        self.pause = self.first;
    }

    /// [`Backoff::reset`] or [`Backoff::failed`].
    pub fn note(&mut self, succeeded: bool) {
        match succeeded {
            true => self.reset(),
            false => self.failed(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_doubles_up_to_the_longest_and_begins_anew() {
        let mut backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(7));
        let pauses: Vec<u64> = [false, false, false, true, false]
            .map(|succeeded| {
                backoff.note(succeeded);
                backoff.pause().as_secs()
            })
            .into();
        assert_eq!(pauses, [4, 7, 7, 2, 4]);
    }
}
