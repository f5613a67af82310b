//! A linearizability checker for the history of one pin.
//!
//! **The property.** Clients pin, unpin and read one CID concurrently. Each operation has an invocation time
//! and a response time. The history is *linearizable* if every operation can be assigned a point between the
//! two, such that running the operations in that order gives exactly the recorded answers. Operations on
//! different CIDs are independent, so each CID is checked separately (Herlihy and Wing's locality). That is
//! what makes a hundred thousand operations checkable.
//!
//! **The model.** A CID is a register that is either empty or holds a named pin. A test gives each pin a
//! unique name, so a name identifies the write that a read saw. An unpin returns what it removed, if
//! anything.
//!
//! **Unknown outcomes.** When a connection dies, its write may have happened, may still happen, or may never
//! happen. Such a write has no end time and need not be placed. The recorder leaves out unanswered reads,
//! which carry no information.
//!
//! **The search** is Wing and Gong's, with Lowe's cache. It walks the history and places an operation that
//! was invoked before any unplaced one had ended, if the model allows its answer. At a dead end it
//! backtracks. Two orders of the same operations that reach the same state have the same future, so each pair
//! of placed set and state is tried once. Two optimisations, which do not change the verdict, keep each
//! unanswered write from doubling the work. An unanswered pin whose name was never seen is left out, since
//! placing it can never help. Unanswered unpins are placed in invocation order, since they are
//! interchangeable and an earlier one can go wherever a later one can.
//!
//! The checker must never report "linearizable" because it ran out of effort (that is [`Verdict::Unknown`]),
//! and must not depend on how pinfold works.

use std::collections::HashSet;

/// The name of a pin; every write has its own.
pub type Name = u32;

/// What was asked and answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OperationKind {
    /// A pin that was acknowledged.
    Pin(Name),
    /// An unpin that was answered, with the name that it removed, if any.
    Unpin(Option<Name>),
    /// A strongly consistent read, with the name that it saw.
    Read(Option<Name>),
    /// A pin without an answer.
    MaybePin(Name),
    /// An unpin without an answer.
    MaybeUnpin,
}

impl OperationKind {
    /// Whether it was answered.
    pub fn is_sure(self) -> bool {
        !matches!(self, OperationKind::MaybePin(_) | OperationKind::MaybeUnpin)
    }

    /// The register's state after this operation, or `None` if its answer is impossible in `state`.
    fn apply(self, state: Option<Name>) -> Option<Option<Name>> {
        match self {
            OperationKind::Pin(name) | OperationKind::MaybePin(name) => Some(Some(name)),
            OperationKind::MaybeUnpin => Some(None),
            OperationKind::Unpin(removed) => (removed == state).then_some(None),
            OperationKind::Read(seen) => (seen == state).then_some(state),
        }
    }

    /// The name that an answer shows.
    fn shows(self) -> Option<Name> {
        match self {
            OperationKind::Unpin(seen) | OperationKind::Read(seen) => seen,
            _ => None,
        }
    }
}

/// One operation of a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Operation {
    /// The client that made it. Only used in reports.
    pub client: u32,
    /// When it was invoked.
    pub call: u64,
    /// When its answer arrived. Meaningless for an unanswered operation.
    pub end: u64,
    /// The request and its answer.
    pub what: OperationKind,
}

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// There is an order that explains every answer.
    Linearizable,
    /// No order explains every answer. Both fields are indices into the history.
    Violation {
        /// The longest valid order that was found.
        placed: Vec<usize>,
        /// Operations that had ended by then and fit nowhere.
        stuck: Vec<usize>,
    },
    /// The search reached its effort limit first.
    Unknown,
}

/// Calls and answers by time, as a list from which operations are taken out when they are placed.
struct Timeline {
    /// The operation of each event, and whether it is the answer.
    events: Vec<(usize, bool)>,
    /// Links of the doubly linked list. Event `e` is node `e + 1`, and node 0 is the head.
    next: Vec<usize>,
    previous: Vec<usize>,
    /// Nodes of an operation's call and answer.
    nodes: Vec<(usize, Option<usize>)>,
}

impl Timeline {
    fn of(history: &[Operation], left_out: &HashSet<usize>) -> Timeline {
        let mut order = Vec::new();
        for (i, operation) in history.iter().enumerate().filter(|(i, _)| !left_out.contains(i)) {
            // On a tie, calls sort before answers. The operations then overlap, which is the weaker
            // constraint.
            order.push((operation.call, false, i));
            if operation.what.is_sure() {
                order.push((operation.end, true, i));
            }
        }
        order.sort_unstable();
        let mut nodes = vec![(0, None); history.len()];
        for (e, (_, is_end, i)) in order.iter().enumerate() {
            if *is_end {
                nodes[*i].1 = Some(e + 1);
            } else {
                nodes[*i].0 = e + 1;
            }
        }
        let last = order.len();
        Timeline {
            events: order.into_iter().map(|(_, is_end, i)| (i, is_end)).collect(),
            next: (0..=last).map(|n| if n == last { 0 } else { n + 1 }).collect(),
            previous: (0..=last).map(|n| n.checked_sub(1).unwrap_or(last)).collect(),
            nodes,
        }
    }

