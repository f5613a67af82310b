//! Golden scripts for consensus. Each file in `tests/scripts/consensus/` is one scenario for a simulated
//! cluster, named after the behaviour that it shows. To regenerate the expected output, run
//! `UPDATE_GOLDENFILES=1 cargo test --test suite library::consensus_scripts`. Any diff is a change in
//! behaviour, and needs review.
//!
//! Commands (N is a peer's number, and times are in ticks of 25 ms):
//!
//! - `cluster N…`: the first peer founds a cluster and the others join. Waits until all vote.
//! - `witness N`: N will vote but hold no content once it is a member.
//! - `zone N name`, `vote N on|off`: set a member's zone, and whether it may vote.
//! - `found N`, `join N`: start N on empty disks, to found a cluster or to wait to be added.
//! - `add N at=M`: ask M to add N as a member.
//! - `crash N`, `restart N`, `disk N fails`: cut the power, restart on the same disks, break the disks.
//! - `damage N I…`: corrupt these log entries on N's disk.
//! - `slow N LEAST MOST`: each of N's disk operations takes between LEAST and MOST milliseconds.
//! - `lost N M…`: the peers M notice that their connections to N are gone.
//! - `mute N M`, `cut N M`, `isolate N`, `heal`, `faults drop=.. duplicate=.. delay=.. break=..`: control the
//!   network.
//! - `pin N name…`, `unpin N name`, `fill N count`: request pin changes through N.
//! - `link N id…`, `unlink N id`: create and revoke share links through N.
//! - `key N`: N asks the members to agree on a membership key.
//! - `remove N at=M`, `handover N`, `read N`: remove a member, transfer leadership, make a ReadIndex read.
//! - `want-removed N at=M`, `want-pinned N name`: like `remove` and `pin`, but without waiting.
//! - `settle`, `run T`, `await N I`: run until all agree, for T ticks, or until N has entry I in its log.
//! - `status`, `pins`, `members N`, `log N`: print the current state.
//!
//! `tests/sim.rs` runs random faults over many seeds.

use cid::Cid;
use pinfold_base::clock::Timestamp;
use pinfold_sim::{NetworkFaults, Request, RunState, Sim};
use pinfold_state::topology::{PlaceOf, TopologyChange};
use pinfold_state::{Command, LinkChange, RaftRole, ShareLink};
use std::error::Error;
use std::fmt::Write as _;

/// Ticks that a request may take.
const LIMIT: u64 = 400;

struct Runner {
    sim: Sim,
}

type Fallible<T> = Result<T, Box<dyn Error>>;

impl Runner {
    fn request(&mut self, at: u64, request: Request) -> Fallible<u64> {
        Ok(self.sim.ask_and_wait(at, request, LIMIT)?.result?)
    }

    fn place(&mut self, peer: u64, zone: Option<String>, no_vote: Option<bool>) -> Fallible<()> {
        let of = PlaceOf::Board(self.sim.member(peer).ok_or("there is no such peer")?.peer_id.to_bytes());
        self.request(peer, Request::Change(Command::Topology(TopologyChange::Place { of, zone, no_vote })))
            .map(drop)
    }

    fn settle(&mut self) -> Fallible<()> {
        if self.sim.run_until(2_000, Sim::is_settled)? {
            return Ok(());
        }
        Err(format!("the peers do not agree:\n{}", self.status()).into())
    }

    fn all_vote(&mut self, wanted: usize) -> Fallible<()> {
        let votes = |sim: &Sim| {
            let driver = sim.leader().and_then(|l| sim.driver(l));
            sim.is_settled() && driver.is_some_and(|d| d.machine().conf_state().voters.len() == wanted)
        };
        if self.sim.run_until(2_000, votes)? {
            return Ok(());
        }
        Err(format!("not all became voters:\n{}", self.status()).into())
    }

