//! The claim of an upper cluster beside the other claims on its CID.

use super::*;
use crate::public::PublicChange;
use crate::replacement::{ReplacePin, ReplacedClaim};
use crate::store::Table;
use crate::tree::publicity::is_public;
use crate::upper_pins::{needs_date, UpperPinChange, UpperScope};
use crate::{pending_scopes, version, PinMode, PinRequest, RaiseVersion, RequestChange, RequestId};
use pinfold_base::types::PublicScope;

const DAG_PB: u64 = 0x70;
const EXPIRY: Timestamp = Timestamp { secs: 99, nanos: 0 };

fn world() -> World {
    let mut world = World::new();
    world.command(Command::Version(RaiseVersion(version::PINS_OF_PRIVATE_FOLDERS))).expect("accepted");
    world
}

fn upper(scope: UpperScope) -> PinChange {
    let mut pin = pin("a");
    pin.make_upper_pin(scope);
    PinChange::Claim(vec![pin])
}

fn own() -> Pin {
    let mut own = Pin { name: "own".into(), expire_at: EXPIRY, ..pin("a") };
    own.set_mark(Some(true));
    own
}

fn request() -> Command {
    let request = PinRequest { id: 7, ..PinRequest::own(&pin("a")) };
    let pin = Box::new(Pin { requests: vec![request], ..pin("a") });
    Command::Request(RequestChange::Add { pin, instead_of: None })
}

fn end_upper(content: &str) -> Command {
    Command::UpperPin(UpperPinChange::End(StoredCid(cid(content))))
}

fn record(world: &World, content: &str) -> Pin {
    PinReader::new(world.tree.0.clone()).get(&cid(content)).expect("readable").expect("pinned")
}

fn is_shared(world: &World, scope: PublicScope) -> bool {
    is_public(&record(world, "a"), scope, &world.tree).expect("readable")
}

/// A cluster in which both levels have pinned `a`.
fn pinned_by_both(is_upper_first: bool) -> World {
    let (mut world, mut changes) = (world(), [PinChange::Claim(vec![own()]), upper(UpperScope::Open)]);
    changes.rotate_left(is_upper_first.into());
    for change in changes {
        world.pin(change);
    }
    world
}

#[test]
fn an_upper_unpin_leaves_the_own_pin_as_it_was() {
    for is_upper_first in [false, true] {
        let mut world = pinned_by_both(is_upper_first);
        assert_eq!(world.command(end_upper("a")), Ok(()));
        assert_eq!(world.command(end_upper("a")), Err(Kind::NotFound));
        assert_eq!(record(&world, "a"), own());
    }
}

#[test]
fn the_upper_pin_outlasts_every_end_of_the_own_pin_and_takes_nothing_from_it() {
    let claim = ReplacedClaim::Pin;
    let replacement =
        ReplacePin { old: cid("a"), claim, successor: cid("b"), request: None, id: 7, at: EXPIRY };
    let end_request = |id| Command::Request(RequestChange::End(RequestId { cid: cid("a"), id }));
    let endings = [
        vec![Command::Pin(PinChange::Remove(cid("a")))],
        vec![Command::Pin(PinChange::Expire(cid("a"), EXPIRY))],
        vec![end_request(0)],
        vec![Command::Replace(replacement.into()), end_request(7)],
    ];
    for (ending, is_upper_first) in endings.iter().flat_map(|ending| [(ending, false), (ending, true)]) {
        let mut world = pinned_by_both(is_upper_first);
        world.pin(PinChange::Claim(vec![pin("b")]));
        for command in ending {
            world.command(command.clone()).expect("accepted");
        }
        assert_eq!(PinChange::Claim(vec![record(&world, "a")]), upper(UpperScope::Open), "{ending:?}");
        world.command(end_upper("a")).expect("accepted");
        assert!(!world.has("a"));
    }
}

#[test]
fn the_own_pin_sets_the_number_of_copies_only_while_it_lasts() {
    let with_copies = |pin: Pin, copies| Pin { replication_min: copies, replication_max: copies, ..pin };
    for (own_copies, is_upper_first) in [(1, false), (1, true), (3, false), (3, true)] {
        for (ending, left) in [(end_upper("a"), own_copies), (Command::Pin(PinChange::Remove(cid("a"))), 2)] {
            let (mut world, mut upper) = (world(), with_copies(pin("a"), 2));
            upper.make_upper_pin(UpperScope::Open);
            let mut pins = vec![with_copies(own(), own_copies), upper];
            pins.rotate_left(is_upper_first.into());
            world.pin(PinChange::Claim(pins));
            assert_eq!(record(&world, "a").replication_max, own_copies);
            world.command(ending).expect("accepted");
            assert_eq!(record(&world, "a").replication_max, left);
        }
    }
}

