//! How far the members' wall clocks are apart.
//!
//! No replicated decision depends on a clock, but people, certificates, tokens and expiring pins do (see
//! `time`), so a board without a battery that starts in 1970 is worth finding. Each member is asked for its
//! time, and the answer is corrected by half the round trip, which makes it accurate to about one round trip.

use super::LocalPeer;
use crate::rpc::Handlers;
use futures::future::join_all;
use libp2p::PeerId;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::Error;
use pinfold_base::runtime::boxed;
use pinfold_net::rpc::Method;
use pinfold_state::Member;
use serde::{Deserialize, Serialize};
use std::time::{Duration, Instant};

/// Returns the callee's time, in nanoseconds since 1970.
const CLOCK: Method<(), i64> = Method::of_members("cluster.clock", REPLY_TIMEOUT);
/// Short, because a late clock reading is useless.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// `GET /health/clocks` (pinfold's own): one member's clock as seen from here.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MemberClock {
    pub peer: String,
    pub peername: String,
    /// Milliseconds that it is ahead of ours; `null` when it did not answer.
    pub ahead_ms: Option<i64>,
    /// Why it did not answer.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub error: String,
}

pub(crate) fn answers(calls: &Handlers<'_, LocalPeer>) {
    calls.one(&CLOCK, |_, _, ()| Box::pin(async { Ok(Timestamp::now().unix_nanos()) }));
}

impl LocalPeer {
    /// The clocks of all other members, asked at once.
    #[boxed]
    pub async fn clocks(&self) -> Vec<MemberClock> {
        self.clocks_of(self.consensus.members()).await
    }

    /// The members that answer a call right now, this peer included. The connection to an unplugged board
    /// lingers, so being connected is not enough.
    #[boxed]
    pub async fn answering_members(&self) -> Vec<PeerId> {
        let connected = self.consensus.members().into_iter().filter(|member| self.consensus.answers(member));
        let asked = connected.map(|Member { peer_id, .. }| async move {
            let failure = self.rpc.ask(peer_id, &CLOCK, &()).await.err();
            (peer_id == self.me || failure.is_none_or(|error| CLOCK.is_unknown(&error))).then_some(peer_id)
        });
        join_all(asked).await.into_iter().flatten().collect()
    }

    pub(super) async fn clocks_of(&self, members: Vec<Member>) -> Vec<MemberClock> {
        let others = members.into_iter().filter(|member| member.peer_id != self.me);
        join_all(others.map(|member| async move {
            let began = Instant::now();
            let answer = self.rpc.ask(member.peer_id, &CLOCK, &()).await;
            let ahead = answer.map(|theirs| ahead_ms(theirs, Timestamp::now().unix_nanos(), began.elapsed()));
            MemberClock {
                peer: member.peer_id.to_string(),
                peername: member.name,
                error: ahead.as_ref().err().map(Error::to_string).unwrap_or_default(),
                ahead_ms: ahead.ok(),
            }
        }))
        .await
    }
}

/// How far `theirs` is ahead of `ours`, which was read `round_trip` after asking.
fn ahead_ms(theirs: i64, ours: i64, round_trip: Duration) -> i64 {
    let half = i64::try_from(round_trip.as_nanos() / 2).unwrap_or(0);
    theirs.saturating_sub(ours.saturating_sub(half)) / 1_000_000
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn half_of_the_way_is_taken_off() {
        let ms = |n: i64| n * 1_000_000;
        assert_eq!(ahead_ms(ms(1_050), ms(1_100), Duration::from_millis(100)), 0);
        assert_eq!(ahead_ms(ms(0), ms(3_600_000), Duration::ZERO), -3_600_000);
        assert_eq!(ahead_ms(i64::MAX, i64::MIN, Duration::MAX), i64::MAX / 1_000_000, "nonsense is no panic");
    }
}
