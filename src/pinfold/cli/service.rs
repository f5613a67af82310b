//! `sudo pinfold …`: commands that root runs on a peer installed as a service.
//!
//! The packages run peers under a dedicated user, in [`SERVICE_FOLDER`] (`pinfold.service`) or in sibling
//! folders ending in `-NAME` (`pinfold@NAME.service`). Root's commands on such a folder run *as its owner*,
//! in a process that has switched user before it touches anything. New files thus belong to the service, and
//! a planted symbolic link cannot exploit root's privileges. The files of `state export` and `state import`
//! are opened by root and passed on as descriptors.
//!
//! Only stopping and starting the service, and managing port 80, are done as root: for `join`, `invite`,
//! `open` and `close`.
//!
//! What this module must never do: change anything in such a folder as root; leave the service stopped.

use super::commands::{self, Parsed};
use super::{port80, questions, state};
use pinfold_base::advice::here;
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_base::lookup::hint;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::output::Encoding;
use pinfold_config::{reach, Config, Env, PeerFolder, SERVICE_FOLDER};
use std::ffi::OsStr;
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};

/// Exists if the system was booted with systemd (`sd_booted(3)`).
const SYSTEMD: &str = "/run/systemd/system";
const MAIN_UNIT: &str = "pinfold.service";
/// Owns port 80 on a card, even while it is stopped.
const CARD_UNIT: &str = "pinfold-card.service";
/// Our exit code if a signal killed the child.
const EXIT_SIGNAL: u8 = 128;

/// A service's folder, owned by another user.
struct ServiceFolder<'a> {
    folder: &'a Path,
    uid: u32,
    gid: u32,
    /// `pinfold.service`, `pinfold@NAME.service`.
    unit: String,
}

/// Runs a command as the owner of a service's folder. Returns `None` if the caller should run it itself.
pub(super) fn on_behalf(folder: &PeerFolder, command: &Parsed, encoding: Encoding) -> Option<Outcome> {
    let unit = unit_of(folder.path())?;
    if !works_on_folder(command) {
        return None;
    }
    let (owner, us) = (std::fs::metadata(folder.path()).ok()?, rustix::process::geteuid());
    if owner.uid() == us.as_raw() {
        return None;
    }
    if !us.is_root() {
        return Some(Err(Failure::Local(Error::forbidden(format!(
            "{} belongs to the service {unit}, which runs this machine's peer: use sudo for this command, or name a \
             folder for your own peer with -c FOLDER",
            folder.path().display()
        )))));
    }
    let service = ServiceFolder { folder: folder.path(), uid: owner.uid(), gid: owner.gid(), unit };
    Some(service.run(command, encoding))
}

fn unit_of(folder: &Path) -> Option<String> {
    // Normalise the path: shell completion adds a trailing slash.
    let folder: PathBuf = folder.components().collect();
    let rest = folder.to_str()?.strip_prefix(SERVICE_FOLDER)?;
    match rest.strip_prefix('-') {
        None if rest.is_empty() => Some(MAIN_UNIT.into()),
        Some(name) if !name.is_empty() && !name.contains('/') => Some(format!("pinfold@{name}.service")),
        _ => None,
    }
}

fn works_on_folder(command: &Parsed) -> bool {
    match command {
        Parsed::Version(_) | Parsed::HashPassword(_) | Parsed::ConfigKeys(_) => false,
        Parsed::SwarmKey(args) => args.show,
        _ => true,
    }
}

