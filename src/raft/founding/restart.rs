//! Validates `cluster.peers` and the bootstrap addresses when a member restarts.
//!
//! Unlike ipfs-cluster 0.3, pinfold does not rewrite `cluster.peers` when the membership changes. The list
//! therefore goes stale, which must never keep a cluster from restarting after a power cut. Hence:
//!
//! - An unchanged list is never refused. Differences from the membership are only reported.
//! - A new or changed list must match the members exactly, as known to the most up-to-date reachable member:
//!   the operator has just edited it on purpose, and is there to read the error.
//! - A new bootstrap address of a peer in another cluster is refused, because it asks to join that cluster.
//!   An address used before only records where this peer once joined.
//! - A single-member cluster expects the other listed peers to join. Its list is refused only if one of them
//!   already belongs to another cluster.

use super::plan::FoundingRecord;
use super::{difference, differs, FoundingReply, Membership};
use pinfold_base::advice::here;
use pinfold_base::error::{Error, Result};

#[derive(Debug)]
pub struct Restart<'a> {
    pub us: &'a str,
    /// The configured list, sorted and including this peer; empty if there is none.
    pub list: &'a [String],
    pub record: Option<&'a FoundingRecord>,
    /// Its cluster, as its own state knows it.
    pub own: &'a Membership,
}

