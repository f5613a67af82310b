//! A card's backup disk, and the warning that the card shows before it erases a disk.

use crate::support::card::{shows, Card, UsbDisk, PASSWORD, USER};
use crate::support::cluster::PATIENCE;
use crate::support::wait_for;
use serde_json::{json, Value};

const AS_PEER: &str = "setpriv --reuid pinfold --regid pinfold --clear-groups";

fn await_state(card: &Card, state: &str) -> Value {
    card.await_machine(|machine| machine["backup_disk"]["state"] == state)
}

fn await_empty_place(card: &Card) {
    wait_for("an empty place", PATIENCE, || card.sh("test -z \"$(ls -A /media/backup)\""));
    card.sh(&format!("{AS_PEER} mkdir /media/backup/pinfold-backup")).expect_err("the folder is root's");
}

fn back_up(card: &Card, folder: &str) {
    card.sh(&format!("date +%N >/tmp/now; pinfold add /tmp/now --wait; {AS_PEER} pinfold backup --content /media/backup/{folder}"))
        .expect("the peer's user makes a backup");
}

#[track_caller]
fn assert_refused(machine: &Value, why: &str) {
    assert!(machine["job"]["state"] == "failed" && machine["job"].to_string().contains(why), "{machine}");
}

/// A disk with a backup and an unrelated file, both owned by another user.
fn written_by_hand(card: &Card) -> UsbDisk {
    card.sh("echo sea >/tmp/sea; pinfold add /tmp/sea --wait; pinfold backup --content /saved")
        .expect("saved");
    UsbDisk::with(&format!(
        "cp -a {:?} mine; echo hello >mine/letter; chown -R 1234:1234 .",
        card.file("saved")
    ))
}

