//! A public board: whether others can reach it, and whether it serves what its owner expects.

use super::Finding;
use hyper::Method;
use pinfold_base::advice::own;
use pinfold_base::types::{PublicScope, PublicStatus};
use pinfold_client::own::OwnApi;
use pinfold_config::{Config, IpfsSection};
use pinfold_public::Probe;

pub(super) fn check(api: &OwnApi, config: &Config, findings: &mut Vec<Finding>) {
    let status = api.typed::<PublicStatus>(&Method::GET, "/public").ok();
    if config.public_gateway.is_some()
        && status.as_ref().is_some_and(|status| status.board.scope == PublicScope::Off)
    {
        findings.push(Finding::warn(
            "network",
            "the public gateway serves nothing, because this board is private",
            own("public --marked"),
        ));
    }
    let Some(PublicStatus {
        board,
        testing,
        sent_today,
        daily_upload,
        to_announce,
        announce_capacity,
        announce_limited_by,
        announce_behind,
        offline,
        unchecked,
        ..
    }) = status.filter(|status| status.board.scope != PublicScope::Off)
    else {
        return;
    };
    findings.push(match testing || board.is_reachable() {
        true => Finding::ok("network", board.to_string()),
        false => Finding::warn("network", board.to_string(), ""),
    });
    findings.extend(
        offline
            .filter(|why| *why != board.reach || board.is_reachable())
            .map(|why| Finding::warn("network", why, "")),
    );
    // An older daemon has no such route.
    findings.extend(
        api.typed::<Vec<Probe>>(&Method::GET, "/health/public").unwrap_or_default().iter().map(service),
    );
    if board.scope == PublicScope::Marked
        && matches!(&config.ipfs, IpfsSection::Embedded(node) if node.public == PublicScope::All)
    {
        findings.push(Finding::warn(
            "network",
            "this board is set to share all content, but its cluster is not",
            own("public --all"),
        ));
    }
    findings.extend(unchecked.map(|count| {
        let text = format!(
            "the search for private files withholds {count} of this board's public pins; the log names those that have \
             failed it"
        );
        Finding::warn("network", text, "")
    }));
    if daily_upload > 0 && to_announce > announce_capacity {
        let (advice, setting) = match announce_limited_by.as_deref() {
            Some("daily_upload") => (", or allow more traffic", Some("daily_upload=SIZE")),
            Some(_) => (", or allow more connections", Some("new_connections_per_minute=NUMBER")),
            None => ("", None),
        };
        findings.push(Finding::warn(
            "network",
            format!(
                "this board has {to_announce} public CIDs, but can keep only about {announce_capacity} announced (an \
                 estimate for a network of 10,000 servers), so others will not find them all; publish fewer CIDs{advice}"
            ),
            setting.map(|setting| own(&format!("config set ipfs_connector.embedded.{setting}"))).unwrap_or_default(),
        ));
    }
    if daily_upload > 0 && announce_behind {
        findings.push(Finding::warn(
            "network",
            "announcing has fallen so far behind that records expire, and others cannot find some \
             content; if this board has been reachable for hours, allow more connections",
            own("config set ipfs_connector.embedded.new_connections_per_minute=NUMBER"),
        ));
    }
    if daily_upload > 0 && sent_today >= daily_upload {
        let fix = own("config set ipfs_connector.embedded.daily_upload=SIZE");
        findings.push(Finding::warn(
            "network",
            "today's upload limit is used up, so nothing is served or announced",
            fix,
        ));
    }
}

fn service(Probe { key, address, error }: &Probe) -> Finding {
    let kind = match key.as_str() {
        "routers" => "router",
        "gateways" => "gateway",
        "url" => "public gateway",
        _ => "bootstrap node",
    };
    match error {
        None => Finding::ok("network", format!("the {kind} {address} answers")),
        Some(error) if key == "url" => Finding::warn(
            "network",
            format!(
                "this board cannot reach its {kind} at {address}: {error}; \
                 check the proxy or tunnel, and try from outside"
            ),
            "",
        ),
        Some(error) => Finding::warn(
            "network",
            format!("the {kind} {address} does not work: {error}"),
            own(&format!("config set ipfs_connector.embedded.{key}=ADDRESS,…")),
        ),
    }
}
