//! Turns the daemon's errors into ours, with advice where the cause is known.
//!
//! The daemon's message is shortened to one line and quoted in ipfs-cluster's format, `IPFS error (…). Code:
//! …. Message: …`, which scripts look for. The advice follows it. The error kind is inferred from the message
//! where possible.

use hyper::StatusCode;
use pinfold_base::error::{Error, Kind};
use serde::Deserialize;

/// Limit on the characters quoted from a daemon's message.
pub(super) const MAX_QUOTE: usize = 300;
const ELLIPSIS: &str = "...";

/// The command in a path, for messages: `pin/add?arg=…` gives `pin/add`.
pub(super) fn name_of(path: &str) -> &str {
    path.split('?').next().unwrap_or(path)
}

/// Shortens a daemon's message and replaces its control characters. The middle goes, because a Go error begins with the
/// operation and ends with the cause. Callers tell a failing disk from a damaged block by these two.
pub(super) fn quote(text: &str) -> String {
    let mut quoted = Vec::from_iter(text.trim().chars().map(|c| if c.is_control() { ' ' } else { c }));
    if quoted.is_empty() {
        return "(no message)".into();
    }
    if quoted.len() > MAX_QUOTE {
        quoted.splice(MAX_QUOTE / 2 - ELLIPSIS.len()..quoted.len() - MAX_QUOTE / 2, ELLIPSIS.chars());
    }
    String::from_iter(quoted)
}

/// Kubo's error answer.
#[derive(Deserialize)]
struct KuboError {
    #[serde(rename = "Message")]
    message: String,
}

/// Unix and Go error messages for a full disk.
const FULL: [&str; 3] = ["no space left on device", "disk quota exceeded", "not enough space"];
/// Kubo's messages for data that does not match its CID's hash or codec.
const DAMAGED: [&str; 6] = [
    "hash mismatch",
    "different hash than requested",
    "protobuf: ",
    "unexpected EOF",
    "cbor: ",
    "invalid wireType",
];
/// The Unix message for a disk that fails to read, which may be temporary.
pub(super) const IO_ERROR: &str = "input/output error";
/// What Kubo says of a stored block that it cannot return.
const UNREADABLE: [&str; 2] = ["different hash than requested", IO_ERROR];

/// Whether `pin/ls` has failed because a CID has no pin of the requested type.
pub(super) fn is_not_pinned(error: &Error) -> bool {
    error.message().trim_end().ends_with("not pinned")
}

/// Whether Kubo has refused a call because a denylist has its CID.
pub fn is_denied(error: &Error) -> bool {
    error.message().contains("is blocked and cannot be provided")
}

/// Whether a call has failed because of Kubo's disk. Go begins such an error with the operation and the path.
pub(super) fn is_disk_error(error: &Error) -> bool {
    const SIGNS: [&str; 9] = [
        "open /",
        "read /",
        "write /",
        "sync /",
        "leveldb",
        IO_ERROR,
        "read-only file system",
        "permission denied",
        "too many open files",
    ];
    error.kind() == Kind::Full || SIGNS.iter().any(|sign| error.message().contains(sign))
}

/// Converts an error message from a daemon that understood the call.
pub(super) fn refusal(shown: &str, path: &str, status: u16, words: &str) -> Error {
    let says = |any: &[&str]| any.iter().any(|part| words.contains(part));
    let (kind, advice) = if says(&FULL) {
        let fix =
            "free some space there (pinfold ipfs gc removes what is not pinned), or pin elsewhere; restart \
                   the daemon if this error outlasts the lack of space";
        (Kind::Full, format!("; the disk of the IPFS daemon at {shown} is full: {fix}"))
    } else if name_of(path) == "pin/add" && says(&DAMAGED) {
        let fix =
            "the CID is wrong or uses another codec, or the daemon's repository is damaged (ipfs repo verify)";
        (Kind::Corrupt, format!("; the content does not match its CID: {fix}"))
    } else if name_of(path) == "block/get" && says(&UNREADABLE) {
        (Kind::Corrupt, String::new())
    } else if words.contains("deadline exceeded") {
        (Kind::Timeout, String::new())
    } else if says(&["no link named", "not found locally", "blockservice: key not found"]) {
        (Kind::NotFound, String::new())
    } else {
        (Kind::Ipfs, String::new())
    };
    Error::new(kind, format!("IPFS error ({path}). Code: {status}. Message: {}{advice}", quote(words)))
}

