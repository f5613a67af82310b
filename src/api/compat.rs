//! Adapts requests and responses for the command line of older releases: the overview for those before 0.12,
//! and CAR uploads for those that do not send the `partial` option.

use hyper::header::{HeaderMap, USER_AGENT};
use pinfold_cluster::{Overview, ProblemKind};

/// Clients before 0.12 reject a response with a [`ProblemKind`] that they do not know.
pub(crate) fn drop_unknown_problems(overview: &mut Overview, headers: &HeaderMap) {
    if client_release(headers).is_some_and(|release| release < (0, 12)) {
        let is_new = |concern| {
            matches!(
                concern,
                ProblemKind::Disk
                    | ProblemKind::Outage
                    | ProblemKind::Clock
                    | ProblemKind::Colocated
                    | ProblemKind::Page
                    | ProblemKind::Name
                    | ProblemKind::Separated
                    | ProblemKind::Backlog
                    | ProblemKind::Ungrouped
                    | ProblemKind::Votes
                    | ProblemKind::Leftovers
                    | ProblemKind::Restore
                    | ProblemKind::Stale
                    | ProblemKind::Mirror
                    | ProblemKind::Opening
                    | ProblemKind::Backup
                    | ProblemKind::Power
                    | ProblemKind::Unfetched
            )
        };
        overview.attention.retain(|item| !is_new(item.concern));
    }
}

/// Whether the client expects an incomplete CAR file to be refused even without `partial=false`. Not all
/// releases of `pinfold add` send that option.
pub(crate) fn expects_complete_car(headers: &HeaderMap) -> bool {
    client_release(headers).is_some()
}

/// The major and minor version of the pinfold command that has sent a request.
fn client_release(headers: &HeaderMap) -> Option<(u64, u64)> {
    pinfold_base::major_minor(headers.get(USER_AGENT)?.to_str().ok()?.strip_prefix("pinfold/")?)
}
