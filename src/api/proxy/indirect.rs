//! Which pinned folder contains a block: what Kubo calls an indirect pin.
//!
//! Nothing records that, so the pinned DAGs are searched, as in Kubo: first what this board holds, then the
//! rest on the other boards. With an IPFS daemon as the backend, the daemon is asked instead. It must never:
//! read a leaf, wait for content that nobody has, or search for longer than a client is willing to wait.

use super::forward::Upstream;
use super::put::JsonLines;
use super::{Proxy, ProxyBackend};
use crate::serving::walk::VisitedSet;
use cid::Cid;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt as _};
use hyper::StatusCode;
use pinfold_base::error::Result;
use pinfold_base::runtime;
use pinfold_files::Files;
use pinfold_ipfs::unixfs::{links_of, may_link, BlockGetter};
use pinfold_state::{Pin, PinMode};
use std::sync::Arc;
use std::time::Duration;

/// Time limit for the whole search.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest wait for one block.
const FETCH_TIMEOUT: Duration = Duration::from_secs(2);
/// DAGs that are read from other boards at once.
const AT_ONCE: usize = 16;
/// Maximum number of sub-DAGs to search on other boards.
const MAX_REMOTE_PARTS: usize = 10_000;
/// Most links that may wait to be followed.
const MAX_WAITING: usize = 100_000;

impl Proxy {
    /// A recursive pin of the cluster whose DAG contains this block.
    ///
    /// # Errors
    /// [`pinfold_base::Kind::Timeout`] when there is too much to search.
    pub(super) async fn pinned_through(&self, cid: &Cid, files: Files) -> Result<Option<Cid>> {
        let pins = files.pins()?;
        let search = async {
            match &self.origin {
                ProxyBackend::Kubo(kubo, _) => {
                    let root = ask_daemon(kubo, cid).await?;
                    Ok(root.filter(|root| {
                        pins.find(root).is_ok_and(|pin| pin.is_some_and(|pin| files.is_pinned(&pin)))
                    }))
                }
                ProxyBackend::Embedded(_) => match files.ipfs_for(&[cid.to_string()]).await?.embedded() {
                    Some(embedded) => {
                        let (here, anywhere) = (embedded.reader(true), embedded.reader(false));
                        let pins = pins.all().try_filter(move |pin| std::future::ready(files.is_pinned(pin)));
                        find(pins.boxed(), here, anywhere, cid).await
                    }
                    None => Ok(None),
                },
            }
        };
        runtime::timeout(SEARCH_TIMEOUT, &format!("searching the pinned folders for {cid}"), search).await
    }
}

/// Asks the IPFS daemon which of its own pins contains the block.
async fn ask_daemon(kubo: &Upstream, cid: &Cid) -> Result<Option<Cid>> {
    let response = kubo.post(format!("/api/v0/pin/ls?arg={cid}&type=indirect&stream=true")).await?;
    if response.status() != StatusCode::OK {
        return Ok(None);
    }
    let line = JsonLines::of(response.into_body()).next().await?.unwrap_or_default();
    let root = line["Type"].as_str().and_then(|text| text.strip_prefix("indirect through "));
    Ok(root.and_then(|root| root.parse().ok()))
}

async fn find(
    mut pins: BoxStream<'static, Result<Pin>>,
    here: Arc<dyn BlockGetter>,
    anywhere: Arc<dyn BlockGetter>,
    wanted: &Cid,
) -> Result<Option<Cid>> {
    let (mut seen, mut away) = (VisitedSet::default(), Vec::new());
    while let Some(pin) = pins.next().await.transpose()? {
        if pin.mode == PinMode::Direct {
            continue;
        }
        let mut missing = Vec::new();
        if contains(&*here, pin.cid, wanted, &mut seen, &mut missing).await? {
            return Ok(Some(pin.cid));
        }
        let capacity = MAX_REMOTE_PARTS - away.len();
        away.extend(missing.into_iter().take(capacity).map(|part| (pin.cid, part)));
    }
    let search = |(root, part): (Cid, Cid)| {
        let blocks = anywhere.clone();
        async move {
            let found = contains(&*blocks, part, wanted, &mut VisitedSet::default(), &mut Vec::new()).await;
            found.map(|found| found.then_some(root))
        }
    };
    let searches: Vec<_> = away.into_iter().map(search).collect();
    let mut searched = stream::iter(searches).buffer_unordered(AT_ONCE);
    while let Some(found) = searched.next().await.transpose()? {
        if found.is_some() {
            return Ok(found);
        }
    }
    Ok(None)
}

