//! `pin import --from`: pins what a pinning service has, and waits until the cluster has fetched it.

use super::client::{Client, Query};
use super::commands::PinImport;
use super::ctl::Ctl;
use super::failure::{Failure, Outcome};
use super::import::{send, ListUpload};
use super::output::Encoding;
use super::pinning_service::{self, RemoteService, Request};
use super::progress::{Progress, Unit};
use super::secrets;
use super::text::plain;
use super::wait::{self, WaitOptions};
use cid::Cid;
use hyper::{Method, Uri};
use libp2p::Multiaddr;
use pinfold_base::advice::here;
use pinfold_base::error::{Context as _, Error};
use pinfold_base::types::{GlobalPinInfo, PinJson, PublicScope, PublicStatus};
use pinfold_net::public::{ip_of, is_global};
use pinfold_net::split_p2p;
use pinfold_tracker::TrackerStatus;
use serde_json::{json, Value};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{stderr, BufWriter, Seek as _, Write as _};
use std::net::ToSocketAddrs as _;
use std::time::{Duration, Instant};

const TOKEN_VARIABLE: &str = "PINFOLD_SERVICE_TOKEN";
const MAX_TOKEN: usize = 8 << 10;
const MAX_ORIGINS: usize = 20;
const STATUSES_AT_ONCE: usize = 50;
const SPOOLING: &str = "keeping the list in a temporary file";

pub(super) fn run(ctl: &mut Ctl<'_>, query: &Query, url: &str, args: &PinImport) -> Outcome {
    let timeout =
        wait::timeout(&WaitOptions { timeout: args.wait_timeout.clone(), ..WaitOptions::default() })?;
    let is_local = is_local(url)?;
    if !args.dry_run {
        check_board(ctl.client, args.public)?;
    }
    let token = token()?;
    let service = RemoteService::new(url, &token);

    let (mut spool, mut cids) = (BufWriter::new(tempfile::tempfile().context(SPOOLING)?), BTreeSet::new());
    let mut is_empty = true;
    let unlisted = pinning_service::list(
        |span| service.page(span),
        |request| {
            is_empty = false;
            // A second request for a CID would only be rejected, or rename the pin.
            match request.pin.cid.parse::<Cid>().is_ok_and(|cid| !cids.insert(cid)) {
                true => Ok(()),
                false => writeln!(spool, "{}", line(request, is_local)).context(SPOOLING),
            }
        },
    )?;
    if is_empty && unlisted == 0 {
        return Ok(writeln!(stderr(), "the service has no pins for this token")?);
    }
    let mut file = spool.into_inner().map_err(std::io::Error::from).context(SPOOLING)?;
    let total = file.stream_position().context(SPOOLING)?;
    file.rewind().context(SPOOLING)?;
    let imported = send(ctl, query, ListUpload { source: Box::new(file), name: url, total }, args.dry_run);
    if unlisted > 0 {
        writeln!(
            stderr(),
            "the service counts {unlisted} more pins than it lists: export those there, and import the file"
        )?;
    }
    if !args.dry_run && matches!(imported, Ok(()) | Err(Failure::Found)) {
        wait_for_content(ctl, Vec::from_iter(cids), timeout)?;
    }
    imported.and(if unlisted > 0 { Err(Failure::Found) } else { Ok(()) })
}

/// Whether the service is in a private network.
fn is_local(url: &str) -> Outcome<bool> {
    let parsed = url.parse::<Uri>().ok().filter(|url| matches!(url.scheme_str(), Some("http" | "https")));
    let Some(host) = parsed.as_ref().and_then(Uri::host) else {
        return Err(Failure::argument(
            "parsing from",
            format!("\"{}\" is not an http or https URL", plain(url)),
        ));
    };
    let mut addresses = (host.trim_matches(['[', ']']), 0).to_socket_addrs().into_iter().flatten();
    Ok(addresses.any(|address| !is_global(address.ip())))
}

fn check_board(client: &Client, marks_public: bool) -> Outcome {
    let refusal = match client.ask::<PublicStatus>(&Method::GET, "/public")?.0.board.scope {
        PublicScope::Off => "this board is private, so it cannot fetch from a pinning service: run `pinfold public --marked`",
        PublicScope::Marked if !marks_public => {
            "this board fetches only what is marked public: add --public, which also announces and serves these pins"
        }
        _ => return Ok(()),
    };
    Err(Error::invalid(here(refusal)).into())
}

fn token() -> Outcome<String> {
    let token = match std::env::var(TOKEN_VARIABLE) {
        Ok(token) => token,
        Err(_) => secrets::line("Token of the service", MAX_TOKEN)?,
    };
    let token = token.trim().trim_start_matches("Bearer ");
    if !(1..=MAX_TOKEN).contains(&token.len()) || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(Error::invalid(format!(
            "the service's token is missing or damaged: set {TOKEN_VARIABLE} to it"
        ))
        .into());
    }
    Ok(token.to_owned())
}

