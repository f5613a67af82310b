//! Checks the table in docs/operations/security.md: which ports a peer opens, and to whom, for each way of
//! starting it.

mod unix_sockets;

use crate::support;

use std::time::Duration;
use support::boards::{address, Boards};
use support::wait_for;

/// The heading of the table.
const HEADING: &str = "## Which ports are open by default";
/// Cluster traffic, REST API, proxy, pinning service API, gateway, metrics, IPFS swarm.
const PORTS: [u16; 7] = [9096, 9094, 9095, 9097, 8080, 8888, 4001];
/// The machine that probes the ports from outside.
const VISITOR: usize = 3;

/// Probes a running board and formats the result as a row of the table.
fn row(boards: &Boards, n: usize, started_by: &str) -> String {
    let reaches = |from: usize, ip: &str, port: u16| {
        boards.sh(from, &format!("timeout 5 bash -c '</dev/tcp/{ip}/{port}'")).status.success()
    };
    let mut cells = vec![started_by.to_owned()];
    for port in PORTS {
        let from_afar = reaches(VISITOR, &address(n), port);
        let cell = match from_afar || reaches(n, "127.0.0.1", port) {
            true if from_afar => "network",
            true => "this machine",
            false => "–",
        };
        cells.push(cell.to_owned());
    }
    let page = "curl -s -o /dev/null -D - -H 'Origin: http://page.example' http://127.0.0.1:9094/pins";
    let allowed = boards.ok(n, page).to_lowercase().contains("access-control-allow-origin");
    cells.push(if allowed { "read pins and peers" } else { "nothing" }.to_owned());
    format!("| {} |", cells.join(" | "))
}

#[test]
fn each_way_of_starting_opens_what_the_guide_says() {
    let Some(boards) = Boards::new(VISITOR) else { return };
    let guide = include_str!("../../../docs/operations/security.md");
    let table = guide.split_once(HEADING).expect("the table's heading").1;
    let rows: Vec<&str> = table.lines().skip_while(|line| !line.starts_with("|---")).skip(1).collect();
    let rows: Vec<&str> = rows.into_iter().take_while(|line| line.starts_with('|')).collect();
    let mut found = Vec::new();

    let mut first = boards.start(1, "up", "pinfold up");
    first.wait_for("is ready");
    found.push(row(&boards, 1, "`pinfold up`"));
    let token = boards.ok(1, "pinfold invite");
    let mut second = boards.start(2, "join", &format!("echo {token} | pinfold join"));
    second.wait_for("2 member(s)");
    found.push(row(&boards, 2, "`pinfold join`"));
    second.interrupt();
    first.interrupt();

    let fresh = "rm -rf ~/.pinfold ~/.ipfs-cluster";
    let mut quiet = boards.start(1, "loopback", &format!("{fresh}; pinfold up --loopback"));
    quiet.wait_for("is ready");
    found.push(row(&boards, 1, "`pinfold up --loopback`, the packages"));
    quiet.interrupt();

    let script = format!("{fresh}; ipfs-cluster-service init && ipfs-cluster-service daemon");
    let mut old = boards.start(1, "old", &script);
    // The REST API answers before the other listeners are open.
    old.wait_for(" is ready: ");
    wait_for("the API", Duration::from_secs(60), || {
        let asked = boards.sh(1, "curl -sf http://127.0.0.1:9094/id");
        asked.status.success().then_some(()).ok_or_else(|| format!("{asked:?}"))
    });
    found.push(row(&boards, 1, "`ipfs-cluster-service init`, `daemon`"));
    assert_eq!(found, rows, "docs/operations/security.md, {HEADING}");
}
