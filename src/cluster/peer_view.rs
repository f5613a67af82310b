//! What the APIs and the daemon may know of this peer without a check of rights: no pin, entry or block.

use futures::future::BoxFuture;
use libp2p::PeerId;
use pinfold_base::error::Result;
use pinfold_base::types::{StatusFilter, VersionInfo};
use pinfold_base::worker::Workers;
use pinfold_config::ContentKeys;
use pinfold_ipfs::StoreUnavailable;
use pinfold_net::HostKeys;
use pinfold_peer::accounts::Accounts;
use pinfold_peer::local::{LocalPeer, MemberClock, TreeTotals};
use pinfold_raft::Consensus;
use pinfold_state::public::PublicSettings;
use pinfold_state::topology::Topology;
use pinfold_tracker::RowReader;
use std::sync::Arc;

#[derive(Clone, Copy)]
pub struct PeerView<'a>(pub(crate) &'a LocalPeer);

/// Passes calls on to the methods of [`LocalPeer`] with the same names.
macro_rules! forward {
    ($($name:ident($($argument:ident: $type:ty)?) -> $output:ty;)+) => {
        $(pub fn $name(self $(, $argument: $type)?) -> $output {
            self.0.$name($($argument)?)
        })+
    };
}

impl<'a> PeerView<'a> {
    /// Asks the connected IPFS nodes for the pins that this peer could not fetch.
    pub fn ask_neighbours(self) {
        self.0.tracker().ask_neighbours();
    }

    forward! {
        accounts() -> &'a Arc<Accounts>;
        catch_up() -> BoxFuture<'a, Result<()>>;
        clocks() -> BoxFuture<'a, Vec<MemberClock>>;
        cluster_version() -> u16;
        consensus() -> &'a Consensus;
        content_keys() -> ContentKeys;
        count() -> u64;
        has_claims() -> bool;
        has_roles() -> bool;
        has_tree() -> bool;
        is_witness() -> bool;
        keys() -> HostKeys;
        me() -> PeerId;
        pins_in_progress() -> (usize, usize);
        publicity() -> Result<PublicSettings>;
        rows_here(filter: StatusFilter) -> RowReader;
        store_outage() -> Option<StoreUnavailable>;
        topology() -> Topology;
        tree_totals() -> Result<TreeTotals>;
        version() -> VersionInfo;
        workers() -> &'a Workers;
    }

    /// The tree without any permissions, for tests that check its rows.
    #[cfg(feature = "testing")]
    pub fn whole_tree(self) -> pinfold_state::tree::Tree {
        self.0.tree()
    }
}