impl ServiceFolder<'_> {
    fn run(&self, command: &Parsed, encoding: Encoding) -> Outcome {
        match command {
            Parsed::Join(args) if !args.once && self.is_managed() => self.join(args),
            Parsed::Invite(args) if args.what.is_empty() && self.is_managed() => {
                self.open()?;
                self.become_owner()
            }
            Parsed::Open(args) if self.is_managed() => {
                // Only the ports between boards need root's restart; the running peer opens the page by
                // itself.
                let is_done = self.open()? && *args == commands::Open::default() && !questions::is_attended();
                if !is_done || encoding != Encoding::Text {
                    self.run_as_owner()?;
                }
                if args.name.is_none() && args.floating.is_none() && !args.new_authority {
                    self.take_port_80();
                }
                Ok(())
            }
            Parsed::Close(_) if self.is_managed() && self.unit == MAIN_UNIT => {
                self.run_as_owner()?;
                try_systemctl(&["disable", "--now", port80::UNIT]);
                Ok(())
            }
            Parsed::StateExport(commands::StateExport { file: Some(name) }) => self.export(name),
            Parsed::StateImport(args) if args.file.is_some() => self.import(args, encoding),
            _ => self.become_owner(),
        }
    }

    /// Exports as the folder's owner, who may not be allowed to write the file.
    fn export(&self, name: &str) -> Outcome {
        let mut child = self
            .as_owner(["state", "export"])
            .stdout(Stdio::piped())
            .spawn()
            .context("starting the export")?;
        let (mut file, doing) = (super::state::ExportFile::new(name), format!("writing {name}"));
        let copied = child.stdout.take().map(|mut pins| std::io::copy(&mut pins, &mut file)).transpose();
        let status = child.wait().context("waiting for the export")?;
        copied.context(&doing)?;
        ended(status)?;
        file.finish().context(&doing)?;
        Ok(())
    }

    /// A command that runs this program with `words`, as the folder's owner.
    fn as_owner(&self, words: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Command {
        let own = std::env::current_exe().unwrap_or_else(|_| "pinfold".into());
        let mut command = Command::new(own);
        // Setting the uid also drops root's supplementary groups.
        command.uid(self.uid).gid(self.gid).args(words);
        command.env("IPFS_CLUSTER_PATH", self.folder).env("HOME", self.folder);
        command
    }

    /// Re-executes the current command line as the folder's owner.
    fn become_owner(&self) -> Outcome {
        let mut words = std::env::args_os();
        let name = words.next().unwrap_or_else(|| "pinfold".into());
        let error = self.as_owner(words).arg0(name).exec();
        Err(Failure::Local(Error::from_io(
            format!("switching to the owner of {} (user {})", self.folder.display(), self.uid),
            &error,
        )))
    }

    /// The same in another process, so that root can go on afterwards.
    fn run_as_owner(&self) -> Outcome {
        let mut words = std::env::args_os();
        let name = words.next().unwrap_or_else(|| "pinfold".into());
        ended(
            self.as_owner(words)
                .arg0(name)
                .status()
                .context("starting pinfold as the owner of its folder")?,
        )
    }

    /// Enables the socket unit if the page is open to users and the port is free, unless the owner has masked
    /// the unit.
    fn take_port_80(&self) {
        if self.unit == MAIN_UNIT
            && port80::is_free()
            && !try_systemctl(&["cat", CARD_UNIT])
            && self.config().is_some_and(|config| reach::is_page_open(&config))
            && port80::page_listens()
            && try_systemctl(&["enable", "--now", port80::UNIT])
        {
            port80::tell_taken(&format!("`sudo systemctl mask --now {}`", port80::UNIT));
        }
    }

    /// The peer's configuration, read with its owner's rights.
    fn config(&self) -> Option<Config> {
        let path = PeerFolder::new(self.folder).service_json();
        let read = Command::new("cat").arg(path).uid(self.uid).gid(self.gid).output().ok()?;
        let text = String::from_utf8(read.stdout).ok()?;
        Some(Config::parse("service.json", &text, &Env::empty()).ok()?.0)
    }

    /// Whether systemd runs this peer.
    fn is_managed(&self) -> bool {
        hint::is_dir(Path::new(SYSTEMD)) && try_systemctl(&["cat", &self.unit])
    }

    /// If the peer is closed to other machines, opens it and restarts the service. Returns whether it did.
    fn open(&self) -> Outcome<bool> {
        let mut open = self.as_owner(["open"]);
        // Show standard error only on failure: the note that nothing needed changing is irrelevant here.
        let done = open.stderr(Stdio::piped()).output().context("starting `pinfold open`")?;
        if !done.status.success() {
            std::io::stderr().write_all(&done.stderr)?;
            return ended(done.status).map(|()| false);
        }
        if done.stdout.is_empty() {
            return Ok(false);
        }
        let mut err = std::io::stderr();
        writeln!(err, "this peer listened only on its own machine; now other machines can reach it:")?;
        err.write_all(&done.stdout)?;
        self.systemctl("restart")?;
        Ok(true)
    }

    fn join(&self, args: &commands::Join) -> Outcome {
        let token = questions::token(args.token.as_deref())?;
        // The joining process reports the details, but does not know about the service.
        writeln!(std::io::stderr(), "stopping {}, joining, and starting it again", self.unit)?;
        self.systemctl("stop")?;
        let joined = self.join_once(args, &token);
        // Restart the service even if the join has failed.
        let started = self.systemctl("start");
        joined?;
        started?;
        self.take_port_80();
        writeln!(
            std::io::stdout(),
            "{}",
            here(format!("joined; {} is running. `pinfold peers ls` lists the members", self.unit))
        )?;
        Ok(())
    }

    fn join_once(&self, args: &commands::Join, token: &str) -> Outcome {
        let mut words = vec!["--loglevel=warning", "join", "-", "--once"];
        words.extend(
            [(args.witness, "--witness"), (args.closed, "--closed"), (args.force, "--force")]
                .iter()
                .filter_map(|(on, w)| on.then_some(*w)),
        );
        for (flag, value) in [("--ipfs", &args.ipfs), ("--swarm-key", &args.swarm_key)] {
            words.extend(value.iter().flat_map(|value| [flag, value.as_str()]));
        }
        let mut child = self.as_owner(words);
        // The token goes through a pipe: on the command line every user would see it.
        let mut child =
            child.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().context("starting `pinfold join`")?;
        let written = child.stdin.take().map_or(Ok(()), |mut pipe| pipe.write_all(token.as_bytes()));
        let status = child.wait().context("waiting for `pinfold join`")?;
        ended(status)?;
        Ok(written?)
    }

    /// `state import FILE`. Root opens the file, so the folder's owner need not be able to read it.
    fn import(&self, args: &commands::StateImport, encoding: Encoding) -> Outcome {
        let name = args.file.as_deref().unwrap_or_default();
        let file = File::open(name).context(format!("reading {name}"))?;
        if !args.force && !questions::must_agree(state::REPLACE)? {
            return encoding.print_json(&serde_json::json!({ "changed": false }));
        }
        let numbers =
            [("--replication-min", args.replication_min), ("--replication-max", args.replication_max)];
        let switches = [
            (args.reallocate, "--reallocate"),
            (args.skip_bad, "--skip-bad"),
            (args.drop_copied_expiries, "--drop-copied-expiries"),
            (encoding == Encoding::Json, "--enc=json"),
        ];
        let mut words: Vec<String> = ["state", "import", "--force"].map(String::from).into();
        words.extend(numbers.iter().filter_map(|(flag, n)| n.map(|n| format!("{flag}={n}"))));
        words.extend(args.allocations.iter().map(|peers| format!("--allocations={peers}")));
        words.extend(switches.iter().filter(|(on, _)| *on).map(|(_, flag)| (*flag).to_owned()));
        ended(self.as_owner(words).stdin(file).status().context("starting the import")?)
    }

    fn systemctl(&self, verb: &str) -> Result<()> {
        let doing = format!("`systemctl {verb} {}`", self.unit);
        let status = Command::new("systemctl").args([verb, &self.unit]).status().context(&doing)?;
        if status.success() {
            return Ok(());
        }
        Err(Error::unavailable(format!("{doing} failed: `journalctl -u {} -n 20` says why", self.unit)))
    }
}

