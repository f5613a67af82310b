//! Global flags, accepted before or after the command. Each is declared once for all programs that have it.

use super::args::Flags;
use super::table::{CommandSide, Flag, GlobalFlag, Programs};
use pinfold_client::failure::Failure;
use pinfold_client::ClientOptions;

/// Declares each field of [`Globals`], with the programs and commands that accept its flag.
macro_rules! globals {
    ($( $field:ident: $type:ty = [ $( $programs:expr, $side:expr, $flag:expr; )+ ] )+) => {
        /// The values of the global flags.
        #[derive(Clone, Debug, Default, PartialEq)]
        pub struct Globals {
            $( pub $field: $type, )+
        }

        impl Globals {
            pub fn read(given: &Flags) -> Result<Globals, Failure> {
                // Any declaration will do: all have the same name and type.
                Ok(Globals { $( $field: given.read(&[$( $flag ),+][0])?, )+ })
            }
        }

        /// All global flags in help order, grouped by name.
        pub const GLOBALS: &[&[GlobalFlag]] = &[
            $( &[ $( GlobalFlag { programs: $programs, side: $side, flag: $flag }, )+ ], )+
        ];
    };
}

globals! {
    config: Option<String> = [
        Programs::P, CommandSide::Both, Flag::value("config", &["c"], "FOLDER", "the peer's configuration and data folder").or("~/.pinfold").env("IPFS_CLUSTER_PATH");
        Programs::S, CommandSide::Both, Flag::value("config", &["c"], "FOLDER", "path to the configuration and data FOLDER").or("~/.ipfs-cluster").env("IPFS_CLUSTER_PATH");
        Programs::C, CommandSide::Both, Flag::value("config", &["c"], "FOLDER", "take the API address and credentials from \
            this peer's folder");
    ]
    loglevel: Option<String> = [
        Programs::PS, CommandSide::Local, Flag::value("loglevel", &["l"], "LEVEL", "log level, overall and per facility: info,raft:debug").or("info").env("IPFS_CLUSTER_LOG_LEVEL");
    ]
    host: Option<String> = [
        Programs::PC, CommandSide::Client, Flag::value("host", &["l"], "MULTIADDR", "API address of a peer; several \
            (comma-separated) are tried in order").or("/ip4/127.0.0.1/tcp/9094");
    ]
    secret: Option<String> = [
        Programs::C, CommandSide::Client, Flag::value("secret", &[], "HEX", "cluster secret, for API addresses that end in /p2p/<peer id>");
    ]
    https: bool = [
        Programs::PC, CommandSide::Client, Flag::switch("https", &["s"], "use HTTPS");
    ]
    no_check_certificate: bool = [
        Programs::PC, CommandSide::Client, Flag::switch("no-check-certificate", &[], "do not verify the server's certificate");
    ]
    encoding: Option<String> = [
        Programs::PC, CommandSide::Both, Flag::value("encoding", &["enc"], "FORMAT", "output format: text or json").or("text");
    ]
    timeout: Option<u64> = [
        Programs::PC, CommandSide::Client, Flag::value("timeout", &["t"], "SECONDS", "request timeout; 0 for none").or("0");
    ]
    basic_auth: Option<String> = [
        Programs::PC, CommandSide::Client, Flag::value("basic-auth", &[], "USER[:PASSWORD]", "credentials; turns HTTPS on unless --force-http").env("CLUSTER_CREDENTIALS");
    ]
    force_http: bool = [
        Programs::PC, CommandSide::Client, Flag::switch("force-http", &["f"], "send credentials without encryption");
    ]
    force: bool = [
        Programs::S, CommandSide::Local, Flag::switch("force", &["f"], "do not ask for confirmation, e.g. before overwriting \
            the configuration");
    ]
    debug: bool = [
        Programs::ALL, CommandSide::Both, Flag::switch("debug", &["d"], "log everything (very verbose)");
    ]
}

impl Globals {
    pub fn client_options(&self) -> ClientOptions {
        let Globals {
            config, host, https, no_check_certificate, timeout, basic_auth, force_http, debug, ..
        } = self.clone();
        let timeout = timeout.filter(|seconds| *seconds > 0).map(std::time::Duration::from_secs);
        ClientOptions { config, host, https, no_check_certificate, timeout, basic_auth, force_http, debug }
    }
}
