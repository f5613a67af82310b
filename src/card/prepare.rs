//! Early in each boot, before the network and the peer start: turns the boot partition's files into files
//! under /run.

use crate::paths::{self, CardPaths};
use crate::settings::CardSettings;
use crate::stage::SetupStage;
use crate::{network, peer, programs};
use pinfold_base::durable::write_private;
use pinfold_base::error::{Context as _, Result};
use pinfold_base::lookup;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Runs every step even if one fails: without a network, the owner could not see the error.
pub fn run(places: &CardPaths) -> Result<()> {
    let (settings, id) = (CardSettings::read(&places.boot()), id(places));
    let name = settings.name.clone().unwrap_or_else(|| format!("pinfold-{id:04x}"));
    let named = rustix::system::sethostname(name.as_bytes())
        .map_err(std::io::Error::from)
        .context("setting the name");
    let steps = [named, write_settings(places, &settings, id), reset(places)];
    if SetupStage::load(places).runs_peer() {
        peer::allow(places)?;
    }
    steps.into_iter().collect()
}

/// A number that distinguishes this board from others with the same image.
fn id(places: &CardPaths) -> u16 {
    let file = places.state("id");
    let (saved, read) = match paths::read_note(&file) {
        Ok(saved) => (saved, Ok(())),
        Err(error) => (None, Err(error)),
    };
    saved.and_then(|text| text.parse().ok()).unwrap_or_else(|| {
        let id = pinfold_base::random::bytes().map_or(0, u16::from_be_bytes);
        // After a failed read the file stays, so that the board gets its name back.
        if let Err(error) = read.and_then(|()| write_private(&file, id.to_string().as_bytes())) {
            log::warn!(target: "service", "this board will have another name after its next start: {error}");
        }
        id
    })
}

fn write_settings(places: &CardPaths, settings: &CardSettings, id: u16) -> Result<()> {
    let folder = places.at("/run/systemd/network");
    for (name, text) in network::networkd(settings, id) {
        let written = std::fs::create_dir_all(&folder).and_then(|()| std::fs::write(folder.join(name), text));
        written.context(format!("writing {name}"))?;
    }
    // The units of Wi-Fi and SSH start only if their file exists.
    if let Some(text) = network::supplicant(settings) {
        write_private(&places.run("wifi.conf"), text.as_bytes())?;
    }
    if !settings.ssh_keys.is_empty() {
        write_private(&places.run("authorized_keys"), (settings.ssh_keys.join("\n") + "\n").as_bytes())?;
    }
    Ok(())
}

/// The files of this name that the owner has put on the boot partition, with whatever extension their editor
/// added.
fn requests(boot: &Path, name: &str) -> Result<Vec<PathBuf>> {
    let endings = ["", ".txt", ".txt.txt", ".rtf", ".txt.rtf"];
    let mut found = Vec::new();
    for path in endings.map(|ending| boot.join(format!("{name}{ending}"))) {
        if lookup::exists(&path)? {
            found.push(path);
        }
    }
    Ok(found)
}

/// The files are removed last, so that a power cut repeats the reset rather than loses it.
fn reset(places: &CardPaths) -> Result<()> {
    let erase = requests(&places.boot(), "erase-everything")?;
    let all = [requests(&places.boot(), "reset")?, erase.clone()].concat();
    if all.is_empty() {
        return Ok(());
    }
    let before = SetupStage::load(places);
    if !erase.is_empty() {
        crate::erasing::require_leaving(places, false)?;
    }
    before.clone().after_reset(!erase.is_empty()).save(places)?;
    let removed = programs::run(Command::new(places.script("with-boot")).args(["rm", "-rf", "--"]).args(all));
    // Undo the reset if the file cannot be removed, or the reset would be repeated at every boot.
    removed.map(drop).or_else(|error| before.save(places).and(Err(error)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::tests::of;
    use std::os::unix::fs::symlink;

    #[test]
    fn ssh_and_wifi_are_off_unless_they_are_asked_for() {
        let (_dir, places) = CardPaths::temporary();
        write_settings(&places, &of("ssh-key = none"), id(&places)).expect("written");
        assert_eq!(lookup::list(&places.run("")).unwrap(), Vec::<PathBuf>::new());
        assert_eq!(lookup::list(&places.at("/run/systemd/network")).unwrap().len(), 2);
        assert_eq!(id(&places), id(&places));
    }

    #[test]
    fn a_reset_file_acts_once_and_only_if_it_can_be_removed() {
        for (file, helper, wanted) in [
            ("reset.txt.txt", "/usr/bin/env", SetupStage::New { kept: true }),
            ("erase-everything.txt", "/usr/bin/env", SetupStage::Leaving),
            ("erase-everything", "/bin/false", SetupStage::Ready),
            ("reset-later.txt", "/usr/bin/env", SetupStage::Ready),
        ] {
            let (_dir, places) = CardPaths::temporary();
            std::fs::create_dir_all(places.script("")).expect("a folder");
            symlink(helper, places.script("with-boot")).expect("a link");
            SetupStage::Ready.save(&places).expect("saved");
            std::fs::write(places.boot().join(file), "").expect("a file");
            assert_eq!(reset(&places).is_err(), helper == "/bin/false");
            assert_eq!(SetupStage::load(&places), wanted, "{file}");
            assert_eq!(places.boot().join(file).exists(), wanted == SetupStage::Ready, "{file}");
        }
    }
}