#[test]
fn the_earlier_version_of_a_followed_name_is_known_beside_an_upper_pin() {
    let (mut world, name) = (world(), "/ipns/site".to_owned());
    let metadata = [(pinfold_base::types::FOLLOW_KEY.to_owned(), name.clone())].into();
    world.pin(PinChange::Claim(vec![Pin { metadata, ..pin("a") }, pin("b")]));
    world.pin(upper(UpperScope::Open));
    let claim = ReplacedClaim::Request(0);
    let change = ReplacePin { old: cid("a"), claim, successor: cid("b"), request: None, id: 7, at: EXPIRY };
    world.command(Command::Replace(change.into())).expect("accepted");
    assert_eq!(record(&world, "a").formerly_followed(), Some(&name));
}

#[test]
fn an_unpin_here_ends_the_upper_pin_last() {
    let mut world = world();
    world.pin(upper(UpperScope::Open));
    world.command(request()).expect("accepted");
    world.pin(PinChange::Remove(cid("a")));
    assert_eq!(PinChange::Claim(vec![record(&world, "a")]), upper(UpperScope::Open));
    world.pin(PinChange::Remove(cid("a")));
    assert!(!world.has("a"));
}

#[test]
fn an_upper_pin_that_outlasts_its_file_shows_only_what_its_scope_allows() {
    let scopes = [
        (UpperScope::Open, true, true),
        (UpperScope::Unshared, true, false),
        (UpperScope::Hidden, false, false),
    ];
    for (scope, is_shown, is_public) in scopes {
        let mut world = world();
        world.apply([keep("a"), file(20, ROOT, "a", "a")]);
        world.pin(upper(scope));
        assert!(is_shared(&world, PublicScope::All));
        world.delete(20);
        world.pin(upper(UpperScope::Open));
        assert_eq!(world.tree.shows(&record(&world, "a"), &Viewer::Other), Ok(is_shown), "{scope:?}");
        assert_eq!(is_shared(&world, PublicScope::All), is_public, "{scope:?}");
        assert_eq!(world.tree.export(Viewer::Board).count(), 1, "{scope:?}");
    }
}

#[test]
fn a_public_mark_by_cid_ends_with_the_file() {
    let mut world = world();
    world.apply([keep("a"), file(20, ROOT, "a", "a")]);
    world.pin(upper(UpperScope::Unshared));
    world.command(Command::Public(PublicChange::MarkPin(StoredCid(cid("a")), true))).expect("accepted");
    assert!(is_shared(&world, PublicScope::Marked));
    world.delete(20);
    assert!(!is_shared(&world, PublicScope::Marked));
}

#[test]
fn the_mark_of_a_direct_pin_does_not_publish_a_recursive_upper_pin() {
    let mut world = world();
    let root = cid::Cid::new_v1(DAG_PB, *cid("a").hash());
    let mut upper = Pin { cid: root, ..pin("a") };
    upper.make_upper_pin(UpperScope::Open);
    world.pin(PinChange::Claim(vec![Pin { cid: root, mode: PinMode::Direct, ..own() }, upper]));
    let record = PinReader::new(world.tree.0.clone()).get(&root).expect("readable").expect("pinned");
    assert_eq!(record.mode, PinMode::Recursive);
    assert_eq!(is_public(&record, PublicScope::All, &world.tree), Ok(false));
}

#[test]
fn no_hidden_or_pending_upper_pin_deepens_a_direct_pin() {
    let root = cid::Cid::new_v1(DAG_PB, *cid("a").hash());
    let upper = |mode, scope| {
        let mut upper = Pin { cid: root, mode, ..pin("a") };
        upper.make_upper_pin(scope);
        upper
    };
    for (version, mode, answer) in [
        (version::PENDING_SCOPES, PinMode::Recursive, Ok(())),
        (version::PINS_OF_PRIVATE_FOLDERS, PinMode::Direct, Ok(())),
        (version::PINS_OF_PRIVATE_FOLDERS, PinMode::Recursive, Err(Kind::Conflict)),
    ] {
        let hidden = Command::Pin(PinChange::Claim(vec![upper(mode, UpperScope::Hidden)]));
        let pending = Command::UpperPin(UpperPinChange::AddPending(upper(mode, UpperScope::Open).encode()));
        for command in [hidden, pending] {
            let mut world = World::new();
            world.command(Command::Version(RaiseVersion(version))).expect("accepted");
            world.pin(PinChange::Claim(vec![Pin { cid: root, mode: PinMode::Direct, ..own() }]));
            assert_eq!(world.command(command), answer, "{version} {mode:?}");
        }
    }
}

