//! Checks that every pin has its copies, and that there is space for more.

use super::Finding;
use pinfold_base::advice::command;
use pinfold_base::text::counted;
use pinfold_base::types::ConnectGraph;
use pinfold_client::own::OwnApi;
use pinfold_cluster::{BoardScrub, ContentHealth, MemberStore, PinTally, UnfetchedPins};
use pinfold_config::{Config, IpfsSection, Network, PeerFolder};
use std::time::Duration;

/// How long the daemon may take to look at all pins and ask all members.
const REPLY_TIMEOUT: Duration = Duration::from_secs(40);

/// Asks the running daemon, and returns its answer.
pub(super) fn check(
    folder: &PeerFolder,
    config: &Config,
    findings: &mut Vec<Finding>,
) -> Option<ContentHealth> {
    let api = OwnApi::of(folder, config, REPLY_TIMEOUT).ok()?;
    // An older daemon has no such route.
    let health: ContentHealth = serde_json::from_value(api.get("/health/content").ok()?).ok()?;
    let at = command(folder.path(), "");
    let at = at.trim_end();
    let private = matches!(&config.ipfs, IpfsSection::Embedded(node) if node.network == Network::Private);
    findings.extend(pins(&health, at, config.cluster.disable_repinning, private));
    if [&health.lost, &health.awaited, &health.short, &health.copying].iter().any(|group| group.count > 0) {
        let graph = api.get("/health/graph").ok().and_then(|graph| serde_json::from_value(graph).ok());
        findings.extend(graph.as_ref().and_then(disconnected_nodes));
    }
    findings.extend(zones(&health, at));
    findings.extend(health.scrubs.iter().filter_map(|board| disk(board, at)));
    findings.extend(health.stores.iter().filter_map(|store| free_space(store, at, &config.ipfs)));
    Some(health)
}

fn zones(health: &ContentHealth, at: &str) -> Option<Finding> {
    if let Some(backlog) = &health.zone_backlog {
        let what = match backlog.files {
            0 => "a board is out of reach, so some files may not be in every zone yet".to_owned(),
            1 => "1 file is not in every zone yet".to_owned(),
            files => format!("{files} files are not in every zone yet"),
        };
        return Some(Finding::warn("zones", what, format!("nothing, while the copying goes on; otherwise check the other zone's line and space: {at} overview")));
    }
    let what = match health.ungrouped? {
        0 => "the boards' tags differ, but they are all in one zone".to_owned(),
        count => format!(
            "the boards' tags differ but their zones do not, which leaves {} not spread over the tags",
            counted(count, "pin")
        ),
    };
    Some(Finding::warn(
        "zones",
        what,
        format!(
            "if a board is in another house, keep it from slowing uploads down: {at} peers zone BOARD NAME"
        ),
    ))
}

/// Two boards whose IPFS nodes do not see each other.
fn disconnected_nodes(graph: &ConnectGraph) -> Option<Finding> {
    let sees = |one: &str, other: &str| {
        graph.ipfs_links.get(one).is_some_and(|seen| seen.iter().any(|id| id == other))
    };
    let nodes: Vec<_> = graph.cluster_to_ipfs.iter().collect();
    let mut pairs =
        nodes.iter().enumerate().flat_map(|(n, one)| nodes[n + 1..].iter().map(move |other| (one, other)));
    let (one, other) = pairs.find(|((_, a), (_, b))| a != b && !sees(a, b) && !sees(b, a))?;
    let name = |peer: &String| graph.id_to_peername.get(peer).unwrap_or(peer).clone();
    Some(Finding::warn(
        "ipfs",
        format!(
            "the IPFS nodes of {} and {} do not see each other: content that one of them has does not reach the other",
            name(one.0),
            name(other.0)
        ),
        "let each reach the other's IPFS port; an embedded node and a Kubo need the same private network (pinfold swarm-key)",
    ))
}