/// A pin as `POST /pins` reads it. A board dials any origin, so a service on the Internet must not name local ones.
fn line(Request { pin, delegates, .. }: Request, is_local: bool) -> Value {
    let is_usable = |text: &String| {
        let address = text.parse::<Multiaddr>();
        address.is_ok_and(|address| {
            split_p2p(&address).is_ok() && (is_local || ip_of(&address).is_none_or(is_global))
        })
    };
    let origins = Vec::from_iter(delegates.into_iter().flatten().filter(is_usable).take(MAX_ORIGINS));
    let as_text = |(key, value): (String, Value)| {
        (key, value.as_str().map_or_else(|| value.to_string(), str::to_owned))
    };
    let metadata = BTreeMap::from_iter(pin.meta.into_iter().flatten().map(as_text));
    json!({ "cid": pin.cid, "name": pin.name, "metadata": metadata, "origins": origins })
}

/// Whether a pin's content has arrived, or why not; `None` while boards are still at work on it.
fn verdict(info: &GlobalPinInfo) -> Option<Result<(), &str>> {
    let find = |status: TrackerStatus| info.peer_map.values().find(|on| on.status == status);
    if find(TrackerStatus::Pinned).is_some() {
        return Some(Ok(()));
    }
    if info.peer_map.values().all(|on| on.status == TrackerStatus::Unpinned) {
        return Some(Err("it is not pinned"));
    }
    find(TrackerStatus::PinError)
        .filter(|_| find(TrackerStatus::Pinning).is_none())
        .map(|on| Err(on.error.as_str()))
}

fn wait_for_content(ctl: &mut Ctl<'_>, mut pending: Vec<Cid>, timeout: Option<Duration>) -> Outcome {
    let (total, started, mut failed) = (pending.len(), Instant::now(), 0);
    writeln!(stderr(), "waiting for the content; the cluster goes on fetching if you press Ctrl-C")?;
    let progress = Progress::start("fetching", Unit::Share, total as u64);
    while !pending.is_empty() {
        let mut settled = BTreeSet::new();
        for cids in pending.chunks(STATUSES_AT_ONCE) {
            for info in statuses(ctl.client, cids)? {
                let Some(mut verdict) = verdict(&info) else { continue };
                if verdict.is_ok() && is_direct(ctl.client, &info.cid)? {
                    verdict = Err("only its first block is pinned: run `pin add --mode recursive` for it");
                }
                settled.extend(info.cid.parse::<Cid>());
                progress.counter().add(1);
                if let Err(error) = verdict {
                    failed += 1;
                    progress.print(|| report(ctl, &info, error))?;
                }
            }
        }
        pending.retain(|cid| !settled.contains(cid));
        if !pending.is_empty() {
            wait::pause(started, timeout, || {
                format!("{} of {total} pins are still being fetched", pending.len())
            })?;
        }
    }
    drop(progress);
    let fetched = total - failed;
    match ctl.out.encoding {
        Encoding::Json => ctl.out.json(&json!({ "fetched": fetched, "failed": failed }))?,
        Encoding::Text if failed == 0 => ctl.out.text(&format!("{fetched} fetched\n"))?,
        Encoding::Text => ctl.out.text(&format!(
            "{fetched} fetched, {failed} not yet; the cluster keeps trying, so leave those at the service\n"
        ))?,
    }
    (failed == 0).then_some(()).ok_or(Failure::Found)
}

/// A pin stays direct if its line was rejected, or if the board runs a release before 0.18.
fn is_direct(client: &Client, cid: &str) -> Outcome<bool> {
    Ok(client.ask::<PinJson>(&Method::GET, &format!("/allocations/{cid}"))?.0.mode == "direct")
}

fn statuses(client: &Client, cids: &[Cid]) -> Outcome<Vec<GlobalPinInfo>> {
    let cids = Vec::from_iter(cids.iter().map(Cid::to_string)).join(",");
    let (mut answer, mut all) =
        (client.open(&Method::GET, &format!("/pins?cids={cids}&consistency=strong"))?, Vec::new());
    while let Some(line) = answer.next_line()? {
        let info = serde_json::from_slice(&line);
        all.push(
            info.map_err(|error| Failure::Transport(format!("unexpected answer to GET /pins: {error}")))?,
        );
    }
    Ok(all)
}

fn report(ctl: &mut Ctl<'_>, info: &GlobalPinInfo, error: &str) -> Outcome {
    match ctl.out.encoding {
        Encoding::Json => ctl.out.json(&json!({ "cid": info.cid, "name": info.name, "error": error }))?,
        Encoding::Text => {
            ctl.out.text(&format!("{} | {} | {}\n", info.cid, plain(&info.name), plain(error)))?
        }
    }
    ctl.out.flush()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_local_service_may_name_local_origins() {
        let peer = libp2p::PeerId::random();
        let [home, outside, named] = ["/ip4/192.168.1.1/tcp/80", "/ip4/1.2.3.4/tcp/4001", "/dnsaddr/a.test"]
            .map(|at| format!("{at}/p2p/{peer}"));
        let request = json!({
            "requestid": "1", "created": "2024-01-01T00:00:00.123Z", "pin": { "cid": "c", "meta": { "size": 7 } },
            "delegates": [home, "junk", "/ip4/1.2.3.4/tcp/1", outside, named],
        });
        let line = |is_local| line(serde_json::from_value(request.clone()).expect("a request"), is_local);
        assert_eq!(line(true)["origins"], json!([home, outside, named]));
        assert_eq!(line(false)["origins"], json!([outside, named]));
        assert_eq!(line(false)["metadata"], json!({ "size": "7" }));
    }
}
