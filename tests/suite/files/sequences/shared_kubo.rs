//! Two peers use one Kubo, which has a single pin for each CID. Pins move between them, and one restarts. Kubo keeps
//! exactly what the cluster keeps.

use super::{try_seeds, Failure};
use crate::support::cluster::{Cluster, Peer};
use crate::support::dice::Dice;
use crate::support::files::becomes;
use crate::support::kubo::KuboDaemon;
use serde_json::json;

const PINS: usize = 2;
const STEPS: usize = 16;

#[derive(Clone, Copy, Debug)]
enum Step {
    PinOn { pin: usize, peer: usize },
    PinEverywhere(usize),
    Unpin(usize),
    Restart(usize),
}

fn draw(dice: &mut Dice) -> Vec<Step> {
    use Step::*;
    let step = |_| {
        let (pin, peer) = (dice.below(PINS), dice.below(2));
        let on_one = PinOn { pin, peer };
        *dice.pick(&[
            on_one,
            on_one,
            on_one,
            PinEverywhere(pin),
            PinEverywhere(pin),
            Unpin(pin),
            Restart(peer),
        ])
    };
    (0..STEPS).map(step).collect()
}

/// Waits until neither peer is pinning or unpinning.
fn settle(peers: &[Peer]) {
    for peer in peers {
        becomes(0, || peer.lines("/pins?local=true&filter=queued,pinning,unpinning").len());
    }
}

fn run(_: u64, steps: &[Step]) -> Result<usize, Failure<Step>> {
    let Some(kubo) = KuboDaemon::start(None) else { return Ok(steps.len()) };
    let mut cluster = Cluster::with(2, |_, config| {
        config["ipfs_connector"] = json!({ "ipfshttp": { "node_multiaddress": kubo.api.to_string() } });
    });
    let cids: [String; PINS] =
        std::array::from_fn(|n| kubo.add(format!("pin {n}").as_bytes(), &["--pin=false"]));
    becomes(true, || cluster.peers.iter().all(|peer| peer.folder.join("raft/shared-node").exists()));
    let (mut is_kept, mut commands) = ([false; PINS], Vec::new());
    for (number, step) in steps.iter().enumerate() {
        commands.push(format!("{step:?}"));
        let mut add = |pin: usize, options: &str| {
            cluster.peers[0].runs(&format!("pin add --wait --wait-timeout 60s {options} {}", cids[pin]));
            is_kept[pin] = true;
        };
        match *step {
            Step::PinOn { pin, peer } => {
                add(pin, &format!("-r 1 --allocations {}", cluster.peers[peer].id()))
            }
            Step::PinEverywhere(pin) => add(pin, "-r -1"),
            Step::Unpin(pin) => {
                cluster.peers[0].ctl(&["pin", "rm", "--no-status", &cids[pin]]);
                is_kept[pin] = false;
                becomes(false, || kubo.has_pinned(&cids[pin], "recursive"));
            }
            Step::Restart(peer) => {
                cluster.peers[peer].restart_past_first_comparison();
                cluster.peers[0].wait_candidates(2);
            }
        }
        settle(&cluster.peers);
        let in_kubo = cids.each_ref().map(|cid| kubo.has_pinned(cid, "recursive"));
        if in_kubo != is_kept {
            let what = format!("Kubo has {in_kubo:?}, and the cluster {is_kept:?}");
            return Err(Failure { what, steps: steps[..=number].to_vec(), commands });
        }
    }
    Ok(steps.len())
}

#[test]
#[ignore = "slow: two peers and a Kubo, in real time"]
fn no_sequence_unpins_the_copy_of_a_peer_on_the_same_kubo() {
    try_seeds(2, draw, run);
}
