//! Boards whose addresses change while the peer runs (a cable is plugged in, a lease ends, a tunnel opens,
//! the router is replaced), and boards that only some of the others can reach.

use crate::support;

use support::boards::{Boards, Running};
use support::cluster::PATIENCE;
use support::wait_for;

/// Waits until the peer on board 1 advertises `address`, or no longer does if `told` is false.
fn wait_told(boards: &Boards, address: &str, told: bool) {
    wait_for(&format!("{address} told: {told}"), PATIENCE, || {
        let id = boards.ok(1, "pinfold id");
        (id.contains(address) == told).then_some(()).ok_or(id)
    });
}

#[test]
fn addresses_are_told_of_as_they_come_and_go() {
    let Some(boards) = Boards::new(1) else { return };
    let mut peer = boards.start(1, "peer", "pinfold up");
    peer.wait_for("is ready");
    wait_told(&boards, "/ip4/10.77.0.1/tcp/9096", true);
    boards.ok(1, "ip addr add 10.78.0.1/24 dev eth0");
    wait_told(&boards, "/ip4/10.78.0.1/tcp/9096", true);
    boards.ok(1, "ip addr del 10.78.0.1/24 dev eth0");
    wait_told(&boards, "/ip4/10.78.0.1/tcp/9096", false);
    wait_told(&boards, "/ip4/10.77.0.1/tcp/9096", true);
    // The address of a new interface appears and disappears with that interface.
    boards.ok(1, "ip link add tunnel type veth peer name far; ip addr add 10.79.0.1/24 dev tunnel; ip link set tunnel up");
    wait_told(&boards, "/ip4/10.79.0.1/tcp/9096", true);
    // More address notifications than the peer reads in one batch.
    boards.ok(1, "for n in $(seq 2 200); do ip addr add 10.80.0.$n/32 dev tunnel; done");
    wait_told(&boards, "/ip4/10.80.0.200/tcp/9096", true);
    boards.ok(1, "ip link del tunnel");
    wait_told(&boards, "/ip4/10.79.0.1/tcp/9096", false);
    wait_told(&boards, "/ip4/10.80.0.200/tcp/9096", false);
    peer.interrupt();
}

/// Three voting boards that find each other by known addresses, without multicast. The first one leads.
fn three(boards: &Boards) -> Vec<Running> {
    const QUIET: &str = "export CLUSTER_MDNSINTERVAL=0s;";
    let mut first = boards.start(1, "peer", &format!("{QUIET} pinfold up"));
    first.wait_for("is ready");
    let mut all = vec![first];
    for n in [2, 3] {
        let token = boards.ok(1, "pinfold invite");
        let mut next = boards.start(n, "peer", &format!("{QUIET} echo {token} | pinfold join"));
        next.wait_for("is ready");
        all.push(next);
    }
    wait_for("three votes", PATIENCE, || {
        let health = boards.ok(1, "curl -s http://127.0.0.1:9094/health/consensus");
        (health.matches("\"votes\":true").count() == 3).then_some(()).ok_or(health)
    });
    all
}

#[test]
#[ignore = "slow: CPU time"]
fn two_boards_that_move_at_the_same_time_find_each_other_through_the_third() {
    let Some(boards) = Boards::new(3) else { return };
    let mut peers = three(&boards);
    for n in [1, 2] {
        boards.ok(n, &format!("ip addr del 10.77.0.{n}/24 dev eth0; ip addr add 10.77.0.10{n}/24 dev eth0"));
    }
    for n in [1, 2, 3] {
        wait_for("a board that reaches the leader", 2 * PATIENCE, || {
            let pinned = boards.sh(n, &format!("pinfold pin add --name from{n} bafkqaaa"));
            pinned.status.success().then_some(()).ok_or_else(|| format!("board {n}: {pinned:?}"))
        });
    }
    peers.iter_mut().for_each(Running::interrupt);
}

#[test]
#[ignore = "slow: long waits"]
fn a_board_that_has_not_heard_of_a_pin_is_no_copy() {
    let Some(boards) = Boards::new(3) else { return };
    let mut peers = three(&boards);
    let wait_copies = |wanted: u32, message: &str| {
        let copies = format!("\"copies\":{wanted},\"wanted\":3");
        wait_for(&format!("{wanted} copies"), PATIENCE, || {
            let told = boards.ok(3, "curl -s http://127.0.0.1:9094/names; pinfold overview");
            (told.contains(&copies) && told.contains(message)).then_some(()).ok_or(told)
        });
    };
    // Cut the link between the leader and the second board. The third still reaches both.
    boards.silence(1, 2);
    boards.silence(2, 1);
    boards.ok(3, "pinfold pin add --name empty bafkqaaa");
    wait_copies(2, "1 of them still missing copies");
    boards.hear(1, 2);
    boards.hear(2, 1);
    wait_copies(3, "1 pin, with all its copies");
    peers.iter_mut().for_each(Running::interrupt);
}
