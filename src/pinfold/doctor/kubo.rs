//! What only Kubo keeps, and so would go with its repository.

use super::Finding;
use pinfold_backup::kubo::{unfinished_pins, KuboContents};
use pinfold_base::advice::command;
use pinfold_base::error::Error;
use pinfold_base::runtime::block_on;
use pinfold_base::text::counted;
use pinfold_base::Result;
use pinfold_client::output::Encoding;
use pinfold_client::own::OwnApi;
use pinfold_cluster::backup::kubo::{CopyCheck, KeptBy, PinSurvey};
use pinfold_cluster::kubo_keys::KuboName;
use pinfold_config::{multiaddr, Config, IpfsHttpConfig, IpfsSection, PeerFolder};
use pinfold_ipfs::kubo::Kubo;
use pinfold_state::tree::StoredCid;
use serde_json::{json, Value};
use std::time::Duration;

const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
const CHECK: &str = "kubo";

/// Looks at the peer's own Kubo, or else at this user's.
pub(super) fn check(folder: &PeerFolder, config: &Config) -> Option<Finding> {
    let import = command(folder.path(), "pin import --from-kubo API --kubo-repo FOLDER");
    let (http, stopped) = match &config.ipfs {
        _ if config.consensus.witness => return None,
        IpfsSection::Http(http) => (http.clone(), None),
        IpfsSection::Embedded(_) => {
            let repository = super::ipfs::kubo_repository()
                .filter(|path| pinfold_base::lookup::hint::is_file(&path.join("config")))?;
            let address =
                std::fs::read_to_string(repository.join("api")).ok().and_then(|text| multiaddr(&text).ok());
            let what = format!(
                "the Kubo of {} does not answer, and may keep what the cluster lacks",
                repository.display()
            );
            let stopped = Finding::warn(
                CHECK,
                what,
                format!("before you delete it, start it (ipfs daemon --offline) and run {import}"),
            );
            (
                IpfsHttpConfig { node_multiaddress: Vec::from_iter(address), ..IpfsHttpConfig::default() },
                Some(stopped),
            )
        }
    };
    let Ok(kubo) = Kubo::new(&IpfsHttpConfig { ipfs_request_timeout: REPLY_TIMEOUT, ..http }) else {
        return stopped;
    };
    match block_on(kubo.id_unless_proxy()) {
        Ok(daemon) => daemon?,
        Err(_) => return stopped,
    };
    // The peer's own Kubo holds the cluster's copies.
    let check = matches!(config.ipfs, IpfsSection::Embedded(_)).then_some(CopyCheck::Pinned);
    let fix = format!("nothing while Kubo stays; before you delete it, run {import}");
    match OwnApi::of(folder, config, REPLY_TIMEOUT).and_then(|api| only_there(&kubo, &api, check)) {
        Ok(kept) => (!kept.is_empty())
            .then(|| Finding::warn(CHECK, format!("only Kubo keeps {}", kept.join("; ")), fix)),
        Err(error) => Some(Finding::warn(CHECK, format!("cannot tell what only Kubo keeps: {error}"), fix)),
    }
}

fn only_there(kubo: &Kubo, api: &OwnApi, check: Option<CopyCheck>) -> Result<Vec<String>> {
    let is_kept = |finding: &Value| {
        [KeptBy::LastingPin, KeptBy::OtherClaims].iter().any(|by| finding["kept_by"] == json!(by))
            && (check.is_none() || finding["copies"]["whole"] == true)
    };
    let unknown =
        |pins: Vec<(StoredCid, bool)>, is_by_hand: &dyn Fn(usize) -> bool| -> Result<Vec<StoredCid>> {
            let findings = api.post(
                "/kubo/pins",
                &json!(PinSurvey { source: String::new(), check, pins: pins.clone(), hide: false }),
            )?;
            Ok((0..pins.len())
                .filter(|n| is_by_hand(*n) || findings[n]["has_ended"] != true)
                .filter(|n| !is_kept(&findings[n]) || is_by_hand(*n) && findings[n]["is_removed"] == true)
                .map(|n| pins[n].0)
                .collect())
        };
    let (contents, mut count, mut example, mut keys) = (KuboContents::read(kubo)?, 0, None, Vec::new());
    for page in contents.pages()? {
        let page = page?;
        // Peers give their pins no names.
        let found = unknown(page.iter().map(|pin| (pin.cid, pin.is_direct)).collect(), &|n| {
            !page[n].name.is_empty()
        })?;
        (count, example) = (count + found.len(), example.or(found.first().copied()));
    }
    for key in &contents.keys {
        // Every Kubo has the key `self`.
        let is_used = key.name != "self" || block_on(kubo.name_value(&key.id))?.is_some();
        if is_used
            && api
                .post("/kubo/keys", &json!(KuboName { id: key.id.clone(), ..KuboName::default() }))?
                .is_null()
        {
            keys.push(format!("{:?}", key.name));
        }
    }
    let files = unknown(Vec::from_iter(contents.files.map(|root| (StoredCid(root), false))), &|_| true)?;
    let unfinished = check
        .map_or(Ok(Vec::new()), |_| unfinished_pins(api.client(), kubo))
        .map_err(|failure| Error::unavailable(failure.sentence(Encoding::Text).unwrap_or_default()))?;
    let kept = [
        example.map(|StoredCid(cid)| format!("{}, such as {cid}", counted(count, "pin"))),
        unfinished.first().map(|pin| {
            format!(
                "parts of {} of the cluster, such as {}",
                counted(unfinished.len(), "incomplete pin"),
                pin.cid.0
            )
        }),
        files.first().map(|_| "the present version of its files (ipfs files ls)".to_owned()),
        keys.first().map(|_| format!("{}: {}", counted(keys.len(), "IPNS key"), keys.join(", "))),
    ];
    Ok(kept.into_iter().flatten().collect())
}
