//! Parses CID and path arguments, with Kubo's error messages.

use pinfold_base::error::{Error, Result};
use pinfold_base::input::content::{ContentPath, PathError};
use pinfold_base::input::raw;

/// Parses a bare CID, `/ipfs/…`, `/ipld/…`, `/ipns/…`, or any other form of content path.
pub(super) fn path(text: &str) -> Result<ContentPath> {
    ContentPath::parse(text).map_err(|cause| {
        // Without a leading slash, Kubo reports any invalid path as too short.
        let cause = if text.starts_with('/') { cause } else { PathError::Short };
        let shown: String = raw::shown(text).chars().take(256).collect();
        Error::invalid(format!("invalid path \"{shown}\": {cause}"))
    })
}

/// Like [`path`], with the error prefix of the pin commands.
pub(super) fn pin_path(text: &str) -> Result<ContentPath> {
    path(text).map_err(|e| Error::new(e.kind(), format!("Error parsing IPFS Path: {}", e.message())))
}

#[cfg(test)]
mod tests {
    use super::*;

    const CID: &str = "QmT78zSuBmuS4z925WZfrqQ1qHaJ56DQaTfyMUF7F8ff5o";

    #[test]
    fn paths_are_read_or_refused_in_kubo_s_words() {
        let read = |text: &str| path(text).expect(text).to_string();
        assert_eq!(read(CID), format!("/ipfs/{CID}"));
        assert_eq!(read(&format!("/ipfs//{CID}/a/b/")), format!("/ipfs/{CID}/a/b"));
        assert_eq!(read("/ipns/example.org/a"), "/ipns/example.org/a");
        for (text, why) in [
            ("", "path does not have enough components"),
            ("nosuch", "path does not have enough components"),
            ("/ipfs", "path does not have enough components"),
            ("/ipfs/nosuch", "invalid cid: selected encoding not supported"),
            ("/nosuch/x", "unknown namespace: \"nosuch\""),
            (&format!("/ipfs/{CID}/.."), "\"..\" is not a valid name in a folder"),
        ] {
            assert_eq!(path(text).expect_err(text).message(), format!("invalid path \"{text}\": {why}"));
        }
        assert_eq!(
            pin_path("nosuch").expect_err("no path").message(),
            "Error parsing IPFS Path: invalid path \"nosuch\": path does not have enough components"
        );
    }
}
