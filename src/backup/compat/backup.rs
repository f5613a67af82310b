//! Backups of boards before 0.12, and into folders written before 0.21.

use hyper::Method;
use pinfold_base::clock::Timestamp;
use pinfold_base::types::VersionInfo;
use pinfold_client::failure::Outcome;
use pinfold_client::older_boards;
use pinfold_client::stream::StreamedResponse;
use pinfold_client::Client;
use pinfold_cluster::backup::{BackupHeader, LeftOut, SavedSharing, SnapshotInfo, FORMAT_WITHOUT_LIMITS};

/// Where releases before 0.21 listed the archives that they trusted.
pub(crate) const INVENTORY: &str = "inventory.txt";

/// Whether a refusal means that the board has no snapshot route. For unknown routes, such a board answers 403
/// to a read-only caller.
pub(crate) fn lacks_snapshots(client: &Client, code: u16) -> bool {
    code == 404 || code == 403 && older_boards::older(client, older_boards::SNAPSHOTS).is_some()
}

/// Requests the pin list, which is all that a board before 0.12 can provide, and builds a header for it.
pub(crate) fn request_pin_list(client: &Client) -> Outcome<(BackupHeader, StreamedResponse)> {
    let release = client.ask::<VersionInfo>(&Method::GET, "/version")?.0.version;
    let text =
        format!("everything but the pins and the file tree, because the board runs {release}: upgrade it");
    let snapshot = SnapshotInfo {
        format: FORMAT_WITHOUT_LIMITS,
        release,
        cluster: String::new(),
        ancestors: Vec::new(),
        applied: 0,
        taken: Timestamp::now().trunc(),
        left_out: vec![LeftOut::new("older_board", text)],
        sharing: SavedSharing::default(),
        deleted: Vec::new(),
    };
    let answer = client.open(&Method::GET, "/allocations?tree=true")?;
    Ok((BackupHeader { snapshot, secrets: None }, answer))
}
