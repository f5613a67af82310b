//! `public` and `private`: the board's switch for the public network, and the marks on content.

use super::commands::Public;
use super::files::{address, shown, tree_path};
use super::open::peer;
use super::questions::{ask, is_attended};
use hyper::Method;
use pinfold_base::advice::here;
use pinfold_base::error::{Error, Kind};
use pinfold_base::humanize::bytes;
use pinfold_base::input::content;
use pinfold_base::log::plain;
use pinfold_base::major_minor;
use pinfold_base::types::{ConsensusHealth, FileStat, PublicScope, PublicStatus, VersionInfo};
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::older_boards::PRIVATE_PATHS;
use pinfold_client::output::Encoding;
use pinfold_client::own::OwnApi;
use pinfold_config::{self as config, PeerFolder};
use serde_json::json;
use std::io::{stderr, Write as _};
use std::time::{Duration, Instant};

/// How long to wait for the first reachability test.
const REACHABILITY_TIMEOUT: Duration = Duration::from_secs(40);
const NO_MARK_STORED: &str =
    "the running peer is too old to store that mark, so `pinfold public --all` would share it: \
                              upgrade and restart the peer, and run this again";
const CHOICE: &str = "This board is private. On the public IPFS network it can share:

  marked  only the pins and folders that you mark public. Nobody outside learns
          anything about the rest. For a family's cluster.
  all     everything in the cluster, now and later, except private folders.
          For a pinning node.

What others have fetched cannot be taken back.
";

/// The value of `--public`.
pub(super) fn scope(word: Option<&str>) -> Outcome<Option<PublicScope>> {
    let parsed = word.map(|word| serde_json::from_value(json!(word))).transpose();
    parsed.map_err(|_| Failure::Usage("the choice must be all, marked or off".into()))
}

pub(super) fn public(folder: &PeerFolder, args: &Public, encoding: Encoding) -> Outcome {
    match (args.all, args.marked, &args.what) {
        (true, false, None) => switch(folder, PublicScope::All, encoding),
        (false, true, None) => switch(folder, PublicScope::Marked, encoding),
        (false, false, Some(what)) => mark(&peer(folder)?, what, true, encoding),
        (false, false, None) => show_or_ask(folder, encoding),
        _ => Err(Failure::Usage("give only one of --all, --marked, and something to mark".into())),
    }
}

pub(super) fn private(folder: &PeerFolder, what: Option<&str>, encoding: Encoding) -> Outcome {
    what.map_or_else(
        || switch(folder, PublicScope::Off, encoding),
        |what| mark(&peer(folder)?, what, false, encoding),
    )
}

fn show_or_ask(folder: &PeerFolder, encoding: Encoding) -> Outcome {
    let (mut settings, _) = config::Config::load(folder, &config::Env::process())?;
    if config::public::section(&mut settings)?.public != PublicScope::Off {
        return show(&peer(folder)?, encoding);
    }
    if encoding == Encoding::Json {
        return encoding.print_json(&json!({ "board": { "scope": PublicScope::Off } }));
    }
    writeln!(stderr(), "{CHOICE}")?;
    if !is_attended() {
        return Err(Error::invalid(
            "no terminal to ask on, so nothing was changed: choose --marked or --all",
        )
        .into());
    }
    let answer = ask("Type marked or all, or press Enter to stay private: ")?.filter(|word| !word.is_empty());
    scope(answer.as_deref())?.map_or(Ok(()), |scope| switch(folder, scope, encoding))
}

fn switch(folder: &PeerFolder, scope: PublicScope, encoding: Encoding) -> Outcome {
    // A daemon that runs but cannot be asked must not be taken for a stopped one: it would stay public.
    match folder.lock("public") {
        Err(error) if error.kind() == Kind::Conflict => {}
        lock => {
            let _lock = lock?;
            config::public::save(folder, scope)?;
            writeln!(stderr(), "The peer is not running; this takes effect at its next start.")?;
            return encoding.print_json(&json!({ "board": { "scope": scope } }));
        }
    }
    let peer = peer(folder)?;
    peer.require_route("/public")?;
    peer.post("/public", &json!({ "scope": scope }))?;
    show(&peer, encoding)?;
    let others = public_boards(&peer)?;
    match scope {
        PublicScope::Off if !others.is_empty() => {
            writeln!(stderr(), "Still public: {}.", plain(&others.join(", ")))?
        }
        PublicScope::Marked => writeln!(
            stderr(),
            "{}",
            here("`pinfold public FOLDER` and `pinfold pin add --public CID` mark content.")
        )?,
        _ => {}
    }
    Ok(())
}

