//! Between the two commits that delete a folder for good, its files have neither permissions nor hidden hashes.

use super::fixture::{cid, Fixture};
use super::one_copy;
use crate::Principal;
use pinfold_base::input::path::Name;
use pinfold_base::runtime::block_on;
use pinfold_base::types::FolderAccess;
use pinfold_base::Kind;
use pinfold_state::tree::{
    ContentRef, Entry, EntryKind, Folder, Lookup as _, Op, StoredCid, TreeChange, FIRST_ID, ROOT,
};
use pinfold_state::Command;

#[test]
fn a_bundled_file_keeps_its_privacy_at_each_step() {
    let Fixture { cluster, .. } = &Fixture::start();
    let (local, bundle) = (&cluster.0.local, cid(9));
    block_on(cluster.pins().pin(bundle, one_copy())).unwrap();
    // The leader's workers would purge at once.
    block_on(cluster.stop());
    let commit = |ops| block_on(local.consensus().propose(Command::Tree(TreeChange { at: 1, ops }))).unwrap();
    let put = |folder, entry: Entry| {
        let key = Name::new(&entry.name).unwrap().key;
        Op::Put { folder, key, entry: entry.into(), rebuilds: false }
    };
    let folders =
        [(1, "own", Some(FolderAccess::default())), (2, "common", None)].map(|(n, name, access)| {
            let id = FIRST_ID + 2 * u64::from(n);
            let folder = Entry::new(id, name, EntryKind::Folder(Folder { access, ..Folder::default() }), 1);
            let file = Entry {
                size: 1,
                content: Some(ContentRef { cid: StoredCid(cid(n)), dag_size: 1 }),
                keeper: Some(StoredCid(bundle)),
                ..Entry::new(id + 1, "file", EntryKind::File, 1)
            };
            commit(vec![put(ROOT, folder), put(id, file)]);
            id
        });
    let files = cluster.files().view(Principal::stranger());
    let refusals =
        || [1, 2].map(|n| block_on(files.check_contents(&[cid(n).to_string()])).err().map(|e| e.kind()));
    let only_the_private_one = [Some(Kind::Forbidden), None];

    assert_eq!(refusals(), only_the_private_one);
    commit(folders.map(|id| Op::Discard(local.tree().node(id).unwrap().unwrap().expected())).into());
    assert_eq!(refusals(), only_the_private_one);
    commit(vec![Op::Purge]);
    assert_eq!(refusals(), only_the_private_one);
}
