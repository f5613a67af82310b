//! The key of a private IPFS network: `swarm.key` as Kubo reads it, and the one a cluster derives from its
//! secret.
//!
//! IPFS nodes connect only to nodes with the same 32-byte key (libp2p's pre-shared key, PSK). The file has
//! three lines: `/key/swarm/psk/1.0.0/`, `/base16/` (or `/base64/`, or `/bin/`) and the key. The embedded
//! node uses the file named by `ipfs_connector.embedded.swarm_key_file`, else the cluster's content key
//! ([`ContentKeys`]), else a key derived from `cluster.secret`, so that the secret itself is not reused for a
//! second network. Keys never appear in messages or `Debug` output.

use super::{Config, ContentKeys, IpfsSection, Network, PeerFolder, SECRET_BYTES};
use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use pinfold_base::durable::write_new_private;
use pinfold_base::error::{Context, Error, Result};
use pinfold_base::input::text;
use pinfold_base::random;
use sha2::{Digest, Sha256};
use std::fmt;
use std::path::Path;

/// Longest swarm.key that is read, bytes.
const MAX_FILE: u64 = 4 << 10;
/// The file's first line.
const HEADER: &str = "/key/swarm/psk/1.0.0/";
/// The second line names the key's encoding. pinfold writes this one.
const BASE16: &str = "/base16/";
/// 44 characters of base64.
const BASE64: &str = "/base64/";
/// 32 bytes as they are.
const BINARY: &str = "/bin/";

/// A pre-shared key of an IPFS network.
#[derive(Clone, PartialEq, Eq)]
pub struct SwarmKey([u8; SECRET_BYTES]);

impl fmt::Debug for SwarmKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SwarmKey(…)")
    }
}

impl SwarmKey {
    /// A new random key.
    pub fn generate() -> Result<Self> {
        let key: [u8; SECRET_BYTES] = random::bytes()?;
        Ok(SwarmKey(key))
    }

    /// The key of the private network that the IPFS nodes of one cluster form by default.
    pub fn derived(secret: &[u8; SECRET_BYTES]) -> Self {
        let mut hash = Sha256::new();
        hash.update(b"pinfold: private network of the IPFS nodes\0");
        hash.update(secret);
        SwarmKey(hash.finalize().into())
    }

    /// Parses a swarm.key in any of its three encodings.
    pub fn parse(file: &[u8]) -> Option<Self> {
        let text = text::whole(file.to_vec());
        if let Ok(text) = &text {
            let lines: Vec<&str> = text.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
            let key = match lines.as_slice() {
                [HEADER, BASE16, key] => HEXLOWER_PERMISSIVE.decode(key.as_bytes()).ok(),
                [HEADER, BASE64, key] => data_encoding::BASE64.decode(key.as_bytes()).ok(),
                _ => None,
            };
            if let Some(key) = key {
                return Some(SwarmKey(key.try_into().ok()?));
            }
        }
        // A binary key may contain newline bytes, so it cannot be parsed by lines.
        let raw = file.strip_prefix(format!("{HEADER}\n{BINARY}\n").as_bytes())?;
        Some(SwarmKey(raw.get(..SECRET_BYTES)?.try_into().ok()?))
    }

    /// Reads the file `path`; `key` is the configuration key that names it.
    pub fn read(path: &Path, key: &str) -> Result<Self> {
        let what = || format!("{key} {}", path.display());
        let size = std::fs::metadata(path).context(what())?.len();
        if size > MAX_FILE {
            return Err(Error::invalid(format!("{}: {size} bytes is too long for a swarm.key", what())));
        }
        let file = std::fs::read(path).context(what())?;
        Self::parse(&file).ok_or_else(|| {
            Error::invalid(format!(
                "{}: not a swarm.key (three lines: {HEADER}, {BASE16}, 64 hex digits): copy your network's key \
                 again, or create one for a new network with `pinfold swarm-key`",
                what()
            ))
        })
    }

