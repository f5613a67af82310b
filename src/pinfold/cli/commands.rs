//! Every command, declared once: its name, the programs that offer it, its arguments, flags and help, and the
//! struct that gives them to the code.
//!
//! ```text
//! Name = command("name", programs, side, "about").args("<what>", fewest, most).details("…") => {
//!     field: its type = its flag,
//!     [field: type of the plain arguments]
//! }
//! ```
//!
//! Parsing, help, completions and manual pages are derived from these declarations
//! (docs/design/decisions/0026-commands.md). [`super::table`] arranges the commands into a tree.

use super::args::ParsedArgs;
use super::manual::values::Values;
use super::manual::{PAGES, SHELLS};
use super::table::{command, Command, CommandSide, Flag, Programs, ANY};
use pinfold_client::failure::Failure;

macro_rules! commands {
    ($(
        $name:ident = $command:expr => {
            $( $field:ident: $type:ty = $flag:expr, )*
            $( [$plain:ident: $kind:ty] )?
        }
    )+) => {
        $(
            #[derive(Clone, Debug, Default, PartialEq)]
            pub struct $name {
                $( pub $field: $type, )*
                $( pub $plain: $kind, )?
            }

            impl $name {
                /// The declaration used for help and parsing.
                pub const COMMAND: Command = $command.flags(&[$( $flag, )*]).read_by($name::read);

                fn read(given: &ParsedArgs) -> Result<Parsed, Failure> {
                    let _ = given;
                    Ok(Parsed::$name($name {
                        $( $field: given.own.read(&$flag)?, )*
                        $( $plain: given.plain(), )?
                    }))
                }
            }
        )+

        /// A command with its flags and arguments.
        #[derive(Clone, Debug, PartialEq)]
        #[allow(clippy::large_enum_variant, reason = "only one exists at a time")]
        pub enum Parsed {
            $( $name($name), )+
        }
    };
}

const MIRROR_LIMIT: Flag =
    Flag::value("limit", &[], "SIZE", "the most that it may store, Removed included, like 50GB");
const MIRROR_MAX_AGE: Flag =
    Flag::value("max-age", &[], "DURATION", "raise an alert after this long without news; 0s for never");
const MIRROR_URL: Flag = Flag::value(
    "url",
    &[],
    "URL",
    "poll the source's page address; asks for a token, or reads it from standard input",
);
const MIRROR_FINGERPRINT: Flag = Flag::value(
    "fingerprint",
    &[],
    "SHA256",
    "with --url: the authority's, from `pinfold open` at the source",
);
const MIRROR_PUBLIC: Flag =
    Flag::switch("public", &[], "follow the name on the public network, and mark the mirror public");
const MIRROR_EVERY: Flag = Flag::value("every", &[], "DURATION", "the time between polls; 15m at first");
const NO_STATUS: Flag = Flag::switch("no-status", &["ns"], "print the pin without asking for its status");
const WAIT: Flag = Flag::switch("wait", &["w"], "wait until the pin has reached its state on all its peers");
const WAIT_LIMIT: Flag = Flag::value("wait-limit", &["wl"], "N", "with --wait: N peers are enough").or("0");
const WAIT_TIMEOUT: Flag =
    Flag::value("wait-timeout", &["wt"], "DURATION", "with --wait: how long to wait; 0s means forever")
        .or("0s");
const NAME: Flag = Flag::value("name", &["n"], "NAME", "a name for the pin");
const RMIN: Flag = Flag::value(
    "replication-min",
    &["rmin"],
    "N",
    "minimum number of copies; -1 everywhere, 0 cluster default",
)
.or("0");
const RMAX: Flag = Flag::value(
    "replication-max",
    &["rmax"],
    "N",
    "maximum number of copies; -1 everywhere, 0 cluster default",
)
.or("0");
const ALLOCS: Flag = Flag::value(
    "allocations",
    &["allocs"],
    "PEERS",
    "peer ids (comma-separated) that are preferred as holders",
);
const EXPIRE_IN: Flag = Flag::value("expire-in", &[], "DURATION", "unpin after this time, such as 24h");
const METADATA: Flag =
    Flag::value("metadata", &[], "KEY=VALUE", "metadata for the pin; can be repeated").many();
const LOCAL: Flag = Flag::switch("local", &[], "only on the contacted peer");
const FORCE: Flag = Flag::switch("force", &["f"], "do not ask for confirmation");
const INSECURE: Flag =
    Flag::switch("insecure-no-secret", &[], "run without a cluster secret even though strangers can connect");
const UPGRADE: Flag = Flag::switch("upgrade", &["u"], "upgrade older data first, as `state upgrade` does");
const IPFS: Flag =
    Flag::value("ipfs", &[], "NODE", "the IPFS node of this peer: embedded, or kubo on 127.0.0.1:5001");
const SWARM_KEY: Flag = Flag::value(
    "swarm-key",
    &[],
    "FILE",
    "swarm.key of the embedded node's private network; by default the key is derived from the cluster's secret",
);
const WITNESS: Flag = Flag::switch(
    "witness",
    &[],
    "a witness: votes but holds no content; the third vote for a home with two boards",
);
const LOOPBACK: Flag = Flag::switch(
    "loopback",
    &[],
    "a new peer listens only on this machine until `pinfold open`, an invitation, or joining others",
);
const SCOPE: Flag = Flag::value(
    "public",
    &[],
    "WHAT",
    "join the public IPFS network, and share all content or only what is marked: all or marked",
);
const PUBLIC: Flag = Flag::switch(
    "public",
    &[],
    "mark it public: boards on the public network search for it, announce and serve it",
);
const REPLACE: Flag =
    Flag::switch("replace", &[], "replace what has the name, instead of numbering the new one");
const RECURSIVE: Flag =
    Flag::switch("recursive", &["r", "R"], "accepted out of habit: folders need no flag").hidden();
const READ_ONLY: Flag = Flag::switch("read-only", &[], "may see everything, but change nothing");
const PASSWORD_STDIN: Flag =
    Flag::switch("password-stdin", &[], "read the password from standard input instead of asking");

