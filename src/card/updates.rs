//! Updates. The script `update` installs them into the system that is not running; the board then restarts
//! when its turn comes.

use crate::board::Board;
use crate::paths::{self, CardPaths};
use crate::{peer, programs};
use pinfold_base::durable::write_private;
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_base::lookup::hint;
use pinfold_base::types::{ConsensusHealth, IdResponse};
use pinfold_client::upgrade_order::reason_to_stay;
use serde::Deserialize;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

const PACKAGES: [&str; 2] = ["pinfold", "pinfold-card"];
const UPLOADS: &str = "/data/apt/uploads";
const REPOSITORY: &str = "/data/apt/repository.sources";
/// How long a board waits until the cluster can spare it.
const TURN_TIMEOUT: Duration = Duration::from_secs(15 * 60);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UpdateSource {
    Debian,
    Repository,
    Uploads,
}

/// The packages and the repository configuration that the owner has supplied.
pub fn owners_files(places: &CardPaths) -> [PathBuf; 2] {
    [places.at(UPLOADS), places.at(REPOSITORY)]
}

/// Whether an update is installed and waits for a restart.
pub fn is_pending(places: &CardPaths) -> bool {
    hint::exists(&places.run("restart-needed"))
}

pub fn install(board: &Board, source: UpdateSource) -> Result<Option<String>> {
    let places = &board.places;
    if source == UpdateSource::Debian && is_pending(places) {
        return restart(board);
    }
    let word = format!("{source:?}").to_lowercase();
    let installed = programs::follow(Command::new(places.script("update")).arg(word), b"", |line| {
        board.set_progress(line)
    });
    if source == UpdateSource::Uploads {
        paths::remove(&places.at(UPLOADS))?;
    }
    match installed {
        // Having no Internet access is not an error.
        Err(error) if source == UpdateSource::Debian && error.kind() == pinfold_base::Kind::Unavailable => {
            Ok(None)
        }
        Err(error) => Err(error),
        Ok(()) if is_pending(places) => restart(board),
        Ok(()) => Ok((source != UpdateSource::Debian).then(|| "This board already has that version.".into())),
    }
}

/// Restarts the board once the cluster can spare it, so that boards restart one at a time.
pub fn restart(board: &Board) -> Result<Option<String>> {
    let (places, until) = (&board.places, Instant::now() + TURN_TIMEOUT);
    // A peer that does not answer need not wait for its turn.
    let Ok(own) = peer::get::<IdResponse>(places, "/id") else { return board.reboot() };
    let reason = || reason_to_stay(&peer::get::<ConsensusHealth>(places, "/health/consensus").ok()?, &own.id);
    while let Some(why) = reason() {
        if Instant::now() >= until {
            return Err(Error::unavailable(format!(
                "this board did not restart, because the cluster needs it ({why}): bring the other boards back, or unplug \
                 this one for a moment"
            )));
        }
        board.set_progress(&format!("Waiting for this board's turn to restart; {why}"));
        std::thread::sleep(POLL_INTERVAL);
    }
    // Stop the peer now: the next board's turn begins in a few seconds, and by then that board must see that
    // this one is gone.
    peer::stop(places)?;
    board.reboot()
}

/// Keeps an uploaded package for the next update. The script checks its version and architecture.
pub fn accept(places: &CardPaths, package: &[u8]) -> Result<()> {
    let named = programs::feed(Command::new("dpkg-deb").args(["--field", "/dev/stdin", "Package"]), package);
    let name = named.ok().and_then(|name| PACKAGES.into_iter().find(|known| *known == name.trim()));
    let name = name.ok_or_else(|| {
        Error::invalid(
            "this is not a package of pinfold: choose a file named pinfold_….deb or pinfold-card_….deb",
        )
    })?;
    std::fs::create_dir_all(places.at(UPLOADS)).context("keeping the package")?;
    write_for_apt(&places.at(UPLOADS).join(format!("{name}.deb")), package)
}

/// Writes a world-readable file, because apt reads it as an unprivileged user.
fn write_for_apt(path: &std::path::Path, bytes: &[u8]) -> Result<()> {
    write_private(path, bytes)?;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o644)).context(path.display())
}

/// The address of the owner's repository.
pub fn repository(places: &CardPaths) -> Option<String> {
    paths::note(&places.at(REPOSITORY))?
        .lines()
        .find_map(|line| line.strip_prefix("URIs: "))
        .map(String::from)
}

/// Configures a repository built by `packaging/apt/make-repo`, with its public key; an empty address removes
/// it.
pub fn set_repository(places: &CardPaths, url: &str, key: &[u8]) -> Result<()> {
    match url.trim() {
        "" => paths::remove(&places.at(REPOSITORY)),
        url => write_for_apt(&places.at(REPOSITORY), sources(url, key)?.as_bytes()),
    }
}

fn sources(url: &str, key: &[u8]) -> Result<String> {
    let host = url.strip_prefix("http://").or(url.strip_prefix("https://")).unwrap_or_default();
    if host.is_empty() || !host.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(Error::invalid(
            "the repository's address must begin with http:// or https://, and have no spaces",
        ));
    }
    let key = data_encoding::BASE64.encode(&public_key(key)?);
    let lines: String =
        key.as_bytes().chunks(64).map(|line| format!(" {}\n", String::from_utf8_lossy(line))).collect();
    Ok(format!(
        "Types: deb\nURIs: {url}\nSuites: stable\nComponents: main\nSigned-By:\n -----BEGIN PGP PUBLIC KEY BLOCK-----\n .\n\
         {lines} -----END PGP PUBLIC KEY BLOCK-----\n"
    ))
}

