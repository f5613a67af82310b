//! Random sequences in which one CID is only ever pinned directly, or kept as a file or folder. No step asks
//! to publish more than its first block for good.

use super::direct_folders::{end_request, request};
use crate::support::cluster::{cid_of, Cluster, Peer};
use crate::support::dice::Dice;
use crate::support::http::send;
use crate::support::logins::open_to_users;
use serde_json::Value;

const STEPS: u64 = 40;
/// Only Kubo's API keeps the old pin until the new one has arrived.
const REPLACE: &str = "ipfs pin update CID DEAD";
const COMMANDS: [&str; 16] = [
    "pin add --no-status --mode=direct CID",
    "pin add --no-status --mode=direct --public CID",
    "pin rm --no-status CID",
    "add -r --chunker=size-2 --into ann FILE",
    "share CID",
    "pin import --public LIST",
    REPLACE,
    "pin rm --no-status DEAD",
    "rm ann/file",
    "removed --restore ann/file",
    "removed --empty",
    "backup --content NEW",
    "backup --content NEW",
    "restore --accounts OLD",
    "restore --no-accounts OLD",
    "pin import OLD/pinset-000001.ndjson",
];
/// Half of the sequences have these too.
const COMMON: [&str; 4] = ["add -r --chunker=size-2 FILE", "mv file ann", "rm file", REQUEST];
const REQUEST: &str = "request CID, and end that";

/// On `--all`, a plain pin without a mark is shared as soon as no private file has its CID.
/// A backup saves the pin of a common file that way.
fn could_publish_all(board: &Peer, cid: &str, was_common: bool) -> bool {
    let (_, record) = board.request("GET", &format!("/allocations/{cid}")).expect("an answer");
    let record: Value = serde_json::from_str(&record).expect("JSON");
    record["mode"] == "recursive"
        && match record["metadata"]["pinfold.public"].as_str() {
            Some(mark) => mark == "true",
            None => !was_common && board.does(&["ls", "--pins"]).contains(cid),
        }
}

/// Returns how many commands succeeded.
fn try_sequence(mut dice: Dice) -> u64 {
    let cluster = Cluster::with(1, |_, config| open_to_users(config));
    let board = &cluster.peers[0];
    board.add_user("ann", &[]);
    let inside = *dice.pick(&["file", "file/inner"]);
    let file = format!("{}/file", cluster.local("local", &[(inside, "several blocks")]));
    let cid = board.does(&["add", "-Qr", "--no-pin", "--chunker=size-2", &file]).trim().to_owned();
    let list = format!("{}/list", cluster.local("local", &[("list", &format!("{cid} direct\n"))]));
    let (mut backups, mut succeeded) = (Vec::<String>::new(), 0);
    let was_common = *dice.pick(&[false, true]);
    let commands = [&COMMANDS[..], if was_common { &COMMON } else { &[] }].concat();
    for step in 0..STEPS {
        let (command, new) = (*dice.pick(&commands), cluster.local(&format!("backup{step}"), &[]));
        let old = if backups.is_empty() { &new } else { dice.pick(&backups) };
        let words = command.split(' ').map(|word| match word {
            "FILE" => file.clone(),
            "LIST" => list.clone(),
            "DEAD" => cid_of(1),
            "NEW" => new.clone(),
            _ if word.starts_with("OLD") => word.replacen("OLD", old, 1),
            _ => word.replace("CID", &cid),
        });
        let words = Vec::from_iter(words);
        let is_done = if command == REPLACE {
            let call = format!("/api/v0/pin/update?arg={cid}&arg={}", cid_of(1));
            send(board.proxy(), "POST", &call, &[], None).expect("an answer").status == 200
        } else if command == REQUEST {
            end_request(board, &request(board, &cid));
            true
        } else {
            board.ctl(&Vec::from_iter(words.iter().map(String::as_str))).status.success()
        };
        eprintln!("step {step}: {command} ({is_done}), with OLD = {old}");
        succeeded += u64::from(is_done);
        backups.extend((is_done && command.ends_with("NEW")).then_some(new));
        assert!(!could_publish_all(board, &cid, was_common), "after step {step}");
    }
    succeeded
}

#[test]
#[ignore = "slow: CPU time"]
fn direct_pins_and_private_files_never_add_up_to_a_public_file() {
    let (mut dice, sequences) =
        (Dice::new("direct_search"), testkit::number("PINFOLD_SEQUENCES").unwrap_or(10));
    let succeeded: u64 = (0..sequences).map(|_| try_sequence(dice.fork())).sum();
    assert!(succeeded > sequences * STEPS / 4, "only {succeeded} commands succeeded");
}