    /// The key of the embedded node that this configuration asks for; `None` for a node in the public
    /// network, or without any secret.
    ///
    /// # Errors
    /// A key file that cannot be used; Invalid when the IPFS node is not the embedded one.
    pub fn of_node(config: &Config, folder: &PeerFolder) -> Result<Option<Self>> {
        let IpfsSection::Embedded(node) = &config.ipfs else {
            return Err(Error::invalid(
                "this peer uses an IPFS daemon, which has the key in its own repository ($IPFS_PATH/swarm.key)",
            ));
        };
        match node.network {
            Network::Public => Ok(None),
            Network::Private if node.swarm_key_file.is_empty() => {
                let own = ContentKeys::of(folder).read()?.present.map(SwarmKey);
                Ok(own.or_else(|| config.cluster.secret.psk().map(|secret| Self::derived(&secret))))
            }
            Network::Private => {
                let path = config.resolve(folder, &node.swarm_key_file);
                Self::read(&path, "ipfs_connector.embedded.swarm_key_file").map(Some)
            }
        }
    }

    pub fn to_text(&self) -> String {
        format!("{HEADER}\n{BASE16}\n{}\n", HEXLOWER.encode(&self.0))
    }

    /// Creates a new file with mode 0600.
    ///
    /// # Errors
    /// `Conflict` if the file exists, since overwriting a key would cut the node off from its network.
    pub fn write_new(&self, path: &Path) -> Result<()> {
        write_new_private(path, self.to_text().as_bytes())
    }

    pub fn psk(&self) -> [u8; SECRET_BYTES] {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_can_be_read() {
        let key = SwarmKey::generate().expect("a key");
        assert_eq!(SwarmKey::parse(key.to_text().as_bytes()), Some(key.clone()));
        assert!(!format!("{key:?}").contains(&HEXLOWER.encode(&key.psk())), "a key is never shown");
        let shouted = format!("{HEADER}\r\n{BASE16}\r\n{}", HEXLOWER.encode(&key.psk()).to_uppercase());
        assert_eq!(
            SwarmKey::parse(shouted.as_bytes()),
            Some(key.clone()),
            "CRLF, capitals and no last line break are fine"
        );
        let base64 = format!("{HEADER}\n{BASE64}\n{}\n", data_encoding::BASE64.encode(&key.psk()));
        let binary = [format!("{HEADER}\n{BINARY}\n").as_bytes(), &key.psk()].concat();
        for file in [base64.as_bytes(), &binary, format!("\u{feff}{}", key.to_text()).as_bytes()] {
            assert_eq!(SwarmKey::parse(file), Some(key.clone()));
        }
    }

    #[test]
    fn what_is_no_key_is_none() {
        let digits = "ab".repeat(32);
        for text in [
            String::new(),
            digits.clone(),
            format!("{HEADER}\n/base64/\n{digits}\n"),
            format!("{HEADER}\n{BASE16}\n{}\n", &digits[2..]),
            format!("{HEADER}\n{BASE16}\n{digits}00\n"),
            format!("{HEADER}\n{BASE16}\n{}\n", "zz".repeat(32)),
        ] {
            assert_eq!(SwarmKey::parse(text.as_bytes()), None, "{text:?}");
        }
    }

    #[test]
    fn the_derived_key_is_not_the_secret_and_never_changes() {
        // Boards of different versions must find each other: this value is part of the protocol.
        let derived = SwarmKey::derived(&[7; 32]);
        assert_ne!(derived.psk(), [7; 32]);
        assert_eq!(HEXLOWER.encode(&derived.psk()[..4]), "b69e2ccc");
    }

    #[test]
    fn a_key_is_never_overwritten_and_is_private() {
        use std::os::unix::fs::PermissionsExt;
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("swarm.key");
        let key = SwarmKey::generate().expect("a key");
        key.write_new(&path).expect("written");
        assert_eq!(path.metadata().expect("there").permissions().mode() & 0o777, 0o600);
        let again = SwarmKey::generate().expect("a key").write_new(&path).expect_err("there already");
        assert_eq!(again.kind(), pinfold_base::Kind::Conflict);
        assert_eq!(SwarmKey::read(&path, "key").expect("read"), key);
    }
}
