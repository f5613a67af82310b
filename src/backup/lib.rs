//! Backups and restores. Both reach a peer only through its API; what the peer answers is in
//! `pinfold_cluster::backup`.
//!
//! | file | contents |
//! |---|---|
//! | `save`, `restore`, `reports` | the two commands, and their results |
//! | `kubo` | moving in from a Kubo, which works like a restore |
//! | `mirror_disk` | carrying the versions of mirrors on a disk |
//! | `jobs`, `listing` | running them for a peer; what a peer reads of a folder itself |
//! | `manifest`, `cid_set` | the files of one backup |
//! | `files` | which backups a folder has; removing one |
//! | `audit`, `marks` | which of them are damaged; remembering that |
//! | `snapshot` | fetching them from the peer |
//! | `folder`, `space` | storing them in a folder; the space that is left free there |
//! | `retention`, `inventory` | which backups go; whose backups a folder has |
//! | `list`, `pack` | the pin list; archives with many pins |
//! | `records` | the files in the list |
//! | `source`, `checked` | reading an archive past bad sectors, and past damaged blocks |
//! | `damage` | which pins and files that affects |
//! | `reading` | reading a backup, for `restore` too |
//! | `verify` | `--verify` |
//!
//! The content is copied by `archives`. A backup must never rotate good ones out needlessly, so an unchanged
//! snapshot is not saved again. Nor is a snapshot without pins if others exist: it more likely comes from a
//! board that lost its data than from a deliberately emptied list. A backup stops before it fills the disk.
//!
#![doc = include_str!("call-paths.md")]
#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod archives;
mod audit;
mod checked;
mod cid_set;
mod compat;
mod damage;
mod files;
mod folder;
pub mod inventory;
pub mod jobs;
pub mod kubo;
mod list;
mod listing;
pub mod manifest;
pub mod marks;
pub mod mirror_disk;
mod pack;
mod reading;
mod records;
mod reports;
pub mod restore;
mod retention;
pub mod save;
pub mod snapshot;
mod source;
mod space;
pub mod verify;

use pinfold_base::log::plain;
use pinfold_cluster::backup::LeftOut;
use std::io::{self, Write as _};

/// Standard output or input, as a folder's name.
pub const STANDARD_STREAM: &str = "-";

fn tell_left_out(left_out: &[LeftOut]) -> io::Result<()> {
    left_out.iter().try_for_each(|left_out| writeln!(io::stderr(), "left out: {}", plain(&left_out.text)))
}
