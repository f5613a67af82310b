//! How content stood when it was last looked at: pages, figures and notices ask again and again, and each look goes over all
//! pins.

use super::HealthService;
use crate::ContentHealth;
use libp2p::PeerId;
use pinfold_base::error::Result;
use pinfold_state::Member;
use std::time::{Duration, Instant};

/// How long a survey may take that a person waits for, and one for alerts.
const QUICK_LIMIT: Duration = Duration::from_secs(6);
const FULL_LIMIT: Duration = Duration::from_secs(1_800);
/// While no pin changes, a look is good for so many times as long as it took, …
const WORTH: u32 = 10;
/// … while pins do, for so many: a board that takes many pins has other things to do, …
const WORTH_CHANGED: u32 = 3;
/// … and at most for this long: copies come and go without a change of the state.
const KEPT: Duration = Duration::from_secs(60);

/// What a look depends on.
#[derive(Clone, Debug, PartialEq)]
struct SurveyInputs {
    applied: u64,
    /// The members, and whether each answered.
    boards: Vec<(PeerId, bool)>,
    /// Those that seem connected, but cannot report their copies now: they are unplugged, slow, or opening their store.
    late: Vec<PeerId>,
}

pub(crate) struct CachedSurvey {
    health: ContentHealth,
    seen: SurveyInputs,
    made: Instant,
    took: Duration,
}

impl CachedSurvey {
    fn is_good(&self, seen: &SurveyInputs, now: Instant) -> bool {
        let worth = if self.seen.applied == seen.applied { WORTH } else { WORTH_CHANGED };
        (&self.seen.boards, &self.seen.late) == (&seen.boards, &seen.late)
            && now.duration_since(self.made) < self.took.saturating_mul(worth).min(KEPT)
    }
}

impl HealthService {
    /// A new survey with time for all pins.
    pub(crate) async fn full_content_health(&self) -> Result<ContentHealth> {
        self.look_at_content(&[], FULL_LIMIT).await
    }

    /// Whether what is pinned has its copies, and how full the stores are, as of a moment ago. Who asks at the same time waits
    /// for one look.
    pub(crate) async fn content_health(&self) -> Result<ContentHealth> {
        let answering = self.local.answering_members().await;
        let mut last = self.last_look.lock().await;
        let consensus = &self.local.consensus;
        let begun = Instant::now();
        let members = consensus.members();
        let boards = members.iter().map(|m| (m.peer_id, consensus.answers(m))).collect();
        let can_tell = |peer| answering.contains(&peer) && !self.metrics.is_opening(&peer);
        let is_late = |m: &&Member| !m.witness && consensus.answers(m) && !can_tell(m.peer_id);
        let late = Vec::from_iter(members.iter().filter(is_late).map(|m| m.peer_id));
        let seen = SurveyInputs { applied: consensus.status().applied, boards, late };
        if let Some(look) = last.as_ref().filter(|look| look.is_good(&seen, begun)) {
            return Ok(ContentHealth {
                pins: self.local.count(),
                files: Some(self.local.tree_totals()?.files),
                ..look.health.clone()
            });
        }
        let mut health = self.look_at_content(&seen.late, QUICK_LIMIT).await?;
        if let Some(backlog) = health.zone_backlog.as_mut().filter(|backlog| backlog.unconfirmed) {
            // A board that cannot be asked still lacks what it lacked.
            let before = last.as_ref().and_then(|look| look.health.zone_backlog).unwrap_or_default();
            (backlog.files, backlog.bytes) = (backlog.files, backlog.bytes).max((before.files, before.bytes));
        }
        let made = Instant::now();
        *last = Some(CachedSurvey { health: health.clone(), seen, made, took: made - begun });
        Ok(health)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_look_is_good_for_a_while_and_for_the_same_boards() {
        let (made, board) = (Instant::now(), PeerId::random());
        let seen =
            |applied, answers| SurveyInputs { applied, boards: vec![(board, answers)], late: Vec::new() };
        let look = |took| CachedSurvey { health: ContentHealth::default(), seen: seen(7, true), made, took };
        let after = |seconds| made + Duration::from_secs(seconds);
        let slow = look(Duration::from_secs(1));
        assert!(slow.is_good(&seen(7, true), after(9)) && !slow.is_good(&seen(7, true), after(10)));
        assert!(slow.is_good(&seen(8, true), after(2)) && !slow.is_good(&seen(8, true), after(3)));
        assert!(!slow.is_good(&seen(7, false), after(0)), "it is silent now");
        assert!(!look(Duration::from_secs(60)).is_good(&seen(7, true), after(60)), "however long it took");
    }
}
