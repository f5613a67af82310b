//! The rolling digest: one number that two peers with the same state share.
//!
//! Each replicated row contributes the first 16 bytes of SHA-256 over table, key and value; the digest is
//! their sum modulo 2^128. The sum is independent of order and a row can be subtracted again, so changing a
//! row costs two hashes whatever the size of the state. The digest detects divergence and corruption, but not
//! tampering.

use super::machine::DIGEST_KEY;
use crate::store::{StateStore, Table};
use pinfold_base::error::Result;
use ring::digest::{Context, SHA256};

/// Rows per read transaction of [`compute`].
const PAGE: usize = 1_000;

/// What one row contributes.
pub fn row(table: Table, key: &[u8], value: &[u8]) -> u128 {
    let tag: u8 = match table {
        Table::Pins => 1,
        Table::Members => 2,
        Table::Meta => 3,
        Table::Local => 4,
    };
    let mut hash = Context::new(&SHA256);
    hash.update(&[tag]);
    // The length prefix makes the boundary between key and value unambiguous.
    hash.update(&(key.len() as u64).to_be_bytes());
    hash.update(key);
    hash.update(value);
    let hash = hash.finish();
    let mut first = [0; 16];
    first.copy_from_slice(&hash.as_ref()[..16]);
    u128::from_be_bytes(first)
}

/// Computes the digest of a sequence of rows, and picks out the stored digest among them.
#[derive(Clone, Copy, Debug, Default)]
pub struct DigestBuilder {
    /// What the rows so far add up to.
    pub digest: u128,
    /// The stored digest, once its row has been added.
    pub stored: Option<u128>,
}

impl DigestBuilder {
    /// Adds a replicated row.
    pub fn add(&mut self, table: Table, key: &[u8], value: &[u8]) {
        // The digest is a row too, and cannot contain itself.
        if table == Table::Meta && key == DIGEST_KEY {
            self.stored = <[u8; 16]>::try_from(value).ok().map(u128::from_be_bytes);
        } else {
            self.digest = self.digest.wrapping_add(row(table, key, value));
        }
    }
}

/// Recomputes the digest from all replicated rows.
pub fn compute(store: &dyn StateStore) -> Result<u128> {
    let mut sum = DigestBuilder::default();
    for table in Table::REPLICATED {
        let mut after: Option<Vec<u8>> = None;
        loop {
            let rows = store.scan(table, after.as_deref(), PAGE)?;
            for (key, value) in &rows {
                sum.add(table, key, value);
            }
            match rows.into_iter().last() {
                Some((key, _)) => after = Some(key),
                None => break,
            }
        }
    }
    Ok(sum.digest)
}
