use super::*;
use crate::store::memory::MemoryState;
use crate::{Applied, Command, StateMachine};
use libp2p::PeerId;
use std::sync::Arc;

struct Bench {
    store: Arc<dyn StateStore>,
    machine: StateMachine,
    index: u64,
}

impl Bench {
    fn new() -> Bench {
        let store: Arc<dyn StateStore> = Arc::new(MemoryState::new());
        Bench { machine: StateMachine::open(store.clone()).expect("machine"), store, index: 0 }
    }

    fn apply(&mut self, change: TrustChange) -> Result<Outcome> {
        self.index += 1;
        let command = Command::Trust(change);
        let command = Command::decode(&command.encode()).expect("as it comes out of the log");
        let at = Applied { index: self.index, term: 1 };
        self.machine.apply(at, Some(command)).expect("the disk works").0
    }

    fn invite(&mut self, id: u64, boards: u32) {
        let (made, until) = (Timestamp::from_secs(100), Timestamp::from_secs(200));
        let new = Invitation { id, made, until, boards, witness: false, guests: Vec::new() };
        self.apply(TrustChange::Invite(new)).expect("invited");
    }

    fn open(&self) -> Vec<u64> {
        let all = invitations(&*self.store).expect("list");
        all.iter().filter(|known| known.is_open(Timestamp::from_secs(150))).map(|known| known.id).collect()
    }
}

fn guest(peer: PeerId, at: i64) -> AdmittedGuest {
    AdmittedGuest { peer, name: "attic".into(), at: Timestamp::from_secs(at) }
}

#[test]
fn so_many_boards_come_as_were_invited_and_none_after_the_end() {
    let mut bench = Bench::new();
    let (ann, bob, eve) = (PeerId::random(), PeerId::random(), PeerId::random());
    bench.invite(1, 2);
    for (peer, at) in [(ann, 110), (bob, 120), (ann, 130)] {
        bench.apply(TrustChange::Admit(1, guest(peer, at))).expect("invited, and once more the same");
    }
    let asleep = bench.apply(TrustChange::Admit(1, guest(eve, -4_000))).expect_err("a clock that stands");
    assert!(asleep.message().contains("clock is wrong (1969-12-31"), "{asleep}");
    assert!(bench.open().is_empty());
    let refused = bench.apply(TrustChange::Admit(1, guest(eve, 140))).expect_err("too many");
    assert!(refused.kind() == Kind::Forbidden && refused.message().contains("by attic, attic"), "{refused}");
    bench.invite(2, 1);
    assert_eq!(bench.open(), [2]);
    assert_eq!(
        bench.apply(TrustChange::Admit(2, guest(eve, 200))).expect_err("late").kind(),
        Kind::Forbidden
    );
    assert_eq!(
        bench.apply(TrustChange::Admit(9, guest(eve, 140))).expect_err("unknown").kind(),
        Kind::NotFound
    );
    let known = invitations(&*bench.store).expect("list");
    assert_eq!(known[0].guests, [guest(ann, 130), guest(bob, 120)], "who came with which stays known");
    bench.machine.verify().expect("the digest goes along");
}

#[test]
fn an_invitation_ends_when_it_is_withdrawn_and_when_the_secret_changes() {
    let mut bench = Bench::new();
    bench.invite(1, 5);
    bench.invite(2, 5);
    bench.invite(3, 5);
    bench.apply(TrustChange::Admit(2, guest(PeerId::random(), 110))).expect("came");
    bench.apply(TrustChange::Withdraw(1)).expect("withdrawn");
    assert_eq!(bench.apply(TrustChange::Withdraw(1)).expect_err("gone").kind(), Kind::NotFound);
    assert_eq!(bench.open(), [2, 3]);
    bench.apply(TrustChange::ChangeSecret { from: [1; 32], to: [2; 32] }).expect("changed");
    assert!(bench.open().is_empty());
    assert_eq!(invitations(&*bench.store).expect("list").len(), 1, "somebody came with it");
}

#[test]
fn the_first_membership_key_stays_and_the_last_key_to_the_content_counts() {
    let mut bench = Bench::new();
    assert_eq!((membership_key(&*bench.store), content_key(&*bench.store)), (Ok(None), Ok(None)));
    for n in 1..=2 {
        bench.apply(TrustChange::MembershipKey([n; 32])).expect("agreed on");
        bench.apply(TrustChange::ContentKey([n + 4; 32])).expect("agreed on");
    }
    assert_eq!(membership_key(&*bench.store), Ok(Some([1; 32])));
    assert_eq!(content_key(&*bench.store), Ok(Some([6; 32])));
    bench.machine.verify().expect("the digest goes along");
}

#[test]
fn former_secrets_are_remembered_in_their_order() {
    let mut bench = Bench::new();
    assert_eq!(secrets(&*bench.store).expect("none"), None);
    for n in 1..=30 {
        bench.apply(TrustChange::ChangeSecret { from: [n; 32], to: [n + 1; 32] }).expect("changed");
        let now = secrets(&*bench.store).expect("read").expect("there");
        assert_eq!((now.present, now.former.last()), ([n + 1; 32], Some(&[n; 32])));
        assert_eq!(now.former.len(), usize::from(n).min(MAX_FORMER));
    }
    // Two boards change the same secret concurrently.
    bench.apply(TrustChange::ChangeSecret { from: [30; 32], to: [99; 32] }).expect("changed");
    let now = secrets(&*bench.store).expect("read").expect("there");
    assert!(now.former.contains(&[31; 32]) && now.former.contains(&[30; 32]) && now.present == [99; 32]);
    assert!(!format!("{now:?}").contains("99"), "a secret is never shown");
}

#[test]
fn who_came_as_a_witness_only_is_one() {
    let (ann, bob, eve) = (PeerId::random(), PeerId::random(), PeerId::random());
    let invitation = |witness: bool, guests: &[PeerId]| Invitation {
        id: 1,
        made: Timestamp::ZERO,
        until: Timestamp::ZERO,
        boards: 9,
        witness,
        guests: guests
            .iter()
            .map(|peer| AdmittedGuest { peer: *peer, name: String::new(), at: Timestamp::ZERO })
            .collect(),
    };
    let all = [invitation(true, &[ann, bob]), invitation(false, &[bob])];
    assert_eq!([ann, bob, eve].map(|peer| came_as_witness(&all, &peer)), [true, false, false]);
}