/// The packets of a key file, binary or armoured (RFC 9580, sections 4.2 and 6.2).
fn public_key(file: &[u8]) -> Result<Vec<u8>> {
    let packets = match std::str::from_utf8(file) {
        Ok(text) => {
            let body = text
                .lines()
                .map(str::trim)
                .filter(|line| !line.starts_with(['-', '=']) && !line.contains(':'));
            data_encoding::BASE64.decode(body.collect::<String>().as_bytes()).unwrap_or_default()
        }
        Err(_) => file.to_vec(),
    };
    match packets.first() {
        Some(0x98..=0x9a | 0xc6) => Ok(packets),
        _ => Err(Error::invalid("this is not a public key: choose the file pinfold.gpg of the repository")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &[u8] = b"\x98\x03\x04\xff\xfe";

    #[test]
    fn a_key_is_taken_in_both_forms_but_never_a_secret_one() {
        let armoured = "-----BEGIN PGP PUBLIC KEY BLOCK-----\r\nComment: x\r\n\r\nmAME//4=\r\n=abcd\r\n-----END PGP PUBLIC KEY BLOCK-----\r\n";
        let wanted = sources("https://example.org/apt", KEY).expect("a file");
        assert!(
            wanted.contains("\nURIs: https://example.org/apt\n") && wanted.contains("\n mAME//4=\n"),
            "{wanted}"
        );
        assert_eq!(sources("https://example.org/apt", armoured.as_bytes()), Ok(wanted));
        for wrong in [&b""[..], b"hello", b"\x94\x03\x04\xff\xfe"] {
            sources("https://example.org/apt", wrong).expect_err("no public key");
        }
    }

    #[test]
    fn an_address_cannot_add_a_line_or_another_source() {
        for url in ["http://a\nTrusted: yes", "http://a file:/", "file:/data", "http://", "example.org"] {
            sources(url, KEY).expect_err(url);
        }
    }

    /// Runs `copy-kernel` for a Pi, on a system with this kernel and these other files.
    fn copy_kernel(places: &CardPaths, kernel: &[u8], files: &[&str]) -> Result<String> {
        for file in files.iter().chain(&["boot/vmlinuz-7.3", "boot/initrd.img-7.3", "media/boot/config.txt"])
        {
            let path = places.at(file);
            std::fs::create_dir_all(path.parent().expect("a folder")).expect("made");
            std::fs::write(path, if file.contains("vmlinuz") { kernel } else { file.as_bytes() })
                .expect("written");
        }
        let script = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../packaging/image/system/usr/lib/pinfold-card/copy-kernel"
        );
        programs::run(Command::new(script).arg(places.at("")).arg(places.boot().join("b")))
    }

    /// The header of an uncompressed kernel for 64-bit ARM.
    fn arm_kernel() -> Vec<u8> {
        [&[0; 56][..], b"ARM\x64"].concat()
    }

    #[test]
    fn device_trees_are_copied_from_where_either_kernel_keeps_them() {
        for (folder, tree, names) in [
            ("linux-image-7.3", "bcm2711-rpi-4-b.dtb", &["bcm2711-rpi-4-b.dtb"][..]),
            ("modules/7.3/dtb", "bcm2712-d-rpi-5-b.dtb", &["bcm2712-d-rpi-5-b.dtb", "bcm2712d0-rpi-5-b.dtb"]),
        ] {
            let (_dir, places) = CardPaths::temporary();
            let (tree, system) = (format!("usr/lib/{folder}/broadcom/{tree}"), places.boot().join("b"));
            copy_kernel(&places, &arm_kernel(), &[&tree]).expect("copied");
            assert_eq!(pinfold_base::lookup::list(&system).unwrap().len(), names.len() + 2);
            for name in names {
                assert_eq!(paths::note(&system.join(name)).as_ref(), Some(&tree));
            }
        }
    }

    #[test]
    fn a_kernel_that_a_pi_cannot_start_is_not_copied() {
        let tree = "usr/lib/linux-image-7.3/broadcom/bcm2711-rpi-4-b.dtb";
        let only_for_uefi = [&b"MZ\0\0zimg"[..], &[0; 56]].concat();
        for (kernel, files, told) in
            [(only_for_uefi, &[tree][..], "format"), (arm_kernel(), &[], "no device trees")]
        {
            let (_dir, places) = CardPaths::temporary();
            let refused = copy_kernel(&places, &kernel, files).expect_err("refused");
            assert!(refused.message().contains(told) && !places.boot().join("b").exists(), "{refused}");
        }
    }

    #[test]
    fn what_is_not_a_package_is_not_kept() {
        let (_dir, places) = CardPaths::temporary();
        assert!(accept(&places, b"!<arch>\nnoise").expect_err("refused").message().contains("not a package"));
        assert!(!places.at(UPLOADS).exists());
    }
}
