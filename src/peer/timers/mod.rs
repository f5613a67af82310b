//! Makes an expiry that was given as a duration last that long, even if the clock is changed. See decision
//! 50.
//!
//! The peer that turns a duration into a date starts a timer, and the date deletes nothing while that timer
//! runs. The leader corrects dates and removes timers in `review`.

mod review;

pub use review::TimerReview;

use crate::local::LocalPeer;
use crate::pins::options::PinOptions;
use cid::Cid;
use pinfold_base::error::Result;
use pinfold_base::runtime::boxed;
use pinfold_state::timers::{Timer, TimerChange, TimerTarget};
use pinfold_state::{version, Command};
use std::time::{Duration, Instant};

pub struct Timers<'a>(pub &'a LocalPeer);

impl Timers<'_> {
    /// Must run before the expiry dates are stored. A cluster with older boards has no timers, only the
    /// dates.
    #[boxed]
    pub async fn start(&self, expiries: Vec<(TimerTarget, i64)>, left: Duration) -> Result<()> {
        if self.0.cluster_version() < version::TIMERS {
            return Ok(());
        }
        let uptime = self.0.uptime()?;
        for batch in expiries.chunks(Command::MAX_BATCH) {
            let timers =
                batch.iter().map(|&(target, date)| Timer { target, date, left, since: vec![uptime] });
            self.propose(TimerChange::Start(timers.collect())).await?;
        }
        Ok(())
    }

    /// Starts timers for pins if their options have a duration.
    #[boxed]
    pub async fn start_for_pins(&self, cids: &[Cid], options: &PinOptions) -> Result<()> {
        let Some((date, deadline)) = options.expire_at.zip(options.deadline) else { return Ok(()) };
        let expiries = cids.iter().map(|cid| ((*cid).into(), date.secs)).collect();
        self.start(expiries, deadline.saturating_duration_since(Instant::now())).await
    }

    /// Copies the timer of `source` to the pin `cid`, which takes over its expiry.
    #[boxed]
    pub(crate) async fn copy(&self, source: Cid, cid: Cid, date: i64) -> Result<()> {
        let Some(timer) = Timer::find(&self.0.tree(), source.into(), date)? else { return Ok(()) };
        self.propose(TimerChange::Start(vec![Timer { target: cid.into(), ..timer }])).await
    }

    pub fn is_running(&self, target: TimerTarget, date: i64) -> Result<bool> {
        Ok(Timer::find(&self.0.tree(), target, date)?.is_some())
    }

    async fn propose(&self, change: TimerChange) -> Result<()> {
        Box::pin(self.0.consensus.propose(Command::Timer(change))).await.map(drop)
    }
}
