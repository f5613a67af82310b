//! Code that exists only for older pinfold releases: their peers, their log entries and their data folders.
//!
//! | part | serves |
//! |---|---|
//! | [`before_claims`], [`link_list`] | releases before 0.12 (cluster version 10) |
//! | [`roster_without_rights`] | releases before 0.13 (cluster version 11) |
//! | [`upgrade`] | data folders of release 0.1 (data format 1) |
//! | [`remove_ballast`] | data folders of releases up to 0.7 |

pub(crate) mod before_claims;
pub(crate) mod link_list;
pub(crate) mod roster_without_rights;
pub mod upgrade;

use std::path::Path;

/// Removes the file in which releases up to pinfold 0.7 reserved disk space.
pub(crate) fn remove_ballast(dir: &Path) {
    let _ = std::fs::remove_file(dir.join("ballast"));
}