fn pins(health: &ContentHealth, at: &str, disable_repinning: bool, private: bool) -> Vec<Finding> {
    let describe = |group: &PinTally, one: &str, many: &str| match group.count {
        1 => format!("{} {one}", group.example),
        n => format!("{n} pins {many}, for example {}", group.example),
    };
    // After a migration the content may still be in Kubo, which a private embedded node cannot reach.
    let kubo = match private {
        true => format!("; to copy it from a Kubo of yours: {at} pin import --from-kubo API"),
        false => String::new(),
    };
    let mut findings = Vec::new();
    if health.lost.count > 0 {
        let others = match disable_repinning {
            true => format!(
                " (other boards take it over only after `{at} config set cluster.disable_repinning=false` on every board, and a restart)"
            ),
            false => String::new(),
        };
        findings.push(Finding::fail(
            "content",
            describe(&health.lost, "is on no reachable board", "are on no reachable board"),
            format!(
                "start the board that has it, or add the same files again{others}{kubo}    (the files: {at} ls --lost)"
            ),
        ));
    }
    for UnfetchedPins { reason, group } in &health.never_fetched {
        let what =
            format!("{}: {}", describe(group, "was never fetched", "were never fetched"), reason.cause());
        let fix = format!("{} ({at} {}){kubo}", reason.remedy(), reason.command(&group.example));
        findings.push(Finding::fail("content", what, fix));
    }
    let searched = PinTally {
        count: health.awaited.count.saturating_sub(health.never_fetched_count()),
        ..health.awaited.clone()
    };
    if searched.count > 0 {
        findings.push(Finding::warn(
            "content",
            describe(&searched, "is not on any board yet and being searched for", "are not on any board yet and being searched \
                for"),
            format!(
                "nothing, if it was pinned a moment ago; otherwise add the same files again, or start a node that has them{kubo}    (how far it is: {at} status --filter pinning,queued)"
            ),
        ));
    }
    if health.short.count > 0 {
        let fix = match disable_repinning {
            true => format!(
                "start the boards that are off, or let others make copies: run {at} config set cluster.disable_repinning=false on every board, and restart them"
            ),
            false => format!(
                "start the boards that are off, or add one; retry failed pins with: {at} recover    (the files: {at} ls --at-risk)"
            ),
        };
        findings.push(Finding::warn(
            "content",
            describe(&health.short, "has too few copies", "have too few copies"),
            fix,
        ));
    }
    if health.copying.count > 0 {
        findings
            .push(Finding::ok("content", describe(&health.copying, "is being copied", "are being copied")));
    }
    let mut unanswered = health.unanswered.clone();
    for MemberStore { peername, error, .. } in health.stores.iter().filter(|store| store.opening) {
        unanswered.retain(|name| name != peername);
        findings.push(Finding::warn(
            "content",
            format!("on {peername}, {error}"),
            "wait, and leave that board switched on",
        ));
    }
    if !unanswered.is_empty() {
        let what = format!("the copies on {} could not be checked", unanswered.join(", "));
        findings.push(Finding::warn("content", what, "check the power and network there"));
    }
    if findings.is_empty() {
        let what = match (health.complete, health.pins) {
            (true, 0) => "the cluster keeps nothing yet".to_owned(),
            (true, 1) => "the only pin has its copies".to_owned(),
            (true, pins) => format!("all {pins} pins have their copies"),
            (false, pins) => format!(
                "no copies of {} are missing, as far as there was time to check",
                counted(pins, "pin")
            ),
        };
        findings.push(Finding::ok("content", what));
    }
    findings
}

/// A disk that keeps damaging blocks, has damaged a whole file, or has blocks that are not repaired yet.
fn disk(board: &BoardScrub, at: &str) -> Option<Finding> {
    let BoardScrub { peername, status, incident, .. } = board;
    if status.failing {
        return Some(Finding::fail(
            "content",
            format!("{peername} keeps finding damaged blocks, {} so far", status.damaged),
            format!("unless a cable was loose, replace its card or disk: add a board with a new one ({at} invite), then run {at} peers rm for this one"),
        ));
    }
    if status.unrepaired == 0 && !incident.is_empty() {
        return Some(Finding::warn(
            "content",
            format!("{peername} has found damage on its card or disk: {incident}"),
            format!("verify the rest: {at} scrub --wait"),
        ));
    }
    (status.unrepaired > 0).then(|| {
        Finding::warn(
            "content",
            format!("{peername} has damaged blocks that it could not fetch again yet: {}", status.unrepaired),
            format!("start the boards that are off, or add the same files again    (the files: {at} ls --lost --at-risk)"),
        )
    })
}

