//! Idle clusters: see [`crate::quiescence`].

use super::*;
use crate::message::{encode_notice, FrameBody};

/// Three peers, of which the first `current` have this release in their record, and the others none.
fn idle_cluster(switch: &Arc<Switch>, current: usize) -> Vec<Peer> {
    let peers = cluster_with(switch, 3, |config| config.election = Duration::from_millis(800));
    let raise = pinfold_state::version::RaiseVersion(pinfold_state::version::SPOKEN);
    for peer in &peers[..current] {
        block_on(peer.consensus.propose(Command::Version(raise))).unwrap();
        block_on(peer.consensus.update_self(Vec::new(), false)).unwrap();
    }
    peers
}

/// Waits until the leader has announced quiescence to both followers `quiesces` more times.
fn wait_quiesces(switch: &Switch, quiesces: usize) {
    let before = switch.quiesces.load(Ordering::Relaxed);
    until("the cluster rests", || switch.quiesces.load(Ordering::Relaxed) >= before + 2 * quiesces);
}

fn leader(peers: &[Peer]) -> &Peer {
    let leads = || peers.iter().find(|peer| peer.consensus.status().leader == Some(peer.raft_id));
    until("there is a leader", || leads().is_some());
    leads().expect("it still leads")
}

#[test]
fn an_idle_cluster_rests_without_an_election_and_wakes_for_a_write() {
    let switch = Arc::new(Switch::default());
    let peers = idle_cluster(&switch, 3);
    wait_quiesces(&switch, 2);
    let steps = || peers.iter().map(|peer| peer.consensus.progress_counter()).collect::<Vec<_>>();
    let (term, steps_before, began) = (peers[0].consensus.status().term, steps(), Instant::now());
    wait_quiesces(&switch, 4);
    assert!(began.elapsed() > Duration::from_secs(2), "a rest is as long as announced");
    for (before, after) in steps_before.into_iter().zip(steps()) {
        // Awake, a peer would turn twenty times in each of the four intervals.
        assert!(after - before < 40, "{} turns", after - before);
    }
    for (n, peer) in (1..).zip(&peers) {
        block_on(peer.consensus.propose(pin(n))).unwrap();
        assert_eq!((count(peer), peer.consensus.status().term), (n, term));
    }
}

#[test]
fn a_leader_that_falls_silent_while_resting_is_replaced_and_nobody_else_can_prolong_its_rest() {
    let switch = Arc::new(Switch::default());
    let peers = idle_cluster(&switch, 3);
    wait_quiesces(&switch, 1);
    let old = leader(&peers);
    let RaftStatus { cluster_id, term, .. } = old.consensus.status();
    switch.deaf.lock().insert(old.id);
    let others: Vec<&Peer> = peers.iter().filter(|peer| peer.id != old.id).collect();
    let rest = FrameBody::Quiesce { term, length: Duration::from_secs(3_600) };
    until("another one leads", || {
        for (from, to) in [(others[0], others[1]), (others[1], others[0])] {
            for claimed in [from.raft_id, old.raft_id] {
                to.consensus
                    .handle_frame(from.id, &encode_notice(cluster_id, claimed, to.raft_id, &rest))
                    .unwrap();
            }
        }
        others[0].consensus.status().leader.is_some_and(|leader| leader != old.raft_id)
    });
    until("the old one has stepped down", || old.consensus.status().leader.is_none());
}

#[test]
fn a_cluster_rests_although_a_follower_is_off() {
    let switch = Arc::new(Switch::default());
    let peers = idle_cluster(&switch, 3);
    let off = peers.iter().find(|peer| peer.id != leader(&peers).id).expect("a follower");
    switch.deaf.lock().insert(off.id);
    block_on(leader(&peers).consensus.propose(pin(1))).unwrap();
    wait_quiesces(&switch, 2);
    switch.deaf.lock().clear();
    until("it has caught up", || count(off) == 1);
}

#[test]
fn a_cluster_with_a_member_of_an_older_release_does_not_rest() {
    let switch = Arc::new(Switch::default());
    let _peers = idle_cluster(&switch, 2);
    // Each heartbeat is four frames, and quiescence would follow the sixtieth.
    let before = switch.frames.load(Ordering::Relaxed);
    until("many heartbeats", || switch.frames.load(Ordering::Relaxed) > before + 4 * 100);
    assert_eq!(switch.quiesces.load(Ordering::Relaxed), 0);
}
