//! Kubo's RPC calls that are not cluster operations, answered by the embedded node so that the `ipfs` command
//! and other Kubo clients work without Kubo.
//!
//! | file | what |
//! |---|---|
//! | `table` | all commands: arguments, options, and the messages for unsupported ones |
//! | `call` | parsing a request and checking it against the table |
//! | `reply` | Kubo's response formats: one object, lines, bytes, and early and late errors |
//! | `path` | from a path to a block |
//! | `content`, `gzip` | cat, get, ls |
//! | `block`, `upload` | block/…; the parts of a form, one at a time |
//! | `dag`, `archive`, `refs` | dag/…; CAR out and in; refs |
//! | `files`, `mfs` | files/stat; the other calls of `ipfs files`, on the file tree |
//! | `object` | object/patch/…, object/diff |
//! | `names` | name/…, key/…, routing/get and put |
//! | `info`, `swarm` | identity and storage; connections |
//!
//! Texts, statuses and headers are those of Kubo 0.42, recorded (`golden/kubo.json`) and tested against the
//! real one. Anything that Kubo supports and this node does not (unverifiable hashes, oversized blocks,
//! pubsub, raw DHT queries) gets a one-sentence error in Kubo's format, and is never silently ignored.
//!
//! It must never: pin or unpin (that is the cluster's), hold a file, an archive or a DAG in memory, wait
//! without the client's deadline or the node's own, or panic on anything a client sends.

pub(super) mod archive;
mod block;
pub mod call;
mod content;
mod dag;
mod files;
mod gzip;
mod info;
mod mfs;
mod names;
mod object;
mod path;
mod refs;
mod reply;
mod swarm;
mod table;
pub(super) mod upload;

use crate::http::access_control::principal;
use crate::http::{Request, Response};
use crate::rest::add::WarningHeaders;
use call::{Form, NodeCall};
use libp2p::Multiaddr;
use pinfold_base::error::{Error, Result};
use pinfold_cluster::Cluster;
use pinfold_files::{Files, ReadExtent};
use pinfold_ipfs::embedded::EmbeddedNode;
use pinfold_ipfs::Ipfs;
use reply::Reply;
use std::sync::Arc;
use std::time::Instant;
use table::CommandAction;

/// The Kubo version that is emulated. `version` reports it, because clients use it to detect features.
const KUBO_VERSION: &str = "0.42.0";
/// The version of its repository, for the same reason.
pub(super) const REPO_VERSION: &str = "18";

/// Where this API and the gateway listen.
#[derive(Clone)]
pub(super) struct Addresses {
    pub(super) api: Vec<Multiaddr>,
    pub(super) gateway: Vec<Multiaddr>,
}

/// The node as seen by one call, whose caller has been authorised for its arguments.
struct Node {
    cluster: Cluster,
    tree: Files,
    ipfs: Arc<dyn Ipfs>,
    addresses: Addresses,
    warnings: WarningHeaders,
}

impl Node {
    /// Refuses arguments that lead to private files.
    async fn check_paths(&self, call: &NodeCall) -> Result<()> {
        let reads_all = match call.command.does {
            CommandAction::Refs => call.flag("recursive", false),
            action => matches!(action, CommandAction::Get | CommandAction::DagExport),
        };
        let extent =
            if reads_all { ReadExtent::Archive { asks_boards: !call.offline } } else { ReadExtent::Entry };
        for text in call.args.iter().take(call.command.does.content_paths()) {
            // The command refuses what this cannot parse, or takes it for a path in the tree.
            let Ok(path) = path::Path::parse(text) else { continue };
            let (root, has_path) = (path.root, !path.segments.is_empty());
            if !(has_path || reads_all) || !self.tree.guards_below(&root).await? {
                continue;
            }
            let found = if has_path {
                path::follow(&*self.embedded()?.reader(call.offline), path).await?.cid
            } else {
                root
            };
            self.tree.check_read(root, found, extent).await?;
        }
        Ok(())
    }

    fn embedded(&self) -> Result<EmbeddedNode> {
        self.ipfs.embedded().ok_or_else(|| match self.ipfs.away() {
            Some(away) => Error::unavailable(away.cause),
            None => Error::internal("this peer does not use the embedded IPFS node"),
        })
    }
}

