//! pinfold.txt on the boot partition, as Notepad or TextEdit saves it.
//!
//! An invalid line is skipped and reported. Anyone who opens the set-up page sees these messages, so they
//! never quote a value: it might be a password on the wrong line.

use data_encoding::BASE64;
use pinfold_base::error::{Context as _, Error, Result};
use pinfold_base::input::{nearest::nearest, text};
use pinfold_base::lookup::{self, hint};
use pinfold_config::InviteToken;
use pinfold_net::lan;
use std::collections::HashSet;
use std::io::Read as _;
use std::net::Ipv4Addr;
use std::path::Path;

const FILE: &str = "pinfold.txt";
/// What Windows makes of that name when it hides extensions.
const MISNAMED: &str = "pinfold.txt.txt";
const MAX_FILE: u64 = 64 << 10;
const MAX_PROBLEMS: usize = 10;
const KEYS: [&str; 9] =
    ["name", "wifi", "wifi-password", "country", "address", "router", "dns", "ssh-key", "token"];
/// The commented-out examples in the shipped file.
const EXAMPLES: [(&str, &str); 9] = [
    ("name", "attic"),
    ("wifi", "My Network"),
    ("wifi-password", "my password"),
    ("country", "GB"),
    ("address", "192.168.1.20/24"),
    ("router", "192.168.1.1"),
    ("dns", "192.168.1.1"),
    ("ssh-key", "ssh-ed25519 AAAA..."),
    ("token", "pinfold1:..."),
];
const COMMENT_MARKS: [char; 2] = ['#', ';'];
/// TextEdit turns straight quotes into curly ones.
const QUOTES: [(char, char); 5] = [('"', '"'), ('\'', '\''), ('“', '”'), ('‘', '’'), ('„', '“')];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CardSettings {
    pub name: Option<String>,
    pub wifi: Option<String>,
    pub wifi_password: Option<String>,
    pub country: Option<String>,
    /// With its prefix length.
    pub address: Option<(Ipv4Addr, u8)>,
    pub router: Option<Ipv4Addr>,
    pub dns: Vec<Ipv4Addr>,
    pub ssh_keys: Vec<String>,
    pub token: Option<String>,
    pub problems: Vec<String>,
    /// Possible mistakes that may also be intentional. Shown only while Wi-Fi is not connected.
    pub wifi_hints: Vec<String>,
}

impl CardSettings {
    pub fn read(boot: &Path) -> CardSettings {
        let mut settings = CardSettings::default();
        if hint::exists(&boot.join(MISNAMED)) {
            settings
                .problems
                .push(format!("{MISNAMED} has one .txt too many: it was read anyway, after {FILE}"));
        }
        if ["pinfold.rtf", "pinfold.txt.rtf"].iter().any(|name| hint::exists(&boot.join(name))) {
            settings
                .problems
                .push(format!("a file ending in .rtf is not read: save it as plain text, named {FILE}"));
        }
        for name in [FILE, MISNAMED].into_iter().filter(|name| lookup::exists(&boot.join(name)) != Ok(false))
        {
            match load(&boot.join(name)) {
                Ok(text) => settings.take(name, &text),
                Err(error) => settings.problems.push(format!("{name} was not used: {error}")),
            }
        }
        settings.cross_check();
        settings.problems.truncate(MAX_PROBLEMS);
        settings.wifi_hints.truncate(MAX_PROBLEMS);
        settings
    }

    fn take(&mut self, file: &str, text: &str) {
        let lines = || text.lines().map(str::trim).zip(1..).filter(|(line, _)| !line.is_empty());
        let mut used = HashSet::new();
        for (line, number) in lines().filter(|(line, _)| !line.starts_with(COMMENT_MARKS)) {
            let at = format!("{file}, line {number}");
            let (key, value) = key_and_value(line).unwrap_or_default();
            let has_comment = KEYS.contains(&key.as_str()) && seems_to_end_in_comment(value);
            match self.set(line) {
                Err(error) if has_comment && key != "ssh-key" => self.problems.push(format!(
                    "{at}: {error}; the # and what follows it count as part of the value, so move a comment to a line of its own"
                )),
                Err(error) => self.problems.push(format!("{at}: {error}")),
                // Names and passwords may well contain a #.
                Ok(()) if has_comment && key.starts_with("wifi") => self.wifi_hints.push(format!(
                    "{at}: the # and what follows it count as part of {key}: if that is a comment, move it to a line of its own"
                )),
                Ok(()) => {}
            }
            if !value.is_empty() {
                used.insert(key);
            }
        }
        for (line, number) in lines() {
            let Some(key) = edited_behind_mark(line).filter(|key| !used.contains(key)) else { continue };
            let effect = match key == "wifi-password" && used.contains("wifi") {
                true => "the network is taken to have no password",
                false => "it is not used",
            };
            let mark = &line[..1];
            self.problems.push(format!(
                "{file}, line {number}: {key} has a {mark} in front, so {effect}: remove the {mark}, or the whole line if you do \
                 not need it"
            ));
        }
    }

