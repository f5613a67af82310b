//! The bytes of every command, outcome and row. Peers of other releases read them, and the digest is taken
//! over them: a line of `bytes.txt` may be added and is never changed.

use super::*;
use data_encoding::HEXLOWER;

const KNOWN: &str = include_str!("bytes.txt");

/// One of each kind of record.
fn members() -> [Member; 3] {
    let told = Member { version: "0.2.0".into(), ..member(7, "m", RaftRole::Voter) };
    [member(7, "m", RaftRole::Voter), told.clone(), Member { witness: true, ..told }]
}

/// [`commands`], plus one of each kind that it lacks.
fn every_command() -> Vec<Command> {
    let [_, told, witness] = members();
    let others = [
        Command::Member(UpdateMember(told)),
        Command::Member(UpdateMember(witness)),
        Command::Version(RaiseVersion(300)),
        Command::Trust(TrustChange::MembershipKey([3; 32])),
        Command::Trust(TrustChange::ContentKey([4; 32])),
    ];
    commands()
        .into_iter()
        .chain(others)
        .chain(roster_changes())
        .chain([tree_change()])
        .chain(public_changes())
        .collect()
}

fn public_changes() -> impl Iterator<Item = Command> {
    use crate::public::{PublicChange::*, PublishedName};
    let [lifetime, ttl] = [600, 5].map(std::time::Duration::from_secs);
    let changes = [
        Everything { on: true, unless_decided: false },
        MarkPin(crate::tree::StoredCid(cid("c")), true),
        AddKey { name: "a".into(), id: "k1".into(), secret: [1; 32] },
        AddKey { name: "b".into(), id: "k2".into(), secret: [2; 32] },
        RemoveKey("b".into()),
        RenameKey { from: "a".into(), to: "b".into(), replace: true },
        Publish("b".into(), PublishedName { value: "/ipfs/bafkqaaa".into(), sequence: 7, lifetime, ttl }),
        MarkEntry(300, true),
    ];
    changes.into_iter().map(Command::Public)
}

fn tree_change() -> Command {
    Command::Tree(crate::tree::tests::every_kind())
}

fn roster_changes() -> impl Iterator<Item = Command> {
    crate::roster::tests::changes().into_iter().map(Command::Roster)
}

/// A state that has a row of every kind.
fn every_row() -> Vec<(Table, Vec<u8>, Vec<u8>)> {
    let store = Arc::new(MemoryState::new());
    let mut machine = StateMachine::open(store.clone()).expect("open");
    let at = |index| Applied { index, term: 1 };
    let told = Member { version: "0.2.0".into(), ..member(2, "told", RaftRole::Voter) };
    let witness = Member { witness: true, ..member(3, "witness", RaftRole::Learner) };
    let founders = [member(1, "m", RaftRole::Voter), told, witness, member(4, "gone", RaftRole::Voter)];
    let voters = ConfState { voters: vec![1, 2, 4], learners: vec![3], ..ConfState::default() };
    machine.found(at(1), &founders, &voters, version::TRUST).expect("founded");
    let left = ConfState { voters: vec![1, 2], learners: vec![3], ..ConfState::default() };
    machine.apply_members(at(2), &[MemberChange::Remove(4)], &left).expect("removed");
    let changes = [
        Command::Version(RaiseVersion(version::REQUESTS)),
        Command::Pin(PinChange::Put(Box::new(full_pin("a")))),
        replace("b", request(7, "n", 0), None),
        replace("c", request(8, "n", 1), Some(RequestId { cid: cid("b"), id: 7 })),
        Command::Trust(TrustChange::ChangeSecret { from: [1; 32], to: [2; 32] }),
        Command::Trust(TrustChange::Invite(invitation())),
        Command::Trust(TrustChange::Admit(7, guest())),
        Command::Trust(TrustChange::MembershipKey([3; 32])),
        Command::Trust(TrustChange::ContentKey([4; 32])),
        Command::Link(LinkChange::Give(link(7, 1))),
    ];
    for (index, change) in (3..).zip(changes) {
        machine.apply_entry(at(index), &change.encode()).expect("the disk works").0.expect("applied");
    }
    let us = member(9, "m", RaftRole::Voter);
    machine.recover(at(20), &us, Recovery { from: 77, upto: at(19) }).expect("recovered");
    let rows =
        |table| store.scan(table, None, 100).expect("memory").into_iter().map(move |(k, v)| (table, k, v));
    let mut all: Vec<_> = Table::REPLICATED.into_iter().flat_map(rows).collect();
    // Applied after the rows above were collected, so that their recorded digest does not change.
    for (index, change) in (21..).zip(roster_changes()) {
        machine.apply_entry(at(index), &change.encode()).expect("the disk works").0.expect("applied");
    }
    all.extend(rows(Table::Meta).filter(|(_, key, _)| key == b"roster"));
    machine.apply_entry(at(50), &tree_change().encode()).expect("the disk works").0.expect("applied");
    all.extend(rows(Table::Meta).filter(|(_, key, _)| key.starts_with(b"t/")));
    for (index, change) in (51..).zip(public_changes()) {
        machine.apply_entry(at(index), &change.encode()).expect("the disk works").0.expect("applied");
    }
    all.extend(rows(Table::Meta).filter(|(_, key, _)| key == b"public"));
    all
}

