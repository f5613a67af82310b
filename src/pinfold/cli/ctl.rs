//! The commands that ask a peer over HTTP: one function each, from flags to request to output.
//!
//! Arguments are validated before any request (exit code 1). Responses are printed as they arrive, and
//! streamed listings are never held in memory.

use super::commands::{self, Parsed};
use super::pinning::{parse_cid, pin_path, PinWords};
use super::wait::{self, WaitOptions};
use super::{
    add, at_risk, backup, backup_schedule, dot, get, import, leftovers, mirror, moves, overview, scrub,
    share, text, versions, zones,
};
use hyper::Method;
use pinfold_base::advice::{elsewhere, here};
use pinfold_base::clock::Timestamp;
use pinfold_base::input::content::ContentPath;
use pinfold_base::input::{content, percent};
use pinfold_base::log::plain;
use pinfold_base::types::{
    Alert, Bandwidth, ConnectGraph, GlobalPinInfo, IdResponse, Metric, PinJson, UnpinOutcome, VersionInfo,
};
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::output::{Encoding, Output};
use pinfold_client::{Client, Query};
use pinfold_tracker::{StatusFilter, TrackerStatus};
use serde::de::DeserializeOwned;
use serde::Deserialize as _;
use serde_json::Value;
use std::collections::BTreeMap;
use std::io::Write as _;

/// Types of pins that `pin ls --filter` knows.
const PIN_FILTERS: [&str; 5] = ["pin", "meta-pin", "clusterdag-pin", "shard-pin", "all"];

/// A client and where its results go.
pub struct Ctl<'a> {
    pub client: &'a Client,
    pub out: &'a mut Output,
    /// Whether the program was invoked as `pinfold`. As `ipfs-cluster-ctl`, flags keep their ipfs-cluster
    /// meaning.
    pub own: bool,
}