/// A store that is full, or soon will be.
fn free_space(store: &MemberStore, at: &str, ipfs: &IpfsSection) -> Option<Finding> {
    if !store.is_nearly_full() && !store.is_full() {
        return None;
    }
    let key = match ipfs {
        IpfsSection::Embedded(_) => "ipfs_connector.embedded.storage_max",
        IpfsSection::Http(_) => "Datastore.StorageMax of its IPFS daemon",
    };
    let mb = |bytes: u64| format!("{:.1} MB", bytes as f64 / 1e6);
    let (used, limit) = (mb(store.used), mb(store.limit));
    let fix = format!(
        "remove files ({at} rm PATH), then run {at} removed --empty and {at} ipfs gc; or keep large folders on fewer \
         boards than there are ({at} copies FOLDER N, then {at} rebalance); or give that board a larger disk, or raise \
         {key} there"
    );
    Some(if store.is_full() {
        Finding::fail("content", format!("the store of {} is full: {used} of {limit}", store.peername), fix)
    } else {
        Finding::warn(
            "content",
            format!("the store of {} is nearly full: {used} of {limit}", store.peername),
            fix,
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::Severity;
    use pinfold_config::EmbeddedSection;

    #[test]
    fn a_store_is_full_before_its_last_byte() {
        let level = |used: u64, limit: u64| {
            let store = MemberStore { used: used << 20, limit: limit << 20, ..MemberStore::default() };
            free_space(&store, "pinfold", &IpfsSection::Embedded(EmbeddedSection::default())).map(|f| f.level)
        };
        assert_eq!(level(89, 100), None);
        assert_eq!(level(90, 100), Some(Severity::Warn));
        assert_eq!(level(49, 50), Some(Severity::Fail), "no room for a block");
        assert_eq!(level(995, 1_000), Some(Severity::Fail));
        assert_eq!(level(2_000, 1_000), Some(Severity::Fail), "the limit was lowered");
        assert_eq!(level(5, 0), None, "no limit");
    }

    #[test]
    fn pins_without_a_copy_are_told_with_what_helps() {
        let group = |count| PinTally { count, example: "bafy".into() };
        let mut health = ContentHealth { pins: 9, complete: true, ..ContentHealth::default() };
        let all = pins(&health, "pinfold", false, true);
        assert_eq!(
            (all.len(), all[0].level, all[0].what.as_str()),
            (1, Severity::Ok, "all 9 pins have their copies")
        );
        (health.lost, health.short) = (group(1), group(3));
        let all = pins(&health, "pinfold", true, true);
        assert_eq!(all[0].level, Severity::Fail);
        assert!(
            all[0].what == "bafy is on no reachable board" && !all[0].fix.contains("pin rm"),
            "{}",
            all[0].fix
        );
        assert!(all[1].what.starts_with("3 pins have too few copies"), "{}", all[1].what);
        assert!(all[1].fix.contains("cluster.disable_repinning=false"), "{}", all[1].fix);
    }

    #[test]
    fn nodes_that_do_not_see_each_other_are_told_by_the_names_of_their_boards() {
        let graph = |links: &[(&str, &str)]| {
            let mut graph = ConnectGraph::default();
            for board in ["a", "b", "c"] {
                graph.cluster_to_ipfs.insert(format!("peer-{board}"), board.to_owned());
                graph.id_to_peername.insert(format!("peer-{board}"), format!("board {board}"));
            }
            for (one, other) in links {
                graph.ipfs_links.entry((*one).to_owned()).or_default().push((*other).to_owned());
            }
            graph
        };
        // A link counts if either side reports it.
        assert_eq!(disconnected_nodes(&graph(&[("a", "b"), ("a", "c"), ("c", "b")])), None);
        let found = disconnected_nodes(&graph(&[("a", "b"), ("a", "c")])).expect("two of them");
        assert!(found.what.contains("board b and board c do not see each other"), "{}", found.what);
    }
}
