//! Stops a peer's operations between two commits; see `pinfold_base::interruption`.

use super::cluster::Peer;

impl Peer {
    /// Restarts the peer so that each item of a batch gets a commit of its own.
    pub fn split_batches(&mut self) {
        let file = self.folder.with_extension("commits");
        self.stop();
        self.spawn_with(&["daemon"], |command| _ = command.env("PINFOLD_TEST_COMMITS", file));
        self.wait_ready();
    }

    /// Lets what `act` asks for make this many commits.
    pub fn stopping_after<T>(&self, commits: usize, act: impl FnOnce() -> T) -> T {
        let file = self.folder.with_extension("commits");
        std::fs::write(&file, commits.to_string()).expect("written");
        let done = act();
        std::fs::remove_file(file).expect("removed");
        done
    }
}
