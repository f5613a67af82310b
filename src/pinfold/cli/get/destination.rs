//! Where a download goes.

use super::staging::StagingFolder;
use hyper::{Method, StatusCode};
use pinfold_base::input::{percent, raw};
use pinfold_base::lookup::hint;
use pinfold_client::failure::Failure;
use pinfold_client::Client;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

/// How many entries of a local folder are sampled to recognise an earlier download.
const SAMPLE: usize = 15;

/// `-o` itself, or `name` inside it if that is a folder. `is_earlier_download` says whether such a folder is
/// itself what is to be completed.
pub(super) fn choose(
    output: Option<&str>,
    name: &OsStr,
    is_earlier_download: impl FnOnce(&Path) -> bool,
) -> PathBuf {
    let Some(output) = output else { return name.into() };
    let path = PathBuf::from(OsStr::from_bytes(&raw::bytes(output)));
    match hint::is_dir(&path) && !is_earlier_download(&path) {
        true => path.join(name),
        false => path,
    }
}

/// Whether `folder` is an earlier download of `address`, rather than a place such as `~/Downloads` to put one
/// in. An interrupted download is recognised by its staging folder, and a finished one by most of its names
/// existing at `address`.
pub(super) fn is_earlier_download(client: &Client, address: &str, name: &OsStr, folder: &Path) -> bool {
    let is_staged =
        |target: &Path| StagingFolder::path_for(target).is_ok_and(|staging| hint::exists(&staging));
    let is_in_cluster = |entry: &OsStr| {
        let path = format!(
            "{}/{}?format=json&limit=0",
            address.trim_end_matches('/'),
            percent::encode(entry.as_bytes())
        );
        match client.open(&Method::GET, &path) {
            // The entry exists, but its content is lost.
            Err(Failure::Api(error)) => error.code == StatusCode::GATEWAY_TIMEOUT,
            answer => answer.is_ok(),
        }
    };
    let inside = folder.join(name);
    if folder.file_name().is_none() || is_staged(&inside) || hint::exists(&inside) && !is_in_cluster(name) {
        return false;
    }
    let entries = folder.read_dir().into_iter().flatten().flatten().map(|entry| entry.file_name());
    let sample: Vec<OsString> = entries.filter(|entry| entry != name).take(SAMPLE).collect();
    is_staged(folder) || 2 * sample.iter().filter(|entry| is_in_cluster(entry)).count() > sample.len()
}
