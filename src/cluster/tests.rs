//! The services of a cluster of one, in process: real Raft and calls, stores in memory, and a scripted IPFS
//! node.

mod discarding;
mod fixture;
mod left_out;

use crate::Principal;
use crate::{PinHealth, PinOptions};
use fixture::{cid, until, Fixture};
use futures::TryStreamExt as _;
use pinfold_base::clock::Timestamp;
use pinfold_base::input::path::TreePath;
use pinfold_base::runtime::block_on;
use pinfold_base::types::{PublicScope, WorkerState};
use pinfold_base::Kind;

use std::time::Duration;

fn one_copy() -> PinOptions {
    PinOptions { replication_min: 1, replication_max: 1, ..PinOptions::default() }
}

#[test]
fn a_pin_is_allocated_and_held_until_it_is_unpinned() {
    let Fixture { cluster, ipfs, .. } = &Fixture::start();
    let pin = block_on(cluster.pins().pin(cid(1), one_copy())).unwrap();
    assert_eq!(pin.allocations, [cluster.0.local.me()]);
    until("it is held", || {
        matches!(block_on(cluster.pins().holding(&cid(1))), Ok(Some((_, PinHealth::Held))))
    });

    block_on(cluster.pins().unpin(cid(1))).unwrap();
    until("the node has let it go", || ipfs.script().pins.is_empty());
    assert_eq!(block_on(cluster.pins().unpin(cid(1))).unwrap_err().kind(), Kind::NotFound);
}

#[test]
fn only_the_pin_that_has_expired_is_removed() {
    let Fixture { cluster, .. } = &Fixture::start();
    for (n, seconds) in [(1, 2), (2, 3_600)] {
        let expire_at = Some(Timestamp::now().plus(Duration::from_secs(seconds)));
        block_on(cluster.pins().pin(cid(n), PinOptions { expire_at, ..one_copy() })).unwrap();
    }
    until("the first has expired", || cluster.0.local.find(&cid(1)).unwrap().is_none());
    assert!(cluster.0.local.find(&cid(2)).unwrap().is_some());
}

#[test]
fn a_drained_peer_is_no_candidate() {
    let Fixture { cluster, .. } = &Fixture::start();
    let drain = |undo| {
        let progress = cluster.placement().drain(cluster.0.local.me(), undo).unwrap();
        block_on(progress.try_collect::<Vec<_>>()).unwrap();
    };
    drain(false);
    assert!(cluster.metrics().candidates().is_empty());
    drain(true);
    assert_eq!(cluster.metrics().candidates().len(), 1);
}

#[test]
fn a_new_user_gets_a_folder_that_others_do_not_see() {
    let Fixture { cluster, .. } = &Fixture::start();
    block_on(cluster.accounts().add_user(
        &Principal::board(),
        "ann",
        "a long enough password",
        pinfold_base::types::Role::Member,
    ))
    .unwrap();
    assert_eq!(smol::block_on(cluster.accounts().users()).unwrap().len(), 1);
    let home = TreePath::parse("ann").unwrap();
    assert!(cluster.files().view(Principal::board()).find(&home).unwrap().is_some());
    assert!(cluster.files().view(Principal::stranger()).find(&home).unwrap().is_none());
}

#[test]
fn an_invitation_is_open_until_it_is_ended() {
    let Fixture { cluster, .. } = &Fixture::start();
    let membership = cluster.membership();
    let invitation = block_on(membership.invite(
        &Principal::board(),
        1,
        Duration::from_secs(3_600),
        false,
        &Default::default(),
    ))
    .unwrap();
    let open = || membership.invitations().unwrap().iter().filter(|known| known.open).count();
    assert_eq!(open(), 1);
    block_on(membership.end_invitation(u64::from_str_radix(&invitation.id, 16).unwrap())).unwrap();
    assert_eq!(open(), 0);
}

#[test]
fn a_board_that_cannot_become_public_stays_private() {
    let Fixture { cluster, .. } = &Fixture::start();
    block_on(cluster.publishing().switch_public(PublicScope::Marked)).unwrap_err();
    assert_eq!(cluster.network().public_status().board.scope, PublicScope::Off);
}

#[test]
fn a_worker_fails_while_the_node_is_down_and_recovers() {
    let Fixture { cluster, ipfs, .. } = &Fixture::start();
    let informer = || {
        let all = cluster.0.local.workers().statuses();
        all.into_iter().find(|worker| worker.name == "informer-disk").unwrap()
    };
    ipfs.script().down = true;
    until("it fails", || informer().status == WorkerState::Failing);
    ipfs.script().down = false;
    until("it works again", || informer().status == WorkerState::Idle);
    assert!(informer().errors > 0 && !informer().last_error.is_empty());
}