impl Ctl<'_> {
    /// Runs a command.
    ///
    /// # Errors
    /// Whatever ends it early; what was printed before stays printed.
    pub fn run(&mut self, command: Parsed) -> Outcome {
        let done = self.dispatch(command);
        let flushed = self.out.flush();
        done.and(flushed)
    }

    fn dispatch(&mut self, command: Parsed) -> Outcome {
        match command {
            Parsed::Overview(_) => overview::run(self),
            Parsed::Id(_) => self.one::<IdResponse>(&Method::GET, "/id", text::id),
            Parsed::PeerVersion(_) => {
                self.one::<VersionInfo>(&Method::GET, "/version", |v| format!("{}\n", plain(&v.version)))
            }
            Parsed::PeersLs(_) => self.each::<IdResponse>(&Method::GET, "/peers", text::id),
            Parsed::PeersAdd(args) => peers_add(&args.what.unwrap_or_default()),
            Parsed::PeersRm(args) => self.peers_rm(&args.what.unwrap_or_default(), args.stolen),
            Parsed::ChangeSecret(_) => {
                self.change_keys(|| self.client.call(&Method::POST, "/secret").map(drop))
            }
            Parsed::PeersZone(args) => zones::zone(self, &args.words),
            Parsed::PeersVote(args) => zones::vote(self, &args.words),
            Parsed::PeersLimit(args) => zones::limit(self, &args),
            Parsed::Drain(args) => moves::drain(self, &args),
            Parsed::Rebalance(args) => moves::rebalance(self, &args),
            Parsed::Scrub(args) => scrub::run(self, &args),
            Parsed::BackupSchedule(args) => backup_schedule::run(self, &args),
            Parsed::MirrorLs(_) => mirror::list(self),
            Parsed::MirrorOffer(args) => mirror::offer(self, &args),
            Parsed::MirrorWithdraw(args) => mirror::withdraw(self, &args),
            Parsed::MirrorAdd(args) => mirror::add(self, args),
            Parsed::MirrorSet(args) => mirror::set(self, &args),
            Parsed::MirrorSync(args) => mirror::sync(self, &args),
            Parsed::MirrorUpdate(args) => mirror::update(self, &args),
            Parsed::MirrorDetach(args) => mirror::detach(self, &args),
            Parsed::Leftovers(args) => leftovers::run(self, &args),
            Parsed::Add(args) => add::run(self, &args),
            Parsed::Get(args) => get::get(self, &args),
            Parsed::Cat(args) => get::cat(self, &args.what),
            Parsed::Mkdir(args) => self.mkdir(&args),
            Parsed::Mv(args) => self.transfer("move", &args.paths, args.replace),
            Parsed::Cp(args) => self.transfer("copy", &args.paths, args.replace),
            Parsed::Rm(args) => self.rm(&args.paths),
            Parsed::Removed(args) => self.removed(&args),
            Parsed::Rewind(args) => self.rewind(&args),
            Parsed::Copies(args) => self.copies(&args),
            Parsed::Quota(args) => self.quota(&args.words),
            Parsed::Keep(args) => self.keep(&args.words),
            Parsed::Access(args) => self.access(&args),
            Parsed::Ls(args) => match args.what.first().map(String::as_str) {
                word if args.complete => self.complete(word.unwrap_or_default()),
                _ if args.lost || args.at_risk => at_risk::run(self, &args),
                word if args.cid => self.cid(word.unwrap_or_default()),
                Some(word) => super::ls::run(self, word, &args),
                None => self.names(&args),
            },
            Parsed::Versions(args) => versions::run(self, &args),
            Parsed::Share(args) => share::run(self, &args),
            Parsed::UserAdd(args) => self.user_add(&args),
            Parsed::UserLs(_) => self.user_ls(),
            Parsed::UserPassword(args) => self.user_password(&args),
            Parsed::UserRole(args) => self.user_role(&args.words),
            Parsed::UserRm(args) => self.user_rm(&args),
            Parsed::TokenAdd(args) => self.token_add(&args),
            Parsed::TokenLs(_) => self.token_ls(),
            Parsed::TokenRm(args) => self.token_rm(&args.name),
            Parsed::Audit(args) => self.audit(&args),
            Parsed::KeyExport(args) => self.key_export(&args),
            Parsed::PinAdd(args) => self.pin_add(&args),
            Parsed::PinRm(args) if args.unfetched => super::unfetched::remove(self, &args),
            Parsed::PinRm(args) => self.pin_rm(&args),
            Parsed::PinUpdate(args) => self.pin_update(&args),
            Parsed::PinImport(args) => import::run(self, &args),
            Parsed::Restore(args) => backup::restore(self, &args),
            Parsed::PinLs(args) if args.unfetched => super::unfetched::list(self, &args),
            Parsed::PinLs(args) => self.pin_ls(&args),
            Parsed::Status(args) => self.status(&args),
            Parsed::Sync(args) => self.on_pins("sync", args.local, args.what.as_deref()),
            Parsed::Recover(args) => self.on_pins("recover", args.local, args.what.as_deref()),
            Parsed::HealthGraph(args) => self.graph(&args),
            Parsed::HealthMetrics(args) => self.metrics(args.what.as_deref()),
            Parsed::HealthAlerts(_) => {
                let now = Timestamp::now().unix_nanos();
                self.list::<Alert>("/health/alerts", |a| text::alert(a, now))
            }
            Parsed::HealthBandwidth(_) => {
                self.one::<BTreeMap<String, Bandwidth>>(&Method::GET, "/health/bandwidth", text::bandwidth)
            }
            Parsed::HealthWorkers(_) => self.list("/health/workers", text::worker),
            Parsed::IpfsGc(args) => self.gc(args.local),
            other => Err(Failure::Usage(format!("{other:?} is not a command for the API"))),
        }
    }

    /// Requests one object and prints it.
    pub fn one<T: DeserializeOwned>(
        &mut self,
        method: &Method,
        path: &str,
        words: fn(&T) -> String,
    ) -> Outcome {
        let (typed, value) = self.client.ask::<T>(method, path)?;
        self.item(&typed, &value, words)
    }

    pub(super) fn item<T>(&mut self, typed: &T, value: &Value, words: impl Fn(&T) -> String) -> Outcome {
        match self.out.encoding {
            Encoding::Json => self.out.json(value),
            Encoding::Text => self.out.text(&words(typed)),
        }
    }

    /// Requests an array and prints each element.
    pub(super) fn list<T: DeserializeOwned>(&mut self, path: &str, words: impl Fn(&T) -> String) -> Outcome {
        let value = self.client.call(&Method::GET, path)?.unwrap_or(Value::Null);
        if self.out.encoding == Encoding::Json {
            return self.out.json(&value);
        }
        let items: Option<Vec<T>> = serde_json::from_value(value)
            .map_err(|e| Failure::Transport(format!("unexpected answer to GET {path}: {e}")))?;
        for item in items.unwrap_or_default() {
            self.out.text(&words(&item))?;
        }
        Ok(())
    }

    /// Requests a stream and prints each line as an item.
    pub(super) fn each<T: DeserializeOwned>(
        &mut self,
        method: &Method,
        path: &str,
        words: fn(&T) -> String,
    ) -> Outcome {
        self.each_line(method, path, |line| serde_json::from_slice(line).map(|item| words(&item)))
    }

    /// Like `each`, but `words` formats the raw line.
    fn each_line(
        &mut self,
        method: &Method,
        path: &str,
        words: impl Fn(&[u8]) -> serde_json::Result<String>,
    ) -> Outcome {
        let mut answer = self.client.open(method, path)?;
        while let Some(line) = answer.next_line()? {
            let odd = |e| Failure::Transport(format!("unexpected answer to {method} {path}: {e}"));
            match self.out.encoding {
                Encoding::Json => self.out.json(&serde_json::from_slice(&line).map_err(odd)?)?,
                Encoding::Text => self.out.text(&words(&line).map_err(odd)?)?,
            }
            if !answer.has_line() {
                // Flush, since the next item may take a while.
                self.out.flush()?;
            }
        }
        Ok(())
    }

    fn peers_rm(&mut self, peer: &str, stolen: bool) -> Outcome {
        let id = self.board(peer)?;
        let mut query = Query::default();
        query.switch("stolen", stolen);
        query.switch("progress", true);
        let remove = || moves::remove(self.client, &query.on(&format!("/peers/{id}")));
        if stolen {
            self.change_keys(remove)
        } else {
            remove()
        }
    }

    /// Makes a call that replaces the cluster's keys, and explains the consequences for users.
    fn change_keys(&self, call: impl FnOnce() -> Outcome) -> Outcome {
        let has_users =
            self.client.ask::<Vec<Value>>(&Method::GET, "/users").is_ok_and(|(all, _)| !all.is_empty());
        call()?;
        if has_users {
            writeln!(
                std::io::stderr(),
                "Everyone has to sign in again. Remove the cluster's old certificate authority from your devices, and \
                 install the new one from the page."
            )?;
        }
        Ok(())
    }

    /// Whether to wait, and for what.
    pub fn waiting(
        &self,
        no_status: bool,
        wait: bool,
        limit: Option<usize>,
        timeout: Option<&str>,
    ) -> WaitOptions {
        WaitOptions {
            no_status,
            // ipfs-cluster-ctl ignores these two without --wait.
            wait: wait || self.own && (limit.is_some() || timeout.is_some()),
            limit: limit.unwrap_or(0),
            timeout: timeout.map(str::to_owned),
            patient: self.own,
        }
    }

    fn pin_add(&mut self, args: &commands::PinAdd) -> Outcome {
        let word = self.content(args.what.as_deref().unwrap_or_default())?;
        let path = pin_path(&word)?;
        // A line copied from a list may have a name after the CID.
        let beside = Some(content::split_name(word.trim()).1).filter(|name| !name.is_empty());
        let allocations = self.boards(args.allocations.as_deref())?;
        let words = PinWords::from(args);
        let words = PinWords { name: words.name.or(beside), allocations: allocations.as_deref(), ..words };
        let mut query = Query::default();
        words.put(&mut query)?;
        if args.follow {
            let name = ContentPath::parse(&word)
                .ok()
                .map(ContentPath::as_pinned)
                .filter(|path| path.root_cid().is_none());
            let name = name
                .ok_or_else(|| Failure::Usage("--follow needs a name, such as /ipns/example.org".into()))?;
            query.add(&format!("meta-{}", pinfold_base::types::FOLLOW_KEY), &name.to_string());
        }
        if self.own {
            words.keep_the_rest(&mut query);
        }
        let waiting = self.waiting(args.no_status, args.wait, args.wait_limit, args.wait_timeout.as_deref());
        self.change(&Method::POST, &query.on(&format!("/pins{path}")), &waiting, TrackerStatus::Pinned)
    }

    fn pin_rm(&mut self, args: &commands::PinRm) -> Outcome {
        let word = args.what.as_deref().unwrap_or_default();
        let content = self.content(word)?;
        let path = pin_path(&content)?;
        let name = word.trim_end_matches('/');
        let mut query = Query::default();
        // A CID, or the beginning of one, stands for all its entries.
        query.option(
            "entry",
            Some(name).filter(|name| !content.starts_with(name.split('/').next().unwrap_or(name))),
        );
        let waiting = self.waiting(args.no_status, args.wait, args.wait_limit, args.wait_timeout.as_deref());
        self.change(&Method::DELETE, &query.on(&format!("/pins{path}")), &waiting, TrackerStatus::Unpinned)
    }

    fn pin_update(&mut self, args: &commands::PinUpdate) -> Outcome {
        let [from, to] = args.what.as_slice() else {
            return Err(Failure::argument(
                "updating a pin",
                "it needs the existing CID and the new CID or path",
            ));
        };
        let from = parse_cid(&self.content(from)?)?;
        let path = pin_path(&self.content(to)?)?;
        let mut query = Query::default();
        query.add("pin-update", &from.to_string());
        let (name, expire_in) = (args.name.as_deref(), args.expire_in.as_deref());
        PinWords { name, expire_in, ..PinWords::default() }.put(&mut query)?;
        let waiting = self.waiting(args.no_status, args.wait, args.wait_limit, args.wait_timeout.as_deref());
        self.change(&Method::POST, &query.on(&format!("/pins{path}")), &waiting, TrackerStatus::Pinned)
    }

    /// Pins or unpins, then shows the resulting status.
    fn change(
        &mut self,
        method: &Method,
        path: &str,
        waiting: &WaitOptions,
        target: TrackerStatus,
    ) -> Outcome {
        let limit = wait::timeout(waiting)?;
        let (pin, value) = self.client.ask::<PinJson>(method, path)?;
        let unpinned = UnpinOutcome::deserialize(&value["unpinned"]).unwrap_or_default();
        std::io::stderr().write_all(super::removed::unpinned(&unpinned).as_bytes())?;
        for old in value["frees"].as_array().into_iter().flatten().filter_map(Value::as_str) {
            writeln!(
                std::io::stderr(),
                "its old version {} goes too, unless you pin it before the next garbage collection",
                pinfold_base::log::plain(old)
            )?;
        }
        // If another claim still keeps the content, the boards have nothing to release.
        let target = if unpinned.still_kept { TrackerStatus::Pinned } else { target };
        let mut shown = None;
        if waiting.wait && !unpinned.still_kept {
            shown = Some(wait::until(self.client, &pin, target, waiting, limit)?);
        }
        if waiting.no_status {
            return self.item(&pin, &value, text::pin);
        }
        let (info, value) = match shown {
            Some(shown) => shown,
            None => wait::soon(self.client, &pin, target)?,
        };
        self.one_status(&info, &value)
    }

    fn one_status(&mut self, info: &GlobalPinInfo, value: &Value) -> Outcome {
        let search =
            wait::search(value).map(|search| format!("    > public network: {search}\n")).unwrap_or_default();
        self.item(info, value, |info| text::status(info) + &search)
    }

    fn pin_ls(&mut self, args: &commands::PinLs) -> Outcome {
        if let Some(cid) = &args.what {
            let cid = parse_cid(&self.content(cid)?)?;
            return self.one::<PinJson>(&Method::GET, &format!("/allocations/{cid}"), text::pin);
        }
        let filter = args.filter.as_deref().unwrap_or("all");
        if let Some(odd) = filter.split(',').map(str::trim).find(|name| !PIN_FILTERS.contains(name)) {
            return Err(Failure::argument(
                "parsing filter flag",
                format!("\"{odd}\" is not one of {}", PIN_FILTERS.join(", ")),
            ));
        }
        let mut query = Query::default();
        query.add("filter", filter);
        self.each::<PinJson>(&Method::GET, &query.on("/allocations"), text::pin)
    }

    fn status(&mut self, args: &commands::Status) -> Outcome {
        let mut query = Query::default();
        query.switch("local", args.local);
        let cids: Vec<String> = args
            .cids
            .iter()
            .map(|c| Ok(parse_cid(&self.content(c)?)?.to_string()))
            .collect::<Outcome<_>>()?;
        if let [one] = cids.as_slice() {
            let (info, value) = self.client.ask(&Method::GET, &query.on(&format!("/pins/{one}")))?;
            return self.one_status(&info, &value);
        }
        if !cids.is_empty() {
            query.add("cids", &cids.join(","));
        }
        if let Some(filter) = args.filter.as_deref().filter(|f| !f.is_empty()) {
            StatusFilter::parse(filter).map_err(|_| {
                let names: Vec<_> =
                    TrackerStatus::NAMES.iter().skip(1).map(|(_, n)| *n).chain(["error", "queued"]).collect();
                Failure::argument(
                    "parsing filter flag",
                    format!("invalid filter name: \"{filter}\" contains none of {}", names.join(", ")),
                )
            })?;
            query.add("filter", filter);
        }
        let words = |line: &[u8]| serde_json::from_slice(line).map(|info| text::shown(&info));
        self.each_line(&Method::GET, &query.on("/pins"), words)
    }

    /// `sync` and `recover`: one CID or all of them.
    fn on_pins(&mut self, verb: &str, local: bool, cid: Option<&str>) -> Outcome {
        let mut query = Query::default();
        query.switch("local", local);
        match cid {
            Some(cid) => {
                let path = format!("/pins/{}/{verb}", parse_cid(&self.content(cid)?)?);
                self.one::<GlobalPinInfo>(&Method::POST, &query.on(&path), text::status)
            }
            None => {
                let path = format!("/pins/{verb}");
                self.each::<GlobalPinInfo>(&Method::POST, &query.on(&path), text::status)
            }
        }
    }

    fn metrics(&mut self, name: Option<&str>) -> Outcome {
        match name {
            None => self.list::<String>("/monitor/metrics", |name| format!("{}\n", plain(name))),
            Some(name) => {
                let now = Timestamp::now().unix_nanos();
                let path = format!("/monitor/metrics/{}", percent::encode(name.as_bytes()));
                self.list::<Metric>(&path, |m| text::metric(m, now))
            }
        }
    }

    fn graph(&mut self, args: &commands::HealthGraph) -> Outcome {
        let (graph, value) = self.client.ask::<ConnectGraph>(&Method::GET, "/health/graph")?;
        let text = match self.out.encoding {
            Encoding::Json => pinfold_client::output::pretty(&value),
            Encoding::Text => dot::graph(&graph, args.all_ipfs_peers),
        };
        match &args.file {
            Some(file) => super::private_output::create(file.as_ref())
                .and_then(|mut out| out.write_all(text.as_bytes()))
                .map_err(|e| Failure::file(format!("writing {file}"), &e)),
            None => self.out.text(&text),
        }
    }
}

