//! Unguessable bytes from the operating system.

use crate::error::{Error, Result};

pub fn bytes<const N: usize>() -> Result<[u8; N]> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes)
        .map_err(|e| Error::io(format!("cannot get random bytes from the system: {e}")))?;
    Ok(bytes)
}

/// An identifier; never 0.
pub fn id() -> Result<u64> {
    Ok(u64::from_le_bytes(bytes()?).max(1))
}
