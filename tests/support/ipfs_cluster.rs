//! The real ipfs-cluster, for tests that move pins between it and pinfold.

use std::path::PathBuf;

/// The path of the real `ipfs-cluster-service`. Returns `None` and skips the test if there is none. The
/// `PATH` is not searched, because that name may be a link to pinfold there.
pub fn needed() -> Option<PathBuf> {
    let Some(path) = std::env::var_os("PINFOLD_TEST_IPFS_CLUSTER").map(PathBuf::from) else {
        super::skip("no ipfs-cluster: set PINFOLD_TEST_IPFS_CLUSTER to its ipfs-cluster-service");
        return None;
    };
    assert!(path.is_file(), "PINFOLD_TEST_IPFS_CLUSTER names {}, which is no file", path.display());
    Some(path)
}
