//! What the boards measure about themselves: on their cards, in `overview`, in the metrics and in alerts.

use crate::support::browser::Browser;
use crate::support::cluster::{cid_of, Cluster, Peer};
use crate::support::files::becomes;
use crate::support::gestures::{LAPTOP, PHONE};
use crate::support::http::send;
use crate::support::write_script;
use pinfold_base::clock::Timestamp;
use serde_json::json;
use std::collections::BTreeMap;
use std::path::Path;

const ALARM: &str = "sys/class/hwmon/hwmon1/in0_lcrit_alarm";

fn write(peer: &Peer, file: &str, text: &str) {
    let path = Path::new(peer.path()).join(file);
    std::fs::create_dir_all(path.parent().expect("a folder")).expect("made");
    std::fs::write(path, text).expect("written");
}

/// Restarts a peer with a Raspberry Pi's sensors, and a month's history of growth up to its current usage.
fn restart_as_pi(peer: &mut Peer) {
    let used = peer.json("GET", "/health/content")["stores"][0]["used"].as_i64().expect("a size");
    peer.stop();
    let today = Timestamp::now().secs / 86_400;
    let history = BTreeMap::from_iter((1..30).map(|ago| (today - ago, used * (30 - ago) / 30)));
    write(peer, "space-history.json", &json!(history).to_string());
    write(peer, "sys/class/thermal/thermal_zone0/type", "cpu-thermal\n");
    write(peer, "sys/class/thermal/thermal_zone0/temp", "51250\n");
    write(peer, "sys/class/hwmon/hwmon1/name", "rpi_volt\n");
    write(peer, ALARM, "0\n");
    let sysfs = Path::new(peer.path()).join("sys");
    peer.spawn_with(&["daemon"], |command| _ = command.env("PINFOLD_SYSFS", sysfs));
    peer.wait_ready();
}

fn photos(megabytes: u64) -> Vec<u8> {
    (0..megabytes * 125_000).flat_map(u64::to_be_bytes).collect()
}

#[test]
fn under_voltage_raises_an_alert_and_all_facts_reach_overview_and_metrics() {
    let mut cluster = Cluster::of(1);
    let (program, told) = (cluster.path("tell"), cluster.path("told"));
    write_script(&program, &format!("#!/bin/sh\necho $PINFOLD_EVENT $PINFOLD_STATE >>{}\n", told.display()));
    let peer = &mut cluster.peers[0];
    peer.put("photos", photos(1));
    peer.edit(|config| {
        config["notifications"] = json!({ "command": program, "delay": "1s" });
        config["ipfs_connector"]["embedded"]["storage_max"] = "20MB".into();
    });
    restart_as_pi(peer);
    let vitals = |query: &str| peer.json("GET", &format!("/overview{query}"))["vitals"][0].take();
    assert_eq!(vitals("")["under_voltage"], false);
    assert!(vitals("")["history"].is_null() && vitals("?history=true")["history"]["content"][29].is_u64());

    write(peer, ALARM, "1\n");
    becomes(true, || vitals("")["under_voltage"].take());
    write(peer, ALARM, "0\n");
    becomes(true, || std::fs::read_to_string(&told).unwrap_or_default().contains("power begun"));

    peer.json("POST", &format!("/pins/{}", cid_of(1)));
    becomes("copying", || vitals("")["jobs"][0]["kind"].take());
    let text = peer.does(&["overview"])
        + &send(peer.figures(), "GET", "/metrics", &[], None).expect("metrics").text();
    for fact in [
        "51 °C, under-voltage",
        "full in about",
        "stronger power supply",
        "  copying: ",
        "\npinfold_under_voltage 1\n",
        "\npinfold_temperature_celsius 51.25\n",
        "\npinfold_store_full_in_seconds ",
        "\npinfold_job_progress_ratio{kind=\"copying\"} 0",
    ] {
        assert!(text.contains(fact), "{fact}: {text}");
    }
}

/// With `$PINFOLD_PICTURES`, this test also generates `docs/pictures/boards.png`.
#[test]
#[ignore = "slow: drives a browser"]
fn each_board_has_a_card_in_its_zone() {
    let Some(browser) = Browser::open() else { return };
    let mut cluster = Cluster::with(3, |n, config| {
        config["cluster"]["peername"] = ["attic", "cellar", "shed"][n].into();
        if n == 0 {
            config["ipfs_connector"]["embedded"]["storage_max"] = "40MB".into();
        }
    });
    let cid = cluster.peers[0].put("photos", photos(8));
    cluster.peers[0].wait_status(&cid, "pinned", 3);
    cluster.peers.iter_mut().for_each(restart_as_pi);
    write(&cluster.peers[1], ALARM, "1\n");
    let shown = |selector: &str| {
        browser.run(&format!(
            "document.dispatchEvent(new Event('visibilitychange')); \
             return [...document.querySelectorAll('#boards :is({selector})')].map((one) => one.textContent).join()"
        ))
    };
    browser.resize(LAPTOP, 700);
    browser.visit(&format!("{}/#/boards", cluster.peers[0].url()));
    becomes("Healthy,Under-voltage,Healthy", || shown(".board-state"));
    for fact in ["Full in about 4 months", "Other use", "Content, 3", "51 °C", "Uptime", "leader"] {
        becomes(true, || shown(".board-card").to_string().contains(fact));
    }
    browser.run("document.getElementById('boards').parentNode.scrollIntoView(); scrollBy(0, -12)");
    browser.picture("boards");

    cluster.peers[0].does(&["peers", "zone", "shed", "village"]);
    cluster.peers[2].kill();
    becomes("Zone home,Healthy,Under-voltage,Zone village,Silent", || shown("h3, .board-state"));
    for width in [PHONE, LAPTOP] {
        browser.screen(width);
        browser.inspect(&format!("cards-{width}"));
    }
    browser.click("Files");
    browser.run("document.getElementById('trust').hidden = false");
    browser
        .wait("document.querySelector('#names li') && document.documentElement.scrollHeight <= innerHeight");
}
