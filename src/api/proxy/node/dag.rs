//! `dag/get`, `dag/put`, `dag/resolve`, `dag/stat`: values and whole DAGs.

use super::block::{codec, hash_code, too_big, CidFormat};
use super::call::{Form, NodeCall};
use super::reply::Reply;
use super::upload::Files;
use super::{path, Node};
use crate::serving::walk::{BlockWalk, VisitedSet};
use bytes::Bytes;
use cid::Cid;
use futures::{stream, StreamExt};
use pinfold_base::error::{Error, Result};
use pinfold_base::humanize;
use pinfold_ipfs::unixfs::node::MAX_BLOCK;
use pinfold_ipfs::unixfs::BlockGetter;
use pinfold_ipfs::{ipld, Block};
use serde::Serialize;
use std::sync::Arc;

/// Maximum size of an input value. JSON is longer than the block that it encodes to.
const MAX_INPUT: usize = 4 * MAX_BLOCK;

/// A CID as IPLD writes it.
#[derive(Clone, Debug, Serialize)]
pub(in crate::proxy) struct Slash {
    #[serde(rename = "/")]
    pub(super) cid: String,
}

impl Slash {
    pub(super) fn of(cid: &Cid) -> Self {
        Slash { cid: cid.to_string() }
    }
}

fn known(codec: u64, name: &str) -> Result<u64> {
    if ipld::knows(codec) {
        return Ok(codec);
    }
    Err(Error::invalid(format!(
        "this node does not support the codec {name}: use dag-cbor, dag-json, dag-pb, cbor, json or raw"
    )))
}

fn codec_option(call: &NodeCall, option: &str, default: &str) -> Result<u64> {
    let name = call.option(option).unwrap_or(default);
    known(codec(name)?, name)
}

pub(super) async fn get(node: &Node, call: &NodeCall) -> Result<Reply> {
    let output = codec_option(call, "output-codec", "dag-json")?;
    let blocks = node.embedded()?.reader(call.offline);
    let found = path::resolve(&*blocks, &call.args[0]).await?;
    let value = path::value(&*blocks, &found).await?;
    let bytes = ipld::encode(output, &value)?;
    Ok(Reply::Stream(stream::iter([Ok(Bytes::from(bytes))]).boxed(), "text/plain", None))
}

#[derive(Serialize)]
struct PutOutput {
    #[serde(rename = "Cid")]
    cid: Slash,
}

/// `dag/put`: stores each file of the form as a value.
pub(super) fn put(node: &Node, call: &NodeCall, form: Form) -> Result<Reply> {
    let input = codec_option(call, "input-codec", "dag-json")?;
    let store = codec_option(call, "store-codec", "dag-cbor")?;
    let hash = call.option("hash").unwrap_or("sha2-256");
    let hash = hash_code(hash, &format!("unknown multicodec: {hash:?}"))?;
    let (format, big) = (CidFormat::new(store, hash), call.flag("allow-big-block", false));
    let tree = node.tree.clone();
    let put = stream::try_unfold(Files::open(form)?, move |mut files| {
        let tree = tree.clone();
        async move {
            if !files.next().await? {
                return Ok(None);
            }
            let text = files.whole(MAX_INPUT).await?.ok_or_else(|| too_big(big))?;
            let value = ipld::decode(input, &text)?;
            let data = Bytes::from(ipld::encode(store, &value)?);
            if data.len() > MAX_BLOCK {
                return Err(too_big(big));
            }
            let cid = format.cid(&data)?;
            tree.put_block(Block::new(cid, data)).await?;
            Ok::<_, Error>(Some((PutOutput { cid: Slash::of(&cid) }, files)))
        }
    });
    let cids = call.cid_writer()?;
    Ok(Reply::lines(call.text, put, move |put: &PutOutput| {
        format!("{}\n", put.cid.cid.parse().map_or_else(|_| put.cid.cid.clone(), |cid| cids.write(&cid)))
    }))
}

#[derive(Serialize)]
struct ResolveOutput {
    #[serde(rename = "Cid")]
    cid: Slash,
    #[serde(rename = "RemPath")]
    rest: String,
}

pub(super) async fn resolve(node: &Node, call: &NodeCall) -> Result<Reply> {
    let cids = call.cid_writer()?;
    let blocks = node.embedded()?.reader(call.offline);
    let found = path::resolve(&*blocks, &call.args[0]).await?;
    let rest: String = found.rest.iter().map(|segment| format!("/{segment}")).collect();
    let resolved = ResolveOutput { cid: Slash::of(&found.cid), rest: rest.clone() };
    Reply::either(call.text, &resolved, || format!("{}{rest}", cids.write(&found.cid)))
}

#[derive(Clone, Serialize)]
struct DagStat {
    #[serde(rename = "Cid")]
    cid: String,
    #[serde(rename = "Size")]
    size: u64,
    #[serde(rename = "NumBlocks")]
    blocks: u64,
}