/// Runs `systemctl` silently, and returns whether it succeeded.
fn try_systemctl(words: &[&str]) -> bool {
    let mut ask = Command::new("systemctl");
    ask.args(words).stdout(Stdio::null()).stderr(Stdio::null()).status().is_ok_and(|status| status.success())
}

/// Adopts a child's exit status as this command's outcome.
fn ended(status: ExitStatus) -> Outcome {
    match status.code() {
        Some(0) => Ok(()),
        Some(code) => Err(Failure::Told(u8::try_from(code).unwrap_or(u8::MAX))),
        None => Err(Failure::Told(EXIT_SIGNAL)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folders_of_services_are_known_by_their_names() {
        let unit = |path: &str| unit_of(Path::new(path));
        for same in ["/var/lib/pinfold", "/var/lib/pinfold/", "/var/lib//pinfold/."] {
            assert_eq!(unit(same).as_deref(), Some("pinfold.service"), "{same}");
        }
        assert_eq!(unit("/var/lib/pinfold-attic").as_deref(), Some("pinfold@attic.service"));
        for other in
            ["/var/lib/pinfolds", "/var/lib/pinfold-", "/var/lib/pinfold-a/b", "/home/a/.pinfold", "/"]
        {
            assert_eq!(unit(other), None, "{other}");
        }
    }

    #[test]
    fn a_folder_of_ones_own_is_worked_on_right_here() {
        let dir = tempfile::tempdir().expect("temp dir");
        let doctor = Parsed::Doctor(commands::Doctor::default());
        assert!(on_behalf(&PeerFolder::new(dir.path()), &doctor, Encoding::Text).is_none());
    }

    #[test]
    fn the_services_configuration_tells_whether_its_page_is_open() {
        let dir = tempfile::tempdir().expect("temp dir");
        let owner = dir.path().metadata().expect("metadata");
        let service =
            ServiceFolder { folder: dir.path(), uid: owner.uid(), gid: owner.gid(), unit: MAIN_UNIT.into() };
        assert!(service.config().is_none());
        let mut config = Config::default();
        for is_open in [false, true] {
            config.save(&PeerFolder::new(dir.path())).expect("saved");
            assert_eq!(service.config().as_ref().map(reach::is_page_open), Some(is_open));
            reach::open_to_users(&mut config);
        }
    }

    #[test]
    fn what_needs_no_folder_needs_no_owner() {
        assert!(!works_on_folder(&Parsed::Version(commands::Version::default())));
        assert!(!works_on_folder(&Parsed::SwarmKey(commands::SwarmKey::default())));
        assert!(works_on_folder(&Parsed::SwarmKey(commands::SwarmKey { show: true, file: None })));
        assert!(works_on_folder(&Parsed::Invite(commands::Invite::default())));
    }

    #[test]
    fn the_exit_code_of_the_one_who_did_it_is_ours() {
        let run = |line: &str| Command::new("sh").args(["-c", line]).status().expect("sh");
        assert_eq!(ended(run("exit 0")), Ok(()));
        assert_eq!(ended(run("exit 5")), Err(Failure::Told(5)));
        assert_eq!(ended(run("kill -9 $$")), Err(Failure::Told(EXIT_SIGNAL)));
    }
}