#[test]
fn only_bare_pins_from_before_the_upgrade_count_as_upper_ones() {
    assert_eq!(needs_date(&world().tree), Ok(false));
    let mut world = World::new();
    world.pin(PinChange::PutMany(vec![pin("bare"), Pin { name: "a name".into(), ..pin("named") }]));
    world.command(Command::Version(RaiseVersion(version::UPPER_PINS))).expect("accepted");
    assert_eq!(needs_date(&world.tree), Ok(true));
    for time in [10, 30] {
        world.command(Command::UpperPin(UpperPinChange::Since(time))).expect("accepted");
    }
    world.pin(PinChange::Claim(vec![Pin::new(cid("later"), Timestamp::from_secs(20))]));
    for (content, is_upper) in [("bare", true), ("named", false), ("later", false)] {
        assert_eq!(world.command(end_upper(content)).is_ok(), is_upper, "{content}");
        assert_eq!(world.has(content), !is_upper, "{content}");
    }
    assert_eq!(world.tree.0.get(Table::Meta, b"upper-pins-since"), Ok(Some(vec![23, 20])));
    assert_eq!(Command::UpperPin(UpperPinChange::Since(10)).encode(), [23, 0, 1, 20]);
}

fn change(world: &mut World, change: UpperPinChange) {
    world.command(Command::UpperPin(change)).expect("accepted");
}

/// Runs one step on the upper claim of `a`, and on its expected scope and whether that is pending.
fn scope_step(
    world: &mut World,
    step: usize,
    expected: Option<(UpperScope, bool)>,
) -> Option<(UpperScope, bool)> {
    use UpperScope::{Hidden, Open, Unshared};
    let a = StoredCid(cid("a"));
    let narrowed =
        |to: UpperScope| expected.map(|(scope, is_pending)| (scope.max(to), is_pending && to != Hidden));
    let deferred = |(scope, _): (UpperScope, bool)| (scope, scope != Hidden);
    let mut open = pin("a");
    open.make_upper_pin(Open);
    let (command, after) = match step {
        0 => (Command::Pin(upper(Open)), expected.or(Some((Open, false)))),
        1 => (
            Command::UpperPin(UpperPinChange::AddPending(open.encode())),
            expected.or(Some((Open, true))).map(deferred),
        ),
        2 => (Command::UpperPin(UpperPinChange::Defer(vec![a])), expected.map(deferred)),
        3 => (Command::UpperPin(UpperPinChange::Narrow(a, Unshared)), narrowed(Unshared)),
        4 => (Command::Pin(upper(Hidden)), Some((Hidden, false))),
        5 => (Command::UpperPin(UpperPinChange::Settle(a, Open)), expected.map(|(scope, _)| (scope, false))),
        6 if expected.is_some() => (end_upper("a"), None),
        _ => (Command::Pin(PinChange::Claim(vec![own()])), expected),
    };
    world.command(command).expect("accepted");
    after
}

#[test]
fn in_every_short_history_only_a_pending_scope_widens_and_only_as_far_as_it_was() {
    const STEPS: usize = 8;
    const LENGTH: u32 = 4;
    for history in 0..STEPS.pow(LENGTH) {
        let steps = Vec::from_iter((0..LENGTH).map(|at| history / STEPS.pow(at) % STEPS));
        let (mut world, mut expected) = (world(), None);
        for step in &steps {
            expected = scope_step(&mut world, *step, expected);
            let claim = world.has("a").then(|| record(&world, "a").upper_claim()).flatten();
            let shown =
                expected.map(|(scope, is_pending)| if is_pending { UpperScope::Hidden } else { scope });
            assert_eq!(claim.map(|claim| claim.scope), shown, "{steps:?}");
            let pending = Vec::from_iter(expected.filter(|(_, is_pending)| *is_pending).map(|_| cid("a")));
            assert_eq!(pending_scopes::page(&world.tree, None, 9), Ok(pending), "{steps:?}");
        }
    }
}

