//! Kills the emulator at random moments of the first start, set-up, writes and updates. A kill loses
//! everything that the board has not yet sent to its disk. It does not simulate a card that tears or reorders
//! writes.

use crate::lan::Lan;
use crate::machine::{Kind, Machine};
use crate::packages::revised;
use crate::support::dice::Dice;
use crate::support::wait_for;
use crate::updates::await_revision;
use crate::{eventually, sh, SLOW};
use serde_json::json;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// A short timeout for curl, because the write in flight at a power cut is never answered.
const IMPATIENT: [&str; 2] = ["--max-time", "15"];

struct Cuts<'l> {
    board: Machine<'l>,
    dice: Dice,
    count: usize,
    acknowledged: Vec<String>,
}

fn content(name: &str) -> String {
    name.repeat(4_000)
}

impl Cuts<'_> {
    fn cut(&mut self, when: &str) {
        self.board.cut_power();
        self.count += 1;
        eprintln!("cut {}: {when}; {} files are acknowledged", self.count, self.acknowledged.len());
        self.board.power_on();
    }

    /// Cuts the power after a random delay of at most `limit`.
    fn cut_within(&mut self, limit: Duration, when: &str) {
        std::thread::sleep(self.dice.millis(0, limit.as_millis() as u64));
        self.cut(when);
    }

    /// Writes files until the power goes, at a random moment after `ready` has returned.
    fn cut_while_writing(&mut self, limit: Duration, when: &str, ready: impl FnOnce(&Machine<'_>)) {
        let (board, round, stop) = (&self.board, self.count, AtomicBool::new(false));
        let pause = self.dice.millis(0, limit.as_millis() as u64);
        let written = std::thread::scope(|scope| {
            let names =
                (0..1_000).map(|n| format!("{round}-{n}.txt")).take_while(|_| !stop.load(Ordering::Relaxed));
            let writer = scope.spawn(move || {
                names
                    .take_while(|name| board.write_with(name, &content(name), &IMPATIENT).is_ok())
                    .collect::<Vec<_>>()
            });
            ready(board);
            std::thread::sleep(pause);
            board.kill();
            stop.store(true, Ordering::Relaxed);
            writer.join().expect("a writer")
        });
        self.acknowledged.extend(written.iter().cloned());
        self.cut(when);
        assert_eq!(self.board.await_ready()["problems"], json!([]));
        written.iter().for_each(|name| self.board.await_file(name, &content(name)));
    }

    /// The data partition's type in the card's partition table, or 0 if there is no such partition.
    fn data_partition(&self) -> u8 {
        let mut sector = [0; 512];
        let card = std::fs::File::open(self.board.file("card"));
        card.and_then(|mut card| std::io::Read::read_exact(&mut card, &mut sector)).expect("a table");
        sector[446 + 3 * 16 + 4]
    }

    fn await_data_partition(&self, wanted: u8) {
        wait_for("the data partition", SLOW, || {
            (self.data_partition() == wanted).then_some(()).ok_or(String::new())
        });
    }
}

#[test]
fn twenty_power_cuts_lose_nothing() {
    let lan = Lan::with_router();
    let board = Machine::new(&lan, Kind::Pc, 1);
    board.put("pinfold.txt", lan.ssh_setting());
    let mut cuts = Cuts { board, dice: Dice::new("power cuts"), count: 0, acknowledged: Vec::new() };
    let second = Duration::from_secs(1);

    cuts.board.power_on();
    cuts.await_data_partition(0xda);
    cuts.cut_within(second / 4, "while the data partition is formatted");
    cuts.await_data_partition(0x83);
    cuts.cut_within(3 * second, "in the first start");
    for _ in 0..2 {
        if eventually("the set-up page", || cuts.board.state())["set_up"] == false {
            cuts.board.ask_to_start();
        }
        cuts.cut_within(6 * second, "during set-up");
    }
    if eventually("the set-up page", || cuts.board.state())["set_up"] == false {
        cuts.board.ask_to_start();
    }
    cuts.board.await_ready();
    for _ in 0..5 {
        cuts.cut_while_writing(5 * second, "while files are written", |_| {});
    }

    cuts.board.cut_power();
    let table = || sh("head -c 512 \"$1\" | cksum", &[&lan.file("1.card")]);
    let small = table();
    sh("truncate -s 64G \"$1\"", &[&cuts.board.file("card")]);
    cuts.board.power_on();
    wait_for("a larger partition", SLOW, || (table() != small).then_some(()).ok_or(String::new()));
    cuts.cut_within(3 * second, "while the data partition grows");
    cuts.board.await_ready();
    cuts.board.ssh("test $(df -m --output=size /data | tail -n 1) -gt 55000");

    // Time one complete update, to learn how long its steps take on this machine.
    let mut revision = 2;
    let begin = |board: &Machine<'_>, revision: usize, step: &str| {
        board.upload(&revised(&lan, "pinfold", revision, ":")).expect("accepted");
        board.act("update", &json!({ "from": "uploads" }));
        board.await_api("/machine", "/job/text", step);
    };
    begin(&cuts.board, revision, "Copying the system");
    let began = Instant::now();
    eventually("the end of the update", || cuts.board.api("/health", &[]).err().ok_or("it runs".into()));
    let whole = began.elapsed();
    await_revision(&cuts.board, "pinfold", revision);
    while cuts.count < 20 {
        revision += 1;
        let before = cuts.board.revision("pinfold").expect("a revision");
        // The limit exceeds the update's duration, so that some cuts hit the restart that follows.
        cuts.cut_while_writing(whole * 3 / 2, "during an update", |board| {
            begin(board, revision, "Copying the system")
        });
        let now = eventually("SSH", || cuts.board.revision("pinfold"));
        eprintln!("it came back with the {} system", if now == before { "old" } else { "new" });
        assert!([before, revision].contains(&now), "revision {now}");
        await_revision(&cuts.board, "pinfold", now);
        assert_eq!(cuts.board.ssh("dpkg --audit; dpkg --verify pinfold | grep /usr/bin; e2fsck -fn $(findmnt -no SOURCE /) >/dev/null 2>&1"), "");
    }
    assert!(cuts.acknowledged.len() >= 20, "only {} files were written", cuts.acknowledged.len());
    cuts.acknowledged.iter().for_each(|name| cuts.board.await_file(name, &content(name)));
}
