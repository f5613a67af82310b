//! The commands that work on a folder of this machine: `init`, `daemon`, `up`, `join`, `invite`, `state`,
//! `config`.
//!
//! This module only prompts and dispatches. The work is done by `pinfold_config` and `daemon`.

use super::audience;
use super::commands::{self, Parsed};
use super::globals::Globals;
use super::port80;
use super::public;
use super::questions::{ask, must_agree, token, yes};
use super::{doctor, manual, migrate, open, secrets, selftest, service, state};
use crate::daemon::{self, DaemonOptions, FreshOptions, JoinOptions, RunMode};
use hyper::Method;
use libp2p::Multiaddr;
use pinfold_base::error::{Error, Kind, Result};
use pinfold_base::input::percent;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::job;
use pinfold_client::output::Encoding;
use pinfold_client::own::OwnApi;
use pinfold_client::program_name::ProgramName;
use pinfold_cluster::accounts::alert_settings::AlertSettings;
use pinfold_cluster::notices;
use pinfold_config::init::{self, InitOptions, PortChoice};
use pinfold_config::{self as config, Config, Env, NotificationsSection, PeerFolder, Secret, SwarmKey};
use pinfold_ipfs::removable;
use serde_json::json;
use std::io::Write;
use std::path::Path;
use std::time::Duration;

/// Long enough for an alert to be delivered on every channel.
const ALERT_LIMIT: Duration = Duration::from_secs(180);

/// Runs a local command.
pub fn run(program_name: ProgramName, globals: &Globals, command: Parsed, encoding: Encoding) -> Outcome {
    match &command {
        Parsed::Version(_) => {
            writeln!(encoding.text_out(), "{}", pinfold_base::VERSION)?;
            return encoding.print_json(&json!({ "version": pinfold_base::VERSION }));
        }
        Parsed::HashPassword(_) => return secrets::hash_password(encoding),
        Parsed::Open(args) if args.redirect => return port80::serve(),
        Parsed::Completion(args) => return manual::completion(&args.shell, args.name.as_deref()),
        Parsed::Selftest(args) => return selftest::run(args, encoding),
        Parsed::Man(args) => return manual::man(args.what.as_deref()),
        _ => {}
    }
    pinfold_base::log::init(&levels(globals)).map_err(|e| Failure::Usage(e.to_string()))?;
    let home = if program_name == ProgramName::Pinfold {
        config::ProgramName::Pinfold
    } else {
        config::ProgramName::IpfsCluster
    };
    let folder = PeerFolder::find(globals.config.as_ref().map(Path::new), home)?;
    audience::reader(program_name, folder.path()).listens();
    if let Some(done) = service::on_behalf(&folder, &command, encoding) {
        return done;
    }
    match command {
        Parsed::Init(args) => init(program_name, &folder, &args, globals.force, encoding),
        Parsed::Daemon(args) => {
            let bootstrap = addresses("--bootstrap", args.bootstrap.as_deref())?;
            let options = DaemonOptions {
                bootstrap,
                must_answer: program_name == ProgramName::Service,
                leave: args.leave,
                upgrade: args.upgrade,
                insecure_no_secret: args.insecure_no_secret,
                ..DaemonOptions::new(folder, RunMode::Daemon)
            };
            daemon(args.stats, options)
        }
        Parsed::Up(args) => {
            let mut fresh = fresh(args.ipfs.as_deref(), args.swarm_key.as_deref(), args.witness)?;
            fresh.loopback = args.loopback;
            fresh.public = public::scope(args.public.as_deref())?;
            let options = DaemonOptions {
                leave: args.leave,
                upgrade: args.upgrade,
                insecure_no_secret: args.insecure_no_secret,
                fresh,
                ..DaemonOptions::new(folder, RunMode::Up)
            };
            daemon(args.stats, options)
        }
        Parsed::Join(args) => {
            let token = token(args.token.as_deref())?;
            let fresh = fresh(args.ipfs.as_deref(), args.swarm_key.as_deref(), args.witness)?;
            let mode =
                RunMode::Join(JoinOptions { token, once: args.once, force: args.force, closed: args.closed });
            let options = DaemonOptions { leave: args.leave, fresh, ..DaemonOptions::new(folder, mode) };
            daemon(args.stats, options)
        }
        Parsed::Invite(args) => super::invite::run(&folder, &args, encoding),
        Parsed::Open(args) => open::open(&folder, &args, encoding),
        Parsed::Public(args) => public::public(&folder, &args, encoding),
        Parsed::Private(args) => public::private(&folder, args.what.as_deref(), encoding),
        Parsed::Close(_) => open::close(&folder, encoding),
        Parsed::SwarmKey(args) => swarm_key(&folder, &args, encoding),
        Parsed::Notify(args) if args.deliver => {
            Ok(notices::deliver(std::io::stdin().lock(), std::io::stdout().lock())?)
        }
        Parsed::Notify(args) => notify(&folder, args.message, encoding),
        Parsed::Doctor(args) => doctor::run(&folder, globals, args.all, encoding),
        Parsed::StateExport(args) => state::export(&folder, args.file.as_deref()),
        Parsed::StateImport(args) => state::import(&folder, &args, globals.force, encoding),
        Parsed::StateCleanup(args) => {
            let question = "The peer state will be removed.  Existing pins may be lost. Continue? [y/n]:";
            let agreed = args.force || globals.force || must_agree(question)?;
            if agreed {
                daemon::state_cleanup(&folder)?;
            }
            encoding.print_json(&json!({ "changed": agreed }))
        }
        Parsed::ConfigUpgrade(args) if args.users => migrate::run(&folder, args.dry_run, encoding),
        Parsed::ConfigUpgrade(args) => {
            super::config::upgrade(&folder, args.dry_run, encoding).and(migrate::offer(&folder))
        }
        Parsed::ConfigCheck(_) => super::config::check(&folder, encoding),
        Parsed::ConfigSet(args) => super::config::set(&folder, &args, encoding),
        Parsed::ConfigKeys(args) => super::config::explain(args.prefix.as_deref(), args.markdown, encoding),
        Parsed::StateUpgrade(args) => match &args.turn {
            Some(limit) => state::await_turn(&folder, limit, encoding),
            None => state::upgrade(&folder, args.force || args.yes || globals.force, encoding),
        },
        Parsed::StateCheck(args) => super::check::run(&folder, &args, encoding),
        Parsed::StateRecover(args) => super::recover::run(&folder, &args, encoding),
        other => Err(Failure::Usage(format!("{other:?} is not a command for this machine"))),
    }
}