#[test]
fn only_a_pending_pin_is_ignored_and_never_the_other_claims_on_its_cid() {
    let (mut world, a) = (world(), StoredCid(cid("a")));
    let deciding = |world: &World| {
        pending_scopes::without_pending_pin(&world.tree, record(world, "a")).expect("readable")
    };
    world.pin(upper(UpperScope::Open));
    change(&mut world, UpperPinChange::Defer(vec![a]));
    assert_eq!(deciding(&world), None);
    world.apply([keep("a"), file(20, ROOT, "a", "a")]);
    assert!(deciding(&world).is_some_and(|pin| pin.is_only_filed()));
    change(&mut world, UpperPinChange::Settle(a, UpperScope::Hidden));
    assert_eq!(deciding(&world).and_then(|pin| pin.upper_pin()), Some(UpperScope::Hidden));

    let key = [b"upper-pending/", &cid("b").to_bytes()[..]].concat();
    let mut pending = pin("b");
    pending.make_upper_pin(UpperScope::Unshared);
    change(&mut world, UpperPinChange::AddPending(pending.encode()));
    assert_eq!(world.tree.0.get(Table::Meta, &key), Ok(Some(vec![23, 1])));
    world.pin(PinChange::Remove(cid("b")));
    assert_eq!(world.tree.0.get(Table::Meta, &key), Ok(None));
}

#[test]
fn a_public_mark_ends_when_a_pending_pin_turns_out_hidden() {
    for (found, keeps_mark) in [(UpperScope::Unshared, true), (UpperScope::Hidden, false)] {
        let (mut world, a) = (world(), StoredCid(cid("a")));
        world.pin(upper(UpperScope::Open));
        world.command(Command::Public(PublicChange::MarkPin(a, true))).expect("accepted");
        change(&mut world, UpperPinChange::Defer(vec![a]));
        change(&mut world, UpperPinChange::Settle(a, found));
        assert_eq!(is_shared(&world, PublicScope::Marked), keeps_mark, "{found:?}");
    }
}

/// The claims that a CID should have.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Expected {
    own: bool,
    upper: bool,
    request: bool,
    file: bool,
}

impl Expected {
    /// Makes or ends one claim, or unpins.
    fn step(&mut self, world: &mut World, step: usize) {
        let end_request = RequestChange::End(RequestId { cid: cid("a"), id: 7 });
        let (claim, command) = match step {
            0 if self.own => (&mut self.own, Command::Pin(PinChange::Expire(cid("a"), EXPIRY))),
            0 => (&mut self.own, Command::Pin(PinChange::Put(Box::new(own())))),
            1 if self.upper => (&mut self.upper, end_upper("a")),
            1 => (&mut self.upper, Command::Pin(upper(UpperScope::Hidden))),
            2 if self.request => (&mut self.request, Command::Request(end_request)),
            2 => (&mut self.request, request()),
            3 if std::mem::take(&mut self.file) => return world.delete(20),
            3 => {
                self.file = true;
                return world.apply([keep("a"), file(20, ROOT, "a", "a")]);
            }
            _ => {
                let has_others = self.own || self.request;
                let answer = world.command(Command::Pin(PinChange::Remove(cid("a"))));
                assert_eq!(answer.is_ok(), has_others || self.upper);
                (self.own, self.request, self.upper) = (false, false, self.upper && has_others);
                return;
            }
        };
        *claim = !*claim;
        world.command(command).expect("accepted");
    }
}

#[test]
fn in_every_short_history_a_step_changes_only_its_own_claim() {
    const STEPS: usize = 5;
    const LENGTH: u32 = 4;
    for history in 0..STEPS.pow(LENGTH) {
        let steps = Vec::from_iter((0..LENGTH).map(|at| history / STEPS.pow(at) % STEPS));
        let (mut world, mut expected) = (world(), Expected::default());
        for step in &steps {
            expected.step(&mut world, *step);
            assert_eq!(world.has("a"), expected != Expected::default(), "{steps:?}");
            if !world.has("a") {
                continue;
            }
            let pin = record(&world, "a");
            let found = Expected {
                own: pin.has_own_pin(),
                upper: pin.upper_claim().is_some(),
                request: !pin.requests.is_empty(),
                file: world.tree.needs(&pin.cid).expect("readable"),
            };
            assert_eq!(found, expected, "{steps:?}");
            let is_open = expected.own || expected.request || expected.file;
            assert_eq!(world.tree.shows(&pin, &Viewer::Other), Ok(is_open), "{steps:?}");
            assert_eq!(is_shared(&world, PublicScope::All), is_open, "{steps:?}");
            assert_eq!(is_shared(&world, PublicScope::Marked), expected.own, "{steps:?}");
        }
    }
}