fn is_zero(n: &u64) -> bool {
    *n == 0
}

/// A progress report or, at the end, the final totals.
#[derive(Serialize)]
struct StatSummary {
    #[serde(rename = "UniqueBlocks", skip_serializing_if = "is_zero")]
    unique: u64,
    #[serde(rename = "TotalSize")]
    total: u64,
    #[serde(rename = "SharedSize", skip_serializing_if = "is_zero")]
    shared: u64,
    #[serde(rename = "Ratio", skip_serializing_if = "Option::is_none")]
    ratio: Option<f64>,
    #[serde(rename = "DagStats")]
    dags: Vec<DagStat>,
}

struct StatWalk {
    blocks: Arc<dyn BlockGetter>,
    roots: std::vec::IntoIter<Cid>,
    walk: Option<BlockWalk>,
    dags: Vec<DagStat>,
    all: VisitedSet,
    unique: u64,
    total: u64,
    progress: bool,
    ended: bool,
}

impl StatWalk {
    async fn next(&mut self) -> Result<Option<StatSummary>> {
        loop {
            let Some(walk) = &mut self.walk else {
                let Some(root) = self.roots.next() else {
                    return Ok((!std::mem::replace(&mut self.ended, true)).then(|| self.summary()));
                };
                self.walk = Some(BlockWalk::new(self.blocks.clone(), root));
                self.dags.push(DagStat { cid: root.to_string(), size: 0, blocks: 0 });
                continue;
            };
            let next = walk.next().await.map_err(|(_, error)| error.context("error traversing DAG"))?;
            let Some((cid, block)) = next else {
                self.walk = None;
                continue;
            };
            let size = block.len() as u64;
            if let Some(dag) = self.dags.last_mut() {
                dag.size += size;
                dag.blocks += 1;
            }
            if self.all.insert(&cid).await? {
                self.unique += 1;
                self.total += size;
            }
            if self.progress {
                return Ok(Some(StatSummary {
                    unique: 0,
                    total: self.total,
                    shared: 0,
                    ratio: None,
                    dags: self.dags.clone(),
                }));
            }
        }
    }

    fn summary(&self) -> StatSummary {
        let sum: u64 = self.dags.iter().map(|dag| dag.size).sum();
        // Kubo computes and prints the ratio as a 32-bit float.
        let ratio = if self.total > 0 { (sum as f32 / self.total as f32).to_string() } else { "1".into() };
        StatSummary {
            unique: self.unique,
            total: self.total,
            shared: sum - self.total,
            ratio: ratio.parse().ok(),
            dags: self.dags.clone(),
        }
    }
}

/// Most DAGs of one `dag/stat`: every line of its progress names them all.
const MAX_DAGS: usize = 64;

pub(super) async fn stat(node: &Node, call: &NodeCall) -> Result<Reply> {
    let blocks = node.embedded()?.reader(call.offline);
    if call.args.len() > MAX_DAGS {
        return Err(Error::too_large(format!(
            "dag stat accepts at most {MAX_DAGS} DAGs at once, not {}",
            call.args.len()
        )));
    }
    let mut roots = Vec::new();
    for path in &call.args {
        let found = path::resolve(&*blocks, path).await?;
        if !found.rest.is_empty() {
            return Err(Error::invalid(format!(
                "cannot return size for anything other than a DAG with a root CID: {path}"
            )));
        }
        roots.push(found.cid);
    }
    let count = StatWalk {
        blocks,
        roots: roots.into_iter(),
        walk: None,
        dags: Vec::new(),
        all: VisitedSet::default(),
        unique: 0,
        total: 0,
        // Text output has only the final summary.
        progress: call.flag("progress", true) && !call.text,
        ended: false,
    };
    let lines = stream::try_unfold(count, |mut count| async move {
        Ok::<_, Error>(count.next().await?.map(|summary| (summary, count)))
    });
    Ok(Reply::lines(call.text, lines, to_text))
}

fn to_text(summary: &StatSummary) -> String {
    let width = summary.dags.iter().map(|dag| dag.cid.len()).max().unwrap_or(0);
    let mut out = format!("\n{:<width$}\t{:<15}\t{}\n", "CID", "Blocks", "Size");
    for dag in &summary.dags {
        out.push_str(&format!("{:<width$}\t{:<15}\t{}\n", dag.cid, dag.blocks, dag.size));
    }
    out.push_str(&format!(
        "\nSummary\nTotal Size: {} ({})\nUnique Blocks: {}\nShared Size: {} ({})\nRatio: {:.6}\n\n\n",
        summary.total,
        humanize::bytes(summary.total),
        summary.unique,
        summary.shared,
        humanize::bytes(summary.shared),
        summary.ratio.unwrap_or(1.0),
    ));
    out
}