/// What came with cluster version 11 for users and tokens.
fn roles() -> [Command; 3] {
    use crate::roster::{Author, Grant, RosterChange, Token, TokenScope, User};
    let user = User { name: "Kim".into(), read_only: false, password: [1; 32], generation: 0, created: 5 };
    let token = Token {
        name: "t".into(),
        read_only: false,
        secret: [2; 32],
        user: None,
        created: 6,
        expires: None,
        last_used: None,
    };
    let author = Author { name: "Kim".into(), user: Some("kim".into()), token: Some([3; 32]) };
    let grant = Grant { scope: Some(TokenScope { folder: 300, is_append_only: true }), author };
    [
        Command::Version(RaiseVersion(version::ROLES)),
        Command::Roster(RosterChange::AddAccount {
            key: "kim".into(),
            user,
            role: pinfold_base::types::Role::Member,
        }),
        Command::Roster(RosterChange::GrantToken { key: "t".into(), token, grant }),
    ]
}

/// A merge as version 10 wrote it, a time in Removed, and a record of the audit log.
fn merge_and_audit() -> [Command; 3] {
    use crate::roster::{Roster, RosterChange};
    use crate::tree::{EntrySetting, Op, TreeChange, ROOT};
    let (user, address, action) = ("ann".into(), "::1".into(), "did".into());
    [
        Command::Roster(RosterChange::merge(Roster { authority: Some([4; 32]), ..Roster::default() })),
        Command::Tree(TreeChange { at: 7, ops: vec![Op::Set(ROOT, EntrySetting::Keep(Some(60)))] }),
        Command::Audit(crate::audit_log::AuditAppend(pinfold_base::types::AuditRecord {
            time: 8,
            user,
            address,
            action,
        })),
    ]
}

/// Some commands, and the rows that they leave.
fn lines_of(commands: [Command; 3]) -> Vec<String> {
    let store = Arc::new(MemoryState::new());
    let mut machine = StateMachine::open(store.clone()).expect("open");
    let mut lines = Vec::new();
    for (index, command) in (1..).zip(commands) {
        let bytes = command.encode();
        machine.apply_entry(Applied { index, term: 1 }, &bytes).expect("the disk works").0.expect("applied");
        lines.push(format!("command {}", HEXLOWER.encode(&bytes)));
    }
    for table in Table::REPLICATED {
        for (key, value) in store.scan(table, None, 100).expect("memory") {
            lines.push(format!("{table:?} {} {}", HEXLOWER.encode(&key), HEXLOWER.encode(&value)));
        }
    }
    lines
}

#[test]
fn what_was_written_once_is_written_so_for_ever() {
    let mut lines = Vec::new();
    for command in every_command() {
        lines.push(format!("command {}", HEXLOWER.encode(&command.encode())));
    }
    for outcome in [Outcome::Done, Outcome::Pin(Box::new(full_pin("a"))), Outcome::Moved(300)] {
        lines.push(format!("outcome {}", HEXLOWER.encode(&outcome.encode())));
    }
    for member in members() {
        lines.push(format!("member {}", HEXLOWER.encode(&member.encode())));
    }
    for (table, key, value) in every_row() {
        lines.push(format!("{table:?} {} {}", HEXLOWER.encode(&key), HEXLOWER.encode(&value)));
    }
    lines.extend(lines_of(crate::tree::tests::claims::every_kind()));
    lines.extend(lines_of(crate::tree::tests::claims::link_and_split()));
    lines.extend(lines_of(roles()));
    lines.extend(lines_of(merge_and_audit()));
    lines.extend(lines_of(crate::tree::tests::claims::checks()));
    let written: String = lines.iter().map(|line| format!("{line}\n")).collect();
    for (number, (line, known)) in lines.iter().zip(KNOWN.lines()).enumerate() {
        assert_eq!(line, known, "line {}", number + 1);
    }
    assert_eq!(written, KNOWN);
}
