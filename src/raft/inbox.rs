//! The Raft loop's input queue.

use super::driver::Input;
use parking_lot::Mutex;
use std::future::poll_fn;
use std::task::{Poll, Waker};

/// Maximum queued items. Beyond that, proposals are refused and frames are dropped.
pub const CAPACITY: usize = 4_096;

pub(super) enum InboxItem {
    Input(Input),
    /// A peer has connected.
    Connected,
    /// Flush and end; the channel is closed when done.
    Stop(async_channel::Sender<()>),
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum InboxError {
    Full,
    Closed,
}

#[derive(Default)]
pub(super) struct Inbox(Mutex<InboxState>);

#[derive(Default)]
struct InboxState {
    waiting: Vec<InboxItem>,
    closed: bool,
    raft_loop: Option<Waker>,
}

impl Inbox {
    pub(super) fn offer(&self, input: Input) -> Result<(), InboxError> {
        self.put(InboxItem::Input(input), CAPACITY)
    }

    /// Ignores the capacity. For the few items that would not be sent again, such as the result of a flush.
    pub(super) fn deliver(&self, item: InboxItem) {
        // A loop that has stopped needs nothing.
        let _ = self.put(item, usize::MAX);
    }

    /// Queues an optional item, which is dropped if the inbox is full.
    pub(super) fn hint(&self, item: InboxItem) {
        let _ = self.put(item, CAPACITY);
    }

    fn put(&self, item: InboxItem, capacity: usize) -> Result<(), InboxError> {
        let mut state = self.0.lock();
        if state.closed {
            return Err(InboxError::Closed);
        }
        if state.waiting.len() >= capacity {
            return Err(InboxError::Full);
        }
        state.waiting.push(item);
        let raft_loop = state.raft_loop.take();
        drop(state);
        raft_loop.into_iter().for_each(Waker::wake);
        Ok(())
    }

    /// Waits until there is an item or the inbox is closed.
    pub(super) async fn filled(&self) {
        poll_fn(|cx| {
            let mut state = self.0.lock();
            if state.closed || !state.waiting.is_empty() {
                return Poll::Ready(());
            }
            state.raft_loop = Some(cx.waker().clone());
            Poll::Pending
        })
        .await;
    }

    /// Takes all queued items; `None` once the inbox is closed.
    pub(super) fn take(&self) -> Option<Vec<InboxItem>> {
        let mut state = self.0.lock();
        (!state.closed).then(|| std::mem::take(&mut state.waiting))
    }

    /// Drops the queued items, which closes their reply channels.
    pub(super) fn close(&self) {
        let state =
            std::mem::replace(&mut *self.0.lock(), InboxState { closed: true, ..InboxState::default() });
        state.raft_loop.into_iter().for_each(Waker::wake);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinfold_base::runtime::{block_on, spawn};
    use std::sync::Arc;

    #[test]
    fn a_result_gets_into_an_inbox_that_is_full() {
        let inbox = Inbox::default();
        while inbox.offer(Input::Unreachable(1)).is_ok() {}
        assert_eq!(inbox.offer(Input::Unreachable(1)), Err(InboxError::Full));
        inbox.deliver(InboxItem::Input(Input::SnapshotStarted(7)));
        let all = inbox.take().expect("open");
        assert_eq!(all.len(), CAPACITY + 1);
        assert!(matches!(all.last(), Some(InboxItem::Input(Input::SnapshotStarted(7)))));
    }

    #[test]
    fn mail_and_closing_wake_the_pump() {
        let inbox = Arc::new(Inbox::default());
        let raft_loop = || {
            let inbox = inbox.clone();
            spawn(async move {
                inbox.filled().await;
                inbox.take().map(|all| all.len())
            })
        };
        let waiting = raft_loop();
        inbox.hint(InboxItem::Connected);
        assert_eq!(block_on(waiting), Some(1));
        let waiting = raft_loop();
        inbox.close();
        assert_eq!(block_on(waiting), None);
        assert_eq!(inbox.offer(Input::Tick), Err(InboxError::Closed));
    }
}