/// The error for an answer that is not 200.
pub(super) fn refused(
    shown: &str,
    path: &str,
    status: StatusCode,
    location: Option<&str>,
    body: &[u8],
) -> Error {
    if let Ok(KuboError { message }) = serde_json::from_slice(body) {
        return refusal(shown, path, status.as_u16(), &message);
    }
    let why = match (status, location) {
        (s, Some(to)) if s.is_redirection() => {
            format!("it redirects to {}, which Kubo's RPC API never does: use the daemon's own address", quote(to))
        }
        (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, _) => {
            "access denied: set ipfs_connector.ipfshttp.api_auth to the secret required by its API.Authorizations, \
             or allow this machine in its API.HTTPHeaders.Access-Control-Allow-Origin"
                .to_string()
        }
        _ => "is this Kubo's RPC API?".to_string(),
    };
    let words = quote(&String::from_utf8_lossy(body));
    Error::ipfs(format!(
        "IPFS error ({path}). Code: {}. Message: {words}; the IPFS daemon at {shown}: {why}",
        status.as_u16()
    ))
}

#[cfg(test)]
mod unit {
    use super::*;

    #[test]
    fn a_quote_is_one_short_line() {
        assert_eq!(quote("  a\r\nb\t "), "a  b");
        assert_eq!(quote(&"x".repeat(10_000)).len(), MAX_QUOTE);
        assert_eq!(quote("\n"), "(no message)");
    }

    #[test]
    fn the_cause_of_an_error_survives_a_long_path() {
        let path = "/folder".repeat(500);
        let error = |call, words: String| refusal("/ip4/127.0.0.1/tcp/5001", call, 500, &words);
        let unread = error("block/get?arg=x", format!("read {path}: {IO_ERROR}"));
        assert!(unread.message().contains(IO_ERROR), "{unread}");
        assert!(is_disk_error(&error("pin/add?arg=x", format!("pin: rename {path}: read-only file system"))));
        assert!(is_denied(&error("pin/ls?arg=x", format!("{path} is blocked and cannot be provided"))));
        assert!(is_not_pinned(&error("pin/ls?arg=x", format!("path '{path}' is not pinned"))));
    }

    #[test]
    fn what_the_daemon_says_becomes_a_kind_and_an_advice() {
        let cases = [
            ("pin/add?arg=x", "write /data: no space left on device", Kind::Full, "free some space"),
            (
                "pin/add?arg=x",
                "pin: protobuf: (PBNode) invalid wireType",
                Kind::Corrupt,
                "does not match its CID",
            ),
            ("pin/add?arg=x", "pin: unexpected EOF", Kind::Corrupt, "repo verify"),
            // Outside `pin/add`, this message can also come from a dying daemon.
            ("resolve?arg=x", "unexpected EOF", Kind::Ipfs, "unexpected EOF"),
            ("cat?arg=x", "no link named \"a\" under x", Kind::NotFound, "no link"),
            ("pin/add?arg=x", "context deadline exceeded", Kind::Timeout, "deadline"),
        ];
        for (path, words, kind, part) in cases {
            let error = refusal("/ip4/127.0.0.1/tcp/5001", path, 500, words);
            assert_eq!(error.kind(), kind, "{words}");
            assert!(error.message().contains(words) && error.message().contains(part), "{error}");
        }
    }

    #[test]
    fn what_is_not_kubo_is_told_by_its_status() {
        let error = |status: u16, location, body: &str| {
            let status = StatusCode::from_u16(status).expect("a status");
            refused("/dns4/kubo/tcp/1", "id", status, location, body.as_bytes()).message().to_string()
        };
        assert!(error(302, Some("http://login/"), "").contains("redirects to http://login/"));
        assert!(error(403, None, "403 - Forbidden").contains("API.Authorizations"));
        assert!(error(500, None, "<html>").contains("is this Kubo's RPC API?"));
        assert!(error(500, None, r#"{"Message":"on fire"}"#).ends_with("Message: on fire"));
    }
}
