//! Preconditions of a write: `If-Match`, `If-None-Match`, `If-Unmodified-Since`, WebDAV's `If`, and other
//! clients' locks.

use super::{refuse, DavCall, DavResult};
use crate::serving::conditions::{is_unmodified, judge};
use crate::serving::entries::tag;
use hyper::StatusCode;
use pinfold_base::input::path::TreePath;
use pinfold_files::{Lock, LockRequest, Locks};
use pinfold_state::tree::NodePath;

/// One parenthesised list of an `If` header: all of its conditions must hold for its resource.
#[derive(Debug, PartialEq)]
struct ConditionList<'h> {
    url: Option<&'h str>,
    /// The flag is true for a negated condition.
    conditions: Vec<(bool, Condition<'h>)>,
}

#[derive(Debug, PartialEq)]
enum Condition<'h> {
    Token(&'h str),
    Tag(&'h str),
}

fn parse(mut rest: &str) -> Option<Vec<ConditionList<'_>>> {
    let (mut lists, mut url, mut open, mut not) = (Vec::new(), None, None::<Vec<_>>, false);
    loop {
        rest = rest.trim_start();
        let Some((first, after)) = rest.split_at_checked(1) else {
            return (rest.is_empty() && open.is_none()).then_some(lists);
        };
        let inside;
        (inside, rest) = match first {
            "<" => after.split_once('>')?,
            "[" => after.split_once(']')?,
            "N" | "n" => after.split_at_checked(2).filter(|(word, _)| word.eq_ignore_ascii_case("ot"))?,
            _ => ("", after),
        };
        match (first, &mut open) {
            ("<", None) => url = Some(inside),
            ("(", None) => open = Some(Vec::new()),
            ("N" | "n", Some(_)) => not = true,
            ("<", Some(list)) => list.push((std::mem::take(&mut not), Condition::Token(inside))),
            ("[", Some(list)) => list.push((std::mem::take(&mut not), Condition::Tag(inside))),
            (")", Some(list)) if !list.is_empty() => {
                lists.push(ConditionList { url, conditions: open.take()? })
            }
            _ => return None,
        }
    }
}

/// How much of the tree a write changes at a path.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WriteExtent {
    Nothing,
    Content,
    /// The entry, the listing of its parent folder, and everything below it.
    Name,
}

pub(super) fn covers(lock: &Lock, path: &TreePath) -> bool {
    TreePath::parse(&lock.path).is_ok_and(|root| path.is_within(&root) && (lock.deep || root.is_within(path)))
}

fn guards(lock: &Lock, path: &TreePath, extent: WriteExtent) -> bool {
    let is_around = || {
        path.split().is_ok_and(|(folder, _)| covers(lock, &folder))
            || TreePath::parse(&lock.path).is_ok_and(|root| root.is_within(path))
    };
    extent != WriteExtent::Nothing && covers(lock, path) || extent == WriteExtent::Name && is_around()
}

impl DavCall {
    /// Whether the write depends on the current entry, so that the commit must be a compare-and-set.
    pub(super) fn is_conditional(&self) -> bool {
        ["if-match", "if-none-match", "if-unmodified-since"]
            .iter()
            .any(|name| self.call.headers.contains_key(*name))
            || self.call.header("if").is_some_and(|header| header.contains('['))
    }

    fn lists(&self) -> DavResult<Vec<ConditionList<'_>>> {
        parse(self.call.header("if").unwrap_or_default())
            .map_or_else(|| refuse(StatusCode::BAD_REQUEST, "the If header is malformed"), Ok)
    }

    /// The lock tokens that the client submits.
    pub(super) fn tokens(&self) -> DavResult<Vec<&str>> {
        let conditions = self.lists()?.into_iter().flat_map(|list| list.conditions);
        Ok(conditions
            .filter_map(|one| if let (false, Condition::Token(token)) = one { Some(token) } else { None })
            .collect())
    }

    /// Checks all preconditions; `current` is the entry at the request's path. Returns the locks that are
    /// relevant to the paths in `writes`.
    pub(super) async fn check_preconditions(
        &self,
        current: Option<&NodePath>,
        writes: &[(&TreePath, WriteExtent)],
    ) -> DavResult<Locks> {
        let mut locks = Locks::default();
        for (path, _) in writes {
            let earlier = std::mem::replace(&mut locks, self.files.locks(path, LockRequest::Look).await?);
            locks.held.extend(earlier.held);
        }
        let matches = match current {
            Some(current) => {
                judge(&self.call.headers, &[&tag(&current.node).unwrap_or_default()]).is_ok()
                    && is_unmodified(&self.call.headers, current.node.modified)
            }
            None => !self.call.headers.contains_key("if-match"),
        };
        let lists = self.lists()?;
        if !matches || !lists.is_empty() && !lists.iter().any(|list| self.holds(list, &locks, writes)) {
            return refuse(
                StatusCode::PRECONDITION_FAILED,
                "the file or its lock has changed since you read it: open it again",
            );
        }
        let tokens = self.tokens()?;
        let is_ours =
            |lock: &Lock| lock.viewer == *self.files.viewer() && tokens.contains(&lock.token.as_str());
        for (path, extent) in writes {
            let guarding = || locks.held.iter().filter(|lock| guards(lock, path, *extent));
            let has_share = guarding().any(|lock| lock.shared && is_ours(lock));
            if !guarding().all(|lock| is_ours(lock) || lock.shared && has_share) {
                return locked();
            }
        }
        Ok(locks)
    }

    fn holds(&self, list: &ConditionList<'_>, locks: &Locks, writes: &[(&TreePath, WriteExtent)]) -> bool {
        let Ok(path) = list.url.map_or_else(|| Ok(self.path.clone()), |url| self.path_of(url)) else {
            return false;
        };
        // Clients also send the lock tokens of a destination or parent folder without naming that resource.
        let applies = |lock: &Lock| {
            covers(lock, &path)
                || list.url.is_none() && writes.iter().any(|(path, extent)| guards(lock, path, *extent))
        };
        list.conditions.iter().all(|(not, condition)| {
            *not != match condition {
                Condition::Token(token) => {
                    locks.is_orphan(token)
                        || locks.held.iter().any(|lock| lock.token == *token && applies(lock))
                }
                Condition::Tag(wanted) => {
                    self.files.get(&path).is_ok_and(|found| tag(&found.node).as_deref() == Some(*wanted))
                }
            }
        })
    }
}

pub(super) fn locked<T>() -> DavResult<T> {
    refuse(
        StatusCode::LOCKED,
        "another program has locked this: close it there, or wait for the lock to expire",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_if_header_is_read_or_refused() {
        let lists = parse("</dav/a> (<t:1> [\"x\"]) (Not <DAV:no-lock>)").expect("valid");
        assert_eq!(lists[0].conditions, [(false, Condition::Token("t:1")), (false, Condition::Tag("\"x\""))]);
        assert_eq!(
            lists[1],
            ConditionList { url: Some("/dav/a"), conditions: vec![(true, Condition::Token("DAV:no-lock"))] }
        );
        for bad in ["(", "()", "((<a>))", "(<a)", "[\"x\"]", "(Nö<a>)", "ä", "(<a>) x"] {
            assert_eq!(parse(bad), None, "{bad}");
        }
    }
}
