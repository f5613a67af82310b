//! Reading what was written: the state against its digest, before the start where it is small, and again while it runs.
//!
//! LMDB has no checksums, and a card may give back other bytes than it was given, at once or after a year. The rolling
//! digest says what the replicated rows should be. Small states are read before anything is answered from them, large
//! ones right after the start, because a board with a million pins must not be a minute late; and all of them once a day,
//! from one snapshot, at the pace of the disk, a page at a time.
//!
//! A peer whose state is not what was written stops with a sentence: the others go on without it, and answer right.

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

/// States of up to this many rows are read before the start: some tens of milliseconds. A file takes several.
const SMALL: u64 = 20_000;
/// After the start, before a larger one is read: what people wait for comes first.
const FIRST: Duration = Duration::from_secs(10);
/// Between two readings.
const AGAIN: Duration = Duration::from_secs(24 * 3_600);
/// Bytes of rows read at once. Each thread that has read a page may keep its memory.
const BYTES: usize = 64 << 10;
/// Between two pages of rows: the disk and the processor are others' first.
const PAUSE: Duration = Duration::from_millis(2);

/// What was found wrong while running.
#[derive(Clone, Default)]
pub(super) struct DamageSignal(Arc<OnceCell<Error>>);

impl DamageSignal {
    /// Waits for the first that is found.
    pub(super) async fn found(&self) -> Error {
        self.0.wait().await.clone()
    }

    /// Ends the peer with this error.
    pub(super) fn set(&self, error: &Error) {
        let _ = self.0.set_blocking(error.clone());
    }
}

fn is_small(state: &dyn StateStore) -> bool {
    Table::REPLICATED.into_iter().map(|table| state.count(table)).sum::<u64>() <= SMALL
}

/// Reads a small state before anything is answered from it.
///
/// # Errors
/// [`Kind::Corrupt`] when it is not what was written.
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
        runtime::sleep(if soon { FIRST } else { AGAIN }).await;
    }

    async fn work(&mut self) -> Result<()> {
        read(&self.state).await.inspect_err(|error| {
            // A map that has to grow ends the snapshot, which is no damage.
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
            let rows = source.next(BYTES);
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
        let entries = (0..SMALL).map(|n| (Table::Meta, n.to_be_bytes().to_vec(), Some(Vec::new()))).collect();
        state.write(WriteBatch::new(entries, None)).expect("many files under one pin");
        before_start(&store).expect("it is read after the start");
    }
}
