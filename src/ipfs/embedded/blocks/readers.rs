//! Read transactions that are reused until the index changes.
//!
//! Beginning or ending one writes to LMDB's lock file, which lies on the content disk. Without reuse, even a
//! lookup that the page cache can answer would wake that disk.

use heed::{Env, RoTxn, WithoutTls};
use parking_lot::Mutex;
use std::ops::Deref;

type Txn = RoTxn<'static, WithoutTls>;

#[derive(Default)]
struct IdleReaders {
    /// Counts the changes of the index.
    generation: u64,
    txns: Vec<Txn>,
}

#[derive(Default)]
pub(super) struct ReaderPool(Mutex<IdleReaders>);

/// Returns its transaction to the pool when it is dropped.
pub(crate) struct Reader<'a> {
    pool: &'a ReaderPool,
    generation: u64,
    txn: Option<Txn>,
}

impl ReaderPool {
    pub(super) fn take(&self, env: &Env<WithoutTls>) -> heed::Result<Reader<'_>> {
        let (generation, idle) = {
            let mut idle = self.0.lock();
            (idle.generation, idle.txns.pop())
        };
        let txn = idle.map_or_else(|| env.clone().static_read_txn(), Ok)?;
        Ok(Reader { pool: self, generation, txn: Some(txn) })
    }

    /// Must be called after every commit, before the commit is acknowledged.
    pub(super) fn invalidate(&self) {
        let mut idle = self.0.lock();
        idle.generation += 1;
        idle.txns.clear();
    }
}

impl Deref for Reader<'_> {
    type Target = Txn;

    fn deref(&self) -> &Txn {
        self.txn.as_ref().expect("only dropping takes the transaction")
    }
}

impl Drop for Reader<'_> {
    fn drop(&mut self) {
        let mut idle = self.pool.0.lock();
        if idle.generation == self.generation {
            idle.txns.extend(self.txn.take());
        }
    }
}
