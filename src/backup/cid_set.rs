//! A set of CIDs in a manifest.

use data_encoding::BASE64;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeSet;

/// Keeps a set below 3 MB, so that manifests stay cheap to list.
const MAX_MEMBERS: usize = 250_000;

type Fingerprint = [u8; 8];

/// Stored as the first eight bytes of each binary CID's SHA-256, sorted, joined and in Base64.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct CidSet(BTreeSet<Fingerprint>);

fn fingerprint(cid: &[u8]) -> Fingerprint {
    let digest = Sha256::digest(cid);
    std::array::from_fn(|at| digest[at])
}

impl CidSet {
    /// Returns false, and adds nothing, if the set is full.
    pub fn try_insert(&mut self, cid: &[u8]) -> bool {
        let has_room = self.0.len() < MAX_MEMBERS;
        self.0.extend(has_room.then(|| fingerprint(cid)));
        has_room
    }

    pub fn contains(&self, cid: &[u8]) -> bool {
        !self.is_empty() && self.0.contains(&fingerprint(cid))
    }

    pub fn count(&self) -> u64 {
        self.0.len() as u64
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl From<CidSet> for String {
    fn from(set: CidSet) -> String {
        BASE64.encode(Vec::from_iter(set.0).as_flattened())
    }
}

impl TryFrom<String> for CidSet {
    type Error = &'static str;

    fn try_from(text: String) -> Result<CidSet, Self::Error> {
        match BASE64.decode(text.as_bytes()).as_ref().map(|bytes| bytes.as_chunks()) {
            Ok((members, [])) => Ok(CidSet(members.iter().copied().collect())),
            _ => Err("not a set of CIDs"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn its_text_never_changes() {
        let mut set = CidSet::default();
        assert!(set.try_insert(b"abc"));
        assert_eq!(String::from(set.clone()), "ungWv48Bz+o=");
        assert!(CidSet::try_from("ungWv48Bz+o=".to_owned()) == Ok(set));
        assert!(CidSet::try_from("ungW".to_owned()).is_err());
    }
}