commands! {
    Init = command("init", Programs::PS, CommandSide::Local, "Creates a configuration and an identity")
        .args("[http-source-url]", 0, 1)
        .details(
            "Writes service.json and identity.json to the folder. An existing identity is never overwritten. Reading \
             a configuration from a web server is not supported: download it and save it there as service.json.",
        ) => {
        consensus: Option<String> = Flag::value("consensus", &[], "NAME", "the consensus section to write: raft or crdt").or("raft"),
        datastore: Option<String> = Flag::value("datastore", &[], "NAME", "accepted for ipfs-cluster's scripts; pinfold has one store").hidden(),
        ipfs: Option<String> = IPFS.or("embedded; kubo for ipfs-cluster-service"),
        swarm_key: Option<String> = SWARM_KEY,
        witness: bool = WITNESS,
        loopback: bool = LOOPBACK,
        public: Option<String> = SCOPE,
        custom_secret: bool = Flag::switch("custom-secret", &["s"], "ask for the cluster secret instead of making one"),
        peers: Option<String> = Flag::value("peers", &[], "ADDRESSES", "full addresses (comma-separated) of the \
            other peers"),
        force: bool = Flag::switch("force", &["f"], "overwrite the configuration without asking"),
        randomports: bool = Flag::switch("randomports", &[], "choose free ports for all listeners"),
        [source: Option<String>]
    }

    Daemon = command("daemon", Programs::PS, CommandSide::Local, "Runs the peer")
        .text_only()
        .details("Runs until SIGINT, SIGTERM or SIGHUP. Run `init` (or `up`, or `join`) first.") => {
        bootstrap: Option<String> = Flag::value("bootstrap", &["j"], "ADDRESSES", "join the cluster of these peers \
            (comma-separated)"),
        leave: bool = Flag::switch("leave", &["x"], "leave the cluster when stopping").hidden(),
        stats: bool = Flag::switch("stats", &[], "serve metrics for Prometheus, whatever the configuration says"),
        tracing: bool = Flag::switch("tracing", &[], "accepted for ipfs-cluster's scripts").hidden(),
        no_trust: bool = Flag::switch("no-trust", &[], "accepted for ipfs-cluster's scripts").hidden(),
        upgrade: bool = UPGRADE,
        insecure_no_secret: bool = INSECURE,
    }

    Up = command("up", Programs::P, CommandSide::Local, "Runs a peer, creating its configuration if there is none")
        .text_only()
        .details(
            "In a fresh folder: creates identity, secret and configuration, picks free ports if the usual ones are \
             taken, starts a cluster of one and prints where everything is. After that, the same as `daemon`.",
        ) => {
        ipfs: Option<String> = IPFS.or("embedded"),
        swarm_key: Option<String> = SWARM_KEY,
        witness: bool = WITNESS,
        loopback: bool = LOOPBACK,
        public: Option<String> = SCOPE,
        leave: bool = Flag::switch("leave", &["x"], "leave the cluster when stopping").hidden(),
        stats: bool = Flag::switch("stats", &[], "serve metrics for Prometheus, whatever the configuration says"),
        upgrade: bool = UPGRADE,
        insecure_no_secret: bool = INSECURE,
    }

    Join = command("join", Programs::P, CommandSide::Local, "Creates a peer that joins a cluster, and runs it")
        .text_only()
        .args("[TOKEN]", 0, 1)
        .details(
            "The token comes from `pinfold invite` on any peer of the cluster. If omitted, pinfold asks for it or \
             reads it from standard input; on the command line, other users of the machine could see it. A peer \
             that has been running alone gives up its own cluster if that has no pins; its data is kept alongside. \
             If the peer runs as a service, `sudo pinfold join` stops the service, joins, and starts it again.",
        ) => {
        ipfs: Option<String> = IPFS.or("embedded"),
        swarm_key: Option<String> = SWARM_KEY,
        witness: bool = WITNESS,
        closed: bool = Flag::switch("closed", &[], "keep this board's page closed, even if the invitation opens it"),
        once: bool = Flag::switch("once", &[], "stop once the peer has joined: something else runs it from then on"),
        force: bool = Flag::switch("force", &["f"], "give up this peer's own cluster even if it has pins; its data \
            is kept alongside"),
        leave: bool = Flag::switch("leave", &["x"], "leave the cluster when stopping").hidden(),
        stats: bool = Flag::switch("stats", &[], "serve metrics for Prometheus, whatever the configuration says"),
        [token: Option<String>]
    }

    Invite = command("invite", Programs::P, CommandSide::Local, "Prints a token that lets another board join")
        .args("[ls | rm ID]", 0, 2)
        .completed_by(Values::Words(&["ls", "rm"]))
        .details(
            "By default, the token is valid for one board and one day. `invite ls` lists invitations and who used \
             them, `invite rm ID` revokes one. If the peer runs as a service, `sudo pinfold invite` first opens it \
             to the network if necessary. If this board's page is open, a board that joins opens its own to the local \
             network, with TLS and a login.",
        ) => {
        boards: Option<u32> = Flag::value("boards", &["n"], "N", "how many boards may join").or("1"),
        life: Option<String> = Flag::value("for", &[], "TIME", "how long the token is valid: 1h, 7d").or("24h"),
        witness: bool = Flag::switch("witness", &[], "for witnesses only"),
        zone: Option<String> = Flag::value("zone", &[], "NAME", "the boards are in another house, of this name").or("home"),
        no_vote: bool = Flag::switch("no-vote", &[], "the boards keep copies and never vote"),
        closed: bool = Flag::switch("closed", &[], "the boards that join keep their pages closed"),
        [what: Vec<String>]
    }

    Open = command("open", Programs::P, CommandSide::Local, "Lets other boards in, and people with their phones and laptops")
        .details(
            "Opens the ports between boards, which the cluster's secret protects. That takes effect at the next start; \
             `sudo pinfold open` restarts this machine's service. With --user, or after a yes at the question, it also \
             opens the web page, the gateway and the pinning service of the running peer to the cluster's users, over \
             TLS, and prints the address. Programs on this machine keep working as before.",
        ) => {
        user: Option<String> = Flag::value("user", &[], "NAME", "open the page too, and add this user unless it exists"),
        password_stdin: bool = PASSWORD_STDIN,
        name: Option<String> = Flag::value("name", &[], "NAME", "only set the cluster's name on the local network to NAME.local"),
        floating: Option<String> = Flag::value("floating", &[], "ADDRESS", "only name the address that keepalived moves between the boards, or none"),
        redirect: bool = Flag::switch("redirect", &[], "for pinfold's own units: lead from the socket on standard input to the page").hidden(),
        new_authority: bool = Flag::switch("new-authority", &[], "replace the cluster's certificate authority; devices have to install the new one"),
    }

    Close = command("close", Programs::P, CommandSide::Local, "Closes the web page and the APIs to other machines")
        .details(
            "Takes effect at once, on this board. Users and tokens are kept. The ports between boards and the metrics \
             stay as they are.",
        ) => {}

    Public = command("public", Programs::P, CommandSide::Local, "Puts this board on the public IPFS network, or marks content as public")
        .args("[path or CID]", 0, 1)
        .completed_by(Values::Path)
        .details(
            "A public board finds, announces and serves public content, and tells the network nothing about the rest. The \
             other boards can stay private. Without a flag or an argument, a private board explains the choice and asks, \
             and a public one shows its state. What others have fetched cannot be taken back. The setting api.publicgateway.url \
             adds a gateway for the Internet, which serves only public content.",
        ) => {
        all: bool = Flag::switch("all", &[], "for a pinning node: share everything except private folders"),
        marked: bool = Flag::switch("marked", &[], "for a family's cluster: share only what is marked public"),
        [what: Option<String>]
    }

    Private = command("private", Programs::P, CommandSide::Local, "Takes this board off the public network, or marks content as private")
        .args("[path or CID]", 0, 1)
        .completed_by(Values::Path)
        .details(
            "A private mark also holds after `pinfold public --all`. A path gets one only if it has a pin of its own, as a \
             file or an unchanged added folder does. Otherwise its public marks end, and the command says so.",
        ) => {
        [what: Option<String>]
    }

    KeyExport = command("export", Programs::P, CommandSide::Client, "Saves the private key of an IPNS name in Kubo's format")
        .args("<name>", 1, 1)
        .details(
            "For admins. Whoever has the file can change what the name points to. `ipfs key import` reads it, and \
             `ipfs key list` shows the names.",
        ) => {
        output: Option<String> = Flag::value("output", &["o"], "PATH", "the new file; by default, <name>.key"),
        [name: String]
    }

    Login = command("login", Programs::P, CommandSide::Client, "Connects this computer's commands to a cluster")
        .args("<URL>", 1, 1)
        .details(
            "Shows the certificate's fingerprint, asks for the name and password of an admin or member, and stores a token in \
             ~/.config/pinfold. Commands use it unless this machine has a peer of its own, or -c or --host names another. \
             Managing users and tokens still needs --basic-auth.",
        ) => {
        user: Option<String> = Flag::value("user", &[], "NAME", "log in as this user"),
        password_stdin: bool = PASSWORD_STDIN,
        fingerprint: Option<String> = Flag::value("fingerprint", &[], "SHA256", "accept this certificate or authority without asking"),
        [url: String]
    }

    Logout = command("logout", Programs::P, CommandSide::Client, "Revokes the token that `login` has stored") => {}

    UserAdd = command("add", Programs::P, CommandSide::Client, "Adds a user, for every board and every API")
        .args("<name>", 1, 1)
        .details(
            "An admin manages boards, users and publishing. A member keeps files, and a guest only reads them. A read-only \
             user is a guest who also sees the pin list and the cluster's status. Without --role, a terminal is asked; a \
             script gets an admin.",
        ) => {
        role: Option<String> = Flag::value("role", &[], "ROLE", "admin, member, guest or read-only"),
        read_only: bool = READ_ONLY,
        password_stdin: bool = PASSWORD_STDIN,
        [name: String]
    }

    UserLs = command("ls", Programs::P, CommandSide::Client, "Lists the users") => {}

    UserPassword = command("password", Programs::P, CommandSide::Client, "Sets a new password, and ends the user's sessions and tokens")
        .args("<name>", 1, 1)
        .details("On a board itself this needs no password, so it also helps when one is forgotten.") => {
        password_stdin: bool = PASSWORD_STDIN,
        [name: String]
    }

    UserRole = command("role", Programs::P, CommandSide::Client, "Changes what a user may do, and ends their sessions and tokens")
        .args("<name> admin|member|guest|read-only", 2, 2)
        .details("`read-write` is another word for admin. The last admin can be demoted only on a board itself.") => {
        [words: Vec<String>]
    }

    UserRm = command("rm", Programs::P, CommandSide::Client, "Removes a user, with their sessions, tokens, links and invitations")
        .args("<name>", 1, 1)
        .details(
            "Without a flag, a terminal is asked about the user's private folder. Otherwise it is kept as \"NAME (removed)\", \
             for the admins to hand over or remove. The offers of the restricted folders that the user could read end.",
        ) => {
        remove_folder: bool = Flag::switch("remove-folder", &[], "move their private folder to Removed"),
        give_to: Option<String> = Flag::value("give-to", &[], "USER", "hand their private folder over to this user"),
        [name: String]
    }

    TokenAdd = command("add", Programs::P, CommandSide::Client, "Creates a token for a program, and prints it once")
        .args("<name>", 1, 1)
        .details("Send it as `Authorization: Bearer TOKEN`, or as the password with any user name.") => {
        life: Option<String> = Flag::value("for", &[], "TIME", "how long it is valid: 12h, 90d").or("until it is removed"),
        read_only: bool = READ_ONLY,
        user: Option<String> = Flag::value("user", &[], "NAME", "end it when this user is changed or removed").or("whoever is logged in"),
        folder: Option<String> = Flag::value("folder", &[], "PATH", "the only folder that it sees; created if missing"),
        append_only: bool = Flag::switch("append-only", &[], "with --folder: whatever it deletes or overwrites stays restorable"),
        private: bool = Flag::switch("private", &[], "with --folder: keep that folder for this token and you alone"),
        [name: String]
    }

    TokenLs = command("ls", Programs::P, CommandSide::Client, "Lists the tokens, and when each was last used") => {}

    TokenRm = command("rm", Programs::P, CommandSide::Client, "Revokes a token on all boards")
        .args("<name>", 1, 1) => {
        [name: String]
    }

    Audit = command("audit", Programs::P, CommandSide::Client, "Shows who changed users, tokens, boards, settings and sharing, or deleted for good")
        .details("Newest first, with times in UTC. The cluster keeps the last 10,000 records.") => {
        limit: Option<usize> = Flag::value("limit", &[], "N", "how many records to show; 0 for all").or("50"),
    }

    SwarmKey = command("swarm-key", Programs::P, CommandSide::Local, "Creates the key of a private IPFS network")
        .args("[FILE]", 0, 1)
        .completed_by(Values::File)
        .details(
            "Writes a new key to FILE (which must not exist yet) or to standard output: the swarm.key for Kubo, and \
             for the embedded node through ipfs_connector.embedded.swarm_key_file. Nodes with the same key talk \
             only to each other.",
        ) => {
        show: bool = Flag::switch(
            "show",
            &[],
            "instead of a new key, write the one this peer's embedded node uses, for a Kubo that should talk to it",
        ),
        [file: Option<String>]
    }

    Doctor = command("doctor", Programs::P, CommandSide::Both, "Checks everything a peer needs, and says what is wrong and how \
        to fix it")
        .details(
            "Works whether or not the daemon is running, and changes nothing. Each line is OK, WARN or FAIL, with a \
             command that fixes the problem. The exit code is 1 if something fails, otherwise 0. On a machine without a \
             peer, it checks the cluster of `pinfold login`.",
        ) => {
        all: bool = Flag::switch("all", &["a"], "on a terminal, list the checks that passed too"),
    }

    Selftest = command("selftest", Programs::P, CommandSide::Local, "Tests this machine and a disk with a temporary cluster, and \
        prints a report")
        .args("[FOLDER]", 0, 1)
        .completed_by(Values::Folder)
        .details(
            "Starts three peers on loopback, adds files, kills the leader, damages a block, has it repaired and reads \
             everything back. The peers use a temporary folder inside FOLDER (default: the current one), whose disk needs \
             1.1 GB free. It takes up to about two minutes, and touches no existing cluster. The report names no user, host \
             or path, so you can paste it into a bug report. The exit code is 1 if a step fails.",
        ) => {
        quick: bool = Flag::switch("quick", &[], "run every step with very little data; the rates then say little"),
        [folder: Option<String>]
    }

    HashPassword = command("hash-password", Programs::P, CommandSide::Local, "Reads a password and prints its hash for basic_auth_credentials")
        .details(
            "Asks for the password, or reads one line from standard input. Put the result into service.json instead \
             of the password: {\"user\": \"$pbkdf2-sha256$...\"}.",
        ) => {}

    StateExport = command("export", Programs::PS, CommandSide::Local, "Writes the pinset as JSON, one pin per line") => {
        file: Option<String> = Flag::value("file", &["f"], "FILE", "where to write; standard output by default"),
    }

    StateImport = command("import", Programs::PS, CommandSide::Local, "Replaces the pinset with an exported one")
        .args("[FILE]", 0, 1)
        .completed_by(Values::File)
        .details(
                "Without FILE, reads standard input. Accepts what `state export` wrote, including that of any \
                 version of ipfs-cluster. If anything cannot be read, nothing is changed.",
        ) => {
        force: bool = FORCE,
        replication_min: Option<i32> = Flag::value("replication-min", &["rmin"], "N", "use this value for all pins").or("0"),
        replication_max: Option<i32> = Flag::value("replication-max", &["rmax"], "N", "use this value for all pins").or("0"),
        allocations: Option<String> = Flag::value("allocations", &["allocs"], "PEERS", "use these peers \
            (comma-separated) for all pins"),
        reallocate: bool = Flag::switch("reallocate", &[], "drop holders that are unknown here; the cluster chooses \
            others"),
        skip_bad: bool = Flag::switch("skip-bad", &[], "import what is valid and skip the rest"),
        drop_copied_expiries: bool = Flag::switch("drop-copied-expiries", &[], "keep pins for good whose expiry ipfs-cluster may have copied from another pin"),
        [file: Option<String>]
    }

    StateCleanup = command("cleanup", Programs::PS, CommandSide::Local, "Moves the peer's state out of the way") => {
        force: bool = FORCE,
    }

    StateUpgrade = command("upgrade", Programs::PS, CommandSide::Local, "Upgrades data of an older version to the present format")
        .details(
                "Works on a verified copy that replaces the data in one step; the old data is kept alongside. It is \
                 safe to run again, even after a power cut. With --turn it changes nothing and is meant for a peer \
                 still running the older version: it returns as soon as that peer may be stopped for the upgrade, \
                 or at once if there is nothing to upgrade.",
        ) => {
        force: bool = FORCE,
        yes: bool = Flag::switch("yes", &["y"], "do not ask for confirmation"),
        turn: Option<String> = Flag::value("turn", &[], "LIMIT", "only wait until the other peers can do without \
            this one, at most this long: 15m"),
    }

    StateCheck = command("check", Programs::P, CommandSide::Local, "Verifies everything this peer has on disk, without \
        changing anything")
        .args("[FOLDER...]", 0, ANY)
        .completed_by(Values::Folder)
        .details(
                "Works on a stopped peer and next to a running daemon. Each finding says what to do about it. The \
                 exit code is 10 if something is damaged, otherwise 0.",
        ) => {
        blocks: bool = Flag::switch("blocks", &["b"], "read every block of the embedded node and verify its hash, \
            which takes a while"),
        json: bool = Flag::switch("json", &["j"], "as JSON"),
        [folders: Vec<String>]
    }

    StateRecover = command("recover", Programs::P, CommandSide::Local, "Turns a survivor into a new cluster of one when the \
        majority is lost for good")
        .args("[FOLDER...]", 0, ANY)
        .completed_by(Values::Folder)
        .details(
                "Shows what this peer has, explains the consequences, and asks. The previous data is kept alongside. \
                 Refuses while another member answers. With --look it only shows what this peer and the peers in \
                 the FOLDERs have, to find the best survivor.",
        ) => {
        look: bool = Flag::switch("look", &["l"], "only show what can be recovered, without changing anything"),
        json: bool = Flag::switch("json", &["j"], "with --look: print JSON"),
        force: bool = Flag::switch("force", &["f"], "give up members even if something answers at their addresses"),
        yes: bool = Flag::switch("yes", &["y"], "do not ask for confirmation"),
        [folders: Vec<String>]
    }

    ConfigUpgrade = command("upgrade", Programs::P, CommandSide::Local, "Converts a service.json of any age to the present \
        format")
        .details(
                "The new file means the same as the old one, which stays alongside as service.json.bak.N; an \
                 identity inside it moves to identity.json. The daemon must be stopped, except for --users.",
        ) => {
        users: bool = Flag::switch("users", &[], "move the users of service.json to the running cluster instead"),
        dry_run: bool = Flag::switch("dry-run", &["n"], "show what would change, without changing anything"),
    }

    ConfigCheck = command("check", Programs::P, CommandSide::Local, "Checks the configuration for mistakes")
        .details("Exits with 0 if a peer would start with it, despite any warnings; otherwise with 2 and the mistake.") => {}

    ConfigSet = command("set", Programs::P, CommandSide::Local, "Changes keys of service.json, all or none")
        .args("[KEY=VALUE...]", 0, ANY)
        .details(
                "VALUE is written as for the key's environment variable (see config keys). Sections of api, informer \
                 and ipfs_connector can be set to on or off. Keys may use dashes instead of underscores. Nothing is \
                 written unless a peer would start with the result; a running peer reads it at its next start. \
                 Secrets are accepted only with --stdin.",
        ) => {
        stdin: bool = Flag::switch("stdin", &["i"], "read more from standard input: one KEY=VALUE per line, or a \
            JSON object like service.json"),
        dry_run: bool = Flag::switch("dry-run", &["n"], "show what would change, without changing anything"),
        managed: Option<String> = Flag::value("managed", &["m"], "FILE", "first undo what was set with the same FILE \
            before, which keeps a record"),
        keep_edits: bool = Flag::switch("keep-edits", &[], "with --managed: leave a key as it is now if the last run \
            gave it the same value"),
        [words: Vec<String>]
    }

    ConfigKeys = command("keys", Programs::P, CommandSide::Local, "Explains the keys of service.json and their variables")
        .args("[PREFIX]", 0, 1)
        .details("With PREFIX, only the keys that start with it, such as consensus.raft.") => {
        markdown: bool = Flag::switch("markdown", &[], "print it as the page docs/reference/configuration.md"),
        [prefix: Option<String>]
    }

    Id = command("id", Programs::PC, CommandSide::Client, "Shows the contacted peer and its IPFS node") => {}

    PeersLs = command("ls", Programs::PC, CommandSide::Client, "Lists the peers with their IPFS nodes") => {}

    PeersAdd = command("add", Programs::P, CommandSide::Client, "Explains how to add a peer: it adds itself")
        .args("<address>", 1, 1) => {
        [what: Option<String>]
    }

    PeersRm = command("rm", Programs::P, CommandSide::Client, "Removes a peer from the cluster; its copies move to others")
        .args("<peer ID>", 0, 1)
        .completed_by(Values::Peer)
        .details(
            "A running peer is removed once the others have verified their copies of its content. Interrupting this \
             command does not stop the removal; drain --undo does. A peer that does not answer is removed at once, \
             and what is lost with it is named.",
        ) => {
        stolen: bool = Flag::switch("stolen", &[], "it was stolen: remove it immediately and change the cluster's \
            secret"),
        [what: Option<String>]
    }

    PeersZone = command("zone", Programs::P, CommandSide::Client, "Says which house a board is in")
        .args("<board> <zone>", 2, 2)
        .completed_by(Values::Peer)
        .details(
            "Boards are in the zone `home` unless they are given another. Copies go to as many zones as possible, an \
             upload waits only for its own zone, and the leader is in the zone with the most voters.",
        ) => {
        [words: Vec<String>]
    }

    PeersVote = command("vote", Programs::P, CommandSide::Client, "Gives a board a vote, or takes it away")
        .args("<board> <on|off>", 2, 2)
        .completed_by(Values::Peer)
        .details(
            "A board without a vote keeps its copies, but no change waits for it. So the others keep working while it \
             is out of reach, and it cannot stand in for one of them.",
        ) => {
        [words: Vec<String>]
    }

    PeersLimit = command("limit", Programs::P, CommandSide::Client, "Shows or limits how fast content moves between zones")
        .args("[RATE | off]", 0, 1)
        .details("The rate is per second, such as 2Mbit or 250kB. It applies to boards with the embedded IPFS node.") => {
        except: Option<String> = Flag::value("except", &[], "HOURS", "no limit during these hours of your time zone: 22:00-06:00"),
        [rate: Option<String>]
    }

    ChangeSecret = command("change-secret", Programs::P, CommandSide::Client, "Changes the cluster's secret while it runs")
        .details(
            "All members pass it on and write it to their service.json; a board that is off learns it when it comes \
             back. Anyone else who knew the old secret is locked out, and open invitations end.",
        ) => {}

    Drain = command("drain", Programs::P, CommandSide::Client, "Moves all pins off a peer and gives it no new ones until --undo")
        .args("<name or peer ID>", 1, 1)
        .completed_by(Values::Peer)
        .details(
            "The peer keeps each copy until the others are verified, and stays drained across restarts. Interrupting \
             this command does not stop the draining; --undo does. Pins that are kept on every peer stay.",
        ) => {
        undo: bool = Flag::switch("undo", &[], "let the peer take pins again; existing ones do not move back by \
            themselves"),
        [peer: String]
    }

    Rebalance = command("rebalance", Programs::P, CommandSide::Client, "Balances copies between the peers, for example after \
        adding one")
        .details(
            "Moves as few copies as possible so that all peers are filled in proportion to their capacity, spreading \
             the copies of a pin over different groups (tags) if there are several. A copy is dropped only after \
             the new one is complete. Interrupting the command stops it without losing copies; run it again to \
             continue.",
        ) => {
        dry_run: bool = Flag::switch("dry-run", &["n"], "only show what would move"),
    }

    Leftovers = command("leftovers", Programs::P, CommandSide::Client, "Lists or deletes content that a board has from a former cluster")
        .details(
            "A board that gives up its own changes to join a cluster keeps the content that this cluster never had, \
             and so does one that runs `state import`. Save it with `pinfold get CID`, keep it with `pinfold pin add \
             CID`, or delete it. Only boards in reach are asked.",
        ) => {
        forget: Option<String> = Flag::value("forget", &[], "CID", "delete this for good"),
        empty: bool = Flag::switch("empty", &[], "delete all of it for good"),
    }
    Scrub = command("scrub", Programs::P, CommandSide::Client, "Verifies all stored blocks now, and repairs damaged ones")
        .details(
            "Every board reads its blocks, checks their hashes, and fetches damaged or missing ones from the others. \
             Boards also do this by themselves, slowly, once a month. Exits with 1 if a board cannot be scrubbed, or \
             with --wait if a block is still damaged at the end.",
        ) => {
        wait: bool = Flag::switch("wait", &["w"], "wait until all boards have finished, and show the progress"),
    }

    Add = command("add", Programs::P, CommandSide::Client, "Adds files or folders, copies them to the peers and pins them")
        .args("<path or URL> ...", 1, ANY)
        .completed_by(Values::File)
        .details(
            "They go into the file tree; if the name is taken, the new one gets a number. With --expire-in or --format car \
             they are only pinned. What cannot be added is named before anything is sent. Where the content is pinned already, options that are \
             not given stay as they are. Without --expire-in it is kept for good; with it, a pin never ends sooner than it \
             would have, which only `pin add` can change. How files are cut and hashed, unless you say it, is up to the \
             IPFS node: a Kubo goes by its Import settings.",
        ) => {
        recursive: bool = Flag::switch("recursive", &["r"], "add folders with everything in them (pinfold: always)"),
        quiet: bool = Flag::switch("quiet", &["q"], "print CIDs only"),
        quieter: bool = Flag::switch("quieter", &["Q"], "print only the last CID"),
        no_stream: bool = Flag::switch("no-stream", &[], "collect all results, then print them"),
        local: bool = Flag::switch("local", &[], "store the blocks on the contacted peer first; others fetch them \
            from there"),
        name: Option<String> = NAME,
        replication_min: Option<i32> = RMIN,
        replication_max: Option<i32> = RMAX,
        expire_in: Option<String> = EXPIRE_IN,
        metadata: Vec<String> = METADATA,
        allocations: Option<String> = ALLOCS,
        no_pin: bool = Flag::switch("no-pin", &[], "add the blocks without pinning them"),
        wait: bool = Flag::switch("wait", &[], "wait until the root is pinned on all its peers"),
        wait_limit: Option<usize> = WAIT_LIMIT,
        wait_timeout: Option<String> = WAIT_TIMEOUT,
        wrap_with_directory: bool = Flag::switch("wrap-with-directory", &["w"], "wrap everything in a folder (implied by several paths)"),
        format: Option<String> = Flag::value("format", &[], "FORMAT", "format of the files: unixfs or car").or("unixfs"),
        layout: Option<String> = Flag::value("layout", &[], "LAYOUT", "shape of the DAG: balanced or trickle").or("balanced"),
        hidden: bool = Flag::switch("hidden", &["H"], "include files whose names start with a dot"),
        chunker: Option<String> = Flag::value(
        "chunker",
        &["s"],
        "CHUNKER",
        "chunker: size-<bytes>, rabin-<min>-<avg>-<max>, buzhash",
    )
    .or("size-262144"),
        raw_leaves: bool = Flag::switch("raw-leaves", &[], "leaves without UnixFS wrapping"),
        cid_version: Option<u8> = Flag::value("cid-version", &[], "N", "0 or 1 (1 implies raw leaves)").or("0"),
        hash: Option<String> = Flag::value("hash", &[], "NAME", "hash function (anything but sha2-256 implies CID \
            version 1)")
        .or("sha2-256"),
        nocopy: bool = Flag::switch("nocopy", &[], "for URLs only: refer to the URL instead of storing its content"),
        skip_unreadable: bool = Flag::switch("skip-unreadable", &[], "leave out what cannot be read or is not a file, and add the rest"),
        dereference_symlinks: bool = Flag::switch("dereference-symlinks", &[], "add what links inside of folders lead to, in place of the links"),
        replace: Option<String> = Flag::value("replace", &[], "NAME", "take over this name; what had it before stays \
            for a while as an older version"),
        into: Option<String> = Flag::value("into", &[], "PATH", "the folder of the file tree to add to, created if necessary"),
        merge: bool = Flag::switch("merge", &[], "add a folder's contents to the folder of that name; files that differ \
            are both kept, unless --replace names the folder. Only what differs is sent"),
        quick: bool = Flag::switch("quick", &[], "with --merge: take a file of the same size and time as unchanged, without reading it"),
        public: bool = PUBLIC,
        [paths: Vec<String>]
    }

    Get = command("get", Programs::P, CommandSide::Client, "Downloads a file or folder")
        .args("<name or CID[/path]>", 1, 1)
        .completed_by(Values::Path)
        .details(
            "If an entry of a folder is lost, or the local file system cannot hold it, the rest is saved. Each such entry \
             is named, and the exit code is 1.",
        ) => {
        output: Option<String> = Flag::value("output", &["o"], "PATH", "where to write; by default, the last part of \
            the path"),
        force: bool = Flag::switch("force", &["f"], "overwrite existing files"),
        resume: bool = Flag::switch("resume", &[], "continue an interrupted download, and skip the files that are here already"),
        [what: String]
    }

    Cat = command("cat", Programs::P, CommandSide::Client, "Writes the content of files to standard output")
        .args("<name or CID[/path]> ...", 1, ANY)
        .completed_by(Values::Path) => {
        [what: Vec<String>]
    }

    Overview = command("overview", Programs::P, CommandSide::Client, "Shows the boards, the content, and anything that needs \
        attention")
        .details("The same as `pinfold` alone on a terminal, if a peer is running.") => {}

    Ls = command("ls", Programs::P, CommandSide::Client, "Lists the content, newest first, or a folder in it")
        .args("[name or CID[/path]]", 0, 1)
        .completed_by(Values::Path)
        .details(
            "Without an argument, lists the top-level files and the pins: name, size, date, and how many of the intended \
             boards have it. With one, lists that folder; / is the top of the file tree. `in a sample` means that only the \
             first entries of a large folder were counted; `overview` checks them all.",
        ) => {
        search: Option<String> = Flag::value("search", &["s"], "WORD", "only names that contain these words, or match a pattern such as *.pdf"),
        limit: Option<usize> = Flag::value("limit", &["n"], "N", "how many to show; 0 shows all").or("50"),
        long: bool = Flag::switch("long", &[], "show sizes and dates also in a pipe; -l does the same unless an address follows it"),
        pins: bool = Flag::switch("pins", &[], "only what was pinned, without the file tree"),
        cid: bool = Flag::switch("cid", &[], "print only the CID of this file or folder, computing it if necessary"),
        lost: bool = Flag::switch("lost", &[], "list all files that have no copy on a reachable board"),
        at_risk: bool = Flag::switch("at-risk", &[], "list all files that have a copy, but too few"),
        complete: bool = Flag::switch("complete", &[], "for shells: the paths that begin like this").hidden(),
        [what: Vec<String>]
    }
    Mkdir = command("mkdir", Programs::P, CommandSide::Client, "Creates folders in the file tree")
        .args("<path> ...", 1, ANY)
        .completed_by(Values::Path) => {
        parents: bool = Flag::switch("parents", &["p"], "create the folders above too, and accept one that exists"),
        [paths: Vec<String>]
    }
    Mv = command("mv", Programs::P, CommandSide::Client, "Renames a file or folder, or moves some into a folder")
        .args("<path> ... <destination>", 2, ANY)
        .completed_by(Values::Path) => {
        replace: bool = REPLACE,
        [paths: Vec<String>]
    }
    Cp = command("cp", Programs::P, CommandSide::Client, "Copies files or folders within the tree, without using more space")
        .args("<path> ... <destination>", 2, ANY)
        .completed_by(Values::Path) => {
        replace: bool = REPLACE,
        recursive: bool = RECURSIVE,
        [paths: Vec<String>]
    }
    Rm = command("rm", Programs::P, CommandSide::Client, "Moves files or folders to Removed")
        .args("<path> ...", 1, ANY)
        .completed_by(Values::Path)
        .details("They can be restored for 30 days (cluster.versions_kept_for). `pin rm` is final.") => {
        recursive: bool = RECURSIVE,
        [paths: Vec<String>]
    }
    Removed = command("removed", Programs::P, CommandSide::Client, "Lists, restores or deletes what was removed or replaced") => {
        search: Option<String> = Flag::value("search", &["s"], "WORD", "only paths that contain this, also inside removed folders"),
        inside: Option<String> = Flag::value("in", &[], "WHAT", "list this removed folder, by its id or the path that it had"),
        limit: Option<usize> = Flag::value("limit", &["n"], "N", "how many to show; 0 shows up to 10,000").or("50"),
        restore: Option<String> = Flag::value("restore", &[], "WHAT", "bring this back, by its id or the path that it had"),
        forget: Option<String> = Flag::value("forget", &[], "WHAT", "delete this for good"),
        empty: bool = Flag::switch("empty", &[], "delete all of it for good"),
    }
    Rewind = command("rewind", Programs::P, CommandSide::Client, "Takes a folder back to an earlier time")
        .args("<folder> <time>", 2, 2)
        .completed_by(Values::Path)
        .details(
            "The time is a date (2026-12-24), a date and time in UTC, or a span such as 3d. What was removed or \
             replaced since comes back, moves are undone, and what was added or restored since goes to Removed. What cannot be \
             taken back is listed, and the exit code is then 1. What comes back into a public, linked or offered folder is \
             shared too; the dry run warns of that.",
        ) => {
        dry_run: bool = Flag::switch("dry-run", &[], "list what would change, and change nothing"),
        [words: Vec<String>]
    }
    Copies = command("copies", Programs::P, CommandSide::Client, "Shows or sets on how many boards a folder is kept")
        .args("<path> [N | all | inherit]", 1, 2)
        .completed_by(Values::Path)
        .details("Everything in the folder inherits the number, unless it has its own. Identical files get the highest.") => {
        min: Option<String> = Flag::value("min", &[], "M", "uploads wait until M boards have them, or fail; `inherit` ends that"),
        [words: Vec<String>]
    }
    Quota = command("quota", Programs::P, CommandSide::Client, "Shows or limits the size of a top-level folder")
        .args("<folder> [SIZE | none]", 1, 2)
        .completed_by(Values::Path)
        .details("SIZE is written like 200GB. Every file counts in full, once; what is in Removed counts only if an append-only token put it there; what a link keeps counts too.") => {
        [words: Vec<String>]
    }
    Keep = command("keep", Programs::P, CommandSide::Client, "Shows or sets for how long what is removed from a folder can be restored")
        .args("<folder> [TIME | inherit]", 1, 2)
        .completed_by(Values::Path)
        .details(
            "TIME is written like 7d or 520w. Everything in the folder inherits it, unless it has its own. A shorter time \
             applies only to what is removed afterwards.",
        ) => {
        [words: Vec<String>]
    }
    Access = command("access", Programs::P, CommandSide::Client, "Shows or sets who may use a top-level folder")
        .args("<folder>", 1, 1)
        .completed_by(Values::Path)
        .details("A folder is for all users until somebody is named; from then on, others do not see it.") => {
        read: Vec<String> = Flag::value("read", &[], "USER", "let this user read; can be repeated").many(),
        write: Vec<String> = Flag::value("write", &[], "USER", "let this user read and write; can be repeated").many(),
        remove: Vec<String> = Flag::value("remove", &[], "USER", "take this user off the list; can be repeated").many(),
        others: Option<String> = Flag::value("others", &[], "RIGHT", "what all other users may do: none, read or write"),
        owner: Option<String> = Flag::value("owner", &[], "USER", "who decides about the folder from now on"),
        everyone: bool = Flag::switch("everyone", &[], "lift all restrictions"),
        [folder: String]
    }

    Versions = command("versions", Programs::P, CommandSide::Client, "Shows what has a name now and what had it before")
        .args("<name>", 1, 1)
        .completed_by(Values::Path)
        .details(
            "`pinfold add --replace` gives a name to new content. The previous content stays for a while \
             (cluster.versions_kept and cluster.versions_kept_for in service.json) and can be restored.",
        ) => {
        back_to: Option<String> = Flag::value("back-to", &[], "CID", "restore this version"),
        forget: Option<String> = Flag::value("forget", &[], "CID", "delete this older version now"),
        [name: String]
    }

    Share = command("share", Programs::P, CommandSide::Client, "Creates a link that shows a file or folder to anyone who has it")
        .args("<name or CID[/path]> | ls | rm ID", 1, 2)
        .completed_by(Values::Path)
        .details(
            "The link shows that file or folder and nothing else, needs no login, and expires after a week by \
             default. `share ls` lists all links, `share rm ID` revokes one. Others can open it once `pinfold open` \
             has opened the page.",
        ) => {
        life: Option<String> = Flag::value("for", &[], "TIME", "how long the link is valid: 1h, 30d").or("168h"),
        until: Option<String> = Flag::value("until", &[], "DATE", "its last day in your time zone, such as 2027-08-01, or a date and time in UTC"),
        follow: bool = Flag::switch("follow", &[], "follow changes and renames, instead of keeping the present version"),
        password: bool = Flag::switch("password", &[], "ask for a password that visitors have to give"),
        password_stdin: bool = PASSWORD_STDIN,
        upload: Option<String> = Flag::value("upload", &[], "SIZE", "let visitors add up to this much to a folder, without seeing what is in it"),
        [what: Vec<String>]
    }

    PinAdd = command("add", Programs::P, CommandSide::Client, "Pins a CID or an IPFS path")
        .args("<CID or path>", 0, 1)
        .details(
                "On a pin that exists, an option that is not given stays as it is; one that is given empty, or as 0, is the \
                 default again: `--name \"\"` takes the name away. Without --expire-in a pin is kept for good, even if it \
                 was to expire. In a cluster with private files, a user's pin of content that has yet to arrive is neither \
                 opened nor published until a board has searched it for those; --wait does not wait for that search.",
        ) => {
        replication: Option<i32> = Flag::value("replication", &["r"], "N", "number of copies: sets both --rmin and \
            --rmax").or("0"),
        replication_min: Option<i32> = RMIN,
        replication_max: Option<i32> = RMAX,
        allocations: Option<String> = ALLOCS,
        name: Option<String> = NAME,
        mode: Option<String> = Flag::value("mode", &[], "MODE", "recursive or direct").or("recursive"),
        expire_in: Option<String> = EXPIRE_IN,
        metadata: Vec<String> = METADATA,
        no_status: bool = NO_STATUS,
        wait: bool = WAIT,
        wait_limit: Option<usize> = WAIT_LIMIT,
        wait_timeout: Option<String> = WAIT_TIMEOUT,
        public: bool = PUBLIC,
        follow: bool = Flag::switch("follow", &[], "for an /ipns/ name: keep its latest version pinned"),
        [what: Option<String>]
    }

    PinRm = command("rm", Programs::PC, CommandSide::Client, "Unpins a CID or an IPFS path")
        .args("<CID or path>", 0, 1)
        .details(
            "Ends the pin of the CID and its pinning-service requests. If it has no pin, it takes what `pinfold add` \
             made with this CID out of the file tree; by name, only that entry. Other files with the same content stay. \
             A pin that waits for its replacement counts as a pin. The pin of an upper cluster ends only if there is \
             nothing else to end.",
        ) => {
        unfetched: bool = Flag::switch("unfetched", &[], "instead of one CID: all failed pins of which nothing has ever \
            arrived, and that replace nothing"),
        no_status: bool = NO_STATUS,
        wait: bool = WAIT,
        wait_limit: Option<usize> = WAIT_LIMIT,
        wait_timeout: Option<String> = WAIT_TIMEOUT,
        [what: Option<String>]
    }

    PinUpdate = command("update", Programs::PC, CommandSide::Client, "Pins new content like an existing pin, fetching only what differs")
        .args("<existing CID> <new CID or path>", 0, 2) => {
        name: Option<String> = NAME,
        expire_in: Option<String> = EXPIRE_IN,
        no_status: bool = NO_STATUS,
        wait: bool = WAIT,
        wait_limit: Option<usize> = WAIT_LIMIT,
        wait_timeout: Option<String> = WAIT_TIMEOUT,
        [what: Vec<String>]
    }

    PinImport = command("import", Programs::P, CommandSide::Client, "Pins everything in a list, at a pinning service or in a Kubo")
        .args("[FILE]", 0, 1)
        .completed_by(Values::File)
        .details(
                "FILE (- for standard input) is a list in any usual form: CIDs, paths or links, with or without names, a \
                 table (CSV), JSON, or what `state export`, `pin ls` and `ipfs pin ls` print. Flags apply where the list \
                 gives no value. Existing pins change only in what the flags name, but they get a name if they have none, \
                 and lose an expiry that neither the list nor --expire-in sets. Lines that are not pins are reported, and \
                 the others are pinned. An export in a FILE also brings its files and folders back, without their content; \
                 if that stops, run it again within a week, or end it with `restore --discard`. From standard input, an \
                 export gives only plain pins, which all users see; the new ones of private or removed files get a private mark, unless the export is older than 0.39. \
                 --dry-run only shows what would be pinned. --from takes the list from a pinning \
                 service instead, waits for the content, and reports what could not be fetched; ask a public board. The \
                 service's token is read from $PINFOLD_SERVICE_TOKEN or standard input. --from-kubo copies the pins, \
                 files and IPNS keys of a running Kubo, and says whether its repository can go. If that API needs a \
                 secret, set $PINFOLD_KUBO_AUTH as for `ipfs --api-auth`.",
        ) => {
        replication: Option<i32> = Flag::value("replication", &["r"], "N", "number of copies: sets both --rmin and \
            --rmax").or("0"),
        replication_min: Option<i32> = RMIN,
        replication_max: Option<i32> = RMAX,
        allocations: Option<String> = ALLOCS,
        name: Option<String> = NAME,
        expire_in: Option<String> = EXPIRE_IN,
        metadata: Vec<String> = METADATA,
        dry_run: bool = Flag::switch("dry-run", &[], "only print what would be pinned"),
        from: Option<String> = Flag::value("from", &[], "URL", "the endpoint of a pinning service whose pins to import"),
        from_kubo: Option<String> = Flag::value("from-kubo", &[], "API", "the RPC API of a Kubo to copy from, such as localhost:5001"),
        kubo_repo: Option<String> = Flag::value("kubo-repo", &[], "FOLDER", "that Kubo's repository, for its IPNS keys"),
        into: Option<String> = Flag::value("into", &[], "PATH", "where to put the folder `kubo` with its files"),
        former_node: Option<String> = Flag::value("former-node", &[], "ANSWER", "yes if a board of this cluster has used \
            that Kubo, otherwise no"),
        public: bool = PUBLIC,
        wait_timeout: Option<String> = Flag::value("wait-timeout", &["wt"], "DURATION", "with --from or --from-kubo: how long to wait \
            for the content; 0s means forever").or("0s"),
        [file: Option<String>]
    }

    PinLs = command("ls", Programs::PC, CommandSide::Client, "Lists the pinset, or shows one pin")
        .args("[CID]", 0, 1) => {
        filter: Option<String> = Flag::value("filter", &[], "TYPES", "types of pins: pin, meta-pin, clusterdag-pin, shard-pin, all").or("all"),
        unfetched: bool = Flag::switch("unfetched", &[], "only the failed pins that no board has ever had in full"),
        [what: Option<String>]
    }

    Status = command("status", Programs::PC, CommandSide::Client, "Shows which peer holds what, and its state")
        .args("[CID ...]", 0, ANY) => {
        local: bool = LOCAL,
        filter: Option<String> = Flag::value("filter", &[], "STATES", "only these (comma-separated): pinned, \
            pinning, error, queued, pin_error, …"),
        [cids: Vec<String>]
    }

    Sync = command("sync", Programs::P, CommandSide::Client, "Compares the known state with what IPFS has now; shows \
        differences and errors")
        .args("[CID]", 0, 1) => {
        local: bool = LOCAL,
        [what: Option<String>]
    }

    Recover = command("recover", Programs::PC, CommandSide::Client, "Retries pins that failed")
        .args("[CID]", 0, 1) => {
        local: bool = LOCAL,
        [what: Option<String>]
    }

    PeerVersion = command("version", Programs::C, CommandSide::Client, "Shows the version of the contacted peer") => {}

    HealthGraph = command("graph", Programs::PC, CommandSide::Client, "Writes the connections between peers as a DOT graph") => {
        file: Option<String> = Flag::value("file", &["f"], "FILE", "where to write; standard output by default"),
        all_ipfs_peers: bool = Flag::switch("all-ipfs-peers", &[], "include IPFS nodes that do not belong to the \
            cluster"),
    }

    HealthMetrics = command("metrics", Programs::PC, CommandSide::Client, "Lists metrics, or the latest values of one")
        .args("[metric name]", 0, 1) => {
        [what: Option<String>]
    }

    HealthAlerts = command("alerts", Programs::PC, CommandSide::Client, "Lists metrics that expired") => {}

    HealthBandwidth = command("bandwidth", Programs::PC, CommandSide::Client, "Shows traffic per protocol") => {}

    HealthWorkers = command("workers", Programs::P, CommandSide::Client, "Lists this peer's background jobs") => {}

    IpfsGc = command("gc", Programs::PC, CommandSide::Client, "Removes unpinned blocks")
        .details(
            "Blocks of content that the cluster keeps go only after another board has verified its copy. Under the \
             name pinfold, exits with 1 if a board could not collect.",
        ) => {
        local: bool = LOCAL,
        [what: Option<String>]
    }

    Backup = command("backup", Programs::P, CommandSide::Client, "Saves a snapshot of the running cluster and removes the oldest; \
        with --content, the files too")
        .args("[FOLDER]", 0, 1)
        .completed_by(Values::Folder)
        .details(
            "Saves pins, folders, links and accounts to backups/daily in the peer's folder unless FOLDER is given, and \
             says what it left out. `restore` brings them back. Secrets are saved only on a board, in a file of their \
             own. A snapshot that equals the newest creates no new one, and one without pins never replaces another. \
             With --content, files are stored in FOLDER/content, each block once, for as long as a snapshot there \
             needs it; only what is new is copied. Beyond --keep, the newest complete backup and the newest with content \
             stay, and so do those of other clusters. If FOLDER is -, everything goes to standard output as a tar archive.",
        ) => {
        content: bool = Flag::switch("content", &[], "save the files themselves too; requires FOLDER"),
        drop: Option<String> = Flag::value("drop", &[], "LIST", "only remove this backup from FOLDER, like pinset-000003.ndjson"),
        keep: Option<usize> = Flag::value("keep", &["k"], "N", "how many backups to keep").or("14, or as many as there are"),
        no_secrets: bool = Flag::switch("no-secrets", &[], "leave out users, tokens, keys and the addresses of links"),
        scrub: Option<usize> = Flag::value("scrub", &[], "PERCENT", "with --content, verify this share of the archives, a different part each time, and mend them"),
        secrets: bool = Flag::switch("secrets", &[], "insist on them; standard output gets them only with this flag"),
        take_over: bool = Flag::switch("take-over", &[], "let new backups replace those of other clusters that FOLDER has now"),
        verify: bool = Flag::switch("verify", &[], "check all backups in FOLDER, one list there, or standard input; the next one mends what is damaged"),
        [folder: Option<String>]
    }

    MirrorLs = command("ls", Programs::P, CommandSide::Client, "Lists the sources and mirrors") => {}

    MirrorOffer = command("offer", Programs::P, CommandSide::Client, "Offers a folder to mirrors, and prints its name")
        .args("<folder>", 1, 1)
        .completed_by(Values::Path)
        .details(
            "This publishes nothing. The folder leaves on the disks that it is assigned to, over HTTPS to those \
             who may read it, and on the public network if it is marked public.",
        ) => {
        resume: bool = Flag::switch("resume", &[], "make versions again after a restore or recovery"),
        yes: bool = Flag::switch("yes", &["y"], "do not ask for confirmation"),
        [folder: String]
    }

    MirrorWithdraw = command("withdraw", Programs::P, CommandSide::Client, "Ends an offer, or takes it off one disk")
        .args("<folder>", 1, 1)
        .completed_by(Values::Path)
        .details(
            "Mirrors keep what they have. Without --disk the key is deleted, so a new offer gets another name.",
        ) => {
        disk: Option<String> = Flag::value("disk", &[], "ID", "only from this disk, by the id that `mirror ls` shows"),
        yes: bool = Flag::switch("yes", &["y"], "do not ask for confirmation"),
        [folder: String]
    }

    MirrorAdd = command("add", Programs::P, CommandSide::Client, "Makes a read-only copy of a folder of another cluster")
        .args("<folder>", 1, 1)
        .completed_by(Values::Path)
        .details(
            "It needs --limit, and --name or --from-disk. The folder must be at the top level, and new or empty. \
             An empty one keeps its readers, copies and time in Removed.",
        ) => {
        name: Option<String> = Flag::value("name", &[], "NAME", "the source's name, /ipns/…"),
        from_disk: Option<String> = Flag::value("from-disk", &[], "FOLDER", "find the name on this disk, and ask whether it is right"),
        limit: Option<String> = MIRROR_LIMIT,
        max_age: Option<String> = MIRROR_MAX_AGE,
        url: Option<String> = MIRROR_URL,
        fingerprint: Option<String> = MIRROR_FINGERPRINT,
        public: bool = MIRROR_PUBLIC,
        every: Option<String> = MIRROR_EVERY,
        [folder: String]
    }

    MirrorSet = command("set", Programs::P, CommandSide::Client, "Changes a mirror")
        .args("<folder>", 1, 1)
        .completed_by(Values::Path)
        .details(
            "What you leave out stays as it is. With a new name, the content stays until a version of that name \
             has arrived.",
        ) => {
        name: Option<String> = Flag::value("name", &[], "NAME", "point it at another source"),
        limit: Option<String> = MIRROR_LIMIT,
        max_age: Option<String> = MIRROR_MAX_AGE,
        url: Option<String> = MIRROR_URL,
        fingerprint: Option<String> = MIRROR_FINGERPRINT,
        public: bool = MIRROR_PUBLIC,
        every: Option<String> = MIRROR_EVERY,
        offline: bool = Flag::switch("offline", &[], "update it only from disks"),
        [folder: String]
    }

    MirrorSync = command("sync", Programs::P, CommandSide::Client, "Updates the mirrors from a disk, and writes the sources to it")
        .args("<disk>", 1, 1)
        .completed_by(Values::Folder)
        .details(
            "Run it at each site where the disk is mounted. The disk is not encrypted. It exits with 1 if \
             anything has failed; needing more trips is no failure.",
        ) => {
        assign: Vec<String> = Flag::value("assign", &[], "PATH", "let this disk carry an offered folder from now on").many(),
        max_size: Option<String> = Flag::value("max-size", &[], "SIZE", "use no more of the disk than this"),
        [disk: String]
    }

    MirrorUpdate = command("update", Programs::P, CommandSide::Client, "Updates a mirror over its network now")
        .args("<folder>", 1, 1)
        .completed_by(Values::Path)
        .details(
            "It exits with 1 unless the mirror then has the version that its source has sent.",
        ) => {
        [folder: String]
    }

    MirrorDetach = command("detach", Programs::P, CommandSide::Client, "Turns a mirror into an ordinary folder")
        .args("<folder>", 1, 1)
        .completed_by(Values::Path)
        .details(
            "The folder keeps its content, and gets no further versions.",
        ) => {
        yes: bool = Flag::switch("yes", &["y"], "do not ask for confirmation"),
        [folder: String]
    }

    BackupSchedule = command("backup-schedule", Programs::P, CommandSide::Client, "Shows or sets the daily backup that a board makes")
        .args("[FOLDER]", 0, 1)
        .completed_by(Values::Folder)
        .details(
            "FOLDER is an absolute path on that board, in one of its cluster.backup_places. What you leave out stays as \
             it is; a new schedule uses the contacted board, pinfold-backup in its first place, 03:00 and 14 backups. The \
             first backup starts at once. The disk holds everybody's files and the cluster's keys, unencrypted.",
        ) => {
        board: Option<String> = Flag::value("board", &[], "BOARD", "name or peer ID of the board with the disk"),
        at: Option<String> = Flag::value("at", &[], "HH:MM", "time of day, in your time zone"),
        keep: Option<usize> = Flag::value("keep", &["k"], "N", "how many backups to keep"),
        take_over: bool = Flag::switch("take-over", &[], "accept a folder with another cluster's backups, which new ones replace"),
        same_disk: bool = Flag::switch("same-disk", &[], "accept a folder on the board's own disk"),
        now: bool = Flag::switch("now", &[], "start a backup now"),
        wait: bool = Flag::switch("wait", &["w"], "wait while a backup runs, and exit with 1 unless it was good"),
        off: bool = Flag::switch("off", &[], "make no more backups; the existing ones stay"),
        [folder: Option<String>]
    }

    Restore = command("restore", Programs::P, CommandSide::Client, "Restores what `backup` saved")
        .args("[FOLDER]", 0, 1)
        .completed_by(Values::Folder)
        .details(
            "Merges it into the running cluster: what is missing comes back at its path, a file that differs gets a \
             numbered name, and nothing is replaced or moved. Of a damaged backup, every intact file comes back. \
             FOLDER can also be one of the lists in it, to restore that point in time, or - for the output of \
             `backup -` on standard input. Users, tokens, keys, links and public marks \
             come back only if the cluster has no users yet, or with --accounts. Whatever does not come back is \
             named, and the exit code is 1. After an interruption, run it again within a week to continue.",
        ) => {
        accounts: bool = Flag::switch("accounts", &[], "restore users, tokens, keys, links and public marks although the cluster has users"),
        dry_run: bool = Flag::switch("dry-run", &[], "list what would change, and change nothing"),
        no_accounts: bool = Flag::switch("no-accounts", &[], "restore only files and pins"),
        only: Option<String> = Flag::value("only", &[], "PATH", "restore nothing but this file or folder"),
        discard: bool = Flag::switch("discard", &[], "give up what interrupted restores and imports have not put in place, and mark the pins of their private files as private; takes no FOLDER"),
        [from: Option<String>]
    }

    Notify = command("notify", Programs::P, CommandSide::Local, "Sends a test message as configured in `notifications` of \
        service.json")
        .args("[MESSAGE]", 0, 1) => {
        deliver: bool = Flag::switch("deliver", &[], "for pinfold's own units: send what a peer hands over on standard input").hidden(),
        [message: Option<String>]
    }

    Completion = command("completion", Programs::P, CommandSide::Local, "Prints a completion script for your shell")
        .text_only()
        .args("SHELL", 1, 1)
        .completed_by(Values::Words(&SHELLS))
        .details(
            "SHELL is bash, zsh or fish. The packages install it; elsewhere: `pinfold completion bash \
             >~/.local/share/bash-completion/completions/pinfold`, `pinfold completion zsh` into a file _pinfold of a folder \
             in $fpath, `pinfold completion fish >~/.config/fish/completions/pinfold.fish`.",
        ) => {
        name: Option<String> = Flag::value("name", &["n"], "PROGRAM", "for pinfold under another name: ipfs-cluster-service or ipfs-cluster-ctl")
            .or("pinfold"),
        [shell: String]
    }

    Man = command("man", Programs::P, CommandSide::Local, "Prints a manual page")
        .text_only()
        .args("[PAGE]", 0, 1)
        .completed_by(Values::Words(&PAGES))
        .details(
            "PAGE is pinfold.1 (the default), pinfold.5 (the keys of service.json), ipfs-cluster-service.1 or \
             ipfs-cluster-ctl.1. Read it with `pinfold man | man -l -`, or put it where man finds it: `pinfold man \
             >/usr/local/share/man/man1/pinfold.1`. The packages install all of them.",
        ) => {
        [what: Option<String>]
    }

    Version = command("version", Programs::PS, CommandSide::Local, "Prints the version") => {}

    Commands = command("commands", Programs::PC, CommandSide::Client, "Lists all commands")
        .hidden() => {}
}
