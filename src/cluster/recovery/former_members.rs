//! The members that a recovery has given up. The file is stored, and removed, with the recovered Raft data.

use libp2p::{Multiaddr, PeerId};
use pinfold_base::durable::write_private;
use pinfold_base::error::Result;
use pinfold_base::json_file::JsonFile;
use pinfold_base::types::json;
use pinfold_state::Member;
use serde::{Deserialize, Serialize};
use std::path::Path;

pub(super) const FILE: &str = "former-members.json";
const MAX_EARLIER: usize = 64;

#[derive(Default, Serialize, Deserialize)]
pub struct FormerMembers {
    /// Whether they wait for their owner when they come back, instead of joining by themselves.
    pub(super) must_wait: bool,
    addresses: Vec<(String, Vec<String>)>,
}

impl FormerMembers {
    /// These members, and those that earlier recoveries of `old_data` have given up.
    pub fn new(old_data: &Path, members: &[Member], must_wait: bool) -> Result<FormerMembers> {
        let entry = |member: &Member| {
            (member.peer_id.to_string(), member.addresses.iter().map(ToString::to_string).collect())
        };
        let mut earlier = FormerMembers::read(&old_data.join(FILE))?.addresses;
        earlier.retain(|(peer, _)| members.iter().all(|member| member.peer_id.to_string() != *peer));
        earlier.truncate(MAX_EARLIER);
        Ok(FormerMembers { must_wait, addresses: members.iter().map(entry).chain(earlier).collect() })
    }

    pub fn save(&self, data: &Path) -> Result<()> {
        write_private(&data.join(FILE), &json::to_vec(self)?)
    }

    /// A damaged file counts as none: it only serves to find boards again.
    pub(super) fn read(file: &Path) -> Result<FormerMembers> {
        Ok(JsonFile::read(file)?.intact().unwrap_or_default())
    }

    /// For a running peer. A file that cannot be read may say that they must wait, and joining is not undone.
    pub(super) fn read_or_wait(file: &Path) -> FormerMembers {
        FormerMembers::read(file).unwrap_or_else(|error| {
log::warn!(target: "cluster", "former members do not rejoin by themselves until this peer restarts: {error}");
FormerMembers { must_wait: true, addresses: Vec::new() } })
    }

    pub(super) fn peers(&self) -> impl Iterator<Item = (PeerId, Vec<Multiaddr>)> + '_ {
        self.addresses.iter().filter_map(|(peer, addresses)| {
            Some((peer.parse().ok()?, addresses.iter().filter_map(|address| address.parse().ok()).collect()))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use testkit::unreadable::while_unreadable;

    #[test]
    fn a_failed_read_does_not_lift_the_order_to_wait() {
        let data = tempfile::tempdir().unwrap();
        let file = data.path().join(FILE);
        assert!(!FormerMembers::read_or_wait(&file).must_wait);
        FormerMembers::new(data.path(), &[], true).unwrap().save(data.path()).unwrap();
        while_unreadable(&file, || {
            assert!(FormerMembers::read_or_wait(&file).must_wait);
            assert!(FormerMembers::new(data.path(), &[], true).is_err());
        });
    }
}
