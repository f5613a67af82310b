//! Golden scripts of what moves (`scripts/repin`): the script's name says what it shows.
//! `UPDATE_GOLDENFILES=1 cargo test --lib scripts::` writes the answers; read them before you commit them.
//!
//! ```text
//! peers a=100 b="50@attic"            candidates by weight, and tag; repeating a peer updates its weight
//! machine a b                         these share a machine
//! zone a b                            these are in a zone of their own
//! returned a                          is back from an outage
//! costs 10                            by how much a copy lowers the weight (default 0)
//! live|silent|leaving|gone|expelled PEER…
//! blind PEER…                         live, but without metrics: keeps copies, gets no new ones
//! grow on="a,b" min=1 max=2 [repin=false]
//! settle on="a,b,c" min=1 max=2 [pinned="a,b"] [unread=a] [coming=c] [failed=c] [empty=c] [prefer=a]
//!                                     `pinned` have verified their copies, `unread` only have them on record
//! trim 10 on="a,b,c" max=2            settle so many verified pins; who keeps how many
//! run on="a,b" min=1 max=2 [pinned="a,b"]    grow and settle until nothing moves; whoever gets a copy has it at once
//! many 10 on=a min=1 max=1             grow for so many pins, one after the other; who got how many
//! slots a=100 b="100@attic"           peers by capacity, and tag, for rebalance
//! pins 10 on="a,b"                    so many pins with these holders
//! rebalance                           one run over all pins
//! ```

use super::{machine_id, own_machine};
use crate::guard::{judge, CopyEvidence, GuardVerdict};
use crate::rebalance::{PeerCapacity, RebalancePlanner};
use crate::repin::{grow, settle, CandidatePool, GrownAllocation, HolderState, PinPlacement};
use crate::{Candidate, WeightedMetric};
use goldenscript::{ArgumentConsumer, Command, Runner};
use libp2p::PeerId;
use std::collections::BTreeMap;
use std::error::Error;

type Answer<T> = Result<T, Box<dyn Error>>;

#[derive(Default)]
struct Script {
    ids: BTreeMap<String, PeerId>,
    candidates: BTreeMap<String, Candidate>,
    cost: i64,
    returned: Vec<PeerId>,
    state: BTreeMap<PeerId, HolderState>,
    slots: Vec<(String, u64)>,
    pins: Vec<Vec<PeerId>>,
}

impl Script {
    /// Ids whose order is the order of the names, so that ties read naturally.
    fn id(&mut self, name: &str) -> PeerId {
        let mut digest = [0u8; 32];
        digest[..name.len()].copy_from_slice(name.as_bytes());
        let hash = libp2p::multihash::Multihash::wrap(0x12, &digest).expect("32 bytes fit");
        let id = PeerId::from_multihash(hash).expect("sha2-256 is a peer id");
        self.ids.insert(name.to_string(), id);
        id
    }

    fn list(&mut self, args: &mut ArgumentConsumer<'_>, name: &str) -> Vec<PeerId> {
        let text = args.lookup(name).map(|a| a.value.clone()).unwrap_or_default();
        text.split(',').filter(|n| !n.is_empty()).map(|n| self.id(n)).collect()
    }

    fn names(&self, ids: &[PeerId]) -> String {
        let name = |id: &PeerId| self.ids.iter().find(|(_, i)| *i == id).map_or("?", |(n, _)| n.as_str());
        format!("[{}]", ids.iter().map(name).collect::<Vec<_>>().join(" "))
    }

    fn candidate(&mut self, name: &str, value: &str) -> Answer<Candidate> {
        let (weight, group) = match value.split_once('@') {
            Some((weight, group)) => (weight, Some(group)),
            None => (value, None),
        };
        let free = WeightedMetric { weight: weight.parse()?, value: weight.into(), partitionable: false };
        let tags = group.into_iter().flat_map(|g| g.split('/'));
        let tags = tags.map(|g| WeightedMetric { weight: 0, value: g.into(), partitionable: true });
        Ok(Candidate {
            peer: self.id(name),
            domain: own_machine(name),
            metrics: tags.chain([free]).collect(),
        })
    }

    fn pool(&self) -> CandidatePool {
        let live = self.candidates.values().filter(|c| self.state.get(&c.peer) == Some(&HolderState::Live));
        let candidates: Vec<Candidate> = live.cloned().collect();
        let costs = candidates.first().map_or(Vec::new(), |c| {
            c.metrics.iter().map(|m| if m.partitionable { 0 } else { self.cost }).collect()
        });
        CandidatePool::new(candidates, costs).with_returned(self.returned.clone())
    }

