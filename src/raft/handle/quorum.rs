//! Which voters are reachable, and since when the others have been silent. Explains a missing majority to
//! users.

use super::Consensus;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::{self, boxed};
use pinfold_state::{Member, RaftRole};
use std::fmt;
use std::time::Duration;

/// Interval between checks of whether a majority is reachable.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The voters, as this peer sees them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Quorum {
    pub voters: usize,
    /// The name of each silent voter and the time of its last answer; `None` if not since this peer started.
    pub silent: Vec<(String, Option<Timestamp>)>,
}

impl Quorum {
    /// How many must agree.
    pub fn needed(&self) -> usize {
        self.voters / 2 + 1
    }

    /// Whether enough of them answer.
    pub fn is_there(&self) -> bool {
        self.voters - self.silent.len() >= self.needed()
    }
}

impl fmt::Display for Quorum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.voters == 0 {
            return f.write_str("this peer does not know the members of the cluster yet");
        }
        let there = self.voters - self.silent.len();
        if self.is_there() {
            write!(f, "{there} of {} voters are connected and have not elected a leader yet", self.voters)?;
        } else {
            write!(f, "{there} of {} voters are connected, {} are needed", self.voters, self.needed())?;
        }
        for (n, (name, since)) in self.silent.iter().enumerate() {
            f.write_str(if n == 0 { "; missing: " } else { ", " })?;
            match since {
                Some(since) => write!(f, "{name} (silent since {} UTC)", since.plain())?,
                None => write!(f, "{name} (silent since this peer started)")?,
            }
        }
        Ok(())
    }
}

impl Consensus {
    /// When a silent member last answered. `None` if it is answering, or has not since this peer started.
    pub fn silent_since(&self, member: &Member) -> Option<Timestamp> {
        if self.answers(member) {
            return None;
        }
        let ago = self.inner.wire.last_heard(&member.peer_id)?.elapsed();
        let ago = i64::try_from(ago.as_nanos()).unwrap_or(i64::MAX);
        Some(Timestamp::from_unix_nanos(Timestamp::now().unix_nanos().saturating_sub(ago)))
    }

    /// Whether a member is reachable from this peer.
    pub fn answers(&self, member: &Member) -> bool {
        member.raft_id == self.inner.raft_id || self.inner.wire.is_connected(&member.peer_id)
    }

    /// The reachable members that store content.
    pub fn answering_holders(&self) -> Vec<Member> {
        let mut members = self.members();
        members.retain(|member| !member.witness && self.answers(member));
        members
    }

    pub fn quorum(&self) -> Quorum {
        let members = self.inner.shared.members();
        let voters: Vec<&Member> = members.iter().filter(|m| m.role == RaftRole::Voter).collect();
        let called = |m: &Member| if m.name.is_empty() { m.peer_id.to_string() } else { m.name.clone() };
        let silent = voters.iter().filter(|m| !self.answers(m)).map(|m| (called(m), self.silent_since(m)));
        Quorum { voters: voters.len(), silent: silent.collect() }
    }

    /// Waits until a majority of the voters has confirmed the leader. Fails early if too many are silent.
    ///
    /// # Errors
    /// [`pinfold_base::Kind::Unavailable`] naming the missing voters, after `wait_for_leader` at the latest.
    #[boxed]
    pub async fn majority(&self) -> Result<()> {
        let limit = self.inner.config.wait_for_leader;
        let confirmed = runtime::timeout(limit, "the answer of a majority", self.read_index());
        let hopeless = async { Err(self.majority_lost().await) };
        smol::future::or(confirmed, hopeless).await.map_err(|_| self.no_majority())
    }

    /// Waits until there is neither a leader nor a reachable majority, and names the missing voters. Callers
    /// use it to cancel work.
    #[boxed]
    pub async fn majority_lost(&self) -> Error {
        while self.leader().is_some() || self.quorum().is_there() {
            runtime::sleep(POLL_INTERVAL).await;
        }
        self.no_majority()
    }

    fn no_majority(&self) -> Error {
        self.undecided("there is no majority")
    }

    pub(super) fn no_leader(&self) -> Error {
        self.undecided("timed out waiting for leader")
    }

    /// Why nothing can be committed: this peer's own failure if there is one, otherwise the missing voters.
    fn undecided(&self, what: &str) -> Error {
        let own = self.inner.shared.ended();
        own.unwrap_or_else(|| Error::unavailable(format!("{what}: {}", self.quorum())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_is_silent_is_named_with_the_time() {
        let at = Timestamp::from_secs(1_800_000_000);
        let mut quorum = Quorum { voters: 3, silent: vec![("b".into(), Some(at))] };
        assert!(quorum.is_there());
        quorum.silent.push(("c".into(), None));
        assert!(!quorum.is_there());
        assert_eq!(
            quorum.to_string(),
            "1 of 3 voters are connected, 2 are needed; missing: b (silent since 2027-01-15 08:00:00 UTC), \
             c (silent since this peer started)"
        );
        assert!(!Quorum { voters: 0, silent: Vec::new() }.is_there(), "a joiner knows nobody yet");
    }
}
