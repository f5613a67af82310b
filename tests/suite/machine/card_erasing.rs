//! A card deletes no last copy unasked.

use crate::support::card::{is_idle, Card, UsbDisk};
use crate::support::files::becomes;
use serde_json::{json, Value};

const ADD: &str = "cd /tmp; head -c 12000000 /dev/urandom >film; pinfold add film --wait";

fn erase(card: &Card) {
    card.sh(r#"curl -sf --unix-socket /run/pinfold-card/socket -d '{"erase": true}' http://card/reset"#)
        .expect("accepted");
}

fn move_to(card: &Card, disk: &UsbDisk) -> Value {
    let id = card.plug(disk);
    card.await_machine(|machine| machine["disks"][0].is_object());
    card.act("disk", &json!({ "id": id }))
}

#[test]
#[ignore = "slow: sets up a card"]
fn an_erase_is_called_off_until_another_board_has_the_files() {
    let Some(card) = Card::set_up() else { return };
    card.sh(ADD).unwrap();
    card.sh("pinfold -c /tmp/small init --loopback --randomports
        pinfold invite >/tmp/token
        CLUSTER_EMBEDDED_STORAGEMAX=10MB pinfold -c /tmp/small join --closed </tmp/token >/tmp/small.log 2>&1 &")
        .unwrap();
    becomes(Ok::<_, String>(String::new()), || {
        card.sh("grep -q 'is ready' /tmp/small.log || cat /tmp/token /tmp/small.log /none")
    });
    erase(&card);
    card.await_machine(|machine| machine["job"].to_string().contains("nothing was erased"));
    card.sh(r#"curl -sf --unix-socket /run/pinfold-card/socket -d '{"erase": false}' http://card/reset"#)
        .unwrap();
    card.await_welcome("/state", |state| state["set_up"] == false && is_idle(state));
    erase(&card);
    card.await_machine(|machine| machine["job"].to_string().contains("nothing was erased"));
    card.sh("pinfold cat film | cmp - /tmp/film; pinfold pin rm film").unwrap();
    erase(&card);
    let state = card.await_welcome("/state", |state| state["set_up"] == false && is_idle(state));
    assert_eq!(state["job"], Value::Null);
    card.sh("pinfold -c /tmp/small mkdir alone").expect("the other board has a majority");
}

#[test]
#[ignore = "slow: sets up a card, and formats disks"]
fn an_erase_mounts_its_own_disk_and_spares_that_of_another_board() {
    for is_own in [true, false] {
        let Some(mut card) = Card::set_up() else { return };
        let disk = UsbDisk::blank();
        assert_eq!(move_to(&card, &disk)["content"], "disk");
        if !is_own {
            card.sh("printf %032d 7 >/srv/blocks/ipfs/store-id").unwrap();
        }
        card.cut_power();
        std::fs::write(card.file("data/card/stage.json"), r#"{"stage": "erasing"}"#).unwrap();
        card.power_on();
        assert_eq!(card.await_welcome("/state", is_idle)["job"].is_null(), is_own);
        assert_eq!(card.sh("mountpoint -q /srv/blocks; ls /srv/blocks").unwrap().contains("ipfs"), !is_own);
    }
}

#[test]
#[ignore = "slow: sets up a card, and formats disks"]
fn neither_a_bad_disk_nor_a_lost_record_of_the_set_up_costs_the_files() {
    let Some(mut card) = Card::set_up() else { return };
    let disk = UsbDisk::blank();
    card.sh(ADD).unwrap();
    card.sh("printf '#!/bin/sh\\necho rot 1<>/srv/blocks/ipfs/00000001.blocks; true' >/tmp/sync
        chmod +x /tmp/sync; mount --bind /tmp/sync /usr/bin/sync")
        .unwrap();
    let machine = move_to(&card, &disk);
    assert!(machine["content"] == "card" && machine["job"].to_string().contains("has not kept"), "{machine}");
    card.cut_power();
    std::fs::remove_file(card.file("data/card/stage.json")).unwrap();
    card.power_on();
    assert_eq!(card.await_welcome("/state", is_idle)["set_up"], true);
}
