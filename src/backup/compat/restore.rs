//! Restores onto boards before 0.14, and from backups without a file tree.

use crate::reports::quotable;
use crate::restore::{post, post_file};
use pinfold_base::error::Result;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::Client;
use pinfold_files::{TreeReport, TreeRules};
use std::fs::File;
use std::io::{self, Write as _};

/// Sends a backup's file tree to a board before 0.14, which merges it by its own rules.
pub(crate) fn merge_tree(client: &Client, tree: &File, rules: &TreeRules) -> Outcome<TreeReport> {
    post_file(client, if rules.unmark { "/tree?unmark=true" } else { "/tree" }, tree)
}

/// Turns the named pins among `lines` into files, as an upgrade from 0.7 does. Adds the number of new files
/// and folders to `entries`, or the board's refusal to `notes`.
pub(crate) fn convert_names(
    client: &Client,
    lines: impl Iterator<Item = Result<Vec<u8>>>,
    entries: &mut u64,
    notes: &mut Vec<String>,
) -> Outcome {
    match post::<TreeReport>(client, "/tree?convert=true", lines) {
        Ok(done) => *entries += done.restored,
        // Not fatal: the pins are restored, and such a backup holds nothing else.
        Err(Failure::Api(refusal)) => {
            notes.push(format!("named pins did not become files: {}", quotable(&refusal.message)))
        }
        Err(failure) => return Err(failure),
    }
    Ok(writeln!(io::stderr(), "files and folders: {entries} made from named pins")?)
}