    /// The event of a node; `None` for the head.
    fn event(&self, node: usize) -> Option<(usize, bool)> {
        self.events.get(node.checked_sub(1)?).copied()
    }

    fn unlink(&mut self, node: usize) {
        let (before, after) = (self.previous[node], self.next[node]);
        self.next[before] = after;
        self.previous[after] = before;
    }

    /// Undoes an `unlink`. Nodes must be relinked in the reverse order of their removal.
    fn relink(&mut self, node: usize) {
        let (before, after) = (self.previous[node], self.next[node]);
        self.next[before] = node;
        self.previous[after] = node;
    }

    fn take_out(&mut self, operation: usize) {
        let (call, end) = self.nodes[operation];
        self.unlink(call);
        if let Some(end) = end {
            self.unlink(end);
        }
    }

    fn put_back(&mut self, operation: usize) {
        let (call, end) = self.nodes[operation];
        if let Some(end) = end {
            self.relink(end);
        }
        self.relink(call);
    }
}

/// A set of operations.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Set(Vec<u64>);

impl Set {
    fn flip(&mut self, i: usize) {
        self.0[i / 64] ^= 1 << (i % 64);
    }

    fn has(&self, i: usize) -> bool {
        self.0[i / 64] >> (i % 64) & 1 == 1
    }
}

/// Checks the history of one initially unpinned CID, trying at most `effort` states.
pub fn check(history: &[Operation], effort: usize) -> Verdict {
    let shown: HashSet<Name> = history.iter().filter_map(|o| o.what.shows()).collect();
    let unseen = |what| matches!(what, OperationKind::MaybePin(name) if !shown.contains(&name));
    let left_out: HashSet<usize> = (0..history.len()).filter(|i| unseen(history[*i].what)).collect();
    let mut unpins: Vec<usize> =
        (0..history.len()).filter(|i| history[*i].what == OperationKind::MaybeUnpin).collect();
    unpins.sort_by_key(|i| history[*i].call);

    let mut timeline = Timeline::of(history, &left_out);
    let mut open = history.iter().filter(|o| o.what.is_sure()).count();
    let (mut done, mut state) = (Set(vec![0; history.len().div_ceil(64).max(1)]), None);
    let mut tried: HashSet<(Set, Option<Name>)> = HashSet::new();
    // What was placed, and the state before it.
    let mut order: Vec<(usize, Option<Name>)> = Vec::new();
    let mut best = (Vec::new(), Vec::new());
    let mut node = timeline.next[0];
    while open > 0 {
        if let Some((i, false)) = timeline.event(node) {
            let what = history[i].what;
            let in_turn = what != OperationKind::MaybeUnpin
                || unpins.iter().find(|u| !done.has(**u)).is_some_and(|first| *first == i);
            // An unanswered write is optional, so do not place it where it would change nothing.
            let after = what.apply(state).filter(|after| in_turn && (what.is_sure() || *after != state));
            if let Some(after) = after {
                done.flip(i);
                if tried.insert((done.clone(), after)) {
                    if tried.len() > effort {
                        return Verdict::Unknown;
                    }
                    order.push((i, state));
                    state = after;
                    open -= usize::from(what.is_sure());
                    timeline.take_out(i);
                    node = timeline.next[0];
                    continue;
                }
                done.flip(i);
            }
            node = timeline.next[node];
            continue;
        }
        // Dead end: this is the answer of an operation that could not be placed before it.
        if order.len() >= best.0.len() {
            let placed = order.iter().map(|(i, _)| *i).collect();
            best = (placed, timeline.event(node).into_iter().map(|(i, _)| i).collect());
        }
        let Some((i, before)) = order.pop() else {
            return Verdict::Violation { placed: best.0, stuck: best.1 };
        };
        state = before;
        done.flip(i);
        open += usize::from(history[i].what.is_sure());
        timeline.put_back(i);
        node = timeline.next[timeline.nodes[i].0];
    }
    Verdict::Linearizable
}

/// Formats a violation: the history by time, with each operation's position in the longest order.
pub fn explain(history: &[Operation], placed: &[usize], stuck: &[usize]) -> String {
    let mut by_time: Vec<usize> = (0..history.len()).collect();
    by_time.sort_by_key(|i| history[*i].call);
    let line = |i: usize| {
        let Operation { client, call, end, what } = history[i];
        let end = if what.is_sure() { end.to_string() } else { "never answered".to_owned() };
        let place = match placed.iter().position(|p| *p == i) {
            Some(place) => format!("placed {}", place + 1),
            None if stuck.contains(&i) => "FITS NOWHERE".to_owned(),
            None => String::new(),
        };
        format!("  {call:>9} .. {end:<14} client {client:>4}  {what:?}  {place}\n")
    };
    by_time.into_iter().map(line).collect()
}
