//! DHT servers that this board has dialled, so that it can enter the network again when no bootstrap node
//! answers.
//!
//! The file has one address per line, the most recent first. Losing it only costs relying on the bootstrap
//! nodes again.

use libp2p::Multiaddr;
use parking_lot::Mutex;
use pinfold_base::durable::write_private;
use pinfold_base::error::Result;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const FILE: &str = "known-peers";
const MAX_PEERS: usize = 64;
/// Peers come and go all the time, and each write wears the card.
const SAVE_EVERY: Duration = Duration::from_secs(6 * 3_600);

pub(super) struct KnownPeers {
    file: PathBuf,
    state: Mutex<State>,
}

struct State {
    addresses: Vec<Multiaddr>,
    saved: Vec<Multiaddr>,
    /// When the file was last written; not yet in this run if `None`.
    saved_at: Option<Instant>,
}

impl KnownPeers {
    /// Blocking.
    pub fn load(folder: &Path) -> KnownPeers {
        let file = folder.join(FILE);
        let bytes = std::fs::read(&file).unwrap_or_default();
        let text = String::from_utf8_lossy(&bytes);
        let lines = text.lines().filter(|line| !line.is_empty());
        let addresses: Vec<Multiaddr> = lines.flat_map(str::parse).take(MAX_PEERS).collect();
        KnownPeers { file, state: Mutex::new(State { saved: addresses.clone(), addresses, saved_at: None }) }
    }

    pub fn all(&self) -> Vec<Multiaddr> {
        self.state.lock().addresses.clone()
    }

    /// Puts the peers that are connected now first. Returns whether the list is worth saving.
    ///
    /// Peers leave the list only to make room, so that a long time offline does not empty it.
    pub fn note(&self, mut connected: Vec<Multiaddr>, now: Instant) -> bool {
        let state = &mut *self.state.lock();
        connected.sort_unstable();
        let is_connected =
            |known: &Multiaddr| connected.iter().any(|peer| peer.iter().last() == known.iter().last());
        state.addresses.retain(|known| !is_connected(known));
        state.addresses.splice(..0, connected);
        state.addresses.truncate(MAX_PEERS);
        let is_due = state.saved_at.is_none_or(|at| now >= at + SAVE_EVERY);
        state.addresses.len() > state.saved.len() || is_due && state.has_unsaved()
    }

    /// Blocking.
    pub fn save(&self) -> Result<()> {
        let text: String = {
            let state = &mut *self.state.lock();
            if !state.has_unsaved() {
                return Ok(());
            }
            // Set even if the write fails, so that a full disk is not retried every few seconds.
            (state.saved, state.saved_at) = (state.addresses.clone(), Some(Instant::now()));
            state.addresses.iter().map(|address| address.to_string() + "\n").collect()
        };
        write_private(&self.file, text.as_bytes())
    }
}

impl State {
    fn has_unsaved(&self) -> bool {
        self.addresses.iter().any(|address| !self.saved.contains(address))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use libp2p::PeerId;

    fn at(port: usize, peer: PeerId) -> Multiaddr {
        format!("/ip4/1.2.3.4/tcp/{port}/p2p/{peer}").parse().expect("an address")
    }

    #[test]
    fn the_latest_peers_survive_a_restart_and_are_seldom_written() {
        let (folder, now) = (tempfile::tempdir().expect("a folder"), Instant::now());
        let (known, load) = (KnownPeers::load(folder.path()), || KnownPeers::load(folder.path()).all());
        assert!(known.note((0..2 * MAX_PEERS).map(|port| at(port, PeerId::random())).collect(), now));
        known.save().expect("saved");
        assert!(!known.note(Vec::new(), now + 2 * SAVE_EVERY), "being offline changes nothing");
        assert_eq!(load().len(), MAX_PEERS);

        let mover = PeerId::random();
        assert!(!known.note(vec![at(1, mover)], now));
        assert!(known.note(vec![at(2, mover)], now + 2 * SAVE_EVERY));
        known.save().expect("saved");
        assert!(load()[0] == at(2, mover) && !load().contains(&at(1, mover)));

        std::fs::write(
            folder.path().join(FILE),
            [&b"\xff\0\n\n"[..], at(3, mover).to_string().as_bytes()].concat(),
        )
        .expect("damaged");
        assert_eq!(load(), [at(3, mover)]);
    }
}