/// Sends a test alert through the running peer if possible. Its delivery can differ from this command's,
/// because a service may not be allowed to start programs.
fn notify(folder: &PeerFolder, message: Option<String>, encoding: Encoding) -> Outcome {
    let message = message.unwrap_or_default();
    let (config, _) = Config::load(folder, &Env::process())?;
    let path = format!("/alerts/test?message={}", percent::encode(message.as_bytes()));
    let of_cluster =
        || OwnApi::by_socket(folder, &config, ALERT_LIMIT)?.typed::<AlertSettings>(&Method::GET, "/alerts");
    let is_wanted = config.notifications.as_ref().is_some_and(NotificationsSection::reaches_somebody)
        || of_cluster().is_ok_and(|settings| settings != AlertSettings::default());
    let asked =
        OwnApi::of(folder, &config, ALERT_LIMIT).and_then(|api| api.send_if_known(&Method::POST, &path));
    match asked {
        Err(error) if is_wanted && error.kind() == Kind::Conflict => {
            return Err(Error::unavailable(error.message()).into());
        }
        Ok(Some(_)) => {}
        // The peer is an older release, or is not running.
        Ok(None) | Err(_) => notices::send_test_alert(folder, None, message)?,
    }
    writeln!(encoding.text_out(), "sent")?;
    encoding.print_json(&json!({ "sent": true }))
}

/// The log levels that were asked for.
fn levels(globals: &Globals) -> String {
    match (&globals.loglevel, globals.debug) {
        (_, true) => "debug".into(),
        (Some(levels), false) => levels.clone(),
        (None, false) => String::new(),
    }
}

fn daemon(stats: bool, options: DaemonOptions) -> Outcome {
    if stats {
        // Override the file through the environment, like any other setting. No other thread is running yet.
        std::env::set_var("CLUSTER_METRICS_ENABLESTATS", "true");
    }
    job::end_with_parent()?;
    Ok(daemon::run(options)?)
}

/// Whether `--ipfs` asks for Kubo; `None` when it is not there.
fn asks_for_kubo(ipfs: Option<&str>) -> Outcome<Option<bool>> {
    match ipfs {
        None => Ok(None),
        Some("embedded") => Ok(Some(false)),
        Some("kubo") => Ok(Some(true)),
        Some(other) => {
            let error = format!("\"{other}\" must be embedded or kubo");
            Err(Failure::argument("choosing the IPFS node", error))
        }
    }
}

