//! Read transactions that are reused until the index changes.
//!
//! Beginning or ending one writes to LMDB's lock file, which lies on the content disk. Without reuse, even a
//! lookup that the page cache can answer would wake that disk.

use heed::{Env, RoTxn, WithoutTls};
use parking_lot::Mutex;
use std::ops::Deref;

type Txn = RoTxn<'static, WithoutTls>;

struct IdleReaders {
    /// `None` once it has been closed.
    env: Option<Env<WithoutTls>>,
    /// Counts the changes of the index.
    generation: u64,
    txns: Vec<Txn>,
}

/// Owns the environment, so that it can be closed while handles to the store still exist.
pub(super) struct ReaderPool(Mutex<IdleReaders>);

/// Returns its transaction to the pool when it is dropped.
pub(crate) struct Reader<'a> {
    pool: &'a ReaderPool,
    generation: u64,
    txn: Option<Txn>,
}

impl ReaderPool {
    pub(super) fn of(env: Env<WithoutTls>) -> ReaderPool {
        ReaderPool(Mutex::new(IdleReaders { env: Some(env), generation: 0, txns: Vec::new() }))
    }

    pub(super) fn env(&self) -> heed::Result<Env<WithoutTls>> {
        self.0
            .lock()
            .env
            .clone()
            .ok_or_else(|| std::io::Error::other("the block store is being opened again: try again").into())
    }

    /// Closes the environment as soon as the running transactions have ended. Blocking.
    pub(super) fn close(&self) {
        let env = self.0.lock().env.take();
        self.invalidate();
        if let Some(env) = env {
            env.prepare_for_closing().wait();
        }
    }

    pub(super) fn take(&self) -> heed::Result<Reader<'_>> {
        let (generation, idle) = {
            let mut idle = self.0.lock();
            (idle.generation, idle.txns.pop())
        };
        let txn = idle.map_or_else(|| self.env()?.static_read_txn(), Ok)?;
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
