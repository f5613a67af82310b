//! Reads `public/announced` as releases up to 0.22 wrote it.

use pinfold_state::store::record;
use serde::Deserialize;
use std::collections::HashMap;

const FORMAT_WITHOUT_RECEIVED: u8 = 1;
const FORMAT_WITH_RECORDS: u8 = 2;

/// The provider records that a board had announced.
#[derive(Default, Deserialize)]
pub(crate) struct LegacyRecords {
    pub addresses: Vec<String>,
    /// When each key was announced, by its position in the DHT's keyspace.
    pub times: HashMap<u64, i64>,
}

/// The whole file: the records, then one day's traffic in bytes.
#[derive(Deserialize)]
pub(crate) struct LegacyPublicState {
    pub records: LegacyRecords,
    pub day: i64,
    pub sent: u64,
    pub received: u64,
}

impl LegacyPublicState {
    pub(crate) fn decode(bytes: &[u8]) -> Option<LegacyPublicState> {
        record::decode(FORMAT_WITH_RECORDS, bytes).ok().or_else(|| {
            let (records, day, sent) = record::decode(FORMAT_WITHOUT_RECEIVED, bytes).ok()?;
            Some(LegacyPublicState { records, day, sent, received: 0 })
        })
    }
}