fn read_swarm_key(file: Option<&str>) -> Result<Option<SwarmKey>> {
    file.map(|file| SwarmKey::read(Path::new(file), "--swarm-key")).transpose()
}

/// What `up` and `join` make of a fresh folder.
fn fresh(ipfs: Option<&str>, swarm_key: Option<&str>, witness: bool) -> Outcome<FreshOptions> {
    let kubo = asks_for_kubo(ipfs)?.unwrap_or(false);
    Ok(FreshOptions { kubo, swarm_key: read_swarm_key(swarm_key)?, witness, ..FreshOptions::default() })
}

fn init(
    program_name: ProgramName,
    folder: &PeerFolder,
    args: &commands::Init,
    force: bool,
    encoding: Encoding,
) -> Outcome {
    let consensus =
        args.consensus.as_deref().unwrap_or("raft").parse().map_err(|_| {
            Failure::argument("choosing consensus", "flag value must be set to 'raft' or 'crdt'")
        })?;
    if let Some(url) = &args.source {
        return Err(Failure::Local(Error::invalid(format!(
            "reading a configuration from a web server ({url}) is not supported; download it as {}",
            folder.service_json().display()
        ))));
    }
    removable::check_mounted(folder.path())?;
    let kubo = asks_for_kubo(args.ipfs.as_deref())?;
    let embedded = kubo.map_or(program_name == ProgramName::Pinfold, |kubo| !kubo);
    let peers = addresses("--peers", args.peers.as_deref())?;
    // The lock keeps `init` from overwriting the folder of a running daemon.
    let _lock = if init::is_fresh(folder) { None } else { Some(folder.lock("init")?) };
    let question = "The configuration file will be overwritten. Continue? [y/n]:";
    // Scripts expect ipfs-cluster-service to exit with 0 when the prompt gets no answer.
    let agrees = if program_name == ProgramName::Pinfold { must_agree } else { yes };
    if init::would_overwrite(folder)?.is_some() && !args.force && !force && !agrees(question)? {
        return encoding.print_json(&json!({ "changed": false }));
    }
    let secret = if args.custom_secret {
        let text = ask("Enter cluster secret (32-byte hex string): ")?.unwrap_or_default();
        Some(Secret::from_hex(&text)?)
    } else {
        None
    };
    let options = InitOptions {
        consensus,
        secret,
        peers,
        force: true,
        ports: if args.randomports { PortChoice::Random } else { PortChoice::Default },
        embedded,
        repins: program_name == ProgramName::Pinfold,
        peername: None,
        swarm_key: read_swarm_key(args.swarm_key.as_deref())?,
        witness: args.witness,
        loopback: args.loopback,
        public: public::scope(args.public.as_deref())?,
        bootstrap: Vec::new(),
    };
    let report = init::init(folder, &options, &Env::process())?;
    let mut err = std::io::stderr();
    for warning in &report.warnings {
        writeln!(err, "WARNING: {warning}")?;
    }
    for place in daemon::remote(&report.config, folder) {
        writeln!(err, "WARNING: {place}: {}", place.fix())?;
    }
    for message in &report.messages {
        writeln!(err, "{message}")?;
    }
    encoding.print_json(&json!({
        "changed": true,
        "folder": folder.path().to_string_lossy(),
        "peer_id": report.peer_id.to_string(),
    }))
}

fn swarm_key(folder: &PeerFolder, args: &commands::SwarmKey, encoding: Encoding) -> Outcome {
    let key = if args.show {
        let (config, _) = Config::load(folder, &Env::process())?;
        SwarmKey::of_node(&config, folder)?.ok_or_else(|| {
            Error::not_found(
                "this peer's IPFS node has no private network: ipfs_connector.embedded.network is \"public\", or \
                 there is no cluster.secret",
            )
        })?
    } else {
        SwarmKey::generate()?
    };
    if let Some(file) = &args.file {
        key.write_new(Path::new(file))?;
        return encoding.print_json(&json!({ "file": file }));
    }
    write!(encoding.text_out(), "{}", key.to_text())?;
    encoding.print_json(&json!({ "key": key.to_text() }))
}

/// Parses a comma-separated list of addresses.
fn addresses(flag: &str, list: Option<&str>) -> Result<Vec<Multiaddr>> {
    let words = list.unwrap_or_default().split(',').map(str::trim).filter(|w| !w.is_empty());
    words
        .map(|word| {
            word.parse().map_err(|e| {
                Error::invalid(format!(
                    "{flag}: \"{word}\" is not an address like /ip4/192.168.1.2/tcp/9096/p2p/<peer ID>: {e}"
                ))
            })
        })
        .collect()
}