    fn set(&mut self, line: &str) -> Result<()> {
        let (key, value) = key_and_value(line).ok_or_else(|| {
            Error::invalid("this is not a setting: write it like name = attic, or put # in front")
        })?;
        let value = unquoted(value);
        match key.as_str() {
            key if KEYS.contains(&key) && value.is_empty() => {}
            "name" => self.name = Some(name(value)?),
            "wifi" if value.len() > 32 => {
                return Err(Error::invalid(
                    "the name of a Wi-Fi network has at most 32 bytes: check its spelling",
                ))
            }
            "wifi" => self.wifi = Some(value.into()),
            "wifi-password" => self.wifi_password = Some(wifi_password(value)?),
            "country" => self.country = Some(country(value)?),
            "address" => self.address = Some(address(value)?),
            "router" => self.router = Some(ip(value)?),
            "dns" => {
                let servers = value.split([',', ' ']).filter(|word| !word.is_empty());
                self.dns = servers.map(ip).collect::<Result<_>>()?;
            }
            "ssh-key" => self.ssh_keys.push(ssh_key(value)?),
            "token" => self.token = Some(token(value)?),
            unknown => {
                return Err(Error::invalid(match nearest(unknown, KEYS.into_iter()) {
                    Some(meant) => format!("there is no such setting: did you mean {meant}?"),
                    None => format!("there is no such setting: use one of {}", KEYS.join(", ")),
                }))
            }
        }
        Ok(())
    }

    fn cross_check(&mut self) {
        let mut problem = |text: &str| self.problems.push(format!("{FILE}: {text}"));
        if self.wifi_password.is_some() && self.wifi.is_none() {
            problem("there is a wifi-password but no network: add a line wifi = NAME, without # in front");
        }
        if self.wifi.is_some() && self.country.is_none() {
            problem("without a country, Wi-Fi cannot use all channels: add a line like country = GB");
        }
        let Some(router) = self.router else { return };
        match self.address {
            None => {
                problem("router is only used with a fixed address: add a line like address = 192.168.1.20")
            }
            Some((own, prefix))
                if (own.to_bits() ^ router.to_bits()) >> (32 - prefix) != 0 || own == router =>
            {
                problem(
                    "router must be another address in the same network as address: correct one of the two",
                );
                self.router = None;
            }
            Some(_) => {}
        }
    }
}

fn load(path: &Path) -> Result<String> {
    let mut bytes = Vec::new();
    let read = std::fs::File::open(path).and_then(|file| file.take(MAX_FILE + 1).read_to_end(&mut bytes));
    if read.context("reading it")? as u64 > MAX_FILE {
        return Err(Error::too_large("it is larger than 64 KiB: keep only the settings in it"));
    }
    if bytes.starts_with(b"{\\rtf") {
        return Err(Error::invalid(
            "it is rich text: in TextEdit, choose Format > Make Plain Text and save it again",
        ));
    }
    text::whole(bytes)
}

fn key_and_value(line: &str) -> Option<(String, &str)> {
    let (key, value) = line.split_once(['=', ':'])?;
    Some((key.trim().to_lowercase().replace(['_', ' '], "-").replace("wi-fi", "wifi"), value.trim()))
}

