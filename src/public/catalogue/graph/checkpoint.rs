//! Keeps the graph across a restart.
//!
//! A checkpoint says which blocks link to which, and that never changes. It does not say what is public: its roots
//! are loaded as withdrawn. So a checkpoint of any age is safe, and one that cannot be used only costs a walk.

use super::super::counts::RefCounts;
use super::super::folder::CHECKPOINT;
use super::super::table::{SavedTable, Table};
use super::{Graph, LinkStack, Nodes, PublicBlocks};
use pinfold_base::error::{Error, Kind, Result};
use pinfold_state::store::record;
use roaring::RoaringBitmap;
use serde::{Deserialize, Serialize};
use std::hash::{BuildHasher as _, DefaultHasher, Hasher as _, RandomState};
use std::io;
use std::sync::Arc;

/// Raise it when the rows change, or the links that a walk finds.
const FORMAT: u8 = 1;

/// Unlike a [`RandomState`], it can be saved.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct HashKey([[u8; 8]; 2]);

impl Default for HashKey {
    fn default() -> HashKey {
        HashKey([(); 2].map(|()| RandomState::new().hash_one(()).to_le_bytes()))
    }
}

impl HashKey {
    pub fn hash(&self, bytes: &[u8]) -> u64 {
        let mut hasher = DefaultHasher::new();
        hasher.write(self.0.as_flattened());
        hasher.write(bytes);
        hasher.finish()
    }
}

#[derive(Serialize, Deserialize)]
struct Checkpoint {
    keys: HashKey,
    /// See [`Graph::settings_hash`].
    settings_hash: u64,
    lists_blocks: bool,
    tables: Vec<SavedTable>,
    roots: Vec<u8>,
    branches: Vec<u8>,
    kept: Vec<Vec<u8>>,
    created: u32,
    forgotten: u32,
    unfollowed: Vec<u8>,
}

fn encode(nodes: &RoaringBitmap) -> Vec<u8> {
    let mut bytes = Vec::new();
    nodes.serialize_into(&mut bytes).expect("a vector takes any write");
    bytes
}

fn decode(bytes: &[u8]) -> io::Result<RoaringBitmap> {
    RoaringBitmap::deserialize_from(bytes)
}

impl Graph {
    /// Differs with what is announced, and if another release of Rust has another hash function.
    fn settings_hash(&self, keys: &HashKey) -> u64 {
        keys.hash(format!("{:?}", self.provide).as_bytes())
    }

    /// Fills a new graph. Returns whether there was a usable checkpoint.
    pub fn load_checkpoint(&mut self) -> bool {
        let loaded = match self.folder.read_checkpoint() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            read => read.map_err(Error::from).and_then(|bytes| self.load(&bytes)),
        };
        if let Err(error) = loaded {
            log::warn!(target: "public", "building the list of public blocks again, because the saved one cannot be used: {error}");
            if error.kind() == Kind::Io {
                // The files stay until a new checkpoint replaces them, since the next start may be able to read them.
                self.has_checkpoint = true;
                return false;
            }
        }
        self.remove_unused_files();
        self.has_checkpoint
    }

    fn load(&mut self, bytes: &[u8]) -> Result<()> {
        let saved: Checkpoint = record::decode_summed(FORMAT, FORMAT, b"", bytes)
            .map_err(|fault| fault.into_error(CHECKPOINT, Kind::Corrupt))?;
        if saved.settings_hash != self.settings_hash(&saved.keys) {
            return Err(Error::conflict("it was made with other settings"));
        }
        let nodes = Nodes {
            blocks: Arc::new(PublicBlocks { keys: saved.keys, ..PublicBlocks::default() }),
            withdrawn: decode(&saved.roots)?,
            branches: decode(&saved.branches)?,
            kept: RefCounts(saved.kept.iter().map(|digit| decode(digit)).collect::<io::Result<_>>()?),
            created: saved.created,
            forgotten: saved.forgotten,
            postponed: LinkStack(saved.unfollowed),
            ..Nodes::default()
        };
        nodes.tables().zip(saved.tables).try_for_each(|(table, saved)| table.load(&self.folder, saved))?;
        (self.nodes, self.lists_blocks, self.has_checkpoint) = (nodes, saved.lists_blocks, true);
        Ok(())
    }

    /// Saves the graph if a run has been written since the last checkpoint. Less than that is soon walked again.
    pub fn checkpoint(&mut self) {
        if self.nodes.has_overflowed {
            return self.discard_checkpoint();
        }
        if self.nodes.tables().flat_map(Table::runs).all(|run| run.is_saved()) {
            return;
        }
        let saved = self.save().inspect_err(|error| log::warn!(target: "public", "cannot save the list of public blocks for the next start: {error}"));
        self.has_checkpoint = true;
        if saved.is_ok() {
            self.remove_unused_files()
        } else {
            self.discard_checkpoint()
        }
    }

    fn save(&self) -> Result<()> {
        let nodes = &self.nodes;
        let checkpoint = Checkpoint {
            keys: nodes.blocks.keys,
            settings_hash: self.settings_hash(&nodes.blocks.keys),
            lists_blocks: self.lists_blocks,
            tables: nodes.tables().map(Table::save).collect::<Result<_>>()?,
            roots: encode(&(&nodes.roots | &nodes.withdrawn)),
            branches: encode(&nodes.branches),
            kept: nodes.kept.0.iter().map(encode).collect(),
            created: nodes.created,
            forgotten: nodes.forgotten,
            unfollowed: [&nodes.postponed.0[..], &nodes.pending.0].concat(),
        };
        Ok(self.folder.write_checkpoint(&record::encode_summed(FORMAT, b"", &checkpoint))?)
    }

    fn run_names(&self) -> Vec<String> {
        self.nodes.tables().flat_map(Table::runs).map(|run| run.name.clone()).collect()
    }

    fn remove_unused_files(&self) {
        let mut used = self.run_names();
        used.extend(self.has_checkpoint.then(|| CHECKPOINT.to_owned()));
        self.folder.remove_all_but(&used);
    }

    /// Frees the space of the runs that only the checkpoint needs.
    pub fn discard_checkpoint(&mut self) {
        if self.has_checkpoint {
            let used = self.run_names();
            self.folder.remove_all_but(&used);
            self.has_checkpoint = !used.is_empty();
        }
    }
}
