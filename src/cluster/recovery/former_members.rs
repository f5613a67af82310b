//! The members that a recovery has given up. The file is stored, and removed, with the recovered Raft data.

use libp2p::{Multiaddr, PeerId};
use pinfold_base::durable::write_private;
use pinfold_base::error::Result;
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
    pub fn new(old_data: &Path, members: &[Member], must_wait: bool) -> FormerMembers {
        let entry = |member: &Member| {
            (member.peer_id.to_string(), member.addresses.iter().map(ToString::to_string).collect())
        };
        let mut earlier = FormerMembers::read(&old_data.join(FILE)).addresses;
        earlier.retain(|(peer, _)| members.iter().all(|member| member.peer_id.to_string() != *peer));
        earlier.truncate(MAX_EARLIER);
        FormerMembers { must_wait, addresses: members.iter().map(entry).chain(earlier).collect() }
    }

    pub fn save(&self, data: &Path) -> Result<()> {
        write_private(&data.join(FILE), &json::to_vec(self)?)
    }

    /// A damaged file counts as none: it only serves to find boards again.
    pub(super) fn read(file: &Path) -> FormerMembers {
        std::fs::read(file).ok().and_then(|text| serde_json::from_slice(&text).ok()).unwrap_or_default()
    }

    pub(super) fn peers(&self) -> impl Iterator<Item = (PeerId, Vec<Multiaddr>)> + '_ {
        self.addresses.iter().filter_map(|(peer, addresses)| {
            Some((peer.parse().ok()?, addresses.iter().filter_map(|address| address.parse().ok()).collect()))
        })
    }
}
