//! Verifies the replicated state against its digest, at startup and periodically.
//!
//! LMDB has no checksums, and an SD card can return wrong bytes at any time. The rolling digest says what the
//! replicated rows should be. A small state is verified before anything is served from it. A large one is
//! verified shortly after startup, so that a million pins do not delay the board by a minute. After that, the
//! state is verified once a day, from one snapshot, a page at a time.
//!
//! A peer with a damaged state exits with an error, and leaves the others to give correct answers.

use async_trait::async_trait;
use pinfold_base::advice::here;
use pinfold_base::error::{Context as _, Error, Kind, Result};
use pinfold_base::runtime;
use pinfold_base::worker::{Round, Worker};
use pinfold_state::store::{StateStore, Table};
use pinfold_state::{digest, StateMachine};
use smol::lock::OnceCell;
use std::sync::Arc;
use std::time::Duration;

/// States of up to this many rows are verified before startup, in tens of milliseconds. Each file takes
/// several rows.
const SMALL_STATE_ROWS: u64 = 20_000;
/// The delay before a larger state is verified, so that work that users wait for comes first.
const FIRST_CHECK_DELAY: Duration = Duration::from_secs(10);
const CHECK_INTERVAL: Duration = Duration::from_secs(24 * 3_600);
/// Bytes of rows read at once. Each thread that has read a page may keep its memory.
const PAGE_BYTES: usize = 64 << 10;
/// The pause between pages, which leaves the disk and the CPU to other work.
const PAUSE: Duration = Duration::from_millis(2);

/// Carries the first fatal error that a background check finds.
#[derive(Clone, Default)]
pub(super) struct DamageSignal(Arc<OnceCell<Error>>);

impl DamageSignal {
    /// Waits until an error is set.
    pub(super) async fn found(&self) -> Error {
        self.0.wait().await.clone()
    }

    /// Ends the peer with this error.
    pub(super) fn set(&self, error: &Error) {
        let _ = self.0.set_blocking(error.clone());
    }
}

fn is_small(state: &dyn StateStore) -> bool {
    Table::REPLICATED.into_iter().map(|table| state.count(table)).sum::<u64>() <= SMALL_STATE_ROWS
}

/// Verifies a small state before anything is served from it.
///
/// # Errors
/// [`Kind::Corrupt`] if the state does not match its digest.
pub(super) fn before_start(state: &Arc<dyn StateStore>) -> Result<()> {
    if !is_small(&**state) {
        return Ok(());
    }
    StateMachine::open(state.clone())?.verify()
}

/// Reads the state now and then, and ends the peer if it is damaged.
pub(super) struct StateCheck {
    pub state: Arc<dyn StateStore>,
    pub damage: DamageSignal,
}

#[async_trait]
impl Worker for StateCheck {
    fn name(&self) -> String {
        "state-check".into()
    }

    async fn wait(&mut self, last: Option<Round>) {
        let soon = last.map_or_else(|| !is_small(&*self.state), |last| last.failed);
        runtime::sleep(if soon { FIRST_CHECK_DELAY } else { CHECK_INTERVAL }).await;
    }

    async fn work(&mut self) -> Result<()> {
        read(&self.state).await.inspect_err(|error| {
            // Growing the LMDB map invalidates the snapshot. That is not damage.
            if error.kind() != Kind::Unavailable {
                log::error!(target: "service", "{error}");
                self.damage.set(error);
            }
        })
    }
}

/// Reads all replicated rows from one snapshot and adds up their digest.
async fn read(state: &Arc<dyn StateStore>) -> Result<()> {
    let store = state.clone();
    let mut source = runtime::unblock(move || store.snapshot()).await?;
    let mut sum = digest::DigestBuilder::default();
    loop {
        let (back, rows) = runtime::unblock(move || {
            let rows = source.next(PAGE_BYTES);
            (source, rows)
        })
        .await;
        source = back;
        let rows = rows?;
        if rows.is_empty() {
            break;
        }
        for (table, key, value) in rows {
            sum.add(table, &key, &value);
        }
        runtime::sleep(PAUSE).await;
    }
    let Some(wanted) = sum.stored.filter(|wanted| *wanted != sum.digest) else {
        return Ok(());
    };
    Err(Error::corrupt(here(format!(
        "the state has the digest {:032x}, but {wanted:032x} was written: the disk returned different data; run \
         `pinfold state check`, which says what to do",
        sum.digest
    ))))
    .context("reading the state")
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinfold_state::store::memory::MemoryState;
    use pinfold_state::store::WriteBatch;
    use pinfold_state::DIGEST_KEY;

    #[test]
    fn a_small_state_that_is_not_what_was_written_is_refused_before_the_start() {
        let state = MemoryState::new();
        let rows = vec![
            (Table::Pins, b"k".to_vec(), Some(b"v".to_vec())),
            (
                Table::Meta,
                DIGEST_KEY.to_vec(),
                Some(digest::row(Table::Pins, b"k", b"v").to_be_bytes().to_vec()),
            ),
        ];
        state.write(WriteBatch::new(rows, None)).expect("rows");
        let store: Arc<dyn StateStore> = Arc::new(state.clone());
        before_start(&store).expect("as it was written");
        let other = vec![(Table::Pins, b"k".to_vec(), Some(b"w".to_vec()))];
        state.write(WriteBatch::new(other, None)).expect("a flipped bit");
        assert_eq!(before_start(&store).expect_err("damaged").kind(), Kind::Corrupt);
        let entries = (0..SMALL_STATE_ROWS)
            .map(|n| (Table::Meta, n.to_be_bytes().to_vec(), Some(Vec::new())))
            .collect();
        state.write(WriteBatch::new(entries, None)).expect("many files under one pin");
        before_start(&store).expect("it is read after the start");
    }
}
