//! Checks that the callers' history of one pin is linearizable.
//!
//! Pins are independent, so each is checked separately. An operation takes effect at one moment between its
//! request and its reply; an unanswered one at any moment after its request, or never. The checker (Wing and
//! Gong's, with Lowe's memoisation) searches for an order that explains every reply. It sees only what
//! callers see, and knows nothing of logs, leaders or terms. [`Operation::hint`] only affects which order is
//! tried first.

use super::model::Value;
use libp2p::PeerId;
use std::collections::HashSet;

/// The longest history that is checked. Longer ones count as undecided.
pub const MAX_OPERATIONS: usize = 128;
/// The search budget, beyond which the verdict is undecided.
const MAX_STEPS: usize = 30_000;
/// The end of an operation that was never answered.
pub const NEVER: u64 = u64::MAX;

#[derive(Clone, Debug)]
pub enum OperationKind {
    /// Put this; a direct pin does not replace a recursive one.
    Put(Value),
    /// Remove the pin, which must exist.
    Remove,
    /// Remove the pin if it has exactly this expiry time.
    Expire(i64),
    /// Move the pin to the second peer if the first holds it.
    Move(PeerId, PeerId),
    Read(Option<Value>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OperationEnd {
    Done,
    /// Refused by the state.
    Refused,
    /// The outcome is unknown; it may never take effect.
    Unknown,
}

#[derive(Clone, Debug)]
pub struct Operation {
    pub start: u64,
    /// When it was answered; [`NEVER`] for one that may take effect at any time.
    pub end: u64,
    pub act: OperationKind,
    pub known: OperationEnd,
    /// Operations with a lower hint are tried first.
    pub hint: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The history is linearizable.
    Fine,
    /// The history is not linearizable.
    Impossible,
    /// The history or the search was too long.
    Undecided,
}

/// The value after `act`; `None` if the outcome `known` is impossible from `before`.
fn after(before: &Option<Value>, act: &OperationKind, known: OperationEnd) -> Option<Option<Value>> {
    let (value, good) = match act {
        OperationKind::Put(value) if value.direct && before.as_ref().is_some_and(|v| !v.direct) => {
            (before.clone(), false)
        }
        OperationKind::Put(value) => (Some(value.clone()), true),
        OperationKind::Remove => (None, before.is_some()),
        OperationKind::Expire(at) if before.as_ref().is_some_and(|v| v.expires == *at) => (None, true),
        OperationKind::Move(from, to) => match before {
            Some(v) if v.holders == [*from] => (Some(Value { holders: vec![*to], ..v.clone() }), true),
            _ => (before.clone(), true),
        },
        OperationKind::Expire(_) => (before.clone(), true),
        OperationKind::Read(seen) if seen == before => (before.clone(), true),
        OperationKind::Read(_) => return None,
    };
    match known {
        OperationEnd::Done => good.then_some(value),
        OperationEnd::Refused => (!good).then(|| before.clone()),
        OperationEnd::Unknown => Some(value),
    }
}

/// Searches for a linearization, starting from an absent pin.
pub fn check(operations: &[Operation]) -> Verdict {
    if operations.len() > MAX_OPERATIONS {
        return Verdict::Undecided;
    }
    let mut ops: Vec<&Operation> = operations.iter().collect();
    ops.sort_by_key(|op| (op.hint, op.start));
    let must = |n: usize| ops[n].known != OperationEnd::Unknown;
    let all: u128 = (0..ops.len()).filter(|n| must(*n)).fold(0, |set, n| set | 1 << n);
    let mut tried: HashSet<(u128, Option<Value>)> = HashSet::new();
    let mut open: Vec<(u128, Option<Value>)> = vec![(0, None)];
    let mut steps = 0;
    while let Some((done, value)) = open.pop() {
        if done & all == all {
            return Verdict::Fine;
        }
        if !tried.insert((done, value.clone())) {
            continue;
        }
        steps += 1;
        if steps > MAX_STEPS {
            return Verdict::Undecided;
        }
        let left = || (0..ops.len()).filter(|n| done & 1 << n == 0);
        // An operation that starts after another has ended cannot precede it.
        let first_end = left().filter(|n| must(*n)).map(|n| ops[n].end).min().unwrap_or(NEVER);
        let last_start =
            (0..ops.len()).filter(|n| done & 1 << n != 0).map(|n| ops[n].start).max().unwrap_or(0);
        for n in left().rev() {
            if ops[n].start > first_end || ops[n].end < last_start {
                continue;
            }
            if let Some(next) = after(&value, &ops[n].act, ops[n].known) {
                open.push((done | 1 << n, next));
            }
        }
    }
    Verdict::Impossible
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(version: u64) -> OperationKind {
        OperationKind::Put(Value { version, direct: false, holders: Vec::new(), expires: 0 })
    }

    fn read(version: Option<u64>) -> OperationKind {
        OperationKind::Read(version.map(|version| Value {
            version,
            direct: false,
            holders: Vec::new(),
            expires: 0,
        }))
    }

    fn op(start: u64, end: u64, act: OperationKind) -> Operation {
        Operation {
            start,
            end,
            act,
            known: if end == NEVER { OperationEnd::Unknown } else { OperationEnd::Done },
            hint: 0,
        }
    }

    #[test]
    fn what_can_be_ordered_is_fine_and_what_cannot_is_not() {
        let fine = [
            op(1, 4, put(1)),
            op(2, 3, read(None)),
            op(5, 6, read(Some(1))),
            op(7, 8, OperationKind::Remove),
        ];
        assert_eq!(check(&fine), Verdict::Fine);
        assert_eq!(check(&[op(1, 2, put(1)), op(3, 4, read(None))]), Verdict::Impossible, "a stale read");
        assert_eq!(
            check(&[op(1, 2, put(1)), op(3, 4, OperationKind::Remove), op(5, 6, read(Some(1)))]),
            Verdict::Impossible,
            "a removed pin is back"
        );
        assert_eq!(
            check(&[op(1, 2, OperationKind::Remove)]),
            Verdict::Impossible,
            "nothing was there to be removed"
        );
    }

    #[test]
    fn what_was_not_answered_may_have_happened_or_not_but_only_once() {
        let lost = op(1, NEVER, put(1));
        assert_eq!(check(&[lost.clone(), op(3, 4, read(None)), op(5, 6, read(Some(1)))]), Verdict::Fine);
        assert_eq!(check(&[lost.clone(), op(3, 4, read(None))]), Verdict::Fine);
        let back = [lost, op(3, 4, read(Some(1))), op(5, 6, OperationKind::Remove), op(7, 8, read(Some(1)))];
        assert_eq!(check(&back), Verdict::Impossible);
    }

    #[test]
    fn a_refusal_must_have_had_its_reason() {
        let mut direct =
            op(3, 4, OperationKind::Put(Value { version: 2, direct: true, holders: Vec::new(), expires: 0 }));
        direct.known = OperationEnd::Refused;
        assert_eq!(check(&[op(1, 2, put(1)), direct.clone()]), Verdict::Fine);
        assert_eq!(check(&[direct]), Verdict::Impossible);
    }
}