/// The key of a setting that the owner has edited but left commented out.
fn edited_behind_mark(line: &str) -> Option<String> {
    let line = line.strip_prefix(COMMENT_MARKS)?;
    // Ordinary comments have colons too, as in "Wi-Fi: the network's name".
    let (key, value) = key_and_value(line).filter(|_| line.matches(['=', ':']).next() == Some("="))?;
    let (_, example) = EXAMPLES.into_iter().find(|(known, _)| *known == key)?;
    (!["", example].contains(&unquoted(value))).then_some(key)
}

fn seems_to_end_in_comment(value: &str) -> bool {
    unquoted(value) == value && [" #", "\t#"].iter().any(|mark| value.contains(mark))
}

fn unquoted(value: &str) -> &str {
    QUOTES.iter().find_map(|(open, close)| value.strip_prefix(*open)?.strip_suffix(*close)).unwrap_or(value)
}

fn name(value: &str) -> Result<String> {
    let name = value.to_lowercase().replace(' ', "-");
    let name = name.strip_suffix(".local").unwrap_or(&name);
    match lan::label(name) == name && name != "localhost" {
        true => Ok(name.into()),
        false => {
            Err(Error::invalid("a name has up to 50 of the letters a to z, digits and dashes, like attic-2"))
        }
    }
}

fn wifi_password(value: &str) -> Result<String> {
    let is_key = value.len() == 64 && value.bytes().all(|byte| byte.is_ascii_hexdigit());
    match is_key || (8..=63).contains(&value.len()) {
        true => Ok(value.into()),
        false => Err(Error::invalid("a Wi-Fi password has 8 to 63 characters: check that it is complete")),
    }
}

fn country(value: &str) -> Result<String> {
    match value.to_ascii_uppercase() {
        code if code == "UK" => Ok("GB".into()),
        code if code.len() == 2 && code.bytes().all(|byte| byte.is_ascii_uppercase()) => Ok(code),
        _ => Err(Error::invalid("a country is written with two letters, like US, GB or DE")),
    }
}

fn ip(value: &str) -> Result<Ipv4Addr> {
    let is_host = |ip: &Ipv4Addr| !ip.is_loopback() && (1..224).contains(&ip.octets()[0]);
    let ip = value.trim().parse().ok().filter(is_host);
    ip.ok_or_else(|| Error::invalid("this is not an address on a network: write it like 192.168.1.20"))
}

fn address(value: &str) -> Result<(Ipv4Addr, u8)> {
    let (host, prefix) = value.split_once('/').unwrap_or((value, "24"));
    let prefix = prefix.trim().parse().ok().filter(|prefix| (8..=30).contains(prefix));
    let prefix: u8 = prefix
        .ok_or_else(|| Error::invalid("the number after the slash must be from 8 to 30, usually 24"))?;
    let (host, mask) = (ip(host)?, u32::MAX >> prefix);
    match [0, mask].contains(&(host.to_bits() & mask)) {
        true => {
            Err(Error::invalid("the first and last address of a network are reserved: choose one in between"))
        }
        false => Ok((host, prefix)),
    }
}

/// A public key is a series of fields with their lengths, the first of which repeats its type.
fn ssh_key(value: &str) -> Result<String> {
    let mut words = value.split_whitespace();
    let (kind, key) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
    let bytes = BASE64.decode(key.as_bytes()).unwrap_or_default();
    let (mut rest, mut fields) = (bytes.as_slice(), Vec::new());
    while let Some((field, after)) = rest
        .split_first_chunk()
        .and_then(|(length, rest)| rest.split_at_checked(u32::from_be_bytes(*length) as usize))
    {
        fields.push(field);
        rest = after;
    }
    match rest.is_empty() && fields.len() > 1 && fields[0] == kind.as_bytes() {
        true => Ok(format!("{kind} {key}")),
        false => {
            Err(Error::invalid("this is not a whole public SSH key: paste the one line of your .pub file"))
        }
    }
}

/// The token in what was pasted, which may be the whole command that an invitation shows.
pub fn token(pasted: &str) -> Result<String> {
    let pasted = pasted.trim();
    if pasted.ends_with(" --witness") {
        return Err(Error::invalid(
            "a card cannot be a witness: make an invitation for a board that keeps files",
        ));
    }
    let token = pasted.strip_prefix("echo ").unwrap_or(pasted).split('|').next().unwrap_or_default();
    InviteToken::parse(token)?.to_token()
}

#[cfg(test)]
pub mod tests;