/// Whether `wanted` is a descendant of `root`. Unavailable blocks are skipped and added to `missing`.
async fn contains(
    blocks: &dyn BlockGetter,
    root: Cid,
    wanted: &Cid,
    seen: &mut VisitedSet,
    missing: &mut Vec<Cid>,
) -> Result<bool> {
    let mut waiting = vec![root];
    while let Some(cid) = waiting.pop() {
        if !may_link(&cid) || !seen.insert(&cid).await? {
            continue;
        }
        let Ok(block) = runtime::timeout(FETCH_TIMEOUT, "a block", blocks.get(&cid)).await else {
            missing.push(cid);
            continue;
        };
        // A damaged block is treated as having no links.
        let links = links_of(&cid, &block).unwrap_or_default();
        if links.contains(wanted) {
            return Ok(true);
        }
        let capacity = MAX_WAITING - waiting.len();
        waiting.extend(links.into_iter().filter(may_link).take(capacity));
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;
    use async_trait::async_trait;
    use bytes::Bytes;
    use pinfold_base::clock::Timestamp;
    use pinfold_base::error::Error;
    use pinfold_base::runtime::block_on;
    use pinfold_ipfs::ipld::{encode, Value};
    use pinfold_ipfs::unixfs::hash::{cid_of, DAG_CBOR, RAW};
    use std::collections::HashMap;

    #[derive(Clone, Default)]
    struct Held(HashMap<Cid, Bytes>);

    impl Held {
        fn put(&mut self, links: &[Cid]) -> Cid {
            let links = Value::List(links.iter().copied().map(Value::Link).collect());
            let block = encode(DAG_CBOR, &links).expect("dag-cbor");
            let cid = cid_of(1, DAG_CBOR, &block);
            self.0.insert(cid, block.into());
            cid
        }
    }

    #[async_trait]
    impl BlockGetter for Held {
        async fn get(&self, cid: &Cid) -> Result<Bytes> {
            self.0.get(cid).cloned().ok_or_else(|| Error::not_found(format!("no block {cid}")))
        }
    }

    #[test]
    fn what_lies_in_a_pinned_folder_is_found_on_any_board() {
        let (mut here, mut there) = (Held::default(), Held::default());
        let leaf = |name: &str| cid_of(1, RAW, name.as_bytes());
        let inner = there.put(&[leaf("deep")]);
        let roots =
            [here.put(&[leaf("a"), inner]), here.put(&[leaf("b")]), here.put(&[leaf("of a direct pin")])];
        there.0.extend(here.0.clone());
        let pins = || {
            let mut pins = roots.map(|root| Pin::new(root, Timestamp::ZERO));
            pins[2].mode = PinMode::Direct;
            stream::iter(pins.map(Ok)).boxed()
        };
        let through = |wanted: &Cid| {
            block_on(find(pins(), Arc::new(here.clone()), Arc::new(there.clone()), wanted)).expect("searched")
        };
        assert_eq!(through(&leaf("b")), Some(roots[1]));
        assert_eq!(through(&inner), Some(roots[0]));
        assert_eq!(through(&leaf("deep")), Some(roots[0]), "on another board");
        assert_eq!(through(&leaf("of a direct pin")), None);
        assert_eq!(through(&roots[1]), None, "nothing contains itself");
    }
}
