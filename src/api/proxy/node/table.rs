//! The calls of Kubo's RPC API that this node knows: one line each, with arguments and options. `commands`
//! lists them, [`super::call`] checks requests against them, and unsupported ones have their error message
//! here.
//!
//! Unlisted calls get a 404, as from Kubo. The intercepted ones (pin/…, add, repo/gc) never reach the node,
//! but are listed so that `commands` shows everything that the proxy answers.

/// How a call is handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CommandAction {
    /// Fails with this message.
    Refuse(&'static str),
    /// A command group, which does nothing itself.
    List,
    Cat,
    Get,
    Ls,
    BlockGet,
    BlockStat,
    BlockPut,
    BlockRm,
    DagGet,
    DagPut,
    DagResolve,
    DagStat,
    DagExport,
    DagImport,
    FilesStat,
    Files(MfsCommand),
    ObjectAddLink,
    ObjectRmLink,
    ObjectDiff,
    Refs,
    RefsLocal,
    Resolve,
    Version,
    Id,
    Commands,
    ConfigShow,
    Config,
    Names(NameCommand),
    RepoStat,
    RepoVersion,
    RepoVerify,
    StatsBw,
    BitswapStat,
    BitswapWantlist,
    SwarmPeers,
    SwarmConnect,
    SwarmDisconnect,
    SwarmAddrs,
    SwarmAddrsLocal,
    /// An empty list of peers.
    NoPeers,
}

impl CommandAction {
    /// How many of its first arguments are paths to content, and so may begin with an IPNS name.
    pub(super) fn content_paths(self) -> usize {
        use CommandAction::*;
        match self {
            Cat | Get | Ls | BlockGet | BlockStat | DagGet | DagResolve | DagStat | DagExport | Refs
            | Resolve | ObjectAddLink | ObjectDiff => usize::MAX,
            ObjectRmLink | FilesStat | Files(MfsCommand::Cp) => 1,
            _ => 0,
        }
    }
}