#[test]
#[ignore = "slow: restarts a card, and waits for it to notice disks"]
fn the_backup_disk_comes_back_after_replugging_and_a_restart() {
    let Some(mut card) = Card::set_up() else { return };
    let disk = UsbDisk::blank();
    let id = card.plug(&disk);
    assert_refused(&card.act("backup_disk", &json!({ "id": id, "erase": false })), "not formatted as");
    let machine = card.act("backup_disk", &json!({ "id": id, "erase": true }));
    assert_eq!(
        (&machine["backup_disk"]["state"], &machine["disks"]),
        (&json!("mounted"), &json!([])),
        "{machine}"
    );
    back_up(&card, "pinfold-backup");
    assert_refused(&card.act("disk", &json!({ "id": id, "erase_backups": true })), "in use");

    let user = card.sh("cd /media/backup; tail -f /dev/null >/dev/null 2>&1 & echo $!").expect("started");
    assert_refused(&card.act("release", &json!({})), "in use");
    card.sh(&format!("kill {user}")).expect("ended");
    let machine = card.act("release", &json!({}));
    assert_eq!(machine["backup_disk"]["state"], "released", "{machine}");
    assert_eq!(machine["disks"][0]["backups"]["count"], 1, "{machine}");
    await_empty_place(&card);
    card.unplug(id);
    await_state(&card, "missing");
    let id = card.plug(&disk);
    await_state(&card, "mounted");

    // Unplug the disk without releasing it, and replace it with one that has the same label.
    card.unplug(id);
    let other = UsbDisk::blank();
    other.sh("mkfs.ext4 -q -L pinfold-backup $DISK");
    let id = card.plug(&other);
    card.await_machine(|machine| machine["disks"][0]["holds"][0] == "pinfold-backup");
    await_empty_place(&card);
    assert_eq!(card.act("backup_disk", &json!({ "id": id, "erase": false }))["job"]["state"], "done");

    card.cut_power();
    card.unplug(id);
    card.plug(&disk);
    card.power_on();
    await_state(&card, "mounted");
    back_up(&card, "pinfold-backup");

    card.cut_power();
    std::fs::write(card.file("data/card/stage.json"), r#"{"stage": "erasing"}"#).expect("written");
    card.power_on();
    card.await_welcome("/backups", |choices| choices["backups"][1].is_object());
    await_empty_place(&card);
}

#[test]
#[ignore = "slow: sets up a card, and formats disks"]
fn a_disk_with_backups_is_only_read_once_and_not_erased_unknowingly() {
    let Some(card) = Card::set_up() else { return };
    let disk = written_by_hand(&card);
    // Mark the journal as dirty, as after a power cut. An ordinary read-only mount would write to it.
    disk.sh("debugfs -w -R 'feature needs_recovery' $DISK");
    let (_, written) = disk.traffic();
    let id = card.plug(&disk);
    let machine = card.await_machine(|machine| machine["disks"][0].is_object());
    let backups = &machine["disks"][0]["backups"];
    assert!(
        backups["count"] == 1 && backups["newest"].is_string() && backups["complete"] == true,
        "{machine}"
    );
    assert_refused(&card.act("disk", &json!({ "id": id })), "holds pinfold backups");
    assert_refused(&card.act("backup_disk", &json!({ "id": id, "erase": true })), "holds pinfold backups");
    let (read, _) = disk.traffic();
    (0..5).for_each(|_| drop(card.api("/machine").expect("an answer")));
    assert_eq!(disk.traffic(), (read, written));

    assert_eq!(card.act("backup_disk", &json!({ "id": id, "erase": false }))["job"]["state"], "done");
    back_up(&card, "mine");
    back_up(&card, "pinfold-backup");
    assert_eq!(card.sh("stat -c %u /media/backup /media/backup/mine/letter"), Ok("1234\n1234".into()));
    assert_eq!(card.act("release", &json!({ "forget": true }))["backup_disk"]["state"], "none");

    let machine = card.act("disk", &json!({ "id": id, "erase_backups": true }));
    assert_eq!(
        (&machine["content"], &machine["disks_for_backups"]),
        (&json!("disk"), &json!([])),
        "{machine}"
    );
    assert_refused(&card.act("backup_disk", &json!({ "id": id, "erase": true })), "in use");
}

#[test]
#[ignore = "slow: drives a browser"]
fn an_admin_chooses_and_releases_the_backup_disk_on_the_page() {
    let Some(card) = Card::set_up() else { return };
    let disk = written_by_hand(&card);
    card.plug(&disk);
    card.await_machine(|machine| machine["disks"][0].is_object());
    card.browse(|browser| {
        browser.sign_in(USER, PASSWORD);
        shows(
            browser,
            "A backup disk is here: Pocket Disk, 2.0 GB. It holds a pinfold backup from",
            "card-backup-news",
        );
        browser.click("Erase it for files …");
        shows(browser, "This is a backup disk.", "card-backup-erase");
        browser.click("Cancel");
        browser.click("Use it for backups …");
        browser.choose("#form select", "\u{e015}");
        shows(browser, "Erase the backups and use it", "card-backup-format");
        browser.choose("#form select", "\u{e013}");
        shows(browser, "everybody's files and the cluster's keys, unencrypted", "card-backup-keep");
        browser.click("Use it as it is");
        browser.click("Boards");
        shows(browser, "Release it before you unplug it", "card-backup-mounted");
        card.sh("test -e /media/backup/mine/letter").expect("nothing was erased");
        browser.run("document.getElementById('machine').scrollIntoView()");
        browser.click("Release");
        shows(browser, "You can unplug the backup disk", "card-backup-released");
    });
}

#[test]
#[ignore = "slow: sets up a card, and formats disks"]
fn a_mirror_disk_is_mounted_beside_the_backup_disk_and_never_gets_backups() {
    let Some(card) = Card::set_up() else { return };
    let (backups, stick) =
        (written_by_hand(&card), UsbDisk::with("mkdir pinfold-mirrors; chown -R 1234:1234 ."));
    let (backup_id, stick_id) = (card.plug(&backups), card.plug(&stick));
    assert_eq!(card.act("backup_disk", &json!({ "id": stick_id, "erase": false }))["job"]["state"], "failed");
    assert_eq!(card.act("mirror_disk", &json!({ "id": backup_id }))["job"]["state"], "failed");
    card.act("backup_disk", &json!({ "id": backup_id, "erase": false }));
    let machine = card.act("mirror_disk", &json!({ "id": stick_id }));
    assert_eq!(
        [&machine["backup_disk"]["state"], &machine["mirror_disk"]["state"]],
        ["mounted"; 2],
        "{machine}"
    );
    card.sh(&format!("pinfold mkdir Log; pinfold mirror offer Log; {AS_PEER} pinfold mirror sync --assign Log /media/mirror")).expect("the peer's user writes");
    assert_eq!(card.act("release_mirror_disk", &json!({}))["mirror_disk"]["state"], "released");
    card.act("release", &json!({}));
    assert_eq!(card.act("backup_disk", &json!({ "id": stick_id, "erase": false }))["job"]["state"], "failed");
}
