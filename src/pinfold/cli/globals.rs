//! The flags that stand before or after every command: each is declared once, for all programs that know it.

use super::failure::Failure;
use super::given::Flags;
use super::table::{Flag, Global, Programs, Side};

/// Who shows a flag, which commands take it, and what it is; what it gives as a field of [`Globals`].
macro_rules! globals {
    ($( $field:ident: $type:ty = [ $( $programs:expr, $side:expr, $flag:expr; )+ ] )+) => {
        /// Flags that stand before or after every command.
        #[derive(Clone, Debug, Default, PartialEq)]
        pub struct Globals {
            $( pub $field: $type, )+
        }

        impl Globals {
            /// Reads what was given.
            pub fn read(given: &Flags) -> Result<Globals, Failure> {
                // Whichever program it was: they share the name and the kind.
                Ok(Globals { $( $field: given.read(&[$( $flag ),+][0])?, )+ })
            }
        }

        /// All of them, as they are shown; those of one name go together.
        pub const GLOBALS: &[&[Global]] = &[
            $( &[ $( Global { programs: $programs, side: $side, flag: $flag }, )+ ], )+
        ];
    };
}

globals! {
    config: Option<String> = [
        Programs::P, Side::Both, Flag::value("config", &["c"], "FOLDER", "the peer's configuration and data folder").or("~/.pinfold").env("IPFS_CLUSTER_PATH");
        Programs::S, Side::Both, Flag::value("config", &["c"], "FOLDER", "path to the configuration and data FOLDER").or("~/.ipfs-cluster").env("IPFS_CLUSTER_PATH");
        Programs::C, Side::Both, Flag::value("config", &["c"], "FOLDER", "take the API address and credentials from \
            this peer's folder");
    ]
    loglevel: Option<String> = [
        Programs::PS, Side::Local, Flag::value("loglevel", &["l"], "LEVEL", "log level, overall and per facility: info,raft:debug").or("info").env("IPFS_CLUSTER_LOG_LEVEL");
    ]
    host: Option<String> = [
        Programs::PC, Side::Client, Flag::value("host", &["l"], "MULTIADDR", "API address of a peer; several \
            (comma-separated) are tried in order").or("/ip4/127.0.0.1/tcp/9094");
    ]
    secret: Option<String> = [
        Programs::C, Side::Client, Flag::value("secret", &[], "HEX", "cluster secret, for API addresses that end in /p2p/<peer id>");
    ]
    https: bool = [
        Programs::PC, Side::Client, Flag::switch("https", &["s"], "use HTTPS");
    ]
    no_check_certificate: bool = [
        Programs::PC, Side::Client, Flag::switch("no-check-certificate", &[], "do not verify the server's certificate");
    ]
    encoding: Option<String> = [
        Programs::PC, Side::Both, Flag::value("encoding", &["enc"], "FORMAT", "output format: text or json").or("text");
    ]
    timeout: Option<u64> = [
        Programs::PC, Side::Client, Flag::value("timeout", &["t"], "SECONDS", "request timeout; 0 for none").or("0");
    ]
    basic_auth: Option<String> = [
        Programs::PC, Side::Client, Flag::value("basic-auth", &[], "USER[:PASSWORD]", "credentials; turns HTTPS on unless --force-http").env("CLUSTER_CREDENTIALS");
    ]
    force_http: bool = [
        Programs::PC, Side::Client, Flag::switch("force-http", &["f"], "send credentials without encryption");
    ]
    force: bool = [
        Programs::S, Side::Local, Flag::switch("force", &["f"], "do not ask for confirmation, e.g. before overwriting \
            the configuration");
    ]
    debug: bool = [
        Programs::ALL, Side::Both, Flag::switch("debug", &["d"], "log everything (very verbose)");
    ]
}