fn public_boards(peer: &OwnApi) -> Outcome<Vec<String>> {
    let members = peer.typed::<ConsensusHealth>(&Method::GET, "/health/consensus")?.members;
    Ok(members
        .iter()
        .filter(|member| member.public.is_some())
        .map(|member| member.label().to_owned())
        .collect())
}

fn show(peer: &OwnApi, encoding: Encoding) -> Outcome {
    let (began, ask) = (Instant::now(), || peer.typed::<PublicStatus>(&Method::GET, "/public"));
    if is_attended() && ask()?.testing {
        writeln!(stderr(), "Testing whether others can reach this board …")?;
        while ask()?.testing && began.elapsed() < REACHABILITY_TIMEOUT {
            std::thread::sleep(REACHABILITY_TIMEOUT / 100);
        }
    }
    let status = ask()?;
    let mut out = encoding.text_out();
    writeln!(out, "This board is {}.", plain(&status.board.to_string()))?;
    if status.board.scope != PublicScope::Off {
        status
            .board
            .addresses
            .iter()
            .try_for_each(|address| writeln!(out, "  address      {}", plain(address)))?;
        writeln!(out, "  connections  {}", status.connections)?;
        if let Some(why) = status.offline.as_ref().filter(|why| **why != status.board.reach) {
            writeln!(out, "  warning      {}", plain(why))?;
        }
        writeln!(out, "  serving      {} pins and folders", status.roots)?;
        writeln!(out, "  announced    {} CIDs", status.announced)?;
        writeln!(out, "  sent today   {} of {}", bytes(status.sent_today), bytes(status.daily_upload))?;
        if let Some(received) = status.received_today {
            writeln!(out, "  received     {} today", bytes(received))?;
        }
    }
    encoding.print_json(&json!(status))
}

const IDLE_MARK: &str =
    "This CID stays offline, because no complete file or folder outside Removed uses its pin: mark a path instead.";

fn mark(peer: &OwnApi, what: &str, public: bool, encoding: Encoding) -> Outcome {
    let mut state = if public { "public" } else { "private" }.to_owned();
    let mut result = json!({ "what": what, "public": public });
    let mut notes: Vec<String> = Vec::new();
    if let Ok(cid) = content::cid(what) {
        let method = if public { &Method::POST } else { &Method::DELETE };
        let is_withheld = peer.send_and_check_withheld(method, &format!("/public/{cid}"))?;
        notes.extend(is_withheld.then(|| IDLE_MARK.to_owned()));
    } else {
        let file = address(&tree_path(what)?);
        let stores_no_mark = !public
            && major_minor(&peer.typed::<VersionInfo>(&Method::GET, "/version")?.version)
                < Some(PRIVATE_PATHS);
        let changed = peer.send_body(&Method::PATCH, &file, &json!({ "public": public }))?;
        notes = serde_json::from_value(changed["notes"].clone()).unwrap_or_default();
        notes.extend(stores_no_mark.then(|| here(NO_MARK_STORED)));
        if public {
            let stat: FileStat = peer.typed(&Method::GET, &format!("{file}?format=stat&cid=true"))?;
            state += &format!(": /ipfs/{}", plain(&stat.info.cid));
            result["cid"] = stat.info.cid.into();
        }
    }
    writeln!(encoding.text_out(), "{} is marked {state}", shown(what))?;
    encoding.print_json(&result)?;
    notes.iter().try_for_each(|note| writeln!(stderr(), "{}", plain(note)))?;
    if public && public_boards(peer)?.is_empty() {
        writeln!(
            stderr(),
            "{}",
            here("No board is on the public network yet: `pinfold public --marked` puts this one there.")
        )?;
    }
    Ok(())
}