/// Explains what replaces `peers add ADDRESS` of ipfs-cluster 0.3 and earlier. A peer is never pulled into a
/// cluster remotely, because it may hold another cluster's data.
fn peers_add(address: &str) -> Outcome {
    Err(Failure::argument(
        "adding a peer",
        format!(
            "peers add themselves: {} {}",
            elsewhere(format!(
                "on that peer ({address}) run `pinfold join TOKEN`, or `pinfold daemon --bootstrap ADDRESS`."
            )),
            here("Here, `pinfold invite` prints the token and `pinfold id` the addresses")
        ),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    const CID: &str = "QmT78zSuBmuS4z925WZfrqQ1qHaJ56DQaTfyMUF7F8ff5o";

    #[test]
    fn paths_are_checked_and_escaped() {
        assert_eq!(pin_path(CID).expect("cid"), format!("/ipfs/{CID}"));
        assert_eq!(pin_path(&format!("{CID}/a b/ü")).expect("below"), format!("/ipfs/{CID}/a%20b/%C3%BC"));
        assert_eq!(pin_path("/ipns/example.org/x").expect("ipns"), "/ipns/example.org/x");
        for bad in ["", "nosuch", "/ipfs/", "/ipfs/nosuch", "/foo/bar", "/", "/ipns"] {
            assert!(matches!(pin_path(bad), Err(Failure::Argument(..))), "{bad}");
        }
    }

    #[test]
    fn pin_options_become_a_query() {
        let query = |words: PinWords<'_>| {
            let mut query = Query::default();
            words.put(&mut query).map(|()| query.on(""))
        };
        let given = PinWords {
            name: Some("n"),
            replication_min: Some(-1),
            replication_max: Some(0),
            expire_in: Some("24h"),
            metadata: &["a=b=c".into()],
            ..PinWords::default()
        };
        let expected = "?name=n&replication-min=-1&expire-in=24h0m0s&meta-a=b%3Dc";
        assert_eq!(query(given).expect("options"), expected);
        for metadata in ["a", "=b", ""] {
            assert!(query(PinWords { metadata: &[metadata.into()], ..given }).is_err(), "{metadata}");
        }
        assert!(query(PinWords { expire_in: Some("soon"), ..given }).is_err());
        assert!(query(PinWords { allocations: Some("nosuch"), ..given }).is_err());
        assert!(query(PinWords { mode: Some("indirect"), ..given }).is_err());
    }

    #[test]
    fn a_default_that_was_asked_for_is_not_kept_as_it_was() {
        let query = |replication_min, replication_max, expire_in| {
            let words = PinWords { replication_min, replication_max, expire_in, ..PinWords::default() };
            let mut query = Query::default();
            words.put(&mut query).expect("options");
            words.keep_the_rest(&mut query);
            query.on("")
        };
        assert_eq!(query(None, None, None), "?expire-in=&keep=true");
        assert_eq!(
            query(Some(0), Some(2), Some("1h")),
            "?replication-max=2&expire-in=1h0m0s&replication-min=&keep=true"
        );
        assert_eq!(query(None, None, Some("0")), "?expire-in=&keep=true");
        assert_eq!(query(None, None, Some("")), "?expire-in=&keep=true");
    }
}
