//! The wire format of blocks sent to a holder.

use pinfold_base::error::Result;
use pinfold_ipfs::Block;
use pinfold_peer::rpc::cid_of;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Pairs of binary CID and block data.
#[derive(Serialize, Deserialize)]
pub(crate) struct BlockBatch(pub Vec<(Vec<u8>, BlockData)>);

impl BlockBatch {
    pub(crate) fn into_blocks(self) -> Result<Vec<Block>> {
        self.0.into_iter().map(|(cid, data)| Ok(Block::new(cid_of(&cid)?, data.0))).collect()
    }
}

/// Serialises as one byte string instead of byte by byte.
pub(crate) struct BlockData(pub bytes::Bytes);

impl Serialize for BlockData {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for BlockData {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        struct Visitor;
        impl serde::de::Visitor<'_> for Visitor {
            type Value = BlockData;
            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("bytes")
            }
            fn visit_bytes<E: serde::de::Error>(self, v: &[u8]) -> Result<BlockData, E> {
                Ok(BlockData(bytes::Bytes::copy_from_slice(v)))
            }
        }
        d.deserialize_bytes(Visitor)
    }
}