    fn describe(&self, growth: &GrownAllocation) -> String {
        let mut words = Vec::new();
        words.extend(growth.to.as_ref().map(|to| self.names(to)));
        if growth.short > 0 {
            words.push(format!("{} short", growth.short));
        }
        if growth.ask {
            words.push("ask".into());
        }
        if words.is_empty() {
            "nothing moves".into()
        } else {
            words.join(", ")
        }
    }
}

impl Runner for Script {
    fn run(&mut self, command: &Command) -> Answer<String> {
        let mut args = command.consume_args();
        match command.name.as_str() {
            "peers" => {
                for arg in args.rest_key() {
                    let name = arg.key.clone().expect("a key");
                    let candidate = self.candidate(&name, &arg.value)?;
                    self.state.insert(candidate.peer, HolderState::Live);
                    self.candidates.insert(name, candidate);
                }
                Ok(String::new())
            }
            "machine" => {
                let names: Vec<_> = args.rest_pos().iter().map(|arg| arg.value.clone()).collect();
                for name in &names {
                    self.candidates.get_mut(name).ok_or("no such peer")?.domain.machine =
                        machine_id(names[0].as_bytes());
                }
                Ok(String::new())
            }
            "zone" => {
                let names = args.rest_pos();
                for name in &names {
                    self.candidates.get_mut(&name.value).ok_or("no such peer")?.domain.zone =
                        machine_id(names[0].value.as_bytes());
                }
                Ok(String::new())
            }
            "returned" => {
                self.returned = args.rest_pos().iter().map(|arg| self.id(&arg.value)).collect();
                Ok(String::new())
            }
            "costs" => {
                self.cost = args.next_pos().ok_or("COST")?.parse()?;
                Ok(String::new())
            }
            "blind" => {
                for arg in args.rest_pos() {
                    self.candidates.remove(&arg.value);
                    let id = self.id(&arg.value);
                    self.state.insert(id, HolderState::Live);
                }
                Ok(String::new())
            }
            word @ ("live" | "silent" | "leaving" | "gone" | "expelled") => {
                let state = match word {
                    "live" => HolderState::Live,
                    "silent" => HolderState::Silent,
                    "leaving" => HolderState::Leaving,
                    "gone" => HolderState::Gone,
                    _ => HolderState::Expelled,
                };
                for arg in args.rest_pos() {
                    let id = self.id(&arg.value);
                    self.state.insert(id, state);
                }
                Ok(String::new())
            }
            verb @ ("grow" | "settle" | "run" | "many" | "trim") => {
                let times = args.next_pos().map_or(Ok(1), goldenscript::Argument::parse::<usize>)?;
                let mut holders = self.list(&mut args, "on");
                let min = args.lookup_parse("min")?.unwrap_or(1);
                let max = args.lookup_parse("max")?.unwrap_or(min);
                let repin = args.lookup_parse("repin")?.unwrap_or(true);
                let mut pinned = self.list(&mut args, "pinned");
                let (coming, failed) = (self.list(&mut args, "coming"), self.list(&mut args, "failed"));
                let unread = self.list(&mut args, "unread");
                let empty = self.list(&mut args, "empty");
                let preferred = self.list(&mut args, "prefer");
                args.reject_rest()?;
                let map = self.state.clone();
                let state = move |p: &PeerId| map.get(p).copied().unwrap_or(HolderState::Expelled);
                let held = |pinned: &[PeerId], p: &PeerId| match () {
                    () if pinned.contains(p) => CopyEvidence::Verified,
                    () if unread.contains(p) => CopyEvidence::Unverified,
                    () if empty.contains(p) => CopyEvidence::Empty,
                    () if coming.contains(p) => CopyEvidence::Coming,
                    () if failed.contains(p) => CopyEvidence::Failed,
                    () => CopyEvidence::Unknown,
                };
                let mut pool = self.pool();
                match verb {
                    "grow" => {
                        let pin = PinPlacement { min, max, holders: &holders };
                        let text = self.describe(&grow(&pin, &state, &mut pool, repin));
                        return Ok(text);
                    }
                    "settle" => {
                        let pin = PinPlacement { min, max, holders: &holders };
                        let evidence = |p: &PeerId| held(&pinned, p);
                        return Ok(match settle(&pin, &state, &pool, &evidence, &preferred) {
                            None => "too early, or nothing to do".into(),
                            Some(release) if judge(&release, &evidence) == GuardVerdict::Agreed => {
                                self.names(&release.remaining(&holders))
                            }
                            Some(release) => format!("verify {}", self.names(&release.keeping)),
                        });
                    }
                    "trim" => {
                        let mut kept: BTreeMap<PeerId, usize> = BTreeMap::new();
                        for _ in 0..times {
                            let pin = PinPlacement { min, max, holders: &holders };
                            let release =
                                settle(&pin, &state, &pool, &|_| CopyEvidence::Verified, &preferred);
                            let release = release.ok_or("nothing to trim")?;
                            pool.release(&release.giving_up);
                            release.keeping.iter().for_each(|peer| *kept.entry(*peer).or_default() += 1);
                        }
                        let rows = kept.iter().map(|(p, n)| format!("{} {n}", self.names(&[*p])));
                        return Ok(rows.collect::<Vec<_>>().join(", "));
                    }
                    "many" => {
                        let mut got: BTreeMap<PeerId, usize> = BTreeMap::new();
                        for _ in 0..times {
                            let pin = PinPlacement { min, max, holders: &holders };
                            let growth = grow(&pin, &state, &mut pool, repin);
                            for new in growth.to.iter().flatten().filter(|p| !holders.contains(p)) {
                                *got.entry(*new).or_default() += 1;
                            }
                        }
                        let rows = got.iter().map(|(p, n)| format!("{} {n}", self.names(&[*p])));
                        return Ok(rows.collect::<Vec<_>>().join(", "));
                    }
                    _ => {}
                }
                let mut story = Vec::new();
                for _ in 0..10 {
                    let pin = PinPlacement { min, max, holders: &holders };
                    let growth = grow(&pin, &state, &mut pool, repin);
                    let next = match (&growth.to, growth.ask) {
                        (Some(to), _) => {
                            pinned.extend(to.iter().filter(|p| !holders.contains(p)));
                            Some(to.clone())
                        }
                        (None, true) => settle(&pin, &state, &pool, &|p| held(&pinned, p), &preferred)
                            .map(|release| release.remaining(&holders)),
                        (None, false) => None,
                    };
                    let Some(next) = next else { break };
                    story.push(self.names(&next));
                    holders = next;
                }
                Ok(if story.is_empty() { "nothing moves".into() } else { story.join(" -> ") })
            }
            "slots" => {
                for arg in args.rest_key() {
                    let name = arg.key.clone().expect("a key");
                    let candidate = self.candidate(&name, &arg.value)?;
                    self.slots.push((name.clone(), candidate.metrics.last().ok_or("weight")?.weight as u64));
                    self.candidates.insert(name, candidate);
                }
                Ok(String::new())
            }
            "pins" => {
                let count: usize = args.next_pos().ok_or("COUNT")?.parse()?;
                let holders = self.list(&mut args, "on");
                self.pins.extend(std::iter::repeat_n(holders, count));
                Ok(String::new())
            }
            "rebalance" => {
                let count = |peer: &PeerId| self.pins.iter().filter(|p| p.contains(peer)).count() as u64;
                let slots = self.slots.iter().map(|(name, capacity)| {
                    let candidate = self.candidates[name].clone();
                    PeerCapacity { copies: count(&candidate.peer), candidate, capacity: *capacity }
                });
                let mut planner = RebalancePlanner::new(slots.collect(), self.pins.len() as u64);
                let mut moved = 0;
                loop {
                    for pin in &mut self.pins {
                        if let Some(swap) = planner.consider(pin) {
                            pin.retain(|p| *p != swap.from);
                            assert!(!pin.contains(&swap.to), "one copy at a peer");
                            pin.push(swap.to);
                            moved += 1;
                        }
                    }
                    if !planner.next_round() {
                        break;
                    }
                }
                let count = |peer: &PeerId| self.pins.iter().filter(|p| p.contains(peer)).count() as u64;
                let rows = planner.slots().iter().zip(&self.slots).map(|(slot, (name, _))| {
                    assert_eq!(slot.copies, count(&slot.candidate.peer), "the planner counts right");
                    format!("{name} {}", slot.copies)
                });
                Ok(format!("{moved} moved: {}", rows.collect::<Vec<_>>().join(", ")))
            }
            other => Err(format!("no command {other}").into()),
        }
    }
}

#[test]
fn scripts() {
    let mut scripts: Vec<_> =
        std::fs::read_dir("scripts/repin").expect("scripts").map(|e| e.expect("entry").path()).collect();
    scripts.sort();
    assert!(scripts.len() >= 15, "{} scripts", scripts.len());
    for path in scripts {
        eprintln!("{}", path.display());
        goldenscript::run(&mut Script::default(), path).expect("script");
    }
}
