//! The end of a restore that cannot read a folder whose private files it has left out.

use super::fixture::{cid, Fixture};
use crate::Principal;
use cid::Cid;
use futures::{stream, StreamExt as _};
use pinfold_base::clock::Timestamp;
use pinfold_base::runtime::block_on;
use pinfold_files::{Files, LeftOutFiles, SavedFingerprints};
use pinfold_ipfs::unixfs::hash::{cid_of, DAG_JSON};
use pinfold_state::tree::{
    content_fingerprint, folder_fingerprint, hidden_garbage, RestoreClaim, RestoreId, RestoreLookup as _,
    StoredCid,
};
use pinfold_state::Pin;

const RESTORE: RestoreId = 1;

fn hide(files: &Files, line: SavedFingerprints) {
    block_on(files.hide_restored(RESTORE, stream::iter([Ok(line)]).boxed())).unwrap();
}

/// Begins a restore of a folder that links to the `private` one. Returns the folder's CID.
fn claim_folder(Fixture { ipfs, .. }: &Fixture, files: &Files, private: Cid) -> Cid {
    let block = format!(r#"[{{"/":"{private}"}}]"#);
    let folder = cid_of(1, DAG_JSON, block.as_bytes());
    ipfs.script().blocks.insert(folder, block.into());
    let fingerprints = vec![content_fingerprint(&private), folder_fingerprint(&folder)];
    block_on(files.renew_restore(RESTORE)).unwrap();
    hide(files, SavedFingerprints { fingerprints, ..SavedFingerprints::default() });
    let claim = RestoreClaim { bytes: 1, ..RestoreClaim::without_content(RESTORE) };
    let claims = vec![(Pin::new(folder, Timestamp::now()), claim)];
    assert_eq!(block_on(files.claim_restored(claims)).unwrap(), [None]);
    folder
}

#[test]
fn the_files_that_a_restore_names_stay_hidden_although_no_block_can_be_read() {
    let fixture = Fixture::start();
    let (files, tree) = (fixture.cluster.files().view(Principal::board()), fixture.cluster.0.local.tree());
    let (private, common) = (cid(1), cid(2));
    let pin = StoredCid(claim_folder(&fixture, &files, private));
    fixture.ipfs.script().down = true;

    let left_out = Some(LeftOutFiles { pin, cids: vec![StoredCid(private), StoredCid(common)] });
    hide(&files, SavedFingerprints { left_out, ..SavedFingerprints::default() });
    block_on(files.end_restore(RESTORE, true, &mut drop)).unwrap();
    assert!(tree.restores().unwrap().is_empty());
    assert_eq!([private, common].map(|cid| hidden_garbage::contains(&tree, &cid).unwrap()), [true, false]);
}

#[test]
fn a_restore_can_be_discarded_although_no_block_can_be_read() {
    let fixture = Fixture::start();
    let files = fixture.cluster.files().view(Principal::board());
    claim_folder(&fixture, &files, cid(1));
    fixture.ipfs.script().down = true;
    assert!(block_on(files.discard_restores()).unwrap().had_private_files);
    assert!(fixture.cluster.0.local.tree().restores().unwrap().is_empty());
}
