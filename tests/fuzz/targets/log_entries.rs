//! Fuzzes the decoding of Raft log entries read from disk.

use super::{decode_entry, encode_entry};

/// Decodes arbitrary bytes as a log entry. An entry that decodes must round-trip.
pub fn entries(data: &[u8]) {
    // The record must repeat the index that is its row's key, so try the index that it claims.
    let claimed = data.get(2..).and_then(|rest| postcard::take_from_bytes::<u64>(rest).ok());
    let index =
        claimed.and_then(|(_, rest)| postcard::take_from_bytes::<u64>(rest).ok()).map_or(1, |(n, _)| n);
    for index in [index, 1] {
        if let Ok(entry) = decode_entry(index, data) {
            assert_eq!(entry.index, index, "an entry under another's key is damage");
            assert_eq!(decode_entry(index, &encode_entry(&entry)).expect("read again"), entry);
        }
    }
}
