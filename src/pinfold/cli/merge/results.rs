//! The lines and folder blocks that an upload of everything would have made.

use super::scan::{LocalContent, LocalEntry};
use async_trait::async_trait;
use pinfold_base::error::Result;
use pinfold_base::runtime;
use pinfold_base::types::AddedOutput;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_ipfs::unixfs::{build_directory, Attributes, BlockSink, Entries, ImportOptions, ImportedDag};
use pinfold_ipfs::{car, Block};
use std::collections::HashMap;

pub(super) struct Results {
    import: ImportOptions,
    /// The board's lines for the changed files, by their index in the upload.
    sent: HashMap<usize, AddedOutput>,
    /// A board reports all files before the folders.
    pub(super) files: Vec<AddedOutput>,
    pub(super) folders: Vec<AddedOutput>,
    /// The folder blocks, as the sections of a CAR archive.
    pub(super) blocks: Vec<u8>,
}

#[async_trait]
impl BlockSink for Results {
    async fn put(&mut self, block: Block) -> Result<()> {
        self.blocks.extend(car::section_head(&block.cid, block.data.len()));
        self.blocks.extend_from_slice(&block.data);
        Ok(())
    }
}

impl Results {
    pub(super) fn new(import: ImportOptions, sent: HashMap<usize, AddedOutput>) -> Results {
        Results { import, sent, files: Vec::new(), folders: Vec::new(), blocks: Vec::new() }
    }

    /// Returns the line of a folder, and collects those of its contents.
    pub(super) fn folder(&mut self, path: String, entries: Vec<LocalEntry>) -> Outcome<AddedOutput> {
        let mut links = Entries::default();
        for entry in entries {
            let name =
                if path.is_empty() { entry.name.to_string() } else { format!("{path}/{}", entry.name) };
            let (line, list) = match entry.content {
                LocalContent::Unchanged { cid, dag_size } => (
                    AddedOutput { name, cid: Some(cid), size: dag_size, ..AddedOutput::default() },
                    &mut self.files,
                ),
                LocalContent::Changed(position) => match self.sent.remove(&position) {
                    Some(line) => (AddedOutput { name, ..line }, &mut self.files),
                    // It vanished during the upload.
                    None => continue,
                },
                LocalContent::Folder(entries) => (self.folder(name, entries)?, &mut self.folders),
            };
            let cid = line.cid.as_deref().and_then(|cid| cid.parse().ok());
            let cid = cid.ok_or_else(|| {
                Failure::Transport(format!("the board has sent no valid CID for {:?}", line.name))
            })?;
            links.add(entry.name.as_ref(), &ImportedDag { cid, dag_size: line.size, file_size: 0 })?;
            list.push(line);
        }
        let done =
            runtime::block_on(build_directory(&self.import.clone(), &links, Attributes::default(), self))?;
        Ok(AddedOutput {
            name: path,
            cid: Some(done.cid.to_string()),
            size: done.dag_size,
            ..AddedOutput::default()
        })
    }
}