impl Restart<'_> {
    /// Whether the list has to be compared with the members.
    pub fn is_changed(&self) -> bool {
        !self.list.is_empty() && self.record.is_none_or(|r| r.list != self.list)
    }

    /// The bootstrap peers that are new and are not members. They must be asked which cluster they belong to.
    pub fn strangers<'a>(&self, bootstrap: &'a [String]) -> Vec<&'a String> {
        let before = self.record.map_or(&[][..], |r| &r.bootstrap);
        let known = |p: &String| *p == self.us || before.contains(p) || self.own.members.contains(p);
        bootstrap.iter().filter(|p| !known(p)).collect()
    }

    /// Validates the bootstrap addresses against the replies of [`Restart::strangers`].
    ///
    /// # Errors
    /// [`pinfold_base::Kind::Conflict`] when one of them belongs to another cluster.
    pub fn judge_bootstrap(&self, answers: &[(String, FoundingReply)]) -> Result<()> {
        for (peer, answer) in answers {
            match answer {
                FoundingReply::Member(theirs) if theirs.cluster_id != self.own.cluster_id => {
                    return Err(another_cluster(peer, theirs.cluster_id, self.own.cluster_id))
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// A warning if an accepted list differs from the members.
    pub fn notice(&self) -> Option<String> {
        let (missing, extra) =
            (difference(self.list, &self.own.members), difference(&self.own.members, self.list));
        if self.list.is_empty() || (missing.is_empty() && extra.is_empty()) {
            return None;
        }
        let words = |what: &str, peers: &[&str]| {
            if peers.is_empty() {
                String::new()
            } else {
                format!("; {what}: {}", peers.join(", "))
            }
        };
        Some(format!(
            "cluster.peers no longer matches the list of members{}{}; the actual membership applies, so \
             correct the list when convenient",
            words("listed but not a member", &missing),
            words("a member but not listed", &extra)
        ))
    }

    /// Validates a changed list against the replies of listed peers and members.
    pub fn judge(&self, answers: &[(String, FoundingReply)]) -> Result<()> {
        let mut freshest = self.own;
        for (peer, answer) in answers {
            let FoundingReply::Member(theirs) = answer else { continue };
            if theirs.cluster_id == self.own.cluster_id {
                if theirs.applied > freshest.applied {
                    freshest = theirs;
                }
            } else if self.list.contains(peer) && !self.own.members.contains(peer) {
                return Err(another_cluster(peer, theirs.cluster_id, self.own.cluster_id));
            }
        }
        let alone = self.own.members == [self.us.to_owned()] && freshest.members == self.own.members;
        let same = self.list == freshest.members;
        if alone || same {
            return Ok(());
        }
        Err(differs(self.list, freshest, self.us))
    }
}

/// The error for a peer whose data belongs to a different cluster than its configuration names.
fn another_cluster(peer: &str, theirs: u64, ours: u64) -> Error {
    Error::conflict(here(format!(
        "this peer's data belongs to the cluster {ours:016x}, but peer {peer} to {theirs:016x}: to give up this \
         cluster and join the other, run `pinfold state cleanup` (it keeps the data as raft.old.0) and start again; \
         to stay in this one, remove {peer} from --bootstrap, cluster.bootstrap and cluster.peers. Nothing was \
         changed"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(all: &[&str]) -> Vec<String> {
        all.iter().map(|n| (*n).to_owned()).collect()
    }

    fn cluster(id: u64, members: &[&str], applied: u64) -> Membership {
        Membership { cluster_id: id, members: names(members), applied }
    }

    fn judge(
        list: &[&str],
        before: Option<&[&str]>,
        members: &[&str],
        answers: &[(&str, Membership)],
    ) -> Result<()> {
        let (list, own) = (names(list), cluster(1, members, 10));
        let record = before.map(|list| FoundingRecord::new(1, names(list)));
        let restart = Restart { us: "a", list: &list, record: record.as_ref(), own: &own };
        if !restart.is_changed() {
            return Ok(());
        }
        let answers: Vec<_> =
            answers.iter().map(|(p, b)| ((*p).to_owned(), FoundingReply::Member(b.clone()))).collect();
        restart.judge(&answers)
    }

    #[test]
    fn an_old_list_never_keeps_a_cluster_down() {
        // Regardless of which peers joined, were removed, or never arrived.
        for members in [&["a"][..], &["a", "b"], &["a", "b", "c", "d"], &["a", "x", "y"]] {
            judge(&["a", "b", "c"], Some(&["a", "b", "c"]), members, &[]).expect("the same list");
        }
        judge(&[], Some(&["a", "b", "c"]), &["a", "x"], &[]).expect("no list");
    }

    #[test]
    fn a_changed_list_must_name_the_members() {
        judge(&["a", "b", "c"], None, &["a", "b", "c"], &[]).expect("equal");
        judge(&["a", "b"], Some(&["a", "b", "c"]), &["a", "b"], &[]).expect("corrected after a removal");
        let error = judge(&["a", "b", "e"], Some(&["a", "b", "c"]), &["a", "b", "c"], &[]).unwrap_err();
        assert!(error.message().contains("not a member, but listed: e"), "{error}");
        assert!(error.message().contains("a member, but not listed: c"), "{error}");
        assert!(error.message().contains("peers rm") && error.message().contains("service.json"), "{error}");
    }

    #[test]
    fn the_freshest_member_in_reach_counts() {
        // d joined while a was offline, and the operator added it to the list.
        let told = [("b", cluster(1, &["a", "b", "c", "d"], 50))];
        judge(&["a", "b", "c", "d"], Some(&["a", "b", "c"]), &["a", "b", "c"], &told).expect("right");
        judge(&["a", "b", "c", "d"], Some(&["a", "b", "c"]), &["a", "b", "c"], &[]).expect_err("unknown");
        let stale = [("b", cluster(1, &["a", "b", "c", "d"], 5))];
        judge(&["a", "b", "c", "d"], Some(&["a", "b", "c"]), &["a", "b", "c"], &stale).expect_err("older");
    }

    #[test]
    fn a_cluster_of_one_is_a_beginning_unless_the_others_have_begun_without_it() {
        judge(&["a", "b", "c"], None, &["a"], &[]).expect("they will join");
        let elsewhere = [("b", cluster(2, &["b", "c"], 5))];
        let error = judge(&["a", "b", "c"], None, &["a"], &elsewhere).unwrap_err();
        assert!(error.message().contains("state cleanup"), "{error}");
        // A member that has moved to another cluster must not keep this peer from starting.
        judge(&["a", "b"], None, &["a", "b"], &elsewhere).expect("b is the stranger");
    }

    #[test]
    fn only_a_new_bootstrap_address_says_that_the_cluster_is_to_be_changed() {
        let own = cluster(1, &["a", "b"], 1);
        let bootstrap = names(&["a", "b", "old", "new"]);
        let record = FoundingRecord { bootstrap: names(&["old"]), ..FoundingRecord::new(1, Vec::new()) };
        let restart = Restart { us: "a", list: &[], record: Some(&record), own: &own };
        assert_eq!(restart.strangers(&bootstrap), ["new"]);
        assert_eq!(Restart { record: None, ..restart }.strangers(&bootstrap), ["old", "new"]);
        let answer = |id| [("new".to_owned(), FoundingReply::Member(cluster(id, &["new"], 1)))];
        restart.judge_bootstrap(&answer(1)).expect("it is one of ours by now");
        restart.judge_bootstrap(&[("new".to_owned(), FoundingReply::Starting)]).expect("nobody knows");
        let error = restart.judge_bootstrap(&answer(2)).unwrap_err();
        assert!(error.message().contains("state cleanup"), "{error}");
    }

    #[test]
    fn what_changed_is_told() {
        let (list, own) = (names(&["a", "b"]), cluster(1, &["a", "c"], 1));
        let notice = Restart { us: "a", list: &list, record: None, own: &own }.notice().expect("a notice");
        assert!(notice.contains("listed but not a member: b; a member but not listed: c"), "{notice}");
        let own = cluster(1, &["a", "b"], 1);
        assert!(Restart { us: "a", list: &list, record: None, own: &own }.notice().is_none());
    }
}
