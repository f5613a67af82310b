//! The pins that keep the content of entries.
//!
//! | module | contents |
//! |---|---|
//! | `pinning` | pinning a CID that files may have too |
//! | `unpinning` | ending claims by their CID |
//! | `replacing` | the same in favour of a new version |
//! | `upper_pins` | the claim that stands for the pin of an upper cluster |
//! | `upper_scope` | what such a claim may show |
//! | `pending_scopes`, `search_schedule` | the leader decides that later, if the content could not be searched |
//! | `upper_restores` | what a restore changes about it |
//! | `awaited_blocks` | storing the computed block of a folder that a pin is waiting for |
//! | `bulk` | lists of pins and files |
//! | `expiry` | ending the claims that have expired |
//! | `copies` | how many copies files have |
//! | `folder_copies` | the copies of every pin below a folder |
//! | `awaited` | the copies that `add --wait` waits for |
//! | `review` | the leader makes pins match what their entries need |
//! | `claim_check` | the leader verifies that a pin covers every entry |
//! | `split` | replacing the pin of an added folder by a smaller one, or by one for each file |
//! | `separation` | taking private files out of such a pin |
//! | `upgrade` | converting named pins to entries |

mod awaited;
pub(super) mod awaited_blocks;
pub mod bulk;
pub(super) mod claim_check;
mod copies;
pub(super) mod expiry;
mod folder_copies;
mod pending_scopes;
pub(super) mod pinning;
mod replacing;
mod review;
pub(super) mod search_schedule;
mod separation;
pub(super) mod split;
mod unpinning;
mod upgrade;
mod upper_pins;
mod upper_restores;
mod upper_scope;
