//! The end of a restore that cannot read a folder whose private files it has left out.

use super::fixture::{cid, Fixture};
use crate::Principal;
use cid::Cid;
use futures::{stream, StreamExt as _};
use pinfold_base::clock::Timestamp;
use pinfold_base::runtime::block_on;
use pinfold_base::Result;
use pinfold_files::{Files, SavedFingerprints};
use pinfold_ipfs::unixfs::hash::{cid_of, DAG_JSON};
use pinfold_state::tree::{
    content_fingerprint, folder_fingerprint, hidden_garbage, RestoreClaim, RestoreId, RestoreLookup as _,
};
use pinfold_state::Pin;

const RESTORE: RestoreId = 1;

/// Begins a restore of a common file, and of a folder that links to the `private` one. Returns the folder's CID.
fn claim_folder(Fixture { ipfs, .. }: &Fixture, files: &Files, private: Cid) -> Cid {
    let block = format!(r#"[{{"/":"{private}"}}]"#);
    let folder = cid_of(1, DAG_JSON, block.as_bytes());
    ipfs.script().blocks.insert(folder, block.into());
    let fingerprints = vec![content_fingerprint(&private), folder_fingerprint(&folder)];
    let hidden = stream::iter([Ok(SavedFingerprints { open_folder: None, fingerprints })]);
    block_on(files.renew_restore(RESTORE)).unwrap();
    block_on(files.hide_restored(RESTORE, hidden.boxed())).unwrap();
    let claim = RestoreClaim { bytes: 1, ..RestoreClaim::without_content(RESTORE) };
    let claims = [cid(2), folder].map(|cid| (Pin::new(cid, Timestamp::now()), claim));
    assert_eq!(block_on(files.claim_restored(claims.into())).unwrap(), [None, None]);
    folder
}

fn end(files: &Files) -> Result<()> {
    block_on(files.end_restore(RESTORE, true, &mut drop))
}

#[test]
fn a_restore_keeps_the_claim_on_such_a_folder_until_it_can_be_read() {
    let fixture = Fixture::start();
    let (files, tree) = (fixture.cluster.files().view(Principal::board()), fixture.cluster.0.local.tree());
    let folder = claim_folder(&fixture, &files, cid(1));

    fixture.ipfs.script().down = true;
    let failure = end(&files).unwrap_err().to_string();
    assert!(failure.contains("stays unfinished") && failure.contains("node is down"), "{failure}");
    assert!(tree.is_hidden_by_restore(&cid(1)).unwrap());
    assert_eq!([folder, cid(2)].map(|pin| tree.restore_claim(&pin).unwrap().is_some()), [true, false]);

    fixture.ipfs.script().down = false;
    end(&files).unwrap();
    assert!(tree.restores().unwrap().is_empty() && hidden_garbage::contains(&tree, &cid(1)).unwrap());
}

#[test]
fn such_a_restore_can_be_discarded() {
    let fixture = Fixture::start();
    let files = fixture.cluster.files().view(Principal::board());
    claim_folder(&fixture, &files, cid(1));
    fixture.ipfs.script().down = true;
    assert!(block_on(files.discard_restores()).unwrap().had_private_files);
    assert!(fixture.cluster.0.local.tree().restores().unwrap().is_empty());
}