/// Answers one request that was not intercepted. Origin and CORS headers are the caller's business.
pub(super) async fn answer(cluster: &Cluster, addresses: &Addresses, request: Request) -> Response {
    let tree = cluster.files().view(principal(request.extensions()));
    let (call, form) = match NodeCall::parse(request).await {
        Ok(call) => call,
        Err(response) => return *response,
    };
    let (text, deadline) = (call.text, call.deadline);
    let warnings = WarningHeaders::default();
    let done =
        reply::within(deadline, dispatch(cluster, tree, addresses, warnings.clone(), call, form)).await;
    match done {
        Ok(reply) => warnings.mark(reply.response(text, deadline).await),
        Err(error) => reply::failure(&error),
    }
}

async fn dispatch(
    cluster: &Cluster,
    tree: Files,
    addresses: &Addresses,
    warnings: WarningHeaders,
    mut call: NodeCall,
    form: Form,
) -> Result<Reply> {
    for path in call.args.iter_mut().take(call.command.does.content_paths()) {
        if path.starts_with("/ipns/") || path.starts_with("ipns://") {
            *path = names::resolved(cluster, path, false).await?;
        }
    }
    // Check access again, since some arguments may have come in the body.
    let ipfs = tree.ipfs_for(&call.args).await?;
    let node = &Node { cluster: cluster.clone(), tree, ipfs, addresses: addresses.clone(), warnings };
    node.check_paths(&call).await?;
    match call.command.does {
        CommandAction::Refuse(sentence) => Err(Error::invalid(sentence)),
        CommandAction::List => Ok(Reply::nothing()),
        CommandAction::Cat => content::cat(node, &call).await,
        CommandAction::Get => content::get(node, &call).await,
        CommandAction::Ls => content::ls(node, &call).await,
        CommandAction::BlockGet => block::get(node, &call).await,
        CommandAction::BlockStat => block::stat(node, &call).await,
        CommandAction::BlockPut => block::put(node, &call, form),
        CommandAction::BlockRm => block::rm(node, &call).await,
        CommandAction::DagGet => dag::get(node, &call).await,
        CommandAction::DagPut => dag::put(node, &call, form),
        CommandAction::DagResolve => dag::resolve(node, &call).await,
        CommandAction::DagStat => dag::stat(node, &call).await,
        CommandAction::DagExport => archive::export(node, &call).await,
        CommandAction::DagImport => archive::import(node, &call, form),
        CommandAction::FilesStat => files::stat(node, &node.tree, &call).await,
        CommandAction::Files(verb) => Box::pin(mfs::answer(verb, node, &node.tree, &call, form)).await,
        CommandAction::ObjectAddLink => Box::pin(object::add_link(node, &call)).await,
        CommandAction::ObjectRmLink => Box::pin(object::rm_link(node, &call)).await,
        CommandAction::ObjectDiff => Box::pin(object::diff(node, &call)).await,
        CommandAction::Refs => refs::refs(node, &call).await,
        CommandAction::RefsLocal => refs::local(node, &call).await,
        CommandAction::Resolve => path::command(node, &call).await,
        CommandAction::Version => info::version(&call),
        CommandAction::Id => info::id(node, &call).await,
        CommandAction::Commands => info::commands(&call),
        CommandAction::ConfigShow => info::config_show(node).await,
        CommandAction::Config => info::config(node, &call).await,
        CommandAction::Names(verb) => Box::pin(names::answer(verb, node, &call, form)).await,
        CommandAction::RepoStat => info::repo_stat(node, &call).await,
        CommandAction::RepoVersion => info::repo_version(&call),
        CommandAction::RepoVerify => info::repo_verify(node).await,
        CommandAction::StatsBw => swarm::bandwidth(node, &call),
        CommandAction::BitswapStat => swarm::bitswap_stat(node, &call),
        CommandAction::BitswapWantlist => swarm::wantlist(node, &call),
        CommandAction::SwarmPeers => swarm::peers(node, &call),
        CommandAction::SwarmConnect => swarm::connect(node, &call).await,
        CommandAction::SwarmDisconnect => swarm::disconnect(node, &call),
        CommandAction::SwarmAddrs => swarm::addrs(node, &call),
        CommandAction::SwarmAddrsLocal => swarm::addrs_local(node, &call),
        CommandAction::NoPeers => Reply::either(call.text, &serde_json::json!({ "Peers": [] }), String::new),
    }
}

/// Seconds since 1970 by this board's clock, for display only.
fn now() -> u64 {
    std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).map_or(0, |d| d.as_secs())
}

type Deadline = Option<Instant>;