    fn status(&self) -> String {
        let mut out = String::new();
        for peer in self.sim.peers() {
            let _ = match (self.sim.life(peer), self.sim.status(peer)) {
                (RunState::Failed(why), _) => writeln!(out, "{peer}: stopped: {why}"),
                (_, None) => writeln!(out, "{peer}: down"),
                (_, Some(s)) => {
                    let leads = self.sim.driver(peer).is_some_and(|d| d.leads());
                    let leader = match s.leader.and_then(|l| self.sim.who(l)) {
                        _ if s.removed => "removed".to_owned(),
                        _ if leads => "leads".to_owned(),
                        Some(leader) => format!("follows {leader}"),
                        None => "knows no leader".to_owned(),
                    };
                    writeln!(out, "{peer}: {leader}, term {}, applied {}", s.term, s.applied)
                }
            };
        }
        out
    }

    fn members(&self, at: u64) -> Fallible<String> {
        let driver = self.sim.driver(at).ok_or("it is down")?;
        let mut out = String::new();
        for member in driver.members().values() {
            let peer = self.sim.number(&member.peer_id).unwrap_or_default();
            let role = match member.role {
                RaftRole::Voter => "voter",
                RaftRole::Learner => "learner",
            };
            writeln!(out, "{peer} with Raft id {}: {role}", member.raft_id)?;
        }
        Ok(out)
    }

    fn pins(&self) -> Fallible<String> {
        let mut out = String::new();
        for peer in self.sim.peers().into_iter().filter(|p| self.sim.is_up(*p)) {
            let pins = self.sim.pins(peer)?;
            let text = match pins.len() {
                0 => "none".to_owned(),
                1..=8 => pins.join(" "),
                n => format!("{n} pins"),
            };
            writeln!(out, "{peer}: {text}")?;
        }
        Ok(out)
    }
}