/// What kind of value an option takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OptionType {
    Bool,
    Int,
    Int64,
    Text,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Arg {
    /// One value that must be there.
    One(&'static str),
    /// One or more values.
    Many(&'static str),
    Maybe,
    /// A form with files.
    File(&'static str),
}

/// An option: its names, the long one first, and its kind.
pub(super) type Opt = (&'static [&'static str], OptionType);

#[derive(Debug)]
pub(super) struct Command {
    /// `dag/get`.
    pub(super) path: &'static str,
    pub(super) args: &'static [Arg],
    pub(super) options: &'static [Opt],
    pub(super) does: CommandAction,
}

impl Command {
    /// Whether arguments may come in the body: true if the call requires one and takes no file.
    pub(super) fn can_be_piped(&self) -> bool {
        let needed = self.args.iter().any(|arg| matches!(arg, Arg::One(_) | Arg::Many(_)));
        needed && !self.args.iter().any(|arg| matches!(arg, Arg::File(_)))
    }
}

use super::mfs::MfsCommand;
use super::names::NameCommand;
use Arg::{Many, Maybe, One};
use OptionType::{Bool, Int, Int64, Text};

const fn call(
    path: &'static str,
    args: &'static [Arg],
    options: &'static [Opt],
    does: CommandAction,
) -> Command {
    Command { path, args, options, does }
}

/// Options that every call takes.
pub(super) const GLOBAL: &[Opt] = &[
    (&["offline"], Bool),
    (&["cid-base"], Text),
    (&["upgrade-cidv0-in-output"], Bool),
    (&["encoding", "enc"], Text),
    (&["stream-channels"], Bool),
    (&["timeout"], Text),
];

const CHCID: CommandAction = CommandAction::Refuse(
    "files chcid is not supported yet: create a folder with --cid-version, and move the files into it",
);
const PARENTS: Opt = (&["parents", "p"], Bool);
const CID_VERSION: Opt = (&["cid-version", "cid-ver"], Int);
/// For calls that the `ipfs` command handles locally, or that only a public-network node supports.
const ELSEWHERE: CommandAction = CommandAction::Refuse(
    "this call is not offered by the embedded IPFS node: use a Kubo daemon (ipfs_connector.ipfshttp)",
);
const BASE: Opt = (&["ipns-base"], Text);
const ALLOW_OFFLINE: Opt = (&["allow-offline"], Bool);
const EXPORT: CommandAction =
    CommandAction::Refuse("keys do not leave the boards through this API: use pinfold key export");
const ROUTING: CommandAction = CommandAction::Refuse(
    "the embedded IPFS node does not offer raw DHT queries: a public board finds and announces public content by itself \
     (pinfold public)",
);
const PUBSUB: CommandAction = CommandAction::Refuse(
    "the embedded IPFS node does not offer pubsub: use a Kubo daemon (ipfs_connector.ipfshttp)",
);
const BOOTSTRAP: CommandAction = CommandAction::Refuse(
    "the bootstrap list is set in service.json (ipfs_connector.embedded.bootstrap), not through this API",
);
const SHUTDOWN: CommandAction = CommandAction::Refuse(
    "this IPFS node is part of the pinfold daemon and cannot be shut down separately: stop the daemon (systemctl \
     stop pinfold, or snap stop pinfold)",
);
const PING: CommandAction = CommandAction::Refuse(
    "the embedded IPFS node does not offer ping: ipfs swarm peers shows who is connected",
);
const OBJECT: CommandAction = CommandAction::Refuse("removed, use 'ipfs dag' or 'ipfs files' instead");
const DHT: CommandAction = CommandAction::Refuse("removed, use 'ipfs routing' instead");
const DIAGNOSTICS: CommandAction = CommandAction::Refuse(
    "the embedded IPFS node has no logs or diagnostics of its own: use pinfold doctor, or read the peer's log",
);
const NON_UNIXFS: Opt = (&["allow-non-unixfs"], Bool);
const BIG_BLOCK: Opt = (&["allow-big-block"], Bool);
const SETTINGS: CommandAction = CommandAction::Refuse(
    "the embedded IPFS node is configured in service.json (ipfs_connector.embedded), not through this API",
);
const FILESTORE: CommandAction = CommandAction::Refuse("filestore is not enabled, see https://git.io/vNItf");
const VERIFY_PINS: CommandAction = CommandAction::Refuse(
    "this node does not offer pin verify: pinfold status compares every pin with what the node holds, and ipfs repo \
     verify reads every block",
);
const MOUNT: CommandAction =
    CommandAction::Refuse("the embedded IPFS node does not offer mounting: use ipfs get, or a Kubo daemon");
const CLUSTERS: CommandAction = CommandAction::Refuse("the cluster itself answers this call");

const CID_OPTIONS: &[Opt] = &[(&["progress", "p"], Bool)];

/// All commands, each group before its members.
pub(super) const COMMANDS: &[Command] = &[
    call(
        "add",
        &[Arg::File("path")],
        &[
            (&["recursive", "r"], Bool),
            (&["quiet", "q"], Bool),
            (&["quieter", "Q"], Bool),
            (&["silent"], Bool),
            (&["progress", "p"], Bool),
            (&["wrap-with-directory", "w"], Bool),
            (&["chunker", "s"], Text),
            (&["raw-leaves"], Bool),
            (&["cid-version"], Int),
            (&["hash"], Text),
            (&["pin"], Bool),
            (&["hidden", "H"], Bool),
        ],
        CLUSTERS,
    ),
    call("bitswap", &[], &[], CommandAction::List),
    call("bitswap/ledger", &[], &[], ELSEWHERE),
    call("bitswap/reprovide", &[], &[], ROUTING),
    call("bitswap/stat", &[], &[(&["verbose", "v"], Bool), (&["human"], Bool)], CommandAction::BitswapStat),
    call("bitswap/wantlist", &[], &[(&["peer", "p"], Text)], CommandAction::BitswapWantlist),
    call("block", &[], &[], CommandAction::List),
    call("block/get", &[One("cid")], &[], CommandAction::BlockGet),
    call(
        "block/put",
        &[Arg::File("data")],
        &[
            (&["cid-codec"], Text),
            (&["mhtype"], Text),
            (&["mhlen"], Int),
            (&["pin"], Bool),
            BIG_BLOCK,
            (&["format", "f"], Text),
        ],
        CommandAction::BlockPut,
    ),
    call(
        "block/rm",
        &[Many("cid")],
        &[(&["force", "f"], Bool), (&["quiet", "q"], Bool)],
        CommandAction::BlockRm,
    ),
    call("block/stat", &[One("cid")], &[], CommandAction::BlockStat),
    call("bootstrap", &[], &[], CommandAction::NoPeers),
    call("bootstrap/add", &[Maybe], &[], BOOTSTRAP),
    call("bootstrap/list", &[], &[], CommandAction::NoPeers),
    call("bootstrap/rm", &[Maybe], &[], BOOTSTRAP),
    call(
        "cat",
        &[Many("ipfs-path")],
        &[(&["offset", "o"], Int64), (&["length", "l"], Int64), (&["progress", "p"], Bool)],
        CommandAction::Cat,
    ),
    call("cid", &[], &[], CommandAction::List),
    call("cid/base32", &[], &[], ELSEWHERE),
    call("cid/bases", &[], &[], ELSEWHERE),
    call("cid/codecs", &[], &[], ELSEWHERE),
    call("cid/format", &[], &[], ELSEWHERE),
    call("cid/hashes", &[], &[], ELSEWHERE),
    call("cid/inspect", &[], &[], ELSEWHERE),
    call("commands", &[], &[(&["flags", "f"], Bool)], CommandAction::Commands),
    call("config", &[One("key"), Maybe], &[(&["bool"], Bool), (&["json"], Bool)], CommandAction::Config),
    call("config/profile", &[], &[], CommandAction::List),
    call("config/profile/apply", &[Maybe], &[], SETTINGS),
    call("config/replace", &[Arg::File("file")], &[], SETTINGS),
    call("config/show", &[], &[], CommandAction::ConfigShow),
    call("dag", &[], &[], CommandAction::List),
    call("dag/export", &[One("root")], CID_OPTIONS, CommandAction::DagExport),
    call("dag/get", &[One("ref")], &[(&["output-codec"], Text)], CommandAction::DagGet),
    call(
        "dag/import",
        &[Arg::File("path")],
        &[
            (&["pin-roots"], Bool),
            (&["local-only"], Bool),
            (&["silent"], Bool),
            (&["stats"], Bool),
            BIG_BLOCK,
        ],
        CommandAction::DagImport,
    ),
    call(
        "dag/put",
        &[Arg::File("object data")],
        &[(&["store-codec"], Text), (&["input-codec"], Text), (&["pin"], Bool), (&["hash"], Text), BIG_BLOCK],
        CommandAction::DagPut,
    ),
    call("dag/resolve", &[One("ref")], &[], CommandAction::DagResolve),
    call("dag/stat", &[Many("root")], CID_OPTIONS, CommandAction::DagStat),
    call("dht", &[], &[], CommandAction::List),
    call("dht/findpeer", &[], &[], DHT),
    call("dht/findprovs", &[], &[], DHT),
    call("dht/get", &[], &[], DHT),
    call("dht/provide", &[], &[], DHT),
    call("dht/put", &[], &[], DHT),
    call("dht/query", &[Many("peerID")], &[], ROUTING),
    call("diag", &[], &[], CommandAction::List),
    call("diag/cmds", &[], &[], DIAGNOSTICS),
    call("diag/datastore", &[], &[], CommandAction::List),
    call("diag/datastore/count", &[], &[], DIAGNOSTICS),
    call("diag/datastore/get", &[], &[], DIAGNOSTICS),
    call("diag/datastore/put", &[], &[], DIAGNOSTICS),
    call("diag/healthy", &[], &[], DIAGNOSTICS),
    call("diag/profile", &[], &[], DIAGNOSTICS),
    call("diag/sys", &[], &[], DIAGNOSTICS),
    call("files", &[], &[], CommandAction::List),
    call("files/chcid", &[], &[], CHCID),
    call("files/chmod", &[One("mode"), One("path")], &[], CommandAction::Files(MfsCommand::Chmod)),
    call("files/chroot", &[], &[], ELSEWHERE),
    call(
        "files/cp",
        &[One("source"), One("dest")],
        &[PARENTS, (&["force"], Bool)],
        CommandAction::Files(MfsCommand::Cp),
    ),
    call("files/flush", &[Maybe], &[], CommandAction::Files(MfsCommand::Flush)),
    call(
        "files/ls",
        &[Maybe],
        &[(&["long", "l"], Bool), (&["U"], Bool)],
        CommandAction::Files(MfsCommand::Ls),
    ),
    call(
        "files/mkdir",
        &[One("path")],
        &[PARENTS, CID_VERSION, (&["hash"], Text)],
        CommandAction::Files(MfsCommand::Mkdir),
    ),
    call("files/mv", &[One("source"), One("dest")], &[], CommandAction::Files(MfsCommand::Mv)),
    call(
        "files/read",
        &[One("path")],
        &[(&["offset", "o"], Int64), (&["count", "n"], Int64)],
        CommandAction::Files(MfsCommand::Read),
    ),
    call(
        "files/rm",
        &[Many("path")],
        &[(&["recursive", "r"], Bool), (&["force"], Bool)],
        CommandAction::Files(MfsCommand::Rm),
    ),
    call("files/stat", &[One("path")], &[(&["with-local"], Bool)], CommandAction::FilesStat),
    call(
        "files/touch",
        &[One("path")],
        &[(&["mtime"], Int64), (&["mtime-nsecs"], Int)],
        CommandAction::Files(MfsCommand::Touch),
    ),
    call(
        "files/write",
        &[One("path"), Arg::File("data")],
        &[
            (&["offset", "o"], Int64),
            (&["create", "e"], Bool),
            PARENTS,
            (&["truncate", "t"], Bool),
            (&["count", "n"], Int64),
            (&["raw-leaves"], Bool),
            CID_VERSION,
            (&["hash"], Text),
        ],
        CommandAction::Files(MfsCommand::Write),
    ),
    call("filestore", &[], &[], CommandAction::List),
    call("filestore/dups", &[], &[], FILESTORE),
    call("filestore/ls", &[], &[], FILESTORE),
    call("filestore/verify", &[], &[], FILESTORE),
    call(
        "get",
        &[One("ipfs-path")],
        &[
            (&["output", "o"], Text),
            (&["archive", "a"], Bool),
            (&["compress", "C"], Bool),
            (&["compression-level", "l"], Int),
            (&["progress", "p"], Bool),
        ],
        CommandAction::Get,
    ),
    call("id", &[Maybe], &[(&["format", "f"], Text), (&["peerid-base"], Text)], CommandAction::Id),
    call("key", &[], &[], CommandAction::List),
    call("key/export", &[], &[], EXPORT),
    call(
        "key/gen",
        &[One("name")],
        &[(&["type", "t"], Text), (&["size", "s"], Int), BASE],
        CommandAction::Names(NameCommand::Generate),
    ),
    call("key/import", &[One("name"), Arg::File("key")], &[BASE], CommandAction::Names(NameCommand::Import)),
    call("key/list", &[], &[(&["l"], Bool), BASE], CommandAction::Names(NameCommand::List)),
    call("key/ls", &[], &[(&["l"], Bool), BASE], CommandAction::Names(NameCommand::List)),
    call(
        "key/rename",
        &[One("name"), One("newName")],
        &[(&["force", "f"], Bool), BASE],
        CommandAction::Names(NameCommand::Rename),
    ),
    call("key/rm", &[Many("name")], &[(&["l"], Bool), BASE], CommandAction::Names(NameCommand::Remove)),
    call("key/rotate", &[], &[], ELSEWHERE),
    call("key/sign", &[], &[], ELSEWHERE),
    call("key/verify", &[], &[], ELSEWHERE),
    call("log", &[], &[], CommandAction::List),
    call("log/level", &[], &[], DIAGNOSTICS),
    call("log/ls", &[], &[], DIAGNOSTICS),
    call("log/tail", &[], &[], DIAGNOSTICS),
    call(
        "ls",
        &[Many("ipfs-path")],
        &[
            (&["headers", "v"], Bool),
            (&["resolve-type"], Bool),
            (&["size"], Bool),
            (&["stream", "s"], Bool),
            (&["long", "l"], Bool),
        ],
        CommandAction::Ls,
    ),
    call("mount", &[], &[], MOUNT),
    call("multibase", &[], &[], CommandAction::List),
    call("multibase/decode", &[], &[], ELSEWHERE),
    call("multibase/encode", &[], &[], ELSEWHERE),
    call("multibase/list", &[], &[], ELSEWHERE),
    call("multibase/transcode", &[], &[], ELSEWHERE),
    call("name", &[], &[], CommandAction::List),
    call("name/get", &[], &[], ELSEWHERE),
    call("name/inspect", &[], &[], ELSEWHERE),
    call(
        "name/publish",
        &[One("ipfs-path")],
        &[
            (&["key", "k"], Text),
            (&["resolve"], Bool),
            (&["lifetime", "t"], Text),
            (&["ttl"], Text),
            (&["sequence"], Int64),
            ALLOW_OFFLINE,
            BASE,
        ],
        CommandAction::Names(NameCommand::Publish),
    ),
    call("name/pubsub", &[], &[], CommandAction::List),
    call("name/pubsub/cancel", &[], &[], PUBSUB),
    call("name/pubsub/state", &[], &[], PUBSUB),
    call("name/pubsub/subs", &[], &[], PUBSUB),
    call("name/put", &[], &[], ELSEWHERE),
    call(
        "name/resolve",
        &[Maybe],
        &[(&["recursive", "r"], Bool), (&["nocache", "n"], Bool)],
        CommandAction::Names(NameCommand::Resolve),
    ),
    call("object", &[], &[], CommandAction::List),
    call("object/data", &[], &[], OBJECT),
    call(
        "object/diff",
        &[One("obj_a"), One("obj_b")],
        &[(&["verbose", "v"], Bool)],
        CommandAction::ObjectDiff,
    ),
    call("object/get", &[], &[], OBJECT),
    call("object/links", &[], &[], OBJECT),
    call("object/new", &[], &[], OBJECT),
    call("object/patch", &[], &[], CommandAction::List),
    call(
        "object/patch/add-link",
        &[One("root"), One("name"), One("ref")],
        &[(&["create", "p"], Bool), NON_UNIXFS, BIG_BLOCK],
        CommandAction::ObjectAddLink,
    ),
    call("object/patch/append-data", &[], &[], OBJECT),
    call(
        "object/patch/rm-link",
        &[One("root"), One("name")],
        &[NON_UNIXFS, BIG_BLOCK],
        CommandAction::ObjectRmLink,
    ),
    call("object/patch/set-data", &[], &[], OBJECT),
    call("object/put", &[], &[], OBJECT),
    call("object/stat", &[], &[], OBJECT),
    call("p2p", &[], &[], CommandAction::List),
    call("p2p/close", &[], &[], ELSEWHERE),
    call("p2p/forward", &[], &[], ELSEWHERE),
    call("p2p/listen", &[], &[], ELSEWHERE),
    call("p2p/ls", &[], &[], ELSEWHERE),
    call("p2p/stream", &[], &[], CommandAction::List),
    call("p2p/stream/close", &[], &[], ELSEWHERE),
    call("p2p/stream/ls", &[], &[], ELSEWHERE),
    call("pin", &[], &[], CommandAction::List),
    call(
        "pin/add",
        &[Many("ipfs-path")],
        &[(&["recursive", "r"], Bool), (&["name", "n"], Text), (&["progress"], Bool)],
        CLUSTERS,
    ),
    call(
        "pin/ls",
        &[Maybe],
        &[
            (&["type", "t"], Text),
            (&["quiet", "q"], Bool),
            (&["name", "n"], Text),
            (&["stream", "s"], Bool),
            (&["names"], Bool),
        ],
        CLUSTERS,
    ),
    call("pin/remote", &[], &[], CommandAction::List),
    call("pin/remote/add", &[], &[], ELSEWHERE),
    call("pin/remote/ls", &[], &[], ELSEWHERE),
    call("pin/remote/rm", &[], &[], ELSEWHERE),
    call("pin/remote/service", &[], &[], CommandAction::List),
    call("pin/remote/service/add", &[], &[], ELSEWHERE),
    call("pin/remote/service/ls", &[], &[], ELSEWHERE),
    call("pin/remote/service/rm", &[], &[], ELSEWHERE),
    call("pin/rm", &[Many("ipfs-path")], &[(&["recursive", "r"], Bool)], CLUSTERS),
    call("pin/update", &[One("from-path"), One("to-path")], &[(&["unpin"], Bool)], CLUSTERS),
    call("pin/verify", &[], &[(&["verbose"], Bool), (&["quiet", "q"], Bool)], VERIFY_PINS),
    call("ping", &[Many("peer ID")], &[(&["count", "n"], Int)], PING),
    call("provide", &[], &[], CommandAction::List),
    call("provide/clear", &[], &[], ELSEWHERE),
    call("provide/once", &[], &[], ROUTING),
    call("provide/stat", &[], &[], ELSEWHERE),
    call("pubsub", &[], &[], CommandAction::List),
    call("pubsub/ls", &[], &[], PUBSUB),
    call("pubsub/peers", &[], &[], PUBSUB),
    call("pubsub/pub", &[], &[], PUBSUB),
    call("pubsub/reset", &[], &[], PUBSUB),
    call("pubsub/sub", &[], &[], PUBSUB),
    call(
        "refs",
        &[Many("ipfs-path")],
        &[
            (&["format"], Text),
            (&["edges", "e"], Bool),
            (&["unique", "u"], Bool),
            (&["recursive", "r"], Bool),
            (&["max-depth"], Int),
        ],
        CommandAction::Refs,
    ),
    call("refs/local", &[], &[], CommandAction::RefsLocal),
    call("repo", &[], &[], CommandAction::List),
    call(
        "repo/gc",
        &[],
        &[(&["stream-errors"], Bool), (&["quiet", "q"], Bool), (&["silent"], Bool)],
        CLUSTERS,
    ),
    call("repo/ls", &[], &[], CommandAction::RefsLocal),
    call("repo/migrate", &[], &[], ELSEWHERE),
    call("repo/stat", &[], &[(&["size-only", "s"], Bool), (&["human", "H"], Bool)], CommandAction::RepoStat),
    call("repo/verify", &[], &[], CommandAction::RepoVerify),
    call("repo/version", &[], &[(&["quiet", "q"], Bool)], CommandAction::RepoVersion),
    call(
        "resolve",
        &[One("name")],
        &[
            (&["recursive", "r"], Bool),
            (&["dht-record-count", "dhtrc"], Int),
            (&["dht-timeout", "dhtt"], Text),
        ],
        CommandAction::Resolve,
    ),
    call("routing", &[], &[], CommandAction::List),
    call("routing/findpeer", &[Many("peerID")], &[], ROUTING),
    call(
        "routing/findprovs",
        &[Many("key")],
        &[(&["verbose", "v"], Bool), (&["num-providers", "n"], Int)],
        ROUTING,
    ),
    call("routing/get", &[One("key")], &[], CommandAction::Names(NameCommand::GetRecord)),
    call("routing/provide", &[Many("key")], &[(&["recursive", "r"], Bool)], ROUTING),
    call(
        "routing/put",
        &[One("key"), Arg::File("value-file")],
        &[ALLOW_OFFLINE],
        CommandAction::Names(NameCommand::PutRecord),
    ),
    call("routing/reprovide", &[], &[], ROUTING),
    call("shutdown", &[], &[], SHUTDOWN),
    call("stats", &[], &[], CommandAction::List),
    call("stats/bitswap", &[], &[(&["verbose", "v"], Bool), (&["human"], Bool)], CommandAction::BitswapStat),
    call(
        "stats/bw",
        &[],
        &[(&["peer", "p"], Text), (&["proto", "t"], Text), (&["poll"], Bool), (&["interval", "i"], Text)],
        CommandAction::StatsBw,
    ),
    call("stats/dht", &[], &[], ROUTING),
    call("stats/provide", &[], &[], ROUTING),
    call("stats/repo", &[], &[(&["size-only", "s"], Bool), (&["human", "H"], Bool)], CommandAction::RepoStat),
    call("stats/reprovide", &[], &[], ROUTING),
    call("swarm", &[], &[], CommandAction::List),
    call("swarm/addrs", &[], &[], CommandAction::SwarmAddrs),
    call("swarm/addrs/listen", &[], &[], CommandAction::SwarmAddrsLocal),
    call("swarm/addrs/local", &[], &[(&["id"], Bool)], CommandAction::SwarmAddrsLocal),
    call("swarm/connect", &[Many("address")], &[], CommandAction::SwarmConnect),
    call("swarm/disconnect", &[Many("address")], &[], CommandAction::SwarmDisconnect),
    call("swarm/filters", &[], &[], SETTINGS),
    call("swarm/peering", &[], &[], CommandAction::List),
    call("swarm/peering/add", &[], &[], SETTINGS),
    call("swarm/peering/ls", &[], &[], CommandAction::NoPeers),
    call("swarm/peering/rm", &[], &[], SETTINGS),
    call(
        "swarm/peers",
        &[],
        &[
            (&["verbose", "v"], Bool),
            (&["streams"], Bool),
            (&["latency"], Bool),
            (&["direction", "d"], Bool),
            (&["identify"], Bool),
        ],
        CommandAction::SwarmPeers,
    ),
    call("swarm/resources", &[], &[], ELSEWHERE),
    call(
        "version",
        &[],
        &[(&["number", "n"], Bool), (&["commit"], Bool), (&["repo"], Bool), (&["all"], Bool)],
        CommandAction::Version,
    ),
];

/// Finds the command whose path is the longest prefix of `components`, and the length of that prefix.
pub(super) fn find(components: &[&str]) -> Option<(&'static Command, usize)> {
    /// The number of components in the longest command path.
    const DEEPEST: usize = 4;
    (1..=components.len().min(DEEPEST)).rev().find_map(|n| {
        let path = components[..n].join("/");
        let found = COMMANDS.iter().find(|command| command.path == path)?;
        // A group takes no arguments, so anything after its name is an unknown subcommand.
        (found.does != CommandAction::List || n == components.len()).then_some((found, n))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_in_order_with_itself() {
        for (n, command) in COMMANDS.iter().enumerate() {
            assert!(!COMMANDS[..n].iter().any(|other| other.path == command.path), "{} twice", command.path);
            let mut names: Vec<_> =
                command.options.iter().chain(GLOBAL).flat_map(|(names, _)| *names).collect();
            names.sort();
            let all = names.len();
            names.dedup();
            assert_eq!(names.len(), all, "{}: an option name twice", command.path);
        }
    }

    #[test]
    fn the_docs_list_what_is_not_offered() {
        let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/kubo-api.md");
        let page = std::fs::read_to_string(page).expect("the page");
        let refused = COMMANDS
            .iter()
            .filter(|call| matches!(call.does, CommandAction::Refuse(_)) && call.does != CLUSTERS);
        for call in refused {
            assert!(page.contains(&format!("`{}`", call.path)), "{}", call.path);
        }
    }

    #[test]
    fn the_longest_name_wins() {
        let of = |path: &str| {
            let components: Vec<_> = path.split('/').collect();
            find(&components).map(|(command, n)| (command.path, n))
        };
        assert_eq!(of("refs/local"), Some(("refs/local", 2)));
        assert_eq!(of("refs/QmX"), Some(("refs", 1)));
        assert_eq!(of("swarm/addrs/local/x"), Some(("swarm/addrs/local", 3)));
        assert_eq!(of("repo"), Some(("repo", 1)));
        assert_eq!(of("repo/fsck"), None);
        assert_eq!(of("nosuch"), None);
        assert_eq!(of(""), None);
    }
}
