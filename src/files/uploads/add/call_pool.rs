//! Keeps calls to holders open for the next upload. For a small file, opening and closing a stream costs more
//! than sending its block.

use futures::channel::oneshot;
use libp2p::PeerId;
use parking_lot::Mutex;
use pinfold_base::runtime;
use std::time::Instant;

/// Idle calls count against the number that a holder serves for one peer.
const MAX_IDLE_PER_PEER: usize = 32;

/// One channel per task that owns an idle call. A taker sends it the channel on which to hand the call over.
pub(crate) struct CallPool<C>(Mutex<Vec<(PeerId, oneshot::Sender<oneshot::Sender<C>>)>>);

impl<C> Default for CallPool<C> {
    fn default() -> Self {
        CallPool(Mutex::default())
    }
}

impl<C> CallPool<C> {
    /// Offers a call until the deadline, and returns it if no upload has taken it.
    pub(super) async fn offer(&self, peer: PeerId, call: C, deadline: Instant) -> Option<C> {
        let (request, requested) = oneshot::channel();
        let remaining = deadline.saturating_duration_since(Instant::now());
        {
            let mut idle = self.0.lock();
            idle.retain(|(_, request)| !request.is_canceled());
            if remaining.is_zero() || idle.iter().filter(|(to, _)| *to == peer).count() >= MAX_IDLE_PER_PEER {
                return Some(call);
            }
            idle.push((peer, request));
        }
        match runtime::timeout(remaining, "the next upload", async { Ok(requested.await) }).await {
            Ok(Ok(taker)) => taker.send(call).err(),
            _ => Some(call),
        }
    }

    pub(super) async fn take(&self, peer: PeerId) -> Option<C> {
        let (taker, taken) = oneshot::channel();
        {
            let mut idle = self.0.lock();
            let newest = idle.iter().rposition(|(to, request)| *to == peer && !request.is_canceled())?;
            idle.remove(newest).1.send(taker).ok()?;
        }
        taken.await.ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::future::{join, FutureExt as _};
    use std::time::Duration;

    const HOUR: Duration = Duration::from_secs(3_600);

    #[test]
    fn a_call_is_taken_once_and_only_for_its_peer() {
        let (pool, peer) = (CallPool::default(), PeerId::random());
        let takers =
            async { [pool.take(PeerId::random()).await, pool.take(peer).await, pool.take(peer).await] };
        let outcome = runtime::block_on(join(pool.offer(peer, 7, Instant::now() + HOUR), takers));
        assert_eq!(outcome, (None, [None, Some(7), None]));
    }

    #[test]
    fn expired_and_surplus_calls_are_returned_to_be_closed() {
        let (pool, peer) = (CallPool::default(), PeerId::random());
        assert_eq!(
            runtime::block_on(pool.offer(peer, 7, Instant::now() + Duration::from_millis(5))),
            Some(7)
        );
        assert_eq!(runtime::block_on(pool.take(peer)), None);

        let offer = |call| pool.offer(peer, call, Instant::now() + HOUR).boxed();
        let mut offers = Vec::from_iter((0..=MAX_IDLE_PER_PEER).map(offer));
        let returned = Vec::from_iter(offers.iter_mut().filter_map(|offer| offer.now_or_never()));
        assert_eq!(returned, [Some(MAX_IDLE_PER_PEER)]);
    }
}