impl goldenscript::Runner for Runner {
    fn run(&mut self, command: &goldenscript::Command) -> Result<String, Box<dyn Error>> {
        let mut args = command.consume_args();
        let at: Option<u64> = args.lookup_parse("at")?;
        let faults = NetworkFaults {
            drop: args.lookup_parse("drop")?.unwrap_or(0),
            duplicate: args.lookup_parse("duplicate")?.unwrap_or(0),
            delay: args.lookup_parse("delay")?.unwrap_or(0),
            break_snapshot: args.lookup_parse("break")?.unwrap_or(0),
        };
        let words: Vec<String> = args.rest_pos().into_iter().map(|a| a.value.clone()).collect();
        args.reject_rest()?;
        let number = |n: usize| -> Fallible<u64> { Ok(words.get(n).ok_or("a number is missing")?.parse()?) };
        let numbers: Vec<u64> = words.iter().filter_map(|w| w.parse().ok()).collect();
        let mut out = String::new();
        match command.name.as_str() {
            "cluster" => {
                self.sim.found(number(0)?)?;
                for peer in &numbers[1..] {
                    self.sim.join(*peer)?;
                    self.request(numbers[0], Request::Add(*peer))?;
                }
                self.all_vote(numbers.len())?;
            }
            "witness" => self.sim.make_witness(number(0)?),
            "zone" => self.place(number(0)?, words.get(1).cloned(), None)?,
            "vote" => self.place(number(0)?, None, words.get(1).map(|word| word == "off"))?,
            "max-voters" => {
                let most = number(0)? as usize;
                self.sim.configure(|c| c.max_voters = most);
            }
            "found" => self.sim.found(number(0)?)?,
            "join" => self.sim.join(number(0)?)?,
            "add" => {
                self.request(at.ok_or("at=N is missing")?, Request::Add(number(0)?))?;
            }
            "crash" => numbers.iter().for_each(|p| self.sim.crash(*p)),
            "lost" => {
                for peer in &numbers[1..] {
                    self.sim.lose(*peer, numbers[0])?;
                }
            }
            "restart" => {
                for peer in &numbers {
                    self.sim.restart(*peer)?;
                }
            }
            "disk" => self.sim.fail_disk(number(0)?, words.get(1).is_some_and(|w| w == "fails")),
            "damage" => numbers[1..].iter().for_each(|index| self.sim.damage_entry(numbers[0], *index)),
            "slow" => self.sim.slow_disk(number(0)?, (number(1)?, number(2)?)),
            "cut" => self.sim.cut(number(0)?, number(1)?),
            "mute" => self.sim.mute(number(0)?, number(1)?),
            "isolate" => numbers.iter().for_each(|p| self.sim.isolate(*p)),
            "heal" => self.sim.heal(),
            "faults" => self.sim.set_faults(faults),
            "pin" => {
                for name in &words[1..] {
                    let index = self.request(number(0)?, Request::pin(name))?;
                    writeln!(out, "{name} pinned at entry {index}")?;
                }
            }
            "want-pinned" => {
                self.sim.ask(number(0)?, Request::pin(words.get(1).ok_or("a name is missing")?), LIMIT);
            }
            "unpin" => {
                for name in &words[1..] {
                    let index = self.request(number(0)?, Request::Unpin(name.clone()))?;
                    writeln!(out, "{name} unpinned at entry {index}")?;
                }
            }
            "fill" => {
                for n in 0..number(1)? {
                    self.request(number(0)?, Request::pin(&format!("filler{n}")))?;
                }
            }
            "remove" => {
                self.request(at.ok_or("at=N is missing")?, Request::Remove(number(0)?))?;
            }
            "want-removed" => {
                self.sim.ask(at.ok_or("at=N is missing")?, Request::Remove(number(0)?), LIMIT);
            }
            "link" => {
                for id in &numbers[1..] {
                    let (made, until) = (Timestamp::from_secs(1), Timestamp::from_secs(2));
                    let (path, name) = (String::new(), "holiday".to_owned());
                    let link = ShareLink { id: *id, cid: Cid::default(), path, name, made, until };
                    let index =
                        self.request(numbers[0], Request::Change(Command::Link(LinkChange::Give(link))))?;
                    writeln!(out, "link {id} given at entry {index}")?;
                }
            }
            "unlink" => {
                let change = Command::Link(LinkChange::TakeBack(number(1)?));
                let index = self.request(number(0)?, Request::Change(change))?;
                writeln!(out, "taken back at entry {index}")?;
            }
            "key" => {
                self.request(number(0)?, Request::MembershipKey)?;
            }
            "handover" => {
                self.request(number(0)?, Request::HandOver)?;
            }
            "read" => {
                self.request(number(0)?, Request::Read(String::new()))?;
                let applied = self.sim.status(number(0)?).map_or(0, |s| s.applied);
                writeln!(out, "{} has applied {applied}", number(0)?)?;
            }
            "settle" => self.settle()?,
            "await" => {
                let (peer, last) = (number(0)?, number(1)?);
                let has = |sim: &Sim| sim.driver(peer).is_some_and(|d| d.log_bounds().1 >= last);
                if !self.sim.run_until(LIMIT, has)? {
                    return Err(format!("{peer} does not get entry {last}:\n{}", self.status()).into());
                }
            }
            "run" => self.sim.run(number(0)?)?,
            "status" => out = self.status(),
            "members" => out = self.members(number(0)?)?,
            "pins" => out = self.pins()?,
            "log" => {
                let driver = self.sim.driver(number(0)?).ok_or("it is down")?;
                let (first, last) = driver.log_bounds();
                writeln!(out, "entries {first} to {last}")?;
            }
            name => return Err(format!("there is no command {name}").into()),
        }
        Ok(out)
    }
}

#[test]
fn scripts() {
    let folder = std::path::Path::new("tests/scripts/consensus");
    let mut paths: Vec<_> = std::fs::read_dir(folder).unwrap().map(|e| e.unwrap().path()).collect();
    paths.sort();
    assert!(paths.len() >= 15, "only {} scripts in {}", paths.len(), folder.display());
    for path in paths {
        let mut runner = Runner { sim: Sim::new(1) };
        goldenscript::run(&mut runner, &path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    }
}
